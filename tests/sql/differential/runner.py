"""Runs the statements of one family on both servers."""

from dataclasses import replace

from . import compare
from .case import Setup
from .equivalents import other_plans, spellings
from .report import Difference
from .server import PARAMETER


def execute(server, case, prepared, read_warnings=False):
    """Returns the result of a case and the table contents after it."""
    if case.rollback:
        server.require("BEGIN")
    result, contents = server.run(case.sql, prepared), []
    if read_warnings and result.warnings:
        result.message = server.warning_texts()
    elif read_warnings and not result.error:
        result.message = result.prepare_warnings
    if case.row_by_id and result.insert_id:
        result.insert_id = f"id of {server.run(case.row_by_id.format(result.insert_id)).rows}"
    if case.contents:
        read = server.run(case.contents)
        contents = [(f"port {server.port}: {read.message}",)] if read.error else read.rows
    if case.rollback:
        server.require("ROLLBACK")
    return result, contents


class Runner:
    def __init__(self, twofold, mysql, report, family, seed):
        self.twofold, self.mysql, self.report = twofold, mysql, report
        self.family, self.seed = family, seed

    def run(self, items, count, selected, prepared):
        """Compares `count` cases for which `selected(case)` holds; `prepared()` chooses the protocol."""
        skipped, setups = 0, []
        # The limit on skipped cases ends a family in which nothing is selected.
        while count and skipped < 20_000:
            item = next(items)
            if isinstance(item, Setup):
                setups.append(item)
            elif selected(item):
                for setup in setups:
                    self.set_up(setup)
                self.report.statements[self.family] += 1
                self.check(item, (prepared() and not item.is_text) or bool(PARAMETER.search(item.sql)))
                count, skipped, setups = count - 1, 0, []
            else:
                skipped += 1

    def set_up(self, setup):
        if not setup.mysql_only:
            self.twofold.require(*setup.statements)
        if not setup.twofold_only:
            self.mysql.require(*setup.statements)

    def check(self, case, prepared):
        """Reports the differences of a case; returns whether any is not accepted."""
        actual, contents = execute(self.twofold, case, prepared)
        if actual.refused_feature:
            # MySQL does not run the statement, so a refused write must have changed nothing.
            self.report.refuse(self.family, actual.refused_feature, case.sql)
            expected, found = actual, []
            expected_contents = self.mysql.run(case.contents).rows if case.contents else []
        else:
            expected, expected_contents = execute(self.mysql, case, prepared, read_warnings=True)
            if actual.error != expected.error and case.row_ids:
                return self.check_rows(case, prepared, actual, expected)
            found = [*compare.outcomes(case, actual, expected), *compare.metadata(case, actual, expected)]
            self.report.both_failed[self.family] += bool(actual.error and expected.error)
            self.check_plans(case, prepared, actual, contents)
            self.check_shortcuts(case, prepared, actual)
        if bool(actual.error) == bool(expected.error):
            found += compare.rows("contents", contents, expected_contents)
        if self.unexplained(case, prepared, found, expected.message) and not actual.refused_feature:
            if case.is_repeatable and self.agrees_with_other_spelling(case, prepared, actual, contents, expected):
                found = [difference for difference in found if difference[0] == "meta label"]
            elif case.row_ids and any(kind == "value" for kind, *_ in found):
                return self.check_rows(case, prepared, actual, expected)
        failed = self.record(case, prepared, found, expected.message)
        if sorted(contents) != sorted(expected_contents):
            self.set_up(Setup(case.reset))
        return failed

    def other_answers(self, case, prepared):
        """Yields a rule, a statement and MySQL's answer, for other spellings of a case and under other plans."""

        def answer(sql):
            self.mysql.require(*case.undo)
            return execute(self.mysql, replace(case, sql=sql), prepared, read_warnings=True)

        for name, sql in spellings(self.family, case):
            yield name, sql, answer(sql)
        for switch in other_plans(self.family):
            self.mysql.require("SET @switch = @@optimizer_switch", f"SET optimizer_switch = '{switch}'")
            result = answer(case.sql)
            self.mysql.require("SET optimizer_switch = @switch")
            yield "mysql-plan", f"{case.sql} /* {switch} */", result

    def agrees_with_other_spelling(self, case, prepared, actual, contents, expected):
        # Another spelling can have other types, so those count only if they differ in the original.
        has_same_types = actual.columns and expected.columns and not any(compare.metadata(case, actual, expected))
        for name, sql, (other, other_contents) in self.other_answers(case, prepared):
            types = [] if has_same_types else compare.metadata(case, actual, other)
            found = [*compare.outcomes(case, actual, other), *types]
            found = [difference for difference in found if difference[0] != "meta label"]
            if actual.error == other.error:
                found += compare.rows("contents", contents, other_contents)
            if not self.unexplained(replace(case, sql=sql), prepared, found, other.message):
                self.report.explain(name, case.sql, sql)
                return True
        return False

    def check_rows(self, case, prepared, actual, expected):
        """Repeats a scan row by row, since each row can differ for another reason."""
        before = self.report.differences_seen
        for row in case.row_ids:
            if self.check(replace(case, sql=f"{case.sql} WHERE id = {row}", row_ids=range(0)), prepared):
                return True
        # If rows fail with different errors, the order of the scan decides which one is reported.
        explained = self.report.differences_seen > before or (actual.error and expected.error)
        return not explained and self.record(case, prepared, compare.outcomes(case, actual, expected))

    def check_plans(self, case, prepared, expected, expected_contents):
        for name, variant in case.plans.items():
            self.report.plans += 1
            actual, contents = execute(self.twofold, variant, prepared)
            if actual.refused_feature:
                self.report.refuse(self.family, actual.refused_feature, variant.sql)
                continue
            found = [*compare.outcomes(case, actual, expected), *compare.rows("contents", contents, expected_contents)]
            self.record(variant, prepared, [(f"plan {name}: {kind}", *rest) for kind, *rest in found[:1]])

    def check_shortcuts(self, case, prepared, expected):
        """Repeats a query of rows through the general operators."""
        if case.expression or case.contents or not case.is_repeatable or not case.sql.startswith("SELECT"):
            return
        self.report.plans += 1
        self.twofold.require("SET query_shortcuts = 0")
        actual, _ = execute(self.twofold, case, prepared)
        self.twofold.require("SET query_shortcuts = 1")
        strict = replace(case, ordered=case.ordered or case.has_stable_order)
        found = [*compare.outcomes(strict, actual, expected), *compare.metadata(case, actual, expected)]
        self.record(case, prepared, [(f"plan without shortcuts: {kind}", *rest) for kind, *rest in found[:1]])

    def differences(self, case, prepared, found, warnings):
        source = self.family, self.seed, case.feature, ",".join(case.operands), case.sql, prepared, warnings
        return [Difference(*source, *map(str, difference)) for difference in found]

    def unexplained(self, case, prepared, found, warnings):
        return not all(map(self.report.accepting_rule, self.differences(case, prepared, found, warnings)))

    def record(self, case, prepared, found, warnings=""):
        return sum(map(self.report.add, self.differences(case, prepared, found, warnings))) > 0
