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
        url = f"http://127.0.0.1:{ports('http_port', 'api')[1]}/v1/sql"
        reply = urlopen(Request(url, json.dumps({"sql": SELECT}).encode(), {"Content-Type": "application/json"}))
        assert json.load(reply)["results"][0]["rows"] == [list(VALUES.values())]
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


def test_row_operations_and_exports_stay_in_utc():
    sql, file = connect(FIRST), DIRECTORY / "times.csv"
    sql("CREATE TABLE times (id INT PRIMARY KEY, at TIMESTAMP NULL, note TEXT)")
    sql("CREATE TRIGGER noted BEFORE INSERT ON times FOR EACH ROW SET NEW.note = NEW.at")
    with changed():
        twofold("set", "times", "id=1", "at=2024-01-01 00:00:00")
        twofold("export", "times", file)
    assert file.read_text(encoding="utf-8-sig").splitlines()[1] == "1,2024-01-01 00:00:00,2024-01-01 00:00:00"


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
