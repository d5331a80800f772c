"""Runs schedules on one server, a step at a time. Connections and tables are reused from one schedule to the next."""

import re
import select
import time
import uuid

from .schedule import Event, Trace, sorted_rows

CHANGES_SCHEMA = re.compile(r"(CREATE|ALTER|DROP|RENAME)\b", re.IGNORECASE)
# Only such a table is as good as new once it has been emptied.
PLAIN_TABLE = re.compile(r"CREATE TABLE \w+ \((?!.*(AUTO_INCREMENT|SELECT))", re.IGNORECASE)
# A wait counts once the server has reported it this many times in a row. Counting round trips, not seconds, makes a
# busy machine wait longer. A wait that the other server did not have is given much more time to end.
REPORTS_EXPECTED, REPORTS_UNCERTAIN, REPORTS_UNEXPECTED = 2, 8, 25
POLL_SECONDS_MIN, POLL_SECONDS_MAX = 0.002, 0.02
HANG_SECONDS = 30


class Unpredictable(Exception):
    """After this step, the schedule has no single outcome."""


class Hang(Exception):
    """A statement neither finishes nor waits for a lock."""


class Player:
    def __init__(self, server):
        self.server = server
        self.admin = server.connect(server.ports[0])
        self.admin.query("SET foreign_key_checks = 0")
        # Databases by the statements that defined their tables.
        self.databases = {}
        self.definitions = None
        self.is_altered = False
        self.connections = {}
        self.used = set()
        self.running = {}
        # The last event, if nothing has happened since.
        self.last = None
        # Multiplies the reports that confirm a wait.
        self.patience = 1

    def start(self, schedule):
        self.stop()
        self.definitions = tuple(sql for sql in schedule.setup if CHANGES_SCHEMA.match(sql))
        if self.definitions in self.databases:
            self.admin.use(self.databases[self.definitions])
            statements = [self.server.empty(table) for table in self.table_names()]
            statements += [sql for sql in schedule.setup if sql not in self.definitions]
        else:
            name = self.databases[self.definitions] = f"schedule_{uuid.uuid4().hex[:12]}"
            self.admin.query(f"CREATE DATABASE {name}")
            self.admin.use(name)
            statements = schedule.setup
            self.is_altered = not all(PLAIN_TABLE.match(sql) for sql in self.definitions)
        for sql in statements:
            self.admin.query(sql)
        self.server.begin_schedule()
        self.used = {step.connection for step in schedule.steps}
        for name in self.used:
            if name not in self.connections:
                ports = self.server.ports
                self.connections[name] = self.server.connect(ports[(ord(name) - ord("A")) % len(ports)])
            self.connections[name].use(self.admin.database)
            settings = "SET innodb_lock_wait_timeout = 100, lock_wait_timeout = 100"
            if level := schedule.levels.get(name):
                settings += f", transaction_isolation = '{level.replace(' ', '-')}'"
            self.connections[name].query(settings)

    def stop(self):
        """Ends what the last schedule has left open."""
        self.disconnect(list(self.running))
        for name in self.used & set(self.connections):
            self.connections[name].reset()
        self.used = set()
        if self.is_altered:
            self.admin.query(f"DROP DATABASE {self.databases.pop(self.definitions)}")
            self.is_altered = False

    def close(self):
        self.stop()
        for name in self.databases.values():
            self.admin.query(f"DROP DATABASE {name}")

    def disconnect(self, names):
        """Kills waiting connections, which rolls their transactions back. The latest waiter goes first."""
        self.last = None
        for name in reversed([name for name in self.running if name in names]):
            connection = self.connections.pop(name)
            del self.running[name]
            killer = self.server.connect(connection.port)
            killer.query(f"KILL {connection.id}")
            deadline = time.monotonic() + HANG_SECONDS
            while any(row[0] == str(connection.id) for row in killer.query("SHOW PROCESSLIST")):
                if time.monotonic() > deadline:
                    raise Hang(f"{self.server.name} cannot kill: {connection.sql}")
                time.sleep(POLL_SECONDS_MIN)
            killer.close()
            connection.close()

    def interrupt(self, name):
        """Ends a waiting statement, and leaves its transaction open."""
        connection = self.running.pop(name)
        self.admin.query(f"KILL QUERY {connection.id}")
        connection.receive()

    def step(self, step, expected=None):
        """Sends a statement and returns its Event. `expected` names the connections that should be left waiting."""
        self.is_altered |= bool(CHANGES_SCHEMA.match(step.sql))
        self.running[step.connection] = self.connections[step.connection]
        self.running[step.connection].send(step.sql)
        finished, last, reports, pause = {}, None, 0, POLL_SECONDS_MIN
        deadline = time.monotonic() + HANG_SECONDS
        while self.running:
            is_expected = expected is None or self.running.keys() <= set(expected)
            timeout = (0 if reports and self.patience == 1 else pause) if is_expected else POLL_SECONDS_MAX
            ready = select.select(self.running.values(), [], [], timeout)[0]
            if ready:
                for name in [name for name, connection in self.running.items() if connection in ready]:
                    finished[name] = self.running.pop(name).receive()
                last, reports = None, 0
                continue
            seen = self.server.observe(self.admin.database, self.running)
            last, reports = seen, (reports + 1 if seen == last else 1) if seen else 0
            if seen:
                needed = REPORTS_EXPECTED if seen.is_certain else REPORTS_UNCERTAIN
                if reports >= (needed * self.patience if is_expected else REPORTS_UNEXPECTED):
                    if seen.is_unpredictable:
                        raise Unpredictable(step)
                    self.last = Event(step, finished, seen.waits)
                    return self.last
            elif time.monotonic() > deadline:
                statements = "; ".join(connection.sql for connection in self.running.values())
                raise Hang(f"{self.server.name} neither finishes nor reports a lock wait: {statements}")
            else:
                pause = min(pause * 2, POLL_SECONDS_MAX)
        self.last = Event(step, finished, {})
        return self.last

    def play(self, schedule):
        """Runs a schedule. The steps of a waiting connection are put off until its statement has finished."""
        self.start(schedule)
        trace, steps = Trace(), list(schedule.steps)
        while steps:
            step = next((step for step in steps if step.connection not in self.running), None)
            if not step:
                break
            steps.remove(step)
            trace.events.append(self.step(step))
        if self.running:
            raise Unpredictable(next(step for step in reversed(trace.steps) if step.connection in self.running))
        trace.tables = self.final_tables()
        return trace

    def follow(self, schedule, reference):
        """Runs the steps of another server's trace, up to the first one that has a different outcome."""
        self.start(schedule)
        trace = Trace()
        for expected in reference.events:
            trace.events.append(self.step(expected.step, expected.waiting))
            if trace.events[-1].finished != expected.finished:
                return trace
        trace.tables = self.final_tables()
        return trace

    def table_names(self):
        if not self.is_altered:
            return [sql.split()[2] for sql in self.definitions]
        return [name for name, kind in self.admin.query("SHOW FULL TABLES") if kind == "BASE TABLE"]

    def final_tables(self):
        for name in self.used & set(self.connections):
            self.connections[name].reset()
        self.used, self.last = set(), None
        return self.tables()

    def tables(self, skip=()):
        names = (name for name in self.table_names() if name not in skip)
        return {name: sorted_rows(self.admin.query(f"SELECT * FROM {name}")) for name in names}

    def uncommitted_tables(self, skip):
        self.admin.query("SET transaction_isolation = 'READ-UNCOMMITTED'")
        try:
            return self.tables(skip)
        finally:
            self.admin.query("SET transaction_isolation = DEFAULT")
