"""What each connection has read and locked at some point of a generated schedule."""

import re
from dataclasses import dataclass, field
from typing import NamedTuple

from .schedule import COLUMNS, DEADLOCK, REPEATABLE_READ, SERIALIZABLE, Result, Step

DATA = ("read", "lock", "write", "copy")
SCHEMA_CHANGES = ("alter", "destroy")


class Done(NamedTuple):
    position: int
    step: Step
    result: Result


@dataclass
class Session:
    level: str
    in_transaction: bool = False
    # The finished statements of the open transaction, and those that ROLLBACK TO has undone.
    statements: list = field(default_factory=list)
    undone: list = field(default_factory=list)
    savepoint: int = 0
    began_eagerly: bool = False
    table_lock: Step | None = None
    # The statement that has been sent and has not finished, and its position in the schedule.
    running: Step | None = None
    position: int = 0

    def finish(self, result):
        step, self.running = self.running, None
        if result.error == DEADLOCK or step.kind in ("begin", "end", "lock tables", *SCHEMA_CHANGES):
            self.in_transaction, self.statements, self.undone = step.kind == "begin", [], []
            self.began_eagerly = "SNAPSHOT" in step.sql
        if step.kind in ("begin", "unlock", "lock tables"):
            self.table_lock = step if step.kind == "lock tables" and not result.error else None
        elif step.kind == "savepoint":
            self.savepoint = len(self.statements)
        elif step.kind == "rollback to" and not result.error:
            self.undone += self.statements[self.savepoint :]
            del self.statements[self.savepoint :]
            if not self.savepoint and not self.began_eagerly:
                self.undone = []  # Both servers begin the transaction again.
        elif step.kind in DATA and self.in_transaction:
            self.statements.append(Done(self.position, step, result))

    @property
    def locks_ranges(self):
        return self.level in (REPEATABLE_READ, SERIALIZABLE)

    def takes_locks(self, step):
        return step.kind != "read" or (self.level == SERIALIZABLE and self.in_transaction)

    def claims(self, step):
        """The claims of a statement that need locks at this isolation level."""
        if step.kind == "copy" and not self.locks_ranges and "FOR SHARE" not in step.sql:
            return ()
        return step.claims if self.takes_locks(step) else ()


def sessions_at(levels, events):
    """Returns the sessions when the last event's step has been sent, and nothing has finished because of it yet."""
    sessions = {name: Session(level) for name, level in levels.items()}
    for position, event in enumerate(events):
        session = sessions[event.step.connection]
        session.running, session.position = event.step, position
        if event is not events[-1]:
            for name, result in event.finished.items():
                sessions[name].finish(result)
    return sessions


def value(row, column):
    text = row[COLUMNS.index(column)]
    return None if text is None else int(text)


def returned_rows(step, result):
    """The rows that a statement has returned, if it selects whole rows."""
    return result.rows if step.sql.startswith("SELECT id,") else None


def with_inserts(tables: dict, statements: list[Done]) -> dict:
    """The tables with the rows that these statements have certainly inserted."""
    tables = dict(tables)
    for _, step, result in statements:
        rows = [tuple(values.split(",")) for values in re.findall(r"\(([\d,]+)\)", step.sql)]
        if step.sql.startswith("INSERT") and "UPDATE" not in step.sql and result.affected == len(rows):
            tables[step.tables[0]] = (*tables.get(step.tables[0], ()), *rows)
    return tables


class Region:
    """The rows that a claim covers, present or future. A LIMIT that was reached ends it at the last row found."""

    def __init__(self, claim, tables, found=None):
        self.claim, self.last = claim, None
        if found is None:
            found = [row for row in tables.get(claim.table, ()) if self.covers(claim.table, row)]
        if claim.limit and len(found) >= claim.limit:
            found = sorted(found, key=self.rank)[: claim.limit]
            self.last = self.rank(found[-1])
        self.ids = {row[0] for row in found}

    def rank(self, row):
        return [value(row, column) for column in self.claim.order]

    def covers(self, table, row):
        key = value(row, self.claim.column)
        is_within = table == self.claim.table and key is not None and self.claim.low <= key <= self.claim.high
        return is_within and (self.last is None or self.rank(row) <= self.last)

    def is_changed(self, before, after, found_only=False):
        """Whether going from one state of the tables to the other changes what the claim has read."""

        def read(tables):
            rows = [row for row in tables.get(self.claim.table, ()) if self.covers(self.claim.table, row)]
            rows = [row for row in rows if not found_only or row[0] in self.ids]
            return {row[0] if self.claim.mode == "key" else row[: len(COLUMNS)] for row in rows}

        return read(before) != read(after)

    def excludes(self, other):
        """Whether both claims lock the same existing row, one of them exclusively."""
        modes = {self.claim.mode, other.claim.mode}
        return self.claim.table == other.claim.table and "X" in modes and "key" not in modes and self.ids & other.ids
