#!/usr/bin/env python3
"""Replays the statements in MySQL's general log on enlarged copies of their tables, and compares the rows examined."""

import argparse
import sys
from collections import Counter
from concurrent.futures import ThreadPoolExecutor

from cliffs.capture import enlarged, read_log, restore, shapes, text_rows
from cliffs.measure import Measurement, measure
from cliffs.report import Exceptions, print_measurement, report
from cliffs.statement import Statement
from differential.server import Server, SetupError, scratch_database


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    add = parser.add_argument
    add("name", help="of the application, for the report")
    add("--twofold", type=int, required=True, metavar="PORT")
    add("--mysql", type=int, required=True, metavar="PORT")
    add("--start", action="store_true", help="empty the log and turn it on, before the application runs")
    add("--verbose", action="store_true", help="print the counts of every statement")
    return parser.parse_args()


def replay(options: argparse.Namespace, log: list[str], statements: list[Statement]) -> list[Measurement]:
    """Measures the statements that fit the schema at the end of this log."""
    with scratch_database(options.mysql) as (source,):
        restore(source, log)
        definitions = list(enlarged(source))
    with scratch_database(options.twofold, options.mysql) as (twofold, mysql):
        with ThreadPoolExecutor() as pool:
            list(pool.map(lambda server: server.require(*definitions), [twofold, mysql]))
        # A write that is rolled back still changes InnoDB's estimate of the table's rows.
        everything = measure(twofold, mysql, sorted(statements, key=lambda statement: statement.is_write))
        # The others belong to another version of the schema, or were meant to fail.
        measurements = [each for each in everything if not each.mysql.result.error]
        for statement in (each.statement for each in measurements if each.is_cliff or each.difference):
            for server in twofold, mysql:
                print(*(row[0] for row in text_rows(server, f"EXPLAIN FORMAT=TREE {statement.sql}")), sep="\n")
    return measurements


def main() -> int:
    options = parse_arguments()
    mysql = Server(options.mysql)
    mysql.require("USE mysql", "SET GLOBAL general_log = OFF")
    if options.start:
        mysql.require("TRUNCATE mysql.general_log", "SET GLOBAL general_log = ON")
        return 0
    log = read_log(mysql)
    pending = shapes(mysql, log, options.name)
    print(f"{options.name}: {len(log)} statements in the log, {len(pending)} shapes of queries and writes", flush=True)
    measurements: list[Measurement] = []
    for end, _ in Counter(pending.values()).most_common():
        if end in pending.values():
            measurements += replay(options, log[:end], list(pending))
            measured = {measurement.statement for measurement in measurements}
            pending = {statement: own for statement, own in pending.items() if own != end and statement not in measured}
    if options.verbose:
        for measurement in measurements:
            print_measurement(measurement)
    return 0 if report(measurements, Exceptions.load(), is_default_run=False, examples=1) and measurements else 1


if __name__ == "__main__":
    try:
        sys.exit(main())
    except SetupError as error:
        sys.exit(str(error))
