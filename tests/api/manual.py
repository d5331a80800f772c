"""Extracts the Rust programs of the user manual, and compiles them against the client library."""

import json
import re
import subprocess
import tempfile
import textwrap
from collections.abc import Iterator, Sequence
from pathlib import Path

# The crates that the manual tells its reader to add.
DEPENDENCIES = ("twofold_client", "tokio")
RUST_BLOCK = re.compile(r"^( *)```(?:rust|rs)\b.*\n((?s:.*?))^\1```$", re.MULTILINE)
# A block without `main` continues a program that has connected.
FRAME = """\
#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), twofold_client::Error> {{
    let cluster = twofold_client::Cluster::connect(["127.0.0.1:1186"]).await?;
{block}    Ok(())
}}
"""


def as_program(block: str) -> str:
    return block if "fn main(" in block else FRAME.format(block=textwrap.indent(block, "    "))


def programs(source: Path) -> Iterator[tuple[str, str]]:
    """Yields a file name and a complete program for each Rust block."""
    for page in [source / "README.md", *sorted(source.glob("docs/**/*.md"))]:
        if not page.is_relative_to(source / "docs/internals"):
            name = "-".join(page.relative_to(source).with_suffix("").parts).removeprefix("docs-")
            for number, (_, block) in enumerate(RUST_BLOCK.findall(page.read_text()), 1):
                yield f"{name}-{number}.rs", as_program(textwrap.dedent(block))


def library_options(source: Path, packages: Sequence[str]) -> list[str]:
    """Type-checks the packages, and returns the options with which rustc finds `DEPENDENCIES`."""
    command = ["cargo", "check", "--quiet", "--lib", "--message-format=json-render-diagnostics", *packages]
    messages = map(json.loads, subprocess.check_output(command, cwd=source, text=True).splitlines())
    files = {each["target"]["name"]: each["filenames"] for each in messages if each["reason"] == "compiler-artifact"}
    directory = Path(files[DEPENDENCIES[0]][0]).parent
    return [f"-Ldependency={directory}", *(f"--extern={name}={files[name][0]}" for name in DEPENDENCIES)]


def compile_errors(program: str, libraries: Sequence[str]) -> str:
    """Returns the compiler's output if the program does not compile, and otherwise an empty string."""
    with tempfile.TemporaryDirectory() as directory:
        command = ["rustc", "--edition=2024", "--emit=metadata", f"--out-dir={directory}", *libraries, "-"]
        done = subprocess.run(command, input=program, capture_output=True, text=True, check=False)
    return f"{done.stderr}rustc exited with status {done.returncode}" if done.returncode else ""
