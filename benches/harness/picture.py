"""Draws the chart in docs/benchmarks.md from the tables there."""

import os
import re

from .table import PAGE, REPOSITORY

PICTURE = os.path.join(REPOSITORY, "benches", "picture.svg")

# The bars: title, table, row, column and unit.
BARS = [
    ("put, CPU", "three-members", "put, 64", 2, "µs"),
    ("get, CPU", "three-members", "get, 64", 2, "µs"),
    ("100 puts/s, p50", "rates", "100", 3, "ms"),
    ("500 puts/s, p50", "rates", "500", 3, "ms"),
    ("2,000 puts/s, p50", "rates", "2000", 3, "ms"),
]

WIDTH, LEFT, BAR, ROW = 640, 150, 13, 38


def rows(name):
    """The rows of a table, by their first cell."""
    with open(PAGE, encoding="utf-8") as file:
        text = file.read()
    table = re.search(f"<!-- table:{name} -->(.*?)<!-- /table:{name} -->", text, re.DOTALL)
    cells = [[cell.strip() for cell in line.strip("|").split("|")]
             for line in table.group(1).splitlines() if line.startswith("|")]
    return {row[0]: row for row in cells}


def numbers(cell: str) -> list[float]:
    """Parses the figures of Quorate and etcd in a cell."""
    return [float(text.replace(" ", "")) for text in cell.partition("(")[0].split("/")]


def bar(y, value, longest, unit, kind):
    """Draws one bar with its figure."""
    length = max(2, (WIDTH - LEFT - 90) * value / longest)
    return (f'<rect class="{kind}" x="{LEFT}" y="{y}" width="{length:.0f}" height="{BAR}" rx="2"/>'
            f'<text x="{LEFT + length + 6:.0f}" y="{y + 11}">{value:g} {unit}</text>')


def draw():
    """Writes the chart."""
    parts, y = [], 52
    for title, table, row, column, unit in BARS:
        ours, theirs = numbers(rows(table)[row][column])
        longest = max(ours, theirs)
        parts.append(f'<text x="{LEFT - 10}" y="{y + 17}" text-anchor="end">{title}</text>')
        parts.append(bar(y, ours, longest, unit, "ours"))
        parts.append(bar(y + BAR + 2, theirs, longest, unit, "theirs"))
        y += ROW
    style = ("text{font:13px system-ui,sans-serif;fill:#57606a}.ours{fill:#2f81f7}"
             ".theirs{fill:#afb8c1}@media(prefers-color-scheme:dark){text{fill:#adbac7}"
             ".theirs{fill:#545d68}}")
    legend = (f'<rect class="ours" x="{LEFT}" y="16" width="12" height="12" rx="2"/>'
              f'<text x="{LEFT + 18}" y="27">Quorate</text>'
              f'<rect class="theirs" x="{LEFT + 90}" y="16" width="12" height="12" rx="2"/>'
              f'<text x="{LEFT + 108}" y="27">etcd 3.7.1; three members, 64 clients</text>')
    svg = (f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {WIDTH} {y}" role="img" '
           f'aria-label="CPU and latency of Quorate and etcd"><style>{style}</style>{legend}'
           + "".join(parts) + "</svg>\n")
    with open(PICTURE, "w", encoding="utf-8") as file:
        file.write(svg)
