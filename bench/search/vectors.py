"""Compares Twofold's vector index with pgvector's IVFFlat and HNSW, on running servers. The phases, in order:

  load    Replaces the tables, without their indexes. PostgreSQL gets one table per index.
  index   Times the index builds.
  search  Finds each index's smallest setting that reaches the recall, and measures top-ten searches at that setting.
  exact   Measures Twofold's search without the index.

Give every phase the same --embeddings, --rows, --queries and --lists. The last embeddings are the queries, and are not
loaded. Both systems are measured with prepared statements and binary parameters.

Needs sysbench, PyMySQL, psycopg and the packages that corpus.py names. The user `postgres` must have no password.
"""

import argparse
import os
import struct
import time
from bisect import bisect_left
from collections.abc import Callable
from dataclasses import dataclass
from functools import cache, partial
from pathlib import Path
from typing import Any

import corpus
import numpy as np
import psycopg
from measure import Figures, MysqlServer, Workload, compare, parser, positive, timed
from numpy.typing import NDArray

Vectors = NDArray[np.float32]
TOP = 10
LOAD_BATCH = 200
EXACT_QUERIES = 32
# A new PostgreSQL connection is slow until it has mapped the shared buffers.
WARM_UP_QUERIES = 50
TRAINING_SECONDS = 600
TWOFOLD_SEARCH = f"SELECT id FROM embeddings {{}} ORDER BY VEC_DISTANCE_COSINE(v, ?) LIMIT {TOP}"
POSTGRES_SESSION = "SET enable_seqscan = off; SET jit = off; SET plan_cache_mode = force_generic_plan"


def twofold_literal(vector: Vectors) -> str:
    return f"x'{vector.astype('<f4').tobytes().hex()}'"


def postgres_literal(vector: Vectors) -> str:
    return f"'{vector.tolist()}'"


def postgres_binary(vector: Vectors) -> bytes:
    return struct.pack(">HH", len(vector), 0) + vector.astype(">f4").tobytes()


@dataclass
class Index:
    name: str
    variable: str
    settings: range
    sql: Callable[[str], list[Any]]
    # One statement per query, for the recall.
    statements: list[str]
    workload: Callable[[str], Workload]


class Benchmark:
    def __init__(self, options: argparse.Namespace) -> None:
        self.options = options
        vectors = corpus.embeddings(options.embeddings, options.cache, os.cpu_count() or 1)
        self.rows, self.queries = vectors[: -options.queries][: options.rows], vectors[-options.queries :]
        self.twofold = MysqlServer("Twofold", options.twofold, options.database)
        self.twofold.describe("durability")
        host, port = options.postgres.rsplit(":", 1)
        self.address = f"host={host} port={port} user=postgres sslmode=disable"
        self.postgres = psycopg.connect(self.address, autocommit=True, prepare_threshold=None)
        self.postgres_sql("CREATE EXTENSION IF NOT EXISTS vector")
        names = ["server_version", "shared_buffers", "maintenance_work_mem", "synchronous_commit", "fsync"]
        settings = ", ".join(f"{name}={self.postgres_sql(f'SHOW {name}')[0][0]}" for name in names)
        [(version,)] = self.postgres_sql("SELECT extversion FROM pg_extension WHERE extname = 'vector'")
        print(f"PostgreSQL: {settings}, pgvector={version}\n{len(self.rows)} rows, {len(self.queries)} queries")
        # The index of each PostgreSQL table. HNSW has pgvector's default options.
        self.tables = {f"ivfflat_{it}": f"ivfflat (v vector_cosine_ops) WITH (lists = {it})" for it in options.lists}
        self.tables["hnsw"] = "hnsw (v vector_cosine_ops) WITH (m = 16, ef_construction = 64)"

    def postgres_sql(self, statement: str) -> list[Any]:
        cursor = self.postgres.execute(statement.encode())
        return cursor.fetchall() if cursor.description else []

    def load(self) -> None:
        columns = f"(id INT PRIMARY KEY, v VECTOR({corpus.DIMENSIONS}) NOT NULL)"
        self.twofold.sql("DROP TABLE IF EXISTS embeddings")
        self.twofold.sql(f"CREATE TABLE embeddings {columns}")
        for start in range(0, len(self.rows), LOAD_BATCH):
            rows = enumerate(self.rows[start : start + LOAD_BATCH], start)
            values = ", ".join(f"({key}, {twofold_literal(vector)})" for key, vector in rows)
            self.twofold.sql(f"INSERT INTO embeddings VALUES {values}")
        for table in self.tables:
            self.postgres_sql(f"DROP TABLE IF EXISTS {table}; CREATE TABLE {table} {columns}")
            with self.postgres.cursor().copy(f"COPY {table} FROM STDIN (FORMAT BINARY)".encode()) as copy:
                copy.set_types(["int4", "bytea"])
                for key, vector in enumerate(self.rows):
                    copy.write_row((key, postgres_binary(vector)))
            self.postgres_sql(f"VACUUM (FREEZE, ANALYZE) {table}")

    def twofold_uses_index(self) -> bool:
        statement = TWOFOLD_SEARCH.format("").replace("?", twofold_literal(self.queries[0]))
        return "nearest" in self.twofold.sql(f"EXPLAIN {statement}")[0]

    def build_twofold(self) -> Figures:
        self.twofold.drop_index("embeddings", "nearest")
        start = time.monotonic()
        self.twofold.sql("CREATE VECTOR INDEX nearest ON embeddings (v) DISTANCE=cosine")
        self.twofold.sql("ANALYZE TABLE embeddings")
        while not self.twofold_uses_index():
            if time.monotonic() - start > TRAINING_SECONDS:
                raise SystemExit("Twofold did not train the index")
            time.sleep(0.1)
        return {"seconds": time.monotonic() - start}

    def build_postgres(self, table: str) -> Figures:
        self.postgres_sql(f"DROP INDEX IF EXISTS {table}_nearest")
        figures = timed(self.postgres_sql, f"CREATE INDEX {table}_nearest ON {table} USING {self.tables[table]}")
        self.postgres_sql("CHECKPOINT")
        return figures

    def index(self) -> None:
        builds = {f"pgvector {table}": partial(self.build_postgres, table) for table in self.tables}
        compare("Build the index", {"Twofold": self.build_twofold, **builds}, self.options.builds)

    def twofold_index(self, hint: str, queries: Vectors, warm_up: int) -> Index:
        search = TWOFOLD_SEARCH.format(hint)
        records = [query.astype("<f4").tobytes() for query in queries]
        options = {**self.twofold.client_options, "prepare": search, "warm-up": warm_up}
        return Index(
            "Twofold",
            "vector_index_probes",
            range(1, 4097),
            self.twofold.sql,
            [search.replace("?", twofold_literal(query)) for query in queries],
            lambda setup: Workload(records, {**options, "setup": setup}),
        )

    def postgres_index(self, table: str) -> Index:
        search = f"SELECT id FROM {table} ORDER BY v <=> $1 LIMIT {TOP}"
        statements = [search.replace("$1", postgres_literal(query)) for query in self.queries]
        if f"{table}_nearest" not in str(self.postgres_sql(f"EXPLAIN {statements[0]}")):
            raise SystemExit(f"PostgreSQL uses no index on {table}: run `index` first")
        records = [postgres_binary(query) for query in self.queries]
        options = {"postgres": self.address, "prepare": search, "warm-up": WARM_UP_QUERIES}
        return Index(
            f"pgvector {table}",
            "hnsw.ef_search" if table == "hnsw" else "ivfflat.probes",
            range(TOP if table == "hnsw" else 1, 1001),
            self.postgres_sql,
            statements,
            lambda setup: Workload(records, {**options, "setup": f"{POSTGRES_SESSION}; {setup}"}),
        )

    def recall(self, index: Index, thresholds: list[float]) -> float:
        """A row counts if it is as near as the true tenth row, so that ties do not matter."""
        found = 0
        for statement, query, threshold in zip(index.statements, self.queries, thresholds):
            keys = [key for (key,) in index.sql(statement)]
            found += int((self.rows[keys] @ query >= threshold - 1e-6).sum())
        return found / (TOP * len(index.statements))

    def thresholds(self) -> list[float]:
        """The cosine of each query's true tenth row. The embeddings are unit vectors."""
        if self.twofold.sql("SELECT COUNT(*) FROM embeddings")[0][0] != len(self.rows):
            raise SystemExit("the table was loaded with other options")
        blocks = (self.queries[start : start + 100] @ self.rows.T for start in range(0, len(self.queries), 100))
        return [float(it) for block in blocks for it in np.partition(block, -TOP)[:, -TOP]]

    def tune(self, index: Index, thresholds: list[float]) -> Workload:
        @cache
        def recall(setting: int) -> float:
            index.sql(f"SET {index.variable} = {setting}")
            return self.recall(index, thresholds)

        low = high = index.settings[0]
        while recall(high) < self.options.recall:
            if high == index.settings[-1]:
                raise SystemExit(f"{index.name} reaches only recall {recall(high):.4f}, at {index.variable} = {high}")
            low, high = high + 1, min(2 * high, index.settings[-1])
        setting = low + bisect_left(range(low, high), self.options.recall, key=recall)
        print(f"{index.name}: recall@{TOP} {recall(setting):.4f} at {index.variable} = {setting}", flush=True)
        return index.workload(f"SET {index.variable} = {setting}")

    def measure(self, title: str, workloads: dict[str, Workload]) -> None:
        for connections in self.options.connections:
            runs = {name: it.repeated(connections, self.options.seconds) for name, it in workloads.items()}
            compare(f"{title}, connections: {connections}", runs, self.options.rounds)

    def search(self) -> None:
        if not self.twofold_uses_index():
            raise SystemExit("Twofold uses no index: run `index` first")
        self.postgres_sql(POSTGRES_SESSION)
        indexes = [self.twofold_index("", self.queries, WARM_UP_QUERIES), *map(self.postgres_index, self.tables)]
        thresholds = self.thresholds()
        self.measure("Indexed search", {index.name: self.tune(index, thresholds) for index in indexes})

    def exact(self) -> None:
        hint = "IGNORE INDEX (nearest)" if self.twofold.has_index("embeddings", "nearest") else ""
        index = self.twofold_index(hint, self.queries[:EXACT_QUERIES], 0)
        print(f"Twofold: recall@{TOP} {self.recall(index, self.thresholds()):.4f} without the index")
        self.measure("Exact search", {index.name: index.workload("DO 0")})


def main() -> None:
    arguments = parser(__doc__, "load", "index", "search", "exact")
    arguments.add_argument("--postgres", required=True, metavar="HOST:PORT")
    arguments.add_argument("--cache", type=Path, required=True, help="directory that keeps the embeddings")
    arguments.add_argument("--embeddings", type=positive, default=200_000, help="rows and queries (%(default)s)")
    arguments.add_argument("--rows", type=positive, help="load at most this many rows")
    arguments.add_argument("--queries", type=positive, default=500, help="held-out embeddings (%(default)s)")
    arguments.add_argument("--lists", type=positive, nargs="+", default=[200, 1000], help="of IVFFlat (%(default)s)")
    arguments.add_argument("--recall", type=float, default=0.95, help="least recall@10 (%(default)s)")
    options = arguments.parse_args()
    benchmark = Benchmark(options)
    for phase in options.phases:
        getattr(benchmark, phase)()


if __name__ == "__main__":
    main()
