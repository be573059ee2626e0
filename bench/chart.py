"""Draws the throughput of each system as an SVG bar chart. Each workload is scaled to its fastest system."""

from html import escape
from typing import Final

from bench.results import Result
from bench.tables import quantity

_WIDTH, _BARS_LEFT, _BARS_WIDTH, _BARS_TOP = 760, 220, 450, 72
_BAR_HEIGHT, _GROUP_GAP = 14, 14

# The chart has its own background, because a page's theme can differ from the preference of the browser.
_STYLE: Final = """
text { font: 13px system-ui, sans-serif; fill: #1f2328 }
.title { font-weight: 600 } .value { font-size: 11px } .background { fill: #ffffff }
.series0 { fill: #0969da } .series1 { fill: #d4880f } .series2 { fill: #8c959f } .series3 { fill: #1a7f37 }
@media (prefers-color-scheme: dark) {
  text { fill: #e6edf3 } .background { fill: #14181e }
  .series0 { fill: #4493f8 } .series1 { fill: #e3a63b } .series2 { fill: #768390 } .series3 { fill: #3fb950 }
}
"""


def render(result: Result, title: str) -> str:
    """Return the chart of a set that has up to four columns and whose rows are all rates."""
    group_height = len(result.columns) * _BAR_HEIGHT + _GROUP_GAP
    height = _BARS_TOP + len(result.rows) * group_height
    parts = [
        f'<svg xmlns="http://www.w3.org/2000/svg" width="{_WIDTH}" height="{height}" viewBox="0 0 {_WIDTH} {height}">',
        f"<title>{escape(title)}</title>",
        f"<style>{_STYLE}</style>",
        f'<rect class="background" width="{_WIDTH}" height="{height}" rx="6"/>',
        f'<text class="title" x="16" y="26">{escape(title)}</text>',
    ]
    for series, column in enumerate(result.columns):
        left = _BARS_LEFT + series * 110
        parts.append(f'<rect class="series{series}" x="{left}" y="43" width="12" height="12"/>')
        parts.append(f'<text x="{left + 18}" y="54">{escape(column)}</text>')
    for position, (workload, row) in enumerate(result.rows.items()):
        top = _BARS_TOP + position * group_height
        baseline = top + (group_height - _GROUP_GAP) // 2 + 4
        parts.append(f'<text x="{_BARS_LEFT - 10}" y="{baseline}" text-anchor="end">{escape(workload)}</text>')
        rates = [row.median(column) or 0.0 for column in result.columns]
        for series, rate in enumerate(rates):
            y, width = top + series * _BAR_HEIGHT, round(_BARS_WIDTH * rate / max(rates))
            parts += [
                f'<rect class="series{series}" x="{_BARS_LEFT}" y="{y}" width="{width}" height="{_BAR_HEIGHT - 2}"/>',
                f'<text class="value" x="{_BARS_LEFT + width + 6}" y="{y + 10}">{quantity(rate, row.unit)}</text>',
            ]
    return "\n".join([*parts, "</svg>", ""])
