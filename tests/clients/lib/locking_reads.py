"""Locking reads and writes in races and in large transactions. The argument is the SQL port."""

import os
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager

import pymysql
import suite
from local_cluster import report, twofold, until

PORT = int(sys.argv[1])
DATABASE = f"locking_{os.getpid()}"
LOCK_NOWAIT = 3572


def run(cursor, sql):
    cursor.execute(sql)
    return [row[0] if len(row) == 1 else row for row in cursor]


@contextmanager
def sessions(count, *setup, level="READ COMMITTED"):
    """Yields cursors without autocommit, in a new database."""
    connect = {"host": "127.0.0.1", "port": PORT, "user": "root", "read_timeout": 120}
    with pymysql.connect(**connect, autocommit=True) as connection:
        admin = connection.cursor()
        for sql in [f"CREATE DATABASE {DATABASE}", f"USE {DATABASE}", *setup]:
            admin.execute(sql)
        try:
            with ExitStack() as stack:
                cursors = [
                    stack.enter_context(pymysql.connect(**connect, database=DATABASE)).cursor() for _ in range(count)
                ]
                for cursor in cursors:
                    cursor.execute(f"SET SESSION TRANSACTION ISOLATION LEVEL {level}")
                    cursor.execute("SET innodb_lock_wait_timeout = 60, repeatable_read = 'snapshot'")
                yield cursors
        finally:
            admin.execute(f"DROP DATABASE {DATABASE}")


def insert(table, rows):
    return f"INSERT INTO {table} VALUES " + ",".join(map(str, rows))


def is_refused(cursor, sql):
    try:
        cursor.execute(sql)
    except pymysql.OperationalError as error:
        assert error.args[0] == LOCK_NOWAIT, error
        return True
    return False


def test_racing_withdrawals_never_overdraw():
    def withdraw(cursor):
        while run(cursor, "SELECT SUM(amount) FROM entries WHERE account = 1 FOR UPDATE")[0] > 0:
            cursor.execute("INSERT INTO entries (account, amount) VALUES (1, -1)")
            cursor.connection.commit()
        cursor.connection.commit()

    table = "CREATE TABLE entries (id INT AUTO_INCREMENT PRIMARY KEY, account INT, amount INT, KEY (account))"
    with sessions(8, table, insert("entries", [(1, 1, 60)])) as cursors, ThreadPoolExecutor(8) as threads:
        list(threads.map(withdraw, cursors))
        assert run(cursors[0], "SELECT SUM(amount), COUNT(*) FROM entries") == [(0, 61)]


def test_a_large_writer_holds_up_only_its_own_range():
    table = "CREATE TABLE t (id INT PRIMARY KEY, k INT, v INT, KEY (k))"
    with sessions(2, table, insert("t", [(-1, -1, 0)])) as (writer, reader), ThreadPoolExecutor(1) as threads:
        writer.execute(insert("t", [(id, id % 4, 0) for id in range(20_000)]))
        assert run(reader, "SELECT id FROM t WHERE k = -1 FOR UPDATE NOWAIT") == [-1]
        assert is_refused(reader, "SELECT id FROM t ORDER BY id DESC LIMIT 1 FOR UPDATE NOWAIT")
        update = threads.submit(reader.execute, "UPDATE t SET v = v + 1 WHERE k = 3")
        writer.connection.commit()
        assert update.result() == 5000
        assert reader.execute("UPDATE t SET k = k + 1, v = v + 1 WHERE k BETWEEN 3 AND 9") == 5000
        assert run(reader, "SELECT k, v, COUNT(*) FROM t WHERE v > 0 GROUP BY k, v FOR UPDATE") == [(4, 2, 5000)]


def test_a_scan_ends_although_rows_keep_arriving():
    def produce(cursor):
        while not done.is_set():
            cursor.execute("INSERT INTO t VALUES ()")
            started.set()
            cursor.connection.commit()

    started, done = threading.Event(), threading.Event()
    table = "CREATE TABLE t (id INT AUTO_INCREMENT PRIMARY KEY)"
    with sessions(7, table) as (reader, *producers), ThreadPoolExecutor(6) as threads:
        running = [threads.submit(produce, cursor) for cursor in producers]
        try:
            assert started.wait(60)
            assert reader.execute("DELETE FROM t") > 0
        finally:
            done.set()
            reader.connection.commit()
        for producer in running:
            producer.result()


def test_skip_locked_locks_only_its_limit_in_any_order():
    columns = "day DATE, name VARCHAR(9), price DECIMAL(5,2), id INT, kind INT, body LONGTEXT"
    setup = [
        f"CREATE TABLE j ({columns}, PRIMARY KEY (day, name, price))",
        insert("j", [("2024-01-31", f"Job{id * 7 % 400}", 1.5, id, id % 2, "text") for id in range(400)]),
        "CREATE TABLE kinds (id INT PRIMARY KEY)",
        "INSERT INTO kinds VALUES (0), (1)",
    ]
    cases = {
        "SELECT id FROM j ORDER BY id": range(400),
        "SELECT id FROM j WHERE body <> '' ORDER BY kind DESC, id": range(1, 400, 2),
        "SELECT id FROM j ORDER BY -id": range(399, 0, -1),
        "SELECT j.id FROM j STRAIGHT_JOIN kinds ON kinds.id = j.kind ORDER BY j.id": range(400),
        "SELECT id FROM j WHERE EXISTS (SELECT 1 FROM kinds WHERE kinds.id = j.kind) ORDER BY id": range(400),
    }
    for level in ["READ COMMITTED", "REPEATABLE READ"]:
        with sessions(3, *setup, level=level) as cursors:
            for select, ids in cases.items():
                # The last worker has to look beyond the rows that it sorts at first.
                for cursor, first, count in zip(cursors, [0, 2, 152], [2, 150, 1], strict=True):
                    found = run(cursor, f"{select} LIMIT {count} FOR UPDATE OF j SKIP LOCKED")
                    assert found == list(ids[first : first + count]), (level, select, found)
                for cursor in cursors:
                    cursor.connection.commit()


def test_a_limit_holds_after_many_writes():
    table = "CREATE TABLE j (id INT PRIMARY KEY, state INT, KEY (state))"
    for level in ["READ COMMITTED", "REPEATABLE READ"]:
        with sessions(2, table, insert("j", [(id, 0) for id in range(10)]), level=level) as (a, b):
            a.execute(insert("j", [(id, id % 2) for id in range(100, 3100)]))
            claim = "SELECT id FROM j WHERE state = 0 ORDER BY id LIMIT {} FOR UPDATE {}"
            assert run(a, claim.format(1, "")) == [0]
            assert run(a, claim.format(2, "SKIP LOCKED")) == [0, 1]
            assert run(b, claim.format(3, "SKIP LOCKED")) == [2, 3, 4]
            assert run(a, claim.format(9, "SKIP LOCKED")) == [0, 1, 5, 6, 7, 8, 9, 100, 102]


def test_sorted_keys_are_found_after_a_write_to_a_table_without_an_ordered_index():
    with sessions(1) as (a,):
        a.execute("INSERT INTO twofold.unordered VALUES (1), (2), (3)")
        assert run(a, "SELECT id FROM twofold.unordered WHERE id IN (3, 1, 2) ORDER BY id LIMIT 2 FOR UPDATE") == [1, 2]


def test_a_change_of_the_lease_does_not_make_a_parent_wait_for_its_children():
    tables = ["CREATE TABLE p (id INT PRIMARY KEY)", "CREATE TABLE c (id INT PRIMARY KEY, p INT, v INT, FOREIGN KEY (p) REFERENCES p (id))"]
    with sessions(2, *tables, insert("p", ["(1)"]), insert("c", [(10, 1, 0)])) as (a, b):
        a.execute("UPDATE c SET v = 1 WHERE id = 10")
        view = report("show")["view"]
        twofold("config", "set", "lease_ms", "1400")
        until(lambda: report("show")["view"] > view)
        b.execute("SET innodb_lock_wait_timeout = 2")
        assert suite.raises(pymysql.MySQLError, lambda: b.execute("DELETE FROM p WHERE id = 1")).args[0] == 1451


if __name__ == "__main__":
    suite.run(sys.modules[__name__])
