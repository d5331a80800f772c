"""Who chooses the durability of a commit: the request, the API node, the table or the cluster."""

import json
import os
import socket
import sys
import time
import urllib.request
from contextlib import contextmanager
from itertools import count

import grpc_client
import pymysql
import redis_connection
import suite
import twofold_pb2 as tf
from local_cluster import connect, twofold, until

SQL_PORT = int(os.environ["SQL_PORT"])
EPOCH_SECONDS = 0.5
WRITES = 20
PROTOCOLS = ("sql", "grpc", "http", "redis", "memcached")
TABLES = ("items", "redis.db0", "memcached")
NUMBERS = count(1)


def sql(statement):
    return connect(SQL_PORT)(statement)


def insertion(table="items"):
    return tf.Operation(table=table, insert=tf.Insert(row={"id": grpc_client.number(next(NUMBERS))}))


def waits(write):
    """Whether a write waits for the disks. One that does ends its epoch, so the next write of a series has a later one."""

    def epoch():
        return grpc_client.execute(insertion("probes"), options=tf.Options(durability=tf.MEMORY_ONLY)).epoch

    began, first = time.monotonic(), epoch()
    for _ in range(WRITES):
        write()
    ended = epoch() - first
    by_time = (time.monotonic() - began) / EPOCH_SECONDS + 1
    if ended >= WRITES:
        return True
    assert ended <= by_time + WRITES / 4, f"only some writes waited: {ended} epochs"
    return False


def by_sql(*settings):
    session = connect(SQL_PORT)
    for setting in settings:
        session(f"SET durability = {setting}")
    return lambda: session(f"INSERT INTO items VALUES ({next(NUMBERS)})")


def by_grpc(durability=tf.DURABILITY_DEFAULT):
    return lambda: grpc_client.execute(insertion(), options=tf.Options(durability=durability))


def by_grpc_query():
    request = tf.SqlRequest(sql=f"INSERT INTO twofold.items VALUES ({next(NUMBERS)})")
    list(grpc_client.API.Query(request, timeout=grpc_client.PATIENCE))


def by_http(query=""):
    def write():
        url = f"http://127.0.0.1:{os.environ['HTTP_PORT']}/v1/tables/items/rows{query}"
        body = json.dumps({"id": next(NUMBERS)}).encode()
        urllib.request.urlopen(urllib.request.Request(url, body, {"Content-Type": "application/json"})).close()

    return write


def by_redis():
    redis = redis_connection.Connection()

    def write():
        assert redis("INCR counter") > 0

    write()
    return write


def by_memcached():
    stream = socket.create_connection(("127.0.0.1", int(os.environ["MEMCACHED_PORT"]))).makefile("rwb", buffering=0)

    def write():
        stream.write(b"set item 0 0 1\r\nx\r\n")
        assert stream.readline() == b"STORED\r\n"

    return write


def waiting():
    """The protocols whose writes wait if they choose nothing."""
    writers = (by_sql(), by_grpc(), by_http(), by_redis(), by_memcached())
    return {protocol for protocol, write in zip(PROTOCOLS, writers, strict=True) if waits(write)}


@contextmanager
def tables_with(level):
    for table in TABLES:
        sql(f"ALTER TABLE {table} DURABILITY = {level}")
    try:
        yield
    finally:
        for table in TABLES:
            sql(f"ALTER TABLE {table} DURABILITY = DEFAULT")


def restart_with(**environment):
    # A running node would restart with the environment that it has.
    twofold("cluster", "kill", "api1")
    twofold("cluster", "restart", "api1", **environment)
    request = tf.ListTablesRequest()
    grpc_client.API.ListTables(request, timeout=grpc_client.PATIENCE, wait_for_ready=True)


def options_of(table):
    database, name = table.split(".")
    where = f"table_schema = '{database}' AND table_name = '{name}'"
    return sql(f"SELECT create_options FROM information_schema.tables WHERE {where}")[0][0]


def error_of(statement):
    return suite.raises(pymysql.MySQLError, lambda: sql(statement)).args[0]


def redis_flushing():
    return redis_connection.Connection()("CONFIG GET appendfsync")[1]


def test_every_protocol_waits_by_default():
    assert waiting() == set(PROTOCOLS)
    assert redis_flushing() == "always"


def test_a_request_chooses():
    assert not any(map(waits, [by_sql("'memory'"), by_grpc(tf.MEMORY_ONLY), by_http("?durability=memory")]))
    assert all(map(waits, [by_sql("'memory'", "DEFAULT"), by_sql("'memory'", "'default'"), by_grpc(tf.MEMORY)]))
    assert sql("SELECT @@durability") == [("DEFAULT",)]


def test_a_table_chooses_unless_the_request_does():
    with tables_with("MEMORY"):
        assert waiting() == set()
        assert all(map(waits, [by_sql("'disk'"), by_grpc(tf.DISK), by_http("?durability=disk")]))
        assert waits(lambda: grpc_client.execute(insertion(), insertion("probes")))
        assert options_of("redis.db0_pages") == "durability=MEMORY"
    assert options_of("redis.db0_pages") == ""
    assert error_of("ALTER TABLE redis.db0_pages DURABILITY = MEMORY") == 1235
    assert error_of("ALTER TABLE redis.db0 DURABILITY = 'tape'") == 1064


def test_the_cluster_chooses_unless_the_table_does():
    twofold("config", "set", "durability", "memory")
    try:
        until(lambda: grpc_client.execute(insertion()).epoch == grpc_client.execute(insertion()).epoch)
        assert waiting() == set()
        assert redis_flushing() == "everysec"
        with tables_with("'disk'"):
            assert waiting() == set(PROTOCOLS)
    finally:
        twofold("config", "unset", "durability")
    assert 'must be "disk" or "memory"' in twofold("config", "set", "durability", "tape", check=False)


def test_a_session_keeps_the_last_choice_of_a_transaction():
    session = grpc_client.Session()

    def transaction(first, last):
        def write():
            session.run(1, insertion(), begin=True, options=tf.Options(durability=first))
            assert session.run(1, end=tf.COMMIT, options=tf.Options(durability=last)).state == tf.COMMITTED

        return write

    assert not waits(transaction(tf.MEMORY_ONLY, tf.DURABILITY_DEFAULT))
    assert waits(transaction(tf.MEMORY_ONLY, tf.DISK))
    with tables_with("MEMORY"):
        assert waits(transaction(tf.DISK, tf.DURABILITY_DEFAULT))
    session.close()


def test_an_api_node_chooses_for_one_protocol_unless_the_request_does():
    for chosen in [{"sql", "http", "redis"}, {"grpc", "memcached"}]:
        restart_with(**{f"TWOFOLD_{protocol.upper()}_DURABILITY": "memory" for protocol in chosen})
        with tables_with("DISK"):
            assert waiting() == set(PROTOCOLS) - chosen
        assert redis_flushing() == ("everysec" if "redis" in chosen else "always")
        assert waits(by_grpc_query) == ("grpc" not in chosen)
        assert waits(by_sql("'disk'", "DEFAULT")) == ("sql" not in chosen)
        assert sql("SELECT @@durability") == [("MEMORY" if "sql" in chosen else "DEFAULT",)]
        assert all(map(waits, [by_sql("'disk'"), by_grpc(tf.DISK), by_http("?durability=disk")]))
    restart_with()


def test_publishing_never_waits():
    subscriber, publisher = redis_connection.Connection(), redis_connection.Connection()
    subscriber("SUBSCRIBE news")

    def publish():
        assert publisher("PUBLISH news text") == 1

    assert not waits(publish)
    subscriber.close()


def test_the_option_stays_with_its_table():
    session = connect(SQL_PORT)
    session("CREATE TABLE kept (id INT PRIMARY KEY, n INT UNIQUE) DURABILITY = MEMORY")
    for statement in [
        "ALTER TABLE kept ADD m INT",
        "ALTER TABLE kept FORCE",
        "TRUNCATE kept",
        "CREATE TABLE alike LIKE kept",
        "DROP TABLE kept",
        "RENAME TABLE alike TO kept",
    ]:
        session(statement)
    [(_, text)] = session("SHOW CREATE TABLE kept")
    assert text.endswith(" /*!99999 DURABILITY=MEMORY */"), text
    session("DROP TABLE kept")
    session(text)
    backup = os.path.join(os.environ["TWOFOLD_CLUSTER_DIR"], "backup")
    twofold("backup", "create", "--to", backup)
    session("ALTER TABLE kept DURABILITY DISK, ALGORITHM = INSTANT")
    assert options_of("twofold.kept") == "durability=DISK"
    twofold("restore", "--from", backup, "--table", "kept", "--overwrite")
    until(lambda: options_of("twofold.kept") == "durability=MEMORY")
    assert "durability memory\n" in twofold("table", "show", "kept")
    assert error_of("ALTER TABLE kept DURABILITY = TAPE") == 1064


if __name__ == "__main__":
    twofold("config", "set", "epoch_ms", int(EPOCH_SECONDS * 1000))
    for name in ("items", "probes"):
        sql(f"CREATE TABLE {name} (id BIGINT PRIMARY KEY)")
    by_redis()
    suite.run(sys.modules[__name__])
