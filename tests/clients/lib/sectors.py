"""Uses the cluster in CLUSTER_DIR, whose disk has 4 KiB sectors and whose memory holds only a part of the rows."""

import errno
import mmap
import os
import random
import subprocess
import sys
import time
from pathlib import Path

import pymysql
from suite import raises, run

DIRECTORY = Path(os.environ["CLUSTER_DIR"])
ROWS = 6000
BATCH = 50
# The seed of each row's value.
expected = {}


def cluster(*arguments):
    subprocess.run(["scripts/cluster", "--dir", DIRECTORY, *arguments], stdout=sys.stderr, check=True)


def connect():
    return pymysql.connect(host="127.0.0.1", port=int(os.environ["SQL_PORT"]), user="root", database="twofold", autocommit=True)


def sql(statement, values=None):
    with connect() as connection, connection.cursor() as cursor:
        cursor.execute(statement, values)
        return cursor.fetchall()


def total(column):
    return sql(f"SELECT SUM({column}) FROM twofold.disk_tables")[0][0]


def eventually(condition):
    end = time.monotonic() + 120
    while not condition():
        assert time.monotonic() < end, sql("SELECT * FROM twofold.disk_tables")
        time.sleep(0.2)


def value(seed):
    """Between a fraction of a sector and several, so that rows begin and end anywhere in one."""
    generator = random.Random(seed)
    return generator.randbytes(generator.randrange(20_000))


def write(ids, generation):
    with connect() as connection, connection.cursor() as cursor:
        cursor.execute("SET durability = 'DISK'")
        for start in range(0, len(ids), BATCH):
            seeds = {row: generation * ROWS + row for row in ids[start : start + BATCH]}
            cursor.executemany("REPLACE INTO t VALUES (%s, %s)", [(row, value(seed)) for row, seed in seeds.items()])
            expected.update(seeds)


def check_rows():
    """Compares all rows. Neither replica may have needed the other to read them."""
    read = total("read_bytes")
    for start in range(0, ROWS, 500):
        found = dict(sql("SELECT id, v FROM t WHERE id >= %s AND id < %s", (start, start + 500)))
        assert found == {row: value(expected[row]) for row in range(start, start + 500) if row in expected}, start
    assert total("read_bytes") > read and total("damaged_rows") == 0


def test_the_disk_refuses_smaller_sectors():
    file = os.open(DIRECTORY / "probe", os.O_CREAT | os.O_WRONLY | os.O_DIRECT)
    aligned = memoryview(mmap.mmap(-1, 4096))
    assert os.pwrite(file, aligned, 0) == 4096
    assert raises(OSError, lambda: os.pwrite(file, aligned[:512], 512)).errno == errno.EINVAL
    os.close(file)


def cached_bytes(pattern):
    """The part of these files that is in the page cache. Some may be deleted meanwhile."""
    command = ["fincore", "--bytes", "--noheadings", "--output=RES", *DIRECTORY.glob(f"data*/{pattern}")]
    sizes = subprocess.run(command, stdout=subprocess.PIPE, text=True, check=False).stdout.split()
    assert sizes, pattern
    return sum(map(int, sizes))


def test_redo_bypasses_the_page_cache():
    sql("CREATE TABLE t (id INT PRIMARY KEY, v BLOB) STORAGE DISK")
    # The start has read some of it.
    for path in DIRECTORY.glob("data*/redo-*"):
        with path.open() as file:
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
    write(range(1000), 0)
    cached, written = cached_bytes("redo-*"), 2 * sum(len(value(seed)) for seed in expected.values())
    print(f"{cached} of {written} bytes of redo are cached", file=sys.stderr)
    # Only the partial sectors at the ends of a write go through the cache.
    assert cached < written / 10


def test_cold_rows_are_read():
    write(range(1000, ROWS), 0)
    assert total("cold_rows") > ROWS / 2
    check_rows()
    assert cached_bytes("rows-*") < total("file_bytes") / 100


def test_rows_survive_a_restart():
    cluster("stop")
    cluster("start")
    check_rows()


def test_compaction():
    before = total("file_bytes")
    for row in [row for row in expected if row % 3]:
        del expected[row]
    for start in range(0, ROWS, 500):
        sql(f"DELETE FROM t WHERE id >= {start} AND id < {start + 500} AND MOD(id, 3) > 0")
    eventually(lambda: total("compactions") > 0 and total("file_bytes") < before * 2 / 3)
    check_rows()


def test_rows_survive_a_crash_of_all_nodes():
    write(range(0, ROWS, 2), 1)
    for node in ("data1", "data2"):
        cluster("pause", node)
    for node in ("data1", "data2"):
        cluster("kill", node)
    cluster("stop")
    cluster("start")
    check_rows()


run(sys.modules[__name__])
