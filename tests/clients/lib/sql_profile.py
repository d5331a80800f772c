"""The setting sql_profile, on a new cluster."""

import json
import os
import shutil
import subprocess
import sys
import time
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pymysql
import suite

SQL_PORT = int(os.environ["SQL_PORT"])
DIRECTORY = Path(os.environ["TWOFOLD_CLUSTER_DIR"])
FILE = DIRECTORY / "twofold.toml"
ORIGINAL = FILE.read_text()
VARIABLES = (
    "SELECT @@sql_profile, @@transaction_isolation, @@repeatable_read, @@innodb_lock_wait_timeout, @@lock_wait_timeout"
)
INNODB = ("innodb", "REPEATABLE-READ", "SNAPSHOT", 50, 31536000)
TWOFOLD = ("twofold", "READ-COMMITTED", "SERIALIZABLE", 5, 5)
COM_RESET_CONNECTION = 0x1F


class Session:
    def __init__(self):
        # With autocommit, the driver sends no statement of its own.
        self.connection = pymysql.connect(
            host="127.0.0.1", port=SQL_PORT, user="root", database="twofold", autocommit=True
        )

    def __call__(self, text):
        """The rows of a query, or the number of affected rows."""
        with self.connection.cursor() as cursor:
            affected = cursor.execute(text)
            return list(cursor.fetchall()) if cursor.description else affected

    def reset(self):
        self.connection._execute_command(COM_RESET_CONNECTION, b"")
        self.connection._read_ok_packet()


def twofold(*arguments, succeeds=True):
    done = subprocess.run([os.environ["TWOFOLD"], *arguments], capture_output=True, text=True, check=False)
    assert (done.returncode == 0) == succeeds, done
    return done.stdout + done.stderr


def http(path, body, method="POST"):
    url = f"http://127.0.0.1:{os.environ['HTTP_PORT']}/v1/{path}"
    request = urllib.request.Request(
        url, json.dumps(body).encode(), {"Content-Type": "application/json"}, method=method
    )
    with urllib.request.urlopen(request, timeout=120) as response:
        return json.load(response)


def variables():
    """The values in a new session, or the error of an API node that is restarting."""
    try:
        return Session()(VARIABLES)
    except pymysql.OperationalError as error:
        return error


def expect(values):
    """Waits until new sessions have these values. A change reaches an API node independently of the command's answer."""
    deadline = time.monotonic() + 30
    while (found := variables()) != [values]:
        assert time.monotonic() < deadline, found
        time.sleep(0.05)


def shown(key):
    return next(" ".join(line.split()) for line in twofold("config", "show").splitlines() if f"{key} = " in line)


def with_settings(*lines):
    return ORIGINAL.replace("[cluster]\n", "\n".join(["[cluster]", *lines, ""]))


def lose_the_store_and_restart():
    twofold("cluster", "stop")
    shutil.rmtree(DIRECTORY / "mgm1")
    assert "TF-5006" in twofold("cluster", "start", succeeds=False)
    twofold("mgm", "rebuild")
    deadline = time.monotonic() + 60
    while subprocess.run([os.environ["TWOFOLD"], "cluster", "status"], capture_output=True, check=False).returncode:
        assert time.monotonic() < deadline
        time.sleep(0.1)


def test_every_new_session_has_the_defaults_of_mysql():
    assert Session()(VARIABLES) == [INNODB]
    assert Session()(VARIABLES.replace("@@", "@@global.")) == [INNODB]
    assert Session()("SHOW GLOBAL VARIABLES LIKE 'transaction_isolation'") == [
        ("transaction_isolation", "REPEATABLE-READ")
    ]
    assert Session()("SHOW VARIABLES LIKE 'sql_profile'") == [("sql_profile", "innodb")]
    assert twofold("sql", "-e", VARIABLES).splitlines()[1].split("\t") == list(map(str, INNODB))
    assert http("sql", {"sql": VARIABLES})["results"][0]["rows"] == [list(INNODB)]
    assert shown("sql_profile") == 'sql_profile = "innodb" # default'


def test_a_session_overrides_the_profile_until_it_is_reset():
    sql = Session()
    names = ["transaction_isolation", "repeatable_read", "innodb_lock_wait_timeout", "lock_wait_timeout"]
    for undo in [sql.reset, lambda: sql("SET " + ", ".join(f"{name} = DEFAULT" for name in names))]:
        sql(
            "SET transaction_isolation = 'READ-COMMITTED', repeatable_read = 'serializable', innodb_lock_wait_timeout = 2"
        )
        assert sql(VARIABLES) == [("innodb", "READ-COMMITTED", "SERIALIZABLE", 2, 31536000)]
        sql("SET lock_wait_timeout = 3")
        undo()
        assert sql(VARIABLES) == [INNODB]
    assert suite.raises(pymysql.MySQLError, lambda: sql("SET sql_profile = 'twofold'")).args[0] == 1238


def test_the_first_transaction_reads_a_snapshot_and_takes_no_locks():
    writer, reader = Session(), Session()
    writer("CREATE TABLE t (id INT PRIMARY KEY, v INT)")
    writer("INSERT INTO t VALUES (1, 0), (2, 0), (3, 0), (4, 0), (5, 0)")
    reader("BEGIN")
    assert reader("SELECT v FROM t WHERE id = 1") == [(0,)]
    assert writer("UPDATE t SET v = 1") == 5
    assert reader("SELECT SUM(v) FROM t") == [(0,)]
    reader("COMMIT")


def test_a_lock_wait_outlasts_the_default_timeout_and_request_deadline():
    holder, in_snapshot = Session(), Session()
    holder("BEGIN")
    holder("UPDATE t SET v = 2")
    in_snapshot("BEGIN")
    assert in_snapshot("SELECT v FROM t WHERE id = 5") == [(1,)]
    waits = [
        lambda: Session()("UPDATE t SET v = v + 1 WHERE id = 1"),
        lambda: Session()("SELECT v FROM t WHERE id BETWEEN 2 AND 2 FOR UPDATE"),
        lambda: http("sql", {"sql": "UPDATE twofold.t SET v = v + 1 WHERE id = 3"}),
        lambda: twofold("sql", "-e", "UPDATE twofold.t SET v = v + 1 WHERE id = 4"),
        lambda: in_snapshot("UPDATE t SET v = v + 1 WHERE id = 5"),
    ]
    with ThreadPoolExecutor(len(waits)) as pool:
        pending = [pool.submit(wait) for wait in waits]
        time.sleep(7)
        finished_early = [wait.done() for wait in pending]
        holder("COMMIT")
        [wait.result() for wait in pending]
    assert not any(finished_early), finished_early
    assert in_snapshot("SELECT v FROM t WHERE id = 1") == [(1,)]
    in_snapshot("COMMIT")
    assert holder("SELECT v FROM t ORDER BY id") == [(3,), (2,), (3,), (3,), (3,)]


SHORT_STATEMENTS = [
    "SELECT * FROM trips WHERE u = 1",
    "SELECT * FROM trips WHERE u = -1",
    "SELECT * FROM trips WHERE k = 1",
    "SELECT COUNT(*) FROM trips",
    "UPDATE trips SET v = v + 1 WHERE k = 2",
    "DELETE FROM trips WHERE k = -1",
]


def round_trips(sql, statement):
    status = "SHOW SESSION STATUS LIKE 'Twofold_round_trips'"
    before = int(sql(status)[0][1])
    sql(statement)
    return int(sql(status)[0][1]) - before


def test_short_statements_take_one_round_trip_and_wait_for_lock_tables():
    sql = Session()
    sql("CREATE TABLE trips (id INT PRIMARY KEY, u INT UNIQUE, k INT, v INT, KEY (k))")
    sql("INSERT INTO trips VALUES " + ", ".join(f"({at}, {at}, {at // 5}, 0)" for at in range(100)))
    for statement in SHORT_STATEMENTS:
        # Statistics and the rows of the latest epoch take further round trips. A table scan needs an ordinary snapshot.
        wanted = 3 if "WHERE" not in statement else 1
        assert any(round_trips(sql, statement) <= wanted for _ in range(1000)), statement
    waiters = "SELECT 1 FROM information_schema.processlist WHERE state LIKE 'Waiting for table%'"
    observer = Session()
    sql("LOCK TABLES trips WRITE")
    with ThreadPoolExecutor(len(SHORT_STATEMENTS)) as pool:
        pending = [pool.submit(Session(), statement) for statement in SHORT_STATEMENTS]
        while observer(waiters) != [(1,)] * len(pending) and not any(one.done() for one in pending):
            time.sleep(0.01)
        passed = [one.done() for one in pending]
        sql("UNLOCK TABLES")
    assert not any(passed) and not any(one.exception() for one in pending), passed


def test_the_other_profile_changes_only_the_presets():
    twofold("config", "set", "sql_profile", "twofold")
    expect(TWOFOLD)
    holder, sql = Session(), Session()
    sql("CREATE TABLE kept (id INT PRIMARY KEY, d JSON)")
    sql("""INSERT INTO kept VALUES (1, '{"size":2,"id":1}')""")
    assert sql("SELECT d FROM kept") == [('{"id": 1, "size": 2}',)]
    sql("SET lock_wait_timeout = 1, innodb_lock_wait_timeout = 1")
    holder("LOCK TABLES kept WRITE")
    assert suite.raises(pymysql.MySQLError, lambda: sql("SELECT * FROM kept")).args[0] == 1205
    holder("BEGIN")
    holder("SET @n = (SELECT id FROM kept WHERE id = 1)")
    assert suite.raises(pymysql.MySQLError, lambda: sql("DELETE FROM kept")).args[0] == 1205
    holder("START TRANSACTION WITH CONSISTENT SNAPSHOT")
    sql("DELETE FROM kept")
    assert holder("SELECT id FROM kept") == [(1,)]
    holder("COMMIT")
    twofold("config", "unset", "sql_profile")
    expect(INNODB)


def test_json_from_other_writers_has_that_text_too():
    sql = Session()
    sql("CREATE TABLE docs (id INT PRIMARY KEY, d JSON)")
    twofold("set", "docs", "id=1", 'd={"size":2.0e0,"id":1}')
    twofold("set", "docs", "id=2", "d={no JSON", succeeds=False)
    assert sql("SELECT d FROM docs ORDER BY id") == [('{"id": 1, "size": 2.0}',)]
    assert "2.0e0" in twofold("get", "docs", "1")


def test_check_constraints_see_that_text_too():
    sql = Session()
    sql("CREATE TABLE short_docs (id INT PRIMARY KEY, d JSON CHECK (LENGTH(d) < 6))")
    twofold("set", "short_docs", "id=1", "d=[   1   ]")
    assert "short_docs_chk_1" in twofold("set", "short_docs", "id=2", "d=[1,2]", succeeds=False)


def test_ids_follow_the_key_of_a_table_without_an_ordered_index():
    sql, count = Session(), 9000
    twofold("table", "create", "unordered", "k:int32", "--key", "k")
    sql("INSERT INTO unordered VALUES " + ", ".join(f"({k - 100})" for k in range(count)))
    # The keys do not fit in memory together.
    sql("SET query_memory = 262144")
    sql("ALTER TABLE unordered ADD id INT AUTO_INCREMENT UNIQUE")
    assert sql("SELECT COUNT(*), SUM(id = k + 101) FROM unordered") == [(count, count)]


def test_loaded_json_has_that_text_too():
    file = DIRECTORY / "docs.tsv"
    file.write_text('3\t{"a": 1.50}\n')
    with pymysql.connect(
        host="127.0.0.1", port=SQL_PORT, user="root", autocommit=True, local_infile=True
    ) as connection:
        connection.cursor().execute(f"LOAD DATA LOCAL INFILE '{file}' INTO TABLE twofold.docs")
    assert Session()("SELECT d FROM docs WHERE id = 3") == [('{"a": 1.5}',)]


def test_cluster_settings_override_the_profile():
    said = twofold("config", "set", "repeatable_read", "serializable")
    assert said == 'repeatable_read changed from "snapshot" to "serializable"\n', said
    twofold("config", "set", "lock_wait_timeout_ms", "5000")
    expect(("innodb", "REPEATABLE-READ", "SERIALIZABLE", 5, 5))
    assert "lock_wait_timeout_ms = 5000 overrides the profile" in twofold("config", "set", "sql_profile", "innodb")
    for key in ["repeatable_read", "lock_wait_timeout_ms", "sql_profile"]:
        twofold("config", "unset", key)
    expect(INNODB)
    # The output of `config show` can be saved as a file, where these would override the profile.
    assert shown("repeatable_read").startswith('# repeatable_read = "snapshot"')
    assert shown("lock_wait_timeout_ms").startswith("# lock_wait_timeout_ms = ")


def test_bad_values_are_refused():
    wanted = 'it must be "innodb" or "twofold"'
    assert wanted in twofold("config", "set", "sql_profile", "myisam", succeeds=False)
    assert wanted in twofold("cluster", "start", "--sql-profile", "myisam", succeeds=False)
    bad = DIRECTORY / "bad.toml"
    bad.write_text(with_settings("sql_profile = true"))
    assert wanted in twofold("config", "check", str(bad), succeeds=False)
    expect(INNODB)


def test_a_backup_leaves_the_profile_of_the_target():
    archive = str(DIRECTORY / "archive")
    twofold("backup", "create", "--to", archive)
    twofold("config", "set", "sql_profile", "twofold")
    twofold("backup", "restore", "--from", archive, "--overwrite")
    expect(TWOFOLD)
    twofold("config", "unset", "sql_profile")


def test_the_profile_follows_the_file_and_the_option():
    twofold("cluster", "stop")
    FILE.write_text(with_settings('sql_profile = "twofold"', "lock_wait_timeout_ms = 9000"))
    twofold("cluster", "start")
    expect(("twofold", "READ-COMMITTED", "SERIALIZABLE", 9, 9))
    twofold("cluster", "stop")
    twofold("cluster", "start", "--sql-profile", "innodb")
    expect(("innodb", "REPEATABLE-READ", "SNAPSHOT", 9, 9))
    assert shown("sql_profile").startswith('sql_profile = "innodb" # set by `twofold config set`')


def test_a_profile_that_was_set_survives_the_loss_of_the_store():
    FILE.write_text(with_settings('sql_profile = "twofold"'))
    lose_the_store_and_restart()
    expect(INNODB)
    assert shown("sql_profile").startswith('sql_profile = "innodb" # set by `twofold config set`')
    twofold("config", "unset", "sql_profile")
    expect(TWOFOLD)


def test_a_profile_survives_the_loss_of_the_store_and_of_its_line_in_the_file():
    FILE.write_text(ORIGINAL)
    twofold("cluster", "kill", "mgm1", "--host")
    shutil.rmtree(DIRECTORY / "mgm1")
    twofold("cluster", "restart", "mgm1")
    assert Session()(VARIABLES) == [TWOFOLD]
    twofold("mgm", "rebuild")
    twofold("cluster", "restart", "api1")
    assert Session()(VARIABLES) == [TWOFOLD]


if __name__ == "__main__":
    suite.run(sys.modules[__name__])
