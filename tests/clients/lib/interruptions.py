"""The arguments are the `twofold` command and the cluster's directory."""

import json
import os
import signal
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor

import pymysql
import suite

TWOFOLD, DIRECTORY = sys.argv[1:]
ROWS = 65_536


def twofold(*arguments):
    return subprocess.run([TWOFOLD, *arguments], check=False, capture_output=True, text=True)


def succeeds(*arguments):
    result = twofold(*arguments)
    assert result.returncode == 0, (arguments, result.stderr)
    return result.stdout


def pid(name):
    """None unless the node runs. The command prints no list while no node does."""
    status = json.loads(twofold("cluster", "--dir", DIRECTORY, "status", "--json").stdout or "{}")
    return next((node["pid"] for node in status.get("nodes", []) if node["name"] == name), None)


def until(condition):
    deadline = time.monotonic() + 120
    while not (result := condition()):
        assert time.monotonic() < deadline
        time.sleep(0.005)
    return result


def connect():
    return pymysql.connect(host="127.0.0.1", port=int(os.environ["SQL_PORT"]), user="root", autocommit=True).cursor()


def rows(cursor, text):
    cursor.execute(text)
    return cursor.fetchall()


def test_a_rebuild_outlasts_a_kill_during_a_move():
    cursor, observer = connect(), connect()
    for text in ["CREATE DATABASE d", "CREATE TABLE d.t (id INT PRIMARY KEY, v INT)", "INSERT INTO d.t VALUES (0, 1)"]:
        cursor.execute(text)
    for power in range(ROWS.bit_length() - 1):
        cursor.execute(f"INSERT INTO d.t SELECT id + {2**power}, v FROM d.t")
    succeeds("group", "drain", "1", "--no-wait", "--rate", "100KiB")
    # With LOCK=SHARED the kill also takes the lock that the copy depends on.
    for victim, lock in [("data1", "NONE"), ("data3", "NONE"), ("data2", "SHARED")]:
        until(lambda: twofold("status").returncode == 0)
        victim_pid = pid(victim)
        with ThreadPoolExecutor(1) as pool:
            altered = pool.submit(cursor.execute, f"ALTER TABLE d.t FORCE, LOCK={lock}")
            while not any("copy to" in row[6] for row in rows(observer, "SHOW PROCESSLIST")):
                assert not altered.done(), altered.result()
            os.kill(victim_pid, signal.SIGKILL)
            altered.result()
    twofold("rebalance", "rate", "unlimited")
    succeeds("rebalance", "wait")
    assert rows(cursor, "SELECT COUNT(*), SUM(v) FROM d.t") == ((ROWS, ROWS),)


def test_a_group_removal_can_finish_during_a_start():
    until(lambda: twofold("status").returncode == 0)
    succeeds("cluster", "--dir", DIRECTORY, "stop")
    with ThreadPoolExecutor(1) as pool:
        started = pool.submit(twofold, "cluster", "--dir", DIRECTORY, "start", "--timeout", "300")
        # The command keeps waiting for this node.
        api = until(lambda: pid("api1"))
        os.kill(api, signal.SIGSTOP)
        try:
            until(lambda: twofold("group", "remove", "1").returncode == 0 or started.done())
            until(lambda: started.done() or not (pid("data3") or pid("data4")))
            time.sleep(1)
            assert not started.done(), started.result()
        finally:
            subprocess.run(["kill", "-CONT", str(api)], check=False)
        assert started.result().returncode == 0, started.result()
    assert rows(connect(), "SELECT COUNT(*) FROM d.t") == ((ROWS,),)


suite.run(sys.modules[__name__])
