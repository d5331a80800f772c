"""Moves in which settings, definitions or values could make the two sides differ unnoticed."""

import sys

from local_cluster import until
from mysql_harness import ROWS, TABLE, Move, Session, may_stop, server
from suite import run


def test_a_replica_that_does_not_log_its_updates():
    primary = server("mariadb")
    file, offset, *_ = primary.sql("SHOW MASTER STATUS")[0]
    with Move("mariadb_replica", *TABLE) as move, Session(primary.port) as sql:
        sql("SET sql_log_bin = 0", "CREATE DATABASE shop", "USE shop", *TABLE, "SET sql_log_bin = 1")
        try:
            move.source(
                f"CHANGE MASTER TO MASTER_HOST = '127.0.0.1', MASTER_PORT = {primary.port}, MASTER_USER = 'root', "
                f"MASTER_LOG_FILE = '{file}', MASTER_LOG_POS = {offset}",
                "START SLAVE",
            )
            with may_stop("log_(slave|replica)_updates"):
                move.start()
                sql("INSERT INTO t VALUES (4, 4)", "DELETE FROM t WHERE id = 1")
                until(lambda: move.source(ROWS) == sql(ROWS))
                move.follow([], ROWS)
        finally:
            move.source("STOP SLAVE", "RESET SLAVE ALL")
            sql("DROP DATABASE shop")


def test_a_cascade_from_a_database_that_does_not_move():
    setup = [
        "CREATE DATABASE other",
        "CREATE TABLE other.p (id INT PRIMARY KEY)",
        "INSERT INTO other.p VALUES (1), (2)",
        "CREATE TABLE t (id INT PRIMARY KEY, p INT, FOREIGN KEY (p) REFERENCES other.p (id) ON DELETE CASCADE ON UPDATE CASCADE)",
        "INSERT INTO t VALUES (10, 1), (20, 2)",
    ]
    with Move("mysql", *setup) as move, may_stop(r"other`?\.`?p|`other`"):
        move.start().follow(["DELETE FROM other.p WHERE id = 1", "UPDATE other.p SET id = 7"], ROWS)


def test_mariadb_enforces_references_in_a_column_definition():
    statements = [
        "CREATE TABLE t (id INT PRIMARY KEY, p INT REFERENCES p (id) ON DELETE CASCADE)",
        "INSERT INTO t VALUES (10, 1), (20, 2)",
        "DELETE FROM p WHERE id = 1",
    ]
    with Move("mariadb", "CREATE TABLE p (id INT PRIMARY KEY)", "INSERT INTO p VALUES (1), (2)") as move:
        move.start().follow(statements, ROWS)


def test_an_xa_transaction_that_is_prepared_before_the_import():
    with Move("mysql", *TABLE) as move, Session(move.server.port, "shop") as xa, may_stop(r"\bXA\b"):
        xa("XA START 'x'", "INSERT INTO t VALUES (4, 4)", "UPDATE t SET v = 9 WHERE id = 1")
        xa("XA END 'x'", "XA PREPARE 'x'")
        try:
            move.start()
        finally:
            xa("XA COMMIT 'x'")
        move.follow([], ROWS)


def test_a_global_select_limit():
    rows = ",".join(f"({n}, {n})" for n in range(1500))
    with Move("mysql", TABLE[0], f"INSERT INTO t VALUES {rows}") as move:
        move.source("SET GLOBAL sql_select_limit = 1000")
        try:
            move.start().follow([], "SELECT COUNT(*) FROM t")
        finally:
            move.source("SET GLOBAL sql_select_limit = DEFAULT")


def test_decimals_in_json():
    value = "JSON_OBJECT('wei', 123456789012345678901234567890, 'sum', 12345678901234567.89, 'price', 19.90)"
    with Move("mysql", "CREATE TABLE t (id INT PRIMARY KEY, j JSON)", f"INSERT INTO t VALUES (1, {value})") as move:
        move.start().follow([f"INSERT INTO t VALUES (2, {value})"], ROWS)


def test_daylight_saving_time_in_the_system_zone():
    setup = [
        "CREATE TABLE t (id INT PRIMARY KEY, at DATETIME)",
        "INSERT INTO t VALUES (1, '2024-01-15 12:00:00'), (2, '2024-07-15 12:00:00')",
    ]
    query = "SELECT id, UNIX_TIMESTAMP(at) FROM t ORDER BY 1"
    with Move("mysql", *setup) as move:
        move.start().follow(["ALTER TABLE t MODIFY at TIMESTAMP NULL"], query)
        # 11:00 and 10:00 in UTC.
        assert move.here(query) == [("1", "1705316400"), ("2", "1721037600")]


def test_a_table_without_a_key_gets_an_auto_increment_one():
    rows = ",".join(f"('r{n}')" for n in range(6))
    statements = [
        "UPDATE t SET v = 'changed' WHERE v = 'r0'",
        "INSERT INTO t VALUES ('z'), ('a')",
        "ALTER TABLE t ADD id INT AUTO_INCREMENT PRIMARY KEY FIRST",
        "DELETE FROM t WHERE v = 'r2'",
    ]
    with Move("mysql", "CREATE TABLE t (v VARCHAR(9))", f"INSERT INTO t VALUES {rows}") as move:
        move.start().follow(statements, ROWS)


def test_json_of_mariadb_is_text():
    statements = [
        "CREATE TABLE j (id INT PRIMARY KEY, j JSON)",
        """INSERT INTO j VALUES (1, '{"b":1.50,"a":"é","a":2}')""",
    ]
    with Move("mariadb", *TABLE) as move:
        move.start().follow(statements, "SELECT * FROM j")


def test_a_character_set_of_mariadb_has_its_default_collation():
    statements = [
        "CREATE TABLE u (name VARCHAR(20) PRIMARY KEY) DEFAULT CHARSET = utf8mb4",
        "INSERT INTO u VALUES ('Straße'), ('Strasse')",
    ]
    query = "SELECT TABLE_COLLATION FROM information_schema.TABLES WHERE TABLE_SCHEMA = 'shop' AND TABLE_NAME = 'u'"
    with Move("mariadb", *TABLE) as move:
        move.start().follow(statements, query)


def test_compressed_columns_and_long_unique_keys_of_mariadb():
    causes = {"url TEXT COMPRESSED": "compress", "url VARCHAR(100), UNIQUE (url) USING HASH": "hash|unique"}
    for columns, cause in causes.items():
        with Move("mariadb", f"CREATE TABLE t (id INT PRIMARY KEY, {columns})") as move, may_stop(cause):
            move.start().follow(["INSERT INTO t VALUES (1, 'a')"], ROWS)


def test_rollbacks_to_savepoints():
    """They are logged if the transaction has written a MyISAM table, or used a temporary table."""
    before = ["BEGIN", "INSERT INTO t VALUES (4, 4)", "SAVEPOINT s"]
    after = ["INSERT INTO t VALUES (5, 5)", "ROLLBACK TO s", "COMMIT"]
    with Move("mysql_lower", *TABLE, "CREATE DATABASE other", "CREATE TABLE other.log (a INT) ENGINE = MyISAM") as move:
        move.start().follow([*before, "INSERT INTO other.log VALUES (1)", *after], ROWS)
    for name in "mysql", "mariadb":
        with Move(name, *TABLE) as move:
            move.start().follow([*before, "CREATE TEMPORARY TABLE scratch (a INT)", *after], ROWS)


def test_partitions_change_after_the_cutover():
    partitions = "PARTITION BY RANGE (id) (PARTITION a VALUES LESS THAN (10), PARTITION b VALUES LESS THAN (20))"
    with Move("mysql", f"CREATE TABLE t (id INT PRIMARY KEY) {partitions}", "INSERT INTO t VALUES (1), (11)") as move:
        move.start().cut_over()
        move.back(["ALTER TABLE t DROP PARTITION a"], ROWS)
        move.back(
            ["ALTER TABLE t ADD PARTITION (PARTITION c VALUES LESS THAN (30))", "INSERT INTO t VALUES (21)"], ROWS
        )


def test_a_routine_of_another_database_after_the_cutover():
    """replicate_wild_do_table does not filter routines."""
    statements = ["CREATE DATABASE other", "CREATE PROCEDURE other.p() SELECT 1", "INSERT INTO t VALUES (4, 4)"]
    for name in "mysql", "mariadb":
        with Move(name, *TABLE) as move:
            move.start().cut_over()
            move.back(statements, ROWS)


def test_a_json_column_is_added_after_the_cutover_from_mariadb():
    with Move("mariadb", *TABLE) as move:
        move.start().cut_over()
        move.back(["ALTER TABLE t ADD j JSON", """INSERT INTO t VALUES (4, 4, '{"a": 1}')"""], ROWS)


def test_events_around_and_above_the_packet_size():
    query = "SELECT id, LENGTH(b), MD5(b) FROM t ORDER BY 1"
    insert = "INSERT INTO t VALUES ({}, REPEAT('{}', {}))".format
    with Move("mysql", "CREATE TABLE t (id INT PRIMARY KEY, b LONGBLOB)") as move:
        move.start().follow([insert(1, "a", 20_000_000)], query)
        move.cut_over()
        move.back([insert(2, "b", 0xFFFFFF - 45), insert(3, "c", 35_000_000)], query)


def test_added_columns_whose_defaults_depend_on_the_clock_or_on_chance():
    for name, column in ("mysql", "DATETIME(6) DEFAULT CURRENT_TIMESTAMP(6)"), ("mariadb", "CHAR(36) DEFAULT (UUID())"):
        with Move(name, *TABLE) as move:
            move.start().follow([f"ALTER TABLE t ADD added {column}"], ROWS)


def test_extreme_values_in_the_copy_in_the_log_and_on_the_way_back():
    columns = {
        "l VARCHAR(9) CHARSET latin1": "_latin1 x'818d80ff'",
        "c CHAR(255)": "REPEAT('😀', 255)",
        "b BINARY(4)": "x'6100'",
        "bits BIT(64)": "~0",
        "t1 TIME(1)": "'-00:00:00.1'",
        "t3 TIME(3)": "'-838:59:58.999'",
        "t6 TIME(6)": "'-00:00:01.000001'",
        "y YEAR": "0",
        "d DECIMAL(65,30)": "-1e-30",
        "f FLOAT": "3.4028234e38",
        "g DOUBLE": "2.2250738585072014e-308",
        "e ENUM('1','0','')": "'0'",
        "s SET('a','b')": "'a,b'",
        "ts TIMESTAMP(2) NULL": "'0000-00-00'",
        "dt DATETIME": "'0000-00-00'",
        "u BIGINT UNSIGNED": "~0",
        "m MEDIUMINT": "-8388608",
        "p POINT SRID 4326": "ST_GeomFromText('POINT(52 13)', 4326)",
        "j JSON": """'{"a": [1e300, -0.0, 18446744073709551615, -32769, 1.0, 0.1], "": null}'""",
        "v INT AS (m + 1) VIRTUAL": "DEFAULT",
    }
    create = f"CREATE TABLE t (id BIGINT AUTO_INCREMENT PRIMARY KEY, {', '.join(columns)}, h INT INVISIBLE DEFAULT 4, KEY ((m * 2)))"
    names = ", ".join(column.split()[0] for column in columns)
    insert = ["SET sql_mode = ''", f"INSERT INTO t ({names}) VALUES ({', '.join(columns.values())})"]
    texts = "CONCAT_WS(' ', t1, t3, t6, y, d, f, g, e, s, ts, dt, u, m, ST_AsText(p), j, h, v)"
    query = f"SELECT id, HEX(l), MD5(c), HEX(b), bits + 0, {texts} FROM t ORDER BY 1"
    update = "UPDATE t SET m = m + 1"
    logged = ["SET binlog_transaction_compression = ON", *insert, *insert, "FLUSH LOGS", update]
    with Move("mysql", create, *insert) as move:
        move.start().follow([*logged, "CREATE TABLE u (a INT)", "INSERT INTO u VALUES (1)"], query)
        move.cut_over()
        move.back([*insert, update], query)


def test_a_generated_invisible_key_on_the_way_back():
    setup = [
        "SET sql_generate_invisible_primary_key = ON",
        "CREATE TABLE t (user_id BIGINT UNSIGNED, role_id BIGINT UNSIGNED)",
        "INSERT INTO t VALUES (100, 200)",
    ]
    with Move("mysql", *setup) as move:
        move.start().cut_over()
        move.back(["INSERT INTO t VALUES (101, 201)"], "SELECT my_row_id, user_id, role_id FROM t ORDER BY 1")


def test_a_log_without_checksums():
    for name in "mysql", "mariadb":
        with Move(name, *TABLE) as move:
            move.source("SET GLOBAL binlog_checksum = NONE")
            try:
                move.start().follow(["INSERT INTO t VALUES (4, 4)"], ROWS)
                move.follow(["FLUSH LOGS", "INSERT INTO t VALUES (5, 5)"], ROWS)
            finally:
                move.source("SET GLOBAL binlog_checksum = CRC32")


def test_an_import_from_another_server_follows_the_removal_of_a_link_at_once():
    """The removed link's applier races with the new one, so this is repeated."""
    for name in ["mariadb", "mysql"] * 10:
        with Move(name, *TABLE) as move:
            move.start().follow(["ALTER TABLE t ADD w INT", "INSERT INTO t VALUES (9, 9, 9)"], ROWS)


run(sys.modules[__name__])
