"""Schema changes beside open transactions."""

import itertools
import os
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from functools import partial
from pathlib import Path

import pymysql
import suite

PORTS = [int(os.environ["SQL_PORT"]) + node for node in range(2)]
WAITING = "Waiting for table metadata lock"
CHANGES = [
    "ALTER TABLE t ADD c INT",
    "ALTER TABLE t MODIFY v BIGINT",
    "CREATE INDEX i ON t (v)",
    "CREATE TRIGGER g BEFORE INSERT ON t FOR EACH ROW SET NEW.v = 1",
    "RENAME TABLE t TO u",
    "TRUNCATE t",
    "DROP TABLE t",
    "DROP DATABASE locks",
]


class Session:
    def __init__(self, node=0, database="locks"):
        self.node = node
        self.connection = pymysql.connect(
            host="127.0.0.1", port=PORTS[node], user="root", database=database, autocommit=True
        )
        self("SET lock_wait_timeout = 60, innodb_lock_wait_timeout = 60")
        self.id = self("SELECT CONNECTION_ID()")[0][0]

    def __call__(self, text):
        """The rows of a query, or the number of affected rows."""
        with self.connection.cursor() as cursor:
            affected = cursor.execute(text)
            return list(cursor.fetchall()) if cursor.description else affected

    def waits(self, text):
        """Starts a statement, and returns its future once it waits for a metadata lock."""
        future = ThreadPoolExecutor(1).submit(self, text)
        observer = Session(self.node, None)

        def is_waiting():
            assert not future.done(), (text, future.result())
            return (self.id, WAITING) in [(row[0], row[6]) for row in observer("SHOW PROCESSLIST")]

        until(is_waiting)
        return future


def until(condition):
    deadline = time.monotonic() + 60
    while not condition():
        assert time.monotonic() < deadline
        time.sleep(0.01)


def await_column(session, table, column):
    """Waits until a session's API node knows a column. It can learn of another node's change after that has returned."""
    observer, condition = Session(session.node), f"table_name = '{table}' AND column_name = '{column}'"
    until(lambda: observer(f"SELECT 1 FROM information_schema.columns WHERE table_schema = 'locks' AND {condition}"))


def code(call):
    return suite.raises(pymysql.MySQLError, call).args[0]


def twofold(*arguments):
    subprocess.run([os.environ["TWOFOLD"], *arguments], capture_output=True, check=True)


@contextmanager
def sessions(count, rows=2):
    """Sessions on alternating API nodes, in a new database whose table `t` has the keys from 1 to `rows`."""
    admin = Session(database=None)
    for text in ["DROP DATABASE IF EXISTS locks", "CREATE DATABASE locks", "USE locks"]:
        admin(text)
    admin("CREATE TABLE t (id INT PRIMARY KEY, v INT)")
    admin("INSERT INTO t VALUES " + ",".join(f"({key + 1}, 0)" for key in range(rows)))
    opened = [Session(number % 2) for number in range(count)]
    try:
        yield opened
    finally:
        for session in opened:
            session.connection.close()


def test_statements_commit_the_open_transaction_where_mysql_does():
    lines = Path(__file__).with_name("implicit_commits.txt").read_text().splitlines()[1:]
    with sessions(1) as (session,):
        session("CREATE TABLE log (n INT PRIMARY KEY)")
        for number, line in enumerate(lines):
            effect, error, text = line.split(maxsplit=2)
            session("BEGIN")
            session(f"INSERT INTO log VALUES ({number})")
            if int(error):
                assert code(partial(session, text)) == int(error), line
            else:
                session(text)
            session("ROLLBACK")
            session("UNLOCK TABLES")
            assert bool(session(f"SELECT n FROM log WHERE n = {number}")) == (effect == "commits"), line


def test_every_change_waits_for_a_writer_and_can_be_killed():
    with sessions(4) as (writer, changer, _, killer):
        writer("BEGIN")
        writer("UPDATE t SET v = 5 WHERE id = 1")
        for change in CHANGES:
            waiting = changer.waits(change)
            killer(f"KILL QUERY {changer.id}")
            assert code(waiting.result) == 1317, change
        assert killer("UPDATE t SET v = 6 WHERE id = 2") == 1
        writer("COMMIT")
        assert changer("SELECT * FROM t ORDER BY id") == [(1, 5), (2, 6)]


def test_a_change_waits_for_each_kind_of_lock_until_its_timeout():
    with sessions(2) as (holder, changer):
        changer("SET lock_wait_timeout = 1")
        for lock in ["SELECT * FROM t WHERE id = 1 FOR SHARE", "LOCK TABLES t READ"]:
            holder("BEGIN")
            holder(lock)
            assert code(lambda: changer("DROP TABLE t")) == 1205, lock
        holder("UNLOCK TABLES")
        changer("SET lock_wait_timeout = 30")
        changer("DROP TABLE t")


def test_a_statement_behind_a_change_can_be_killed_and_keeps_its_transaction():
    with sessions(5) as (writer, changer, late, _, killer):
        late("CREATE TABLE other (id INT PRIMARY KEY)")
        writer("BEGIN")
        writer("DELETE FROM t WHERE id = 1")
        change = changer.waits("ALTER TABLE t ADD c INT DEFAULT 7")
        late("BEGIN")
        late("INSERT INTO other VALUES (1)")
        insert = late.waits("INSERT INTO t VALUES (3, 0)")
        killer(f"KILL QUERY {late.id}")
        assert code(insert.result) == 1317
        insert = late.waits("INSERT INTO t VALUES (3, 0)")
        writer("COMMIT")
        change.result()
        assert code(insert.result) == 1136
        late("COMMIT")
        assert late("SELECT * FROM other") == [(1,)]


def test_the_cut_over_of_gh_ost_passes_waiting_writers():
    with sessions(4) as (locker, renamer, writer, transaction):
        locker("CREATE TABLE ghost LIKE t")
        locker("CREATE TABLE old (id INT PRIMARY KEY)")
        locker("LOCK TABLES t WRITE, old WRITE")
        transaction("BEGIN")
        writes = [writer.waits("INSERT INTO t VALUES (3, 0)"), transaction.waits("INSERT INTO t VALUES (4, 0)")]
        rename = renamer.waits("RENAME TABLE t TO old, ghost TO t")
        locker("DROP TABLE old")
        locker("UNLOCK TABLES")
        rename.result()
        assert [write.result() for write in writes] == [1, 1]
        transaction("COMMIT")
        assert renamer("SELECT id FROM t ORDER BY id") == [(3,), (4,)]
        assert renamer("SELECT id FROM old ORDER BY id") == [(1,), (2,)]


def test_a_rename_gives_way_to_a_transaction_that_needs_its_other_table():
    with sessions(2) as (writer, renamer):
        writer("CREATE TABLE u LIKE t")
        await_column(renamer, "u", "id")
        writer("BEGIN")
        writer("INSERT INTO t VALUES (3, 0)")
        rename = renamer.waits("RENAME TABLE t TO swap, u TO t, swap TO u")
        writer("INSERT INTO u VALUES (4, 0)")
        writer("COMMIT")
        rename.result()
        assert renamer("SELECT id FROM t") == [(4,)]


@contextmanager
def writers(sessions, write):
    """Each session calls `write` with new keys until the block ends. Yields the list of the keys that were committed."""
    keys, committed, stop = itertools.count(100, 2), [], threading.Event()

    def work(session):
        while not stop.is_set():
            key = next(keys)
            write(session, key)
            committed.append(key)

    with ThreadPoolExecutor(len(sessions)) as pool:
        running = [pool.submit(work, session) for session in sessions]
        try:
            yield committed
        finally:
            stop.set()
        for future in running:
            future.result()


def write_pair(session, key):
    """Inserts two rows, in a transaction or in one statement."""
    if key % 4:
        session(f"INSERT INTO t VALUES ({key}, 0), ({key + 1}, 0)")
        return
    for text in ["BEGIN", f"INSERT INTO t VALUES ({key}, 0)", f"INSERT INTO t VALUES ({key + 1}, 0)", "COMMIT"]:
        session(text)


def await_more(committed):
    wanted = len(committed) + 20
    until(lambda: len(committed) >= wanted)


def test_no_transaction_spans_a_rename():
    with sessions(7) as (changer, *others):
        changer("CREATE TABLE u LIKE t")
        with writers(others, write_pair) as committed:
            for _ in range(10):
                await_more(committed)
                changer("RENAME TABLE t TO swap, u TO t, swap TO u")
        tables = [{key for (key,) in changer(f"SELECT id FROM {name} WHERE id >= 100")} for name in "tu"]
        assert all(key ^ 1 in keys for keys in tables for key in keys)
        assert tables[0] | tables[1] == {key + half for key in committed for half in range(2)}


def test_no_write_misses_a_trigger():
    def write(session, key):
        write_pair(session, key) if key % 3 else session(f"INSERT INTO t VALUES ({key}, 0)")

    with sessions(7) as (changer, *others):
        with writers(others, write) as committed:
            for number in range(5):
                await_more(committed)
                changer(f"CREATE TABLE copy{number} (id INT PRIMARY KEY)")
                changer(f"CREATE TRIGGER g{number} AFTER INSERT ON t FOR EACH ROW REPLACE copy{number} VALUES (NEW.id)")
                # This takes no locks, so only the wait of CREATE TRIGGER makes the copy complete.
                rows = ",".join(f"({key})" for (key,) in changer("SELECT id FROM t"))
                changer(f"INSERT IGNORE INTO copy{number} VALUES {rows}")
            await_more(committed)
        for number in range(5):
            assert changer(f"SELECT id FROM copy{number} ORDER BY id") == changer("SELECT id FROM t ORDER BY id")


def test_a_lookup_finds_a_new_row_while_its_unique_index_is_dropped():
    def write(session, key):
        session(f"INSERT INTO t VALUES ({key}, {key})")
        assert session(f"SELECT id FROM t WHERE v = {key}") == [(key,)]

    with sessions(5, rows=1) as (changer, *others), writers(others, write) as committed:
        for _ in range(3):
            changer("CREATE UNIQUE INDEX i ON t (v)")
            await_more(committed)
            changer("DROP INDEX i ON t")


def test_every_change_waits_for_a_reader():
    with sessions(4) as (reader, changer, _, killer):
        reader("BEGIN")
        assert reader("SELECT v FROM t WHERE id = 1") == [(0,)]
        for change in [*CHANGES, "LOCK TABLES t WRITE"]:
            waiting = changer.waits(change)
            assert reader("SELECT COUNT(*) FROM t") == [(2,)]
            killer(f"KILL QUERY {changer.id}")
            assert code(waiting.result) == 1317, change


def test_a_savepoint_releases_later_tables():
    with sessions(2) as (reader, changer):
        reader("CREATE TABLE dumped LIKE t")
        await_column(changer, "dumped", "id")
        for text in ["BEGIN", "SELECT * FROM t", "SAVEPOINT s", "SELECT * FROM dumped", "ROLLBACK TO s"]:
            reader(text)
        changer("DROP TABLE dumped")
        truncation = changer.waits("TRUNCATE t")
        assert reader("SELECT COUNT(*) FROM t") == [(2,)]
        for text in ["BEGIN", "SAVEPOINT s", "INSERT INTO t VALUES (1, 1)", "ROLLBACK TO s"]:
            reader(text)
        truncation.result()
        changer("ALTER TABLE t ADD c INT")
        await_column(reader, "t", "c")
        reader("INSERT INTO t VALUES (2, 2, 2)")
        reader("COMMIT")
        assert changer("SELECT * FROM t") == [(2, 2, 2)]


def test_a_write_lock_blocks_every_reader():
    with sessions(2) as (locker, reader):
        for value, query in enumerate(["SELECT v FROM t WHERE id = 1", "SELECT MAX(v) FROM t"], 1):
            for change in ["TRUNCATE t", "ALTER TABLE t FORCE"]:
                locker("LOCK TABLES t WRITE")
                locker(change)
                waiting = reader.waits(query)
                locker(f"REPLACE INTO t VALUES (1, {value})")
                assert locker(query) == [(value,)]
                locker("UNLOCK TABLES")
                assert waiting.result() == [(value,)]


def test_a_long_rebuild_admits_readers_and_waits_for_them():
    with sessions(3, rows=3000) as (first, changer, second):
        first("BEGIN")
        first("SELECT COUNT(*) FROM t")
        rebuild = changer.waits("ALTER TABLE t MODIFY v BIGINT, LOCK = SHARED")
        second("BEGIN")
        count = second.waits("SELECT COUNT(*) FROM t")
        first("COMMIT")
        assert count.result() == [(3000,)]
        assert second("SELECT SUM(v) FROM t") == [(0,)]
        second("COMMIT")
        assert rebuild.result() == 3000


def test_a_snapshot_survives_a_failover():
    with sessions(9) as (writer, *readers):
        for reader in readers:
            reader("BEGIN")
            assert reader("SELECT SUM(v) FROM t") == [(0,)]
        twofold("cluster", "kill", "data1", "--host")
        writer("UPDATE t SET v = 1")
        for reader in readers:
            assert reader("SELECT SUM(v) FROM t") == [(0,)]
            reader("COMMIT")


suite.run(sys.modules[__name__])
