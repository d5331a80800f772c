"""The published tables must show every miss, void round and failure, and refuse results that do not belong together."""

import sys
import xml.etree.ElementTree as ET
from pathlib import Path

import benchmarks
import chart
import comparisons
import suite


def run(layout="separate", commit="a", **changes):
    entry = {"work": "oltp_point_select", "versus": "MariaDB", "target": 1.3, "ratio": [1.5, 1.4, 1.6]}
    entry |= {"medians": [12345.0, 8230.0], "rounds": 3, "valid": 3, "remarks": [], "reached": True}
    return {"setup": {"commit": commit}, "layout": layout, "group": "sql", "entries": [entry | changes]}


def row(*runs):
    return benchmarks.table(comparisons.workloads_of(list(runs)))[1][2:]


def test_a_combined_node_is_judged_by_its_own_target():
    ratio = "1.50× (1.40–1.60)"
    assert row(run("combined"), run()) == (f"{ratio} ✓", f"{ratio} ✗", "1.3×; 1.6×", "12,300/s; 12,300/s")


def test_void_rounds_failures_and_missing_layouts_show():
    assert row(run(valid=2))[:2] == ("1.50× (1.40–1.60) ✓, 1/3 void", "–")
    assert row(run(valid=0, reached=False))[0] == "1.50× (1.40–1.60), void"
    failed = run(reached=False, remarks=["Twofold: 3 operations failed: timeout"])
    assert row(failed)[0] == "1.50× (1.40–1.60) ✗, with failures"


def test_results_must_be_from_one_build_and_unambiguous():
    assert "more than one build" in str(suite.raises(ValueError, lambda: row(run(), run("combined", commit="b"))))
    assert "two results" in str(suite.raises(ValueError, lambda: row(run(), run())))


def test_slower_results_have_bars_as_long_as_faster_ones():
    svg = chart.draw("a < b", ["c", "d"], [chart.Row("e", "f", [chart.Bar(0.25, "g"), chart.Bar(4, "h")])])
    slower, faster = ET.fromstring(svg).findall("{*}rect")[-2:]
    assert slower.get("width") == faster.get("width")
    assert float(slower.get("x")) + float(slower.get("width")) == float(faster.get("x"))


def test_named_workloads_exist():
    source = "".join(path.read_text() for path in Path("bench/src/compare").rglob("*.rs"))
    names = {name for _, *key, _ in benchmarks.HEADLINES for name in key if not name.startswith("geometric mean")}
    assert [name for name in (*names, *comparisons.COMBINED_TARGETS) if f'"{name}"' not in source] == []


if __name__ == "__main__":
    suite.run(sys.modules[__name__])
