"""The runner must never turn a failure or a skip into a pass."""

import contextlib
import io
import sys
import tempfile
from pathlib import Path

import suite
from jobs import Job, Runner, execute
from tally import Tally


def total(*jobs):
    with tempfile.TemporaryDirectory() as logs, contextlib.redirect_stdout(io.StringIO()):
        runner = Runner(Path(logs))
        runner.run(jobs)
        return runner.total


def shell(script):
    return Job("script", ["bash", "-c", script], environment={"CI": ""})


def test_a_skip_is_counted_and_fails_only_in_ci():
    tally = total(shell(". tests/clients/lib/cluster; skip 'no client'; echo 'test a ... ok'"))
    assert tally == Tally(skipped=1)
    assert tally.succeeded(ci=False) and not tally.succeeded(ci=True)


def test_a_crash_after_a_pass_is_a_failure():
    assert total(shell("echo 'test a ... ok'; kill -KILL $$")) == Tally(passed=1, failed=1)


def test_a_reported_failure_counts_despite_a_clean_exit():
    assert not total(shell("echo 'test a ... FAILED'")).succeeded(ci=False)


def test_a_missing_program_fails_and_later_jobs_still_run():
    assert total(Job("missing", ["./missing"]), shell("echo 'test a ... ok'")) == Tally(passed=1, failed=1)


def test_a_job_that_hangs_fails_and_later_jobs_still_run():
    hung = Job("hung", ["bash", "-c", "setsid --fork sleep 600 | cat"], limit=0)
    assert total(hung, shell("echo 'test a ... ok'")) == Tally(passed=1, failed=1)


def test_rust_results_are_counted_once():
    summary = "test result: FAILED. 3 passed; 2 failed; 1 ignored; 0 measured"
    assert total(shell(f"echo 'test a ... ok'; echo '{summary}'; exit 101")) == Tally(3, 2, 1)


def test_the_cpu_time_of_a_daemon_is_charged_to_its_job():
    daemon = "import time\nwhile time.process_time() < 0.5: pass"
    with tempfile.NamedTemporaryFile() as log:
        # The pipe stays open until the daemon exits, but the shell does not wait for it.
        status, cpu = execute(shell(f"setsid --fork {sys.executable} -c '{daemon}' | cat"), False, Path(log.name))
    assert status == 0 and cpu >= 0.5, (status, cpu)


if __name__ == "__main__":
    suite.run(sys.modules[__name__])
