"""Checks the status variables of the API node at SQL_PORT, which has no other clients."""

import os
import pty
import re
import select
import socket
import struct
import subprocess
import sys
import time
import urllib.request
from contextlib import contextmanager

import pymysql
from prometheus_client.parser import text_string_to_metric_families
from pymysql.constants import CLIENT, COMMAND
from suite import raises, run

PORT = int(os.environ["SQL_PORT"])
OFFSET = PORT - 3306
SCRATCH = os.environ["SCRATCH"]
PATIENCE = 60
# These change by themselves, or with the text of each statement.
UNSTEADY = {"Uptime", "Uptime_since_flush_status", "Bytes_sent", "Bytes_received", "Slow_queries", "Threads_running"}
# The tests of these are in plans.py.
UNSTEADY |= {"Twofold_round_trips", "Twofold_plan_cache_misses"}


class Session(pymysql.Connection):
    """A connection that counts its own bytes."""

    def __init__(self, user="root", **options):
        self.read = self.written = 0
        super().__init__(host="127.0.0.1", port=PORT, user=user, autocommit=None, **options)

    def _read_bytes(self, count):
        self.read += count
        return super()._read_bytes(count)

    def _write_bytes(self, data):
        self.written += len(data)
        super()._write_bytes(data)

    def __call__(self, statement):
        with self.cursor() as cursor:
            cursor.execute(statement)
            return list(cursor.fetchall())

    def status(self, scope):
        rows = self(f"SHOW {scope} STATUS")
        return {name: int(value) for name, value in rows if not name.startswith(("Ssl_", "Compression"))}

    def command(self, code, payload=b""):
        self._execute_command(code, payload)


sql = Session()


def eventually(condition):
    end = time.monotonic() + PATIENCE
    while not (value := condition()):
        assert time.monotonic() < end, "timed out"
        time.sleep(0.05)
    return value


def value(name):
    return int(sql(f"SHOW GLOBAL STATUS LIKE '{name}'")[0][1])


def alone():
    eventually(lambda: value("Threads_connected") == 1)


@contextmanager
def changes(**expected):
    """The block changes exactly these global variables, apart from the effect of reading them."""
    before = sql.status("GLOBAL")
    yield
    after = sql.status("GLOBAL")
    for name, amount in {"Questions": 1, "Queries": 1, "Com_show_status": 1, "Rows_sent": len(before) + 5}.items():
        after[name] -= amount
    found = {name: after[name] - before[name] for name in after.keys() - UNSTEADY if after[name] != before[name]}
    assert found == expected, found


def test_each_kind_of_statement_has_its_counter():
    for kind, statement in [
        ("create_db", "CREATE DATABASE kinds"),
        ("alter_db", "ALTER SCHEMA kinds COLLATE utf8mb4_bin"),
        ("change_db", "USE kinds"),
        ("create_table", "/* comment */ create table t (id INT PRIMARY KEY, n INT)"),
        ("create_table", "CREATE TEMPORARY TABLE u SELECT * FROM t"),
        ("alter_table", "ALTER TABLE t ADD m INT"),
        ("create_index", "CREATE UNIQUE INDEX i ON t (n)"),
        ("drop_index", "DROP INDEX i ON t"),
        ("create_view", "CREATE OR REPLACE ALGORITHM = MERGE VIEW v AS SELECT 1"),
        ("create_procedure", "CREATE DEFINER = CURRENT_USER PROCEDURE p() BEGIN END"),
        ("create_function", "CREATE FUNCTION f() RETURNS INT RETURN 1"),
        ("create_trigger", "CREATE TRIGGER g BEFORE INSERT ON t FOR EACH ROW BEGIN END"),
        ("drop_trigger", "DROP TRIGGER g"),
        ("call_procedure", "CALL p()"),
        ("begin", "START TRANSACTION"),
        ("insert", "INSERT INTO t VALUES (1, 1, 1), (2, 2, 2)"),
        ("insert", "INSERT INTO t SET id = 3"),
        ("insert_select", "INSERT INTO u SELECT id, n FROM t"),
        ("replace", "REPLACE INTO t VALUES (1, 1, 1)"),
        ("replace_select", "REPLACE INTO t (id, n) SELECT * FROM u"),
        ("savepoint", "SAVEPOINT s"),
        ("update", "WITH w AS (SELECT 1) UPDATE t SET n = 5 WHERE id IN (TABLE w)"),
        ("update_multi", "UPDATE t, u SET t.n = u.n WHERE t.id = u.id"),
        ("delete", "DELETE FROM t WHERE id = 1"),
        ("delete_multi", "DELETE t FROM t JOIN u USING (id)"),
        ("rollback_to_savepoint", "ROLLBACK TO s"),
        ("release_savepoint", "RELEASE SAVEPOINT s"),
        ("commit", "COMMIT"),
        ("rollback", "ROLLBACK"),
        ("select", "(SELECT f()) UNION SELECT 2"),
        ("set_option", "SET @a = 1"),
        ("do", "DO 1"),
        ("lock_tables", "LOCK TABLES t READ"),
        ("unlock_tables", "UNLOCK TABLES"),
        ("analyze", "ANALYZE TABLE t"),
        ("check", "CHECK TABLE t"),
        ("flush", "FLUSH PRIVILEGES"),
        ("show_fields", "DESCRIBE t"),
        ("show_tables", "SHOW FULL TABLES"),
        ("show_table_status", "SHOW TABLE STATUS"),
        ("show_create_table", "SHOW CREATE TABLE t"),
        ("show_create_db", "SHOW CREATE DATABASE kinds"),
        ("show_create_proc", "SHOW CREATE PROCEDURE p"),
        ("show_variables", "SHOW GLOBAL VARIABLES"),
        ("show_processlist", "SHOW FULL PROCESSLIST"),
        ("show_replica_status", "SHOW SLAVE STATUS"),
        ("show_warnings", "SHOW WARNINGS"),
        ("create_user", "CREATE USER counted"),
        ("grant", "GRANT SELECT ON kinds.* TO counted"),
        ("set_password", "SET PASSWORD FOR counted = 'secret'"),
        ("show_grants", "SHOW GRANTS FOR counted"),
        ("drop_user", "DROP USER counted"),
        ("truncate", "TRUNCATE t"),
        ("rename_table", "RENAME TABLE t TO r"),
        ("drop_view", "DROP VIEW v"),
        ("drop_table", "DROP TEMPORARY TABLE u"),
        ("drop_db", "DROP DATABASE kinds"),
    ]:
        before = sql.status("GLOBAL")
        sql(statement)
        found = {name: count - before[name] for name, count in sql.status("GLOBAL").items() if count != before[name]}
        found = {name: count for name, count in found.items() if name.startswith(("Com_", "Que"))}
        assert found == {f"Com_{kind}": 1, "Com_show_status": 1, "Questions": 2, "Queries": 2}, (statement, found)


def test_table_definitions():
    sql("CREATE DATABASE shop")
    sql("USE shop")
    sql("CREATE TABLE item (id INT AUTO_INCREMENT PRIMARY KEY, name VARCHAR(40), KEY (name))")
    sql("INSERT INTO item (name) VALUES ('a'), ('b'), ('c')")
    with changes(Questions=1, Queries=1, Com_create_table=1, Open_tables=1, Opened_tables=1):
        sql("CREATE TABLE t (id INT PRIMARY KEY, n INT)")
    sql("CREATE TABLE dropped (id INT PRIMARY KEY)")
    with changes(Questions=1, Queries=1, Com_drop_table=1, Open_tables=-1):
        sql("DROP TABLE dropped")


def test_rows():
    def writes(statement, kind, **rows):
        with changes(Questions=1, Queries=1, **{f"Com_{kind}": 1}, **{f"Innodb_rows_{verb}": count for verb, count in rows.items()}):
            sql(statement)

    writes("INSERT INTO t VALUES (1, 0), (2, 0), (3, 0)", "insert", inserted=3)
    writes("INSERT IGNORE INTO t VALUES (3, 0), (4, 0)", "insert", inserted=1)
    writes("INSERT INTO t VALUES (4, 1), (5, 1) ON DUPLICATE KEY UPDATE n = 1", "insert", inserted=1, updated=1)
    writes("REPLACE INTO t VALUES (5, 2), (6, 2)", "replace", inserted=2, deleted=1)
    writes("UPDATE t SET n = 1 WHERE id < 5", "update", updated=3)
    writes("UPDATE t SET n = n + 1 WHERE id = 1", "update", updated=1)
    writes("DELETE FROM t WHERE id > 4", "delete", deleted=2)
    with changes(Questions=1, Queries=1, Com_select=1, Rows_sent=4):
        sql("SELECT * FROM t")


def test_failed_statements():
    with changes(Questions=4, Queries=4, Com_select=2, Com_insert=1, Max_execution_time_exceeded=1):
        for number, statement in [
            (1064, "SELEKT 1"),
            (1146, "SELECT * FROM missing"),
            (1062, "INSERT INTO t VALUES (9, 0), (1, 0)"),
            (3024, "SELECT /*+ MAX_EXECUTION_TIME(1) */ SLEEP(1) FROM t"),
        ]:
            assert raises(pymysql.MySQLError, lambda text=statement: sql(text)).args[0] == number


def test_statements_of_programs_are_queries_but_not_questions():
    sql("CREATE PROCEDURE twice() BEGIN UPDATE t SET n = n + 1 WHERE id = 1; UPDATE t SET n = n + 1 WHERE id = 2; END")
    with changes(Questions=1, Queries=3, Com_call_procedure=1, Com_update=2, Innodb_rows_updated=2):
        sql("CALL twice()")


def test_prepared_statements():
    with changes(Questions=1, Queries=1, Com_prepare_sql=1, Com_stmt_prepare=1, Prepared_stmt_count=1):
        sql("PREPARE s FROM 'SELECT 1'")
    with changes(Questions=1, Queries=1, Com_execute_sql=1, Com_stmt_execute=1, Com_select=1, Rows_sent=1):
        sql("EXECUTE s")
    with changes(Questions=1, Queries=1, Com_dealloc_sql=1, Com_stmt_close=1, Prepared_stmt_count=-1):
        sql("DEALLOCATE PREPARE s")
    with Session() as other:
        with changes(Com_stmt_prepare=1, Prepared_stmt_count=1):
            other.command(COMMAND.COM_STMT_PREPARE, "DO 1")
            number = other._read_packet().read(5)[1:]
        with changes(Questions=1, Queries=1, Com_stmt_execute=1, Com_do=1):
            other.command(COMMAND.COM_STMT_EXECUTE, number + struct.pack("<BI", 0, 1))
            other._read_ok_packet()
        other("PREPARE s FROM 'DO 2'")
        assert value("Prepared_stmt_count") == 2
    alone()
    assert value("Prepared_stmt_count") == 0


def test_sessions_count_apart_and_add_up():
    others = [Session(client_flag=CLIENT.MULTI_STATEMENTS) for _ in range(4)]
    with changes(Questions=10, Queries=10, Com_do=10, Com_admin_commands=4):
        for count, other in enumerate(others, 1):
            other("DO 1;" * count)
            other.ping(reconnect=False)
    assert [other.status("SESSION")["Com_do"] for other in others] == [1, 2, 3, 4]
    query = "SELECT s.variable_value, g.variable_value FROM performance_schema.session_status s "
    query += "JOIN performance_schema.global_status g USING (variable_name) WHERE variable_name = 'Com_do'"
    assert others[1](query) == [("2", str(value("Com_do")))]
    assert others[1]("SHOW STATUS WHERE Variable_name = 'Com_do'") == [("Com_do", "2")]
    assert others[1]("SHOW GLOBAL STATUS WHERE Variable_name = 'Com_do'") == [("Com_do", str(value("Com_do")))]
    with changes(Com_admin_commands=1):
        others[0].command(0x1F)  # COM_RESET_CONNECTION
        others[0]._read_ok_packet()
    assert others[0].status("SESSION")["Com_do"] == 0
    for other in others:
        other.close()
    alone()
    assert value("Max_used_connections") == 5


def test_bytes():
    with Session(local_infile=True, database="shop") as other:
        with open(f"{SCRATCH}/rows", "w") as file:
            file.writelines(f"{number}\t0\n" for number in range(100, 1100))
        with changes(Questions=1, Queries=1, Com_load=1, Innodb_rows_inserted=1000):
            other(f"LOAD DATA LOCAL INFILE '{SCRATCH}/rows' INTO TABLE t")
        other("SELECT REPEAT('x', 200) FROM t")
        read, status = other.read, other.status("SESSION")
        assert (status["Bytes_sent"], status["Bytes_received"]) == (read, other.written), status
    alone()
    read, before, written = sql.read, sql.status("GLOBAL"), sql.written
    read, after = sql.read - read, sql.status("GLOBAL")
    assert [after[name] - before[name] for name in ("Bytes_sent", "Bytes_received")] == [read, sql.written - written]


def test_connections():
    def counted(action):
        before = sql.status("GLOBAL")
        action()
        eventually(lambda: value("Connections") > before["Connections"])
        alone()
        after = sql.status("GLOBAL")
        return [after[name] - before[name] for name in ("Connections", "Aborted_connects", "Aborted_clients")]

    def killed():
        other = Session()
        sql(f"KILL {other.thread_id()}")
        raises(pymysql.MySQLError, lambda: other("DO SLEEP(10)"))

    assert counted(lambda: Session().close()) == [1, 0, 0]
    assert counted(lambda: Session()("COMMIT RELEASE")) == [1, 0, 0]
    assert counted(lambda: raises(pymysql.OperationalError, lambda: Session("nobody"))) == [1, 1, 0]
    assert counted(lambda: socket.create_connection(("127.0.0.1", PORT)).close()) == [1, 1, 0]
    assert counted(lambda: Session()._force_close()) == [1, 0, 1]
    assert counted(killed) == [1, 0, 1]


def test_slow_queries():
    with Session() as other:
        assert other("SELECT @@long_query_time") == [(1,)]
        before = other.status("SESSION")["Slow_queries"]
        other("SET long_query_time = 600")
        other("DO SLEEP(1.1)")
        assert other.status("SESSION")["Slow_queries"] == before
        other("SET long_query_time = DEFAULT")
        other("DO SLEEP(1.1)")
        assert other.status("SESSION")["Slow_queries"] == before + 1


def test_spill_files():
    with Session(database="shop") as other:
        query = "SELECT REPEAT(id, 2000) AS text FROM t ORDER BY text"
        before = value("Created_tmp_files")
        other(query)
        assert value("Created_tmp_files") == before
        other("SET query_memory = 1048576")
        other(query)
        assert value("Created_tmp_files") > before
    alone()


def test_grpc_statements_count():
    with changes(Questions=1, Queries=1, Com_do=1):
        subprocess.run([os.environ["TWOFOLD"], "sql", "--api", f"127.0.0.1:{os.environ['GRPC_PORT']}", "-e", "DO 1"], check=True)


def scrape(port):
    """The samples at a port by name and label values; None if nothing listens there."""
    try:
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(f"http://127.0.0.1:{port}/metrics") as response:
            families = text_string_to_metric_families(response.read().decode())
    except urllib.error.URLError:
        return None
    return {(sample.name, *sample.labels.values()): sample.value for family in families for sample in family.samples}


def test_metrics_agree():
    def agree():
        status, metrics = sql.status("GLOBAL"), {key[0]: count for key, count in scrape(9464 + OFFSET).items()}
        pairs = {
            "statements": "Queries",
            "read_bytes": "Bytes_received",
            "slow_statements": "Slow_queries",
            "logins_failed": "Aborted_connects",
            "connections_aborted": "Aborted_clients",
        }
        return all(metrics[f"twofold_sql_{metric}_total"] == status[name] > 0 for metric, name in pairs.items())

    eventually(agree)


@contextmanager
def exporter(*collectors):
    port = PORT + 24
    with open(f"{SCRATCH}/exporter.cnf", "w") as file:
        file.write(f"[client]\nhost=127.0.0.1\nport={PORT}\nuser=exporter\npassword=secret\n")
    command = ["prometheus-mysqld-exporter", f"--config.my-cnf={SCRATCH}/exporter.cnf", f"--web.listen-address=127.0.0.1:{port}"]
    command += ["--log.level=warn", *(f"--collect.{name}" for name in collectors)]
    with subprocess.Popen(command, env={"PATH": os.environ["PATH"]}, stderr=subprocess.PIPE, text=True) as process:
        try:
            metrics = eventually(lambda: scrape(port))
        finally:
            process.terminate()
        log = process.stderr.read()
    assert "level=error" not in log.lower(), log
    assert metrics["mysql_up",] == 1
    yield metrics


def test_exporter_with_default_collectors():
    sql("CREATE USER exporter IDENTIFIED BY 'secret'")
    sql("GRANT PROCESS, SELECT ON *.* TO exporter")
    with exporter() as metrics:
        assert metrics["mysql_global_status_commands_total", "update"] == value("Com_update")
        assert metrics["mysql_global_status_innodb_row_ops_total", "inserted"] == value("Innodb_rows_inserted")
        assert metrics["mysql_global_status_aborted_clients",] == 2
        assert metrics["mysql_global_status_connection_errors_total", "max_connections"] == 0
        assert metrics["mysql_global_variables_long_query_time",] == 1
    listed = sql("SELECT table_name, COUNT(*) FROM information_schema.columns WHERE table_name LIKE 'INNODB_CMP%' GROUP BY 1 ORDER BY 1")
    assert listed == [("INNODB_CMP", 6), ("INNODB_CMPMEM", 6)]
    assert sql("SHOW TABLES FROM information_schema LIKE 'INNODB_CMP%'") == [("INNODB_CMP",), ("INNODB_CMPMEM",)]


def test_exporter_with_tables_and_processes():
    sql("ANALYZE TABLE item, t")
    [(data, index)] = sql("SELECT data_length, index_length FROM information_schema.tables WHERE table_name = 't'")
    with exporter("info_schema.tables", "info_schema.processlist", "auto_increment.columns") as metrics:
        assert [metrics["mysql_info_schema_table_rows", "shop", table] for table in ("item", "t")] == [3, 1004]
        assert [metrics["mysql_info_schema_table_size", part, "shop", "t"] for part in ("data_length", "index_length")] == [data, index]
        assert data > 1004 * 8
        assert metrics["mysql_info_schema_auto_increment_column", "id", "shop", "item"] == 4
        assert metrics["mysql_info_schema_auto_increment_column_max", "id", "shop", "item"] == 2**31 - 1
        assert [count for key, count in metrics.items() if key[0].endswith("processes_by_user") and "root" in key] == [1]
    alone()


def test_mysqladmin_status():
    summary = subprocess.check_output(["mariadb-admin", "--no-defaults", "-h127.0.0.1", f"-P{PORT}", "-uroot", "status"], text=True)
    status = sql.status("GLOBAL")
    expected = f"Questions: {status['Questions'] - 1}  Slow queries: {status['Slow_queries']}  Opens: {status['Opened_tables']}  "
    assert re.fullmatch(rf"Uptime: \d+  Threads: 2  {expected}Open tables: \d+  Queries per second avg: [\d.]+\n", summary), summary


MYCLI = ["mycli", "--defaults-file=/dev/null", "-h", "127.0.0.1", "-P", str(PORT), "-u", "root", "shop"]
MYCLI_ENVIRONMENT = {"PATH": os.environ["PATH"], "HOME": SCRATCH, "TERM": "xterm", "PAGER": "cat", "PROMPT_TOOLKIT_NO_CPR": "1"}


def test_mycli_completes_and_shows_the_status():
    terminal, other_end = pty.openpty()

    def shows(keys, text, seconds=PATIENCE):
        os.write(terminal, keys.encode())
        screen, end = b"", time.monotonic() + seconds
        while text.encode() not in screen and select.select([terminal], [], [], max(end - time.monotonic(), 0))[0]:
            screen += os.read(terminal, 65536)
        return text.encode() in screen

    with subprocess.Popen(MYCLI, env=MYCLI_ENVIRONMENT, stdin=other_end, stdout=other_end, stderr=other_end) as process:
        try:
            assert shows("", "shop>")
            # It loads the names in the background. Ctrl-U clears the line.
            eventually(lambda: shows("\x15SELECT * FROM it\t", "item", seconds=2))
            eventually(lambda: shows("\x15SELECT * FROM item WHERE item.na\t", "name", seconds=2))
            assert shows("\x15status\r", f"Opens: {value('Opened_tables')}")
        finally:
            process.kill()


run(sys.modules[__name__])
