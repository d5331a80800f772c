"""Clients that stop reading cannot take the memory of others, even of the same user.

The API node has one thread, with 32 MiB for results, and 64 MiB of working memory.
"""

import base64
import contextlib
import http.client
import json
import os
import queue
import re
import socket
import struct
import sys
import urllib.request

import grpc
import pymysql
import suite
import twofold_pb2 as tf
import twofold_pb2_grpc
from pymysql.constants import COMMAND
from redis_connection import PATIENCE, Connection, encode, sql, until, user

MIB = 1 << 20
VALUE = "x" * 1_000_000
ROWS = 12
ATTEMPTS = 3
AUTHORIZATION = "Basic " + base64.b64encode(b"ann:secret").decode()


def port(protocol):
    return int(os.environ[f"{protocol}_PORT"])


def accounts(columns, condition):
    return sql(f"SELECT {columns} FROM twofold.api_memory WHERE {condition}")


def closed():
    with urllib.request.urlopen(f"http://127.0.0.1:{port('SQL') - 3306 + 9464}/metrics") as page:
        return int(
            re.search(r"^twofold_api_stalled_connections_closed_total (\d+)", page.read().decode(), re.MULTILINE)[1]
        )


def held(protocol):
    """The bytes of each connection of ann's, and its state."""
    condition = f"user = 'ann@%' AND protocol = '{protocol}' GROUP BY connection_id, state"
    return accounts("SUM(bytes), state", condition)


def check(protocol, stall, count, healthy):
    """`count` clients ask for more than a budget and do not read. Then `healthy` needs some of that budget."""
    with contextlib.ExitStack() as stack:
        for _ in range(count):
            stack.callback(stall())
        until(lambda: {state for _, state in held(protocol)} == {"stalled"})
        before = closed()
        assert [healthy() for _ in range(ATTEMPTS)] == [ROWS] * ATTEMPTS
        assert 0 < closed() - before <= count
    until(lambda: not held(protocol))


def unread(protocol, request):
    """Sends a request, and waits for the start of its reply."""
    stream = socket.socket()
    stream.settimeout(PATIENCE)
    stream.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
    stream.connect(("127.0.0.1", port(protocol)))
    *logins, last = request
    for login in logins:
        stream.sendall(login)
        stream.recv(100)
    stream.sendall(last)
    stream.recv(1, socket.MSG_PEEK)
    return stream


def mysql(name="ann"):
    return pymysql.connect(host="127.0.0.1", port=port("SQL"), user=name, password="secret", autocommit=True)


def run(connection, statement):
    cursor = connection.cursor()
    cursor.execute(statement)
    return cursor.fetchall()


def redis():
    connection = Connection()
    assert connection("AUTH ann secret") == "OK"
    return connection


MEMCACHED_LOGIN = b"set login 0 0 10\r\nann secret\r\n"
MEMCACHED_GET = b"get " + b" ".join(b"k%d" % key for key in range(ROWS)) + b"\r\n"


def memcached(request):
    with unread("MEMCACHED", [MEMCACHED_LOGIN, request + b"quit\r\n"]) as stream:
        stream.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, MIB)
        return stream.makefile("rb").read()


def channel():
    options = {"grpc.use_local_subchannel_pool": 1, "grpc.http2.bdp_probe": 0, "grpc.max_receive_message_length": -1}
    return grpc.insecure_channel(f"127.0.0.1:{port('GRPC')}", list(options.items()))


METADATA = [("authorization", AUTHORIZATION)]
READS = [tf.Operation(table="t", read=tf.Read(key=[tf.Value(int_value=key)])) for key in range(ROWS)]


def grpc_read(rows=ROWS):
    with channel() as connection:
        request = tf.ExecuteRequest(operations=READS[:rows], mode=tf.INDEPENDENT)
        results = twofold_pb2_grpc.TwofoldStub(connection).Execute(request, metadata=METADATA).results
        return sum(not result.HasField("error") for result in results)


def unread_session():
    connection, requests = channel(), queue.SimpleQueue()
    for number in range(64):
        requests.put(tf.SessionRequest(transaction=number, begin=True, operations=READS[:1], end=tf.COMMIT))
    call = twofold_pb2_grpc.TwofoldStub(connection).Session(iter(requests.get, None), metadata=METADATA)
    next(call)
    return lambda: (call.cancel(), requests.put(None), connection.close())


def test_setup():
    sql("CREATE TABLE twofold.t (id INT PRIMARY KEY, v MEDIUMTEXT)")
    sql(*(f"INSERT INTO twofold.t VALUES ({key}, REPEAT('x', {len(VALUE)}))" for key in range(ROWS)), "COMMIT")
    assert user("ann", "ALL ON twofold.*", "ALL ON redis.*")("SET large", VALUE * ROWS) == "OK"
    sets = (f"set k{key} 0 0 {len(VALUE)}\r\n{VALUE}\r\n" for key in range(ROWS))
    assert [memcached(request.encode()) for request in sets] == [b"STORED\r\n"] * ROWS
    limits = dict(accounts("purpose, limit_bytes", "level = 'node'"))
    assert (limits["working"], limits["results"]) == (64 * MIB, 32 * MIB)


def test_memcached():
    def stall():
        return unread("MEMCACHED", [MEMCACHED_LOGIN, MEMCACHED_GET]).close

    check("memcached", stall, 4, lambda: memcached(MEMCACHED_GET).count(b"VALUE "))


def test_grpc():
    check("gRPC", unread_session, 4, grpc_read)


def test_one_connection_leaves_room_before_it_is_known_to_be_stalled():
    before, close = closed(), unread_session()
    assert [grpc_read(rows=1) for _ in range(20)] == [1] * 20
    until(lambda: [state for _, state in held("gRPC")] == ["stalled"])
    assert 24 * MIB < held("gRPC")[0][0] <= 28 * MIB
    assert grpc_read(rows=1) == 1 and closed() == before
    close()
    until(lambda: not held("gRPC"))


def test_http():
    body = json.dumps({"operations": [{"op": "read", "table": "t", "key": key} for key in range(ROWS)]})
    headers = {
        "Host": "localhost",
        "Authorization": AUTHORIZATION,
        "Content-Type": "application/json",
        "Content-Length": len(body),
    }
    request = (
        "POST /v1/batch HTTP/1.1\r\n"
        + "".join(f"{name}: {value}\r\n" for name, value in headers.items())
        + "\r\n"
        + body
    )

    def healthy():
        connection = http.client.HTTPConnection("127.0.0.1", port("HTTP"), timeout=PATIENCE)
        connection.request("POST", "/v1/batch", body, headers)
        return sum("error" not in result for result in json.load(connection.getresponse()).get("results", []))

    check("HTTP", lambda: unread("HTTP", [request.encode()]).close, 4, healthy)


SORT = f"SELECT REPEAT('x', {len(VALUE) * ROWS}) FROM twofold.t WHERE id < 2 ORDER BY -id LIMIT 1"


def unread_sort():
    connection = mysql()
    connection._execute_command(COMMAND.COM_QUERY, SORT)
    connection._sock.recv(1, socket.MSG_PEEK)
    return connection


def sort():
    return len(run(mysql(), SORT)[0][0]) // len(VALUE)


def test_sql():
    check("SQL", lambda: unread_sort().close, 6, sort)


def test_sql_cursors():
    def stall():
        connection = mysql()
        connection._execute_command(COMMAND.COM_STMT_PREPARE, "SELECT v FROM twofold.t WHERE id < 4")
        prepared, _column, _end = (connection._read_packet() for _ in range(3))
        with_cursor = prepared.get_bytes(1, 4) + struct.pack("<BI", 1, 1)
        connection._execute_command(COMMAND.COM_STMT_EXECUTE, with_cursor)
        connection._read_packet()
        return connection.close

    check("SQL", stall, 15, sort)


def redis_write():
    reply = redis()("SET written", VALUE * ROWS)
    return ROWS if reply == "OK" else reply


def test_redis():
    def stall():
        return unread("REDIS", [encode("AUTH", "ann", "secret"), encode("GET", "large")]).close

    check("Redis", stall, 6, redis_write)


def test_redis_subscribers():
    publisher, channels = redis(), iter(range(100))

    def stall():
        name = f"channel{next(channels)}"
        stream = unread("REDIS", [encode("AUTH", "ann", "secret"), encode("SUBSCRIBE", name)])
        for _ in range(20):
            publisher("PUBLISH", name, VALUE)
        return stream.close

    check("Redis", stall, 3, redis_write)


def test_a_paused_client_keeps_its_result_and_is_visible_as_in_the_process_list():
    paused = unread_sort()
    until(lambda: [state for _, state in held("SQL")] == ["stalled"])
    query = "SELECT level, user, connection_id, limit_bytes FROM twofold.api_memory WHERE bytes > 10000000 AND purpose <> 'results'"
    own = [("user", "ann@%", None, None), ("request", "ann@%", paused.thread_id(), 64 * MIB)]
    assert list(sql(query)) == [("node", None, None, 64 * MIB)] * 2 + own
    assert list(run(mysql(), query)) == own
    sql("CREATE USER bob IDENTIFIED BY 'secret' WITH MAX_MEMORY 5")
    everything = "SELECT level, user, bytes, limit_bytes FROM twofold.api_memory"
    assert run(mysql("bob"), everything) == (("user", "bob@%", 0, 5 * MIB),)
    sql("GRANT PROCESS ON *.* TO bob")
    assert run(mysql("bob"), query) == sql(query)
    paused._read_query_result()
    assert len(paused._result.rows[0][0]) == len(VALUE) * ROWS


def test_scripts_and_copies_count_towards_the_quota():
    client = user("cy", "ALL ON redis.*", limits="WITH MAX_MEMORY 4")
    script = "redis.call('set', 'undone', 1) local t = {} for i = 1, ARGV[1] do t[i] = string.rep('x', 100000) .. i end return #t"
    assert re.match("-OOM Script .* 4 MiB", client("EVAL", script, 0, 60)) and client("GET undone") is None
    assert client("EVAL", script, 0, 20) == 20
    assert client("EVAL", "for i = 1, 200 do local garbage = string.rep('x', 500000) .. i end return 1", 0) == 1
    assert "4 MiB" in client("COPY large copy")
    until(lambda: accounts("bytes", "user = 'cy@%'") == ((0,),))


def test_transactions_end_while_their_user_has_no_memory_left():
    first, second, paused = mysql(), mysql(), unread_sort()
    for key, connection in enumerate([first, second], 100):
        connection.begin()
        run(connection, f"INSERT INTO twofold.t VALUES ({key}, '')")
    sql("ALTER USER ann WITH MAX_MEMORY 1")
    assert (
        suite.raises(pymysql.Error, lambda: run(mysql(), SORT.replace(str(len(VALUE) * ROWS), "200000"))).args[0]
        == 1297
    )
    first.commit()
    second.rollback()
    assert sql("SELECT id FROM twofold.t WHERE id >= 100") == ((100,),)
    paused.close()


if __name__ == "__main__":
    suite.run(sys.modules[__name__])
