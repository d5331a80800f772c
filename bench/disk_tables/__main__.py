"""Measures a disk table of ten times data_memory against a memory table and against MariaDB.

Starts its own servers in TMPDIR, which must be on a disk. Nothing else should run on the machine.
"""

import argparse
import json
import math
import os
import shutil
import signal
import tempfile
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path

import servers
from parts import Benchmark
from servers import MIB
from sysbench import BATCH_ROWS, ROW_BYTES, Client

# In the order of execution. `updates` follows `space`, so that it meets files that need compaction.
PARTS = ["hot", "reads", "scan", "space", "updates", "restart"]
MARIADB_PARTS = {"reads", "scan", "updates"}
DATA_PER_MEMORY = 10


def within(kind: Callable[[str], float], least: float, most: float) -> Callable[[str], float]:
    def number(text: str) -> float:
        if not least <= kind(text) <= most:
            raise argparse.ArgumentTypeError(f"{text} is not between {least} and {most}")
        return kind(text)

    return number


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="scripts/compare disk", description=__doc__)
    add, size = parser.add_argument, parser.add_mutually_exclusive_group().add_argument
    add("parts", nargs="*", metavar="PART", default=PARTS, help=f"any of {', '.join(PARTS)} (all)")
    size("--memory", type=within(int, 16, 65536), default=128, help="data_memory and buffer pool in MiB (128)")
    size("--rows", type=within(int, 100_000, 300_000_000), help="rows of 2 KB; the memory is a tenth of their size")
    add("--replicas", type=within(int, 1, 4), default=2, help="data nodes, each with all rows (2)")
    add("--rounds", type=within(int, 1, 1000), default=5, help="each round measures both sides once (5)")
    add("--measure", type=within(int, 1, 3600), default=3, help="seconds per measurement (3)")
    add("--attempts", type=within(int, 1, 100), default=4, help="tries while a hypervisor steals over 5%% (4)")
    add("--threads", type=within(int, 1, 128), default=16, help="connections (16)")
    add("--overwrites", type=within(float, 0.01, 100), default=1.5, help="writes per row in `space` (1.5)")
    offset = os.environ.get("TWOFOLD_BENCH_OFFSET", "12400")
    add("--offset", type=within(int, 0, 15000), default=offset, help="added to all ports (%(default)s)")
    add("--json", type=argparse.FileType("w"), metavar="FILE", help="write the results to this file")
    options = parser.parse_intermixed_args()
    if unknown := sorted(set(options.parts) - set(PARTS)):
        parser.error(f"unknown part '{unknown[0]}'; choose from {', '.join(PARTS)}")
    if options.rows:
        options.memory = options.rows * ROW_BYTES // DATA_PER_MEMORY // MIB
    rows = options.rows or options.memory * MIB * DATA_PER_MEMORY / ROW_BYTES
    options.rows = math.ceil(rows / BATCH_ROWS) * BATCH_ROWS
    # Each server may need twice the data, and 2 GiB for redo.
    needed = (options.replicas + 1) * (2 * options.rows * ROW_BYTES + 2048 * MIB)
    if shutil.disk_usage(tempfile.gettempdir()).free < needed:
        parser.error(f"{tempfile.gettempdir()} has less than {needed // MIB} MiB free; set TMPDIR")
    return options


def main() -> None:
    options = parse_options()
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    with ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        twofold = stack.enter_context(
            servers.twofold(directory / "twofold", options.offset, options.memory, options.replicas)
        )
        benchmark = Benchmark(options, Client(options.rows, options.threads), twofold, [twofold])
        if MARIADB_PARTS.intersection(options.parts):
            mariadb = servers.mariadb(directory / "mariadb", options.offset, options.memory)
            benchmark.servers.append(stack.enter_context(mariadb))
        if options.json:
            stack.enter_context(options.json)
            stack.callback(json.dump, benchmark.results, options.json, indent=2)
        setup = {name: getattr(options, name) for name in ("rows", "memory", "replicas", "threads")}
        summary = f"{options.rows} rows, {benchmark.live_bytes // MIB} MiB; {os.cpu_count()} cores"
        benchmark.report("setup", f"{summary}, load average {os.getloadavg()[0]:.2f}", **setup)
        benchmark.load()
        for part in PARTS:
            if part == "restart":
                # A restart resets the peaks.
                benchmark.memory()
            if part in options.parts:
                getattr(benchmark, part)()
    print("\ntargets and results: ratios are medians of valid rounds; ✓ reached, ✗ missed, ✗✗ missed by more than half")
    for result in benchmark.results:
        print(f"{result['name']:<17}{result['summary']}")


if __name__ == "__main__":
    try:
        main()
    except KeyboardInterrupt:
        raise SystemExit("interrupted") from None
