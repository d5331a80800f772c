"""Writes paragraphs and tables as Markdown, into the marked regions of a page."""

import re
from pathlib import Path

Row = tuple[str, ...]
# A paragraph or heading, or a table whose first row is its header.
Block = str | list[Row]

REGION = re.compile(r"(<!-- generated: (.+?) -->\n).*?(<!-- end -->\n)", re.DOTALL)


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


def regenerated(page: Path, regions: dict[str, list[Block]]) -> str:
    text = page.read_text()
    if unmatched := {region[2] for region in REGION.finditer(text)} ^ set(regions):
        raise ValueError(f"{page} must have one `<!-- generated: NAME -->` for each part; check {sorted(unmatched)}")
    contents = {name: "\n\n".join(map(markdown, blocks)) for name, blocks in regions.items()}
    return REGION.sub(lambda region: f"{region[1]}\n{contents[region[2]]}\n\n{region[3]}", text)
