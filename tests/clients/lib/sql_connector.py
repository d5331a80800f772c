"""mysql-connector-python against a cluster, by its own protocol and by MySQL's C library: users, types, prepared statements."""

import datetime
import decimal
import os
import sys
import tempfile

import mysql.connector

import suite

PORT = int(os.environ["SQL_PORT"])
BOTH = (True, False)


def connect(pure, **options):
    settings = {"host": "127.0.0.1", "port": PORT, "user": "root", "use_pure": pure, "connection_timeout": 60}
    return mysql.connector.connect(**(settings | options))


def run(c, text, values=(), **options):
    with c.cursor(**options) as cursor:
        cursor.execute(text, values)
        return cursor.fetchall() if cursor.with_rows else cursor.rowcount


def number(call):
    return suite.raises(mysql.connector.Error, call).errno


def test_users_show_their_passwords():
    root = connect(True)
    run(root, "CREATE DATABASE IF NOT EXISTS theirs")
    run(root, "DROP USER IF EXISTS 'app'@'localhost'")
    run(root, "CREATE USER 'app'@'localhost' IDENTIFIED BY 'päss'")
    run(root, "GRANT ALL ON theirs.* TO 'app'@'localhost'")
    for pure in BOTH:
        for plugin in ("mysql_native_password", "caching_sha2_password", None):
            options = {"auth_plugin": plugin} if plugin else {}
            if plugin == "mysql_native_password" and not pure:
                continue  # The library is without it.
            app = connect(pure, user="app", password="päss", database="theirs", **options)
            assert run(app, "SELECT CURRENT_USER(), DATABASE()") == [("app@localhost", "theirs")], (pure, plugin)
            assert number(lambda: run(app, "USE mysql")) == 1044
            assert number(lambda: connect(pure, user="app", password="pass", **options)) == 1045, (pure, plugin)
        assert number(lambda: connect(pure, user="app")) == 1045
        app.cmd_change_user("root", "", "")
        assert run(app, "SELECT CURRENT_USER()") == [("root@localhost",)]


def test_values_come_back():
    row = (
        1, 2**63 - 1, decimal.Decimal("-1.50"), 0.25, "ä'\\\"%\n", b"\x00\xff'", datetime.date(2024, 2, 29),
        datetime.datetime(2024, 2, 29, 1, 2, 3, 456789), None,
    )
    for pure in BOTH:
        c = connect(pure, autocommit=True)
        run(c, "CREATE DATABASE IF NOT EXISTS connector")
        c.database = "connector"
        run(c, "DROP TABLE IF EXISTS t")
        run(c, "CREATE TABLE t (id INT PRIMARY KEY, u BIGINT UNSIGNED, d DECIMAL(10,2), f DOUBLE, s VARCHAR(20), b VARBINARY(20), "
               "day DATE, at DATETIME(6), n INT)")
        for prepared in (False, True):
            with c.cursor(prepared=prepared) as cursor:
                cursor.execute(f"INSERT INTO t VALUES ({', '.join(['%s'] * len(row))})", row)
                assert cursor.rowcount == 1
                cursor.execute("SELECT * FROM t WHERE id = %s", (1,))
                found = [tuple(bytes(v) if isinstance(v, bytearray) else v for v in r) for r in cursor.fetchall()]
                assert found == [row], (pure, prepared, found)
                cursor.execute("DELETE FROM t")


def test_procedures_return_rows_and_out_parameters():
    for pure in BOTH:
        c = connect(pure, database="connector", autocommit=True)
        run(c, "CREATE PROCEDURE p(a INT, INOUT b DECIMAL(5,2)) BEGIN SELECT a; SET b = a * b; END")
        with c.cursor() as cursor:
            assert cursor.callproc("p", (3, "1.5")) == (3, decimal.Decimal("4.50"))
            assert [result.fetchall() for result in cursor.stored_results()] == [[(3,)]]
        run(c, "DROP PROCEDURE p")


def test_transactions_and_errors():
    for pure in BOTH:
        c, other = connect(pure, database="connector"), connect(pure, database="connector", autocommit=True)
        run(c, "DROP TABLE IF EXISTS t")
        run(c, "CREATE TABLE t (id INT AUTO_INCREMENT PRIMARY KEY, s VARCHAR(9) UNIQUE)")
        c.start_transaction(isolation_level="READ COMMITTED")
        with c.cursor(dictionary=True) as cursor:
            cursor.executemany("INSERT INTO t (s) VALUES (%s)", [("a",), ("b",), ("c",)])
            assert cursor.rowcount == 3 and cursor.lastrowid > 0
            cursor.execute("SELECT s FROM t ORDER BY s LIMIT 1")
            assert cursor.fetchall() == [{"s": "a"}]
        assert c.in_transaction and run(other, "SELECT COUNT(*) FROM t") == [(0,)]
        c.commit()
        assert run(other, "SELECT COUNT(*) FROM t") == [(3,)]
        assert number(lambda: run(c, "INSERT INTO t (s) VALUES ('a')")) == 1062
        c.rollback()
        c.reset_session()
        c.ping()
        assert run(c, "SELECT @@autocommit") == [(0,)] or pure is False


def test_a_connection_is_killed():
    for pure in BOTH * 3:
        c, other = connect(pure), connect(pure)
        # Freeing these takes a while, during which the closed connection must already be unknown.
        for n in range(20):
            run(other, f"PREPARE s{n} FROM 'SELECT RAND() IN ({', '.join(['RAND() + 1'] * 1000)})'")
        assert any(row[0] == other.connection_id for row in run(c, "SHOW PROCESSLIST"))
        run(c, f"KILL {other.connection_id}")
        assert number(lambda: run(other, "SELECT 1")) in (-1, 2006, 2013, 2055), "it is gone"
        assert number(lambda: run(c, f"KILL {other.connection_id}")) == 1094


def test_connections_are_encrypted():
    """The library asks for TLS wherever it is offered."""
    certificate = os.environ["CERTIFICATE"]
    root = connect(True, ssl_disabled=True)
    assert run(root, "SHOW STATUS LIKE 'Ssl_cipher'") == [("Ssl_cipher", "")]
    run(root, "DROP USER IF EXISTS safe")
    run(root, "CREATE USER safe IDENTIFIED BY 'x' REQUIRE SSL")
    for pure in BOTH:
        c = connect(pure, user="safe", password="x", ssl_ca=certificate, ssl_verify_cert=True, ssl_verify_identity=True)
        assert dict(run(c, "SHOW STATUS LIKE 'Ssl_%'"))["Ssl_version"] == "TLSv1.3"
        large = "x" * (1 << 20)
        assert run(c, f"SELECT '{large}'") == [(large,)]
        assert number(lambda: connect(pure, user="safe", password="x", ssl_disabled=True)) == 1045
    with open(certificate, "rb+") as file:
        good = file.read()
        file.truncate(0)
        assert number(lambda: run(root, "ALTER INSTANCE RELOAD TLS")) == 3888
        assert run(connect(True, ssl_ca=certificate_of(good)), "SELECT 1") == [(1,)], "what was there stays"
        file.seek(0)
        file.write(good)
    run(root, "ALTER INSTANCE RELOAD TLS")


def certificate_of(text):
    with tempfile.NamedTemporaryFile(delete=False) as file:
        file.write(text)
    return file.name


if __name__ == "__main__":
    suite.run(sys.modules[__name__])
