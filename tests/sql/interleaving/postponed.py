"""Reduces a run in which statements wait to one in which each is sent at the moment at which it finished."""

import re
from dataclasses import replace
from itertools import pairwise, permutations, product

from .player import Player
from .schedule import DEADLOCK, LOCK_NOWAIT, Event, Result, Schedule, Step, Trace
from .sessions import returned_rows

Finished = tuple[Step, Result]


def replay(player: Player, schedule: Schedule, events: list[Event]) -> bool:
    """Runs the events again, and returns whether they have had the same outcomes."""
    player.start(schedule)
    return all(player.step(event.step, event.waiting).finished == event.finished for event in events)


def complete(player: Player, schedule: Schedule, events: list[Event]) -> Trace | None:
    """Commits every transaction after these events. Returns None if that leaves a statement waiting."""
    # Statements that have raced may not do the same again, so a player that has just run the events goes on from there.
    if player.last is not events[-1] and not replay(player, schedule, events):
        return None
    trace, left = Trace(list(events)), sorted(player.used)
    while idle := [name for name in left if name not in player.running]:
        left.remove(idle[0])
        for step in Step(idle[0], "COMMIT", "end"), Step(idle[0], "UNLOCK TABLES", "unlock"):
            trace.events.append(player.step(step, ()))
    if left:
        return None
    trace.tables = player.final_tables()
    return trace


def has_given_way(step: Step, result: Result) -> bool:
    """Whether NOWAIT or SKIP LOCKED has returned no row. That may depend on a waiter's locks, and has no effect."""
    return result.error == LOCK_NOWAIT or (step.sql.endswith("SKIP LOCKED") and result.rows == ())


def narrowed(step: Step, result: Result) -> Step:
    """Restricts a read to the rows that it has returned."""
    rows = returned_rows(step, result)
    if not rows:
        return step
    ids = ",".join(row[0] for row in rows)
    where = re.sub(r"( FROM \w+)( WHERE)?", lambda m: f"{m[1]} WHERE id + 0 IN ({ids}){' AND' * bool(m[2])}", step.sql)
    return step._replace(sql=where)


def finished_by_event(events: list[Event], passers: list[Step]) -> list[list[Finished]]:
    """The statements that each event has finished, without those that gave way. A deadlock's victim becomes a ROLLBACK."""
    sent: dict[str, Step] = {}
    groups = []
    for event in events:
        sent[event.step.connection] = event.step
        for name, result in event.finished.items():
            # SKIP LOCKED may have skipped the rows of a waiter.
            skips = sent[name] is event.step and event.waiting and event.step.sql.endswith("SKIP LOCKED")
            if skips or sent[name] in passers:
                sent[name] = narrowed(sent[name], result)
        groups.append(
            [
                (Step(name, "ROLLBACK", "end"), Result()) if result.error == DEADLOCK else (sent[name], result)
                for name, result in event.finished.items()
                if not has_given_way(sent[name], result)
            ]
        )
    return groups


def first_wait(events: list[Event]) -> int:
    """The position from which some statement has been waiting until the last event."""
    return max(position for position in range(len(events)) if position == 0 or not events[position - 1].waiting)


def wakings_of_two(events: list[Event]) -> list[int]:
    """The positions at which a connection has released its locks while the other two were waiting for rows."""
    return [
        position
        for position, (before, event) in enumerate(pairwise(events), 1)
        if [wait.kind for wait in before.waiting.values()] == ["row", "row"]
        and event.step.kind in ("end", "rollback to")
    ]


def postponed(twofold: Player, schedule: Schedule, trace: Trace, start: int, passers: list[Step]) -> Schedule | None:
    """Returns a schedule without the waits from `start` on, if Twofold gives it the same results and tables.

    `passers` are reads that need not return the rows that were inserted behind them while they waited.
    """
    for order in product(*map(permutations, finished_by_event(trace.events, passers)[start:])):
        later = [Event(step, {step.connection: result}, {}) for group in order for step, result in group]
        wanted = Trace(trace.events[:start] + later)
        if twofold.follow(schedule, wanted).tables == trace.tables:
            return replace(schedule, steps=wanted.steps)
    return None
