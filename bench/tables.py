"""Renders results as Markdown."""

from __future__ import annotations

import statistics
from collections.abc import Sequence

from bench.results import Result, Row


def render(result: Result) -> str:
    """Return a table of the main values, a table of latency and CPU time if they were measured, and the command."""
    parts = [_values_table(result)]
    if any(row.median(column, "cpu_ms") is not None for row in result.rows.values() for column in row.samples):
        parts += _costs_table(result)
    if result.retries:
        counts = ", ".join(f"{system} {count:,}" for system, count in result.retries.items())
        parts.append(f"Retries after a server error: {counts}.")
    rounds = "1 round" if result.rounds == 1 else f"{result.rounds} rounds"
    return "\n\n".join([*parts, f"Measured in {rounds} with `{result.command}`."])


def render_machine(results: Sequence[Result]) -> str:
    """Return a table of the hardware and software on which these sets ran."""
    machines = [result.machine for result in results]
    facts = {
        "Date": [one.date for one in machines],
        "CPU": [f"{one.cores} cores, {one.cpu}" for one in machines],
        "Memory": [f"{one.memory_gib} GiB" for one in machines],
        "Disk": [f"{number(statistics.median(one.fsync_ms for one in machines))} ms to append and fsync 4 KiB"],
        "System": [f"Linux {one.linux}, Python {one.python}" for one in machines],
        "Other programs": [f"{name} {version}" for result in results for name, version in result.versions.items()],
    }
    rows = [[name, "; ".join(dict.fromkeys(values))] for name, values in facts.items() if values]
    return table(["item", "value"], rows)


def _values_table(result: Result) -> str:
    header = ["workload", *result.columns]
    rows = [
        [name, *(quantity(row.median(column), row.unit) for column in result.columns)]
        for name, row in result.rows.items()
    ]
    if result.peers:
        header.append(f"speedup over {'the best peer' if len(result.peers) > 1 else result.peers[0]}")
        for cells, row in zip(rows, result.rows.values(), strict=True):
            cells.append(_speedup(row, result))
    if any(row.ratio is not None for row in result.rows.values()):
        header.append("ratio")
        for cells, row in zip(rows, result.rows.values(), strict=True):
            cells.append("" if row.ratio is None else f"**{row.ratio:.2f}**")
    return table(header, rows)


def _speedup(row: Row, result: Result) -> str:
    if (speedups := row.speedups(result.peers)) is None:
        return ""
    median, worst, best = speedups
    return f"**{median:.2f}**" + (f" ({worst:.2f}–{best:.2f})" if result.rounds > 1 else "")


def _costs_table(result: Result) -> list[str]:
    rows, has_latency = [], False
    for name, row in result.rows.items():
        costs = [[row.median(column, "p99_ms"), row.median(column, "cpu_ms")] for column in result.columns]
        has_latency |= any(p99_ms is not None for p99_ms, _ in costs)
        cells = [" / ".join(number(value) for value in pair if value is not None) for pair in costs]
        if any(cells):
            rows.append([name, *cells])
    caption = "p99 latency / server CPU time per request" if has_latency else "Server CPU time"
    return [f"{caption}, in milliseconds:", table(["workload", *result.columns], rows)]


def table(header: Sequence[str], rows: Sequence[Sequence[str]]) -> str:
    return "\n".join(f"| {' | '.join(cells)} |" for cells in (header, ["---"] * len(header), *rows))


def quantity(value: float | None, unit: str) -> str:
    if value is None:
        return ""
    return f"{number(value)}{'' if unit == '/s' else ' '}{unit}"


def number(value: float) -> str:
    """Format a value with about three significant digits."""
    if value >= 100 or not value:
        decimals = 0
    elif value >= 10:
        decimals = 1
    elif value >= 0.1:
        decimals = 2
    else:
        decimals = 3
    return f"{value:,.{decimals}f}"
