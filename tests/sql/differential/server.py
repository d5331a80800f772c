"""A connection to Twofold or MySQL on this machine."""

import re
import socket
import uuid
from contextlib import contextmanager
from dataclasses import dataclass, field, replace

from mysql.connector import Error
from mysql.connector.connection import MySQLConnection
from mysql.connector.constants import ClientFlag, ServerFlag

from .protocol import Protocol

PARAMETER = re.compile(r"\?\{(\w+) ?([^}]*)\}")
UNPRINTABLE = re.compile(r"[\x00-\x1f\x7f-\x9f]")
NOT_SUPPORTED = 1235
DEFAULT_COLLATION = "utf8mb4_0900_ai_ci"
CONNECTION_LOST = 2013


class SetupError(Exception):
    """A statement that later statements depend on has failed."""


@dataclass
class Result:
    columns: list = field(default_factory=list)
    rows: list = field(default_factory=list)
    affected: int = 0
    insert_id: int = 0
    warnings: int = 0
    error: int = 0
    message: str = ""
    # The texts of the warnings that preparing the statement gave.
    prepare_warnings: str = ""

    @property
    def refused_feature(self):
        named = self.error == NOT_SUPPORTED and re.search(r"support '(.+)'", self.message, re.DOTALL)
        return named[1] if named else None


def printable(value):
    """Returns text that is different for different values, and has no control characters."""
    if value is None:
        return "NULL"
    text = value.replace(b"\\", b"\\\\").decode("utf-8", "backslashreplace")
    if text in ("", "NULL") or text[0] in " '" or text[-1] == " ":
        text = f"'{text}'"
    return UNPRINTABLE.sub(lambda match: "".join(f"\\x{byte:02x}" for byte in match[0].encode()), text)


class Server:
    def __init__(self, port, collation=DEFAULT_COLLATION):
        self.port, self.collation = port, collation
        self.connect(None)

    def connect(self, database):
        self.database = database
        self.connection = MySQLConnection(
            host="127.0.0.1",
            port=self.port,
            user="root",
            database=database,
            ssl_disabled=True,
            autocommit=True,
            charset="utf8mb4",
            collation=self.collation,
            read_timeout=120,
        )
        # COM_STMT_CLOSE has no reply, so the next command would wait for a delayed acknowledgement.
        self.connection._socket.sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.connection._protocol = Protocol()
        self.connection._protocol.attributes = self.connection.isset_client_flag(ClientFlag.CLIENT_QUERY_ATTRIBUTES)

    def run(self, sql, prepared=False):
        """Runs a statement; one with `?{type value}` parameters is always prepared."""
        connection, parameters = self.connection, PARAMETER.findall(sql)
        try:
            if not (prepared or parameters):
                reply = connection.cmd_query(sql)
                return self.result(reply, reply.get("columns"), binary=False)
            statement = connection.cmd_stmt_prepare(PARAMETER.sub("?", sql).encode())
            try:
                warnings = self.warning_texts() if statement["warning_count"] else ""
                reply = connection.cmd_stmt_execute(statement["statement_id"], parameters, statement["parameters"])
                result = self.result(reply, reply[1] if isinstance(reply, tuple) else None, binary=True)
                return replace(result, prepare_warnings=warnings)
            finally:
                connection.cmd_stmt_close(statement["statement_id"])
        except Error as error:
            if error.sqlstate and not 2000 <= error.errno < 3000:
                return Result(error=error.errno, message=error.msg)
            try:
                self.connect(self.database)
            except Error as failure:
                raise SystemExit(f"the server at port {self.port} is gone after: {sql}") from failure
            return Result(error=CONNECTION_LOST, message=error.msg)

    def result(self, reply, columns, binary):
        if not columns:
            return Result(
                affected=reply["affected_rows"], insert_id=reply["insert_id"], warnings=reply["warning_count"]
            )
        self.connection.unread_result = True
        rows, end = self.connection.get_rows(binary=binary, columns=columns, raw=True)
        if end["status_flag"] & ServerFlag.MORE_RESULTS_EXISTS:
            # A CALL ends with a status of its own. Only its first result set is compared.
            rest = self.connection._handle_result(self.connection._socket.recv())
            self.result(rest, rest.get("columns"), binary)
        return Result(columns, [tuple(map(printable, row)) for row in rows], warnings=end["warning_count"])

    def warning_texts(self):
        """Returns the warnings of the last statement."""
        return "; ".join(dict.fromkeys(row[2] for row in self.run("SHOW WARNINGS").rows))

    def require(self, *statements):
        for sql in statements:
            result = self.run(sql)
            if result.error:
                raise SetupError(f"port {self.port}: error {result.error} ({result.message}) in: {sql[:200]}")


@contextmanager
def scratch_database(*ports, collation=DEFAULT_COLLATION):
    """Yields a connection to each port, all in a new database of the same name."""
    name, servers = f"gen_{uuid.uuid4().hex[:12]}", [Server(port, collation) for port in ports]
    try:
        for server in servers:
            server.require(f"CREATE DATABASE {name} CHARACTER SET utf8mb4 COLLATE {collation}", f"USE {name}")
            server.database = name
        yield servers
    finally:
        for server in servers:
            server.connection.shutdown()
        for server in reversed(servers):
            server.connect(None)
            server.run(f"DROP DATABASE IF EXISTS {name}")
            server.connection.close()
