"""The requests and the memory that scripts on shared keys, pipelined writes and large copies need."""

import sys
import time
from concurrent.futures import ThreadPoolExecutor
from urllib.request import urlopen

import suite
from redis_connection import PORT, Connection, encode, user

ADD = "local id = redis.call('incr', 'id') redis.call('hset', 'job:' .. id, 'state', 'new') redis.call('lpush', 'wait', id)"
TAKE = "local id = redis.call('rpop', 'wait') redis.call('incr', 'id') return redis.call('hget', 'job:' .. id, 'state')"
first = Connection()


def requests():
    """The number of requests that the first API node has sent to data nodes."""
    # Its threads publish their counters once a second.
    time.sleep(1.2)
    with urlopen(f"http://127.0.0.1:{PORT - 6379 + 9464}/metrics") as page:
        return sum(int(line.split()[1]) for line in page if line.startswith(b"twofold_client_submitted_total"))


def run(script, times, node=0):
    client = Connection(node)
    for _ in range(times):
        client.send("EVAL", script, 0)
    return [client.read() for _ in range(times)]


def test_queued_scripts_share_their_requests():
    for script, reply in [(ADD, None), (TAKE, "new")]:
        before = requests()
        assert run(script, 1000) == [reply] * 1000
        assert requests() - before < 700, script


def test_scripts_in_opposite_orders_take_effect_once():
    first("FLUSHDB")
    run(ADD, 200)
    with ThreadPoolExecutor(8) as pool:
        replies = list(pool.map(lambda n: run([ADD, TAKE][n % 2], 50, n // 4), range(8)))
    assert replies[1::2] == [["new"] * 50] * 4
    assert first.pipeline("GET id", "LLEN wait", "DBSIZE") == ["600", 200, 402]


def test_a_key_that_was_always_new_may_exist():
    first("FLUSHDB")
    first("HSET job:90 owner other")
    run(ADD, 100)
    assert first.pipeline("HLEN job:90", "HLEN job:91", "LLEN wait") == [2, 1, 100]


def test_a_script_does_not_wait_for_members_that_were_always_new():
    first("FLUSHDB")
    first("ZADD", "done", *[word for n in range(2000) for word in (n, f"old:{n}")], 0, "job:900")
    finish = "local id = redis.call('incr', 'id') return redis.call('zadd', 'done', id, 'job:' .. id)"
    before = requests()
    assert run(finish, 800) == [1] * 800
    assert requests() - before < 700
    assert run(finish, 200) == [1] * 99 + [0] + [1] * 100
    assert run(finish.replace("return", "") + " return redis.call('zcard', 'done')", 50) == list(range(3001, 3051))
    assert first.pipeline("GET id", "ZSCORE done job:900") == ["1050", "900"]


def test_scripts_add_thousands_of_members_without_loading_their_set():
    first("FLUSHDB")
    for part in range(12):
        first("SADD", "large", *[f"{part}:{n}:{'x' * 1000}" for n in range(1000)])
    adder = user("adder", "ALL ON redis.db0", limits="WITH MAX_MEMORY 8")
    script = "local sum = 0 for n = 1, 30 do sum = sum + redis.call('sadd', 'large', ARGV[1] .. ':' .. n) end return sum"
    before = requests()
    adder.socket.sendall(b"".join(encode("EVAL", script, 0, number) for number in range(64)))
    assert [adder.read() for _ in range(64)] == [30] * 64
    assert requests() - before < 600
    assert first("SCARD large") == 12_000 + 64 * 30


def test_pipelined_sets_report_each_error():
    first("FLUSHDB")
    first("RPUSH list a")
    good, syntax, wrong_type, kept = first.pipeline("SET a 1", "SET b 1 EX 0", "HMSET list f v", "SET c 1 KEEPTTL")
    assert (good, kept) == ("OK", "OK")
    assert "invalid expire time" in str(syntax) and "WRONGTYPE" in str(wrong_type)
    assert first.pipeline(*[f"SET key:{n} {n} EX 100" for n in range(16)]) == ["OK"] * 16
    assert first.pipeline("MGET a b c key:15", "TYPE list") == [["1", None, "1", "15"], "list"]


def test_rename_needs_less_memory_than_its_value():
    for _ in range(24):
        first("RPUSH", "large", *["x" * 1000] * 1000)
    mover = user("mover", "ALL ON redis.db0", limits="WITH MAX_MEMORY 8")
    assert mover.pipeline("RENAME large moved", "COPY moved copied", "LLEN copied", "EXISTS large") == ["OK", 1, 24_000, 0]
    assert first("FLUSHDB") == "OK"


if __name__ == "__main__":
    suite.run(sys.modules[__name__])
