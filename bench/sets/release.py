"""This tree compared with an earlier release, under seven conditions. It fails if a row has become worse."""

import re
import statistics
import time
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from functools import partial
from typing import Any, Final, NamedTuple

from bench import network, tables
from bench.network import Host
from bench.releases import code
from bench.releases.cluster import Cluster
from bench.releases.code import Code
from bench.releases.conditions import CONDITIONS, ROUND_TRIP_MS, Condition, Network, Row
from bench.releases.verdict import Comparison, Round, Turn
from bench.run import Run, verify
from tests.fault_injection.slow_disk import FAST, SlowDisk

_TURN_S: Final = 1.0
_RESTART_DELAY_S: Final = 1.0  # for the requests to get under way
_PORTS: Final = {"baseline": 7400, "candidate": 7500}
_HEADER: Final = ("row", "requests/s", "slowest request, ms", "errors", "CPU ms per request", "rounds", "verdict")


def measure(run: Run) -> None:
    selected = {condition: _select_rows(condition, run.options.only) for condition in CONDITIONS}
    verify(any(selected.values()), f"no row matches {run.options.only}")
    baseline = code.extract(run.options.baseline or code.released_commits()[-1], run.subdirectory("baseline"))
    if run.options.candidate:
        candidate = code.extract(run.options.candidate, run.subdirectory("candidate"))
    else:
        candidate = code.copy_tree(run.subdirectory("candidate"))
    legend = f"Each cell has the baseline, {baseline.name}, and then the candidate, {candidate.name}."
    print(f"  {legend}\n  {' | '.join(_HEADER)}", flush=True)
    lines = []
    for condition, rows in selected.items():
        if not rows:
            continue
        with _sides(run, condition, {"baseline": baseline, "candidate": candidate}) as sides:
            for row in rows:
                started_s = time.monotonic()
                name = _name(condition, row)
                comparison = Comparison(condition.slowest_floor_s)
                # A turn with a rolling restart is ten times as long as the others.
                count = 1 if row.rolling_restart else run.options.rounds
                comparison.measure(partial(_measure_round, sides, row), count)
                lines.append(_cells(name, comparison))
                print(f"  {' | '.join(lines[-1])} ({time.monotonic() - started_s:.0f} s)", flush=True)
                if regressions := comparison.regressions():
                    run.result.failures.append(f"Worse than {baseline.name}: {name}: {', '.join(regressions)}")
    run.result.rounds = run.options.rounds
    run.result.note = f"{tables.table(_HEADER, lines)}\n\n{legend}"


def _name(condition: Condition, row: Row) -> str:
    return f"{condition.name}: {row.workload}"


def _select_rows(condition: Condition, pattern: str) -> list[Row]:
    return [row for row in condition.rows if re.search(pattern, _name(condition, row))]


@dataclass(frozen=True)
class _Side:
    condition: Condition
    cluster: Cluster
    disks: list[SlowDisk]

    def set_up(self) -> None:
        self.cluster.wait_until_ready()
        if self.condition.cold_nodes:
            self.cluster.call("fill")
            self.cluster.restart(self.condition.cold_nodes)

    def take_turn(self, row: Row) -> Turn:
        cluster = self.cluster
        cluster.call("prepare", workload=row.workload, background=self.condition.background)
        if row.after_reboot:
            cluster.restart(self.condition.cold_nodes)
        cluster.pin_leader()
        cluster.call("warm_up")
        cluster.wait_until_caught_up()
        with self._cold_disks():
            cluster.call("start_background")
            cpu_before_s = cluster.cpu_time_s()
            outcome = self._run_load(row)
            outcome["cpu_s"] = cluster.cpu_time_s() - cpu_before_s
            outcome["errors"] |= cluster.call("stop_background")
        was_leader = cluster.pin_leader()
        if not was_leader and 0 not in row.rolling_restart:
            outcome["errors"]["the leader changed"] = 1
        cluster.call("check")
        cluster.wait_until_caught_up()  # or its backlog would slow down the other side's turn
        return Turn(**outcome)

    def _run_load(self, row: Row) -> dict[str, Any]:
        self.cluster.call("start")
        if row.rolling_restart:
            time.sleep(_RESTART_DELAY_S)
            self.cluster.restart_in_turn(row.rolling_restart)
        return self.cluster.call("finish", seconds=_TURN_S)

    @contextmanager
    def _cold_disks(self) -> Iterator[None]:
        with ThreadPoolExecutor() as pool:
            list(pool.map(SlowDisk.evict_cache, self.disks))
        try:
            for disk in self.disks:
                disk.set_model(self.condition.disk)
            yield
        finally:
            for disk in self.disks:
                disk.set_model(FAST)


@contextmanager
def _sides(run: Run, condition: Condition, codes: dict[str, Code]) -> Iterator[list[_Side]]:
    """Run both clusters on the same machines. The one that is not being measured keeps running, idle."""
    with ExitStack() as stack:
        hosts, entry, client = stack.enter_context(_machines(condition.network))
        sides = []
        for role, side_code in codes.items():
            directory = run.subdirectory(f"{condition.name}-{role}")
            disks = [stack.enter_context(SlowDisk(directory / f"n{node}")) for node in condition.cold_nodes]
            cluster = Cluster(side_code, hosts, directory, port=_PORTS[role], entry=entry, client=client)
            stack.enter_context(cluster.running())
            sides.append(_Side(condition, cluster, disks))
        with ThreadPoolExecutor() as pool:
            list(pool.map(_Side.set_up, sides))
        yield sides
        for side in sides:
            side.cluster.verify_code()  # again, for the modules that were imported on first use


class _Machines(NamedTuple):
    """``entry`` is the position of the server that also runs the gateway and the frontend."""

    servers: list[Host]
    entry: int
    client: Host


@contextmanager
def _machines(kind: Network) -> Iterator[_Machines]:
    match kind:
        case Network.LOOPBACK:
            hosts = [Host(f"127.0.0.{number}") for number in (1, 2, 3)]
            yield _Machines(hosts, 0, hosts[0])
        case Network.DELAYED:
            with network.delayed_hosts(ROUND_TRIP_MS) as hosts:
                yield _Machines(hosts, 0, hosts[0])
        case Network.SEPARATE_MACHINES:
            with network.shaped_hosts() as (hosts, clients):
                yield _Machines(hosts, 1, clients[0])


def _measure_round(sides: list[_Side], row: Row, number: int) -> Round:
    baseline, candidate = sides
    if number % 2:
        candidate_turn = candidate.take_turn(row)
        baseline_turn = baseline.take_turn(row)
    else:
        baseline_turn = baseline.take_turn(row)
        candidate_turn = candidate.take_turn(row)
    return Round(baseline_turn, candidate_turn)


def _cells(name: str, comparison: Comparison) -> list[str]:
    sides = [[one.baseline for one in comparison.rounds], [one.candidate for one in comparison.rounds]]

    def medians(value: Callable[[Turn], float]) -> str:
        return " → ".join(tables.number(statistics.median(map(value, turns))) for turns in sides)

    regressions = comparison.regressions()
    return [
        name,
        medians(lambda turn: turn.rate),
        medians(lambda turn: turn.slowest_s * 1000),
        " → ".join(map(_describe_errors, sides)),
        medians(lambda turn: turn.cpu_s_per_request * 1000),
        str(len(comparison.rounds)),
        f"**worse**: {', '.join(regressions)}" if regressions else "ok",
    ]


def _describe_errors(turns: list[Turn]) -> str:
    errors = Counter[str]()
    for turn in turns:
        errors.update(turn.errors)
    return ", ".join(f"{count} ({kind})" for kind, count in errors.items()) or "0"
