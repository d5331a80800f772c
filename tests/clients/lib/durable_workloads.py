"""Requests of every protocol, with the facts that their replies state.

The three tables have the columns `key` and `value`. A row's value equals its key, except in the counters. Keys are never
reused and counters only grow, so a fact stays true unless a restart undoes it."""

import http.client
import json
import socket
from contextlib import ExitStack, closing
from functools import cached_property
from itertools import count
from typing import NamedTuple

import grpc
import pymysql
import redis_connection
import twofold_pb2 as tf
import twofold_pb2_grpc
from local_cluster import ports

PATIENCE = 120
SQL, GRPC, HTTP, MEMCACHED = (ports(f"{kind}_port", "api") for kind in ("sql", "grpc", "http", "memcached"))
ITEMS, STRINGS, CACHE = TABLES = ("items", "redis.db0", "memcached")
COUNTER, MEMORY_COUNTER = COUNTERS = (1, 2)
KEYS = count(10)
DUPLICATE_KEY = 1062
PIPELINE = 8


class Refused(Exception):
    """An error reply in a protocol whose client does not raise one."""


FAILURES = (Refused, OSError, EOFError, pymysql.MySQLError, grpc.RpcError, http.client.HTTPException)


class Fact(NamedTuple):
    """The value of a row, the minimum of a counter, or None for an absent row."""

    table: str
    key: int
    value: int | None

    def holds_for(self, value):
        return (value or 0) >= self.value if self.key in COUNTERS else value == self.value


class Issued(NamedTuple):
    """An AUTO_INCREMENT id."""

    id: int


def stored(table, keys):
    return [Fact(table, key, key) for key in keys]


def new_keys(number):
    return [next(KEYS) for _ in range(number)]


def literals(table, keys):
    return [str(key) if table == ITEMS else f"'{key}'" for key in keys]


def insertion(table, keys):
    columns, more = ("`key`, value, kind", ", 0") if table == STRINGS else ("`key`, value", "")
    return f"INSERT INTO {table} ({columns}) VALUES " + ", ".join(f"({k}, {k}{more})" for k in literals(table, keys))


def with_keys(table, keys):
    return f"FROM {table} WHERE `key` IN ({', '.join(literals(table, keys))})"


class Client(ExitStack):
    """Connections to one API node, each opened on first use. None of them retries."""

    def __init__(self, node, durability=None):
        super().__init__()
        self.node, self.durability = node, durability

    @cached_property
    def cursor(self):
        address = {"host": "127.0.0.1", "port": SQL[self.node], "user": "root", "database": "twofold"}
        choice = self.durability and f"SET durability = '{self.durability}'"
        connection = pymysql.connect(**address, autocommit=True, init_command=choice, read_timeout=PATIENCE)
        return self.enter_context(connection).cursor()

    def sql(self, statement):
        self.cursor.execute(statement)
        return self.cursor.fetchall()

    def values(self, table, keys):
        return {int(key): int(value) for key, value in self.sql(f"SELECT `key`, value {with_keys(table, keys)}")}

    @cached_property
    def redis_connection(self):
        return self.enter_context(closing(redis_connection.Connection(self.node)))

    def redis_replies(self, *commands):
        """Sends a pipeline, and yields each reply as it arrives."""
        self.redis_connection.socket.sendall(b"".join(redis_connection.encode(*words) for words in commands))
        for _ in commands:
            reply = self.redis_connection.read()
            if str(reply).startswith("-"):
                raise Refused(reply)
            yield reply

    def redis(self, *words):
        [reply] = self.redis_replies(words)
        return reply

    @cached_property
    def memcached_stream(self):
        connection = self.enter_context(socket.create_connection(("127.0.0.1", MEMCACHED[self.node]), PATIENCE))
        return connection, self.enter_context(connection.makefile("rb"))

    def memcached(self, *lines):
        """Returns the first line of the reply, or the value after a meta command's VA."""
        connection, replies = self.memcached_stream
        connection.sendall("".join(f"{line}\r\n" for line in lines).encode())
        reply = replies.readline()
        if reply.startswith(b"VA "):
            reply = replies.readline()
        if not reply.endswith(b"\r\n") or reply.startswith(b"SERVER_ERROR"):
            raise Refused(reply)
        return reply.decode().strip()

    @cached_property
    def http_connection(self):
        return self.enter_context(closing(http.client.HTTPConnection("127.0.0.1", HTTP[self.node], timeout=PATIENCE)))

    def http(self, method, key, body=None):
        """Returns the reply, or None if the row does not exist."""
        path = f"/v1/tables/{ITEMS}/rows/{key}" + (f"?durability={self.durability}" if self.durability else "")
        self.http_connection.request(method, path, body and json.dumps(body), {"Content-Type": "application/json"})
        response = self.http_connection.getresponse()
        text = response.read()
        if response.status == 404 and b"TF-1012" in text:
            return None
        if response.status >= 300:
            raise Refused(text)
        return json.loads(text or "{}")

    @cached_property
    def stub(self):
        # A shared subchannel would keep its reconnection backoff from an earlier kill.
        channel = grpc.insecure_channel(f"127.0.0.1:{GRPC[self.node]}", [("grpc.use_local_subchannel_pool", 1)])
        return twofold_pb2_grpc.TwofoldStub(self.enter_context(channel))

    def grpc(self, **operation):
        options = tf.Options(durability=tf.MEMORY_ONLY) if self.durability == "memory" else None
        request = tf.ExecuteRequest(operations=[tf.Operation(table=ITEMS, **operation)], options=options)
        return self.stub.Execute(request, timeout=PATIENCE).results[0]


def sql_autocommit(client, key):
    client.sql(insertion(ITEMS, [key]))
    return stored(ITEMS, [key])


def sql_many_rows(client, key):
    keys = [key, *new_keys(4)]
    client.sql(insertion(ITEMS, keys))
    return stored(ITEMS, keys)


def sql_transaction(client, key):
    deleted, kept = new_keys(2)
    client.sql("BEGIN")
    client.sql(insertion(ITEMS, [key, deleted]))
    client.sql(insertion(ITEMS, [kept]))
    client.sql(f"DELETE {with_keys(ITEMS, [deleted])}")
    client.sql("COMMIT")
    return [*stored(ITEMS, [key, kept]), Fact(ITEMS, deleted, None)]


def sql_auto_increment(client):
    """Deletes its row, so that a restart cannot derive the next id from the table."""
    client.sql("INSERT INTO serial VALUES (NULL)")
    issued = client.cursor.lastrowid
    yield Issued(issued)
    client.sql(f"DELETE FROM serial WHERE id = {issued}")


def redis_set(client, key):
    assert client.redis("SET", key, key) == "OK"
    return stored(STRINGS, [key])


def redis_pipeline(client, key, length=PIPELINE):
    keys = [key, *new_keys(length - 1)]
    for each, reply in zip(keys, client.redis_replies(*(("SET", each, each) for each in keys)), strict=True):
        assert reply == "OK", reply
        yield Fact(STRINGS, each, each)


def redis_multi(client, key):
    other = next(KEYS)
    *_, replies = client.redis_replies(["MULTI"], ["SET", key, key], ["SET", other, other], ["EXEC"])
    if replies != ["OK", "OK"]:
        raise Refused(replies)
    return stored(STRINGS, [key, other])


def redis_script(client, key):
    keys = [key, next(KEYS)]
    script = "for _, key in ipairs(KEYS) do redis.call('SET', key, key) end return #KEYS"
    assert client.redis("EVAL", script, len(keys), *keys) == len(keys)
    return stored(STRINGS, keys)


def redis_incr(client):
    return [Fact(STRINGS, COUNTER, client.redis("INCR", COUNTER))]


def memcached_set(client, key):
    assert client.memcached(f"set {key} 0 0 {len(str(key))}", key) == "STORED"
    return stored(CACHE, [key])


def http_put(client, key):
    assert client.http("PUT", key, {"value": key}) is not None
    return stored(ITEMS, [key])


def grpc_insert(client, key):
    client.grpc(insert=tf.Insert(row={"key": tf.Value(int_value=key), "value": tf.Value(int_value=key)}))
    return stored(ITEMS, [key])


# Each inserts a given key into its table.
WRITERS = {
    ITEMS: [sql_autocommit, sql_many_rows, sql_transaction, http_put, grpc_insert],
    STRINGS: [redis_set, redis_pipeline, redis_multi, redis_script],
    CACHE: [memcached_set],
}


def sql_select(client, key):
    return client.values(ITEMS, [key]).get(key)


def sql_scan(client, key):
    rows = client.sql(f"SELECT value FROM {ITEMS} WHERE `key` > {key - 1} AND `key` < {key + 1}")
    return rows[0][0] if rows else None


def sql_read_only_commit(client, key):
    client.sql("BEGIN")
    value = sql_select(client, key)
    client.sql("COMMIT")
    return value


def http_get(client, key):
    reply = client.http("GET", key)
    return reply and reply["row"]["value"]


def grpc_read(client, key):
    result = client.grpc(read=tf.Read(key=[tf.Value(int_value=key)]))
    return result.row.columns["value"].int_value if result.existed else None


def redis_get(client, key):
    value = client.redis("GET", key)
    return value and int(value)


def memcached_get(client, key):
    value = client.memcached(f"mg {key} v")
    return None if value == "EN" else int(value)


# Each returns the value of a given key in its table, or None.
READERS = {
    ITEMS: [sql_select, sql_scan, sql_read_only_commit, http_get, grpc_read],
    STRINGS: [redis_get],
    CACHE: [memcached_get],
}


def sql_duplicate_key(client, key):
    try:
        client.sql(insertion(ITEMS, [key]))
    except pymysql.IntegrityError as error:
        assert error.args[0] == DUPLICATE_KEY, error
    return key


def redis_setnx(client, key):
    assert client.redis("SETNX", key, key) in (0, 1)
    return key


def memcached_add(client, key):
    assert client.memcached(f"add {key} 0 0 {len(str(key))}", key) in ("STORED", "NOT_STORED")
    return key


def sql_delete(client, key):
    client.sql(f"DELETE {with_keys(ITEMS, [key])}")


def redis_del(client, key):
    assert client.redis("DEL", key) in (0, 1)


def memcached_delete(client, key):
    assert client.memcached(f"delete {key}") in ("DELETED", "NOT_FOUND")


# Writes that have no effect on a present row, and on an absent one. Like readers, they return the row's value.
INSERTERS = {ITEMS: sql_duplicate_key, STRINGS: redis_setnx, CACHE: memcached_add}
DELETERS = {ITEMS: sql_delete, STRINGS: redis_del, CACHE: memcached_delete}
