"""Runs commands, logs their output and reports their results."""

import math
import os
import re
import shlex
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor, wait
from dataclasses import dataclass, field
from enum import Enum
from pathlib import Path

import accounting
from tally import Tally, count, skip_lines

PROGRESS_SECONDS = 120
SAMPLE_SECONDS = 2


class Lane(Enum):
    """What a job may run beside."""

    # Needs no compiled code, and runs beside the build.
    EARLY = "early"
    # Has real timers, and shares the machine with other such jobs.
    CLUSTER = "cluster"
    # Has real timers, and must not compete with a cluster.
    SERIAL = "serial"
    # Holds Cargo's lock on the target directory.
    CARGO = "cargo"
    # Only computes.
    COMPUTE = "compute"
    # Needs an otherwise idle machine.
    ALONE = "alone"


@dataclass
class Job:
    name: str
    command: list[str]
    lane: Lane = Lane.CLUSTER
    directory: Path = Path()
    environment: dict[str, str] = field(default_factory=dict)
    # Path prefixes. A recent change below one of them runs the job ahead of its rotation.
    sources: tuple[str, ...] = ()
    # The elapsed seconds after which it is killed, and fails.
    limit: float = math.inf

    @property
    def layer(self) -> str:
        return self.name.split()[0]


@dataclass(frozen=True)
class Outcome:
    tally: Tally
    cpu: float
    wall: float

    @property
    def verdict(self) -> str:
        return "FAILED" if self.tally.failed else "SKIPPED" if self.tally.skipped else "ok"


@dataclass
class Stage:
    """Jobs that start in order, `width` at a time. Idle jobs yield the CPU to any other process."""

    jobs: list[Job]
    width: int = 1
    idle: bool = False


class Runner:
    def __init__(self, logs: Path, on_outcome: Callable[[str, Outcome], None] = lambda *_: None) -> None:
        logs.mkdir(parents=True, exist_ok=True)
        self.total = Tally()
        self.problems: list[str] = []
        # Once this is set, no job starts, and those that end have no outcome.
        self.interrupted = False
        self._logs = logs
        self._on_outcome = on_outcome
        self._running: set[str] = set()
        self._lock = threading.Lock()

    def run(self, jobs: Sequence[Job], clusters: int = 1) -> None:
        """Starts the jobs of each lane in order.

        Tests with real timers mostly wait, but a starved node misses its heartbeats. CPU-bound work therefore runs beside
        them at idle priority.
        """
        lanes = {lane: [job for job in jobs if job.lane is lane] for lane in Lane}
        self._run_concurrently(
            [Stage(lanes[Lane.EARLY]), Stage(lanes[Lane.SERIAL]), Stage(lanes[Lane.CLUSTER], width=clusters)],
            [Stage(lanes[Lane.CARGO], idle=True)],
            [Stage(lanes[Lane.COMPUTE], width=clusters, idle=True)],
        )
        self._run_concurrently([Stage(lanes[Lane.ALONE])])

    def fail(self, reason: str) -> None:
        """Records a failure outside any job."""
        with self._lock:
            self.total += Tally(failed=1)
            self.problems.append(f"FAILED: {reason}")

    def report(self, name: str, outcome: Outcome, details: str = "") -> None:
        counts = f" ({outcome.tally})" if outcome.tally.passed > 1 else ""
        times = f"{outcome.wall:4.0f} s, CPU {outcome.cpu:4.0f} s"
        with self._lock:
            self.total += outcome.tally
            print(f"{details}{outcome.verdict:7} {times}  {name}{counts}", flush=True)
            self._on_outcome(name, outcome)

    def _run_concurrently(self, *sequences: Sequence[Stage]) -> None:
        with ThreadPoolExecutor(len(sequences)) as pool:
            futures = [pool.submit(self._run_stages, stages) for stages in sequences]
            while wait(futures, PROGRESS_SECONDS).not_done:
                with self._lock:
                    print("running:", ", ".join(sorted(self._running)), flush=True)
            for future in futures:
                future.result()

    def _run_stages(self, stages: Sequence[Stage]) -> None:
        for stage in stages:
            with ThreadPoolExecutor(stage.width) as pool:
                for future in [pool.submit(self._run_job, job, stage.idle) for job in stage.jobs]:
                    future.result()

    def _run_job(self, job: Job, idle: bool) -> None:
        if self.interrupted:
            return
        with self._lock:
            self._running.add(job.name)
        log = self._logs / (re.sub(r"[^\w-]+", ".", job.name) + ".log")
        start = time.monotonic()
        status, cpu_seconds = execute(job, idle, log)
        output = log.read_text(errors="replace")
        outcome = Outcome(count(output, status), cpu_seconds, time.monotonic() - start)
        details = ""
        with self._lock:
            self._running.discard(job.name)
            if self.interrupted:
                return
            self.problems += [f"SKIPPED: {job.name}: {line}" for line in skip_lines(output)]
            if outcome.tally.failed:
                self.problems.append(f"FAILED: {job.name}: see {log}")
                details = f"\n==== {shlex.join(job.command)}\n{output}\n"
        self.report(job.name, outcome, details)


def execute(job: Job, idle: bool, log: Path) -> tuple[int, float]:
    """Returns the exit status and the CPU seconds, which include daemons such as cluster nodes."""
    priority = ["chrt", "--idle", "0"] if idle else []
    with log.open("w") as output:
        process = subprocess.Popen(
            [sys.executable, "-IS", os.path.abspath(accounting.__file__), *priority, *job.command],
            cwd=job.directory,
            env=os.environ | job.environment,
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=output,
        )
    sampled, deadline, is_killed = 0.0, time.monotonic() + job.limit, False
    with ThreadPoolExecutor(1) as pool:
        reaped = pool.submit(reap, process)
        while wait([reaped], SAMPLE_SECONDS).not_done:
            sampled = max(sampled, accounting.tree_cpu_seconds(process.pid))
            if is_killed := time.monotonic() > deadline:
                accounting.kill_descendants(process.pid)
    if is_killed:
        with log.open("a") as output:
            print(f"\nkilled after {job.limit:.0f} s", file=output)
    return process.returncode, max(sampled, reaped.result())


def reap(process: "subprocess.Popen[bytes]") -> float:
    """Waits for the process, and returns its CPU seconds with those of the children that it has waited for."""
    _, status, usage = os.wait4(process.pid, 0)
    process.returncode = os.waitstatus_to_exitcode(status)
    return usage.ru_utime + usage.ru_stime
