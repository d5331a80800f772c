"""Compiles the programs and the test binaries, and lints the test code on the way."""

import json
import os
import subprocess
import sys
from dataclasses import dataclass, field
from pathlib import Path

from jobs import reap

TARGET_DIR = Path(os.environ.get("CARGO_TARGET_DIR", "target"))
# The package `twofold` only repeats the programs of other packages.
WORKSPACE = "--locked --workspace --exclude=twofold"
# Cargo test targets that form a layer of their own. All others belong to `unit`.
TARGET_LAYERS = {
    ("tests/model", "deadlock"): "model",
    ("tests/model", "protocol"): "model",
    ("tests/model", "snapshot"): "model",
    ("tests/sim", "seeds"): "sim",
    ("tests/cluster", "processes"): "processes",
}


def cargo_environment() -> dict[str, str]:
    """A Cargo command needs these variables to reuse the build."""
    environment = {
        "RUSTC_WORKSPACE_WRAPPER": str(Path(__file__).resolve().with_name("rustc")),
        # The compiler allocates with jemalloc, and is faster with huge pages, which many kernels provide only on request.
        "MALLOC_CONF": "thp:always,metadata_thp:always",
    }
    if os.environ.get("CARGO_INCREMENTAL") == "1":
        return environment
    # Minimizes the CPU time and disk space of a first build, instead of the time to rebuild.
    single_use = {"CARGO_INCREMENTAL": "0", "CARGO_PROFILE_DEV_DEBUG": "false", "CARGO_PROFILE_DEV_CODEGEN_UNITS": "1"}
    return environment | single_use


@dataclass(frozen=True, order=True)
class TestBinary:
    crate: str
    target: str
    path: str

    @property
    def layer(self) -> str:
        return TARGET_LAYERS.get((self.crate, self.target), "unit")

    def tests(self) -> list[str]:
        listing = subprocess.check_output([self.path, "--list", "--format=terse"], text=True)
        return [line.removesuffix(": test") for line in listing.splitlines()]


@dataclass
class Build:
    binaries: set[TestBinary] = field(default_factory=set)
    # Cargo repeats the warnings of a crate that it need not compile again.
    diagnostics: set[str] = field(default_factory=set)
    cpu_seconds: float = 0

    def compile(self, targets: list[str]) -> None:
        # --workspace with any test or example target always resolves the same features, so no crate compiles twice.
        command = ["cargo", "build", *WORKSPACE.split(), "--keep-going", "--message-format=json", *targets]
        with subprocess.Popen(command, stdout=subprocess.PIPE, env=os.environ | cargo_environment()) as cargo:
            for unit in map(json.loads, cargo.stdout or ()):
                if unit.get("executable") and unit["profile"]["test"]:
                    crate = os.path.relpath(Path(unit["manifest_path"]).parent)
                    self.binaries.add(TestBinary(crate, unit["target"]["name"], unit["executable"]))
                elif "message" in unit and (text := unit["message"]["rendered"]) not in self.diagnostics:
                    self.diagnostics.add(text)
                    print(text, end="", file=sys.stderr, flush=True)
            self.cpu_seconds += reap(cargo)
        if cargo.returncode:
            raise subprocess.CalledProcessError(cargo.returncode, command)


def build(layers: set[str]) -> Build:
    """Builds what the layers need. `lint` needs all test code."""
    programs = ["--bins", "--examples"] if layers - {"model", "sim"} else []
    named = [f"--test={target}" for (_, target), layer in TARGET_LAYERS.items() if layers & {layer, "lint"}]
    result = Build()
    # --tests omits the process tests and overrides --test, so it needs its own invocation.
    if layers & {"unit", "lint"}:
        result.compile(["--tests", *programs])
    if named or programs:
        result.compile(named + programs)
    return result
