"""Follows docs/getting-started/tutorial.md. Arguments: the working directory and the port offset.

In a `console` block, `$ ` starts a command and indented lines continue it. The other lines are its whole output, in
which `…` stands for any text. A block such as `python FILE` is saved under that name.
"""

import os
import pty
import re
import select
import subprocess
import sys
import time
from pathlib import Path

from markdown_it import MarkdownIt

PAGE = Path("docs/getting-started/tutorial.md")
PORTS = re.compile(r"\b(1186|1188|2202|2203|3306|4406|6379|9464|11211|50051)\b")
COMMAND = re.compile(r"^\$ (.*\n(?: {4}.*\n)*)((?:(?!\$ ).*\n)*)", re.MULTILINE)
START = "scripts/cluster start"
TIMEOUT_SECONDS = 300


class Terminal:
    """Runs commands as one user's shell would. Some clients format their output differently without a terminal."""

    def __init__(self, directory, offset):
        self.directory = directory
        self.environment = {name: value for name, value in os.environ.items() if name != "TWOFOLD_TLS"} | {
            "TWOFOLD_MGM": f"127.0.0.1:{1186 + offset}",
            "TWOFOLD_API": f"127.0.0.1:{50051 + offset}",
            "NO_COLOR": "1",
        }

    def run(self, command):
        saved = self.directory / "environment"
        script = f"set -eo pipefail\n{command}\nenv -0 >'{saved}'"
        reader, writer = pty.openpty()
        process = subprocess.Popen(
            ["bash", "-c", script],
            cwd=self.directory,
            env=self.environment,
            stdin=subprocess.DEVNULL,
            stdout=writer,
            stderr=writer,
        )
        output, deadline = b"", time.monotonic() + TIMEOUT_SECONDS
        while True:
            has_exited = process.poll() is not None
            if select.select([reader], [], [], 0.1)[0]:
                output += os.read(reader, 65536)
            elif has_exited:
                break
            if time.monotonic() > deadline:
                process.kill()
        os.close(reader)
        os.close(writer)
        text = output.decode().replace("\r", "")
        assert process.returncode == 0, f"$ {command}\nexited with {process.returncode}:\n{text}"
        self.environment = dict(entry.split("=", 1) for entry in saved.read_text().split("\0") if entry)
        return text


def matches(shown, output):
    """Ignores the widths of columns, which depend on the ports."""
    shown, output = (
        "\n".join(" ".join(line.split()) for line in text.strip().splitlines()) for text in (shown, output)
    )
    return re.fullmatch(".*".join(map(re.escape, shown.split("…"))), output, re.DOTALL) is not None


def run_block(terminal, block, offset):
    assert block.startswith("$ "), f"a console block must begin with a command:\n{block}"
    for command, shown in COMMAND.findall(block):
        command = command.rstrip()
        output = terminal.run(f"{command} --offset {offset}" if command == START else command)
        assert matches(shown, output), f"$ {command}\nThe page shows:\n{shown}The output was:\n{output}"
        if command == START:
            assert "was in use" not in (terminal.directory / "run/twofold.toml").read_text(), output
            terminal.run(f". '{Path.cwd()}/tests/clients/lib/cluster'; cluster_dir=run tolerate_stalls {1186 + offset}")


def main():
    directory, offset = Path(sys.argv[1]), int(sys.argv[2])
    terminal = Terminal(directory, offset)
    text = PORTS.sub(lambda port: str(int(port[0]) + offset), PAGE.read_text())
    sections = text.split("\n## ")[1:]
    assert f"$ {START}\n" in sections[0], "the first section must start the cluster"
    for section in sections:
        blocks = [token for token in MarkdownIt().parse(section) if token.type in ("fence", "code_block")]
        for block in blocks:
            language, _, name = block.info.partition(" ")
            if name:
                (directory / name).write_text(block.content)
            else:
                assert language == "console", f"this block would not be tested:\n{block.content}"
                run_block(terminal, block.content, offset)
        if blocks:
            print(f"test {section.splitlines()[0]} ... ok", flush=True)


if __name__ == "__main__":
    main()
