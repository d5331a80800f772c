"""The command line of scripts/test."""

import argparse
import os
import re

from layers import LAYERS
from schedule import ROTATIONS

DESCRIPTION = """\
Runs the core tests, and the tenth of the others that the commit selects.
The last line is `N passed, N failed, N skipped`. With CI=true, a skip fails the run.
Export CARGO_INCREMENTAL=1 for a slower first build and faster later ones."""


def positive(text: str) -> int:
    if not text.isdecimal() or int(text) < 1:
        raise argparse.ArgumentTypeError(f"expected a whole number of 1 or more, got '{text}'")
    return int(text)


def part(text: str) -> tuple[int, int]:
    numbers = re.fullmatch(r"(\d+)/(\d+)", text)
    if not numbers or not 1 <= int(numbers[1]) <= int(numbers[2]):
        raise argparse.ArgumentTypeError(f"expected K/N with K from 1 to N, got '{text}'")
    return int(numbers[1]), int(numbers[2])


def parse_options(arguments: list[str]) -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="scripts/test",
        description=DESCRIPTION,
        epilog="layers:\n" + "\n".join(f"  {name:11}{purpose}" for name, purpose in LAYERS.items()),
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("layers", nargs="*", metavar="LAYER", help="run only these layers, with all their rotations")
    mode = parser.add_mutually_exclusive_group()
    mode.add_argument("--quick", action="store_true", help="run lints, unit tests and a sample of the slow layers")
    mode.add_argument("--rotation", type=int, choices=ROTATIONS, metavar="N", help="run this rotation, from 1 to 10")
    mode.add_argument("--all", action="store_true", help="run every rotation")
    mode.add_argument(
        "--soak",
        type=positive,
        metavar="MINUTES",
        help="run every rotation and the jobs that fit into none, then MINUTES of fresh seeds",
    )
    mode.add_argument(
        "--job",
        action="append",
        metavar="PATTERN",
        help="run the jobs with this name, such as 'clients redis*', including the soak's; can be repeated",
    )
    mode.add_argument("--record", action="store_true", help="run no test, but store the costs of the latest runs")
    parser.add_argument("--resume", action="store_true", help="omit the jobs whose latest run passed")
    parser.add_argument("--part", type=part, default=(1, 1), metavar="K/N", help="run the Kth of N parts of the jobs")
    parser.add_argument("--list", action="store_true", help="build, and list the jobs instead of running them")
    parser.add_argument(
        "--clusters",
        type=positive,
        default=min(len(os.sched_getaffinity(0)), 8),
        metavar="N",
        help="test clusters to run at once (default here: %(default)s)",
    )
    options = parser.parse_intermixed_args(arguments)
    if unknown := [layer for layer in options.layers if layer not in LAYERS]:
        parser.error(f"unknown layer '{unknown[0]}'; expected {', '.join(LAYERS)}")
    if options.record and len(arguments) > 1:
        parser.error("--record takes no other arguments")
    if "fuzz" in options.layers and not (options.soak or options.job):
        parser.error("the layer 'fuzz' needs --soak; or run --job 'fuzz *'")
    return options
