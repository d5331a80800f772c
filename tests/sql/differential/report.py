"""Collects differences and prints them grouped by family, feature and kind."""

import json
import re
import tomllib
from collections import Counter, defaultdict
from pathlib import Path
from typing import NamedTuple

ACCEPTED = Path(__file__).parent.parent / "accepted.toml"
REFUSED = ACCEPTED.with_name("refused.txt")


class Difference(NamedTuple):
    family: str
    seed: int
    feature: str
    operands: str
    sql: str
    prepared: bool
    mysql_warned: str
    kind: str
    actual: str
    expected: str
    context: str


def shorten(text, most):
    return text if len(text) <= most else text[: most - 1] + "…"


def most_common(counter, most):
    shown = [f"{name} ×{count}" for name, count in counter.most_common(most)]
    return "; ".join(shown + ([f"+{len(counter) - most}"] if len(counter) > most else []))


class Report:
    def __init__(self, kinds="", jsonl=None):
        self.kinds, self.jsonl = kinds, jsonl
        self.rules = tomllib.loads(ACCEPTED.read_text(encoding="utf-8"))
        self.statements, self.both_failed, self.refusals, self.accepted = Counter(), Counter(), Counter(), Counter()
        lines = REFUSED.read_text(encoding="utf-8").splitlines()
        self.refusable = [re.compile(line) for line in lines if line and not line.startswith("#")]
        self.plans = self.differences_seen = 0
        self.groups = defaultdict(list)

    def accepting_rule(self, difference):
        for name, rule in self.rules.items():
            for patterns in rule.get("when", []):
                if all(re.search(pattern, str(getattr(difference, field))) for field, pattern in patterns.items()):
                    return name
        return None

    def add(self, difference):
        """Returns whether the difference counts as a failure."""
        self.differences_seen += 1
        if not re.search(self.kinds, difference.kind):
            return False
        rule = self.accepting_rule(difference)
        self.log(difference._asdict() | {"accepted": rule})
        if rule:
            self.accepted[rule] += 1
        else:
            self.groups[difference.family, difference.feature, difference.kind].append(difference)
        return not rule

    def explain(self, rewrite, sql, spelling):
        """Counts a statement whose answer MySQL gives for another spelling."""
        assert rewrite in self.rules, f"{rewrite} has no reason in {ACCEPTED.name}"
        self.differences_seen += 1
        self.accepted[rewrite] += 1
        self.log({"kind": "spelling", "accepted": rewrite, "sql": sql, "spelling": spelling})

    def refuse(self, family, feature, sql):
        """Counts an error 1235. It is a difference unless its feature is listed."""
        if not any(pattern.fullmatch(feature) for pattern in self.refusable):
            unlisted = Difference(family, 0, feature, "", sql, False, "", "refused", "error 1235", REFUSED.name, "")
            self.groups[family, feature, unlisted.kind].append(unlisted)
        self.refusals[shorten(feature, 50)] += 1
        self.log({"kind": "refused", "feature": feature, "sql": sql})

    def log(self, record):
        if self.jsonl:
            print(json.dumps(record, ensure_ascii=False), file=self.jsonl)

    def print(self, top, examples):
        for family, count in self.statements.items():
            groups = [group for key, group in self.groups.items() if key[0] == family]
            groups.sort(key=lambda group: (group[0].kind.startswith("meta"), -len(group)))
            print(
                f"== {family}: {count} statements ({self.both_failed[family]} fail on both servers), "
                f"{sum(map(len, groups))} differences in {len(groups)} groups"
            )
            for group in groups[:top]:
                print_group(group, examples)
            if rest := Counter(difference.kind for group in groups[top:] for difference in group):
                print(f"not shown: {most_common(rest, 10)}")
        print(f"refused {self.refusals.total()}: {most_common(self.refusals, max(top, 10))}")
        print(f"accepted {self.accepted.total()}: {most_common(self.accepted, len(self.accepted))}")
        differences = sum(map(len, self.groups.values()))
        print(f"{self.statements.total()} statements, {self.plans} alternative plans, {differences} differences")


def print_group(group, examples):
    operands = Counter(name for difference in group for name in set(difference.operands.split(",")) if name)
    print(f"{len(group)}× {group[0].feature} [{group[0].kind}] {most_common(operands, 4) if len(group) > 1 else ''}")
    shortest = {}
    for difference in sorted(group, key=lambda difference: len(difference.sql)):
        shortest.setdefault(difference.operands or difference.sql, difference)
    for example in list(shortest.values())[:examples]:
        sql = re.sub(r"^SELECT (.*?)(, c_\w+)* FROM v( WHERE id = \d+)?$", r"\1", example.sql)
        protocol = " (prepared)" if example.prepared and "?{" not in sql else ""
        context = f" [{shorten(example.context, 140)}]" if example.context else ""
        print(f"    {sql}{protocol}{context} → {shorten(example.actual, 72)} ≠ {shorten(example.expected, 72)}")
