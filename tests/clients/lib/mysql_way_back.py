"""Changes definitions, counters and rows after a cutover. The old server must follow exactly."""

import json
import os
import re
import socket
import sys
from contextlib import contextmanager, suppress
from urllib.error import HTTPError
from urllib.request import Request, urlopen

import pymysql
from local_cluster import report, twofold
from mysql_harness import ROWS, SQL_PORT, TABLE, Move, Session, Stopped, attempt, command
from mysql_servers import client
from suite import raises, run

KINDS = "mysql", "mariadb"
UTC = "SET time_zone = '+00:00'"
PARTITIONS = (
    "SELECT TABLE_NAME, PARTITION_NAME FROM information_schema.PARTITIONS "
    "WHERE TABLE_SCHEMA = 'shop' AND PARTITION_NAME IS NOT NULL ORDER BY 1, PARTITION_ORDINAL_POSITION"
)
RANGES = "(PARTITION a VALUES LESS THAN (10), PARTITION b VALUES LESS THAN (20))"


@contextmanager
def moved(kind, *setup):
    with Move(kind, *setup) as move:
        move.start().cut_over()
        move.source(UTC)
        yield move


def position():
    with Session(SQL_PORT) as sql:
        return sql("SHOW BINARY LOG STATUS")[0][:2]


def read_log(start):
    """The log as an ordinary reader gets it."""
    position()
    options = ["--read-from-remote-server", "--verify-binlog-checksum", "-vv", "--to-last-log"]
    return client("mysqlbinlog", SQL_PORT, *options, f"--start-position={start[1]}", start[0]).stdout.decode("latin1")


def refusal(sql, statement):
    return raises(pymysql.MySQLError, lambda: sql(statement)).args[1]


def put(table, key, row):
    """Writes a row over HTTP, and returns the error, if there is one."""
    url = f"http://127.0.0.1:{os.environ['HTTP_PORT']}/v1/tables/{table}/rows/{key}"
    try:
        urlopen(Request(url, json.dumps(row).encode(), {"Content-Type": "application/json"}, method="PUT")).close()
    except HTTPError as error:
        return error.read().decode()
    return ""


def memcached(request):
    with socket.create_connection(("127.0.0.1", int(os.environ["MEMCACHED_PORT"]))) as connection:
        connection.sendall(request)
        return connection.recv(1000).decode()


def test_generated_invisible_keys():
    key = "my_row_id BIGINT UNSIGNED NOT NULL AUTO_INCREMENT INVISIBLE PRIMARY KEY"
    setup = "SET sql_generate_invisible_primary_key = ON", "CREATE TABLE t (a BIGINT UNSIGNED, b BIGINT UNSIGNED)"
    settings = "SET GLOBAL sql_generate_invisible_primary_key = {0}, GLOBAL sql_require_primary_key = {0}"
    with moved("mysql", *setup, "INSERT INTO t VALUES (1, 2)") as move:
        move.source(settings.format("ON"), "STOP REPLICA", "START REPLICA")
        try:
            for number, change in enumerate(
                [
                    [],
                    ["ALTER TABLE t ALTER my_row_id SET VISIBLE"],
                    ["ALTER TABLE t ALTER my_row_id SET INVISIBLE"],
                    ["ALTER TABLE t PARTITION BY RANGE (my_row_id) (PARTITION p VALUES LESS THAN (99))"],
                    ["ALTER TABLE t REMOVE PARTITIONING"],
                    ["ALTER TABLE t DROP my_row_id", f"ALTER TABLE t ADD {key} FIRST"],
                    ["DROP TABLE t", f"CREATE TABLE t ({key}, a BIGINT UNSIGNED, b BIGINT UNSIGNED)"],
                ]
            ):
                writes = [f"INSERT INTO t (a, b) VALUES ({100 + number}, 7)", "UPDATE t SET b = b + 1"]
                move.back([*change, *writes], "SELECT my_row_id, a, b FROM t ORDER BY 1")
            move.back(["ALTER TABLE t DROP my_row_id", "INSERT INTO t VALUES (5, 6)"], ROWS)
            move.back(["CREATE TABLE u (a INT)", "INSERT INTO u VALUES (1), (1)"], "SELECT * FROM u")
        finally:
            move.source(settings.format("OFF"))


def test_alterations_give_the_old_server_our_values():
    setup = [
        "CREATE TABLE t (id INT PRIMARY KEY, d DATETIME, s TIMESTAMP NULL, h TIME, x VARCHAR(20), f DOUBLE, n INT)",
        (
            "INSERT INTO t VALUES (1, '2024-01-15 12:00', '2024-07-15 12:00', '10:00', '12.5abc', 2.5, NULL), "
            "(2, '2024-07-15 12:00', NULL, '23:30', 'größer €✓', 1e30, 3)"
        ),
        "CREATE TABLE child (id INT PRIMARY KEY, FOREIGN KEY (id) REFERENCES t (id))",
        "CREATE TRIGGER kept BEFORE INSERT ON t FOR EACH ROW SET NEW.id = NEW.id",
        "CREATE TABLE k (a INT, b INT)",
        "INSERT INTO k VALUES (3, 1), (1, 2), (2, 3)",
    ]
    for kind in KINDS:
        with moved(kind, *setup) as move:
            for clauses in [
                "MODIFY d TIMESTAMP NULL, MODIFY s DATETIME",
                "MODIFY h DATETIME",
                "MODIFY x VARCHAR(7) CHARSET latin1, MODIFY f INT",
                "MODIFY x DECIMAL(4, 0), MODIFY n INT NOT NULL",
                "ADD n1 DATETIME(6) DEFAULT NOW(6), ADD n2 TIMESTAMP(3) NULL DEFAULT NOW(3) ON UPDATE NOW(3)",
                "ADD c TIMESTAMP NULL DEFAULT '2024-07-01 00:00', ADD g FLOAT DEFAULT 1.2345678, ADD j JSON NOT NULL",
                "ADD u CHAR(36) DEFAULT (UUID()), ADD r DOUBLE DEFAULT (RAND()), ADD n3 DATETIME DEFAULT (NOW())",
                "MODIFY id INT COMMENT 'x', MODIFY u VARCHAR(40) DEFAULT (UUID()), ADD w INT AS (f DIV 2) STORED",
            ]:
                settings = "SET time_zone = 'America/New_York', sql_mode = ''"
                move.back([settings, f"ALTER TABLE t {clauses}", UTC], ROWS)
            move.back(["UPDATE t SET n = 9"], ROWS, "SELECT CAST(g * 1e9 AS SIGNED) FROM t")
            move.back(["ALTER TABLE k ADD id INT AUTO_INCREMENT PRIMARY KEY"], "SELECT * FROM k ORDER BY id")
            assert len(move.source("SHOW TRIGGERS")) == 1 and "REFERENCES `t`" in str(
                move.source("SHOW CREATE TABLE child")
            )

            # Values that stay as they are need not be logged.
            start = position()
            move.back(["ALTER TABLE k MODIFY a BIGINT, MODIFY b INT FIRST"], "SELECT * FROM k ORDER BY id")
            assert "CHANGE COLUMN `a`" in (text := read_log(start)) and "INSERT INTO" not in text, text


def test_constraints_keep_the_stored_values_of_both_servers_equal():
    create = "CREATE TABLE t (id INT PRIMARY KEY, at TIMESTAMP NULL, h INT AS (HOUR(at)) STORED)"
    insert = "INSERT INTO t (id, at) VALUES (1, '2024-07-01 12:00:00')"
    other = "CREATE TABLE u LIKE t", "ALTER TABLE u ADD CONSTRAINT c CHECK (id > 0) NOT ENFORCED"
    with moved("mysql", create, *other, "SET time_zone = '+05:00'", insert, insert.replace("INTO t", "INTO u")) as move:
        move.back(["ALTER TABLE t ADD CHECK (id > 0)"], "SELECT h FROM t")
        move.back(["ALTER TABLE u ALTER CHECK c ENFORCED"], "SELECT h FROM u")


def test_stored_values_from_another_time_zone():
    columns = "id INT PRIMARY KEY, p INT, at TIMESTAMP NULL, h INT AS (HOUR(at)) STORED, KEY (h)"
    key = "FOREIGN KEY (p) REFERENCES p (id) ON UPDATE CASCADE"
    insert = "INSERT INTO {} (id, p, at) VALUES (1, 1, '2024-07-01 12:00:00')".format
    setup = [
        "CREATE TABLE p (id INT PRIMARY KEY)",
        "INSERT INTO p VALUES (1)",
        *[f"CREATE TABLE {name} ({columns}, {key})" for name in ("local", "utc")],
        f"CREATE TABLE plain ({columns})",
        f"CREATE TABLE parted ({columns}) PARTITION BY RANGE (id) {RANGES}",
        UTC,
        insert("utc"),
        "SET time_zone = '+05:00'",
        insert("local"),
        insert("plain"),
    ]
    for kind in KINDS:
        with moved(kind, *setup) as move:
            move.back(["UPDATE p SET id = 2"], "SELECT p, h FROM local", "SELECT p, h FROM utc")
            move.back(["ALTER TABLE parted EXCHANGE PARTITION a WITH TABLE plain"], "SELECT id, h FROM parted")
            writes = ["BEGIN"]
            for key, zone in enumerate(["-03:30", "+00:00", "Asia/Tokyo"], 2):
                writes += [f"SET time_zone = '{zone}'", f"INSERT INTO local (id, at) VALUES ({key}, '2024-07-01 0{key}:00')"]
            hours = "SELECT h FROM local ORDER BY id"
            move.back([*writes, "COMMIT", UTC], hours)
            move.back(["ALTER TABLE local ADD n INT FIRST, FORCE"], hours)
            assert move.source(hours) == [("12",), ("2",), ("3",), ("4",)]
            assert move.source("SELECT h FROM parted") == [("12",)]


def test_a_session_cannot_believe_that_its_writes_are_not_logged():
    with moved("mysql", *TABLE) as move:
        assert "sql_log_bin" in refusal(move.here, "SET sql_log_bin = 0")
        dump = ["SET @MYSQLDUMP_TEMP_LOG_BIN = @@SESSION.SQL_LOG_BIN", "SET @@SESSION.SQL_LOG_BIN = 0"]
        move.back([*dump, "INSERT INTO t VALUES (4, 4)", "SET @@SESSION.SQL_LOG_BIN = @MYSQLDUMP_TEMP_LOG_BIN"], ROWS)


def test_a_rename_keeps_stored_values():
    create = "CREATE TABLE t (id INT PRIMARY KEY, p INT, at TIMESTAMP NULL, h INT AS (HOUR(at)) STORED, j JSON, "
    create += "CHECK (id > 0), FOREIGN KEY (p) REFERENCES t (id))"
    insert = "INSERT INTO t (id, at) VALUES (1, '2024-07-01 12:00:00')"
    for kind in KINDS:
        with moved(kind, create, "SET time_zone = '+05:00'", insert) as move:
            move.back(["RENAME TABLE t TO u"], "SELECT h FROM u")
            move.back(["CREATE TABLE t (id INT)", "RENAME TABLE t TO x, u TO t, x TO u"], "SELECT h FROM t")
            assert move.source("SELECT h FROM t") == [("12",)]
            move.back(["RENAME TABLE t TO v", "ALTER TABLE v DROP CHECK v_chk_1"], "SELECT id FROM v")


def test_the_cutover_sends_a_table_with_truncated_generated_values():
    setup = [
        "CREATE TABLE t (j JSON, s VARCHAR(9), g VARCHAR(1) AS (s) STORED)",
        "INSERT IGNORE INTO t (j, s) VALUES (JSON_ARRAY(DATE '2024-02-29'), 'ab')",
    ]
    with moved("mysql", *setup) as move:
        move.back(["DELETE FROM t"], "SELECT s FROM t")


def test_dropping_the_only_partition_that_the_old_server_refuses():
    lists = "(PARTITION a VALUES IN (0, -1), PARTITION b VALUES IN (1))"
    create = f"CREATE TABLE u (id INT UNSIGNED PRIMARY KEY) PARTITION BY LIST (id) {lists}"
    for kind in KINDS:
        with moved(kind, *TABLE) as move:
            move.back([create, "INSERT INTO u VALUES (0), (1)"], "SELECT id FROM u ORDER BY id")
            move.back(["ALTER TABLE u DROP PARTITION a"], "SELECT id FROM u", PARTITIONS)


def test_partitions():
    setup = f"CREATE TABLE t (id INT PRIMARY KEY, v INT) PARTITION BY RANGE (id) {RANGES}", TABLE[1]
    for kind in KINDS:
        with moved(kind, *setup) as move:
            start = position()
            for clause, key in [
                ("ADD PARTITION (PARTITION c VALUES LESS THAN (30), PARTITION z VALUES LESS THAN MAXVALUE)", 21),
                ("DROP PARTITION a, c", 4),
                (
                    "REORGANIZE PARTITION z INTO (PARTITION d VALUES LESS THAN (40), PARTITION z VALUES LESS THAN MAXVALUE)",
                    35,
                ),
                ("TRUNCATE PARTITION b", 5),
            ]:
                move.back([f"ALTER TABLE t {clause}", f"INSERT INTO t VALUES ({key}, 0)"], ROWS, PARTITIONS)
            assert "PARTITION BY" not in read_log(start), "these changes need not copy the table"
            for statements in [
                ["CREATE TABLE u (id INT PRIMARY KEY, v INT)", "INSERT INTO u VALUES (36, 1)"],
                ["ALTER TABLE t EXCHANGE PARTITION d WITH TABLE u"],
                ["ALTER TABLE t PARTITION BY RANGE (id) (PARTITION z VALUES LESS THAN MAXVALUE)"],
                ["ALTER TABLE t PARTITION BY LIST (id % 2) (PARTITION e VALUES IN (0), PARTITION o VALUES IN (1))"],
                [
                    "ALTER TABLE t REORGANIZE PARTITION o INTO (PARTITION o VALUES IN (1, -1))",
                    "INSERT INTO t VALUES (-1, 0)",
                ],
                ["ALTER TABLE t PARTITION BY HASH (id) PARTITIONS 3", "ALTER TABLE t COALESCE PARTITION 1"],
                ["ALTER TABLE t REMOVE PARTITIONING", "INSERT INTO t VALUES (-7, 7)"],
                [
                    (
                        "CREATE TABLE d (at DATE, name VARCHAR(9)) PARTITION BY RANGE (TO_DAYS(at)) "
                        "(PARTITION p VALUES LESS THAN (TO_DAYS('2030-01-01')))"
                    ),
                    "CREATE TABLE e LIKE d",
                    "ALTER TABLE e DROP at PARTITION BY LIST COLUMNS (name) (PARTITION p VALUES IN ('it''s', NULL))",
                    f"CREATE TABLE f (id INT PRIMARY KEY) PARTITION BY RANGE (id) {RANGES} SELECT 1 AS id",
                ],
            ]:
                move.back(statements, ROWS, "SELECT * FROM u", PARTITIONS)

            # The old server has no partitions while it would refuse them.
            move.here("DROP TABLE t, u, d, e, f", setup[0])
            for change, undo in [
                ("ALTER TABLE t ADD UNIQUE u (v)", "ALTER TABLE t DROP KEY u"),
                ("CREATE TABLE c (id INT, FOREIGN KEY (id) REFERENCES t (id))", "DROP TABLE c"),
                (
                    "ALTER TABLE t ADD x TEXT, ADD y TEXT, ADD FULLTEXT (x), ADD FULLTEXT (y)",
                    "ALTER TABLE t DROP x, DROP y",
                ),
                (f"ALTER TABLE t PARTITION BY RANGE (v) {RANGES}", f"ALTER TABLE t PARTITION BY RANGE (id) {RANGES}"),
                (
                    f"ALTER TABLE t PARTITION BY RANGE (id & 7) {RANGES}",
                    f"ALTER TABLE t PARTITION BY RANGE (id) {RANGES}",
                ),
            ]:
                more = "ALTER TABLE t ADD PARTITION (PARTITION c VALUES LESS THAN (30))"
                move.back([change, more, "INSERT INTO t (id, v) VALUES (25, 25)", "UPDATE t SET v = 26"], ROWS)
                assert move.source(PARTITIONS) == [], change
                move.back(["DELETE FROM t", "ALTER TABLE t DROP PARTITION c", undo], ROWS, PARTITIONS)

            for column, clause in [
                ("BIGINT", f"RANGE (k) (PARTITION p VALUES LESS THAN ({2**64 - 1}))"),
                ("INT UNSIGNED", "LIST (k) (PARTITION p VALUES IN (-1, NULL))"),
                ("DATE", f"RANGE (DATEDIFF(k, '2020-01-01')) {RANGES}"),
                ("TIMESTAMP NULL", f"RANGE (YEAR(k)) {RANGES}"),
                ("INT", "RANGE COLUMNS (k, k) (PARTITION p VALUES LESS THAN (1, 1))"),
            ]:
                create = f"CREATE TABLE t (k {column}) PARTITION BY {clause}"
                move.back(["DROP TABLE t", create, "INSERT INTO t VALUES (NULL)"], ROWS)
                assert move.source(PARTITIONS) == [], clause


def test_the_old_server_does_not_hand_out_used_ids():
    def counter(sql, table):
        found = re.search(r"AUTO_INCREMENT=(\d+)", sql(f"SHOW CREATE TABLE {table}")[0][1])
        return int(found[1]) if found else 1

    for kind in KINDS:
        with moved(kind, "CREATE TABLE t (id INT AUTO_INCREMENT PRIMARY KEY, v INT)") as move:
            insert = "INSERT INTO t (v) VALUES (1), (2)"
            for table, statements, expected in [
                ("t", ["BEGIN", insert, "ROLLBACK"], 3),
                ("t", ["BEGIN", insert, "DELETE FROM t", "COMMIT"], 5),
                ("t", ["BEGIN", "INSERT INTO t VALUES (50, 0)", "DELETE FROM t", "COMMIT"], 51),
                ("t", ["ALTER TABLE t MODIFY v CHAR(3)"], 51),
                ("t", ["ALTER TABLE t AUTO_INCREMENT = 1000"], 1000),
                ("t", ["ALTER TABLE t AUTO_INCREMENT = 20"], 20),
                ("t", ["TRUNCATE t"], 1),
                ("u", ["CREATE TABLE u (id INT AUTO_INCREMENT PRIMARY KEY) AUTO_INCREMENT = 77"], 77),
                ("w", ["CREATE TABLE w (id INT AUTO_INCREMENT PRIMARY KEY) AUTO_INCREMENT = 88 SELECT 1 AS id"], 88),
            ]:
                move.back(statements)
                assert counter(move.source, table) == counter(move.here, table) == expected, statements


def test_mariadb_gets_its_own_dialect():
    with moved("mariadb", *TABLE, "CREATE TABLE old (j JSON)") as move:
        move.source("SET GLOBAL explicit_defaults_for_timestamp = OFF", "STOP ALL REPLICAS", "START ALL REPLICAS")
        try:
            move.back(["SET sql_mode = ''", "ALTER TABLE t ADD at TIMESTAMP NOT NULL, ADD g GEOMETRYCOLLECTION"], ROWS)
        finally:
            move.source("SET GLOBAL explicit_defaults_for_timestamp = ON")
        move.back(
            ["CREATE TABLE k (a INT, b INT AS (a + 1) STORED PRIMARY KEY)", "INSERT INTO k (a) VALUES (1)"],
            "SELECT * FROM k",
        )
        move.back(["ALTER TABLE k ADD j JSON AS (CAST(a AS JSON))"], "SELECT * FROM k")
        move.back([r"ALTER TABLE k ADD s TEXT DEFAULT ('it''s \\ é')"], "SELECT * FROM k")
        move.back(["ALTER TABLE k ADD x TEXT DEFAULT (_utf8mb4 X'5c')"], "SELECT * FROM k")
        move.back(["CREATE VIEW w AS SELECT CAST(ANY_VALUE(a) AS JSON) AS j FROM k"], "SELECT * FROM w")
        start = position()
        move.back(
            [
                "ALTER DATABASE shop COLLATE utf8mb4_0900_ai_ci",
                (
                    "CREATE TABLE u (j JSON, a CHAR(30) COLLATE utf8mb4_0900_as_cs DEFAULT 'utf8mb4_0900_bin', b TEXT, "
                    "c CHAR(3) COLLATE utf8mb4_0900_bin, h INT INVISIBLE, id BINARY(16) DEFAULT (UUID_TO_BIN(UUID(), 1)), "
                    "n INT AS (j->>'$.n') STORED NOT NULL, m INT AS (1 MEMBER OF (j->'$.l')), KEY ((n * 2)), KEY (c) INVISIBLE, "
                    "KEY ((CAST(j->'$.l' AS UNSIGNED ARRAY))), FULLTEXT (b) WITH PARSER ngram, "
                    "CHECK (a REGEXP '^u'), CHECK (n < 0) NOT ENFORCED)"
                ),
                """INSERT INTO u (j) VALUES ('{"n":1,  "l":[1], "é": "✓"}'), (JSON_OBJECT('n', 2, 'x', REPEAT('x', 2000000)))""",
                "CREATE FUNCTION f() RETURNS CHAR(1) READS SQL DATA RETURN (SELECT MAX(j->'$.n') FROM u)",
                "CREATE VIEW v AS SELECT n, a, u.j->>'$.n' AS x FROM u WHERE a <> 'x' COLLATE utf8mb4_0900_as_cs",
            ],
            "SELECT * FROM u ORDER BY n",
            "SELECT *, f() FROM v ORDER BY n",
        )
        # Without a key, the old server finds each row by all of its values.
        for statement in (
            "UPDATE u SET j = JSON_SET(j, '$.d', 1.50)",
            "DELETE FROM u WHERE n = 1",
            "ALTER TABLE u ADD k JSON",
        ):
            move.back([statement], "SELECT * FROM u ORDER BY n")
        move.back(
            ["ALTER TABLE old ADD x INT", "ALTER TABLE old DROP j", "INSERT INTO old VALUES (1)"], "SELECT * FROM old"
        )
        text = read_log(start)
        assert "/* JSON meta=4" in text and "COLLATE=utf8mb4_0900_ai_ci" in text and "uca1400" not in text
        # The table has a stored generated column, so its ALTER is logged as a new table.
        assert (text.count("### DELETE FROM"), text.count("CREATE TABLE")) == (1, 2)


def test_mariadb_finds_rows_with_a_negative_zero():
    rows = "INSERT INTO z VALUES (1, -1e-50, 0), (2, 0, -2.2250738585072014e-308)"
    with moved("mariadb", "CREATE TABLE z (n INT, f FLOAT, d DOUBLE)", rows) as move:
        assert move.here("SELECT f FROM z ORDER BY n") == [("-0",), ("0",)]
        update, query = "UPDATE z SET n = n + 10", "SELECT n, f = 0, d + 0e0 FROM z ORDER BY n"
        move.back([update, "INSERT INTO z VALUES (3, -0e0, -0e0)"], query)
        # MariaDB copies the table for this.
        move.back(["ALTER TABLE z PARTITION BY RANGE (n) (PARTITION a VALUES LESS THAN MAXVALUE)", update], query)


def test_mariadb_gets_no_expression_that_its_table_cannot_store():
    create = (
        "CREATE TABLE a (s VARCHAR(9) CHARSET utf8mb4, t TEXT CHARSET utf8mb4 DEFAULT ('é 日'), "
        r"u TEXT CHARSET utf8mb4 DEFAULT ('é\\'), g VARCHAR(10) CHARSET utf8mb4 AS (CONCAT(s, 'é')), "
        "CHECK (s <> 'é')) CHARSET ascii"
    )
    with moved("mariadb", *TABLE) as move:
        move.back([create, "INSERT INTO a (s) VALUES ('x')"], "SELECT * FROM a")
        assert move.source("FLUSH LOCAL TABLES", "SELECT DEFAULT(t) FROM a") == [("é 日",)]


def test_verify_accepts_the_default_that_mariadb_adds():
    with moved("mariadb", *TABLE) as move:
        columns = "at DATETIME NOT NULL ON UPDATE NOW(), exact DATETIME(3) NOT NULL ON UPDATE NOW(3)"
        move.back([f"CREATE TABLE u (id INT PRIMARY KEY, {columns})"], ROWS)
        text = command("verify", "--from", move.server.url())
        assert "all agree" in text and "DEFAULT '0000-00-00 00:00:00'" in text, text
        move.source("ALTER TABLE u ALTER at SET DEFAULT '2000-01-01 00:00:00'")
        code, text = attempt("mysql", "verify", "--from", move.server.url())
        assert code and "DEFAULT '2000-01-01 00:00:00'" in text, text


def test_verify_judges_a_column_by_its_definition_and_not_by_its_words():
    with moved("mysql", *TABLE) as move:
        move.back(["CREATE TABLE u (id INT PRIMARY KEY, n INT COMMENT 'PARTITION')"], ROWS)
        move.source("SET GLOBAL super_read_only = OFF", "ALTER TABLE u ALTER n SET DEFAULT 1")
        code, text = attempt("mysql", "verify", "--from", move.server.url())
        assert code and "DEFAULT '1'" in text, text


def test_verify_finds_differences_in_what_mariadb_gets_unchanged():
    procedure = "CREATE PROCEDURE p() SELECT 'not json', {}".format
    arrow = "CREATE PROCEDURE q() SELECT j->'$.a', ANY_VALUE(id) FROM u"
    with moved("mariadb", *TABLE) as move:
        create = "CREATE TABLE u (id INT PRIMARY KEY, j JSON, s VARCHAR(5) DEFAULT '-0', d DOUBLE DEFAULT -0e0)"
        move.back([create, procedure(1), arrow], ROWS)
        assert "all agree" in command("verify", "--from", move.server.url())
        move.source("ALTER TABLE u ALTER s SET DEFAULT '0'", "DROP PROCEDURE p", procedure(2))
        code, text = attempt("mysql", "verify", "--from", move.server.url())
        assert code and {"u", "p"} == set(re.findall(r"^shop\.(\w+): ", text, re.MULTILINE)), text


def test_mariadb_gets_a_plain_column_unless_every_char_is_trimmed():
    columns = "c CHAR(5), v VARCHAR(5), g VARCHAR(10) AS (CONCAT(RTRIM(v), c)) STORED, h TEXT AS (RTRIM(c)) STORED"
    with moved("mariadb", *TABLE) as move:
        insert = "INSERT INTO u (id, c, v) VALUES (1, 'a', 'b')"
        move.back([f"CREATE TABLE u (id INT PRIMARY KEY, {columns})", insert], "SELECT g, h FROM u")
        generated = "SELECT COLUMN_NAME FROM information_schema.COLUMNS WHERE TABLE_NAME = 'u' AND EXTRA <> ''"
        assert move.source(generated) == [("h",)]


def test_verify_accepts_what_the_old_server_has_in_place_of_search_columns_and_keys():
    columns = "e VECTOR(3) NOT NULL, s TEXT, VECTOR KEY (e), FULLTEXT (s) WITH PARSER ngram"
    for kind in KINDS:
        with moved(kind, *TABLE) as move:
            move.back([f"CREATE TABLE u (id INT PRIMARY KEY, {columns})"], ROWS)
            assert "all agree" in command("verify", "--from", move.server.url())


def test_a_name_can_look_like_the_end_of_a_line():
    for kind in KINDS:
        with moved(kind, *TABLE) as move:
            create = "CREATE TABLE u (id INT PRIMARY KEY, `a,\n  b` INT, c INT)"
            move.back([create, "ALTER TABLE u MODIFY c BIGINT", "INSERT INTO u VALUES (1, 2, 3)"], "SELECT * FROM u")


def test_a_second_foreign_key_on_two_columns_keeps_the_name_of_their_index():
    key = "CONSTRAINT {0} FOREIGN KEY (a, b) REFERENCES {0} (a, b)".format
    parents = [f"CREATE TABLE {name} (a INT, b INT, PRIMARY KEY (a, b))" for name in "pq"]
    indexes = "SELECT DISTINCT INDEX_NAME FROM information_schema.STATISTICS WHERE TABLE_NAME = 'c' ORDER BY 1"
    for kind in KINDS:
        with moved(kind, *parents, f"CREATE TABLE c (id INT PRIMARY KEY, a INT, b INT, {key('p')})") as move:
            move.back([f"ALTER TABLE c ADD {key('q')}"], indexes)


def test_other_databases_neither_stop_nor_change_the_old_server():
    def objects(database):
        return [
            f"CREATE TABLE {database}.o (id INT PRIMARY KEY)",
            f"CREATE VIEW {database}.v AS SELECT id FROM {database}.o",
            f"CREATE PROCEDURE {database}.p() SELECT 1",
            f"CREATE FUNCTION {database}.f() RETURNS INT DETERMINISTIC RETURN 1",
            f"CREATE TRIGGER {database}.g BEFORE INSERT ON {database}.o FOR EACH ROW SET NEW.id = NEW.id",
            f"CREATE EVENT {database}.e ON SCHEDULE EVERY 1 DAY STARTS '2037-07-01 12:00' DO DELETE FROM {database}.o",
        ]

    listings = [
        f"SELECT {name} FROM information_schema.{kind}S WHERE {kind}_SCHEMA = 'other' ORDER BY 1"
        for kind in ("TABLE", "ROUTINE", "TRIGGER", "EVENT")
        for name in [f"{kind}_NAME"]
    ]
    for kind in KINDS:
        with moved(kind, *TABLE, "CREATE DATABASE other", *objects("other")) as move:
            before = [move.source(query) for query in listings]
            move.back(["CREATE DATABASE other", *objects("other"), "INSERT INTO other.o VALUES (1)"])
            assert move.source("SELECT * FROM other.o") == []
            move.back(
                [
                    "CREATE TABLE other.x (id INT)",
                    "CREATE VIEW a AS SELECT * FROM other.x",
                    "CREATE VIEW b AS SELECT * FROM a",
                ]
            )
            move.back(
                ["CREATE FUNCTION other.h() RETURNS INT NO SQL RETURN 1", "CREATE VIEW c AS SELECT other.h() AS h"]
            )

            assert "ALTER TABLE ... RENAME TO" in refusal(move.here, "RENAME TABLE other.x TO shop.x")
            move.back(["INSERT INTO other.x VALUES (7)", "ALTER TABLE other.x RENAME TO shop.x"], "SELECT * FROM x")
            move.back(["RENAME TABLE x TO other.y, t TO x", "DROP DATABASE other"], "SELECT * FROM x ORDER BY 1")
            assert move.source("SHOW TABLES") == [("x",)]
            assert [move.source(query) for query in listings] == before

            events = "SELECT STATUS, CONVERT_TZ(STARTS, TIME_ZONE, '+00:00') FROM information_schema.EVENTS WHERE EVENT_SCHEMA = 'shop'"
            for statements in objects("shop"), ["ALTER EVENT e DISABLE", "ALTER EVENT e ENABLE"]:
                move.back(["SET time_zone = 'America/New_York'", *statements], "SELECT f()", "SELECT * FROM v")
                ((status, starts),) = move.source(events)
                assert status.endswith("SIDE_DISABLED") and starts.startswith("2037-07-01 16:00:00"), (status, starts)
            if kind == "mysql":
                executed = move.here("SELECT @@gtid_executed")[0][0]
                assert move.source(f"SELECT GTID_SUBSET('{executed}', @@gtid_executed)") == [("1",)]


def test_a_table_is_replaced_right_after_an_update_that_keeps_a_large_value():
    with moved("mariadb", *TABLE) as move:
        move.here("CREATE DATABASE other")
        for table, change in [
            ("other.a", "DROP TABLE other.a"),
            ("a", "DROP TABLE a"),
            ("b", "TRUNCATE b"),
            ("c", "ALTER TABLE c MODIFY v CHAR(3)"),
        ]:
            create = f"CREATE TABLE {table} (id INT PRIMARY KEY, v INT, b LONGBLOB)"
            move.back([create, f"INSERT INTO {table} VALUES (1, 1, REPEAT('x', 3000000))"])
            move.back([f"UPDATE {table} SET v = 2", change, "UPDATE t SET v = v + 1"], ROWS)
        move.compare("SELECT v, MD5(b) FROM c")


def test_every_protocol_refuses_what_the_old_server_cannot_store():
    times = "CREATE TABLE t (id INT PRIMARY KEY, at TIMESTAMP(6) NULL, d DATETIME)"
    parts = f"CREATE TABLE parts (id INT PRIMARY KEY, v INT) PARTITION BY RANGE (id) {RANGES}"
    late, outside = "1970-01-01 00:00:01 to 2038", "no partition for this row"
    with moved("mysql", times, parts, "INSERT INTO t VALUES (1, NULL, '2040-01-01')") as move:
        assert report("mysql", "binlog", "status")["way_backs"] == [
            {"user": f"way_back_{move.server.port}", "databases": ["shop"]}
        ]
        move.here(UTC, "SET sql_mode = ''")
        for statement in [
            "INSERT INTO t (id, at) VALUES (2, '2038-01-19 03:14:08')",
            "INSERT INTO t (id, at) VALUES (2, '1970-01-01 00:00:00.999999')",
            "UPDATE t SET at = d",
            "UPDATE t SET at = '1969-01-01' WHERE id = 1",
            "ALTER TABLE t MODIFY d TIMESTAMP NULL",
            "ALTER TABLE t ADD x TIMESTAMP DEFAULT '2040-01-01'",
            "ALTER TABLE t ADD x TIMESTAMP DEFAULT (d)",
            "ALTER TABLE t ALTER at SET DEFAULT '2040-01-01'",
            "CREATE TABLE u (at TIMESTAMP DEFAULT '2040-01-01')",
            "CREATE TABLE u (d TIMESTAMP) SELECT d FROM t",
        ]:
            assert late in refusal(move.here, statement), statement
        move.here("BEGIN")
        assert late in refusal(move.here, "INSERT INTO t (id, at) VALUES (5, NULL), (6, '2040-01-01')")
        move.here("COMMIT")
        assert late in put("shop.t", 2, {"at": "2040-01-01T00:00:00Z"})
        assert late in twofold("set", "shop.t", "id=2", "at=2040-01-01", check=False)
        assert outside in put("shop.parts", 20, {"v": 1})
        assert outside in twofold("set", "shop.parts", "id=20", "v=1", check=False)
        assert outside in memcached(b"set part:20 0 0 1\r\n1\r\n")
        assert "STORED" in memcached(b"set part:19 0 0 1\r\n1\r\n")
        edges = "(2, '1970-01-01 00:00:01'), (3, '2038-01-19 03:14:07.999999'), (4, '0000-00-00')"
        move.back(
            [f"INSERT INTO t (id, at) VALUES {edges}", "CREATE TEMPORARY TABLE x (d TIMESTAMP) SELECT d FROM t"], ROWS
        )

        # The condition follows the definition.
        move.here("ALTER TABLE parts ADD PARTITION (PARTITION c VALUES LESS THAN (30))")
        assert put("shop.parts", 20, {"v": 1}) == "" and outside in put("shop.parts", 30, {"v": 1})
        move.back([], "SELECT * FROM parts ORDER BY 1")
        for column, key, bound in [
            ("DATE", "RANGE (TO_DAYS(k))", "TO_DAYS('2030-01-01')"),
            ("DATE", "RANGE (TO_SECONDS(k))", "TO_SECONDS('2030-01-01')"),
            ("DATE", "RANGE (YEARWEEK(k))", "203001"),
            ("DATE", "RANGE (EXTRACT(YEAR_MONTH FROM k))", "203001"),
            ("TIMESTAMP", "RANGE (UNIX_TIMESTAMP(k))", "1893456000"),
            ("DATE", "RANGE COLUMNS (k)", "'2030-01-01'"),
            ("VARCHAR(30)", "RANGE COLUMNS (k)", "'2030'"),
        ]:
            move.here(
                "DROP TABLE parts",
                f"CREATE TABLE parts (id INT PRIMARY KEY, v INT, k {column}) PARTITION BY {key} (PARTITION p VALUES LESS THAN ({bound}))",
                "ALTER TABLE parts DROP v",
            )
            time = "T00:00:00Z" * (column == "TIMESTAMP")
            assert put("shop.parts", 1, {"k": f"2029-06-01{time}"}) == "", key
            assert outside in put("shop.parts", 2, {"k": f"2031-01-01{time}"}), key

        # Elsewhere the value is legal. It stops the other readers, but not the old server.
        start = position()
        move.back(
            [
                "CREATE DATABASE other",
                "CREATE TABLE other.t LIKE t",
                "INSERT INTO other.t (id, at) VALUES (1, '2040-01-01')",
            ]
        )
        assert "column `at` of table `other.t`" in str(raises(AssertionError, lambda: read_log(start)))
        move.back(["DELETE FROM t WHERE id > 1"], ROWS)

        command("binlog", "disable")
        move.here("UPDATE t SET at = d")
        assert outside in put("shop.parts", 2, {"k": "2031-01-01"})


def test_the_old_server_locks_the_accounts_that_the_cluster_drops_or_locks():
    def can_log_in(move, user):
        with suppress(pymysql.OperationalError), pymysql.connect(host="127.0.0.1", port=move.server.port, user=user):
            return True
        return False

    users = ["gone", "locked", "kept"]
    create, drop = f"CREATE USER {', '.join(users)}", f"DROP USER IF EXISTS {', '.join(users)}"
    for kind in KINDS:
        with moved(kind, *TABLE, create) as move:
            changes = [f"{create}, own", "DROP USER gone, own", "ALTER USER locked ACCOUNT LOCK"]
            move.back([*changes, "UPDATE t SET v = 7"], ROWS)
            assert [user for user in users if can_log_in(move, user)] == ["kept"]
            move.here(drop)
            move.source("SET GLOBAL read_only = OFF", drop)


def test_a_failed_cutover_leaves_no_way_back():
    with Move("mysql", *TABLE) as move, Session(move.server.port, "shop") as blocker:
        move.start()
        blocker("LOCK TABLES t WRITE")
        way_back = ["--way-back", f"127.0.0.1:{SQL_PORT}", "--max-pause", "1", "--no-verify"]
        stop = raises(Stopped, lambda: command("cutover", "--from", move.server.url(), *way_back))
        assert "read-only" in str(stop), stop
        assert report("mysql", "binlog", "status")["way_backs"] == []


run(sys.modules[__name__])
