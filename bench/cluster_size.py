"""Measures the costs that must not grow with the size of a cluster. See docs/reference/benchmarks.md. Needs PyMySQL."""

import argparse
import json
import os
import random
import statistics
import subprocess
import tempfile
import time
from collections import defaultdict
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pymysql

ROWS = 40_000
QUERIES = {
    "primary key": "SELECT * FROM t WHERE id = {}",
    "local index, 4 rows": "SELECT * FROM t WHERE l = {}",
    "global index, 4 rows": "SELECT * FROM t WHERE g = {}",
    "range with LIMIT 20": "SELECT * FROM t WHERE id > {} ORDER BY id LIMIT 20",
    "update by key": "UPDATE t SET n = n + 1 WHERE id = {}",
}
SYNTAX_ERROR = 1064

# The value of each round, by cluster and figure.
Results = dict[str, dict[str, list[float]]]


def processes(directory: str) -> list[Path]:
    """The /proc entries of the cluster's processes, which inherit its environment."""
    found = []
    for entry in Path("/proc").glob("[0-9]*"):
        try:
            if f"CLUSTER_SIZE_RUN={directory}\0".encode() in (entry / "environ").read_bytes():
                found.append(entry)
        except OSError:
            continue
    return found


def cpu_microseconds(servers: list[Path]) -> float:
    # This is the ID of a process's CPU clock; see clock_getcpuclockid(3).
    return sum(time.clock_gettime(~int(server.name) << 3 | 2) for server in servers) * 1e6


@contextmanager
def cluster(programs: Path, shape: str, offset: int) -> Iterator[list[Path]]:
    nodes, workers = shape.split("x")
    with tempfile.TemporaryDirectory() as directory:
        environment = {**os.environ, "TWOFOLD_CLUSTER_DIR": directory, "TWOFOLD_TCP_ONLY": "true"}
        environment["CLUSTER_SIZE_RUN"] = directory
        command = [str(programs / "twofold"), "cluster"]
        try:
            options = ["start", "--data-nodes", nodes, "--workers", workers, "--offset", str(offset)]
            subprocess.run(command + options, env=environment, check=True, stdout=subprocess.DEVNULL)
            in_memory = [command[0], "config", "set", "durability", "memory"]
            environment["TWOFOLD_MGM"] = f"127.0.0.1:{1186 + offset}"
            subprocess.run(in_memory, env=environment, check=True, stdout=subprocess.DEVNULL)
            yield processes(directory)
        finally:
            subprocess.run([*command, "stop"], env=environment, check=False, stdout=subprocess.DEVNULL)


def load(cursor: pymysql.cursors.Cursor) -> dict[str, str]:
    """Creates the table, and returns the queries that this release can run."""
    queries = dict(QUERIES)
    cursor.execute("CREATE DATABASE costs")
    cursor.execute("USE costs")
    cursor.execute("CREATE TABLE t (id INT PRIMARY KEY, l INT, g INT, n INT, pad CHAR(60), KEY (l))")
    try:
        cursor.execute("CREATE INDEX g ON t (g) GLOBAL")
    except pymysql.ProgrammingError as error:
        if error.args[0] != SYNTAX_ERROR:
            raise
        del queries["global index, 4 rows"]
    for first in range(0, ROWS, 1000):
        rows = [(key, key // 4, key // 4, 0, "x" * 60) for key in range(first, first + 1000)]
        cursor.executemany("INSERT INTO t VALUES (%s, %s, %s, %s, %s)", rows)
    return queries


def add_tables(port: int, count: int, rows: int) -> None:
    """Spreads so many rows over new tables. A table of 100 rows has some in about one partition of 40."""
    with pymysql.connect(host="127.0.0.1", port=port, user="root", database="twofold", autocommit=True) as connection:
        for number in range(count):
            connection.cursor().execute(f"CREATE TABLE other{number} (id INT PRIMARY KEY)")
            keys = range(number, rows, count)
            for first in range(0, len(keys), 10_000):
                connection.cursor().executemany(f"INSERT INTO other{number} VALUES (%s)", keys[first : first + 10_000])


def batched(programs: Path, offset: int, seconds: float) -> dict[str, float]:
    """The servers' CPU time for key operations, without the wake-ups that dominate a single statement."""
    with tempfile.NamedTemporaryFile() as file:
        command = [str(programs / "twofold-bench"), "lookup", "--mgm", f"127.0.0.1:{1186 + offset}", "--rows", "100000"]
        options = ["--phases", "insert,read,update", "--in-flight", "1600", "--measure", str(seconds), "--json", file.name]
        subprocess.run(command + options, check=True, stdout=subprocess.DEVNULL)
        results = json.loads(Path(file.name).read_text())["results"][1:]
    return {f"batched {result['phase']}, µs": result["cpu_us_per_operation"]["servers"] for result in results}


def measure(servers: list[Path], port: int, seconds: float) -> dict[str, float]:
    cursor = pymysql.connect(host="127.0.0.1", port=port, user="root", autocommit=True).cursor()
    queries = load(cursor)
    time.sleep(4)
    before = cpu_microseconds(servers)
    time.sleep(2 * seconds)
    idle = (cpu_microseconds(servers) - before) / (2 * seconds)
    data_nodes = [server for server in servers if (server / "exe").resolve().name == "twofold-datanode"]
    figures = {
        "idle CPU, % of a core": idle / 1e4,
        "descriptors per data node": max(len(os.listdir(node / "fd")) for node in data_nodes),
    }
    # Any load brings epochs back to their usual pace. That cost does not depend on the number of statements.
    before, start = cpu_microseconds(servers), time.monotonic()
    while (elapsed := time.monotonic() - start) < seconds:
        cursor.execute(QUERIES["update by key"].format(0))
        time.sleep(0.2)
    background = (cpu_microseconds(servers) - before) / elapsed
    figures["CPU at 5 writes/s, % of a core"] = background / 1e4
    for name, query in queries.items():
        count, before, start = 0, cpu_microseconds(servers), time.monotonic()
        while (elapsed := time.monotonic() - start) < seconds:
            cursor.execute(query.format(random.randrange(ROWS // 4)))
            count += 1
        figures[f"{name}, µs"] = (cpu_microseconds(servers) - before - background * elapsed) / count
    return figures


def beside_tables(programs: Path, options: argparse.Namespace) -> None:
    """Interleaves the batched operations on two clusters whose other rows are in one table and in many."""
    offsets = {1: options.offset, options.tables: options.offset + 100}
    results: Results = defaultdict(lambda: defaultdict(list))
    with cluster(programs, "2x1", options.offset), cluster(programs, "2x1", options.offset + 100):
        for count, offset in offsets.items():
            add_tables(3306 + offset, count, 100 * options.tables)
        for count in list(offsets) * options.rounds:
            for name, value in batched(programs, offsets[count], options.seconds).items():
                results[f"{programs} other tables: {count}"][name].append(value)
    report(results)


def report(results: Results) -> None:
    for label, rounds in results.items():
        medians = {name: round(statistics.median(values), 2) for name, values in rounds.items()}
        print(label, json.dumps(medians, ensure_ascii=False))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("programs", type=Path, nargs="+", help="directories with builds, which are interleaved")
    parser.add_argument("--shapes", default="2x1,4x4,4x16", help="data nodes and the workers of each")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--seconds", type=float, default=2)
    parser.add_argument("--tables", type=int, default=0, help="measure only batched operations, beside one other table and so many")
    parser.add_argument("--offset", type=int, default=12500, help="added to all ports")
    options = parser.parse_args()
    if options.tables:
        for programs in options.programs:
            beside_tables(programs, options)
        return
    results: Results = defaultdict(lambda: defaultdict(list))
    for shape in options.shapes.split(",") * options.rounds:
        for programs in options.programs:
            with cluster(programs, shape, options.offset) as servers:
                figures = measure(servers, 3306 + options.offset, options.seconds)
                figures |= batched(programs, options.offset, options.seconds)
                for name, value in figures.items():
                    results[f"{programs} {shape}"][name].append(value)
    report(results)


if __name__ == "__main__":
    main()
