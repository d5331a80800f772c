"""Statistics, SLOWLOG, MONITOR and the tools of redis-cli, with their privileges; and clients of the discovery port."""

import os
import re
import subprocess
import sys
import tempfile

import suite
from redis.cache import CacheConfig
from redis_connection import PORT, Connection, until, user

import redis

DISCOVERY = PORT + int(os.environ["TWOFOLD_REDIS_DISCOVERY_PORT"])
first = Connection()


def cli(*arguments):
    done = subprocess.run(["redis-cli", "-p", str(PORT), *arguments], capture_output=True, text=True, check=False)
    return done.stdout + done.stderr


def test_info_counts_hits_misses_and_commands():
    first.pipeline("HSET counted a 1", "CONFIG RESETSTAT")
    first.pipeline("HGET counted b", "GET missing", "MGET missing gone", "INCR counted", "GET")
    first.pipeline("MULTI", "HSET counted b 1", "HLEN counted", "EXEC")
    first("EVAL return(redis.call('get','missing')) 0")
    info = redis.Redis(port=PORT).info("all")
    assert (info["keyspace_hits"], info["keyspace_misses"]) == (2, 4)
    assert [info[f"cmdstat_{name}"]["calls"] for name in ("get", "hlen", "eval")] == [2, 1, 1]
    assert info["cmdstat_incr"]["failed_calls"] == 1 and info["errorstat_WRONGTYPE"] == {"count": 1}


def test_info_identifies_each_process():
    ids = [re.search("run_id:([0-9a-f]{40})\r", client("INFO server"))[1] for client in (first, Connection(), Connection(1))]
    assert ids[0] == ids[1] != ids[2]


def test_info_keeps_the_peak_of_memory():
    client, size = redis.Redis(port=PORT, db=7), 2 << 20
    client.set("peak", "x" * size)
    full = client.info("memory")
    client.delete("peak")
    until(lambda: client.info("memory")["used_memory"] < full["used_memory"] - size)
    info = client.info("memory")
    assert info["used_memory_peak"] >= full["used_memory_peak"] >= full["used_memory"]
    assert info["used_memory_peak_human"] == f"{info['used_memory_peak'] / 2**20:.2f}M"


def test_info_counts_the_expired_keys_and_the_channels_of_the_cluster():
    def counts(field):
        return [redis.Redis(port=PORT + node).info("stats")[field] for node in (0, 1)]

    before = counts("expired_keys")[0]
    first.pipeline(*(f"SET brief{n} 1 PX 1" for n in range(5)), "SET deleted 1 EX 100", "DEL deleted")
    until(lambda: min(counts("expired_keys")) >= before + 5)
    assert counts("expired_keys") == [before + 5] * 2

    until(lambda: counts("pubsub_channels") == [0, 0])
    near, far = Connection(0), Connection(1)
    near.pipeline("SUBSCRIBE a", "SUBSCRIBE b", "PSUBSCRIBE p*")
    far.pipeline("SUBSCRIBE b", "SUBSCRIBE c", "SSUBSCRIBE shard")
    assert counts("pubsub_channels") == [3, 3]
    near.close()
    until(lambda: counts("pubsub_channels") == [2, 2])
    far.close()


def test_the_slow_log_and_monitor_hide_secrets():
    watcher = user("watcher", "PROCESS ON *.*", "SELECT ON redis.db0")
    other = user("other", "ALL ON redis.db0")
    assert other("MONITOR").startswith("-NOPERM") and other("SLOWLOG RESET").startswith("-NOPERM")
    assert first.pipeline("CONFIG SET slowlog-log-slower-than 0", "SLOWLOG RESET") == ["OK", "OK"]
    assert watcher("MONITOR") == "OK"
    first.pipeline("SELECT 1", "SET hidden 1", "SELECT 0")
    other("AUTH other secret")
    other("EVAL", "redis.call('set', 'shown', 'a\\n')", 0)
    lines = [watcher.read().split("] ", 1) for _ in range(4)]
    assert lines[1][1] == '"AUTH" "(redacted)" "(redacted)"' and lines[2][1].startswith('"EVAL"')
    assert lines[3][0].endswith("[0 lua") and lines[3][1] == '"set" "shown" "a\\n"'
    assert [entry[3][:2] for entry in other("SLOWLOG GET")][1] == ["AUTH", "(redacted)"] and other("SLOWLOG LEN") == 3
    assert ["SET", "hidden", "1"] in [entry[3] for entry in first("SLOWLOG GET 100")]
    first("CONFIG SET slowlog-log-slower-than 10000")


def test_monitor_shows_a_transaction_in_order():
    watcher = Connection()
    watcher("MONITOR")
    first.pipeline("MULTI", "INCR shown", "EXEC")
    assert [watcher.read().split('"')[1].upper() for _ in range(3)] == ["MULTI", "INCR", "EXEC"]
    watcher.close()


def test_the_cache_of_redis_py_is_invalidated():
    cached = redis.Redis(port=PORT + 1, protocol=3, cache_config=CacheConfig())
    first("SET price 1")
    assert cached.get("price") == b"1" and cached.get_cache().size == 1
    first("SET price 2")
    until(lambda: cached.get("price") == b"2")
    cached.close()


def test_redis_cli_finds_large_keys():
    first.pipeline("SELECT 5", *(f"XADD events * text {'x' * 100}" for _ in range(1000)), "SET small 1")
    assert 120_000 < first("MEMORY USAGE events") < 180_000 and first("MEMORY USAGE none") is None
    assert "Biggest stream found '\"events\"' has 1000 entries" in cli("-n", "5", "--bigkeys")
    assert "Biggest string found '\"small\"'" in cli("-n", "5", "--memkeys")
    first("SELECT 0")


def test_an_rdb_file_shows_one_moment():
    client = redis.Redis(port=PORT, db=6)
    client.mset({f"account{n}": 0 for n in range(3000)})
    client.expireat("account0", 4_000_000_000)
    transfer = "for n=1,20 do redis.call('incr','account'..math.random(0,1499)) redis.call('decr','account'..math.random(1500,2999)) end"
    load = ["redis-benchmark", "-p", str(PORT + 1), "--dbnum", "6", "-l", "-c", "1", "EVAL", transfer, "0"]
    with tempfile.TemporaryDirectory() as directory:
        with subprocess.Popen(load, stdout=subprocess.DEVNULL) as writer:
            until(lambda: any(value != b"0" for value in client.mget(f"account{n}" for n in range(200))))
            output = cli("--rdb", f"{directory}/dump.rdb")
            writer.kill()
        assert "Transfer finished with success" in output, output
        server = ["redis-server", "--port", "0", "--unixsocket", "socket", "--dir", directory]
        with subprocess.Popen(server, stdout=subprocess.PIPE, text=True) as process:
            try:
                assert any("eady to accept" in line for line in process.stdout)
                copy = redis.Redis(unix_socket_path=f"{directory}/socket", db=6)
                balances = [int(value) for value in copy.mget(f"account{n}" for n in range(3000))]
                assert sum(balances) == 0 and any(balances) and copy.expiretime("account0") == 4_000_000_000
                assert redis.Redis(unix_socket_path=f"{directory}/socket", db=5).xlen("events") == 1000
            finally:
                process.kill()
        assert "NOPERM" in cli("--user", "other", "--pass", "secret", "--rdb", f"{directory}/partial.rdb")


def test_a_cache_follows_writes_through_the_loss_of_a_data_node():
    cached = redis.Redis(port=PORT + 1, protocol=3, cache_config=CacheConfig(), decode_responses=True)
    keys = [f"followed:{n}" for n in range(16)]
    kill = ["scripts/cluster", "--dir", os.environ["CLUSTER_DIR"], "kill", "data1"]
    for number in range(8):
        for key in keys:
            first.send("SET", key, number)
        if number == 4:
            subprocess.run(kill, check=True, capture_output=True)
        assert [first.read() for _ in keys] == ["OK"] * len(keys)
        until(lambda number=number: [cached.get(key) for key in keys] == [str(number)] * len(keys))
    assert cached.get_cache().size == len(keys)


def test_cluster_and_sentinel_clients_survive_an_api_node():
    """With --redis-sentinel-master own. redis_sentinel.py covers the default."""
    until(lambda: "cluster_size:2" in cli("-p", str(DISCOVERY), "CLUSTER", "INFO"))
    first("FLUSHDB")
    cluster, keys = redis.RedisCluster("127.0.0.1", DISCOVERY + 1), [b"key%d" % n for n in range(101)]
    master = redis.Sentinel([("127.0.0.1", DISCOVERY + 1), ("127.0.0.1", DISCOVERY)]).master_for("mymaster")
    assert all(cluster.set(key, 1) for key in keys) and len(cluster.get_nodes()) == 2
    assert sorted(cluster.scan_iter()) == sorted(cluster.keys(target_nodes="all")) == sorted(keys)
    assert cluster.dbsize(target_nodes="all") == len(keys) and master.info()["tcp_port"] == PORT + 1
    for node in 0, 1:
        assert redis.Redis(port=DISCOVERY + node).sentinel_get_master_addr_by_name("mymaster")[1] == PORT + node
    listener = redis.Redis(port=DISCOVERY).pubsub(ignore_subscribe_messages=True)
    listener.subscribe("+switch-master")
    os.kill(master.info()["process_id"], 9)
    assert next(listener.listen())["data"] == f"mymaster 127.0.0.1 {PORT + 1} 127.0.0.1 {PORT}".encode()
    assert all(cluster.get(key) == b"1" for key in keys) and master.dbsize() == len(keys)


if __name__ == "__main__":
    suite.run(sys.modules[__name__])
