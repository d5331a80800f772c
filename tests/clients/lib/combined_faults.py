"""data1 and api1 are a combined node under a memory limit, data2 is its buddy, and api2 is separate.

Each API node has one thread, so that one statement occupies all of them. Times are printed, but not judged."""

import os
import random
import re
import socket
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pymysql
from histories import APIS, Client, History, Register, checked_history, create_tables
from local_cluster import connect, metric, ports, report, twofold, until
from redis_connection import Connection
from suite import raises, run

SQL, REDIS, METRICS = (ports(f"{kind}_port", "api") for kind in ("sql", "redis", "metrics"))
DIRECTORY = Path(os.environ["TWOFOLD_CLUSTER_DIR"])
FAULTS, SEED = int(os.environ.get("FAULTS", "0")), int(os.environ.get("SEED", time.time()))
BUSY_SECONDS, CONNECTIONS = 10, 8192


def node(name):
    return next(node for node in report("show")["nodes"] if node["name"] == name)


def await_primary(id, port):
    sql = connect(port)
    until(lambda: sql("SELECT DISTINCT primary_node FROM partitions") == [(id,)])


@contextmanager
def timed(what):
    start = time.monotonic()
    yield
    print(f"{what}: {time.monotonic() - start:.2f} s", file=sys.stderr)


@contextmanager
def unharmed(failing=(), pause=0.05):
    """The data nodes keep their incarnations, and no write is lost."""

    def members():
        return [(node["incarnation"], node["state"]) for node in map(node, ("data1", "data2"))]

    before = members()
    with checked_history(failing, pause) as history:
        yield history
    assert members() == before


def compute(number):
    """Blocks the thread of an API node with one expression, sized to take BUSY_SECONDS at the machine's load."""
    sql, probe, terms, seconds = connect(SQL[number]), Connection(number), 5, 0
    with ThreadPoolExecutor(1) as pool:
        while seconds < 0.8 * BUSY_SECONDS:
            matches = ", ".join(["text LIKE pattern"] * terms)
            statement, seconds = pool.submit(sql, f"SELECT GREATEST({matches}) FROM texts WHERE id = 1"), 0
            while not statement.done():
                start = time.monotonic()
                assert probe("PING") == "PONG"
                seconds = max(seconds, time.monotonic() - start)
                time.sleep(0.01)
            assert statement.result() == [(0,)]
            terms = max(2, round(terms * BUSY_SECONDS / max(seconds, 0.1)))
    print(f"a statement has blocked its thread: {seconds:.2f} s", file=sys.stderr)


def lock_row(port):
    """Returns a session whose open transaction has changed the row from 0 to 100."""
    sql = connect(port)
    sql("UPDATE locked SET n = 0")
    sql("BEGIN")
    sql("UPDATE locked SET n = n + 100 WHERE id = 1")
    return sql


def waiter(port, seconds=None):
    """Returns a function that adds 1 to the row, with this lock timeout or the default."""
    sql = connect(port)
    if seconds:
        sql(f"SET innodb_lock_wait_timeout = {seconds}")
    return lambda: sql("UPDATE locked SET n = n + 1 WHERE id = 1")


def locked_value():
    [(value,)] = connect(SQL[0])("SELECT n FROM locked")
    return value


def error_of(call):
    return raises(pymysql.MySQLError, call).args[0]


def test_long_statements_cause_no_eviction():
    with unharmed(pause=0.1) as history:
        holder = lock_row(SQL[0])
        before = history.successes["api2 increment_row"]
        compute(0)
        assert history.successes["api2 increment_row"] > before + 20
        holder("COMMIT")
    assert locked_value() == 100


def test_a_contained_panic_causes_no_eviction():
    with unharmed():
        victim = lock_row(SQL[0])
        victim("SELECT n FROM locked WHERE id = 1")
        assert error_of(lambda: victim("INSERT INTO markers VALUES ('panic-in-request')")) == 1815
        waiter(SQL[1])()
        for command in "GET panic-in-request", "SET panic-in-request 1":
            assert Connection()(command).startswith("-ERR TF-9001")
    assert (locked_value(), metric("api_panics_total", METRICS[:1])) == (1, 3)


def test_many_connections_cause_no_eviction():
    assert Connection()("SET small 1") == "OK"
    with unharmed() as history, ExitStack() as stack:
        address = "127.0.0.1", REDIS[0]
        clients = [stack.enter_context(socket.create_connection(address, 60)) for _ in range(CONNECTIONS)]
        for client in clients:
            client.sendall(b"GET small\r\nINCR arrived\r\n")
        for client in clients:
            with client.makefile("rb") as replies:
                assert [replies.readline()[:1] for _ in range(3)] == [b"$", b"1", b":"]
        history.await_progress()
    assert Connection(1)("GET arrived") == str(CONNECTIONS)


def test_a_full_memory_budget_causes_no_eviction():
    """A statement exceeds the frontends' share. Then clients that do not read ask for more than the process has."""
    sql = connect(SQL[0])
    [pid] = [node["pid"] for node in report("cluster", "status")["nodes"] if node["name"] == "data1"]
    limit = int(re.findall(r"share of (\d+) MiB", (DIRECTORY / "data1.log").read_text())[-1])
    rows = "WITH RECURSIVE r (n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM r WHERE n < 900)"
    assert Connection()("SET large", "x" * 1_000_000) == "OK"

    def assert_within_limit():
        # In a control group, the process would have exited.
        peak = int(re.search(r"VmHWM:\s+(\d+)", Path(f"/proc/{pid}/status").read_text())[1]) >> 10
        assert peak < limit, f"the process has used {peak} of {limit} MiB"

    def is_nearly_full():
        assert_within_limit()
        return sql("SELECT purpose FROM api_memory WHERE level = 'node' AND bytes > 0.7 * limit_bytes")

    with unharmed(failing=["api1"]) as history, ExitStack() as stack:
        error = raises(pymysql.MySQLError, lambda: sql(f"{rows} SELECT JSON_ARRAYAGG(REPEAT(MD5(n), 30000)) FROM r"))
        assert "memory limit" in str(error), error
        for _ in range(150):
            stalled = stack.enter_context(socket.socket())
            stalled.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
            stalled.connect(("127.0.0.1", REDIS[0]))
            stalled.sendall(b"GET large\r\n" * 8)
        until(is_nearly_full)
        history.await_progress("api2")
    assert_within_limit()


def test_a_kill_ends_row_locks_before_user_locks():
    holder, add, observer = lock_row(SQL[1]), waiter(SQL[0], 2), connect(SQL[0])
    assert holder("SELECT GET_LOCK('job', 0)") == [(1,)]
    with timed("user lock after a kill"):
        with timed("row lock after a kill"):
            twofold("cluster", "kill", "api2")
            add()
        assert observer("SELECT IS_FREE_LOCK('job')") == [(0,)]
        assert observer("SELECT GET_LOCK('job', 10), RELEASE_LOCK('job')") == [(1, 1)]
    assert locked_value() == 1
    twofold("cluster", "restart", "api2")


@contextmanager
def paused(name):
    twofold("cluster", "pause", name)
    try:
        yield
    finally:
        twofold("cluster", "resume", name)


def test_a_hang_ends_row_locks_within_the_default_timeout():
    holder, add, add_briefly = lock_row(SQL[1]), waiter(SQL[0]), waiter(SQL[0], 1)
    with paused("api2"):
        assert error_of(add_briefly) == 1205
    holder("COMMIT")
    assert locked_value() == 100, "a short pause keeps the transaction"
    holder = lock_row(SQL[1])
    with timed("row lock after a hang"), paused("api2"):
        # The simulator checks the exact time. This leaves a margin for a busy machine.
        assert error_of(add_briefly) == 1205
        add()
    raises(pymysql.MySQLError, lambda: holder("COMMIT"))
    assert locked_value() == 1


def test_a_slow_node_keeps_its_transaction():
    holder = lock_row(SQL[1])
    compute(1)
    assert error_of(lambda: connect(SQL[0])("SELECT n FROM locked WHERE id = 1 FOR UPDATE NOWAIT")) == 3572
    holder("COMMIT")
    assert locked_value() == 100


def test_heartbeats_do_not_keep_an_idle_transaction():
    twofold("config", "set", "idle_transaction_ms", 1000)
    try:
        for number in 0, 1:
            holder = lock_row(SQL[number])
            with timed("row lock of an idle transaction"):
                waiter(SQL[1 - number], 4)()
            raises(pymysql.MySQLError, lambda holder=holder: holder("COMMIT"))
            assert locked_value() == 1
    finally:
        twofold("config", "unset", "idle_transaction_ms")


def test_a_combined_node_that_wakes_serves_no_stale_read():
    """The reads wait in its sockets while the buddy takes over and accepts a write."""
    readers, writer, holder = [Connection() for _ in range(20)], Connection(1), lock_row(SQL[0])
    add = waiter(SQL[1], 20)
    assert readers[0].pipeline("SET state old", "GET state") == ["OK", "old"]
    with checked_history(failing=["api1"]) as history:
        with paused("data1"):
            with timed("row lock after a hang of a combined node"):
                await_primary(12, SQL[1])
                add()
            assert writer("SET state new") == "OK"
            for reader in readers:
                reader.send("GET state")
            history.await_progress("api2")
        for reader in readers:
            try:
                assert reader.read() != "old"
            except (EOFError, ConnectionError):
                pass
        await_primary(11, SQL[1])
    raises(pymysql.MySQLError, lambda: holder("COMMIT"))
    assert locked_value() == 1


def inflict(history, kind, victim):
    """Applies a fault, waits until the clients of the other API node succeed in spite of it, and repairs it."""
    print(f"{kind} {victim}", file=sys.stderr)
    others = {"data1": ["api2"], "api2": ["api1"]}.get(victim, APIS)
    if kind == "home":
        twofold("group", "home", victim)
        await_primary(node(victim)["id"], SQL[1])
    elif kind == "kill":
        twofold("cluster", "kill", victim, *(["--host"] if victim.startswith("data") else []))
        history.await_progress(*others)
        twofold("cluster", "restart", victim)
    else:
        with paused(victim):
            history.await_progress(*others)
    until(lambda: all(node(name)["state"] == "up" for name in ("data1", "data2")))
    history.await_progress()


def test_the_history_is_correct_under_faults():
    faults = [("home", "data2"), ("home", "data1"), ("kill", "data1"), ("kill", "api2"), ("kill", "data2")]
    if FAULTS:
        print(f"seed {SEED}", file=sys.stderr)
        hangs = [("hang", name) for name in ("data1", "data2", "api2")]
        faults += random.Random(SEED).choices(faults + hangs, k=FAULTS)
    with checked_history(failing=APIS, pause=0.01) as history:
        for fault in faults:
            inflict(history, *fault)


def test_the_checker_catches_deliberate_faults():
    client, history = Client("api1"), History((), 0)
    client.redis("SET counter:-1 5")
    assert "stale read" in str(raises(AssertionError, lambda: history.read(client, Register(-1, True, 6, 6))))
    assert "duplicated" in str(raises(AssertionError, lambda: history.read(client, Register(-1, True, 4, 4))))
    client.sql("UPDATE accounts SET balance = balance + 1 WHERE id = 0")
    raises(AssertionError, history.check)


def set_up():
    config = DIRECTORY / "twofold.toml"
    config.write_text(config.read_text().replace("[[api]]\n", "[[api]]\nthreads = 1\n"))
    for name in "mgm1", "api2", "data1":
        twofold("cluster", "restart", name)
    await_primary(11, SQL[1])
    create_tables()
    sql = connect(SQL[0])
    sql("CREATE TABLE markers (k VARCHAR(40) COLLATE utf8mb4_bin PRIMARY KEY)")
    sql("CREATE TABLE locked (id INT PRIMARY KEY, n INT)")
    sql("INSERT INTO locked VALUES (1, 0)")
    sql("CREATE TABLE texts (id INT PRIMARY KEY, text MEDIUMTEXT, pattern TEXT)")
    sql("INSERT INTO texts VALUES (1, REPEAT('a', 100000), CONCAT('%', REPEAT('a', 100), '_b%'))")


# Only a development build panics on the markers.
if os.environ["TWOFOLD_PROFILE"] != "dev":
    del test_a_contained_panic_causes_no_eviction
set_up()
run(sys.modules[__name__])
