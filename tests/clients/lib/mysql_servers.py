"""Runs MySQL and MariaDB servers with binary logs."""

import atexit
import getpass
import os
import subprocess
import time
from pathlib import Path

import pymysql

PROGRAMS = Path(os.environ["MYSQLD"]).parent
# The servers' SYSTEM zone has daylight saving time, and needs no zone files.
TIME_ZONE = "CET-1CEST,M3.5.0,M10.5.0/3"


def session(port: int, database: str | None = None, user: str = "root", password: str = ""):
    """Returns a function that runs a statement in a new session."""
    connection = pymysql.connect(
        host="127.0.0.1",
        port=port,
        user=user,
        password=password,
        database=database,
        autocommit=True,
        ssl_disabled=True,
        read_timeout=120,
    )
    cursor = connection.cursor()

    def sql(statement, has_names=False):
        cursor.execute(statement)
        rows = list(cursor.fetchall())
        return [[column[0] for column in cursor.description], *rows] if has_names else rows

    sql("SET time_zone = '+00:00'")
    return sql


def client(program: str, port: int, *arguments: str, **options) -> subprocess.CompletedProcess:
    """Runs one of MySQL's clients as root."""
    command = [PROGRAMS / program, "--no-defaults", "-h127.0.0.1", f"-P{port}", "-uroot", *arguments]
    done = subprocess.run(command, capture_output=True, check=False, **options)
    assert done.returncode == 0, done.stderr.decode(errors="replace")
    return done


class Server:
    def __init__(self, directory: Path, port: int, is_mariadb: bool, *options: str):
        self.port, self.is_mariadb, self.log = port, is_mariadb, directory.with_suffix(".log")
        own = ["--no-defaults", f"--user={getpass.getuser()}", f"--datadir={directory}", "--innodb-doublewrite=0"]
        # A server that starts deletes the temporary tables that it finds, even those of another server.
        temporary = directory.with_suffix(".tmp")
        temporary.mkdir(parents=True, exist_ok=True)
        own.append(f"--tmpdir={temporary}")
        if is_mariadb:
            program = "mariadbd"
            install = ["mariadb-install-db", *own, "--auth-root-authentication-method=normal", "--skip-test-db"]
            specific = ["--binlog-format=ROW"]
        else:
            program = os.environ["MYSQLD"]
            fixed = [option for option in options if option.startswith("--lower-case-table-names")]
            install = [program, *own, "--initialize-insecure", "--innodb-flush-method=nosync", *fixed]
            specific = ["--mysqlx=0", "--gtid-mode=ON", "--enforce-gtid-consistency", "--mysql-native-password=ON"]
        subprocess.run(install, check=True, capture_output=True)
        network = ["--bind-address=127.0.0.1", f"--port={port}", f"--socket={directory}.sock", f"--server-id={port}"]
        logs = ["--log-bin=binlog", "--relay-log=relay", f"--log-error={self.log}", "--performance-schema=0"]
        self.command = [program, *own, *network, *logs, "--character-set-server=utf8mb4", *specific, *options]
        self.start()
        atexit.register(self.kill)

    def start(self) -> None:
        environment, quiet = os.environ | {"TZ": TIME_ZONE}, subprocess.DEVNULL
        self.process = subprocess.Popen(self.command, env=environment, stdout=quiet, stderr=quiet)
        while True:
            assert self.process.poll() is None, self.log.read_text()
            try:
                self.sql = session(self.port)
                return
            except pymysql.OperationalError:
                time.sleep(0.2)

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()

    def url(self, account: str = "root") -> str:
        return f"mysql://{account}@127.0.0.1:{self.port}"

    def replica_status(self) -> dict:
        """The state of its only channel, under MySQL's names."""
        names, row = self.sql("SHOW ALL REPLICAS STATUS" if self.is_mariadb else "SHOW REPLICA STATUS", True)
        names = [name.replace("Master", "Source").replace("Slave", "Replica") for name in names]
        return dict(zip(names, row, strict=True))
