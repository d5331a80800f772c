"""The differences from MySQL that Twofold may have. README.md states the same rules; anything else is a failure."""

from dataclasses import replace
from functools import cached_property
from itertools import pairwise

from .postponed import complete, first_wait, postponed, wakings_of_two
from .schedule import (
    DEADLOCK,
    DUPLICATE,
    LOCK_NOWAIT,
    NO_PARENT,
    REPEATABLE_READ,
    TABLE_CHANGED,
    Result,
    Step,
    Wait,
    sorted_rows,
)
from .sessions import DATA, SCHEMA_CHANGES, Region, returned_rows, sessions_at, with_inserts


class Divergence:
    """The first step with different outcomes. Twofold's player is still in the state after that step."""

    def __init__(self, schedule, expected, actual, comparison):
        self.schedule, self.mysql, self.twofold = schedule, comparison.mysql, comparison.twofold
        self.compare = comparison.once
        # Twofold's trace with all transactions committed.
        self.completed = None
        self.events, self.reference = actual.events, expected.events[: len(actual.events)]
        self.expected, self.actual = expected.events[len(actual.events) - 1], actual.events[-1]
        self.sessions = sessions_at(schedule.levels, self.events)
        # The statements that both servers finished alike, such as a COMMIT, precede those that differ.
        self.names = []
        self.victims = [
            sorted(name for name, result in event.finished.items() if result.error == DEADLOCK)
            for event in (self.expected, self.actual)
        ]
        # On MySQL, a statement that closes a cycle finishes only because another one fails.
        has_closer = self.victims[0] not in ([], self.victims[1]) and self.actual.step.kind in DATA
        closer = self.actual.step.connection if has_closer else None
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
        rules = self.missing_key, self.deadlock_victim, self.old_snapshot, self.fewer_locks, self.other_waits
        return next(filter(None, (rule() for rule in (*rules, self.read_ahead, self.insert_behind))), None)

    def missing_key(self):
        """Twofold waits for the very key that a FOR UPDATE by key did not find, in this or in another transaction."""
        keys = ("id", "u") if any("UNIQUE" in sql for sql in self.schedule.setup) else ("id",)
        sessions = sessions_at(self.schedule.levels, self.events)
        for name in {*self.names, *[self.actual.step.connection] * bool(self.victims[1])}:
            session, wait = sessions[name], self.actual.waiting.get(name)
            theirs = self.expected.finished.get(name)
            own = theirs and missing_key(session.running, theirs, keys)
            # A wait also shows as the error of NOWAIT, or as the edge that closes a cycle.
            error = self.actual.finished.get(name, Result()).error
            is_refused = error == LOCK_NOWAIT or (self.victims[1] and session.running is self.actual.step)
            if own and (is_refused or (wait and (own.table, str(own.low)) in wait.keys)):
                return "missing-key"
            for done in [done for other in self.others(name) for done in other.statements + other.undone]:
                if not (key := missing_key(done.step, done.result, keys)):
                    continue
                if wait and (key.table, str(key.low)) in wait.keys:
                    return "missing-key"
                if asks_for(session, key) and (is_refused or (wait and (key.table, None) in wait.keys)):
                    return "missing-key"
        return None

    def deadlock_victim(self):
        """Both servers find a deadlock, and Twofold rolls back younger transactions instead of one that MySQL does."""
        theirs, ours = map(set, self.victims)
        if not ours or not theirs or ours == theirs:
            return None
        sessions = sessions_at(self.schedule.levels, self.events)
        # A transaction that Twofold spares at first can close a second cycle, and lose that.
        spared = min(start(sessions[name]) for name in theirs - ours or theirs)
        # Twofold's cycle omits a statement that has only queued for a lock ahead of another.
        if len(self.events) > 1 and len(self.events[-2].waiting) == 2 and len(theirs) == len(ours) == 1:
            spared = min(spared, *(start(sessions[name]) for name in sessions.keys() - theirs - ours))
        return "deadlock-victim" if all(start(sessions[name]) > spared for name in ours - theirs or ours) else None

    def old_snapshot(self):
        """MySQL refuses a statement because its table has changed since the snapshot began. A write or locking read does what
        it does on MySQL without the snapshot, and a plain read what it does without the change."""
        refused = [name for name in self.names if self.expected.finished.get(name, Result()).error == TABLE_CHANGED]
        if refused != self.names or len(refused) != 1:
            return None
        (name,), result = refused, None
        is_read = self.sessions[name].running.kind == "read"
        self.mysql.start(self.schedule)
        for step in (event.step for event in self.events):
            if step.kind == "alter" if is_read else step.connection == name and step.kind in ("begin", "read"):
                step = step._replace(sql="BEGIN" if step.kind == "begin" else "DO 0")
            if step.connection in self.mysql.running:
                return None
            result = self.mysql.step(step).finished.get(name, None if step.connection == name else result)
        return "old-snapshot" if result == self.actual.finished.get(name) else None

    def other_waits(self):
        """A statement that waits has not taken the same part of its locks as on MySQL. The results must be those of the same
        schedule without that wait, which is compared in turn."""
        self.completed = complete(self.twofold, self.schedule, self.events)
        theirs, ours = map(set, self.victims)
        waiters = self.events[-2].waiting if len(self.events) > 1 else {}
        ahead = list(filter(self.waits_elsewhere, waiters))
        own = self.actual.step
        # Such a statement meets the waiter's locks without waiting for them, so it cannot be postponed.
        never_waits = self.names == [own.connection] and own.sql.endswith(("NOWAIT", "SKIP LOCKED"))
        if never_waits and own.connection in self.actual.finished and self.are_cause(ahead):
            return "lock-order"
        if ours < theirs:
            rule = "no-deadlock"
        elif waiters and ours == theirs and self.actual.waiting.keys() < self.expected.waiting.keys():
            rule = "waiter-locks-less"
        elif self.has_passed_waiter():
            rule = "waiter-is-passed"
        elif self.are_cause(ahead) or self.fails_alike_later():
            rule = "lock-order"
        elif self.is_replace_refused():
            rule = "replace-succeeds"
        elif wakings_of_two(self.events[first_wait(self.events) :]):
            rule = "wake-order"
        else:
            return None
        return rule if self.agrees_without_waits() else None

    def has_passed_waiter(self):
        """Whether a statement has taken a lock that a waiter already had on MySQL, where a deadlock's victim has released both."""
        own, waiters = self.actual.step.connection, self.events[-2].waiting if len(self.events) > 1 else {}
        left = [name for name in self.actual.waiting if name in waiters and name in self.expected.finished]
        is_same_deadlock = self.victims[0] and self.victims[0] == self.victims[1]
        return bool(is_same_deadlock and left) and own in self.actual.finished and self.are_cause(left)

    def insert_behind(self):
        """Without range locks, a statement that waited misses a row that was inserted behind it meanwhile, as it does on MySQL. There
        it waits again, for a row that it does not read."""
        if len(self.names) != 1 or self.names[0] not in self.actual.finished.keys() & self.expected.waiting.keys():
            return None
        (name,) = self.names
        session, later = self.sessions[name], list(enumerate(self.events))[self.sessions[name].position + 1 : -1]
        inserts = {position for position, event in later if event.step.sql.startswith("INSERT")}
        if session.locks_ranges or not inserts or not self.agrees_without(inserts):
            return None
        ours, theirs = complete(self.twofold, self.schedule, self.events), complete(self.mysql, self.schedule, self.reference)
        if not ours or not theirs or ours.tables != theirs.tables:
            return None
        result = next(event.finished[name] for event in theirs.events[len(self.events) :] if name in event.finished)
        return "insert-behind" if result == self.actual.finished[name] else None

    def agrees_without_waits(self):
        # MySQL has no result for its victim. Without range locks, a read with LIMIT goes on from the row that it waited for.
        spared = [self.sessions[name] for name in self.victims[0] if name not in self.victims[1]]
        reads = [session.running for session in spared if not session.locks_ranges and session.running.kind == "lock"]
        passers, start = [step for step in reads if " LIMIT " in step.sql], first_wait(self.events)
        schedule = self.completed and postponed(self.twofold, self.schedule, self.completed, start, passers)
        return bool(schedule) and not self.compare(schedule).kind

    def is_replace_refused(self):
        """Whether MySQL has failed a REPLACE because another transaction inserted its primary key while it waited."""
        return all(
            self.sessions[name].running.sql.startswith("REPLACE")
            and self.sessions[name].running is not self.actual.step
            and self.expected.finished.get(name) == Result(DUPLICATE)
            for name in self.names
        )

    def read_ahead(self):
        """INSERT … SELECT locks its whole source first, whereas MySQL stops at the row that it cannot insert. The statement must
        later fail as on MySQL, or the difference must disappear without it."""
        for name, session in sessions_at(self.schedule.levels, self.events).items():
            if (
                self.expected.finished.get(name) == Result(DUPLICATE)
                and name in self.names
                and session.running.kind == "copy"
            ):
                is_late = self.actual.finished.get(name) == Result(DEADLOCK) or self.fails_later(
                    self.completed, DUPLICATE
                )
                if is_late and self.agrees_without_waits():
                    return "read-ahead"
            stopped = [(done.position, done.step) for done in session.statements + session.undone if done.result.error]
            if session.running and session.running is not self.actual.step:
                stopped.append((session.position, session.running))
            for position, step in stopped:
                is_range = step.kind == "copy" and any(c.column != "id" or c.low < c.high for c in session.claims(step))
                if is_range and self.agrees_without({position}) and self.agrees_without_waits():
                    return "read-ahead"
        return None

    def waits_elsewhere(self, name):
        """Whether a statement that was already waiting had stopped at another table, row, index entry or gap on MySQL."""
        ours, theirs = self.events[-2].waiting[name], self.reference[-2].waiting[name]
        if ours.kind != theirs.kind:
            return theirs.kind == "metadata"
        # Twofold does not report which of two waiters wants which row.
        all_theirs = {key for wait in self.reference[-2].waiting.values() for key in wait.keys}
        return not theirs.keys <= ours.keys or len(ours.keys) > len(all_theirs)

    def are_cause(self, names):
        """Whether the difference disappears without one of these waiting statements, or without all of them."""
        sessions = sessions_at(self.schedule.levels, self.events)
        positions = {sessions[name].position for name in names}
        return any(self.agrees_without({at}) for at in positions) or (
            len(positions) > 1 and self.agrees_without(positions)
        )

    def agrees_without(self, positions):
        steps = tuple(event.step for at, event in enumerate(self.events) if at not in positions)
        return not self.compare(replace(self.schedule, steps=steps)).kind

    def fails_alike_later(self):
        """Whether one server waits for a lock, and then reports the missing parent or the deadlock that the other has at once."""
        if self.victims[1] and self.expected.finished.get(self.actual.step.connection) == Result(NO_PARENT):
            return True  # That wait has closed a cycle.
        if self.victims[1] and not self.victims[0] and self.actual.step.connection in self.expected.waiting:
            return self.fails_later(complete(self.mysql, self.schedule, self.reference), DEADLOCK)
        is_orphan = all(self.expected.finished.get(name) == Result(NO_PARENT) for name in self.names)
        return is_orphan and self.fails_later(self.completed, NO_PARENT)

    def fails_later(self, trace, error):
        return bool(trace) and any(
            Result(error) in event.finished.values() for event in trace.events[len(self.events) :]
        )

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
        is_deadlock = self.victims[0] not in ([], self.victims[1])
        is_skipped = theirs and "SKIP LOCKED" in step.sql and not theirs.error and not result.error
        if theirs and theirs.error != LOCK_NOWAIT and not is_deadlock and not is_skipped:
            return None
        if self.victims[1] not in ([], self.victims[0]):
            return None
        if passed := [
            other.table_lock for other in self.others(name) if other.table_lock and blocks(other.table_lock, step)
        ]:
            is_harmless = passed[0].sql.endswith("READ") and step.kind in DATA and changes_nothing(step, result)
            rule = "no-row-written" if is_harmless and session.statements + session.undone else None
        elif step.kind not in DATA:
            rule = self.table_rule(name)
        elif not self.is_metadata_wait(name):
            rule = ("no-deadlock" if is_deadlock else "unread-row") if session.takes_locks(step) else None
        elif not session.takes_locks(step):
            rule = "read-passes-queue"
        else:
            changes = [other.running for other in self.others(name) if other.running and other.running.kind not in DATA]
            used = {table for done in session.statements + session.undone for table in done.step.tables}
            is_user = any(used & set(change.tables) for change in changes)
            rule = "user-passes-queue" if is_user else "passes-index-build" if self.is_building_index() else None
        if not rule:
            return None
        alone = Alone(self, name, is_last=len(early) == 1)
        if step.kind in DATA and session.takes_locks(step) and alone.has_conflict(result):
            return None
        return rule if (alone.skips_rightly(result, theirs) if is_skipped else alone.agrees(result)) else None

    def is_building_index(self):
        """Whether a CREATE UNIQUE INDEX that waits has already let a statement through that had queued behind it."""
        return any(
            before.waiting.get(name, Wait("row")).kind == "metadata"
            for build in self.sessions.values()
            if build.running and build.running.sql.startswith("CREATE UNIQUE INDEX")
            for before, event in pairwise(self.events[build.position :])
            for name in event.finished
        )

    def table_rule(self, name):
        """A schema change or LOCK TABLES may pass transactions that hold no lock in its tables."""
        step = self.sessions[name].running
        rule = "change-goes-first" if any(self.follows_change(other) for other in self.names) else "idle-reader"
        for other in self.others(name):
            # The build of a unique index does not need the transactions that it has let through.
            if step.sql.startswith("CREATE UNIQUE INDEX") and start(other) > self.sessions[name].position:
                rule = "change-goes-first"
                continue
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
        self.own_keys = changed_keys(mysql.tables(locked), self.before)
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
            for position, step, result in other.statements + [d for d in other.undone if d.step.kind == "lock"]:
                # The transaction's own inserts count towards a LIMIT.
                seen = with_inserts(self.before, [done for done in other.statements if done.position < position])
                for claim in other.claims(step) if result.error != LOCK_NOWAIT else ():
                    region = Region(claim, seen if claim.limit else self.before, returned_rows(step, result))
                    if not other.locks_ranges and is_empty(step, result) and claim.mode != "key":
                        continue
                    if claim.mode == "key" and step.sql.startswith("UPDATE") and result.affected == 0:
                        continue
                    # A row that this session has written since cannot be among those that the other has locked.
                    region.ids -= {id for table, id in self.own_keys if table == claim.table}
                    # The keys of a row that was written count as changes, and a row that was not has read only its duplicate.
                    is_new_key = claim.mode == "key" and claim.table == step.tables[0]
                    yield region, other.locks_ranges and "SKIP LOCKED" not in step.sql and not is_new_key
                    if is_new_key and result.error == DUPLICATE and region.ids | Region(claim, self.all_writes).ids:
                        break

    def has_conflict(self, result):
        held = list(self.held_regions())
        if any(region.is_changed(self.before, self.after, found_only=not is_range) for region, is_range in held):
            return True
        is_skipping = "SKIP LOCKED" in self.step.sql
        for claim in self.session.claims(self.step):
            region = Region(claim, self.before, result.rows if is_skipping else None)
            # InnoDB's semi-consistent read, in a scan of the primary key.
            is_indexed = any(f"KEY {claim.column} " in sql for sql in self.divergence.schedule.setup)
            is_scan = not is_indexed and (claim.column != "id" or claim.low < claim.high) and claim.order[:1] != ("k",)
            passes_inserts = is_scan and self.step.sql.startswith("UPDATE") and not self.session.locks_ranges
            if region.is_changed(self.before, self.all_writes, found_only=is_skipping or passes_inserts):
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


def changes_nothing(step, result):
    return is_empty(step, result) or result.affected == 0 or bool(result.error)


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
