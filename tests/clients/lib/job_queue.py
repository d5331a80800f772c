"""Workers drain a table of jobs with SKIP LOCKED, at the server's default isolation level. The arguments are the SQL ports."""

import os
import sys
from concurrent.futures import ThreadPoolExecutor

import pymysql
import suite

PORTS = [int(port) for port in sys.argv[1:]]
JOBS = int(os.environ.get("JOBS", "600"))
DATABASE = f"queue_{os.getpid()}"
WORKERS = 16


def connect(number, database=DATABASE):
    port = PORTS[number % len(PORTS)]
    return pymysql.connect(host="127.0.0.1", port=port, user="root", database=database, read_timeout=180).cursor()


def claim(cursor, order, batch):
    cursor.execute(f"SELECT id FROM jobs WHERE state = 0 ORDER BY {order} LIMIT {batch} FOR UPDATE SKIP LOCKED")
    return [id for (id,) in cursor]


def work(cursor, ids, order, batch, finish):
    """Finishes these jobs, and takes more until a request comes back short. Returns all ids, and how many jobs were left."""
    taken = []
    with cursor.connection:
        while True:
            if ids:
                assert cursor.execute(f"{finish} WHERE id IN ({','.join(map(str, ids))})") == len(ids)
            cursor.connection.commit()
            taken += ids
            if len(ids) < batch:
                cursor.execute("SELECT COUNT(*) FROM jobs WHERE state = 0")
                return taken, cursor.fetchone()[0]
            ids = claim(cursor, order, batch)


def drain(keys, order, batch, finish):
    admin = connect(0, None)
    admin.connection.autocommit(True)
    admin.execute(f"DROP DATABASE IF EXISTS {DATABASE}")
    admin.execute(f"CREATE DATABASE {DATABASE}")
    admin.execute(f"USE {DATABASE}")
    admin.execute(f"CREATE TABLE jobs (id INT PRIMARY KEY, priority INT NOT NULL, state INT NOT NULL DEFAULT 0{keys})")
    for first in range(0, JOBS, 5000):
        rows = [(id, id * 7919 % 1000) for id in range(first, min(first + 5000, JOBS))]
        admin.executemany("INSERT INTO jobs (id, priority) VALUES (%s, %s)", rows)
    # Claims that run at once can share out the rows even if each locks too many, so the first ones are made in turn.
    cursors = [connect(number) for number in range(WORKERS)]
    claims = [claim(cursor, order, batch) for cursor in cursors]
    with ThreadPoolExecutor(WORKERS) as threads:
        results = list(threads.map(lambda cursor, ids: work(cursor, ids, order, batch, finish), cursors, claims))
    # No job is added or given back, so one that is left must be in the batch that another worker is holding.
    left = max(left for _, left in results)
    assert all(len(ids) == batch for ids in claims), f"the first claims were {claims}"
    assert left <= (WORKERS - 1) * batch, f"a worker came back short while {left} jobs were left"
    assert sorted(id for taken, _ in results for id in taken) == list(range(JOBS))
    admin.execute("SELECT COUNT(*) FROM jobs WHERE state <> 1")
    assert admin.fetchone() == (0,)
    counts = sorted(len(taken) for taken, _ in results)
    print(f"{JOBS} jobs in batches of {batch}, {counts[0]} to {counts[-1]} per worker")
    admin.execute(f"DROP DATABASE {DATABASE}")


def test_an_index_gives_the_order():
    drain(", KEY (state, priority, id)", "priority, id", 1, "UPDATE jobs SET state = state + 1")


def test_the_primary_key_gives_the_order():
    drain("", "id", max(1, JOBS // 10000), "DELETE FROM jobs")


def test_no_index_gives_the_order():
    # Each request sorts the whole table, so a large one is drained in batches.
    drain("", "priority, id", max(1, JOBS // 500), "UPDATE jobs SET state = state + 1")


def test_a_claim_that_lacks_one_row_passes_locked_rows_in_batches():
    admin = connect(0, None)
    admin.connection.autocommit(True)
    admin.execute(f"CREATE DATABASE {DATABASE}")
    admin.execute(f"CREATE TABLE {DATABASE}.jobs (id INT PRIMARY KEY, priority INT, state INT DEFAULT 0)")
    admin.executemany(f"INSERT INTO {DATABASE}.jobs (id, priority) VALUES (%s, %s)", [(id, id) for id in range(1200)])
    holder, claimer, follower = map(connect, range(3))

    def round_trips():
        claimer.execute("SHOW SESSION STATUS LIKE 'Twofold_round_trips'")
        return int(claimer.fetchone()[1])

    with holder.connection, claimer.connection, follower.connection:
        holder.execute("SET TRANSACTION ISOLATION LEVEL READ COMMITTED")
        holder.execute("SELECT id FROM jobs WHERE id BETWEEN 49 AND 999 FOR UPDATE")
        before = round_trips()
        assert claim(claimer, "priority, id", 50) == [*range(49), 1000]
        assert (used := round_trips() - before) < 100, used
        assert claim(follower, "priority, id", 50) == list(range(1001, 1051))
    admin.execute(f"DROP DATABASE {DATABASE}")


if __name__ == "__main__":
    suite.run(sys.modules[__name__])
