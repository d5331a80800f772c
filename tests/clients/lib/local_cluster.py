"""Operates the local cluster in TWOFOLD_CLUSTER_DIR, whose first API node is at SQL_PORT."""

import json
import os
import re
import subprocess
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from urllib.request import urlopen

import pymysql

OFFSET = int(os.environ["SQL_PORT"]) - 3306
os.environ["TWOFOLD_MGM"] = f"127.0.0.1:{1186 + OFFSET}"
os.environ["TWOFOLD_API"] = f"127.0.0.1:{50051 + OFFSET}"
# A lock wait timeout, a deadlock and a temporary error, after which nothing is applied.
RETRYABLE = {1205, 1213, 1297}


def twofold(*arguments, check=True, with_errors=False, **environment):
    command = [os.environ["TWOFOLD"], *map(str, arguments)]
    done = subprocess.run(command, env=os.environ | environment, capture_output=True, text=True, check=False)
    assert not check or done.returncode == 0, done
    return done.stdout + (done.stderr if done.returncode or with_errors else "")


def report(*arguments):
    return json.loads(twofold(*arguments, "--json"))


def ports(key, section):
    """The values of a key in each such section of the configuration."""
    sections = twofold("config", "show").split(f"[[{section}]]")[1:]
    return [int(re.search(rf"^{key} = (\d+)", text, re.MULTILINE)[1]) for text in sections]


def connect(port):
    """Returns a function that runs a statement in a new session."""
    cursor = pymysql.connect(host="127.0.0.1", port=port, user="root", database="twofold", autocommit=True).cursor()

    def sql(statement):
        cursor.execute(statement)
        return list(cursor.fetchall())

    return sql


def metric(name, nodes):
    """The sum of a metric over the threads of the nodes with these ports."""
    text = "".join(urlopen(f"http://127.0.0.1:{port}/metrics").read().decode() for port in nodes)
    return sum(map(float, re.findall(rf"^twofold_{name}(?:{{.*}})? (\S+)$", text, re.MULTILINE)))


def until(condition, seconds=60):
    deadline = time.monotonic() + seconds
    while not (result := condition()):
        assert time.monotonic() < deadline, "the condition never held"
        time.sleep(0.1)
    return result


@contextmanager
def repeated(work, sql_ports):
    """Calls `work(sql, number)` over and over in a session to each port, and fails if one of them does."""
    stop = threading.Event()

    def repeat(number, port):
        sql, done = connect(port), 0
        while not stop.wait(0.002):
            try:
                work(sql, number)
                done += 1
            except pymysql.MySQLError as error:
                if error.args[0] not in RETRYABLE:
                    raise
                sql("ROLLBACK")
        return done

    with ThreadPoolExecutor(len(sql_ports)) as pool:
        sessions = [pool.submit(repeat, *each) for each in enumerate(sql_ports)]
        try:
            yield
        finally:
            stop.set()
        assert all(session.result() > 0 for session in sessions)
