#!/usr/bin/env python3
"""Runs generated schedules on Twofold and MySQL 8.4, and reports differences as `Twofold ≠ MySQL`."""

import argparse
import random
import re
import sys
import textwrap
from collections import Counter, defaultdict
from functools import partial

from interleaving.compare import Comparison, closed, header
from interleaving.generator import FAMILIES, generate
from interleaving.schedule import LEVELS
from interleaving.workers import players, pool


def parse_arguments():
    parser = argparse.ArgumentParser(description=__doc__)
    add = parser.add_argument
    add("--twofold", type=int, nargs="+", required=True, metavar="PORT", help="the SQL port of each API node")
    add("--mysql", type=int, required=True, metavar="PORT")
    add("--seed", type=int, default=random.randrange(1 << 32), help="default: a fresh seed")
    add("--count", type=int, default=300, help="schedules in total (default: 300)")
    add("--replay", type=int, metavar="NUMBER", help="run only this schedule of the seed, and print MySQL's trace")
    add("--family", nargs="+", choices=FAMILIES, default=list(FAMILIES))
    add("--isolation", choices=LEVELS, help="default: all levels, and sometimes different ones in a schedule")
    add("--jobs", type=int, default=6, help="schedules that run at once (default: 6)")
    add("--kind", default="", metavar="REGEX", help="show only these kinds of difference")
    add("--top", type=int, default=12, help="kinds for which examples are shown (default: 12)")
    add("--examples", type=int, default=1, help="examples that are shrunk and shown per kind (default: 1)")
    add(
        "--tolerate", type=int, default=0, metavar="N", help="succeed if at most N schedules differ, and only in a wait"
    )
    add("--output", type=argparse.FileType("w", encoding="utf-8"), help="write every difference to this file, unshrunk")
    return parser.parse_args()


def schedule_of(options, number):
    return generate(options.seed, number, options.family, options.isolation)


def compare(options, number):
    schedule = schedule_of(options, number)[1]
    try:
        if options.replay is not None:
            print(*header(closed(schedule)), *Comparison(*players).reference(schedule).lines(), sep="\n", flush=True)
        return Comparison(*players).run(schedule)
    except Exception as error:
        error.add_note(f"in schedule {number} of seed {options.seed}")
        raise


def shrink(options, number, outcome):
    return Comparison(*players).shrink(schedule_of(options, number)[1], outcome) if outcome.is_repeatable else outcome


def print_totals(outcomes):
    print(f"{len(outcomes)} schedules, {sum(outcome.steps for outcome in outcomes)} steps compared")
    print(f"{sum(outcome.waits > 0 for outcome in outcomes):7} have a lock wait")
    print(f"{sum(not outcome.kind and not outcome.rules for outcome in outcomes):7} are the same to the end")
    for rule, count in Counter(rule for outcome in outcomes for rule in outcome.rules).most_common():
        print(f"{count:7} allowed: {rule}")
    print(f"{sum(bool(outcome.kind) for outcome in outcomes):7} have an unexplained difference", flush=True)


def main():
    options = parse_arguments()
    output = vars(options).pop("output")  # The other options are sent to the workers.
    print(f"seed {options.seed}", flush=True)
    numbers = range(options.count) if options.replay is None else [options.replay]
    with pool(min(options.jobs, len(numbers)), [options.mysql], options.twofold) as workers:
        outcomes = {}
        for number, outcome in zip(numbers, workers.map(partial(compare, options), numbers), strict=True):
            outcomes[number] = outcome
            if output and outcome.kind:
                print(f"# {number}: {outcome.kind}\n{outcome.text}\n", file=output, flush=True)
        print_totals(outcomes.values())
        groups = defaultdict(list)
        for number, outcome in sorted(outcomes.items(), key=lambda item: item[1].steps):
            if outcome.kind:
                groups[outcome.kind].append(number)
        kinds = sorted((kind for kind in groups if re.search(options.kind, kind)), key=lambda kind: -len(groups[kind]))
        examples = {
            number: workers.submit(shrink, options, number, outcomes[number])
            for kind in kinds[: options.top]
            for number in groups[kind][: options.examples]
        }
        for kind in kinds:
            print(f"\n{len(groups[kind])}× {kind} (schedules {' '.join(map(str, groups[kind][:8]))})")
            for number in filter(examples.get, groups[kind]):
                print(f"  --seed {options.seed} --replay {number}")
                print(textwrap.indent(examples[number].result().text, "    "), flush=True)
    kinds = [outcome.kind for outcome in outcomes.values() if outcome.kind]
    is_tolerated = len(kinds) <= options.tolerate and all(re.search("waits|error 1213", kind) for kind in kinds)
    return 0 if is_tolerated else 1


if __name__ == "__main__":
    sys.exit(main())
