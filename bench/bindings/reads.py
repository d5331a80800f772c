"""Batched reads from Python. See compare.py for the arguments and the output."""

import random
import sys
import time
from collections.abc import Callable

import MySQLdb
import twofold

import redis


def connect(system: str, port: int) -> Callable[[list[int]], bool]:
    """Returns a function that reads rows, and reports whether it found all."""
    if system == "twofold":
        cluster = twofold.connect(f"127.0.0.1:{port}")
        users = cluster.table("bindings.users")
        return lambda keys: all(cluster.get_many(users, keys))
    if system == "redis":
        pipeline = redis.Redis("127.0.0.1", port, decode_responses=True).pipeline(transaction=False)

        def read(keys: list[int]) -> bool:
            for key in keys:
                pipeline.hmget(f"user:{key}", ["name", "email", "balance", "visits"])
            return all(fields[0] for fields in pipeline.execute())

        return read
    cursor = MySQLdb.connect(host="127.0.0.1", port=port, user="root", autocommit=True, ssl_mode="DISABLED").cursor()

    def select(keys: list[int]) -> bool:
        cursor.execute(f"SELECT * FROM bindings.users WHERE id IN ({','.join(map(str, keys))})")
        return len(cursor.fetchall()) == len(set(keys))

    return select


def main() -> None:
    port, rows, batch = map(int, sys.argv[2:])
    read = connect(sys.argv[1], port)
    for line in sys.stdin:
        start, count = time.monotonic(), 0
        while time.monotonic() - start < float(line):
            if not read(random.choices(range(rows), k=batch)):
                sys.exit("a row is missing")
            count += batch
        print(count / (time.monotonic() - start), flush=True)


main()
