"""The STORAGE option: its spellings, its restrictions, and the schema changes that must keep it."""

import subprocess
import sys

from disk_support import SQL_PORT, error, on_disk, redis_db, session, sql, twofold
from suite import run


def test_spellings():
    for definition, expected in [
        ("(storage INT PRIMARY KEY, disk INT) storage = disk, COMMENT 'c' PARTITION BY KEY ()", True),
        ("(a INT) /*!50100 TABLESPACE `ts` STORAGE DISK */ ENGINE=ndbcluster DEFAULT CHARSET=latin1", True),
        ("(a INT) STORAGE DISK TABLESPACE storage CHARSET binary", True),
        ("(a INT /*!50606 STORAGE MEMORY */ /*!50606 COLUMN_FORMAT FIXED */, b INT STORAGE DISK, KEY (a)) STORAGE DISK", True),
        ("STORAGE DISK SELECT storage disk FROM (SELECT 1 storage) s", True),
        ("(a INT STORAGE MEMORY, b INT STORAGE DEFAULT) STORAGE DISK STORAGE MEMORY", False),
        ("(a INT) /*!50100 TABLESPACE `innodb_system` */ COMMENT 'STORAGE DISK'", False),
    ]:
        sql(f"CREATE TABLE storage {definition}")
        assert on_disk("storage") == expected, definition
        sql("DROP TABLE storage")


def test_refusals():
    for definition, number in [
        ("(a INT) STORAGE TAPE", 1064),
        ("(a INT) STORAGE", 1064),
        ("(a INT STORAGE DISK)", 1235),
        ("(a INT STORAGE MEMORY) STORAGE DISK", 1235),
        ("(a INT) STORAGE DISK COMMENT 'twofold=EVICT_LRU'", 1235),
        (r"(a INT) COMMENT '\0twofold=DISK\0'", 1235),
    ]:
        assert error(f"CREATE TABLE refused {definition}") == number, definition
    sql("CREATE TABLE cache (id INT PRIMARY KEY) COMMENT 'twofold=EVICT_LRU'")
    assert error("ALTER TABLE cache STORAGE TAPE") == 1064
    assert error("ALTER TABLE cache STORAGE DISK") == error("ALTER TABLE cache ADD a INT STORAGE DISK") == 1235
    sql("ALTER TABLE cache COMMENT '' STORAGE DISK, ALGORITHM=INSTANT")
    assert error("ALTER TABLE cache COMMENT 'twofold=EVICT_LRU'") == 1235
    assert error("ALTER TABLE cache STORAGE MEMORY, ALGORITHM=INSTANT") == 1846
    sql("DROP TABLE cache")


def test_schema_changes_keep_the_storage_and_copy_only_if_needed():
    sql("CREATE TABLE t (storage INT, id INT PRIMARY KEY, a INT, b INT, c INT, KEY (a))")
    sql("INSERT INTO t VALUES (1, 1, 1, 1, 1)")
    for change, copied in [
        ("STORAGE DISK", 0),
        ("TABLESPACE ts STORAGE DISK", 0),
        ("CHANGE storage disk INT, CHARSET binary", 0),
        ("ADD UNIQUE (a, id)", 0),
        ("ADD KEY (b)", 1),
        ("ADD FOREIGN KEY (c) REFERENCES t (id)", 1),
        ("DROP disk, MODIFY b INT FIRST, ADD KEY ((a + b))", 1),
        ("COMMENT 'collate=binary', CHARSET latin1", 0),
    ]:
        assert (sql(f"ALTER TABLE t {change}"), on_disk("t")) == (copied, True), change
    sql("CREATE TABLE selected SELECT * FROM t")
    assert not on_disk("selected")
    for statement in ["CREATE TABLE u LIKE t", "TRUNCATE u", "RENAME TABLE u TO v"]:
        sql(statement)
    described = sql("SELECT create_options, table_comment, table_collation FROM information_schema.tables WHERE table_name = 'v'")
    assert described == [("storage=DISK", "collate=binary", "latin1_swedish_ci")]
    assert (sql("ALTER TABLE t STORAGE MEMORY"), on_disk("t")) == (1, False)
    sql("DROP TABLE t, v, selected")


def test_a_dump_keeps_the_storage():
    sql("CREATE TABLE dumped (id INT PRIMARY KEY) STORAGE DISK COMMENT 'twofold=FULLY_REPLICATED'")
    before = sql("SHOW CREATE TABLE dumped")
    dump = subprocess.check_output(["mariadb-dump", "-h127.0.0.1", f"-P{SQL_PORT}", "-uroot", "twofold", "dumped"], text=True)
    sql("DROP TABLE dumped")
    twofold("sql", "twofold", script=dump)
    assert sql("SHOW CREATE TABLE dumped") == before and on_disk("dumped")
    sql("DROP TABLE dumped")


def test_the_command_line_over_grpc():
    name = "odd `name`; ?"
    create = ["table", "create", name, "id:uint64", "on:bool", "data:binary:99999:null", "--key", "id"]
    twofold(*create, "--storage", "disk")
    twofold("set", name, "id=1", "on=true")
    row = twofold("get", name, "1")
    assert "storage disk\n" in twofold(*create, "--if-not-exists")
    for storage in ["memory", "disk"]:
        twofold("table", "alter", name, "--storage", storage)
        assert ("storage disk\n" in twofold("table", "show", name)) == (storage == "disk")
        assert twofold("get", name, "1") == row
    sql("CREATE USER reader")
    sql("GRANT SELECT ON twofold.* TO reader")
    assert "ALTER command denied" in twofold("table", "alter", name, "--storage", "memory", "--user", "reader", succeeds=False)
    twofold("table", "drop", name)
    assert "doesn't exist" in twofold("table", "alter", name, "--storage", "disk", succeeds=False)


def test_a_redis_database_is_converted_with_its_pages():
    def stored():
        return [on_disk(f"redis.{table}") for table in ["db1", "db1_pages", "db2", "db2_pages"]]

    client = redis_db(1)
    client.set("key", "value")
    sql("CREATE USER owner")
    sql("GRANT ALTER ON redis.db1 TO owner")
    session("owner", None)("ALTER TABLE redis.db1 STORAGE DISK")
    client.flushdb()
    client.swapdb(1, 2)
    assert stored() == [False, False, True, True]
    sql("ALTER TABLE redis.db2 STORAGE MEMORY, COMMENT 'twofold=EVICT_LRU'")
    assert error("ALTER TABLE redis.db2 STORAGE DISK") == error("ALTER TABLE redis.db2_pages STORAGE DISK") == 1235
    assert not any(stored())
    sql("ALTER TABLE redis.db2 STORAGE DISK, COMMENT ''")
    assert stored() == [False, False, True, True]


run(sys.modules[__name__])
