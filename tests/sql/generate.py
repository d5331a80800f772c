#!/usr/bin/env python3
"""Runs generated statements on Twofold and MySQL 8.4, and reports differences as `Twofold ≠ MySQL`."""

import argparse
import random
import re
import sys

from differential.families import FAMILIES
from differential.report import Report
from differential.runner import Runner
from differential.server import DEFAULT_COLLATION, SetupError, scratch_database


def parse_arguments():
    parser = argparse.ArgumentParser(description=__doc__)
    add = parser.add_argument
    add("--twofold", type=int, required=True, metavar="PORT")
    add("--mysql", type=int, required=True, metavar="PORT")
    add("--collation", default=DEFAULT_COLLATION, help="of the database and the connection")
    add("--seed", type=int, default=random.randrange(1 << 32), help="default: a fresh seed")
    add("--count", type=int, default=5000, help="statements in total (default: 5000)")
    add("--family", nargs="+", choices=FAMILIES, default=list(FAMILIES))
    add("--feature", "--function", default=".*", metavar="REGEX", help="only these functions, operators or shapes")
    add("--match", default="", metavar="REGEX", help="only statements whose text or operand types match")
    add("--skip", metavar="REGEX", help="no statements whose text or operand types match")
    add("--kind", default="", metavar="REGEX", help="report only these kinds of difference")
    add("--top", type=int, default=12, help="groups shown per family (default: 12)")
    add("--examples", type=int, default=2, help="examples shown per group (default: 2)")
    add("--tolerate", type=int, default=0, metavar="N", help="succeed if at most N statements differ from MySQL")
    add("--jsonl", type=argparse.FileType("w", encoding="utf-8"), help="write every difference to this file")
    return parser.parse_args()


def run_family(name, count, options, report):
    def selected(case):
        text = f"{case.sql} {','.join(case.operands)}"
        skipped = options.skip and re.search(options.skip, text)
        return (
            re.fullmatch(options.feature, case.feature, re.IGNORECASE)
            and re.search(options.match, text)
            and not skipped
        )

    rng = random.Random(f"{name} {options.seed}")
    with scratch_database(options.twofold, options.mysql, collation=options.collation) as (twofold, mysql):
        runner = Runner(twofold, mysql, report, name, options.seed)
        runner.run(FAMILIES[name].generate(rng), count, selected, prepared=lambda: rng.random() < 0.2)


def main():
    options = parse_arguments()
    report, complete = Report(options.kind, options.jsonl), True
    weights = sum(FAMILIES[name].weight for name in options.family)
    print(f"seed {options.seed}", flush=True)
    try:
        for name in options.family:
            try:
                run_family(name, -(-options.count * FAMILIES[name].weight // weights), options, report)
            except SetupError as error:
                print(f"{name} stopped: {error}")
                complete = False
    finally:
        report.print(options.top, options.examples)
    differences = [difference for group in report.groups.values() for difference in group]
    is_tolerated = len({difference.sql for difference in differences}) <= options.tolerate and not any(
        difference.kind == "refused" or difference.kind.startswith("plan") for difference in differences
    )
    return 0 if complete and report.statements and is_tolerated else 1


if __name__ == "__main__":
    sys.exit(main())
