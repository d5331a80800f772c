"""The statements that an application has sent to MySQL, and large tables for them.

A table is enlarged by copies of its rows. Each copy adds the same multiple of a stride to the IDs in all tables, so it refers to
itself as the original does. Unique texts and textual IDs get a suffix, and times are shifted. Other values repeat, as a status or a type would.
"""

import re
from bisect import bisect
from collections.abc import Iterator
from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import Any
from zlib import crc32

from differential.server import Server

from .statement import Statement

TABLE_ROWS = 10_000
ROWS_PER_INSERT = 500
STRIDE = 1000
# Longer values are cut in the copies.
VALUE_BYTES_MAX = 200
ID_NAME = re.compile(r"(^|_)(id|parent|author)$|Id$|ID$")
ROW_STATEMENT = re.compile(r"[\s(]*(SELECT|UPDATE|DELETE|WITH)\b.*\b(FROM|SET)\b", re.IGNORECASE | re.DOTALL)
ROW_WRITE = re.compile(r"(INSERT|REPLACE|UPDATE)\b", re.IGNORECASE)
SCHEMA_CHANGE = re.compile(r"(CREATE|ALTER|RENAME|DROP)\b", re.IGNORECASE)
NEW_DATABASE = re.compile(r"CREATE DATABASE (?:IF NOT EXISTS )?`?(\w+)", re.IGNORECASE)
# These read no table of the application, or would wait.
UNRELATED = re.compile(r"information_schema|performance_schema|migration|SequelizeMeta|(SLEEP|_LOCK)\(", re.IGNORECASE)
# InnoDB reads the whole table for this without counting the rows. optimizations.txt has it for a table on which it does count.
TABLE_COUNT = re.compile(r"SELECT COUNT\(\*\)( AS \S+)? FROM \S+", re.IGNORECASE)

Value = bytes | None


def raw_rows(server: Server, sql: str) -> list[tuple[Any, ...]]:
    with server.connection.cursor(raw=True) as cursor:
        cursor.execute(sql)
        return [tuple(None if value is None else bytes(value) for value in row) for row in cursor.fetchall()]


def text_rows(server: Server, sql: str) -> list[tuple[str, ...]]:
    return [tuple((value or b"").decode("utf-8", "replace") for value in row) for row in raw_rows(server, sql)]


def read_log(server: Server) -> list[str]:
    """Returns all statements in order. The log has prepared ones with their values filled in."""
    rows = text_rows(server, "SELECT argument FROM mysql.general_log WHERE command_type IN ('Query', 'Execute')")
    log = [sql.strip() for (sql,) in rows]
    # The statements are replayed in another database.
    for name in {created[1] for sql in log if (created := NEW_DATABASE.match(sql))}:
        log = [sql.replace(f"`{name}`.", "") for sql in log]
    return log


def is_of_application(sql: str) -> bool:
    return bool(ROW_STATEMENT.match(sql)) and not UNRELATED.search(sql) and not TABLE_COUNT.fullmatch(sql)


def shapes(server: Server, log: list[str], section: str) -> dict[Statement, int]:
    """Returns the first SELECT, UPDATE or DELETE of each shape, with the position of the next schema change."""
    first: dict[str, tuple[str, int]] = {}
    changes = [position for position, sql in enumerate(log) if SCHEMA_CHANGE.match(sql)] + [len(log)]
    for position, sql in enumerate(log):
        digest = f"SELECT STATEMENT_DIGEST(CONVERT(x'{sql.encode().hex()}' USING utf8mb4))"
        if is_of_application(sql) and (rows := server.run(digest).rows):
            first.setdefault(rows[0][0][:8], (sql, changes[bisect(changes, position)]))
    return {Statement(f"{section}/{name}", sql, compares_rows=False): end for name, (sql, end) in first.items()}


def restore(server: Server, log: list[str]) -> None:
    """Creates the tables that the application had at the end of this log, with all rows that it has ever inserted."""
    start = max((position for position, sql in enumerate(log) if NEW_DATABASE.match(sql)), default=0)
    server.require("SET foreign_key_checks = 0, sql_mode = ''")
    for sql in log[start:]:
        if SCHEMA_CHANGE.match(sql) and "DATABASE" not in sql.upper().split()[:2] or ROW_WRITE.match(sql):
            # Some have failed for the application too.
            server.run(sql)


@dataclass(frozen=True)
class Column:
    name: str
    data_type: str
    length: int
    is_id: bool
    is_varied: bool

    def copy(self, value: Value, number: int) -> Value:
        if value is None or number == 0:
            return value
        if self.is_id and int(value) > 0:
            return b"%d" % (int(value) + number * STRIDE)
        if self.data_type in ("datetime", "timestamp") and value >= b"1990":
            return str(datetime.fromisoformat(value.decode()) - timedelta(hours=number)).encode()
        if "char" not in self.data_type and "text" not in self.data_type:
            return value
        text = value[:VALUE_BYTES_MAX].decode("utf-8", "ignore")
        if not self.is_varied:
            return text.encode()
        varied = f"{text}-{number}"
        return (varied if len(varied) <= self.length else f"{crc32(value):x}-{number}"[-self.length :]).encode()

    def literal(self, value: Value) -> str:
        if value is None:
            return "NULL"
        is_binary = any(kind in self.data_type for kind in ("binary", "blob", "bit"))
        return f"x'{value.hex()}'" if is_binary else f"CONVERT(x'{value.hex()}' USING utf8mb4)"


def read_table(server: Server, table: str) -> tuple[list[Column], list[tuple[Value, ...]]]:
    place = f"table_schema = DATABASE() AND table_name = '{table}'"
    declared = text_rows(
        server,
        "SELECT column_name, data_type, COALESCE(character_maximum_length, 0) FROM information_schema.columns"
        f" WHERE {place} AND generation_expression = '' ORDER BY ordinal_position",
    )
    part = "COALESCE(expression, CONCAT('`', column_name, '`'))"
    keys = text_rows(server, f"SELECT {part}, non_unique FROM information_schema.statistics WHERE {place}")
    rows = raw_rows(server, f"SELECT {', '.join(f'`{name}`' for name, *_ in declared)} FROM `{table}`")
    columns = []
    for position, (name, data_type, length) in enumerate(declared):
        kinds = {non_unique for part, non_unique in keys if f"`{name}`" in part}
        is_unique, is_indexed = "0" in kinds, "1" in kinds
        is_id = data_type in ("int", "bigint") and (is_unique or bool(ID_NAME.search(name)))
        values = [row[position] for row in rows if row[position]]
        is_varied = is_unique or bool(ID_NAME.search(name)) or is_indexed and len(set(values)) == len(values) > 1
        columns.append(Column(name, data_type, int(length), is_id, is_varied))
    return columns, rows


def enlarged(server: Server) -> Iterator[str]:
    """Yields the statements that create the tables of the current database and fill them."""
    # A child table can have more copies than its parent.
    yield "SET foreign_key_checks = 0, sql_mode = 'STRICT_TRANS_TABLES'"
    for table, _ in text_rows(server, "SHOW FULL TABLES WHERE table_type = 'BASE TABLE'"):
        yield text_rows(server, f"SHOW CREATE TABLE `{table}`")[0][1]
        columns, rows = read_table(server, table)
        copies = [
            ", ".join(column.literal(column.copy(value, number)) for column, value in zip(columns, row))
            for number in range(TABLE_ROWS // max(len(rows), 1) + 1)
            for row in rows
        ]
        names = ", ".join(f"`{column.name}`" for column in columns)
        for start in range(0, len(copies), ROWS_PER_INSERT):
            yield f"INSERT INTO `{table}` ({names}) VALUES ({'), ('.join(copies[start : start + ROWS_PER_INSERT])})"
        yield f"ANALYZE TABLE `{table}`"
    yield "SET foreign_key_checks = 1"
