"""Follows docs/operating/upgrade.md on a cluster of the previous release, while SQL and native clients write."""

import itertools
import json
import random
import re
import socket
import struct
import subprocess
import sys
import threading
import time
from pathlib import Path

import pymysql
import suite

OLD, NEW, DIRECTORY = map(Path, sys.argv[1:])
NEWEST = int(re.search(r"const PROTOCOL_VERSION: u16 = (\d+);", Path("proto/src/link.rs").read_text())[1])
ACCOUNTS, BALANCE, ROWS = 50, 1000, 20000
WRITERS_PER_NODE = 4
# Each writer must commit this often after every step.
COMMITS_PER_STEP = 10
PATIENCE = 120
# A failover rolls transactions back as a deadlock does.
DEADLOCK, LOCK_WAIT_TIMEOUT = 1213, 1205


def twofold(release, *arguments, check=True):
    done = subprocess.run([release / "twofold", *arguments], capture_output=True, text=True, check=False)
    assert not (check and done.returncode), f"{arguments}: {done.stdout}{done.stderr}"
    return done


NODES = {
    node["name"]: node
    for node in json.loads(twofold(OLD, "cluster", "--dir", DIRECTORY, "status", "--json").stdout)["nodes"]
}
MGM = "--mgm=" + ",".join(f"127.0.0.1:{NODES[f'mgm{n}']['ports']['port']}" for n in (1, 2, 3))
ORDER = ["mgm1", "mgm2", "mgm3", "data1", "data2", "api1", "api2"]


def connect(node):
    return pymysql.connect(host="127.0.0.1", port=NODES[node]["ports"]["sql_port"], user="root", autocommit=True)


def query(node, statement):
    with connect(node) as connection, connection.cursor() as cursor:
        cursor.execute(statement)
        return cursor.fetchall()


def until(condition, what):
    deadline = time.monotonic() + PATIENCE
    while not condition():
        assert time.monotonic() < deadline, f"timed out: {what}"
        time.sleep(0.05)


class Writer(threading.Thread):
    """Transfers money through one API node. Only that node's own restart may cost it its connection."""

    numbers = itertools.count()

    def __init__(self, node):
        super().__init__(daemon=True)
        self.node, self.may_disconnect, self.is_stopping = node, False, False
        self.acknowledged, self.refused, self.errors = set(), set(), []
        self.last, self.longest_pause = time.monotonic(), 0
        self.start()

    def run(self):
        while not self.is_stopping:
            try:
                with connect(self.node) as connection:
                    while not self.is_stopping:
                        self.transfer(connection.cursor())
            except pymysql.MySQLError as error:
                self.errors += [] if self.may_disconnect else [error]
                time.sleep(0.05)

    def transfer(self, cursor):
        number, (source, target) = next(self.numbers), random.sample(range(ACCOUNTS), 2)
        try:
            cursor.execute("BEGIN")
            # An index range, whose locking differs between cluster versions.
            cursor.execute("SELECT balance FROM u.accounts WHERE branch = %s FOR UPDATE", source)
            cursor.execute("UPDATE u.accounts SET balance = %s WHERE id = %s", (cursor.fetchone()[0] - 1, source))
            cursor.execute("UPDATE u.accounts SET balance = balance + 1 WHERE id = %s", target)
            cursor.execute("INSERT INTO u.transfers VALUES (%s, %s, %s, %s)", (number, source, target, f"t{number}"))
            cursor.execute("COMMIT")
        except pymysql.MySQLError as error:
            if error.args[0] not in (DEADLOCK, LOCK_WAIT_TIMEOUT):
                raise
            self.refused.add(number)
            if error.args[0] == LOCK_WAIT_TIMEOUT:
                print(error)
            cursor.execute("ROLLBACK")
            return
        self.acknowledged.add(number)
        if not self.may_disconnect:
            self.longest_pause = max(self.longest_pause, time.monotonic() - self.last)
        self.last = time.monotonic()


writers = []
kept = []


def check_progress(step):
    wanted = [len(writer.acknowledged) + COMMITS_PER_STEP for writer in writers]
    until(lambda: all(len(w.acknowledged) >= n for w, n in zip(writers, wanted, strict=True)), f"commits after {step}")
    assert not [error for writer in writers for error in writer.errors], (step, [writer.errors for writer in writers])
    print(f"{step}: the longest pause of a writer was {max(writer.longest_pause for writer in writers):.1f} s")
    for writer in writers:
        writer.may_disconnect, writer.longest_pause = False, 0


def change_schema(name):
    """Schema changes go through whichever releases the API node and the management leader run."""
    for node in "api1", "api2":
        query(node, f"CREATE TABLE u.{name} (id INT PRIMARY KEY, v INT)")
        query(node, f"INSERT INTO u.{name} SELECT id, id FROM u.filler WHERE id < 100")
        query(node, f"CREATE UNIQUE INDEX v ON u.{name} (v)")
        assert query(node, f"SELECT id FROM u.{name} WHERE v = 7") == ((7,),)
        query(node, f"DROP TABLE u.{name}")
    for first, second in ("api1", "api2"), ("api2", "api1"):
        define(first, name)
        until(lambda node=second: len(query(node, "SHOW EVENTS FROM u")) == 2, "the other node has the event")
        assert definitions(second, name) == definitions(first, name)
        query(second, f"ALTER TABLE u.{name} DROP INDEX words, ALTER INDEX t INVISIBLE, RENAME INDEX e TO f, COMMENT 'b'")
        query(second, f"ALTER EVENT u.{name} ON SCHEDULE EVERY '1:30' HOUR_MINUTE")
        until(lambda a=first, b=second: definitions(a, name) == definitions(b, name), "both nodes have the changes")
        query(first, f"ALTER TABLE u.{name} DROP COLUMN g, ADD COLUMN n INT DEFAULT 3")
        query(first, f"DROP EVENT u.{name}")
        query(first, f"DROP TABLE u.{name}")


def define(node, name):
    """Creates a table and an event with the properties that the releases store differently."""
    query(
        node,
        f"CREATE TABLE u.{name} (id INT AUTO_INCREMENT PRIMARY KEY, t VARCHAR(90) COLLATE utf8mb4_0900_as_cs, w TEXT,"
        " e ENUM('a', 'b') DEFAULT 'b', g INT AS (LENGTH(t)) STORED, at TIMESTAMP DEFAULT NOW() ON UPDATE NOW() INVISIBLE,"
        " UNIQUE KEY t (t(9) DESC) COMMENT 'prefix', KEY e (e), FULLTEXT KEY words (w)) COLLATE utf8mb4_bin COMMENT 'a'",
    )
    query(node, f"CREATE EVENT u.{name} ON SCHEDULE EVERY 1 DAY STARTS '2037-01-01' COMMENT 'c' DO DO 1")


def definitions(node, name):
    return query(node, f"SHOW CREATE TABLE u.{name}")[0][1], query(node, f"SHOW CREATE EVENT u.{name}")[0][3]


def restart(release, nodes):
    for node in nodes:
        for writer in writers:
            writer.may_disconnect = writer.node == node
        twofold(release, "cluster", "--dir", DIRECTORY, "restart", node)
        until(lambda: twofold(release, "status", MGM, check=False).returncode == 0, f"health after {node}")
        check_progress(f"{node} runs the {'old' if release == OLD else 'new'} release")
        change_schema(f"after_{node}")


def versions():
    status = json.loads(twofold(NEW, "upgrade", "status", MGM, "--json").stdout)
    return status["cluster_version"], status["target_version"]


def can_finalize():
    """Two releases can have the same cluster version."""
    return versions()[0] < NEWEST


def hello(version):
    """Sends mgm1 the handshake of a client that supports this version, and returns whether it is accepted."""
    anonymous = struct.pack("<HH", 0, 0xFFFF)
    body = struct.pack("<H", min(version, 14)) + struct.pack("<HHQ", 0, 0xFFFE, version) + anonymous
    body += struct.pack("<QQIH", 0, 0, 0, version)
    with socket.create_connection(("127.0.0.1", NODES["mgm1"]["ports"]["port"]), PATIENCE) as link:
        link.sendall(b"TWOFOLD\x01" + struct.pack("<I", len(body)) + body)
        return link.makefile("rb").read(5)[4] == 0


def test_load_starts_on_the_previous_release():
    query("api1", "CREATE DATABASE u")
    define("api1", "kept")
    kept.append(definitions("api1", "kept"))
    query("api1", "CREATE TABLE u.accounts (id INT PRIMARY KEY, branch INT, balance INT, KEY (branch))")
    query("api1", "CREATE TABLE u.filler (id INT PRIMARY KEY, text VARCHAR(200), KEY (text))")
    query(
        "api1",
        "CREATE TABLE u.transfers (id INT PRIMARY KEY, source INT, target INT, name VARCHAR(20) UNIQUE, KEY (source),"
        " FOREIGN KEY (source) REFERENCES u.accounts (id))",
    )
    query("api1", "INSERT INTO u.accounts VALUES " + ",".join(f"({n},{n},{BALANCE})" for n in range(ACCOUNTS)))
    query("api1", "INSERT INTO u.filler VALUES " + ",".join(f"({n},'{n:0100}')" for n in range(ROWS)))
    writers.extend(Writer(node) for node in ("api1", "api2") for _ in range(WRITERS_PER_NODE))
    check_progress("the start")
    assert hello(40), "the previous release must accept the handshake of any later one"


def test_every_node_can_be_upgraded_and_rolled_back():
    before = versions()[0]
    restart(NEW, ORDER)
    assert versions() == (before, NEWEST)
    restart(OLD, reversed(ORDER))
    assert versions() == (before, before)


def test_nodes_can_be_upgraded_in_any_order():
    restart(NEW, ["api1", "data2", "mgm2"])
    refusal = twofold(NEW, "upgrade", "finalize", MGM, check=False)
    if can_finalize():
        assert refusal.returncode and "runs an older release" in refusal.stderr, refusal
    else:
        assert "nothing to finalize" in refusal.stdout, refusal
    restart(NEW, ["data1", "mgm3", "api2", "mgm1"])


def test_a_native_client_of_the_previous_release_works_and_delays_finalizing():
    journal = [MGM, "--threads=1", "--file", DIRECTORY / "journal"]
    with subprocess.Popen([OLD / "twofold-bench", "journal", "--seconds=15", *journal]) as client:
        until(lambda: journal[-1].exists() and "acknowledged " in journal[-1].read_text(), "the old client writes")
        if can_finalize():
            until(lambda: "Rust client" in twofold(NEW, "upgrade", "status", MGM).stdout, "the old client is listed")
            assert "Rust client" in twofold(NEW, "upgrade", "finalize", MGM, check=False).stderr
        restart(NEW, ["data1"])
    assert client.returncode == 0
    subprocess.run([NEW / "twofold-bench", "verify", *journal], check=True)


def test_finalizing_activates_the_new_version():
    until(lambda: twofold(NEW, "upgrade", "finalize", MGM, check=False).returncode == 0, "finalizing")
    assert len(set(versions())) == 1
    check_progress("finalizing")
    restart(NEW, ["data2", "mgm1", "api2"])
    assert [definitions("api2", "kept")] == kept
    assert hello(40) and not hello(versions()[0] - 1)


def test_every_acknowledged_transfer_is_stored():
    for writer in writers:
        writer.is_stopping = True
    for writer in writers:
        writer.join()
    transfers = query("api2", "SELECT id, source, target FROM u.transfers")
    stored, balances = {row[0] for row in transfers}, [BALANCE] * ACCOUNTS
    for writer in writers:
        assert writer.acknowledged <= stored and not writer.refused & stored
    for _, source, target in transfers:
        balances[source] -= 1
        balances[target] += 1
    assert query("api1", "SELECT balance FROM u.accounts ORDER BY id") == tuple((each,) for each in balances)
    assert query("api1", "SELECT COUNT(*) FROM u.filler WHERE text LIKE '0%'") == ((ROWS,),)
    print(f"{len(stored)} transfers")


if __name__ == "__main__":
    suite.run(sys.modules[__name__])
