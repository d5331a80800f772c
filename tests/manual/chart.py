"""Draws ratios as an SVG bar chart. Bars start at 1× on a logarithmic axis, so 0.5× is as long as 2×."""

import math
from dataclasses import dataclass
from html import escape

WIDTH, PLOT_LEFT, PLOT_RIGHT, TOP = 820, 290, 810, 70
BAR_HEIGHT, ROW_HEIGHT, LABEL_WIDTH = 13, 38, 100
# The chart has its own background, because the reader's colour scheme need not be that of the page.
STYLE = """
text { font: 12px sans-serif }
.back { fill: #fff } .ink { fill: #1f2328 } .faint { fill: #59636e } .axis { stroke: #1f2328 } .grid { stroke: #d1d9e0 }
@media (prefers-color-scheme: dark) {
.back { fill: #0d1117 } .ink { fill: #f0f6fc } .faint { fill: #9198a1 } .axis { stroke: #f0f6fc } .grid { stroke: #3d444d }
}
"""
COLOURS = ("#2f81d6", "#d9822b")


@dataclass(frozen=True)
class Bar:
    ratio: float
    label: str


@dataclass(frozen=True)
class Row:
    title: str
    subtitle: str
    bars: list[Bar | None]
    """One for each series."""


def text(x: float, y: float, content: str, anchor: str = "start", colour: str = "ink") -> str:
    return f'<text x="{x:.0f}" y="{y:.0f}" text-anchor="{anchor}" class="{colour}">{escape(content)}</text>'


def rectangle(x: float, y: float, width: float, colour: str) -> str:
    return f'<rect x="{x:.1f}" y="{y:.0f}" width="{width:.1f}" height="{BAR_HEIGHT}" fill="{colour}"/>'


def draw(title: str, series: list[str], rows: list[Row]) -> str:
    powers = [math.log2(bar.ratio) for row in rows for bar in row.bars if bar]
    low, high = min([-1, *powers]), max([1, *powers])
    scale = (PLOT_RIGHT - PLOT_LEFT - 2 * LABEL_WIDTH) / (high - low)
    origin, bottom = PLOT_LEFT + LABEL_WIDTH - low * scale, TOP + ROW_HEIGHT * len(rows)

    parts = [text(16, 24, title)]
    for index, name in enumerate(series):
        parts += [rectangle(16 + 140 * index, 35, BAR_HEIGHT, COLOURS[index]), text(35 + 140 * index, 46, name)]
    parts += [
        text(origin - 8, 60, "← Twofold is slower", "end", "faint"),
        text(origin + 8, 60, "faster →", colour="faint"),
    ]
    for power in range(math.ceil(low), math.floor(high) + 1):
        x = origin + power * scale
        parts.append(f'<path d="M{x:.1f} {TOP - 4}V{bottom}" class="{"grid" if power else "axis"}"/>')
        parts.append(text(x, bottom + 16, f"{2**power:g}×", "middle"))
    for number, row in enumerate(rows):
        top = TOP + ROW_HEIGHT * number
        parts += [text(16, top + 11, row.title), text(16, top + 25, row.subtitle, colour="faint")]
        for index, bar in enumerate(row.bars):
            y = top + (BAR_HEIGHT + 1) * index
            if bar is None:
                parts.append(text(origin + 5, y + 11, "not measured", colour="faint"))
                continue
            length = math.log2(bar.ratio) * scale
            parts.append(rectangle(origin + min(length, 0), y, max(abs(length), 1), COLOURS[index]))
            offset, anchor = (-5, "end") if length < 0 else (5, "start")
            parts.append(text(origin + length + offset, y + 11, bar.label, anchor))
    height = bottom + 28
    return "\n".join(
        [
            f'<svg xmlns="http://www.w3.org/2000/svg" width="{WIDTH}" height="{height}" viewBox="0 0 {WIDTH} {height}">',
            f"<title>{escape(title)}</title>",
            f"<style>{STYLE}</style>",
            f'<rect width="{WIDTH}" height="{height}" rx="6" class="back"/>',
            *parts,
            "</svg>\n",
        ]
    )
