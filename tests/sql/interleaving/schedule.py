"""Schedules, and what happens when one runs."""

from dataclasses import dataclass, field
from typing import NamedTuple

READ_UNCOMMITTED, READ_COMMITTED = "READ UNCOMMITTED", "READ COMMITTED"
REPEATABLE_READ, SERIALIZABLE = "REPEATABLE READ", "SERIALIZABLE"
LEVELS = (READ_UNCOMMITTED, READ_COMMITTED, REPEATABLE_READ, SERIALIZABLE)
DUPLICATE, DEADLOCK, TABLE_CHANGED, NO_PARENT, LOCK_NOWAIT = 1062, 1213, 1412, 1452, 3572
# Every generated table starts with these columns, and every generated SELECT of rows returns them.
COLUMNS = ("id", "k", "u", "v")


class Claim(NamedTuple):
    """The rows that a generated statement asks for: those with `low <= column <= high`.

    The mode is "S" or "X" for a lock on the rows, and "key" for a constraint check, which reads only whether they exist.
    """

    table: str
    column: str
    low: int
    high: int
    mode: str
    order: tuple = ()
    limit: int = 0


class Step(NamedTuple):
    """A statement of one connection. Generated steps also describe the statement, for the rules in allowed.py."""

    connection: str
    sql: str
    kind: str = ""
    tables: tuple = ()
    claims: tuple = ()


@dataclass(frozen=True)
class Schedule:
    setup: tuple
    # By connection. A connection that is not listed keeps the server's default.
    levels: dict
    steps: tuple


class Result(NamedTuple):
    error: int = 0
    # None if the statement has no result set, or no row count.
    rows: tuple | None = None
    affected: int | None = None

    def __str__(self):
        if self.error:
            return f"error {self.error}"
        if self.rows is not None:
            return f"returns {rows_text(self.rows)}"
        return "ok" if self.affected is None else f"affects {self.affected}"


class Wait(NamedTuple):
    """A lock wait. `kind` is "row" or "metadata". `keys` has the (table, key) of awaited rows; in Twofold, of all waiters."""

    kind: str
    keys: frozenset = frozenset()


class Event(NamedTuple):
    """The state after a step, once every statement has finished or waits. Both dictionaries are by connection."""

    step: Step
    finished: dict
    waiting: dict

    def lines(self):
        own = self.step.connection
        lines = [f"{own} waits"] if own in self.waiting else []
        for name in sorted(self.finished, key=lambda name: (name != own, name)):
            if name != own or self.finished[name] != Result():
                lines.append(f"{name} {self.finished[name]}")
        return lines


@dataclass
class Trace:
    events: list = field(default_factory=list)
    # The final rows, by table.
    tables: dict | None = None

    @property
    def steps(self):
        return tuple(event.step for event in self.events)

    def lines(self):
        lines = []
        for event in self.events:
            lines += [f"{event.step.connection}: {event.step.sql}", *(f"    {line}" for line in event.lines())]
        return lines + [f"    table {name}: {rows_text(rows)}" for name, rows in sorted((self.tables or {}).items())]


def rows_text(rows):
    return " ".join(f"({','.join('NULL' if value is None else value for value in row)})" for row in rows) or "nothing"


def sorted_rows(rows):
    return tuple(sorted(rows, key=lambda row: [(len(value or ""), value or "") for value in row]))
