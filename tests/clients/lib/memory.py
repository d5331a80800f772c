"""Clients that stop reading or sending cannot take the memory of others, even of the same user.

The API node has one thread, with 64 MiB of working memory, 16 MiB for HTTP bodies, and 32 MiB each for results, gRPC requests and
partial requests.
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
from concurrent.futures import ThreadPoolExecutor, wait
from pathlib import Path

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


def metric(name):
    with urllib.request.urlopen(f"http://127.0.0.1:{port('SQL') - 3306 + 9464}/metrics") as page:
        return int(re.search(rf"^twofold_{name}(?:{{.*}})? (\d+)", page.read().decode(), re.MULTILINE)[1])


def closed():
    return metric("api_stalled_connections_closed_total")


def held(protocol):
    """The bytes of each connection of ann's, and its state."""
    condition = f"user = 'ann@%' AND protocol = '{protocol}' GROUP BY connection_id, state"
    return accounts("SUM(bytes), state", condition)


def check(protocol, stall, count, healthy, least_held=0):
    """`count` clients ask for more than a budget and do not read. Then `healthy` needs some of that budget.

    One such client can evict another after most of its own requests were refused, which leaves the budget free. Further ones
    are therefore added until they hold `least_held` bytes.
    """

    def is_settled():
        # A result that is still on its way would take the memory that an eviction frees.
        # Other checks cannot wait for that, because subscribers and blocked commands always have a call in flight.
        has_results_in_flight = least_held > 0 and metric("client_calls") > 0
        return not has_results_in_flight and {state for _, state in held(protocol)} == {"stalled"}

    with contextlib.ExitStack() as stack:
        for _ in range(count):
            stack.callback(stall())
        until(is_settled)
        while sum(size for size, _ in held(protocol)) < least_held:
            stack.callback(stall())
            count += 1
            until(is_settled)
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
    """The server reads no request while 16 responses wait, so those alone must exceed its budget for results."""
    connection, requests = channel(), queue.SimpleQueue()
    for number in range(64):
        requests.put(tf.SessionRequest(transaction=number, begin=True, operations=READS[:2], end=tf.COMMIT))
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
    check("gRPC", unread_session, 4, grpc_read, least_held=20 * MIB)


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


def test_redis_closes_a_no_evict_client_last():
    """It holds the most memory, and would otherwise be the first."""
    login = encode("AUTH", "ann", "secret")
    assert redis()("SET half", VALUE * (ROWS // 2)) == "OK"
    with contextlib.ExitStack() as stack:
        spared = stack.enter_context(unread("REDIS", [login, encode("CLIENT", "NO-EVICT", "on"), encode("GET", "large")]))
        for _ in range(8):
            stack.enter_context(unread("REDIS", [login, encode("GET", "half")]))
        until(lambda: {state for _, state in held("Redis")} == {"stalled"})
        before = closed()
        assert redis_write() == ROWS and closed() > before
        spared.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, MIB)
        with spared.makefile("rb") as reply:
            assert len(reply.read(int(reply.readline()[1:]))) == len(VALUE) * ROWS
    until(lambda: not held("Redis"))


def test_redis_subscribers():
    publisher, channels = redis(), iter(range(100))

    def stall():
        name = f"channel{next(channels)}"
        stream = unread("REDIS", [encode("AUTH", "ann", "secret"), encode("SUBSCRIBE", name)])
        for _ in range(20):
            publisher("PUBLISH", name, VALUE)
        return stream.close

    check("Redis", stall, 3, redis_write)


def unfinished(protocol, *requests):
    """Logs in, and sends the beginning of a request. The node may leave it unread while it waits for memory."""
    stream = socket.create_connection(("127.0.0.1", port(protocol)), PATIENCE)
    *logins, last = requests
    for login in logins:
        stream.sendall(login)
        stream.recv(100)
    stream.sendall(last)
    return stream.close


REDIS_LOGIN = encode("AUTH", "ann", "secret")


def test_unfinished_redis_requests():
    request = encode("SET", "k", VALUE * 8)[:-10]
    check("Redis", lambda: unfinished("REDIS", REDIS_LOGIN, request), 7, redis_write)


def test_redis_requests_behind_a_blocked_one():
    request = encode("BLPOP", "nothing", 0) + encode("SET", "k", VALUE * 8)
    check("Redis", lambda: unfinished("REDIS", REDIS_LOGIN, request), 7, redis_write)


def open_multi():
    client = redis()
    assert [client("MULTI")] + [client("SET queued", VALUE) for _ in range(10)] == ["OK"] + ["QUEUED"] * 10
    return client


def test_unfinished_multi_blocks():
    check("Redis", lambda: open_multi().close, 6, redis_write)


def test_a_paused_multi_block_survives_while_memory_is_free():
    client = open_multi()
    until(lambda: [state for _, state in held("Redis")] == ["stalled"])
    assert client("EXEC") == ["OK"] * 10
    client.close()


def sql_length(rows=ROWS):
    return run(mysql(), f"SELECT LENGTH('{VALUE * rows}')")[0][0] // len(VALUE)


def test_unfinished_sql_packets():
    def stall():
        connection = mysql()
        connection._sock.sendall(struct.pack("<IB", 15 * MIB, COMMAND.COM_QUERY) + bytes(14 * MIB))
        return connection._force_close

    check("SQL", stall, 3, sql_length)


def test_sql_values_that_are_never_executed():
    def stall():
        connection = mysql()
        connection._execute_command(COMMAND.COM_STMT_PREPARE, "DO ?")
        prepared, _parameter, _end = (connection._read_packet() for _ in range(3))
        for _ in range(12):
            connection._execute_command(COMMAND.COM_STMT_SEND_LONG_DATA, prepared.get_bytes(1, 4) + bytes(2 + MIB))
        connection.ping(reconnect=False)
        return connection.close

    check("SQL", stall, 3, sql_length)


def test_unfinished_memcached_values():
    request = f"set k0 0 0 {len(VALUE)}\r\n{VALUE}\r\n".encode()
    with contextlib.ExitStack() as stack:
        before = closed()
        # Each takes at least its own length, so the last ones need the memory of the first.
        for _ in range(40):
            stack.callback(unfinished("MEMCACHED", MEMCACHED_LOGIN, request[:-10]))
        until(lambda: closed() > before)
        assert memcached(request) == b"STORED\r\n"
        # While values are still being admitted, the connections that they have evicted count too.
        until(lambda: {state for _, state in held("memcached")} == {"stalled"})
        assert 16 * MIB < sum(size for size, _ in held("memcached")) <= 34 * MIB
    until(lambda: not held("memcached"))


def test_unfinished_http_bodies():
    body = json.dumps({"sql": "SELECT LENGTH(?)", "params": [VALUE * ROWS]})
    headers = {"Host": "localhost", "Authorization": AUTHORIZATION, "Content-Type": "application/json"}
    head = "".join(f"{name}: {value}\r\n" for name, value in headers.items())
    request = f"POST /v1/sql HTTP/1.1\r\n{head}Content-Length: {len(body)}\r\n\r\n{body[: 5 * MIB]}".encode()

    def healthy():
        connection = http.client.HTTPConnection("127.0.0.1", port("HTTP"), timeout=PATIENCE)
        connection.request("POST", "/v1/sql", body, headers)
        return ROWS if str(len(VALUE) * ROWS) in (text := connection.getresponse().read().decode()) else text

    check("HTTP", lambda: unfinished("HTTP", request), 3, healthy)


def large_query(rows, statement="SELECT LENGTH(?)"):
    return tf.SqlRequest(sql=statement, parameters=[tf.Value(bytes_value=bytes(rows * len(VALUE)))])


def lengths(responses):
    return [row.values[0].int_value // len(VALUE) for response in responses for row in response.rows]


def grpc_length(rows=ROWS):
    with channel() as connection:
        return lengths(twofold_pb2_grpc.TwofoldStub(connection).Query(large_query(rows), metadata=METADATA))[0]


def unfinished_call(method, length):
    """gRPC libraries send only whole messages, so this speaks HTTP/2 itself."""

    def frame(kind, flags, stream, payload):
        return len(payload).to_bytes(3, "big") + struct.pack(">BBI", kind, flags, stream) + payload

    headers = {":method": "POST", ":scheme": "http", ":path": f"/{SERVICE}/{method}", ":authority": "localhost"}
    headers |= {"content-type": "application/grpc", "authorization": AUTHORIZATION}
    block = "".join(f"\0{len(name):c}{name}{len(value):c}{value}" for name, value in headers.items()).encode()
    data, start, settings, end_of_headers = 0, 1, 4, 4
    request = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + frame(settings, 0, 0, b"") + frame(start, end_of_headers, 1, block)
    return unfinished("GRPC", request + frame(data, 0, 1, struct.pack(">BI", 0, length) + bytes(1000)))


SERVICE = tf.DESCRIPTOR.services_by_name["Twofold"].full_name


def test_unfinished_grpc_messages():
    for method in "Execute", "Session":
        check("gRPC", lambda method=method: unfinished_call(method, 20 * MIB), 2, grpc_length)


def peak_growth(action):
    """The result of an action, and the MiB by which it has raised the API node's resident memory."""
    process = Path("/proc", os.environ["API_PID"])

    def peak():
        return int(re.search(r"VmHWM:\s*(\d+)", (process / "status").read_text())[1]) >> 10

    (process / "clear_refs").write_text("5")
    before = peak()
    return action(), peak() - before


def test_many_large_grpc_requests_take_turns_or_are_refused():
    request = large_query(4, "SELECT LENGTH(?), SLEEP(2)")

    def outcome(call):
        try:
            return lengths(call)[0]
        except grpc.RpcError as error:
            return error.code()

    def flood():
        with channel() as connection:
            stub = twofold_pb2_grpc.TwofoldStub(connection)
            calls, running = [stub.Query(request, metadata=METADATA) for _ in range(120)], []
            with ThreadPoolExecutor(len(calls)) as pool:
                futures = [pool.submit(outcome, call) for call in calls]
                while wait(futures, 0.1).not_done:
                    running.append(len(sql("SELECT 1 FROM twofold.connections WHERE statement LIKE 'SELECT LENGTH%'")))
            return [future.result() for future in futures], max(running)

    (outcomes, running), growth = peak_growth(flood)
    # Eight fit in the budget, and one may exceed it.
    assert 1 < running <= 9, running
    assert set(outcomes) <= {4, grpc.StatusCode.RESOURCE_EXHAUSTED} and outcomes.count(4) > 9, outcomes
    assert growth < 200, growth
    until(lambda: not held("gRPC"))


def test_one_request_may_be_larger_than_its_budget():
    assert (grpc_length(40), sql_length(40)) == (40, 40)


def test_a_session_holds_memory_only_for_its_current_request():
    requests = queue.SimpleQueue()
    with channel() as connection:
        call = twofold_pb2_grpc.TwofoldStub(connection).QuerySession(iter(requests.get, None), metadata=METADATA)
        for rows in 40, 0, 3:
            requests.put(large_query(rows))
            assert lengths([next(call)]) == [rows]
            until(lambda: not held("gRPC"))
        requests.put(None)


def test_a_full_grpc_budget_refuses_large_requests_and_serves_small_ones():
    locker = mysql()
    run(locker, "DO GET_LOCK('gate', 0)")
    with channel() as connection:
        stub = twofold_pb2_grpc.TwofoldStub(connection)
        holder = stub.Query(large_query(40, "SELECT LENGTH(?), GET_LOCK('gate', 60)"), metadata=METADATA)
        until(lambda: sql("SELECT 1 FROM twofold.connections WHERE statement LIKE 'SELECT LENGTH%'"))
        write = tf.Operation(table="t", read=tf.Read(key=[tf.Value(bytes_value=VALUE.encode())]))
        small = tf.SessionRequest(begin=True, operations=READS[:1], end=tf.COMMIT)
        session = stub.Session(iter([small, tf.SessionRequest(operations=[write])]), metadata=METADATA)
        refused = [stub.Query(large_query(1), metadata=METADATA), stub.QuerySession(iter([large_query(1)]), metadata=METADATA)]
        assert grpc_read(rows=1) == 1 and not next(session).HasField("error")
        for call in session, *refused:
            error = suite.raises(grpc.RpcError, lambda call=call: next(call))
            assert error.code() == grpc.StatusCode.RESOURCE_EXHAUSTED and "32 MiB for incoming" in error.details(), error
        locker.close()
        assert lengths(holder) == [40]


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
    assert "4 MiB" in client("BITOP NOT copy large")
    assert client.pipeline("COPY large copy", "DEL copy") == [1, 1]
    until(lambda: accounts("bytes", "user = 'cy@%'") == ((0,),))


DOUBLING = "redis.call('incr', KEYS[1]) local s = 'x' for i = 1, ARGV[1] do s = s .. s end return #s"


def test_scripts_cannot_allocate_beyond_their_budgets():
    """Each script would reach 16 MiB and drop it again within a few instructions."""
    script = "local s = 'x' " + "s = s .. s " * 24 + "s = nil collectgarbage() return 1"

    def attempt(number):
        client = Connection()
        assert client("AUTH cy secret") == "OK"
        return client("EVAL", script, 0, number)

    with ThreadPoolExecutor(12) as pool:
        replies, growth = peak_growth(lambda: list(pool.map(attempt, range(48))))
    assert all(re.match("-OOM Script .* 4 MiB", str(reply)) for reply in replies), replies
    assert growth < 200, growth


def test_a_script_that_outgrows_its_reservation_takes_effect_once():
    client = redis()
    assert client("EVAL", DOUBLING, 1, "runs", 23) == 8 * MIB
    assert [client("MULTI"), client("INCR runs"), client("EVAL", DOUBLING, 1, "runs", 22)] == ["OK", "QUEUED", "QUEUED"]
    assert client("EXEC") == [2, 4 * MIB]
    assert "memory" in client("EVAL", DOUBLING, 1, "runs", 27) and client("GET runs") == "3"
    assert len(client("SCRIPT LOAD", "local t = {" + "function() end," * 30000 + "}")) == 40
    until(lambda: not held("Redis"))


def test_the_buffers_of_scripts_count_towards_the_quota():
    client = user("di", "ALL ON redis.*", limits="WITH MAX_MEMORY 4")
    repeated = "local s, t = string.rep('x', 100000), {} for i = 1, ARGV[1] do t[i] = s end "
    for use in "#cjson.encode(t)", "#cmsgpack.pack(t)", "redis.pcall('ping', unpack(t)) and 1":
        assert isinstance(client("EVAL", f"{repeated} return {use}", 0, 20), int), use
        assert re.match("-OOM Script .* 4 MiB", str(client("EVAL", f"{repeated} return {use}", 0, 100))), use
    assert re.match("-OOM Script .* 4 MiB", client("EVAL", f"{repeated} return t", 0, 100))
    # The arguments are one string in the heap.
    assert client("EVAL", "return #ARGV", 0, *["x" * 1000] * 1000) == 1000
    assert re.match("-OOM Script .* 4 MiB", str(client("EVAL", "return #ARGV", 0, *["x" * 1000] * 1900, *[""] * 10000, *["x" * 1000] * 1000)))
    until(lambda: accounts("bytes", "user = 'di@%'") == ((0,),))


def test_copies_of_user_variables_are_charged():
    sql("CREATE USER eve IDENTIFIED BY 'secret' WITH MAX_MEMORY 16", "GRANT SELECT ON twofold.* TO eve")

    def outcome(name, references, query_memory=64 * MIB, form="SELECT COUNT(*) FROM twofold.t WHERE id = 0 AND v = COALESCE({})"):
        with mysql(name) as connection:
            run(connection, f"SET @v = REPEAT('y', 2000000), query_memory = {query_memory}")
            run(connection, f"PREPARE p FROM 'SELECT 0 IN ({', '.join(['LENGTH(?)'] * references)})'")
            try:
                return run(connection, form.format(", ".join(["@v"] * references)))[0][0]
            except pymysql.Error as error:
                return re.search("query_memory|MAX_MEMORY|memory limit", error.args[1])[0]

    no_row = "SELECT COUNT(*) FROM twofold.t WHERE id = 99 AND v = {0}"
    assert [outcome("ann", 1, 256 << 10, form) for form in (no_row, no_row + " AND v >= {0}")] == [0, "query_memory"]
    assert [outcome("ann", references, 8 * MIB) for references in (4, 6)] == [0, "query_memory"]
    assert [outcome("ann", references, 8 * MIB, "EXECUTE p USING {}") for references in (4, 6)] == [0, "query_memory"]
    assert outcome("ann", 1, 8 * MIB, "SELECT {} AS a HAVING " + " OR ".join(["a = ''"] * 6)) == "query_memory"
    # The references alone would fit, but not with the planner's copies.
    assert [outcome("eve", references) for references in (2, 6)] == [0, "MAX_MEMORY"]
    assert outcome("ann", 20) == "memory limit"
    until(lambda: not held("SQL"))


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
