"""Every kind of write is given up in every way while it waits for the lock on the row with id 1."""

import json
import os
import queue
import socket
import struct
import sys
import time

import grpc
import pymysql
import suite
import twofold_pb2 as tf
import twofold_pb2_grpc
from pymysql.constants import COMMAND
from redis_connection import until

ROWS = ((1, 1, 0), (2, 2, 0))
STATEMENTS = [
    "UPDATE t SET v = 1 WHERE id = 1",
    "UPDATE t SET v = v + 1 WHERE u = 1",
    "UPDATE t SET v = LENGTH(UUID()) WHERE id IN (1, 2)",
    "UPDATE t SET v = 1 WHERE id < 9",
    "UPDATE t SET u = 9 WHERE id = 1",
    "DELETE FROM t WHERE id = 1",
    "REPLACE INTO t VALUES (1, 1, 1)",
    "INSERT INTO t VALUES (1, 1, 1) ON DUPLICATE KEY UPDATE v = 1",
    "INSERT INTO child VALUES (1, 1)",
    "INSERT INTO child VALUES (1, 2), (2, 1)",
    "INSERT INTO watched VALUES (1)",
    "CALL change_row()",
]
KEY = [tf.Value(int_value=1)]
OPERATIONS = [
    tf.Operation(table="t", update=tf.Update(key=KEY, assignments=tf.Assignments(set={"v": KEY[0]}))),
    tf.Operation(table="t", delete=tf.Delete(key=KEY)),
    tf.Operation(table="child", insert=tf.Insert(row={"id": KEY[0], "parent": KEY[0]})),
    tf.Operation(table="watched", insert=tf.Insert(row={"id": KEY[0]})),
]


def connect():
    port = int(os.environ["SQL_PORT"])
    return pymysql.connect(host="127.0.0.1", port=port, user="root", database="twofold", autocommit=True)


holder, observer = connect().cursor(), connect().cursor()


def rows(text):
    observer.execute(text)
    return observer.fetchall()


def check(begin):
    """`begin` sends a write, and returns the function that gives it up."""
    holder.execute("BEGIN")
    holder.execute("SELECT * FROM t WHERE id = 1 FOR UPDATE")
    give_up = begin()
    until(lambda: rows("SELECT 1 FROM twofold.lock_waits"))
    give_up()
    # Nothing shows when the API node has heard of it.
    time.sleep(0.1)
    holder.execute("ROLLBACK")
    assert rows("SELECT * FROM t ORDER BY id FOR UPDATE") == ROWS
    assert rows("TABLE child UNION ALL SELECT id, id FROM watched") == ()


def check_all(items, begin):
    for item in items:
        try:
            check(lambda item=item: begin(item))
        except AssertionError as error:
            raise AssertionError(getattr(item, "__defaults__", item)) from error


def reset(connection):
    connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    connection.close()


def test_setup():
    rows("CREATE TABLE t (id INT PRIMARY KEY, u INT UNIQUE, v INT)")
    rows("CREATE TABLE child (id INT PRIMARY KEY, parent INT, FOREIGN KEY (parent) REFERENCES t (id))")
    rows("CREATE TABLE watched (id INT PRIMARY KEY)")
    rows("CREATE TRIGGER w AFTER INSERT ON watched FOR EACH ROW UPDATE t SET v = 1 WHERE id = NEW.id")
    rows("CREATE PROCEDURE change_row() UPDATE t SET v = 1 WHERE id = 1")
    rows(f"INSERT INTO t VALUES {str(ROWS)[1:-1]}")


def test_mysql():
    def with_way(give_up):
        def begin(text):
            connection = connect()
            connection._execute_command(COMMAND.COM_QUERY, text)
            return lambda: give_up(connection)

        check_all(STATEMENTS, begin)

    # This sends COM_QUIT first.
    with_way(pymysql.Connection.close)
    with_way(lambda connection: connection._sock.shutdown(socket.SHUT_RDWR))
    with_way(lambda connection: rows(f"KILL QUERY {connection.thread_id()}"))
    with_way(lambda connection: rows(f"KILL {connection.thread_id()}"))


def test_http():
    update = {"op": "update", "table": "t", "key": 1, "set": {"v": 1}}
    requests = [("POST", "sql", {"sql": text, "database": "twofold"}) for text in STATEMENTS]
    requests += [("POST", path, {"operations": [update]}) for path in ("batch", "transaction")]
    requests += [("PUT", "tables/t/rows/1", {"u": 1, "v": 1}), ("POST", "tables/watched/rows", {"id": 1})]
    for give_up in socket.socket.close, reset:

        def begin(request, give_up=give_up):
            method, path, body = request[0], request[1], json.dumps(request[2])
            connection = socket.create_connection(("127.0.0.1", int(os.environ["HTTP_PORT"])))
            head = f"Host: localhost\r\nContent-Type: application/json\r\nContent-Length: {len(body)}"
            connection.sendall(f"{method} /v1/{path} HTTP/1.1\r\n{head}\r\n\r\n{body}".encode())
            return lambda: give_up(connection)

        check_all(requests, begin)


def open_stream(request):
    requests = queue.SimpleQueue()
    requests.put(request)
    return iter(requests.get, None)


def test_grpc():
    calls, channels = [], []
    for text in STATEMENTS:
        request = tf.SqlRequest(sql=text, database="twofold")
        calls += [lambda api, request=request: api.Query(request)]
    calls += [lambda api: api.QuerySession(open_stream(tf.SqlRequest(sql=STATEMENTS[0], database="twofold")))]
    for operation in OPERATIONS:
        for mode in tf.Mode.values():
            request = tf.ExecuteRequest(operations=[operation], mode=mode)
            calls += [lambda api, request=request: api.Execute.future(request)]
        request = tf.SessionRequest(request=1, transaction=1, begin=True, operations=[operation], end=tf.COMMIT)
        calls += [lambda api, request=request: api.Session(open_stream(request))]
        calls += [lambda api, request=request: api.Session(iter([request]))]
    for closes in False, True:

        def begin(start, closes=closes):
            channel = grpc.insecure_channel(f"127.0.0.1:{os.environ['GRPC_PORT']}")
            call = start(twofold_pb2_grpc.TwofoldStub(channel))
            channels.append(channel)
            return lambda: channel.close() if closes else call.cancel()

        check_all(calls, begin)
    for channel in channels:
        channel.close()


def test_a_write_that_times_out_loses_only_its_statement():
    waiter = connect().cursor()
    waiter.execute("SET innodb_lock_wait_timeout = 1")
    holder.execute("BEGIN")
    holder.execute("INSERT INTO t VALUES (3, 3, 0)")
    for verb in "INSERT", "REPLACE":
        error = suite.raises(pymysql.Error, lambda verb=verb: waiter.execute(f"{verb} t VALUES (4, 4, 0), (3, 5, 0)"))
        assert error.args[0] == 1205, error
    holder.execute("ROLLBACK")


suite.run(sys.modules[__name__])
