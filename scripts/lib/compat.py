"""Checks that superseded items are in `compat` modules, and that no program can use them without a compiler warning.

Clippy denies that warning. See "Change an interface" in docs/internals/development.md.
"""

import os
import re
import sys
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path, PurePath

# The functions that may use a deprecated item of another project.
FOREIGN_USES = {
    "backup/src/location/s3.rs": "install_default",
    "encryption/src/lib.rs": "fn parse",
    "runtime/src/socket.rs": "fn watch",
    "runtime/src/tls.rs": "fn provider",
}

COMMENT_OR_LITERAL = re.compile(r'//.*|\br(#*)"(?s:.*?)"\1|"(?:[^"\\]|\\(?s:.))*"' + r"|'(?:[^'\\]|\\.)'")
ATTRIBUTE = r"#!?\[(?:[^\[\]]|\[[^\[\]]*\])*\]"
DEPRECATION = re.compile(r"#!?\[(?:cfg_attr\([^\]]*, *)?deprecated\b")
SUPPRESSION = re.compile(r"\b(?:allow|expect)\([^)]*\b(?:deprecated|warnings)\b")
PUBLIC_ITEM = re.compile(r"pub (?:(?:const|async|unsafe) )*(?:fn|struct|enum|trait|type|const|static) (\w+)")


@dataclass(frozen=True)
class Statement:
    """An item or a statement, up to its first brace or semicolon."""

    line: int
    attributes: str
    text: str
    parents: tuple["Statement", ...]

    def has(self, attribute: re.Pattern[str]) -> bool:
        return any(attribute.search(each.attributes) for each in (self, *self.parents))


def statements(source: str) -> Iterator[Statement]:
    """Inner attributes form a statement without text, which is the parent of all that follow in their block."""
    code = COMMENT_OR_LITERAL.sub(lambda found: "\n" * found[0].count("\n"), source)
    pattern = rf"\s*(?:(?=#!)({ATTRIBUTE})|((?:{ATTRIBUTE}\s*)*)((?:pub\S* )?use [^;]*|[^#;{{}}]*)([;{{}}]?))"
    blocks: list[tuple[Statement, ...]] = [()]
    line, position = 1, 0
    for found in re.finditer(pattern, code):
        start = found.start(1 if found[1] else 2)
        line, position = line + code.count("\n", position, start), start
        statement = Statement(line, found[1] or found[2], (found[3] or "").strip(), blocks[-1])
        yield statement
        if found[1]:
            blocks[-1] += (statement,)
        elif found[4] == "{":
            blocks.append((*blocks[-1], statement))
        elif found[4] == "}":
            blocks.pop()


def inside_compat(source: str) -> Iterator[tuple[int, str]]:
    found = [each for each in statements(source) if not each.has(re.compile(r"cfg\(test\)"))]
    items = [(each, item[1]) for each in found if (item := PUBLIC_ITEM.match(each.text))]
    deprecated = {name for each, name in items if each.has(DEPRECATION)}
    for each, name in items:
        owners = (re.match(r"impl(?:<.*?>)? (\w+)", parent.text) for parent in each.parents)
        if not each.has(DEPRECATION) and not any(owner and owner[1] in deprecated for owner in owners):
            yield each.line, f"`{name}` is public in `compat`, and must be #[deprecated]"


def outside_compat(source: str, is_test: bool, foreign_use: str | None) -> Iterator[tuple[int, str]]:
    for each in statements(source):
        is_path = each.text.startswith("pub use ") or re.fullmatch(r"(pub\S* )?mod compat", each.text)
        if DEPRECATION.search(each.attributes):
            yield each.line, "a deprecated item must be in the crate's `compat` module"
        elif is_path or is_test or each.has(re.compile(r"cfg\(test\)")):
            continue
        elif SUPPRESSION.search(each.attributes) and not (foreign_use and foreign_use in each.text):
            yield each.line, "only `compat`, its re-exports and tests may allow deprecated items"
        elif re.search(r"\bcompat::", each.text):
            yield each.line, "only a `pub use` may name `compat`"


def module_of(name: str) -> tuple[str, ...]:
    return tuple(part for part in PurePath(name).with_suffix("").parts if part != "mod")


def deprecated_modules(sources: Mapping[str, str]) -> Iterator[tuple[str, ...]]:
    """All items of such a module and of its submodules are deprecated."""
    for name, source in sources.items():
        for each in statements(source):
            if DEPRECATION.search(each.attributes) and not any(parent.text for parent in each.parents):
                if not each.text:
                    yield module_of(name)
                elif declared := re.fullmatch(r"(?:pub\S* )?mod (\w+)", each.text):
                    yield (*module_of(name), declared[1])


def violations(sources: Mapping[str, str]) -> Iterator[str]:
    deprecated = set(deprecated_modules(sources))
    for name, source in sources.items():
        parts = module_of(name)
        is_test = any(part == "tests" or part.endswith("_tests") for part in parts)
        if "compat" not in parts:
            found = outside_compat(source, is_test, FOREIGN_USES.get(name))
        elif is_test or any(parts[: len(module)] == module for module in deprecated):
            continue
        else:
            found = inside_compat(source)
        yield from (f"{name}:{line}: {text}" for line, text in found)


def rust_files() -> Iterator[Path]:
    for folder, children, files in os.walk("."):
        children[:] = sorted(set(children) - {".git", "target", "node_modules"})
        yield from (Path(folder, file) for file in sorted(files) if file.endswith(".rs"))


def main() -> int:
    sources = {str(file): file.read_text() for file in rust_files()}
    relevant = {name: text for name, text in sources.items() if re.search("deprecated|compat|warnings", name + text)}
    found = list(violations(relevant))
    for violation in found:
        print(violation, file=sys.stderr)
    return 1 if found else 0


if __name__ == "__main__":
    sys.exit(main())
