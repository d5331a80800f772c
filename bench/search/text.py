"""Compares Twofold's FULLTEXT index with InnoDB's, on running servers. The phases, in order:

  load    Replaces the table `docs`, without its index.
  index   Removes the rows that `insert` added, and times the index build.
  search  Measures top-ten searches. It changes nothing.
  insert  Measures inserts into the indexed table. Run `index` before the next `search`.

Needs sysbench, PyMySQL and the packages that corpus.py names. MySQL's buffer pool should hold the table and its index.
"""

import argparse
import random
import re
import statistics
from collections import Counter
from collections.abc import Iterator
from functools import partial

import corpus
from measure import Figures, MysqlServer, Workload, compare, parser, positive, timed
from pymysql.converters import escape_string

FIRST_INSERTED_ID = 1_000_000_000
SAMPLE_DOCUMENTS = 5000
PILOT_QUERIES = 40
LOAD_BATCH = 500
COLLATION = "utf8mb4_0900_ai_ci"
# Rows per statement, and connections.
INSERTS = [(1, 8), (1, 16), (100, 1), (100, 8)]
# Twofold always runs the first form, and MySQL its fastest.
FORMS = [
    "SELECT id FROM docs WHERE {0} ORDER BY {0} DESC LIMIT 10",
    "SELECT id, {0} AS score FROM docs WHERE {0} ORDER BY score DESC LIMIT 10",
]
NATURAL_FORMS = [*FORMS, "SELECT id FROM docs WHERE {0} LIMIT 10", "SELECT id FROM docs ORDER BY {0} DESC LIMIT 10"]
MYSQL_SETTINGS = [
    "innodb_buffer_pool_size",
    "innodb_ft_cache_size",
    "innodb_flush_log_at_trx_commit",
    "innodb_doublewrite",
    "log_bin",
]


def inserts(documents: list[str], first_id: int, batch: int) -> Iterator[str]:
    for start in range(0, len(documents), batch):
        rows = enumerate(documents[start : start + batch], first_id + start)
        yield "INSERT INTO docs VALUES " + ", ".join(f"({key}, '{escape_string(body)}')" for key, body in rows)


def load(servers: list[MysqlServer], options: argparse.Namespace) -> None:
    statements = list(inserts(corpus.documents(options.documents), 0, LOAD_BATCH))
    for server in servers:
        server.sql("DROP TABLE IF EXISTS docs")
        # InnoDB keeps the hidden column of the dropped index, so the timed build does not have to copy the table.
        server.sql(f"CREATE TABLE docs (id INT PRIMARY KEY, body TEXT, FULLTEXT words (body)) COLLATE {COLLATION}")
        server.drop_index("docs", "words")
    compare(f"Load {options.documents} documents", {it.name: partial(timed, it.sql, *statements) for it in servers}, 1)


def index(servers: list[MysqlServer], options: argparse.Namespace) -> None:
    def build(server: MysqlServer) -> Figures:
        server.drop_index("docs", "words")
        while server.sql(f"SELECT id FROM docs WHERE id >= {FIRST_INSERTED_ID} LIMIT 1"):
            server.sql(f"DELETE FROM docs WHERE id >= {FIRST_INSERTED_ID} LIMIT 5000")
        figures = timed(server.sql, "CREATE FULLTEXT INDEX words ON docs (body)")
        server.sql("ANALYZE TABLE docs")
        return figures

    compare("Build the index", {it.name: partial(build, it) for it in servers}, options.builds)


def searchable_words(mysql: MysqlServer, max_share: float) -> list[list[str]]:
    """The distinct words of some documents, without those that InnoDB ignores or that too many documents have."""
    stopwords = {word for (word,) in mysql.sql("SELECT value FROM information_schema.innodb_ft_default_stopword")}
    rows = mysql.sql(f"SELECT body FROM docs ORDER BY id LIMIT {SAMPLE_DOCUMENTS}")
    documents = [set(re.findall(r"\b[a-z]{3,}\b", body.lower())) - stopwords for (body,) in rows]
    counts = Counter(word for words in documents for word in words)
    kept = (sorted(word for word in words if counts[word] <= max_share * len(rows)) for words in documents)
    return [words for words in kept if len(words) >= 3]


def searches(server: MysqlServer, form: str, matches: list[str]) -> Workload:
    return Workload([form.format(match).encode() for match in matches], server.client_options)


def search(servers: list[MysqlServer], options: argparse.Namespace) -> None:
    twofold, mysql = servers
    if any(server.sql("SELECT MAX(id) FROM docs")[0][0] >= FIRST_INSERTED_ID for server in servers):
        raise SystemExit("`insert` has changed the table: run `index` first")
    print(f"{mysql.sql('SELECT COUNT(*) FROM docs')[0][0]} documents")
    documents, source = searchable_words(mysql, options.max_share), random.Random(3)
    for title, count, against, forms in [
        ("One word", 1, "'{}'", NATURAL_FORMS),
        ("Two words", 2, "'{} {}'", NATURAL_FORMS),
        ("Three words", 3, "'{} {} {}'", NATURAL_FORMS),
        ("Boolean +a +b", 2, "'+{} +{}' IN BOOLEAN MODE", FORMS),
    ]:
        queries = (source.sample(source.choice(documents), count) for _ in range(options.queries))
        matches = [f"MATCH (body) AGAINST ({against.format(*words)})" for words in queries]
        pilot = matches[:PILOT_QUERIES]
        ours, theirs = ([it.sql(f"SELECT COUNT(*) FROM docs WHERE {match}")[0][0] for match in pilot] for it in servers)
        if ours != theirs:
            raise SystemExit(f"match counts differ: {[it for it in zip(pilot, ours, theirs) if it[1] != it[2]]}")
        speeds = {form: searches(mysql, form, pilot).run(1)["per second"] for form in forms}
        print(f"\n{title}: median {statistics.median(ours):.0f} matches, mean {statistics.mean(ours):.0f}")
        for form, speed in speeds.items():
            print(f"  MySQL pilot {speed:8.1f} per second: {form.format('MATCH…')}")
        fastest = max(speeds, key=speeds.__getitem__)
        workloads = {twofold.name: searches(twofold, forms[0], matches), mysql.name: searches(mysql, fastest, matches)}
        for connections in options.connections:
            runs = {name: workload.repeated(connections, options.seconds) for name, workload in workloads.items()}
            compare(f"{title}, connections: {connections}", runs, options.rounds)


def insert(servers: list[MysqlServer], options: argparse.Namespace) -> None:
    rows = options.inserts
    existing = max(server.sql("SELECT COUNT(*) FROM docs")[0][0] for server in servers)
    documents = corpus.documents(existing + len(INSERTS) * options.rounds * rows)[existing:]
    first_id = max(FIRST_INSERTED_ID, *(server.sql("SELECT MAX(id) + 1 FROM docs")[0][0] for server in servers))
    sent: Counter[str] = Counter()

    def run(server: MysqlServer, batch: int, connections: int) -> Figures:
        start = sent[server.name]
        sent[server.name] += rows
        statements = [it.encode() for it in inserts(documents[start : start + rows], first_id + start, batch)]
        figures = Workload(statements, server.client_options).run(connections)
        return {"rows per second": figures.pop("per second") * rows / len(statements), **figures}

    if not all(server.has_index("docs", "words") for server in servers):
        raise SystemExit("the table has no index: run `index` first")
    for batch, connections in INSERTS:
        runs = {server.name: partial(run, server, batch, connections) for server in servers}
        compare(f"Insert, rows per statement: {batch}, connections: {connections}", runs, options.rounds)


def main() -> None:
    phases = {"load": load, "index": index, "search": search, "insert": insert}
    arguments = parser(__doc__, *phases)
    arguments.add_argument("--mysql", required=True, metavar="HOST:PORT")
    arguments.add_argument("--documents", type=positive, default=500_000, help="rows to load (%(default)s)")
    arguments.add_argument("--queries", type=positive, default=200, help="searches of each kind (%(default)s)")
    arguments.add_argument("--inserts", type=positive, default=10_000, help="rows per insert run (%(default)s)")
    arguments.add_argument(
        "--max-share", type=float, default=1, help="search only words in at most this share of documents (%(default)s)"
    )
    options = arguments.parse_args()
    twofold = MysqlServer("Twofold", options.twofold, options.database)
    mysql = MysqlServer("MySQL", options.mysql, options.database)
    twofold.describe("durability")
    mysql.describe(*MYSQL_SETTINGS)
    for phase in options.phases:
        phases[phase]([twofold, mysql], options)


if __name__ == "__main__":
    main()
