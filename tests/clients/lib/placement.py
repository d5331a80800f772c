"""Takes two node groups from one replica in zone a to three zones and back. Each test continues from the previous one."""

import os
import random
import sys
from contextlib import contextmanager

from local_cluster import OFFSET, connect, metric, ports, repeated, report, twofold, until
from suite import run

ACCOUNTS = 200
SQL, API_METRICS = ports("sql_port", "api"), ports("metrics_port", "api")
os.environ["TWOFOLD_MGM"] = ",".join(f"127.0.0.1:{port}" for port in ports("port", "mgm"))
sql = connect(SQL[0])


def start(zone, *nodes, **environment):
    for node in nodes:
        twofold("cluster", "restart", node, TWOFOLD_ZONE=zone, **environment)


def add_replica(zone, *numbers):
    twofold("replicas", "add", *(f"127.0.0.1:{2201 + OFFSET + number}" for number in numbers))
    start(zone, *(f"data{number}" for number in numbers))


@contextmanager
def transfers(sql_ports):
    """No acknowledged transfer may be lost, and each session reads its own commits."""
    counts = [count for (count,) in sql("SELECT transfers FROM bank ORDER BY id")]

    def transfer(sql, own):
        sql("BEGIN")
        sql(f"UPDATE bank SET balance = balance - 1, transfers = transfers + 1 WHERE id = {own}")
        sql(f"UPDATE bank SET balance = balance + 1 WHERE id = {random.randrange(10, ACCOUNTS)}")
        sql("COMMIT")
        counts[own] += 1
        assert sql(f"SELECT transfers FROM bank WHERE id = {own}") == [(counts[own],)]

    with repeated(transfer, sql_ports):
        yield
    assert sql("SELECT COUNT(*), SUM(balance), SUM(transfers) FROM bank") == [(ACCOUNTS, 0, sum(counts))]


def test_a_second_replica_is_added_under_load():
    sql("CREATE TABLE bank (id INT PRIMARY KEY, balance INT, transfers INT, pad VARCHAR(2000))")
    sql("INSERT INTO bank VALUES " + ",".join(f"({n}, 0, 0, REPEAT('x', 2000))" for n in range(ACCOUNTS)))
    assert "all replicas of node group 0 are in zone a" in twofold("doctor", check=False)
    assert "2 in all, not 1" in twofold("replicas", "add", "localhost:1", check=False)
    assert "between 1 and 4" in twofold("replicas", "remove", "data1", "data2", check=False)
    with transfers(SQL * 2):
        add_replica("b", 3, 4)
    assert report("show")["replicas"] == 2
    start("b", "mgm2", "api2")
    start("c", "mgm3")
    until(lambda: "survives the loss of any of its 3 zones" in twofold("doctor", check=False))


def test_reads_stay_within_the_zone():
    def crossing_bytes_per_read():
        before = metric("driver_cross_zone_bytes_total", API_METRICS[:1])
        for key in range(ACCOUNTS):
            assert sql(f"SELECT pad FROM bank WHERE id = {key}") == [("x" * 2000,)]
        return (metric("driver_cross_zone_bytes_total", API_METRICS[:1]) - before) / ACCOUNTS

    assert crossing_bytes_per_read() > 700
    sql("ALTER TABLE bank COMMENT 'NDB_TABLE=READ_BACKUP=1'")
    until(lambda: crossing_bytes_per_read() < 20, 10)


def test_the_loss_of_a_zone_loses_nothing():
    zone = ["mgm2", "data3", "data4", "api2"]
    with transfers(SQL[:1] * 3):
        for node in zone:
            twofold("cluster", "kill", node, *(["--host"] if node.startswith("data") else []))
        start("b", *zone)


def test_a_third_replica_comes_and_the_first_two_go():
    with transfers(SQL * 2):
        add_replica("c", 5, 6)
        assert [group["zones"] for group in report("group", "load")["groups"]] == [["a", "b", "c"]] * 2
        start("c", "data5", TWOFOLD_NODE_DATA_MEMORY="300MiB")
        start("c", "data6", TWOFOLD_NODE_DATA_MEMORY="100MiB")
        assert "same --data-memory" in twofold("doctor", check=False)
        twofold("replicas", "remove", "data1", "data2")
        twofold("replicas", "remove", "data3", "data4")
    assert report("show")["replicas"] == 1


def test_groups_get_data_in_proportion_to_their_memory():
    until(lambda: sum(group["rate"] for group in report("group", "load")["groups"]) < 500)
    twofold("rebalance")
    assert [group["current"]["partitions"] for group in report("group", "list")["groups"]] == [2880, 960]


def test_the_hottest_key_is_reported():
    def hottest():
        return [(hot["table"], hot["key"]) for hot in report("group", "load")["keys"][:1]]

    with repeated(lambda sql, _: sql("SELECT id FROM bank WHERE id = 77"), SQL * 2):
        until(lambda: hottest() == [("bank", "(77)")])


def test_the_cluster_restarts_as_it_was_left():
    before = sql("SELECT * FROM bank ORDER BY id")
    twofold("cluster", "stop")
    twofold("cluster", "start")
    assert connect(SQL[0])("SELECT * FROM bank ORDER BY id") == before


run(sys.modules[__name__])
