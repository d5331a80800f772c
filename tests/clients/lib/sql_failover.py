"""A JDBC URL with two hosts and HAProxy, both taken from the manual. api1 is in a combined node, and api2 is separate."""

import os
import re
import subprocess
import sys
from pathlib import Path

import pymysql
import suite
from local_cluster import OFFSET, RETRYABLE, connect, twofold, until

PORT, PROXY = 3306 + OFFSET, 3316 + OFFSET
# The IDs of the API nodes, and a query for that of the session.
COMBINED, SEPARATE, NODE = 21, 22, "SELECT UUID_SHORT() >> 56"
CONNECTION_LOST = {2006, 2013}


def documented(pattern):
    """A part of the manual's section, with this cluster's addresses."""
    text = Path("docs/operating/operations.md").read_text().split("## Client failover\n")[1]
    text = re.search(pattern, text, re.DOTALL)[1].replace(":3306\n", f"127.0.0.1:{PROXY}\n")
    for number, host in enumerate(("db1", "app1")):
        text = re.sub(rf"{host}:3306( check port 9464)?", lambda found, n=number: address(n, found[1]), text)
    return text


def address(node, with_check):
    return f"127.0.0.1:{PORT + node}" + (f" check port {9464 + OFFSET + node}" if with_check else "")


def jdbc(statement):
    print(statement, file=java.stdin, flush=True)
    reply = java.stdout.readline()
    assert reply, "the Java program has exited"
    return reply.strip()


def proxied(node):
    """A new session through HAProxy, if that leads to this node."""
    try:
        sql = connect(PROXY)
        return sql if sql(NODE) == [(node,)] else None
    except pymysql.OperationalError as error:
        assert error.args[0] in {2003, *CONNECTION_LOST}, error
        return None


def is_closed(sql):
    try:
        sql("SELECT 1")
    except pymysql.OperationalError as error:
        assert error.args[0] in CONNECTION_LOST, error
        return True
    return False


def increment(sql):
    try:
        sql("UPDATE shop.t SET n = n + 1")
    except pymysql.MySQLError as error:
        assert error.args[0] in RETRYABLE, error
        return False
    return True


def test_clients_prefer_the_combined_node():
    assert jdbc(NODE) == str(COMBINED) and jdbc("UPDATE t SET n = n + 1") == ""
    assert increment(until(lambda: proxied(COMBINED))) and all(proxied(COMBINED) for _ in range(4))


def test_clients_move_to_the_separate_node():
    old = proxied(COMBINED)
    assert [jdbc("BEGIN"), jdbc("UPDATE t SET n = n + 100")] == ["", ""]
    twofold("cluster", "kill", "data1", "--host")
    assert is_closed(old)
    new = until(lambda: proxied(SEPARATE))
    until(lambda: increment(new))
    # The driver reconnects by itself, and reports that the transaction is lost.
    assert (reply := jdbc("COMMIT")).startswith("error 25S03"), reply
    assert jdbc(NODE) == str(SEPARATE) and jdbc("SELECT n FROM t") == "3"
    assert jdbc("") == "" and jdbc(NODE) == str(SEPARATE) and jdbc("UPDATE t SET n = n + 1") == ""


def test_clients_return():
    old = proxied(SEPARATE)
    twofold("cluster", "restart", "data1")
    new = until(lambda: proxied(COMBINED))
    until(lambda: is_closed(old))
    until(lambda: increment(new))
    assert jdbc(NODE) == str(SEPARATE)
    until(lambda: jdbc("") == "" and jdbc(NODE) == str(COMBINED), seconds=90)
    assert jdbc("SELECT n FROM t") == "5"


if __name__ == "__main__":
    root = connect(PORT)
    root("CREATE DATABASE shop")
    root("CREATE TABLE shop.t (id INT PRIMARY KEY, n INT)")
    root("INSERT INTO shop.t VALUES (1, 0)")
    root("CREATE USER app IDENTIFIED BY 'secret'")
    root("GRANT ALL ON shop.* TO app")
    config = Path(os.environ["TWOFOLD_CLUSTER_DIR"], "haproxy.cfg")
    config.write_text(documented(r"```haproxy\n(.*?)```"))
    program = ["java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-cp", os.environ["DRIVER"], sys.argv[1], documented(r"(jdbc:\S+)")]
    with (
        subprocess.Popen(["haproxy", "-f", config]) as haproxy,
        subprocess.Popen(program, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as java,
    ):
        try:
            suite.run(sys.modules[__name__])
        finally:
            haproxy.kill()
            java.kill()
