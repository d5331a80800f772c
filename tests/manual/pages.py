"""Extracts the anchors, links, code spans and prose of a Markdown page."""

import re
from dataclasses import dataclass, field
from urllib.parse import unquote

from markdown_it import MarkdownIt
from markdown_it.token import Token

PARSER = MarkdownIt("commonmark").enable("table")


@dataclass(frozen=True)
class Located:
    line: int
    """The first line of the paragraph, heading or table row."""
    text: str


@dataclass
class Page:
    anchors: set[str] = field(default_factory=set)
    links: list[Located] = field(default_factory=list)
    code_spans: list[Located] = field(default_factory=list)
    listings: set[str] = field(default_factory=set)
    """The files that the page tells its reader to create, named after the language of a fenced block."""
    prose: list[Located] = field(default_factory=list)
    """Paragraphs, headings and table cells, without markup or line breaks."""


def plain_text(tokens: list[Token]) -> str:
    return "".join(" " if token.type == "softbreak" else token.content for token in tokens)


def anchor_of(heading: str, taken: set[str]) -> str:
    """Follows GitHub, which numbers the repetitions of a heading."""
    anchor = base = re.sub(r"[^\w\- ]", "", heading.lower()).replace(" ", "-")
    repetition = 0
    while anchor in taken:
        repetition += 1
        anchor = f"{base}-{repetition}"
    return anchor


def parse(markdown: str) -> Page:
    page, line, is_heading = Page(), 1, False
    for block in PARSER.parse(markdown):
        if block.map:
            line = block.map[0] + 1
        if block.type == "fence":
            page.listings.update(block.info.split()[1:])
        elif block.type == "inline":
            children = block.children or []
            page.prose.append(Located(line, plain_text(children)))
            if is_heading:
                page.anchors.add(anchor_of(plain_text(children), page.anchors))
            for child in children:
                if child.type == "code_inline":
                    page.code_spans.append(Located(line, child.content))
                elif target := child.attrGet("href") or child.attrGet("src"):
                    page.links.append(Located(line, unquote(str(target))))
        is_heading = block.type == "heading_open"
    return page
