"""What the runner reads from and writes to the checkout: its history, the recorded costs and the list of failed jobs."""

import subprocess
import sys
from dataclasses import replace
from pathlib import Path

from jobs import Lane
from policy import CACHED, SOAK_ONLY, matches, rotates
from results import Result
from schedule import ROTATIONS, Entry, Schedule, parse, render, slowdown

COSTS = Path("tests/runner/costs.txt")
FAILED = Path("tests/runner/failed.txt")


def git(*arguments: str) -> str:
    """Returns nothing outside a repository."""
    try:
        return subprocess.check_output(["git", *arguments], text=True, stderr=subprocess.DEVNULL).strip()
    except (OSError, subprocess.CalledProcessError):
        return ""


def commit_number() -> int:
    """Consecutive commits have consecutive numbers. A shallow clone cannot count them, and uses the hash."""
    if git("rev-parse", "--is-shallow-repository") == "true":
        print("note: in a shallow clone, the commit's hash selects the rotation, so ten commits may miss one")
        return int(git("rev-parse", "HEAD"), 16)
    return int(git("rev-list", "--count", "--first-parent", "HEAD") or 0)


def recently_changed() -> list[str]:
    """The paths whose latest change some rotation has not seen yet."""
    return git("diff", "--name-only", f"HEAD~{len(ROTATIONS) - 1}").splitlines()


def read_failed() -> set[str]:
    return {line.partition("#")[0].strip() for line in FAILED.read_text().splitlines()} - {""}


def add_failed(name: str) -> None:
    FAILED.write_text(f"{FAILED.read_text().rstrip()}\n{name}\n")


def read_schedule() -> Schedule:
    try:
        return Schedule(parse(COSTS.read_text()), read_failed())
    except ValueError as error:
        sys.exit(f"{COSTS}: {error}")


def record(lanes: dict[str, Lane], passed: dict[str, Result]) -> Schedule:
    """Stores the measured costs, scaled to the reference host. `lanes` lists every job that still exists."""
    schedule = read_schedule()
    lanes = {name: lane for name, lane in lanes.items() if not matches(name, SOAK_ONLY)}
    entries = schedule.entries = {name: entry for name, entry in schedule.entries.items() if name in lanes}
    measured = {name: Entry(lanes[name], it.cpu, it.wall) for name, it in passed.items() if name in lanes}
    factor = slowdown({name: entry for name, entry in measured.items() if not matches(name, CACHED)}, entries)
    print(f"this host needs {factor:.2f} times the CPU time of the reference host")
    for name, entry in measured.items():
        old = entries.get(name)
        if not old or passed[name].cold or not matches(name, CACHED):
            rotation = old.rotation if old and rotates(name) else None
            entries[name] = replace(entry, cpu=entry.cpu / factor, rotation=rotation)
    schedule.assign()
    COSTS.write_text(render(entries))
    return schedule
