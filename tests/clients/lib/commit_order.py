"""A writer sets row x through one API node, and then row y through the other. No query may find y ahead of x."""

import os
import random
import sys
from collections import Counter
from concurrent.futures import ThreadPoolExecutor

import pymysql
import suite

TRIALS = int(os.environ.get("TRIALS", "50000"))
PAIRS, READERS = 8, 2


def connect(node):
    port = int(os.environ["SQL_PORT"]) + node
    return pymysql.connect(host="127.0.0.1", port=port, user="root", database="twofold", autocommit=True).cursor()


def query(pair, steps):
    """Reads x, and then y after this many dependent lookups."""
    joins = "".join(f" JOIN hop h{at + 1} ON h{at + 1}.id = h{at}.next" for at in range(steps))
    return (
        f"SELECT STRAIGHT_JOIN h0.n, y.n FROM x h0{joins} JOIN y ON y.id = h{steps}.next + 0 WHERE h0.id = {pair}"
    )


def read(number, current):
    """Counts the trials by their kind of snapshot, and by whether they found y ahead."""
    cursor, rng, counts, restarts = connect(number % 2), random.Random(number), Counter(), "0"
    for trial in range(TRIALS // READERS):
        cursor.execute(f"REPLACE INTO own VALUES ({number * 100 + trial % 16}, {trial})")
        # A statement that keeps meeting changes stops trying optimistic snapshots, so the text varies.
        cursor.execute(query(current[0], rng.choice([0, 1, 3])).replace("y.n", f"y.n AS n{number}_{trial}"))
        x, y = cursor.fetchone()
        cursor.execute("SHOW SESSION STATUS LIKE 'Twofold_snapshot_restarts'")
        before, restarts = restarts, cursor.fetchone()[1]
        counts["optimistic" if restarts == before else "pinned", y > x] += 1
    return counts


def test_commits_are_seen_in_their_order():
    first, second = connect(0), connect(1)
    first.execute("CREATE TABLE own (id INT PRIMARY KEY, n INT)")
    for name in "x", "y", "hop":
        first.execute(f"CREATE TABLE {name} (id INT PRIMARY KEY, next INT, n INT)")
    first.executemany("INSERT INTO x VALUES (%s, %s, 0)", [(pair, 10 * pair + 100) for pair in range(PAIRS)])
    for name in "y", "hop":
        first.executemany(f"INSERT INTO {name} VALUES (%s, %s, 0)", [(row, row) for row in range(100, 200)])
    current, value = [0], 0
    with ThreadPoolExecutor() as pool:
        readers = [pool.submit(read, number, current) for number in range(READERS)]
        while not all(reader.done() for reader in readers):
            value += 1
            current[0] = pair = value // 4 % PAIRS
            first.execute(f"UPDATE x SET n = {value} WHERE id = {pair}")
            second.execute(f"UPDATE y SET n = {value} WHERE id = {10 * pair + 100}")
            first, second = second, first
        counts = sum((reader.result() for reader in readers), Counter())
    for kind in "optimistic", "pinned":
        print(f"{kind}: {counts[kind, True]} out of order, {counts[kind, False]} in order", file=sys.stderr)
        assert counts[kind, False] and not counts[kind, True]


suite.run(sys.modules[__name__])
