"""The cost of the same work through each interface, and its gap to the cheapest one. See ``bench.survey``."""

import os
import re
import statistics
from contextlib import nullcontext
from operator import attrgetter
from typing import Final

from bench.results import Sample
from bench.run import Run, verify
from bench.survey import changes, history, reads, transfers
from bench.survey.jobs import Job
from bench.survey.meter import Cost
from bench.survey.ranking import rank
from bench.survey.site import Site, running_site

_FILES: Final = 1000
_JOBS: Final = (*transfers.JOBS, *reads.JOBS, *changes.JOBS, *history.JOBS)
_REPEATED_CPU_S_MAX: Final = 0.5  # a costlier way is measured once, because noise matters less to it
_STARTUP_RUNS: Final = 5


def measure(run: Run) -> None:
    has_fuse = os.access("/dev/fuse", os.R_OK | os.W_OK)
    costs: dict[tuple[str, str], Cost] = {}
    with running_site(run.directory, _FILES) as site:
        site.start_webdav()
        site.meter.calibrate()
        startup_s = _measure_startup_s(site)
        for job in _JOBS:
            for way in _select_ways(job, run.options.only, has_fuse=has_fuse):
                try:
                    cost = _measure_way(site, job, way, run.options.rounds, startup_s)
                except Exception as error:
                    run.result.failures.append(f"{job.name}: {way} failed: {error!r}")
                    continue
                costs[job.name, way] = cost
                print(f"  {job.name}: {way} took {cost.cpu_s:.2f} s of CPU time", flush=True)
    for name, gap, cost in rank(costs):
        run.record(name, "", "gap", Sample(gap))
        run.record(name, "", "client CPU time, s", Sample(cost.client_s))
        run.record(name, "", "server CPU time, s", Sample(cost.server_s))
        run.record(name, "", "requests", Sample(cost.requests))
        run.record(name, "", "log entries", Sample(cost.entries))
    run.result.rounds = run.options.rounds
    run.result.note = (
        f"A tree has {_FILES:,} files of 2 KiB, and a large file has 32 MB. The gap is the CPU time of the client and "
        f"the servers, divided by that of the cheapest way to do the same work. It excludes the {startup_s:.2f} s in "
        f"which a command starts. A way that takes more than {_REPEATED_CPU_S_MAX} s of CPU time has only one round."
    )
    if not has_fuse:
        run.result.note += " The mount was not measured, because FUSE is not available."


def _select_ways(job: Job, only: str, *, has_fuse: bool) -> list[str]:
    reference, *others = [way for way in job.ways if has_fuse or not _uses_mount(way)]
    selected = [way for way in others if re.search(only, f"{job.name}: {way}")]
    if selected or re.search(only, f"{job.name}: {reference}"):
        return [reference, *selected]
    return []


def _uses_mount(way: str) -> bool:
    return way.startswith("mount")


def _measure_startup_s(site: Site) -> float:
    """``mkdir`` loads the whole client, like the commands of the jobs."""
    costs = [site.meter.measure(lambda: site.command("mkdir", site.new_path()))[1] for _ in range(_STARTUP_RUNS)]
    return statistics.median(cost.client_s for cost in costs)


def _measure_way(site: Site, job: Job, way: str, rounds: int, startup_s: float) -> Cost:
    """Return the cost of the median round."""
    costs = [_measure_once(site, job, way, startup_s)]
    if costs[0].cpu_s <= _REPEATED_CPU_S_MAX:
        costs += [_measure_once(site, job, way, startup_s) for _ in range(rounds - 1)]
    return sorted(costs, key=attrgetter("cpu_s"))[len(costs) // 2]


def _measure_once(site: Site, job: Job, way: str, startup_s: float) -> Cost:
    work = job.prepare_for.get(way, job.prepare)(site)
    site.commands_run = 0
    with site.mounting() if _uses_mount(way) else nullcontext():
        result, cost = site.meter.measure(lambda: job.ways[way](site, work))
    verify(job.is_correct(site, work, result), "the result is wrong")
    return cost._replace(client_s=max(0.0, cost.client_s - site.commands_run * startup_s))
