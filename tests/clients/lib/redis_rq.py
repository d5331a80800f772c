"""An RQ worker on one API node runs the jobs of a client on another. RQ keeps results in streams."""

import subprocess
import sys
from datetime import timedelta

import suite
from redis_connection import PATIENCE, PORT, until
from rq import Queue, Retry

import redis


def test_rq():
    queue = Queue(connection=redis.Redis(port=PORT, db=1))
    command = [sys.executable, "-m", "rq.cli", "worker", "-q", "--with-scheduler", "-u", f"redis://127.0.0.1:{PORT + 1}/1"]
    with subprocess.Popen(command, stderr=subprocess.DEVNULL) as worker:
        try:
            jobs = [queue.enqueue("math.factorial", n) for n in range(5)]
            jobs.append(queue.enqueue("math.factorial", 5, depends_on=jobs))
            jobs.append(queue.enqueue_in(timedelta(seconds=1), "math.factorial", 6))
            assert [job.latest_result(PATIENCE).return_value for job in jobs] == [1, 1, 2, 6, 24, 120, 720]
            failing = queue.enqueue("math.factorial", -1, retry=Retry(max=2))
            until(lambda: failing in queue.failed_job_registry)
            assert "ValueError" in failing.latest_result().exc_string
        finally:
            worker.terminate()


if __name__ == "__main__":
    suite.run(sys.modules[__name__])
