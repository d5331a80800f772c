"""The differences from MySQL that Twofold may have. README.md states the same rules; anything else is a failure."""

from dataclasses import replace
from functools import cached_property

from .schedule import DEADLOCK, LOCK_NOWAIT, REPEATABLE_READ, Result, Step, Wait, sorted_rows
from .sessions import DATA, SCHEMA_CHANGES, Region, returned_rows, sessions_at


class Divergence:
    """The first step with different outcomes. Twofold's player is still in the state after that step."""

    def __init__(self, schedule, expected, actual, mysql, twofold):
        self.schedule, self.mysql, self.twofold = schedule, mysql, twofold
        self.events = actual.events
        self.expected, self.actual = expected.events[len(actual.events) - 1], actual.events[-1]
        self.sessions = sessions_at(schedule.levels, self.events)
        # The statements that both servers finished alike, such as a COMMIT, precede those that differ.
        self.names = []
        self.victims = [
            [name for name, result in event.finished.items() if result.error == DEADLOCK]
            for event in (self.expected, self.actual)
        ]
        # On MySQL, a statement that closes a cycle finishes only because another one fails.
        closer = self.actual.step.connection if self.victims[0] and self.actual.step.kind in DATA else None
        for name in sorted(self.expected.finished | self.actual.finished):
            is_alike = self.expected.finished.get(name) == self.actual.finished.get(name)
            if is_alike and name != closer and not self.follows_change(name):
                self.sessions[name].finish(self.actual.finished[name])
            else:
                self.names.append(name)

    def follows_change(self, name):
        """Whether a statement has queued behind a schema change that only Twofold has finished."""
        if len(self.events) < 2 or self.events[-2].waiting.get(name, Wait("row")).kind != "metadata":
            return False
        changes = [self.sessions[other] for other in self.actual.finished.keys() & self.expected.waiting.keys()]
        position = self.sessions[name].position
        return any(change.running.kind == "alter" and change.position < position for change in changes)

    def others(self, name):
        return [session for other, session in self.sessions.items() if other != name]

    def rule(self):
        """Returns the name of the rule that allows this difference, if there is one."""
        return self.missing_key() or self.deadlock_victim() or self.fewer_locks()

    def missing_key(self):
        """Twofold waits for the very key that a FOR UPDATE by key did not find, in this or in another transaction."""
        keys = ("id", "u") if any("UNIQUE" in sql for sql in self.schedule.setup) else ("id",)
        for name in self.names:
            session, wait = self.sessions[name], self.actual.waiting.get(name)
            theirs = self.expected.finished.get(name)
            own = theirs and missing_key(session.running, theirs, keys)
            if own and wait and (own.table, str(own.low)) in wait.keys:
                return "missing-key"
            # A wait also shows as the error of NOWAIT, or as the edge that closes a cycle.
            error = self.actual.finished.get(name, Result()).error
            is_refused = error == LOCK_NOWAIT or (self.victims[1] and session.running is self.actual.step)
            for done in [done for other in self.others(name) for done in other.statements + other.undone]:
                if not (key := missing_key(done.step, done.result, keys)):
                    continue
                if wait and (key.table, str(key.low)) in wait.keys:
                    return "missing-key"
                if asks_for(session, key) and (is_refused or (wait and (key.table, None) in wait.keys)):
                    return "missing-key"
        return None

    def deadlock_victim(self):
        """Both servers find a deadlock, and Twofold rolls back a younger transaction than MySQL does."""
        theirs, ours = self.victims
        if len(theirs) != 1 or len(ours) != 1 or theirs == ours:
            return None
        return "deadlock-victim" if start(self.sessions[ours[0]]) > start(self.sessions[theirs[0]]) else None

    def is_metadata_wait(self, name):
        """Whether MySQL holds a statement up for a metadata lock, or has failed it in a deadlock of such locks."""
        if wait := self.expected.waiting.get(name):
            return wait.kind == "metadata"
        is_victim = self.expected.finished[name].error == DEADLOCK
        return is_victim and any(other.running and other.running.kind not in DATA for other in self.others(name))

    def fewer_locks(self):
        """Twofold finishes a statement that MySQL holds up, although it conflicts with no other transaction."""
        early = [name for name in self.names if name in self.actual.finished]
        early = [name for name in early if self.actual.finished[name].error not in (DEADLOCK, LOCK_NOWAIT)]
        if not early:
            return None
        # If a schema change finishes early, so do the statements that queue behind it.
        name = min(early, key=lambda name: self.sessions[name].position)
        session, result = self.sessions[name], self.actual.finished[name]
        step, theirs = session.running, self.expected.finished.get(name)
        is_deadlock = bool(self.victims[0])
        is_skipped = theirs and "SKIP LOCKED" in step.sql and not theirs.error and not result.error
        if theirs and theirs.error != LOCK_NOWAIT and not is_deadlock and not is_skipped:
            return None
        if self.victims[1]:
            return None
        if any(other.table_lock and blocks(other.table_lock, step) for other in self.others(name)):
            return None
        if step.kind not in DATA:
            rule = self.table_rule(name)
        elif not self.is_metadata_wait(name):
            rule = ("no-deadlock" if is_deadlock else "unread-row") if session.takes_locks(step) else None
        elif not session.takes_locks(step):
            rule = "read-passes-queue"
        else:
            changes = [other.running for other in self.others(name) if other.running and other.running.kind not in DATA]
            used = {table for done in session.statements for table in done.step.tables}
            is_user = any(used & set(change.tables) for change in changes)
            rule = "user-passes-queue" if is_user else None
        if not rule:
            return None
        alone = Alone(self, name, is_last=len(early) == 1)
        if step.kind in DATA and session.takes_locks(step) and alone.has_conflict(result):
            return None
        return rule if (alone.skips_rightly(result, theirs) if is_skipped else alone.agrees(result)) else None

    def table_rule(self, name):
        """A schema change or LOCK TABLES may pass transactions that hold no lock in its tables."""
        step = self.sessions[name].running
        rule = "change-goes-first" if any(self.follows_change(other) for other in self.names) else "idle-reader"
        for other in self.others(name):
            is_ahead = other.running and other.position < self.sessions[name].position
            if is_ahead and other.takes_locks(other.running) and set(step.tables) & set(other.running.tables):
                return None
            for _, used, result in other.statements:
                if not set(step.tables) & set(used.tables):
                    continue
                if not other.takes_locks(used):
                    if step.kind == "destroy" and other.level == REPEATABLE_READ:
                        return None
                elif other.locks_ranges or not is_empty(used, result):
                    is_source = used.kind == "copy" and not other.claims(used) and "n" not in step.tables
                    if not is_source:
                        return None
                else:
                    rule = "no-row-locked"
        return rule


class Alone:
    """What MySQL does with the statement if the other transactions are rolled back just before it."""

    def __init__(self, divergence, name, is_last):
        self.divergence, self.name, self.is_last = divergence, name, is_last
        self.session, self.others = divergence.sessions[name], divergence.others(name)
        self.step = self.session.running
        mysql = divergence.mysql
        mysql.start(divergence.schedule)
        for position, event in enumerate(divergence.events):
            is_pending = any(other.running and other.position == position for other in self.others)
            if position != self.session.position and not is_pending and event.step.connection not in mysql.running:
                mysql.step(event.step)
        for waiter in reversed(list(mysql.running)):
            mysql.interrupt(waiter)
        locked = [
            table for other in divergence.sessions.values() if other.table_lock for table in other.table_lock.tables
        ]
        self.rereads = [(step, mysql.step(step).finished) for step in self.snapshot_reads]
        # The tables with all uncommitted writes; without those of waiting connections; and with only the session's own.
        self.all_writes = mysql.uncommitted_tables(locked)
        self.end_others(mysql, "ROLLBACK", [other for other, session in divergence.sessions.items() if session.running])
        self.idle_writes = mysql.uncommitted_tables(locked)
        self.end_others(mysql, "ROLLBACK", divergence.sessions)
        self.before = mysql.uncommitted_tables(locked)
        self.result = mysql.step(self.step).finished.get(name)
        mysql.step(Step(name, "COMMIT"))
        self.after = mysql.final_tables()
        self.before, self.all_writes, self.idle_writes = (
            {table: self.after[table] for table in locked if table in self.after} | tables
            for tables in (self.before, self.all_writes, self.idle_writes)
        )

    @cached_property
    def snapshot_reads(self):
        """The reads of the snapshots that a schema change has passed. They must be repeatable afterwards."""
        if self.step.kind not in SCHEMA_CHANGES or not self.is_last:
            return []
        readers = [other for other in self.others if other.level == REPEATABLE_READ and not other.running]
        return [done.step for other in readers for done in other.statements if done.step.kind == "read"]

    def end_others(self, player, sql, names):
        for name in names:
            if name != self.name and name in player.used and name in player.connections:
                player.step(Step(name, sql), ())
                if self.divergence.sessions[name].table_lock:
                    player.step(Step(name, "UNLOCK TABLES"), ())

    def held_regions(self):
        """Yields what the other transactions have read with locks, and whether new rows are kept out of it."""
        for other in self.others:
            for _, step, result in other.statements + [done for done in other.undone if done.step.kind == "lock"]:
                for claim in other.claims(step) if result.error != LOCK_NOWAIT else ():
                    region = Region(claim, self.before, returned_rows(step, result))
                    if not other.locks_ranges and is_empty(step, result) and claim.mode != "key":
                        continue
                    yield region, other.locks_ranges and "SKIP LOCKED" not in step.sql

    def has_conflict(self, result):
        held = list(self.held_regions())
        if any(region.is_changed(self.before, self.after, found_only=not is_range) for region, is_range in held):
            return True
        is_skipping = "SKIP LOCKED" in self.step.sql
        for claim in self.session.claims(self.step):
            region = Region(claim, self.before, result.rows if is_skipping else None)
            if region.is_changed(self.before, self.all_writes, found_only=is_skipping):
                return True
            if any(region.excludes(other) for other, _ in held):
                return True
        return bool(changed_keys(self.before, self.after) & changed_keys(self.before, self.all_writes))

    def skips_rightly(self, result, theirs):
        """SKIP LOCKED returns current rows of its range, and leaves out none that MySQL returns."""
        (claim,) = self.step.claims
        matches = {row[:4] for row in self.before[claim.table] if Region(claim, {}).covers(claim.table, row)}
        region = Region(claim, self.before, result.rows)
        return set(result.rows) <= matches and {row for row in theirs.rows if region.covers(claim.table, row)} <= set(
            result.rows
        )

    def agrees(self, result):
        """Twofold has MySQL's result, and once all have committed its tables have the writes of all."""
        if "SKIP LOCKED" in self.step.sql:
            return self.skips_rightly(result, Result(rows=()))
        if result != self.result:
            return False
        twofold = self.divergence.twofold
        if not self.is_last or (twofold.running and self.step.kind not in DATA):
            return True
        if any(twofold.step(step, ()).finished != finished for step, finished in self.rereads):
            return False
        twofold.disconnect(list(twofold.running))
        self.end_others(twofold, "COMMIT", self.divergence.sessions)
        twofold.step(Step(self.name, "COMMIT"), ())
        expected = {}
        for table, rows in self.after.items():
            before, others = set(self.before.get(table, ())), set(self.idle_writes.get(table, ()))
            expected[table] = sorted_rows(set(rows) - (before - others) | (others - before))
        return twofold.final_tables() == expected


def changed_keys(before, after):
    return {(table, row[0]) for table in before for row in set(before[table]) ^ set(after.get(table, ()))}


def is_empty(step, result):
    """Whether a statement has found and written no row."""
    if step.sql.startswith(("INSERT", "REPLACE")):
        return step.kind == "copy" and result.affected == 0 and "IGNORE" not in step.sql
    return result.affected == 0 or result.rows in ((), (("0", None),))


def missing_key(step, result, keys):
    """Returns the claim of a FOR UPDATE that has asked for one key and not found it."""
    if step.kind != "lock" or "FOR UPDATE" not in step.sql or not is_empty(step, result):
        return None
    (claim,) = step.claims
    return claim if claim.column in keys and claim.low == claim.high else None


def asks_for(session, missing):
    """Whether the session's statement asks for the key, or locks a range that can hold it."""
    return any(
        (claim.table, claim.column) == (missing.table, missing.column) and claim.low <= missing.low <= claim.high
        for claim in session.claims(session.running)
    )


def blocks(table_lock, step):
    """Whether LOCK TABLES must block a statement of another connection."""
    if not set(table_lock.tables) & set(step.tables):
        return False
    is_shared = step.kind in ("read", "copy") or "FOR SHARE" in step.sql or step.sql.endswith(" READ")
    return table_lock.sql.endswith("WRITE") or not is_shared


def start(session):
    """A transaction's age counts from its first statement that uses a table."""
    return min([session.position, *(done.position for done in session.statements + session.undone)])


def at_read_committed(schedule):
    """READ UNCOMMITTED may behave exactly as READ COMMITTED does."""
    levels = {name: level.replace("UNCOMMITTED", "COMMITTED") for name, level in schedule.levels.items()}
    return replace(schedule, levels=levels)
