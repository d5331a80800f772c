"""Cold rows behave like rows in memory. SQL runs in the databases `disk` and `memory`, and must give the same results in both."""

import itertools
import os
import sys
import tempfile
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import pymysql
from disk_support import on_disk, redis_db, session, sql, twofold
from pymemcache.client.base import Client
from suite import raises, run

STORAGES = ["disk", "memory"]
EXPIRY = 4_102_444_800_123
TABLE_FULL = 1114


def eventually(condition):
    deadline = time.monotonic() + 60
    while not condition():
        assert time.monotonic() < deadline, sql("SELECT * FROM twofold.disk_tables")
        time.sleep(0.02)


def total(column):
    return sql(f"SELECT SUM({column}) FROM twofold.disk_tables")[0][0]


def outcome(query, text):
    try:
        return query(text)
    except pymysql.MySQLError as failure:
        return ("error", failure.args[0])


def fill_memory():
    """Creates the memory table `ballast`, and fills it until 20 inserts in a row have failed."""
    sql("CREATE TABLE ballast (id INT PRIMARY KEY, v MEDIUMBLOB)")
    failures, ids = 0, itertools.count()
    while failures < 20:
        result = outcome(sql, f"INSERT INTO ballast VALUES ({next(ids)}, REPEAT(REPEAT('b', 500), 500))")
        assert result in (1, ("error", TABLE_FULL)), result
        failures = 0 if result == 1 else failures + 1


def empty_cache():
    """Shrinks the row cache to its minimum, and passes other rows through it."""
    try:
        sql("CREATE TABLE passing (id INT PRIMARY KEY, v BLOB) STORAGE DISK")
        fill_memory()
        sql("DELETE FROM ballast WHERE id < 10")
        for row in range(100):
            assert outcome(sql, f"INSERT INTO passing VALUES ({row}, SPACE(30000))") in (1, ("error", TABLE_FULL))
    finally:
        sql("DROP TABLE IF EXISTS passing, ballast")
    eventually(lambda: total("cached_bytes") < total("live_bytes") / 20)


def pair():
    """Two sessions, as a function that runs a statement in both. It must succeed, or fail with the given error number."""
    sessions = [session(database=storage) for storage in STORAGES]

    def both(text, number=None):
        disk, memory = (outcome(query, text.replace("$STORAGE", storage)) for query, storage in zip(sessions, STORAGES, strict=True))
        assert disk == memory, (text, str(disk)[:500], str(memory)[:500])
        assert disk == ("error", number) if number else disk != [] and not isinstance(disk, tuple), (text, disk)
        return disk

    return both


@contextmanager
def repeating(write):
    """Calls `write` with 0, 1, 2, … in another thread. Yields the list of the numbers that are done."""
    stop, done = threading.Event(), []

    def repeat():
        while not stop.wait(0.002):
            write(len(done))
            done.append(len(done))

    with ThreadPoolExecutor() as pool:
        writer = pool.submit(repeat)
        try:
            yield done
        finally:
            stop.set()
        writer.result()


for name in STORAGES:
    sql(f"CREATE DATABASE {name}")
both = pair()


def compare_tables():
    return [both(f"SELECT * FROM {table} ORDER BY 1") for table in ["parent", "child", "large"]]


def test_queries():
    both("""CREATE TABLE parent (id INT PRIMARY KEY, code VARCHAR(20) UNIQUE, kind INT, n INT CHECK (n >= 0), body TEXT,
        KEY (kind)) STORAGE $STORAGE""")
    both("""CREATE TABLE child (name VARCHAR(20) PRIMARY KEY, parent INT, title TEXT, n INT, body TEXT, KEY (title(4)),
        FOREIGN KEY (parent) REFERENCES parent (id) ON DELETE CASCADE ON UPDATE CASCADE) STORAGE $STORAGE""")
    both("CREATE TABLE large (id INT PRIMARY KEY, note TEXT, v LONGBLOB) STORAGE $STORAGE")
    both("""INSERT INTO parent WITH RECURSIVE s (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM s WHERE i < 300)
        SELECT i, CONCAT('Code', i), NULLIF(i % 50, 0), i, REPEAT(MD5(i), 10 + i % 30) FROM s""")
    both("INSERT INTO child SELECT CONCAT('Child', id), id, MD5(id), n, REVERSE(body) FROM parent")
    both("INSERT INTO large SELECT id, body, REPEAT(MD5(id), 35000) FROM parent WHERE id <= 2")
    empty_cache()
    reads = total("read_bytes")
    for query in [
        "SELECT kind, COUNT(*), SUM(n), MAX(body) FROM parent GROUP BY kind ORDER BY 1",
        "SELECT id FROM parent WHERE body LIKE '%ab%' ORDER BY n DESC LIMIT 7",
        "SELECT * FROM parent WHERE id IN (1, 2, 999) ORDER BY id",
        "SELECT * FROM parent WHERE code = 'code3'",
        "SELECT * FROM parent WHERE kind IS NULL AND n > 60 ORDER BY id",
        "SELECT * FROM parent ORDER BY id DESC LIMIT 5",
        "SELECT * FROM child WHERE name = 'CHILD4' OR title = MD5(5) ORDER BY name",
        "SELECT p.body, c.body FROM parent p JOIN child c ON c.parent = p.id WHERE kind = 7 ORDER BY id",
        "SELECT SUM(CRC32(p.body)) FROM child c JOIN parent p ON p.id = c.n",
    ]:
        both(query)
    compare_tables()
    assert total("read_bytes") > reads + 2_000_000


def test_writes_constraints_and_snapshots():
    empty_cache()
    reader = pair()
    reader("START TRANSACTION READ ONLY, WITH CONSISTENT SNAPSHOT")
    both("INSERT INTO parent (id) VALUES (1)", 1062)
    both("UPDATE parent SET code = 'CODE3' WHERE id = 2", 1062)
    both("UPDATE parent SET n = n - 5 WHERE id = 4", 3819)
    both("UPDATE child SET parent = 999 WHERE name = 'child5'", 1452)
    for statement in [
        "INSERT INTO child (name, parent) VALUES ('new', 6)",
        "UPDATE parent SET id = 1007 WHERE id = 7",
        "DELETE FROM parent WHERE id = 8",
        "INSERT INTO parent (id, code) VALUES (1008, 'code8')",
        "REPLACE INTO parent (id, code) VALUES (9, 'code10')",
        "INSERT INTO parent (id) VALUES (11) ON DUPLICATE KEY UPDATE body = UPPER(body)",
        "UPDATE parent SET kind = 99, n = n + 1 WHERE kind = 12",
        "DELETE FROM child WHERE n % 50 = 13",
        "UPDATE large SET note = UPPER(note) WHERE id = 1",
        "DELETE FROM large WHERE id = 2",
        "BEGIN",
        "DELETE FROM parent WHERE kind = 14",
        "ROLLBACK",
        "BEGIN",
        "SELECT * FROM parent WHERE id BETWEEN 20 AND 25 ORDER BY id FOR UPDATE",
        "UPDATE parent p JOIN child c ON c.parent = p.id SET p.body = c.body WHERE kind = 15",
        "SELECT * FROM parent WHERE kind IN (15, 16) ORDER BY id",
        "COMMIT",
    ]:
        both(statement)
    assert reader("SELECT COUNT(*), SUM(n) FROM parent") == [(300, 45150)]
    for rows in ["parent WHERE id = 8", "parent WHERE kind = 12", "parent WHERE code = 'code10'", "child", "large"]:
        reader(f"SELECT * FROM {rows} ORDER BY 1")
    reader("COMMIT")
    compare_tables()


def test_schema_changes():
    empty_cache()
    both("ALTER TABLE parent ADD extra INT NOT NULL DEFAULT 7")
    both("ALTER TABLE parent ADD UNIQUE (kind)", 1062)
    both("ALTER TABLE parent ADD UNIQUE pair (kind, code)")
    both("ALTER TABLE parent ADD CHECK (n < 300)", 3819)
    both("ALTER TABLE child ADD KEY longer (title(20))")
    both("ALTER TABLE child DROP KEY title")
    both("SELECT * FROM child FORCE INDEX (longer) WHERE title LIKE 'a%' ORDER BY name")
    both("UPDATE parent SET extra = extra + n WHERE kind = 30 AND code = 'code80'")
    both("ALTER TABLE large DROP note")
    assert sql("CREATE UNIQUE INDEX n ON disk.child (n)") > 0
    both("SELECT * FROM child WHERE n BETWEEN 40 AND 45 ORDER BY n")
    with repeating(lambda n: both(f"UPDATE parent SET extra = extra + 1 WHERE id = {n % 300}")):
        for storage in ["MEMORY", "DISK"]:
            sql(f"ALTER TABLE disk.parent STORAGE {storage}")
    compare_tables()


def test_a_full_table_is_converted_outgrows_memory_and_is_restored():
    fill_memory()
    assert sql("ALTER TABLE ballast STORAGE DISK") == 0
    for row in range(1, 61):
        sql(f"INSERT INTO ballast VALUES (-{row}, REPEAT(MD5({row}), 8000))")
    checksum = "SELECT SUM(LENGTH(v)), SUM(ABS(id) * CRC32(v)) FROM ballast"
    before = sql(checksum)
    assert before[0][0] > 32 << 20
    with tempfile.TemporaryDirectory() as backups:
        twofold("backup", "create", "--to", backups)
        sql("DROP DATABASE disk")
        twofold("restore", "--from", backups, "--database", "disk", "--table", "twofold.ballast", "--overwrite")
    assert on_disk("disk.child")
    compare_tables()
    usage = sql("SELECT cold_rows, cold_bytes FROM twofold.disk_usage WHERE table_name = 'ballast'")
    assert len(usage) == 2 and all(rows > 40 and 250_000 <= size / rows < 257_000 for rows, size in usage), usage
    number, text = raises(pymysql.MySQLError, lambda: sql("ALTER TABLE ballast STORAGE MEMORY")).args
    assert number == TABLE_FULL and "`ballast` does not fit in data_memory" in text, text
    assert on_disk("ballast") and sql(checksum) == before
    # The estimate must not apply to a statement that also shrinks the rows.
    assert sql("ALTER TABLE ballast DROP v, STORAGE MEMORY") > 60
    sql("DROP TABLE ballast")


def test_memcached():
    client = Client(("127.0.0.1", int(os.environ["MEMCACHED_PORT"])), default_noreply=False)
    items = {f"key{n}": b"%03d" % n * 3000 for n in range(200)}
    client.set_many(items, expire=5000)
    token = client.gets("key0")[1]
    sql("ALTER TABLE memcached STORAGE DISK")
    client.set("brief", b"x" * 900, expire=2)
    empty_cache()
    assert client.cas("key0", b"new", token) and client.append("key1", b"!") and client.touch("key2", 9000)
    assert client.delete("key3") and not client.add("key4", b"other")
    expected = {**items, "key0": b"new", "key1": items["key1"] + b"!"}
    del expected["key3"]
    eventually(lambda: not sql("SELECT 1 FROM memcached WHERE LEFT(value, 1) = 'x'"))
    assert client.get("brief") is None and client.get("key5") == items["key5"]
    sql("ALTER TABLE memcached STORAGE MEMORY")
    assert client.get_many(items) == expected
    assert 4000 < int(client.raw_command("mg key6 t").removeprefix(b"HD t")) <= 5001
    sql("ALTER TABLE memcached STORAGE DISK")
    client.flush_all()
    assert client.get_many(items) == {} and on_disk("memcached")


def test_redis():
    disk, memory = redis_db(5), redis_db(6)
    members = [b"%04d" % n * 25 for n in range(1000)]
    for client in (disk, memory):
        client.rpush("list", *members)
        client.sadd("set", *members)
        client.sadd("other", *members[::3])
        client.hset("hash", mapping=dict(enumerate(members)))
        client.zadd("zset", {member: n for n, member in enumerate(members)})
        client.setrange("chunks", 50_000, b"".join(members))
        for n in range(8):
            client.set(f"s{n}", members[n] * 5, pxat=EXPIRY)
    sql("ALTER TABLE redis.db5 STORAGE DISK")
    empty_cache()

    def compare(commands):
        for command in commands.split(";"):
            assert disk.execute_command(*command.split()) == memory.execute_command(*command.split()), command

    assert sorted(disk.scan_iter(_type="set")) == [b"other", b"set"]
    assert sql("SELECT value FROM redis.lists WHERE db = 5 ORDER BY position") == [(member,) for member in members]
    compare("""MGET s0 s1 none; APPEND s2 !; RENAME s3 moved; DEL s4; SET s5 new GET; EVAL return(redis.call('GET',KEYS[1])) 1 s6;
        LINDEX list 500; LMOVE list list LEFT RIGHT; LTRIM list 100 -100; HGET hash 7; HDEL hash 8 900; ZRANGE zset 400 410;
        ZREMRANGEBYSCORE zset 100 300; SINTERSTORE other set other; SETRANGE chunks 70000 text; COPY hash copy; DBSIZE""")
    with repeating(lambda n: [client.rpush("list", members[n % 1000]) for client in (disk, memory)]) as pushed:
        sql("ALTER TABLE redis.db5 STORAGE MEMORY")
    assert pushed and disk.pexpiretime("s7") == EXPIRY
    compare("LRANGE list 0 -1; SMEMBERS other; HGETALL copy; ZRANGE zset 0 -1; MGET chunks s2 moved s4 s5 s7")


run(sys.modules[__name__])
