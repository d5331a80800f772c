"""A panic in a request ends only its connection or call. Any other crash ends the node, which its angel restarts.

The API node runs with PROVOKE_PANICS, with which a development build panics on the markers below.
"""

import http.client
import json
import os
import re
import signal
import socket
import struct
import subprocess
import sys
import time
import urllib.request
from functools import partial
from pathlib import Path

import grpc
import pymysql
import suite
import twofold_pb2 as tf
import twofold_pb2_grpc

MARKER = "panic-in-request"
PATIENCE = 60


def port(protocol):
    return int(os.environ[f"{protocol}_PORT"])


def cluster(*arguments):
    command = [os.environ["TWOFOLD"], "cluster", "--dir", os.environ["CLUSTER_DIR"], *arguments]
    return subprocess.run(command, capture_output=True, text=True, check=False).stdout


def node(name):
    return next(node for node in json.loads(cluster("status", "--json"))["nodes"] if node["name"] == name)


def log(name):
    return Path(os.environ["CLUSTER_DIR"], f"{name}.log").read_text()


def connect():
    return pymysql.connect(host="127.0.0.1", port=port("SQL"), user="root", database="twofold", autocommit=True)


def run(connection, *statements):
    with connection.cursor() as cursor:
        for statement in statements:
            cursor.execute(statement)
        return cursor.fetchall()


def eventually(condition):
    deadline = time.monotonic() + PATIENCE
    while not condition():
        assert time.monotonic() < deadline
        time.sleep(0.05)


def panics():
    with urllib.request.urlopen(f"http://127.0.0.1:{node('api1')['ports']['metrics_port']}/metrics") as response:
        return int(re.search(r"^twofold_api_panics_total (\d+)", response.read().decode(), re.MULTILINE)[1])


def contains(count):
    """Checks that a test causes this many panics, which are counted and logged, and leave the process and its data intact."""

    def decorate(test):
        def checked():
            before = node("api1")["pid"], panics() + count, log("api1").count("a request panicked") + count
            test()
            assert (node("api1")["pid"], panics(), log("api1").count("a request panicked")) == before
            assert MARKER not in log("api1")
            assert run(connect(), "SELECT k, n FROM t FOR UPDATE") == (("a", 0),)

        return checked

    return decorate


def until_closed(protocol, request):
    with socket.create_connection(("127.0.0.1", port(protocol)), timeout=PATIENCE) as stream:
        stream.sendall(request)
        return stream.makefile("rb").read()


@contains(3)
def test_sql_releases_the_transaction_and_all_locks():
    bystander, write = connect(), f"INSERT INTO t VALUES ('{MARKER}', 1)"
    run(bystander, f"CREATE PROCEDURE p() {write}", "CREATE TABLE other (id INT PRIMARY KEY)")
    run(bystander, "BEGIN", "INSERT INTO other VALUES (1)")
    for start, statement in [("BEGIN", write), ("BEGIN", "CALL p()"), ("LOCK TABLES t WRITE", write)]:
        victim = connect()
        run(victim, "SET autocommit = 0", start, "UPDATE t SET n = 1", "DO GET_LOCK('held', 0)")
        error = suite.raises(pymysql.MySQLError, partial(run, victim, statement))
        assert error.args[0] == 1815, error
        suite.raises(pymysql.OperationalError, partial(run, victim, "SELECT 1"))
        listed = run(bystander, "SHOW PROCESSLIST")
        assert victim.thread_id() not in [row[0] for row in listed]
        assert run(connect(), f"SELECT GET_LOCK('held', {PATIENCE}), RELEASE_LOCK('held')") == ((1, 1),)
    assert run(bystander, "COMMIT", "SELECT * FROM other") == ((1,),)


@contains(3)
def test_redis():
    assert until_closed("REDIS", f"SET {MARKER} 1\r\n".encode()).startswith(b"-ERR TF-9001")
    script = f"EVAL \"redis.call('SET', 'k', 1) redis.call('SET', '{MARKER}', 1)\" 0\r\n"
    assert until_closed("REDIS", script.encode()).startswith(b"-ERR TF-9001")
    # The interpreter has a thread of its own, and no state of the connection.
    replies = until_closed("REDIS", b'EVAL return 0 panic-in-script\r\nEVAL "return 7" 0\r\nGETSET k 2\r\nQUIT\r\n')
    assert re.fullmatch(rb"-ERR Script hit an internal error.*\r\n:7\r\n\$-1\r\n\+OK\r\n", replies), replies


@contains(2)
def test_memcached():
    assert until_closed("MEMCACHED", f"get {MARKER}\r\n".encode()).startswith(b"SERVER_ERROR TF-9001")
    get = struct.pack(">BBHIIIQ", 0x80, 0, len(MARKER), 0, len(MARKER), 0, 0) + MARKER.encode()
    assert struct.unpack_from(">BxxxxxH", until_closed("MEMCACHED", get)) == (0x81, 0x84)
    assert until_closed("MEMCACHED", b"get a\r\nquit\r\n") == b"END\r\n"


@contains(2)
def test_http():
    query = json.dumps({"sql": f"BEGIN; UPDATE twofold.t SET n = 1; INSERT INTO twofold.t VALUES ('{MARKER}', 1)"})
    for path, body in [("/v1/tables/t/rows", json.dumps({"k": MARKER})), ("/v1/sql", query)]:
        connection = http.client.HTTPConnection("127.0.0.1", port("HTTP"), timeout=PATIENCE)
        connection.request("POST", path, body, {"content-type": "application/json"})
        response = connection.getresponse()
        assert (response.status, response.will_close) == (500, True)
        assert json.load(response)["error"]["code"] == "TF-9001"


@contains(4)
def test_grpc():
    stub = twofold_pb2_grpc.TwofoldStub(grpc.insecure_channel(f"127.0.0.1:{port('GRPC')}"))
    insert = tf.Operation(table="t", insert=tf.Insert(row={"k": tf.Value(text_value=MARKER)}))
    lock = tf.Operation(table="t", read=tf.Read(key=[tf.Value(text_value="a")], lock=tf.LOCK_EXCLUSIVE))
    session = [
        tf.SessionRequest(request=1, transaction=1, begin=True, operations=[lock]),
        tf.SessionRequest(request=2, transaction=1, operations=[insert]),
    ]
    script = f"BEGIN; UPDATE t SET n = 1; INSERT INTO t VALUES ('{MARKER}', 1)"
    for call in [
        lambda: stub.Execute(tf.ExecuteRequest(operations=[insert])),
        lambda: list(stub.Session(iter(session))),
        lambda: list(stub.Query(tf.SqlRequest(database="twofold", sql=script))),
        lambda: list(stub.QuerySession(iter([tf.SqlRequest(database="twofold", sql=script)]))),
    ]:
        assert suite.raises(grpc.RpcError, call).code() == grpc.StatusCode.INTERNAL
    assert "t" in stub.ListTables(tf.ListTablesRequest()).names


def peak_memory():
    status = Path(f"/proc/{node('api1')['pid']}/status").read_text()
    return int(re.search(r"VmHWM:\s+(\d+)", status)[1]) << 10


def test_repeating_a_large_value_takes_bounded_memory():
    """Each statement would take more than 1 GiB if it kept a copy for each use."""

    def repeated(text):
        return ", ".join(text.replace("#", str(number)) for number in range(600))

    connection, large = connect(), "REPEAT(x'61', 2000000)"
    run(connection, "CREATE TABLE wide (k VARBINARY(9) PRIMARY KEY, b LONGBLOB)", f"SET @large = {large}")
    run(connection, f"PREPARE many FROM 'DO {repeated('?')}'")
    before = peak_memory()
    assert run(connection, f"SELECT 1 FROM wide WHERE k IN ({repeated(large)})") == ()
    run(connection, f"DELETE FROM wide WHERE b IN ({repeated(large)})")
    run(connection, "INSERT INTO wide VALUES ('a', @large)")
    columns = repeated("c# JSON PATH '$'")
    for statement in [
        f"DO {repeated('@large')}",
        f"EXECUTE many USING {repeated('@large')}",
        f"SELECT {repeated('LENGTH(MAX(CONCAT(b, #)))')} FROM wide",
        f"SELECT 1 FROM JSON_TABLE(JSON_ARRAY(REPEAT('a', 2000000)), '$[*]' COLUMNS ({columns})) j",
    ]:
        assert suite.raises(pymysql.MySQLError, partial(run, connection, statement)).args[0] == 1038, statement[:40]
    assert peak_memory() - before < 700 << 20


def serves():
    try:
        return run(connect(), "SELECT k FROM t") == (("a",),)
    except pymysql.MySQLError:
        return False


def test_a_panic_of_the_cluster_client_ends_the_process_and_the_angel_restarts_it():
    former = node("api1")
    error = suite.raises(pymysql.MySQLError, lambda: run(connect(), "INSERT INTO t VALUES ('panic-in-client', 1)"))
    assert error.args[0] == 2013, error
    eventually(lambda: node("api1")["pid"] != former["pid"] and serves())
    assert node("api1")["angel_pid"] == former["angel_pid"]
    assert "last inputs of thread api" in log("api1") and "SIGABRT" in log("api1")
    assert "panicked at runtime/src/panics.rs" in log("api1") and "panic-in-client" not in log("api1")


def test_a_management_node_is_restarted_after_a_crash():
    former = node("mgm1")["pid"]
    os.kill(former, signal.SIGKILL)
    eventually(lambda: (now := node("mgm1"))["pid"] != former and now["state"] == "leader")


def test_a_node_dies_with_its_angel_and_stays_down_after_cluster_kill():
    former = node("api1")
    os.kill(former["angel_pid"], signal.SIGKILL)
    eventually(lambda: not serves())
    assert cluster("restart", "api1") == "api1 has been restarted and is serving\n"
    cluster("kill", "api1")
    assert [node("api1")[key] for key in ("state", "pid", "angel_pid")] == ["stopped", None, None]


if __name__ == "__main__":
    run(
        connect(),
        "CREATE TABLE t (k VARCHAR(40) COLLATE utf8mb4_bin PRIMARY KEY, n INT)",
        "INSERT INTO t VALUES ('a', 0)",
    )
    suite.run(sys.modules[__name__])
