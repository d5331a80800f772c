"""Usage: many_tables.py SMALL_PORT SMALL_DIR LARGE_PORT LARGE_DIR. See tests/clients/soak/many_tables."""

import os
import statistics
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pymysql
import suite

# The limit of 20,000 includes the cluster's own tables.
TABLES = int(os.environ.get("TABLES", "19950"))
ROUNDS = 300
COLUMNS = "id BIGINT PRIMARY KEY AUTO_INCREMENT, email VARCHAR(100), at DATETIME, n INT, UNIQUE (email), KEY (at)"
STATEMENTS = {
    "CREATE TABLE": f"CREATE TABLE app.plain ({COLUMNS})",
    "CREATE TABLE with constraints": (
        "CREATE TABLE app.child (id INT PRIMARY KEY, p BIGINT, CHECK (id > 0), FOREIGN KEY (p) REFERENCES app.plain (id))"
    ),
    "first INSERT": "INSERT INTO app.plain (n) VALUES (1)",
    "DROP TABLE": "DROP TABLE app.child, app.plain",
}


class Cluster:
    def __init__(self, port, directory):
        self.port, self.directory = int(port), directory
        self.cursor = self.connect()
        self.cursor.execute("CREATE DATABASE app")

    def connect(self):
        return pymysql.connect(host="127.0.0.1", port=self.port, user="root", autocommit=True).cursor()

    def fill(self, count, connections=8):
        def create(first):
            cursor = self.connect()
            for number in range(first, count, connections):
                cursor.execute(f"CREATE TABLE app.t{number} ({COLUMNS}, CHECK (n > 0))")

        with ThreadPoolExecutor(connections) as pool:
            list(pool.map(create, range(connections)))

    def written(self):
        """The bytes that its processes have written to files and sockets."""
        total = 0
        for process in Path("/proc").glob("[0-9]*"):
            try:
                if self.directory.encode() in (process / "cmdline").read_bytes() and int(process.name) != os.getpid():
                    total += int((process / "io").read_text().split("wchar:")[1].split()[0])
            except (FileNotFoundError, ProcessLookupError, PermissionError):
                continue
        return total

    def timed(self, sql):
        start = time.perf_counter()
        self.cursor.execute(sql)
        return time.perf_counter() - start


def test_schema_changes_write_as_much_in_a_large_catalog_as_in_a_small_one():
    clusters = small, large = Cluster(*sys.argv[1:3]), Cluster(*sys.argv[3:5])
    small.fill(10)
    start = time.perf_counter()
    large.fill(TABLES)
    print(f"created {TABLES} tables in {time.perf_counter() - start:.0f} s")
    before = [cluster.written() for cluster in clusters]
    times = {(name, cluster): [] for name in STATEMENTS for cluster in clusters}
    for _ in range(ROUNDS):
        for cluster in clusters:
            for name, sql in STATEMENTS.items():
                times[name, cluster].append(cluster.timed(sql))
    for name in STATEMENTS:
        for average in statistics.median, statistics.mean:
            few, many = (1000 * average(times[name, cluster]) for cluster in clusters)
            print(f"{name}, {average.__name__}: {few:.2f} ms with 10 tables, {many:.2f} ms with {TABLES}: {many / few:.2f}x")
    few, many = ((cluster.written() - start) // ROUNDS for cluster, start in zip(clusters, before, strict=True))
    print(f"bytes written per round: {few} and {many}")
    # One snapshot of the metadata store, or one manifest, can fall into the measurement.
    assert many < 2 * few + (32 << 20) // ROUNDS
    large.cursor.execute("SHOW TABLES FROM app")
    assert large.cursor.rowcount == TABLES


suite.run(sys.modules[__name__])
