"""Blocking stream reads, client tracking and keyspace notifications, across two API nodes."""

import sys

import suite
from redis_connection import Connection, sql, until, user

first = Connection()


def resp3(node=0, *lines):
    client = Connection(node)
    client("HELLO 3")
    assert all(client(line) == "OK" for line in lines)
    return client


def invalidation(*keys):
    return ("invalidate", list(keys))


def assert_silent(client):
    """Fails if the client gets a message before one that a later write on the other node causes."""
    client("GET sentinel:key")
    Connection(1 - client.node)("INCR sentinel:key")
    assert client.read() == invalidation("sentinel:key")


def test_an_entry_wakes_every_reader_and_one_consumer():
    assert first("XGROUP CREATE news g $ MKSTREAM") == "OK"
    readers = [Connection(node).block("XREAD BLOCK 0 STREAMS none news $ $") for node in (0, 1, 1)]
    consumers = [Connection(1).block(f"XREADGROUP GROUP g c{n} COUNT 1 BLOCK 0 STREAMS news >") for n in range(3)]
    for number, consumer in enumerate(consumers[:2], 1):
        assert first(f"XADD news {number}-0 n {number}") == f"{number}-0"
        assert consumer.read() == [["news", [[f"{number}-0", ["n", str(number)]]]]]
    assert all(reader.read()[0][1][0] == ["1-0", ["n", "1"]] for reader in readers)
    assert first("XPENDING news g") == [2, "1-0", "2-0", [["c0", "1"], ["c1", "1"]]]
    first("DEL news")
    assert consumers[2].read().startswith("-UNBLOCKED")


def test_a_blocked_reader_does_not_poll():
    first.pipeline("XADD idle 1-0 a b", "XADD idle 2-0 a b", "XDEL idle 2-0")
    reader = Connection(1)
    reader("CONFIG RESETSTAT")
    assert reader("XREAD BLOCK 500 STREAMS idle 1-0") is None
    assert "keyspace_hits:1\r" in reader("INFO stats")


def test_reads_are_invalidated_from_every_node():
    cache = resp3(0, "CLIENT TRACKING on")
    for writer, line in [
        (Connection(0), "SET cached 1"),
        (Connection(1), "APPEND cached 2"),
        (Connection(1), "EVAL return(redis.call('del','cached')) 0"),
        (Connection(0), "MSET cached 1 other 2"),
        (Connection(0), "RENAME other cached"),
    ]:
        cache("GET cached")
        writer(line)
        assert cache.read() == invalidation("cached"), line
    cache("GET cached")
    assert cache("INCR cached") == 3 and cache.read() == invalidation("cached")
    cache("EVAL return(redis.call('get','cached')) 0")
    sql("DELETE FROM redis.db0 WHERE `key` = 'cached'", "COMMIT")
    assert cache.read() == invalidation("cached")
    assert_silent(cache)


def test_expiry_and_flushes_invalidate():
    cache, writer = resp3(1, "CLIENT TRACKING on BCAST PREFIX brief PREFIX fields"), resp3(0, "SELECT 3")
    writer("HSET fields a 1 b 2")
    assert cache.read() == invalidation("fields")
    for line, key in [("SET brief 1 PX 300", "brief"), ("HPEXPIRE fields 300 FIELDS 1 a", "fields")]:
        writer(line)
        # The first message is for the write, and the second for the expiry.
        assert [cache.read(), cache.read()] == [invalidation(key)] * 2
    assert writer.pipeline("HKEYS fields", "FLUSHDB") == [["b"], "OK"] and cache.read() == ("invalidate", None)


def test_a_reply_never_overtakes_an_invalidation_from_its_own_node():
    for mode, write, message, rounds in [
        ("on", "INCR ordered", invalidation("ordered"), 100),
        ("on BCAST PREFIX ordered", "INCR ordered", invalidation("ordered"), 100),
        ("on", "FLUSHDB", ("invalidate", None), 3),
    ]:
        cache = resp3(0, f"CLIENT TRACKING {mode}")
        for _ in range(rounds):
            cache("GET ordered")
            first(write)
            assert [cache("PING"), cache.read()] == [message, "PONG"], mode
        cache("CLIENT TRACKING off")


def test_tracking_modes():
    optin = resp3(0, "CLIENT TRACKING on OPTIN NOLOOP")
    optin.pipeline("GET ignored", "CLIENT CACHING yes", "GET chosen", "GET ignored", "SET chosen 1")
    first.pipeline("SET ignored 1", "SET chosen 2")
    assert optin.read() == invalidation("chosen") and optin("PING") == "PONG"

    target, plain = Connection(), Connection()
    number = target("CLIENT ID")
    target("SUBSCRIBE __redis__:invalidate")
    assert plain("CLIENT TRACKING on BCAST PREFIX user: REDIRECT", number) == "OK"
    assert "overlaps" in plain("CLIENT TRACKING on BCAST PREFIX us")
    Connection(1).pipeline("SET other:1 a", "SET user:1 a")
    assert target.read() == ["message", "__redis__:invalidate", ["user:1"]]
    assert plain("CLIENT TRACKINGINFO") == ["flags", ["on", "bcast"], "redirect", number, "prefixes", ["user:"]]
    assert user("stranger", "SELECT ON redis.*")("CLIENT TRACKING on REDIRECT", number).startswith("-ERR The client ID")


def test_notifications_name_each_event_in_order():
    assert first("CONFIG SET notify-keyspace-events KEA") == "OK"
    until(lambda: Connection(1)("CONFIG GET notify-keyspace-events")[1] == "AKE")
    subscriber = Connection(1)
    subscriber("SUBSCRIBE __keyspace@0__:k")
    large = " ".join(["x" * 100] * 40)
    script = "redis.call('rpush','k',1);redis.call('lpop','k');redis.call('lset','k',20,1);redis.call('rpop','k')"
    steps = [
        ("SET k 1 EX 100", "set expire"),
        ("SETNX k 2", ""),
        ("PERSIST k", "persist"),
        ("RENAME k j", "rename_from"),
        ("RENAME j k", "rename_to"),
        ("GETDEL k", "del"),
        (f"RPUSH k {large}", "rpush"),
        (f"EVAL {script} 0", "rpush lpop lset rpop"),
        ("LTRIM k 1 0", "ltrim del"),
        ("XADD k MAXLEN 0 * a b", "xadd xtrim"),
        ("XGROUP CREATE k g $", "xgroup-create"),
        ("ZUNIONSTORE k 1 none", "del"),
        ("HSETEX k PX 9000 FIELDS 2 a 1 b 2", "hset hexpire"),
        ("HPEXPIRE k 1 FIELDS 1 a", "hexpire hexpired"),
        ("PEXPIRE k 1", "expire expired"),
        ("HSETEX k PX 50 FIELDS 1 a 1", "hset hexpire hexpired del"),
    ]
    for line, events in steps:
        first(line)
        assert [subscriber.read()[2] for _ in events.split()] == events.split(), line
    assert subscriber("PING") == ["pong", ""]


def test_events_reveal_only_readable_databases():
    limited = user("limited", "SELECT ON redis.db0", "ALL ON redis.channels")
    limited("PSUBSCRIBE __keyevent@*__:set")
    first.pipeline("SELECT 1", "SET secret 1", "SELECT 0")
    first("SET public 1")
    assert limited.read()[2:] == ["__keyevent@0__:set", "public"] and limited("PING") == ["pong", ""]
    assert first("CONFIG SET notify-keyspace-events", "") == "OK"


if __name__ == "__main__":
    suite.run(sys.modules[__name__])
