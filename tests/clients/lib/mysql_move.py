"""Moves databases in from real servers and back, and has real clients read the binary log."""

import os
import re
import socket
import sys
import time
from contextlib import contextmanager
from pathlib import Path

import mysql_shop as shop
import pymysql
from local_cluster import metric, ports, report, twofold, until
from mysql_servers import Server, client, session
from suite import raises, run

# This directory has a module `packaging`, which would hide the package that the reader imports.
sys.path.append(sys.path.pop(0))
from pymysqlreplication import BinLogStreamReader
from pymysqlreplication.row_event import DeleteRowsEvent, UpdateRowsEvent, WriteRowsEvent

SQL, DIRECTORY = ports("sql_port", "api"), Path(os.environ["TWOFOLD_CLUSTER_DIR"])
PATIENCE = int(os.environ.get("PATIENCE", "120"))
PASSWORD = "s3cret-of-the-link"
MOVER = f"mover:{PASSWORD}"
GRANTS = "SELECT, SHOW VIEW, TRIGGER, EVENT, RELOAD, REPLICATION SLAVE, REPLICATION CLIENT"
# Within the ports that the cluster has reserved.
mysql = Server(DIRECTORY / "mysql", SQL[0] + 20, False, "--log-bin-trust-function-creators")
mariadb = Server(DIRECTORY / "mariadb", SQL[0] + 21, True, "--sync-binlog=1", "--log-bin-trust-function-creators")
for each in mysql, mariadb:
    # MariaDB's read_only does not stop root.
    each.sql("CREATE USER clerk@'127.0.0.1'")
    each.sql("GRANT ALL ON shop.* TO clerk@'127.0.0.1'")
    each.sql(f"CREATE USER mover@'127.0.0.1' IDENTIFIED BY '{PASSWORD}'")
    each.sql(f"GRANT {GRANTS}{'' if each.is_mariadb else ', BACKUP_ADMIN'} ON *.* TO mover@'127.0.0.1'")


def command(*arguments):
    """Both outputs of `twofold mysql`, which must succeed."""
    return twofold("mysql", *arguments, with_errors=True)


def failure(*arguments):
    text = twofold("mysql", *arguments, check=False, with_errors=True)
    assert re.search(r"^(problem|error|twofold): |some differ", text, re.MULTILINE), text
    return text


def link():
    (found,) = report("replication", "status")["links"]
    return found


def await_link():
    """Waits until the link has applied what the source has now."""
    start = time.time()
    while (now := link())["state"] != "streaming" or time.time() - now["lag_ms"] / 1000 < start + 0.5:
        assert time.time() < start + PATIENCE, now
        time.sleep(0.2)


def await_error(pattern):
    start = time.time()
    while not re.search(pattern, (now := link())["error"] or "", re.DOTALL):
        assert time.time() < start + PATIENCE, now
        time.sleep(0.2)
    assert now["state"] == "failing"


def await_replica(server):
    file, offset, *_ = session(SQL[1])("SHOW BINARY LOG STATUS")[0]

    def has_reached():
        status = server.replica_status()
        assert not status["Last_SQL_Error"] and status["Replica_IO_Running"] != "No", (
            status,
            server.log.read_text()[-2000:],
        )
        return (status["Relay_Source_Log_File"], status["Exec_Source_Log_Pos"]) >= (file, offset)

    until(has_reached, PATIENCE)


def restart(node):
    twofold("cluster", "kill", node, *["--host"] * node.startswith("data"))
    twofold("cluster", "restart", node)


def await_more(counts, changes):
    """Waits for so many schema changes. A few more follow, beside the caller's next step."""
    wanted = counts["changes"] + changes
    counts["allowed"] = wanted + 6
    until(lambda: counts["changes"] >= wanted, PATIENCE)


def reset(server, database):
    """Ends what a test has left on both sides."""
    twofold("replication", "remove", "mysql", check=False)
    statements = (
        ["STOP ALL REPLICAS", "SET GLOBAL read_only = OFF"]
        if server.is_mariadb
        else ["STOP REPLICA", "RESET REPLICA ALL", "SET GLOBAL read_only = OFF"]
    )
    for statement in [*statements, f"DROP DATABASE IF EXISTS {database}"]:
        server.sql(statement)
    session(SQL[0])(f"DROP DATABASE IF EXISTS {database}")
    session(SQL[0])("RESET PERSIST")


@contextmanager
def followed(server, database, *statements):
    """Imports a small database, and yields sessions at the source and here."""
    server.sql(f"CREATE DATABASE {database}")
    source = session(server.port, database)
    try:
        for statement in statements:
            source(statement)
        command("import", "--from", server.url(MOVER), "--database", database, "--follow")
        yield source, session(SQL[0], database)
    finally:
        reset(server, database)


def move_in_and_back(server, scope, *options):
    shop.create(server.port, "shop")
    try:
        assert "0 problems" in command("check", "--from", server.url(MOVER), *scope)
        with shop.load([server.port] * 2, "shop", 0, "clerk") as counts:
            command("import", "--from", server.url(MOVER), "--follow", *scope, *options)
            await_more(counts, 8)
            here = session(SQL[1], "shop")
            for statement in (
                "DELETE FROM audit",
                "DROP TABLE audit",
                "ALTER TABLE audit ADD x INT",
                "DROP DATABASE shop",
            ):
                assert raises(pymysql.MySQLError, lambda: here(statement)).args[0] == 1290, statement  # noqa: B023
            assert "read-only" in twofold("set", "shop.orders", "id=1", check=False)
            # Each of the source's transactions is applied whole.
            assert here("SELECT * FROM a_doubled_total") == [(2 * shop.TOTAL,)]
            api_nodes = sorted(node["id"] for node in report("show")["nodes"] if node["kind"] == "api")
            restart(f"api{api_nodes.index(until(lambda: link()['api_node'], PATIENCE)) + 1}")
            await_more(counts, 8)
            server.kill()
            server.start()
            restart("data1")
            await_more(counts, len(shop.CHANGES))
            await_link()
            assert "all agree" in command("verify")
            cutover = ["cutover", *["--writers-stopped"] * server.is_mariadb]
            assert "cannot make the source read-only" in failure(*cutover)
            command(*cutover, "--from", server.url(), "--way-back", f"127.0.0.1:{SQL[0]}", "--max-pause", "60")
        shop.assert_equal(SQL[0], server.port, "shop")

        # This replaces the index that the old server has created for a foreign key.
        session(SQL[0], "shop")("CREATE INDEX wider ON reviews (item, id)")
        session(SQL[0], "shop")("DROP INDEX item ON reviews")
        with shop.load(SQL[::-1], "shop", 1000) as counts:
            await_more(counts, len(shop.CHANGES))
            restart("api1")
            restart("data2")
            await_more(counts, 8)
            until(lambda: counts["transactions"] > 50, PATIENCE)
        await_replica(server)
        shop.assert_equal(SQL[0], server.port, "shop")
    finally:
        reset(server, "shop")


def test_check_names_what_would_stop_a_move():
    mysql.sql("CREATE DATABASE bad")
    mysql.sql("CREATE USER weak@'127.0.0.1'")
    source = session(mysql.port, "bad")
    for statement in [
        "GRANT SELECT ON bad.* TO weak@'127.0.0.1'",
        "SET sql_mode = 'ALLOW_INVALID_DATES'",
        "CREATE TABLE shapes (name TEXT COLLATE utf8mb4_swedish_ci)",
        "CREATE TABLE dates (d DATE, e ENUM('a'))",
        "INSERT INTO dates VALUES ('2024-00-15', 'a'), ('2023-02-30', 'x'), ('0000-00-00', NULL), ('2024-02-29', 'a')",
        "SET GLOBAL binlog_row_image = MINIMAL",
    ]:
        source(statement)
    before = session(SQL[0])("SHOW DATABASES")
    try:
        text = failure("check", "--from", mysql.url("weak"))
        assert "nothing was imported" in failure("import", "--from", mysql.url())
    finally:
        source("SET GLOBAL binlog_row_image = FULL")
        source("DROP DATABASE bad")
    for expected in [
        "table `bad.shapes` would not load",
        "column `d` of table `bad.dates` has dates that do not exist, such as 2024-00-15; rows: 2",
        "column `e` of table `bad.dates` has the empty error value of an ENUM; rows: 1",
        "GRANT SHOW VIEW, TRIGGER, EVENT, RELOAD, REPLICATION SLAVE, REPLICATION CLIENT ON *.* TO 'weak'@'127.0.0.1'",
        "binlog_row_image is MINIMAL",
        "each data node needs about 1 MiB",
        "connected with TLS",
    ]:
        assert expected in text, (expected, text)
    assert session(SQL[0])("SHOW DATABASES") == before
    assert "certificate" in failure("check", "--from", f"{mysql.url()}?ssl-mode=verify_identity")
    assert "1045" in failure("check", "--from", mysql.url("mover:wrong"))


def test_a_live_database_moves_in_from_mysql_and_back():
    mysql.sql("CREATE USER app IDENTIFIED WITH mysql_native_password BY 'app-password'")
    mysql.sql("GRANT SELECT, UPDATE ON shop.* TO app")
    for statement in ["CREATE ROLE viewer", "GRANT SELECT (user) ON mysql.user TO viewer", "GRANT viewer TO app", "SET DEFAULT ROLE ALL TO app"]:
        mysql.sql(statement)
    move_in_and_back(mysql, [], "--accounts")
    assert session(SQL[0], None, "app", "app-password")("SELECT user FROM mysql.user WHERE user = 'viewer'") == [("viewer",)]
    assert "GRANT SELECT, UPDATE ON `shop`.*" in str(session(SQL[0], None, "app", "app-password")("SHOW GRANTS"))


def test_a_live_database_moves_in_from_mariadb_and_back():
    move_in_and_back(mariadb, ["--database", "shop"])


def test_verify_names_the_rows_that_differ():
    rows = "WITH RECURSIVE n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 1000) SELECT i, 'a', i FROM n"
    statements = [
        "CREATE TABLE t (id INT PRIMARY KEY, name CHAR(3), n INT)",
        f"INSERT INTO t {rows}",
        "CREATE TABLE k AS SELECT name FROM t",
    ]
    with followed(mysql, "audited", *statements) as (source, here):
        await_link()
        assert PASSWORD not in twofold("replication", "status", "--json") + str(
            here("SELECT * FROM twofold.replication")
        )
        until(lambda: metric("replication_lag_ms", ports("metrics_port", "api")) > 0)
        here("SET twofold_replica = ON")
        for statement in (
            "UPDATE t SET name = 'A' WHERE id = 77",
            "DELETE FROM t WHERE id = 5",
            "INSERT INTO k VALUES ('a')",
        ):
            here(statement)
        assert sorted(re.findall("^audited.*", failure("verify"), re.MULTILINE)) == [
            "audited.k: the row with name = 'a' occurs 1000 times at the source and 1001 here",
            "audited.t: the row with id = 5 exists only at the source",
            "audited.t: the row with id = 77 differs in name",
        ]
        source("UPDATE t SET n = 0 WHERE id = 5")
        await_error(r"after binlog\.\d+:\d+.*`audited.t`: it lacks a row")
    assert all(PASSWORD not in log.read_text() for log in DIRECTORY.glob("*.log"))


def test_spatial_and_searched_tables_move_in_and_back():
    create = "CREATE TABLE t (id INT PRIMARY KEY, p POINT NOT NULL SRID 4326, body TEXT, n INT INVISIBLE, SPATIAL (p), FULLTEXT (body))"
    insert = "INSERT INTO t (id, p, body, n) VALUES ({0}, ST_SRID(POINT({0}, 2), 4326), 'place', {0})"
    found = "SELECT ST_AsText(p), n FROM t WHERE MATCH (body) AGAINST ('place') ORDER BY id"
    with followed(mysql, "places", create, insert.format(1)) as (source, here):
        source(insert.format(2))
        until(lambda: here(found) == [("POINT(2 1)", 1), ("POINT(2 2)", 2)])
        command("cutover", "--from", mysql.url(), "--way-back", f"127.0.0.1:{SQL[0]}", "--max-pause", "60")
        here(insert.format(3))
        until(lambda: source(found) == here(found))


def test_a_link_stops_at_what_it_cannot_apply():
    with followed(mysql, "stops", "CREATE TABLE t (id INT PRIMARY KEY)") as (source, here):
        source("CREATE TABLE posts (body TEXT COLLATE utf8mb4_swedish_ci)")
        source("SET binlog_transaction_compression = ON")
        source("INSERT INTO t VALUES (1)")
        await_error("CREATE TABLE posts.*twofold mysql skip")
        assert here("SELECT * FROM t") == []
        command("skip")
        until(lambda: here("SELECT * FROM t") == [(1,)])
        source("INSERT INTO posts VALUES (NULL)")
        await_error("`stops.posts` does not exist here; create it")
        assert "has not stopped at a statement" in failure("skip")
        here("SET twofold_replica = ON")
        here("CREATE TABLE posts (body TEXT)")

        source("SET binlog_format = STATEMENT")
        source("INSERT INTO t VALUES (2)")
        await_error("INSERT INTO t VALUES .2.*binlog_format = ROW")
        twofold("replication", "pause", "mysql")
        source("FLUSH BINARY LOGS")
        until(
            lambda: (
                not source("PURGE BINARY LOGS BEFORE NOW() + INTERVAL 1 DAY") and len(source("SHOW BINARY LOGS")) == 1
            )
        )
        twofold("replication", "resume", "mysql")
        await_error("error 1236.*import them again")
        assert "is failing" in failure("cutover")


def test_a_dump_seeds_a_replica():
    command("binlog", "enable")
    shop.create(SQL[0], "seeded")
    # As in MySQL, a dump would round these values.
    column = [declared for declared, _ in shop.TYPES].index("FLOAT")
    for table in "typed", "keyless":
        session(SQL[0], "seeded")(f"ALTER TABLE {table} MODIFY c{column} DOUBLE")
    mysql.sql("RESET BINARY LOGS AND GTIDS")
    try:
        with shop.load(SQL, "seeded", 0) as counts:
            await_more(counts, 2)
            options = ["--single-transaction", "--source-data=2", "--routines", "--hex-blob", "--databases", "seeded"]
            with shop.changes_lock:
                dump = client("mysqldump", SQL[0], *options).stdout
            assert b"GTID_PURGED" in dump and b"twofold-bin." in dump
            client("mysql", mysql.port, input=dump)
            mysql.sql(
                f"CHANGE REPLICATION SOURCE TO SOURCE_HOST = '127.0.0.1', SOURCE_PORT = {SQL[1]}, SOURCE_USER = 'root', SOURCE_AUTO_POSITION = 1"
            )
            mysql.sql("CHANGE REPLICATION FILTER REPLICATE_WILD_IGNORE_TABLE = ('filtered.%')")
            mysql.sql("START REPLICA")
            # The replica must get past schema changes that its filter excludes.
            for statement in "CREATE DATABASE filtered", "DROP DATABASE filtered":
                session(SQL[0], "seeded")(statement)
            await_more(counts, 8)
            # Any API node has the same log.
            for statement in "STOP REPLICA", f"CHANGE REPLICATION SOURCE TO SOURCE_PORT = {SQL[0]}", "START REPLICA":
                mysql.sql(statement)
            await_more(counts, 8)
        await_replica(mysql)
        shop.assert_equal(SQL[0], mysql.port, "seeded")

        # A dump from a server with GTIDs loads, and equal rows have equal checksums.
        here = session(SQL[0], "seeded")
        dump = client("mysqldump", mysql.port, "--single-transaction", "seeded", "audit", "tally").stdout
        assert b"GTID_PURGED" in dump
        here("CREATE DATABASE reloaded")
        client("mysql", SQL[1], "reloaded", input=dump)
        here("UPDATE reloaded.tally SET n = -n ORDER BY n LIMIT 1")
        sums = dict(here("CHECKSUM TABLE audit, reloaded.audit, tally, reloaded.tally, missing"))
        assert sums["seeded.audit"] == sums["reloaded.audit"] > 0 and sums["seeded.tally"] != sums["reloaded.tally"]
        assert sums["seeded.missing"] is None

        # However a statement asks for the GTIDs, they include the session's latest commit.
        here("CREATE PROCEDURE reloaded.executed() SELECT @@GLOBAL.gtid_executed")
        for query in [
            "CALL reloaded.executed()",
            f"SELECT @@gtid_executed FROM DUAL WHERE '{'x' * 2000}' <> ''",
            "SHOW VARIABLES LIKE 'gtid_exec%'",
            "SHOW GLOBAL VARIABLES WHERE Variable_name LIKE 'gtid_exec%'",
            "SELECT * FROM performance_schema.global_variables WHERE VARIABLE_NAME = 'gtid_executed'",
        ]:
            before = here("SELECT @@gtid_executed")[0][0]
            here("UPDATE reloaded.tally SET n = n + 1")
            assert here(query)[0][-1] != before, query
        here("DROP DATABASE reloaded")
    finally:
        reset(mysql, "seeded")


def test_readers_see_the_writes_of_every_protocol():
    here = session(SQL[0], "twofold")
    command("binlog", "enable")
    file, offset, *_ = here("SHOW MASTER STATUS")[0]
    here("CREATE TABLE seen (id INT PRIMARY KEY, name VARCHAR(9), kind ENUM('a', 'b'))")
    here("CREATE TEMPORARY TABLE unseen AS SELECT 1")
    for write in [
        lambda: twofold("set", "seen", "id=1", "name=grpc", "kind=b"),
        lambda: here("UPDATE seen SET name = 'sql'"),
        lambda: here("ALTER TABLE seen DROP kind"),
        lambda: here("DELETE FROM seen"),
        lambda: exchange("MEMCACHED_PORT", b"set item 0 0 2\r\nhi\r\n"),
        lambda: exchange("REDIS_PORT", b"SET word hello\r\n"),
    ]:
        write()
        # Otherwise one epoch could have several of them.
        here("SHOW MASTER STATUS")

    def read(user):
        settings = {"host": "127.0.0.1", "port": SQL[1], "user": user}
        kinds = [WriteRowsEvent, UpdateRowsEvent, DeleteRowsEvent]
        stream = BinLogStreamReader(settings, 7, log_file=file, log_pos=offset, resume_stream=True, only_events=kinds)
        return [
            (event.table, {key: row[key] for key in row if key.endswith("values")})
            for event in stream
            for row in event.rows
        ]

    rows, first = read("root"), {"id": 1, "name": "grpc", "kind": "b"}
    assert rows[:3] == [
        ("seen", {"values": first}),
        ("seen", {"before_values": first, "after_values": first | {"name": "sql"}}),
        ("seen", {"values": {"id": 1, "name": "sql"}}),
    ], rows
    assert [table for table, _ in rows[3:]] == ["memcached", "db0"] and "hello" in str(rows[4]), rows
    options = [
        "--read-from-remote-server",
        "--verify-binlog-checksum",
        "--verbose",
        f"--start-position={offset}",
        "--to-last-log",
        file,
    ]
    text = client("mysqlbinlog", SQL[0], *options).stdout.decode(errors="replace")
    assert "###   @2='grpc'" in text and text.count("ALTER TABLE") == 1 and "#sql" not in text, text

    here("CREATE DATABASE replayed")
    until(lambda: b"`replayed`" in client("mysqlbinlog", SQL[0], *options).stdout)
    text = client("mysqlbinlog", SQL[0], "--compression-algorithms=zstd", *options).stdout
    assert b"CREATE DATABASE IF NOT EXISTS `replayed`" in text and b"use `replayed`" not in text, text
    here("DROP DATABASE replayed")

    here("CREATE USER plain")
    assert raises(pymysql.MySQLError, lambda: read("plain")).args[0] == 1227
    command("binlog", "enable", "--keep", "1MiB")

    def is_purged():
        here("REPLACE INTO memcached (`key`, value) VALUES ('filler', REPEAT(RAND(), 20000))")
        return here("SHOW BINARY LOGS")[0][0] > file

    until(is_purged)
    assert here("SELECT @@gtid_purged") != [("",)]
    assert "no longer has this position" in str(raises(AssertionError, lambda: client("mysqlbinlog", SQL[0], *options)))
    command("binlog", "disable")
    until(lambda: here("SELECT @@log_bin") == [(0,)])
    # An import sets the global time zone only in a cluster without other tables.
    here("DROP TABLE seen")


def exchange(port, request):
    with socket.create_connection(("127.0.0.1", int(os.environ[port]))) as connection:
        connection.sendall(request)
        assert connection.recv(100) in (b"STORED\r\n", b"+OK\r\n")


def test_a_source_without_gtids_moves_in_and_back():
    for mode in "ON_PERMISSIVE", "OFF_PERMISSIVE", "OFF":
        mysql.sql(f"SET GLOBAL gtid_mode = {mode}")
    with followed(mysql, "plain", "CREATE TABLE t (id INT AUTO_INCREMENT PRIMARY KEY)") as (source, here):
        for statement in "INSERT INTO t VALUES (NULL)", "FLUSH BINARY LOGS", "INSERT INTO t VALUES (NULL)":
            source(statement)
        await_link()
        twofold("replication", "pause", "mysql")
        for statement in "INSERT INTO t VALUES (NULL)", "DELETE FROM t WHERE id = 3", "FLUSH BINARY LOGS":
            source(statement)
        twofold("replication", "resume", "mysql")
        assert "has not begun" in failure("cutover", "--from", mysql.url(), "--way-back", f"127.0.0.1:{mysql.port + 2}")
        source("UPDATE t SET id = id")
        assert "gtid_mode=OFF_PERMISSIVE" in command(
            "cutover", "--from", mysql.url(), "--way-back", f"127.0.0.1:{SQL[0]}", "--max-pause", "60"
        )
        assert raises(pymysql.MySQLError, lambda: source("INSERT INTO t VALUES (NULL)")).args[0] == 1290
        here("INSERT INTO t VALUES (NULL)")
        await_replica(mysql)
        assert here("SELECT COUNT(*), MAX(id) > 3 FROM t") == [(3, 1)] and source("SELECT * FROM t") == here(
            "SELECT * FROM t ORDER BY id"
        )


run(sys.modules[__name__])
