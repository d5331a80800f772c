"""SQL reads what Redis commands have written."""

import os
import socket
import subprocess
import sys
import time

import pymysql
from suite import raises, run

import redis

SQL_PORT = int(os.environ["SQL_PORT"])
first, second = (redis.Redis(port=int(os.environ["REDIS_PORT"]), db=db) for db in (0, 3))
# Enough for trees of three levels.
MEMBERS = [b"%05d" % number * 60 for number in range(1500)]
EXPIRY = 4_102_444_800_123
BINARY = b"\x00\xff'"


def session(user="root"):
    cursor = pymysql.connect(host="127.0.0.1", port=SQL_PORT, user=user, autocommit=True).cursor()

    def query(text, *values):
        cursor.execute(text, values or None)
        return list(cursor.fetchall())

    return query


sql = session()


def error(text, query=sql):
    return raises(pymysql.MySQLError, lambda: query(text)).args[0]


def test_a_new_cluster_lists_the_database_that_mysqldump_needs():
    query = session()
    query("SET information_schema_stats_expiry = 0")
    assert ("mysql",) in query("SHOW DATABASES")


def test_an_unused_frontend_creates_no_tables():
    assert first.ping() and first.info()["redis_mode"] == "standalone"
    assert not sql("SELECT table_name FROM information_schema.tables WHERE table_schema = 'redis'")


def test_a_new_database_appears_in_a_repeated_statement():
    query = "SELECT db, `key`, value, expiry_ms FROM information_schema.redis_strings ORDER BY db"
    assert sql(query) == []
    first.set(BINARY, BINARY, pxat=EXPIRY)
    assert sql(query) == [(0, BINARY, BINARY, EXPIRY)]
    second.set("", "")
    assert sql(query) == [(0, BINARY, BINARY, EXPIRY), (3, b"", b"", None)]


def test_small_collections():
    first.hset("user:1", mapping={"name": "Ada", "": BINARY})
    first.rpush("list", "b", "a")
    first.sadd("set", "x")
    first.zadd("zset", {"low": float("-inf"), "high": 1.5})
    assert sql("SELECT field, value FROM redis.hashes ORDER BY 1") == [(b"", BINARY), (b"name", b"Ada")]
    assert sql("SELECT position, value FROM redis.lists ORDER BY 1") == [(0, b"b"), (1, b"a")]
    assert sql("SELECT * FROM redis.sets") == [(0, b"set", b"x", None)]
    assert sql("SELECT member, score FROM redis.sorted_sets ORDER BY position") == [(b"low", -sys.float_info.max), (b"high", 1.5)]
    lengths = sql("SELECT type, length FROM redis.keys WHERE db = 0 ORDER BY 1")
    assert lengths == [("hash", 2), ("list", 2), ("set", 1), ("string", 3), ("zset", 2)]
    assert sql("SELECT COUNT(*) FROM redis.keys") == [(6,)]


def test_values_with_pages():
    numbered = list(enumerate(MEMBERS))
    second.rpush("list", *MEMBERS)
    second.sadd(BINARY, *MEMBERS)
    second.hset("hash", mapping={member: number for number, member in numbered})
    second.zadd("zset", {member: number for number, member in numbered})
    second.setrange("sparse", 199_999, "end")
    assert sql("SELECT position, value FROM redis.lists WHERE db = 3 ORDER BY 1") == numbered
    assert sql("SELECT value + 0, field FROM redis.hashes WHERE db = 3 ORDER BY 1") == numbered
    assert sql("SELECT score, member FROM redis.sorted_sets WHERE db = 3 ORDER BY position") == numbered
    assert sorted(row[0] for row in sql("SELECT member FROM redis.sets WHERE `key` = x'00ff27'")) == MEMBERS
    assert sql("SELECT value FROM redis.strings WHERE `key` = 'sparse'") == [(bytes(199_999) + b"end",)]
    assert sql("SELECT position FROM redis.lists WHERE position > 1497 LIMIT 1") == [(1498,)]


def test_an_oversized_string_is_null_with_a_warning():
    second.setrange("huge", 100 << 20, "x")
    assert sql("SELECT value FROM redis.strings WHERE `key` = 'huge'") == [(None,)]
    assert sql("SHOW WARNINGS")[0][1] == 1153
    second.delete("huge")


def test_lookups_and_joins():
    sql("CREATE TABLE twofold.users (id INT PRIMARY KEY)")
    sql("INSERT INTO twofold.users VALUES (1), (2)")
    condition = "h.key = CONCAT('user:', id) AND field = 'name'"
    expected = [(1, b"Ada"), (2, None)]
    assert sql(f"SELECT id, value FROM twofold.users LEFT JOIN redis.hashes h ON {condition} ORDER BY 1") == expected
    assert sql(f"SELECT id, (SELECT value FROM redis.hashes h WHERE {condition}) FROM twofold.users ORDER BY 1") == expected
    plan = sql("EXPLAIN FORMAT=TREE SELECT * FROM redis.hashes WHERE `key` = 'user:1'")[0][0]
    assert "Key lookup" in plan and "Table scan" not in plan, plan


def test_a_snapshot_outlives_changes_and_deletion():
    query = "SELECT value FROM redis.lists WHERE `key` = 'copy' ORDER BY position"
    second.copy("list", "copy")
    reader = session()
    reader("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ")
    reader("START TRANSACTION WITH CONSISTENT SNAPSHOT")
    second.lset("copy", 700, "changed")
    second.delete("copy")
    deadline = time.monotonic() + 60
    while sql("SELECT 1 FROM redis.db3_pages WHERE `key` = 'copy' LIMIT 1"):
        assert time.monotonic() < deadline, "the pages were not freed"
        time.sleep(0.05)
    assert [row[0] for row in reader(query)] == MEMBERS
    reader("COMMIT")
    assert reader(query) == []


def test_locking_reads():
    query = "SELECT value FROM redis.lists WHERE db = 3 AND `key` = 'list'"
    for level, clause in (("READ COMMITTED", "FOR UPDATE"), ("SERIALIZABLE", "")):
        holder = session()
        holder(f"SET TRANSACTION ISOLATION LEVEL {level}")
        holder("BEGIN")
        assert len(holder(f"{query} {clause}")) == len(MEMBERS)
        assert error(f"{query} FOR UPDATE NOWAIT") == 3572
        holder("COMMIT")


def test_the_views_are_listed_and_read_only():
    views = {name for name, kind in sql("SHOW FULL TABLES FROM redis") if kind == "VIEW"}
    assert views == {"keys", "strings", "hashes", "lists", "sets", "sorted_sets"}
    assert [row[0] for row in sql("DESCRIBE redis.sets")] == ["db", "key", "member", "expiry_ms"]
    assert error("DELETE FROM redis.keys") == error("UPDATE redis.strings SET value = ''") == 1288
    assert error("INSERT INTO redis.sets VALUES (0, 'a', 'b', NULL)") == 1471


def test_privileges_follow_the_head_tables():
    sql("CREATE USER reader, owner")
    sql("GRANT CREATE TEMPORARY TABLES ON redis.* TO reader")
    reader = session("reader")
    reader("CREATE TEMPORARY TABLE redis.db0 (id INT)")
    assert error("SELECT * FROM redis.keys", reader) == 1142
    assert reader("SELECT * FROM information_schema.redis_keys") == []
    sql("GRANT SELECT ON redis.db3 TO reader")
    reader = session("reader")
    assert reader("SELECT DISTINCT db FROM redis.lists") == [(3,)]
    for name in ("redis.keys", "information_schema.redis_keys"):
        assert error(f"SELECT * FROM {name} FOR UPDATE", reader) == 1142
    sql("GRANT SELECT ON redis.db0 TO owner")
    sql("CREATE DEFINER = owner VIEW twofold.names AS SELECT value FROM redis.hashes WHERE field = 'name'")
    sql("GRANT SELECT ON twofold.names TO reader")
    assert session("reader")("SELECT * FROM twofold.names") == [(b"Ada",)]


def test_a_damaged_key_is_an_error():
    sql("INSERT INTO redis.db0 VALUES ('damaged', 1, x'0005ff')")
    assert error("SELECT * FROM redis.lists") == 1815
    assert first.delete("damaged") == 1


def memcached(command):
    with socket.create_connection(("127.0.0.1", int(os.environ["MEMCACHED_PORT"]))) as connection:
        connection.sendall(command + b"\r\n")
        return connection.makefile("rb").readline().split()


def test_a_dump_of_all_databases_reloads():
    server = ["--no-defaults", "--host=127.0.0.1", f"--port={SQL_PORT}", "--user=root"]
    assert first.set("session", "s", pxat=EXPIRY) and second.pexpireat("zset", EXPIRY + 1)
    assert memcached(b"ms item 1 T100000\r\nv") == [b"HD"]
    keys = sorted(sql("SELECT * FROM redis.keys"))
    dump = subprocess.check_output(["mariadb-dump", *server, "--all-databases"])
    first.flushall()
    assert sql("SELECT * FROM redis.keys") == []
    subprocess.run(["mariadb", *server], input=dump, check=True)
    assert sql("SELECT position, value FROM redis.lists WHERE db = 3 ORDER BY 1") == list(enumerate(MEMBERS))
    assert second.zrange("zset", 0, -1) == MEMBERS
    assert first.get(BINARY) == BINARY
    assert (first.pexpiretime("session"), second.pexpiretime("zset")) == (EXPIRY, EXPIRY + 1)
    assert sorted(sql("SELECT * FROM redis.keys")) == keys
    assert int(memcached(b"mg item t")[1][1:]) > 0
    sql("INSERT IGNORE INTO twofold.memcached (`key`, value, _expiry_ms) VALUES ('item', '', 1), ('new', '', %s)", EXPIRY)
    assert sql("SELECT `key`, _expiry_ms = %s FROM twofold.memcached ORDER BY 1", EXPIRY) == [(b"item", 0), (b"new", 1)]
    assert error("INSERT INTO twofold.memcached (`key`, value, _expiry_ms) VALUES ('other', '', 'soon')") == 1264


run(sys.modules[__name__])
