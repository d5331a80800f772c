"""Compares one generated schedule on both servers, and shrinks one that differs."""

import re
from dataclasses import dataclass, field, replace

from .allowed import Divergence, at_read_committed
from .player import Hang, Unpredictable
from .postponed import first_wait, postponed, wakings_of_two
from .schedule import Step, Trace, rows_text
from .sessions import sessions_at

# A difference is confirmed by a run that gives each wait this many times as long to end.
PATIENCE = 5


@dataclass
class Outcome:
    # The allowed differences that were met. All but read-uncommitted end the comparison.
    rules: list = field(default_factory=list)
    # Empty unless there is an unexplained difference.
    kind: str = ""
    text: str = ""
    steps: int = 0
    waits: int = 0
    # Whether it is worth shrinking.
    is_repeatable: bool = True
    # MySQL's trace.
    reference: tuple = ()


def closed(schedule):
    """Adds the steps that end whatever a shortened schedule leaves open."""
    steps = list(schedule.steps)
    for name in schedule.levels:
        kinds = [step.kind for step in steps if step.connection == name]
        if [kind for kind in kinds if kind in ("begin", "end")][-1:] == ["begin"]:
            steps.append(Step(name, "COMMIT", "end"))
        if "lock tables" in kinds and "unlock" not in kinds:
            steps.append(Step(name, "UNLOCK TABLES", "unlock"))
    return replace(schedule, steps=tuple(steps))


def shape(step):
    """Returns a statement without its names and values."""
    words = "SELECT|INSERT|IGNORE|REPLACE|DUPLICATE|FOR UPDATE|FOR SHARE|UPDATE|DELETE|LIMIT|NOWAIT|SKIP LOCKED"
    return " ".join(re.findall(words, step.sql)) if step.claims else " ".join(re.findall(r"\b[A-Z]{2,}", step.sql)[:3])


def behavior(event, name):
    if name in event.waiting:
        return f"waits ({event.waiting[name].kind})"
    result = event.finished[name]
    return str(result) if result.error else "finishes"


class Comparison:
    def __init__(self, mysql, twofold):
        self.mysql, self.twofold = mysql, twofold

    def reference(self, schedule):
        """Returns MySQL's trace, leaving out the steps that make the outcome a matter of timing."""
        while True:
            try:
                return self.mysql.play(closed(schedule))
            except Unpredictable as error:
                steps = tuple(step for step in schedule.steps if step is not error.args[0])
                assert len(steps) < len(schedule.steps) or steps, error
                schedule = replace(schedule, steps=steps if len(steps) < len(schedule.steps) else steps[:-1])

    def once(self, schedule):
        expected = self.reference(schedule)
        schedule, rules = replace(schedule, steps=expected.steps), []
        committed = at_read_committed(schedule)
        clean = expected if committed == schedule else self.reference(committed)
        try:
            if clean != expected and self.twofold.follow(schedule, expected).tables != expected.tables:
                expected, rules = clean, ["read-uncommitted"]
            actual = self.twofold.follow(schedule, expected)
            outcome = Outcome(rules, steps=len(actual.events), waits=sum(bool(e.waiting) for e in actual.events))
            outcome.reference = tuple(expected.lines())
            if actual.tables == expected.tables:
                return outcome
            if actual.tables is None:
                divergence = Divergence(committed if rules else schedule, expected, actual, self)
                if rule := divergence.rule():
                    return replace(outcome, rules=[*rules, rule])
            elif wakings := wakings_of_two(actual.events):
                start = first_wait(actual.events[: wakings[0] + 1])
                if (later := postponed(self.twofold, schedule, actual, start, [])) and not self.once(later).kind:
                    return replace(outcome, rules=[*rules, "wake-order"])
        except Hang as hang:
            return Outcome(
                rules, "hang", "\n".join([*header(schedule), *expected.lines(), str(hang)]), is_repeatable=False
            )
        return replace(outcome, kind=kind_of(schedule, expected, actual), text=describe(schedule, expected, actual))

    def run(self, schedule):
        outcome = self.once(schedule)
        if outcome.kind in ("", "hang"):
            return outcome
        self.mysql.patience = self.twofold.patience = PATIENCE
        try:
            again = self.once(schedule)
        finally:
            self.mysql.patience = self.twofold.patience = 1
        if again.kind:
            return again
        if again.reference != outcome.reference:
            return replace(again, rules=[*again.rules, "mysql-race"])
        return replace(outcome, kind=f"{outcome.kind}, not in a second run", is_repeatable=False)

    def shrink(self, schedule, outcome):
        """Removes connections and steps for as long as the same kind of difference remains."""
        parts = [lambda step, name=name: step.connection == name for name in schedule.levels]
        parts += [lambda step, part=part: step is part for part in reversed(schedule.steps)]
        for is_removed in parts:
            smaller = replace(schedule, steps=tuple(step for step in schedule.steps if not is_removed(step)))
            if 0 < len(smaller.steps) < len(schedule.steps) and (result := self.once(smaller)).kind == outcome.kind:
                schedule, outcome = smaller, result
        return outcome


def kind_of(schedule, expected, actual):
    if actual.tables is not None:
        return "final tables"
    ours, theirs = actual.events[-1], expected.events[len(actual.events) - 1]
    names = [name for name in ours.finished | theirs.finished if ours.finished.get(name) != theirs.finished.get(name)]
    name = ours.step.connection if ours.step.connection in names else min(names)
    session = sessions_at(schedule.levels, actual.events)[name]
    left, right = behavior(ours, name), behavior(theirs, name)
    level = session.level.replace("UNCOMMITTED", "COMMITTED")
    return f"{shape(session.running)} at {level}: " + ("result" if left == right else f"{left} ≠ {right}")


def header(schedule):
    names = {step.connection for step in schedule.steps}
    levels = [f"isolation {name}: {level}" for name, level in schedule.levels.items() if name in names]
    return [*(f"setup: {sql}" for sql in schedule.setup), *levels]


def describe(schedule, expected, actual):
    """Returns the schedule up to its difference, in the format of the recorded schedules."""
    count = len(actual.events)
    if actual.tables is None:
        ours, theirs = ("; ".join(trace.events[count - 1].lines()) or "ok" for trace in (actual, expected))
        lines = Trace(actual.events[:-1]).lines() + [f"{actual.steps[-1].connection}: {actual.steps[-1].sql}"]
    else:
        ours, theirs = (
            "; ".join(f"{name}: {rows_text(rows)}" for name, rows in trace.tables.items())
            for trace in (actual, expected)
        )
        lines = Trace(actual.events).lines()
    return "\n".join([*header(schedule), *lines, f"    Twofold: {ours}", f"    MySQL:   {theirs}"])
