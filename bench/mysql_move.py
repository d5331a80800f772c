"""Measures each step of a move from MySQL, and the cost of the binary log. See docs/reference/benchmarks.md.

Needs PyMySQL and sysbench.
"""

import argparse
import getpass
import json
import os
import re
import statistics
import subprocess
import tempfile
import time
from collections import defaultdict
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

import pymysql
from cluster_size import processes

TABLES = 4
FIGURES: dict[str, list[float]] = defaultdict(list)


def run(*command: object) -> str:
    done = subprocess.run([str(word) for word in command], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout + done.stderr


def sql(port: int, *statements: str) -> list[Any]:
    """The rows of the last statement."""
    with pymysql.connect(host="127.0.0.1", port=port, user="root", autocommit=True, ssl_disabled=True) as connection:
        cursor = connection.cursor()
        for statement in statements:
            cursor.execute(statement)
        return list(cursor.fetchall())


def record(name: str, value: float) -> None:
    FIGURES[name].append(value)
    print(f"{name}: {value:.2f}", flush=True)


@contextmanager
def timed(name: str) -> Iterator[None]:
    start = time.monotonic()
    yield
    record(f"{name}, s", time.monotonic() - start)


def wait(condition: Callable[[], object]) -> None:
    while not condition():
        time.sleep(0.05)


@contextmanager
def mysql(programs: Path, directory: Path, port: int, *options: str) -> Iterator[None]:
    """Like Twofold, the server does not wait for its disk at a commit."""
    command = [str(programs / "mysqld"), "--no-defaults", f"--user={getpass.getuser()}", f"--datadir={directory}"]
    run(*command, "--initialize-insecure")
    command += [
        "--bind-address=127.0.0.1",
        f"--port={port}",
        f"--server-id={port}",
        f"--socket={directory}.sock",
        "--mysqlx=0",
    ]
    command += [
        "--gtid-mode=ON",
        "--enforce-gtid-consistency",
        "--innodb-buffer-pool-size=2G",
        "--innodb-redo-log-capacity=2G",
    ]
    command += ["--innodb-flush-log-at-trx-commit=2", "--sync-binlog=0", f"--log-error={directory}.log"]
    with subprocess.Popen([*command, *options]) as server:
        try:
            log = directory.with_suffix(".log")
            wait(lambda: server.poll() is not None or (log.exists() and "ready for connections" in log.read_text()))
            yield
        finally:
            server.kill()


def resident_mib(servers: list[Path]) -> float:
    return (
        max(int((server / "statm").read_text().split()[1]) for server in servers) * os.sysconf("SC_PAGE_SIZE") / 2**20
    )


def move(options: argparse.Namespace, directory: Path, stack: ExitStack) -> None:
    twofold, here = options.programs / "twofold", 3306 + options.offset
    source, replica = here + 20, here + 21
    stack.enter_context(mysql(options.mysql, directory / "source", source))
    stack.enter_context(mysql(options.mysql, directory / "replica", replica, "--skip-log-bin"))
    url = f"mysql://root@127.0.0.1:{source}?ssl-mode=disabled"
    sysbench = ["sysbench", "oltp_write_only", "--mysql-host=127.0.0.1", f"--mysql-port={source}", "--mysql-user=root"]
    sysbench += [f"--tables={TABLES}", f"--table-size={options.rows // TABLES}", "--threads=4", "--rand-type=uniform"]
    sql(source, "CREATE DATABASE sbtest")
    run(*sysbench, "prepare")
    sql(
        replica,
        f"CHANGE REPLICATION SOURCE TO SOURCE_HOST = '127.0.0.1', SOURCE_PORT = {source}, SOURCE_USER = 'root', SOURCE_AUTO_POSITION = 1",
    )

    def catch_up() -> Callable[[], bool]:
        """Returns a test of whether the link has applied what the source has now."""
        gtids = sql(source, "SELECT @@gtid_executed")[0][0]
        return lambda: gtids in sql(here, "SELECT position FROM mysql.replication_mysql")[0][0]

    for _ in range(options.rounds):
        sql(replica, "DROP DATABASE IF EXISTS sbtest", "RESET REPLICA", "RESET BINARY LOGS AND GTIDS")
        client = "--no-defaults --ssl-mode=disabled -h127.0.0.1 -uroot"
        dump = f"{options.mysql}/mysqldump {client} -P{source} --single-transaction --databases sbtest"
        with timed("copy with mysqldump | mysql"):
            run("bash", "-o", "pipefail", "-c", f"{dump} | {options.mysql}/mysql {client} -P{replica}")
        if FIGURES["copy with import, s"]:
            run(twofold, "replication", "remove", "mysql")
            sql(here, "DROP DATABASE sbtest")
        time.sleep(options.rest)
        with timed("copy with import"):
            run(twofold, "mysql", "import", "--from", url, "--follow")
        run(twofold, "replication", "pause", "mysql")
        run(*sysbench, f"--events={options.transactions}", "--time=0", "run")
        has_caught_up, gtids = catch_up(), sql(source, "SELECT @@gtid_executed")[0][0]
        time.sleep(options.rest)
        with timed("backlog on the link"):
            run(twofold, "replication", "resume", "mysql")
            wait(has_caught_up)
        time.sleep(options.rest)
        with timed("backlog on a MySQL replica"):
            sql(replica, "START REPLICA", f"DO WAIT_FOR_EXECUTED_GTID_SET('{gtids}')")
        sql(replica, "STOP REPLICA")

    change = "UPDATE sbtest.sbtest2 SET k = -k WHERE id = 7"
    sql(here, "SET twofold_replica = ON", change)
    with timed("verify, with one altered row"):
        report = subprocess.run([twofold, "mysql", "verify"], capture_output=True, text=True, check=False).stdout
    assert re.findall("^sbtest.*", report, re.MULTILINE) == ["sbtest.sbtest2: the row with id = 7 differs in k"], report
    sql(here, "SET twofold_replica = ON", change)

    api_nodes = [server for server in processes(str(directory)) if (server / "exe").resolve().name == "twofold-apinode"]
    sizes = [resident_mib(api_nodes)]
    sql(source, "BEGIN", *(f"UPDATE sbtest.sbtest{table + 1} SET k = k + 1" for table in range(TABLES)), "COMMIT")
    has_caught_up = catch_up()
    with timed("one transaction that updates all rows"):
        while not has_caught_up():
            time.sleep(0.1)
            sizes.append(resident_mib(api_nodes))
    record("API node before that transaction, MiB", sizes[0])
    record("API node at its peak, MiB", max(sizes))

    stack.callback(subprocess.Popen([*sysbench, "--rate=200", "--time=0", "run"], stdout=subprocess.DEVNULL).kill)
    with timed("verify under load"):
        run(twofold, "mysql", "verify")
    report = run(twofold, "mysql", "cutover")
    record("pause of the cutover under load, s", float(re.findall(r"pause of ([\d.]+) s", report)[0]))


def log(options: argparse.Namespace, directory: Path, _: ExitStack) -> None:
    dbt2, results = [options.programs / "twofold-bench", "dbt2"], directory / "dbt2.json"
    run(*dbt2, "load", f"--server=127.0.0.1:{3306 + options.offset}", "--warehouses=2")
    for number in range(2 * options.rounds):
        # The tables grow, so each state comes first in half of the rounds.
        action = "enable" if number % 4 in (1, 2) else "disable"
        run(options.programs / "twofold", "mysql", "binlog", action)
        time.sleep(options.rest)
        run(
            *dbt2,
            "run",
            f"--server=127.0.0.1:{3306 + options.offset}",
            "--terminals=8",
            "--measure=10",
            "--json",
            results,
        )
        report = json.loads(results.read_text())
        record(f"NOTPM with the log {action}d", report["notpm"])
        record(f"server CPU per transaction with the log {action}d, µs", report["cpu_us_per_transaction"]["servers"])


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("part", choices=["move", "log"])
    parser.add_argument("programs", type=Path, help="the directory with Twofold's programs")
    parser.add_argument(
        "--mysql", type=Path, default=Path("target/clients/mysql/bin"), help="the directory with MySQL's programs"
    )
    parser.add_argument("--rows", type=int, default=1_000_000)
    parser.add_argument("--transactions", type=int, default=30_000, help="in the backlog")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--rest", type=float, default=3, help="seconds between measurements")
    parser.add_argument("--offset", type=int, default=12_500, help="added to all ports")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as directory, ExitStack() as stack:
        os.environ.update(TWOFOLD_CLUSTER_DIR=directory, CLUSTER_SIZE_RUN=directory, TWOFOLD_TCP_ONLY="true")
        os.environ.update(
            TWOFOLD_MGM=f"127.0.0.1:{1186 + options.offset}", TWOFOLD_API=f"127.0.0.1:{50051 + options.offset}"
        )
        cluster = [options.programs / "twofold", "cluster"]
        stack.callback(run, *cluster, "stop")
        run(*cluster, "start", "--offset", options.offset, "--api-nodes=2")
        run(options.programs / "twofold", "config", "set", "data_memory", "2GiB")
        run(options.programs / "twofold", "config", "set", "durability", "memory")
        {"move": move, "log": log}[options.part](options, Path(directory), stack)
    print("\nMedians:")
    for name, values in FIGURES.items():
        print(f"{name}: {statistics.median(values):.2f}")


if __name__ == "__main__":
    main()
