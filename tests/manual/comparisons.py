"""Reads the results of `scripts/compare` that scripts/publish-benchmarks has stored."""

import json
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

Json = dict[str, Any]

LAYOUTS = {"separate": "Separate API node", "combined": "Combined node"}
# The comparison reports the targets of separate nodes in both layouts. These workloads have their own on a combined node.
COMBINED_TARGETS = {
    "oltp_point_select": 1.6,
    "oltp_read_only": 1.8,
    "oltp_read_write": 1.25,
    "DBT2 by SQL": 1.3,
    "DBT2 by stored procedures": 1.6,
    "GET, 100k keys": 1.0,
    "GET by 16, 1 key": 1.2,
    "GET by 16, 100k keys": 1.2,
    "get, 50 connections": 0.95,
}
# The endings of the workloads whose ratio is one of times, so that lower is better.
TIMES = (": median", ": CPU")


@dataclass(frozen=True)
class Result:
    """One workload against one baseline, in one layout."""

    ratio: float
    rounds: int
    valid: int
    target: float | None
    reached: bool | None
    """None if there is no target, or if void rounds prevent a verdict."""
    detail: str = ""
    """The range of the rounds, or the statement that has this ratio."""
    absolute: str = ""
    """Twofold's own rate or time, with its unit."""
    failed: bool = False


@dataclass
class Workload:
    group: str
    name: str
    baseline: str
    results: dict[str, Result] = field(default_factory=dict)
    """By layout."""


def rounded(value: float) -> str:
    return f"{float(f'{value:.3g}'):,.10g}"


def key_or_sql_result(entry: Json, layout: str, group: str) -> Result:
    ratio, least, most = entry["ratio"]
    target, reached = entry["target"], entry["reached"]
    failed = any("operations failed" in remark for remark in entry["remarks"])
    if layout == "combined" and target is not None and entry["work"] in COMBINED_TARGETS:
        target = COMBINED_TARGETS[entry["work"]]
        reached = ratio >= target and not failed
    unit = " µs" if entry["work"].endswith(TIMES) else " NOTPM" if group == "dbt2" else "/s"
    return Result(
        ratio,
        entry["rounds"],
        entry["valid"],
        target,
        reached if target is not None and entry["valid"] else None,
        f"{least:.2f}–{most:.2f}",
        rounded(entry["medians"][0]) + unit,
        failed,
    )


def everyday_results(report: Json) -> Iterator[tuple[str, str, Result]]:
    """The targets apply to the first baseline."""
    count, statements = report["connections"], report["statements"]
    connections = f"{count} connection{'s' * (count > 1)}"
    rounds, valid = (sum(statement[key] for statement in statements) for key in ("rounds", "valid"))
    failed = any(statement["errors"] for statement in statements)

    def judged(summary: Json, measure: str, detail: str = "") -> Result:
        target = report["targets"][measure] if summary is report["summaries"][0] else None
        reached = report[f"{measure}_reached"] if target is not None and report["complete"] else None
        return Result(summary[measure], rounds, valid, target, reached, detail, failed=failed)

    for summary in report["summaries"]:
        yield f"geometric mean, {connections}", summary["versus"], judged(summary, "geometric_mean")
    for summary in report["summaries"][:1]:
        lowest = judged(summary, "lowest_ratio", f"`{summary['worst_statement']}`")
        yield f"lowest ratio, {connections}", summary["versus"], lowest


def bulk_results(report: Json) -> Iterator[tuple[str, str, Result]]:
    for statement in report["statements"]:
        rounds, valid, seconds = statement["rounds"], statement["valid"], f"{rounded(statement['p50_us'][0] / 1e6)} s"
        targets = (report["targets"]["lowest_ratio"], None)
        for baseline, ratio, target in zip(report["servers"][1:], statement["ratios"], targets, strict=True):
            reached = ratio >= target if target is not None and valid else None
            yield statement["statement"], baseline, Result(ratio, rounds, valid, target, reached, absolute=seconds)


def results_of(run: Json) -> Iterator[tuple[str, str, Result]]:
    for entry in run["entries"]:
        if run["group"] == "everyday":
            yield from everyday_results(entry)
        elif run["group"] == "bulk":
            yield from bulk_results(entry)
        else:
            yield entry["work"], entry["versus"], key_or_sql_result(entry, run["layout"], run["group"])


def workloads_of(runs: list[Json]) -> list[Workload]:
    if any(run["setup"] != runs[0]["setup"] for run in runs):
        raise ValueError("the results are from more than one build or host")
    workloads: dict[tuple[str, str], Workload] = {}
    for run in runs:
        for name, baseline, result in results_of(run):
            workload = workloads.setdefault((name, baseline), Workload(run["group"], name, baseline))
            if run["layout"] in workload.results:
                raise ValueError(f"`{name}` has two results against {baseline} in the {run['layout']} layout")
            workload.results[run["layout"]] = result
    return list(workloads.values())


def read_runs(directory: Path) -> list[Json]:
    return [json.loads(path.read_text()) for path in sorted(directory.glob("*.json"))]
