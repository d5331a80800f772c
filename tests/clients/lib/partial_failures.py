"""Three management, two data and two API nodes, behind a router that drops packets. The arguments are the folder of the programs
and a scratch directory. It must run in a network namespace of its own, which becomes the router."""

import json
import os
import shutil
import subprocess
import sys
import time
from contextlib import contextmanager
from pathlib import Path

import pymysql
import suite

BIN, SCRATCH = map(Path, sys.argv[1:])
IDS = {"mgm1": 1, "mgm2": 2, "mgm3": 3, "data1": 11, "data2": 12, "api1": 21, "api2": 22}
# Each host is alone in a /30 network, whose first address is the router's.
ADDRESS = {name: f"192.0.2.{4 * place + 2}" for place, name in enumerate(IDS)}
MANAGEMENT = ",".join(ADDRESS[name] for name in IDS if name.startswith("mgm"))
(SCRATCH / "password").write_text("secret")


def sh(command):
    subprocess.run(command, shell=True, check=True)


def eventually(find, seconds=90):
    end = time.monotonic() + seconds
    while not (found := find()):
        assert time.monotonic() < end, "not in time"
        time.sleep(0.05)
    return found


def make_host(name):
    """Returns the process that holds the host's network namespace."""
    pid = subprocess.Popen(["unshare", "--net", "sleep", "infinity"]).pid
    eventually(lambda: os.readlink(f"/proc/{pid}/ns/net") != os.readlink("/proc/self/ns/net"))
    router = f"192.0.2.{int(ADDRESS[name].split('.')[3]) - 1}"
    sh(f"ip link add name {name} type veth peer name eth netns {pid}")
    sh(f"ip address add {router}/30 dev {name} && ip link set {name} up")
    for command in f"address add {ADDRESS[name]}/30 dev eth", "link set lo up", "link set eth up", f"route add default via {router}":
        sh(f"nsenter --target {pid} --net ip {command}")
    return pid


sh("ip link set lo up && echo 1 >/proc/sys/net/ipv4/ip_forward")
HOSTS = {name: make_host(name) for name in IDS}


def connect(api):
    return pymysql.connect(host=ADDRESS[api], user="root", password="secret", autocommit=True, read_timeout=60).cursor()


class Cluster:
    def __init__(self, has_tls):
        self.dir = SCRATCH / ("tls" if has_tls else "plain")
        self.dir.mkdir()
        self.has_tls, self.processes, self.rows = has_tls, {}, 0
        config = self.dir / "twofold.toml"
        sections = (f"[[{name[:-1]}]]\nid = {id}\nhost = '{ADDRESS[name]}'\n" for name, id in IDS.items())
        # Other tests share the cores. The simulator checks the default timing.
        timing = "" if os.environ.get("DEFAULT_TIMING") else "failure_ms = 3000\nlease_ms = 1500\n"
        config.write_text(f"[cluster]\nreplicas = 2\n{timing}" + "".join(sections))
        if has_tls:
            subprocess.run([BIN / "twofold", "certs", "--dir", self.dir / "certs", "init", config], check=True, capture_output=True)
        for name in IDS:
            self.start(name)
        eventually(lambda: self.twofold("status", "--strict").returncode == 0)
        eventually(lambda: all(self.twofold("probe", f"{ADDRESS[api]}:9464").returncode == 0 for api in ("api1", "api2")))
        self.cursors = [connect("api1"), connect("api2")]
        self.cursors[0].execute("CREATE DATABASE d")
        self.cursors[0].execute("CREATE TABLE d.t (id INT PRIMARY KEY)")
        self.write()

    def start(self, name, certificate=None):
        options = ["--config", self.dir / "twofold.toml"] if name.startswith("mgm") else ["--mgm", MANAGEMENT]
        options += ["--sql-password-file", SCRATCH / "password"] if name.startswith("api") else ["--dir", self.dir / name]
        options += ["--tls", certificate or self.dir / "certs" / name] if self.has_tls else ["--insecure"]
        program = [BIN / f"twofold-{name[:-1]}node", "--id", str(IDS[name]), *options]
        with open(self.dir / f"{name}.log", "a") as log:
            self.processes[name] = subprocess.Popen(["nsenter", f"--target={HOSTS[name]}", "--net", *program], stderr=log)

    def stop(self):
        for process in self.processes.values():
            process.kill()
            process.wait()

    def twofold(self, *arguments):
        environment = {"TWOFOLD_MGM": MANAGEMENT} | ({"TWOFOLD_TLS": str(self.dir / "certs/client")} if self.has_tls else {})
        return subprocess.run([BIN / "twofold", *arguments], env=environment, capture_output=True, text=True)

    def status(self):
        return json.loads(self.twofold("status", "--json").stdout)

    def write(self):
        """Commits rows on both data nodes through each API node, and reads them in a snapshot."""
        for cursor in self.cursors:
            cursor.execute(f"INSERT INTO d.t VALUES {','.join(f'({self.rows + row})' for row in range(20))}")
            self.rows += 20
            cursor.execute("SELECT COUNT(*) FROM d.t")
            assert cursor.fetchone() == (self.rows,)

    @contextmanager
    def cut(self, *directions):
        """Drops the packets in these directions. Every write must succeed, and no node may leave the cluster."""
        view, rules = self.status()["view"], [f"from {ADDRESS[a]} to {ADDRESS[b]} blackhole" for a, b in directions]
        for rule in rules:
            sh(f"ip rule add {rule}")
        try:
            began = time.monotonic()
            self.write()
            print(f"{directions}: the first writes took {time.monotonic() - began:.2f} s", file=sys.stderr)
            yield
            for _ in range(20):
                self.write()
        finally:
            for rule in rules:
                sh(f"ip rule del {rule}")
        eventually(lambda: self.twofold("status", "--strict").returncode == 0)
        self.write()
        assert self.status()["view"] == view, self.twofold("log").stdout

    def conditions(self):
        return {condition["text"] for condition in self.status()["conditions"]}

    def leader(self):
        return f"mgm{self.status()['leader']}"


def both(*links):
    return [direction for a, b in links for direction in ((a, b), (b, a))]


cluster = Cluster(has_tls=False)


def test_an_api_node_reaches_a_data_node_through_its_buddy():
    with cluster.cut(*both(("api1", "data1"))):
        eventually(lambda: cluster.conditions() == {"api1 reaches data1 only through another node"})
        assert [cluster.twofold("status", *strict).returncode for strict in ([], ["--strict"])] == [0, 1]
        assert "connecting through node 12" in (cluster.dir / "api1.log").read_text()


def test_the_leader_and_the_data_nodes_are_all_cut_from_each_other():
    leader = cluster.leader()
    with cluster.cut(*both((leader, "data1"), (leader, "data2"), ("data1", "data2"))):
        cluster.cursors[0].execute("CREATE TABLE d.during_the_cut (id INT PRIMARY KEY)")
        eventually(lambda: any("data1 is running, but" in text for text in cluster.conditions()))


def test_links_that_are_cut_in_one_direction():
    with cluster.cut(("data1", "data2"), ("data2", "api2"), ("api2", "data1")):
        pass


def test_relays_carry_tls():
    global cluster
    cluster.stop()
    cluster = Cluster(has_tls=True)
    with cluster.cut(*both(("api1", "data1"), ("data1", "data2"))):
        eventually(lambda: "data2 reaches data1 only through another node" in cluster.conditions())


def test_a_node_that_starts_with_a_rejected_certificate_adopts_its_replacement():
    others, own = SCRATCH / "other authority", SCRATCH / "api2"
    assert cluster.twofold("certs", "--dir", others, "init", cluster.dir / "twofold.toml").returncode == 0
    shutil.copytree(others / "api2", own)
    cluster.processes["api2"].kill()
    cluster.processes["api2"].wait()
    cluster.start("api2", own)
    eventually(lambda: "authority" in (cluster.dir / "api2.log").read_text())
    shutil.copytree(cluster.dir / "certs/api2", own, dirs_exist_ok=True)
    eventually(lambda: cluster.twofold("probe", f"{ADDRESS['api2']}:9464").returncode == 0, 30)


suite.run(sys.modules[__name__])
