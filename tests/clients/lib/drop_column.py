"""DROP COLUMN in the cluster of `local_cluster`, which has two API nodes. The argument is a free port offset for a standby."""

import json
import os
import signal
import subprocess
import sys
from contextlib import contextmanager
from pathlib import Path
from urllib.request import Request, urlopen

import pymysql
import suite
from local_cluster import OFFSET, connect, repeated, report, twofold, until

DIR, STANDBY_OFFSET = Path(os.environ["TWOFOLD_CLUSTER_DIR"]), int(sys.argv[1])
SQL_PORTS = [3306 + OFFSET, 3307 + OFFSET]
SECRET = "card 4111-1111"
ROWS = 200
sql, other = map(connect, SQL_PORTS)


def create(name, options=""):
    """Creates a table whose first column is about to be dropped, and returns the rows that it will then have."""
    sql(f"CREATE TABLE {name} (secret VARCHAR(40), id INT PRIMARY KEY, n INT, tag VARCHAR(9), KEY (n), UNIQUE (tag)) {options}")
    rows = [(number, number * 2, f"t{number}") for number in range(ROWS)]
    sql(f"INSERT INTO {name} VALUES {', '.join(str((SECRET, *row)) for row in rows)}")
    return rows


def drop(name):
    sql(f"ALTER TABLE {name} DROP secret, ALGORITHM=INSTANT")


def rows_of(name, session=sql):
    return session(f"SELECT * FROM {name} ORDER BY id")


def has_rows(name, rows, session):
    try:
        return rows_of(name, session) == rows
    except pymysql.MySQLError:
        return False


def has_secret(location):
    return any(SECRET.encode() in subprocess.check_output(["zstd", "-dc", file]) for file in location.glob("**/*.zst"))


@contextmanager
def running(*arguments):
    with subprocess.Popen([os.environ["TWOFOLD"], *map(str, arguments)], stdout=subprocess.PIPE, text=True) as process:
        try:
            yield process
        finally:
            process.send_signal(signal.SIGTERM)


def test_every_kind_of_table_keeps_its_other_values():
    for name, options in {"plain": "", "on_disk": "STORAGE DISK", "copied": "COMMENT 'twofold=FULLY_REPLICATED'"}.items():
        rows = create(name, options)
        drop(name)
        assert rows_of(name, other) == rows
        other(f"ALTER TABLE {name} ADD secret VARCHAR(40), ALGORITHM=INSTANT")
        sql(f"UPDATE {name} SET secret = 'new', n = -1 WHERE tag = 't7'")
        sql(f"CREATE INDEX by_tag ON {name} (tag, n)")
        assert other(f"SELECT * FROM {name} WHERE secret IS NOT NULL") == [(7, -1, "t7", "new")]
        assert other(f"SELECT id FROM {name} WHERE n BETWEEN -1 AND 2 ORDER BY n") == [(7,), (0,), (1,)]
        assert other(f"SELECT n FROM {name} FORCE INDEX (by_tag) WHERE tag > 't98' ORDER BY tag") == [(198,)]


def test_a_table_is_rebuilt_once_it_has_dropped_too_many_columns():
    sql(f"CREATE TABLE wide ({''.join(f'c{n} INT DEFAULT {n}, ' for n in range(258))} id INT PRIMARY KEY)")
    sql("INSERT INTO wide (id) VALUES (1)")
    sql(f"ALTER TABLE wide {''.join(f'DROP c{n}, ' for n in range(256))} ALGORITHM=INSTANT")
    assert suite.raises(pymysql.Error, lambda: sql("ALTER TABLE wide DROP c256, ALGORITHM=INSTANT")).args[0] in (1845, 1846)
    sql("ALTER TABLE wide DROP c256")
    assert rows_of("wide") == [(257, 1)]
    sql("ALTER TABLE wide DROP c257, ALGORITHM=INSTANT")
    assert rows_of("wide") == [(1,)]


def test_writers_lose_nothing_while_the_columns_before_theirs_go():
    sql(f"CREATE TABLE busy ({''.join(f'c{n} INT DEFAULT -1, ' for n in range(20))} id INT PRIMARY KEY, a INT, b INT)")
    sql("INSERT INTO busy (id, a, b) VALUES (0, 0, 0), (1, 0, 0), (2, 0, 0), (3, 0, 0)")
    counts = [0] * 4

    def count(session, number):
        session(f"UPDATE busy SET a = a + 1, b = b + 2 WHERE id = {number}")
        counts[number] += 1
        assert session(f"SELECT a, b FROM busy WHERE id = {number}") == [(counts[number], 2 * counts[number])]

    with repeated(count, SQL_PORTS * 2):
        for number in range(20):
            until(lambda number=number: min(counts) > 3 * number)
            (sql, other)[number % 2](f"ALTER TABLE busy DROP c{number}, ALGORITHM=INSTANT")
    assert rows_of("busy") == [(number, done, 2 * done) for number, done in enumerate(counts)]


def test_http_sees_the_remaining_columns():
    def row(body=None):
        url = f"http://127.0.0.1:{4406 + OFFSET}/v1/tables/web/rows/5"
        request = Request(url, body and json.dumps(body).encode(), {"Content-Type": "application/json"}, method=body and "PUT")
        return urlopen(request).read().decode()

    create("web")
    assert SECRET in row()
    other("ALTER TABLE web DROP secret, ALGORITHM=INSTANT")
    assert SECRET not in row() and "t5" in row()
    row({"n": 1, "tag": "new"})
    assert sql("SELECT * FROM web WHERE id = 5") == [(5, 1, "new")]


def test_only_earlier_backups_have_the_values():
    sql("CREATE DATABASE vault")
    sql("DROP TABLE IF EXISTS plain, on_disk, copied, web")
    rows = create("vault.t")
    twofold("backup", "create", "--to", DIR / "earlier")
    with running("backup", "follow", "--to", DIR / "earlier"):
        until(lambda: list(DIR.glob("earlier/log/*/*.zst")))
        drop("vault.t")
        sql("UPDATE vault.t SET n = -1 WHERE id = 0")
    rows[0] = (0, -1, "t0")
    twofold("backup", "create", "--to", DIR / "later")
    assert has_secret(DIR / "earlier") and not has_secret(DIR / "later")

    def restored(name, location, *options):
        twofold("restore", "--from", DIR / location, "--table", "vault.t", "--as", name, *options)
        return rows_of(f"vault.{name}")

    assert restored("later", "later") == rows
    assert restored("replayed", "earlier", "--until", "latest") == rows
    (backup,) = DIR.glob("earlier/backups/*")
    assert restored("earlier", "earlier", "--backup", backup.name)[1] == (SECRET, *rows[1])
    assert sql("SELECT id FROM vault.later WHERE tag = 't9' AND n = 18") == [(9,)]


def test_a_subscriber_gets_the_table_again():
    rows = create("watched")
    with running("changes", "--table", "watched") as stream:
        token = next(event["token"] for event in map(json.loads, stream.stdout) if event["type"] == "start")
    sql(f"INSERT INTO watched VALUES ('{SECRET}', -1, -1, 'before')")
    twofold("backup", "create", "--to", DIR / "next epoch")
    drop("watched")
    sql("INSERT INTO watched VALUES (-2, -2, 'after')")
    expected, seen, earlier = {*rows, (-1, -1, "before"), (-2, -2, "after")}, set(), []
    with running("changes", "--table", "watched", "--after", token) as stream:
        events = map(json.loads, stream.stdout)
        while (event := next(events)).get("action") != "replaced":
            earlier += [event["row"]["secret"]] if event["type"] == "write" else []
        assert earlier == [SECRET] and [column["name"] for column in event["columns"]] == ["id", "n", "tag"]
        while seen != expected:
            if "row" in (event := next(events)):
                seen.add(tuple(event["row"].values()))
                assert seen <= expected, event


def test_a_standby_follows():
    early, late = create("early"), create("late")
    drop("early")
    standby, at = ["cluster", "--dir", DIR / "standby"], ["--mgm", f"127.0.0.1:{1186 + STANDBY_OFFSET}"]
    twofold(*standby, "start", "--data-nodes", 1, "--replicas", 1, "--workers", 1, "--offset", STANDBY_OFFSET)
    try:
        twofold("replication", *at, "add", "east", "--source", os.environ["TWOFOLD_API"])
        until(lambda: report("replication", *at, "status")["links"][0]["state"] == "streaming")
        replica = connect(3306 + STANDBY_OFFSET)
        sql("UPDATE late SET n = -1 WHERE id = 0")
        drop("late")
        sql("UPDATE late SET n = -2 WHERE id = 1")
        late[:2] = (0, -1, "t0"), (1, -2, "t1")
        until(lambda: has_rows("early", early, replica) and has_rows("late", late, replica))
        twofold("replication", *at, "promote", "--keep-source-writable")
        assert replica("SELECT id FROM late WHERE n < 0 ORDER BY n") == [(1,), (0,)]
        assert suite.raises(pymysql.Error, lambda: replica("INSERT INTO late VALUES (-1, 0, 't5')")).args[0] == 1062
    finally:
        twofold(*standby, "stop")


def test_rows_of_both_layouts_survive_restarts():
    rows = create("kept")
    drop("kept")
    sql("UPDATE kept SET n = n + 1 WHERE id % 2")
    rows = [(number, n + number % 2, tag) for number, n, tag in rows]
    for node in "data1", "data2":
        twofold("cluster", "--dir", DIR, "restart", node)
    assert rows_of("kept") == rows
    twofold("cluster", "--dir", DIR, "stop")
    twofold("cluster", "--dir", DIR, "start")
    session = connect(SQL_PORTS[0])
    assert rows_of("kept", session) == rows
    assert session("SELECT id FROM kept WHERE n BETWEEN 3 AND 4 ORDER BY n") == [(1,), (2,)]


suite.run(sys.modules[__name__])
