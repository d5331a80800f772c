"""Connections, sysbench runs and interleaved rounds for text.py and vectors.py."""

import argparse
import math
import re
import statistics
import subprocess
import tempfile
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pymysql

Figures = dict[str, float]


@dataclass
class MysqlServer:
    """A server that speaks MySQL's protocol, and accepts `root` without a password."""

    name: str
    address: str
    database: str

    def __post_init__(self) -> None:
        host, port = self.address.rsplit(":", 1)
        self.connection = pymysql.connect(host=host, port=int(port), user="root", autocommit=True, ssl_disabled=True)
        self.sql(f"CREATE DATABASE IF NOT EXISTS {self.database}")
        self.sql(f"USE {self.database}")
        self.client_options = {"mysql-host": host, "mysql-port": port, "mysql-user": "root", "mysql-db": self.database}

    def sql(self, statement: str) -> list[Any]:
        with self.connection.cursor() as cursor:
            cursor.execute(statement)
            return list(cursor.fetchall())

    def describe(self, *variables: str) -> None:
        settings = (f"{name}={self.sql(f'SELECT @@{name}')[0][0]}" for name in ("version", *variables))
        print(f"{self.name}: {', '.join(settings)}")

    def has_index(self, table: str, name: str) -> bool:
        return any(row[2] == name for row in self.sql(f"SHOW INDEX FROM {table}"))

    def drop_index(self, table: str, name: str) -> None:
        if self.has_index(table, name):
            self.sql(f"DROP INDEX {name} ON {table}")


@dataclass
class Workload:
    """Records for workload.lua. Runs send whole passes, so that fast and slow systems get the same mix."""

    records: Sequence[bytes]
    options: Mapping[str, object]

    def run(self, connections: int, passes: int = 1) -> Figures:
        total = passes * len(self.records)
        with tempfile.NamedTemporaryFile() as file:
            file.writelines(b"%d\n%b" % (len(record), record) for record in self.records)
            file.flush()
            options = {"records": file.name, "total": total, "threads": connections, "time": 0, "percentile": 99}
            flags = [f"--{name}={value}" for name, value in {**options, **self.options}.items()]
            command = ["sysbench", str(Path(__file__).with_name("workload.lua")), "--db-driver=mysql", *flags, "run"]
            done = subprocess.run(command, capture_output=True, text=True, errors="replace", check=False)
        output = done.stdout + done.stderr
        if done.returncode or "FATAL" in output:
            raise SystemExit(f"sysbench failed:\n{output[-2000:]}")
        report = {name: float(value) for name, value in re.findall(r"^ +(\w[\w ]*): +([\d.]+)", output, re.MULTILINE)}
        client_seconds = sum(map(float, re.findall(r"client CPU ([\d.]+)", output)))
        return {
            "per second": total / report["total time"],
            "p99 ms": report["99th percentile"],
            "client % of a core": 100 * client_seconds / report["total time"],
        }

    def repeated(self, connections: int, seconds: float) -> Callable[[], Figures]:
        """Warms the server up with one pass, and returns a measurement that takes at least about `seconds`."""
        passes = math.ceil(seconds * self.run(connections)["per second"] / len(self.records))
        return lambda: self.run(connections, passes)


def timed(sql: Callable[[str], object], *statements: str) -> Figures:
    start = time.monotonic()
    for statement in statements:
        sql(statement)
    return {"seconds": time.monotonic() - start}


def compare(title: str, systems: Mapping[str, Callable[[], Figures]], rounds: int) -> None:
    """Prints each figure's median. The first figure also gets its range, and the ratio of the first system to each."""
    print(f"\n{title}", flush=True)
    names = list(systems)
    results: dict[str, list[Figures]] = {name: [] for name in names}
    for number in range(rounds):
        for name in reversed(names) if number % 2 else names:
            results[name].append(systems[name]())
            # Keeps most deferred work out of the next system's run.
            time.sleep(1)
    main, *others = results[names[0]][0]
    for name, runs in results.items():
        values = [run[main] for run in runs]
        parts = [f"{statistics.median(values):10.1f} {main} ({min(values):.1f} to {max(values):.1f})"]
        parts += [f"{statistics.median(run[figure] for run in runs):.1f} {figure}" for figure in others]
        if name != names[0]:
            ratio = statistics.median(ours[main] / value for ours, value in zip(results[names[0]], values, strict=True))
            parts.append(f"{names[0]} / this = {ratio:.2f}")
        print(f"  {name:22}{', '.join(parts)}", flush=True)


def positive(text: str) -> int:
    if int(text) < 1:
        raise argparse.ArgumentTypeError("must be at least 1")
    return int(text)


def parser(description: str | None, *phases: str) -> argparse.ArgumentParser:
    result = argparse.ArgumentParser(description=description, formatter_class=argparse.RawDescriptionHelpFormatter)
    result.add_argument("phases", nargs="+", choices=phases)
    result.add_argument("--twofold", required=True, metavar="HOST:PORT")
    result.add_argument("--database", default="search_bench", help="database on Twofold and MySQL (%(default)s)")
    result.add_argument("--rounds", type=positive, default=5, help="rounds of each measurement (%(default)s)")
    result.add_argument("--builds", type=positive, default=1, help="rounds of the index build (%(default)s)")
    result.add_argument("--seconds", type=positive, default=3, help="least duration of a search run (%(default)s)")
    result.add_argument("--connections", type=positive, nargs="+", default=[1, 8], help="of searches (%(default)s)")
    return result
