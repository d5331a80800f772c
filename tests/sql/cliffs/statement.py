"""Statements, and the files of written ones."""

import re
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

PARENTHESES = re.compile(r"\([^()]*\)")


@dataclass(frozen=True)
class Statement:
    # Generated statements of the same shape share a name.
    name: str
    sql: str
    # Applications send statements whose rows depend on the time, on chance or on the order of ties.
    compares_rows: bool = True

    @property
    def section(self) -> str:
        return self.name.partition("/")[0]

    @property
    def outer_clauses(self) -> str:
        text = self.sql.upper()
        while PARENTHESES.search(text):
            text = PARENTHESES.sub("", text)
        return text

    @property
    def is_ordered(self) -> bool:
        return bool(re.search(r"ORDER BY (?!NULL$)", self.outer_clauses))

    @property
    def has_arbitrary_rows(self) -> bool:
        return not self.compares_rows or " LIMIT " in self.outer_clauses and not self.is_ordered

    @property
    def is_write(self) -> bool:
        return self.sql.upper().startswith(("INSERT", "UPDATE", "DELETE"))

    def with_sorted_ties(self) -> "Statement | None":
        """Returns an equivalent statement that MySQL must sort, if the order ends with a descending key.

        When MySQL 8.4.2 reads several values of an index backward, it returns the rows of each value by ascending key.
        """
        sql = re.sub(r"(, (?:\w+\.)?id) DESC(?= LIMIT|$)", r"\1 + 0 DESC", self.sql)
        return Statement(self.name, sql) if sql != self.sql else None


def written(file_name: str) -> Iterator[Statement]:
    section, names = "", set()
    for number, line in enumerate(Path(__file__).with_name(file_name).read_text("utf-8").splitlines(), 1):
        if not line or line.startswith("#"):
            continue
        if heading := re.fullmatch(r"\[([\w-]+)\]", line):
            section = heading[1]
            continue
        entry = re.fullmatch(r"([\w-]+): (.+)", line)
        if not entry or (section, entry[1]) in names:
            raise SystemExit(f"{file_name}:{number}: expected `[section]`, or `name: SQL` with a new name")
        names.add((section, entry[1]))
        yield Statement(f"{section}/{entry[1]}", entry[2])
