"""Prometheus with the rules of packaging/monitoring/, at a cluster that works."""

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
# These metrics need a backup, a link or a revoked certificate. The process test `monitor` and the client test `security` check their names.
OPTIONAL = re.compile(r"twofold_((backup|replication|route)_|certificate_revoked)")
# Prometheus listens within the ports that start_cluster has reserved.
PORT = int(os.environ["SQL_PORT"]) + 24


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
    with open("packaging/monitoring/alerts_test.yml") as file:
        tested = set(re.findall(r'alertname="(\w+)"', file.read()))
    assert tested == {rule["name"] for rule in ask("rules")["groups"][0]["rules"]}


def test_each_panel_has_something_to_show():
    with open("packaging/monitoring/dashboard.json") as file:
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


def test_the_system_table_of_disk_tables_agrees_with_the_metrics():
    def twofold(*arguments):
        return subprocess.check_output([os.environ["CLUSTER"].split()[0], *arguments], text=True)

    def sql(statement):
        return twofold("sql", "--json", "--api", f"127.0.0.1:{os.environ['GRPC_PORT']}", "-e", statement)

    twofold("config", "set", "--mgm", f"127.0.0.1:{nodes()[0]['ports']['port']}", "data_memory", "16MiB")
    sql("CREATE TABLE twofold.cold (id INT PRIMARY KEY, body MEDIUMTEXT) STORAGE DISK")
    sql("".join(f"INSERT INTO twofold.cold VALUES ({key}, REPEAT('x', 100000));" for key in range(200)))
    sql("".join(f"SELECT LENGTH(body) FROM twofold.cold WHERE id = {key};" for key in [*range(200), 199]))

    def differences():
        rows = [json.loads(line) for line in sql("SELECT * FROM twofold.disk_tables").splitlines()]
        assert len(rows) == 4
        for row in rows:
            lookups = row["hits"] + row["misses"]
            assert row["hit_rate"] == (row["hits"] / lookups if lookups else None)
        totals = {name: sum(row[name] for row in rows) for name in rows[0].keys() - {"node_id", "worker", "hit_rate"}}
        assert all(totals[name] for name in ["hits", "misses", "cached_bytes", "cold_rows", "file_bytes"]), totals

        def metric(column):
            query = f'sum({{__name__=~"twofold_disk_table_{column.removeprefix("is_")}(_total)?"}})'
            return float(ask("query", query=query)["result"][0]["value"][1])

        return {name: total for name, total in totals.items() if metric(name) != total}

    eventually(differences)


def nodes():
    return json.loads(subprocess.check_output([*os.environ["CLUSTER"].split(), "status", "--json"]))["nodes"]


def config():
    """The example, for the nodes that there are."""
    ports = {"management": "web_port", "data": "port", "api": "metrics_port"}
    targets = [f"127.0.0.1:{node['ports'][ports[node['kind']]]}" for node in nodes()]
    with open("packaging/monitoring/prometheus.yml") as file:
        example = file.read()
    changed = re.sub(r"targets:\n( +- .*\n)+", f"targets: {json.dumps(targets)}\n", example)
    changed = re.sub(r"# (scheme|tls_config):", r"\1:", changed).replace("client/", f"{os.environ['TWOFOLD_TLS']}/")
    return changed.replace("15s", "1s").replace("alerts.yml", os.path.abspath("packaging/monitoring/alerts.yml"))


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
