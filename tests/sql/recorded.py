#!/usr/bin/env python3
"""Runs sqllogictest files against Twofold, or records their expected results from MySQL 8.4."""

import argparse
import difflib
import re
import sys
from pathlib import Path

from differential.compare import INTEGERS
from differential.server import scratch_database

CASES = Path(__file__).parent / "cases"
TYPE_LETTERS = dict.fromkeys([*INTEGERS, "YEAR"], "I") | dict.fromkeys(["NEWDECIMAL", "FLOAT", "DOUBLE"], "R")


class Record:
    """A block of lines: comments, an optional condition, a header, a statement, and the rows after `----`."""

    def __init__(self, block):
        lines = block.split("\n")
        self.prefix = []
        while lines and lines[0].startswith(("#", "onlyif ")):
            self.prefix.append(lines.pop(0))
        self.expected = "\n".join(lines)
        self.header = lines.pop(0) if lines and lines[0].startswith(("statement ", "query ")) else ""
        self.sql = "\n".join(lines).partition("\n----")[0]

    def directive(self, start):
        return next((line.removeprefix(start) for line in self.prefix if line.startswith(start)), None)

    def runs_on(self, engine):
        return self.sql and self.directive("onlyif ") in (None, engine)

    def render(self, result):
        """Returns the record that expects this result."""
        if result.error:
            return f"statement error {result.error}\n{self.sql}"
        if not result.columns:
            counts = self.header != "statement ok" and re.match(r"(?i)INSERT|REPLACE|UPDATE|DELETE", self.sql)
            return f"statement {f'count {result.affected}' if counts else 'ok'}\n{self.sql}"
        unordered = "rowsort" in self.header if self.header.startswith("query") else "ORDER BY" not in self.sql
        types = "".join(TYPE_LETTERS.get(column.type, "T") for column in result.columns)
        rows = map("\t".join, sorted(result.rows) if unordered else result.rows)
        return "\n".join([f"query {types} {'rowsort' if unordered else 'nosort'}", self.sql, "----", *rows])


def records(path):
    """Yields the records of a file with their line numbers."""
    text = path.read_text(encoding="utf-8")
    for block in re.finditer(r".+(\n.+)*", text):
        yield text.count("\n", 0, block.start()) + 1, Record(block[0])


def record_file(path, server):
    blocks = []
    for _, record in records(path):
        body = record.render(server.run(record.sql)) if record.runs_on("mysql") else record.expected
        blocks.append("\n".join([*record.prefix, body]).rstrip("\n"))
    path.write_text("\n\n".join(blocks) + "\n", encoding="utf-8")


def mismatch(record, result):
    """Returns the lines that explain why a result is wrong; none if it is right."""
    if feature := record.directive("# refused: "):
        return [] if result.refused_feature == feature else [f"listed as refused, got: {result.message or 'success'}"]
    lines = difflib.ndiff(record.expected.split("\n"), record.render(result).split("\n"))
    changed = [line for line in lines if line[0] in "+-"]
    return changed[:12] + ([result.message] if changed and result.error else [])


def check_file(path, server):
    passed = True
    for line, record in records(path):
        if record.runs_on("twofold") and (lines := mismatch(record, server.run(record.sql))):
            print(f"{path.name}:{line}: {record.sql}", *lines, sep="\n    ")
            passed = False
    print(f"test {path.name} ... {'ok' if passed else 'FAILED'}")
    return passed


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    mode = parser.add_mutually_exclusive_group(required=True)
    mode.add_argument("--twofold", type=int, metavar="PORT", help="check the files against Twofold")
    mode.add_argument("--record", type=int, metavar="PORT", help="rewrite the files with the results of MySQL")
    parser.add_argument("files", nargs="*", type=Path, default=sorted(CASES.glob("*.slt")))
    options = parser.parse_args()
    failed = 0
    for path in options.files:
        with scratch_database(options.twofold or options.record) as (server,):
            if options.record:
                record_file(path, server)
            else:
                failed += not check_file(path, server)
    if options.twofold:
        print(f"test result: {'FAILED' if failed else 'ok'}. {len(options.files) - failed} passed; {failed} failed")
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
