"""Runs the published comparisons, stores their results and rewrites the pages. See docs/reference/benchmarks.md."""

import argparse
import hashlib
import json
import os
import re
import shlex
import subprocess
import sys
import tempfile
import time
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

RESULTS = Path("bench/results")
PROGRAMS = ("twofold", "twofold-mgmnode", "twofold-datanode", "twofold-apinode", "twofold-bench")
SERVERS = {
    "mariadbd": "MariaDB",
    "memcached": "memcached",
    "postgres": "PostgreSQL",
    "redis-server": "Redis",
    "valkey-server": "Valkey",
}
# The comparison prints each server's version, and its command line below that.
STARTED_SERVER = re.compile(rf"^.*?(\d+(?:\.\d+)+).*\n  ({'|'.join(SERVERS)}) ", re.MULTILINE)
OVERRIDE = re.compile(r"TWOFOLD_BENCH_(?!OFFSET$)")

Json = dict[str, Any]


@dataclass(frozen=True)
class Comparison:
    layout: str
    group: str
    only: str
    seconds: int
    """An estimate for the packaged build on two cores, including loading."""

    @property
    def path(self) -> Path:
        words = re.findall(r"[a-z0-9]+", f"{self.layout} {self.group} {self.only}".lower())
        return RESULTS / f"{'-'.join(words)}.json"

    @property
    def command(self) -> list[str]:
        words = ["scripts/compare", "--tcp", self.group, "--rounds", "3"]
        if self.group != "bulk":
            words += ["--measure", "1", "--attempts", "2", "--no-half-load"]
        if self.layout == "combined":
            words.append("--combined")
        return [*words, "--only", self.only] if self.only else words


def in_both_layouts(group: str, only: str, seconds: int) -> list[Comparison]:
    return [Comparison(layout, group, only, seconds) for layout in ("separate", "combined")]


# In order of importance, because a time limit drops the later ones. No two may select the same workload and baseline.
COMPARISONS = [
    *in_both_layouts("everyday", "", 180),
    *in_both_layouts("sql", "oltp_point_select", 65),
    *in_both_layouts("sql", "oltp_read_write", 65),
    *in_both_layouts("dbt2", "MariaDB by", 180),
    Comparison("separate", "lookup", "Redis", 85),
    *in_both_layouts("redis", "", 80),
    *in_both_layouts("memcached", "memcached", 60),
    Comparison("combined", "lookup", "Redis", 85),
    *in_both_layouts("lookup", "one caller", 30),
    *in_both_layouts("http", "", 15),
    *in_both_layouts("sql", "oltp_insert", 70),
    *in_both_layouts("sql", "oltp_read_only", 65),
    *in_both_layouts("grpc", "", 60),
    *in_both_layouts("bulk", "", 180),
]


def output_of(*command: str) -> str:
    return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True).stdout.strip()


def describe_setup(options: argparse.Namespace) -> Json:
    digest = hashlib.sha256()
    for name in PROGRAMS:
        digest.update((options.programs / name).read_bytes())
    processor = re.search(r"^model name\s*: (.*)", Path("/proc/cpuinfo").read_text(), re.MULTILINE)
    return {
        "commit": output_of("git", "rev-parse", "--short=8", "--verify", f"{options.commit}^{{commit}}"),
        "profile": options.profile,
        "build": options.build,
        "programs_sha256": digest.hexdigest(),
        "processor": processor[1] if processor else os.uname().machine,
        "cores": len(os.sched_getaffinity(0)),
    }


def resumed(setup: Json) -> Json:
    """The setup of the stored results, if there are any. Later commits do not matter while the programs are the same."""
    for path in RESULTS.glob("*.json"):
        stored: Json = json.loads(path.read_text())["setup"]
        if changed := [key for key in setup if key != "commit" and setup[key] != stored[key]]:
            sys.exit(f"{path} is from another build or host ({', '.join(changed)}); delete {RESULTS} to start again")
        setup = stored
    return setup


def condensed(entry: Json) -> Json:
    """Replaces the measurements of each round, which are most of the output, by their number."""
    if "statements" in entry:
        return entry | {"statements": [condensed(statement) for statement in entry["statements"]]}
    return entry | {"rounds": len(entry["rounds"])}


def measure(comparison: Comparison, setup: Json) -> bool:
    """Stores the result, unless the comparison fails."""
    start, output = time.monotonic(), ""
    # Variables can change sizes, the layout and the SQL profile, which the stored command line would not show.
    environment = {name: value for name, value in os.environ.items() if not OVERRIDE.match(name)}
    with tempfile.NamedTemporaryFile(suffix=".json") as file:
        command = [*comparison.command, "--json", file.name]
        with subprocess.Popen(command, env=environment, stdout=subprocess.PIPE, text=True) as process:
            for line in process.stdout or ():
                print(line, end="")
                output += line
        if process.returncode != 0:
            return False
        entries = json.loads(Path(file.name).read_text(), parse_float=lambda text: float(f"{float(text):.5g}"))
    versions = {SERVERS[program]: version for version, program in STARTED_SERVER.findall(output)}
    if comparison.group == "sql":
        versions["sysbench"] = output_of("sysbench", "--version").split()[1]
    result = {
        "setup": setup,
        "date": datetime.now(UTC).date().isoformat(),
        "versions": versions,
        "layout": comparison.layout,
        "group": comparison.group,
        "command": shlex.join(comparison.command),
        "seconds": round(time.monotonic() - start),
        "entries": [condensed(entry) for entry in entries],
    }
    RESULTS.mkdir(exist_ok=True)
    # Each workload and statement begins a line.
    text = re.sub(
        r'(?=\{"(work|group|statement)":)', "\n", json.dumps(result, ensure_ascii=False, separators=(",", ":"))
    )
    comparison.path.write_text(f"{text}\n")
    return True


def main() -> int:
    parser = argparse.ArgumentParser(prog="scripts/publish-benchmarks", description=__doc__)
    parser.add_argument("programs", type=Path, help=argparse.SUPPRESS)
    parser.add_argument("profile", help=argparse.SUPPRESS)
    parser.add_argument("build", help=argparse.SUPPRESS)
    parser.add_argument("--minutes", type=float, default=float("inf"), help="skip comparisons that would end later")
    parser.add_argument(
        "--commit", default="HEAD", help="the commit from which the programs were built (default: HEAD)"
    )
    parser.add_argument("--list", action="store_true", help="list the remaining comparisons and their estimated times")
    options = parser.parse_args()
    remaining = [comparison for comparison in COMPARISONS if not comparison.path.exists()]
    if options.list:
        for comparison in remaining:
            print(f"{comparison.seconds:4} s  {shlex.join(comparison.command)}")
        return 0

    setup, deadline = resumed(describe_setup(options)), time.monotonic() + 60 * options.minutes
    failed, skipped = [], []
    for comparison in remaining:
        if time.monotonic() + comparison.seconds > deadline:
            skipped.append(comparison.path.stem)
            continue
        print(f"\n{shlex.join(comparison.command)}")
        if not measure(comparison, setup):
            failed.append(comparison.path.stem)
    status = subprocess.run([sys.executable, "-B", "tests/manual/benchmarks.py"], check=False).returncode
    for label, names in (("skipped for lack of time", skipped), ("FAILED", failed)):
        if names:
            print(f"{label}: {', '.join(names)}; run the command again to measure these")
    return 1 if failed else status


if __name__ == "__main__":
    sys.exit(main())
