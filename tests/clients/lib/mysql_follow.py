"""Checks and follows sources with unusual settings, grants and statements, and keeps a link with its own source."""

import shutil
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import pymysql
from local_cluster import ports, report, twofold, until
from mysql_compare import differences
from mysql_harness import DIRECTORY, OPTIONS, PATIENCE, ROWS, SQL_PORT, TABLE, Move, Session, Stopped, command, server
from mysql_servers import Server
from suite import raises, run

BOTH = "mysql", "mariadb"
LEASE_MS = 4000
LEAST_GRANTS = "SELECT, SHOW VIEW, TRIGGER, EVENT, RELOAD, REPLICATION SLAVE, REPLICATION CLIENT"


def copies() -> int:
    """How often a link has decided to copy tables again."""
    return sum(log.read_text().count("will be copied again") for log in DIRECTORY.glob("api*.log"))


def link() -> dict:
    (found,) = report("replication", "status")["links"]
    return found


def refusal(step) -> str:
    return str(raises(Stopped, step))


def assert_equal(move: Move) -> None:
    move.settle(2)
    with Session(move.server.port) as source, Session(SQL_PORT) as here:
        assert not (found := list(differences(source, here, "shop", move.server.is_mariadb))), found
    assert "all agree" in command("verify")


@contextmanager
def user(move: Move, grants: str):
    """Yields the arguments of `check` and `import` for a user with these grants."""
    with Session(move.server.port) as sql:
        sql("SET sql_log_bin = 0", "CREATE USER other@'127.0.0.1'", f"GRANT {grants} ON *.* TO other@'127.0.0.1'")
        try:
            yield ["--from", move.server.url("other"), "--database=shop"]
        finally:
            sql("DROP USER other@'127.0.0.1'")


@contextmanager
def replica_of(primary: Server, replica: Server, *options: str):
    with Session(primary.port) as sql:
        file, offset, *_ = sql("SHOW MASTER STATUS")[0]
    settings = [f"MASTER_PORT = {primary.port}", f"MASTER_LOG_FILE = '{file}'", f"MASTER_LOG_POS = {offset}", *options]
    with Session(replica.port) as sql:
        sql(f"CHANGE MASTER 'up' TO MASTER_HOST = '127.0.0.1', MASTER_USER = 'root', {', '.join(settings)}")
        sql("START SLAVE 'up'")
        try:
            yield sql
        finally:
            sql("STOP SLAVE 'up'", "RESET SLAVE 'up' ALL")


def test_ordinary_schema_changes_copy_nothing():
    changes = [
        "ALTER TABLE t ADD a VARCHAR(9) NOT NULL DEFAULT 'x', ADD b DATETIME(6) DEFAULT CURRENT_TIMESTAMP(6), ADD j JSON",
        "ALTER TABLE t MODIFY v BIGINT NOT NULL, MODIFY a VARCHAR(30), ADD KEY (a)",
        "ALTER TABLE t CHANGE a renamed TEXT, DROP KEY a",
        (
            "CREATE TABLE c (id INT AUTO_INCREMENT PRIMARY KEY, t INT, s VARCHAR(5) DEFAULT '', n DECIMAL(5, 2) DEFAULT 1, "
            "CONSTRAINT up FOREIGN KEY (t) REFERENCES t (id) ON DELETE CASCADE, CHECK (n >= 0)) DEFAULT CHARSET = utf8mb4"
        ),
        "INSERT INTO c (t) VALUES (1), (2)",
        "CREATE UNIQUE INDEX one ON c (t, s)",
        "RENAME TABLE t TO parent",
        "CREATE VIEW w AS SELECT COUNT(*) AS n FROM parent, c WHERE c.t = parent.id AND v > 0",
        "CREATE FUNCTION f(a INTEGER) RETURNS VARCHAR(9) DETERMINISTIC RETURN a",
        "CREATE FUNCTION n() RETURNS INT DETERMINISTIC RETURN 1",
        "CREATE VIEW x AS SELECT f(id) AS n FROM parent WHERE v > 0",
        "CREATE TRIGGER g BEFORE INSERT ON c FOR EACH ROW /* note */ SET NEW.s = 'g'",
        "CREATE TABLE d AS SELECT id, v FROM parent",
        "DELETE FROM parent WHERE id = 1",
        "TRUNCATE d",
    ]
    for name in BOTH:
        with Move(name, *TABLE) as move:
            before = copies()
            move.start().source(*changes)
            assert_equal(move)
            assert copies() == before, name


def test_an_alter_gives_the_values_of_its_session():
    table = "CREATE TABLE {0} (v VARCHAR(30))", "INSERT INTO {0} VALUES ('2024-07-01 10:00:00.7'), ('2024-01-31'), (NULL)"
    for name, rounding in zip(BOTH, ["TIME_TRUNCATE_FRACTIONAL", "TIME_ROUND_FRACTIONAL"], strict=True):
        with Move(name, *[text.format(each) for each in "abcde" for text in table]) as move:
            move.start().source(
                f"SET sql_mode = '{rounding}'",
                "ALTER TABLE a MODIFY v DATETIME",
                "SET sql_mode = '', auto_increment_increment = 7",
                "ALTER TABLE b ADD id INT AUTO_INCREMENT PRIMARY KEY, MODIFY v CHAR(4) NOT NULL",
                "ALTER TABLE c ADD at TIMESTAMP NULL DEFAULT '2024-07-01 12:00:00'",
                "ALTER TABLE c ALTER at DROP DEFAULT",
                "SET explicit_defaults_for_timestamp = OFF",
                "ALTER TABLE d ADD at TIMESTAMP",
                "SET timestamp = UNIX_TIMESTAMP('2024-07-01 12:00:00')",
                "ALTER TABLE e ADD at DATETIME DEFAULT CURRENT_TIMESTAMP",
                "ALTER TABLE e ADD rebuilt DATETIME DEFAULT CURRENT_TIMESTAMP FIRST",
            )
            assert_equal(move)


def test_stored_generated_columns_keep_their_values():
    create = "CREATE TABLE t (id INT PRIMARY KEY, at TIMESTAMP NULL, h INT AS (HOUR(at)) STORED, n INT AS (id + 1))"
    insert = "INSERT INTO t (id, at) VALUES ({0}, '2024-07-01 12:00:00'), ({0} + 1, '2024-01-01 12:00:00')"
    child = "CREATE TABLE c (t INT, FOREIGN KEY (t) REFERENCES t (id) ON UPDATE CASCADE)", "INSERT INTO c VALUES (1)"
    with Move("mysql", create, insert.format(1), *child) as move:
        changes = [insert.format(3), "UPDATE t SET id = 9, at = at + INTERVAL 1 HOUR WHERE id = 1"]
        move.start().follow(changes, "SELECT id, h, n FROM t ORDER BY 1", "SELECT * FROM c")
        assert move.here("SELECT DISTINCT h FROM t ORDER BY 1") == [("12",), ("13",)]
        before = copies()
        partitioned = create.replace("TABLE t", "TABLE p") + " PARTITION BY LIST (id) (PARTITION a VALUES IN (1, 2))"
        changes = [partitioned, create.replace("TABLE t", "TABLE u"), insert.format(1).replace("INTO t", "INTO p")]
        move.follow([*changes, "ALTER TABLE p EXCHANGE PARTITION a WITH TABLE u"], "SELECT id, h, n FROM u ORDER BY 1")
        assert copies() == before


def test_floats_with_a_scale_are_not_rounded_again():
    # A multi-table UPDATE stores -0.1 in its second table, whereas an INSERT would round it to -0.09999999999999998.
    update = "UPDATE u STRAIGHT_JOIN t SET u.n = u.n + 1, t.d = {1} WHERE t.id + 0 = {0}"
    tables = "CREATE TABLE t (id INT PRIMARY KEY, d DOUBLE(16,4))", "CREATE TABLE u (n INT)"
    child = "CREATE TABLE c (t INT, FOREIGN KEY (t) REFERENCES t (id) ON UPDATE CASCADE)", "INSERT INTO c VALUES (3)"
    rows = "INSERT INTO t VALUES (1, 0), (2, 0), (3, 0)", "INSERT INTO u VALUES (1), (2)"
    with Move("mysql", *tables, *rows, *child, update.format(1, -0.1), update.format(3, -0.1)) as move:
        query = "SELECT id, d * 1e0 FROM t ORDER BY 1"
        move.start().follow([update.format(2, -0.1), "UPDATE t SET id = 4 WHERE id = 3"], query)
        assert [value for _, value in move.here(query)] == ["-0.1"] * 3
        move.follow(["ALTER TABLE t MODIFY d DOUBLE(16,3)"], query)
        assert_equal(move)


def test_partitions_are_dropped_truncated_and_exchanged():
    ranges = ", ".join(f"PARTITION p{n} VALUES LESS THAN ({n}0)" for n in range(1, 5))
    setup = [
        f"CREATE TABLE t (id INT PRIMARY KEY) PARTITION BY RANGE (id) ({ranges})",
        "CREATE TABLE k (id INT PRIMARY KEY) PARTITION BY KEY (id) PARTITIONS 3",
        "CREATE DATABASE other",
        "CREATE TABLE other.u (id INT PRIMARY KEY) SELECT 35 AS id",
        *[f"INSERT INTO {each} VALUES (1), (2), (11), (12), (21), (31)" for each in "tk"],
    ]
    for name in BOTH:
        with Move(name, *setup) as move:
            before = copies()
            changes = ["ALTER TABLE t DROP PARTITION p1", "ALTER TABLE t TRUNCATE PARTITION p2", "INSERT INTO t VALUES (1)"]
            move.start().follow(changes, ROWS)
            assert copies() == before
            move.source("ALTER TABLE k TRUNCATE PARTITION p1", "ALTER TABLE t EXCHANGE PARTITION p4 WITH TABLE other.u")
            move.source("RENAME TABLE other.u TO u")
            assert_equal(move)


def test_a_source_that_stores_names_in_lowercase():
    with Move("mysql_lower", *TABLE) as move:
        assert "lower_case_table_names" in refusal(lambda: command("import", "--from", move.server.url(), "--database=shop"))
        move.start().source(
            "USE SHOP",
            "ALTER TABLE Shop.T ADD w INT",
            "CREATE TABLE Child (t INT, FOREIGN KEY (t) REFERENCES T (id) ON DELETE CASCADE)",
            "INSERT INTO CHILD VALUES (1), (2)",
            "CREATE VIEW V AS SELECT * FROM CHILD",
            "CREATE TRIGGER Up BEFORE INSERT ON CHILD FOR EACH ROW SET @a = 1",
            "CREATE TABLE Copied LIKE T",
            "RENAME TABLE COPIED TO Other",
            "DELETE FROM T WHERE id = 1",
        )
        assert_equal(move)
        move.follow(["TRUNCATE TABLE CHILD", "DROP TABLE OTHER"], "SELECT * FROM v", "SHOW TABLES")


def test_a_copied_table_keeps_its_cascades_and_triggers_under_writes():
    setup = [
        *TABLE,
        "CREATE TABLE c (id INT AUTO_INCREMENT PRIMARY KEY, t INT, FOREIGN KEY (t) REFERENCES t (id) ON DELETE CASCADE)",
        "CREATE TRIGGER g AFTER INSERT ON t FOR EACH ROW INSERT INTO c (t) VALUES (NEW.id)",
    ]
    for name in BOTH:
        with Move(name, *setup) as move:
            move.start()
            for n in range(10, 300):
                move.source(f"INSERT INTO t (id) VALUES ({n})", f"DELETE FROM t WHERE id = {n - 5} AND id % 3")
                if n % 40 == 0:
                    move.source(f"ALTER TABLE t MODIFY v {'CHAR(9)' if n % 80 else 'INT'}", "RENAME TABLE t TO u")
                    move.source(f"DELETE FROM u WHERE id = {n}", "RENAME TABLE u TO t")
                time.sleep(0.005)
            # A rename can make a copy fail, which the link repeats after a pause.
            move.settle(PATIENCE)
            assert_equal(move)


def test_a_large_transaction_rolls_back_to_a_savepoint():
    with Move("mysql", "CREATE TABLE t (id INT PRIMARY KEY, b LONGBLOB)") as move:
        move.start().source("BEGIN", "INSERT INTO t VALUES (1, 'a')", "SAVEPOINT s", "CREATE TEMPORARY TABLE x (a INT)")
        move.source(*[f"INSERT INTO t VALUES ({n}, REPEAT('b', 1000000))" for n in range(2, 8)])
        move.follow(["ROLLBACK TO s", "INSERT INTO t VALUES (2, 'c')", "COMMIT"], ROWS)


def test_xa_transactions_of_other_databases_are_passed():
    for name in BOTH:
        with Move(name, *TABLE, "CREATE DATABASE other", "CREATE TABLE other.t (a INT PRIMARY KEY)") as move:
            before = copies()
            move.start().source("XA START 'x'", "INSERT INTO other.t VALUES (1)", "XA END 'x'", "XA PREPARE 'x'")
            try:
                move.settle()
                twofold("replication", "pause", "mysql")
            finally:
                move.source("XA COMMIT 'x'")
            twofold("replication", "resume", "mysql")
            move.follow(["XA START 'y'", "INSERT INTO t VALUES (4, 4)", "XA END 'y'", "XA COMMIT 'y' ONE PHASE"], ROWS)
            assert copies() == before


def test_a_two_phase_alter_of_mariadb_runs_once():
    with Move("mariadb", *TABLE) as move:
        move.start().source("SET binlog_alter_two_phase = ON", "ALTER TABLE t ADD w INT DEFAULT 1")
        raises(pymysql.MySQLError, lambda: move.source("ALTER TABLE t ADD UNIQUE (w)"))
        move.source("INSERT INTO t VALUES (4, 4, 1)")
        assert_equal(move)


def test_each_stop_has_a_remedy_that_works():
    with Move("mysql", *TABLE, "CREATE TABLE d (id INT PRIMARY KEY, at CHAR(10))") as move:
        move.start().source("SET binlog_row_image = MINIMAL", "UPDATE t SET v = 7", "SET binlog_row_image = FULL")
        assert "run `twofold mysql recopy shop.t`" in refusal(move.settle)
        assert "has no table `shop.x`" in refusal(lambda: command("recopy", "shop.x"))
        command("recopy", "shop.t")
        move.source("SET sql_mode = ''", "INSERT INTO d VALUES (1, '2024-00-15')", "ALTER TABLE d MODIFY at DATE")
        assert "correct or drop it at the source" in refusal(move.settle)
        assert "is failing" in refusal(move.cut_over)
        move.source("UPDATE d SET at = '2024-01-15'")
        until(lambda: not link()["error"], PATIENCE)
        move.source("ALTER TABLE t ADD s CHAR(1) COLLATE utf8mb4_swedish_ci")
        assert "utf8mb4_swedish_ci" in refusal(move.settle)
        move.source("ALTER TABLE t MODIFY s CHAR(1)")
        until(lambda: not link()["error"], PATIENCE)
        assert_equal(move)


def test_check_finds_what_the_log_would_lack():
    setup = [
        "CREATE TABLE t (a CHAR(2) CHARSET ascii)",
        "CREATE DEFINER = gone@localhost VIEW w AS SELECT 1",
        "CREATE TABLE p (id INT PRIMARY KEY)",
        "SET sql_mode = ''",
        "INSERT INTO t VALUES (_ascii x'80')",
    ]
    with Move("mariadb", *setup) as move:
        move.source("XA START 'x'", "INSERT INTO p VALUES (1)", "XA END 'x'", "XA PREPARE 'x'")
        try:
            text = refusal(lambda: command("check", *move.scope()))
        finally:
            move.source("XA ROLLBACK 'x'")
        for expected in "prepared XA", "'gone'@'localhost' does not exist", "bytes that are not ASCII; rows: 1":
            assert expected in text, (expected, text)
        assert "invalid in ascii" in refusal(lambda: command("import", *move.scope()))


def test_reading_definitions_does_not_wait_for_a_blocked_drop_trigger():
    waiting = "SELECT 1 FROM information_schema.PROCESSLIST WHERE STATE = 'Waiting for backup lock'"
    with (
        Move("mysql", *TABLE, "CREATE TRIGGER g BEFORE UPDATE ON t FOR EACH ROW DO 1") as move,
        ThreadPoolExecutor(2) as pool,
    ):
        # This stands for the lock that an import or a link takes on another connection.
        with Session(move.server.port) as blocker:
            blocker("LOCK INSTANCE FOR BACKUP")
            dropped = pool.submit(move.source, "DROP TRIGGER g")
            until(lambda: blocker(waiting), PATIENCE)
            checked = pool.submit(refusal, lambda: command("check", *move.scope()))
            assert "error 1205" in checked.result(PATIENCE / 2)
        dropped.result()
        assert_equal(move.start())


def test_optional_grants_give_warnings():
    for name, hidden in zip(BOTH, ["XA_RECOVER_ADMIN", "SLAVE MONITOR"], strict=True):
        with Move(name, *TABLE) as move, user(move, LEAST_GRANTS) as scope:
            text = command("check", *scope)
            assert hidden in text and "0 problems" in text, text
            command("import", "--follow", *scope)
            move.here = Session(SQL_PORT, "shop")
            move.follow(["ALTER TABLE t MODIFY v CHAR(3)", "INSERT INTO t VALUES (4, 'a')"], ROWS)
            assert "all agree" in command("cutover", "--keep-source-writable")


def test_table_locks_replace_the_global_read_lock():
    """Without RELOAD, nothing keeps out schema changes during a copy either."""
    for name in BOTH:
        with Move(name, *TABLE) as move, user(move, LEAST_GRANTS.replace("RELOAD", "LOCK TABLES")) as scope:
            command("import", "--follow", *scope)
            for n in range(4, 30):
                move.source(f"INSERT INTO t (id, v) VALUES ({n}, {n})", f"ALTER TABLE t ADD c{n} INT")
                move.source(f"ALTER TABLE t MODIFY v {'CHAR(3)' if n % 8 < 4 else 'INT'}")
                time.sleep(0.05)
            assert_equal(move)


@contextmanager
def with_globals(move, **values):
    def assign(values):
        move.source(*[f"SET GLOBAL {name} = {it if it.isdigit() else repr(it)}" for name, it in values.items()])

    before = {name: move.source(f"SELECT @@global.{name}")[0][0] for name in values}
    assign(values)
    try:
        yield
    finally:
        assign(before)


def assert_new_sessions_agree(move, isolation):
    query = "SELECT FROM_UNIXTIME(1704067200), FROM_UNIXTIME(1719792000), 'a' || 'b', 1 / 3, @@wait_timeout, @@"
    with Session(move.server.port) as source, Session(SQL_PORT) as here:
        assert here(query + "transaction_isolation") == source(query + isolation)


def test_a_move_carries_the_global_variables():
    for kind, isolation in zip(BOTH, ["transaction_isolation", "tx_isolation"], strict=True):
        with Move(kind, *TABLE, keeps_globals=False) as move:
            assert_new_sessions_agree(move.start(), isolation)
            changed = {"time_zone": "+09:00", "sql_mode": "PIPES_AS_CONCAT", "div_precision_increment": "6"}
            with with_globals(move, wait_timeout="900", **changed, **{isolation: "READ-COMMITTED"}):
                move.cut_over()
                assert_new_sessions_agree(move, isolation)
            if kind == "mysql":
                persisted = (DIRECTORY / kind / "mysqld-auto.cnf").read_text()
                assert '"super_read_only":{"Value":"ON"' in persisted.replace(" ", ""), persisted


def test_global_variables_that_cannot_be_carried_stop_a_move():
    values = {
        "sql_mode": "PAD_CHAR_TO_FULL_LENGTH",
        "init_connect": "SET time_zone = DEFAULT",
        "auto_increment_increment": "2",
        "explicit_defaults_for_timestamp": "0",
        "sql_auto_is_null": "1",
        "innodb_ft_enable_stopword": "0",
        "collation_server": "utf8mb4_bin",
    }
    searched = "CREATE TABLE s (body TEXT, FULLTEXT (body))"
    with Move("mysql", *TABLE, searched, keeps_globals=False) as move, Session(SQL_PORT) as here:
        with with_globals(move, **values):
            text = refusal(lambda: command("import", "--from", move.server.url()))
        assert not (missed := [name for name in values if f"the source has {name}" not in text]), (missed, text)
        move.start()
        here("CREATE DATABASE other", "CREATE TABLE other.t (at TIMESTAMP)")
        zone = here("SELECT @@global.time_zone")
        with with_globals(move, time_zone="+09:00"):
            assert "SET GLOBAL time_zone = '+09:00'" in refusal(move.cut_over)
            assert move.source("SELECT @@read_only") == [("0",)]
            move.cut_over("--keep-globals")
        assert here("SELECT @@global.time_zone") == zone


def can_read(user, password):
    try:
        with pymysql.connect(host="127.0.0.1", port=SQL_PORT, user=user, password=password) as connection:
            return bool(connection.cursor().execute("SELECT * FROM shop.t"))
    except pymysql.OperationalError:
        return False


def test_the_link_follows_the_accounts_that_it_has_copied():
    users = "dropped", "revoked", "locked", "changed", "unlogged", "kept", "own", "certified", "expired", "aging"
    for kind in BOTH:
        identified = "IDENTIFIED" + " WITH mysql_native_password" * (kind == "mysql")
        grants = [f"{verb} {user}" for user in users for verb in ("CREATE USER", "GRANT SELECT ON shop.* TO")]
        passwords = [f"ALTER USER {user} {identified} BY 'old'" for user in users]
        drop = f"DROP USER IF EXISTS {', '.join(users)}, added"
        with Move(kind, *TABLE, *grants, *passwords) as move, Session(SQL_PORT) as here:
            here("CREATE USER own IDENTIFIED BY 'old'", "GRANT SELECT ON shop.* TO own")
            move.start("--accounts")
            assert all(can_read(user, "old") for user in users)
            here("ALTER USER kept IDENTIFIED BY 'local'")
            changes = ["DROP USER dropped, own", "REVOKE SELECT ON shop.* FROM revoked", "ALTER USER locked ACCOUNT LOCK"]
            changes += [f"{verb} {identified} BY 'new'" for verb in ("ALTER USER changed", "CREATE USER added")]
            changes += ["ALTER USER certified REQUIRE X509", "ALTER USER expired PASSWORD EXPIRE"]
            changes += ["ALTER USER aging PASSWORD EXPIRE INTERVAL 9 DAY"]
            move.follow([*changes, "GRANT SELECT ON shop.t TO added, kept"])
            assert [user for user in users if can_read(user, "old")] == ["unlogged", "own"]
            assert here("SELECT account_locked FROM mysql.user WHERE user = 'certified'") == [("Y",)]
            assert can_read("changed", "new") and can_read("added", "new") and can_read("kept", "local")
            move.source("SET sql_log_bin = 0", "DROP USER unlogged")
            command("cutover", "--from", move.server.url(), "--keep-globals", "--writers-stopped")
            assert not can_read("unlogged", "old")
            move.source("SET GLOBAL read_only = OFF", drop)
            here(f"{drop}, mover@'127.0.0.1'")


def test_a_table_is_missing_until_its_copy_is_complete():
    rows = 30_000
    numbers = ", ".join(f"({number})" for number in range(rows))
    setup = "CREATE TABLE t (id INT PRIMARY KEY)", f"INSERT INTO t VALUES {numbers}"
    with Move("mysql", *setup) as move, Session(SQL_PORT) as here, ThreadPoolExecutor(1) as pool:
        for arguments in ["import", "--follow", *move.scope()], ["recopy", "shop.t"]:
            copied, seen = pool.submit(command, *arguments), set()
            while not copied.done():
                try:
                    seen.add(int(here("SELECT COUNT(*) FROM shop.t")[0][0]))
                except pymysql.MySQLError:
                    seen.add(None)
            copied.result()
            assert seen - {rows} == {None} and here("SHOW TABLES FROM shop") == [("t",)], seen


@contextmanager
def writing(port: int, *statements: str):
    """Repeats the statements in the database `shop`."""
    is_done = threading.Event()

    def write():
        with Session(port, "shop") as sql:
            while not is_done.wait(0.005):
                sql(*statements)

    with ThreadPoolExecutor(1) as pool:
        written = pool.submit(write)
        try:
            yield
        finally:
            is_done.set()
        written.result()


def test_a_table_without_snapshots_is_copied_as_of_the_snapshot():
    for name in BOTH:
        with Move(name, *TABLE, "CREATE TABLE u (v INT) ENGINE = MyISAM") as move:
            with writing(move.server.port, "INSERT INTO u VALUES (1)"):
                command("import", "--follow", *move.scope())
            move.here = Session(SQL_PORT, "shop")
            move.follow([], "SELECT COUNT(*) FROM u")


def test_definitions_keep_characters_that_the_source_prints_as_question_marks():
    columns = "a VARCHAR(9) DEFAULT 'a😀', b VARCHAR(9) NOT NULL DEFAULT '😀?', c VARCHAR(9) DEFAULT (CONCAT('😁'))"
    for name, more in zip(BOTH, [", l VARCHAR(9) DEFAULT (CONCAT(_latin1 x'e9'))", ""], strict=True):
        with Move(name, f"CREATE TABLE t ({columns}{more})", "CREATE TABLE e (e ENUM('😀'))") as move:
            move.here = Session(SQL_PORT)
            command("import", *move.scope(), "--skip-unsupported")
            for sql in move.source, move.here:
                sql("INSERT INTO shop.t VALUES ()")
            move.compare("SELECT * FROM shop.t")
            assert "an ENUM or SET of table `shop.e`" in refusal(lambda: command("check", *move.scope()))


def test_an_import_omits_nothing_unless_it_is_told_to():
    unknown = "SELECT 'a' COLLATE utf8mb4_swedish_ci AS a"
    setup = [
        f"CREATE VIEW w AS {unknown}",
        "CREATE FUNCTION f() RETURNS INT DETERMINISTIC RETURN 1",
        f"CREATE VIEW x AS {unknown}, f() AS b",
        "CREATE TABLE s (body TEXT, FULLTEXT (body)) ENGINE = MyISAM",
        "SET sql_mode = 'PAD_CHAR_TO_FULL_LENGTH'",
        "CREATE PROCEDURE p() SELECT 1",
    ]
    with Move("mysql", *TABLE, *setup) as move:
        text = refusal(lambda: command("import", *move.scope()))
        for expected in "`shop.w` would not load", "PAD_CHAR_TO_FULL_LENGTH", "full-text rules of MyISAM":
            assert expected in text, (expected, text)
        # Only its creation shows that a view with a stored function does not load.
        move.source("DROP VIEW w", "DROP TABLE s", "DROP PROCEDURE p")
        assert "`shop.x` was not copied" in refusal(lambda: command("import", *move.scope()))
        with user(move, LEAST_GRANTS.replace("SELECT, ", "")) as scope:
            move.source("SET sql_log_bin = 0", "GRANT SELECT ON shop.* TO other@'127.0.0.1'", "SET sql_log_bin = 1")
            assert "cannot read the accounts" in refusal(lambda: command("import", *scope, "--accounts"))
        command("import", "--follow", *move.scope(), "--skip-unsupported")
        assert "shop.x: the view exists only at the source" in refusal(move.cut_over)


def test_the_cutover_fails_while_the_source_takes_writes():
    for name, option in zip(BOTH, ["--keep-source-writable", "--writers-stopped"], strict=True):
        with Move(name, *TABLE, "CREATE DATABASE other", "CREATE TABLE other.t (v INT)") as move:
            cutover = ["cutover", "--from", move.start().server.url(), "--keep-globals", "--no-verify"]
            with writing(move.server.port, "UPDATE t SET v = v + 1"):
                assert "still takes writes" in refusal(lambda: command(*cutover, option))  # noqa: B023
            if move.server.is_mariadb:
                assert "read_only ends when the source restarts" in refusal(lambda: command(*cutover))  # noqa: B023
            assert move.source("SELECT @@read_only + 0") == [("0",)]
            with writing(move.server.port, "INSERT INTO other.t VALUES (1)"):
                command(*cutover, option)
            move.here("USE shop")
            move.compare(ROWS)


def test_the_cutover_refuses_events_that_would_not_run_or_run_twice():
    event = "CREATE DEFINER = mover@'127.0.0.1' EVENT e ON SCHEDULE EVERY 1 DAY STARTS '2037-07-01 12:00' DO DO 1"
    with Move("mysql", *TABLE, "SET GLOBAL event_scheduler = ON", event) as move:
        move.start()
        assert "create its definer 'mover'@'127.0.0.1'" in refusal(move.cut_over)
        assert "would go on running its events" in refusal(lambda: move.cut_over("--keep-source-writable"))
        with user(move, LEAST_GRANTS.replace("EVENT, ", "")) as scope:
            assert "GRANT EVENT" in refusal(lambda: command("check", *scope))
            assert "cannot see the events" in refusal(lambda: command("cutover", *scope[:2]))
        move.here("SET twofold_replica = ON", "DROP EVENT e")
        assert "`shop.e` is missing here" in refusal(lambda: move.cut_over("--no-verify"))


def test_events_are_disabled_until_the_cutover():
    event = "CREATE EVENT {} ON SCHEDULE EVERY 1 SECOND {} DO UPDATE t SET v = v + 1 WHERE id = 1"
    states = "SELECT EVENT_NAME, STATUS FROM information_schema.EVENTS WHERE EVENT_SCHEMA = 'shop' ORDER BY 1"
    offset = "SELECT DISTINCT HOUR(CONVERT_TZ('{}', '+00:00', TIME_ZONE)) FROM information_schema.EVENTS".format
    for name in BOTH:
        with Move(name, *TABLE, "SET GLOBAL event_scheduler = ON", event.format("a", ""), event.format("x", "")) as move:
            move.start().source(event.format("b", "DISABLE"), event.format("y", ""), "ALTER EVENT y RENAME TO c")
            move.follow(["DROP EVENT x"])
            # A busy link copies events a moment after it has passed their statements.
            until(lambda: move.here(states) == [(each, "DISABLED") for each in "abc"], PATIENCE)
            move.compare(offset("2025-01-01"), offset("2025-07-01"))
            assert "all agree" in move.cut_over()
            assert move.here(states) == [("a", "ENABLED"), ("b", "DISABLED"), ("c", "ENABLED")]
            before = move.here(ROWS)
            until(lambda: move.here(ROWS) != before, PATIENCE)  # noqa: B023
            assert "all agree" in command("verify", "--from", move.server.url())


def test_verify_compares_with_the_way_back_under_writes():
    for name in BOTH:
        with Move(name, *TABLE) as move:
            move.start().cut_over()
            with writing(SQL_PORT, "UPDATE t SET v = v + 1"):
                assert "all agree" in command("verify", "--from", move.server.url())
            move.back([], ROWS)


def test_the_way_back_finds_rows_without_a_key_by_their_documents():
    rows = "(JSON_ARRAY(DATE '2024-02-29')), (JSON_ARRAY(x'ff')), (JSON_ARRAY(1.5, 19.90))"
    with Move("mysql", "CREATE TABLE t (j JSON)", f"INSERT INTO t VALUES {rows}") as move:
        move.start().cut_over()
        move.back(["UPDATE t SET j = JSON_ARRAY_APPEND(j, '$', 1)"], "SELECT CAST(j AS CHAR) FROM t ORDER BY 1")


def test_an_index_of_a_foreign_key_keeps_its_name_on_the_way_back():
    for name in BOTH:
        with Move(name, *TABLE, "CREATE TABLE c (t INT, FOREIGN KEY (t) REFERENCES t (id))") as move:
            move.start().cut_over()
            replaced = "ALTER TABLE c DROP FOREIGN KEY c_ibfk_1", "ALTER TABLE c ADD CONSTRAINT up FOREIGN KEY (t) REFERENCES t (id)"
            move.back([*replaced, "ALTER TABLE c RENAME KEY t TO u"], "SELECT INDEX_NAME FROM information_schema.STATISTICS WHERE TABLE_NAME = 'c'")


def test_the_old_server_neither_recomputes_nor_moves_a_column():
    stored = "CREATE TABLE t (id INT, v CHAR(1), at TIMESTAMP NULL, h INT AS (HOUR(at)) STORED)"
    setup = ["SET sql_generate_invisible_primary_key = ON", stored, "CREATE TABLE u (id INT)"]
    with Move("mysql", *setup, "INSERT INTO t (id, at) VALUES (1, '2024-07-01 12:00:00')") as move:
        move.start().cut_over()
        changes = ["ALTER TABLE t CHARACTER SET latin1", "ALTER TABLE u ADD a INT FIRST", "INSERT INTO u VALUES (7, 8)"]
        changes += ["ALTER TABLE t PARTITION BY RANGE (my_row_id) (PARTITION p VALUES LESS THAN (9))"]
        move.back(changes, "SELECT id, h FROM t", "SELECT a, id, my_row_id FROM u")


def test_the_old_server_finds_a_row_whose_stored_value_depends_on_its_session():
    create = "CREATE TABLE t (id INT, at TIMESTAMP NULL, h INT AS (HOUR(at)) STORED)"
    with Move("mysql", create, "INSERT INTO t (id, at) VALUES (1, '2024-07-01 12:00:00'), (2, NOW()), (3, NOW())") as move:
        move.start().cut_over()
        move.back(["UPDATE t SET id = 4 WHERE id = 1", "DELETE FROM t WHERE id = 2"], "SELECT id, h FROM t ORDER BY 1")


def test_a_second_way_back_to_mariadb_has_no_filter_of_the_first():
    with Move("mariadb", *TABLE) as move:
        move.start().cut_over()
    with Move("mariadb", *TABLE, databases=["second"]) as move:
        command("import", "--follow", "--from", move.server.url(), "--skip-unsupported")
        move.here = Session(SQL_PORT, "second")
        move.cut_over("--skip-unsupported")
        move.back(["UPDATE t SET v = 7"], ROWS)


def test_the_way_back_refuses_definitions_that_would_stop_it():
    setup = "CREATE TABLE p (k CHAR(1) PRIMARY KEY)", "CREATE TABLE c (k CHAR(1), FOREIGN KEY (k) REFERENCES p (k))"
    with Move("mysql", *setup) as move:
        move.start().cut_over()
        convert = "SET foreign_key_checks = 0", "ALTER TABLE p CONVERT TO CHARACTER SET latin1"
        assert raises(pymysql.MySQLError, lambda: move.here(*convert)).args[0] == 3780
        wide = "CREATE TABLE w (a VARCHAR(10000), b VARCHAR(10000))"
        assert raises(pymysql.MySQLError, lambda: move.here(wide)).args[0] == 1118


def test_tables_of_mariadb_can_have_checks_with_one_name():
    with Move("mariadb", *[f"CREATE TABLE {each} (a INT, b INT, CHECK (a < b))" for each in "tu"]) as move:
        assert_equal(move.start())


def test_a_source_that_is_a_replica_catches_up_first():
    primary = server("mariadb")
    source = Server(DIRECTORY / "chained", SQL_PORT + 24, True, *OPTIONS, "--log-slave-updates")
    try:
        with replica_of(primary, source) as replica, Move("mariadb", *TABLE) as move:
            until(lambda: replica("SHOW DATABASES LIKE 'shop'") and len(replica("CHECKSUM TABLE shop.t")), PATIENCE)
            command("import", "--follow", "--from", source.url(), "--database=shop")
            move.here = Session(SQL_PORT, "shop")
            assert "the source is a replica of" in refusal(lambda: command("cutover"))
            replica("STOP SLAVE 'up'")
            move.source("INSERT INTO t VALUES (4, 4)")
            assert "that is not running" in refusal(lambda: command("cutover", "--writers-stopped"))
            replica("CHANGE MASTER 'up' TO MASTER_DELAY = 4", "START SLAVE 'up'")
            move.source("INSERT INTO t VALUES (5, 5)")
            until(lambda: source.replica_status()["SQL_Remaining_Delay"], PATIENCE)
            command("cutover", "--writers-stopped")
            move.compare(ROWS)
    finally:
        source.kill()


def test_a_link_refuses_another_server_at_its_address():
    """The second server has the first one's server_id, and a longer log with the same GTIDs."""

    def install(rows: int) -> Server:
        shutil.rmtree(DIRECTORY / "replaced", ignore_errors=True)
        started = Server(DIRECTORY / "replaced", SQL_PORT + 24, True, *OPTIONS)
        inserts = [f"INSERT INTO t VALUES ({n + 10}, {rows})" for n in range(rows)]
        Session(started.port)("CREATE DATABASE shop", "USE shop", *TABLE, *inserts)
        return started

    source = install(1)
    try:
        command("import", "--follow", "--from", source.url(), "--database=shop")
        twofold("replication", "pause", "mysql")
        source.kill()
        source = install(9)
        twofold("replication", "resume", "mysql")
        until(lambda: "not the server that the link follows" in (link()["error"] or ""), PATIENCE)
        assert len(Session(SQL_PORT, "shop")(ROWS)) == 4
        # The operator vouches for it.
        command("change", "--from", source.url())
        until(lambda: len(Session(SQL_PORT, "shop")(ROWS)) == 12, PATIENCE)
        assert "differs in v" in refusal(lambda: command("verify"))
    finally:
        source.kill()
        twofold("replication", "remove", "mysql")
        Session(SQL_PORT)("DROP DATABASE shop")


def test_a_link_keeps_its_lease_while_its_thread_is_busy():
    """One expression blocks a thread as a large row does. It grows until the link has stood still for longer than a lease."""
    texts = [
        "CREATE TABLE texts (text MEDIUMTEXT, pattern TEXT)",
        "INSERT INTO texts VALUES (REPEAT('a', 100000), CONCAT('%', REPEAT('a', 100), '_b%'))",
    ]
    with Move("mysql", *texts) as move, ThreadPoolExecutor(1) as pool:
        move.start()
        holder, terms = link()["api_node"], 5
        nodes = sorted(node["id"] for node in report("show")["nodes"] if node["kind"] == "api")
        port = ports("sql_port", "api")[nodes.index(holder)]
        sql = Session(port, "shop")
        for _ in range(200):
            start, stalled_ms = time.monotonic(), 0
            statement = pool.submit(sql, f"SELECT GREATEST({', '.join(['text LIKE pattern'] * terms)}) FROM texts")
            while not statement.done():
                status = link()
                assert status["api_node"] == holder
                stalled_ms = max(stalled_ms, status["lag_ms"])
            assert statement.result() == [("0",)]
            taken_ms = 1000 * (time.monotonic() - start)
            if stalled_ms > 1.5 * LEASE_MS:
                return
            # The connection may be on another thread than the link.
            if taken_ms > 1500 and stalled_ms < taken_ms / 2:
                sql = Session(port, "shop")
            else:
                terms *= 2
        raise AssertionError("no statement has blocked the link")


run(sys.modules[__name__])
