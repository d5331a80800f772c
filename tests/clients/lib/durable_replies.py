"""No reply rests on something that a restart undoes. The nodes run with tests/clients/lib/flushes.c.

SIGKILL keeps what a node has written but not flushed. The kills therefore show that a reply follows the write, and the
held flushes show that it follows the flush."""

import os
import random
import signal
import sys
import threading
import time
from collections import Counter, defaultdict
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import ExitStack, contextmanager, suppress
from functools import partial
from itertools import cycle, product
from pathlib import Path

import durable_workloads as work
import suite
from durable_workloads import FAILURES, ITEMS, KEYS, MEMORY_COUNTER, PATIENCE, TABLES, Client, Fact, Issued
from local_cluster import report, twofold
from redis_connection import Connection, until

LAYOUT = os.environ["LAYOUT"]
KILLS = int(os.environ.get("TWOFOLD_KILLS", "3"))
CONTROL = Path(os.environ["FLUSH_CONTROL"])
REPLICAS = ("data1", "data2")
# The time in which a reply that does not wait could arrive. A slow machine can only hide a fault.
GRACE_SECONDS = 0.05
# The most rows that a round deletes from each table.
STOCK = 300


@contextmanager
def logged(replica):
    """Yields a function that counts the replica's flushes of redo files."""
    log = CONTROL / f"{replica}.log"
    log.touch()
    try:
        yield lambda: log.read_text().count("redo-")
    finally:
        log.unlink()


@contextmanager
def held(replica):
    """Blocks the replica's flushes. The cluster delays writes after 2 s of this."""
    hold = CONTROL / f"{replica}.hold"
    hold.touch()
    try:
        yield
    finally:
        hold.unlink()


def prepared(stack, node, call, durability=None):
    """Binds a call to a new client, whose connection a first call with an unused key opens."""
    client = stack.enter_context(Client(node, durability))
    call(client, next(KEYS))
    return partial(call, client)


def completely(writer):
    return lambda client, key: list(writer(client, key))


def assert_waiting(replies):
    wait(replies.values(), GRACE_SECONDS)
    early = {name: reply.exception() or reply.result() for name, reply in replies.items() if reply.done()}
    assert not early, f"replies before the flush: {early}"


def test_a_commit_waits_for_the_flush_of_each_replica():
    for (node, replica), table in product(enumerate(REPLICAS), TABLES):
        with ExitStack() as stack:
            observer = stack.enter_context(Client(1 - node, "memory"))
            writers = {each.__name__: prepared(stack, node, completely(each)) for each in work.WRITERS[table]}
            keys = {name: next(KEYS) for name in writers}
            pool = stack.enter_context(ThreadPoolExecutor(len(writers)))
            with held(replica):
                replies = {name: pool.submit(write, keys[name]) for name, write in writers.items()}
                until(partial(has_rows, observer, table, keys.values()))
                assert_waiting(replies)
            assert all(reply.result() for reply in replies.values())


def test_replies_that_wait_are_charged_to_their_user():
    redis, key = Connection(), f"charged{next(KEYS)}"
    charged = "SELECT bytes FROM twofold.api_memory WHERE purpose = 'redis_buffers' AND bytes > 400000"
    with Client(0, "memory") as observer, ThreadPoolExecutor(1) as pool:
        with held(REPLICAS[0]):
            replies = pool.submit(redis.pipeline, f"SETRANGE {key} 499999 x", f"GET {key}")
            until(lambda: observer.sql(charged))
        length, value = replies.result()
    assert length == len(value) == 500_000


def has_rows(client, table, keys):
    return len(client.values(table, keys)) == len(keys)


def test_a_reply_waits_for_the_flush_of_a_row_that_it_saw():
    for (node, replica), table in product(enumerate(REPLICAS), TABLES):
        with ExitStack() as stack:
            changer = stack.enter_context(Client(1 - node, "memory"))
            added = {next(KEYS): read for read in [*work.READERS[table], work.INSERTERS[table]]}
            removed = {next(KEYS): read for read in [*work.READERS[table], work.DELETERS[table]]}
            changer.sql(work.insertion(table, removed))
            calls = {(read.__name__, key): prepared(stack, node, read) for key, read in (added | removed).items()}
            pool = stack.enter_context(ThreadPoolExecutor(len(calls)))
            with held(replica):
                changer.sql(work.insertion(table, added))
                changer.sql(f"DELETE {work.with_keys(table, removed)}")
                replies = {(name, key): pool.submit(call, key) for (name, key), call in calls.items()}
                assert_waiting(replies)
            for (name, key), reply in replies.items():
                assert reply.result() == (key if key in added else None), name


def test_memory_writes_and_reads_of_untouched_rows_do_not_wait():
    """A request that waited would fail at its deadline, or return only once the replica has left its group."""
    for node, replica in enumerate(REPLICAS):
        with Client(node) as client, Client(node, "memory") as cache, ExitStack() as stack:
            untouched, members = next(KEYS), incarnations()
            for table in TABLES:
                client.sql(work.insertion(table, [untouched]))
            readers = [prepared(stack, node, read) for table in TABLES for read in work.READERS[table]]
            writers = [prepared(stack, node, write, "memory") for write in work.WRITERS[ITEMS]]
            pool = stack.enter_context(ThreadPoolExecutor(1))
            with held(replica):
                key = next(KEYS)
                durable = pool.submit(work.sql_autocommit, client, key)
                until(partial(has_rows, cache, ITEMS, [key]))
                assert all(write(next(KEYS)) for write in writers)
                assert all(read(untouched) == untouched for read in readers)
                assert not durable.done()
            assert durable.result() and incarnations() == members


def test_a_pipeline_runs_to_its_end_before_it_waits():
    def by_redis(keys):
        # SELECT separates the writes, which would otherwise form one transaction.
        commands = [command for key in keys for command in (("SET", key, key), ("SELECT", 0))]
        return next(client.redis_replies(*commands)) == "OK"

    def by_memcached(keys):
        return client.memcached(*(f"add {key} 0 0 {len(str(key))}\r\n{key}" for key in keys)) == "STORED"

    for table, first_reply in [(work.STRINGS, by_redis), (work.CACHE, by_memcached)]:
        with Client(0) as client, Client(1, "memory") as observer, ThreadPoolExecutor(1) as pool:
            # A connection waits once for each read of its input, and its first buffer has 1 KiB.
            keys = work.new_keys(10)
            with held(REPLICAS[0]):
                reply = pool.submit(first_reply, keys)
                until(partial(has_rows, observer, table, keys))
                assert_waiting({table: reply})
            assert reply.result()


def test_a_pipeline_and_a_transaction_share_their_flushes():
    commands = 100

    def pipeline():
        assert len(list(work.redis_pipeline(client, next(KEYS), commands))) == commands

    def statements():
        for key in work.new_keys(commands):
            work.sql_autocommit(client, key)

    def transaction():
        client.sql("BEGIN")
        statements()
        client.sql("COMMIT")

    def flushes_of(run):
        with logged(REPLICAS[0]) as first, logged(REPLICAS[1]) as second:
            run()
            counts = first(), second()
        print(f"{LAYOUT}: {run.__name__} of {commands} writes: {counts} flushes", file=sys.stderr)
        return counts

    with Client(0) as client:
        assert min(flushes_of(statements)) >= commands
        # The nodes also flush periodically, which adds to the counts on a slow machine.
        assert max(flushes_of(pipeline)) <= commands / 4
        assert max(flushes_of(transaction)) <= commands / 4


def nodes():
    return report("cluster", "status")["nodes"]


def incarnations():
    return [(node["name"], node["incarnation"], node["state"]) for node in report("show")["nodes"]]


def has_exited(pid):
    """A process keeps its locks and ports until its last thread has exited."""
    with suppress(FileNotFoundError, ProcessLookupError):
        status = Path(f"/proc/{pid}/status").read_text()
        return "\nState:\tZ" in status and "\nThreads:\t1\n" in status
    return True


def kill(victims, with_angels):
    """Kills the data nodes first, so that they cannot flush in response to another node's failure."""
    victims = sorted(victims, key=lambda node: node["kind"] != "data")
    pids = list(dict.fromkeys(node["pid"] for node in victims))
    angels = list({node["angel_pid"] for node in victims}) if with_angels else []
    for pid in angels:
        os.kill(pid, signal.SIGSTOP)
    for pid in pids + angels:
        os.kill(pid, signal.SIGKILL)
    return pids + angels


def is_serving():
    if '"all_serve": true' not in twofold("cluster", "status", "--json", check=False):
        time.sleep(0.1)
        return False
    with suppress(*FAILURES), Client(0) as first, Client(1) as second:
        return all(work.sql_autocommit(client, next(KEYS)) for client in (first, second))
    return False


class Workload(threading.Thread):
    """Repeats `step(client)`, and records the facts that it returns. It reconnects after a failure."""

    def __init__(self, name, step, durability=None):
        super().__init__(name=name, daemon=True)
        self.step, self.connect = step, partial(Client, random.randrange(2), durability)
        self.stop, self.facts, self.steps, self.failure, self.crash = threading.Event(), [], 0, None, None

    def run(self):
        while not self.stop.is_set():
            try:
                with self.connect() as client:
                    while not self.stop.wait(0.001):
                        for fact in self.step(client):
                            self.facts.append(fact)
                        self.steps += 1
            except FAILURES as failure:
                self.failure = failure
                self.stop.wait(0.05)
            except Exception as crash:
                self.crash = crash
                raise


class Changer(Workload):
    """Inserts and deletes rows with `memory` durability, and offers the latest keys to the readers."""

    def __init__(self, table):
        super().__init__(f"memory writes to {table}", self.change, "memory")
        self.table, self.stock, self.added, self.removed = table, work.new_keys(STOCK), None, None
        with Client(0) as client:
            client.sql(work.insertion(table, self.stock))

    def change(self, client):
        key = next(KEYS)
        client.sql(work.insertion(self.table, [key]))
        self.added = key
        if self.stock:
            key = self.stock.pop()
            client.sql(f"DELETE {work.with_keys(self.table, [key])}")
            self.removed = key
        if self.table == ITEMS:
            client.sql(f"UPDATE {ITEMS} SET value = value + 1 WHERE `key` = {MEMORY_COUNTER}")
        return []

    def readers(self):
        """A restart may undo a change before its reader asks, so only replies that agree with the change are facts."""

        def reader(read, *changes):
            changes = cycle(changes)

            def step(client):
                change = next(changes)()
                value = read(client, change.key)
                return [change._replace(value=value)] if change.holds_for(value) else []

            return Workload(read.__name__, step)

        def added():
            return Fact(self.table, self.added, self.added)

        def removed():
            return Fact(self.table, self.removed, None)

        counter = [lambda: Fact(ITEMS, MEMORY_COUNTER, 0)] if self.table == ITEMS else []
        readers = [reader(read, added, removed, *counter) for read in work.READERS[self.table]]
        return [*readers, reader(work.INSERTERS[self.table], added), reader(work.DELETERS[self.table], removed)]


def writers():
    def writer(write):
        return Workload(write.__name__, lambda client: write(client, next(KEYS)))

    keyed = [writer(write) for table in TABLES for write in work.WRITERS[table]]
    return keyed + [Workload(step.__name__, step) for step in (work.sql_auto_increment, work.redis_incr)]


def run_until_progress(workloads):
    for workload in workloads:
        workload.start()
    deadline = time.monotonic() + PATIENCE
    while idle := [workload for workload in workloads if workload.steps < 2]:
        assert not any(workload.crash for workload in idle)
        assert time.monotonic() < deadline, {workload.name: workload.failure for workload in idle}
        time.sleep(0.01)


def facts_before_a_kill(kills_all, spares_one=False):
    """Runs all workloads, kills the data nodes or all nodes, and restarts them. Returns the facts of each workload.

    The flushes that one workload demands can hide that another does not wait. `spares_one` stops all but one first."""
    running = nodes()
    victims = [node for node in running if kills_all or node["kind"] == "data"]
    changers = [Changer(table) for table in TABLES]
    workloads = writers() + [reader for changer in changers for reader in changer.readers()]
    try:
        run_until_progress(changers)
        run_until_progress(workloads)
        time.sleep(random.uniform(0, 0.3))
        if spares_one:
            spared, *others = random.sample(workloads, len(workloads))
            for workload in others:
                workload.stop.set()
            steps = spared.steps + random.randint(5, 20)
            until(lambda: spared.steps >= steps)
        killed = kill(victims, with_angels=kills_all)
    finally:
        for workload in changers + workloads:
            workload.stop.set()
    until(lambda: all(map(has_exited, killed)))
    if kills_all:
        twofold("cluster", "start", LD_PRELOAD=os.environ["FLUSH_LIBRARY"])
    until(is_serving)
    # A request that was in flight at a surviving API node gets its reply after the restart.
    for workload in changers + workloads:
        workload.join(PATIENCE)
        assert not workload.is_alive() and not workload.crash, workload.name
    return [(workload.name, fact) for workload in workloads for fact in workload.facts]


def broken(facts):
    """The facts about rows that are no longer true, each with its workload and the row's value."""
    facts = [(name, fact) for name, fact in facts if isinstance(fact, Fact)]
    values = defaultdict(dict)
    with Client(random.randrange(2)) as client:
        for table in TABLES:
            keys = list({fact.key for _, fact in facts if fact.table == table})
            for start in range(0, len(keys), 1000):
                values[table] |= client.values(table, keys[start : start + 1000])
    found = [(name, fact, values[fact.table].get(fact.key)) for name, fact in facts]
    return [(name, fact, value) for name, fact, value in found if not fact.holds_for(value)]


def next_ids():
    with Client(0) as first, Client(1) as second:
        return [("next_ids", fact) for client in (first, second) for fact in work.sql_auto_increment(client)]


def summary(lost):
    return dict(Counter(name for name, *_ in lost))


def test_replies_stay_true_after_all_data_nodes_are_killed():
    facts, issued = [], Counter()
    for number in range(KILLS):
        # Killing the angels also resets their backoff, which doubles with each restart.
        latest = facts_before_a_kill(kills_all=number % 3 == 1, spares_one=number % 4 == 2) + next_ids()
        lost = broken(latest)
        assert not lost, f"kill {number + 1} broke {len(lost)} of {len(latest)} facts: {summary(lost)}, as {lost[:5]}"
        issued.update(fact.id for _, fact in latest if isinstance(fact, Issued))
        repeated = [id for id, times in issued.items() if times > 1]
        assert not repeated, f"AUTO_INCREMENT ids were issued again after kill {number + 1}: {repeated}"
        facts += latest
        print(f"{LAYOUT}: kill {number + 1} kept {len(latest)} facts", file=sys.stderr)
    lost = broken(facts)
    assert not lost, f"later kills broke {len(lost)} facts: {summary(lost)}, as {lost[:5]}"
    print(f"{LAYOUT}: {len(facts)} facts survived {KILLS} kills: {summary(facts)}", file=sys.stderr)


def test_the_same_kill_loses_memory_commits():
    """Shows that the check can fail. A kill directly after a periodic flush may lose nothing."""
    twofold("config", "set", "durability", "memory")
    lost = next(filter(None, (broken(facts_before_a_kill(kills_all=False)) for _ in range(5))), None)
    assert lost, "five kills lost nothing"
    print(f"{LAYOUT}: with memory durability, a kill broke {len(lost)} facts: {summary(lost)}", file=sys.stderr)


if __name__ == "__main__":
    with Client(0) as setup:
        setup.sql(f"CREATE TABLE {ITEMS} (`key` BIGINT PRIMARY KEY, value BIGINT NOT NULL)")
        setup.sql("CREATE TABLE serial (id BIGINT AUTO_INCREMENT PRIMARY KEY)")
        work.sql_autocommit(setup, MEMORY_COUNTER)
        # The first commands create the tables of their protocols.
        work.redis_incr(setup)
        work.memcached_set(setup, next(KEYS))
    suite.run(sys.modules[__name__])
