"""Migration with lag, restarts, unsupported data, TLS and large values."""

import os
import random
import signal
import sys
import tempfile
import time
from pathlib import Path

import suite
from redis_migration_support import (
    GRPC_PORT,
    PORT,
    Link,
    Process,
    address,
    assert_same,
    catch_up,
    cutover,
    empty_cluster,
    exporting,
    free_port,
    importing,
    populate,
    random_write,
    redis_server,
    twofold,
    wait_until,
    write_load,
)


def test_a_cutover_tells_deletions_from_expiry():
    empty_cluster()
    with redis_server() as redis:
        redis("EVAL", "for n = 1, 6000 do redis.call('SET', n, 1) redis.call('SET', -n, 1, 'PX', 10 * n) end", 0)
        with importing(redis.port) as process:
            process.prints("following Redis")
            delete = "return redis.call('DEL', redis.call('RANDOMKEY'))"
            with Process("redis-cli", "-p", redis.port, "-r", -1, "-i", 0.05, "EVAL", delete, 0) as deleter:
                deleter.prints("1")
                cutover().run(1, "still receives writes")
            cutover().run()


def test_killed_import_resumes_and_cutover_needs_an_idle_source():
    cluster = empty_cluster()
    cluster("SET", "stale", 1)
    with redis_server("--repl-diskless-sync", "no", "--maxmemory-policy", "allkeys-lfu") as redis:
        populate(redis)
        with write_load(redis.port, redis.port):
            for options in [["--replace"], [], []]:
                with importing(redis.port, *options) as process:
                    process.prints("following Redis")
                    cutover().run(1, "still receives writes")
                    process.process.kill()
        exporting(redis.port, "--replace").run(1, "import into the cluster is in progress")
        importing(redis.port, "--cutover").run()
        assert redis.info("sync_full") == "1"
        assert_same(redis)


def test_import_expires_nothing_before_the_cutover():
    cluster = empty_cluster()
    with redis_server() as redis:
        link = Link(redis.port)
        with importing(link.port) as process:
            process.prints("following Redis")
            redis.pipeline([("SET", key, 1, "EX", 5) for key in ("renewed", "lapsed")])
            assert redis("WAIT", 1, 0) == 1 and cluster("GET", "lapsed") == b"1"
            link.flowing.clear()
            redis.pipeline([("INCR", "renewed"), ("EXPIRE", "renewed", 9000)])
            wait_until(lambda: not redis("EXISTS", "lapsed"))
            time.sleep(0.5)
            link.flowing.set()
            cutover().run()
        assert_same(redis)


def test_flushes_swaps_and_newer_commands_are_followed():
    cluster = empty_cluster()
    with redis_server() as redis, importing(redis.port) as process:
        process.prints("following Redis")
        script = """set a 1; flushall; set b 1; flushdb; set c 1; multi; flushall; set d 1; exec; swapdb 0 1; set e 1;
            multi; incr e; swapdb 0 2; set f 1; exec; set f 2 ifeq 1; msetex 2 g 1 h 2 nx ex 9000; delex g; delifeq h 2;
            hsetex i fnx fields 2 a 1 b 2; hgetdel i fields 1 a; expire f 9000 nx; expire f 9001 gt; getex f px 9000000;
            geoadd j 1 2 a; rpush k 2 1; sort k store l; blpop k 0; bitop not m f; zrangestore n j 0 -1; getdel m"""
        redis.pipeline([command.split() for command in script.split(";")])
        redis("RESTORE", "restored", 9_000_000, redis("DUMP", "l"))
        catch_up(process, redis, cluster)
        cutover().run()
        assert_same(redis)


def test_skipped_keys_stay_absent():
    cluster, huge = empty_cluster(), "x" * (2 << 20)
    with redis_server("--databases", 20) as redis:
        redis("XADD", "stream", "*", "a", huge)
        redis.pipeline([("HSET", "hash", "a", huge), ("SET", "k" * 3001, 1), ("RPUSH", "list", 1), ("SET", "far", 1)])
        redis("MOVE", "far", 17)
        with importing(redis.port, "--skip-unsupported") as process:
            process.prints("following Redis")
            redis("RPUSH", "list", huge)
            catch_up(process, redis, cluster)
            assert all(f'skipped key "{key}"' in process.output() for key in ("stream", "hash", "list", "far"))
        redis.pipeline([("HSET", "hash", "b", 1), ("RPUSH", "list", 2), ("RENAME", "list", "old"), ("LPUSH", "old", 3)])
        redis.pipeline([("XADD", "later", "*", "a", huge), ("DEL", "stream"), ("INCR", "stream"), ("RPUSH", "list", 4)])
        importing(redis.port).run(1, "--skip-unsupported")
        importing(redis.port, "--skip-unsupported", "--cutover").run(0, "keys skipped")
        redis("DEL", "hash", "old", "later", "k" * 3001)
        assert_same(redis)


def test_expiring_fields_and_large_streams_move_in_and_back():
    cluster = empty_cluster()
    with redis_server(program=os.environ["REDIS_8"]) as redis:
        fields = [f"field{n}" for n in range(600)]
        redis("HSETEX", "expiring0", "EX", 9000, "FIELDS", 600, *(word for field in fields for word in (field, 1)))
        redis.pipeline([("HSET", "expiring1", "a", 1, "b", 2), ("HEXPIRE", "expiring1", 9000, "FIELDS", 1, "a")])
        redis.pipeline([("XADD", "large", "*", "text", os.urandom(100_000)) for _ in range(200)])
        redis.pipeline([("XGROUP", "CREATE", "large", "g", 0), ["XREADGROUP", "GROUP", "g", "c", "COUNT", "3", "STREAMS", "large", ">"]])
        with importing(redis.port) as process:
            process.prints("following Redis")
            redis("HSETEX", "expiring2", "FNX", "PX", 9_000_000, "FIELDS", 1, "a", 1)
            redis("HGETEX", "expiring0", "EX", 8000, "FIELDS", 1, "field1")
            redis("RESTORE", "expiring3", 0, redis("DUMP", "expiring1"))
            redis.pipeline([("HPERSIST", "expiring0", "FIELDS", 1, "field2"), ("EXPIRE", "expiring1", 9999)])
            catch_up(process, redis, cluster)
            cutover().run()
        assert_same(redis)
        redis("RESTORE", "expiring0", 0, cluster("DUMP", "expiring0"), "REPLACE")
        assert_same(redis)
        with exporting(redis.port, "--replace") as process:
            process.prints("following the cluster")
            cluster("HINCRBY", "expiring0", "field3", 1)
            catch_up(process, cluster, redis)
        assert_same(redis)


def test_restarted_source_does_not_empty_the_cluster():
    cluster, port = empty_cluster(), free_port()
    with redis_server(port=port) as redis:
        redis("SET", "kept", 1, "EX", 9000)
        with importing(port) as process:
            process.prints("following Redis")
            redis("SADD", "visitors", "x" * (1 << 20))
            process.exits(1, 'key "visitors"')
    with redis_server(port=port):
        importing(port).run(1, "cannot continue")
    cutover("--force").run()
    assert cluster("KEYS", "*") == [b"kept"] and 0 < cluster("TTL", "kept") < 9100


def test_passwords_and_tls():
    empty_cluster()
    with tempfile.TemporaryDirectory() as directory:
        cert, key, password = (Path(directory, name) for name in ("cert", "key", "password"))
        request = ["req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", "/CN=test", "-out", cert, "-keyout", key]
        extensions = ["-addext", "subjectAltName=IP:127.0.0.1", "-addext", "basicConstraints=CA:FALSE"]
        Process("openssl", *request, *extensions).run()
        port, files = free_port(), ["--tls-cert-file", cert, "--tls-key-file", key, "--tls-ca-cert-file", cert]
        with redis_server("--tls-port", port, *files) as redis:
            populate(redis)
            redis("ACL", "SETUSER", "mover", "on", ">secret", "+psync", "+replconf", "+info", "+config|get")
            url, trust = f"rediss://{address(port)}", ["--redis-ca", cert]
            login = ["--redis-cert", cert, "--redis-key", key, "--redis-user=mover", "--redis-password-file", password]
            command = ["import", "--cutover", "--from", url, "--to", address(PORT), *login]
            password.write_text("hunter2")
            assert "hunter2" not in twofold(*command, *trust).run(1, "WRONGPASS")
            password.write_text("secret\r\n")
            twofold(*command).run(1, "certificate")
            twofold(*command, *trust).run()
            assert_same(redis)
            rights = ["~*", "+@write", "+@transaction", "+pttl", "+select", "+client|id", "+client|kill"]
            redis("ACL", "SETUSER", "mover", *rights)
            twofold("export", "--once", "--replace", "--to", url, "--api", address(GRPC_PORT), *login, *trust).run()
            assert_same(redis)


def test_export_edits_match_after_every_round():
    cluster, rng = empty_cluster(), random.Random(2)
    with redis_server() as redis, exporting(redis.port) as process:
        process.prints("following the cluster")
        populate(cluster)
        for _ in range(25):
            cluster.pipeline([random_write(rng) for _ in range(60)])
            catch_up(process, cluster, redis)
            assert_same(redis)


def test_export_restores_a_key_that_expired_during_lag():
    cluster = empty_cluster()
    populate(cluster)
    with redis_server() as redis, exporting(redis.port) as process:
        process.prints("following the cluster")
        cluster("EXPIRE", "set0", 8)
        catch_up(process, cluster, redis)
        process.process.send_signal(signal.SIGSTOP)
        cluster.pipeline([("PERSIST", "set0"), ("SADD", "set0", "new")])
        wait_until(lambda: not redis("EXISTS", "set0"))
        process.process.send_signal(signal.SIGCONT)
        catch_up(process, cluster, redis)
        assert_same(redis)


def test_large_values_are_not_copied_again():
    cluster, size = empty_cluster(), int(os.environ.get("ELEMENTS", "100000"))
    with redis_server() as redis:
        for start in range(0, size, 10_000):
            items = range(start, start + 10_000)
            pairs = [item for item in items for _ in range(2)]
            redis.pipeline([("RPUSH", "list", *items), ("SADD", "set", *items), ("ZADD", "zset", *pairs)])
        redis("HSET", "hash", *(word for n in range(200) for word in (n, os.urandom(100_000))))
        redis("SET", "string", os.urandom(20 << 20))
        importing(redis.port, "--cutover").run()
        assert_same(redis)
        with exporting(redis.port, "--replace") as process:
            process.prints("following the cluster")
            before = int(redis.info("total_net_input_bytes"))
            script = f"""lpop list; rpush list a; lset list {size // 2} b; linsert list after 9000 c; lrem list 1 5000;
                sadd set a; srem set 7; zincrby zset 5000 1; hset hash 3 a; setbit string 999999 1; expire set 9000"""
            for command in script.split(";"):
                cluster(*command.split())
            process.process.terminate()
            process.exits()
        sent = int(redis.info("total_net_input_bytes")) - before
        print(f"11 changes to values of {size} elements sent {sent} bytes")
        assert sent < 50_000
        assert_same(redis)


if __name__ == "__main__":
    suite.run(sys.modules[__name__])
