"""Moves random schemas in and back. Each must end with equal rows, if need be after a stop whose remedy works.

SCHEMAS is their number, and SEED the first of their consecutive seeds. Even seeds use MySQL, and odd ones MariaDB.
"""

import math
import os
import random
import re
import sys
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

from local_cluster import report, until
from mysql_compare import differences
from mysql_harness import PATIENCE, SQL_PORT, Move, Session, Stopped, attempt, command
from mysql_schemas import Schema
from suite import run

SCHEMAS = int(os.environ.get("SCHEMAS", "500"))
SEED = int(os.environ.get("SEED") or random.randrange(10**8))
SCHEMAS_PER_MOVE = 10
# For each schema: the rounds of writes during the import, and the schema changes before and after the cutover.
WRITES, CHANGES, CHANGES_BACK = 4, 6, 5
# One seed in so many has a table that Twofold refuses.
UNSUPPORTED_PERIOD = 67
# A link's error is a stop once it has lasted for so many seconds.
STOP_SECONDS = 4
REMEDIES = {
    "recopy": r"twofold mysql recopy",
    "skip": r"twofold mysql skip",
    "drop": r"\b([Dd]rop|([Cc]hange|[Cc]orrect) (or|it|them|the))\b[^;]* at the source",
    "import": r"\bimport\b[^;.]* again|\bnew import",
}


class Failed(Exception):
    """The move is wrong for the schemas that this message names, or for all if it names none."""


class Trial:
    """One move of several schemas."""

    def __init__(self, move: Move, schemas: list[Schema]):
        self.move, self.schemas = move, list(schemas)
        self.stopped: set[int] = set()
        self.failed: set[int] = set()

    def named(self, text: str) -> list[Schema]:
        return [schema for schema in self.schemas if re.search(rf"\b{schema.name}(?!\d)", text)]

    def tables(self, text: str) -> list[str]:
        """The source's tables that a message names."""
        listed = "SELECT TABLE_SCHEMA, TABLE_NAME FROM information_schema.TABLES WHERE TABLE_TYPE = 'BASE TABLE'"
        words = re.findall(r"\bs\d+_\w+", text)
        found = [
            (words.index(table), f"{database}.{table}")
            for database, table in self.move.source(listed)
            if table in words
        ]
        return [table for _, table in sorted(found)]

    def report(self, outcome: str, text: str) -> list[Schema]:
        schemas = self.named(text)
        print(f"{outcome}: {text}")
        for schema in schemas:
            print(f"The statements of this schema, which SEED={schema.seed} SCHEMAS=1 replays:")
            print("".join(f"    {line}\n" for line in schema.history), end="", flush=True)
        return schemas or list(self.schemas)

    def note(self, text: str) -> None:
        for schema in self.schemas:
            schema.note(text)

    def import_all(self) -> None:
        """Drops the tables that `check` or the import refuses, until both succeed."""
        while True:
            try:
                command("check", *self.move.scope())
                command("import", "--follow", *self.move.scope())
                return
            except Stopped as stop:
                problems = "\n".join(re.findall(r"^(?:problem|error|twofold): .*", str(stop), re.MULTILINE)) or str(
                    stop
                )
                tables = [table for line in problems.splitlines() for table in self.tables(line)[:1]]
                if not tables:
                    raise Failed(f"the refusal names no table: {problems}") from None
                self.stopped |= {schema.seed for schema in self.report("stop", problems)}
                self.drop(tables)

    def drop(self, tables: list[str]) -> None:
        for table in sorted(set(tables)):
            (schema,) = self.named(table)
            views = [f"DROP VIEW IF EXISTS {schema.name}.{view}" for view in schema.take_views(table.split(".")[1])]
            self.move.source("SET foreign_key_checks = 0", *views, f"DROP TABLE {table}")
            schema.note(f"the remedy drops {table} and its views")

    def import_again(self) -> None:
        attempt("replication", "remove", "mysql")
        self.move.here(*self.move.drops())
        self.move.databases = [schema.name for schema in self.schemas]
        self.note("a new import")
        self.import_all()

    def apply_remedy(self, text: str) -> None:
        """Follows the first remedy that the message names."""
        named = [(found.start(), name) for name, pattern in REMEDIES.items() if (found := re.search(pattern, text))]
        if not named:
            raise Failed(f"the stop names no remedy: {text}")
        start, remedy = min(named)
        tables = self.tables(text[start:]) or self.tables(text)[:1]
        if remedy == "import":
            self.import_again()
        elif remedy == "skip":
            command("skip")
            # This is the equivalent change.
            if tables:
                command("recopy", *tables)
        elif not tables:
            raise Failed(f"the remedy names no table: {text}")
        elif remedy == "recopy":
            command("recopy", *tables)
        else:
            self.drop(tables)
            # The error stays until the link has tried again.
            until(lambda: report("replication", "status")["links"][0]["error"] != text, PATIENCE)

    def with_remedies(self, step) -> None:
        """Repeats a step until it no longer stops."""
        seen = set()
        while True:
            try:
                step()
                return
            except Stopped as stop:
                text = str(stop)
            if text in seen or len(seen) > 2 * SCHEMAS_PER_MOVE:
                raise Failed(f"the remedy has not worked: {text}")
            seen.add(text)
            self.stopped |= {schema.seed for schema in self.report("stop", text)}
            try:
                self.apply_remedy(text)
            except Stopped as refusal:
                raise Failed(f"the remedy was refused with `{refusal}`: {text}") from None

    def compare(self, *verify_options: str) -> None:
        """Requires equal databases, and that `verify` finds them equal too."""
        with Session(self.move.server.port) as source, Session(SQL_PORT) as here:
            is_mariadb = self.move.server.is_mariadb
            found = [
                f"{each.name}.{line}"
                for each in self.schemas
                for line in differences(source, here, each.name, is_mariadb)
            ]
        code, text = attempt("mysql", "verify", *verify_options)
        reported = re.findall(r"^s\d+(?:\.\w+)?: .*", text, re.MULTILINE)
        if found:
            missed = [each.name for each in self.named("\n".join(found)) if each not in self.named("\n".join(reported))]
            lines = ["a silent difference", *found, *(f"verify: {line}" for line in reported[:20])]
            raise Failed("\n".join(lines + [f"verify misses the difference in {name}" for name in missed]))
        if code or "all agree" not in text:
            raise Failed("the comparison finds no difference, but verify says:\n" + ("\n".join(reported) or text))

    def catch_up(self) -> None:
        """Ends with equal sides. Schemas that fail are left out of a new import, so that the others are still tested."""
        while True:
            try:
                self.with_remedies(lambda: self.move.settle(STOP_SECONDS))
                self.compare()
                return
            except Failed as failure:
                if len(self.named(str(failure))) in (0, len(self.schemas)):
                    raise
                for schema in self.report("FAILURE", str(failure)):
                    self.failed.add(schema.seed)
                    self.schemas.remove(schema)
                    self.move.source("SET foreign_key_checks = 0", f"DROP DATABASE {schema.name}")
                self.import_again()

    def import_under_writes(self) -> None:
        # A refusal would drop tables under the writes.
        has_passed = attempt("mysql", "check", *self.move.scope())[0] == 0
        with ThreadPoolExecutor(1) as pool:
            imported = pool.submit(attempt, "mysql", "import", "--follow", *self.move.scope()) if has_passed else None
            for schema in self.schemas * WRITES:
                schema.write()
                # Spreads the writes over the import.
                with suppress(TimeoutError):
                    imported and imported.result(0.3 / len(self.schemas))
            is_done = imported and imported.result()[0] == 0
        if imported and not is_done:
            self.stopped |= {schema.seed for schema in self.report("stop", imported.result()[1])}
        if not is_done:
            self.import_all()

    def cut_over(self) -> None:
        for remedy in re.findall(r"run (ALTER TABLE `\S+` FORCE)", self.move.cut_over()):
            self.stopped |= {schema.seed for schema in self.report("stop", f"the cutover asks for {remedy}")}
            self.move.here(remedy)

    def run(self) -> None:
        move = self.move
        move.here = Session(SQL_PORT)
        unsupported = [schema for schema in self.schemas if schema.seed % UNSUPPORTED_PERIOD == 5]
        early = [schema for schema in unsupported if schema.chance(0.3)]
        for schema in self.schemas:
            schema.attach(move.server.port, move.source, False)
            schema.create()
            if schema in early:
                schema.add_unsupported()
        self.note("the import begins")
        self.import_under_writes()
        self.note("the import has ended")
        for schema in self.schemas:
            schema.inspect()
            schema.work(CHANGES)
            if schema in unsupported and schema not in early:
                schema.add_unsupported()
            schema.detach()
        self.catch_up()
        self.with_remedies(self.cut_over)
        for schema in self.schemas:
            schema.attach(SQL_PORT, move.here, True)
            schema.work(CHANGES_BACK)
            schema.detach()
        try:
            move.settle_back()
        except Stopped as stop:
            raise Failed(str(stop)) from None
        self.compare("--from", move.server.url())


def try_move(name: str, schemas: list[Schema]) -> Trial:
    with Move(name, databases=[schema.name for schema in schemas]) as move:
        # Triggers can have SQL modes that Twofold lacks.
        move.options.append("--skip-unsupported")
        trial = Trial(move, schemas)
        try:
            trial.run()
        except (Failed, AssertionError) as failure:
            trial.failed |= {schema.seed for schema in trial.report("FAILURE", str(failure))}
        finally:
            for schema in schemas:
                schema.detach()
    return trial


def test_random_schemas_move_in_and_back():
    print(f"SEED={SEED} SCHEMAS={SCHEMAS}", flush=True)
    stopped, failed, outcomes, refusals = set(), set(), Counter(), Counter()
    for first in range(SEED, SEED + SCHEMAS, 2 * SCHEMAS_PER_MOVE):
        for parity, name in enumerate(["mysql", "mariadb"]):
            seeds = [
                seed for seed in range(first, min(first + 2 * SCHEMAS_PER_MOVE, SEED + SCHEMAS)) if seed % 2 == parity
            ]
            if not seeds:
                continue
            schemas, start = [Schema(seed, name == "mariadb") for seed in seeds], time.monotonic()
            trial = try_move(name, schemas)
            stopped |= trial.stopped
            failed |= trial.failed
            for schema in schemas:
                outcomes += schema.outcomes
                refusals += schema.refusals
            print(
                f"{name}, seeds {seeds}: {len(trial.stopped)} stopped, {len(trial.failed)} failed, {time.monotonic() - start:.0f} s",
                flush=True,
            )
    shares = []
    for side in sorted({side for side, _ in outcomes}):
        total = outcomes[side, True] + outcomes[side, False]
        shares.append(outcomes[side, True] / total)
        errors = ", ".join([f"{code} ({count})" for (of, code), count in refusals.most_common() if of == side][:8])
        print(f"{side} accepted {shares[-1]:.0%} of {total} statements; its commonest errors: {errors}")
    print(f"of {SCHEMAS} schemas, these stopped: {sorted(stopped)}; these failed: {sorted(failed)}")
    assert not failed, "some schemas have failed"
    assert len(stopped) <= math.ceil(SCHEMAS / 20), "more than one schema in twenty has stopped"
    assert min(shares) > 0.5, "most statements were refused"


run(sys.modules[__name__])
