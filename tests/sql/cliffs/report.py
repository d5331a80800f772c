"""Prints the statements that fail, apart from the listed exceptions."""

import tomllib
from collections import Counter, defaultdict
from dataclasses import dataclass
from fnmatch import fnmatchcase
from pathlib import Path

from .measure import Measurement

EXCEPTIONS = Path(__file__).with_name("open.toml")


@dataclass(frozen=True)
class Exceptions:
    patterns: list[str]

    @classmethod
    def load(cls) -> "Exceptions":
        rules = tomllib.loads(EXCEPTIONS.read_text("utf-8"))
        for name, rule in rules.items():
            is_complete = isinstance(rule, dict) and set(rule) == {"reason", "statements"} and all(rule.values())
            if not is_complete or not isinstance(rule["statements"], list):
                raise SystemExit(f"{EXCEPTIONS.name}: [{name}] needs a reason and a list of statements")
        return cls([pattern for rule in rules.values() for pattern in rule["statements"]])

    def cover(self, cliff: Measurement) -> bool:
        return any(fnmatchcase(cliff.statement.name, pattern) for pattern in self.patterns)

    def unused(self, cliffs: list[Measurement]) -> list[str]:
        names = {cliff.statement.name for cliff in cliffs}
        return [pattern for pattern in self.patterns if not any(fnmatchcase(name, pattern) for name in names)]


def print_measurement(measurement: Measurement, note: str = "") -> None:
    counts = f"Twofold {measurement.twofold.examined:,}, MySQL {measurement.mysql.examined:,}"
    print(f"  {measurement.statement.name}: {counts}{note}\n      {measurement.statement.sql}")


def print_cliffs(cliffs: list[Measurement], measurements: list[Measurement], examples: int) -> None:
    """Prints the sections with the most cliffs first, and the worst statements of each section first."""
    totals = Counter(measurement.statement.section for measurement in measurements)
    sections: dict[str, dict[str, list[Measurement]]] = defaultdict(lambda: defaultdict(list))
    for cliff in sorted(cliffs, key=lambda cliff: -cliff.excess):
        sections[cliff.statement.section][cliff.statement.name].append(cliff)
    counts = Counter(cliff.statement.section for cliff in cliffs)
    for section in sorted(counts, key=lambda section: (section.startswith("generated"), -counts[section])):
        print(f"\n{section}: {counts[section]} of {totals[section]} statements examine too many rows")
        for shape in sorted(sections[section].values(), key=len, reverse=True):
            for cliff in shape[:examples]:
                print_measurement(cliff, f" (one of {len(shape)})" if len(shape) > 1 else "")


def report(measurements: list[Measurement], exceptions: Exceptions, is_default_run: bool, examples: int) -> bool:
    """Returns whether the run has passed."""
    wrong = [measurement for measurement in measurements if measurement.difference]
    cliffs = [measurement for measurement in measurements if measurement.is_cliff]
    failing = [cliff for cliff in cliffs if not exceptions.cover(cliff)]
    # Other runs may lack the statement that needs an exception.
    unused = exceptions.unused(cliffs) if is_default_run else []
    if wrong:
        print("\nresults that differ, as Twofold ≠ MySQL")
    for measurement in wrong:
        print_measurement(measurement, f"; {measurement.difference}")
    print_cliffs(failing, measurements, examples)
    for pattern in unused:
        print(f"\n{EXCEPTIONS.name}: remove {pattern}, which matches no statement that examines too many rows")
    print(
        f"\n{len(measurements)} statements: {len(failing)} examine too many rows, "
        f"{len(cliffs) - len(failing)} are known defects, {len(wrong)} have different results"
    )
    return not (wrong or failing or unused)
