"""Global variables are set through the first API node, and observed through the second."""

import json
import os
import sys
from contextlib import contextmanager
from pathlib import Path
from urllib.request import Request, urlopen

import pymysql
import suite
from local_cluster import connect, ports, twofold, until

FIRST, SECOND = ports("sql_port", "api")
DIRECTORY = Path(os.environ["TWOFOLD_CLUSTER_DIR"])
COM_RESET_CONNECTION = 0x1F
VALUES = {
    "transaction_isolation": "SERIALIZABLE",
    "time_zone": "+09:00",
    "sql_mode": "ANSI_QUOTES,NO_ZERO_DATE",
    "innodb_lock_wait_timeout": 7,
    "lock_wait_timeout": 8,
    "wait_timeout": 900,
    "max_execution_time": 100_000,
    "long_query_time": 2.5,
    "group_concat_max_len": 4,
}
SET_ALL = ", ".join(f"{name} = {value!r}" for name, value in VALUES.items())
SELECT = "SELECT " + ", ".join(f"@@{name}" for name in VALUES)
SELECT_GLOBAL = SELECT.replace("@@", "@@global.")
CHANGED, DEFAULTS = [tuple(VALUES.values())], connect(FIRST)(SELECT)


def error_of(sql, statement):
    return suite.raises(pymysql.MySQLError, lambda: sql(statement)).args[0]


def post(path, **body):
    url = f"http://127.0.0.1:{ports('http_port', 'api')[1]}/v1/{path}"
    return json.load(urlopen(Request(url, json.dumps(body).encode(), {"Content-Type": "application/json"})))["results"]


@contextmanager
def changed(assignments=f"GLOBAL {SET_ALL}"):
    connect(FIRST)(f"SET {assignments}")
    try:
        yield
    finally:
        connect(FIRST)("RESET PERSIST")


def test_new_sessions_of_every_protocol_begin_with_the_global_values():
    earlier = connect(SECOND)
    with changed():
        sql = connect(SECOND)
        assert sql(SELECT) == sql(SELECT_GLOBAL) == earlier(SELECT_GLOBAL) == CHANGED
        assert earlier(SELECT) == DEFAULTS
        assert earlier("SHOW GLOBAL VARIABLES LIKE 'time_zone'") == [("time_zone", "+09:00")]
        assert sql("SELECT CAST(FROM_UNIXTIME(0) AS CHAR), GROUP_CONCAT('abcdef')") == [("1970-01-01 09:00:00", "abcd")]
        assert twofold("sql", "-e", "SELECT @@time_zone").split()[-1] == "+09:00"
        assert post("sql", sql=SELECT)[0]["rows"] == [list(VALUES.values())]
        earlier("SET " + ", ".join(f"{name} = DEFAULT" for name in VALUES))
        assert earlier(SELECT) == CHANGED
    assert connect(SECOND)(SELECT) == DEFAULTS


def test_a_reset_connection_has_the_current_global_values():
    connection = pymysql.connect(host="127.0.0.1", port=SECOND, user="root")
    with changed(), connection.cursor() as cursor:
        connection._execute_command(COM_RESET_CONNECTION, b"")
        connection._read_ok_packet()
        cursor.execute(SELECT)
        assert list(cursor) == CHANGED


def test_each_spelling_sets_and_undoes_one_variable():
    sql, query = connect(FIRST), "SELECT @@transaction_isolation, @@time_zone"
    with changed("PERSIST time_zone = '+09:00'"):
        for statement, undo in [
            ("SET GLOBAL TRANSACTION ISOLATION LEVEL SERIALIZABLE", "SET GLOBAL transaction_isolation = DEFAULT"),
            ("SET @@persist.transaction_isolation = 'serializable'", "RESET PERSIST transaction_isolation"),
            ("SET @@global.tx_isolation = 'SERIALIZABLE'", "RESET PERSIST IF EXISTS transaction_isolation"),
        ]:
            sql(statement)
            assert connect(SECOND)(query) == [("SERIALIZABLE", "+09:00")], statement
            sql(undo)
            assert connect(SECOND)(query) == [(DEFAULTS[0][0], "+09:00")], undo


def test_a_refused_statement_changes_nothing():
    sql = connect(FIRST)
    assert error_of(sql, "SET GLOBAL wait_timeout = 5, time_zone = 'Nowhere'") == 1298
    assert error_of(sql, "SET GLOBAL wait_timeout = 5, sql_mode = 'NONE'") == 1231
    assert error_of(sql, "SET GLOBAL wait_timeout = 5, foreign_key_checks = 0") == 1235
    assert error_of(sql, "SET GLOBAL nothing = 5") == 1193
    assert error_of(sql, "SET PERSIST_ONLY wait_timeout = 5") == 1235
    sql("CREATE USER app")
    app = pymysql.connect(host="127.0.0.1", port=SECOND, user="app").cursor().execute
    assert error_of(app, "SET GLOBAL wait_timeout = 5") == error_of(app, "RESET PERSIST") == 1227
    assert connect(SECOND)(SELECT) == DEFAULTS


def test_the_global_durability_is_the_cluster_setting():
    def setting():
        return next(line.split()[2] for line in twofold("config", "show").splitlines() if line.startswith("durability"))

    with changed("GLOBAL durability = 'memory'"):
        assert connect(SECOND)("SELECT @@global.durability, @@durability") == [("MEMORY", "DEFAULT")]
        until(lambda: setting() == '"memory"')
    until(lambda: setting() == '"disk"')
    twofold("config", "set", "durability", "memory")
    assert connect(SECOND)("SELECT @@global.durability") == [("MEMORY",)]
    twofold("config", "unset", "durability")


def test_row_operations_have_timestamps_in_utc_and_the_clock_of_the_global_zone():
    sql, file = connect(FIRST), DIRECTORY / "times.csv"
    clocks = "made DATETIME DEFAULT NOW(), changed DATETIME ON UPDATE NOW(), day DATETIME DEFAULT (NOW() + INTERVAL 1 DAY)"
    sql(f"CREATE TABLE clocks (id INT PRIMARY KEY, v INT, {clocks})")
    sql("CREATE TABLE times (id INT PRIMARY KEY, at TIMESTAMP NULL, note TEXT)")
    sql("CREATE TRIGGER noted BEFORE INSERT ON times FOR EACH ROW SET NEW.note = NEW.at")
    # The last two are both 01:30 in New York.
    instants = ["2024-01-01 05:00:00", "2024-11-03 05:30:00", "2024-11-03 06:30:00"]
    with changed("GLOBAL time_zone = 'America/New_York'"):
        for key, instant in enumerate(instants):
            twofold("set", "times", f"id={key}", f"at={instant}+00:00")
        twofold("export", "times", file)
        assert "at=2024-01-01 00:00:00" in twofold("get", "times", "0")
        post("transaction", operations=[{"op": "insert", "table": "clocks", "row": {"id": 1}}])
        post("transaction", operations=[{"op": "update", "table": "clocks", "key": 1, "set": {"v": 1}}])
        ages = ", ".join(f"TIMESTAMPDIFF(HOUR, {at}, NOW())" for at in ["made", "changed", "day - INTERVAL 1 DAY"])
        assert connect(SECOND)(f"SELECT {ages} FROM clocks") == [(0, 0, 0)]
    local = ["2024-01-01 00:00:00", "2024-11-03 01:30:00", "2024-11-03 01:30:00"]
    expected = [f"{key},{instants[key]},{local[key]}" for key in range(3)]
    assert file.read_text(encoding="utf-8-sig").splitlines()[1:] == expected


def test_an_import_computes_columns_in_the_global_zone():
    file, query = DIRECTORY / "days.csv", "SELECT id, UNIX_TIMESTAMP(at), day FROM days ORDER BY id"
    with changed("GLOBAL time_zone = 'America/New_York'"):
        sql = connect(SECOND)
        sql("CREATE TABLE days (id INT PRIMARY KEY, at TIMESTAMP NULL, day DATE AS (DATE(at)) STORED)")
        sql("INSERT INTO days (id, at) VALUES (1, '2024-01-01 23:00:00'), (2, '2024-11-03 06:30:00+00:00'), (3, NULL)")
        before = sql(query)
        twofold("export", "days", file)
        sql("DELETE FROM days")
        twofold("import", "days", file)
        assert sql(query) == before


def test_a_check_constraint_holds_in_the_global_zone_for_every_writer():
    connect(FIRST)("CREATE TABLE office (id INT PRIMARY KEY, at TIMESTAMP NULL, CHECK (HOUR(at) BETWEEN 9 AND 17))")
    with changed("GLOBAL time_zone = '+09:00'"):
        sql = connect(SECOND)
        sql("INSERT INTO office VALUES (1, '2024-01-02 10:00:00')")
        twofold("set", "office", "id=2", "at=2024-01-02 11:00:00")
        insert = {"op": "insert", "table": "office", "row": {"id": 3, "at": "2024-01-02 16:00:00"}}
        assert "office_chk_1" in str(post("batch", operations=[insert]))
        sql("ALTER TABLE office ADD CHECK (HOUR(at) > 9), ADD CHECK (UNIX_TIMESTAMP(at) % 86400 < 3 * 3600)")
        sql("UPDATE office SET at = at + INTERVAL 1 MINUTE")
        assert sql("SELECT HOUR(at) FROM office ORDER BY id") == [(10,), (11,)]
        sql("DROP TABLE office")


def test_a_ttl_reads_its_column_in_the_global_zone():
    with changed("GLOBAL time_zone = '-08:00'"):
        sql = connect(SECOND)
        for sql_type in "DATETIME", "TIMESTAMP":
            sql(f"CREATE TABLE `{sql_type}` (id INT PRIMARY KEY, at {sql_type} NOT NULL, KEY (at))")
            sql(f"INSERT INTO `{sql_type}` VALUES (1, NOW() - INTERVAL 50 MINUTE), (2, NOW() - INTERVAL 70 MINUTE)")
            sql(f"ALTER TABLE `{sql_type}` TTL = at + INTERVAL 1 HOUR")
        ids = "SELECT id FROM `DATETIME` UNION ALL SELECT id FROM `TIMESTAMP`"
        until(lambda: (2,) not in sql(ids))
        assert sql(ids) == [(1,), (1,)]


def test_a_check_constraint_holds_in_the_zone_of_the_session():
    sql = connect(FIRST)
    sql("CREATE TABLE shifts (at TIMESTAMP NULL, CHECK (HOUR(at) < 12))")
    sql("SET time_zone = '+09:00'")
    assert error_of(sql, "INSERT INTO shifts VALUES ('2024-01-01 15:00:00')") == 3819
    sql("INSERT INTO shifts VALUES ('2024-01-01 10:00:00'), (NULL)")
    assert error_of(sql, "UPDATE shifts SET at = at + INTERVAL 5 HOUR") == 3819
    sql("INSERT IGNORE INTO shifts VALUES ('2024-01-01 15:00:00')")
    assert sql("SELECT HOUR(at) FROM shifts ORDER BY 1") == [(None,), (10,)]


def test_they_survive_a_restart_and_come_with_a_full_restore():
    archive = DIRECTORY / "archive"
    with changed():
        twofold("cluster", "stop")
        twofold("cluster", "start")
        assert connect(SECOND)(SELECT) == CHANGED
        connect(FIRST)("SET GLOBAL read_only = 1")
        twofold("backup", "create", "--to", archive)
        connect(FIRST)("SET GLOBAL read_only = 0")
    twofold("backup", "restore", "--from", archive, "--database", "twofold", "--as", "copy")
    assert connect(SECOND)(SELECT) == DEFAULTS
    twofold("backup", "restore", "--from", archive, "--overwrite")
    sql = connect(SECOND)
    assert sql(SELECT) == CHANGED and sql("SELECT @@global.read_only") == [(0,)]


suite.run(sys.modules[__name__])
