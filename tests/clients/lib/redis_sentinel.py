"""Sentinels with their default settings. At the start, the second API node is down, and the first names itself."""

import os
import signal
import subprocess
import sys
from contextlib import contextmanager
from pathlib import Path

import suite
from redis_connection import PATIENCE, PORT, Connection, sql, until, user

import redis

os.environ.pop("TWOFOLD_REDIS_SENTINEL_MASTER")
BIN, DIRECTORY = os.environ["BIN"], os.environ["CLUSTER_DIR"]
DISCOVERY = int(os.environ["TWOFOLD_REDIS_DISCOVERY_PORT"])
MGM = f"--mgm=127.0.0.1:{PORT - 6379 + 1186}"
SWITCH = "+switch-master"


def twofold(*arguments):
    return subprocess.run([f"{BIN}/twofold", *arguments], capture_output=True, check=False).returncode == 0


def cluster(*arguments):
    assert twofold("cluster", "--dir", DIRECTORY, *arguments), arguments


def is_named_by_both(node):
    """Whether both Sentinels know each other, and name this node in each kind of reply."""
    try:
        sentinels = [redis.Redis(port=PORT + DISCOVERY + n, retry=None) for n in (0, 1)]
        if not all(sentinel.sentinel_sentinels("mymaster") for sentinel in sentinels):
            return False
    except redis.ConnectionError:
        return False
    return all(
        sentinel.sentinel_get_master_addr_by_name("mymaster")[1]
        == sentinel.sentinel_master("mymaster")["port"]
        == sentinel.sentinel_masters()["mymaster"]["port"]
        == PORT + node
        for sentinel in sentinels
    )


@contextmanager
def combined(stop):
    """Runs the second API node with the second data node, and then sends their angel this signal."""
    command = [f"{BIN}/twofold-apinode", MGM, "--id=22", "--threads=1", "--data-node=12", f"--dir={DIRECTORY}/data2"]
    with Path(DIRECTORY, "combined.log").open("a") as log, subprocess.Popen(command, stderr=log) as angel:
        try:
            until(lambda: is_named_by_both(1))
            yield
        finally:
            angel.send_signal(stop)


def subscribers():
    """Connections to the first Sentinel, each with the starts of the messages that it must get for a switch."""
    plain, by_pattern = ["message", SWITCH], ["pmessage", "*", SWITCH]
    kinds = [
        ([f"SUBSCRIBE {SWITCH}"], [plain]),
        (["PSUBSCRIBE *"], [by_pattern]),
        ([f"SUBSCRIBE news {SWITCH}"], [plain]),
        ([f"SUBSCRIBE {SWITCH}", "PSUBSCRIBE *"], [plain, by_pattern]),
        (["PSUBSCRIBE * x*", f"SUBSCRIBE {SWITCH}"], [plain, by_pattern]),
        (["SUBSCRIBE +sdown", "PSUBSCRIBE x*"], []),
    ]
    user("listener", "ALL ON redis.channels")
    sql("ALTER USER root@localhost IDENTIFIED BY 'secret'")
    sentinel = redis.Redis(port=PORT + DISCOVERY, client_name="watcher", retry=None)
    assert sentinel.execute_command("ROLE") == [b"sentinel", [b"mymaster"]]
    assert Connection(DISCOVERY)("CLIENT LIST").startswith("-NOAUTH")
    result = []
    for login, reply in ("GET none", "-NOAUTH"), ("AUTH listener secret", "OK"):
        for lines, messages in kinds:
            client = Connection(DISCOVERY)
            assert client(login).startswith(reply)
            for line in lines:
                client.send(line)
                command, *names = line.split()
                assert [client.read()[:2] for _ in names] == [[command.lower(), name] for name in names]
            result.append((client, messages))
    sql("ALTER USER root@localhost IDENTIFIED BY ''", password="secret")
    return result


def test_all_sentinels_name_the_node_with_the_lowest_id():
    cluster("restart", "api2")
    cluster("restart", "api1")
    until(lambda: is_named_by_both(0))


def test_the_master_is_the_combined_node_while_that_runs():
    def expect_switch(old, new):
        payload = f"mymaster 127.0.0.1 {PORT + old} 127.0.0.1 {PORT + new}"
        for client, messages in listeners:
            assert [client.read() for _ in messages] == [[*message, payload] for message in messages]
            assert client("PING") == ["pong", ""]
        until(lambda: master.info("server")["tcp_port"] == PORT + new or master.connection_pool.disconnect())
        return master.incr("switches")

    listeners = subscribers()
    sentinels = [("127.0.0.1", PORT + DISCOVERY + n) for n in (0, 1)]
    master = redis.Sentinel(sentinels).master_for("mymaster", socket_timeout=PATIENCE)
    until(lambda: twofold("status", MGM))
    cluster("kill", "api2")
    cluster("kill", "data2", "--host")
    # The node dies with its angel.
    with combined(signal.SIGKILL):
        assert expect_switch(0, 1) == 1
        first_run = master.info("server")["run_id"]
    assert expect_switch(1, 0) == 2
    with combined(signal.SIGTERM):
        assert expect_switch(0, 1) == 3 and master.info("server")["run_id"] != first_run


if __name__ == "__main__":
    suite.run(sys.modules[__name__])
