"""PyMySQL against a cluster: columns that come while others read and write."""

import datetime
import random
import sys
import time
from concurrent.futures import ThreadPoolExecutor

import pymysql

import suite
from sql_client import connect, fresh, number, run
from sql_indexes import ROWS, Others, filled

# Rows that all fight for.
HOT = 50


class Counters:
    """Adds one to `a`, and to `n` once it is there, and remembers how often it did."""

    def __init__(self):
        self.is_there, self.done = False, []

    def alone(self, c):
        added, is_there = (", n = n + 1", 1) if self.is_there else ("", 0)
        run(c, f"UPDATE t SET a = a + 1{added} WHERE id = %s", (random.randrange(HOT),))
        self.done.append((1, is_there))

    def together(self, c):
        added, is_there = (", n = n + 1", 1) if self.is_there else ("", 0)
        try:
            c.begin()
            for row in sorted(random.sample(range(HOT), 3)):
                run(c, f"UPDATE t SET a = a + 1{added} WHERE id = %s", (row,))
            c.commit()
            self.done.append((3, 3 * is_there))
        except pymysql.MySQLError:
            c.rollback()
            raise

    def insert(self, c):
        # Without a list of columns it would have to know how many there are.
        run(c, "REPLACE INTO t (id, a, b) VALUES (%s, 1, 'new')", (ROWS + random.randrange(1000),))
        rows = run(c, "SELECT id, a, b FROM t WHERE id BETWEEN %s AND %s", (ROWS // 2, ROWS // 2 + 100))
        assert len(rows) == 101


def test_a_column_comes_while_others_write():
    c = filled()
    run(c, "CREATE INDEX by_a ON t (a)")
    run(c, "UPDATE t SET a = 0")
    counters = Counters()
    with Others(counters.alone, counters.alone, counters.together, counters.insert) as others:
        others.wait_for(100)
        start = time.monotonic()
        run(c, "ALTER TABLE t ADD COLUMN n INT NOT NULL DEFAULT 7")
        run(c, "ALTER TABLE t ADD KEY (n)")
        took = time.monotonic() - start
        counters.is_there = True
        for number_of in range(5):
            run(c, f"ALTER TABLE t ADD COLUMN more{number_of} VARCHAR(10) DEFAULT 'x'")
        others.wait_for(100)
    unexpected = [failure for failure in others.failures if failure[0] not in (1205, 1213)]
    assert not unexpected and others.done > 20, (unexpected[:3], others.done)
    print(f"{others.done} writes, the longest took {others.longest * 1000:.0f} ms; ALTER {took:.2f} s", file=sys.stderr)
    # Nothing that was counted is lost, in either column.
    a, n = (sum(counted) for counted in zip(*counters.done))
    assert n > 0 and run(c, f"SELECT SUM(a), SUM(n - 7) FROM t WHERE id < {HOT}") == ((a, n),)
    assert run(c, "SELECT COUNT(*) FROM t WHERE n = 7 AND id < 20000") == run(
        c, "SELECT COUNT(*) FROM t WHERE n + 0 = 7 AND id < 20000"
    )
    assert run(c, "SELECT COUNT(*) FROM t WHERE more4 <> 'x'") == ((0,),)


def test_rows_that_are_there_have_what_the_column_says():
    c = fresh("id INT PRIMARY KEY, b VARCHAR(10)")
    run(c, "INSERT INTO t VALUES (1, 'old'), (2, 'old')")
    other = connect(database="py", autocommit=True)
    assert run(other, "SELECT * FROM t WHERE id = 1") == ((1, "old"),)
    run(
        c,
        "ALTER TABLE t ADD COLUMN n INT, ADD d DECIMAL(6,2) NOT NULL DEFAULT 1.5, ADD s VARCHAR(5) NOT NULL AFTER d, "
        "ADD i INT NOT NULL, ADD at DATETIME NOT NULL DEFAULT CURRENT_TIMESTAMP, ADD e ENUM('x','y') NOT NULL",
    )
    (row,) = run(other, "SELECT * FROM t WHERE id = 1")
    assert [str(value) for value in row[:6]] == ["1", "old", "None", "1.50", "", "0"] and row[7] == "x"
    assert abs(row[6] - datetime.datetime.now(datetime.UTC).replace(tzinfo=None)) < datetime.timedelta(minutes=5)
    # Of a column without a default new rows have to say what it holds.
    assert number(lambda: run(other, "INSERT INTO t (id, i) VALUES (3, 1)")) == 1364
    run(other, "INSERT INTO t (id, s, i) VALUES (3, 'new', 1)")
    assert run(other, "SELECT id FROM t WHERE s = '' AND i = 0 AND n IS NULL AND d > 1 ORDER BY id") == ((1,), (2,))
    run(other, "UPDATE t SET n = 5, d = d + 1, s = CONCAT(s, 'x') WHERE id = 2")
    assert run(other, "SELECT b, n, d + 0.0, s, i FROM t WHERE id = 2")[0][:2] == ("old", 5)
    shown = run(c, "SHOW CREATE TABLE t")[0][1]
    assert "`i` int NOT NULL,\n" in shown and "`d` decimal(6,2) NOT NULL DEFAULT '1.50',\n" in shown, shown
    names = ["id", "b", "n", "d", "s", "i", "at", "e"]
    assert [row[0] for row in run(c, "DESCRIBE t")] == names
    query = "SELECT column_name FROM information_schema.columns WHERE table_schema = 'py' AND table_name = 't'"
    assert [row[0] for row in run(c, f"{query} ORDER BY ordinal_position")] == names
    run(c, "DROP TABLE t")
    run(c, shown)
    assert run(c, "SHOW CREATE TABLE t")[0][1] == shown


def test_new_text_compares_as_its_database_does():
    c = connect(autocommit=True)
    run(c, "DROP DATABASE IF EXISTS exact")
    run(c, "CREATE DATABASE exact COLLATE utf8mb4_bin")
    run(c, "CREATE TABLE exact.t (id INT PRIMARY KEY)")
    run(c, "ALTER TABLE exact.t ADD a VARCHAR(9), ADD b VARCHAR(9)")
    run(c, "INSERT INTO exact.t VALUES (1, 'x', 'x')")
    assert run(c, "SELECT a = 'X', b = 'X', a = 'x' FROM exact.t") == ((0, 0, 1),)
    run(c, "DROP DATABASE exact")


def test_a_new_column_waits_for_a_transaction_that_wrote():
    c = fresh("id INT PRIMARY KEY, a INT")
    run(c, "INSERT INTO t VALUES (1, 1), (2, 2)")
    other = connect(database="py")
    run(other, "UPDATE t SET a = 10 WHERE id = 1")
    run(c, "SET lock_wait_timeout = 1")
    assert number(lambda: run(c, "ALTER TABLE t ADD n INT NOT NULL DEFAULT 3")) == 1205
    run(other, "UPDATE t SET a = a + 1 WHERE id = 1")
    assert run(other, "SELECT * FROM t WHERE id = 1") == ((1, 11),)
    other.commit()
    run(c, "ALTER TABLE t ADD n INT NOT NULL DEFAULT 3")
    run(other, "UPDATE t SET n = n + 1 WHERE id IN (1, 2)")
    other.commit()
    assert run(c, "SELECT * FROM t ORDER BY id") == ((1, 11, 4), (2, 2, 4))


def test_what_cannot_be_added_says_so():
    c = fresh("id INT PRIMARY KEY, a INT")
    run(c, "INSERT INTO t VALUES (1, 1), (2, 2)")
    for expected, column in [
        (1060, "A INT"), (1068, "x INT PRIMARY KEY"), (1075, "x INT AUTO_INCREMENT"), (1292, "x DATE NOT NULL"),
        (1054, "x INT AFTER nothing"), (1062, "x INT NOT NULL UNIQUE"),
    ]:
        assert number(lambda: run(c, f"ALTER TABLE t ADD COLUMN {column}")) == expected, column
    assert len(run(c, "DESCRIBE t")) == 2


def test_table_locks_wait_for_rebuilds():
    c = fresh("id INT PRIMARY KEY")

    def lock(c):
        run(c, "LOCK TABLES t WRITE")
        run(c, "UNLOCK TABLES")

    with Others(lock) as others:
        for _ in range(3):
            others.wait_for(1)
            run(c, "ALTER TABLE t FORCE")
            run(c, "TRUNCATE t")
    assert not others.failures, others.failures[:3]


def test_truncate_follows_a_table_that_was_rebuilt_while_it_waited():
    c = fresh("id INT PRIMARY KEY")
    run(c, "LOCK TABLES t WRITE")
    run(c, "INSERT INTO t VALUES (1)")
    with Others(lambda c: run(c, "TRUNCATE t")) as others:
        await_statement(c, "TRUNCATE t")
        run(c, "ALTER TABLE t FORCE")
        run(c, "UNLOCK TABLES")
        others.wait_for(1)
    assert not others.failures, others.failures[:3]
    assert run(c, "SELECT * FROM t") == ()


def test_a_statement_with_side_effects_is_not_repeated_after_a_rebuild():
    c, writer = fresh("id INT PRIMARY KEY"), connect(database="py", autocommit=True)
    run(c, "CREATE TRIGGER counts BEFORE INSERT ON t FOR EACH ROW SET @calls = IFNULL(@calls, 0) + 1")
    run(c, "LOCK TABLES t WRITE")
    with ThreadPoolExecutor() as pool:
        insert = pool.submit(number, lambda: run(writer, "INSERT INTO t VALUES (1)"))
        await_statement(c, "INSERT INTO t VALUES (1)")
        run(c, "ALTER TABLE t FORCE")
        run(c, "UNLOCK TABLES")
    assert insert.result() == 1412
    assert run(writer, "SELECT @calls = 1") == ((1,),)


def await_statement(c, text):
    deadline = time.monotonic() + 60
    while not any(text in row for row in run(c, "SHOW PROCESSLIST")):
        assert time.monotonic() < deadline, text
        time.sleep(0.005)


if __name__ == "__main__":
    suite.run(sys.modules[__name__])
