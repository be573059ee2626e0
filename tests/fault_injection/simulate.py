"""Command line of the simulator: run many seeds, or trace a single seed.

Example arguments for ``python -m tests.fault_injection.simulate``:
    --seeds 1000 --jobs 4     1000 random seeds in four processes; the first failure exits with code 1
    --seeds 100 --from 0      seeds 0 to 99; add --coverage to count each kind of fault
    --seed 7 --trace          one seed, with one line per event
    --seeds 100 --retention   every kind of command against locked versions and snapshots
    --seeds 20 --shortage     long-lived readers, while expendable history is pruned on nearly full disks
    --seeds 50 --slow-disks   hard disks, cold caches and bulk commands; can be combined with --shortage
    --seeds 400 --from 0 --plant "votes are forgotten"
"""

import argparse
import multiprocessing
import random
import sys
import time
from collections.abc import Iterator
from dataclasses import replace
from functools import partial

from tests.fault_injection.simulation import Report, Simulation, SimulationFailed
from tests.fault_injection.simulation.coverage import format_coverage_table, sum_event_counts
from tests.fault_injection.simulation.planted.catalog import PLANTED_BUGS
from tests.fault_injection.simulation.planted.earlier_labels import current_label
from tests.fault_injection.simulation.simulation import RETENTION_SCENARIO, SHORTAGE_SCENARIO, BugSpec

_SCENARIOS = {"retention": RETENTION_SCENARIO, "shortage": SHORTAGE_SCENARIO}

Outcome = tuple[Report | SimulationFailed, float]
"""The result of one seed, and its CPU time in seconds."""


def main(arguments: list[str] | None = None) -> int:
    """Run the simulator and return the exit code: 0 if no guarantee was violated."""
    options = _build_parser().parse_args(arguments)
    if options.seed is not None:
        seeds = range(options.seed, options.seed + 1)
    else:
        first = random.SystemRandom().randrange(2**32) if options.first is None else options.first
        seeds = range(first, first + options.seeds)
        print(f"seeds {seeds.start} to {seeds.stop - 1}", flush=True)
    reports, spent_s = [], 0.0
    for outcome, seconds in _run_seeds(seeds, options):
        spent_s += seconds
        if isinstance(outcome, SimulationFailed):
            print(outcome)
            return 1
        reports.append(outcome)
    if len(seeds) == 1:
        print(reports[0])
    if options.coverage:
        print(format_coverage_table(sum_event_counts(reports)))
    acknowledged = sum(report.acknowledged for report in reports)
    print(
        f"{len(seeds)} seeds kept every promise ({acknowledged} acknowledged writes); "
        f"{60 * len(seeds) / spent_s:.0f} seeds a minute of one core"
    )
    return 0


def _run_seeds(seeds: range, options: argparse.Namespace) -> Iterator[Outcome]:
    """Yield the outcomes in seed order, even if several processes run the seeds."""
    run = partial(_run_seed, plant=options.plant, scenario=options.scenario, slow_disks=options.slow_disks)
    if options.jobs == 1:
        yield from (run(seed, trace=options.trace) for seed in seeds)
        return
    with multiprocessing.get_context("spawn").Pool(options.jobs) as pool:
        yield from pool.imap(partial(run, trace=False), seeds, chunksize=4)


def _run_seed(seed: int, plant: str | None, *, scenario: str, slow_disks: bool, trace: bool) -> Outcome:
    started_s = time.process_time()
    outcome: Report | SimulationFailed
    try:
        planted = _SCENARIOS.get(scenario) if plant is None else PLANTED_BUGS[plant].spec
        if slow_disks:
            planted = replace(planted or BugSpec(), slow_disks=True)
        outcome = Simulation(seed, plant=planted, trace=sys.stdout if trace else None).run()
    except SimulationFailed as failure:
        outcome = SimulationFailed(
            failure.seed, failure.rule, failure.detail, plant, failure.retention, failure.shortage, failure.slow_disks
        )
    return outcome, time.process_time() - started_s


def _build_parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        prog="python -m tests.fault_injection.simulate", description="The deterministic simulator."
    )
    parser.add_argument("--seeds", type=int, default=100, help="how many (default 100)")
    parser.add_argument("--from", type=int, dest="first", metavar="SEED", help="the first one (default: a random one)")
    parser.add_argument("--seed", type=int, help="this one alone")
    parser.add_argument("--jobs", type=int, default=1, help="processes (default 1)")
    parser.add_argument("--trace", action="store_true", help="write every event (of one job)")
    parser.add_argument("--coverage", action="store_true", help="say how often each kind of fault came")
    add_scenario = partial(
        parser.add_mutually_exclusive_group().add_argument, action="store_const", dest="scenario", default=""
    )
    add_scenario("--retention", const="retention", help="attack locked versions and snapshots")
    add_scenario("--shortage", const="shortage", help="keep reading old versions on nearly full disks")
    parser.add_argument("--slow-disks", action="store_true", help="give every seed hard disks and cold caches")
    parser.add_argument(
        "--plant", type=current_label, choices=sorted(PLANTED_BUGS), help="with this fault in the product"
    )
    return parser


if __name__ == "__main__":
    raise SystemExit(main())
