"""Measures the CPU time of a command with all its descendants. Usage: accounting.py COMMAND…

A cluster's nodes outlive the command that starts them, so the kernel would charge their time to init. This program adopts them.
"""

import ctypes
import os
import signal
import sys
import time
from collections import defaultdict
from contextlib import suppress

PR_SET_CHILD_SUBREAPER = 36
# How long to wait for processes that are still exiting when the command ends.
GRACE_SECONDS = 1


def tree_ticks(root: int) -> dict[int, int]:
    """A process and its descendants, each with the clock ticks that it has used."""
    ticks, children = {}, defaultdict(list)
    for pid in map(int, filter(str.isdecimal, os.listdir("/proc"))):
        with suppress(OSError, IndexError), open(f"/proc/{pid}/stat", "rb") as stat:
            fields = stat.read().rpartition(b")")[2].split()
            children[int(fields[1])].append(pid)
            ticks[pid] = sum(map(int, fields[11:15]))
    tree, pending = {}, [root]
    while pending:
        pid = pending.pop()
        tree[pid] = ticks.get(pid, 0)
        pending += children.pop(pid, [])
    return tree


def tree_cpu_seconds(root: int) -> float:
    """The time used so far. The kernel discards the times of processes that die with a PID namespace, so only samples show those."""
    return sum(tree_ticks(root).values()) / os.sysconf("SC_CLK_TCK")


def kill_descendants(root: int) -> None:
    for pid in tree_ticks(root).keys() - {root}:
        with suppress(ProcessLookupError):
            os.kill(pid, signal.SIGKILL)


def host_seconds() -> dict[str, float]:
    """How all cores together have spent their time since boot. Stolen time went to other virtual machines."""
    with open("/proc/stat") as stat:
        user, nice, system, idle, iowait, irq, softirq, steal = map(int, stat.readline().split()[1:9])
    ticks = {"user": user + nice, "system": system + irq + softirq, "idle": idle, "I/O wait": iowait, "stolen": steal}
    return {state: count / os.sysconf("SC_CLK_TCK") for state, count in ticks.items()}


def main(command: list[str]) -> int:
    ctypes.CDLL(None).prctl(PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)
    # Ctrl-C reaches the command too, which may need time to stop its cluster.
    signal.signal(signal.SIGINT, lambda *_: None)
    try:
        child = os.posix_spawnp(command[0], command, os.environ, setsigdef=(signal.SIGPIPE, signal.SIGXFSZ))
    except OSError as error:
        print(error)
        return 127
    while (ended := os.wait())[0] != child:
        pass
    deadline = time.monotonic() + GRACE_SECONDS
    with suppress(ChildProcessError):
        while time.monotonic() < deadline:
            if not os.waitpid(-1, os.WNOHANG)[0]:
                time.sleep(0.02)
    code = os.waitstatus_to_exitcode(ended[1])
    return code if code >= 0 else 128 - code


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
