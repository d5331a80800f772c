"""Writes the benchmark tables, their chart and the README's figures from the stored results, or checks them."""

import argparse
import sys
from pathlib import Path

import chart
from comparisons import LAYOUTS, TIMES, Json, Result, Workload, read_runs, workloads_of
from markup import Block, Row, regenerated

RESULTS = Path("bench/results")
PAGE, CHART, README = Path("docs/reference/benchmarks.md"), Path("docs/reference/benchmarks.svg"), Path("README.md")
UNOPTIMIZED_PROFILES = ("dev", "quick")
# The regions of the page, and their groups.
SECTIONS = {
    "everyday": ("everyday", "bulk"),
    "sql": ("sql", "dbt2"),
    "lookup": ("lookup",),
    "memcached": ("memcached",),
    "redis": ("redis",),
    "grpc": ("grpc", "http"),
}
REPLICATED_REDIS = "Redis with a replica and AOF"
# The chart's rows: a title, the workload and its baseline, and whether the README's table has the row too.
HEADLINES = (
    ("Everyday ORM statements, 1 connection", "geometric mean, 1 connection", "MariaDB", True),
    ("Everyday ORM statements, 32 connections", "geometric mean, 32 connections", "MariaDB", True),
    ("sysbench point selects", "oltp_point_select", "MariaDB", True),
    ("sysbench read-write transactions", "oltp_read_write", "MariaDB", True),
    ("DBT2 by SQL", "DBT2 by SQL", "MariaDB by SQL", True),
    ("DBT2 by stored procedures", "DBT2 by stored procedures", "MariaDB by stored procedures", False),
    ("DBT2, native client", "DBT2, native client", "MariaDB by SQL", True),
    ("Batched reads, native client", "reads in batches", "Redis MGET", True),
    ("Batched updates, native client", "updates in batches", "Redis SET pipelined", True),
    ("Reads by 50 callers, native client", "reads, 50 callers", "Redis GET, 50 connections", False),
    ("Redis protocol: GET", "GET, 100k keys", "Redis", True),
    ("Redis protocol: pipelined SET", "SET by 16, 100k keys", REPLICATED_REDIS, False),
    ("Redis protocol: pipelined HSET", "HSET by 16, 100k fields", REPLICATED_REDIS, False),
    ("memcached protocol: get", "get, 50 connections", "memcached", False),
    ("memcached protocol: set", "set, 50 connections", "memcached", True),
)


def ratio(result: Result, *, in_full: bool = False) -> str:
    """Only the full form has the range and the verdict, but both show void rounds and failures."""
    text = f"{result.ratio:.2f}×"
    if in_full and result.detail:
        text += f" ({result.detail})"
    if in_full and result.reached is not None:
        text += " ✓" if result.reached else " ✗"
    if result.valid == 0:
        text += ", void"
    elif result.valid < result.rounds:
        text += f", {result.rounds - result.valid}/{result.rounds} void"
    return f"{text}, with failures" if result.failed else text


def by_layout(workload: Workload) -> list[Result | None]:
    return [workload.results.get(layout) for layout in LAYOUTS]


def ratios(workload: Workload, *, in_full: bool = False) -> list[str]:
    return [ratio(result, in_full=in_full) if result else "–" for result in by_layout(workload)]


def table(workloads: list[Workload]) -> Block:
    rows: list[Row] = [("Workload", "Baseline", *LAYOUTS.values(), "Target", "Twofold")]
    for previous, workload in zip([None, *workloads], workloads, strict=False):
        results = by_layout(workload)
        targets = "; ".join(dict.fromkeys(f"{it.target:g}×" for it in results if it and it.target is not None))
        if targets and workload.name.endswith(TIMES):
            targets = f"at most {targets}"
        has_absolute = any(it and it.absolute for it in results)
        absolute = "; ".join(it.absolute if it else "–" for it in results if has_absolute)
        name = f"`{workload.name}`" if "_" in workload.name else workload.name
        if previous and previous.name == workload.name:
            name = absolute = ""
        rows.append((name, workload.baseline, *ratios(workload, in_full=True), targets, absolute))
    return rows


def section(groups: tuple[str, ...], workloads: list[Workload]) -> list[Block]:
    selected = [workload for group in groups for workload in workloads if workload.group == group]
    blocks = [table(sorted(selected, key=lambda workload: workload.name.endswith(TIMES)))] if selected else []
    if missing := [f"`{group}`" for group in groups if all(workload.group != group for workload in selected)]:
        blocks.append(f"The published run did not include {' or '.join(missing)}.")
    return blocks


def setup_of(runs: list[Json]) -> str:
    setup, dates = runs[0]["setup"], sorted({run["date"] for run in runs})
    return (
        f"Measured on {' and '.join(dates)} with {setup['build']} of commit {setup['commit']}. "
        f"All servers and clients shared {setup['cores']} cores ({setup['processor']})."
    )


def versions_of(runs: list[Json]) -> str:
    versions = sorted({f"{name} {version}" for run in runs for name, version in run["versions"].items()}, key=str.lower)
    return f"The other programs were {', '.join(versions)}." if versions else ""


def generated(runs: list[Json]) -> dict[Path, str]:
    workloads = workloads_of(runs)
    page: dict[str, list[Block]] = {"setup": [f"{setup_of(runs)}\n{versions_of(runs)}"]}
    for name, groups in SECTIONS.items():
        page[name] = section(groups, workloads)

    by_key = {(workload.name, workload.baseline): workload for workload in workloads}
    bars: list[chart.Row] = []
    headlines: list[Row] = [("Workload", *LAYOUTS.values(), "Compared with")]
    for title, name, baseline, is_in_table in HEADLINES:
        workload = by_key.get((name, baseline), Workload("", name, baseline))
        row = [chart.Bar(result.ratio, ratio(result)) if result else None for result in by_layout(workload)]
        bars.append(chart.Row(title, f"against {baseline}", row))
        if is_in_table:
            headlines.append((title, *ratios(workload), baseline))
    return {
        PAGE: regenerated(PAGE, page),
        README: regenerated(README, {"benchmarks": [headlines, setup_of(runs)]}),
        CHART: chart.draw(
            "Twofold's throughput relative to other servers (logarithmic scale)", [*LAYOUTS.values()], bars
        ),
    }


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument(
        "--check", action="store_true", help="write nothing, and fail if a file differs from the results"
    )
    options = parser.parse_args()
    runs = read_runs(RESULTS)
    if not runs:
        raise ValueError(f"{RESULTS} has no results; run scripts/publish-benchmarks")
    files = generated(runs)
    if not options.check:
        for path, text in files.items():
            path.write_text(text)
        return 0
    stale = [path for path, text in files.items() if not path.exists() or path.read_text() != text]
    faults = [f"{path} differs from {RESULTS}; run `python3 tests/manual/benchmarks.py`" for path in stale]
    if runs[0]["setup"]["profile"] in UNOPTIMIZED_PROFILES:
        faults.append(f"{RESULTS} is from {runs[0]['setup']['build']}, which is not suitable for benchmarks")
    print(*faults, f"test benchmark_figures ... {'FAILED' if faults else 'ok'}", sep="\n")
    return 1 if faults else 0


if __name__ == "__main__":
    try:
        sys.exit(main())
    except ValueError as error:
        sys.exit(f"{error}\ntest benchmark_figures ... FAILED")
