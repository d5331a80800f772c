"""SCAN, KEYS, DBSIZE, RANDOMKEY, FLUSHDB and SWAPDB, which span all partitions."""

import itertools
import os
import sys

from suite import raises, run

import redis

PORT = int(os.environ["REDIS_PORT"])
client, other_node = (redis.Redis(port=port, db=5) for port in (PORT, PORT + 1))


def fill(count):
    client.flushdb()
    keys = [b"key:%04d" % number for number in range(count)]
    client.mset(dict.fromkeys(keys, 1))
    return keys


def test_a_small_database_takes_one_scan():
    keys = fill(5)
    cursor, found = client.scan()
    assert (cursor, sorted(found)) == (0, keys)
    assert client.scan(2**64 - 1) == client.scan(_type="list") == (0, [])
    assert {client.randomkey() for _ in range(100)} == set(keys)


def test_cursors_move_between_api_nodes_while_keys_change():
    keys, cursor, found = fill(2000), 0, []
    for step, node in enumerate(itertools.cycle([client, other_node])):
        cursor, some = node.scan(cursor, match="key:*", count=50)
        assert cursor < 2**53 and step < 45
        found += some
        client.set(f"new:{step}", 1)
        client.delete("absent", *some[-5:])
        if cursor == 0:
            break
    assert sorted(found) == keys
    assert len(client.keys()) == other_node.dbsize() > 1024


def test_an_expired_key_is_gone_for_every_command():
    client.flushdb()
    for _ in range(20):
        client.set("brief", 1, px=3)
        while client.exists("brief"):
            pass
        assert (client.keys(), client.scan(), client.randomkey(), client.dbsize()) == ([], (0, []), None, 0)


def test_a_transaction_sees_its_own_writes():
    deleted, replaced, kept = fill(3)
    pipeline = client.pipeline().delete(deleted, replaced).rpush(replaced, 1).set("a", 1).set("b", 1)
    *_, keys, size, lists = pipeline.keys().dbsize().scan(_type="list").execute()
    assert (sorted(keys), size, lists) == ([b"a", b"b", replaced, kept], 4, (0, [replaced]))
    replies = client.pipeline().set("c", 1).flushdb().randomkey().set("d", 1).randomkey().execute()
    assert replies[2:] == [None, True, b"d"]
    assert other_node.keys() == [b"d"]


def test_swapdb_keeps_pages_with_their_keys():
    keys, neighbour = fill(2), redis.Redis(port=PORT, db=6)
    elements = [b"%0100d" % number for number in range(500)]
    neighbour.rpush("list", *elements)
    client.swapdb(5, 6)
    assert client.lrange("list", 0, -1) == elements
    client.swapdb(6, 5)
    assert sorted(client.keys()) == keys
    assert "swapdb" in str(raises(redis.ResponseError, client.pipeline().swapdb(5, 6).execute))


run(sys.modules[__name__])
