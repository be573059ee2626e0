"""Renders the benchmark results that are saved in ``docs/performance``."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

from bench import chart, results, sets, tables

RESULTS = Path(__file__).parents[1] / "performance"
_CHART_TITLE = "S3 throughput (longer is faster; each workload is scaled to its fastest system)"


def render_set(name: str) -> str:
    if (result := results.load(RESULTS, name)) is None:
        return f"No results are published for this set. To measure it, run `make bench BENCH={name}`."
    image = "![Bar chart of the S3 throughput in the following table](performance/s3.svg)\n\n" if name == "s3" else ""
    return image + tables.render(result)


def render_machine() -> str:
    saved = [result for name in sets.TIME_SHARES if (result := results.load(RESULTS, name))]
    return tables.render_machine(saved) if saved else "No results are published."


def charts() -> Iterator[tuple[Path, str]]:
    """Yield the path and content of each chart."""
    if result := results.load(RESULTS, "s3"):
        yield RESULTS / "s3.svg", chart.render(result, _CHART_TITLE)
