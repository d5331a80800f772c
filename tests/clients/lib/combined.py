"""Takes a separate cluster through homes to the combined layout. Each test continues from the previous one."""

import http.client
import json
import os
import re
import socket
import ssl
import subprocess
import sys
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from urllib.request import urlopen

import grpc
import mysql.connector
import twofold_pb2 as tf
import twofold_pb2_grpc
from histories import checked_history, create_tables
from local_cluster import OFFSET, connect, metric, ports, repeated, report, twofold, until
from redis_connection import Connection
from suite import run

ROWS, REQUESTS, ATTEMPTS = 5000, 400, 5
SQL = ports("sql_port", "api")
METRICS = dict(zip(["api1", "api2", "data1", "data2"], ports("metrics_port", "api") + ports("port", "data")))
DIRECTORY = Path(os.environ["TWOFOLD_CLUSTER_DIR"])
KEEP_A_REPLICA = "must keep a replica without frontends"


def pids():
    return {node["name"]: node["pid"] for node in report("cluster", "status")["nodes"]}


def layout():
    [group] = report("group", "home")["groups"]
    return group["home"], group["combined"]


def await_primaries(*nodes):
    sql = connect(SQL[1])
    until(lambda: {node for (node,) in sql("SELECT DISTINCT primary_node FROM partitions")} == set(nodes))


def refusal(*arguments):
    done = subprocess.run([os.environ["TWOFOLD"], *arguments], capture_output=True, text=True, check=False)
    assert done.returncode != 0, done
    return done.stderr


def refusal_by_hand(number):
    """Stops the data node and the API node with this number, and tries to run them in one process."""
    twofold("cluster", "kill", f"api{number}")
    twofold("cluster", "kill", f"data{number}", "--host")
    program = Path(os.environ["TWOFOLD"]).with_name("twofold-apinode")
    options = [f"--id={20 + number}", f"--data-node={10 + number}", f"--dir={DIRECTORY}/data{number}"]
    done = subprocess.run([program, *options], capture_output=True, text=True, check=False, timeout=60)
    assert done.returncode != 0, done
    return done.stderr


def test_a_data_node_that_rejoins_accepts_heartbeats():
    """It runs first, while the API nodes send nothing else."""
    twofold("cluster", "restart", "data2")
    assert not [log.name for log in DIRECTORY.glob("*.log") if "the session has expired" in log.read_text()]


def test_a_home_is_set_moved_and_cleared_under_load():
    create_tables()
    assert layout() == (None, {})
    with checked_history() as history:
        for change, home, primaries in ("data1", 11, [11]), ("12", 12, [12]), ("--clear=0", None, [11, 12]):
            assert report("group", "home", change)["groups"][0]["home"] == home
            await_primaries(*primaries)
            history.await_progress()


def test_primaries_return_home_after_a_failover():
    twofold("group", "home", "data2")
    with checked_history() as history:
        twofold("cluster", "kill", "data2", "--host")
        await_primaries(11)
        history.await_progress()
        twofold("cluster", "restart", "data2")
        await_primaries(12)
    twofold("group", "home", "--clear", 0)


def test_the_layout_changes_and_changes_back_under_load():
    before = pids()
    with checked_history(failing=["api1"]) as history:
        twofold("cluster", "restart", "data1", "--combined=api1")
        assert layout() == (11, {"11": 21}) and pids()["data1"] == pids()["api1"]
        await_primaries(11)
        history.await_progress()
        until(lambda: metric("client_direct_reads_total", [METRICS["api1"]]) > 0)
        twofold("cluster", "restart", "data1", "--separate")
        assert layout() == (11, {}) and pids()["data1"] != pids()["api1"]
        twofold("group", "home", "--clear", 0)
        await_primaries(11, 12)
    assert all(pids()[name] == before[name] for name in ("data2", "api2"))


def test_a_stopped_cluster_starts_combined():
    sql = connect(SQL[0])
    sql("CREATE TABLE t (id INT PRIMARY KEY, code INT UNIQUE, team INT, other INT, n INT, KEY (team))")
    sql("INSERT INTO t VALUES " + ",".join(f"({id}, {-id}, {id // 4}, {id + 7}, 0)" for id in range(ROWS)))
    twofold("cluster", "stop")
    assert "data1 and api1 are one combined node" in twofold("cluster", "start", "--combined")
    assert layout() == (11, {"11": 21})
    await_primaries(11)


def counters():
    """The counters of the frontend and worker threads, once each of those has reported them again."""
    now, totals = time.clock_gettime(time.CLOCK_BOOTTIME) * 1000, Counter()

    def fresh(port):
        page = urlopen(f"http://127.0.0.1:{port}/metrics").read().decode()
        values = re.findall(r'^twofold_(\w+)\{thread="(?:api|worker)\d+"\} (\d+)$', page, re.MULTILINE)
        return all(int(value) > now for name, value in values if name == "thread_told_ms") and values

    for node in "api1", "data1", "data2":
        for name, value in until(lambda node=node: fresh(METRICS[node])):
            if name.endswith("_total"):
                totals[f"{node} {name.removesuffix('_total')}"] += int(value)
    return totals


def assert_counts(is_expected, *requests):
    """Calls each function REQUESTS times, and judges the growth of the counters, in units of REQUESTS.

    Epochs and heartbeats add to the counts for as long as a busy machine takes, so the best attempt decides."""
    before = counters()
    for _ in range(ATTEMPTS):
        for request in requests:
            for id in range(REQUESTS):
                request(id)
        after = counters()
        growth, before = Counter({name: count / REQUESTS for name, count in (after - before).items()}), after
        if is_expected(growth):
            return
    raise AssertionError(growth)


def assert_direct(*reads):
    """A function that sends messages or wakes a worker adds 1 to a count. The buddy shows an idle node's counts."""

    def is_direct(growth):
        return (
            growth["api1 client_direct_reads"] > len(reads) - 0.1
            and growth["api1 client_indirect_reads"] < 0.1
            and growth["api1 driver_writes"] < 0.2
            and growth["data1 driver_frames_in"] - growth["data2 driver_frames_in"] < 0.2
            and growth["data1 driver_turns"] - growth["data2 driver_turns"] < 0.5
        )

    assert_counts(is_direct, *reads)


def queries(sql):
    """A key, a short range, a unique index, a secondary index and a lookup join."""

    def query(text, expected):
        def read(id):
            assert sorted(value for (value,) in sql(text.replace("?", str(id)))) == list(expected(id)), (text, id)

        return read

    return [
        query("SELECT other FROM t WHERE id = ?", lambda id: [id + 7]),
        query("SELECT other FROM t WHERE id BETWEEN ? AND ? + 9", lambda id: range(id + 7, id + 17)),
        query("SELECT other FROM t WHERE code = -?", lambda id: [id + 7]),
        query("SELECT other FROM t WHERE team = ?", lambda id: range(4 * id + 7, 4 * id + 11)),
        query("SELECT b.other FROM t a JOIN t b ON b.id = a.other WHERE a.id = ?", lambda id: [id + 14]),
    ]


def set_profile(profile):
    twofold("config", "set", "sql_profile", profile)
    until(lambda: all(connect(port)("SELECT @@sql_profile") == [(profile,)] for port in SQL))


def test_queries_are_direct():
    for profile in "innodb", "twofold":
        set_profile(profile)
        sql = connect(SQL[0])

        def missing(id, sql=sql):
            assert sql(f"SELECT other FROM t WHERE code = {id + 1}") == []

        assert_direct(*queries(sql), missing)


def test_a_direct_lookup_by_unique_key_waits_for_a_locked_table():
    set_profile("innodb")
    holder, observer = connect(SQL[1]), connect(SQL[0])
    holder("CREATE TABLE codes (id INT PRIMARY KEY, code INT UNIQUE)")
    holder("INSERT INTO codes VALUES (1, 1)")
    waiting = "SELECT COUNT(*) FROM information_schema.processlist WHERE state LIKE 'Waiting for table%'"
    # The wanted value stays, is replaced, appears, and stays absent.
    for wanted, code, expected in (1, 1, [(1,)]), (1, 2, []), (1, 1, [(1,)]), (2, 1, []):
        holder("LOCK TABLES codes WRITE")
        with ThreadPoolExecutor(1) as pool:
            pending = pool.submit(connect(SQL[0]), f"SELECT id FROM codes WHERE code = {wanted}")
            until(lambda pending=pending: pending.done() or observer(waiting) == [(1,)])
            has_waited = not pending.done()
            holder(f"UPDATE codes SET code = {code}")
            holder("UNLOCK TABLES")
            assert (has_waited, pending.result()) == (True, expected), (wanted, code)


def test_a_direct_lookup_by_unique_key_survives_schema_changes():
    def look_up(sql, _):
        assert sql("SELECT id FROM codes WHERE code = 1") == [(1,)]
        assert sql("SELECT id FROM codes WHERE code = 2") == []

    sql = connect(SQL[1])
    with repeated(look_up, SQL[:1]):
        for change in ["FORCE", "DROP INDEX code", "ADD UNIQUE (code)"] * 2:
            sql(f"ALTER TABLE codes {change}")


def test_a_prepared_point_select_is_direct():
    options = {"user": "root", "database": "twofold", "autocommit": True}
    with mysql.connector.connect(host="127.0.0.1", port=SQL[0], **options) as connection:
        cursor = connection.cursor(prepared=True)

        def read(id):
            cursor.execute("SELECT other FROM t WHERE id = ?", (id,))
            assert cursor.fetchall() == [(id + 7,)]

        assert_direct(read)


def test_reads_in_transactions_are_direct():
    for profile in "innodb", "twofold":
        set_profile(profile)
        sql = connect(SQL[0])
        sql("BEGIN")
        assert_direct(*queries(sql))
        sql("UPDATE t SET n = -1 WHERE id = 1")
        assert sql("SELECT n FROM t WHERE id = 1") == [(-1,)]
        assert sql("SELECT n FROM t WHERE id < 2 ORDER BY id") == [(0,), (-1,)]
        assert connect(SQL[0])("SELECT n FROM t WHERE id = 1") == [(0,)]
        sql("ROLLBACK")


def test_a_snapshot_hides_later_commits_from_direct_reads():
    reader, writer = map(connect, SQL)
    reader("START TRANSACTION WITH CONSISTENT SNAPSHOT, READ ONLY")
    reader("SELECT n FROM t WHERE id = 0")
    writer("UPDATE t SET other = other + 1, team = team + 1, code = code - 100000 WHERE id < 20")
    for read in queries(reader):
        for id in range(20):
            read(id)
    reader("COMMIT")
    writer("UPDATE t SET other = other - 1, team = team - 1, code = code + 100000 WHERE id < 20")


def test_redis_and_memcached_reads_are_direct():
    redis = Connection()
    memcached = socket.create_connection(("127.0.0.1", int(os.environ["MEMCACHED_PORT"])), 60)
    replies = memcached.makefile("rb")
    assert redis("MSET a 1 b 2") == "OK"
    memcached.sendall(b"set a 0 0 1\r\n3\r\n")
    assert replies.readline() == b"STORED\r\n"

    def get(_):
        assert redis("GET a") == "1"

    def pipelined(_):
        assert redis.pipeline(*["GET a", "GET b", "GET none"] * 5) == ["1", "2", None] * 5

    def memcached_get(_):
        memcached.sendall(b"get a\r\n")
        assert [replies.readline() for _ in range(3)] == [b"VALUE a 0 1\r\n", b"3\r\n", b"END\r\n"]

    assert_direct(get, pipelined, memcached_get)


def test_http_and_grpc_reads_are_direct():
    web = http.client.HTTPConnection("127.0.0.1", int(os.environ["HTTP_PORT"]), timeout=60)

    def by_http(id):
        web.request("GET", f"/v1/tables/t/rows/{id}")
        assert json.load(web.getresponse())["row"]["other"] == id + 7

    def by_grpc(id):
        read = tf.Operation(table="t", read=tf.Read(key=[tf.Value(int_value=id)]))
        [result] = stub.Execute(tf.ExecuteRequest(operations=[read])).results
        assert result.row.columns["other"].int_value == id + 7

    with grpc.insecure_channel(os.environ["TWOFOLD_API"]) as channel:
        stub = twofold_pb2_grpc.TwofoldStub(channel)
        assert_direct(by_http, by_grpc)


def test_an_update_by_key_sends_only_its_replication():
    """The buddy gets one frame for each. The home node gets the request, through a pipe, and the buddy's answer."""
    sql = connect(SQL[0])
    # A durable commit also exchanges the messages that close its epoch.
    sql("SET durability = 'memory'")

    def is_only_replication(growth):
        return (
            growth["data1 worker_commits"] == growth["data2 worker_replicated"] == 1
            and growth["data2 worker_commits"] == growth["data2 worker_reads"] == 0
            and growth["api1 driver_writes"] < 1.2
            and growth["data2 driver_frames_in"] < 1.4
            and growth["data1 driver_frames_in"] < 2.4
        )

    assert_counts(is_only_replication, lambda id: sql(f"UPDATE t SET n = n + 1 WHERE id = {id}"))


def test_a_long_scan_falls_back_and_returns_the_same_rows():
    combined, separate = map(connect, SQL)
    before = metric("client_direct_reads_declined_total", [METRICS["api1"]])
    for query in "SELECT id, other FROM t ORDER BY id", "SELECT id, other FROM t WHERE team >= 0 ORDER BY team, id":
        assert combined(query) == separate(query) == [(id, id + 7) for id in range(ROWS)]
    assert counters()["api1 client_direct_reads_declined"] > before


def test_pipelined_reads_do_not_overtake_writes():
    numbers = range(300)
    lines = [line for n in numbers for line in (f"SET k{n % 3} {n}", f"GET k{n % 3}", f"DEL k{n % 3}", f"GET k{n % 3}")]
    assert Connection().pipeline(*lines) == [reply for n in numbers for reply in ("OK", str(n), 1, None)]
    with socket.create_connection(("127.0.0.1", int(os.environ["MEMCACHED_PORT"])), 60) as memcached:
        memcached.sendall(b"".join(b"set k 0 0 3 noreply\r\n%03d\r\nget k\r\n" % n for n in numbers) + b"quit\r\n")
        assert memcached.makefile("rb").read() == b"".join(b"VALUE k 0 3\r\n%03d\r\nEND\r\n" % n for n in numbers)


def test_each_api_node_reads_the_writes_of_both():
    sessions, connections = list(map(connect, SQL)), [Connection(0), Connection(1)]
    for n in range(1, 101):
        # Several rows and an index make this a commit with several participants.
        sessions[n % 2](f"UPDATE t SET n = {n}, team = {-n} WHERE id >= {ROWS - 3}")
        for sql in sessions:
            assert sql(f"SELECT n FROM t WHERE id = {ROWS - 1}") == [(n,)]
            assert sql(f"SELECT n FROM t WHERE team = {-n}") == [(n,)] * 3
        assert connections[n % 2](f"MSET a {n} b {n}") == "OK"
        assert [redis(f"GET {key}") for redis in connections for key in "ab"] == [str(n)] * 4


def test_an_expired_key_is_not_read():
    redis = Connection()
    assert redis.pipeline("SET brief 1 PX 300", "GET brief") == ["OK", "1"]
    time.sleep(0.5)
    assert redis("GET brief") is None


def test_unsafe_layouts_are_refused():
    before = pids()
    assert KEEP_A_REPLICA in refusal("cluster", "restart", "data2", "--combined")
    assert KEEP_A_REPLICA in refusal("replicas", "remove", "data2")
    assert "data1 is a combined node, so its group needs a home" in refusal("group", "home", "--clear", "0")
    assert "`api1` is not a data node" in refusal("group", "home", "api1")
    assert "there is no node group 7" in refusal("group", "home", "--clear", "7")
    assert "api2 is not a data node" in refusal("cluster", "restart", "api2", "--combined")
    assert "data2 is not a combined node" in refusal("cluster", "restart", "data2", "--separate")
    assert "is part of a combined node; to stop both parts, name data1" in refusal("node", "stop", "api1")
    assert pids() == before
    assert KEEP_A_REPLICA in refusal_by_hand(2)
    twofold("cluster", "restart", "data2")
    twofold("cluster", "restart", "api2")
    assert pids()["data1"] == before["data1"] and layout() == (11, {"11": 21})


def test_the_doctor_knows_combined_nodes():
    findings = twofold("doctor", check=False)
    assert "is in use by process" not in findings and "not the home" not in findings, findings
    twofold("group", "home", "data2")
    assert "the combined node data1 is not the home of its group" in twofold("doctor", check=False)
    twofold("group", "home", "data1")
    await_primaries(11)


def test_start_and_add_group_assign_zones():
    with checked_history():
        twofold("cluster", "add-group", "--zones", "b,c", "--rate", "unlimited")
    assert [group["zones"] for group in report("group", "load")["groups"]] == [["a", "b"], ["b", "c"]]
    assert [metric('zone_member{zone="a"}', [METRICS[api]]) for api in ("api1", "api2")] == [1, 0]
    assert [group["home"] for group in report("group", "home")["groups"]] == [11, None]
    for read in queries(connect(SQL[0])):
        for id in range(50):
            read(id)


def test_the_api_node_of_a_removed_group_starts_separately():
    assert "no separate API node is left" in twofold("cluster", "restart", "data3", "--combined")
    process = Path(f"/proc/{pids()['api2']}")
    twofold("group", "remove", "1", "--rate", "unlimited")
    until(lambda: not process.exists())
    twofold("cluster", "restart", "api2")
    assert connect(SQL[1])("SELECT COUNT(*) FROM t") == [(ROWS,)]


def wipe():
    twofold("cluster", "stop")
    twofold("cluster", "wipe")


def test_a_single_replica_cannot_be_combined():
    wipe()
    start = ["cluster", "start", f"--offset={OFFSET}", "--workers=1", "--data-nodes=1", "--replicas=1"]
    assert "--combined needs at least 2 replicas" in refusal(*start, "--combined")
    twofold(*start)
    assert "cannot be a combined node with replicas = 1" in refusal_by_hand(1)
    assert KEEP_A_REPLICA in refusal("cluster", "restart", "data1", "--combined")


def test_a_combined_node_works_with_tls():
    wipe()
    twofold("cluster", "start", f"--offset={OFFSET}", "--workers=1", "--combined", "--with-tls")
    certificates = DIRECTORY / "certs/client"
    os.environ["TWOFOLD_TLS"] = str(certificates)
    assert layout() == (11, {"11": 21})
    combined, separate = map(connect, SQL)
    separate("CREATE TABLE t (id INT PRIMARY KEY)")
    separate("INSERT INTO t VALUES (1)")
    for _ in range(100):
        assert combined("SELECT id FROM t WHERE id = 1") == [(1,)]
    context = ssl.create_default_context(cafile=certificates / "ca.pem")
    context.load_cert_chain(certificates / "cert.pem", certificates / "key.pem")

    def direct_reads():
        page = urlopen(f"https://127.0.0.1:{METRICS['api1']}/metrics", context=context).read().decode()
        return sum(map(int, re.findall(r"^twofold_client_direct_reads_total\S* (\d+)", page, re.MULTILINE)))

    until(lambda: direct_reads() > 50)


run(sys.modules[__name__])
