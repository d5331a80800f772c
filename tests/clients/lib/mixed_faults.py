"""The arguments are the folder of the programs, a scratch directory and a number of minutes. SEED selects the faults.
With an odd one, data1 and api1 are a combined node, and the homes of the groups change.

Writers transfer money, and note each transfer in a ledger in the same transaction. Every state that is read, from a snapshot or
from a restored backup, must have all transfers that were acknowledged before, none that failed, and the balances that its ledger
implies."""

import itertools
import os
import random
import shutil
import signal
import sys
import threading
import time
from collections import Counter
from pathlib import Path

import pymysql
import suite
from namespaces import Network, Nodes, both, eventually

BIN, SCRATCH, MINUTES = Path(sys.argv[1]), Path(sys.argv[2]), float(sys.argv[3])
SEED = int(os.environ.get("SEED", time.time()))
ACCOUNTS, WRITERS, APIS = 40, 4, ["api1", "api2"]
# Lost connections, lock waits, deadlocks, unknown outcomes, temporary failures, and tables that changed meanwhile.
EXPECTED_ERRORS = {2003, 2006, 2013, 1205, 1213, 1180, 1297, 1412}
IS_COMBINED = SEED % 2 == 1
network = Network(data_nodes=4, is_combined=IS_COMBINED)
cluster = Nodes(network, BIN, SCRATCH / "cluster", "")
threading.excepthook = lambda failure: problems.append(f"{failure.thread.name}: {failure.exc_value!r}")
numbers, acknowledged, failed = itertools.count(), [], set()
counts, problems, is_over = Counter(), [], threading.Event()


def check(cursor, database, known):
    """Checks one state of the bank. The first `known` acknowledgements were received before it was read."""
    cursor.execute("START TRANSACTION WITH CONSISTENT SNAPSHOT, READ ONLY")
    cursor.execute(f"SELECT id, source, target, amount FROM {database}.ledger")
    ledger = cursor.fetchall()
    cursor.execute(f"SELECT id, balance FROM {database}.accounts")
    balances = dict(cursor.fetchall())
    cursor.execute("COMMIT")
    present, expected = {row[0] for row in ledger}, dict.fromkeys(range(ACCOUNTS), 0)
    for _, source, target, amount in ledger:
        expected[source] -= amount
        expected[target] += amount
    assert len(present) == len(ledger), "a transfer is listed twice"
    assert not (lost := set(acknowledged[:known]) - present), f"acknowledged transfers are lost: {lost}"
    assert not (undone := present & failed), f"failed transfers are present: {undone}"
    assert balances == expected, "the balances contradict the ledger"


def transfer(cursor):
    id, (source, target), amount = next(numbers), random.sample(range(ACCOUNTS), 2), random.randint(1, 99)
    try:
        cursor.execute("BEGIN")
        # A client writes back what it has read, so a lock that was lost would lose an update.
        for account, change in sorted([(source, -amount), (target, amount)]):
            cursor.execute("SELECT balance FROM bank.accounts WHERE id = %s FOR UPDATE", account)
            cursor.execute("UPDATE bank.accounts SET balance = %s WHERE id = %s", (cursor.fetchone()[0] + change, account))
        cursor.execute("INSERT INTO bank.ledger VALUES (%s, %s, %s, %s)", (id, source, target, amount))
    except pymysql.Error:
        failed.add(id)
        raise
    try:
        cursor.execute("COMMIT")
    except pymysql.Error as error:
        if error.args[0] == 1213:
            failed.add(id)
        raise
    acknowledged.append(id)


def read(cursor):
    check(cursor, "bank", len(acknowledged))


def alter(cursor):
    index = random.choice(["ADD INDEX by_source (source)", "DROP INDEX by_source", "FORCE"])
    try:
        cursor.execute(random.choice([f"ALTER TABLE bank.ledger {index}", "ALTER TABLE bank.accounts FORCE"]))
    except pymysql.Error as error:
        # The index exists, or does not.
        if error.args[0] not in (1061, 1091):
            raise


def churn(cursor):
    """Leaves holes for the compaction of memory, which must not damage the rows that remain."""
    cursor.execute("DELETE FROM scrap.t WHERE id % 4 > 0")
    size = random.randint(3, 30)
    cursor.execute(f"REPLACE INTO scrap.t SELECT n, REPEAT(MD5(n), {size}) FROM scrap.numbers")
    cursor.execute("DELETE FROM scrap.t WHERE id % 4 > 0")
    time.sleep(2)
    cursor.execute(f"SELECT COUNT(*), SUM(pad = REPEAT(MD5(id), {size})) FROM scrap.t")
    assert cursor.fetchone() == (2500, 2500)


def command(*arguments):
    """Returns whether it succeeded. Faults may fail it."""
    result = cluster.twofold(*arguments)
    if result.returncode:
        print(f"{arguments[:2]}: {result.stderr.strip().splitlines()[-1]}", file=sys.stderr)
    return result.returncode == 0


def back_up(cursor):
    known, location = len(acknowledged), SCRATCH / "backup"
    shutil.rmtree(location, ignore_errors=True)
    restore = ["restore", "--from", location, "--database", "bank", "--as", "restored", "--overwrite"]
    if command("backup", "create", "--to", location) and command(*restore):
        # The API node learns of the new tables a moment later.
        time.sleep(1)
        check(cursor, "restored", known)
        counts["restored backups"] += 1


def move(_):
    counts["finished moves"] += command("group", "drain", random.choice("01")) + command("rebalance")


def change_home(_):
    counts["changed homes"] += command("group", "home", random.choice(["data1", "data1", "data2", "data3", "--clear=1"]))


def repeat(action, pause):
    cursor = None
    while not is_over.wait(pause * random.random() * 2):
        try:
            if cursor is None:
                cursor = cluster.connect(random.choice(APIS))
                # On a busy machine a kill can take a group's last node, and only these commits survive that.
                cursor.execute("SET durability = 'disk'")
            action(cursor)
            counts[action.__name__] += 1
        except pymysql.Error as error:
            counts[f"error {error.args[0]}"] += 1
            if error.args[0] not in EXPECTED_ERRORS:
                problems.append(f"{action.__name__}: {error!r}")
            if cursor and cursor.connection.open:
                cursor.connection.close()
            cursor = None


def await_progress():
    count = len(acknowledged)
    eventually(lambda: len(acknowledged) > count + 5, 120)


def inflict(faults):
    """Applies one fault, waits until transfers succeed in spite of it, and repairs it."""
    kind, victim = faults.choice(["cut", "cut", "kill", "pause", "cut and kill"]), faults.choice(network.hosts)
    links = faults.sample(list(itertools.combinations(network.hosts, 2)), faults.randint(1, 3) if kind == "cut" else 2)
    directions = [direction for link in links for direction in faults.sample(both(link), faults.randint(1, 2))]
    print(f"{time.strftime('%T')} {kind}: {directions if 'cut' in kind else ''} {victim if kind != 'cut' else ''}", file=sys.stderr)
    with network.dropping(directions if "cut" in kind else []):
        time.sleep(faults.random())
        pid = cluster.processes[victim].pid
        # A data node's process is the child of its angel.
        pids = [pid, *map(int, Path(f"/proc/{pid}/task/{pid}/children").read_text().split())]
        if kind == "pause":
            [os.kill(pid, signal.SIGSTOP) for pid in pids]
            time.sleep(3 * faults.random())
            [os.kill(pid, signal.SIGCONT) for pid in pids]
        elif "kill" in kind:
            cluster.kill(victim)
        time.sleep(3 * faults.random())
        await_progress()
    if "kill" in kind:
        cluster.start(victim)
    eventually(cluster.is_healthy, 300)
    counts[kind] += 1


def test_the_history_is_correct():
    cursor = cluster.connect("api1")
    for statement in (
        "CREATE DATABASE bank",
        "CREATE TABLE bank.accounts (id INT PRIMARY KEY, balance BIGINT NOT NULL)",
        "CREATE TABLE bank.ledger (id INT PRIMARY KEY, source INT, target INT, amount INT)",
        "CREATE DATABASE scrap",
        "CREATE TABLE scrap.t (id INT PRIMARY KEY, pad VARCHAR(1000))",
        "CREATE TABLE scrap.numbers (n INT PRIMARY KEY)",
        "SET durability = 'disk'",
    ):
        cursor.execute(statement)
    cursor.executemany("INSERT INTO bank.accounts VALUES (%s, %s)", [(id, 0) for id in range(ACCOUNTS)])
    cursor.executemany("INSERT INTO scrap.numbers VALUES (%s)", range(10_000))
    work = [(transfer, 0.02)] * WRITERS + [(read, 2), (alter, 8), (churn, 10), (back_up, 20), (move, 30)]
    work += [(change_home, 5)] if IS_COMBINED else []
    threads = [threading.Thread(target=repeat, name=job[0].__name__, args=job, daemon=True) for job in work]
    [thread.start() for thread in threads]
    faults, end = random.Random(SEED), time.monotonic() + 60 * MINUTES

    def has_done_everything():
        return all(counts[done] for done in ("read", "alter", "churn", "restored backups", "finished moves"))

    try:
        # Faults can interrupt every backup or move of a short run, which then continues for up to five minutes.
        while time.monotonic() < end + (0 if has_done_everything() else 300) and not problems:
            inflict(faults)
    finally:
        is_over.set()
        print(f"seed {SEED}: {dict(sorted(counts.items()))}", *problems, sep="\n", file=sys.stderr)
    [thread.join() for thread in threads]
    assert not problems, problems
    assert has_done_everything(), counts
    for api in APIS:
        read(cluster.connect(api))
    panics = [log.name for log in cluster.dir.glob("*.log") if "panicked" in log.read_text()]
    assert not panics, panics


def test_the_checker_catches_deliberate_faults():
    cursor = cluster.connect("api1")
    cursor.execute("UPDATE bank.accounts SET balance = balance + IF(id = 0, 1, -1) WHERE id < 2")
    assert "contradict" in str(suite.raises(AssertionError, lambda: read(cursor)))
    failed.add(acknowledged[0])
    assert "failed transfers" in str(suite.raises(AssertionError, lambda: read(cursor)))
    cursor.execute("DELETE FROM bank.ledger WHERE id = %s", acknowledged[0])
    assert "are lost" in str(suite.raises(AssertionError, lambda: read(cursor)))


suite.run(sys.modules[__name__])
