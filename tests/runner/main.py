"""The program behind scripts/test. See docs/internals/testing.md."""

import argparse
import os
import shlex
import signal
import subprocess
import sys
import time
from collections.abc import Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import replace

import checkout
from accounting import host_seconds
from build import TARGET_DIR, build
from jobs import Job, Lane, Outcome, Runner
from layers import LAYERS, binary_jobs, script_jobs
from options import parse_options
from policy import ALWAYS, HUNG_SECONDS, RANDOMIZED, SOAK_ONLY, matches, rotates
from results import Result, Results
from schedule import BUDGET_SECONDS, ROTATIONS, UNRECORDED_SECONDS, Entry, rotation_of
from selection import Selection
from tally import Tally

LOGS = TARGET_DIR / "test-logs"


def limited(job: Job) -> Job:
    can_block = job.lane in (Lane.SERIAL, Lane.CLUSTER) and not matches(job.name, SOAK_ONLY)
    return replace(job, limit=HUNG_SECONDS) if can_block else job


class Run:
    def __init__(self, options: argparse.Namespace) -> None:
        self.options = options
        self.runner = Runner(LOGS, self.store)
        self.results = Results(LOGS / "results.jsonl")
        self.schedule = checkout.read_schedule()
        self.selection = Selection(options, self.schedule, rotation_of(checkout.commit_number()))
        self.commit = checkout.git("describe", "--always", "--dirty")
        self.is_cold = not (TARGET_DIR / "debug").exists()
        self.is_dry = options.list or options.record
        self.is_repeating = False
        self.resumed = self.results.passed() if options.resume else {}
        # Printed again at the end.
        self.notes: list[str] = []

    def note(self, text: str) -> None:
        self.notes.append(text)
        print(text, flush=True)

    @contextmanager
    def timed(self, phase: str) -> Iterator[None]:
        """Adds a phase's times to the summary, to distinguish a slow host from a stalled download."""
        start, before = time.monotonic(), host_seconds()
        yield
        states = ", ".join(f"{seconds - before[state]:.0f} s {state}" for state, seconds in host_seconds().items())
        self.notes.append(f"{phase} took {time.monotonic() - start:.0f} s; on all cores: {states}")

    def store(self, name: str, outcome: Outcome) -> None:
        # The costs of a warm build and of the soak's longer repetitions must not replace the ordinary ones.
        is_typical = self.is_cold and "lint" in self.selection.layers if name == "build" else not self.is_repeating
        if is_typical or outcome.tally.failed:
            self.results.add(name, Result(outcome.verdict, outcome.cpu, outcome.wall, self.commit, self.is_cold))
        if outcome.tally.failed and rotates(name) and name not in checkout.read_failed():
            checkout.add_failed(name)
            self.note(f"added '{name}' to {checkout.FAILED}: commit that line, so that the job runs every time")

    def pending(self, jobs: Iterable[Job]) -> list[Job]:
        return [job for job in jobs if self.selection.includes(job.name) and job.name not in self.resumed]

    def build(self) -> list[Job]:
        """Runs the early jobs beside the build, and returns all jobs of the selected layers."""
        layers, start = self.selection.layers, time.monotonic()
        jobs = [job for job in script_jobs() if job.layer in layers]
        with ThreadPoolExecutor(1) as pool:
            building = pool.submit(build, layers)
            if not self.is_dry:
                self.runner.run(self.pending(job for job in jobs if job.lane is Lane.EARLY))
        built = building.result()
        self.runner.report("build", Outcome(Tally(), built.cpu_seconds, time.monotonic() - start))
        if built.diagnostics and "lint" in layers:
            self.runner.fail("the build has warnings:\n" + "".join(sorted(built.diagnostics)))
        return jobs + [job for it in sorted(built.binaries) if it.layer in layers for job in binary_jobs(it)]

    def check_names(self, names: list[str]) -> None:
        """A pattern that matches nothing, as after a rename, would silently lose its effect."""
        patterns = {"--job": self.options.job or []}
        if self.selection.layers == LAYERS.keys():
            patterns |= {"tests/runner/policy.py": [*ALWAYS, *SOAK_ONLY], str(checkout.FAILED): self.schedule.failed}
        for source, listed in patterns.items():
            for pattern in listed:
                if not any(matches(name, [pattern]) for name in names):
                    self.runner.fail(f"{source}: no job matches '{pattern}'; scripts/test --soak 1 --list names all")
        for line in sorted(self.schedule.failed):
            if matches(line, SOAK_ONLY) or set(line) & set("*?["):
                self.runner.fail(f"{checkout.FAILED}: '{line}' must be the exact name of a rotating job")
        if not any(self.selection.includes(name) for name in names):
            self.runner.fail("the options select no job")

    def check_budget(self) -> None:
        minutes = [seconds / 60 for seconds in self.schedule.estimates().values()]
        self.note(
            f"by the recorded costs, a cold rotation takes {min(minutes):.1f} to {max(minutes):.1f} minutes"
            f" of the {BUDGET_SECONDS // 60} allowed on the reference host"
        )
        if rotations := self.schedule.over_budget():
            self.runner.fail(f"the rotations {rotations} exceed the time budget; see docs/internals/testing.md")

    def charge_unrecorded(self, jobs: list[Job]) -> None:
        new = [job for job in jobs if job.name not in self.schedule.entries and not matches(job.name, SOAK_ONLY)]
        self.schedule.entries |= {job.name: Entry(job.lane) for job in new}
        if new:
            self.note(f"{len(new)} jobs have no recorded cost, and run every time until scripts/test --record")

    def rotate(self, rotation: int, jobs: list[Job]) -> None:
        """Adds the jobs of recently changed paths to the rotation, and reports what it defers."""
        changed, rotating = checkout.recently_changed(), [job for job in jobs if rotates(job.name)]
        affected = [job.name for job in rotating if any(path.startswith(job.sources) for path in changed)]
        advanced = self.selection.advanced = self.schedule.affordable(rotation, affected)
        due = sum(self.schedule.is_due(job.name, rotation) for job in jobs) + len(advanced)
        soak = sum(matches(job.name, SOAK_ONLY) for job in jobs)
        self.note(
            f"rotation {rotation} of {len(ROTATIONS)}: {due} jobs, {len(advanced)} of them for recent changes;"
            f" deferred {len(jobs) - due - soak} to other rotations (--all) and {soak} to the soak (--soak)"
        )

    def list_jobs(self, jobs: list[Job]) -> None:
        for name in sorted(job.name for job in jobs):
            reasons = [f"soak only: {why}" for pattern, why in SOAK_ONLY.items() if matches(name, [pattern])]
            due = [rotation for rotation in ROTATIONS if self.schedule.is_due(name, rotation)]
            print(f"{name} ({reasons[0] if reasons else 'always' if len(due) > 1 else f'rotation {due[0]}'})")

    def start_order(self, job: Job) -> tuple[bool, float]:
        """Long jobs start first, so that all lanes end together. Cargo's jobs build on each other, and keep their order."""
        seconds = self.schedule.seconds([job.name]) if job.name in self.schedule.entries else UNRECORDED_SECONDS
        # The bindings wait for Cargo's lock.
        is_late = matches(job.name, [*SOAK_ONLY, "clients bindings"])
        return is_late, 0 if job.lane is Lane.CARGO else -seconds

    def repeat(self, jobs: list[Job]) -> None:
        """Repeats the randomized jobs until one fails or the soak's time is up. The last round is completed."""
        jobs = [job for job in jobs if self.selection.includes(job.name) and matches(job.name, RANDOMIZED)]
        self.is_repeating = True
        os.environ.update(PROPTEST_CASES="4096", TWOFOLD_KILLS="300", SIM_SEEDS="500")
        deadline = time.monotonic() + self.options.soak * 60
        while jobs and not (self.runner.total.failed or self.runner.interrupted) and time.monotonic() < deadline:
            print(f"soak: {(deadline - time.monotonic()) / 60:.0f} minutes left", flush=True)
            self.runner.run(jobs, self.options.clusters)

    def execute(self) -> None:
        options, selection = self.options, self.selection
        if not (options.resume or self.is_dry):
            self.results.invalidate(filter(selection.includes, self.results.latest))
        with self.timed("the build"):
            jobs = self.build()
        lanes = {"build": Lane.EARLY} | {job.name: job.lane for job in jobs}
        if options.record:
            self.schedule.entries = checkout.record(lanes, self.results.passed()).entries
        self.check_names(list(lanes))
        self.charge_unrecorded(jobs)
        if "lint" in selection.layers:
            self.check_budget()
        if selection.rotation:
            self.rotate(selection.rotation, jobs)
        if omitted := [result for name, result in self.resumed.items() if name in lanes and selection.includes(name)]:
            commits = ", ".join(sorted({result.commit for result in omitted}))
            self.note(f"resumed after {len(omitted)} jobs that passed at {commits}")
        if options.list:
            self.list_jobs(self.pending(jobs))
        if self.is_dry:
            return
        remaining = self.pending(job for job in jobs if job.lane is not Lane.EARLY)
        with self.timed("the tests"):
            self.runner.run(sorted(map(limited, remaining), key=self.start_order), options.clusters)
        if options.soak:
            self.repeat(jobs)


def main() -> int:
    start = time.monotonic()
    run = Run(parse_options(sys.argv[1:]))
    runner = run.runner
    # The terminal signals the running jobs too.
    signal.signal(signal.SIGINT, lambda *_: setattr(runner, "interrupted", True))
    try:
        run.execute()
    except subprocess.CalledProcessError as error:
        runner.fail(shlex.join(error.cmd))
    if runner.interrupted:
        runner.fail("interrupted; to continue, repeat the command with --resume")
    ci = os.environ.get("CI") == "true"
    if ci and runner.total.skipped:
        runner.problems.append("FAILED: with CI=true no test may be skipped")
    if run.is_dry:
        print(*runner.problems, sep="\n")
    else:
        print("", *run.notes, *runner.problems, f"{time.monotonic() - start:.0f} s in all", runner.total, sep="\n")
    return 0 if runner.total.succeeded(ci) else 1


if __name__ == "__main__":
    sys.exit(main())
