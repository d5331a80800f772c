"""Checks the requests that save round trips in short transactions and upserts.

Each must also behave like the general path, which `SET query_shortcuts = 0` selects.
"""

import itertools
import os
import random
import sys
import time
from concurrent.futures import ThreadPoolExecutor

import mysql.connector
from suite import raises, run

NUMBERS = itertools.count()
WAITING_FOR_TABLE = "SELECT COUNT(*) FROM information_schema.processlist WHERE state LIKE 'Waiting for table%'"


class Session:
    def __init__(self, database="trips", shortcuts=True, prepares=False):
        self.connection = mysql.connector.connect(
            host="127.0.0.1", port=int(os.environ["SQL_PORT"]), user="root", database=database, autocommit=True
        )
        self.prepares = False
        self(f"SET query_shortcuts = {int(shortcuts)}")
        self.prepares = prepares

    def __call__(self, text, *values):
        """The rows of a query, or else the affected rows and the insert id."""
        with self.connection.cursor(prepared=self.prepares and bool(values)) as cursor:
            cursor.execute(text, values)
            return cursor.fetchall() if cursor.description else (cursor.rowcount, cursor.lastrowid or 0)

    def outcome(self, text, *values):
        """All that a client can learn about a statement."""
        try:
            result = self(text, *values)
        except mysql.connector.Error as error:
            result = (error.errno, error.msg)
        return result, self("SHOW WARNINGS"), self("SELECT LAST_INSERT_ID()")

    def assert_round_trips(self, expected, work):
        """Repeats `work` until it has been as fast as expected. Only a busy table has its AUTO_INCREMENT values in advance, and a slow
        client's transaction is renewed."""
        counts = []
        while len(counts) < 10 or min(counts) > expected and len(counts) < 3000:
            before = self.status()
            work(next(NUMBERS))
            counts.append(self.status() - before)
        assert min(counts) == expected, (min(counts), expected)

    def status(self):
        return int(self("SHOW SESSION STATUS LIKE 'Twofold_round_trips'")[0][1])


def error_of(session, text):
    return raises(mysql.connector.Error, lambda: session(text)).errno


def await_table_waiter(pending):
    """Returns once the statement of this future waits for a table."""
    observer = Session()
    while observer(WAITING_FOR_TABLE) != [(1,)]:
        assert not pending.done(), pending.result()
        time.sleep(0.01)


Session(None)("CREATE DATABASE trips")
sql = Session()
sql("CREATE TABLE users (id INT PRIMARY KEY, email VARCHAR(30) UNIQUE, visits INT, notes LONGTEXT)")
sql("CREATE TABLE accounts (id INT PRIMARY KEY, code INT UNIQUE, balance INT)")
sql("INSERT INTO users VALUES " + ", ".join(f"({at}, '{at}@x', 0, '')" for at in range(20)))
sql("INSERT INTO accounts VALUES " + ", ".join(f"({at}, {at}, 0)" for at in range(20)))


def test_a_lock_by_unique_key_and_its_commit_take_two_round_trips():
    for session in Session(), Session(prepares=True):
        for query, value, rows in [
            ("SELECT id FROM users WHERE email = %s FOR UPDATE", "7@X", [(7,)]),
            ("SELECT id FROM users WHERE email = %s LIMIT 1 FOR SHARE", "7@x", [(7,)]),
            ("SELECT id FROM users WHERE email = %s FOR UPDATE NOWAIT", "none", []),
            ("SELECT id FROM accounts WHERE code = %s FOR UPDATE", 3, [(3,)]),
        ]:

            def transaction(number, session=session, query=query, value=value, rows=rows):
                session("BEGIN")
                assert session(query, value) == rows
                if "accounts" in query:
                    session("UPDATE accounts SET balance = %s WHERE id = 3", number)
                session("COMMIT")
                assert "accounts" not in query or sql("SELECT balance FROM accounts WHERE id = 3") == [(number,)]

            session.assert_round_trips(2, transaction)


def test_a_lock_by_unique_key_covers_the_entry_and_the_row():
    for shortcuts in True, False:
        holder, other = Session(shortcuts=shortcuts), Session(shortcuts=shortcuts)
        other("SET innodb_lock_wait_timeout = 1")
        holder("BEGIN")
        holder("SELECT id FROM users WHERE email = '1@x' FOR UPDATE")
        holder("SELECT id FROM users WHERE email = 'absent' FOR UPDATE")
        holder("SELECT id FROM users WHERE email = '2@x' FOR SHARE")
        holder("SELECT id FROM users WHERE id = 3 FOR UPDATE")
        other("BEGIN")
        for condition in "id = 1", "email = '1@x'", "email = 'absent'", "id = 2", "email = '3@x'":
            assert error_of(other, f"SELECT id FROM users WHERE {condition} FOR UPDATE NOWAIT") == 3572, condition
            assert other(f"SELECT id FROM users WHERE {condition} FOR UPDATE SKIP LOCKED") == [], condition
        assert other("SELECT id FROM users WHERE email = '2@x' FOR SHARE NOWAIT") == [(2,)]
        assert error_of(other, "SELECT id FROM users WHERE email = '3@x' FOR UPDATE") == 1205
        holder("UPDATE users SET visits = 5 WHERE id = 3")
        other("SET innodb_lock_wait_timeout = 60")
        with ThreadPoolExecutor(1) as pool:
            pending = pool.submit(other, "SELECT visits FROM users WHERE email = '3@x' FOR UPDATE")
            holder("COMMIT")
            assert pending.result() == [(5,)]
        other("UPDATE users SET visits = 0 WHERE id = 3")
        other("COMMIT")


def test_each_wait_of_a_lock_by_unique_key_has_its_whole_timeout():
    of_entry, of_row, waiter = Session(), Session(), Session()
    of_row("BEGIN")
    of_row("SELECT id FROM users WHERE id = 4 FOR UPDATE")
    of_entry("BEGIN")
    # This keeps its lock on the entry.
    assert of_entry("SELECT id FROM users WHERE email = '4@x' FOR UPDATE SKIP LOCKED") == []
    waiter("SET innodb_lock_wait_timeout = 5")
    waiter("BEGIN")
    waiter("UPDATE users SET visits = 1 WHERE id = 5")
    with ThreadPoolExecutor(1) as pool:
        pending = pool.submit(error_of, waiter, "SELECT id FROM users WHERE email = '4@x' FOR UPDATE")
        time.sleep(2)
        of_entry("COMMIT")
        assert pending.result() == 1205
    of_row("COMMIT")
    assert waiter("SELECT visits FROM users WHERE id = 5") == [(1,)]
    waiter("ROLLBACK")


def test_a_lock_by_unique_key_sees_own_writes_and_large_values():
    sql("UPDATE users SET notes = REPEAT('n', 3000000) WHERE id = 9")
    sql("BEGIN")
    assert sql("SELECT LENGTH(notes) FROM users WHERE email = '9@x' FOR UPDATE") == [(3000000,)]
    sql("UPDATE users SET email = 'moved' WHERE id = 8")
    assert sql("SELECT id FROM users WHERE email = '8@x' FOR UPDATE") == []
    assert sql("SELECT id FROM users WHERE email = 'moved' FOR UPDATE") == [(8,)]
    for balance in range(3):
        assert sql("SELECT balance FROM accounts WHERE code = 8 FOR UPDATE") == [(balance,)]
        sql("UPDATE accounts SET balance = balance + 1 WHERE id = 8")
    sql("ROLLBACK")


def test_a_lock_by_unique_key_holds_its_table():
    conditions = ["code = 1", "code = -1", "code = 1 LIMIT 0"]
    with ThreadPoolExecutor(1) as pool:
        for condition in conditions:
            query, reader = f"SELECT id FROM accounts WHERE {condition} FOR UPDATE", Session()
            reader("BEGIN")
            rows = reader(query)
            change = pool.submit(Session(), "ALTER TABLE accounts FORCE")
            await_table_waiter(change)
            assert reader(query) == rows
            reader("COMMIT")
            change.result()
            sql("LOCK TABLES accounts WRITE")
            reader("BEGIN")
            pending = pool.submit(reader, query)
            await_table_waiter(pending)
            sql("UNLOCK TABLES")
            assert pending.result() == rows
            reader("COMMIT")


def test_a_short_transaction_waits_only_for_its_statements_and_its_snapshot():
    for session in Session(), Session(prepares=True):

        def transaction(number, session=session):
            session("BEGIN")
            assert session("SELECT email FROM users WHERE id = %s", 6) == [("6@x",)]
            assert session("SELECT code FROM accounts WHERE id = %s", 6) == [(6,)]
            session("UPDATE accounts SET balance = %s WHERE id = %s", number, 7)
            session("COMMIT")

        session.assert_round_trips(5, transaction)
        session("SET transaction_isolation = 'READ-COMMITTED'")
        session.assert_round_trips(4, transaction)
        session("SET transaction_isolation = 'REPEATABLE-READ', repeatable_read = 'snapshot'")
        session.assert_round_trips(5, transaction)


def test_the_wait_for_a_seal_is_counted():
    counts, writer = set(), Session()
    # Only a worker that is still in the epoch of the latest write confirms the seal, and a durable commit ends its epoch.
    writer("SET durability = 'memory'")
    for number in range(100):
        writer(f"UPDATE accounts SET balance = {number} WHERE id = 7")
        for _ in range(2):
            before = sql.status()
            sql("START TRANSACTION WITH CONSISTENT SNAPSHOT")
            counts.add(sql.status() - before)
            sql("COMMIT")
    assert counts == {1, 2}, counts


def test_a_query_in_a_transaction_holds_its_table_and_sees_what_it_has_waited_for():
    # The last result is too large to be held back.
    columns = ["visits", "SUM(visits)", "visits, REPEAT('x', 1000000)"]
    with ThreadPoolExecutor(1) as pool:
        for level in "REPEATABLE-READ", "READ-COMMITTED":
            for visits, column in enumerate(columns, 1):
                query, reader = f"SELECT {column} FROM users WHERE id BETWEEN 11 AND 11", Session()
                reader(f"SET transaction_isolation = '{level}'")
                sql("LOCK TABLES users WRITE")
                sql("UPDATE users SET visits = -1 WHERE id = 11")
                reader("BEGIN")
                pending = pool.submit(reader, query)
                await_table_waiter(pending)
                sql(f"UPDATE users SET visits = {visits} WHERE id = 11")
                sql("UNLOCK TABLES")
                assert [row[0] for row in pending.result()] == [visits]
                reader("COMMIT")
                # An early hold succeeds again once the epoch of the lock has ended.
                time.sleep(0.5)
                reader("BEGIN")
                assert [row[0] for row in reader(query)] == [visits]
                change = pool.submit(Session(), "ALTER TABLE users COMMENT 'changed'")
                await_table_waiter(change)
                reader("COMMIT")
                change.result()


def test_a_snapshot_excludes_what_commits_after_its_first_query():
    reader = Session()
    reader("SET transaction_isolation = 'REPEATABLE-READ', repeatable_read = 'snapshot'")
    for number in range(100):
        sql(f"UPDATE accounts SET balance = {number} WHERE id = {10 + number % 10}")
        reader("BEGIN")
        reader("SELECT email FROM users WHERE id = 6")
        sql(f"UPDATE accounts SET balance = -1 WHERE id = {10 + number % 10}")
        assert reader(f"SELECT balance FROM accounts WHERE id = {10 + number % 10}") == [(number,)]
        reader("COMMIT")


TAGS = """CREATE TABLE {} (id INT AUTO_INCREMENT PRIMARY KEY, name VARCHAR(30) NOT NULL UNIQUE, uses INT DEFAULT 0,
    at DATETIME(6) DEFAULT CURRENT_TIMESTAMP(6) ON UPDATE CURRENT_TIMESTAMP(6){})"""
UPSERTS = [
    "INSERT INTO {} (name) VALUES (%s) ON DUPLICATE KEY UPDATE uses = uses + 1",
    "INSERT INTO {} (id, name, uses) VALUES (DEFAULT, %s, 5) ON DUPLICATE KEY UPDATE name = VALUES(name), uses = VALUES(uses)",
    "INSERT INTO {0} (name, uses) VALUES (%s, 2) AS new ON DUPLICATE KEY UPDATE uses = GREATEST({0}.uses, new.uses)",
    "INSERT INTO {} (name) VALUES (%s) ON DUPLICATE KEY UPDATE id = LAST_INSERT_ID(id), uses = uses + 1",
    "INSERT INTO {} (name) VALUES (%s) ON DUPLICATE KEY UPDATE id = id",
]


def test_an_upsert_through_a_unique_key_takes_one_round_trip():
    sql(TAGS.format("tags", ""))
    sql(TAGS.format("slugs", ", slug INT UNIQUE"))
    sql("CREATE TABLE devices (id CHAR(36) PRIMARY KEY, name VARCHAR(30) UNIQUE, uses INT DEFAULT 0)")
    upserts = [upsert.format("tags") for upsert in UPSERTS] + [
        "INSERT INTO slugs (name, slug) VALUES (%s, CRC32(UUID()) DIV 2) ON DUPLICATE KEY UPDATE uses = uses + 1",
        "INSERT INTO devices (id, name) VALUES (UUID(), %s) ON DUPLICATE KEY UPDATE uses = uses + 1",
    ]
    for upsert in upserts:
        for session in Session(), Session(prepares=True):
            session(upsert, "old")
            session.assert_round_trips(1, lambda _, session=session, upsert=upsert: session(upsert, "old"))
            session.assert_round_trips(1, lambda new, session=session, upsert=upsert: session(upsert, f"n{new}"))
    general = Session(shortcuts=False)
    general.assert_round_trips(3, lambda _: general(upserts[-1], "old"))


def random_upsert(choose):
    assignments = [
        "n = n + 50",
        "n = n * 2",
        "n = VALUES(n)",
        "n = n",
        "n = NULL",
        "a = VALUES(a)",
        "b = VALUES(b)",
        "b = 'x'",
        "parent = VALUES(parent)",
        "id = id",
        "id = LAST_INSERT_ID(id)",
        "n = LAST_INSERT_ID()",
        "id = id + 100",
    ]
    values = [
        choose([None, None, None, 1, 2, 3, 50, -4]),
        choose([None, 1, 2, 3, 4, 5, 6]),
        choose(["x", "X", "y", "z", "u", "v", "w"]),
        choose([0, 1, 13, 100]),
        choose([None, 1, 1, 2, 9]),
    ]
    update = ", ".join(dict.fromkeys(choose(assignments) for _ in range(choose([1, 1, 2, 3]))))
    return f"INSERT INTO t (id, a, b, n, parent) VALUES (%s, %s, %s, %s, %s) ON DUPLICATE KEY UPDATE {update}", values


def test_upserts_have_the_outcomes_of_the_general_path():
    keys = [
        "UNIQUE (a)",
        "UNIQUE (a), UNIQUE (b), CHECK (n <> 13)",
        "UNIQUE (a, b), FOREIGN KEY (parent) REFERENCES parents (id)",
        "UNIQUE (parent, n), UNIQUE (a), FOREIGN KEY (parent) REFERENCES parents (id)",
    ]
    sql("CREATE DATABASE trips_general")
    for seed, key in enumerate(keys):
        pair = [Session(prepares=seed % 2 == 0), Session("trips_general", shortcuts=False, prepares=seed % 2 == 0)]
        for session in pair:
            session("DROP TABLE IF EXISTS t, parents")
            session("CREATE TABLE parents (id INT PRIMARY KEY) SELECT 1 AS id UNION SELECT 2")
            columns = "id SMALLINT AUTO_INCREMENT PRIMARY KEY, a INT, b VARCHAR(5) NOT NULL, n TINYINT NOT NULL, parent INT"
            session(f"CREATE TABLE t ({columns}, {key})")
        generator = random.Random(seed)
        for number in range(200):
            text, values = random_upsert(generator.choice)
            if number % 25 == 0:
                text, values = generator.choice(["DELETE FROM t", "DELETE FROM t WHERE id % 2"]), []
            elif number % 25 == 1:
                text, values = f"SET sql_mode = {generator.choice(['DEFAULT', 'NO_ENGINE_SUBSTITUTION'])}", []
            short, general = (repr([own.outcome(text, *values), own("SELECT * FROM t ORDER BY id")]) for own in pair)
            assert short == general.replace("trips_general", "trips"), (key, text, values, short, general)


def test_concurrent_upserts_count_each_use_once():
    sql(TAGS.format("words", ""))

    def count(_):
        session = Session()
        return [session(UPSERTS[0].format("words"), f"w{number // 4}")[0] for number in range(200)]

    with ThreadPoolExecutor(4) as pool:
        affected = [rows for own in pool.map(count, range(4)) for rows in own]
    assert (affected.count(1), affected.count(2)) == (50, 750)
    assert sql("SELECT COUNT(*), MIN(uses), MAX(uses) FROM words") == [(50, 15, 15)]


def test_an_upsert_waits_for_rows_and_tables():
    sql(TAGS.format("waits", ""))
    upsert, holder, writer = UPSERTS[0].format("waits"), Session(), Session()
    _, first = sql(upsert, "a")
    holder("BEGIN")
    holder(f"UPDATE waits SET uses = 10 WHERE id = {first}")
    writer("SET innodb_lock_wait_timeout = 1")
    assert error_of(writer, upsert.replace("%s", "'a'")) == 1205
    holder("ROLLBACK")
    writer("SET innodb_lock_wait_timeout = 60")
    with ThreadPoolExecutor(1) as pool:
        for statement, end, affected in [
            ("UPDATE waits SET uses = 10", "COMMIT", 2),
            ("DELETE FROM waits", "COMMIT", 1),
            ("INSERT INTO waits (name) VALUES ('b')", "COMMIT", 2),
            ("INSERT INTO waits (name) VALUES ('c')", "ROLLBACK", 1),
        ]:
            holder("BEGIN")
            holder(statement)
            pending = pool.submit(writer, upsert, statement[-3] if "INSERT" in statement else "a")
            while not sql("SELECT 1 FROM twofold.locks WHERE state = 'waiting'"):
                assert not pending.done(), statement
            holder(end)
            assert pending.result()[0] == affected, statement
        holder("LOCK TABLES waits WRITE")
        pending = pool.submit(writer, upsert, "a")
        await_table_waiter(pending)
        assert holder(upsert, "a")[0] == 2
        holder("UNLOCK TABLES")
        assert pending.result()[0] == 2
    assert sql("SELECT name, uses FROM waits ORDER BY name") == [("a", 2), ("b", 1), ("c", 0)]


run(sys.modules[__name__])
