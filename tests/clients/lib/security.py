"""The arguments are the folder of the programs and the directory of a local cluster, whose nodes it then runs itself."""

import atexit
import base64
import contextlib
import http.client
import json
import secrets
import shutil
import signal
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
        root.execute("CREATE TABLE copied AS SELECT AES_ENCRYPT(id, 'hunter2') v FROM u WHERE id = 1")
        suite.raises(pymysql.Error, lambda: root.execute("CREATE TABLE twice (v CHAR(7) UNIQUE) SELECT 'hunter2' v UNION ALL SELECT 'hunter2'"))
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
        ("ddl", "root@localhost", "CREATE TABLE copied AS SELECT AES_ENCRYPT(id, ?) v FROM u WHERE id = ?", False),
        ("ddl", "root@localhost", "CREATE TABLE twice (v CHAR(?) UNIQUE) SELECT ? v UNION ALL SELECT ?", True),
        ("ddl", "root@localhost", "CREATE PROCEDURE p() DROP TABLE u", False),
        ("ddl", "root@localhost", "/* attempted by a stored procedure */ DROP TABLE u", False),
        ("ddl", "root@localhost", "CREATE PROCEDURE q() ALTER USER ann IDENTIFIED BY ?", False),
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


def certified(directory, port, node="api1"):
    """A connection that presents a certificate."""
    context = ssl.create_default_context(cafile=directory / "ca.pem")
    context.load_cert_chain(directory / "cert.pem", directory / "key.pem")
    return context.wrap_socket(socket.create_connection(("127.0.0.1", NODES[node][port]), 60), server_hostname="localhost")


SCHEMA_CHANGE = json.dumps({"sql": "DROP TABLE IF EXISTS d.missing"})
GREETINGS = {
    "redis_port": (b"PING\r\n", b"+PONG"),
    "memcached_port": (b"version\r\n", b"VERSION"),
    "http_port": (b"GET /v1/tables HTTP/1.1\r\nHost: localhost\r\n\r\n", b"HTTP/1.1 200"),
}


def is_served(stream, port):
    request, reply = GREETINGS.get(port, (b"GET /metrics HTTP/1.1\r\nHost: localhost\r\n\r\n", b"HTTP/1.1 200"))
    stream.sendall(request)
    return stream.recv(10000).startswith(reply)


def test_audit_entries_name_the_certificate():
    def action():
        for port in "redis_port", "memcached_port":
            with certified(CERTS / "ops", port) as stream:
                assert is_served(stream, port)
        connection = http.client.HTTPConnection("localhost")
        connection.sock = certified(CERTS / "ops", "http_port")
        connection.request("POST", "/v1/sql", SCHEMA_CHANGE, {"Content-Type": "application/json"})
        assert connection.getresponse().status == 200
        fails("--tls", CERTS / "ops", "table", "drop", "d.missing")

    succeeds("certs", "--dir", CERTS, "add", "ops")
    entries = audited(action)
    assert [(entry["event"], entry["protocol"], entry["user"]) for entry in entries] == [
        ("login", "Redis", "ops"),
        ("login", "memcached", "ops"),
        ("login", "HTTP", "ops"),
        ("ddl", "SQL", "ops"),
        ("login", "gRPC", "ops"),
        ("ddl", "gRPC", "ops"),
    ], entries


def test_revocation_closes_the_connections_of_that_certificate():
    def open_all(name):
        streams = {port: certified(CERTS / name, port) for port in GREETINGS}
        assert all(is_served(stream, port) for port, stream in streams.items())
        return streams

    def is_closed(stream):
        try:
            while stream.recv(10000):
                pass
        except TimeoutError:
            return False
        except OSError:
            pass
        return True

    def ports_of(process):
        """The remote ports of its established connections."""
        sockets = set()
        for descriptor in Path(f"/proc/{process.pid}/fd").iterdir():
            with contextlib.suppress(FileNotFoundError):
                sockets.add(str(descriptor.readlink()))
        rows = (line.split() for line in Path("/proc/net/tcp").read_text().splitlines()[1:])
        return {int(row[2].split(":")[1], 16) for row in rows if row[3] == "01" and f"socket:[{row[9]}]" in sockets}

    succeeds("certs", "--dir", CERTS, "add", "thief")
    # The copy does not get the revocation list, so only the nodes can close its connections.
    stolen = shutil.copytree(CERTS / "thief", DIR / "stolen")
    revoked, others = open_all("thief"), open_all("client")
    api = f"127.0.0.1:{NODES['api1']['grpc_port']}"
    command = [BIN / "twofold", "--tls", stolen]
    quiet = {"stdout": subprocess.DEVNULL, "stderr": subprocess.DEVNULL}
    processes["grpc"] = subprocess.Popen([*command, "sql", "--api", api, "-e", "DO SLEEP(600)"], **quiet)
    processes["native"] = subprocess.Popen([*command, "backup", "follow", "--mgm", MANAGEMENT, "--to", DIR / "archive"], **quiet)
    data_ports = {node["port"] for node in CONFIG["data"]}
    eventually(lambda: connect().execute("SELECT 1 FROM twofold.connections WHERE statement LIKE 'DO SLEEP%'"))
    eventually(lambda: data_ports <= ports_of(processes["native"]))
    # A stopped client neither reconnects nor leaves by itself.
    processes["native"].send_signal(signal.SIGSTOP)

    succeeds("certs", "--dir", CERTS, "revoke", "thief")
    assert {port: is_closed(stream) for port, stream in revoked.items()} == dict.fromkeys(GREETINGS, True)
    assert processes["grpc"].wait(60) != 0
    eventually(lambda: not connect().execute("SELECT 1 FROM twofold.connections WHERE statement LIKE 'DO SLEEP%'"))
    eventually(lambda: not ports_of(processes["native"]))
    processes["native"].kill()
    assert all(is_served(stream, port) for port, stream in others.items()) and is_ready(WITH_TLS)


def conditions():
    status = json.loads(twofold(*WITH_TLS, "status", "--json").stdout)
    return [(condition["name"], condition["node"]) for condition in status["conditions"]]


def test_a_node_with_a_revoked_certificate_is_cut_off_and_reported_until_it_has_a_new_one():
    def is_reported(command):
        report = twofold(*WITH_TLS, command).stdout
        return all(f"{name} uses a certificate that has been revoked" in report for name in ("data2", "api2")) and report

    for name in "data2", "api2":
        succeeds("certs", "--dir", CERTS, "revoke", name)
    expected = [("TwofoldCertificateRevoked", "api2"), ("TwofoldCertificateRevoked", "data2")]
    eventually(lambda: sorted(conditions()) == expected)
    eventually(lambda: twofold(*WITH_TLS, "status").returncode != 0)
    eventually(lambda: connect().execute("INSERT INTO d.t VALUES ('without data2')"))
    # A node that starts with the certificate never opens its ports.
    processes["api2"].kill()
    processes["api2"].wait()
    start("api2", ["--tls", CERTS / "api2"])
    # This outlasts the condition that was found in its previous process.
    time.sleep(10)
    for command in "status", "doctor":
        report = eventually(lambda command=command: is_reported(command))
        assert "`twofold certs init`" in report, report
    succeeds("certs", "--dir", CERTS, "init", DIR / "twofold.toml")
    eventually(lambda: is_ready(WITH_TLS) and not conditions())
    assert connect("api2").execute("SELECT 1 FROM d.t WHERE id = 'without data2'") == 1


def test_a_node_whose_certificate_was_replaced_before_its_revocation_reconnects():
    def reloads():
        return (DIR / "data1.log").read_text().count("reloaded")

    before = reloads()
    old = succeeds("certs", "--dir", CERTS, "add", "data1").split("certs revoke ")[1].strip("`\n")
    eventually(lambda: reloads() > before)
    succeeds("certs", "--dir", CERTS, "revoke", old)
    eventually(lambda: "closing the connections of 'data1'" in (DIR / "data2.log").read_text())
    assert connect().execute("INSERT INTO d.t VALUES ('replaced')") == 1
    eventually(lambda: is_ready(WITH_TLS) and not conditions())


def test_a_node_that_starts_with_an_expired_certificate_picks_up_the_renewed_one():
    def expire(directory):
        """Certifies the key again, for this second only."""
        request = ["openssl", "req", "-new", "-key", directory / "key.pem", "-subj", f"/CN={directory.name}"]
        sign = ["openssl", "x509", "-req", "-days", "0", "-copy_extensions", "copy", "-set_serial", str(secrets.randbits(63))]
        sign += ["-CA", CERTS / "ca/ca.pem", "-CAkey", CERTS / "ca/key.pem", "-out", directory / "cert.pem"]
        subprocess.run(sign, input=subprocess.check_output([*request, "-addext", "subjectAltName=IP:127.0.0.1"]), check=True)
        time.sleep(1.1)

    names = "mgm3", "data2", "api2"
    for name in names:
        processes[name].terminate()
        processes[name].wait()
        expire(CERTS / name)
        start(name, ["--tls", CERTS / name])
    for name in "data2", "api2":
        eventually(lambda name=name: "our certificate, which has expired" in (DIR / f"{name}.log").read_text())
    assert not is_ready(WITH_TLS)
    assert ", ".join(names) in succeeds("certs", "--dir", CERTS, "init", DIR / "twofold.toml")
    eventually(lambda: is_ready(WITH_TLS))
    assert [processes[name].poll() for name in names] == [None] * 3


def serves(directory, port, node="api1"):
    try:
        with certified(directory, port, node) as stream:
            return is_served(stream, port)
    except OSError:
        return False


def test_a_revoked_certificate_is_refused_without_a_restart():
    leaked = DIR / "leaked"
    succeeds("certs", "--dir", CERTS, "add", "laptop")
    shutil.copytree(CERTS / "laptop", leaked)
    assert twofold("--tls", leaked, "show").returncode == 0 and serves(leaked, "redis_port")
    succeeds("certs", "--dir", CERTS, "revoke", "laptop")
    eventually(lambda: twofold("--tls", leaked, "show").returncode != 0 and not serves(leaked, "redis_port"))
    assert "(revoked)" in succeeds("certs", "--dir", CERTS, "show")
    assert is_ready(WITH_TLS) and serves(CERTS / "client", "redis_port")
    succeeds("certs", "--dir", CERTS, "add", "laptop")
    succeeds("--tls", CERTS / "laptop", "show")
    succeeds("certs", "--dir", CERTS, "add", "other")
    succeeds("certs", "--dir", CERTS, "revoke", CERTS / "other/cert.pem")
    eventually(lambda: twofold("--tls", CERTS / "other", "show").returncode != 0)
    fails("--tls", leaked, "show")
    assert "was not issued" in fails("certs", "--dir", CERTS, "revoke", CERTS / "ca/ca.pem")


def test_the_cluster_refuses_the_certificates_of_replaced_and_removed_nodes():
    def accepts(directory):
        """Whether a management node, a data node and an API node each accept it."""
        return [twofold("--tls", directory, "show").returncode == 0, serves(directory, "port", "data1"), serves(directory, "redis_port")]

    def restart(name):
        processes[name].terminate()
        processes[name].wait()
        start(name, ["--tls", CERTS / name])

    # The cluster must follow a renewal, and must not refuse the certificate that it replaces.
    renewed, reloads = shutil.copytree(CERTS / "data2", DIR / "renewed"), (DIR / "data2.log").read_text().count("reloaded")
    succeeds("certs", "--dir", CERTS, "add", "data2")
    eventually(lambda: (DIR / "data2.log").read_text().count("reloaded") > reloads)
    dead_host = shutil.copytree(CERTS / "data2", DIR / "dead host")
    # It exits only if it keeps its connections until it has learned of its removal.
    succeeds(*WITH_TLS, "node", "remove", "mgm3")
    assert processes["mgm3"].wait(60) == 78
    eventually(lambda: not any(accepts(CERTS / "mgm3")))
    time.sleep(2.5)  # The leader looks at each node every 2 s.

    processes["data2"].terminate()
    processes["data2"].wait()
    eventually(lambda: twofold(*WITH_TLS, "node", "replace", "data2", "--host", "127.0.0.2").returncode == 0)
    succeeds("certs", "--dir", CERTS, "add", "data2", "127.0.0.2")
    assert all(accepts(dead_host))
    start("data2", ["--tls", CERTS / "data2"])
    eventually(lambda: not any(accepts(dead_host)))
    for name in "mgm1", "api1":
        restart(name)
    eventually(lambda: is_ready(WITH_TLS))
    assert not any(accepts(dead_host)) and all(accepts(renewed))

    dead_host = shutil.copytree(CERTS / "api2", DIR / "same address")
    processes["api2"].terminate()
    processes["api2"].wait()
    eventually(lambda: twofold(*WITH_TLS, "node", "replace", "api2", "--host", "127.0.0.1").returncode == 0)
    succeeds("certs", "--dir", CERTS, "add", "api2")
    start("api2", ["--tls", CERTS / "api2"])
    eventually(lambda: not any(accepts(dead_host)))


suite.run(sys.modules[__name__])
