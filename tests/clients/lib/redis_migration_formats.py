"""Each type at each boundary of its encodings, to and from a server of each RDB format.

LARGE=1 adds the boundaries that take long: collections of 2^14 items, and the largest items that Twofold stores.
"""

import contextlib
import os
import random
import sys
import tempfile
from pathlib import Path

import suite
from redis_migration_support import (
    PORT,
    Client,
    Process,
    catch_up,
    contents,
    cutover,
    empty_cluster,
    exporting,
    importing,
    redis_server,
)

SERVERS = {
    "redis-7": os.environ["REDIS_7"],
    "redis-8.8": os.environ["REDIS_8"],
    "valkey-9.0": os.environ["VALKEY_9_0"],
    "valkey-9.1": os.environ["VALKEY_9_1"],
}
IS_LARGE = os.environ.get("LARGE") == "1"
FUTURE = 1 << 42


def around(*numbers):
    return sorted({number + step for number in numbers for step in (-1, 0, 1)})


# The limits of integers as text, of compression, and of the lengths in files and listpacks. A listpack entry has a header of 2 or
# 5 bytes, and its trailer grows at 2^7 and 2^14.
LENGTHS = around(1, 11, 20, 63, 127 - 5, 127 - 2, 4095, 16383 - 5, 16383)
INTEGERS = [*around(0, *(sign << bits for bits in (7, 12, 15, 23, 31, 63) for sign in (1, -1))), "-0", "007", "+1", "1.0"]
COUNTS = [1, 63, 64, 100, 101, 127, 128, *([16383, 16384] if IS_LARGE else [])]
SCORES = ["-inf", "inf", 0.1, 1e300, 5e-324, *(number for number in INTEGERS if isinstance(number, int) and number)]
# The distances between the expiry times of fields, and the parts of stream IDs, are encoded as lengths.
DISTANCES = around(1, 63, 127, 16383, 2**32 - 1)
COMPACT = {
    "hash-max-listpack-entries": 20000,
    "hash-max-listpack-value": 1 << 21,
    "zset-max-listpack-entries": 20000,
    "zset-max-listpack-value": 1 << 21,
    "set-max-listpack-entries": 20000,
    "set-max-listpack-value": 1 << 21,
    "set-max-intset-entries": 20000,
    "list-max-listpack-size": -5,
    "stream-node-max-bytes": 0,
    "stream-node-max-entries": 0,
}
GENERAL = dict.fromkeys(COMPACT, 0) | {"list-max-listpack-size": 1, "list-compress-depth": 1, "stream-node-max-entries": 1}


def flat(pairs):
    return [word for pair in pairs for word in pair]


def collections(name, items):
    """The commands that put the items into a key of each type."""
    pairs = list(zip(items, reversed(items), strict=True))
    yield "RPUSH", f"list {name}", *items
    yield "SADD", f"set {name}", *items
    yield "ZADD", f"zset {name}", *flat((SCORES[n % len(SCORES)], item) for n, item in enumerate(items))
    yield "HSET", f"hash {name}", *flat(pairs)
    yield "HSET", f"expiring {name}", *flat(pairs)
    for item, distance in zip(items, DISTANCES, strict=False):
        yield "HPEXPIREAT", f"expiring {name}", FUTURE + distance, "FIELDS", 1, item
    for n, pair in enumerate(pairs):
        yield "XADD", f"stream {name}", f"{n + 1}-0", *pair
    yield "XGROUP", "CREATE", f"stream {name}", "group", 0
    yield "XREADGROUP", "GROUP", "group", "reader", "STREAMS", f"stream {name}", ">"


def boundaries():
    rng = random.Random(1)
    groups = {
        "random": [rng.randbytes(length) for length in LENGTHS],
        "compressible": ["x" * length for length in LENGTHS],
        "integers": INTEGERS,
        **{f"of {bits} bits": [-(1 << bits - 1), 0, (1 << bits - 1) - 1] for bits in (16, 32, 64)},
        **{f"of {count}": range(count) for count in COUNTS},
    }
    if IS_LARGE:
        groups["large"] = [rng.randbytes(length) for length in (65535, 65536, 1 << 18)]
    for name, items in groups.items():
        yield from collections(name, items)
    for n, item in enumerate([*groups["random"], *groups["compressible"], *INTEGERS]):
        yield "SET", f"string {n}", item
    for length in around(1, 63):
        yield "SET", "k" * length, 1, "PXAT", FUTURE + length
    for part in [*DISTANCES[1:], 2**63 - 1, 2**63, 2**64 - 1]:
        yield "XADD", "ids", f"{part}-0", "a", 1
        yield "XADD", "ids", f"{part}-{part}", "a", 1
        yield "XGROUP", "CREATE", "ids", f"at {part}", f"{part}-{part}"
    yield "XDEL", "ids", "63-63"
    for length in around(63, 4095):
        yield "XGROUP", "CREATE", "empty", "g" * length, 0, "MKSTREAM"
        yield "XGROUP", "CREATECONSUMER", "empty", "g" * length, "c" * length
    yield "PEXPIREAT", "expiring integers", FUTURE << 1
    yield "PFADD", "sketch", *INTEGERS
    yield "GEOADD", "places", 13.361389, 38.115556, "Palermo"
    if IS_LARGE:
        yield "SET", "string large", rng.randbytes(2**21 - 6)
        yield "RPUSH", "list largest", rng.randbytes(1 << 20), "after"
        yield "HSET", "hash largest", "f", rng.randbytes((1 << 20) - 1)
        yield "XADD", "stream largest", "1-1", "f", rng.randbytes((1 << 20) - 16)
        # The count in the header of a listpack ends at 2^16 - 1.
        for count in around(32763):
            yield "XADD", f"stream with {count} fields", "1-1", *flat((n, 1) for n in range(count))


def fill(client):
    client("FLUSHALL")
    for command in boundaries():
        client(*command)


def assert_holds(client, expected, way):
    found = contents(client.port)
    assert found.keys() == expected.keys(), (way, found.keys() ^ expected.keys())
    for (db, key), (kind, value, _) in expected.items():
        assert found[db, key] == expected[db, key], (way, key)
        # Reading backwards follows the trailers of the listpack entries.
        if kind == "stream":
            assert client("XREVRANGE", key, "+", "-")[::-1] == value[: client("XLEN", key)], (way, key)


def copy_keys(source, target):
    target("FLUSHALL")
    keys = source("KEYS", "*")
    for key, payload in zip(keys, source.pipeline([("DUMP", key) for key in keys]), strict=True):
        target("RESTORE", key, max(source("PEXPIRETIME", key), 0), payload, "ABSTTL")


@contextlib.contextmanager
def rdb_format(name):
    Client(PORT)("CONFIG", "SET", "rdb-format", name)
    try:
        yield
    finally:
        Client(PORT)("CONFIG", "SET", "rdb-format", "auto")


@contextlib.contextmanager
def rdb_file():
    """Yields a directory with the cluster's dump.rdb."""
    with tempfile.TemporaryDirectory() as directory:
        Process("redis-cli", "-p", PORT, "--rdb", Path(directory, "dump.rdb")).run(0, "finished with success")
        yield directory


def test_boundaries_reach_each_server():
    cluster = Client(PORT)
    fill(cluster)
    for name, program in SERVERS.items():
        with rdb_format(name), redis_server("--sanitize-dump-payload", "yes", program=program) as server:
            fill(server)
            expected = contents(server.port)
            copy_keys(cluster, server)
            assert_holds(server, expected, f"DUMP to {name}")
            exporting(server.port, "--once", "--replace").run()
            assert_holds(server, expected, f"export to {name}")
            with rdb_file() as directory, redis_server("--dir", directory, program=program) as loaded:
                assert_holds(loaded, expected, f"file to {name}")


def test_boundaries_come_from_each_server():
    cluster = Client(PORT)
    for name, program in SERVERS.items():
        for settings in [COMPACT, GENERAL]:
            with redis_server(*flat((f"--{key}", value) for key, value in settings.items()), program=program) as server:
                fill(server)
                assert (server("OBJECT", "ENCODING", "hash random") == b"listpack") == (settings is COMPACT)
                expected = contents(server.port)
                copy_keys(server, cluster)
                assert_holds(cluster, expected, f"DUMP from {name}")
                importing(server.port, "--replace", "--cutover").run()
                assert_holds(cluster, expected, f"file from {name}")


def test_every_dump_has_the_chosen_format():
    cluster = empty_cluster()
    cluster("HSETEX", "small", "PXAT", FUTURE, "FIELDS", 1, "a", 1)
    # Too large for a data node's reply.
    cluster("HSETEX", "large", "PXAT", FUTURE, "FIELDS", 6, *flat((n, "x" * 800_000) for n in range(6)))
    script = "redis.call('HSET', KEYS[1], 'b', 2) redis.call('HLEN', KEYS[1]) return redis.call('DUMP', KEYS[1])"

    def versions():
        payloads = [cluster("DUMP", "small"), cluster("dump", "large"), cluster("EVAL", script, 1, "small")]
        payloads += cluster.pipeline([["MULTI"], ("RENAME", "small", "small"), ("DUMP", "small"), ["EXEC"]])[-1][1:]
        for order in ["key", "connection"]:
            cluster("CONFIG", "SET", "pipeline-order", order)
            payloads += cluster.pipeline([("DUMP", "absent"), ("DUMP", "small")])[1:]
        return [payload[-10] for payload in payloads]

    assert cluster("CONFIG", "GET", "rdb-format")[1] == b"auto" and versions() == [12] * 6
    with rdb_format("Valkey-9.1"):
        assert "redis-8.8, valkey-9.0" in cluster.pipeline([("CONFIG", "SET", "rdb-format", "valkey")])[0]
        assert cluster("CONFIG", "GET", "rdb-format")[1] == b"valkey-9.1" and versions() == [80] * 6


def test_the_default_format_crashes_no_server():
    cluster, entry = empty_cluster(), [b"1-1", [b"f", b"x" * 16378]]
    cluster("XADD", "stream", entry[0], *entry[1])
    for name, program in SERVERS.items():
        with redis_server(program=program) as server:
            [reply] = server.pipeline([("RESTORE", "stream", 0, cluster("DUMP", "stream"))])
            assert ("payload version" not in str(reply)) == (name == "redis-8.8"), (name, reply)
            assert server("XREVRANGE", "stream", "+", "-") == [entry] * (name == "redis-8.8")
    with tempfile.TemporaryDirectory() as directory:
        Process("redis-cli", "-p", PORT, "--rdb", Path(directory, "dump.rdb")).run(1)
    assert "set rdb-format" in "".join(log.read_text() for log in Path(os.environ["CLUSTER_DIR"]).glob("api*.log"))


def test_a_server_that_refuses_a_file_logs_the_remedy():
    empty_cluster()("HSETEX", "session", "PXAT", FUTURE, "FIELDS", 1, "a", 1)
    warning = 'key "session" in database 0 has expiring hash fields'
    with rdb_file() as directory:
        valkey = Process(SERVERS["valkey-9.1"], "--port", 0, "--unixsocket", "socket", "--dir", directory)
        assert "change rdb-format" in valkey.run(1, warning)
    logs = "".join(log.read_text() for log in Path(os.environ["CLUSTER_DIR"]).glob("api*.log"))
    assert "see rdb-format" in logs and warning not in logs


def test_field_expiry_is_followed_from_valkey():
    cluster, latest = empty_cluster(), 2**46 - 1
    with redis_server(program=SERVERS["valkey-9.1"]) as valkey:
        valkey("HSETEX", "distant", "PXAT", 1 << 60, "FIELDS", 1, "a", 1)
        with importing(valkey.port) as process:
            process.prints("following Redis")
            script = f"""hsetex distant pxat {1 << 60} fields 2 b 1 c 1; hpexpireat distant {1 << 61} fields 1 c;
                hsetex expiring fnx ex 9000 fields 6 a 1 b 1 c 1 d 1 e 1 f 1; hexpire expiring 9999 gt fields 1 a;
                hgetex expiring persist fields 1 b; hgetex expiring px 8000000 fields 1 c; hincrby expiring d 1;
                hincrbyfloat expiring e 0.5; hsetex expiring keepttl fields 1 a 2; hgetdel expiring fields 1 f"""
            for command in script.split(";"):
                valkey(*command.split())
            valkey("RESTORE", "expiring copy", 0, valkey("DUMP", "expiring"))
            catch_up(process, valkey, cluster)
            cutover().run()
        assert cluster("HPEXPIRETIME", "distant", "FIELDS", 3, "a", "b", "c") == [latest] * 3
        assert_holds(cluster, contents(valkey.port), "replication")


if __name__ == "__main__":
    suite.run(sys.modules[__name__])
