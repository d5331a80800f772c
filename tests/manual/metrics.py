"""Reads the metrics from the nodes of a running cluster. The source supplies those that a healthy cluster lacks."""

import re
import time
import tomllib
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from urllib.request import urlopen

from markup import Block, Row
from settings import sentence

# The kinds of nodes, each with its section of the configuration and the key of its port for metrics.
PORTS = {"mgm": "web_port", "data": "port", "api": "metrics_port"}
ALL = tuple(PORTS)
CRATES = ("apinode", "client", "datanode", "mgmnode", "runtime")
FUNCTION = re.compile(r"^( *)(?:pub\S*(?: \S+\))? )?fn .*?^\1}", re.MULTILINE | re.DOTALL)
WAIT_SECONDS = 60


@dataclass(frozen=True, order=True)
class Metric:
    name: str
    type: str
    labels: tuple[str, ...]
    description: str
    condition: str = ""


@dataclass(frozen=True)
class Conditional:
    """A metric that exists only in some states. `group` and `name` are the arguments of its `Figure`."""

    group: str
    name: str
    nodes: tuple[str, ...]
    condition: str
    labels: tuple[str, ...] = ()
    type: str = "gauge"


CONDITIONAL = (
    Conditional("backup", "age_seconds", ("api",), "after the first backup"),
    Conditional("backup", "archive_age_seconds", ("api",), "once there is an archive"),
    Conditional("certificate", "expiry_timestamp_seconds", ALL, "with TLS", ("path",)),
    Conditional("certificate", "revoked", ALL, "while it is revoked", ("path",)),
    Conditional("node", "data_memory_max_bytes", ("data",), "if the node has such a limit"),
    *(
        Conditional("replication", name, ("api",), "if there are links", ("link",))
        for name in ("lag_ms", "streaming", "copying", "paused", "failing")
    ),
    Conditional("replication", "conflicts", ("api",), "if there are links", ("link",), "counter"),
    Conditional("route", "relayed", ALL, "while there is such a node", ("peer",)),
    Conditional("zone", "member", ALL, "with `--zone`", ("zone",)),
)


def series_name(family: str, kind: str) -> str:
    return family + {"counter": "_total", "info": "_info"}.get(kind, "")


def scraped(port: int) -> Iterator[Metric]:
    with urlopen(f"http://127.0.0.1:{port}/metrics", timeout=WAIT_SECONDS) as response:
        page = response.read().decode()
    for family, text, kind, samples in re.findall(r"# HELP (\S+) (.*)\n# TYPE \S+ (\w+)\n((?:[^#].*\n)*)", page):
        labels = tuple(label for label in dict.fromkeys(re.findall(r'[{,](\w+)="', samples)) if label != "le")
        # A counter is untyped if a gauge has the name of its family.
        is_counter = kind == "unknown" and family.endswith("_total")
        yield Metric(series_name(family, kind), "counter" if is_counter else kind, labels, sentence(text))


def reporting_functions() -> list[str]:
    """Returns the source of the product's functions that make a `Figure`."""
    paths = (path for crate in CRATES for path in sorted(Path(crate).glob("**/src/**/*.rs")))
    texts = (path.read_text() for path in paths if "tests" not in (path.stem, *path.parts))
    code = (re.sub(r"(?m)^ *//.*", "", text.partition("\nmod tests {")[0]) for text in texts if "Figure::" in text)
    return [function[0] for text in code for function in FUNCTION.finditer(text) if "Figure::" in function[0]]


def descriptions(code: str) -> list[str]:
    return [literal for literal in re.findall(r'"([^"]*)"', code) if " " in literal]


def from_source(metric: Conditional, functions: list[str]) -> Metric:
    for function in functions:
        before, found, after = function.partition(f'"{metric.name}"')
        if found and f'"{metric.group}"' in function:
            is_variable = re.match(r",\s*help\b", after)
            text = descriptions(before)[-1] if is_variable else descriptions(after)[0]
            name = series_name(f"twofold_{metric.group}_{metric.name}", metric.type)
            return Metric(name, metric.type, metric.labels, sentence(text), metric.condition)
    raise ValueError(f"the source has no metric {metric.group}_{metric.name}; remove it from CONDITIONAL in {__file__}")


def metrics_by_node(cluster: Path) -> dict[str, dict[str, Metric]]:
    """Waits until every description in the source has appeared, because threads report about once a second."""
    config, functions = tomllib.loads((cluster / "twofold.toml").read_text()), reporting_functions()
    described = {sentence(text) for function in functions for text in descriptions(function)}
    deadline = time.monotonic() + WAIT_SECONDS
    while True:
        found = {
            node: {metric.name: metric for section in config[node] for metric in scraped(section[key])}
            for node, key in PORTS.items()
        }
        for conditional in CONDITIONAL:
            metric = from_source(conditional, functions)
            for node in conditional.nodes:
                found[node][metric.name] = metric
        missing = described - {metric.description for metrics in found.values() for metric in metrics.values()}
        if not missing:
            return found
        if time.monotonic() > deadline:
            raise ValueError(f"no node reports these metrics; add them to CONDITIONAL in {__file__}: {sorted(missing)}")
        time.sleep(0.5)


def row(metric: Metric) -> Row:
    condition = f" Reported only {metric.condition}." if metric.condition else ""
    labels = ", ".join(f"`{label}`" for label in metric.labels)
    return f"`{metric.name}`", metric.type, labels, metric.description + condition


def regions(cluster: Path) -> dict[str, list[Block]]:
    """`cluster` is the directory of a local cluster without TLS that has a combined node and some rows."""
    found = metrics_by_node(cluster)
    common = set.intersection(*(set(metrics.values()) for metrics in found.values()))
    groups = {"all": common} | {node: set(metrics.values()) - common for node, metrics in found.items()}
    header = ("Metric", "Type", "Labels", "Description")
    return {name: [[header, *map(row, sorted(metrics))]] for name, metrics in groups.items()}
