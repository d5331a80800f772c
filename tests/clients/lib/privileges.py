"""Each statement, gRPC operation and memcached command works with exactly the privileges that it needs.

The `test_sql_…` functions pass on MySQL 8.4 too.
"""

import itertools
import socket
import sys
from collections import defaultdict

import grpc
import mysql.connector
import suite
import twofold_pb2 as tf
from accounts import DENIED, PATIENCE, Api, admin, connect, port, run, status

DB = "grants_db"
numbers = itertools.count()

SCHEMA = [
    f"CREATE DATABASE {DB}",
    f"USE {DB}",
    *(f"CREATE TABLE {name} (id INT PRIMARY KEY, n INT)" for name in ("t", "u", "old", "moved", "gone", "other")),
    "INSERT INTO t VALUES (1, 1)",
    "CREATE VIEW v AS SELECT id, n FROM t",
    "CREATE SQL SECURITY INVOKER VIEW invoked AS SELECT id FROM t",
    "CREATE USER IF NOT EXISTS grants_author",
    f"GRANT ALL ON {DB}.* TO grants_author",
    "CREATE DEFINER = grants_author PROCEDURE p() UPDATE other SET n = 1",
    "CREATE PROCEDURE as_caller() SQL SECURITY INVOKER UPDATE u SET n = 1",
    "CREATE DEFINER = grants_author FUNCTION f() RETURNS INT READS SQL DATA RETURN (SELECT COUNT(*) FROM t)",
    "CREATE TRIGGER before_insert BEFORE INSERT ON gone FOR EACH ROW SET NEW.n = 1",
]

# A statement, and each privilege that it needs with the error of a user who lacks only that one.
STATEMENTS = [
    ("SELECT * FROM t", "SELECT t 1142"),
    ("SELECT COUNT(*) FROM t JOIN u USING (id)", "SELECT t 1142", "SELECT u 1142"),
    ("SELECT 1 FROM t WHERE id IN (SELECT id FROM u)", "SELECT t 1142", "SELECT u 1142"),
    ("WITH t AS (SELECT id FROM u) SELECT * FROM t", "SELECT u 1142"),
    ("SET @a = (SELECT MAX(n) FROM t)", "SELECT t 1142"),
    ("SELECT * FROM t FOR SHARE", "SELECT t 1142"),
    ("SELECT * FROM t FOR UPDATE", "SELECT t 1142", "UPDATE t 1142"),
    ("SELECT * FROM t, u FOR UPDATE OF u", "SELECT t 1142", "SELECT u 1142", "DELETE u 1142"),
    ("SELECT id FROM u UNION SELECT id FROM t FOR UPDATE", "SELECT u 1142", "SELECT t 1142", "UPDATE t 1142"),
    ("INSERT INTO t VALUES (2, 2)", "INSERT t 1142"),
    ("INSERT INTO u SELECT * FROM t", "INSERT u 1142", "SELECT t 1142"),
    ("REPLACE INTO t VALUES (2, 3)", "INSERT t 1142", "DELETE t 1142"),
    ("INSERT INTO t VALUES (2, 2) ON DUPLICATE KEY UPDATE n = 4", "INSERT t 1142", "UPDATE t 1142"),
    (
        "INSERT INTO t VALUES (2, 2) ON DUPLICATE KEY UPDATE n = n + 1",
        "INSERT t 1142",
        "UPDATE t 1142",
        "SELECT t 1143",
    ),
    ("UPDATE t SET n = 5", "UPDATE t 1142"),
    ("UPDATE t SET n = 6 WHERE id = 1", "UPDATE t 1142", "SELECT t 1143"),
    ("UPDATE t SET n = n + 1", "UPDATE t 1142", "SELECT t 1143"),
    ("UPDATE t SET n = 1 ORDER BY id LIMIT 1", "UPDATE t 1142", "SELECT t 1143"),
    ("UPDATE t SET n = (SELECT MAX(n) FROM u)", "UPDATE t 1142", "SELECT u 1142"),
    ("UPDATE t SET n = (SELECT n FROM u WHERE u.id = t.id)", "UPDATE t 1142", "SELECT u 1142", "SELECT t 1143"),
    ("UPDATE t JOIN u ON t.id = u.id SET t.n = u.n", "UPDATE t 1142", "SELECT t 1143", "SELECT u 1142"),
    ("DELETE FROM u WHERE n > 9", "DELETE u 1142", "SELECT u 1143"),
    ("DELETE u FROM t JOIN u USING (id)", "DELETE u 1142", "SELECT t 1142", "SELECT u 1142"),
    ("DELETE FROM u", "DELETE u 1142"),
    ("EXPLAIN SELECT * FROM t", "SELECT t 1142"),
    ("EXPLAIN DELETE FROM t", "DELETE t 1142"),
    ("SELECT * FROM v", "SELECT v 1142"),
    ("SELECT * FROM invoked", "SELECT invoked 1142", "SELECT t 1356"),
    ("INSERT INTO v VALUES (3, 3)", "INSERT v 1142"),
    ("UPDATE v SET n = 0 WHERE id = 3", "UPDATE v 1142", "SELECT v 1143"),
    (
        "DELETE FROM invoked WHERE id = 3",
        "DELETE invoked 1142",
        "SELECT invoked 1143",
        "SELECT t 1356",
        "DELETE t 1356",
    ),
    ("SHOW CREATE VIEW v", "SELECT v 1142", "SHOW VIEW v 1142"),
    ("SHOW CREATE TABLE t", "DELETE t 1142"),
    ("SHOW INDEX FROM t", "INDEX t 1142"),
    ("DESCRIBE t", "INSERT t 1142"),
    ("CALL p()", "EXECUTE PROCEDURE:p 1370"),
    ("CALL as_caller()", "EXECUTE * 1370", "UPDATE u 1142"),
    ("SELECT f()", "EXECUTE FUNCTION:f 1370"),
    ("CREATE PROCEDURE q() SELECT 1", "CREATE ROUTINE * 1044"),
    ("ALTER PROCEDURE p COMMENT 'changed'", "ALTER ROUTINE PROCEDURE:p 1370"),
    ("DROP FUNCTION f", "ALTER ROUTINE * 1370"),
    ("DROP TRIGGER before_insert", "TRIGGER gone 1142"),
    ("LOCK TABLES t READ", "LOCK TABLES * 1044", "SELECT t 1142"),
    ("ANALYZE TABLE t", "SELECT t 1142", "INSERT t 1142"),
    ("OPTIMIZE TABLE u", "SELECT u 1142", "INSERT u 1142"),
    ("CREATE TABLE a (id INT PRIMARY KEY)", "CREATE * 1142"),
    ("CREATE TABLE b LIKE t", "CREATE * 1142", "SELECT t 1142"),
    ("CREATE TABLE c AS SELECT * FROM t", "CREATE * 1142", "INSERT * 1142", "SELECT t 1142"),
    ("CREATE TABLE d (id INT PRIMARY KEY, FOREIGN KEY (id) REFERENCES t (id))", "CREATE * 1142", "REFERENCES t 1142"),
    ("CREATE TEMPORARY TABLE e AS SELECT * FROM t", "CREATE TEMPORARY TABLES * 1044", "SELECT t 1142"),
    ("CREATE INDEX i ON u (n)", "INDEX u 1142"),
    ("DROP INDEX i ON u", "INDEX u 1142"),
    ("ALTER TABLE u ADD INDEX (n)", "ALTER u 1142"),
    ("ALTER TABLE u MODIFY n BIGINT", "ALTER u 1142"),
    ("ALTER TABLE u ADD FOREIGN KEY (id) REFERENCES t (id)", "ALTER u 1142", "REFERENCES t 1142"),
    ("RENAME TABLE old TO new", "ALTER old 1142", "DROP old 1142", "CREATE * 1142", "INSERT * 1142"),
    ("ALTER TABLE moved RENAME TO there", "ALTER moved 1142", "DROP moved 1142", "CREATE * 1142", "INSERT * 1142"),
    ("TRUNCATE TABLE gone", "DROP gone 1142"),
    ("DROP TABLE gone", "DROP gone 1142"),
    ("CREATE VIEW w AS SELECT id FROM t", "CREATE VIEW * 1142", "SELECT t 1142"),
    ("CREATE OR REPLACE VIEW w AS SELECT 1", "CREATE VIEW * 1142", "DROP * 1142"),
    ("DROP VIEW w", "DROP * 1142"),
    (f"ALTER DATABASE {DB} COLLATE utf8mb4_general_ci", "ALTER * 1044"),
    (f"CREATE DATABASE IF NOT EXISTS {DB}", "CREATE * 1044"),
    ("CREATE USER grants_new", "CREATE USER *.* 1227"),
    ("DROP USER grants_new", "CREATE USER *.* 1227"),
    ("FLUSH PRIVILEGES", "RELOAD *.* 1227"),
    (f"DROP DATABASE {DB}", "DROP * 1044"),
]


def create_users(grant_lists):
    """Creates a user for each list of `PRIVILEGES ON object`, and returns their names."""
    users, holders = [f"grants_{next(numbers)}" for _ in grant_lists], defaultdict(list)
    for user, grants in zip(users, grant_lists):
        for grant in grants:
            holders[grant].append(user)
    admin(
        "CREATE USER " + ", ".join(f"{user} IDENTIFIED BY 'secret'" for user in users),
        *(f"GRANT {grant} TO {', '.join(names)}" for grant, names in holders.items()),
    )
    return users


def users_lacking_one(cases, grant):
    """Maps every list of needs, whole or without one need, to a user who has `grant(needs)`."""
    lists = {tuple(need for need in needs if need != left_out) for needs in cases for left_out in (None, *needs)}
    return dict(zip(lists, create_users([grant(needs) for needs in lists])))


def without(needs, left_out):
    return tuple(need for need in needs if need != left_out)


def outcome(connection, sql):
    """The statement's error number, or 0."""
    try:
        run(connection, sql)
    except mysql.connector.Error as error:
        return error.errno
    return 0


def column(connection, sql):
    return sorted(row[0] for row in run(connection, sql))


def test_sql_statements():
    def one(need):
        privilege, target, _ = need.rsplit(" ", 2)
        kind, _, name = target.rpartition(":")
        return f"{privilege} ON {kind} {name if '.' in name else f'{DB}.{name}'}"

    def grant(needs):
        return [*map(one, needs), f"TRIGGER ON {DB}.other"]

    admin(*SCHEMA)
    users, wrong = users_lacking_one([needs for _, *needs in STATEMENTS], grant), []
    for sql, *needs in STATEMENTS:
        for left_out in (*needs, None):
            with connect(users[without(needs, left_out)]) as connection:
                run(connection, f"USE {DB}")
                number = outcome(connection, sql)
            # In a multi-table UPDATE, MySQL reports the column (1143) where Twofold reports the table (1142).
            expected = (1142, 1143) if sql.startswith("UPDATE t JOIN") else (int((left_out or "0")[-4:]),)
            if number not in (expected if left_out else (0,)):
                wrong.append((sql, left_out, number))
    assert not wrong, "\n".join(map(str, wrong))


def test_sql_grant_and_revoke():
    admin(*SCHEMA)
    owner, guest = create_users([[], []])
    root = connect("root")
    run(root, f"USE {DB}")
    for sql, number in [
        (f"GRANT PROCESS, RELOAD ON *.* TO {owner}", 0),
        (f"GRANT INSERT, SELECT, CREATE VIEW ON * TO {owner} WITH GRANT OPTION", 0),
        (f"GRANT ALL ON TABLE t TO {owner}", 0),
        (f"GRANT ALL ON `grants\\_x%`.* TO {owner}", 0),
        (f"REVOKE RELOAD ON *.* FROM {owner}", 0),
        (f"REVOKE CREATE VIEW, DROP ON {DB}.* FROM {owner}", 1141),
        (f"REVOKE CREATE VIEW ON {DB}.* FROM {owner}", 0),
        (f"REVOKE CREATE, DROP, ALTER, INDEX, TRIGGER, CREATE VIEW ON t FROM {owner}", 0),
        (f"GRANT SELECT ON missing TO {owner}", 1146),
        (f"GRANT EXECUTE ON FUNCTION p TO {owner}", 1305),
        (f"REVOKE EXECUTE ON PROCEDURE p FROM {owner}", 1403),
        (f"GRANT PROCESS ON {DB}.* TO {owner}", 1221),
        (f"GRANT EXECUTE ON t TO {owner}", 1144),
        (f"GRANT SELECT ON u TO {owner}, grants_nobody", 1410),
        (f"REVOKE SELECT ON u FROM {owner}", 1147),
        (f"REVOKE SELECT ON grants_other.* FROM {owner}", 1141),
    ]:
        assert outcome(root, sql) == number, sql
    to, table = f"TO `{owner}`@`%`", "SELECT, INSERT, UPDATE, DELETE, REFERENCES, SHOW VIEW"
    assert [row[0] for row in run(root, f"SHOW GRANTS FOR {owner}")] == [
        f"GRANT PROCESS ON *.* {to}",
        f"GRANT ALL PRIVILEGES ON `grants\\_x%`.* {to}",
        f"GRANT SELECT, INSERT ON `{DB}`.* {to} WITH GRANT OPTION",
        f"GRANT {table} ON `{DB}`.`t` {to}",
    ]
    listed = f"SELECT privilege_type FROM information_schema.table_privileges WHERE grantee = \"'{owner}'@'%'\""
    own = connect(owner)
    assert column(root, listed) == column(own, listed) == sorted(table.split(", "))
    assert column(connect(guest), listed) == []
    for sql, number in [
        (f"GRANT SELECT ON {DB}.u TO {guest}", 0),
        (f"GRANT UPDATE ON {DB}.t TO {guest}", 0),
        (f"GRANT UPDATE ON {DB}.u TO {guest}", 1142),
        (f"GRANT UPDATE ON {DB}.* TO {guest}", 1044),
        (f"GRANT SELECT ON `grants%`.* TO {guest}", 1044),
        (f"GRANT SELECT ON `grants\\_x1`.* TO {guest}", 1044),
        (f"REVOKE ALL PRIVILEGES, GRANT OPTION FROM {guest}", 1227),
    ]:
        assert outcome(own, sql) == number, sql
    run(root, f"REVOKE ALL ON *.* FROM {guest}")
    assert len(run(root, f"SHOW GRANTS FOR {guest}")) == 1
    run(root, f"REVOKE ALL PRIVILEGES, GRANT OPTION FROM {owner}")
    assert column(root, f"SHOW GRANTS FOR {owner}") == [f"GRANT USAGE ON *.* {to}"]


def test_sql_listings_and_temporary_tables():
    grants = [f"SELECT, UPDATE ON {DB}.t", f"SELECT ON {DB}.v", f"DELETE ON {DB}.u"]
    reader, scratch = map(connect, create_users([grants, [f"CREATE TEMPORARY TABLES ON {DB}.*"]]))
    here = f"WHERE table_schema = '{DB}'"
    assert column(reader, "SHOW DATABASES LIKE 'grants%'") == [DB]
    assert column(reader, f"SHOW TABLES FROM {DB}") == ["t", "u", "v"]
    assert column(reader, f"SELECT table_name FROM information_schema.tables {here}") == ["t", "u", "v"]
    described = f"SELECT DISTINCT CONCAT(table_name, ':', privileges) FROM information_schema.columns {here}"
    assert column(reader, described) == ["t:select,update", "v:select"]
    assert column(reader, f"SELECT view_definition FROM information_schema.views {here}") == [""]
    assert outcome(reader, f"EXPLAIN SELECT * FROM {DB}.v") == 1345
    assert outcome(reader, f"SELECT * FROM {DB}.missing") == 1142
    for sql, number in [
        (f"USE {DB}", 0),
        ("CREATE TEMPORARY TABLE t (id INT PRIMARY KEY)", 0),
        ("INSERT INTO t VALUES (1)", 0),
        ("ALTER TABLE t ADD n INT", 0),
        ("UPDATE t SET n = id", 0),
        ("RENAME TABLE t TO taken", 1142),
        ("DROP TABLE t", 0),
        ("UPDATE t SET n = id", 1142),
        ("DROP TABLE t", 1142),
    ]:
        assert outcome(scratch, sql) == number, sql


def test_sql_prepared_and_cached_statements_follow_a_revoke():
    (user,) = create_users([[f"SELECT ON {DB}.t", f"SELECT ON {DB}.u"]])
    connection, select = connect(user), f"SELECT n FROM {DB}.t WHERE id = 1"
    prepared = connection.cursor(prepared=True)
    prepared.execute(select)
    run_named = "EXECUTE named"
    assert prepared.fetchall() == run(connection, select) == [(1,)]
    assert outcome(connection, f"PREPARE named FROM '{select}'") == outcome(connection, run_named) == 0
    admin(f"REVOKE SELECT ON {DB}.t FROM {user}")
    assert outcome(connection, select) == outcome(connection, run_named) == 1142
    assert suite.raises(mysql.connector.Error, lambda: prepared.execute(select)).errno == 1142
    admin(f"GRANT SELECT ON {DB}.t TO {user}")
    assert run(connection, select) == [(1,)]


def test_sql_administration():
    watcher, killer, manager = map(
        connect, create_users([["PROCESS ON *.*"], ["SUPER ON *.*"], ["CREATE USER ON *.*"]])
    )
    victim = manager.connection_id
    listed = f"SELECT id FROM information_schema.processlist WHERE id = {victim}"
    assert (column(watcher, listed), column(killer, listed)) == ([victim], [])
    assert outcome(watcher, f"USE {DB}") == 1044
    assert ("Create view", "Tables") in [row[:2] for row in run(watcher, "SHOW PRIVILEGES")]
    assert outcome(manager, "ALTER USER root@localhost REQUIRE NONE") == 1227
    assert (outcome(watcher, f"KILL {victim}"), outcome(killer, f"KILL {victim}")) == (1095, 0)


def test_grpc_operations():
    table, one, everything = f"{DB}.t", tf.Value(int_value=1), tf.Columns()
    key, row, exists = [one], {"id": one, "n": one}, [tf.Condition(exists=True)]
    assign = tf.Assignments(set={"n": one})

    def execute(**kind):
        return "Execute", tf.ExecuteRequest(operations=[tf.Operation(table=table, **kind)])

    cases = [
        (execute(read=tf.Read(key=key)), "SELECT"),
        (execute(read=tf.Read(key=key, lock=tf.LOCK_EXCLUSIVE)), "SELECT", "UPDATE"),
        (execute(update=tf.Update(key=key, assignments=assign)), "UPDATE"),
        (execute(update=tf.Update(key=key, assignments=assign, return_old=everything)), "UPDATE", "SELECT"),
        (execute(update=tf.Update(key=key, assignments=assign, conditions=exists)), "UPDATE", "SELECT"),
        (execute(update=tf.Update(key=key, assignments=tf.Assignments(add={"n": one}))), "UPDATE", "SELECT"),
        (execute(update=tf.Update(key=key, expire_in_ms=3_600_000)), "UPDATE", "DELETE"),
        (execute(delete=tf.Delete(key=key)), "DELETE"),
        (execute(insert=tf.Insert(row=row)), "INSERT"),
        (execute(delete=tf.Delete(key=key, return_old=everything)), "DELETE", "SELECT"),
        (execute(write=tf.Write(row=row)), "INSERT", "UPDATE"),
        (execute(write=tf.Write(row=row, version=True)), "INSERT", "UPDATE", "SELECT"),
        (("Scan", tf.ScanRequest(table=table)), "SELECT"),
        (("Query", tf.SqlRequest(sql=f"UPDATE {table} SET n = n + 1")), "UPDATE", "SELECT"),
        (("DropTable", tf.DropTableRequest(name=table)), "DROP"),
    ]
    users = users_lacking_one(
        [needs for _, *needs in cases], lambda needs: [f"{name} ON {table}" for name in (*needs, "TRIGGER")]
    )
    assert list(Api(users[()]).call("ListTables", tf.ListTablesRequest()).names) == [table]

    def call(user, method, request):
        reply = Api(user, 1).call(method, request)
        return list(reply) if method in ("Scan", "Query") else reply

    # A table that one operation may use is checked again for the next.
    read = tf.Operation(table=table, read=tf.Read(key=key))
    operations = [read, tf.Operation(table=table, delete=tf.Delete(key=key)), read]
    request = tf.ExecuteRequest(operations=operations, mode=tf.INDEPENDENT)
    results = call(create_users([[f"SELECT ON {table}"]])[0], "Execute", request).results
    assert [result.error.grpc_code for result in results] == [0, DENIED.value[0], 0], results

    for request, *needs in cases:
        for left_out in (*needs, None):
            found = status(call, users[without(needs, left_out)], *request)
            assert found == (DENIED if left_out else grpc.StatusCode.OK), (request, left_out, found)


def memcached(user, command):
    """The first line of the reply."""
    login = f"{user} secret"
    with socket.create_connection(("127.0.0.1", port("MEMCACHED", 1)), PATIENCE) as connection:
        connection.sendall(f"set login 0 0 {len(login)}\r\n{login}\r\n{command}\r\n".encode())
        lines = connection.makefile()
        assert lines.readline().strip() == "STORED"
        return lines.readline().strip()


def test_memcached_commands():
    cases = [
        ("add k 0 60 1\r\n1", "STORED", "INSERT"),
        ("get k", "VALUE k 0 1", "SELECT"),
        ("mg k v", "VA 1", "SELECT"),
        ("set k 0 0 1\r\n2", "STORED", "INSERT", "UPDATE"),
        ("set k 0 60 1\r\n2", "STORED", "INSERT", "UPDATE", "DELETE"),
        ("ms k 1\r\n2", "HD", "INSERT", "UPDATE"),
        ("replace k 0 0 1\r\n3", "STORED", "UPDATE"),
        ("cas k 0 0 1 1\r\n3", "EXISTS", "UPDATE", "SELECT"),
        ("incr k 1", "4", "UPDATE", "SELECT"),
        ("append k 0 0 1\r\n0", "STORED", "UPDATE", "SELECT"),
        ("touch k 60", "TOUCHED", "UPDATE", "DELETE"),
        ("gat 0 k", "VALUE k 0 2", "UPDATE", "SELECT"),
        ("delete k", "DELETED", "DELETE"),
        ("md k", "NF", "DELETE"),
        ("flush_all", "OK", "DELETE"),
    ]
    users = users_lacking_one(
        [needs for _, _, *needs in cases],
        lambda needs: [f"{name} ON twofold.memcached" for name in (*needs, "TRIGGER")],
    )
    for command, expected, *needs in cases:
        for left_out in needs:
            reply = memcached(users[without(needs, left_out)], command)
            assert reply.startswith("SERVER_ERROR") and f"needs {left_out} on" in reply, (command, reply)
        assert memcached(users[tuple(needs)], command) == expected, command


if __name__ == "__main__":
    suite.run(sys.modules[__name__])
