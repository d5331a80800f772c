"""Queues and subscriptions under contention, slow readers and node failures."""

import os
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor

import suite
from redis_connection import Connection, encode, until

first = Connection()


def kill(node):
    subprocess.run(["scripts/cluster", "--dir", os.environ["CLUSTER_DIR"], "kill", node], check=True)


def test_a_slow_subscriber_is_disconnected_alone():
    slow, fast, text = Connection(1), Connection(1), "x" * (4 << 20)
    assert slow("SUBSCRIBE large") == fast("SUBSCRIBE large")
    for _ in range(14):
        assert first("PUBLISH large", text) in (1, 2) and fast.read()[2] == text
    until(lambda: first("PUBSUB NUMSUB large") == ["large", 1])
    assert "exceeds the limit" in first("PUBLISH large", text * 3)


def test_a_new_subscriber_sees_the_write_or_the_message():
    reader, subscriber = Connection(1), Connection(1)
    with ThreadPoolExecutor(1) as pool:
        for key in (f"race{n}" for n in range(100)):
            published = pool.submit(first.pipeline, "MULTI", f"PUBLISH {key} 1", f"SET {key} 1", "EXEC")
            subscriber("SUBSCRIBE", key)
            value = reader("GET", key)
            if published.result()[-1][0]:
                assert subscriber.read() == ["message", key, "1"]
            else:
                assert value == "1"


def test_commands_wait_for_a_subscription_that_is_queued_behind_other_changes():
    """Celery ends one subscription and begins the next without reading either confirmation."""
    subscriber, earlier = Connection(0), [f"earlier{n}" for n in range(25)]
    for channel in (f"queued{n}" for n in range(10)):
        subscriber.pipeline(*(f"SUBSCRIBE {name}" for name in earlier))
        requests = [encode("UNSUBSCRIBE", name) for name in earlier] + [encode("SUBSCRIBE", channel)]
        subscriber.socket.sendall(b"".join(requests))
        # The node has read the requests once the first has taken effect.
        while first("PUBSUB NUMSUB", earlier[0])[1]:
            pass
        assert first("PUBLISH", channel, "result") == 1
        assert [subscriber.read() for _ in range(len(requests) + 1)][-1] == ["message", channel, "result"]


def test_a_script_that_exceeds_its_time_publishes_nothing():
    subscriber = Connection(1)
    subscriber("SUBSCRIBE undone")
    assert first("EVAL", "redis.call('publish', 'undone', 1) while true do end", 0).startswith("-")
    assert subscriber("PING") == ["pong", ""]


def test_jobs_and_messages_arrive_once_across_a_failover():
    def work(node):
        worker, done = Connection(node), []
        while (job := worker("BLPOP urgent work 0")[1]) != "stop":
            done.append(int(job))
            if int(job) % 2:
                assert worker("PUBLISH finished", job) == 1
            else:
                assert worker.pipeline("MULTI", f"PUBLISH finished {job}", "EXEC")[-1] == [1]
        return done

    subscriber, jobs = Connection(1), list(range(300))
    subscriber("SUBSCRIBE finished")
    with ThreadPoolExecutor(8) as pool:
        workers = pool.map(work, [0, 1] * 4)
        first("RPUSH work", *jobs, *["stop"] * 8)
        heard = [int(subscriber.read()[2]) for _ in jobs[:100]]
        kill("data1")
        assert all(done == sorted(done) for done in workers)
    heard += [int(subscriber.read()[2]) for _ in jobs[100:]]
    assert sorted(heard) == jobs and subscriber("PING") == ["pong", ""]


def test_a_dead_api_node_is_forgotten():
    near, far = Connection(0), Connection(1)
    assert near("SUBSCRIBE lease") == far("SUBSCRIBE lease")
    kill("api2")
    until(lambda: first("PUBSUB NUMSUB lease") == ["lease", 1])
    assert first("PUBLISH lease alive") == 1 and near.read()[2] == "alive"


if __name__ == "__main__":
    suite.run(sys.modules[__name__])
