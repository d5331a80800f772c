"""A Celery worker on one API node runs the tasks of a client on another, and returns their results."""

import os
import subprocess
import sys

# Otherwise packaging.py in this directory hides a package that Celery needs.
sys.path.append(sys.path.pop(0))

import suite
from celery import Celery, chord
from redis_connection import PATIENCE, PORT

SERVER = f"redis://127.0.0.1:{PORT}"
app = Celery("redis_celery", broker=f"{SERVER}/0", backend=f"{SERVER}/1")


@app.task(name="total", throws=(TypeError,))
def total(numbers):
    return sum(numbers)


def test_celery():
    command = [sys.executable, __file__, "--quiet", "worker", "--concurrency", "2"]
    environment = {**os.environ, "REDIS_PORT": str(PORT + 1)}
    with subprocess.Popen(command, env=environment) as worker:
        try:
            while not app.control.ping(limit=1):
                assert worker.poll() is None
            assert [total.delay([n, 1]).get(PATIENCE) for n in range(30)] == list(range(1, 31))
            assert chord(total.s([n, n]) for n in range(20))(total.s()).get(PATIENCE) == 380
            assert total.apply_async([[7]], countdown=1).get(PATIENCE) == 7
            suite.raises(TypeError, lambda: total.delay(["text"]).get(PATIENCE))
        finally:
            worker.terminate()


if __name__ == "__main__":
    if "worker" in sys.argv:
        app.worker_main(sys.argv[1:])
    else:
        suite.run(sys.modules[__name__])
