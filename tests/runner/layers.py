"""The jobs of each layer. `policy.py` says when they run."""

import os
import re
import subprocess
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

from build import WORKSPACE, TestBinary, cargo_environment
from jobs import Job, Lane
from policy import CLUSTER_UNITS, matches

LAYERS = {
    "lint": "rustfmt, clippy, shellcheck, ruff, mypy, the purity rules, the manual's links and the time budget",
    "docs": "rustdoc warnings, documentation tests and the generated references",
    "api": "the released interfaces are intact, and the manual's Rust programs compile",
    "unit": "the crates' unit and integration tests",
    "model": "the model checker",
    "sim": "the simulator",
    "processes": "real binaries, sockets and kills",
    "clients": "real clients of each protocol, applications and packages",
    "sql": "recorded and generated SQL, compared with MySQL 8.4",
    "fuzz": "the fuzz targets, which need --soak",
}
LANES = {
    # It asserts that a busy worker never misses a heartbeat.
    "processes sql::a_table_is_copied_in_one_transaction": Lane.SERIAL,
    "clients soak/overload": Lane.ALONE,
}
# Their unit tests have no real timers, so they can run at idle priority.
PURE_CRATES = {
    "proto",
    "sql/expr",
    "redis/types",
    "storage",
    "datanode",
    "mgmnode",
    "apinode/memcached",
    "redis/engine",
    "client/cluster",
    "sql/accounts",
    "sql/bind",
    "sql/exec",
    "sql/plan",
    "sql/runner",
    "sql/syntax",
    "sql/wire",
    "replication/binlog",
    "replication/stream",
    "tests/fuzz",
    "tests/sim",
    "tests/model",
}
# Simulator tests that SIM_PART divides, with the number of parts.
SIM_PARTS = {"the_fixed_set_of_seeds": 20, "every_deliberate_fault_is_found": 10}
# Simulator tests that SIM_ALL_SEEDS extends.
SIM_EXTENDED = re.compile(r"the_fixed_set_of_seeds_with_(?!isolation)|availability::.*cut_of")
# Client suites that rotate at a smaller size. The soak also runs them at their default size.
SHORTENED = {
    "atomic_ddl": {"FAULTS": "2"},
    "commit_order": {"TRIALS": "2000"},
    "growth": {"REQUESTS": "12", "SEED": "1"},
    "mysql_random": {"SCHEMAS": "8", "SEED": "0"},
    "soak/many_tables": {"TABLES": "4000"},
    "soak/mixed_faults": {"MINUTES": "1"},
    "soak/redis_queues": {"JOBS": "10000"},
}
# What a target's #[ignore] tests need, as an argument of tests/runner/prerequisite.
PREREQUISITES = {"frontends": "reference-servers", "processes": "mounts"}
PREBUILT = {"TWOFOLD_PROFILE": "dev", "TWOFOLD_PREBUILT": "dev"}
# The libraries and programs as they are shipped, without the simulator's `mutations` feature. tests/api/main.py selects the same.
SHIPPED = f"{WORKSPACE} --exclude=twofold-sim --exclude=twofold-model --features=twofold-fuzz/targets"


def job(name: str, command: str, lane: Lane = Lane.CLUSTER, /, **environment: str) -> Job:
    return Job(name, command.split(), LANES.get(name, lane), environment=PREBUILT | environment)


def clippy_environment() -> dict[str, str]:
    """What `cargo clippy` passes to Cargo. Another command with these variables reuses the crates that it checked."""
    sysroot = subprocess.check_output(["rustc", "--print=sysroot"], text=True).strip()
    driver = Path(sysroot, "bin/clippy-driver")
    arguments = "-D__CLIPPY_HACKERY__warnings__CLIPPY_HACKERY__"
    return {"RUSTC_WORKSPACE_WRAPPER": str(driver), "CLIPPY_ARGS": arguments} if driver.exists() else {}


def early_jobs() -> list[Job]:
    commands = {
        "lint format": "cargo fmt --all --check",
        "lint format purity fixture": "cargo fmt --manifest-path=tests/lint/Cargo.toml --check",
        "lint scripts": "scripts/lib/lint-scripts",
        "lint manual": "tests/manual/run lint",
        "lint bindings": "scripts/lib/lint-bindings",
        "lint purity": "scripts/lib/purity",
    }
    for path in sorted(Path("tests/runner").glob("test_*.py")):
        commands[f"unit runner {path.stem}"] = f"env PYTHONPATH=tests/clients/lib python3 -B {path}"
    return [job(name, command, Lane.EARLY) for name, command in commands.items()]


def cargo_jobs() -> list[Job]:
    checked = cargo_environment() | clippy_environment()
    # --check reports the same warnings, without rendering pages or merging their search index.
    flags = "-D warnings -Zunstable-options --check"
    rustdoc = checked | {"RUSTDOC": os.path.abspath("tests/api/rustdoc"), "RUSTDOCFLAGS": flags}
    doc_tests = f"cargo test {WORKSPACE} --doc --no-fail-fast -- --include-ignored"
    return [
        job("lint clippy", f"cargo clippy {SHIPPED} -- -D warnings", Lane.CARGO, **checked),
        # This job also fails on rustdoc's warnings about the libraries.
        job("api", "tests/api/run", Lane.CARGO, **checked),
        job("docs programs", f"cargo doc {SHIPPED} --no-deps --bins", Lane.CARGO, **rustdoc),
        job("docs simulator", "cargo doc --locked -p twofold-sim -p twofold-model --no-deps", Lane.CARGO, **rustdoc),
        job("docs tests", doc_tests, Lane.CARGO, **cargo_environment()),
    ]


def sql_jobs() -> Iterator[Job]:
    accents = "--collation utf8mb4_0900_as_cs --family joins subqueries groups windows sets updates"
    arguments = {
        "recorded": "recorded",
        "recorded schedules": "recorded-schedules",
        "recorded schedules twofold": "recorded-schedules --profile twofold",
        "generated": "generated --seed 1 --count 2500",
        # A few fresh statements can differ whatever the change; see docs/reference/known-problems.md.
        "fresh statements": "generated --count 2500 --tolerate 1",
        "accents": f"generated --seed 1 --count 600 {accents}",
        "examined": "examined",
        "captured": "captured",
        "generated schedules": "generated-schedules --count 200 --seed 1",
        # See docs/reference/known-problems.md. Without the tolerance, some runs would fail whatever the change.
        "fresh schedules": "generated-schedules --count 200 --tolerate 1",
        "extended generated": "generated --seed 1 --count 10000",
    }
    for part in range(1, 11):
        arguments[f"extended fresh statements {part}/10"] = "generated --count 20000"
        arguments[f"extended fresh schedules {part}/10"] = "generated-schedules --count 2000"
    for name, words in arguments.items():
        yield replace(job(f"sql {name}", f"tests/sql/run {words}"), sources=("tests/sql/", "sql/"))


def client_jobs() -> Iterator[Job]:
    root = Path("tests/clients")
    for path in sorted([*root.glob("*"), *root.glob("soak/*")]):
        if path.is_file() and os.access(path, os.X_OK) and path.name != "bindings":
            scenarios = re.findall(r"tests/clients/lib/[\w/]+\.\w+", path.read_text())
            suite = str(path.relative_to(root))
            shortened = job(f"clients {suite}", str(path), **SHORTENED.get(suite, {}))
            yield replace(shortened, sources=(str(path), *scenarios))
    yield from (job(f"clients extended {suite}", f"{root}/{suite}") for suite in SHORTENED)
    yield job("clients extended durability", f"{root}/durability", TWOFOLD_KILLS="100")
    # Only these jobs need the shared libraries. --examples keeps the features of the build.
    variables = [f"{name}={value}" for name, value in cargo_environment().items()]
    sources = ("client/", "proto/", "tests/clients/bindings", "tests/clients/lib/bindings/")
    for suite in "bindings", "bindings --wheel":
        script = f'env "$@" cargo build {WORKSPACE} --lib --examples && tests/clients/{suite}'
        yield Job(f"clients {suite}", ["sh", "-c", script, "sh", *variables], environment=PREBUILT, sources=sources)
    # That release has an older cluster version, so this upgrade has something to finalize.
    yield replace(job("clients helm", "tests/helm/run"), sources=("tests/helm/", "packaging/helm/"))
    for method in "tarball", "deb", "cargo", "client":
        yield Job(f"clients install {method}", ["tests/install/run", method], Lane.ALONE)


def fuzz_jobs() -> list[Job]:
    targets = subprocess.check_output(["scripts/fuzz", "--list"], text=True).split()
    # libFuzzer's limits are in elapsed time, so it must not run at idle priority.
    return [job(f"fuzz {target}", f"scripts/fuzz --minutes 3 {target}") for target in targets]


def script_jobs() -> list[Job]:
    """The jobs that are known before the build."""
    references = job("docs references", "tests/manual/run reference")
    return [*early_jobs(), *cargo_jobs(), references, *sql_jobs(), *client_jobs(), *fuzz_jobs()]


def ignored_flags(binary: TestBinary) -> list[str]:
    """Enables the #[ignore] tests unless their prerequisite is missing, in which case they count as skipped."""
    needed = PREREQUISITES.get(binary.target)
    missing = needed and subprocess.run(["tests/runner/prerequisite", needed], check=False).returncode
    return [] if missing else ["--include-ignored"]


def binary_jobs(binary: TestBinary) -> Iterator[Job]:
    """One job for the unit tests of a binary that start no cluster, and one for each other test."""
    command = [binary.path, *ignored_flags(binary)]
    if binary.layer == "unit":
        lane = Lane.COMPUTE if binary.crate in PURE_CRATES else Lane.SERIAL
        whole = Job(f"unit {binary.crate} {binary.target}", command, lane, Path(binary.crate), PREBUILT)
        apart = [test for test in binary.tests() if matches(f"{whole.name} {test}", CLUSTER_UNITS)]
        yield replace(whole, command=[*command, "--exact", *(f"--skip={test}" for test in apart)])
        for test in apart:
            name, exact = f"{whole.name} {test}", [*command, "--exact", test]
            yield replace(whole, name=name, command=exact, lane=Lane.CLUSTER, sources=("apinode/mysql/", "sql/"))
        return
    for test in binary.tests():
        name = f"{binary.layer} {test}"
        single = Job(name, [*command, "--exact", test, "--show-output"], Lane.COMPUTE, Path(binary.crate), PREBUILT)
        if binary.layer == "processes":
            module = "tests/cluster/tests/processes/" + "/".join(test.split("::")[:-1])
            yield replace(single, lane=LANES.get(name, Lane.CLUSTER), sources=(f"{module}.rs", f"{module}/mod.rs"))
        elif binary.layer == "model":
            yield replace(single, name=f"model {binary.target}::{test}", sources=("tests/model/",))
        else:
            yield from sim_jobs(test, single)


def sim_jobs(test: str, whole: Job) -> Iterator[Job]:
    def variant(name: str, **environment: str) -> Job:
        # Each seed would otherwise fault in the pages that the previous one has returned to the system.
        environment["MIMALLOC_PURGE_DELAY"] = "10000"
        return replace(whole, name=f"sim {name}", environment=environment, sources=("tests/sim/", "datanode/src/"))

    if parts := SIM_PARTS.get(test):
        yield from (variant(f"{test} {part}/{parts}", SIM_PART=f"{part}/{parts}") for part in range(1, parts + 1))
    else:
        yield variant(test)
    if SIM_EXTENDED.match(test):
        yield variant(f"extended {test}", SIM_ALL_SEEDS="1")
