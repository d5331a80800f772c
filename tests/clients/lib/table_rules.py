"""Every writer stores what SQL would store, and is refused where SQL is."""

import json
import os
import queue
import re
import struct
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from functools import partial
from itertools import product
from tempfile import TemporaryDirectory

import pymysql
import suite
import twofold_pb2 as tf
from local_cluster import RETRYABLE, connect
from row_writers import API, PATIENCE, WRITERS, Refused, command, memcached, message, messages, request
from suite import raises

sql = connect(int(os.environ["SQL_PORT"]))
TRANSACTION, INDEPENDENT = WRITERS[:2]
DAY = 86_400_000_000
POINT = struct.pack("<IBIdd", 0, 1, 1, 1.1, 2.2)
LARGE = "x" * 200_000

# For each type, a value that SQL accepts and those that it refuses. A pair has the text and the stored form.
TYPES = {
    "TINYINT": (127, [128]),
    "MEDIUMINT": (-8388608, [8388608]),
    "MEDIUMINT UNSIGNED": (16777215, [16777216, -1]),
    "BIT(3)": (7, [8]),
    "YEAR": (2155, [1500, 2156]),
    "DOUBLE UNSIGNED": (0.5, [-0.5]),
    "FLOAT(4,1)": (999.5, [1000.0]),
    "DECIMAL(4,0)": (-9999, [10000]),
    "DECIMAL(4,2) UNSIGNED": (("15", 1500), [("100", 10000), ("-1", -100)]),
    "CHAR(3)": ("abc", ["abcd"]),
    "VARCHAR(3)": ("äöü", ["abcd"]),
    "TINYTEXT": ("ä" * 127, ["ä" * 128]),
    "BINARY(3)": (b"abc", [b"abcd"]),
    "TINYBLOB": (b"x" * 255, [b"x" * 256]),
    "ENUM('a', 'b')": ("b", ["c"]),
    "SET('a', 'b')": ("a,b", ["a,c"]),
    "JSON": ('{"a": 1}', ["{bad", f'["{LARGE[:100_000]}"']),
    "DATE": (("1970-01-02", 1), [("10000-01-01", 2932897), ("2023-02-29", 2**31 - 1)]),
    "DATETIME": (("1970-01-02 00:00:00", DAY), [("10000-01-01 00:00:00", 2932897 * DAY)]),
    "TIMESTAMP NULL": (("1970-01-02 00:00:00", DAY), [("10000-01-01 00:00:00", 2932897 * DAY)]),
    "TIME": (("24:00:00", DAY), [("960:00:00", 40 * DAY)]),
    "POINT": (POINT, [b"junk"]),
    "LINESTRING": (None, [POINT]),
}
# Values that SQL changes when it stores them.
CONVERTED = {
    "CHAR(3)": "a  ",
    "BINARY(3)": b"a",
    "ENUM('a', 'b')": "B",
    "SET('a', 'b')": "b,a",
    "JSON": '{ "b":1, "a":2 }',
    "DATETIME": ("1970-01-01 00:00:00.6", 600_000),
}


@contextmanager
def checking(*case):
    try:
        yield
    except Exception as error:
        error.add_note(f"in {case!r:.200}")
        raise


def create(table, definition, options=""):
    sql(f"DROP TABLE IF EXISTS {table}")
    sql(f"CREATE TABLE {table} ({definition}) {options}")


def rows(table):
    return sql(f"SELECT * FROM {table} ORDER BY 1")


def form(value, is_textual=True):
    return value[not is_textual] if isinstance(value, tuple) else value


def store_by_sql(value):
    value = form(value)
    literal = f"x'{value.hex()}'" if isinstance(value, bytes) else pymysql.converters.escape_item(value, "utf8mb4")
    sql(f"REPLACE INTO typed VALUES (1, {literal})")


def writers_of(value):
    """A mapping of memcached has no type with two forms, and an argument of a command no zero byte."""
    unable = ["memcached"] * isinstance(value, tuple) + ["twofold set"] * (value == POINT)
    return [writer for writer in WRITERS if writer.name not in unable]


def test_values_are_accepted_and_refused_as_by_sql():
    for sql_type, (good, bad) in TYPES.items():
        create("typed", f"id INT PRIMARY KEY, v {sql_type}")
        store_by_sql(good)
        [(_, stored)] = rows("typed")
        for writer in writers_of(good):
            with checking(sql_type, writer.name):
                sql("DELETE FROM typed")
                writer.put("typed", 1, form(good, writer.is_textual))
                assert rows("typed") == [(1, stored)]
        for value in bad:
            with checking(sql_type, value):
                raises(pymysql.MySQLError, partial(store_by_sql, value))
            for writer in writers_of(value):
                with checking(sql_type, writer.name, value):
                    given = form(value, writer.is_textual)
                    for write, key in (writer.put, 2), (writer.update, 1):
                        error = str(raises(Refused, partial(write, "typed", key, given)))
                        assert re.search(r"column \W?v\b|GEOMETRY", error), error
                    assert rows("typed") == [(1, stored)]


def test_a_value_that_sql_would_change_is_changed_or_refused():
    for sql_type, value in CONVERTED.items():
        create("typed", f"id INT PRIMARY KEY, v {sql_type}")
        store_by_sql(value)
        expected = rows("typed")
        for writer in writers_of(value):
            with checking(sql_type, writer.name):
                sql("DELETE FROM typed")
                try:
                    writer.put("typed", 1, form(value, writer.is_textual))
                except Refused:
                    assert writer.name in ("HTTP", "memcached") and not rows("typed")
                else:
                    assert rows("typed") == expected


def change(table, key, writer=TRANSACTION, **assignments):
    assignments = tf.Assignments(**{how: messages(v=value) for how, value in assignments.items()})
    return writer.run(tf.Operation(table=table, update=tf.Update(key=[message(key)], assignments=assignments)))


def test_arithmetic_and_appending_stay_within_the_type():
    for sql_type, value, how, line in [
        ("YEAR", 2155, {"add": 1}, ("incr typed:1 1",)),
        ("BIT(3)", 7, {"add": 1}, ("incr typed:1 1",)),
        ("DECIMAL(2,0)", 99, {"add": 1}, ("incr typed:1 1",)),
        ("ENUM('a', 'bb')", "a", {"append": "b"}, ("append typed:1 0 0 1", "b")),
        ("JSON", "[]", {"prepend": "["}, ("prepend typed:1 0 0 1", "[")),
    ]:
        with checking(sql_type):
            create("typed", f"id INT PRIMARY KEY, v {sql_type}")
            store_by_sql(value)
            before = rows("typed")
            raises(Refused, partial(change, "typed", 1, **how))
            raises(Refused, partial(change, "typed", 1, INDEPENDENT, **how))
            raises(Refused, partial(memcached, *line))
            assert rows("typed") == before


def test_a_value_that_only_a_lenient_sql_mode_stores_does_not_block_other_changes():
    create("typed", "id INT PRIMARY KEY, v INT, size ENUM('a'), day DATE")
    sql("INSERT IGNORE INTO typed VALUES (1, 0, 'b', '2023-02-29')")
    change("typed", 1, add=1)
    assert memcached("incr typed:1 1") == "2"


def test_commands_read_and_print_values_as_sql_does():
    create("prices", "day DATE, price DECIMAL(10,2), wide DECIMAL(30,4), at DATETIME(3), span TIME, PRIMARY KEY (day, price)")
    texts = {"day": "2024-02-29", "price": "19.90", "wide": "-1.5000", "at": "2024-02-29 01:02:03.400", "span": "-01:00:00"}
    command("set", "prices", "day=2024-02-29", "price=19.9", "wide=-1.5", "at=2024-02-29 01:02:03.4", "span=-1:00")
    assert sql(f"SELECT {', '.join(f'CAST({name} AS CHAR)' for name in texts)} FROM prices") == [tuple(texts.values())]
    for output in command("get", "prices", "2024-02-29", "19.9"), command("scan", "prices"):
        assert all(text in output for text in texts.values()), output
    assert json.loads(command("get", "prices", "2024-02-29", "19.90", "--json")) == texts
    raises(Refused, lambda: command("delete", "prices", "2024-02-29", "19.901"))
    command("delete", "prices", "2024-02-29", "19.9")
    assert not rows("prices")
    create("notes", "id INT PRIMARY KEY, body JSON")
    sql("INSERT INTO notes VALUES (1, JSON_ARRAY(DATE '2024-02-29', 1.5))")
    assert '["2024-02-29", 1.5]' in command("get", "notes", "1")


def test_constraints_hold():
    create("parents", "id INT PRIMARY KEY")
    sql("INSERT INTO parents VALUES (1), (2)")
    for definition, options, key, value in [
        ("v INT NOT NULL", "", 2, None),
        ("v INT UNIQUE", "", 2, 1),
        ("v INT CHECK (v < 3)", "", 2, 3),
        ("v INT, FOREIGN KEY (v) REFERENCES parents (id)", "", 2, 3),
        ("v INT", "PARTITION BY RANGE (id) (PARTITION p VALUES LESS THAN (2))", 2, 2),
        ("v INT", "PARTITION BY LIST (id * 2) (PARTITION p VALUES IN (2, 6))", 2, 2),
    ]:
        create("constrained", f"id INT PRIMARY KEY, {definition}", options)
        for writer in WRITERS:
            with checking(definition, options, writer.name):
                sql("DELETE FROM constrained")
                writer.put("constrained", 1, 1)
                raises(Refused, partial(writer.put, "constrained", key, value))
                assert rows("constrained") == [(1, 1)]


def guard(columns="id INT PRIMARY KEY, v INT, twice INT"):
    """Triggers refuse negative values and the deletion of 13, set `twice`, and record each change."""
    create("audit", "n INT AUTO_INCREMENT PRIMARY KEY, event TEXT, id INT, old INT, new INT")
    create("guarded", columns)
    refuse = "THEN SIGNAL SQLSTATE '45000' SET MESSAGE_TEXT = 'forbidden'; END IF"
    for event, body, values in [
        ("INSERT", f"IF NEW.v < 0 {refuse}; SET NEW.twice = 2 * NEW.v", "NEW.id, NULL, NEW.v"),
        ("UPDATE", f"IF NEW.v < 0 {refuse}; SET NEW.twice = 2 * NEW.v", "NEW.id, OLD.v, NEW.v"),
        ("DELETE", f"IF OLD.v = 13 {refuse}", "OLD.id, OLD.v, NULL"),
    ]:
        on = f"{event} ON guarded FOR EACH ROW"
        sql(f"CREATE TRIGGER before_{event} BEFORE {on} BEGIN {body}; END")
        sql(f"CREATE TRIGGER after_{event} AFTER {on} INSERT INTO audit VALUES (NULL, '{event}', {values})")


def audit():
    """Returns and removes the recorded changes."""
    changes = [row[1:] for row in rows("audit")]
    sql("DELETE FROM audit")
    return changes


def test_triggers_fire_once_and_can_refuse():
    guard()
    for writer in WRITERS:
        with checking(writer.name):
            writer.put("guarded", 1, 5)
            writer.put("guarded", 1, 6)
            writer.update("guarded", 1, 13)
            for refused in (
                partial(writer.put, "guarded", 2, -1),
                partial(writer.update, "guarded", 1, -1),
                partial(writer.delete, "guarded", 1),
            ):
                assert "forbidden" in str(raises(Refused, refused))
            assert rows("guarded") == [(1, 13, 26)]
            writer.update("guarded", 1, 7)
            writer.delete("guarded", 1)
            updates = [("UPDATE", 1, *values) for values in [(5, 6), (6, 13), (13, 7)]]
            assert audit() == [("INSERT", 1, None, 5), *updates, ("DELETE", 1, 7, None)]


def run_http(path, *operations):
    return request("POST", path, {"operations": [{"table": "guarded"} | operation for operation in operations]})["results"]


def test_an_operation_that_fires_triggers_keeps_its_options():
    guard("id INT AUTO_INCREMENT PRIMARY KEY, v INT DEFAULT 4, twice INT NOT NULL, next INT AS (twice + 1), body LONGTEXT")
    assert request("POST", "tables/guarded/rows", {"body": LARGE})["row"] == {"id": 1}
    assert rows("guarded") == [(1, 4, 8, 9, LARGE)]
    [read] = run_http("batch", {"op": "read", "key": 1, "columns": ["v"], "return_version": True})
    add = {"op": "update", "key": 1, "add": {"v": 1}, "where": [{"version": read["version"]}]}
    [result] = run_http("transaction", add | {"return_old": ["v"], "return_new": ["next", "body"], "expire_in_ms": 10**7})
    assert (result["old_row"], result["row"]) == ({"v": 4}, {"next": 11, "body": LARGE})
    assert "TF-1013" in str(raises(Refused, lambda: run_http("transaction", add)))
    assert "TF-1011" in str(raises(Refused, lambda: run_http("transaction", {"op": "insert", "row": {"id": 1}})))
    assert "TF-1012" in str(raises(Refused, lambda: run_http("transaction", {"op": "delete", "key": 2})))
    assert run_http("batch", {"op": "read", "key": 1, "return_version": True})[0]["expire_at_ms"]
    run_http("batch", {"op": "write", "row": {"id": 1, "v": 0}, "if_exists": {"add": {"v": 2}}, "expire_at_ms": 1})
    assert audit() == [("INSERT", 1, None, 4), ("UPDATE", 1, 4, 5), ("UPDATE", 1, 5, 7)]
    assert not rows("guarded")


def test_memcached_commands_fire_triggers():
    guard()
    assert memcached("add guarded:1 0 0 1", 1) == "STORED"
    assert memcached("add guarded:1 0 0 1", 2) == "NOT_STORED"
    assert memcached("incr guarded:1 2") == "3"
    unique = memcached("gets guarded:1").split()[-1]
    assert [memcached(f"cas guarded:1 0 0 1 {unique}", value) for value in (4, 5)] == ["STORED", "EXISTS"]
    assert memcached("delete guarded:2") == "NOT_FOUND"
    assert audit() == [("INSERT", 1, None, 1), ("UPDATE", 1, 1, 3), ("UPDATE", 1, 3, 4)]


def test_a_refusal_undoes_a_transaction_but_only_its_own_part_of_a_batch():
    guard()
    create("typed", "id INT PRIMARY KEY")
    operations = [{"op": "insert", "table": "typed", "row": {"id": 1}}]
    operations += [{"op": "insert", "row": {"id": key, "v": value}} for key, value in [(1, 1), (2, -1)]]
    assert json.loads(str(raises(Refused, lambda: run_http("transaction", *operations))))["error"]["operation"] == 2
    assert (rows("typed"), rows("guarded"), audit()) == ([], [], [])
    assert ["error" in result for result in run_http("batch", *operations)] == [False, False, True]
    assert (rows("typed"), rows("guarded"), audit()) == ([(1,)], [(1, 1, 2)], [("INSERT", 1, None, 1)])


def test_a_session_sees_and_undoes_the_work_of_its_triggers():
    guard()
    requests = queue.Queue()
    replies = API.Session(iter(requests.get, None), timeout=PATIENCE)

    def run(*operations, **options):
        requests.put(tf.SessionRequest(request=1, transaction=1, operations=operations, **options))
        return next(replies)

    def insert(key, value):
        return tf.Operation(table="guarded", insert=tf.Insert(row=messages(id=key, v=value)))

    reply = run(insert(1, 1), tf.Operation(table="guarded", read=tf.Read(key=[message(1)])), begin=True, savepoint="a")
    assert reply.results[1].row.columns["twice"].int_value == 2 and not rows("guarded")
    reply = run(insert(2, 2), insert(3, -1))
    assert (reply.state, reply.error.operation) == (tf.OPEN, 1) and "forbidden" in reply.error.message
    run(insert(2, 4))
    run(insert(5, 5), rollback_to="a")
    assert run(insert(2, 6), end=tf.COMMIT).state == tf.COMMITTED
    run(insert(7, 7), begin=True)
    requests.put(None)
    assert not list(replies)
    sql("INSERT INTO guarded VALUES (7, 8, NULL)")
    assert [(key, new) for _, key, _, new in audit()] == [(1, 1), (5, 5), (2, 6), (7, 8)]


def test_concurrent_writers_lose_no_update_and_no_audit_row():
    guard()
    sql("INSERT INTO guarded VALUES (1, 0, NULL)")

    def by_sql():
        try:
            connect(int(os.environ["SQL_PORT"]))("UPDATE guarded SET v = v + 1 WHERE id = 1")
        except pymysql.MySQLError as error:
            if error.args[0] not in RETRYABLE:
                raise
            by_sql()

    ways = [by_sql, lambda: memcached("incr guarded:1 1")]
    ways += [lambda writer=writer: change("guarded", 1, writer, add=1) for writer in (TRANSACTION, INDEPENDENT)]
    with ThreadPoolExecutor(8) as pool:
        for done in [pool.submit(way) for _, way in product(range(25), ways)]:
            done.result()
    assert rows("guarded") == [(1, 100, 200)]
    assert sorted(new for *_, new in audit()) == list(range(101))


def test_dumps_and_exports_keep_expiry_times():
    sql("CREATE DATABASE leases")
    columns = "doc JSON, kind ENUM('b', 'a'), at TIMESTAMP NULL, token_expiry_ms INT"
    sql(f"CREATE TABLE leases.held ({columns}, name VARCHAR(9), n DECIMAL(5,2), PRIMARY KEY (n, name))")
    sql("CREATE TABLE leases.plain (id INT PRIMARY KEY, token_expiry_ms INT)")
    sql("INSERT INTO leases.plain VALUES (1, 2)")
    sql("INSERT INTO leases.held VALUES ('[1]', 'a', '2024-01-02', 3, 'Ann', 1.5), (NULL, 'b', NULL, 4, 'Bob', 2)")
    held, expiry = {"table": "leases.held", "key": ["1.50", "Ann"]}, 4_102_444_800_123
    request("POST", "batch", {"operations": [held | {"op": "update", "expire_at_ms": expiry}]})

    def state():
        reads = [held | {"op": "read", "return_version": True, "key": key} for key in (held["key"], ["2.00", "Bob"])]
        results = request("POST", "batch", {"operations": reads})["results"]
        return rows("leases.held"), rows("leases.plain"), [int(result.get("expire_at_ms") or 0) for result in results]

    before, server = state(), ["--no-defaults", "-h127.0.0.1", f"-P{os.environ['SQL_PORT']}", "-uroot"]
    assert before[2] == [expiry, 0] and len(sql("SHOW COLUMNS FROM leases.held")) == 6
    dump = subprocess.check_output(["mariadb-dump", *server, "--databases", "leases"])
    assert b"`_expiry_ms`" not in dump[dump.index(b"`plain`") :]
    for option in "--skip-quote-names", "--compatible=ansi", "--xml":
        assert str(expiry).encode() in subprocess.check_output(["mariadb-dump", *server, option, "leases", "held"]), option
    sql("DROP DATABASE leases")
    subprocess.run(["mariadb", *server], input=dump, check=True)
    assert state() == before
    with TemporaryDirectory() as directory:
        command("export", "leases.held", f"{directory}/held.csv")
        sql("DELETE FROM leases.held")
        command("import", "leases.held", f"{directory}/held.csv")
    assert state() == before


def test_an_engine_without_rows_is_refused():
    for statement in "CREATE TABLE sink (id INT) ENGINE = BLACKHOLE", "ALTER TABLE leases.plain ENGINE = 'federated'":
        assert raises(pymysql.MySQLError, partial(sql, statement)).args[0] == 1235


def test_a_cascade_fires_no_trigger_and_is_not_refused():
    create("typed", "id INT PRIMARY KEY, v INT")
    guard("id INT PRIMARY KEY, v INT, twice INT, FOREIGN KEY (id) REFERENCES typed (id) ON DELETE CASCADE")
    for writer in WRITERS:
        with checking(writer.name):
            sql("INSERT INTO typed VALUES (1, 1)")
            sql("INSERT INTO guarded VALUES (1, 13, NULL)")
            writer.delete("typed", 1)
            assert (rows("guarded"), audit()) == ([], [("INSERT", 1, None, 13)])
    sql("DROP TABLE guarded")


suite.run(sys.modules[__name__])
