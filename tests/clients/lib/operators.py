"""The arguments are the `twofold` command and the cluster's directory."""

import itertools
import json
import queue
import socket
import subprocess
import sys
import time
import urllib.error
import urllib.request
from concurrent.futures import ThreadPoolExecutor

import grpc
import pymysql
import suite
import twofold_pb2 as tf
import twofold_pb2_grpc

TWOFOLD, DIRECTORY = sys.argv[1:]


def twofold(*arguments):
    return subprocess.run([TWOFOLD, *arguments], check=False, capture_output=True, text=True)


NODES = json.loads(twofold("cluster", "--dir", DIRECTORY, "status", "--json").stdout)["nodes"]
PORTS = {node["name"]: node["ports"] for node in NODES}
CONSOLE = f"http://127.0.0.1:{PORTS['mgm1']['web_port']}"


class Session:
    def __init__(self, node="api1", user="root", database="shop"):
        self.connection = pymysql.connect(
            host="127.0.0.1",
            port=PORTS[node]["sql_port"],
            user=user,
            database=database,
            autocommit=True,
            cursorclass=pymysql.cursors.DictCursor,
        )
        self("SET lock_wait_timeout = 60, innodb_lock_wait_timeout = 60")
        self.id = self.connection.thread_id()

    def __call__(self, *texts):
        """The rows or the number of affected rows of the last statement."""
        with self.connection.cursor() as cursor:
            affected = [cursor.execute(text) for text in texts][-1]
            return list(cursor.fetchall()) if cursor.description else affected

    def value(self, text):
        return next(iter(self(text)[0].values()))

    def start(self, *texts):
        return ThreadPoolExecutor(1).submit(self, *texts)

    def error(self, *texts):
        return suite.raises(pymysql.MySQLError, lambda: self(*texts)).args[0]


def until(condition):
    deadline = time.monotonic() + 60
    while not (result := condition()):
        assert time.monotonic() < deadline
        time.sleep(0.02)
    return result


def fresh_table():
    admin = Session(database=None)
    admin("DROP DATABASE IF EXISTS shop", "CREATE DATABASE shop", "USE shop")
    admin("CREATE TABLE t (id INT PRIMARY KEY, v INT, u INT, KEY (v), UNIQUE KEY u (u))")
    admin("INSERT INTO t VALUES (1, 10, 1), (2, 20, 2)")
    return admin


def complete(rows, count=1):
    """The waits, if there are so many and all name their clients. One that has just begun or ended can lack them."""
    return len(rows) == count and all(row["waiting_protocol"] and row["blocking_protocol"] for row in rows) and rows


def waits(observer, count=1):
    """The rows of the view, once they are complete."""
    return until(lambda: complete(observer("SELECT * FROM sys.innodb_lock_waits ORDER BY waiting_pid, blocking_pid"), count))


def pick(row, names):
    return [row[name] for name in names.split()]


def post(url, **headers):
    try:
        return urllib.request.urlopen(urllib.request.Request(url, method="POST", headers=headers)).status
    except urllib.error.HTTPError as error:
        return error.code


def test_every_kind_of_wait_leads_to_its_blocker_on_another_node():
    serializable = ["SET TRANSACTION ISOLATION LEVEL SERIALIZABLE", "BEGIN"]
    large = "REPEAT('x', 3000000)"
    cases = [
        (["BEGIN", "UPDATE t SET v = 11 WHERE id = 1"], ["UPDATE t SET v = 12 WHERE id = 1"], ["RECORD", "PRIMARY"]),
        (["BEGIN", "DELETE FROM t WHERE id = 1"], ["BEGIN", "SELECT * FROM t WHERE v = 10 FOR UPDATE"], ["RECORD", "PRIMARY"]),
        (["BEGIN", "INSERT INTO t VALUES (3, 0, 7)"], ["INSERT INTO t VALUES (4, 0, 7)"], ["RECORD", "u"]),
        ([*serializable, "SELECT * FROM t WHERE v > 15"], ["INSERT INTO t VALUES (3, 30, 3)"], ["RECORD", "PRIMARY"]),
        (["BEGIN", "INSERT INTO t VALUES (3, 30, 3)"], [*serializable, "SELECT * FROM t WHERE v > 15"], ["RECORD", "PRIMARY"]),
        (["BEGIN", "INSERT INTO t VALUES (3, 30, 3)"], ["LOCK TABLES t READ"], ["TABLE", None]),
        (["BEGIN", "INSERT INTO t VALUES (3, 30, 3)"], ["ALTER TABLE t ADD c INT"], ["TABLE", None]),
        (["LOCK TABLES t WRITE"], ["INSERT INTO t VALUES (3, 30, 3)"], ["TABLE", None]),
        (["ALTER TABLE t ADD b LONGBLOB", "BEGIN", f"UPDATE t SET b = {large}"], [f"UPDATE t SET b = {large} WHERE id = 1"], ["RECORD", "PRIMARY"]),
    ]
    for holding, waiting, lock in cases:
        admin, blocker, waiter = fresh_table(), Session("api2"), Session("api1")
        blocker(*holding)
        blocked = waiter.start(*waiting)
        (row,) = waits(admin)
        assert pick(row, "waiting_pid waiting_query blocking_pid blocking_query") == [waiter.id, waiting[-1], blocker.id, None], row
        assert pick(row, "locked_table blocking_user blocking_protocol") == ["`shop`.`t`", "root", "SQL"], row
        assert pick(row, "locked_type locked_index") == lock, (row, lock)
        admin(row["sql_kill_blocking_connection"])
        blocked.result(30)
        assert blocker.error("SELECT 1") in (2006, 2013)
        assert admin("SELECT * FROM twofold.lock_waits") == []
        waiter.connection.close()


def test_a_queue_behind_a_schema_change_shows_the_chain():
    admin, first, change, last = fresh_table(), Session("api1"), Session("api2"), Session("api1")
    first("BEGIN", "UPDATE t SET v = 1 WHERE id = 1")
    changed = change.start("ALTER TABLE t ADD c INT")
    waits(admin)
    written = last.start("UPDATE t SET v = 2 WHERE id = 2")
    pairs = [pick(row, "waiting_pid blocking_pid blocking_query") for row in waits(admin, 2)]
    assert pairs == [[last.id, change.id, "ALTER TABLE t ADD c INT"], [change.id, first.id, None]], pairs
    admin(f"KILL QUERY {change.id}")
    assert changed.exception(30).args[0] == 1317 and written.result(30) == 1
    first("COMMIT")


def test_a_killed_autocommit_write_does_not_commit_later():
    admin = fresh_table()
    admin("CREATE TABLE plain (id INT PRIMARY KEY, v INT)", "INSERT INTO plain VALUES (1, 10)")
    admin("CREATE PROCEDURE p() UPDATE plain SET v = 5 WHERE id = 1")
    writes = ["UPDATE {} SET v = 5 WHERE id = 1", "DELETE FROM {} WHERE id = 1", "INSERT INTO {} (id) VALUES (7)", "REPLACE INTO {} (id) VALUES (1), (9)", "CALL p()"]
    for table, write, (kill, code) in itertools.product(["plain", "t"], writes, [("KILL", 2013), ("KILL QUERY", 1317)]):
        blocker, waiter = Session(), Session("api2")
        blocker("BEGIN", "UPDATE plain SET v = 1", "UPDATE t SET v = 1", f"INSERT INTO {table} (id) VALUES (7)")
        blocked = waiter.start(write.format(table))
        waits(admin)
        admin(f"{kill} {waiter.id}")
        # KILL QUERY does not interrupt a statement with several steps, but that must fail when its wait ends.
        has_several_steps = table == "t" and write.startswith(("INSERT", "REPLACE"))
        if kill == "KILL" or not has_several_steps:
            until(lambda: admin("SELECT * FROM twofold.lock_waits") == [])
        blocker("ROLLBACK")
        assert blocked.exception(30).args[0] == code, (table, write, kill, blocked.exception())
        assert admin(f"SELECT id, v FROM {table} WHERE id <> 2 FOR UPDATE") == [{"id": 1, "v": 10}], (table, write, kill)


def test_a_monitoring_account_sees_all_waits_and_lock_holders():
    admin, blocker = fresh_table(), Session("api2")
    admin("CREATE USER IF NOT EXISTS monitor", "GRANT PROCESS ON *.* TO monitor")
    blocker("BEGIN", "DELETE FROM t", "DO SLEEP(2), GET_LOCK('x', 0)")
    blocked = Session().start("UPDATE t SET v = 12 WHERE id = 1")
    (row,) = waits(Session(user="monitor", database=None))
    assert row["waiting_lock_mode"] == "X" and row["blocking_trx_age"].seconds >= 2 and row["blocking_trx_age"] > row["wait_age"]
    assert admin.value("SELECT IS_USED_LOCK('x')") == blocker.id == row["blocking_pid"]
    blocker.connection.close()
    blocked.result(30)


def test_kill_respects_owners_across_nodes():
    admin = fresh_table()
    admin("CREATE USER IF NOT EXISTS ann, bob", "GRANT SELECT ON shop.* TO ann, bob")
    ann, other, bob = Session("api1", "ann"), Session("api2", "ann"), Session("api2", "bob")
    assert len({admin.id, ann.id, other.id, bob.id}) == 4
    assert ann.error(f"KILL {bob.id}") == 1095 and bob.value("SELECT 1") == 1
    assert [ann.error(f"KILL {id}") for id in (bob.id + 1000, 5, 2**40)] == [1094] * 3
    assert ann.error("SELECT * FROM sys.innodb_lock_waits") == 1227
    ann(f"KILL {other.id}")
    until(lambda: other.id not in [row["Id"] for row in Session("api2")("SHOW PROCESSLIST")])
    metrics = f"http://127.0.0.1:{PORTS['api2']['metrics_port']}"
    for target in [f"/kill?connection={bob.id}", "/transactions"]:
        assert post(metrics + target) == post(metrics + target, **{"Twofold-Signature": "00"}) == 403
    assert bob.value("SELECT 1") == 1


def test_a_grpc_session_can_be_found_and_killed():
    admin, requests = fresh_table(), queue.Queue()
    api = twofold_pb2_grpc.TwofoldStub(grpc.insecure_channel(f"127.0.0.1:{PORTS['api2']['grpc_port']}"))
    answers = api.Session(iter(requests.get, None), timeout=60)
    delete = tf.Operation(table="shop.t", delete=tf.Delete(key=[tf.Value(int_value=1)]))
    requests.put(tf.SessionRequest(request=1, transaction=1, begin=True, operations=[delete]))
    assert next(answers).state == tf.OPEN
    blocked = Session().start("UPDATE t SET v = 12 WHERE id = 1")
    (row,) = waits(admin)
    assert row["blocking_protocol"] == "gRPC"
    admin(row["sql_kill_blocking_connection"])
    assert blocked.result(30) == 1
    assert "killed" in suite.raises(grpc.RpcError, lambda: next(answers)).details()
    requests.put(None)


def test_the_console_shows_waits_without_values_and_kills():
    fresh_table()
    blocker = Session("api2")
    blocker("BEGIN", "UPDATE t SET v = 11 WHERE id = 1")
    blocked = Session().start("UPDATE t SET v = 424242 WHERE id = 1")
    (row,) = until(lambda: complete(json.load(urllib.request.urlopen(f"{CONSOLE}/locks"))["rows"]))
    assert pick(row, "waiting_query blocking_pid") == ["UPDATE t SET v = ? WHERE id = ?", blocker.id], row
    assert "locked_key" not in row
    kill = f"{CONSOLE}/kill?connection={blocker.id}"
    assert post(kill) == 403 and not blocked.done()
    assert post(kill, Origin=CONSOLE) == 200 and blocked.result(30) == 1
    assert post(kill, Origin=CONSOLE) == 409 and post(f"{CONSOLE}/kill?connection=x", Origin=CONSOLE) == 400


def reply(port, request, lines=1):
    with socket.create_connection(("127.0.0.1", PORTS["api2"][port])) as connection:
        connection.sendall(request)
        return b"".join(itertools.islice(connection.makefile("rb"), lines))


def test_read_only_refuses_every_write_and_survives_a_restart():
    admin, writer, reader = fresh_table(), Session("api2"), Session("api2")
    admin("CREATE USER IF NOT EXISTS ann", "GRANT ALL ON shop.* TO ann")
    assert Session(user="ann").error("SET GLOBAL read_only = ON") == 1227
    assert admin.error("SET GLOBAL read_only = 'perhaps'") == 1231
    assert reply("redis_port", b"SET k 1\r\n") == b"+OK\r\n"
    writer("BEGIN", "UPDATE t SET v = 0 WHERE id = 1")
    reader("BEGIN", "SELECT * FROM t WHERE id = 2 FOR UPDATE")
    assert writer.error("SET GLOBAL read_only = ON") == 1192
    admin("SET GLOBAL read_only = ON")
    assert writer.error("COMMIT") == 1290 and admin.value("SELECT v FROM t WHERE id = 1") == 10
    reader("COMMIT")
    refused = [
        "INSERT INTO t VALUES (3, 0, 3)",
        "UPDATE t SET v = 1 WHERE id = 99",
        "DELETE FROM t",
        "TRUNCATE t",
        "ALTER TABLE t MODIFY v BIGINT",
        "CREATE TABLE n (id INT PRIMARY KEY)",
        "CREATE VIEW w AS SELECT 1",
        "DROP DATABASE shop",
        "CREATE USER eve",
    ]
    assert {text: admin.error(text) for text in refused} == dict.fromkeys(refused, 1290)
    assert admin("CREATE TEMPORARY TABLE scratch SELECT * FROM t", "DELETE FROM scratch") == 2
    assert admin.value("SELECT GET_LOCK('a', 0)") == 1
    assert reply("redis_port", b"SET k 2\r\n").startswith(b"-READONLY")
    assert reply("redis_port", b"GET k\r\n", 2) == b"$1\r\n1\r\n"
    assert reply("redis_port", b"SELECT 3\r\nGET k\r\n", 2) == b"+OK\r\n$-1\r\n"
    assert reply("redis_port", b"SUBSCRIBE news\r\n").startswith(b"*3")
    assert b"read_only" in reply("memcached_port", b"set k 0 0 1\r\nx\r\n")
    until(lambda: "read_only is on" in twofold("status").stdout)
    assert [twofold("status", *strict).returncode for strict in ([], ["--strict"])] == [0, 1]
    admin("SET GLOBAL super_read_only = OFF")
    assert admin("SHOW WARNINGS")[0]["Code"] == 1290

    for command in ["stop", "start"]:
        assert twofold("cluster", "--dir", DIRECTORY, command).returncode == 0
    admin = Session()
    assert admin.value("SELECT @@global.read_only + @@super_read_only") == 2 and admin.error(refused[0]) == 1290
    assert "must be true or false" in twofold("config", "set", "read_only", "perhaps").stderr
    assert twofold("config", "set", "read_only", "false").stdout == "read_only changed from true to false\n"
    until(lambda: admin.value("SELECT @@read_only") == 0)
    assert admin(refused[0]) == 1
    assert twofold("config", "set", "read_only", "true").returncode == 0
    assert admin.error(refused[2]) == 1290
    assert admin("SET GLOBAL read_only = OFF", refused[2]) == 3


def test_nothing_commits_after_read_only_is_set():
    admin = fresh_table()

    def transfer(node):
        session, committed = Session(node), 0
        while True:
            try:
                session("BEGIN", "UPDATE t SET v = v + 1 WHERE id = 1", "UPDATE t SET v = v - 1 WHERE id = 2", "COMMIT")
                committed += 1
            except pymysql.MySQLError as error:
                assert error.args[0] == 1290, error
                session.connection.close()
                return committed

    expected = 10
    for _ in range(10):
        with ThreadPoolExecutor(4) as pool:
            writers = pool.map(transfer, ["api1", "api2"] * 2)
            until(lambda: admin.value("SELECT v FROM t WHERE id = 1") > expected + 10)  # noqa: B023
            admin("SET GLOBAL read_only = 1")
            seen = admin("SELECT v FROM t ORDER BY id")
            expected += sum(writers)
        assert seen == admin("SELECT v FROM t ORDER BY id") == [{"v": expected}, {"v": 30 - expected}]
        admin("SET GLOBAL read_only = 0")
        until(lambda: Session("api2").value("SELECT @@read_only") == 0)


suite.run(sys.modules[__name__])
