"""The arguments are the folder of the programs and the cluster's directory."""

import json
import os
import signal
import subprocess
import sys
import time
from datetime import datetime
from pathlib import Path

import pymysql
import suite

BIN, DIRECTORY = map(Path, sys.argv[1:])
PORT = int(os.environ["SQL_PORT"])
ROWS = 10_000


def twofold(*arguments):
    return subprocess.run([BIN / "twofold", *arguments], check=False, capture_output=True, text=True)


def evictions():
    """The times at which data nodes were removed, in seconds since 1970."""
    lines = [line for line in twofold("log", "-n", "1000").stdout.splitlines() if " was dropped: " in line]
    return [datetime.fromisoformat(line.split()[0]).timestamp() for line in lines]


def eventually(is_reached, seconds=300):
    end = time.monotonic() + seconds
    while not is_reached():
        assert time.monotonic() < end, twofold("log").stdout
        time.sleep(0.2)


def test_a_hung_node_is_replaced_in_time_also_the_tenth_time():
    took = []
    for hang in range(10):
        eventually(lambda: twofold("status").returncode == 0)
        nodes = json.loads(twofold("cluster", "--dir", DIRECTORY, "status", "--json").stdout)["nodes"]
        (pid,) = [node["pid"] for node in nodes if node["name"] == f"data{1 + hang % 2}"]
        began = time.time()
        os.kill(pid, signal.SIGSTOP)
        time.sleep(1)
        took.append(round(1000 * (evictions()[hang] - began)))
        os.kill(pid, signal.SIGCONT)
    print(f"hung nodes were removed after {took} ms", file=sys.stderr)
    assert max(took) <= 600


def test_evictions_stop_and_background_work_finishes():
    eventually(lambda: twofold("status").returncode == 0)
    dbt2 = [BIN / "twofold-bench", "dbt2"]
    subprocess.run([*dbt2, "load", "--driver", "native", "--warehouses", "1"], check=True, stdout=sys.stderr)
    cursor = pymysql.connect(host="127.0.0.1", port=PORT + 1, user="root", autocommit=True).cursor()
    cursor.execute("CREATE DATABASE d")
    cursor.execute("CREATE TABLE d.t (id INT PRIMARY KEY, v INT)")
    cursor.executemany("INSERT INTO d.t VALUES (%s, %s)", [(id, id) for id in range(ROWS)])
    # Where the scheduler groups processes by session, each then gets a share as large as the whole cluster's.
    busy = [subprocess.Popen(["sh", "-c", "while :; do :; done"], start_new_session=True) for _ in range(20 * os.cpu_count())]
    began = time.time()
    try:
        run = ["run", "--driver", "sql", "--server", f"127.0.0.1:{PORT}", "--terminals", "16", "--measure", "600"]
        busy.append(load := subprocess.Popen([*dbt2, *run], stdout=sys.stderr))
        time.sleep(20)
        cursor.execute("ALTER TABLE d.t MODIFY v BIGINT")
        print(f"ALTER TABLE finished after {time.time() - began:.0f} s", file=sys.stderr)
        busy.append(stream := subprocess.Popen([BIN / "twofold", "changes", "--copy", "--table", "d.t"], stdout=subprocess.PIPE, text=True))
        rows = (line for line in stream.stdout if json.loads(line).get("table"))
        assert sum(1 for _ in zip(range(ROWS), rows, strict=False)) == ROWS
        print(f"the change stream had copied the table after {time.time() - began:.0f} s", file=sys.stderr)
        time.sleep(max(0, began + 120 - time.time()))
        assert load.poll() is None
    finally:
        for process in busy:
            process.kill()
    late = [round(at - began) for at in evictions() if at > began]
    print(f"evictions after {late} s", *twofold("log", "-n", "12").stdout.splitlines(), sep="\n", file=sys.stderr)
    assert all(seconds < 60 for seconds in late)


suite.run(sys.modules[__name__])
