#!/usr/bin/env python3
"""Runs statements on large tables in Twofold and MySQL 8.4, and compares their results and rows examined."""

import argparse
import re
import sys
from concurrent.futures import ThreadPoolExecutor

from cliffs.generated import generated
from cliffs.measure import measure
from cliffs.report import Exceptions, print_measurement, report
from cliffs.statement import written
from cliffs.tables import setup
from differential.server import DEFAULT_COLLATION, SetupError, scratch_database

SEED, COUNT = 1, 300


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    add = parser.add_argument
    add("--twofold", type=int, required=True, metavar="PORT")
    add("--mysql", type=int, required=True, metavar="PORT")
    add("--collation", default=DEFAULT_COLLATION, help="of the database and the connection")
    add("--seed", type=int, default=SEED, help=f"of the generated statements (default: {SEED})")
    add("--count", type=int, default=COUNT, help=f"generated statements (default: {COUNT})")
    add("--match", default="", metavar="REGEX", help="only statements whose name or text matches")
    add("--examples", type=int, default=1, help="generated statements shown per shape (default: 1)")
    add("--verbose", action="store_true", help="print the counts of every statement")
    options = parser.parse_args()
    try:
        options.match = re.compile(options.match)
    except re.error as error:
        parser.error(f"--match: {error}")
    return options


def main() -> int:
    options, exceptions = parse_arguments(), Exceptions.load()
    everything = [*written("optimizations.txt"), *written("applications.txt"), *generated(options.seed, options.count)]
    statements = [each for each in everything if options.match.search(each.name) or options.match.search(each.sql)]
    if not statements:
        raise SystemExit(f"no statement matches {options.match.pattern}")
    print(f"seed {options.seed}", flush=True)
    measurements = []
    with scratch_database(options.twofold, options.mysql, collation=options.collation) as (twofold, mysql):
        definitions = list(setup())
        with ThreadPoolExecutor() as pool:
            list(pool.map(lambda server: server.require(*definitions), [twofold, mysql]))
        for measurement in measure(twofold, mysql, statements):
            measurements.append(measurement)
            if options.verbose:
                print_measurement(measurement)
    is_default_run = (options.seed, options.count, len(statements)) == (SEED, COUNT, len(everything))
    return 0 if report(measurements, exceptions, is_default_run, options.examples) else 1


if __name__ == "__main__":
    try:
        sys.exit(main())
    except SetupError as error:
        sys.exit(str(error))
