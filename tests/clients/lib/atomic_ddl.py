"""Compares the definitions and rows of database `d` after an interrupted statement with those before it and after a complete one."""

import json
import os
import random
import subprocess
import sys
import time
import urllib.request
from concurrent.futures import ThreadPoolExecutor, wait

import pymysql
import suite

LOCK_WAIT_TIMEOUT, INTERRUPTED, TABLE_FULL = 1205, 1317, 1114
os.environ["TWOFOLD_MGM"] = ",".join(f"127.0.0.1:{int(os.environ['SQL_PORT']) - 3306 + 1186 + at}" for at in range(3))
# The statements that the loss of a node interrupts. By default, that is all of them.
FAULTS = int(os.environ.get("FAULTS", "99"))
pool = ThreadPoolExecutor()

PARTITIONED = (
    "(id INT, p INT, pad VARCHAR(900), PRIMARY KEY (id, p), KEY k (p)) PARTITION BY LIST (p)"
    " (PARTITION a VALUES IN (0), PARTITION b VALUES IN (1), PARTITION c VALUES IN (2))"
)
# Each waits for a transaction that has used the tables.
WAITING = [
    "ALTER TABLE t DROP PARTITION a",
    "ALTER TABLE t TRUNCATE PARTITION a, b",
    "ALTER TABLE t TRUNCATE PARTITION ALL",
    "ALTER TABLE t EXCHANGE PARTITION a WITH TABLE x",
    "ALTER TABLE t ADD PARTITION (PARTITION e VALUES IN (3))",
    "ALTER TABLE t REORGANIZE PARTITION b, c INTO (PARTITION e VALUES IN (1, 2))",
    "ALTER TABLE t REMOVE PARTITIONING",
    "ALTER TABLE u ADD COLUMN m INT DEFAULT 7",
    "ALTER TABLE u MODIFY n BIGINT, ADD KEY (n)",
    "ALTER TABLE u ADD CONSTRAINT positive CHECK (n >= 0)",
    "ALTER TABLE u ADD CONSTRAINT own FOREIGN KEY (n) REFERENCES u (id)",
    "CREATE UNIQUE INDEX once ON u (n)",
    "DROP INDEX k ON t",
    "TRUNCATE TABLE t",
    "RENAME TABLE t TO swapped, u TO t, swapped TO u",
    "CREATE TRIGGER second BEFORE UPDATE ON u FOR EACH ROW SET NEW.n = 0",
    "DROP TRIGGER first",
    "DROP TABLE t, u, x",
    "DROP DATABASE d",
]
OTHERS = [
    "CREATE TABLE n (id INT PRIMARY KEY)",
    "CREATE TABLE n SELECT * FROM t",
    "CREATE OR REPLACE VIEW v AS SELECT 3 n",
    "DROP VIEW v, w",
    "CREATE PROCEDURE q() DO 1",
    "OPTIMIZE TABLE u",
]


def twofold(*arguments):
    return subprocess.run([os.environ["TWOFOLD"], *arguments], check=True, capture_output=True, text=True).stdout


class Session:
    def __init__(self, node=0, database="d"):
        port = int(os.environ["SQL_PORT"]) + node
        self.connection = pymysql.connect(host="127.0.0.1", port=port, user="root", database=database, autocommit=True)

    def __call__(self, *statements):
        with self.connection.cursor() as cursor:
            for statement in statements:
                cursor.execute(statement)
            return cursor.fetchall()

    def error(self, statement):
        try:
            self(statement)
        except pymysql.Error as error:
            return error.args[0]
        return None


admin = Session(database=None)


def eventually(is_reached, describe):
    deadline = time.monotonic() + 60
    while not is_reached():
        assert time.monotonic() < deadline, describe()
        time.sleep(0.02)


def create(thousands=1):
    admin(
        "DROP DATABASE IF EXISTS d",
        "CREATE DATABASE d",
        "USE d",
        f"CREATE TABLE t {PARTITIONED}",
        f"CREATE TABLE x {PARTITIONED.split(' PARTITION BY')[0]}",
        "CREATE TABLE u (id INT PRIMARY KEY, n INT)",
        "INSERT INTO u VALUES " + ",".join(f"({row}, {row})" for row in range(1000)),
        "INSERT INTO x VALUES (-1, 0, 'exchanged')",
        *(f"INSERT INTO t SELECT id + {part}000, id % 2, '' FROM u" for part in range(thousands)),
        "CREATE TRIGGER first BEFORE INSERT ON u FOR EACH ROW SET NEW.n = 0",
        "CREATE VIEW v AS SELECT 1 n",
        "CREATE VIEW w AS SELECT 2 n",
    )


def state():
    found = []
    for view, column in ("tables", "table"), ("triggers", "trigger"), ("routines", "routine"):
        found.append(admin(f"SELECT {column}_name FROM information_schema.{view} WHERE {column}_schema = 'd' ORDER BY 1"))
    try:
        for (name,) in found[0]:
            found += admin(f"SHOW CREATE TABLE d.{name}") + admin(f"SELECT COUNT(*) FROM d.{name}")
    except pymysql.Error as error:
        found.append(error.args)
    return found


def outcomes(statement):
    """Returns the states without and with the statement's effect, and the time that it takes. Leaves the first state."""
    create()
    before, began = state(), time.monotonic()
    admin(statement)
    seconds, after = time.monotonic() - began, state()
    create()
    return before, after, seconds


def stored_rows():
    return admin("SELECT `rows` FROM twofold.tables WHERE table_schema = 'd' AND table_name = 't'")[0][0]


def test_a_statement_that_times_out_or_is_killed_while_it_waits_changes_nothing():
    create()
    before, holder = state(), Session()
    holder("BEGIN", "SELECT COUNT(*) FROM t", "SELECT COUNT(*) FROM u", "SELECT * FROM u WHERE id = 1 FOR UPDATE")
    sessions = [Session(1) for _ in WAITING]
    with ThreadPoolExecutor(len(WAITING)) as threads:
        for session in sessions:
            session("SET lock_wait_timeout = 1")
        assert list(threads.map(Session.error, sessions, WAITING)) == [LOCK_WAIT_TIMEOUT] * len(WAITING)
    session, killer = Session(1), Session(1)
    for statement in WAITING:
        result = pool.submit(session.error, statement)
        eventually(lambda: "metadata lock" in str(killer("SHOW PROCESSLIST")), result.result)
        killer(f"KILL QUERY {session.connection.thread_id()}")
        assert result.result() == INTERRUPTED, statement
    holder("COMMIT")
    assert state() == before


def test_a_running_statement_that_is_killed_reports_its_outcome():
    for statement in WAITING + OTHERS:
        before, after, seconds = outcomes(statement)
        session, killer = Session(1), Session(1)
        result = pool.submit(session.error, statement)
        time.sleep(random.uniform(0, seconds))
        killer(f"KILL QUERY {session.connection.thread_id()}")
        assert result.result() in (None, INTERRUPTED), (statement, result.result())
        expected = before if result.result() else after
        eventually(lambda expected=expected: state() == expected, lambda statement=statement: (statement, state()))


def test_create_table_select_that_is_killed_in_its_commit_has_a_known_outcome():
    statement = "CREATE TABLE n SELECT * FROM u"
    *_, seconds = outcomes(statement)
    session, killer = Session(1), Session(1)
    # The commit takes about a tenth of the time.
    for step in range(50):
        result = pool.submit(session.error, statement)
        time.sleep(seconds * step / 50)
        killer(f"KILL QUERY {session.connection.thread_id()}")
        assert (result.result(), len(killer("SHOW TABLES LIKE 'n'"))) in ((None, 1), (INTERRUPTED, 0)), result.result()
        killer("DROP TABLE IF EXISTS n")


def test_drop_database_finishes_if_it_is_killed_after_its_tables_are_gone():
    create()
    session, holder, killer = Session(1), Session(database=None), Session(1, database=None)
    holder("BEGIN", "SELECT * FROM mysql.databases WHERE name = 'd' FOR UPDATE")
    result = pool.submit(session.error, "DROP DATABASE d")
    eventually(lambda: killer("SELECT COUNT(*) FROM twofold.lock_waits") == ((1,),), result.result)
    killer(f"KILL QUERY {session.connection.thread_id()}")
    assert not wait([result], timeout=0.5).done, result.result()
    holder("COMMIT")
    assert result.result() is None
    assert admin("SHOW DATABASES LIKE 'd'") == ()


def interrupted_statements():
    return random.sample(WAITING + OTHERS, min(FAULTS, len(WAITING + OTHERS)))


def pid_of(name):
    return next(node["pid"] for node in json.loads(twofold("cluster", "status", "--json"))["nodes"] if node["name"] == name)


def test_the_loss_of_the_api_node_leaves_one_of_the_two_states():
    for statement in interrupted_statements():
        *expected, seconds = outcomes(statement)
        pid, result = pid_of("api2"), pool.submit(Session(1).error, statement)
        time.sleep(random.uniform(0, seconds))
        os.kill(pid, 9)
        result.result()
        twofold("cluster", "restart", "api2")
        eventually(lambda expected=expected: state() in expected, lambda statement=statement: (statement, state()))


def test_a_statement_survives_the_loss_of_the_management_leader():
    for statement in interrupted_statements():
        _, after, seconds = outcomes(statement)
        leader = f"mgm{json.loads(twofold('status', '--json'))['leader']}"
        pid, result = pid_of(leader), pool.submit(Session(1), statement)
        time.sleep(random.uniform(0, min(seconds, 0.01)))
        os.kill(pid, 9)
        twofold("cluster", "kill", leader)
        result.result()
        eventually(lambda after=after: state() == after, lambda statement=statement: (statement, state()))
        twofold("cluster", "restart", leader)


def test_another_node_finishes_a_purge():
    create(60)
    pid, result = pid_of("api2"), pool.submit(Session(1).error, "ALTER TABLE t TRUNCATE PARTITION a")
    eventually(lambda: stored_rows() < 60_000, stored_rows)
    os.kill(pid, 9)
    assert result.result() and admin("SELECT COUNT(*) FROM t") == ((30_000,),)
    admin("INSERT INTO t VALUES (-1, 1, 'beside the purge')", "INSERT INTO t VALUES (0, 0, 'waits for the purge')")
    assert stored_rows() == 30_002 and admin("SELECT id FROM t PARTITION (a)") == ((0,),)
    twofold("cluster", "restart", "api2")


def insert_by_http(row):
    url = f"http://127.0.0.1:{os.environ['HTTP_PORT']}/v1/tables/d.t/rows"
    request = urllib.request.Request(url, json.dumps(row).encode(), {"Content-Type": "application/json"})
    try:
        urllib.request.urlopen(request).close()
    except urllib.error.HTTPError as error:
        assert b"still being deleted" in error.read()
        return False
    return True


def test_a_purge_keeps_what_other_protocols_write_meanwhile():
    create(60)
    pid, result = pid_of("api2"), pool.submit(Session(1).error, "ALTER TABLE t TRUNCATE PARTITION a")
    eventually(lambda: stored_rows() < 60_000, stored_rows)
    os.kill(pid, 9)
    assert result.result() and admin("SELECT COUNT(*) FROM t PARTITION (a)") == ((0,),)
    assert insert_by_http({"id": -1, "p": 1})
    eventually(lambda: insert_by_http({"id": -2, "p": 0}), stored_rows)
    eventually(lambda: stored_rows() == 30_002, stored_rows)
    assert admin("SELECT id FROM t WHERE id < 0 ORDER BY id") == ((-2,), (-1,))
    twofold("cluster", "restart", "api2")


def test_a_foreign_key_refuses_the_whole_statement():
    create(6)
    admin("CREATE TABLE child (id INT, p INT, FOREIGN KEY (id, p) REFERENCES t (id, p))")
    admin("INSERT INTO child VALUES (5998, 0)")
    before = state()
    assert admin.error("ALTER TABLE t DROP PARTITION a") == 1451 and state() == before
    admin("LOCK TABLES t WRITE", "ALTER TABLE t DROP PARTITION b", "UNLOCK TABLES")
    assert stored_rows() == 3000


def test_partitions_are_dropped_beyond_transaction_memory_and_with_memory_full():
    create()
    twofold("config", "set", "data_memory", "64MiB")
    part = 1
    while not (error := admin.error(f"INSERT INTO t SELECT id + {part}000, id % 2, REPEAT('x', 900) FROM u")):
        part += 1
    assert error == TABLE_FULL
    twofold("config", "set", "transaction_memory", "1MiB")
    assert admin.error("DELETE FROM t WHERE p = 0")
    admin("ALTER TABLE t DROP PARTITION a")
    assert stored_rows() == 500 * part
    admin("ALTER TABLE t TRUNCATE PARTITION b")
    assert stored_rows() == 0


suite.run(sys.modules[__name__])
