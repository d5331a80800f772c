"""A cluster whose nodes each have a network namespace, behind a router that can drop packets.

The importing program must run in a network namespace of its own, which becomes the router."""

import json
import os
import subprocess
import time
from contextlib import contextmanager

import pymysql

FIRST_IDS = {"mgm": 1, "data": 11, "api": 21}
PASSWORD = "secret"


def sh(command):
    subprocess.run(command, shell=True, check=True)


def eventually(find, seconds=90):
    end = time.monotonic() + seconds
    while not (found := find()):
        assert time.monotonic() < end, "not in time"
        time.sleep(0.05)
    return found


def both(*links):
    return [direction for a, b in links for direction in ((a, b), (b, a))]


class Network:
    """Three management nodes, two API nodes and some data nodes. Each host is alone in a /30 network.

    With `is_combined`, api1 runs in the process of data1, and has no host of its own."""

    def __init__(self, data_nodes, is_combined=False):
        counts = {"mgm": 3, "data": data_nodes, "api": 2}
        self.ids = {f"{kind}{number + 1}": FIRST_IDS[kind] + number for kind in counts for number in range(counts[kind])}
        self.frontends = {"data1": "api1"} if is_combined else {}
        self.hosts = [name for name in self.ids if name not in self.frontends.values()]
        self.address = {name: f"192.0.2.{4 * place + 2}" for place, name in enumerate(self.hosts)}
        self.address |= {api: self.address[data] for data, api in self.frontends.items()}
        sh("ip link set lo up && echo 1 >/proc/sys/net/ipv4/ip_forward")
        self.holders = {name: self.make_host(name, f"192.0.2.{4 * place + 1}") for place, name in enumerate(self.hosts)}

    def make_host(self, name, router):
        """Returns the process that holds the host's network namespace."""
        pid = subprocess.Popen(["unshare", "--net", "sleep", "infinity"]).pid
        eventually(lambda: os.readlink(f"/proc/{pid}/ns/net") != os.readlink("/proc/self/ns/net"))
        sh(f"ip link add name {name} type veth peer name eth netns {pid}")
        sh(f"ip address add {router}/30 dev {name} && ip link set {name} up")
        own = f"address add {self.address[name]}/30 dev eth"
        for command in own, "link set lo up", "link set eth up", f"route add default via {router}":
            sh(f"nsenter --target {pid} --net ip {command}")
        return pid

    @contextmanager
    def dropping(self, directions):
        rules = [f"from {self.address[a]} to {self.address[b]} blackhole" for a, b in directions]
        for rule in rules:
            sh(f"ip rule add {rule}")
        try:
            yield
        finally:
            for rule in rules:
                sh(f"ip rule del {rule}")


class Nodes:
    """The processes of a cluster, with their files in a new directory. `settings` are lines for twofold.toml."""

    def __init__(self, network, programs, directory, settings, has_tls=False):
        self.network, self.programs, self.dir, self.has_tls, self.processes = network, programs, directory, has_tls, {}
        self.management = ",".join(address for name, address in network.address.items() if name.startswith("mgm"))
        directory.mkdir()
        (directory / "password").write_text(PASSWORD)
        sections = (f"[[{name[:-1]}]]\nid = {id}\nhost = '{network.address[name]}'\n" for name, id in network.ids.items())
        config = directory / "twofold.toml"
        config.write_text(f"[cluster]\nreplicas = 2\n{settings}" + "".join(sections))
        if has_tls:
            subprocess.run([programs / "twofold", "certs", "--dir", directory / "certs", "init", config], check=True, capture_output=True)
        for name in network.hosts:
            self.start(name)
        eventually(self.is_healthy)

    def start(self, name, certificate=None):
        options = ["--config", self.dir / "twofold.toml"] if name.startswith("mgm") else ["--mgm", self.management]
        options += [] if name.startswith("api") else ["--dir", self.dir / name]
        main = self.network.frontends.get(name, name)
        options += ["--sql-password-file", self.dir / "password"] if main.startswith("api") else []
        options += ["--tls", certificate or self.dir / "certs" / main] if self.has_tls else ["--insecure"]
        if main != name:
            options += ["--data-node", str(self.network.ids[name])]
            options += ["--data-node-tls", self.dir / "certs" / name] if self.has_tls else []
        program = [self.programs / f"twofold-{main[:-1]}node", "--id", str(self.network.ids[main]), *options]
        with open(self.dir / f"{name}.log", "a") as log:
            self.processes[name] = subprocess.Popen(["nsenter", f"--target={self.network.holders[name]}", "--net", *program], stderr=log)

    def kill(self, name):
        self.processes[name].kill()
        self.processes[name].wait()

    def stop(self):
        for name in self.processes:
            self.kill(name)

    def twofold(self, *arguments):
        environment = {"TWOFOLD_MGM": self.management} | ({"TWOFOLD_TLS": str(self.dir / "certs/client")} if self.has_tls else {})
        return subprocess.run([self.programs / "twofold", *arguments], env=environment, check=False, capture_output=True, text=True)

    def status(self):
        return json.loads(self.twofold("status", "--json").stdout)

    def is_ready(self, api):
        return self.twofold("probe", f"{self.network.address[api]}:9464").returncode == 0

    def is_healthy(self):
        return self.twofold("status", "--strict").returncode == 0 and self.is_ready("api1") and self.is_ready("api2")

    def connect(self, api):
        return pymysql.connect(host=self.network.address[api], user="root", password=PASSWORD, autocommit=True, read_timeout=120).cursor()
