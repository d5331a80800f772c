"""What each layer builds and runs, and which layers overlap."""

import json
import os
import subprocess
from dataclasses import dataclass
from pathlib import Path

from jobs import Job, Stage

LAYERS = {
    "lint": "rustfmt, clippy, shellcheck, ruff, mypy, the purity rules and the manual's links",
    "docs": "rustdoc warnings, documentation tests and the generated references",
    "api": "the released interfaces are intact",
    "unit": "the crates' unit and integration tests",
    "model": "the model checker",
    "sim": "the simulator",
    "processes": "real binaries, sockets and kills",
    "clients": "real clients of each protocol",
    "sql": "recorded and generated SQL, compared with MySQL 8.4",
}
QUICK_LAYERS = {"lint", "unit", "sim", "processes", "sql"}
QUICK_PROCESS_TESTS = ("client::", "sql::", "upgrade::")
# These assert that a busy worker never misses a heartbeat, so they must not compete with other clusters.
SERIAL_PROCESS_TESTS = {"sql::a_table_is_copied_in_one_transaction"}
# Prefixes of slow process tests, which run only under --soak.
SOAK_PROCESS_TESTS = (
    "backup_failures::",
    "changes::a_stalled_subscriber",
    "changes::a_stream_resumes",
    "disk_tables::damage::",
    "disk_tables::recovery::",
    "disk_tables::space::",
    "failover::each_host_lost",
    "kills::",
    "moves::under_load::",
    "redis::soak_",
    "replication::standby::a_link_needs",
    "replication::standby::a_standby_applies",
    "upgrade::data_of_cluster_version_4_survives",
)
# Slow programs in tests/clients, which run under the same condition.
SOAK_CLIENTS = {"clients sysbench", "clients systemd"}
# Their unit tests have no real timers, so they can run at idle priority.
PURE_CRATES = {
    "proto",
    "expr",
    "redis",
    "storage",
    "datanode",
    "mgmnode",
    "apinode",
    "client/cluster",
    "apinode/sql",
    "binlog",
    "client/stream",
    "tests/sim",
    "tests/model",
}

# Cargo test targets that form a layer of their own. All others belong to `unit`.
TARGET_LAYERS = {
    ("tests/model", "deadlock"): "model",
    ("tests/model", "protocol"): "model",
    ("tests/model", "snapshot"): "model",
    ("tests/sim", "seeds"): "sim",
    ("tests/cluster", "processes"): "processes",
}
# What a target's #[ignore] tests need, as an argument of tests/runner/prerequisite.
PREREQUISITES = {"frontends": "reference-servers", "processes": "mounts"}
PREBUILT = {"TWOFOLD_PROFILE": "dev", "TWOFOLD_PREBUILT": "dev"}
# The package `twofold` only repeats the programs of other packages.
WORKSPACE = ["--workspace", "--exclude=twofold"]
TARGET_DIR = Path(os.environ.get("CARGO_TARGET_DIR", "target"))


@dataclass(frozen=True, order=True)
class TestBinary:
    crate: str
    target: str
    path: str

    @property
    def layer(self) -> str:
        return TARGET_LAYERS.get((self.crate, self.target), "unit")

    def job(self, name: str, *arguments: str) -> Job:
        # Each seed would otherwise fault in the pages that the previous one has returned to the system.
        memory = {"MIMALLOC_PURGE_DELAY": "10000"} if self.layer == "sim" else {}
        return Job(f"{self.layer} {name}", [self.path, *arguments], Path(self.crate), PREBUILT | memory)

    def ignored_flags(self) -> list[str]:
        """Enables the #[ignore] tests unless their prerequisite is missing, in which case they count as skipped."""
        needed = PREREQUISITES.get(self.target)
        missing = needed and subprocess.run(["tests/runner/prerequisite", needed], check=False).returncode
        return [] if missing else ["--include-ignored"]

    def tests(self) -> list[str]:
        listing = subprocess.check_output([self.path, "--list", "--format=terse"], text=True)
        return [line.removesuffix(": test") for line in listing.splitlines()]


def is_exhaustive() -> bool:
    """Whether the slow tests run too, as in the first round of --soak."""
    return "SIM_ALL_SEEDS" in os.environ


def cargo_build(targets: list[str]) -> set[TestBinary]:
    # --workspace with any test or example target always resolves the same features, so no crate compiles twice.
    command = ["cargo", "build", "--locked", *WORKSPACE, "--message-format=json-render-diagnostics", *targets]
    return {
        TestBinary(os.path.relpath(Path(unit["manifest_path"]).parent), unit["target"]["name"], unit["executable"])
        for unit in map(json.loads, subprocess.check_output(command).splitlines())
        if unit.get("executable") and unit["profile"]["test"]
    }


def build(layers: set[str]) -> list[TestBinary]:
    """Builds what the layers need, and returns their test binaries."""
    programs = ["--lib", "--bins", "--examples"] if layers & {"docs", "api", "processes", "clients", "sql"} else []
    named = [f"--test={target}" for (_, target), layer in TARGET_LAYERS.items() if layer in layers]
    binaries: set[TestBinary] = set()
    # --tests omits the process tests and overrides --test, so it needs its own invocation.
    if "unit" in layers:
        binaries |= cargo_build(["--tests", *programs])
    if named or programs:
        binaries |= cargo_build(named + programs)
    return sorted(binary for binary in binaries if binary.layer in layers)


def command_job(name: str, command: str, **environment: str) -> Job:
    return Job(name, command.split(), environment=environment)


def clippy(name: str, *options: str) -> Job:
    return Job(f"lint clippy {name}", ["cargo", "clippy", "--locked", *options, "--", "-D", "warnings"])


def clippy_environment() -> dict[str, str]:
    """What the `clippy` jobs pass to Cargo. Another command with these variables reuses the crates that they checked."""
    sysroot = subprocess.check_output(["rustc", "--print=sysroot"], text=True).strip()
    driver = Path(sysroot, "bin/clippy-driver")
    arguments = "-D__CLIPPY_HACKERY__warnings__CLIPPY_HACKERY__"
    return {"RUSTC_WORKSPACE_WRAPPER": str(driver), "CLIPPY_ARGS": arguments} if driver.exists() else {}


def cargo_jobs(layers: set[str], quick: bool) -> list[Job]:
    jobs = []
    if "lint" in layers:
        jobs += [
            command_job("lint format", "cargo fmt --all --check"),
            clippy("workspace", *WORKSPACE, "--all-targets", "--features=twofold-fuzz/targets"),
            clippy("process tests", *WORKSPACE, "--test=processes"),
        ]
    if "lint" in layers and not quick:
        jobs += [
            # The tests are built with the simulator's `mutations` feature. This checks the build without it.
            clippy("default features"),
            command_job("lint format purity fixture", "cargo fmt --manifest-path=tests/lint/Cargo.toml --check"),
            command_job("lint format API example", "cargo fmt --all --manifest-path=tests/api/example/Cargo.toml --check"),
            clippy("API example", "--manifest-path=tests/api/example/Cargo.toml", f"--target-dir={TARGET_DIR / 'lint'}"),
            command_job("lint purity", "scripts/lib/purity"),
        ]
    shared, workspace = clippy_environment() if "lint" in layers else {}, " ".join(WORKSPACE)
    if "api" in layers:
        jobs.append(command_job("api", "tests/api/run", **PREBUILT, **shared))
    if "docs" in layers:
        # --check reports the same warnings, without rendering pages or merging their search index.
        rustdoc = {"RUSTDOC": os.path.abspath("tests/api/rustdoc"), "RUSTDOCFLAGS": "-D warnings -Zunstable-options --check"}
        # A server binary has the name of its node's library, so their pages would collide in one invocation.
        # The `api` job documents the libraries too, and fails on their warnings.
        kinds = ["bins"] if "api" in layers else ["bins", "lib"]
        jobs += [
            command_job(f"docs {kind}", f"cargo doc {workspace} --no-deps --{kind}", **rustdoc, **shared)
            for kind in kinds
        ]
        jobs.append(command_job("docs tests", f"cargo test {workspace} --doc --no-fail-fast -- --include-ignored"))
    return jobs


def program_jobs(prefix: str, directory: str) -> list[Job]:
    """Returns one job for each executable file in the directory."""
    programs = sorted(path for path in Path(directory).glob("*") if path.is_file() and os.access(path, os.X_OK))
    return [command_job(f"{prefix} {path.name}", str(path), **PREBUILT) for path in programs]


def script_jobs(layers: set[str], quick: bool) -> list[Job]:
    jobs = []
    if "sql" in layers:
        jobs.append(command_job("sql recorded", "tests/sql/run recorded", **PREBUILT))
        jobs.append(command_job("sql schedules", "tests/sql/run recorded-schedules", **PREBUILT))
        jobs.append(command_job("sql schedules innodb", "tests/sql/run recorded-schedules --profile innodb", **PREBUILT))
    if "sql" in layers and not quick:
        count = 10000 if is_exhaustive() else 2500
        jobs.append(command_job("sql generated", f"tests/sql/run generated --seed 1 --count {count}", **PREBUILT))
        # About one fresh statement in 3,000 differs whatever the change; see docs/reference/known-problems.md.
        jobs.append(command_job("sql fresh statements", "tests/sql/run generated --count 2500 --tolerate 5", **PREBUILT))
        accents = "--collation utf8mb4_0900_as_cs --family joins subqueries groups windows sets updates"
        jobs.append(command_job("sql accents", f"tests/sql/run generated --seed 1 --count 600 {accents}", **PREBUILT))
        jobs.append(command_job("sql examined", "tests/sql/run examined", **PREBUILT))
        schedules = "tests/sql/run generated-schedules --count 200"
        jobs.append(command_job("sql generated schedules", f"{schedules} --seed 1", **PREBUILT))
        # See docs/reference/known-problems.md. Without the tolerance, about one run in 15 would fail whatever the change.
        jobs.append(command_job("sql fresh schedules", f"{schedules} --tolerate 1", **PREBUILT))
    if "clients" in layers:
        jobs += [job for job in program_jobs("clients", "tests/clients") if is_exhaustive() or job.name not in SOAK_CLIENTS]
    if "lint" in layers:
        jobs.append(command_job("lint scripts", "scripts/lib/lint-scripts"))
        jobs.append(command_job("lint manual", "tests/manual/run lint"))
    if "lint" in layers and not quick:
        jobs.append(command_job("lint bindings", "scripts/lib/lint-bindings"))
    if "docs" in layers:
        jobs.append(command_job("docs references", "tests/manual/run reference", **PREBUILT))
    return jobs


def plan(layers: set[str], binaries: list[TestBinary], quick: bool, clusters: int) -> list[list[Stage]]:
    """Returns lanes to run concurrently.

    Tests with real timers mostly wait, but a starved node misses its heartbeats. CPU-bound work therefore runs beside
    them at idle priority.
    """
    serial: list[Job] = []
    processes: list[Job] = []
    compute: list[Job] = []
    for binary in binaries:
        flags = binary.ignored_flags()
        if binary.layer == "unit":
            stage = compute if binary.crate in PURE_CRATES else serial
            stage.append(binary.job(f"{binary.crate} {binary.target}", *flags))
        elif binary.layer == "processes":
            tests = [test for test in binary.tests() if not quick or test.startswith(QUICK_PROCESS_TESTS)]
            if not is_exhaustive():
                # The later rounds of --soak set this variable to repeat the random kills.
                wanted = ("kills::",) if "TWOFOLD_KILLS" in os.environ else ()
                tests = [test for test in tests if test.startswith(wanted) or not test.startswith(SOAK_PROCESS_TESTS)]
            for test in tests:
                stage = serial if test in SERIAL_PROCESS_TESTS else processes
                stage.append(binary.job(test, "--exact", test, *flags))
        elif quick and binary.layer == "sim":
            compute.append(binary.job("fresh seeds", "fresh_seeds"))
        else:
            compute.append(binary.job(binary.target, *flags))
    if "unit" in layers:
        serial.append(command_job("unit runner", "python3 -B tests/runner/test_jobs.py", PYTHONPATH="tests/clients/lib"))
    return [
        [Stage(serial), Stage(interleave(script_jobs(layers, quick), processes), width=clusters)],
        [Stage(cargo_jobs(layers, quick), idle=True)],
        [Stage(compute, idle=True)],
    ]


def interleave(*lists: list[Job]) -> list[Job]:
    """Spreads each list evenly over the result, so that the CPU-heavy clients rarely coincide."""
    positioned = [(index / len(jobs), job) for jobs in lists for index, job in enumerate(jobs)]
    return [job for _, job in sorted(positioned, key=lambda pair: pair[0])]


def soak_jobs() -> list[Job]:
    return [
        command_job("soak sql", "tests/sql/run generated --count 200000", **PREBUILT),
        command_job("soak schedules", "tests/sql/run generated-schedules --count 20000", **PREBUILT),
        command_job("soak captured statements", "tests/sql/run captured", **PREBUILT),
        *program_jobs("soak clients", "tests/clients/soak"),
        command_job("soak wheel", "tests/clients/bindings --wheel", **PREBUILT),
        command_job("soak fuzz", "scripts/fuzz --minutes 3"),
        command_job("soak install", "tests/install/run"),
        command_job("soak helm", "tests/helm/run", **PREBUILT),
    ]
