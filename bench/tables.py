"""Renders results as Markdown."""

import statistics
from collections.abc import Sequence

from bench.results import RAFTFS, Machine, Result, Row

_COUNT_UNITS = ("", "connections", "elections", "transfers")


def render(result: Result, *, with_costs: bool = True) -> str:
    """Return a table of the main values, a table of latency and CPU time if they were measured, and the command."""
    parts = [_values_table(result)] if result.rows else []
    costs = (row.median(column, "cpu_ms") for row in result.rows.values() for column in row.samples)
    if with_costs and any(cost is not None for cost in costs):
        parts += _costs_table(result)
    if result.retries:
        counts = "; ".join(f'{count:,} in the column "{column}"' for column, count in result.retries.items())
        parts.append(f"The clients retried requests that got a server error (5xx). Number of retries: {counts}.")
    if result.note:
        parts.append(result.note)
    rounds = "1 round" if result.rounds == 1 else f"{result.rounds} rounds"
    return "\n\n".join([*parts, f"Measured in {rounds} with `{result.command}`."])


def render_summary(plain: Result, secure: Result, workloads: Sequence[str]) -> str:
    """Return one table for a set and its variant with TLS: ``workloads``, and the worst one for raftfs in each."""
    variants = (plain, secure)
    rows = []
    for name in dict.fromkeys([*workloads, *map(_worst_workload, variants)]):
        row = plain.rows[name]
        values = [quantity(row.median(column), row.unit) for column in plain.columns]
        speedups = [speedup(result.rows[name], result.peers) for result in variants]
        rows.append([name, *values, *speedups])
    header = [f"workload ({plain.machine.cores} cores)", *plain.columns, "speedup", "with TLS and access control"]
    return table(header, rows)


def _worst_workload(result: Result) -> str:
    return min(result.rows, key=lambda name: result.rows[name].speedups(result.peers) or ())


def render_busiest(result: Result) -> str:
    """Return a table of the CPU time per request of single raftfs processes, and the request rate that it allows."""
    rows = []
    for name, row in result.rows.items():
        process_ms = row.median(RAFTFS, "busiest_process_ms")
        node_ms = row.median(RAFTFS, "busiest_node_ms")
        if process_ms is not None and node_ms is not None:
            rows.append([name, *_cost_and_bound(process_ms), *_cost_and_bound(node_ms)])
    header = ["workload", "busiest process", "estimated bound", "busiest node", "estimated bound with workers"]
    return table(header, rows)


def render_upload_ceiling(result: Result) -> str | None:
    """Return a table of the upload rate that would fill the leader's event loop, or None if it was not measured."""
    for name, row in result.rows.items():
        loop_ms = row.median(RAFTFS, "leader_loop_ms")
        if loop_ms and row.unit == "MB/s" and "upload" in name:
            header = [
                "workload, with TLS",
                "CPU",
                "CPU time of the leader's event loop per MB",
                "estimated ceiling per cluster",
            ]
            return table(header, [[name, result.machine.cpu, *_cost_and_bound(loop_ms, row.unit)]])
    return None


def _cost_and_bound(cpu_ms: float, unit: str = "/s") -> tuple[str, str]:
    bound = quantity(float(f"{1000 / cpu_ms:.2g}"), unit) if cpu_ms else ""
    return quantity(cpu_ms, "ms"), bound


def render_machine(results: Sequence[Result]) -> str:
    """Return a table of the hardware and software on which these sets ran."""
    machines = [result.machine for result in results]
    facts = {
        "Date": [one.date for one in machines],
        "CPU": [f"{one.cores} cores, {one.cpu}" for one in machines],
        "Memory": [f"{one.memory_gib} GiB" for one in machines],
        "Disk": _describe_disk(machines),
        "System": [f"Linux {one.linux}, Python {one.python}" for one in machines],
        "Other programs": [f"{name} {version}" for result in results for name, version in result.versions.items()],
    }
    rows = [[name, "; ".join(dict.fromkeys(values))] for name, values in facts.items() if values]
    return table(["item", "value"], rows)


def _describe_disk(machines: Sequence[Machine]) -> list[str]:
    facts = [f"{number(statistics.median(one.fsync_ms for one in machines))} ms to append and fsync 4 KiB"]
    if rates := [one.write_mb_per_s for one in machines if one.write_mb_per_s]:
        facts.append(f"{number(statistics.median(rates))} MB/s in total for three concurrent writers with direct I/O")
    return facts


def _values_table(result: Result) -> str:
    header = ["workload", *result.columns]
    rows = [
        [name, *(quantity(row.median(column), row.unit) for column in result.columns)]
        for name, row in result.rows.items()
    ]
    for name, peers in _comparisons(result.peers).items():
        header.append(f"speedup over {name}")
        for cells, row in zip(rows, result.rows.values(), strict=True):
            cells.append(speedup(row, peers))
    if any(row.ratio is not None for row in result.rows.values()):
        header.append("ratio")
        for cells, row in zip(rows, result.rows.values(), strict=True):
            cells.append("" if row.ratio is None else f"**{row.ratio:.2f}**")
    return table(header, rows)


def _comparisons(peers: list[str]) -> dict[str, list[str]]:
    """Return the peers of each speedup column. The first peer's guarantees are closest to those of raftfs."""
    best = {"the best peer": peers} if len(peers) > 1 else {}
    return best | {peer: [peer] for peer in peers[:1]}


def speedup(row: Row, peers: list[str]) -> str:
    if (speedups := row.speedups(peers)) is None:
        return ""
    median, worst, best = speedups
    return f"**{median:.2f}**" + (f" ({worst:.2f}–{best:.2f})" if len(row.samples[RAFTFS]) > 1 else "")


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
    if unit in _COUNT_UNITS and value == int(value):
        return f"{value:,.0f} {unit}".rstrip()
    return f"{number(value)}{'' if unit in ('', '/s') else ' '}{unit}"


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
