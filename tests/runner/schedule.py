"""Assigns jobs to rotations, and estimates the time of each rotation from recorded costs. Performs no I/O."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, replace
from statistics import median

from jobs import Lane
from policy import SOAK_ONLY, matches, rotates

ROTATIONS = range(1, 11)
# On the reference host. The slowest hosts need about 1.4 times as long, or 45 minutes.
BUDGET_SECONDS = 32 * 60
# The reference host's cores, and the share of them that a run keeps busy.
CORES, UTILIZATION = 2, 0.96
# What a job is assumed to cost until it is recorded.
UNRECORDED_SECONDS = 30
HEADER = """\
# The rotation and the cost of each job, in seconds on two cores of a 2.0 GHz Xeon. `scripts/test --record` updates this file.
# rotation, lane, CPU time, elapsed time, job
"""


@dataclass(frozen=True)
class Entry:
    lane: Lane
    cpu: float = UNRECORDED_SECONDS
    wall: float = UNRECORDED_SECONDS
    # A job without a rotation runs every time.
    rotation: int | None = None


def parse(text: str) -> dict[str, Entry]:
    entries = {}
    for number, line in enumerate(text.splitlines(), 1):
        if line.strip() and not line.startswith("#"):
            try:
                rotation, lane, cpu, wall, name = line.strip().split(maxsplit=4)
                if rotation != "all" and int(rotation) not in ROTATIONS:
                    raise ValueError(f"there is no rotation {rotation}")
                entries[name] = Entry(Lane(lane), float(cpu), float(wall), None if rotation == "all" else int(rotation))
            except ValueError as error:
                raise ValueError(f"line {number}: {error}") from None
    return entries


def render(entries: Mapping[str, Entry]) -> str:
    return HEADER + "".join(
        f"{entry.rotation or 'all':>3} {entry.lane.value:7} {entry.cpu:4.0f} {entry.wall:4.0f}  {name}\n"
        for name, entry in sorted(entries.items())
    )


def rotation_of(commit_number: int) -> int:
    return ROTATIONS[commit_number % len(ROTATIONS)]


def slowdown(measured: Mapping[str, Entry], recorded: Mapping[str, Entry]) -> float:
    """How much slower this host is than the reference host, or 1 if too few jobs can be compared."""
    ratios = [new.cpu / old.cpu for name, new in measured.items() if (old := recorded.get(name)) and old.cpu >= 10]
    return median(ratios) if len(ratios) >= 10 else 1


@dataclass
class Schedule:
    entries: dict[str, Entry]
    # The jobs that have failed, and so run every time.
    failed: set[str]

    def is_due(self, name: str, rotation: int) -> bool:
        if matches(name, SOAK_ONLY):
            return False
        entry = self.entries.get(name)
        return not entry or entry.rotation in (None, rotation) or name in self.failed or not rotates(name)

    def due(self, rotation: int) -> set[str]:
        return {name for name in self.entries if self.is_due(name, rotation)}

    def seconds(self, names: Iterable[str]) -> float:
        """Estimates a cold run. After the build, either the cores or the tests with real timers limit it."""
        busy, elapsed = dict.fromkeys(Lane, 0.0), dict.fromkeys(Lane, 0.0)
        for entry in (self.entries[name] for name in names):
            busy[entry.lane] += entry.cpu / CORES / UTILIZATION
            elapsed[entry.lane] += entry.wall
        computing = sum(busy[lane] for lane in (Lane.CLUSTER, Lane.SERIAL, Lane.CARGO, Lane.COMPUTE))
        waiting = elapsed[Lane.SERIAL] + elapsed[Lane.CLUSTER] / CORES
        return busy[Lane.EARLY] + max(computing, waiting) + elapsed[Lane.ALONE]

    def estimates(self) -> dict[int, float]:
        return {rotation: self.seconds(self.due(rotation)) for rotation in ROTATIONS}

    def over_budget(self) -> list[int]:
        return [rotation for rotation, seconds in self.estimates().items() if seconds > BUDGET_SECONDS]

    def affordable(self, rotation: int, candidates: Iterable[str]) -> set[str]:
        """The candidates that fit into what the rotation leaves of the budget, cheapest first."""
        due = self.due(rotation)
        chosen: set[str] = set()
        for name in sorted(set(candidates) - due, key=lambda name: (self.entries[name].cpu, name)):
            if self.seconds({*due, *chosen, name}) <= BUDGET_SECONDS:
                chosen.add(name)
        return chosen

    def assign(self) -> None:
        """Puts each rotating job without a rotation into the one that it leaves shortest.

        No other job moves, because it could then miss its turn in ten commits.
        """
        new = {name for name, entry in self.entries.items() if entry.rotation is None and rotates(name)}
        members = {rotation: self.due(rotation) - new for rotation in ROTATIONS}
        for name in sorted(new, key=lambda name: (-self.seconds([name]), name)):
            _, shortest = min((self.seconds({*members[rotation], name}), rotation) for rotation in ROTATIONS)
            members[shortest].add(name)
            self.entries[name] = replace(self.entries[name], rotation=shortest)
