"""Full-text, multi-valued and vector indexes."""

import json
import math
import os
import random
import struct
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pymysql
import suite
from mysql_servers import Server, session
from redis_connection import until

PORT = int(os.environ["SQL_PORT"])
DIRECTORY = Path(os.environ["TWOFOLD_CLUSTER_DIR"])
SEED = int(os.environ.get("TWOFOLD_SEED", "1"))
COUNT = int(os.environ.get("SEARCHES", "600"))
WORDS = "app apple apples apply bar barn café CAFE cherry date fig 2024 foo_bar naïve plum the of with go x 数据库 管理"
STEMS = WORDS.split()
DIMENSIONS = 12
VECTORS = 6000


def connect():
    return session(PORT, "twofold")


def twofold(*arguments):
    environment = os.environ | {"TWOFOLD_API": f"127.0.0.1:{os.environ['GRPC_PORT']}"}
    environment["TWOFOLD_MGM"] = f"127.0.0.1:{PORT - 3306 + 1186}"
    done = subprocess.run([os.environ["TWOFOLD"], *arguments], capture_output=True, text=True, env=environment, check=False)
    assert done.returncode == 0, done.stderr


def outcome(run, statement):
    try:
        return run(statement)
    except pymysql.MySQLError as error:
        return error.args[0]


def text(source, most=9):
    words = [source.choice(STEMS) if source.random() < 0.7 else f"w{source.randrange(60):03}" for _ in range(source.randrange(most))]
    return "".join(word + source.choice([" "] * 6 + [", ", "-", ". "]) for word in words)


def boolean_text(source, kinds=("prefix", "phrase", "group"), signs=("", "", "", "+", "+", "-", ">", "<", "~"), depth=0):
    def operand():
        word, kind = source.choice(STEMS), source.random()
        if kind < 0.15 and "prefix" in kinds:
            return word[: source.randint(1, 4)] + "*"
        if 0.15 <= kind < 0.3 and "phrase" in kinds:
            return '"' + " ".join(source.sample(STEMS, source.randint(1, 3))) + '"'
        if 0.3 <= kind < 0.4 and depth < 2 and "group" in kinds:
            return f"({boolean_text(source, kinds, signs, depth + 1)})"
        return source.choice(["@", "*", ")", '"', "+"]) if kind > 0.98 else word

    return " ".join(source.choice(signs) + operand() for _ in range(source.randint(1, 3)))


def mysql_boolean_text(source, is_ngram):
    """Avoids the forms that InnoDB evaluates against its manual, which docs/reference/sql-search.md lists."""
    kinds = [source.choice(["prefix", "phrase"])]
    if is_ngram:
        return boolean_text(source, kinds, ["", "", "+", "-"])
    if source.random() < 0.7:
        return boolean_text(source, kinds)
    group, word = f"({boolean_text(source, kinds, ['', '', '>', '<'])})", source.choice(STEMS)
    return source.choice([f"{word} {group}", f"+{word} +{group}", f"+{word} -{group}", f"+{group} -{word}", f"+{group} {word}"])


def document(source):
    return json.dumps({"n": source.sample(range(30), source.randrange(4)), "s": source.sample(STEMS[:12], source.randrange(3))})


def json_condition(source):
    path, values = source.choice([("$.n", list(range(-1, 32))), ("$.s", STEMS[:14])])
    some = json.dumps(source.sample(values, source.randint(1, 3)))
    return source.choice(
        [
            f"{json.dumps(source.choice(values), ensure_ascii=False)} MEMBER OF (d->'{path}')",
            f"JSON_CONTAINS(d->'{path}', {literal(some)})",
            f"JSON_OVERLAPS(d->'{path}', {literal(some)})",
        ]
    )


def literal(value):
    return "'" + pymysql.converters.escape_string(value) + "'"


def row(source, number):
    return f"({number}, {literal(text(source, 4))}, {literal(text(source))}, {literal(document(source))})"


DOCUMENTS = """CREATE TABLE {} (id INT PRIMARY KEY, a VARCHAR(200), b MEDIUMTEXT, d JSON, FULLTEXT f (a, b),
    KEY n ((CAST(d->'$.n' AS UNSIGNED ARRAY))), KEY s ((CAST(d->'$.s' AS CHAR(10) ARRAY)))) COLLATE utf8mb4_0900_ai_ci"""


def test_generated_searches_return_the_rows_and_scores_of_mysql():
    reference = Server(DIRECTORY / "mysql", PORT + 20, False, "--performance-schema=OFF")
    try:
        session(reference.port)("CREATE DATABASE twofold")
        source, both, differences = random.Random(SEED), [connect(), session(reference.port, "twofold")], []
        rows = ", ".join(row(source, number) for number in range(300))
        for run in both:
            run(DOCUMENTS.format("docs"))
            run(f"INSERT INTO docs VALUES {rows}")
            run("CREATE TABLE grams (id INT PRIMARY KEY, b TEXT, FULLTEXT (b) WITH PARSER ngram) COLLATE utf8mb4_0900_ai_ci")
            run("INSERT INTO grams SELECT id, b FROM docs")
            run("ANALYZE TABLE docs, grams")
        for _ in range(COUNT):
            table, columns = source.choice([("docs", "a, b")] * 4 + [("grams", "b")])
            is_natural = source.random() < 0.25
            against = literal(text(source, 4)) if is_natural else literal(mysql_boolean_text(source, table == "grams")) + " IN BOOLEAN MODE"
            match = f"MATCH ({columns}) AGAINST ({against})"
            statements = [
                f"SELECT id{f', ROUND({match}, 3)' * is_natural} FROM {table} WHERE {match} ORDER BY id",
                f"SELECT id FROM docs WHERE {json_condition(source)} ORDER BY id",
            ]
            differences += [it for it in statements if outcome(both[0], it) != outcome(both[1], it)]
        assert not differences, f"{len(differences)} differ:\n" + "\n".join(sorted(differences, key=len)[:25])
    finally:
        reference.kill()


def assert_equal_to_scans(run, source, count, table="live"):
    """IGNORE INDEX evaluates the same conditions on every row."""
    for _ in range(count):
        match = f"MATCH (a, b) AGAINST ({literal(boolean_text(source))} IN BOOLEAN MODE)"
        for rest in (f"{match} ORDER BY id", f"{match} AND id % 3 LIMIT 5", f"{json_condition(source)} ORDER BY id"):
            indexed, scanned = (outcome(run, f"SELECT id FROM {table} {hint} WHERE {rest}") for hint in ("", "IGNORE INDEX (f, n, s)"))
            assert indexed == scanned, rest


def change(run, source):
    number = source.randrange(2000)
    run(source.choice([f"DELETE FROM live WHERE id = {number}", f"REPLACE INTO live VALUES {row(source, number)}"]))


def test_an_index_is_built_beside_writers():
    run, source = connect(), random.Random(SEED)
    run("CREATE TABLE live (id INT PRIMARY KEY, a VARCHAR(200), b MEDIUMTEXT, d JSON)")
    run("INSERT INTO live VALUES " + ", ".join(row(source, number) for number in range(2000)))
    run("ALTER TABLE live ADD KEY n ((CAST(d->'$.n' AS UNSIGNED ARRAY))), ADD KEY s ((CAST(d->'$.s' AS CHAR(10) ARRAY)))")
    with ThreadPoolExecutor() as pool:
        build = pool.submit(connect(), "CREATE FULLTEXT INDEX f ON live (a, b)")
        while not build.done():
            change(run, source)
        build.result()
    assert_equal_to_scans(run, source, 30)


def examined(run, statement):
    def total():
        return run("SELECT SUM(`reads`) FROM twofold.tables WHERE table_name IN ('live', 'points')")[0][0]

    def restarts():
        return run("SHOW SESSION STATUS LIKE 'Twofold_snapshot_restarts'")

    # A query that meets a recent write starts again in another snapshot, and so examines its rows twice.
    for _ in range(10):
        before, earlier_restarts = total(), restarts()
        run(statement)
        if restarts() == earlier_restarts:
            return total() - before
    raise AssertionError(f"every execution started again: {statement}")


def test_a_search_examines_only_its_candidates():
    run = connect()
    run("REPLACE INTO live VALUES (5000, 'unique', 'quince', '{\"n\": [777]}')")
    for condition, key in [("MATCH (a, b) AGAINST ('+quince +apple' IN BOOLEAN MODE)", "f"), ("777 MEMBER OF (d->'$.n')", "n")]:
        assert key in run(f"EXPLAIN SELECT id FROM live WHERE {condition}")[0]
        assert examined(run, f"SELECT id FROM live WHERE {condition}") <= 1
    matching = run("SELECT COUNT(*) FROM live WHERE MATCH (a, b) AGAINST ('apple plum fig')")[0][0]
    assert examined(run, "SELECT id FROM live WHERE MATCH (a, b) AGAINST ('apple plum fig') LIMIT 3") < matching / 2


def test_transactions_see_their_snapshot_and_their_own_writes():
    run, other, source = connect(), connect(), random.Random(SEED)
    found = "SELECT id FROM live WHERE MATCH (a, b) AGAINST ('quince') ORDER BY id"
    run("START TRANSACTION WITH CONSISTENT SNAPSHOT, READ ONLY")
    before = run("SELECT id FROM live WHERE MATCH (a, b) AGAINST ('apple') ORDER BY id")
    for _ in range(150):
        change(other, source)
    assert run("SELECT id FROM live WHERE MATCH (a, b) AGAINST ('apple') ORDER BY id") == before
    assert_equal_to_scans(run, source, 15)
    run("BEGIN")
    run("INSERT INTO live VALUES (5001, 'quince', NULL, NULL)")
    run("UPDATE live SET b = 'medlar' WHERE MATCH (a, b) AGAINST ('+unique +quince' IN BOOLEAN MODE)")
    assert (run(found), other(found)) == ([(5001,)], [(5000,)])
    assert_equal_to_scans(run, source, 5)
    run("ROLLBACK")
    assert run(found) == [(5000,)]


def test_a_serializable_search_prevents_phantoms():
    run, other = connect(), connect()
    run("SET TRANSACTION ISOLATION LEVEL SERIALIZABLE")
    run("BEGIN")
    assert run("SELECT id FROM live WHERE MATCH (a, b) AGAINST ('sloe') FOR UPDATE") == []
    other("SET innodb_lock_wait_timeout = 1")
    assert outcome(other, "INSERT INTO live VALUES (5002, 'sloe', NULL, NULL)") == 1205
    run("COMMIT")


def test_long_texts_are_found():
    run = connect()
    run(DOCUMENTS.format("long_texts"))
    for number, repeats in enumerate([10, 60_000, 400_000]):
        run(f"INSERT INTO long_texts VALUES ({number}, NULL, CONCAT(REPEAT('word ', {repeats}), 'last'), NULL)")
        assert len(run("SELECT id FROM long_texts WHERE MATCH (a, b) AGAINST ('last') LIMIT 5")) == number + 1
        assert run("SELECT id FROM long_texts WHERE MATCH (a, b) AGAINST ('absent')") == []


def packed(vector):
    return "x'" + struct.pack(f"<{len(vector)}f", *vector).hex() + "'"


def test_vector_functions_and_refusals():
    run = connect()
    assert run(
        "SELECT VECTOR_TO_STRING(STRING_TO_VECTOR('[1, -2.5e1]')), VEC_ToText(VEC_FromText('[1,0.5]')), VECTOR_DIM(TO_VECTOR('[1,2,3]')), "
        "DISTANCE(TO_VECTOR('[0,3]'), TO_VECTOR('[4,0]'), 'EUCLIDEAN'), VEC_DISTANCE_COSINE(TO_VECTOR('[0,3]'), TO_VECTOR('[4,0]')), "
        "DISTANCE(TO_VECTOR('[2,3]'), TO_VECTOR('[4,1]'), 'dot'), VEC_DISTANCE_COSINE(TO_VECTOR('[0]'), TO_VECTOR('[1]'))"
    ) == [("[1.00000e+00,-2.50000e+01]", "[1,0.5]", 3, 5.0, 1.0, 11.0, None)]
    run("CREATE TABLE pairs (id INT PRIMARY KEY, vector VECTOR(2))")
    for value in ["TO_VECTOR('[1]')", "TO_VECTOR('[1,2,3]')", "TO_VECTOR('[1,nan]')", "TO_VECTOR('[1,1e99]')", packed([1, math.nan]), "'[1,2]'"]:
        assert outcome(run, f"INSERT IGNORE INTO pairs VALUES (1, {value})") == 6138, value
    # This text has as many bytes as two floats.
    assert outcome(run, "INSERT INTO pairs VALUES (1, '[1, 2.5]')") == 6138
    assert outcome(run, "SELECT VEC_DISTANCE_EUCLIDEAN(TO_VECTOR('[1]'), TO_VECTOR('[1,2]'))") == 1210
    assert outcome(run, "CREATE VECTOR INDEX v ON pairs (vector)") == 1252
    assert "`vector` vector(2) DEFAULT NULL" in run("SHOW CREATE TABLE pairs")[0][1]


def point(source):
    center = random.Random(source.randrange(40))
    return [center.gauss(0, 1) + source.gauss(0, 0.3) for _ in range(DIMENSIONS)]


def nearest(run, vector, hint="", where="TRUE"):
    return run(f"SELECT id, VEC_DISTANCE(v, {packed(vector)}) AS distance FROM points {hint} WHERE {where} ORDER BY distance LIMIT 10")


def assert_nearest_are_found(run, source):
    found = 0
    for _ in range(20):
        vector = point(source)
        exact = nearest(run, vector, "IGNORE INDEX (v)")
        run("SET vector_index_probes = 100000")
        assert nearest(run, vector) == exact
        run("SET vector_index_probes = DEFAULT")
        found += len(set(nearest(run, vector)) & set(exact))
    assert found >= 190


def test_a_vector_index_is_trained_without_a_statement():
    run, source = connect(), random.Random(SEED)
    run(f"CREATE TABLE points (id INT PRIMARY KEY, v VECTOR({DIMENSIONS}) NOT NULL, VECTOR INDEX (v) DISTANCE=cosine)")
    definition, points = run("SHOW CREATE TABLE points"), [point(source) for _ in range(VECTORS)]
    run("INSERT INTO points VALUES " + ", ".join(f"({number}, {packed(it)})" for number, it in enumerate(points)))
    query = f"SELECT id FROM points ORDER BY VEC_DISTANCE_COSINE(v, {packed(points[0])}) LIMIT 10"

    def cosine(other):
        return sum(a * b for a, b in zip(points[0], other)) / math.hypot(*other)

    best = sorted(range(VECTORS), key=lambda number: -cosine(points[number]))[:10]
    assert [number for number, _ in nearest(run, points[0], "IGNORE INDEX (v)")] == best
    until(lambda: "v" in run(f"EXPLAIN {query}")[0])
    assert examined(run, query) < VECTORS / 4
    assert run("SHOW CREATE TABLE points") == definition
    assert_nearest_are_found(run, source)
    # The filter leaves too few rows in the nearest lists.
    assert len(nearest(run, points[0], where="id % 500 = 1")) == 10
    for statement in ["ANALYZE TABLE points", "ALTER TABLE points ADD note INT", "ALTER TABLE points DROP note"]:
        run(statement)
        assert "v" in run(f"EXPLAIN {query}")[0], statement


def check_all():
    run, source = connect(), random.Random(SEED)
    until(lambda: outcome(run, "SELECT id FROM live WHERE MATCH (a, b) AGAINST ('quince')") == [(5000,)])
    assert_equal_to_scans(run, source, 10)
    assert_nearest_are_found(run, source)


def test_indexes_survive_failover_restart_and_restore():
    twofold("backup", "create", "--to", DIRECTORY / "backups")
    twofold("cluster", "--dir", DIRECTORY, "kill", "data1")
    check_all()
    for command in ("stop", "start"):
        twofold("cluster", "--dir", DIRECTORY, command)
    check_all()
    connect()("DROP TABLE live, points, docs, grams, long_texts, pairs")
    twofold("restore", "--from", DIRECTORY / "backups")
    check_all()


if __name__ == "__main__":
    suite.run(sys.modules[__name__])
