"""A connection that sends a statement without waiting for its result."""

import re

import pymysql
from pymysql.constants import COMMAND

from .schedule import Result, sorted_rows

COM_RESET_CONNECTION = 0x1F
COUNTS_ROWS = re.compile(r"INSERT|REPLACE|UPDATE|DELETE", re.IGNORECASE)


class Connection:
    def __init__(self, port):
        self.port = port
        self.driver = pymysql.connect(
            host="127.0.0.1", port=port, user="root", autocommit=True, conv={}, ssl_disabled=True, read_timeout=120
        )
        self.id = self.driver.thread_id()
        self.database = None
        self.sql = None

    def fileno(self):
        return self.driver._sock.fileno()

    def send(self, sql):
        self.sql = sql
        self.driver._execute_command(COMMAND.COM_QUERY, sql)

    def receive(self):
        try:
            affected = self.driver._read_query_result()
        except pymysql.MySQLError as error:
            if not self.driver.open:
                raise ConnectionError(f"port {self.port}: lost the connection in: {self.sql}") from error
            return Result(error=error.args[0])
        rows = self.driver._result.rows
        if rows is not None:
            return Result(rows=rows if "ORDER BY" in self.sql else sorted_rows(rows))
        return Result(affected=affected if COUNTS_ROWS.match(self.sql) else None)

    def query(self, sql):
        """Runs a statement that must succeed, and returns its rows."""
        try:
            self.driver.query(sql)
        except pymysql.MySQLError as error:
            error.add_note(f"port {self.port}: {sql}")
            raise
        return self.driver._result.rows

    def use(self, database):
        if self.database != database:
            self.driver.select_db(database)
            self.database = database

    def reset(self):
        """Rolls back, releases table locks and restores the session's defaults."""
        self.driver._execute_command(COM_RESET_CONNECTION, b"")
        self.driver._read_ok_packet()

    def close(self):
        self.driver.close()
