"""Runs workload.lua in sysbench."""

import math
import os
import re
from dataclasses import dataclass
from itertools import count
from pathlib import Path

from servers import Server, run

VALUE_BYTES = 2000
ROW_BYTES = VALUE_BYTES + 4
BATCH_ROWS = 100
ZIPF_EXPONENT = 0.99


@dataclass
class Measurement:
    per_second: float
    p99_ms: float
    # Per statement, including the background work that follows the run.
    server_cpu_us: float
    retries: int
    # The share of the machine's CPU time that a hypervisor withheld.
    stolen: float
    # Whether other guests of the hypervisor took too much of it.
    is_void: bool = False

    def __str__(self) -> str:
        return (
            f"{self.per_second:7.0f}/s, p99 {self.p99_ms:6.2f} ms, server CPU {self.server_cpu_us:4.0f} µs, "
            f"{self.retries} retries, {self.stolen:.1%} stolen"
        )


def cpu_ticks() -> list[int]:
    """The machine's CPU time by category. Steal time is last."""
    return [int(word) for word in Path("/proc/stat").read_text().split()[1:9]]


def stolen_since(before: list[int]) -> float:
    ticks = [now - then for now, then in zip(cpu_ticks(), before, strict=True)]
    return ticks[-1] / max(sum(ticks), 1)


def stolen_without_io() -> float:
    """Measures the competition of other guests. During disk I/O, steal time also includes the hypervisor's work on it."""
    before = cpu_ticks()
    run("sysbench", "cpu", f"--threads={os.cpu_count()}", "--time=1", "run")
    return stolen_since(before)


class Client:
    def __init__(self, rows: int, threads: int) -> None:
        self.options: dict[str, object] = {
            "db-driver": "mysql",
            "mysql-host": "127.0.0.1",
            "mysql-user": "root",
            "mysql-db": "bench",
            # Temporary errors, such as overload, are retried and counted.
            "mysql-ignore-errors": "1205,1213,1297",
            "percentile": 99,
            "time": 0,
            "threads": threads,
            "rows": rows,
            "value-bytes": VALUE_BYTES,
            "batch": BATCH_ROWS,
            "stride": next(stride for stride in count(int(rows * 0.618034)) if math.gcd(stride, rows) == 1),
            "exponent": ZIPF_EXPONENT,
            "zeta": sum(rank**-ZIPF_EXPONENT for rank in range(1, rows + 1)),
        }

    def command(self, server: Server, **options: object) -> list[str]:
        merged = {**self.options, "mysql-port": server.port, **options}
        script = Path(__file__).with_name("workload.lua")
        return ["sysbench", str(script), *(f"--{name}={value}" for name, value in merged.items()), "run"]

    def measure(self, server: Server, **options: object) -> Measurement:
        cpu, before = server.cpu_seconds(), cpu_ticks()
        output = run(*self.command(server, **options))
        stolen = stolen_since(before)
        server.rest()

        def field(name: str) -> float:
            match = re.search(rf"{name}: +([\d.]+)", output)
            if not match or "FATAL" in output:
                raise SystemExit(f"sysbench failed on {server.name}:\n{output}")
            return float(match[1])

        events = field("total number of events")
        return Measurement(
            per_second=events / field("total time"),
            p99_ms=field("99th percentile"),
            server_cpu_us=(server.cpu_seconds() - cpu) * 1e6 / events,
            retries=int(field("ignored errors")),
            stolen=stolen,
        )
