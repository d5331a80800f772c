"""Checks the round trips of short statements, and the sharing of their plans, on the API node at SQL_PORT."""

import os
import sys
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pymysql
from suite import raises, run

# The statistics of a table take a round trip once a second, so the fewest of several executions count.
EXECUTIONS = 8


def connect() -> pymysql.Connection:
    return pymysql.connect(host="127.0.0.1", port=int(os.environ["SQL_PORT"]), user="root", autocommit=True)


connection = connect()


def sql(statement: str) -> list[tuple[Any, ...]]:
    with connection.cursor() as cursor:
        cursor.execute(statement)
        return list(cursor.fetchall())


def status(variable: str) -> int:
    return int(sql(f"SHOW SESSION STATUS LIKE '{variable}'")[0][1])


def increase(variable: str, statement: str) -> int:
    before = status(variable)
    sql(statement)
    return status(variable) - before


def increases(variable: str, statement: str) -> list[int]:
    """Runs a statement with several numbers in the place of `{n}`."""
    return [increase(variable, statement.format(n=number)) for number in range(100, 100 + EXECUTIONS)]


def create_tables() -> None:
    numbers = "WITH RECURSIVE n (i) AS (SELECT 0 UNION ALL SELECT i + 1 FROM n WHERE i < 99)"
    for statement in [
        "CREATE DATABASE plans",
        "USE plans",
        "CREATE TABLE users (id INT PRIMARY KEY, email VARCHAR(30) UNIQUE, name VARCHAR(30), hits INT, KEY (name))",
        (
            "CREATE TABLE posts (id INT PRIMARY KEY, author INT, editor INT, at DATETIME, views INT,"
            " KEY (author), KEY (editor), KEY (at))"
        ),
        (
            f"INSERT INTO users {numbers} SELECT id, CONCAT(id, '@x'), CONCAT('n', id), 0"
            " FROM (SELECT a.i * 100 + b.i AS id FROM n a, n b WHERE a.i < 10) ids"
        ),
        (
            f"INSERT INTO posts {numbers} SELECT id, id % 1000, id DIV 10, '2024-01-01' + INTERVAL id DIV 3 HOUR, 0"
            " FROM (SELECT a.i * 100 + b.i AS id FROM n a, n b) ids"
        ),
        "CREATE TABLE numbers (id INT PRIMARY KEY) SELECT id FROM posts",
        "ANALYZE TABLE users, posts",
    ]:
        sql(statement)


# Each statement with its round trips.
STATEMENTS = {
    "SELECT * FROM users WHERE id = {n}": 1,
    "SELECT * FROM users WHERE email = '{n}@x'": 1,
    "SELECT * FROM users WHERE email IN ('{n}@x', '7@x', 'none')": 1,
    "SELECT * FROM posts WHERE author = {n}": 1,
    "SELECT EXISTS(SELECT * FROM posts WHERE author = {n}) AS found": 1,
    "SELECT * FROM users WHERE name LIKE 'n{n}%' ORDER BY name LIMIT 10": 1,
    "SELECT * FROM posts WHERE at > '2024-02-01' OR (at = '2024-02-01' AND id > {n}) ORDER BY at, id LIMIT 20": 1,
    "SELECT * FROM posts WHERE author = {n} OR editor = {n}": 1,
    "SELECT MIN(id), MAX(id) FROM posts WHERE id > {n}": 2,
    (
        "SELECT u.id, COUNT(p.id) FROM users u LEFT JOIN posts p ON p.author = u.id WHERE u.id > {n}"
        " GROUP BY u.id ORDER BY u.id LIMIT 25"
    ): 2,
    "UPDATE users SET hits = hits + {n} WHERE id = {n}": 1,
    "UPDATE users SET hits = COALESCE(hits, 0) + 1 WHERE id = {n}": 1,
    "UPDATE users SET name = UPPER(name) WHERE id = {n} AND LENGTH(name) > 1": 1,
    "UPDATE users SET hits = hits * 2 WHERE email = '{n}@x'": 3,
    "UPDATE posts SET views = views + 1 WHERE author = {n}": 1,
    "UPDATE posts SET views = views + 1 WHERE author IN ({n}, 3) AND views % 7 < 7": 1,
    "DELETE FROM posts WHERE author = {n} AND views < 0": 1,
    "INSERT INTO posts (id, views) VALUES ({n}, 2) ON DUPLICATE KEY UPDATE views = views * VALUES(views)": 1,
    "INSERT INTO users (id, email) VALUES ({n}, 'other') ON DUPLICATE KEY UPDATE hits = hits DIV 2": 1,
    "INSERT INTO users (id) VALUES ({n}) ON DUPLICATE KEY UPDATE name = 'n{n}', hits = hits + {n}": 1,
    "UPDATE users SET hits = hits + 1 WHERE id IN ({n}, 1, 2)": 1,
    "DELETE FROM posts WHERE id = {n}": 1,
}


def test_statements_that_differ_in_literals_share_a_plan() -> None:
    for statement in STATEMENTS:
        misses = increases("Twofold_plan_cache_misses", statement)
        assert misses == [1] + [0] * (EXECUTIONS - 1), (statement, misses)


def test_round_trips() -> None:
    found = {statement: min(increases("Twofold_round_trips", statement)) for statement in STATEMENTS}
    assert found == STATEMENTS, found.items() - STATEMENTS.items()


def test_a_unique_value_that_keeps_changing_rows_is_always_found_once() -> None:
    stop = threading.Event()

    def move() -> None:
        with connect() as other, other.cursor() as cursor:
            while not stop.is_set():
                for source, target in [(900, 901), (901, 900)]:
                    cursor.execute("BEGIN")
                    cursor.execute(f"UPDATE plans.users SET email = NULL WHERE id = {source}")
                    cursor.execute(f"UPDATE plans.users SET email = '900@x' WHERE id = {target}")
                    cursor.execute("COMMIT")

    mover = threading.Thread(target=move)
    mover.start()
    try:
        found = {tuple(sql("SELECT id FROM users WHERE email = '900@X'")) for _ in range(300)}
    finally:
        stop.set()
        mover.join()
    assert found <= {((900,),), ((901,),)}, found


def test_a_read_by_unique_key_takes_one_round_trip_at_repeatable_read() -> None:
    sql("SET SESSION TRANSACTION ISOLATION LEVEL REPEATABLE READ")
    try:
        assert min(increases("Twofold_round_trips", "SELECT name FROM users WHERE email = '{n}@x'")) == 1
    finally:
        sql("SET transaction_isolation = DEFAULT")


def test_a_range_is_deleted_in_one_round_trip() -> None:
    counts = []
    for _ in range(EXECUTIONS):
        sql("INSERT INTO posts (id, editor) VALUES (40001, 8000), (40002, 8000), (40003, 8000)")
        counts.append(increase("Twofold_round_trips", "DELETE FROM posts WHERE editor = 8000"))
    assert min(counts) == 1, counts


def affected(statement: str) -> int:
    with connection.cursor() as cursor:
        return cursor.execute(statement)


@contextmanager
def read_committed() -> Iterator[None]:
    """Writes then lock no ranges, so they take one round trip to hold their table first."""
    sql("SET transaction_isolation = 'READ-COMMITTED'")
    try:
        yield
    finally:
        sql("SET transaction_isolation = DEFAULT")


@read_committed()
def test_a_range_write_in_a_transaction_takes_one_request_and_is_seen_by_scans() -> None:
    counts = []
    for _ in range(EXECUTIONS):
        sql("BEGIN")
        counts.append(increase("Twofold_round_trips", "UPDATE posts SET editor = 9000 WHERE author = 77"))
        assert sql("SELECT COUNT(*), MIN(id) FROM posts WHERE editor = 9000") == [(10, 77)]
        sql("ROLLBACK")
    assert min(counts) == 2, counts
    assert sql("SELECT COUNT(*) FROM posts WHERE editor = 9000") == [(0,)]


def test_a_large_range_is_written_in_few_round_trips() -> None:
    sql("CREATE TABLE events (id INT PRIMARY KEY, serial INT UNIQUE, kind INT, seen INT NOT NULL, KEY (kind))")
    for offset in range(0, 50_000, 10_000):
        sql(f"INSERT INTO events SELECT id + {offset}, id + {offset}, id % 2, 0 FROM numbers")
    counts = []
    for done in range(1, 5):
        before = status("Twofold_round_trips")
        assert affected("UPDATE events SET kind = kind + 1, seen = seen + 1 WHERE kind < 5") == 50_000
        counts.append(status("Twofold_round_trips") - before)
        assert sql("SELECT MIN(seen), MAX(seen), SUM(kind) FROM events") == [(done, done, 25_000 + 50_000 * done)]
    assert max(counts) <= 12, counts
    assert affected("DELETE FROM events WHERE id % 10 > 0") == 45_000
    assert affected("INSERT INTO events VALUES (-1, 49999, 0, 0)") == 1


def test_a_range_write_that_fails_at_its_last_row_changes_nothing() -> None:
    sql("CREATE TABLE counters (id INT PRIMARY KEY, n TINYINT)")
    sql("INSERT INTO counters SELECT id, IF(id = 9999, 127, 0) FROM numbers")
    for begin, first in ("DO 0", 0), ("DO 0", 9990), ("BEGIN", 9990):
        sql(begin)
        try:
            sql(f"UPDATE counters SET n = n + 1 WHERE id >= {first}")
            raise AssertionError("the value is out of range")
        except pymysql.DataError as error:
            assert error.args[0] == 1264, error
        sql("COMMIT")
        assert sql("SELECT SUM(n) FROM counters") == [(127,)]


def test_a_range_write_waits_for_a_row_without_holding_later_ones() -> None:
    with connect() as holder, holder.cursor() as holds, connect() as writer, writer.cursor() as writes:
        holds.execute("BEGIN")
        holds.execute("SELECT * FROM plans.posts WHERE id = 88 FOR UPDATE")
        writes.execute("SET innodb_lock_wait_timeout = 60")
        writes.execute("BEGIN")
        waiting = threading.Thread(target=writes.execute, args=("DELETE FROM plans.posts WHERE author = 88",))
        waiting.start()
        while waiting.is_alive() and not sql("SELECT * FROM sys.innodb_lock_waits"):
            time.sleep(0.01)
        assert holds.execute("SELECT * FROM plans.posts WHERE author = 88 FOR UPDATE NOWAIT") == 10
        holds.execute("COMMIT")
        waiting.join()
        assert writes.rowcount == 10, writes.rowcount
        writes.execute("ROLLBACK")


def test_a_declined_range_write_keeps_the_level_of_set_transaction() -> None:
    [(last,)] = sql("SELECT MAX(id) FROM posts WHERE author = 87")
    with connect() as holder, connect() as writer, connect() as inserter:
        holder.begin()
        holder.query(f"SELECT * FROM plans.posts WHERE id = {last} FOR UPDATE")
        writer.query("SET innodb_lock_wait_timeout = 60")
        writer.query("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ")
        update = "UPDATE plans.posts SET views = views + 1 WHERE author = 87"
        waiting = threading.Thread(target=writer.query, args=(update,))
        waiting.start()
        while waiting.is_alive() and not sql("SELECT * FROM sys.innodb_lock_waits"):
            time.sleep(0.01)
        inserter.query("SET innodb_lock_wait_timeout = 1")
        code = None
        try:
            inserter.query("INSERT INTO plans.posts (id, author) VALUES (-1, 87)")
        except pymysql.OperationalError as error:
            code = error.args[0]
        holder.commit()
        waiting.join()
        assert code == 1205, code


def test_a_range_write_that_waits_for_its_table_disturbs_no_other_transaction() -> None:
    with connect() as locker, locker.cursor() as locks:
        locks.execute("LOCK TABLES plans.posts WRITE")
        # Each has rows at every worker, and together they use every thread of the API node.
        others = [connect() for _ in range(4)]
        for at, other in enumerate(others):
            other.begin()
            other.query(f"SELECT * FROM plans.users WHERE id BETWEEN {at}00 AND {at}50 FOR UPDATE")
        waiting = threading.Thread(target=sql, args=("UPDATE posts SET views = views + 1 WHERE author = 89",))
        waiting.start()
        waiters = "SELECT 1 FROM information_schema.processlist WHERE state LIKE 'Waiting%'"
        while waiting.is_alive() and not others[0].query(waiters):
            time.sleep(0.01)
        locks.execute("UNLOCK TABLES")
        waiting.join()
    for other in others:
        other.commit()
        other.close()
    logs = [log.read_text() for log in Path(os.environ["SCRATCH"]).glob("api*.log")]
    assert logs and not any("the session has expired" in log for log in logs)


def rows_read(statement: str) -> int:
    total = "SELECT SUM(`reads`) FROM twofold.tables WHERE table_schema = 'plans'"
    [(before,)] = sql(total)
    sql(statement)
    return int(sql(total)[0][0] - before)


def examined(plan: str) -> int:
    return int(plan.split("examined=")[1].split(")")[0])


def fewest_rows_read(statement: str) -> int:
    return min(rows_read(statement) for _ in range(EXECUTIONS))


@read_committed()
def test_a_write_of_many_ranges_reads_only_those() -> None:
    update = f"UPDATE posts SET views = views + 1 WHERE editor IN ({', '.join(map(str, range(800, 2800, 25)))})"
    assert min(increases("Twofold_round_trips", update)) == 2
    assert fewest_rows_read(update) < 500


def test_a_write_of_many_ranges_in_a_transaction_reads_only_those_and_bars_phantoms() -> None:
    update = f"UPDATE posts SET views = views + 1 WHERE editor IN ({', '.join(map(str, range(800, 2800, 25)))})"
    counts, other = [], connect()
    for _ in range(EXECUTIONS):
        sql("BEGIN")
        counts.append(rows_read(update))
        sql("ROLLBACK")
    assert min(counts) < 500, counts
    sql("BEGIN")
    assert affected(update) == 80
    other.query("SET innodb_lock_wait_timeout = 1")
    phantom = "INSERT INTO plans.posts (id, editor) VALUES (-1, 2000)"
    assert raises(pymysql.MySQLError, lambda: other.query(phantom)).args[0] == 1205
    sql("ROLLBACK")


def test_workers_seek_past_duplicates() -> None:
    sql("CREATE TABLE jobs (id INT PRIMARY KEY, queue VARCHAR(20), KEY (queue))")
    sql("INSERT INTO jobs SELECT id, ELT(1 + id % 4, 'mail', 'Images', 'default') FROM numbers")
    sql("ANALYZE TABLE jobs")
    query = "SELECT DISTINCT queue FROM jobs"
    assert sql(query) == [(None,), ("default",), ("Images",), ("mail",)]
    assert min(increases("Twofold_round_trips", query)) == 1
    assert fewest_rows_read(query) < 500
    sql("INSERT INTO jobs VALUES (-1, 'MAIL')")
    assert sql(query)[-1] == ("MAIL",)


def test_workers_seek_past_the_duplicates_of_a_small_table() -> None:
    sql("CREATE TABLE tasks (id INT PRIMARY KEY, state VARCHAR(20), KEY (state))")
    sql("INSERT INTO tasks SELECT id, ELT(1 + id % 3, 'open', 'Done', 'failed') FROM numbers WHERE id < 1000")
    sql("ANALYZE TABLE tasks")
    query = "SELECT DISTINCT state FROM tasks"
    assert sql(query) == [("Done",), ("failed",), ("open",)]
    assert fewest_rows_read(query) < 300
    sql("INSERT INTO tasks VALUES (-1, 'OPEN')")
    assert sql(query)[-1] == ("OPEN",)


def test_an_or_of_unique_keys_does_not_scan_a_thousand_rows() -> None:
    query = "SELECT id FROM users WHERE id = 500 OR email = '400@x'"
    assert sql(query) == [(400,), (500,)]
    assert fewest_rows_read(query) < 10


def test_the_plan_of_a_first_page_suits_a_later_one() -> None:
    query = "SELECT n.id FROM numbers n JOIN users u ON u.id = n.id % 1000 WHERE n.id < {} ORDER BY n.id DESC LIMIT 20"
    for _ in range(EXECUTIONS):
        assert sql(query.format(2)) == [(1,), (0,)]
    assert rows_read(query.format(9000)) < 3000
    assert sql(query.format(9000)) == [(number,) for number in range(8999, 8979, -1)]


def test_workers_seek_past_duplicates_of_many_values() -> None:
    sql("CREATE TABLE people (id INT PRIMARY KEY, age INT, KEY (age))")
    sql("INSERT INTO people SELECT id, id % 100 FROM numbers")
    sql("ANALYZE TABLE people")
    for query in ["SELECT DISTINCT age FROM people ORDER BY age", "SELECT age FROM people GROUP BY age"]:
        assert sql(query) == [(age,) for age in range(100)]
        [(plan,)] = sql(f"EXPLAIN ANALYZE {query}")
        assert examined(plan) < 10 * 100 + 1000, plan


def test_an_index_on_the_date_of_a_timestamp_serves_only_utc() -> None:
    sql("CREATE TABLE visits (id INT PRIMARY KEY, at TIMESTAMP, day DATE AS (DATE(at)), KEY (day))")
    sql("INSERT INTO visits (id, at) SELECT id, '2024-01-01' + INTERVAL id HOUR FROM numbers")
    query = "SELECT MIN(id), COUNT(*) FROM visits WHERE DATE(at) = '2024-01-02'"
    assert sql(query) == [(24, 24)]
    assert fewest_rows_read(query) < 100
    sql("SET time_zone = '+10:00'")
    try:
        assert sql(query) == [(14, 24)]
    finally:
        sql("SET time_zone = DEFAULT")


def test_an_index_gives_the_latest_timestamp_in_any_time_zone() -> None:
    sql("CREATE TABLE logins (id INT PRIMARY KEY, at TIMESTAMP(3), KEY (at))")
    sql("INSERT INTO logins SELECT id, '2024-01-01 00:00:00.5' + INTERVAL id MINUTE FROM numbers")
    query = "SELECT CAST(MIN(at) AS CHAR), CAST(MAX(at) AS CHAR) FROM logins"
    try:
        for zone, first, last in [("+05:30", "05:30", "08 04:09"), ("Europe/Berlin", "01:00", "07 23:39")]:
            sql(f"SET time_zone = '{zone}'")
            assert sql(query) == [(f"2024-01-01 {first}:00.500", f"2024-01-{last}:00.500")]
            assert fewest_rows_read(query) < 100
    finally:
        sql("SET time_zone = DEFAULT")


def test_groups_follow_the_index_of_a_timestamp_in_any_time_zone() -> None:
    sql("CREATE TABLE shifts (id INT PRIMARY KEY, at TIMESTAMP NULL, KEY (at))")
    # The clocks in Berlin go back after the first hour.
    sql("INSERT INTO shifts SELECT id, '2024-10-27' + INTERVAL id DIV 2 * 30 MINUTE FROM numbers")
    sql("ANALYZE TABLE shifts")
    sql("SET time_zone = 'Europe/Berlin'")
    try:
        for query, times in [
            ("SELECT DISTINCT at FROM shifts ORDER BY at LIMIT 5", ["02:00", "02:30", "02:00", "02:30", "03:00"]),
            ("SELECT at, COUNT(*) FROM shifts GROUP BY at ORDER BY at LIMIT 3", ["02:00", "02:30", "02:00"]),
            ("SELECT at, COUNT(*) FROM shifts GROUP BY id ORDER BY at LIMIT 3", ["02:00", "02:00", "02:30"]),
        ]:
            assert [f"{row[0]:%H:%M}" for row in sql(query)] == times, query
            assert fewest_rows_read(query) < 500, query
    finally:
        sql("SET time_zone = DEFAULT")


def test_a_deep_offset_does_not_fetch_the_rows_that_it_skips() -> None:
    sql("CREATE TABLE drafts (id INT PRIMARY KEY, kind INT, padding VARCHAR(2000), body MEDIUMTEXT, KEY (kind))")
    sql(
        "INSERT INTO drafts SELECT id, id % 3, REPEAT('p', 2000), REPEAT(id % 2, IF(id % 500 < 2, 100000, 1))"
        " FROM numbers WHERE id < 3000"
    )
    for columns in ["*", "id, padding", "id + 0, CONCAT(padding, kind)"]:
        page = f"SELECT {columns} FROM drafts ORDER BY id DESC LIMIT 20 OFFSET 2{{n}}"
        assert min(increases("Twofold_round_trips", page)) == 2, columns
    ids = list(range(3000))
    cases = {
        "ORDER BY id": ids,
        "WHERE kind = 1 ORDER BY id DESC": ids[1::3][::-1],
        "WHERE id < 100 OR id > 700 ORDER BY id": ids[:100] + ids[701:],
        "ORDER BY kind, id": ids[::3] + ids[1::3] + ids[2::3],
        "ORDER BY kind, -id": ids[::3][::-1] + ids[1::3][::-1] + ids[2::3][::-1],
        "WHERE id % 7 = 0 ORDER BY id": ids[::7],
        "WHERE body > '1' ORDER BY id": ids[1::500],
        "WHERE body >= '1' ORDER BY id": ids[1::2],
    }

    def check() -> None:
        for clauses, expected in cases.items():
            for offset in [255, 256, 400, 999, 1000, 2990, 3000]:
                found = sql(f"SELECT id, padding, body FROM drafts {clauses} LIMIT 20 OFFSET {offset}")
                assert [row[0] for row in found] == expected[offset : offset + 20], (clauses, offset)
                assert all(row[1] == "p" * 2000 and row[2][0] == str(row[0] % 2) for row in found)

    check()
    sql("BEGIN")
    sql("DELETE FROM drafts WHERE id = 7")
    cases = {clauses: [number for number in expected if number != 7] for clauses, expected in cases.items()}
    check()
    sql("ROLLBACK")


def test_explain_shows_where_rows_are_changed() -> None:
    [(plan,)] = sql("EXPLAIN FORMAT=TREE DELETE FROM posts WHERE author = 5")
    assert "changed at data nodes" in plan, plan
    [(plan,)] = sql("EXPLAIN FORMAT=TREE DELETE FROM posts WHERE author = 5 ORDER BY views LIMIT 2")
    assert "read and locked" in plan, plan


def test_a_sort_precedes_the_lookups_that_a_limit_spares() -> None:
    sql("CREATE TABLE labels (post INT, label INT, PRIMARY KEY (post, label), KEY (label))")
    sql("INSERT INTO labels SELECT id, id % 40 FROM numbers")
    sql("CREATE TABLE label_names (id INT PRIMARY KEY, name VARCHAR(9) UNIQUE)")
    sql("INSERT INTO label_names SELECT id, CONCAT('l', id) FROM numbers WHERE id < 40")
    sql("CREATE TABLE pages (number INT PRIMARY KEY, post INT UNIQUE, title VARCHAR(9))")
    sql("INSERT INTO pages SELECT id, id, CONCAT('t', id) FROM numbers")
    sql("ANALYZE TABLE labels, label_names, pages")
    query = (
        "SELECT p.title FROM pages p JOIN labels l ON l.post = p.post JOIN label_names n ON n.id = l.label"
        " WHERE n.name = 'l7' ORDER BY p.post DESC LIMIT 20"
    )
    assert sql(query) == [(f"t{post}",) for post in range(9967, 9167, -40)]
    assert fewest_rows_read(query) < 250 + 100


def test_a_few_rows_look_up_their_partners_in_a_small_table() -> None:
    sql("CREATE TABLE topics (id INT PRIMARY KEY, name VARCHAR(9))")
    sql("INSERT INTO topics SELECT id, CONCAT('t', id) FROM numbers WHERE id < 200")
    sql("CREATE TABLE post_topics (post INT, topic INT, PRIMARY KEY (post, topic))")
    sql("INSERT INTO post_topics SELECT id DIV 2, id % 200 FROM numbers")
    sql("ANALYZE TABLE topics, post_topics")
    posts = ", ".join(map(str, range(0, 80, 4)))
    query = f"SELECT t.name FROM topics t JOIN post_topics p ON p.topic = t.id WHERE p.post IN ({posts})"
    assert sorted(sql(query)) == sorted((f"t{topic}",) for topic in range(160) if topic % 8 < 2)
    assert min(increases("Twofold_round_trips", query)) == 2
    assert fewest_rows_read(query) < 200


def test_explain_analyze_shows_round_trips() -> None:
    [(plan,)] = sql("EXPLAIN ANALYZE SELECT * FROM posts WHERE author = 5 OR editor = 5")
    assert "using author" in plan and "using editor" in plan and plan.endswith("Round trips: 1\n"), plan


def test_writes_to_other_rows_leave_a_read_at_one_round_trip() -> None:
    stop = threading.Event()

    def write() -> None:
        with connect() as other, other.cursor() as cursor:
            while not stop.is_set():
                cursor.execute("INSERT INTO plans.posts (id, author, views) VALUES (20000, 5000, 0)")
                cursor.execute("UPDATE plans.posts SET views = views + 1 WHERE id = 999")
                cursor.execute("DELETE FROM plans.posts WHERE id = 20000")

    writer = threading.Thread(target=write)
    writer.start()
    try:
        read = "SELECT * FROM posts WHERE author = {n} AND views >= 0"
        restarts = [count for _ in range(25) for count in increases("Twofold_snapshot_restarts", read)]
    finally:
        stop.set()
        writer.join()
    # The first reads can precede the end of the epoch in which other tests have written their rows.
    assert sum(restarts) <= 5, restarts


def test_a_result_that_cannot_be_held_back_starts_again() -> None:
    query = "SELECT id, RAND(7), REPEAT('x', 500), @n := @n + 1 FROM posts WHERE id >= 5000 ORDER BY id LIMIT 1000"
    sql("SET @n = 0")
    before = status("Twofold_snapshot_restarts")
    rows = sql(query)
    assert status("Twofold_snapshot_restarts") == before + 1
    assert [(row[0], row[3]) for row in rows] == [(5000 + n, n + 1) for n in range(1000)]
    assert rows[0][1] == sql("SELECT RAND(7)")[0][0]


def test_a_write_finds_a_row_that_moves_between_merged_indexes() -> None:
    update = "UPDATE plans.posts SET views = 7777 WHERE author = 7005 OR editor = 7005"
    [(plan,)] = sql(f"EXPLAIN FORMAT=TREE {update}")
    assert "using author" in plan and "using editor" in plan, plan
    sql("INSERT INTO posts (id, editor) VALUES (30001, 7005), (30002, 7005)")
    with connect() as mover, mover.cursor() as moves, connect() as writer, writer.cursor() as writes:
        writes.execute("SET innodb_lock_wait_timeout = 60")
        moves.execute("BEGIN")
        moves.execute("SELECT * FROM plans.posts WHERE id = 30001 FOR UPDATE")
        waiting = threading.Thread(target=writes.execute, args=(update,))
        waiting.start()
        while waiting.is_alive() and not sql("SELECT * FROM sys.innodb_lock_waits"):
            time.sleep(0.01)
        moves.execute("UPDATE plans.posts SET author = 7005, editor = NULL WHERE id = 30001")
        moves.execute("COMMIT")
        waiting.join()
        assert writes.rowcount == 2, writes.rowcount
    assert sql("SELECT id FROM posts WHERE views = 7777 ORDER BY id") == [(30001,), (30002,)]


def test_a_skip_scan_passes_two_columns() -> None:
    sql("CREATE TABLE readings (site INT, sensor INT, seq INT, PRIMARY KEY (site, sensor, seq))")
    for offset in range(0, 100_000, 10_000):
        sql(f"INSERT INTO readings SELECT id % 2, id DIV 2 % 2, (id + {offset}) DIV 4 FROM posts WHERE id < 10000")
    sql("ANALYZE TABLE readings")
    query = "SELECT site, sensor FROM readings WHERE seq = 77"
    assert "skip scan" in str(sql(f"EXPLAIN {query}"))
    assert sorted(sql(query)) == [(0, 0), (0, 1), (1, 0), (1, 1)]


def test_a_left_join_without_a_key_reads_each_table_once() -> None:
    join = "SELECT COUNT(*) FROM users u LEFT JOIN users o ON o.hits <=> u.hits + {n} WHERE o.id IS NULL AND u.id < 500"
    assert min(increases("Twofold_round_trips", join)) <= 5


def test_a_literal_of_another_kind_is_bound_as_written() -> None:
    misses = increases("Twofold_plan_cache_misses", "SELECT id FROM users WHERE id = 1 AND name = {n}")
    assert misses[1:] == [1] * (EXECUTIONS - 1), misses


create_tables()
run(sys.modules[__name__])
