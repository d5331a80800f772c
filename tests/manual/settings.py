"""Reads the settings and the servers' options from the output of the programs."""

import os
import re
import subprocess
from collections.abc import Iterator
from pathlib import Path

from markup import Block, Row

SERVERS = ("twofold-mgmnode", "twofold-datanode", "twofold-apinode")
SETTING = re.compile(r'(\w+) +("[^"]*"|no default|\d+ \+ index|\S+) +(.+)')
OPTION = re.compile(r"^ +(?:-\w, )?(--[\w-]+(?: <\S+>)?)\n((?: {10}.*\n|\n)+)", re.MULTILINE)


def output_of(program: Path, *arguments: str) -> str:
    # --help prints the current values of environment variables.
    environment = {name: value for name, value in os.environ.items() if not name.startswith("TWOFOLD_")}
    return subprocess.check_output([program, *arguments], env=environment, text=True)


def sentence(text: str) -> str:
    text = re.sub(r"(?<!`)\[\[?\w+\]\]?", r"`\g<0>`", " ".join(text.split()))
    return text if text.endswith(".") else f"{text}."


def setting_rows(lines: list[str]) -> Iterator[Row]:
    yield "Key", "Default", "Meaning"
    for line in lines:
        if not (setting := SETTING.fullmatch(line)):
            raise ValueError(f"unexpected line from `twofold config explain`: {line}")
        key, default, meaning = setting.groups()
        # Names such as gRPC and memcached keep their case.
        if not re.match(r"[a-z][A-Z]|memcached", meaning):
            meaning = meaning[0].upper() + meaning[1:]
        yield f"`{key}`", "" if default == "no default" else f"`{default}`", sentence(meaning)


def option_rows(help_text: str) -> Iterator[Row]:
    yield "Option", "Environment", "Default", "Meaning"
    for option, text in OPTION.findall(help_text):
        if option not in ("--help", "--version"):
            variable = re.search(r"\[env: (\w+)=\]", text)
            default = re.search(r"\[default: ([^\]]+)\]", text)
            meaning = sentence(re.sub(r"\[(env|default): [^\]]+\]", "", text))
            values = (f"`{match[1]}`" if match else "" for match in (variable, default))
            yield f"`{re.sub('[<>]', '', option)}`", *values, meaning


def regions(programs: Path) -> dict[str, list[Block]]:
    found: dict[str, list[Block]] = {}
    for paragraph in output_of(programs / "twofold", "config", "explain").split("\n\n"):
        section, *lines = paragraph.splitlines()
        if section.startswith("["):
            found[section.strip("[]")] = [list(setting_rows(lines))]
    for server in SERVERS:
        found[server] = [list(option_rows(output_of(programs / server, "--help")))]
    return found
