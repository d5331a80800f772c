"""Compares the interfaces with the facts that were recorded for each release. See docs/reference/interfaces.md."""

import argparse
import difflib
import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

import surfaces
from rust import Api, names_in

HERE = Path(__file__).resolve().parent
RELEASED = HERE / "released"
TARGET_DIR = Path(os.environ.get("CARGO_TARGET_DIR", "target")).resolve()
# Each describes an interface, given the directory of the sources and that of the programs.
SURFACES = {
    "grpc": lambda source, _: surfaces.grpc(source),
    "openapi": lambda source, _: surfaces.openapi(source),
    "flags": lambda _, programs: surfaces.flags(programs),
    "settings": lambda _, programs: surfaces.settings(programs),
}


def rust_api(source, target, *options, rustdoc_flags=""):
    flags = f"-Zunstable-options --output-format=json {rustdoc_flags}"
    environment = {"RUSTDOC": str(HERE / "rustdoc"), "RUSTDOCFLAGS": flags, "CARGO_TARGET_DIR": str(target)}
    # Cargo knows only rustdoc's HTML output. Without the index pages, it runs rustdoc again for every crate.
    for stale in [*target.glob("doc/twofold*.json"), *target.glob("doc/twofold*/index.html")]:
        stale.unlink()
    command = ["cargo", "doc", "--quiet", "--no-deps", "--lib", *options]
    subprocess.run(command, cwd=source, env=os.environ | environment, check=True)
    return Api(target / "doc")


def read_facts(file):
    lines = file.read_text().splitlines() if file.exists() else []
    return {line for line in lines if line and not line.startswith("#")}


def report(test, problems):
    print(*problems, f"test {test} ... {'FAILED' if problems else 'ok'}", sep="\n", flush=True)
    return not problems


def check(name, describe):
    """Every recorded fact must still hold, unless it is listed as changed in a compatible way."""
    results = []
    for file in sorted(RELEASED.glob(f"*/{name}.txt")):
        released, compatible = read_facts(file), read_facts(file.with_name("compatible.txt"))
        current = describe(released)
        problems = [f"compatible.txt lists a fact that still holds: {fact}" for fact in compatible & released & current]
        for fact in sorted(released - current - compatible):
            problems.append(f"release {file.parent.name}: {fact}")
            subject = fact.partition(" ")[2][:30]
            similar = [other for other in current - released if subject in other]
            problems += [f"    now: {other}" for other in difflib.get_close_matches(fact, similar, 1, 0.8)]
        results.append(report(f"{name} of {file.parent.name}", problems))
    return bool(results) and all(results)


def check_examples():
    """The Rust check must report exactly the breaking changes in the example crates."""
    with tempfile.TemporaryDirectory() as directory:
        source = shutil.copytree(HERE / "example", Path(directory, "example"))
        before = rust_api(source, source / "target", "--workspace").facts()
        after = rust_api(source, source / "target", "--workspace", "--features=after").facts(names_in(before))
    differences = (before - after) ^ read_facts(HERE / "example/broken.txt")
    return report(
        "breaking changes are found", [f"in only one of broken.txt and the report: {fact}" for fact in differences]
    )


def record(version, source, programs):
    facts = {name: describe(source, programs) for name, describe in SURFACES.items()}
    public = rust_api(source, source / "target", "--locked").facts()
    # The check sees hidden items too, and so spells a fact that mentions one differently.
    with_hidden = rust_api(source, source / "target", "--locked", rustdoc_flags="--document-hidden-items")
    facts["rust"] = public & with_hidden.facts(names_in(public))
    for fact in sorted(public - facts["rust"]):
        print(f"omitted, because it mentions a hidden item: {fact}")
    (RELEASED / version).mkdir(parents=True, exist_ok=True)
    for name, lines in facts.items():
        (RELEASED / version / f"{name}.txt").write_text("".join(f"{line}\n" for line in sorted(set(lines))))


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("source", type=Path)
    parser.add_argument("programs", type=Path)
    parser.add_argument("--record", metavar="VERSION")
    options = parser.parse_args()
    source, programs = options.source.resolve(), options.programs.resolve()
    if options.record:
        record(options.record, source, programs)
        return 0
    # Hidden items are no promise, but a released item may be re-exported from a hidden module. Denying warnings spares the `docs`
    # layer its own pass over the libraries.
    flags = "--document-hidden-items -D warnings"
    # The same packages as in the job `lint clippy`, so that their dependencies are not checked again.
    packages = ["--workspace", "--exclude=twofold", "--exclude=twofold-sim", "--exclude=twofold-model"]
    api = rust_api(source, TARGET_DIR, "--locked", *packages, "--features=twofold-fuzz/targets", rustdoc_flags=flags)
    results = [check_examples(), check("rust", lambda released: api.facts(names_in(released)))]
    for name, describe in SURFACES.items():
        current = set(describe(source, programs))
        results.append(check(name, lambda _, current=current: current))
    if not all(results):
        print("A released interface has changed. docs/reference/interfaces.md explains how to keep it.")
    return 0 if all(results) else 1


if __name__ == "__main__":
    sys.exit(main())
