"""Runs the tests. The last line is `N passed, N failed, N skipped`. With CI=true, a skip fails the run."""

import argparse
import os
import shlex
import subprocess
import sys
import time

from jobs import Runner, Stage
from layers import LAYERS, QUICK_LAYERS, TARGET_DIR, build, plan, soak_jobs


def positive(text: str) -> int:
    if not text.isdecimal() or int(text) < 1:
        raise argparse.ArgumentTypeError(f"expected a whole number of 1 or more, got '{text}'")
    return int(text)


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="scripts/test",
        description=__doc__,
        epilog="layers:\n" + "\n".join(f"  {name:11}{purpose}" for name, purpose in LAYERS.items()),
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("layers", nargs="*", metavar="LAYER", help="run only these layers (default: all)")
    parser.add_argument("--quick", action="store_true", help="run lints, unit tests and a sample of the slow layers")
    parser.add_argument(
        "--soak",
        type=positive,
        metavar="MINUTES",
        help="run all layers, 200,000 SQL statements, the fuzzers and the install test, then MINUTES of fresh seeds",
    )
    parser.add_argument(
        "--clusters",
        type=positive,
        default=min(len(os.sched_getaffinity(0)), 8),
        metavar="N",
        help="test clusters to run at once (default here: %(default)s)",
    )
    options = parser.parse_intermixed_args()
    if unknown := [layer for layer in options.layers if layer not in LAYERS]:
        parser.error(f"unknown layer '{unknown[0]}'; expected {', '.join(LAYERS)}")
    if sum(map(bool, (options.layers, options.quick, options.soak))) > 1:
        parser.error("LAYER, --quick and --soak cannot be combined")
    return options


def run_layers(runner: Runner, layers: set[str], options: argparse.Namespace) -> None:
    runner.run(*plan(layers, build(layers), options.quick, options.clusters))


def soak(runner: Runner, options: argparse.Namespace) -> None:
    """Repeats the randomized layers until one fails or time is up. The last round is completed."""
    runner.run([Stage(soak_jobs())])
    del os.environ["SIM_ALL_SEEDS"]
    os.environ.update(PROPTEST_CASES="4096", TWOFOLD_KILLS="300")
    deadline = time.monotonic() + options.soak * 60
    while not runner.total.failed and (remaining := deadline - time.monotonic()) > 0:
        print(f"soak: {remaining / 60:.0f} minutes left", flush=True)
        run_layers(runner, {"unit", "sim", "processes"}, options)


def main() -> int:
    options = parse_options()
    start = time.monotonic()
    runner = Runner(TARGET_DIR / "test-logs")
    if options.soak:
        os.environ["SIM_ALL_SEEDS"] = "1"
    try:
        run_layers(runner, QUICK_LAYERS if options.quick else set(options.layers or LAYERS), options)
        if options.soak and not runner.total.failed:
            soak(runner, options)
    except subprocess.CalledProcessError as error:
        runner.fail(shlex.join(error.cmd))
    except KeyboardInterrupt:
        runner.fail("interrupted")
    ci = os.environ.get("CI") == "true"
    if ci and runner.total.skipped:
        runner.problems.append("FAILED: with CI=true no test may be skipped")
    print("", *runner.problems, f"{time.monotonic() - start:.0f} s in all", runner.total, sep="\n")
    return 0 if runner.total.succeeded(ci) else 1


if __name__ == "__main__":
    sys.exit(main())
