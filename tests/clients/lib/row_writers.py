"""Writes the column `v` of a row, whose key is `id`, through each interface but SQL. All use the second API node."""

import base64
import http.client
import json
import os
import socket
import subprocess

import grpc
import twofold_pb2 as tf
import twofold_pb2_grpc
from local_cluster import ports

PATIENCE = 60
GRPC, HTTP, MEMCACHED = (ports(f"{kind}_port", "api")[1] for kind in ("grpc", "http", "memcached"))
API = twofold_pb2_grpc.TwofoldStub(grpc.insecure_channel(f"127.0.0.1:{GRPC}"))
KINDS = {int: "int_value", float: "float_value", str: "text_value", bytes: "bytes_value"}


class Refused(Exception):
    """The server's error message."""


def message(value):
    return tf.Value(null_value=True) if value is None else tf.Value(**{KINDS[type(value)]: value})


def messages(**row):
    return {name: message(value) for name, value in row.items()}


def raise_error_of(reply):
    if reply.HasField("error"):
        raise Refused(f"{reply.error.code}: {reply.error.message}")
    return reply


class Grpc:
    """Takes values as they are stored."""

    is_textual = False

    def __init__(self, mode):
        self.mode, self.name = mode, f"gRPC {tf.Mode.Name(mode)}"

    def run(self, operation):
        try:
            reply = API.Execute(tf.ExecuteRequest(operations=[operation], mode=self.mode), timeout=PATIENCE)
        except grpc.RpcError as error:
            raise Refused(error.details()) from None
        return raise_error_of(reply.results[0])

    def put(self, table, key, value):
        self.run(tf.Operation(table=table, write=tf.Write(row=messages(id=key, v=value))))

    def update(self, table, key, value):
        assignments = tf.Assignments(set=messages(v=value))
        self.run(tf.Operation(table=table, update=tf.Update(key=[message(key)], assignments=assignments)))

    def delete(self, table, key):
        self.run(tf.Operation(table=table, delete=tf.Delete(key=[message(key)])))


class GrpcSession(Grpc):
    def __init__(self):
        self.name = "gRPC Session"

    def run(self, operation):
        request = tf.SessionRequest(request=1, transaction=1, begin=True, operations=[operation], end=tf.COMMIT)
        [reply] = API.Session(iter([request]), timeout=PATIENCE)
        return raise_error_of(reply).results[0]


def request(method, path, body=None):
    connection = http.client.HTTPConnection("127.0.0.1", HTTP, timeout=PATIENCE)
    text = body and json.dumps(body, default=lambda raw: base64.b64encode(raw).decode())
    connection.request(method, f"/v1/{path}", text, {"Content-Type": "application/json"})
    response = connection.getresponse()
    reply = response.read().decode()
    connection.close()
    if response.status >= 300:
        raise Refused(reply)
    return json.loads(reply or "{}")


class Http:
    name, is_textual = "HTTP", True

    def put(self, table, key, value):
        request("PUT", f"tables/{table}/rows/{key}", {"v": value})

    def update(self, table, key, value):
        request("POST", "transaction", {"operations": [{"op": "update", "table": table, "key": key, "set": {"v": value}}]})

    def delete(self, table, key):
        request("DELETE", f"tables/{table}/rows/{key}")


def as_bytes(value):
    return value if isinstance(value, bytes) else str(value).encode()


def memcached(line, value=None):
    """Returns the first line of the reply."""
    with socket.create_connection(("127.0.0.1", MEMCACHED), PATIENCE) as connection:
        data = b"" if value is None else as_bytes(value) + b"\r\n"
        connection.sendall(line.format(length=len(data) - 2).encode() + b"\r\n" + data)
        reply = connection.makefile("rb").readline().decode().strip()
    if "_ERROR" in reply:
        raise Refused(reply)
    return reply


class Memcached:
    name, is_textual = "memcached", True

    def put(self, table, key, value):
        assert memcached(f"set {table}:{key} 0 0 {{length}}", "" if value is None else value) == "STORED"

    def update(self, table, key, value):
        assert memcached(f"replace {table}:{key} 0 0 {{length}}", "" if value is None else value) == "STORED"

    def delete(self, table, key):
        assert memcached(f"delete {table}:{key}") == "DELETED"


def command(*arguments):
    words = [os.environ["TWOFOLD"], *map(as_bytes, arguments), f"--api=127.0.0.1:{GRPC}"]
    done = subprocess.run(words, capture_output=True, text=True, check=False)
    if done.returncode:
        raise Refused(done.stderr)
    return done.stdout


class Commands:
    name, is_textual = "twofold set", True

    def put(self, table, key, value):
        command("set", table, f"id={key}", b"v=" + as_bytes("NULL" if value is None else value))

    update = put

    def delete(self, table, key):
        command("delete", table, key)


WRITERS = [Grpc(tf.TRANSACTION), Grpc(tf.INDEPENDENT), GrpcSession(), Http(), Memcached(), Commands()]
