"""Rotation must reach every job, keep failures in sight, and stay within its budget."""

import contextlib
import io
import os
import sys
import tempfile
from pathlib import Path
from unittest.mock import patch

import checkout
import main
import suite
from build import Build
from jobs import Job, Lane
from options import parse_options
from results import Result
from schedule import BUDGET_SECONDS, ROTATIONS, Entry, Schedule, parse, render

ROTATING = [f"clients suite{number}" for number in range(30)]
CORE, SOAK = "unit core", "fuzz parser"


def commit():
    identity = ["-c", "user.name=test", "-c", "user.email=test@localhost", "-c", "commit.gpgsign=false"]
    checkout.git("add", "source")
    assert checkout.git(*identity, "commit", "--allow-empty", "--no-verify", "--message=change")


@contextlib.contextmanager
def repository():
    """A checkout whose rotating jobs cost 100 s each."""
    previous = Path.cwd()
    # A Git hook sets variables that lead to its own repository.
    environment = {name: value for name, value in os.environ.items() if not name.startswith("GIT_")}
    with tempfile.TemporaryDirectory() as directory, patch.dict(os.environ, environment, clear=True):
        os.chdir(directory)
        try:
            schedule = Schedule({name: Entry(Lane.CLUSTER, 100, 100) for name in [*ROTATING, CORE]}, set())
            schedule.assign()
            checkout.COSTS.parent.mkdir(parents=True)
            checkout.COSTS.write_text(render(schedule.entries))
            checkout.FAILED.touch()
            checkout.git("init")
            commit()
            yield
        finally:
            os.chdir(previous)


def run(*arguments, failing=(), added=(), warnings=(), interrupt_after=None):
    """Runs the runner with jobs that do nothing. Returns the names of those that ran, and its problems."""
    jobs = [Job(name, [], sources=("source",) * (name in ROTATING)) for name in [*ROTATING, CORE, SOAK, *added]]
    started = []

    def execute(job, _idle, log):
        log.touch()
        started.append(job.name)
        instance.runner.interrupted = len(started) == interrupt_after
        return int(job.name in failing or instance.runner.interrupted), 0

    replaced = {"script_jobs": lambda: jobs, "build": lambda _: Build(diagnostics=set(warnings)), "LOGS": Path("logs")}
    policy = {"ALWAYS": [CORE], "SOAK_ONLY": {SOAK: "slow"}, "RANDOMIZED": []}
    quiet = contextlib.redirect_stdout(io.StringIO())
    with patch.multiple(main, **replaced, **policy), patch("jobs.execute", execute), quiet:
        instance = main.Run(parse_options([*arguments, "--clusters=1"]))
        instance.execute()
    return started, "\n".join(instance.runner.problems)


def ten_commits(**options):
    runs = []
    for _ in ROTATIONS:
        commit()
        runs.append(run(**options)[0])
    return runs


def test_any_ten_consecutive_commits_run_each_rotating_job_once():
    with repository():
        runs = ten_commits() + ten_commits()
    for first in range(11):
        assert sorted(name for names in runs[first : first + 10] for name in names) == sorted(ROTATING + [CORE] * 10)


def test_a_named_rotation_replaces_that_of_the_commit():
    with repository():
        commit()
        names = [name for rotation in ROTATIONS for name in run(f"--rotation={rotation}")[0]]
    assert sorted(names) == sorted(ROTATING + [CORE] * 10)


def test_a_failed_job_and_an_unrecorded_one_run_every_time():
    with repository():
        assert ROTATING[7] in run("--all", failing=[ROTATING[7], CORE])[1]
        assert checkout.read_failed() == {ROTATING[7]}
        assert all({ROTATING[7], "clients new"} <= set(names) for names in ten_commits(added=["clients new"]))


def test_a_name_that_matches_no_job_fails():
    with repository():
        assert "no job matches 'clients typo'" in run("--job", "clients typo")[1]
        checkout.add_failed("clients renamed")
        assert "no job matches 'clients renamed'" in run()[1]


def test_a_warning_in_test_code_fails():
    with repository():
        assert "needless return" in run(warnings=["needless return"])[1]


def test_resuming_runs_the_failed_and_unfinished_jobs_of_the_latest_run():
    with repository():
        everything, _ = run("--all")
        assert set(everything) == {*ROTATING, CORE}
        assert run("--all", failing=everything[:1], interrupt_after=5)[0] == everything[:5]
        assert checkout.read_failed() == {everything[0]}
        commit()
        assert run("--all", "--resume") == (everything[:1] + everything[4:], "")
        assert run("--soak=1", "--resume")[0] == [SOAK]


def test_the_parts_hold_each_job_once():
    with repository():
        parts = [run("--soak=1", f"--part={part}/3")[0] for part in (1, 2, 3)]
    assert all(parts) and sorted(name for part in parts for name in part) == sorted([*ROTATING, CORE, SOAK])


def test_any_rotation_over_the_budget_fails_every_run():
    for costly in Entry(Lane.COMPUTE, 2 * BUDGET_SECONDS, 0, 4), Entry(Lane.SERIAL, 0, BUDGET_SECONDS, 4):
        with repository():
            assert run("--rotation=1")[1] == ""
            checkout.COSTS.write_text(render(checkout.read_schedule().entries | {ROTATING[0]: costly}))
            assert "the rotations [4] exceed" in run("--rotation=1")[1]


def test_unrecorded_jobs_count_against_the_budget():
    with repository():
        assert "exceed the time budget" in run(added=[f"clients new{number}" for number in range(200)])[1]


def test_a_recent_change_advances_as_many_jobs_as_fit():
    with repository():
        checkout.COSTS.write_text(render(checkout.read_schedule().entries | {"build": Entry(Lane.EARLY, 2850)}))
        ten_commits()
        Path("source").touch()
        assert [len(names) for names in ten_commits()] == [8] * 9 + [4]


def test_recording_scales_to_the_reference_host_and_moves_no_job():
    with repository(), contextlib.redirect_stdout(io.StringIO()):
        before = checkout.read_schedule().entries
        lanes = dict.fromkeys([*ROTATING[1:], CORE, "clients new", "lint clippy"], Lane.CLUSTER)
        passed = dict.fromkeys(lanes, Result("ok", 50, 100, "", cold=True))
        checkout.record(lanes, passed)
        checkout.record(lanes, passed | {"lint clippy": Result("ok", 1, 1, "", cold=False)})
        after = checkout.read_schedule().entries
    assert after.pop("clients new") == before.pop(ROTATING[0])
    assert after.pop("lint clippy") == Entry(Lane.CLUSTER, 100, 100)
    assert after == before


def test_a_job_cannot_hide_in_an_eleventh_rotation():
    assert "line 2: there is no rotation 11" in str(suite.raises(ValueError, lambda: parse("\n11 cluster 1 1 a")))


if __name__ == "__main__":
    suite.run(sys.modules[__name__])
