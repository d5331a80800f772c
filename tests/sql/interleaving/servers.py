"""What differs between MySQL and Twofold: how to ask who is waiting, and how to empty a table."""

import time
from graphlib import CycleError, TopologicalSorter
from typing import NamedTuple

from .connection import Connection
from .schedule import Wait

METADATA_WAIT = "Waiting for table metadata lock"
DETECTION_SECONDS = 3

S, SH, SR, SW = "SHARED", "SHARED_HIGH_PRIO", "SHARED_READ", "SHARED_WRITE"
SU, SRO, SNW, SNRW = "SHARED_UPGRADABLE", "SHARED_READ_ONLY", "SHARED_NO_WRITE", "SHARED_NO_READ_WRITE"
IX, X = "INTENTION_EXCLUSIVE", "EXCLUSIVE"
# For each metadata lock that MySQL can be asked for: the granted locks, and the pending ones, that make it wait.
METADATA_CONFLICTS = {
    IX: ({S, X}, {S, X}),
    S: ({X}, {X}),
    SH: ({X}, set()),
    SR: ({SNRW, X}, {SNRW, X}),
    SW: ({SRO, SNW, SNRW, X}, {SNW, SNRW, X}),
    SU: ({SU, SNW, SNRW, X}, {X}),
    SRO: ({SW, SNRW, X}, {SW, SNRW, X}),
    SNW: ({SW, SU, SNW, SNRW, X}, {X}),
    SNRW: ({SR, SW, SU, SRO, SNW, SNRW, X}, {X}),
    X: ({IX, S, SH, SR, SW, SU, SRO, SNW, SNRW, X}, set()),
}


class Observation(NamedTuple):
    """Every running statement waits for a lock."""

    waits: dict
    # False if the server's report also fits a statement that is still running.
    is_certain: bool = True
    # Whether the schedule has no single outcome from here on, or can only end in a timeout.
    is_unpredictable: bool = False


class MySql:
    name = "MySQL"

    def __init__(self, port):
        self.ports = [port]
        self.monitor = Connection(port)
        self.threads = {}
        self.cycle_since = None

    def connect(self, port):
        connection = Connection(port)
        ((thread,),) = connection.query("SELECT PS_CURRENT_THREAD_ID()")
        self.threads[connection.id] = thread
        return connection

    @staticmethod
    def empty(table):
        # Rows that DELETE has marked stay in InnoDB's indexes for some time, and change what is locked.
        return f"TRUNCATE {table}"

    def begin_schedule(self):
        # For the same reason, this snapshot keeps the purge thread from removing rows in the middle of a schedule.
        self.monitor.query("START TRANSACTION WITH CONSISTENT SNAPSHOT")
        self.cycle_since = None

    def observe(self, database, running):
        """Returns an Observation, or None while a statement is making progress."""
        names = {self.threads[connection.id]: name for name, connection in running.items()}
        locks = self.monitor.query(
            "SELECT ENGINE_LOCK_ID, ENGINE_TRANSACTION_ID, THREAD_ID, OBJECT_NAME, LOCK_MODE, LOCK_DATA"
            f" FROM performance_schema.data_locks WHERE OBJECT_SCHEMA = '{database}'"
            " AND (LOCK_TYPE = 'TABLE' OR LOCK_STATUS = 'WAITING')"
        )
        # A row lock names the thread that created it, which need not be its owner's. Table locks have no data.
        owners = {transaction: names.get(thread) for _, transaction, thread, _, _, data in locks if not data}
        rows = {
            lock: frozenset([(table, f"before {data}" if "INSERT" in mode else data)])
            for lock, _, _, table, mode, data in locks
            if data
        }
        edges = rows and self.monitor.query(
            "SELECT REQUESTING_ENGINE_LOCK_ID, REQUESTING_ENGINE_TRANSACTION_ID, BLOCKING_ENGINE_TRANSACTION_ID"
            " FROM performance_schema.data_lock_waits"
        )
        waits, blockers = {}, {name: set() for name in running}
        for lock, waiter, blocker in edges:
            if lock in rows and (name := owners.get(waiter)):
                waits[name] = Wait("row", rows[lock])
                blockers[name].add(owners.get(blocker))
        if len(waits) < len(running):
            for thread, blocker in self.metadata_edges(database):
                if thread in names:
                    waits[names[thread]] = Wait("metadata")
                    blockers[names[thread]].add(names.get(blocker))
        if len(waits) < len(running):
            return None
        try:
            TopologicalSorter(blockers).prepare()
        except CycleError:
            # MySQL is about to choose a victim, unless it overlooks the cycle: it follows one blocker of each waiter.
            self.cycle_since = self.cycle_since or time.monotonic()
            is_overlooked = time.monotonic() > self.cycle_since + DETECTION_SECONDS
            return Observation(waits, is_unpredictable=True) if is_overlooked else None
        # Waiters that do not wait for each other are woken together and race. If every connection waits, the cycle
        # has both kinds of lock, and MySQL does not detect it.
        is_race = sum(not (others & set(running)) for others in blockers.values()) > 1
        return Observation(waits, is_unpredictable=is_race or len(running) > 2)

    def metadata_edges(self, database):
        """Yields (waiter, blocker). A lock still shows as pending between its grant and its thread's waking."""
        locks = self.monitor.query(
            "SELECT CONCAT(OBJECT_TYPE, ' ', IFNULL(OBJECT_NAME, '')), LOCK_TYPE, LOCK_STATUS, OWNER_THREAD_ID"
            f" FROM performance_schema.metadata_locks WHERE OBJECT_SCHEMA = '{database}'"
        )
        for name, wanted, status, waiter in locks:
            if status == "PENDING":
                conflicts = dict(zip(("GRANTED", "PENDING"), METADATA_CONFLICTS[wanted], strict=True))
                for other_name, mode, other_status, owner in locks:
                    if other_name == name and owner != waiter and mode in conflicts.get(other_status, ()):
                        yield waiter, owner


class Twofold:
    name = "Twofold"
    connect = Connection

    def __init__(self, ports):
        self.ports = ports
        self.monitors = {port: Connection(port) for port in ports}

    @staticmethod
    def empty(table):
        return f"DELETE FROM {table}"

    def begin_schedule(self):
        pass

    def observe(self, database, running):
        """Returns an Observation, or None while a statement is making progress."""
        states = {}
        for port in {connection.port for connection in running.values()}:
            states |= {(port, row[0]): row[6] for row in self.monitors[port].query("SHOW PROCESSLIST")}
        waits = {
            name: Wait("metadata")
            for name, connection in running.items()
            if states.get((connection.port, str(connection.id))) == METADATA_WAIT
        }
        monitor = self.monitors[next(iter(running.values())).port]
        locks = monitor.query(
            f"SELECT transaction_id, state, table_name, row_key FROM twofold.locks WHERE table_schema = '{database}'"
        )
        waiters = {transaction for transaction, state, _, _ in locks if state == "waiting"}
        if len(waiters) + len(waits) < len(running):
            return None
        # A transaction that has ended keeps its locks until every worker has heard of it. One that waits for a
        # metadata lock is executing.
        if holders := {lock[0] for lock in locks} - waiters:
            stages = dict(monitor.query("SELECT transaction_id, state FROM twofold.transactions"))
            busy = [stages.get(holder) for holder in holders if stages.get(holder) != "idle"]
            if len(busy) > len(waits) or set(busy) - {"executing"}:
                return None
        # The lock tables do not name connections, and a statement that waits for a table can be in both reports.
        is_certain = max(len(waiters), len(waits)) >= len(running)
        keys = frozenset((table, key and key.strip("()")) for _, state, table, key in locks if state == "waiting")
        return Observation({name: waits.get(name, Wait("row", keys)) for name in running}, is_certain)
