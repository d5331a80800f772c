"""Roles, column privileges and locked accounts against MySQL, and events and row expiry on two API nodes."""

import os
import sys
import time
from pathlib import Path

import pymysql
import suite
from mysql_servers import Server, session
from redis_connection import Connection, until

PORT = int(os.environ["SQL_PORT"])
DIRECTORY = Path(os.environ["TWOFOLD_CLUSTER_DIR"])

# Each line is `user: statement`. `user!` first connects again, because MySQL applies some changes only to new sessions.
ACCOUNTS = """
root: CREATE DATABASE g
root: CREATE TABLE g.t (id INT PRIMARY KEY, a INT, B INT, secret VARCHAR(9), sum INT AS (a + B), KEY ((a + 1)), FULLTEXT (secret))
root: INSERT INTO g.t (id, a, B, secret) VALUES (1, 2, 3, 'hidden')
root: CREATE TABLE g.open (id INT PRIMARY KEY, secret VARCHAR(9))
root: CREATE VIEW g.v AS SELECT id, secret FROM g.t
root: CREATE SQL SECURITY INVOKER VIEW g.mine AS SELECT id, secret FROM g.t
root: CREATE USER u, w
root: GRANT SELECT (id, a), UPDATE (b), INSERT (id, a) ON g.t TO u
root: GRANT SELECT (id) ON g.v TO u
root: GRANT SELECT ON g.mine TO u
root: GRANT SELECT, INSERT, UPDATE, DELETE ON g.open TO u
root: GRANT SELECT (nothing) ON g.t TO u
root: GRANT SELECT (a) ON g.* TO u
root: GRANT DELETE (a) ON g.t TO u
root: REVOKE SELECT (b) ON g.t FROM u
root: SHOW GRANTS FOR u
root: SELECT * FROM information_schema.column_privileges WHERE table_schema = 'g'
root: SELECT * FROM information_schema.table_privileges WHERE table_schema = 'g'
root: SELECT table_name, column_name, column_priv FROM mysql.columns_priv WHERE db = 'g'
u: SHOW TABLES FROM g
u: SELECT column_name, privileges FROM information_schema.columns WHERE table_schema = 'g' AND table_name = 't'
u: SHOW CREATE TABLE g.t
u: SELECT ID, x.a, COUNT(*) FROM g.t AS x WHERE a + 1 = 3 GROUP BY id
u: SELECT id FROM g.t FOR SHARE
u: SELECT * FROM g.t
u: TABLE g.t
u: SELECT x.* FROM g.t AS x
u: SELECT secret FROM g.t
u: SELECT sum FROM g.t
u: SELECT id FROM g.t WHERE secret = 'hidden'
u: SELECT id FROM g.t WHERE MATCH (secret) AGAINST ('hidden')
u: SELECT id FROM g.t ORDER BY secret
u: SELECT COUNT(*) FROM g.t GROUP BY secret
u: SELECT COUNT(*) FROM g.t HAVING MAX(secret) > 'a'
u: SELECT RANK() OVER (ORDER BY secret) FROM g.t
u: SELECT (SELECT (SELECT x.secret)) FROM g.t AS x
u: SELECT (SELECT MAX(x.secret)) FROM g.t AS x
u: SELECT d.s FROM g.t, LATERAL (SELECT secret AS s) AS d
u: SELECT j.s FROM g.t, JSON_TABLE(JSON_ARRAY(secret), '$[*]' COLUMNS (s TEXT PATH '$')) AS j
u: SELECT 1 FROM g.t JOIN g.open USING (secret)
u: SELECT 1 FROM g.open NATURAL JOIN g.t
u: SELECT 1 FROM g.open LEFT JOIN g.t ON t.secret = open.secret
u: WITH c AS (SELECT secret FROM g.t) SELECT 1 FROM c
u: SELECT id FROM g.v
u: SELECT secret FROM g.v
u: SELECT id FROM g.mine
u: INSERT INTO g.open SELECT id, secret FROM g.t
u: INSERT INTO g.open SELECT id, 'a' FROM g.t ON DUPLICATE KEY UPDATE open.secret = t.secret
u: UPDATE g.open JOIN g.t USING (id) SET open.secret = t.secret
u: DELETE FROM g.open WHERE secret IN (SELECT secret FROM g.t)
u: INSERT INTO g.t (id, a) VALUES (2, 2)
u: INSERT INTO g.t (id, b) VALUES (3, 2)
u: INSERT INTO g.t VALUES (3, 2, 2, '', DEFAULT)
u: INSERT INTO g.t SET id = 3, secret = ''
u: INSERT INTO g.t (id) VALUES (1) ON DUPLICATE KEY UPDATE b = a
u: INSERT INTO g.t (id) VALUES (1) ON DUPLICATE KEY UPDATE a = 0
u: INSERT INTO g.t (id) VALUES (1) ON DUPLICATE KEY UPDATE b = LENGTH(secret)
u: REPLACE INTO g.t (id) VALUES (1)
u: UPDATE g.t SET b = a + 5 WHERE id = 2
u: UPDATE g.t SET a = 1
u: UPDATE g.t SET b = b + 1
u: UPDATE g.t SET b = 1 WHERE secret = 'hidden'
u: UPDATE g.t JOIN g.open USING (id) SET a = 1
u: DELETE FROM g.t
u: GRANT SELECT (a) ON g.t TO w
root: SELECT * FROM g.t
root: REVOKE SELECT (a) ON g.t FROM u
u: SELECT a FROM g.t
root: REVOKE SELECT ON g.t FROM u
u: SELECT id FROM g.t
root: SHOW GRANTS FOR u
root: REVOKE ALL PRIVILEGES, GRANT OPTION FROM u
root: GRANT SELECT ON mysql.time_zone_name TO u
root: REVOKE SELECT ON mysql.time_zone_name FROM u
root: CREATE ROLE reader, staff, 'writer'@'%'
root: CREATE ROLE reader
root: CREATE ROLE IF NOT EXISTS reader
root: GRANT SELECT ON g.* TO reader
root: GRANT UPDATE (a) ON g.t TO writer
root: GRANT reader TO staff
root: GRANT staff TO reader
root: GRANT staff TO staff
root: GRANT nobody TO u
root: GRANT staff TO nobody
root: GRANT staff TO u WITH ADMIN OPTION
root: GRANT writer TO u
root: SHOW GRANTS FOR u
root: SHOW GRANTS FOR u USING staff, writer
root: SHOW GRANTS FOR u USING reader
reader: SELECT 1
u! SELECT CURRENT_ROLE()
u: SHOW DATABASES LIKE 'g'
u: SET ROLE reader
u: SET ROLE ALL
u: SELECT CURRENT_ROLE(), secret FROM g.t WHERE id = 1
u: SHOW GRANTS
u: SELECT * FROM information_schema.enabled_roles
u: UPDATE g.t SET a = 7
u: GRANT staff TO w
u: GRANT writer TO w
u: SET ROLE ALL EXCEPT writer
u: UPDATE g.t SET a = 8
u: SET DEFAULT ROLE reader TO u
u: SET DEFAULT ROLE staff TO u
u: SET DEFAULT ROLE staff TO w
u: CREATE ROLE mine
u: ALTER USER u ACCOUNT UNLOCK
u! SELECT CURRENT_ROLE(), COUNT(*) FROM g.t
root: CREATE DEFINER = u VIEW g.theirs AS SELECT COUNT(*) AS n FROM g.t
root: SELECT n FROM g.theirs
root: RENAME USER staff TO crew
root: RENAME USER u TO w
root: RENAME USER w TO x, x TO y
root: SHOW GRANTS FOR y
w! SELECT 1
root: REVOKE reader FROM staff
u: SHOW DATABASES LIKE 'g'
root: DROP ROLE staff
root: DROP ROLE staff
root: CREATE ROLE staff
root: SHOW GRANTS FOR u
root: CREATE USER z DEFAULT ROLE reader ACCOUNT LOCK
z: SELECT 1
root: ALTER USER z ACCOUNT UNLOCK
z: SELECT COUNT(*) FROM g.t
root: ALTER USER z DEFAULT ROLE NONE
root: ALTER USER z ACCOUNT LOCK
z: SELECT CURRENT_ROLE(), COUNT(*) FROM g.t
root: SELECT user FROM mysql.user WHERE account_locked = 'Y' AND user NOT LIKE 'mysql.%'
"""

# MySQL does not check the columns that USING compares, or those that a merged query does not need.
STRICTER = {
    "u: SELECT 1 FROM g.t JOIN g.open USING (secret)": 1143,
    "u: SELECT 1 FROM g.open NATURAL JOIN g.t": 1143,
    "u: WITH c AS (SELECT secret FROM g.t) SELECT 1 FROM c": 1143,
    "u: SELECT id FROM g.mine": 1356,
}


def outcomes(root_port, port):
    sessions = {}
    for line in ACCOUNTS.strip().splitlines():
        user, statement = line.split(" ", 1)
        try:
            if user.endswith("!") or user[:-1] not in sessions:
                sessions[user[:-1]] = session(root_port if user == "root:" else port, user=user[:-1])
            yield line, sorted(sessions[user[:-1]](statement))
        except pymysql.MySQLError as error:
            yield line, error.args[0]


def test_accounts_behave_as_in_mysql():
    reference = Server(DIRECTORY / "mysql-accounts", PORT + 20, False, "--performance-schema=OFF")
    try:
        expected = [STRICTER.get(line, outcome) for line, outcome in outcomes(reference.port, reference.port)]
    finally:
        reference.kill()
    pairs = zip(outcomes(PORT, PORT + 1), expected)
    differences = [f"{line}\n  {ours}\n  {theirs}" for (line, ours), theirs in pairs if ours != theirs]
    assert not differences, "\n".join(differences)


def test_roles_and_locks_apply_to_other_protocols():
    run = session(PORT)
    run("CREATE ROLE cache")
    run("GRANT ALL ON redis.* TO cache")
    run("CREATE USER app IDENTIFIED BY 'secret' DEFAULT ROLE cache")
    client = Connection()
    assert (client("AUTH app secret"), client("SET k v")) == ("OK", "OK")
    run("REVOKE ALL ON redis.* FROM cache")
    assert "NOPERM" in str(client("GET k"))
    run("ALTER USER app ACCOUNT LOCK")
    assert "WRONGPASS" in str(Connection()("AUTH app secret"))


def test_a_role_cannot_be_used_to_take_over_an_account_with_all_privileges():
    run = session(PORT)
    run("CREATE ROLE everything")
    run("GRANT ALL ON *.* TO everything")
    run("CREATE USER boss, clerk")
    run("GRANT everything TO boss")
    run("GRANT CREATE USER, SUPER ON *.* TO clerk")
    clerk = session(PORT, user="clerk")
    for statement in ["GRANT everything TO clerk", "ALTER USER boss IDENTIFIED BY 'mine'", "CREATE USER ally DEFAULT ROLE everything"]:
        assert suite.raises(pymysql.MySQLError, lambda text=statement: clerk(text)).args[0] == 1227, statement


def test_each_run_of_an_event_happens_on_one_node():
    run = session(PORT, "twofold")
    run("CREATE TABLE runs (name CHAR(9), who TEXT)")
    run("CREATE USER robot")
    run("GRANT INSERT ON twofold.runs TO robot")
    start = run("SELECT NOW() + INTERVAL 2 SECOND")[0][0]
    run(f"CREATE DEFINER = robot EVENT once ON SCHEDULE AT '{start}' DO INSERT INTO runs VALUES ('once', CURRENT_USER())")
    run(f"CREATE DEFINER = robot EVENT denied ON SCHEDULE AT '{start}' DO DROP TABLE runs")
    run(
        f"CREATE EVENT ticks ON SCHEDULE EVERY 1 SECOND STARTS '{start}' ENDS '{start}' + INTERVAL 2 SECOND ON COMPLETION PRESERVE "
        "DO BEGIN SELECT 1; INSERT INTO runs VALUES ('tick', NULL); END"
    )
    until(lambda: run("SELECT event_name, status FROM information_schema.events") == [("ticks", "DISABLED")])
    assert run("SELECT who FROM runs WHERE name = 'once'") == [("robot@%",)]
    # A busy node skips runs that it has missed.
    assert 1 <= run("SELECT COUNT(*) FROM runs WHERE name = 'tick'")[0][0] <= 3
    assert run(f"SELECT TIMESTAMPDIFF(SECOND, '{start}', last_executed) FROM information_schema.events") == [(2,)]
    definition = run("SHOW CREATE EVENT ticks")[0][3]
    run("DROP EVENT ticks")
    run(definition)
    assert run("SHOW CREATE EVENT ticks")[0][3] == definition


def test_expired_rows_are_deleted():
    run = session(PORT, "twofold")
    run("CREATE TABLE logins (id INT PRIMARY KEY, at DATETIME, KEY (at)) TTL = at + INTERVAL 1 HOUR")
    run("CREATE TABLE pins (login INT, FOREIGN KEY (login) REFERENCES logins (id))")
    run("BEGIN")
    run("INSERT INTO logins VALUES (-1, NULL), (-2, NOW() - INTERVAL 30 MINUTE), " + ", ".join(f"({n}, '2020-01-01')" for n in range(2500)))
    run("INSERT INTO pins VALUES (7)")
    run("COMMIT")
    until(lambda: run("SELECT id FROM logins ORDER BY id") == [(-2,), (-1,), (7,)] or time.sleep(0.1))
    run("BEGIN")
    run("INSERT INTO logins VALUES " + ", ".join(f"({n}, '{2019 + (n >= 12100)}-01-01')" for n in range(10000, 12400)))
    run("INSERT INTO pins SELECT id FROM logins WHERE at < '2020-01-01'")
    run("COMMIT")
    # More protected rows than one transaction deletes come first in the index.
    until(lambda: run("SELECT COUNT(*) FROM logins") == [(2103,)] or time.sleep(0.1), 300)
    run("DELETE FROM pins WHERE login >= 10000")
    # The next pass waits ten times as long as the last one took.
    until(lambda: run("SELECT COUNT(*) FROM logins") == [(3,)] or time.sleep(0.1), 300)
    run(run("SHOW CREATE TABLE logins")[0][1].replace("`logins`", "`copied`"))
    run("INSERT INTO copied SELECT * FROM logins")
    run("ALTER TABLE copied TTL = at + INTERVAL 1 MINUTE")
    until(lambda: run("SELECT id FROM copied") == [(-1,)] or time.sleep(0.1))
    assert suite.raises(pymysql.MySQLError, lambda: run("ALTER TABLE copied DROP at")).args[0] == 1221
    run("ALTER TABLE copied REMOVE TTL")
    run("ALTER TABLE copied DROP at")


if __name__ == "__main__":
    suite.run(sys.modules[__name__])
