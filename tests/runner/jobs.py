"""Runs commands, logs their output and reports their results."""

import os
import re
import shlex
import subprocess
import threading
import time
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor, wait
from dataclasses import dataclass, field
from pathlib import Path

from tally import Tally, count, skip_lines

PROGRESS_SECONDS = 120


@dataclass
class Job:
    name: str
    command: list[str]
    directory: Path = Path()
    environment: dict[str, str] = field(default_factory=dict)


@dataclass
class Stage:
    """Jobs that start in order, `width` at a time. Idle jobs yield the CPU to any other process."""

    jobs: list[Job]
    width: int = 1
    idle: bool = False


class Runner:
    def __init__(self, logs: Path) -> None:
        logs.mkdir(parents=True, exist_ok=True)
        self.total = Tally()
        self.problems: list[str] = []
        self._logs = logs
        self._running: set[str] = set()
        self._interrupted = False
        self._lock = threading.Lock()

    def run(self, *lanes: Sequence[Stage]) -> None:
        """Runs the lanes concurrently, and the stages of each lane in order."""
        with ThreadPoolExecutor(len(lanes)) as pool:
            futures = [pool.submit(self._run_lane, lane) for lane in lanes]
            try:
                while wait(futures, PROGRESS_SECONDS).not_done:
                    with self._lock:
                        print("running:", ", ".join(sorted(self._running)), flush=True)
            except KeyboardInterrupt:
                # The terminal has signalled the running jobs too.
                self._interrupted = True
                raise
            for future in futures:
                future.result()

    def fail(self, reason: str) -> None:
        """Records a failure outside any job."""
        self.total += Tally(failed=1)
        self.problems.append(f"FAILED: {reason}")

    def _run_lane(self, stages: Sequence[Stage]) -> None:
        for stage in stages:
            with ThreadPoolExecutor(stage.width) as pool:
                for future in [pool.submit(self._run_job, job, stage.idle) for job in stage.jobs]:
                    future.result()

    def _run_job(self, job: Job, idle: bool) -> None:
        if self._interrupted:
            return
        with self._lock:
            self._running.add(job.name)
        log = self._logs / (re.sub(r"[^\w-]+", ".", job.name) + ".log")
        start = time.monotonic()
        status, cpu_seconds = execute(job, idle, log)
        times = f"{time.monotonic() - start:4.0f} s, CPU {cpu_seconds:3.0f} s"
        output = log.read_text(errors="replace")
        tally = count(output, status)
        verdict = "FAILED" if tally.failed else "SKIPPED" if tally.skipped else "ok"
        with self._lock:
            self._running.discard(job.name)
            self.total += tally
            self.problems += [f"SKIPPED: {job.name}: {line}" for line in skip_lines(output)]
            if tally.failed:
                self.problems.append(f"FAILED: {job.name}: see {log}")
                print(f"\n==== {shlex.join(job.command)}\n{output}")
            counts = f" ({tally})" if tally.passed > 1 else ""
            print(f"{verdict:7} {times}  {job.name}{counts}", flush=True)


def execute(job: Job, idle: bool, log: Path) -> tuple[int, float]:
    """Returns the exit status and the CPU seconds, which exclude daemons such as cluster nodes."""
    with log.open("w") as output:
        try:
            process = subprocess.Popen(
                ["chrt", "--idle", "0", *job.command] if idle else job.command,
                cwd=job.directory,
                env=os.environ | job.environment,
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
            )
        except OSError as error:
            print(error, file=output)
            return 127, 0
    _, status, usage = os.wait4(process.pid, 0)
    process.returncode = os.waitstatus_to_exitcode(status)
    return process.returncode, usage.ru_utime + usage.ru_stime
