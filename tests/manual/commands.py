"""Reads the commands of `twofold` and `twofold-bench`, and their options, from the output of `--help`."""

import re
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from markup import Block, Row
from settings import output_of, sentence

PROGRAMS = ("twofold", "twofold-bench")
# An option with an environment variable is described once if it has the same description in this many commands.
COMMON_MIN = 10
# A heading such as `Options:`, and the indented lines below it.
LIST = re.compile(r"^(\w[\w ]*):\n((?: .*\n|\n)+)", re.MULTILINE)
# A name, and its description on the same line or on the deeper lines that follow.
ENTRY = re.compile(r" {2,6}(\S+(?: \S+)*)(.*\n(?: {10}.*\n|\n)*)")


@dataclass(frozen=True)
class Option:
    syntax: str
    variable: str
    default: str
    meaning: str

    @property
    def name(self) -> str:
        return next(word for word in self.syntax.split() if not word.endswith(","))


@dataclass(frozen=True)
class Command:
    name: str
    summary: str
    usages: list[str]
    notes: list[str]
    options: list[Option]
    """Includes the positional arguments."""
    subcommands: list["Command"]

    def with_descendants(self) -> Iterator["Command"]:
        yield self
        for subcommand in self.subcommands:
            yield from subcommand.with_descendants()


def without_angles(syntax: str) -> str:
    return re.sub("[<>]", "", syntax)


def option_of(syntax: str, text: str) -> Option:
    variable = re.search(r"\[env: (\w+)=\]", text)
    default = re.search(r"\[default: ([^\]]+)\]", text)
    description, _, values = re.sub(r"\[(env|default): [^\]]+\]", "", text).partition("Possible values:")
    sentences = [sentence(paragraph) for paragraph in re.split(r"\n *\n", description) if paragraph.strip()]
    sentences += [f"`{value}`: {sentence(meaning)}" for value, meaning in re.findall(r"- (\S+): (.+)", values)]
    return Option(
        without_angles(syntax), variable[1] if variable else "", default[1] if default else "", " ".join(sentences)
    )


def command_of(programs: Path, words: list[str]) -> Command:
    name, text = " ".join(words), output_of(programs / words[0], *words[1:], "--help")
    options, subcommands = [], []
    for heading, entries in LIST.findall(text):
        if rest := ENTRY.sub("", entries).strip():
            raise ValueError(f"unexpected line from `{name} --help`: {rest.splitlines()[0]}")
        for syntax, description in ENTRY.findall(entries):
            if heading == "Commands" and syntax != "help":
                subcommands.append(command_of(programs, [*words, syntax]))
            elif heading != "Commands" and not syntax.endswith(("--help", "--version")):
                options.append(option_of(syntax, description))
    summary, *paragraphs = LIST.sub("", text).strip().split("\n\n")
    usage = next(paragraph for paragraph in paragraphs if paragraph.startswith("Usage:"))
    usages = [without_angles(line.strip()) for line in usage.removeprefix("Usage:").splitlines()]
    notes = [re.sub(r"^Example: (.+)", r"Example: `\1`", paragraph) for paragraph in paragraphs if paragraph != usage]
    return Command(name, sentence(summary), usages, [sentence(note) for note in notes], options, subcommands)


def option_rows(options: list[Option]) -> list[Row]:
    rows: list[Row] = [("Option", "Meaning", "Default")]
    for option in options:
        variable = f" Environment: `{option.variable}`." if option.variable else ""
        # Some defaults are explanations rather than values.
        default = f"`{option.default}`" if re.fullmatch(r"\S+", option.default) else option.default
        rows.append((f"`{option.syntax}`", f"{option.meaning}{variable}".strip(), default))
    return rows


def link_to(command: Command) -> str:
    return f"[`{command.name.split()[-1]}`](#{command.name.replace(' ', '-')})"


def section(command: Command, common: list[Option]) -> Iterator[Block]:
    yield f"{'#' * min(len(command.name.split()) + 1, 4)} {command.name}"
    yield "\n".join(f"    {usage}" for usage in command.usages)
    yield " ".join([command.summary, *command.notes])
    if command.subcommands:
        yield [("Command", "Purpose"), *((link_to(each), each.summary) for each in command.subcommands)]
    if own := [option for option in command.options if option not in common]:
        yield option_rows(own)
    if shared := [f"`{option.name}`" for option in common if option in command.options]:
        yield f"Common options: {', '.join(shared)}."


def regions(programs: Path) -> dict[str, list[Block]]:
    commands = [each for program in PROGRAMS for each in command_of(programs, [program]).with_descendants()]
    uses = Counter(option for command in commands for option in command.options)
    common = [option for option, count in uses.items() if option.variable and count >= COMMON_MIN]
    return {
        "common options": [option_rows(common)],
        "commands": [block for command in commands for block in section(command, common)],
    }
