"""The arguments are the program of an API node, which each test starts in its own way, and the cluster's directory."""

import contextlib
import os
import random
import re
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor, wait
from pathlib import Path

import grpc
import pymysql
import suite
import twofold_pb2 as tf
import twofold_pb2_grpc
from growing_requests import COMMANDS, VALUE, Client, Refused, expanded, requests
from pymysql.constants import COMMAND
from redis_connection import until

PROGRAM, DIRECTORY = sys.argv[1], Path(sys.argv[2])
SEED = int(os.environ.get("SEED", random.randrange(1 << 30)))
LIMIT_MIB = 128
# Ten times the size may cost twice as much again, for sorting and for limits that only the larger request reaches.
GROWTH_MAX = 20


@contextlib.contextmanager
def api_node(*wrapper, **variables):
    management = f"--mgm=127.0.0.1:{int(os.environ['SQL_PORT']) - 3306 + 1186}"
    with (DIRECTORY / "own.log").open("a") as log:
        command = [*wrapper, PROGRAM, "--id=21", "--threads=1", management]
        process = subprocess.Popen(command, env=os.environ | variables, stderr=log)
    try:
        while True:
            assert process.poll() is None
            try:
                client = Client()
                client.set_up()
                break
            except (OSError, pymysql.Error, Refused):
                time.sleep(0.2)
        yield process, client
    finally:
        process.kill()
        process.wait()


def test_work_grows_with_the_request():
    pipes, profile = f"--vgdb-prefix={DIRECTORY}/vgdb", DIRECTORY / "profile"
    callgrind = ["valgrind", "--tool=callgrind", "--quiet", pipes, f"--callgrind-out-file={profile}"]
    with api_node(*callgrind) as (process, client):

        def monitor(command):
            subprocess.run(["vgdb", f"--pid={process.pid}", pipes, command], check=True, capture_output=True)

        def instructions(request, count):
            monitor("zero")
            request(client, count)
            monitor("dump")
            [dump] = DIRECTORY.glob("profile.*")
            total = int(re.search(r"^totals: (\d+)", dump.read_text(), re.MULTILINE)[1])
            dump.unlink()
            return total

        source, excesses = random.Random(SEED), []
        chosen = source.sample(sorted(requests().items()), len(requests()))
        for name, request in chosen[: int(os.environ.get("REQUESTS", len(chosen)))]:
            # Redis commands with few keys, or of less than 8 KiB together, take a shorter path.
            count = source.randrange(60, 100) * (8 if name in COMMANDS else 1)
            # Fewer of these run on the data node, whose instructions are not counted.
            count = max(count, 2500) if "MULTI;«HSET a " in name or "BITFIELD" in name else count
            small, large = instructions(request, count), instructions(request, 10 * count)
            print(f"{small:11,} {large / small:5.1f} {name}", file=sys.stderr)
            excesses += [(name, count, small, large)] if large > GROWTH_MAX * small else []
        assert not excesses, (f"SEED={SEED}", excesses)


@contextlib.contextmanager
def limited_node():
    with api_node(TWOFOLD_MEMORY_LIMIT=f"{LIMIT_MIB}MiB") as (process, client):

        def check(name):
            """The pages of the program do not count, because the kernel can drop them."""
            status = Path(f"/proc/{process.pid}/status").read_text()
            peak, shared = (int(re.search(rf"{key}:\s*(\d+)", status)[1]) >> 10 for key in ("VmHWM", "RssFile"))
            assert peak - shared <= LIMIT_MIB, (name, peak - shared)

        yield client, check
        check("at the end")


def test_a_long_statement_fits_or_is_refused():
    with limited_node() as (client, check):
        for name, request in random.Random(SEED).sample(sorted(requests().items()), 12):
            for count in 10_000, 100_000:
                with contextlib.suppress(Refused):
                    request(client, count)
                client.sql("ROLLBACK")
                check(f"SEED={SEED}: {count} of {name}")
        for template in "COALESCE(«NULL|,», v)", "COALESCE(«v|,»)", "COALESCE(v, «#|,»)":
            assert client.sql(expanded(VALUE.format(template), 500_000)) == ((2,),)
        # The statements of mysqldump have up to 1 MB.
        client.sql(expanded("INSERT INTO w VALUES «(#,1,1,'a')|,»", 60_000))
        suite.raises(Refused, lambda: client.sql(f"DO '{'x' * (LIMIT_MIB << 20)}'"))
        assert Client().sql("SELECT 1") == ((1,),)


def test_prepared_statements_fit_or_are_refused():
    def prepare(count):
        client.connection._execute_command(COMMAND.COM_QUERY, f"PREPARE s{count} FROM '{text}'")
        client.connection._read_query_result()

    with limited_node() as (client, _):
        text = expanded("SELECT * FROM t WHERE id IN («?|,»)", 1000)
        assert suite.raises(pymysql.Error, lambda: [prepare(count) for count in range(600)]).args[0] == 1297
        client.sql("BEGIN; UPDATE t SET v = 0 WHERE id = 1; COMMIT; DEALLOCATE PREPARE s0")
        prepare(0)


def test_an_applier_waits_for_memory():
    with limited_node() as (client, _), ThreadPoolExecutor() as pool:
        applier = Client()
        applier.sql("SET twofold_replica = 1")
        text = expanded(VALUE.format("COALESCE(v, «#|,»)"), 5000)
        with contextlib.suppress(Refused):
            for count in range(600):
                client.sql(f"PREPARE s{count} FROM '{text}'")
        suite.raises(Refused, lambda: client.sql(text))
        reply = pool.submit(applier.sql, text)
        assert not wait([reply], timeout=1).done
        client.sql("DEALLOCATE PREPARE s0; DEALLOCATE PREPARE s1")
        assert reply.result() == ((2,),)


def test_waiting_queries_fit_or_are_refused():
    with limited_node() as (client, _), contextlib.ExitStack() as stack:
        client.sql("BEGIN; SELECT * FROM t WHERE id = 1 FOR UPDATE")
        address, options = f"127.0.0.1:{os.environ['GRPC_PORT']}", [("grpc.use_local_subchannel_pool", 1)]
        channels = [stack.enter_context(grpc.insecure_channel(address, options)) for _ in range(30)]
        stubs = [twofold_pb2_grpc.TwofoldStub(channel) for channel in channels]
        request = tf.SqlRequest(sql="SELECT * FROM twofold.t WHERE id = 1 FOR SHARE")
        calls = [stub.Query(request) for stub in stubs for _ in range(100)]
        assert suite.raises(grpc.RpcError, lambda: list(calls[-1])).code() == grpc.StatusCode.RESOURCE_EXHAUSTED
        [[victim]] = Client().sql("SELECT MIN(id) FROM information_schema.processlist WHERE info LIKE '%FOR SHARE'")
        list(stubs[-1].Query(tf.SqlRequest(sql=f"KILL {victim}")))
        client.sql("COMMIT")
        # Python can hang at its exit while calls are unfinished.
        for call in calls:
            with contextlib.suppress(grpc.RpcError):
                list(call)
        until(lambda: len(client.sql("SHOW PROCESSLIST")) < 10)


suite.run(sys.modules[__name__])
