"""The measurements, and the lines that they add to the report."""

import time
from argparse import Namespace
from concurrent.futures import ThreadPoolExecutor, wait
from dataclasses import asdict, dataclass, field
from statistics import median

from servers import MIB, Server, Twofold, process_field
from sysbench import BATCH_ROWS, ROW_BYTES, VALUE_BYTES, Client, Measurement, stolen_without_io

COLUMNS = f"(id INT PRIMARY KEY, v VARBINARY({VALUE_BYTES}) NOT NULL)"
STOLEN_MAX = 0.05
# Compaction can continue this long after the last write before the final disk use is taken anyway.
SETTLE_SECONDS_MAX = 30


@dataclass
class Side:
    name: str
    server: Server
    table: str = "t"


@dataclass
class Benchmark:
    options: Namespace
    client: Client
    twofold: Twofold
    # Twofold, and MariaDB if a selected part needs it.
    servers: list[Server]
    results: list[dict[str, object]] = field(default_factory=list)

    @property
    def live_bytes(self) -> int:
        return int(self.options.rows * ROW_BYTES)

    @property
    def cache_rows(self) -> int:
        return int(self.options.memory * MIB // ROW_BYTES)

    def report(self, name: str, summary: str, **values: object) -> None:
        print(f"{name}: {summary}")
        self.results.append({"name": name, "summary": summary, **values})

    def load(self) -> None:
        speeds = {}
        for server in self.servers:
            storage = "STORAGE DISK" if server is self.twofold else "ENGINE=InnoDB"
            server.sql(f"CREATE DATABASE bench; CREATE TABLE bench.t {COLUMNS} {storage}")
            loaded = self.client.measure(server, operation="load", threads=1, events=self.options.rows // BATCH_ROWS)
            speeds[server.name] = loaded.per_second * BATCH_ROWS
        self.report("load", listing(speeds, "rows/s"), rows_per_second=speeds)

    def hot(self) -> None:
        batches = self.cache_rows // 10 // BATCH_ROWS
        rows = batches * BATCH_ROWS
        self.twofold.sql(f"CREATE TABLE bench.m {COLUMNS}")
        self.client.measure(self.twofold, operation="load", table="m", hot=rows, threads=1, events=batches)
        sides = [Side("disk table", self.twofold), Side("memory table", self.twofold, "m")]
        self.compare("hot reads", 0.9, sides, 8 * rows, operation="read", hot=rows)
        self.twofold.sql("DROP TABLE bench.m")

    def reads(self) -> None:
        sides = [Side(server.name, server) for server in self.servers]
        self.compare("Zipfian reads", 1, sides, 3 * self.cache_rows, operation="read")

    def updates(self) -> None:
        sides = [Side(server.name, server) for server in self.servers]
        self.compare("Zipfian updates", 1, sides, self.cache_rows, operation="update")

    def compare(self, name: str, target: float, sides: list[Side], warm_up: int, **workload: object) -> None:
        for side in sides:
            print(f"{name}, {side.name}:", *self.client.command(side.server, **self.timed(side, workload)))
            self.client.measure(side.server, table=side.table, events=warm_up, **workload)
        before = self.twofold.metrics()
        rounds = [[self.measure(side, workload) for side in sides] for _ in range(self.options.rounds)]
        counts = self.twofold.metrics() - before
        valid = [pair for pair in rounds if not any(result.is_void for result in pair)]
        ratios = [ours.per_second / theirs.per_second for ours, theirs in valid]
        summary, ratio = "void: a hypervisor stole too much CPU time in every round", None
        if valid:
            ratio = median(ratios)
            # Only the other side is credited with its stolen time, and that ratio must reach the target.
            adjusted = median(ours.per_second / theirs.per_second * (1 - theirs.stolen) for ours, theirs in valid)
            mark = "✓" if adjusted >= target else "✗" if adjusted >= target / 2 else "✗✗"
            speeds = [median(result.per_second for result in side) for side in zip(*valid, strict=True)]
            summary = (
                f"{ratio:.2f}× {sides[1].name} ({min(ratios):.2f} to {max(ratios):.2f}, {len(valid)} valid rounds), "
                f"{adjusted:.2f}× adjusted for steal time, "
                f"target {target}× {mark}; {speeds[0]:.0f} and {speeds[1]:.0f}/s; hit rate {hit_rate(counts):.1%}"
            )
        details = [[asdict(result) for result in pair] for pair in rounds]
        self.report(name, summary, ratio=ratio, target=target, rounds=details, metrics=counts)

    def timed(self, side: Side, workload: dict[str, object]) -> dict[str, object]:
        return {**workload, "table": side.table, "time": self.options.measure}

    def measure(self, side: Side, workload: dict[str, object]) -> Measurement:
        for _ in range(self.options.attempts):
            result = self.client.measure(side.server, **self.timed(side, workload))
            result.is_void = result.stolen > STOLEN_MAX and stolen_without_io() > STOLEN_MAX
            print(f"  {result}  {side.name}{' (void)' if result.is_void else ''}")
            if not result.is_void:
                break
        return result

    def sample_hit_rate(self) -> float:
        """Reads too few rows to refill a cache that has been flushed."""
        before = self.twofold.metrics()
        self.client.measure(self.twofold, operation="read", events=self.cache_rows // 4)
        return hit_rate(self.twofold.metrics() - before)

    def scan(self) -> None:
        if "reads" not in self.options.parts:
            self.client.measure(self.twofold, operation="read", events=3 * self.cache_rows)
        before, speeds = self.sample_hit_rate(), {}
        for server in self.servers:
            start = time.monotonic()
            found = server.sql("SELECT SUM(LENGTH(v)), SUM(CRC32(v)) FROM bench.t").split()[0]
            speeds[server.name] = self.live_bytes / MIB / (time.monotonic() - start)
            if int(found) != self.options.rows * VALUE_BYTES:
                raise SystemExit(f"{server.name} returned {found} bytes, not {self.options.rows * VALUE_BYTES}")
        after = self.sample_hit_rate()
        summary = f"{listing(speeds, 'MiB/s')}; hit rate {before:.1%} before and {after:.1%} after"
        self.report("full scan", summary, mib_per_second=speeds, hit_rate_before=before, hit_rate_after=after)

    def space(self) -> None:
        events = max(1, int(self.options.rows * self.options.overwrites / BATCH_ROWS))
        before, sizes = self.twofold.metrics(), [self.twofold.disk_bytes()]
        with ThreadPoolExecutor() as pool:
            writer = pool.submit(self.client.measure, self.twofold, operation="overwrite", threads=4, events=events)
            while wait([writer], timeout=0.2).not_done:
                sizes.append(self.twofold.disk_bytes())
        speed = writer.result().per_second * BATCH_ROWS
        deadline = time.monotonic() + SETTLE_SECONDS_MAX
        while self.twofold.metrics()["compacting"] and time.monotonic() < deadline:
            sizes.append(self.twofold.disk_bytes())
        counts = self.twofold.metrics() - before
        sizes.append(self.twofold.disk_bytes())
        first, peak, final = (size / self.live_bytes for size in (sizes[0], max(sizes), sizes[-1]))
        written = counts["written_bytes_total"] / self.options.replicas / (events * BATCH_ROWS * ROW_BYTES)
        summary = (
            f"peak {peak:.2f}× live data, target under 2× {'✓' if peak < 2 else '✗'}; {first:.2f}× before and "
            f"{final:.2f}× after; {speed:.0f} overwrites/s, each written to row files {written:.2f} times"
        )
        self.report("disk use", summary, before=first, peak=peak, final=final, rows_per_second=speed, metrics=counts)

    def memory(self) -> None:
        resident = {name: mib for server in self.servers for name, mib in server.peak_resident_mib().items()}
        self.report("peak resident", listing(resident, "MiB"), mib=resident)
        cached = {server.name: server.page_cache_mib() for server in self.servers}
        is_bypassed = max(cached.values()) <= self.options.memory / 10
        verdict = "✓" if is_bypassed else "✗ all results are void: set TMPDIR to a file system with O_DIRECT"
        self.report("page cache", f"{listing(cached, 'MiB')} {verdict}", mib=cached, is_bypassed=is_bypassed)

    def restart(self) -> None:
        self.twofold.cluster("stop")
        start = time.monotonic()
        self.twofold.start()
        seconds = time.monotonic() - start
        total = max(process_field(node["pid"], "io", "read_bytes") for node in self.twofold.data_nodes)
        counts = self.twofold.metrics()
        rows, resident = counts["read_bytes_total"], self.twofold.peak_resident_mib()
        # The metric cannot tell loading from a compaction that began just after it.
        is_compacting = counts["compacting"] or counts["compactions_total"]
        mark = "✓" if rows == 0 else "– (includes compaction)" if is_compacting else "✗"
        summary = (
            f"{seconds:.1f} s; {rows} bytes of row files read, target 0 {mark}; {total / MIB:.0f} MiB of all files "
            f"per node; peak resident {listing(resident, 'MiB')}"
        )
        self.report("restart", summary, seconds=seconds, read_bytes=total, resident_mib=resident, metrics=counts)
        if int(found := self.twofold.sql("SELECT COUNT(*) FROM bench.t")) != self.options.rows:
            raise SystemExit(f"{found} of {self.options.rows} rows are left after the restart")


def hit_rate(counts: dict[str, int]) -> float:
    return counts["hits_total"] / max(1, counts["hits_total"] + counts["misses_total"])


def listing(values: dict[str, float], unit: str) -> str:
    return ", ".join(f"{name} {value:.0f} {unit}" for name, value in values.items())
