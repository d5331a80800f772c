"""The scenarios of tests/helm/run, which provides the tools and a private network."""

import itertools
import json
import os
import signal
import tempfile
import textwrap
import urllib.error
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import yaml  # type: ignore[import-untyped]
from kube import DOMAIN, NAMESPACE, Kubelet, Result, add_host, api, run, start_control_plane

ROOT = Path(__file__).resolve().parents[2]
CHART = str(ROOT / "packaging/helm/twofold")
REQUIRED = "--set=image=twofold:test,tlsSecret=db-tls,rootPasswordSecret=db-root"
# The smallest memory that the chart accepts, and timeouts for a busy machine.
LIVE = (
    "--set=data.groups=2,data.workers=1,data.memory=2920Mi,combined.memory=4456Mi,api.threads=1,dnsDelaySeconds=10,"
    "settings.heartbeat_ms=200,settings.lease_ms=2000,settings.failure_ms=2000,settings.epoch_ms=100"
)
UPGRADE = ("upgrade", "db", CHART, "--reset-then-reuse-values")
GOOD_VALUES = [
    "logLevel=info",
    "data.storage=4608Mi",
    "settings.durability=memory,api.durability.redis=memory,api.durability.sql=disk",
    "mgm.count=1,data.replicas=1,api.count=1,api.requireTls=false",
    "api.redis=true,api.http=true,api.httpHosts={db.example.com},combined.enabled=true,data.groups=2",
    "mgm.count=5,data.groups=24,data.replicas=4,api.count=55,data.dataMemory=1Ti,data.memory=2Ti,data.storage=4Ti",
    (
        "service.type=LoadBalancer,service.annotations.a=b,imagePullSecrets={pull},priorityClassName=high,"
        "data.storageClass=fast,data.nodeSelector.disk=ssd,data.tolerations[0].operator=Exists,topologyKey=rack"
    ),
]
BAD_VALUES = {
    "image=": "image is required",
    "tlsSecret=": "tlsSecret is required",
    "rootPasswordSecret=": "rootPasswordSecret is required",
    "api.durability.redis=tape": "/api/durability/redis",
    "mgm.count=2": "must be one of 1, 3, 5",
    "data.replicas=5": "/data/replicas",
    "data.group=2": "'group' not allowed",
    "data.dataMemory=1GB": "/data/dataMemory",
    "data.workers=1,data.memory=2919Mi": "need 2920Mi",
    "combined.enabled=true,data.replicas=1": "a replica without frontends",
    "combined.enabled=true,data.workers=1,combined.memory=4455Mi": "need 4456Mi",
    "combined.enabled=true,api.memory=2Gi": "need 5488Mi",
    "data.storage=4607Mi": "need at least 4608Mi",
    "data.redoBytes=1Mi": "at least 256Mi",
    "api.queryMemory=1Gi": "a quarter of api.memory",
    "settings.lease_ms=501": "at most failure_ms",
}


def helm(*arguments: str, check: bool = True) -> Result:
    return run("helm", "--kubeconfig=kubeconfig", "--namespace=twofold", *arguments, check=check)


def kubectl(*arguments: str) -> str:
    return run("kubectl", "--kubeconfig=kubeconfig", "--namespace=twofold", *arguments).stdout


def deploy(*arguments: str, check: bool = True) -> Result:
    return helm("upgrade", "--install", "db", CHART, REQUIRED, LIVE, *arguments, check=check)


def refused(result: Result, message: str) -> None:
    assert result.returncode != 0 and message in result.stderr, f"expected {message!r}: {result}"


def follow_manual(section: str) -> None:
    """Runs the indented commands of a section of the manual."""
    text = (ROOT / "docs/operating/kubernetes.md").read_text().split(f"## {section}\n")[1].split("\n#")[0]
    run("bash", "-euc", textwrap.dedent("\n".join(line for line in text.splitlines() if line.startswith("    "))))


def check_values() -> None:
    kubectl("create", "priorityclass", "high", "--value=1000")
    for values in GOOD_VALUES:
        helm("lint", "--strict", CHART, REQUIRED, f"--set={values}")
        rendered = helm("template", "db", CHART, REQUIRED, f"--set={values}").stdout
        Path("rendered.yaml").write_text(rendered)
        kubectl("create", "--dry-run=server", "--warnings-as-errors", "-f", "rendered.yaml")
        config = next(item for item in yaml.safe_load_all(rendered) if item["metadata"]["name"] == "db-config")
        Path("rendered.toml").write_text(config["data"]["twofold.toml"])
        run("twofold", "config", "check", "rendered.toml")
        assert (f'id = 152\nhost = "db-data-g1-0.db-data.{DOMAIN}"' in config["data"]["twofold.toml"]) == ("combined" in values)
    for values, message in BAD_VALUES.items():
        refused(helm("template", "db", CHART, REQUIRED, f"--set={values}", check=False), message)
    refused(helm("template", "my.db", CHART, REQUIRED, check=False), "the release name must")
    print(f"{len(GOOD_VALUES)} value sets accepted, {len(BAD_VALUES)} refused")


def evict(name: str, dry_run: bool = False) -> bool:
    eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": name}}
    try:
        api(f"{NAMESPACE}/pods/{name}/eviction{'?dryRun=All' if dry_run else ''}", "POST", eviction)
    except urllib.error.HTTPError as error:
        if error.code != 429:
            raise
        return False
    return True


class Scenarios(Kubelet):
    groups = 2
    api_nodes = 2
    new_rows = itertools.count(1000)

    def counts(self) -> str:
        return f"--set=data.groups={self.groups},api.count={self.api_nodes}"

    def all_ready(self) -> bool:
        return sum(pod.ready for pod in self.pods.values()) == len(self.pods) == 3 + 2 * self.groups + self.api_nodes

    def twofold(self, *arguments: str) -> str:
        return self.pods["db-mgm-0"].exec("twofold", *arguments).stdout

    def helm_with_hooks(self, *arguments: str, check: bool = True) -> Result:
        with ThreadPoolExecutor() as pool:
            result = pool.submit(helm, *arguments, check=check)
            self.until(f"helm {arguments[0]} {arguments[-1]}", result.done)
            return result.result()

    def hook_refuses(self, message: str, *arguments: str) -> None:
        sets = ("get", "statefulset", "-o=custom-columns=:metadata.uid,:spec.replicas")
        before = kubectl(*sets)
        refused(self.helm_with_hooks(*arguments, check=False), "db-check-nodes")
        assert message in Path("db-check-nodes.log").read_text()
        assert kubectl(*sets) == before

    def scale(self, groups: int, api_nodes: int) -> None:
        before = dict(self.pods)
        self.groups, self.api_nodes = groups, api_nodes
        self.helm_with_hooks(*UPGRADE, "--wait", self.counts())
        self.until("pods match the counts", self.all_ready)
        assert all(before.get(name, pod) is pod for name, pod in self.pods.items()), "scaling restarted a pod"

    def check_cluster(self) -> None:
        self.until("healthy", lambda: self.pods["db-mgm-0"].exec("twofold", "status", check=False).returncode == 0)
        groups = json.loads(self.twofold("group", "list", "--json"))["groups"]
        assert [group["current"]["partitions"] for group in groups] == [3840 // self.groups] * self.groups
        self.check_rows()

    def sql(self, statement: str, *options: str, check: bool = True) -> Result:
        return next(iter(self.pods.values())).exec(
            "mariadb", f"--host=db.{DOMAIN}", "--user=root", f"--password={Path('password').read_text().strip()}",
            "--ssl-ca=/etc/twofold/tls/ca.pem", "--ssl-verify-server-cert", *options, "-Ne", statement, check=check,
        )

    def check_rows(self) -> None:
        assert self.rows <= set(map(int, self.sql("SELECT id FROM twofold.t").stdout.split())), "rows were lost"

    def install(self) -> None:
        add_host("host1")
        deploy()
        self.until("pods start on one host", lambda: len(self.pods) >= 5)
        self.until("anti-affinity holds back four pods", lambda: str(api(f"{NAMESPACE}/pods")).count("anti-aff") == 4)
        (lone,) = (pod for pod in self.pods.values() if "mgm" in pod.name)
        self.until("a lone management node is live", lambda: lone.probe("liveness"))
        assert not any(pod.probe("readiness") for pod in self.pods.values())
        add_host("host2")
        add_host("host3")
        self.until("all pods ready", self.all_ready)
        assert all(pod.probe("liveness") for pod in self.pods.values())
        for line in lone.exec("twofold", "show").stdout.splitlines():
            if line.startswith("data"):
                assert f" db-data-g{line.split()[3]}-" in line, f"wrong node group: {line}"
        lone.exec("twofold", "sql", "-e", "CREATE TABLE twofold.t (id INT PRIMARY KEY)")
        self.rows = set(range(1000))
        self.sql("INSERT INTO twofold.t VALUES " + ",".join(f"({row})" for row in self.rows))
        refused(self.sql("SELECT 1", "--password=wrong", check=False), "1045")
        refused(self.sql("SELECT 1", "--skip-ssl-verify-server-cert", "--skip-ssl", check=False), "3159")

    def spills(self) -> None:
        """The root of a pod is read-only, so a sort beyond query_memory needs the chart's volume."""
        sort = "SELECT REPEAT(id, 2000) AS text FROM twofold.t ORDER BY text"
        script = f"SET query_memory = 1048576; {sort}; SHOW STATUS LIKE 'Created_tmp_files'"
        *rows, files = self.sql(script).stdout.splitlines()
        assert rows == sorted(str(row) * 2000 for row in self.rows) and int(files.split()[1]) > 0, files

    def metrics(self) -> None:
        for pod in self.pods.values():
            ports = api(f"{NAMESPACE}/services/{pod.host.split('.')[1]}")["spec"]["ports"]
            (port,) = (port["port"] for port in ports if port["name"] == "metrics")
            assert "twofold_build_info" in run(
                "curl", "-sS", "--cacert", "certs/db/ca.pem", "--cert", "certs/db/cert.pem", "--key", "certs/db/key.pem",
                "--resolve", f"{pod.host}:{port}:{pod.address}", f"https://{pod.host}:{port}/metrics",
            ).stdout

    def disruptions(self) -> None:
        sets = ("db-mgm", "db-data-g0", "db-data-g1", "db-api")
        self.until("budgets allow evictions", lambda: all(evict(f"{name}-0", dry_run=True) for name in sets))
        for name in sets:
            assert evict(f"{name}-0") and not evict(f"{name}-1"), name
        self.until("evicted pods return", self.all_ready)
        self.pods["db-data-g0-1"].stop(signal.SIGKILL)
        api(f"{NAMESPACE}/pods/db-data-g0-1", "DELETE")
        self.until("a killed pod returns", self.all_ready)
        self.check_rows()

    def remove_group(self) -> None:
        self.hook_refuses("twofold group remove 1", *UPGRADE, "--set=data.groups=1")
        for index in range(2):
            self.pods[f"db-data-g1-{index}"].may_exit = True
        self.twofold("group", "remove", "1")
        self.until("removed nodes exit", lambda: all(pod.process.poll() == 0 for pod in self.pods.values() if pod.may_exit))
        self.scale(groups=1, api_nodes=2)
        refused(helm(*UPGRADE, "--set=data.groups=2", check=False), "state-db-data-g1-0 exists")
        kubectl("delete", "pvc", "-l", "app.kubernetes.io/instance=db,twofold/set=data-g1")
        self.check_cluster()

    def add_api_node(self) -> None:
        command = f"node add api --id 203 --host db-api-2.db-api.{DOMAIN}"
        self.hook_refuses(command, *UPGRADE, "--set=api.count=3")
        self.twofold(*command.split())
        self.scale(groups=1, api_nodes=3)
        assert self.sql("SELECT COUNT(*) FROM twofold.t", f"--host=db-api-2.db-api.{DOMAIN}").stdout == "1000\n"

    def add_groups(self) -> None:
        """The first group reuses the IDs of removed nodes, and the second was never in twofold.toml."""
        self.hook_refuses(f"13=db-data-g1-0.db-data.{DOMAIN} is not in the cluster", *UPGRADE, "--set=data.groups=3")
        for group in (1, 2):
            nodes = (f"{11 + 2 * group + index}=db-data-g{group}-{index}.db-data.{DOMAIN}" for index in range(2))
            self.twofold("group", "add", *nodes)
        self.scale(groups=3, api_nodes=3)
        self.twofold("rebalance")
        revision = json.loads(helm("history", "db", "-o=json").stdout)[-1]["revision"]
        self.hook_refuses("twofold group remove 3", "rollback", "db", "1")
        # Helm leaves the release pending, which blocks upgrades.
        self.helm_with_hooks("rollback", "db", str(revision))
        self.check_cluster()

    def remove_api_nodes(self) -> None:
        self.scale(groups=3, api_nodes=1)
        for node in ("202", "203"):
            self.twofold("node", "remove", node)
        self.check_cluster()

    def roll(self, values: str, prefix: str) -> None:
        """Changes values during writes. That must replace exactly the pods whose names have this prefix."""
        old = {pod.uid for name, pod in self.pods.items() if name.startswith(prefix)}
        kept = {pod.uid for pod in self.pods.values()} - old
        self.helm_with_hooks(*UPGRADE, f"--set={values}")
        writes: list[Result] = []

        def write_until_replaced() -> bool:
            row = next(self.new_rows)
            writes.append(self.sql(f"INSERT INTO twofold.t VALUES ({row})", check=False))
            if writes[-1].returncode == 0:
                self.rows.add(row)
            return self.all_ready() and old.isdisjoint(pod.uid for pod in self.pods.values())

        self.until("rolling update", write_until_replaced)
        errors = [write.stderr for write in writes if write.returncode != 0]
        print(f"{len(errors)} of {len(writes)} writes failed", *errors)
        # A write in flight may fail each time that a data node stops.
        assert len(errors) <= 2 * self.groups < len(writes)
        assert kept <= {pod.uid for pod in self.pods.values()}

    def homes(self) -> list[object]:
        return [(group["home"], group["combined"]) for group in json.loads(self.twofold("group", "home", "--json"))["groups"]]

    def combine(self) -> None:
        command = f"node add api --id 151 --host db-data-g0-0.db-data.{DOMAIN}"
        self.hook_refuses(command, *UPGRADE, "--set=combined.enabled=true")
        self.twofold(*command.split())
        self.roll("combined.enabled=true", "db-data")
        self.until("the combined node is the home", lambda: self.homes() == [(11, {"11": 151})])
        pod, host = self.pods["db-data-g0-0"], f"--host=db-combined.{DOMAIN}"
        assert [line.split()[0] for line in pod.hosts_file.read_text().splitlines() if "db-combined" in line] == [pod.address]
        assert int(self.sql("SELECT COUNT(*) FROM twofold.t", host).stdout) >= len(self.rows)
        refused(self.sql("SELECT 1", host, "--skip-ssl-verify-server-cert", "--skip-ssl", check=False), "3159")

    def upgrade(self) -> None:
        """It also returns to separate nodes, which saves a rolling update."""
        for change in ("data.replicas=3", "mgm.count=5", "data.storage=20Gi"):
            refused(helm(*UPGRADE, f"--set={change}", check=False), f"{change.split('=')[0]} cannot be changed from")
        self.roll("image=twofold:next,settings.lock_wait_timeout_ms=4321,combined.enabled=false", "db")
        self.twofold("node", "remove", "151")
        self.twofold("group", "home", "--clear", "0")
        assert self.homes() == [(None, {})]
        self.check_cluster()
        assert "4321" in self.pods["db-mgm-0"].exec("twofold", "config", "show").stdout

    def reinstall(self) -> None:
        kubectl("scale", "statefulset", "-l", "app.kubernetes.io/component in (api,data)", "--replicas=0")
        self.until("data and API nodes stop", lambda: len(self.pods) == 3)
        helm("uninstall", "db")
        self.until("uninstall", lambda: not self.pods)
        refused(deploy(self.counts(), "--set=data.groups=2", check=False), "data.groups cannot be changed")
        deploy(self.counts())
        self.until("restart from the volumes", self.all_ready)
        self.check_cluster()


def main() -> None:
    # PID 1 ignores signals that have no handler.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as directory:
        os.chdir(directory)
        path = os.environ["PATH"]
        os.environ.clear()
        os.environ.update(PATH=path, HOME=directory, KUBECONFIG=f"{directory}/kubeconfig")
        try:
            start_control_plane()
            follow_manual("Create the Secrets")
            kubectl("label", "namespace", "twofold", "pod-security.kubernetes.io/enforce=restricted")
            check_values()
            cluster = Scenarios()
            for scenario in (
                cluster.install, cluster.spills, cluster.metrics, cluster.disruptions, cluster.remove_group,
                cluster.add_api_node, cluster.combine, cluster.upgrade, cluster.add_groups, cluster.remove_api_nodes,
                cluster.reinstall,
            ):
                scenario()
                print(f"test {scenario.__name__} ... ok")
        except BaseException:
            for log in sorted(Path().glob("*.log")):
                print(f"--- {log}", *log.read_text().splitlines()[-12:], sep="\n")
            raise


if __name__ == "__main__":
    main()
