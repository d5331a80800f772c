"""Checks that a SQL statement flows one way: no stage of `twofold-sql` depends on a later one, directly or through other modules."""

import re
import sys
from collections import deque
from collections.abc import Iterator, Mapping
from pathlib import Path

SOURCES = Path("sql/runner/src")
STAGES = ["parse", "bind", "plan", "exec", "runner"]

Module = tuple[str, ...]


def expand(tree: str) -> Iterator[str]:
    """The paths of a use tree such as `a::{b, c::d}`."""
    prefix, brace, rest = tree.strip().partition("{")
    if not brace:
        yield prefix.partition(" as ")[0]
        return
    depth, item = 0, ""
    for char in rest.rpartition("}")[0] + ",":
        if char == "," and depth == 0:
            yield from (prefix + path for path in expand(item) if path)
            item = ""
        else:
            depth += (char == "{") - (char == "}")
            item += char


def paths_in(module: Module, source: str) -> Iterator[Module]:
    """The absolute paths that a module's code mentions, without those of its tests and comments."""
    code = re.sub(r"^\s*//.*", "", re.split(r"#\[cfg\(test\)\]\s*mod \w+ \{", source)[0], flags=re.MULTILINE)
    used = [path for tree in re.findall(r"\buse ([\w:\s{},*]+);", code) for path in expand(tree)]
    for path in used + re.findall(r"\b(?:crate|super|self)(?:::\w+)+", code):
        parts, base = path.split("::"), module
        while parts and parts[0] in ("crate", "super", "self"):
            base = {"crate": (), "super": base[:-1], "self": base}[parts.pop(0)]
        yield (*base, *parts)


def violations(sources: Mapping[Module, str]) -> list[str]:
    """One chain of imports for each module that reaches a later stage."""

    def owner(path: Module) -> Module:
        return next((path[:end] for end in range(len(path), 0, -1) if path[:end] in sources), ())

    imports = {
        module: sorted({owner(path) for path in paths_in(module, source)} - {()}) for module, source in sources.items()
    }
    found = []
    for start in sorted(module for module in sources if module[0] in STAGES):
        later, seen, chains = STAGES[STAGES.index(start[0]) + 1 :], {start}, deque([[start]])
        while chains:
            chain = chains.popleft()
            for module in imports[chain[-1]]:
                if module[0] in later:
                    found.append(" -> ".join("::".join(link) for link in [*chain, module]))
                elif module[0] not in STAGES and module not in seen:
                    seen.add(module)
                    chains.append([*chain, module])
    return found


def check_examples() -> None:
    base: dict[Module, str] = {("plan",): "use crate::bind::A;", ("plan", "tree"): "", ("shared",): ""}
    through: dict[Module, str] = {("shared",): "fn f() { super::plan::g() }"}
    for source, others, expected in [
        ("use crate::shared::B;\n/// See [`crate::plan`].", {}, []),
        ("use crate::{\n    plan::{tree::{A as B}},\n    shared,\n};", {}, ["bind -> plan::tree"]),
        ("use super::shared::B;", through, ["bind -> shared -> plan"]),
    ]:
        found = violations(base | others | {("bind",): source})
        assert sorted(set(found)) == expected, (source, found)


def main() -> int:
    check_examples()
    sources = {}
    for file in SOURCES.rglob("*.rs"):
        module = tuple(part for part in file.relative_to(SOURCES).with_suffix("").parts if part not in ("mod", "lib"))
        if module and not any(part.endswith("tests") for part in module):
            sources[module] = file.read_text()
    assert all((stage,) in sources for stage in STAGES), f"{SOURCES} lacks a stage"
    found = violations(sources)
    for chain in found:
        print(f"stages: a stage depends on a later one: {chain}", file=sys.stderr)
    return 1 if found else 0


if __name__ == "__main__":
    sys.exit(main())
