"""A database with every column type, tables without keys, cascades and triggers, and a load that changes all of it."""

import json
import random
import threading
from collections import Counter
from contextlib import contextmanager, nullcontext

import pymysql
from mysql_servers import session

# Each column's type, and literals for it.
TYPES = [
    ("TINYINT", "-128 127 0"),
    ("TINYINT UNSIGNED", "255 0"),
    ("BOOL", "0 1"),
    ("SMALLINT", "-32768 32767"),
    ("SMALLINT(5) UNSIGNED ZEROFILL", "7 65535"),
    ("MEDIUMINT", "-8388608 8388607 -1"),
    ("MEDIUMINT UNSIGNED", "16777215 1"),
    ("INT", "-2147483648 2147483647"),
    ("INT UNSIGNED", "4294967295 0"),
    ("BIGINT", "-9223372036854775808 9223372036854775807"),
    ("BIGINT UNSIGNED", "18446744073709551615 1"),
    ("DECIMAL(10,2)", "-99999999.99 0 0.01 -0.5"),
    ("DECIMAL(9,9)", "0.000000001 -0.999999999"),
    ("DECIMAL(65,30)", "-12345678901234567890123456789012345.123456789012345678901234567890 1"),
    ("DECIMAL(18,0) UNSIGNED ZEROFILL", "0 1000000000"),
    ("FLOAT", "1.2345678 -3.4e38 1e-37 16777217"),
    ("DOUBLE", "0.1 -1.7976931348623157e308 2.2250738585072014e-308 0"),
    ("FLOAT(7,3)", "1.1 -999.999"),
    ("BIT(1)", "0 1"),
    ("BIT(13)", "8191 256"),
    ("BIT(64)", "18446744073709551615 0"),
    ("DATE", "'1000-01-01' '9999-12-31' '2024-02-29' '0000-00-00'"),
    ("TIME", "'-838:59:59' '838:59:59' '00:00:00'"),
    ("TIME(1)", "'-00:00:01.5' '-00:00:00.1' '12:34:56.7'"),
    ("TIME(4)", "'-01:02:03.0004' '00:00:00.9999'"),
    ("TIME(6)", "'-100:00:00.000001' '23:59:59.999999'"),
    ("DATETIME", "'1000-01-01T00:00:00' '9999-12-31T23:59:59' '0000-00-00'"),
    ("DATETIME(3)", "'1969-12-31T23:59:59.999' '2026-03-14T01:02:03.040'"),
    ("DATETIME(6)", "'2026-03-14T01:02:03.000004' '1900-01-01'"),
    ("TIMESTAMP NULL", "'1970-01-01T00:00:01' '2038-01-19T03:14:07' '0000-00-00'"),
    ("TIMESTAMP(5) NULL", "'2026-03-14T01:02:03.00005' '2000-01-01'"),
    ("YEAR", "0 1901 2155"),
    ("CHAR(3)", "'' 'é😀' 'a''\\\\'"),
    ("CHAR(100)", "REPEAT('😀',100) 'x'"),
    ("CHAR(5) CHARACTER SET latin1", "'é€ÿ' 'abc'"),
    ("VARCHAR(10)", "'a' 'A' CONCAT('a',SPACE(2)) CONCAT('\\0','\\n')"),
    ("VARCHAR(300) CHARACTER SET utf8mb3", "REPEAT('語',300) ''"),
    ("VARCHAR(255) CHARACTER SET latin1", "REPEAT('ü',255) 'ß'"),
    ("VARCHAR(9) CHARACTER SET ascii", "'plain' ''"),
    ("BINARY(4)", "x'00' x'ff000100' x'01020304'"),
    ("VARBINARY(300)", "x'' x'00ff275c' REPEAT(x'80',300)"),
    ("TINYTEXT", "'tiny' ''"),
    ("TEXT", "REPEAT('é',3000) 'NULL'"),
    ("MEDIUMTEXT", "'medium' REPEAT('m',70000)"),
    ("LONGTEXT CHARACTER SET latin1", "'Grüße' ''"),
    ("TINYBLOB", "x'fe' x''"),
    ("BLOB", "REPEAT(x'00',1000) x'27'"),
    ("MEDIUMBLOB", "x'c328' x'00'"),
    ("LONGBLOB", "x'ffffffff' x''"),
    ("ENUM('1','b','it''s','0')", "'1' 'b' 'it''s' '0'"),
    (f"ENUM({','.join(f'{chr(39)}m{n}{chr(39)}' for n in range(300))})", "'m0' 'm299'"),
    ("SET('a','b','é')", "'' 'a,é' 'b'"),
    (f"SET({','.join(f'{chr(39)}s{n}{chr(39)}' for n in range(64))})", "'s0,s63' 's32'"),
    (
        "JSON",
        (
            """'null' '[]' '"é\\\\n"' '{"bb":[1,-40000,5000000000,18446744073709551615,1.5,1e300,true],"a":{"":null}}' """
            "JSON_ARRAY(-1,70000,REPEAT('j',70000))"
        ),
    ),
]
COLUMNS = ", ".join(f"c{at} {declared}" for at, (declared, _) in enumerate(TYPES))
ACCOUNTS, TOTAL = 50, 50_000
SCHEMA = [
    "CREATE TABLE accounts (id INT PRIMARY KEY, balance BIGINT NOT NULL, CHECK (balance > -1000000))",
    "CREATE TABLE audit (id BIGINT AUTO_INCREMENT PRIMARY KEY, account INT, amount BIGINT, KEY (account))",
    (
        "CREATE TRIGGER audited AFTER UPDATE ON accounts FOR EACH ROW "
        "INSERT INTO audit (account, amount) VALUES (NEW.id, NEW.balance - OLD.balance)"
    ),
    f"CREATE TABLE typed (id INT PRIMARY KEY, {COLUMNS})",
    f"CREATE TABLE keyless ({COLUMNS})",
    "CREATE TABLE tally (word VARCHAR(9), n INT)",
    (
        "CREATE TABLE seats (name VARCHAR(9) NOT NULL, place INT, twice INT AS (place * 2) STORED, "
        "half INT AS (place DIV 2) VIRTUAL, changed TIMESTAMP(6) DEFAULT NOW(6) ON UPDATE NOW(6), UNIQUE KEY (name), UNIQUE KEY (place))"
    ),
    "CREATE TABLE orders (id INT PRIMARY KEY, note TEXT)",
    (
        "CREATE TABLE items (`order` INT, line INT, id INT, PRIMARY KEY (`order`, line), UNIQUE KEY (id), "
        "FOREIGN KEY (`order`) REFERENCES orders (id) ON DELETE CASCADE ON UPDATE CASCADE)"
    ),
    "CREATE TABLE reviews (id INT PRIMARY KEY, item INT, FOREIGN KEY (item) REFERENCES items (id) ON DELETE SET NULL)",
    "CREATE TABLE tree (id INT PRIMARY KEY, parent INT, FOREIGN KEY (parent) REFERENCES tree (id) ON DELETE CASCADE)",
    "CREATE TABLE `odd ``name` (`key` VARCHAR(9) PRIMARY KEY, large LONGBLOB, n INT)",
    "CREATE FUNCTION doubled (n BIGINT) RETURNS BIGINT DETERMINISTIC RETURN 2 * n",
    "CREATE PROCEDURE deposit (IN account INT) BEGIN UPDATE accounts SET balance = balance WHERE id = account; END",
    "CREATE VIEW total AS SELECT SUM(balance) AS sum FROM accounts",
    "CREATE VIEW a_doubled_total AS SELECT doubled(sum) AS sum FROM total",
    "INSERT INTO accounts VALUES " + ",".join(f"({n}, {TOTAL // ACCOUNTS})" for n in range(ACCOUNTS)),
    "INSERT INTO seats (name, place) VALUES " + ",".join(f"('s{n}', {n})" for n in range(6)),
    "INSERT INTO `odd ``name` VALUES ('a', REPEAT('L', 1500000), 0)",
]
# Each round's {n} is new. Some of the statements would do harm if they were applied twice.
CHANGES = [
    "CREATE TABLE t{n} (id INT PRIMARY KEY, a INT, b VARCHAR(9))",
    "INSERT INTO t{n} VALUES (1, 1, 'one'), (2, 2, 'two')",
    "ALTER TABLE t{n} ADD c DATETIME(3) DEFAULT NOW(3), ALGORITHM = DEFAULT",
    "ALTER TABLE t{n} CHANGE a wide BIGINT AFTER b, ADD a CHAR(2) DEFAULT 'a' FIRST",
    "CREATE UNIQUE INDEX by_b ON t{n} (b)",
    "CREATE TABLE u{n} AS SELECT id, b FROM t{n}",
    "ALTER TABLE u{n} ADD PRIMARY KEY (id)",
    "UPDATE u{n} SET b = 'new' WHERE id = 1",
    "RENAME TABLE t{n} TO spare, u{n} TO t{n}, spare TO u{n}",
    "ALTER TABLE u{n} ADD FOREIGN KEY (id) REFERENCES t{n} (id) ON DELETE CASCADE",
    "DELETE FROM t{n} WHERE id = 2",
    "CREATE TABLE c{n} (id INT PRIMARY KEY, p INT, CONSTRAINT first{n} FOREIGN KEY (p) REFERENCES c{n} (id))",
    "ALTER TABLE c{n} DROP FOREIGN KEY first{n}",
    "ALTER TABLE c{n} ADD CONSTRAINT second{n} FOREIGN KEY (p) REFERENCES c{n} (id)",
    "ALTER TABLE u{n} DROP COLUMN a, RENAME COLUMN b TO word, COMMENT = 'it''s'",
    "CREATE TRIGGER g{n} BEFORE INSERT ON t{n} FOR EACH ROW SET NEW.b = CONCAT(NEW.b, '!')",
    "INSERT INTO t{n} VALUES (3, 'three')",
    "CREATE VIEW v{n} AS SELECT word FROM u{n}",
    "CREATE TABLE w{n} LIKE tally",
    "INSERT INTO w{n} VALUES ('gone', 1)",
    "TRUNCATE w{n}",
    "INSERT INTO w{n} VALUES ('stays', 2)",
    "ALTER TABLE w{n} RENAME TO x{n}",
    "CREATE TABLE y{n} (id INT PRIMARY KEY)",
    "DROP TABLE y{n}",
]
# The server is gone or read-only, a lock was not granted, or the statement met a row of an earlier one.
EXPECTED = {1053, 1062, 1180, 1205, 1213, 1290, 1297, 1452, 1761, 1836, 2003, 2006, 2013}
changes_lock = threading.Lock()


def typed_row(pick):
    def value(literals):
        literal = pick.choice(literals.split())
        # Long values are rare, to keep the test quick.
        return "NULL" if pick.random() < (0.9 if "70000" in literal else 0.15) else literal

    return ", ".join(value(literals) for _, literals in TYPES)


def create(port, database):
    session(port)(f"CREATE DATABASE {database}")
    sql, pick = session(port, database), random.Random(1)
    for statement in SCHEMA:
        sql(statement)
    sql("SET sql_mode = 'STRICT_ALL_TABLES'")
    for number in range(30):
        sql(f"INSERT INTO typed VALUES ({number}, {typed_row(pick)})")
        sql(f"INSERT INTO keyless VALUES ({typed_row(pick)})")


def transaction(pick):
    """The statements of a random transaction."""
    a, b, n = pick.randrange(ACCOUNTS), pick.randrange(ACCOUNTS), pick.randrange(1000)
    word = pick.choice(["a", "A", "a ", "b"])
    return pick.choice(
        [
            [
                f"UPDATE accounts SET balance = balance - {n} WHERE id = {a}",
                f"UPDATE accounts SET balance = balance + {n} WHERE id = {b}",
            ],
            [f"REPLACE INTO typed VALUES ({a}, {typed_row(pick)})", f"DELETE FROM typed WHERE id = {b}"],
            [
                f"INSERT INTO keyless VALUES ({typed_row(pick)})",
                f"UPDATE keyless SET c7 = {n} LIMIT 1",
                "DELETE FROM keyless ORDER BY c7 LIMIT 1",
            ],
            [
                f"INSERT INTO tally VALUES ('{word}', 1), ('{word}', 1)",
                "UPDATE tally SET n = n + 1 LIMIT 1",
                "DELETE FROM tally WHERE n > 2",
            ],
            [
                f"UPDATE seats SET place = -1 WHERE place = {a % 6}",
                f"UPDATE seats SET place = {a % 6} WHERE place = {(a + 1) % 6}",
                f"UPDATE seats SET place = {(a + 1) % 6}, name = {pick.choice(['UPPER', 'LOWER'])}(name) WHERE place = -1",
            ],
            [
                f"INSERT INTO orders VALUES ({a}, 'new')",
                f"INSERT INTO items VALUES ({a}, 1, {n}), ({a}, 2, {n + 1000})",
                f"REPLACE INTO reviews VALUES ({b}, {n})",
            ],
            [
                f"UPDATE orders SET id = {b}, note = 'moved' WHERE id = {a}",
                f"DELETE FROM orders WHERE id IN ({n % 99}, {n % 97})",
            ],
            [
                f"INSERT INTO tree VALUES ({a}, NULL), ({a + 100}, {a}), ({a + 200}, {a + 100})",
                f"DELETE FROM tree WHERE id = {b + n % 2 * 100}",
            ],
            [f"UPDATE `odd ``name` SET n = {n}, `key` = '{word[0]}'" if n < 40 else "DO 0"],
        ]
    )


@contextmanager
def load(ports, database, first_round, user="root"):
    """Runs transactions and schema changes, and yields their counts. Sessions come back after their server does.

    Schema changes wait while the caller holds `changes_lock`, and once their count has reached that of "allowed".
    """
    stop, counts, failures = threading.Event(), Counter(allowed=12), []

    def run(kind, port, pause, batches):
        sql, has_failed = None, False
        for at, statements in enumerate(batches):
            while not stop.wait(pause) and kind == "changes" and counts[kind] >= counts["allowed"]:
                pass
            if stop.is_set():
                return
            # The later changes of a round depend on the earlier ones.
            has_failed &= kind == "changes" and at % len(CHANGES) > 0
            try:
                if not sql:
                    sql = session(port, database, user)
                    sql("SET sql_mode = 'STRICT_ALL_TABLES'")
                with changes_lock if kind == "changes" else nullcontext():
                    for statement in statements:
                        sql(statement)
                counts[kind] += 1
            except pymysql.MySQLError as error:
                sql = None
                if error.args[0] not in EXPECTED and not has_failed:
                    failures.append((statements, str(error)))
                has_failed = True

    def transactions(seed):
        pick = random.Random(seed)
        while True:
            yield ["BEGIN", *transaction(pick), "COMMIT"]

    changes = ([change.format(n=n)] for n in range(first_round, first_round + 1000) for change in CHANGES)
    threads = [
        threading.Thread(target=run, args=("transactions", port, 0.06, transactions(at)))
        for at, port in enumerate(ports)
    ]
    threads.append(threading.Thread(target=run, args=("changes", ports[0], 0.15, changes)))
    for thread in threads:
        thread.start()
    try:
        yield counts
    finally:
        stop.set()
        for thread in threads:
            thread.join()
    assert not failures, str(failures)[:3000]


def contents(port, database):
    """The names of all objects, and each table's columns, indexes and rows."""
    sql, found = session(port, database), {}
    where = f"_SCHEMA = '{database}'"
    found["routines"] = sorted(sql(f"SELECT ROUTINE_NAME FROM information_schema.ROUTINES WHERE ROUTINE{where}"))
    found["triggers"] = sorted(sql(f"SELECT TRIGGER_NAME FROM information_schema.TRIGGERS WHERE TRIGGER{where}"))
    for table, kind in sql("SHOW FULL TABLES"):
        name = "`" + table.replace("`", "``") + "`"
        if kind == "VIEW":
            found[table] = kind
            continue
        columns = sql(f"SHOW COLUMNS FROM {name}")
        items = ", ".join(f"`{column}`" + " + 0e0" * declared.startswith("float") for column, declared, *_ in columns)
        is_json = [declared == "json" for _, declared, *_ in columns]
        rows = [
            repr([json.loads(value) if value and parses else value for value, parses in zip(row, is_json, strict=True)])
            for row in sql(f"SELECT {items} FROM {name}")
        ]
        indexes = sorted((row[1], row[2], row[4]) for row in sql(f"SHOW INDEX FROM {name}"))
        found[table] = ([column for column, *_ in columns], indexes, Counter(rows))
    return found


def assert_equal(port, other_port, database):
    ours, theirs = contents(port, database), contents(other_port, database)
    assert ours.keys() == theirs.keys(), ours.keys() ^ theirs.keys()
    for table, own in ours.items():
        other = theirs[table]
        if isinstance(own, tuple):
            assert own[:2] == other[:2], (table, own[:2], other[:2])
            shortened = [
                [row if len(row) < 3000 else row[:1500] + row[-1500:] for row in rows][:2]
                for rows in (own[2] - other[2], other[2] - own[2])
            ]
            assert own[2] == other[2], (table, shortened)
        assert own == other, (table, own, other)
