"""redis-cli and redis-py. The second API node has a certificate."""

import os
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor

import suite
from redis_connection import PATIENCE, PORT, Connection, encode, sql

import redis

CERTIFICATE = os.environ["CERTIFICATE"]


def connect(node=0, **options):
    return redis.Redis("127.0.0.1", PORT + node, decode_responses=True, socket_timeout=PATIENCE, **options)


def cli(*arguments, stdin=b""):
    command = ["redis-cli", "-h", "127.0.0.1", "-p", str(PORT + 1), *arguments]
    return subprocess.check_output(command, input=stdin, timeout=PATIENCE).decode().strip()


def test_redis_cli():
    assert cli("--pipe", stdin=encode("INCR", "cli") * 100).endswith("errors: 0, replies: 100")
    assert cli("-3", stdin=b"HSET cli:hash a 1\nHGETALL cli:hash\n").split() == ["1", "a", "1"]
    assert cli("--tls", "--cacert", CERTIFICATE, "GET", "cli") == "100"


def test_redis_py():
    for protocol in (2, 3):
        client, key = connect(protocol=protocol, client_name="test"), f"py{protocol}"
        assert client.pipeline().hset(key, "a", 1).expire(key, 600).hgetall(key).execute() == [1, True, {"a": "1"}]
        assert client.info()["role"] == "master" and client.info("keyspace")["db0"]["keys"] > 0
        assert client.client_info()["name"] == "test" and client.command()["get"]["arity"] == 2
        assert client.config_get("databases") == {"databases": "16"} and client.wait(1, 0) == 1
        with connect(1, protocol=protocol).pubsub() as subscriber:
            subscriber.subscribe(key)
            assert subscriber.get_message(timeout=PATIENCE)["type"] == "subscribe"
            assert client.publish(key, "hello") == 1 and subscriber.get_message(timeout=PATIENCE)["data"] == "hello"


def test_redis_py_lock():
    def increment(node):
        client = connect(node)
        with client.lock("lock", timeout=PATIENCE, sleep=0.01) as lock:
            value = int(client.get("locked") or 0)
            assert lock.extend(1) and client.set("locked", value + 1)
        return value

    with ThreadPoolExecutor(4) as pool:
        assert sorted(pool.map(increment, [0, 1] * 4)) == list(range(8))


def test_tls():
    sql("CREATE USER tls IDENTIFIED BY 'secret' REQUIRE SSL", "GRANT ALL ON redis.db0 TO tls")
    assert Connection(1)("AUTH tls secret").startswith("-WRONGPASS")
    client, text = connect(1, username="tls", password="secret", ssl=True, ssl_ca_certs=CERTIFICATE), "x" * 200_000
    assert client.set("tls", text) and client.get("tls") == text


def test_a_root_password_requires_auth():
    sql("ALTER USER root@localhost IDENTIFIED BY 'secret'")
    assert connect(password="secret").get("cli") == "100"
    client = Connection()
    assert all(reply.startswith("-NOAUTH") for reply in client.pipeline("GET cli", "HELLO 3", "MULTI", "INFO"))
    replies = client.pipeline("AUTH secret", "EXISTS" + " cli" * 20, "RESET", "GET cli")
    assert replies == ["OK", 20, "RESET", "-NOAUTH Authentication required."]
    assert client("AUTH", "x" * 20_000) == "-ERR Protocol error: unauthenticated bulk length"
    sql("ALTER USER root@localhost IDENTIFIED BY ''", password="secret")


if __name__ == "__main__":
    suite.run(sys.modules[__name__])
