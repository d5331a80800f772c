"""Checks the links and paths in Markdown files and source comments, and the structure of the manual."""

import os
import posixpath
import re
import sys
from collections.abc import Iterator
from pathlib import Path, PurePosixPath

import pages

CONTENTS = "docs/README.md"
HISTORY_PAGES = ("docs/operating/upgrade.md", "docs/internals/stored-formats.md")
VERSION_HISTORY = re.compile(
    r"\bcluster versions? \d+"
    # A dotted number is the version of another product, unless it is called a release or is one of Twofold's.
    r"|\b(before|below|from|since|until|needs?|requires?) version \d+\b(?!\.\d)"
    r"|\breleases? \d+\.\d+|(?<![\d.])0\.1\.\d+",
    re.IGNORECASE,
)
# These describe earlier releases, whose files may have moved.
HISTORIC_FILES = ("CHANGELOG.md", "tests/api/released/")
MANUAL_PATH = re.compile(r"(?<![\w.-])(?<!://)(docs/[\w/.-]+\.md)(#[\w-]+)?")
PLAIN_PATH = re.compile(r"[\w.-]+(/[\w.-]+)*/?")
NOT_SOURCE = re.compile(r"/(\.git|target|node_modules|__pycache__)$|^\./(run|venv|dist)$")
# Crates that the diagram of dependencies leaves out.
SUPPORT = ("bench/", "examples/", "packaging/", "tests/")
SOURCE_SUFFIXES = (".rs", ".py", ".proto")
USER_PARTS = ("docs/getting-started/", "docs/operating/", "docs/reference/")
GENERATED_PAGES = tuple(f"docs/reference/{name}.md" for name in ("commands", "errors", "metrics", "settings"))
# For all hand-written user pages together, as `wc -w` counts them.
WORDS_MAX = 57_000


class Repository:
    def __init__(self, files: dict[str, str]) -> None:
        """`files` has the text of each file by its path. It is empty for binary files."""
        self.files = files
        self.pages = {path: pages.parse(text) for path, text in files.items() if path.endswith(".md")}
        self.directories = {str(parent) for path in files for parent in PurePosixPath(path).parents}
        self.paths = self.directories | set(files)

    def fault_of(self, path: str, anchor: str) -> str | None:
        if path not in self.paths:
            return f"{path} does not exist"
        if anchor and path in self.pages and anchor not in self.pages[path].anchors:
            return f"{path} has no heading #{anchor}"
        return None

    def has_path_ending(self, ending: str) -> bool:
        return any(f"/{path}".endswith(f"/{ending}") for path in self.paths)


def local_links(path: str, page: pages.Page) -> Iterator[tuple[int, str, str]]:
    """Yields the line, the target's path from the root, and the anchor."""
    for link in page.links:
        if not re.match(r"[a-z]+:", link.text):
            target, _, anchor = link.text.partition("#")
            resolved = posixpath.normpath(posixpath.join(posixpath.dirname(path), target)) if target else path
            yield link.line, resolved, anchor


def links(repository: Repository) -> Iterator[str]:
    for path, page in repository.pages.items():
        for line, target, anchor in local_links(path, page):
            if fault := repository.fault_of(target, anchor):
                yield f"{path}:{line}: {fault}"


def manual_paths_in_source(repository: Repository) -> Iterator[str]:
    for path, text in repository.files.items():
        # The tests of these checks name pages that do not exist.
        if path not in repository.pages and not path.startswith((*HISTORIC_FILES, "tests/manual/test_")):
            for match in MANUAL_PATH.finditer(text):
                if fault := repository.fault_of(match[1], (match[2] or "").removeprefix("#")):
                    line = text.count("\n", 0, match.start()) + 1
                    yield f"{path}:{line}: {fault}"


def source_paths_in_pages(repository: Repository) -> Iterator[str]:
    """Covers code spans that name a source file or begin with a top-level directory.

    A page can give a path relative to a directory that its text names, so it suffices that some path ends with it.
    """
    for path, page in repository.pages.items():
        for span in page.code_spans:
            if path.startswith(HISTORIC_FILES) or span.text in page.listings or not PLAIN_PATH.fullmatch(span.text):
                continue
            top, slash, _ = span.text.partition("/")
            is_source = PurePosixPath(span.text).suffix in SOURCE_SUFFIXES or (slash and top in repository.directories)
            # Capitals mark a placeholder, such as NAME.
            is_template = re.search(r"/[A-Z]{3,}\b", span.text)
            if is_source and top != "." and not is_template and not repository.has_path_ending(span.text.rstrip("/")):
                yield f"{path}:{span.line}: no file or directory matches {span.text}"


def contents(repository: Repository) -> Iterator[str]:
    """A page must be listed in the contents, or in the README of its own directory."""
    listed = {
        target
        for path, page in repository.pages.items()
        for _, target, _ in local_links(path, page)
        if path in (CONTENTS, posixpath.join(posixpath.dirname(target), "README.md"))
    }
    for path in repository.pages:
        if path.startswith("docs/") and path != CONTENTS and path not in listed:
            yield f"{path}: not listed in {CONTENTS}"


def version_history(repository: Repository) -> Iterator[str]:
    for path, page in repository.pages.items():
        if path.startswith(("docs/", "README.md")) and path not in HISTORY_PAGES:
            for passage in page.prose:
                if match := VERSION_HISTORY.search(passage.text):
                    yield f"{path}:{passage.line}: '{match[0]}' is version history, which belongs in {HISTORY_PAGES[0]}"


def length(repository: Repository) -> Iterator[str]:
    paths = (path for path in repository.pages if path.startswith(USER_PARTS) and path not in GENERATED_PAGES)
    words = sum(len(repository.files[path].split()) for path in paths)
    if words > WORDS_MAX:
        yield f"docs: the hand-written user pages have {words:,} words; shorten them to {WORDS_MAX:,}"


def crate_imports(repository: Repository) -> set[tuple[str, str]]:
    """The direct dependencies between the product's crates, by their directories."""
    directories = dict(re.findall(r'^(twofold[\w-]*) = { path = "(.*)" }', repository.files["Cargo.toml"], re.MULTILINE))
    edges = set()
    for path, text in repository.files.items():
        if path.endswith("/Cargo.toml") and not path.startswith(SUPPORT):
            section = text.partition("[dependencies]")[2].partition("\n[")[0]
            used = (directories[name] for name in re.findall(r"^twofold[\w-]*", section, re.MULTILINE))
            edges |= {(posixpath.dirname(path), other) for other in used if not other.startswith(SUPPORT)}
    return edges


def diagram(repository: Repository) -> Iterator[str]:
    """The diagram has exactly the dependencies that do not follow from others."""
    imports = crate_imports(repository)

    def is_implied(user: str, used: str) -> bool:
        return any((via, used) in imports or is_implied(via, used) for start, via in imports if start == user)

    wanted = {edge for edge in imports if not is_implied(*edge)}
    arrows = re.findall(r"^ *([\w/]+) --> (.*)$", repository.files["ARCHITECTURE.md"], re.MULTILINE)
    drawn = {(user, used) for user, targets in arrows for used in targets.split(" & ")}
    for user, used in sorted(wanted ^ drawn):
        yield f"ARCHITECTURE.md: {'add' if (user, used) in wanted else 'remove'} the arrow {user} --> {used}"


CHECKS = (links, manual_paths_in_source, source_paths_in_pages, contents, version_history, length, diagram)


def read_checkout() -> Repository:
    files = {}
    for directory, children, names in os.walk("."):
        children[:] = sorted(child for child in children if not NOT_SOURCE.search(f"{directory}/{child}"))
        for path in (Path(directory, name) for name in sorted(names)):
            data = path.read_bytes() if path.is_file() else b""
            files[str(path)] = "" if b"\0" in data else data.decode(errors="replace")
    return Repository(files)


def main() -> int:
    repository, status = read_checkout(), 0
    for check in CHECKS:
        faults = list(check(repository))
        print(*faults, f"test {check.__name__} ... {'FAILED' if faults else 'ok'}", sep="\n")
        status |= bool(faults)
    return status


if __name__ == "__main__":
    sys.exit(main())
