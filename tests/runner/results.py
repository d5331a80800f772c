"""The latest outcome of each job in a target directory, for --resume and --record."""

import json
from collections.abc import Iterable
from dataclasses import asdict, dataclass, replace
from pathlib import Path


@dataclass(frozen=True)
class Result:
    verdict: str
    cpu: float
    wall: float
    commit: str
    # Whether the run began without a build.
    cold: bool


class Results:
    """An append-only log, so that a killed run loses only its running jobs."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self.latest: dict[str, Result] = {}
        for line in path.read_text().splitlines() if path.exists() else []:
            try:
                fields = json.loads(line)
            except ValueError:
                # A full disk can truncate a line. That job runs again.
                continue
            name = fields.pop("job")
            self.latest[name] = Result(**fields)

    def add(self, name: str, result: Result) -> None:
        self.latest[name] = result
        with self._path.open("a") as log:
            print(json.dumps({"job": name} | asdict(result)), file=log)

    def invalidate(self, names: Iterable[str]) -> None:
        """Keeps --resume from taking these jobs' results of an earlier run for those of this one."""
        for name in set(names) & self.passed().keys():
            self.add(name, replace(self.latest[name], verdict="pending"))

    def passed(self) -> dict[str, Result]:
        return {name: result for name, result in self.latest.items() if result.verdict == "ok"}
