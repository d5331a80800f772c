"""pt-online-schema-change copies a table while long transactions write to it. The arguments are the SQL ports."""

import os
import random
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pymysql
import suite

PORTS = [int(port) for port in sys.argv[1:]]
RUNS = int(os.environ.get("SCHEMA_CHANGES", "2"))
DATABASE = f"osc_{os.getpid()}"
WRITERS, ROWS = 16, 1600
LOCK_WAIT_TIMEOUT, DEADLOCK = 1205, 1213


def connect(number, database=DATABASE):
    port = PORTS[number % len(PORTS)]
    return pymysql.connect(host="127.0.0.1", port=port, user="root", database=database, read_timeout=180).cursor()


class Writer:
    """Owns the ids with its remainder, and knows their committed values. At first every other one has a row."""

    def __init__(self, number):
        self.cursor, self.rng = connect(number), random.Random()
        self.ids = range(number, 2 * ROWS, WRITERS)
        self.rows = dict.fromkeys(self.ids[::2], 0)
        self.commits = self.rollbacks = 0
        self.cursor.executemany("INSERT INTO t (id, v) VALUES (%s, %s)", list(self.rows.items()))
        self.cursor.connection.commit()

    def change(self, rows):
        # An increment keeps a lost write visible, where an assignment would repair it.
        id, amount, choice = self.rng.choice(self.ids), self.rng.randrange(1, 1000), self.rng.random()
        if id not in rows:
            rows[id] = amount
            sql = f"INSERT INTO t (id, v) VALUES ({id}, {amount})"
        elif choice < 0.5:
            rows[id] += amount
            sql = f"UPDATE t SET v = v + {amount} WHERE id = {id}"
        else:
            self.cursor.execute(f"SELECT v FROM t WHERE id = {id}")
            found = self.cursor.fetchall()
            assert found == ((rows[id],),), f"row {id} is {found}, but {rows[id]} was acknowledged"
            del rows[id]
            sql = f"DELETE FROM t WHERE id = {id}"
        assert self.cursor.execute(sql) == 1, f"no row for: {sql}"

    def write_until(self, stop):
        while not stop.is_set():
            rows = dict(self.rows)
            try:
                for _ in range(self.rng.randint(1, 4)):
                    self.change(rows)
                    time.sleep(self.rng.uniform(0, 1.2 if self.rng.random() < 0.03 else 0.15))
                self.cursor.connection.commit()
                self.rows = rows
                self.commits += 1
            except pymysql.MySQLError as error:
                if error.args[0] not in (LOCK_WAIT_TIMEOUT, DEADLOCK):
                    raise
                self.cursor.connection.rollback()
                self.rollbacks += 1

    def run(self, stop):
        try:
            self.write_until(stop)
        finally:
            stop.set()
            self.cursor.connection.close()


def change_schema(run):
    command = [
        "pt-online-schema-change",
        "--no-version-check",
        "--recursion-method=none",
        "--execute",
        "--chunk-size=200",
        # The tool waits only a second for a row lock, which is less than some transactions take.
        "--tries=copy_rows:100:0.1",
        "--alter=DROP COLUMN extra" if run % 2 else "--alter=ADD COLUMN extra INT NOT NULL DEFAULT 7",
        f"h=127.0.0.1,P={PORTS[run // 2 % len(PORTS)]},u=root,D={DATABASE},t=t",
    ]
    done = subprocess.run(command, capture_output=True, text=True, timeout=600, check=False)
    assert done.returncode == 0 and "Successfully altered" in done.stdout, done.stdout + done.stderr


def test_every_acknowledged_write_survives():
    admin = connect(0, None)
    admin.execute(f"CREATE DATABASE {DATABASE}")
    admin.execute(f"CREATE TABLE {DATABASE}.t (id INT PRIMARY KEY, v BIGINT NOT NULL, KEY (v))")
    writers, stop = [Writer(number) for number in range(WRITERS)], threading.Event()
    with ThreadPoolExecutor(WRITERS) as threads:
        running = [threads.submit(writer.run, stop) for writer in writers]
        try:
            for run in range(RUNS):
                if not stop.is_set():
                    change_schema(run)
        finally:
            stop.set()
    for writer in running:
        writer.result()
    admin.execute(f"SELECT id, v FROM {DATABASE}.t")
    found, acknowledged = set(admin), {row for writer in writers for row in writer.rows.items()}
    assert found == acknowledged, f"missing: {sorted(acknowledged - found)}; unexpected: {sorted(found - acknowledged)}"
    assert all(writer.commits for writer in writers)
    commits, rollbacks = sum(writer.commits for writer in writers), sum(writer.rollbacks for writer in writers)
    print(f"{RUNS} schema changes, {commits} commits, {rollbacks} rollbacks, {len(found)} rows")
    admin.execute(f"DROP DATABASE {DATABASE}")


if __name__ == "__main__":
    suite.run(sys.modules[__name__])
