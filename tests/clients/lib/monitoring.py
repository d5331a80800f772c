"""Prometheus with the rules of monitoring/, at a cluster that works."""

import json
import os
import re
import shutil
import socket
import ssl
import subprocess
import sys
import tempfile
import time
import urllib.parse
import urllib.request

import suite
from prometheus_client.openmetrics.parser import text_string_to_metric_families

PATIENCE = 60
# These metrics need a backup or a link. The process test `monitor` checks their names.
OPTIONAL = re.compile(r"twofold_(backup|replication)_")


def free_port():
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return listener.getsockname()[1]


PORT = free_port()


def ask(path, **query):
    with urllib.request.urlopen(f"http://127.0.0.1:{PORT}/api/v1/{path}?{urllib.parse.urlencode(query)}") as answer:
        return json.load(answer)["data"]


def eventually(find):
    """What is found, or what is missing after a while."""
    end = time.monotonic() + PATIENCE
    while True:
        try:
            missing = find()
            if not missing:
                return
        except OSError as error:
            missing = error
        assert time.monotonic() < end, missing
        time.sleep(0.5)


def work():
    """Something of each protocol, so that there is something to tell of each."""
    with socket.create_connection(("127.0.0.1", int(os.environ["MEMCACHED_PORT"]))) as items:
        items.sendall(b"set a 0 0 1\r\nx\r\nget a\r\nquit\r\n")
        while items.recv(4096):
            pass
    twofold = os.environ["CLUSTER"].split()[0]
    api = ["--api", f"127.0.0.1:{os.environ['GRPC_PORT']}"]
    for command in (["sql", *api, "-e", "SELECT 1"], ["get", *api, "memcached", "a"]):
        subprocess.run([twofold, *command], check=True, capture_output=True)


def test_all_metrics_of_the_rules_are_there():
    work()
    rules = ask("rules")["groups"][0]["rules"]
    used = {name for rule in rules for name in re.findall(r"twofold_\w+", rule["query"]) if not OPTIONAL.match(name)}
    assert len(rules) > 10 and len(used) > 10
    eventually(lambda: used - set(ask("label/__name__/values")))


def test_no_alert_fires_where_all_is_well():
    # Each is looked at once a second.
    eventually(lambda: [rule for rule in ask("rules")["groups"][0]["rules"] if rule["health"] != "ok"])

    def unexpected():
        # The nodes share this machine's disk, which may really be nearly full.
        disk = shutil.disk_usage(tempfile.gettempdir())
        expected = {"TwofoldDiskNearlyFull"} if disk.free / disk.total < 0.1 else set()
        return expected ^ {rule["name"] for rule in ask("rules")["groups"][0]["rules"] if rule["state"] != "inactive"}

    eventually(unexpected)


def test_each_alert_is_tested():
    with open("monitoring/alerts_test.yml") as file:
        tested = set(re.findall(r'alertname="(\w+)"', file.read()))
    assert tested == {rule["name"] for rule in ask("rules")["groups"][0]["rules"]}


def test_each_panel_has_something_to_show():
    with open("monitoring/dashboard.json") as file:
        panels = json.load(file)["panels"]
    queries = {target["expr"]: panel["title"] for panel in panels for target in panel["targets"]}
    queries = {query: title for query, title in queries.items() if not OPTIONAL.search(query)}
    assert len(queries) > 20

    def empty():
        work()
        return [
            title
            for query, title in queries.items()
            if not ask("query", query=query.replace("$__rate_interval", "10s").replace("$cluster", ".*"))["result"]
        ]

    eventually(empty)


def test_the_reference_parser_accepts_the_page_of_every_node():
    work()
    table = 'a"b\\c'
    sql = [os.environ["CLUSTER"].split()[0], "sql", "--api", f"127.0.0.1:{os.environ['GRPC_PORT']}", "-e"]
    statements = f"CREATE DATABASE d; CREATE TABLE d.`{table}` (a INT PRIMARY KEY); INSERT INTO d.`{table}` VALUES (1)"
    subprocess.run([*sql, statements], check=True, capture_output=True)
    own = os.environ["TWOFOLD_TLS"]
    tls = ssl.create_default_context(cafile=f"{own}/ca.pem")
    tls.load_cert_chain(f"{own}/cert.pem", f"{own}/key.pem")

    def missing():
        expected = {"twofold_worker_write_sets", "twofold_worker_write_sets_total", "twofold_sql_statements_total", f"d.{table}"}
        for target in ask("targets")["activeTargets"]:
            with urllib.request.urlopen(target["scrapeUrl"], context=tls) as page:
                for family in text_string_to_metric_families(page.read().decode()):
                    expected -= {name for sample in family.samples for name in (sample.name, sample.labels.get("table"))}
        return expected

    eventually(missing)


def config():
    """The example, for the nodes that there are."""
    nodes = json.loads(subprocess.run([*os.environ["CLUSTER"].split(), "status", "--json"], check=True, capture_output=True).stdout)
    ports = {"management": "web_port", "data": "port", "api": "metrics_port"}
    targets = [f"127.0.0.1:{node['ports'][ports[node['kind']]]}" for node in nodes["nodes"]]
    with open("monitoring/prometheus.yml") as file:
        example = file.read()
    changed = re.sub(r"targets:\n( +- .*\n)+", f"targets: {json.dumps(targets)}\n", example)
    changed = re.sub(r"# (scheme|tls_config):", r"\1:", changed).replace("client/", f"{os.environ['TWOFOLD_TLS']}/")
    return changed.replace("15s", "1s").replace("alerts.yml", os.path.abspath("monitoring/alerts.yml"))


with tempfile.TemporaryDirectory() as directory:
    with open(f"{directory}/prometheus.yml", "w") as file:
        file.write(config())
    with open(f"{directory}/log", "w") as log:
        prometheus = subprocess.Popen(
            [
                "prometheus",
                f"--config.file={directory}/prometheus.yml",
                f"--storage.tsdb.path={directory}/data",
                f"--web.listen-address=127.0.0.1:{PORT}",
            ],
            stderr=log,
        )
    try:
        eventually(lambda: len(ask("targets")["activeTargets"]) < 4)
        suite.run(sys.modules[__name__])
    finally:
        prometheus.terminate()
        prometheus.wait()
