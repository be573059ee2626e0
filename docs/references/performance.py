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


def render_busiest() -> str:
    s3 = results.load(RESULTS, "s3")
    return tables.render_busiest(s3) if s3 else "No results are published."


def render_headline() -> str:
    """Return the README's summary: small and large puts and gets, the worst workload, and failover."""
    s3, failover = results.load(RESULTS, "s3"), results.load(RESULTS, "failover")
    if s3 is None:
        return "No results are published."
    worst = min(s3.rows, key=lambda name: s3.rows[name].speedups(s3.peers) or ())
    rows = [
        [name, *(tables.quantity(row.median(column), row.unit) for column in s3.columns)]
        for name, row in s3.rows.items()
        if name in ("Put 4 KiB", "Get 4 KiB", worst) or row.unit == "MB/s"
    ]
    text = tables.table([f"workload ({s3.machine.cores} cores)", *s3.columns], rows)
    if failover is None:
        return text
    killed, frozen = (tables.quantity(row.median("median"), row.unit) for row in failover.rows.values())
    return f"{text}\n\nMedian failover time is {killed} when the leader's process dies, and {frozen} when it freezes."


def render_machine() -> str:
    saved = [result for name in sets.TIME_SHARES if (result := results.load(RESULTS, name))]
    return tables.render_machine(saved) if saved else "No results are published."


def charts() -> Iterator[tuple[Path, str]]:
    """Yield the path and content of each chart."""
    if result := results.load(RESULTS, "s3"):
        yield RESULTS / "s3.svg", chart.render(result, _CHART_TITLE)
