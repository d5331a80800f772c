"""Checks the interfaces against the recorded facts and programs of each release. See docs/reference/interfaces.md."""

import argparse
import difflib
import os
import subprocess
import sys
from collections.abc import Callable, Iterable, Sequence
from pathlib import Path

import manual
import surfaces

HERE = Path(__file__).resolve().parent
RELEASED = HERE / "released"
# The same packages as in the job `lint clippy`, so that they are not type-checked again.
PACKAGES = (
    "--locked",
    "--workspace",
    "--exclude=twofold",
    "--exclude=twofold-sim",
    "--exclude=twofold-model",
    "--features=twofold-fuzz/targets",
)
# Each describes an interface, given the directory of the sources and that of the programs.
SURFACES: dict[str, Callable[[Path, Path], Iterable[str]]] = {
    "grpc": lambda source, _: surfaces.grpc(source),
    "openapi": lambda source, _: surfaces.openapi(source),
    "flags": lambda _, programs: surfaces.flags(programs),
    "settings": lambda _, programs: surfaces.settings(programs),
}


def read_facts(file: Path) -> set[str]:
    lines = file.read_text().splitlines() if file.exists() else []
    return {line for line in lines if line and not line.startswith("#")}


def report(test: str, problems: Sequence[str]) -> bool:
    print(*problems, f"test {test} ... {'FAILED' if problems else 'ok'}", sep="\n", flush=True)
    return not problems


def check_facts(name: str, current: set[str]) -> bool:
    """Every recorded fact must still hold, unless the release's `changed.txt` lists it."""
    results = []
    for file in sorted(RELEASED.glob(f"*/{name}.txt")):
        released, changed = read_facts(file), read_facts(file.with_name("changed.txt"))
        problems = [f"changed.txt lists a fact that still holds: {fact}" for fact in changed & released & current]
        for fact in sorted(released - current - changed):
            problems.append(f"release {file.parent.name}: {fact}")
            subject = fact.partition(" ")[2][:30]
            similar = [other for other in current - released if subject in other]
            problems += [f"    now: {other}" for other in difflib.get_close_matches(fact, similar, 1, 0.8)]
        results.append(report(f"{name} of {file.parent.name}", problems))
    return bool(results) and all(results)


def check_programs(test: str, programs: dict[str, str], libraries: Sequence[str]) -> bool:
    errors = {name: manual.compile_errors(program, libraries) for name, program in programs.items()}
    problems = [f"{name}:\n{text}" for name, text in errors.items() if text]
    return report(test, problems if programs else ["no programs were found"])


def check_manual(source: Path, libraries: Sequence[str]) -> bool:
    """The Rust programs of today's manual and of the released manuals must compile."""
    released = {str(file.relative_to(HERE)): file.read_text() for file in sorted(RELEASED.glob("*/programs/*.rs"))}
    errors = manual.compile_errors(manual.as_program("cluster.missing_method();\n"), libraries)
    results = [
        report("a missing method is found", [] if "E0599" in errors else [f"expected error E0599, got: {errors}"]),
        check_programs("programs of the manual", dict(manual.programs(source)), libraries),
        check_programs("programs of released manuals", released, libraries),
    ]
    return all(results)


def check_rustdoc(source: Path) -> bool:
    """The `docs` layer does the same for the programs and the simulator."""
    flags = "-D warnings -Zunstable-options --check --document-hidden-items"
    environment = os.environ | {"RUSTDOC": str(HERE / "rustdoc"), "RUSTDOCFLAGS": flags}
    command = ["cargo", "doc", "--quiet", "--no-deps", "--lib", *PACKAGES]
    status = subprocess.run(command, cwd=source, env=environment, check=False).returncode
    return report("rustdoc of the libraries", [f"cargo doc exited with status {status}"] if status else [])


def record(version: str, source: Path, programs: Path) -> None:
    directory = RELEASED / version
    (directory / "programs").mkdir(parents=True, exist_ok=True)
    for name, describe in SURFACES.items():
        facts = sorted(set(describe(source, programs)))
        (directory / f"{name}.txt").write_text("".join(f"{fact}\n" for fact in facts))
    for name, program in manual.programs(source):
        (directory / "programs" / name).write_text(program)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("source", type=Path)
    parser.add_argument("programs", type=Path)
    parser.add_argument("--record", metavar="VERSION")
    options = parser.parse_args()
    source, programs = options.source.resolve(), options.programs.resolve()
    if options.record:
        record(options.record, source, programs)
        return 0
    results = [check_facts(name, set(describe(source, programs))) for name, describe in SURFACES.items()]
    results.append(check_manual(source, manual.library_options(source, PACKAGES)))
    if not all(results):
        print("An interface has changed. See docs/internals/development.md#change-an-interface.")
    return 0 if check_rustdoc(source) and all(results) else 1


if __name__ == "__main__":
    sys.exit(main())
