"""The arguments are the `twofold` command and the directory of a cluster with one data node. MEMORY_MIB sets its data_memory."""

import json
import os
import re
import subprocess
import sys
import time
import urllib.request
from pathlib import Path

import pymysql
import suite

TWOFOLD, DIRECTORY = sys.argv[1:]
MEMORY = int(os.environ.get("MEMORY_MIB", "64")) << 20
TABLE_FULL = 1114
cursor = pymysql.connect(host="127.0.0.1", port=int(os.environ["SQL_PORT"]), user="root", autocommit=True).cursor()


def twofold(*arguments):
    return subprocess.run([TWOFOLD, *arguments], check=False, capture_output=True, text=True)


def eventually(is_reached, what):
    began = time.monotonic()
    while not is_reached():
        assert time.monotonic() < began + 60, f"never {what}"
        time.sleep(0.05)
    print(f"{what} after {time.monotonic() - began:.1f} s", file=sys.stderr)


def fill(table, size):
    """Inserts rows of this size until the memory is full, and returns their number."""
    cursor.execute(f"CREATE TABLE d.{table} (id INT PRIMARY KEY, pad VARBINARY(1000))")
    count, batch = 0, 200_000 // size
    while True:
        try:
            cursor.execute(f"INSERT INTO d.{table} SELECT {count} + n, REPEAT('x', {size}) FROM d.numbers WHERE n < {batch}")
        except pymysql.Error as error:
            assert error.args[0] == TABLE_FULL, error
            return count
        count += batch


def delete(table, count, condition):
    for first in range(0, count, 20_000):
        cursor.execute(f"DELETE FROM d.{table} WHERE id >= {first} AND id < {first + 20_000} AND {condition}")


def used_bytes():
    cursor.execute("SELECT SUM(used_bytes) FROM twofold.memory")
    return cursor.fetchone()[0]


def resident_bytes():
    nodes = json.loads(twofold("cluster", "--dir", DIRECTORY, "status", "--json").stdout)["nodes"]
    (pid,) = [node["pid"] for node in nodes if node["name"] == "data1"]
    return int(re.search(r"VmRSS:\s*(\d+)", Path(f"/proc/{pid}/status").read_text())[1]) << 10


def memory_conditions():
    return [found for found in json.loads(twofold("status", "--json").stdout)["conditions"] if found["topic"] == "memory"]


assert twofold("config", "set", "data_memory", f"{MEMORY >> 20}MiB").returncode == 0
cursor.execute("CREATE DATABASE d")
cursor.execute("CREATE TABLE d.numbers (n INT PRIMARY KEY)")
cursor.executemany("INSERT INTO d.numbers VALUES (%s)", range(1000))
SMALL_ROWS = fill("small", 200)


def test_status_and_doctor_report_full_memory():
    # Conditions come from the latest scrape of the metrics, which may have seen the table while it was filling.
    eventually(lambda: re.search(r"uses 9\d%", str(memory_conditions())), "reported")
    status = twofold("status")
    assert status.returncode == 0 and "healthy" not in status.stdout, status
    assert twofold("status", "--strict").returncode == 1
    for text in status.stdout, twofold("doctor").stdout:
        assert re.search(r"data1 uses 9\d% of data_memory", text) and "twofold config set data_memory" in text, text


def test_the_http_port_has_a_health_check():
    with urllib.request.urlopen(f"http://127.0.0.1:{os.environ['HTTP_PORT']}/health") as response:
        assert json.load(response) == {"status": "ready"}


def test_larger_rows_reuse_the_memory_of_deleted_ones():
    resident = resident_bytes()
    delete("small", SMALL_ROWS, "id % 2 = 1")
    eventually(lambda: used_bytes() < 0.55 * MEMORY, "compacted")
    eventually(lambda: resident_bytes() < resident - 0.2 * MEMORY, "returned to the system")
    eventually(lambda: not memory_conditions(), "no longer reported")
    share = fill("large", 1000) * 1000 / (SMALL_ROWS // 2 * 200)
    print(f"1,000-byte rows took {share:.0%} of the deleted bytes", file=sys.stderr)
    assert share >= 0.8, share
    cursor.execute("SELECT COUNT(*), SUM(id % 2), SUM(pad = REPEAT('x', 200)) FROM d.small")
    assert cursor.fetchone() == (SMALL_ROWS // 2, 0, SMALL_ROWS // 2)


def test_optimize_succeeds_without_memory_for_a_copy():
    cursor.execute("OPTIMIZE TABLE d.small")
    note, status = cursor.fetchall()
    assert "compacted in the background" in note[3] and status[2:] == ("status", "OK"), (note, status)


suite.run(sys.modules[__name__])
