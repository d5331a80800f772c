"""Writes paragraphs and tables as Markdown."""

import re

Row = tuple[str, ...]
# A paragraph or heading, or a table whose first row is its header.
Block = str | list[Row]


def escaped(text: str) -> str:
    parts = text.split("`")
    parts[::2] = [re.sub(r"[*<]", r"\\\g<0>", outside_code) for outside_code in parts[::2]]
    return "`".join(parts)


def cell(text: str) -> str:
    return escaped(text).replace("|", r"\|")


def markdown(block: Block) -> str:
    if isinstance(block, str):
        return block if block.startswith("    ") else escaped(block)
    header, *body = ("|" + "".join(f" {cell(text)} |" if text else " |" for text in row) for row in block)
    return "\n".join([header, "|---" * len(block[0]) + "|", *body])
