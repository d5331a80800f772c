"""Moves databases from MySQL and MariaDB servers into the local cluster and back, one step at a time."""

import functools
import os
import re
import subprocess
import time
from contextlib import contextmanager, suppress
from pathlib import Path

import pymysql
from local_cluster import report
from mysql_servers import Server

SQL_PORT, DIRECTORY = int(os.environ["SQL_PORT"]), Path(os.environ["TWOFOLD_CLUSTER_DIR"])
PATIENCE = int(os.environ.get("PATIENCE", "120"))
# The further options of each server. A fifth fits into the ports that the cluster has reserved.
SERVERS = {
    "mysql": [],
    "mariadb": [],
    "mariadb_replica": [],
    "mysql_lower": ["--lower-case-table-names=1", "--gtid-mode=OFF", "--enforce-gtid-consistency=OFF"],
}
OPTIONS = [
    "--max-allowed-packet=256M",
    "--sync-binlog=0",
    "--innodb-flush-log-at-trx-commit=0",
    "--log-bin-trust-function-creators",
]
MOVER = "mover:secret"
GRANTS = "SELECT, SHOW VIEW, TRIGGER, EVENT, RELOAD, LOCK TABLES, REPLICATION SLAVE, REPLICATION CLIENT"
# A small table, and the query of its rows.
TABLE = "CREATE TABLE t (id INT PRIMARY KEY, v INT)", "INSERT INTO t VALUES (1, 1), (2, 2), (3, 3)"
ROWS = "SELECT * FROM t ORDER BY 1"


class Stopped(Exception):
    """A command has refused, or replication has stopped, with this message."""


class Session:
    """A session of root in the server's own time zone. Values arrive as the server's text, or as bytes."""

    def __init__(self, port: int, database: str | None = None):
        self.connection = pymysql.connect(
            host="127.0.0.1",
            port=port,
            user="root",
            database=database,
            autocommit=True,
            ssl_disabled=True,
            read_timeout=PATIENCE,
            max_allowed_packet=1 << 28,
            conv=pymysql.converters.encoders,
        )

    def __call__(self, *statements: str | bytes) -> list[tuple]:
        """Runs the statements, and returns the rows of the last."""
        with self.connection.cursor() as cursor:
            for statement in statements:
                cursor.execute(statement)
            return list(cursor.fetchall()) if statements else []

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.close()

    def close(self) -> None:
        if self.connection.open:
            self.connection.close()


@functools.cache
def server(name: str) -> Server:
    """Starts one of SERVERS on first use."""
    is_mariadb, port = name.startswith("mariadb"), SQL_PORT + 20 + list(SERVERS).index(name)
    started = Server(DIRECTORY / name, port, is_mariadb, *OPTIONS, *SERVERS[name])
    with Session(port) as sql:
        sql(
            "SET sql_log_bin = 0",
            "CREATE USER mover@'127.0.0.1' IDENTIFIED BY 'secret'",
            f"GRANT {GRANTS}, {'SLAVE MONITOR' if is_mariadb else 'BACKUP_ADMIN'} ON *.* TO mover@'127.0.0.1'",
        )
    return started


def attempt(*arguments: str) -> tuple[int, str]:
    """The exit code and both outputs of `twofold`."""
    outputs = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT, "errors": "replace"}
    done = subprocess.run([os.environ["TWOFOLD"], *arguments], timeout=5 * PATIENCE, check=False, **outputs)
    return done.returncode, done.stdout.strip()


def command(*arguments: str) -> str:
    """Both outputs of `twofold mysql`. Raises Stopped if it exits with 1."""
    code, text = attempt("mysql", *arguments)
    assert code in (0, 1) and "panicked" not in text, (arguments, code, text)
    if code:
        raise Stopped(text)
    return text


@contextmanager
def may_stop(cause: str):
    """Accepts a stop whose message matches this pattern."""
    try:
        yield
    except Stopped as stop:
        assert re.search(cause, str(stop), re.IGNORECASE), f"the message does not match `{cause}`: {stop}"


class Move:
    """Creates databases at a server, and runs the statements `setup` in the first. Cleans up both sides at its end.

    `source` and `here` are sessions in that database. The database `other` is free for objects that do not move.
    """

    def __init__(self, name: str, *setup: str, databases=("shop",), keeps_globals=True):
        self.server, self.setup, self.databases = server(name), setup, list(databases)
        self.options = ["--keep-globals"] * keeps_globals + ["--skip-unsupported"] * (name == "mysql_lower")
        self.source = self.here = None

    def __enter__(self):
        self.source = Session(self.server.port)
        try:
            self.source(*[f"CREATE DATABASE {name}" for name in self.databases], f"USE {self.databases[0]}")
            self.source(*self.setup)
        except BaseException:
            self.__exit__()
            raise
        return self

    def scope(self) -> list[str]:
        """The arguments of `check` and `import`."""
        return ["--from", self.server.url(MOVER), *[f"--database={name}" for name in self.databases], *self.options]

    def start(self, *options: str):
        command("check", *self.scope())
        command("import", "--follow", *self.scope(), *options)
        self.here = Session(SQL_PORT, self.databases[0])
        self.settle()
        return self

    def settle(self, tolerance: float = 0) -> None:
        """Waits until the link has applied what the source has now. An error may last for `tolerance` seconds."""
        with Session(self.server.port) as sql:
            file, offset, *_ = sql("SHOW MASTER STATUS" if self.server.is_mariadb else "SHOW BINARY LOG STATUS")[0]
        start = healthy = time.time()
        while True:
            asked = time.time()
            (link,) = report("replication", "status")["links"]
            if not link["error"]:
                healthy = asked
                # The position does not show that a table is being copied again, but the lag does.
                if link["state"] == "streaming" and asked - link["lag_ms"] / 1000 > start + 0.5:
                    reached = re.match(r"(.+?):(\d+)", link["position"])
                    if (reached[1], int(reached[2])) >= (file, int(offset)):
                        return
            elif asked >= healthy + tolerance:
                raise Stopped(link["error"])
            assert asked < start + PATIENCE, f"the link does not catch up: {link}"
            time.sleep(0.2)

    def compare(self, *queries: str) -> None:
        for query in queries:
            theirs, ours = self.source(query), self.here(query)
            assert ours == theirs, f"{query}: the source has {str(theirs)[:500]}, Twofold {str(ours)[:500]}"

    def follow(self, statements, *queries: str) -> None:
        """Runs the statements at the source, and compares the results of the queries."""
        self.source(*statements)
        self.settle()
        self.compare(*queries)

    def cut_over(self, *options: str) -> str:
        way_back = ["--way-back", f"127.0.0.1:{SQL_PORT}"]
        options += ("--writers-stopped",) * self.server.is_mariadb
        return command("cutover", "--from", self.server.url(), *way_back, "--max-pause", "60", *self.options, *options)

    def settle_back(self) -> None:
        """Waits until the old server has applied what the cluster has now."""
        with Session(SQL_PORT) as sql:
            file, offset, *_ = sql("SHOW BINARY LOG STATUS")[0]
        start = time.time()
        while True:
            status = self.server.replica_status()
            if status["Last_SQL_Error"] or status["Last_IO_Error"] or status["Replica_SQL_Running"] == "No":
                # The status of MySQL lacks a worker's error, and that of MariaDB can lack any.
                logged = re.findall(r"\[ERROR\].*", self.server.log.read_text(errors="replace"))[-2:]
                raise Stopped("\n".join(["the way back:", status["Last_SQL_Error"], status["Last_IO_Error"], *logged]))
            if (status["Relay_Source_Log_File"], status["Exec_Source_Log_Pos"]) >= (file, int(offset)):
                return
            assert time.time() < start + PATIENCE, f"the way back does not catch up: {status}"
            time.sleep(0.1)

    def back(self, statements, *queries: str) -> None:
        """Runs the statements in the cluster, and compares the results of the queries."""
        self.here(*statements)
        self.settle_back()
        self.compare(*queries)

    def drops(self) -> list[str]:
        return ["SET foreign_key_checks = 0", *[f"DROP DATABASE IF EXISTS {name}" for name in self.databases]]

    def __exit__(self, *_):
        for each in filter(None, [self.source, self.here]):
            each.close()
        attempt("replication", "remove", "mysql")
        with Session(self.server.port) as source, Session(SQL_PORT) as here:
            channel = " 'twofold'" if self.server.is_mariadb else ""
            # MariaDB refuses these without a way back.
            with suppress(pymysql.MySQLError):
                source(f"STOP REPLICA{channel}", f"RESET REPLICA{channel} ALL")
            attempt("mysql", "binlog", "disable")
            source("SET GLOBAL read_only = OFF")
            here("RESET PERSIST")
            for sql in source, here:
                sql(*self.drops(), "DROP DATABASE IF EXISTS other")
