"""Checks the costs that must not grow with the number of workers, and the results of global indexes."""

import os
import random
import re
import statistics
import sys
import time
from pathlib import Path

import pymysql
from local_cluster import connect, metric, ports, repeated, twofold, until
from suite import raises, run

NODES, WORKERS, ROWS = 4, 8, 4000
DATA, SQL = ports("port", "data"), ports("sql_port", "api")
sql = connect(SQL[0])


def each_execution(statement, *counters, times=200):
    """The mean increase of the workers' counters, which are published once a second."""

    def totals():
        time.sleep(1.5)
        return sum(metric(f"worker_{counter}_total", DATA) for counter in counters)

    before = totals()
    for number in range(times):
        sql(statement.format(number))
    return (totals() - before) / times


def assert_index_agrees(table="t"):
    expected = {}
    for key, value in sql(f"SELECT id, g FROM {table} ORDER BY id"):
        expected.setdefault(value, []).append((key,))
    assert "Using global index" in str(sql(f"EXPLAIN SELECT id FROM {table} WHERE g = 1"))
    for value in range(0, ROWS // 4, 3):
        assert sql(f"SELECT id FROM {table} WHERE g = {value}") == expected.get(value, []), value


def test_descriptors_grow_with_nodes_and_not_with_pairs_of_workers():
    for pid in re.findall(r"^data\d+ +up +(\d+)", twofold("cluster", "status"), re.MULTILINE):
        links = [os.readlink(entry) for entry in os.scandir(f"/proc/{pid}/fd") if os.path.exists(entry)]
        # The runtimes of all threads share one socket for signals.
        sockets = len({link for link in links if link.startswith("socket:")})
        # An API node has a cluster client for each thread, and one for its heartbeats.
        clients = WORKERS * len(SQL) * (os.cpu_count() + 1)
        assert sockets <= 2 * WORKERS * (NODES - 1) + clients + 20, sockets


def test_an_idle_cluster_ends_few_epochs():
    def epochs_in_three_seconds():
        before = metric("node_epoch", DATA[:1])
        time.sleep(3)
        return metric("node_epoch", DATA[:1]) - before

    until(lambda: 0 < epochs_in_three_seconds() <= 30, 30)


def test_a_limit_fetches_few_rows_from_each_worker():
    sql("CREATE TABLE t (id INT PRIMARY KEY, l INT, g INT, name VARCHAR(20), KEY (l), KEY (name, l) GLOBAL)")
    sql("INSERT INTO t VALUES " + ",".join(f"({n}, {n // 4}, {n // 4}, 'Né{n % 7}')" for n in range(ROWS)))
    assert each_execution("SELECT * FROM t WHERE id > {} ORDER BY id LIMIT 100", "scanned_rows") < 500


def test_a_small_limit_fetches_about_one_row_from_each_worker():
    for order in "id", "id DESC":
        assert each_execution(f"SELECT * FROM t WHERE id > {{}} ORDER BY {order} LIMIT 8", "scanned_rows") < 2 * NODES * WORKERS
    for start in [*range(0, ROWS, 37), ROWS - 3]:
        limit = 2 + start % 15
        up, down = range(start, ROWS), range(start, -1, -1)
        for condition, expected in [
            (f"id >= {start} ORDER BY id", up),
            (f"id <= {start} ORDER BY id DESC", down),
            (f"l >= {start // 4} AND id >= {start} AND g % 9 = 0 ORDER BY l, id", [n for n in up if n // 4 % 9 == 0]),
        ]:
            assert sql(f"SELECT id FROM t WHERE {condition} LIMIT {limit}") == [(n,) for n in expected[:limit]], condition


def test_a_scan_sends_one_request_to_each_node():
    (pid,) = re.findall(r"^api1 +\S+ +(\d+)", twofold("cluster", "status"), re.MULTILINE)

    def writes():
        """The API node's write calls. Its replies to this connection use send(2), which the kernel does not count here."""
        return int(re.search(r"syscw: (\d+)", Path(f"/proc/{pid}/io").read_text())[1])

    # Background work adds to some counts, and an aggregate first opens a snapshot.
    for query, most in [
        ("SELECT * FROM t WHERE l = {}", 2 * NODES),
        ("SELECT * FROM t WHERE id > {} ORDER BY id LIMIT 20", 2 * NODES),
        ("SELECT SUM(l) FROM t WHERE g > {}", 5 * NODES),
    ]:
        counts = []
        for number in range(50):
            before = writes()
            sql(query.format(number))
            counts.append(writes() - before)
        assert NODES <= statistics.quantiles(counts)[0] <= most, (query, counts)


def test_doctor_suggests_a_global_index():
    assert "GLOBAL" not in twofold("doctor", check=False)
    assert each_execution("SELECT * FROM t WHERE l = {}", "scans", "reads", times=1000) > NODES * WORKERS / 2
    assert "index `l` of table `t`" in twofold("doctor", check=False)


def test_a_global_index_is_built_beside_writers_and_survives_a_failover():
    def write(sql, _):
        key, value = random.randrange(ROWS), random.choice([random.randrange(ROWS // 4), "NULL"])
        sql(f"UPDATE t SET g = {value} WHERE id = {key}")
        sql(f"DELETE FROM t WHERE id = {key + 1}")
        sql(f"REPLACE INTO t VALUES ({key + 1}, 0, {key // 4}, NULL)")

    with repeated(write, SQL * 2):
        sql("CREATE INDEX g ON t (g) GLOBAL")
        twofold("cluster", "kill", "data2")
        twofold("cluster", "restart", "data2")
    assert_index_agrees()


def test_a_global_lookup_asks_only_the_workers_of_its_rows():
    assert each_execution("SELECT * FROM t WHERE g = {}", "scans", "reads") < 8
    for condition in ["g IN (1, 2, 3)", "g = 1 OR g = 2", "name = 'ne1' AND l IN (7, 8)"]:
        assert "Using global index" in str(sql(f"EXPLAIN SELECT * FROM t WHERE {condition}")), condition


def test_errors_name_the_indexed_table():
    sql("CREATE TABLE wide (id VARBINARY(3072) PRIMARY KEY, k INT)")
    sql("INSERT INTO wide VALUES (REPEAT('a', 3060), 1)")
    error = raises(pymysql.MySQLError, lambda: sql("CREATE INDEX k ON wide (k) GLOBAL"))
    assert "primary key of a row of table `wide`" in error.args[1], error
    sql("DROP TABLE wide")


def test_every_shape_of_lookup_returns_the_rows_of_a_scan():
    sql("UPDATE t SET g = -1 WHERE id % 10 = 0")
    for query in [
        "SELECT * FROM t {} WHERE g = -1 ORDER BY id",
        "SELECT * FROM t {} WHERE g = -1 AND id > 990 ORDER BY id LIMIT 7",
        "SELECT * FROM t {} WHERE g = -1 AND id % 70 = 0 ORDER BY id DESC LIMIT 3, 9",
        "SELECT * FROM t {} WHERE g IN (5, 6, 7, 8, 900, 5000) ORDER BY g DESC, id DESC",
        "SELECT * FROM t {} WHERE g IS NULL OR g BETWEEN 3 AND 9 ORDER BY id",
        "SELECT g, COUNT(*), MAX(id) FROM t {} WHERE g IN (1, 2, 3, 4, 5, 6) GROUP BY g ORDER BY g",
        "SELECT * FROM t {} WHERE name IN ('NE1', 'ne2', 'né3') AND l IN (7, 8, 9, 10, 11) ORDER BY id",
        "SELECT a.id, t.id FROM t a JOIN t {} ON t.g = a.id WHERE a.id < 9 ORDER BY 1, 2",
    ]:
        assert sql(query.format("")) == sql(query.format("IGNORE INDEX (g, name)")) != [], query
    sql("BEGIN")
    sql("INSERT INTO t (id, g) VALUES (-5, 7777)")
    assert sql("SELECT id FROM t WHERE g = 7777") == [(-5,)]
    sql("ROLLBACK")
    assert sql("SELECT id FROM t WHERE g = 7777") == []


def test_a_global_index_follows_schema_changes_and_a_restore():
    sql("ALTER TABLE t RENAME KEY g TO h")
    sql("CREATE TABLE u LIKE t")
    sql("TRUNCATE u")
    sql("INSERT INTO u SELECT * FROM t")
    sql("ALTER TABLE u DROP KEY name, DROP COLUMN name")
    shown = sql("SHOW CREATE TABLE u")[0][1]
    sql(shown.replace("`u`", "reloaded"))
    assert "KEY `h` (`g`) /*!99999 GLOBAL */" in sql("SHOW CREATE TABLE reloaded")[0][1]
    sql("DROP TABLE reloaded")
    backup = os.environ["TWOFOLD_CLUSTER_DIR"] + "/backup"
    twofold("backup", "create", "--to", backup)
    sql("DROP TABLE t, u")
    twofold("restore", "--from", backup)
    assert_index_agrees("u")
    sql("DROP INDEX h ON u")
    assert sql("SELECT id FROM u WHERE g = 9 ORDER BY id") == sql("SELECT id FROM t WHERE g = 9")
    long = "CREATE TABLE v (id INT PRIMARY KEY, body TEXT, KEY (body(9)) GLOBAL)"
    assert raises(pymysql.MySQLError, lambda: sql(long)).args[0] == 1235


def test_a_rebuild_with_a_unique_index_commits_many_rows_together():
    sql("CREATE TABLE accounts (id INT PRIMARY KEY, email INT UNIQUE, extra INT) SELECT id, id AS email, l AS extra FROM t")
    assert each_execution("ALTER TABLE accounts DROP COLUMN extra, FORCE", "commits", times=1) < ROWS / 4
    assert sql("SELECT COUNT(*) FROM accounts WHERE email = id") == sql("SELECT COUNT(*) FROM t")


run(sys.modules[__name__])
