"""Runs a statement on both servers, and counts the rows that each examines."""

from collections.abc import Callable, Iterator
from dataclasses import dataclass, replace

from differential.server import Result, Server, SetupError

from .statement import Statement

FACTOR, ALLOWANCE = 10, 1000


def total(server: Server, sql: str) -> int:
    """Returns the sum of a query's last column."""
    result = server.run(sql)
    # A warning from a system table means that a worker's counts are missing.
    if result.error or result.warnings or not result.rows:
        raise SetupError(f"port {server.port}: {result.message or server.warning_texts() or 'no rows'} in: {sql}")
    return sum(int(row[-1]) for row in result.rows)


def twofold_examined(server: Server) -> int:
    return total(server, "SELECT SUM(`reads`) FROM twofold.tables WHERE table_schema = DATABASE()")


def mysql_examined(server: Server) -> int:
    return total(server, "SHOW SESSION STATUS LIKE 'Handler_read%'")


@dataclass(frozen=True)
class Run:
    result: Result
    examined: int


class Meter:
    """Must run all statements of its connection: the total after one is also the total before the next."""

    def __init__(self, server: Server, counter: Callable[[Server], int]) -> None:
        self.server, self.counter = server, counter
        self.total = counter(server)

    def run(self, statement: Statement) -> Run:
        if statement.is_write:
            self.server.require("BEGIN")
        result = self.server.run(statement.sql)
        if statement.is_write:
            self.server.require("ROLLBACK")
        before, self.total = self.total, self.counter(self.server)
        return Run(result, self.total - before)


@dataclass(frozen=True)
class Measurement:
    statement: Statement
    twofold: Run
    mysql: Run

    @property
    def excess(self) -> float:
        """Twofold's count divided by its limit."""
        return self.twofold.examined / (FACTOR * self.mysql.examined + ALLOWANCE)

    @property
    def is_cliff(self) -> bool:
        return self.excess > 1

    @property
    def difference(self) -> str | None:
        """Describes how the results differ, as `Twofold ≠ MySQL`. An error counts even if both servers report it."""
        actual, expected = self.twofold.result, self.mysql.result
        for server, result in ("MySQL", expected), ("Twofold", actual):
            if result.error:
                return f"error {result.error} in {server}: {result.message}"
        if actual.affected != expected.affected:
            return f"affected rows: {actual.affected} ≠ {expected.affected}"
        if len(actual.rows) != len(expected.rows):
            return f"rows: {len(actual.rows)} ≠ {len(expected.rows)}"
        if self.statement.has_arbitrary_rows:
            return None
        arrange = list if self.statement.is_ordered else sorted
        pairs = zip(arrange(actual.rows), arrange(expected.rows))
        return next((f"({', '.join(ours)}) ≠ ({', '.join(theirs)})" for ours, theirs in pairs if ours != theirs), None)


def measure(twofold: Server, mysql: Server, statements: list[Statement]) -> Iterator[Measurement]:
    # MySQL's handler counts omit the index entries that InnoDB rejects for a pushed condition.
    mysql.require("SET optimizer_switch = 'index_condition_pushdown=off'")
    twofold.require("SET max_execution_time = 30000")
    ours, theirs = Meter(twofold, twofold_examined), Meter(mysql, mysql_examined)
    for statement in statements:
        measurement = Measurement(statement, ours.run(statement), theirs.run(statement))
        if measurement.difference and (equivalent := statement.with_sorted_ties()):
            expected = replace(measurement.mysql, result=theirs.run(equivalent).result)
            measurement = replace(measurement, mysql=expected)
        # The count may include new samples for the optimizer's statistics, which later runs do not need.
        for _ in range(2):
            if measurement.is_cliff and not measurement.difference:
                measurement = replace(measurement, twofold=ours.run(statement))
        yield measurement
