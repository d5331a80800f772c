"""Import and export under a write load with broken links, and DUMP and RESTORE."""

import sys

import suite
from redis_migration_support import (
    GRPC_PORT,
    PORT,
    Link,
    Process,
    assert_same,
    catch_up,
    cutover,
    empty_cluster,
    exporting,
    importing,
    populate,
    redis_server,
    twofold,
    wait_until,
    write_load,
)


def test_dump_and_restore_in_both_directions():
    cluster = empty_cluster()
    with redis_server("--list-compress-depth", 1) as redis:
        populate(redis)
        for key in redis("KEYS", "*"):
            redis("PEXPIREAT", key, 1 << 42)
            cluster("RESTORE", key, 1 << 42, redis("DUMP", key), "ABSTTL")
        assert_same(redis)
        # One stream has a value that needs this server's own format.
        cluster("CONFIG", "SET", "rdb-format", "redis-7")
        for key in redis("KEYS", "*"):
            redis("RESTORE", key, 1 << 42, cluster("DUMP", key), "REPLACE", "ABSTTL")
        cluster("CONFIG", "SET", "rdb-format", "auto")
        assert_same(redis)
        payload = redis("DUMP", "set1")
        options = [["FREQ", 256], ["IDLETIME", -1], ["FREQ"], ["FREQ", 1, "IDLETIME", 1], ["ABSTTL"]]
        commands = [("RESTORE", "new", 1, payload, *words) for words in options]
        commands += [("RESTORE", "set1", 0, payload), ("RESTORE", "new", -1, payload), ("DUMP", "new")]
        commands += [("RESTORE", "new", 0, payload[1:])]
        assert cluster.pipeline(commands) == redis.pipeline(commands)


def test_mistakes_change_nothing():
    cluster = empty_cluster()
    with redis_server() as redis:
        cluster("SET", "ours", 1)
        redis("XADD", "events", "*", "a", "x" * (2 << 20))
        importing(redis.port).run(1, "--replace")
        importing(redis.port, "--replace").run(1, 'key "events" in database 0: a stream entry of')
        importing(redis.port, "--replace", to=redis.port).run(1, "--to must name")
        importing(PORT, "--replace").run(1, "--from must name")
        exporting(redis.port).run(1, "--replace")
        exporting(PORT, "--replace").run(1, "--to must name")
        cutover().run(1, "no import")
        url = f"redis://:hunter2@127.0.0.1:{redis.port}"
        assert "hunter2" not in twofold("import", "--from", url, "--to", url).run(1, "--redis-password-file")
        assert (cluster("KEYS", "*"), redis("KEYS", "*")) == ([b"ours"], [b"events"])


def test_import_applies_each_write_once():
    cluster = empty_cluster()
    with redis_server("--repl-diskless-sync", "yes") as redis:
        populate(redis)
        source, target = Link(redis.port), Link(PORT)
        with importing(source.port, to=target.port) as process:
            with write_load(redis.port, PORT):
                process.prints("following Redis")
                source.cut(b"right", process)
                # The reply to an EXEC that has committed.
                target.cut(b"\r\n:", process)
                redis.pipeline([("SWAPDB", 1, 2), ("SELECT", 1), ["FLUSHDB"], ("SELECT", 0)])
                catch_up(process, redis, cluster)
            cutover().run(0, "cut-over complete")
            process.exits()
        assert redis.info("sync_full") == "1"
        assert_same(redis)


def test_a_cutover_from_a_replica_tells_deletions_from_expiry():
    empty_cluster()
    with redis_server() as redis, redis_server("--replicaof", "127.0.0.1", redis.port) as replica:
        wait_until(lambda: replica.info("master_link_status") == "up")
        redis("EVAL", "for n = 1, 3000 do redis.call('SET', n, 1, 'PX', 20 * n) end", 0)
        redis("SELECT", 1)
        redis("EVAL", "for n = 1, 3000 do redis.call('SET', n, 1) end", 0)
        with importing(replica.port) as process:
            process.prints("following Redis")
            delete = "return redis.call('DEL', redis.call('RANDOMKEY'))"
            with Process("redis-cli", "-p", redis.port, "-n", 1, "-r", -1, "-i", 0.05, "EVAL", delete, 0) as deleter:
                deleter.prints("1")
                cutover().run(1, "still receives writes")
            cutover().run()


def test_import_carries_the_setting_for_notifications():
    cluster, name = empty_cluster(), "notify-keyspace-events"
    with redis_server(f"--{name}", "Ex") as redis:
        importing(redis.port, "--cutover").run()
        assert cluster("CONFIG", "GET", name)[1] == b"xE"
        redis("CONFIG", "SET", name, "KAm")
        importing(redis.port, "--cutover").run(1, "--skip-unsupported")
        importing(redis.port, "--cutover", "--skip-unsupported").run(0, "skipped `m`")
        assert cluster("CONFIG", "GET", name)[1] == b"AK"
        redis("ACL", "SETUSER", "default", "-config")
        importing(redis.port, "--cutover").run(1, f"cannot import {name}")
    cluster("CONFIG", "SET", name, "")


def test_export_keeps_redis_in_step():
    cluster = empty_cluster()
    populate(cluster)
    with redis_server() as redis:
        redis("SET", "stale", 1)
        source, target = Link(GRPC_PORT), Link(redis.port)
        with exporting(target.port, "--replace", api=source.port) as process:
            with write_load(PORT, redis.port):
                process.prints("following the cluster")
                target.cut(b"*", process)
                source.cut(b"right", process)
                catch_up(process, cluster, redis)
            cluster.pipeline([("SWAPDB", 0, 2), ("SELECT", 1), ["FLUSHDB"], ("SET", "after", 1)])
            cluster.pipeline([("SELECT", 2), ("LPUSH", "list0", 1), ("SELECT", 9), ("SET", "new database", 1)])
            process.process.terminate()
            process.exits(0, "export complete")
        assert_same(redis)


if __name__ == "__main__":
    suite.run(sys.modules[__name__])
