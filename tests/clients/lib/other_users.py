"""What the Unix user `nobody` gets from a cluster with default settings. Runs as root, which owns the nodes."""

import base64
import contextlib
import http.client
import os
import socket
import subprocess
import sys
import time
import tomllib
from pathlib import Path

import mysql.connector
import suite

NOBODY = 65534
DIR, TWOFOLD = Path(os.environ["CLUSTER_DIR"]), os.environ["TWOFOLD"]
CONFIG = tomllib.loads((DIR / "twofold.toml").read_text())
MGM, DATA, API = (CONFIG[kind][0] for kind in ("mgm", "data", "api"))
ENVIRONMENT = {"TWOFOLD_MGM": f"127.0.0.1:{MGM['port']}", "TWOFOLD_API": f"127.0.0.1:{API['grpc_port']}"}


def twofold(uid, *arguments):
    # The path to the program may be closed to the user.
    with open(TWOFOLD) as program:
        options = {"executable": f"/proc/self/fd/{program.fileno()}", "pass_fds": [program.fileno()], "user": uid, "umask": 0}
        return subprocess.run(["twofold", *arguments], env=ENVIRONMENT, capture_output=True, text=True, check=False, **options)


@contextlib.contextmanager
def sockets_of(uid):
    os.seteuid(uid)
    try:
        yield
    finally:
        os.seteuid(0)


def sql(uid, statement, user="root", password=""):
    login = {"user": user, "password": password, "autocommit": True, "use_pure": True, "ssl_disabled": True}
    with sockets_of(uid):
        connection = mysql.connector.connect(host="127.0.0.1", port=API["sql_port"], **login)
    with connection:
        return connection.get_rows()[0] if "columns" in connection.cmd_query(statement) else None


def sql_error(*arguments):
    return suite.raises(mysql.connector.Error, lambda: sql(*arguments)).errno


def connect(uid, port):
    with sockets_of(uid):
        stream = socket.socket()
    stream.settimeout(60)
    stream.connect(("127.0.0.1", port))
    return stream


def reply(uid, port, request):
    with connect(uid, API[port]) as stream:
        stream.sendall(request + b"\r\n")
        return stream.recv(1000).split()[0].decode()


def status(uid, port, path, method="GET", login=None):
    headers = {"Origin": f"http://127.0.0.1:{port}"}
    headers |= {"Authorization": "Basic " + base64.b64encode(login).decode()} if login else {}
    with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port)) as connection:
        connection.sock = connect(uid, port)
        connection.request(method, path, headers=headers)
        return connection.getresponse().status


def until(condition):
    end = time.monotonic() + 60
    while not condition():
        assert time.monotonic() < end
        time.sleep(0.02)


def open_paths():
    return [str(path) for path in DIR.rglob("*") if path.exists() and path.stat().st_mode & 0o077]


# The driver imports this plugin on first use, which `nobody` may be unable to do.
sql(0, "CREATE USER with_password IDENTIFIED BY 'secret'")
sql(0, "SELECT 1", "with_password", "secret")
sql(0, "CREATE USER without_password")
sql(0, "CREATE TABLE twofold.private (v VARCHAR(20) PRIMARY KEY) SELECT 'hunter2' v")


def test_client_ports_need_a_password():
    for user in "root", "without_password":
        assert sql(0, "SELECT 1", user) == [(1,)] and sql_error(NOBODY, "SELECT 1", user) == 1045
        assert [status(uid, API["http_port"], "/v1/tables", login=f"{user}:".encode()) for uid in (0, NOBODY)] == [200, 401]
    assert [status(uid, API["http_port"], "/v1/tables") for uid in (0, NOBODY)] == [200, 401]
    assert "authentication required" in twofold(NOBODY, "sql", "-e", "SELECT 1").stderr
    assert sql(NOBODY, "SELECT 1", "with_password", "secret") == [(1,)]
    assert status(NOBODY, API["http_port"], "/v1/tables", login=b"with_password:secret") == 200


def test_the_ports_of_management_and_data_nodes_are_closed():
    for command in ["show"], ["config", "set", "idle_transaction_ms", "70000"]:
        assert "Unix user" in twofold(NOBODY, *command).stderr and twofold(0, *command).returncode == 0
    # Records a native client's hello, to send it to each port.
    with socket.create_server(("127.0.0.1", 0)) as server:
        client = subprocess.Popen([TWOFOLD, "replication", "status", "--mgm", f"127.0.0.1:{server.getsockname()[1]}"])
        with server.accept()[0] as stream:
            hello = stream.recv(1000)
        client.kill()
        client.wait()
    for port in MGM["port"], DATA["port"]:
        for family, address in (socket.AF_INET, ("127.0.0.1", port)), (socket.AF_UNIX, f"\0twofold/127.0.0.1:{port}"):
            for uid in 0, NOBODY:
                with sockets_of(uid), socket.socket(family) as stream:
                    stream.connect(address)
                    stream.sendall(hello)
                    assert (b"Unix user" in stream.recv(1000)) == (uid == NOBODY), (address, uid)


def test_only_health_and_metrics_are_open():
    for port in MGM["web_port"], API["metrics_port"]:
        assert [status(NOBODY, port, path) for path in ("/health", "/metrics")] == [200, 200]
    assert status(NOBODY, API["http_port"], "/health") == status(NOBODY, DATA["port"], "/metrics") == 200
    reports = ["/statements", "/tables", "/locks"]
    for port, paths in (API["metrics_port"], reports), (MGM["web_port"], [*reports, "/", "/events", "/groups", "/load"]):
        for path in paths:
            assert [status(uid, port, path) for uid in (0, NOBODY)] == [200, 403], path
    for path in "/kill?connection=1", "/restart?node=none":
        assert [status(uid, MGM["web_port"], path, "POST") for uid in (0, NOBODY)] == [409, 403], path


def test_files_are_private_whatever_the_umask():
    for command in ["backup", "create", "--to", DIR / "backup"], ["export", "twofold.private", DIR / "rows.csv"]:
        result = twofold(0, *command)
        assert result.returncode == 0, result
    assert not open_paths(), open_paths()
    # As an earlier release has left them.
    for path in DIR / "data1", DIR / "data1.log", *(DIR / "data1").iterdir():
        path.chmod(path.stat().st_mode | 0o055)
    assert twofold(0, "cluster", "--dir", DIR, "restart", "data1").returncode == 0
    assert not open_paths(), open_paths()


def test_logs_have_no_values():
    sql(0, "CREATE EVENT twofold.fails ON SCHEDULE AT NOW() DO INSERT INTO twofold.private VALUES ('hunter2')")
    assert sql_error(0, "INSERT INTO twofold.private SELECT IF(SLEEP(1.1), AES_ENCRYPT('a', 'hunter2'), 'hunter2')") == 1062

    def logs():
        return "".join(log.read_text() for log in DIR.glob("*.log"))

    until(lambda: "AES_ENCRYPT" in logs() and "event twofold.fails has failed" in logs())
    assert "hunter2" not in logs()


def test_passwords_leave_the_process_list():
    with socket.create_server(("127.0.0.1", 0)) as server:
        address = f"127.0.0.1:{server.getsockname()[1]}"
        url, statement = f"mysql://ann:hunter2@{address}", "CREATE USER ann IDENTIFIED BY 'hunter2'"
        for command in ["mysql", "check", "--from", url], ["sql", "--api", address, "-e", statement]:
            process = subprocess.Popen([TWOFOLD, *command], env=ENVIRONMENT)
            with server.accept()[0]:
                listed = Path(f"/proc/{process.pid}/cmdline").read_text()
                process.kill()
                process.wait()
            assert address in listed and "hunter2" not in listed, listed


def test_redis_and_memcached_are_open_until_root_has_a_password():
    def replies(uid):
        return [reply(uid, "redis_port", b"SET a 1"), reply(uid, "memcached_port", b"set a 0 0 1\r\n1")]

    assert replies(NOBODY) == ["+OK", "STORED"]
    assert reply(NOBODY, "redis_port", b'AUTH without_password ""') == "-WRONGPASS"
    sql(0, "ALTER USER root@localhost IDENTIFIED BY 'secret'")
    for uid in 0, NOBODY:
        assert replies(uid) == ["-NOAUTH", "CLIENT_ERROR"] and sql_error(uid, "SELECT 1") == 1045
        assert status(uid, API["http_port"], "/v1/tables") == 401
    assert twofold(0, "show").returncode == 0


suite.run(sys.modules[__name__])
