"""Counts the results in the output of a test program."""

import re
from dataclasses import dataclass

LIBTEST_SUMMARY = re.compile(r"^test result: \w+\. (\d+) passed; (\d+) failed; (\d+) ignored;", re.MULTILINE)
RESULT = re.compile(r"^test .+? \.\.\. (ok|FAILED|ignored)\b.*", re.MULTILINE)


@dataclass(frozen=True)
class Tally:
    passed: int = 0
    failed: int = 0
    skipped: int = 0

    def __add__(self, other: "Tally") -> "Tally":
        return Tally(self.passed + other.passed, self.failed + other.failed, self.skipped + other.skipped)

    def __str__(self) -> str:
        return f"{self.passed} passed, {self.failed} failed, {self.skipped} skipped"

    def succeeded(self, ci: bool) -> bool:
        return not self.failed and not (ci and self.skipped)


def count(output: str, status: int) -> Tally:
    """A nonzero exit status counts as one failure if the output names none."""
    # Output from a Rust test's child processes can split its result line, so prefer the summaries.
    if summaries := LIBTEST_SUMMARY.findall(output):
        tally = sum((Tally(*map(int, summary)) for summary in summaries), Tally())
    else:
        results = RESULT.findall(output)
        tally = Tally(results.count("ok"), results.count("FAILED"), results.count("ignored"))
    return tally + Tally(failed=1) if status and not tally.failed else tally


def skip_lines(output: str) -> list[str]:
    return [result[0] for result in RESULT.finditer(output) if result[1] == "ignored"]
