"""Cuts links of a cluster with two data nodes. The arguments are the folder of the programs and a scratch directory."""

import os
import shutil
import sys
import time
from contextlib import contextmanager
from pathlib import Path

import suite
from namespaces import Network, Nodes, both, eventually

BIN, SCRATCH = map(Path, sys.argv[1:])
NETWORK = Network(data_nodes=2)
# Other tests share the cores. The simulator checks the default timing.
TIMING = "" if os.environ.get("DEFAULT_TIMING") else "failure_ms = 3000\nlease_ms = 1500\n"


class Cluster(Nodes):
    def __init__(self, has_tls):
        super().__init__(NETWORK, BIN, SCRATCH / ("tls" if has_tls else "plain"), TIMING, has_tls)
        self.cursors, self.rows = [self.connect("api1"), self.connect("api2")], 0
        self.cursors[0].execute("CREATE DATABASE d")
        self.cursors[0].execute("CREATE TABLE d.t (id INT PRIMARY KEY)")
        self.write()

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
        view = self.status()["view"]
        with NETWORK.dropping(directions):
            began = time.monotonic()
            self.write()
            print(f"{directions}: the first writes took {time.monotonic() - began:.2f} s", file=sys.stderr)
            yield
            for _ in range(20):
                self.write()
        eventually(self.is_healthy)
        self.write()
        assert self.status()["view"] == view, self.twofold("log").stdout

    def conditions(self):
        return {condition["text"] for condition in self.status()["conditions"]}

    def leader(self):
        return f"mgm{self.status()['leader']}"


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
    cluster.kill("api2")
    cluster.start("api2", own)
    eventually(lambda: "authority" in (cluster.dir / "api2.log").read_text())
    shutil.copytree(cluster.dir / "certs/api2", own, dirs_exist_ok=True)
    eventually(lambda: cluster.is_ready("api2"), 30)


suite.run(sys.modules[__name__])
