"""The scenarios that every language binding must pass. SQL is the reference.

A driver in each language reads commands and prints results, one line each, with words separated by tabs. A list begins with
its length. A value is a letter for its type, a colon and its text; dates and times are the numbers of the C header.
"""

import functools
import os
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import suite
from local_cluster import connect, twofold, until

ADDRESS, CERTIFICATE = os.environ["TWOFOLD_MGM"], Path(os.environ["TWOFOLD_TLS"])
JAVA = ["java", "-XX:TieredStopAtLevel=1", "-Xcheck:jni", "-cp", "twofold.jar:.", "Driver"]
PYTHON = ["venv/bin/python", "driver.py"]
COMMANDS = {
    "c++": ["./driver"],
    "python": PYTHON,
    "asyncio": [*PYTHON, "asyncio"],
    "node": ["node", "driver.mjs"],
    "java": JAVA,
    "java futures": [*JAVA, "futures"],
}
sql = connect(int(os.environ["SQL_PORT"]))


def words(item):
    if isinstance(item, list | tuple):
        return [str(len(item))] * isinstance(item, list) + [word for part in item for word in words(part)]
    return [str(item)]


class Driver:
    def __init__(self, name):
        self.name = name
        self.process = subprocess.Popen(COMMANDS[name], stdin=subprocess.PIPE, stdout=subprocess.PIPE, encoding="utf-8")
        self.connect()

    def send(self, *command):
        print(*words(command), sep="\t", file=self.process.stdin, flush=True)
        line = self.process.stdout.readline()
        assert line, f"{self.name} exited with status {self.process.wait()}"
        return line[:-1].split("\t") if line != "\n" else []

    def __call__(self, *command):
        results = self.send(*command)
        assert not any(result.startswith("!") for result in results), (self.name, results)
        return results

    def fails(self, code, text, *command, kind="Failed"):
        results = self.send(*command)
        assert results and results[0].startswith(f"!{kind} {code}") and text in results[0], (self.name, results)
        return results[0]

    def connect(self, certificate=CERTIFICATE, timeout_ms=60_000, skip_triggers=False):
        self("connect", ADDRESS, certificate, timeout_ms, int(skip_triggers))

    def use(self, table, *columns):
        self("table", f"app.{table}", list(columns))


def op(kind, *key, terms=(), **values):
    return kind, list(key), [(column, "set", value) for column, value in values.items()] + list(terms)


def scan(index="", *prefix, start="n:", end="n:", descending=0, limit=0, where=()):
    return "scan", index, list(prefix), start, end, descending, limit, list(where)


def same(found, expected):
    assert found == expected, f"{found!s:.600} != {expected!s:.600}"


def in_each_language(table, definition=None):
    """Runs a scenario with each driver, on a table that is empty unless it is created elsewhere."""

    def decorate(scenario):
        if definition:
            DEFINITIONS.append(f"{table} ({definition})")

        @functools.wraps(scenario)
        def test():
            for driver in DRIVERS:
                if definition:
                    sql(f"DELETE FROM {table}")
                try:
                    driver.use(table)
                    scenario(driver)
                except AssertionError as error:
                    error.add_note(f"in {driver.name}")
                    raise

        return test

    return decorate


DEFINITIONS = [
    "numbers (id INT PRIMARY KEY, kind INT, price DECIMAL(8,2), KEY by_price (kind, price))",
    "accounts (id INT PRIMARY KEY, balance BIGINT NOT NULL)",
    "ledger (id BIGINT PRIMARY KEY, source INT NOT NULL, target INT NOT NULL)",
    "items (id INT PRIMARY KEY, in_stock BOOL, size ENUM('small', 'large'), weight FLOAT, opens TIME, rating BIGINT)",
    "doubts (id INT PRIMARY KEY)",
    "other.secrets (id INT PRIMARY KEY)",
]
PAIRS = "id INT PRIMARY KEY, n INT NOT NULL DEFAULT 7"


@in_each_language("pairs", PAIRS)
def test_key_operations(do):
    same(do("batch", [op("get", "i:1")]), ["-"])
    do("batch", [op("insert", id="i:1"), op("put", id="i:2", n="i:2")])
    do.fails(1011, "", "batch", [op("insert", id="i:1")])
    do.fails(1012, "", "batch", [op("update", "i:3", n="i:1")])
    do.fails(1013, "", "batch", [op("delete", "i:1", terms=[("n", "<", "i:7")])])
    same(do("batch", [op("update_returning", "i:1", terms=[("n", "add", "i:-3"), ("n", ">=", "i:7")])]), ["i:1|i:4"])
    do("batch", [op("put", id="i:2", n="i:9")])
    same(sql("SELECT * FROM pairs ORDER BY id"), [(1, 4), (2, 9)])
    do("batch", [op("delete", "i:1")])
    do.use("pairs", "n")
    same(do("batch", [op("get", "i:1"), op("get", "i:2")]), ["-", "i:9"])


@in_each_language("batches", PAIRS)
def test_batches_are_independent_or_atomic(do):
    operations = [op("insert", id="i:1"), op("delete", "i:2")]
    do.fails(1012, "", "atomic", operations)
    same(sql("SELECT * FROM batches"), [])
    same([result[:12] for result in do.send("batch_settled", operations)], ["-", "!Failed 1012"])
    same(do("atomic", [op("get", "i:1"), op("insert", id="i:2")]), ["i:1|i:7", "-"])
    same(do("batch", []) + do("atomic", []), [])
    do.fails(1004, "16384", "batch", [op("get", "i:1")] * 16385)


# A type, a SQL literal, and the same value for a driver.
VALUES = [
    ("BIGINT", "-9223372036854775808", "i:-9223372036854775808"),
    ("BIGINT", "9007199254740993", "i:9007199254740993"),
    ("BIGINT UNSIGNED", "18446744073709551615", "i:18446744073709551615"),
    ("INT UNSIGNED", "4294967295", "i:4294967295"),
    ("BOOL", "TRUE", "i:1"),
    ("YEAR", "2155", "i:2155"),
    ("BIT(9)", "257", "i:257"),
    ("DECIMAL(10,2)", "-0.10", "d:-0.10"),
    ("DECIMAL(30,10)", "12345678901234567890.0123456789", "d:12345678901234567890.0123456789"),
    ("DECIMAL(65,30)", f"-{'9' * 35}.{'1' * 30}", f"d:-{'9' * 35}.{'1' * 30}"),
    ("DOUBLE", "0.1", "f:0.1"),
    ("FLOAT", "-1.5", "f:-1.5"),
    ("VARCHAR(20)", "'Grüße\\0🍐'", "s:Grüße\0🍐"),
    ("VARBINARY(4)", "x'00ff00'", "b:00ff00"),
    ("ENUM('a', 'b')", "'b'", "s:b"),
    ("DATE", "'1000-01-01'", "D:-354285"),
    ("DATETIME(6)", "'9999-12-31 23:59:59.999999'", "T:253402300799999999"),
    ("DATETIME(6)", "'1969-12-31 23:59:59.999999'", "T:-1"),
    ("TIMESTAMP(3)", "'2038-01-19 03:14:07.123'", "Z:2147483647123000"),
    ("TIME(6)", "'-838:59:58.000001'", "t:-3020398000001"),
    ("INT", "NULL", "n:"),
    ("JSON", """'{"a": [1.5, 9007199254740993]}'""", 's:{"a": [1.5, 9007199254740993]}'),
]


@in_each_language("types", "id INT PRIMARY KEY, " + ", ".join(f"c{at} {row[0]}" for at, row in enumerate(VALUES)))
def test_values_agree_with_sql(do):
    as_text = [f"s:{literal[1:-1]}" if value[0] in "DTZt" else value for _, literal, value in VALUES]
    values = as_text if do.name == "node" else [value for _, _, value in VALUES]
    sql(f"INSERT INTO types VALUES (1, {', '.join(literal for _, literal, _ in VALUES)})")
    same(do("batch", [op("get", "i:1")])[0].split("|")[1:], values)
    for number, given in (2, values), (3, as_text):
        do("batch", [op("insert", id=f"i:{number}", **{f"c{at}": value for at, value in enumerate(given)})])
    do("batch", [op("update", "i:3", c18=VALUES[18][2])])
    rows = [row[1:] for row in sql("SELECT * FROM types")]
    same(rows, [rows[0]] * 3)
    same(len(do(*scan("PRIMARY", where=[(f"c{at}", "=", value) for at, value in enumerate(values[:-1])]))), 3)
    amounts = {f"c{at}": 1 if value[2] == "-" else -1 for at, value in enumerate(values) if value[0] in "idf"}
    do("batch", [op("update", "i:2", terms=[(column, "add", f"i:{amount}") for column, amount in amounts.items()])])
    sql(f"UPDATE types SET {', '.join(f'{name} = {name} + {amount}' for name, amount in amounts.items())} WHERE id = 1")
    same(*(row[1:] for row in sql("SELECT * FROM types WHERE id < 3")))


@in_each_language(
    "names", "name VARCHAR(20), price DECIMAL(6,2), day DATE, tag CHAR(9), PRIMARY KEY (name, price, day)"
)
def test_keys_compare_as_in_sql(do):
    sql("INSERT INTO names VALUES ('Café', 1.5, '2024-02-29', 'Ünï')")
    do.use("names", "name", "price")
    same(do("batch", [op("get", "s:CAFE", "d:1.500", "s:2024-02-29")]), ["s:Café|d:1.50"])
    same(do(*scan("PRIMARY", "s:cafe", where=[("tag", "=", "s:uni")])), ["s:Café|d:1.50"])
    do.fails(1011, "", "batch", [op("insert", name="s:cafè", price="d:1.5", day="s:2024-02-29")])
    do.fails(1008, "exactly", "batch", [op("get", "s:cafe", "d:1.501", "s:2024-02-29")])
    do("batch", [op("insert", name="s:Straße", price="d:2.005", day="s:2024-03-01", tag="s:a  ")])
    same(
        sql("SELECT name, tag FROM names WHERE (name, price, day) = ('STRASSE', 2.01, '2024-03-01')"), [("Straße", "a")]
    )


@in_each_language(
    "rules",
    """id INT AUTO_INCREMENT PRIMARY KEY, small MEDIUMINT, price DECIMAL(4,2), size ENUM('s', 'm') NOT NULL, doc JSON,
    day DATE, x DOUBLE, changed TIMESTAMP DEFAULT CURRENT_TIMESTAMP ON UPDATE CURRENT_TIMESTAMP""",
)
def test_declarations_are_enforced(do):
    wrong = {
        "small": ["s:1", "f:1.5", "i:8388608", "b:01"],
        "price": ["f:0.1", "d:100", "s:1x"],
        "size": ["s:xl", "n:", "i:1"],
        "doc": ["s:{"],
        "day": ["s:2023-02-29", "i:20240101"],
        "x": ["f:NaN", "f:Infinity"],
    }
    for column, values in wrong.items():
        for value in values:
            do.fails(1008, column, "batch", [op("insert", id="i:1", **{column: value})])
    do.fails(1008, "", "batch", [op("get", "?:0")])
    do.fails(1008, "1 column, not 2", "batch", [op("get", "i:1", "i:2")])
    do.fails(1008, "`id`", "batch", [op("insert", small="i:1")])
    do.fails(1007, "nope", "batch", [op("insert", id="i:1", nope="i:1")])
    do.fails(1002, "nope", "table", "app.nope", [])
    do("batch", [op("insert", id="i:1", small="i:-8388608", price="d:99.98")])
    state = "SELECT size, price = 99.99, changed > NOW() - INTERVAL 1 HOUR FROM rules"
    same(sql(state), [("s", 0, 1)])
    sql("UPDATE rules SET changed = '2020-01-01'")
    do("batch", [op("update", "i:1", size="s:s")])
    do.fails(1008, "", "batch", [op("update", "i:1", terms=[("price", "add", "d:0.02")])])
    do.fails(1008, "", "batch", [op("update", "i:1", terms=[("small", "add", "i:-1")])])
    same(sql(state), [("s", 0, 0)])
    do("batch", [op("update", "i:1", terms=[("price", "add", "d:0.01")])])
    same(sql(state), [("s", 1, 1)])


def test_rows_need_a_partition():
    sql("CREATE TABLE ranges (id INT PRIMARY KEY) PARTITION BY RANGE (id) (PARTITION p VALUES LESS THAN (10))")
    for do in DRIVERS:
        do.connect()
        do.use("ranges")
        do.fails(1023, "no partition", "batch", [op("insert", id="i:10")])
        do("batch", [op("put", id="i:9")])
    same(sql("SELECT * FROM ranges"), [(9,)])


@in_each_language("documents", "id INT PRIMARY KEY, body LONGTEXT, price DECIMAL(19,4) DEFAULT 1")
def test_large_values(do):
    body = "s:" + "0123456789" * 150_000
    do("batch", [op("put", id="i:1", body=body)])
    do("batch", [op("update", "i:1", terms=[("price", "add", "d:0.5")])])
    do("batch", [op("update", "i:1", body=body, terms=[("price", "add", "d:0.25")])])
    same(do("batch", [op("get", "i:1")]) + do(*scan("PRIMARY")), [f"i:1|{body}|d:1.7500"] * 2)


@in_each_language("swapped", "id INT PRIMARY KEY")
def test_a_handle_does_not_write_to_a_retired_table(do):
    sql("CREATE TABLE successor LIKE swapped")
    sql("RENAME TABLE swapped TO retired")
    do("batch", [op("insert", id="i:1")])
    sql("RENAME TABLE retired TO swapped")
    sql("RENAME TABLE swapped TO retired, successor TO swapped")
    do.fails(1002, "swapped", "batch", [op("insert", id="i:2")])
    same(sql("TABLE retired") + sql("TABLE swapped"), [(1,)])
    sql("DROP TABLE retired")


def numbers(clauses):
    return ["i:{}|i:{}|d:{}".format(*row) for row in sql(f"SELECT * FROM numbers {clauses}")]


@in_each_language("numbers")
def test_scans(do):
    same(sorted(do(*scan())), sorted(numbers("")))
    same(do(*scan("PRIMARY", start="i:5")), numbers("WHERE id >= 5 ORDER BY id"))
    found = do(*scan("by_price", "i:1", start="d:0.25", end="i:4", where=[("id", "!=", "i:7")]))
    same(found, numbers("WHERE kind = 1 AND price >= 0.25 AND price < 4 AND id != 7 ORDER BY price"))
    same(do(*scan("by_price", descending=1, limit=3)), numbers("ORDER BY kind DESC, price DESC LIMIT 3"))
    do.fails(1016, "nope", *scan("nope"))
    do.fails(1001, "needs an index", *scan(start="i:1"))


@in_each_language("numbers")
def test_concurrent_callers_get_their_own_rows(do):
    same(do("concurrent", 1200), numbers("ORDER BY id"))


def test_concurrent_calls_share_packets():
    """All languages share this path. It counts under asyncio, where waking the caller adds the fewest writes."""
    do = next(driver for driver in DRIVERS if driver.name == "asyncio")

    def writes():
        threads = Path(f"/proc/{do.process.pid}/task").iterdir()
        own = [thread for thread in threads if (thread / "comm").read_text() == "twofold\n"]
        return sum(int((thread / "io").read_text().split("syscw:")[1].split()[0]) for thread in own)

    def is_batched():
        before = writes()
        do("concurrent", 1200)
        return 0 < writes() - before < 300

    do.use("numbers")
    assert any(is_batched() for _ in range(10))


def is_locked(table, mode):
    return not sql(f"SELECT * FROM {table} WHERE id = 1 FOR {mode} SKIP LOCKED")


@in_each_language("statements", PAIRS)
def test_transactions(do):
    for end, rows in ("rollback", []), ("commit", [(1, 7)]):
        do("begin", 0)
        do("execute", [op("insert", id="i:1")])
        do.fails(1011, "", "execute", [op("insert", id="i:2"), op("insert", id="i:1")])
        same(do("execute", [op("get", "i:1")]) + do("batch", [op("get", "i:1")]), ["i:1|i:7", "-"])
        do(end)
        same(sql("SELECT * FROM statements"), rows)
        do.fails(1001, "closed", "execute", [op("get", "i:1")])
    for is_serializable, kind, locks in (0, "get", 0), (1, "get", 1), (0, "get_for_share", 1), (0, "get_for_update", 2):
        do("begin", is_serializable)
        do("execute", [op(kind, "i:1")])
        same(is_locked("statements", "UPDATE") + is_locked("statements", "SHARE"), locks)
        do("rollback")
        until(lambda: not is_locked("statements", "UPDATE"))
    do.fails(1012, "", "transact", [op("update", "i:1", n="i:8"), op("delete", "i:2")])
    same(sql("SELECT * FROM statements FOR UPDATE"), [(1, 7)])


@in_each_language("numbers")
def test_a_lock_timeout_is_retryable(do):
    do.connect(timeout_ms=100)
    do.use("numbers")
    sql("BEGIN")
    try:
        sql("SELECT * FROM numbers WHERE id = 1 FOR UPDATE")
        do.fails("", "", "transact", [op("delete", "i:1")], kind="Retryable")
    finally:
        sql("ROLLBACK")
        do.connect()


@in_each_language("numbers")
def test_closed_handles(do):
    do("begin", 0)
    do("execute", [op("delete", "i:1")])
    do("close")
    do("close")
    until(lambda: not is_locked("numbers", "UPDATE"))
    for command in ("batch", [op("get", "i:1")]), ("commit",), scan(), ("begin", 0), ("table", "app.numbers", []):
        do.fails(1001, "closed", *command)
    do.connect()
    do.fails(1001, "another connection", "batch", [op("get", "i:1")])


def test_use_after_fork():
    """Java and Node.js cannot fork without exec."""
    for do in (driver for driver in DRIVERS if driver.name in ("c++", "python", "asyncio")):
        read = "batch", [op("get", "i:1")]
        do.use("numbers")
        row = do(*read)
        do("fork")
        do.fails(1001, "after fork", *read)
        do("close")
        do.connect()
        do.use("numbers")
        same(do(*read), row)
        same(do("exit"), ["0"])
        same(do(*read), row)


def test_mistakes_in_c():
    subprocess.run(["./misuse", ADDRESS, CERTIFICATE], check=True)


def test_mistakes_in_node():
    subprocess.run(["node", "misuse.mjs"], check=True)


def test_java_records():
    do = DRIVERS[-1]
    sql("INSERT INTO items VALUES (1, TRUE, 'large', 1.1, '09:30', NULL), (3, NULL, 'small', 0, 0, 0)")
    sql("INSERT INTO items VALUES (5, TRUE, 'small', 0, 0, 1 << 40)")
    same(do("copy", 1), ["Item[id=1, inStock=true, size=LARGE, weight=1.1, opens=09:30, rating=null]"])
    same(*(row[1:] for row in sql("SELECT * FROM items WHERE id < 3")))
    assert "NULL in column `in_stock` does not fit" in do("copy", 3)[0]
    assert "`rating` does not fit" in do("copy", 5)[0]


def test_restricted_certificates():
    for name in "read", "write":
        twofold("certs", "add", "--dir", CERTIFICATE.parent, name, f"--{name}", "app")
    for do in DRIVERS:
        do.fails(5001, "ca.pem", "connect", ADDRESS, CERTIFICATE.with_name("missing"), 1000, 0)
        do.connect(CERTIFICATE.with_name("read"))
        do.fails(1020, "secrets", "table", "other.secrets", [])
        do.use("numbers")
        do.fails(1020, "", "batch", [op("delete", "i:1")])
        same(do("batch", [op("get", "i:1")]), numbers("WHERE id = 1"))


def test_a_write_that_would_miss_a_trigger_needs_an_option_and_an_unrestricted_certificate():
    sql(f"CREATE TABLE guarded ({PAIRS})")
    sql("CREATE TRIGGER guard BEFORE UPDATE ON guarded FOR EACH ROW SIGNAL SQLSTATE '45000'")
    twofold("certs", "add", "--dir", CERTIFICATE.parent, "guarded", "--write", "app")
    for do in DRIVERS:
        do.connect()
        do.use("guarded")
        do("batch", [op("put", id="i:1")])
        for write in op("put", id="i:1", n="i:1"), op("update", "i:1", n="i:1"):
            do.fails(1029, "trigger for UPDATE", "batch", [write])
            do.fails(1029, "trigger for UPDATE", "atomic", [write])
        do.connect(CERTIFICATE.with_name("guarded"), skip_triggers=True)
        do.use("guarded")
        do.fails(1020, "", "batch", [op("update", "i:1", n="i:1")])
        do.fails(1020, "", "atomic", [op("update", "i:1", n="i:1")])
        same(sql("SELECT * FROM guarded"), [(1, 7)])
        do.connect(skip_triggers=True)
        do.use("guarded")
        same(do("batch", [op("update_returning", "i:1", n="i:1")]), ["i:1|i:1"])
        do("atomic", [op("update", "i:1", n="i:2")])
        do("batch", [op("delete", "i:1")])


def test_transfers_survive_a_data_node_kill():
    sql("INSERT INTO accounts SELECT id, 0 FROM numbers WHERE id < 40")
    callers = range(2 * len(DRIVERS))

    def counts():
        found = dict(sql("SELECT id DIV 1000000, COUNT(*) FROM ledger WHERE id >= 0 GROUP BY 1"))
        return [found.get(caller, 0) for caller in callers]

    def wait_for_progress():
        before = counts()
        until(lambda: any(run.done() for run in runs) or all(now > old + 15 for now, old in zip(counts(), before)), 180)

    with ThreadPoolExecutor(len(DRIVERS)) as pool:
        runs = []
        try:
            for at, do in enumerate(DRIVERS):
                do.connect(CERTIFICATE.with_name("write") if at % 2 else CERTIFICATE)
                do.use("accounts")
                runs.append(pool.submit(do, "transfers", [2_000_000 * at, 2_000_000 * at + 1_000_000]))
            wait_for_progress()
            twofold("cluster", "kill", "data1", "--host")
            wait_for_progress()
        finally:
            sql("INSERT INTO ledger VALUES (-1, 0, 0)")
    commits, attempts = zip(*(map(int, caller.split()) for run in runs for caller in run.result()))
    same(counts(), list(commits))
    assert sum(attempts) > sum(commits), "nothing was retried"
    flows = "SELECT a.id, SUM((target = a.id) - (source = a.id)) FROM accounts a, ledger GROUP BY 1 ORDER BY 1"
    same(sql("SELECT * FROM accounts ORDER BY id"), sql(flows))


def test_an_unknown_outcome_can_be_resolved():
    def insert(at):
        return DRIVERS[at].fails(3004, "", "atomic", [op("insert", id=f"i:{at}")], kind="UnknownOutcome").split(" ")[2]

    for do in DRIVERS:
        do.connect(timeout_ms=100)
        do.use("doubts")
    # The previous scenario has left no other data node.
    twofold("cluster", "pause", "data2")
    try:
        with ThreadPoolExecutor(len(DRIVERS)) as pool:
            tokens = list(pool.map(insert, range(len(DRIVERS))))
    finally:
        twofold("cluster", "resume", "data2")
    for at, (do, token) in enumerate(zip(DRIVERS, tokens)):
        status = until(lambda do=do, token=token: {"committed", "aborted"} & set(do.send("status", token)))
        same(status == {"committed"}, bool(sql(f"SELECT * FROM doubts WHERE id = {at}")))
        do.fails(1001, "", "status", "00")


def test_processes_exit_with_open_connections():
    for driver in DRIVERS:
        driver.process.stdin.close()
        same((driver.name, driver.process.wait(60)), (driver.name, 0))


for statement in "CREATE DATABASE app", "CREATE DATABASE other", "USE app", "SET time_zone = '+00:00'":
    sql(statement)
for definition in DEFINITIONS:
    sql(f"CREATE TABLE {definition}")
sql("INSERT INTO numbers VALUES " + ", ".join(f"({id}, {id % 3}, {id / 4})" for id in range(1200)))
DRIVERS = [Driver(name) for name in COMMANDS]
suite.run(sys.modules[__name__])
