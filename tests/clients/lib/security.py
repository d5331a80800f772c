"""The arguments are the folder of the programs and the directory of a local cluster, whose nodes it then runs itself."""

import atexit
import base64
import http.client
import json
import secrets
import shutil
import socket
import ssl
import subprocess
import sys
import threading
import time
import tomllib
from pathlib import Path

import pymysql
import suite

BIN, DIR = map(Path, sys.argv[1:])
CONFIG = tomllib.loads((DIR / "twofold.toml").read_text())
NODES = {f"{kind}{number}": node for kind in ("mgm", "data", "api") for number, node in enumerate(CONFIG[kind], 1)}
MANAGEMENT = ",".join(f"127.0.0.1:{node['port']}" for node in CONFIG["mgm"])
SECRET, WRONG_SECRET, CERTS, AUDIT = DIR / "secret", DIR / "wrong secret", DIR / "issued", DIR / "audit.jsonl"
WITH_SECRET, WITH_TLS = ["--secret-file", SECRET], ["--tls", CERTS / "client"]
processes = {}
atexit.register(lambda: [process.kill() for process in processes.values()])


def twofold(*arguments):
    environment = {"TWOFOLD_MGM": MANAGEMENT, "TWOFOLD_API": f"127.0.0.1:{NODES['api1']['grpc_port']}"}
    return subprocess.run([BIN / "twofold", *arguments], env=environment, check=False, capture_output=True, text=True)


def succeeds(*arguments):
    result = twofold(*arguments)
    assert result.returncode == 0, result
    return result.stdout


def fails(*arguments):
    result = twofold(*arguments)
    assert result.returncode != 0, result
    return result.stderr


def eventually(find):
    end = time.monotonic() + 90
    while not (found := find()):
        assert time.monotonic() < end, "not in time"
        time.sleep(0.05)
    return found


def start(name, options):
    command = [BIN / f"twofold-{name[:-1]}node", "--id", str(NODES[name]["id"]), *options]
    command += ["--config", DIR / "twofold.toml"] if name.startswith("mgm") else ["--mgm", MANAGEMENT]
    command += [] if name.startswith("api") else ["--dir", DIR / name]
    command += [] if name.startswith("data") else ["--audit-log", AUDIT]
    with open(DIR / f"{name}.log", "a") as log:
        processes[name] = subprocess.Popen(command, stderr=log)


def connect(api="api1", **login):
    return pymysql.connect(host="127.0.0.1", port=NODES[api]["sql_port"], autocommit=True, **{"user": "root"} | login).cursor()


def is_ready(client):
    apis = [f"127.0.0.1:{node['metrics_port']}" for node in CONFIG["api"]]
    return all(twofold(*client, *command).returncode == 0 for command in [["status"], *(["probe", api] for api in apis)])


def roll(options, client):
    """Restarts one node after the other. An application that retries must lose no row, and the cluster must not restart."""
    acknowledged, is_done = [], threading.Event()
    restart = json.loads(succeeds(*client, "status", "--json"))["restart"]

    def write():
        while not is_done.wait(0.02):
            try:
                key = secrets.token_hex(8)
                connect(secrets.choice(["api1", "api2"])).execute("INSERT INTO d.t VALUES (%s)", key)
                acknowledged.append(key)
            except pymysql.Error:
                pass

    threading.Thread(target=write, daemon=True).start()
    for name in NODES:
        processes[name].terminate()
        processes[name].wait()
        count = len(acknowledged)
        eventually(lambda count=count: len(acknowledged) > count + 1)
        start(name, options(name))
        eventually(lambda: is_ready(client))
    is_done.set()
    expected, cursor = set(acknowledged), connect()
    cursor.execute("SELECT id FROM d.t")
    assert expected <= {key for (key,) in cursor}
    assert json.loads(succeeds(*client, "status", "--json"))["restart"] == restart


def console(method, path, password=None):
    address = f"127.0.0.1:{NODES['mgm1']['web_port']}"
    headers = {"Origin": f"http://{address}"}
    headers |= {"Authorization": "Basic " + base64.b64encode(f"x:{password}".encode()).decode()} if password else {}
    connection = http.client.HTTPConnection(address)
    connection.request(method, path, headers=headers)
    return connection.getresponse().status


def audited(action):
    """Runs the action, and returns the new entries of the audit log. Moving the file away also tests its rotation."""
    AUDIT.replace(DIR / "audit.old")
    action()
    return [json.loads(line) for line in AUDIT.read_text().splitlines()]


for file in SECRET, WRONG_SECRET:
    file.write_text(secrets.token_hex(32) + "\n")
succeeds("certs", "--dir", CERTS, "init", DIR / "twofold.toml")
succeeds("cluster", "--dir", DIR, "stop")
for node_name in NODES:
    start(node_name, [])
eventually(lambda: is_ready([]))
for setup in "CREATE DATABASE d", "CREATE TABLE d.t (id CHAR(16) PRIMARY KEY)":
    connect().execute(setup)


def test_sql_logins_account_changes_and_ddl_are_audited():
    def action():
        root = connect(database="d")
        root.execute("CREATE USER ann IDENTIFIED BY 'hunter2' WITH MAX_USER_CONNECTIONS 5")
        root.execute("GRANT SELECT ON d.* TO ann")
        root.execute("/*!50001 CREATE TABLE u (id INT PRIMARY KEY) */")
        root.execute("INSERT INTO u VALUES (1)")
        root.execute("CREATE TEMPORARY TABLE scratch (id INT)")
        root.execute("CREATE PROCEDURE p() DROP TABLE u")
        root.execute("CALL p()")
        root.execute("CREATE PROCEDURE q() ALTER USER ann IDENTIFIED BY 'hunter2'")
        suite.raises(pymysql.Error, lambda: connect("api2", user="ann", password="wrong"))
        suite.raises(pymysql.Error, lambda: connect("api2", user="ann", password="hunter2").execute("DROP TABLE d.t"))

    entries = audited(action)
    assert [(entry["event"], entry["user"], entry["text"], bool(entry["error"])) for entry in entries] == [
        ("login", "root@localhost", None, False),
        ("account", "root@localhost", "CREATE USER 'ann'@'%' IDENTIFIED BY <secret> MAX_USER_CONNECTIONS 5", False),
        ("account", "root@localhost", "GRANT SELECT ON d.* TO ann", False),
        ("ddl", "root@localhost", "CREATE TABLE u (id INT PRIMARY KEY)", False),
        ("ddl", "root@localhost", "CREATE PROCEDURE p() DROP TABLE u", False),
        ("ddl", "root@localhost", "/* attempted by a stored procedure */ DROP TABLE u", False),
        ("ddl", "root@localhost", "CREATE PROCEDURE q() ALTER USER ann ...", False),
        ("login", "ann", None, True),
        ("login", "ann@%", None, False),
        ("ddl", "ann@%", "DROP TABLE d.t", True),
    ], entries
    assert {entry["node"] for entry in entries} == {node["id"] for node in CONFIG["api"]}
    assert all(entry["peer"].startswith("127.0.0.1:") for entry in entries)
    assert "hunter2" not in AUDIT.read_text() and AUDIT.stat().st_mode & 0o777 == 0o600


def test_other_protocols_and_management_commands_are_audited():
    def action():
        with socket.create_connection(("127.0.0.1", NODES["api1"]["redis_port"])) as redis:
            redis.sendall(b"AUTH ann wrong\r\n")
            assert redis.recv(100).startswith(b"-WRONGPASS")
        fails("table", "drop", "d.missing")
        succeeds("config", "set", "idle_transaction_ms", "70000")
        fails("config", "set", "idle_transaction_ms", "soon")
        succeeds("show")

    entries = [(entry["protocol"], entry["text"] or entry["user"], bool(entry["error"])) for entry in audited(action)]
    assert [entry for entry in entries if entry[1] != "root@localhost"] == [
        ("Redis", "ann", True),
        ("gRPC", "DropTable d.missing", True),
        ("management", "config set idle_transaction_ms 70000", False),
        ("management", "config set idle_transaction_ms soon", True),
    ], entries


def test_a_secret_is_introduced_by_rolling_restarts():
    for mode, client in ("allow", []), ("prefer", []), ("require", WITH_SECRET):
        roll(lambda _, mode=mode: [*WITH_SECRET, "--auth-mode", mode], client)


def test_backup_restore_and_settings_need_the_secret():
    backup, restore = ["backup", "create", "--to", DIR / "b"], ["restore", "--from", DIR / "b", "--table", "d.t", "--overwrite"]
    for command in backup, restore, ["config", "set", "idle_transaction_ms", "80000"]:
        succeeds(*WITH_SECRET, *command)
    assert "--secret-file" in fails("config", "set", "idle_transaction_ms", "1")
    assert "rejected our secret" in fails("--secret-file", WRONG_SECRET, "config", "set", "idle_transaction_ms", "1")
    assert "--secret-file" in fails(*backup)
    assert "d.t" in succeeds(*WITH_SECRET, "table", "list"), "API nodes authenticate users instead"
    sockets = Path("/proc/net/unix").read_text()
    assert not any(f"twofold/127.0.0.1:{node['port']}" in sockets for node in CONFIG["mgm"] + CONFIG["data"]), "they bypass the secret"


def test_the_console_needs_the_secret_only_for_changes():
    assert [console("GET", path) for path in ("/", "/metrics", "/health")] == [200] * 3
    for password, status in (None, 401), ("wrong", 401), (SECRET.read_text().strip(), 409):
        assert console("POST", "/restart?node=nobody", password) == status


def test_tls_is_introduced_by_rolling_restarts():
    for mode in "allow", "prefer":
        roll(lambda name, mode=mode: [*WITH_SECRET, "--tls", CERTS / name, "--auth-mode", mode], WITH_SECRET)
        fails("show")
    roll(lambda name: ["--tls", CERTS / name], WITH_TLS)
    fails(*WITH_SECRET, "show")
    (entry,) = audited(lambda: succeeds(*WITH_TLS, "config", "unset", "idle_transaction_ms"))
    assert (entry["user"], entry["text"]) == ("client", "config unset idle_transaction_ms")


def test_a_revoked_certificate_is_refused_without_a_restart():
    def pings_redis(directory):
        context = ssl.create_default_context(cafile=directory / "ca.pem")
        context.load_cert_chain(directory / "cert.pem", directory / "key.pem")
        address = ("127.0.0.1", NODES["api1"]["redis_port"])
        try:
            with context.wrap_socket(socket.create_connection(address), server_hostname="localhost") as redis:
                redis.sendall(b"PING\r\n")
                return redis.recv(100) == b"+PONG\r\n"
        except OSError:
            return False

    leaked = DIR / "leaked"
    succeeds("certs", "--dir", CERTS, "add", "laptop")
    shutil.copytree(CERTS / "laptop", leaked)
    assert twofold("--tls", leaked, "show").returncode == 0 and pings_redis(leaked)
    succeeds("certs", "--dir", CERTS, "revoke", "laptop")
    eventually(lambda: twofold("--tls", leaked, "show").returncode != 0 and not pings_redis(leaked))
    assert "(revoked)" in succeeds("certs", "--dir", CERTS, "show")
    assert is_ready(WITH_TLS) and pings_redis(CERTS / "client")
    succeeds("certs", "--dir", CERTS, "add", "laptop")
    succeeds("--tls", CERTS / "laptop", "show")
    succeeds("certs", "--dir", CERTS, "add", "other")
    succeeds("certs", "--dir", CERTS, "revoke", CERTS / "other/cert.pem")
    eventually(lambda: twofold("--tls", CERTS / "other", "show").returncode != 0)
    fails("--tls", leaked, "show")
    assert "was not issued" in fails("certs", "--dir", CERTS, "revoke", CERTS / "ca/ca.pem")


suite.run(sys.modules[__name__])
