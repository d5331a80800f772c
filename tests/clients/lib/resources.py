"""Real nodes with slow or failing name resolution, occupied ports and memory limits."""

import collections
import contextlib
import json
import os
import random
import re
import signal
import socket
import struct
import subprocess
import sys
import tempfile
import time
import urllib.request
from pathlib import Path

import pymysql
import suite

BIN = os.environ["BIN"]
PATIENCE = 90
# Longer than the timeouts for connecting, handshakes and reading metrics.
SLOW = int(os.environ.get("LOOKUP_SECONDS", "3"))
NODES = {"mgm1": ("mgm", 1), "data1": ("data", 11), "data2": ("data", 12), "api1": ("api", 21)}
PORTS = {"mgm": ["port", "web_port"], "data": ["port"], "api": ["grpc_port", "memcached_port", "sql_port", "metrics_port"]}


def eventually(condition):
    end = time.monotonic() + PATIENCE
    while not condition():
        assert time.monotonic() < end, "timed out"
        time.sleep(0.1)


class Cluster(contextlib.ExitStack):
    """Nodes that are started one by one, each under its own host name."""

    def __init__(self):
        super().__init__()
        self.dir = Path(self.enter_context(tempfile.TemporaryDirectory()))
        self.env = {**os.environ, "LD_PRELOAD": os.environ["RESOLVER"], "TEST_HOSTS": str(self.dir)}
        self.processes = {}
        self.ports = {node: {key: self.reserve() for key in PORTS[kind]} for node, (kind, _) in NODES.items()}
        for node in NODES:
            self.resolve(node, "127.0.0.1")
        self.configure()

    def __exit__(self, kind, *rest):
        for log in self.dir.glob("*.log") if kind else []:
            print(f"{log.name}:\n{log.read_text()[-2000:]}", file=sys.stderr)
        return super().__exit__(kind, *rest)

    def reserve(self):
        reserved = self.enter_context(socket.socket())
        reserved.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        reserved.bind(("127.0.0.1", 0))
        return reserved.getsockname()[1]

    def configure(self, data_memory="16MiB"):
        text = f"[cluster]\ndata_memory = '{data_memory}'\n"
        for node, (kind, number) in NODES.items():
            text += f"[[{kind}]]\nid = {number}\nhost = '{node}.test'\n" + ("workers = 1\n" if kind == "data" else "")
            text += "".join(f"{key} = {port}\n" for key, port in self.ports[node].items())
        (self.dir / "twofold.toml").write_text(text)
        self.env["TWOFOLD_MGM"] = f"mgm1.test:{self.ports['mgm1']['port']}"

    def resolve(self, node, address, seconds=0):
        (self.dir / f"{node}.test").write_text(f"{seconds} {address}")

    def spawn(self, name, program, *arguments, limit=""):
        with open(self.dir / f"{name}.log", "w") as log:
            env = {**self.env, "TWOFOLD_MEMORY_LIMIT": limit}
            process = subprocess.Popen([f"{BIN}/{program}", *map(str, arguments)], env=env, stdout=log, stderr=log)
        self.processes[name] = process
        self.callback(process.wait)
        self.callback(process.kill)
        return process

    def start(self, node, *arguments, limit=""):
        kind, number = NODES[node]
        arguments += ("--config", self.dir / "twofold.toml") if kind == "mgm" else ()
        arguments += ("--dir", self.dir / node) if kind != "api" else ()
        return self.spawn(node, f"twofold-{kind}node", "--id", number, *arguments, limit=limit)

    def stop(self, node):
        self.processes[node].terminate()
        self.processes[node].wait(PATIENCE)

    def run(self, *arguments, code=0, limit=""):
        assert self.spawn("cli", "twofold", *arguments, limit=limit).wait(PATIENCE) == code
        return self.log("cli")

    def log(self, name):
        return (self.dir / f"{name}.log").read_text()

    def await_log(self, name, text, times=1):
        eventually(lambda: self.processes[name].poll() is not None or self.log(name).count(text) >= times)
        assert self.processes[name].poll() is None, f"{name} exited with {self.processes[name].returncode}"

    def await_up(self, management="127.0.0.1"):
        def all_up():
            command = [f"{BIN}/twofold", "show", "--mgm", f"{management}:{self.ports['mgm1']['port']}"]
            lines = subprocess.run(command, env=self.env, capture_output=True, text=True, check=False).stdout.splitlines()
            return sum(line.startswith("data") and "up" in line.split() for line in lines) == 2

        eventually(all_up)
        self.await_log("api1", "serves gRPC")

    def local(self):
        """The arguments of `twofold` for a local cluster, which is stopped at the end."""
        arguments = ["cluster", "--dir", self.dir / "local"]
        self.callback(lambda: self.spawn("stop", "twofold", *arguments, "stop").wait())
        return arguments

    def occupy(self, port=0):
        """Another program's outgoing connection. It leaves no TIME_WAIT state, which would take a minute."""
        server = self.enter_context(socket.create_server(("127.0.0.1", 0)))
        connection = self.enter_context(socket.create_connection(server.getsockname(), source_address=("127.0.0.1", port)))
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        return connection


def free_offset():
    """An offset that other tests do not use, and that puts the gRPC port in the ephemeral range."""
    while True:
        offset = random.randrange(100, 900)
        with contextlib.suppress(OSError):
            for port in (1186, 1188, 2202, 2203, 3306, 9464, 11211, 50051):
                with socket.socket() as probe:
                    probe.bind(("127.0.0.1", port + offset))
            return offset


def test_nodes_wait_for_their_name_and_address():
    with Cluster() as cluster:
        (cluster.dir / "data2.test").unlink()
        for node in NODES:
            if node != "data2":
                cluster.resolve(node, "again")
            cluster.start(node)
            cluster.await_log(node, "waiting for the name to resolve")
            cluster.resolve(node, "127.0.0.1")
        cluster.await_up()
        cluster.stop("api1")
        assert cluster.start("api1", "--bind", "not a host").wait(PATIENCE) == 78
        # Only `--bind` has this name, so nothing connects to the address.
        cluster.resolve("floating", "192.0.2.99")
        cluster.start("api1", "--bind", "floating.test")
        cluster.await_log("api1", "waiting for the address")
        cluster.resolve("floating", "127.0.0.1")
        cluster.await_up()


def test_slow_lookups_and_changed_addresses():
    with Cluster() as cluster:
        for node in NODES:
            cluster.resolve(node, "127.0.0.1", SLOW)
        for node in NODES:
            cluster.start(node)
        cluster.await_up()
        clients = [
            cluster.spawn("top", "twofold", "top", "--json"),
            cluster.spawn("doctor", "twofold", "doctor"),
            cluster.spawn("sql", "twofold", "sql", "--api", f"api1.test:{cluster.ports['api1']['grpc_port']}", "-e", "SELECT 1"),
            cluster.spawn("client", "twofold-bench", "lookup", "--phases", "insert", "--rows", 10, "--threads", 1),
        ]
        top, _, sql, client = (client.wait(PATIENCE) for client in clients)
        assert (top, sql, client) == (0, 0, 0)
        assert "4 nodes within" in cluster.log("doctor") and "no response" not in cluster.log("top")

        cluster.stop("mgm1")
        for node in ("mgm1", "data2"):
            cluster.resolve(node, "127.0.0.2", SLOW)
        cluster.start("mgm1")
        cluster.await_up("127.0.0.2")
        angel = cluster.processes["data2"].pid
        starts = cluster.log("data2").count("is listening")
        os.kill(int(Path(f"/proc/{angel}/task/{angel}/children").read_text()), signal.SIGKILL)
        cluster.await_log("data2", "is listening", starts + 1)
        cluster.await_up("127.0.0.2")
        assert "could not report" not in cluster.log("data2")
        socket.create_connection(("127.0.0.2", cluster.ports["data2"]["port"])).close()

        in_flight = collections.Counter()
        for lookup, change in map(str.split, (cluster.dir / "log").read_text().splitlines()):
            in_flight[lookup] += int(change)
            assert in_flight[lookup] <= 1, lookup


def test_nodes_wait_for_an_outgoing_connection_on_their_port():
    with Cluster() as cluster:
        connections = {node: cluster.occupy() for node in NODES}
        for node, (kind, _) in NODES.items():
            cluster.ports[node][PORTS[kind][0]] = connections[node].getsockname()[1]
        cluster.configure()
        for node in NODES:
            cluster.start(node)
            cluster.await_log(node, "waiting for an outgoing connection")
            connections[node].close()
        cluster.await_up()


def test_a_local_cluster_waits_for_its_port_and_fits_its_memory_limit():
    with Cluster() as cluster:
        local, offset = cluster.local(), free_offset()
        connection = cluster.occupy(50051 + offset)
        start = [*local, "start", "--offset", offset, "--workers", 1]
        assert "needs at least" in cluster.run(*start, limit="256MiB", code=1)
        assert f"in use by process {os.getpid()} " in cluster.run(*start, "--timeout", 0, code=1)
        starting = cluster.spawn("start", "twofold", *start, limit="512MiB")
        cluster.await_log("start", "for an outgoing connection")
        connection.close()
        assert starting.wait(PATIENCE) == 0
        assert json.loads(cluster.run(*local, "status", "--json"))["all_serve"]
        cluster.env["TWOFOLD_MGM"] = f"127.0.0.1:{1186 + offset}"
        assert 'data_memory = "30MiB"' in cluster.run("config", "show")
        assert "at most 30MiB" in cluster.run("config", "set", "data_memory", "31MiB", code=1)


def test_memory_limits_are_honoured_or_refused():
    with Cluster() as cluster:
        for node, enough in zip(NODES, ["1GiB", "", "256MiB", "96MiB"], strict=True):
            for limit, text in [("32MiB", "its memory limit is 32 MiB"), ("much", "specify a size")]:
                assert cluster.start(node, limit=limit).wait(PATIENCE) == 78
                assert text in cluster.log(node)
            cluster.start(node, limit=enough)
        cluster.await_up()
        # Other tests share the cores, and a lapsed lease would abort the transactions below.
        for setting in "failure_ms", "lease_ms":
            cluster.run("config", "set", setting, 1500)
        eventually(lambda: re.search("lease duration is now (1500|3000|6000|12000) ms", cluster.run("log")))

        with pymysql.connect(host="127.0.0.1", port=cluster.ports["api1"]["sql_port"], user="root") as connection:
            sql = connection.cursor().execute
            sql("CREATE DATABASE d")
            sql("CREATE TABLE d.t (a INT PRIMARY KEY)")
            sql("INSERT INTO d.t VALUES " + ",".join(f"({n})" for n in range(400)))
            # One row cannot spill to disk, whereas a sort of 40 MB can.
            wide = "SELECT REPEAT('x', 14000000), REPEAT('y', 14000000) FROM d.t ORDER BY -a LIMIT 1"
            assert "allows 24 MiB" in str(suite.raises(pymysql.Error, lambda: sql(wide)))
            assert sql("SELECT a FROM d.t ORDER BY CAST(CONCAT(a, REPEAT('x', 100000)) AS BINARY)") == 400
            connection.commit()

        def in_effect(mib):
            with urllib.request.urlopen(f"http://127.0.0.1:{cluster.ports['data2']['port']}/metrics") as page:
                return f'twofold_worker_data_memory_bytes{{thread="worker0"}} {mib << 20}\n' in page.read().decode()

        assert "data2 allows a `data_memory` of at most 71MiB" in cluster.run("config", "set", "data_memory", "72MiB", code=1)
        cluster.stop("mgm1")
        cluster.configure("1GiB")
        cluster.start("mgm1")
        cluster.await_log("data2", "keeping the previous data_memory")
        cluster.await_up()
        assert in_effect(16)
        cluster.run("config", "set", "data_memory", "71MiB")
        eventually(lambda: in_effect(71))
        assert "at most 71MiB" in cluster.run("config", "unset", "data_memory", code=1)

        # The rows would fit in data_memory, but their transaction would exceed the limit of data2.
        cluster.await_log("data2", "using a transaction_memory of 32 MiB")
        with pymysql.connect(host="127.0.0.1", port=cluster.ports["api1"]["sql_port"], user="root") as connection:
            copy = "INSERT INTO d.t SELECT 400 + x.a * 1600 + y.a * 4 + z.a FROM d.t x, d.t y, d.t z WHERE z.a < 3"
            error = suite.raises(pymysql.Error, lambda: connection.cursor().execute(copy))
            assert "exceed transaction_memory" in str(error)


if __name__ == "__main__":
    suite.run(sys.modules[__name__])
