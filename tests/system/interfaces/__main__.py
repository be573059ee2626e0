"""Runs random operations through all interfaces of a new local cluster, and compares the results with a model.

At the first difference, it shrinks the sequence, prints it, saves it for --replay, and exits with 1.
"""

import argparse
import random
import sys
import tempfile
import time
from pathlib import Path

from raftfs import limits
from tests.support.next_release import build_release
from tests.system.interfaces.faults import FAULT_KINDS
from tests.system.interfaces.generation import Mix
from tests.system.interfaces.operations import OPERATIONS
from tests.system.interfaces.other_code import run_checker
from tests.system.interfaces.search import CACHE_USES, LOCAL_READS, SHRINK_S, Report, replay, search
from tests.system.interfaces.shortage import SHORT_WINDOW, WINDOW_S, shortage_mix

_STEPS_PER_CACHE_USE = 2000  # it takes two reads of a large file through mounts


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python -m tests.system.interfaces", description=__doc__)
    names = sorted({choice for name, via in Mix().variants() for choice in (name, f"{name}:{via}")})
    parser.add_argument("--minutes", type=float, default=1.0)
    parser.add_argument("--seed", type=int, default=random.randrange(10**6), help="default: random")
    parser.add_argument("--replay", type=Path, metavar="FILE", help="run a saved sequence instead")
    parser.add_argument("--save", type=Path, metavar="FILE", help="where to save a failing sequence")
    parser.add_argument(
        "--only", nargs="+", default=(), choices=names, metavar="OPERATION", help="such as Write or Rename:webdav"
    )
    parser.add_argument("--sizes", nargs="+", type=int, default=(), metavar="BYTES")
    parser.add_argument("--faults", nargs="*", default=FAULT_KINDS, choices=FAULT_KINDS)
    parser.add_argument("--fault-rate", type=float, default=Mix.fault_rate, help="the share of steps with a fault")
    parser.add_argument("--faulted", nargs="+", default=(), choices=sorted(OPERATIONS), metavar="OPERATION")
    parser.add_argument("--shortage", action="store_true", help="a nearly full disk and long readers instead of faults")
    parser.add_argument("--steps", type=int, default=sys.maxsize, help="stop after this many, even if time is left")
    parser.add_argument("--shrink-seconds", type=float, default=SHRINK_S)
    return parser.parse_args()


def _find_unused_paths(report: Report, mix: Mix) -> list[str]:
    """Return what a run with all operations and sizes should have seen, but has not."""
    if mix.only or mix.sizes:
        return []
    expected = [LOCAL_READS, CACHE_USES] if report.steps >= _STEPS_PER_CACHE_USE else [LOCAL_READS]
    return [name for name in expected if not report.counts[name]]


def main() -> int:
    arguments = parse_arguments()
    if arguments.shortage and limits.HISTORY_READ_S != WINDOW_S:
        with tempfile.TemporaryDirectory(prefix="interfaces-code-") as folder:
            return run_checker(build_release(Path(folder), SHORT_WINDOW), *sys.argv[1:])
    if arguments.replay:
        failure = replay(arguments.replay, nearly_full=arguments.shortage)
        print(failure or "no difference")
        return 0 if failure is None else 1
    print(f"seed {arguments.seed}", flush=True)
    mix = Mix(arguments.only, arguments.sizes, arguments.faults, arguments.fault_rate, arguments.faulted)
    if arguments.shortage:
        mix = shortage_mix(mix)
    deadline = time.monotonic() + 60 * arguments.minutes

    def is_done(report: Report) -> bool:
        return report.steps >= arguments.steps or time.monotonic() >= deadline

    report = search(arguments.seed, mix, is_done, arguments.shrink_seconds, nearly_full=arguments.shortage)
    print(", ".join(f"{name} {count}" for name, count in sorted(report.counts.items())))
    print(f"{report.episodes} episodes, {report.steps} steps")
    if report.failure is None:
        unused = _find_unused_paths(report, mix)
        print(f"no verdict: no {' and no '.join(unused)}" if unused else "no difference")
        return 1 if unused else 0
    file = arguments.save or Path(tempfile.gettempdir()) / f"interfaces-{arguments.seed}.json"
    report.failure.save(file)
    mode = " --shortage" if arguments.shortage else ""
    print(f"{report.failure}\nto repeat it: python -m tests.system.interfaces{mode} --replay {file}")
    return 1


if __name__ == "__main__":
    sys.exit(main())
