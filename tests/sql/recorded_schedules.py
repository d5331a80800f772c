#!/usr/bin/env python3
"""Runs the recorded schedules against Twofold, or records their outcomes from MySQL 8.4."""

import argparse
import difflib
import re
import sys
from dataclasses import dataclass
from pathlib import Path

from interleaving.player import Hang, Unpredictable
from interleaving.schedule import Schedule, Step, Trace
from interleaving.workers import players, pool

SCHEDULES = Path(__file__).parent / "schedules"
STEP = re.compile(r"([A-Z]): (.+)")
DIRECTIVE = re.compile(r"(schedule|setup|profile|isolation)(?: ([A-Z]))?: (.+)")


@dataclass
class Block:
    """Lines between blank lines: comments and directives, and then steps with their indented outcomes."""

    head: list
    body: list
    name: str = ""
    profile: str = ""
    schedule: Schedule | None = None


def parse(path):
    """Yields the blocks of a file. The setup of a block without steps precedes that of the blocks after it."""
    shared = ()
    for text in re.split(r"\n\n+", path.read_text(encoding="utf-8").strip()):
        lines = text.split("\n")
        start = next((index for index, line in enumerate(lines) if STEP.fullmatch(line)), len(lines))
        block, setup, levels = Block(lines[:start], lines[start:]), (), {}
        steps = [STEP.fullmatch(line) for line in block.body if not line.startswith(" ")]
        directives = [DIRECTIVE.fullmatch(line) for line in block.head if not line.startswith("#")]
        if not all(steps + directives):
            raise SystemExit(f"{path}: a line is neither a directive nor a step in:\n{text}")
        for directive, connection, value in (match.groups() for match in directives):
            match directive:
                case "schedule":
                    block.name = value
                case "profile":
                    block.profile = value
                case "setup":
                    setup += (value,)
                case "isolation":
                    levels |= dict.fromkeys(connection or [step[1] for step in steps], value)
        if steps:
            block.schedule = Schedule(shared + setup, levels, tuple(Step(*step.groups()) for step in steps))
        elif setup:
            shared = setup
        yield block


def record(block):
    try:
        return players[0].play(block.schedule).lines() if block.schedule else []
    except Unpredictable as error:
        raise SystemExit(f"{block.name}: waits forever or races with another waiter: {error.args[0].sql}") from None


def check(block):
    """Returns the lines that show how Twofold differs; none if it agrees."""
    player, trace, waiting = players[0], Trace(), set()
    player.start(block.schedule)
    try:
        for step, text in zip(block.schedule.steps, re.split(r"\n(?! )", "\n".join(block.body)), strict=True):
            for name, outcome in re.findall(r"^    ([A-Z]) (\w+)", text, re.MULTILINE):
                waiting = waiting | {name} if outcome == "waits" else waiting - {name}
            trace.events.append(player.step(step, waiting))
            if trace.events[-1].waiting.keys() != waiting:
                break
        else:
            trace.tables = player.final_tables()
    except Hang as hang:
        return [*trace.lines(), str(hang)]
    return (
        []
        if trace.lines() == block.body
        else [line for line in difflib.ndiff(block.body, trace.lines()) if line[0] != "?"]
    )


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    mode = parser.add_mutually_exclusive_group(required=True)
    mode.add_argument("--twofold", type=int, nargs="+", metavar="PORT", help="check against these API nodes")
    mode.add_argument("--record", type=int, metavar="PORT", help="rewrite the files with the outcomes on MySQL")
    parser.add_argument(
        "--profile", default="innodb", help="the cluster's sql_profile; schedules that need another are left out"
    )
    parser.add_argument("--match", default="", metavar="REGEX", help="check only the schedules with these names")
    parser.add_argument("--jobs", type=int, default=4, help="schedules that run at once (default: 4)")
    parser.add_argument("files", nargs="*", type=Path, default=sorted(SCHEDULES.glob("*.txt")))
    options = parser.parse_args()
    files = {path: list(parse(path)) for path in options.files}
    with pool(options.jobs, options.twofold or [options.record]) as workers:
        if options.record:
            for path, blocks in files.items():
                bodies = zip(blocks, workers.map(record, blocks), strict=True)
                text = "\n\n".join("\n".join(block.head + body) for block, body in bodies)
                path.write_text(text + "\n", encoding="utf-8")
            return 0
        blocks = [block for blocks in files.values() for block in blocks if block.schedule]
        blocks = [b for b in blocks if b.profile in ("", options.profile) and re.search(options.match, b.name)]
        failed = 0
        for block, lines in zip(blocks, workers.map(check, blocks), strict=True):
            failed += bool(lines)
            print(*lines, f"test {block.name} ... {'FAILED' if lines else 'ok'}", sep="\n", flush=True)
    print(f"test result: {'FAILED' if failed else 'ok'}. {len(blocks) - failed} passed; {failed} failed")
    return 1 if failed or not blocks else 0


if __name__ == "__main__":
    sys.exit(main())
