"""Runs new seeds of the client fault test for some minutes, or repeats one seed and prints its log."""

import argparse
import random
import sys
import time

from raftfs.testing import LocalCluster
from tests.system.client_faults.machine import Launchers
from tests.system.client_faults.rounds import check_seed
from tests.system.client_faults.scenario import Violation, all_scenarios


def main() -> int:
    scenarios = all_scenarios()
    parser = argparse.ArgumentParser(prog="python -m tests.system.client_faults", description=__doc__)
    parser.add_argument("--scenario", action="append", choices=scenarios, help="default: all, in turn")
    parser.add_argument("--minutes", type=float, default=1.0)
    parser.add_argument("--seed", type=int, help="run only this one")
    arguments = parser.parse_args()
    kinds = [scenarios[name] for name in arguments.scenario or scenarios]
    tried = 0
    failed = 0
    with LocalCluster(nodes=1) as cluster, Launchers() as launchers:
        if arguments.seed is not None:
            for kind in kinds:
                print(kind.name, *check_seed(kind, arguments.seed, cluster, launchers), sep="\n  ")
            return 0
        end_s = time.monotonic() + 60 * arguments.minutes
        while tried < len(kinds) or time.monotonic() < end_s:
            try:
                check_seed(kinds[tried % len(kinds)], random.randrange(10**6), cluster, launchers)
            except Violation as error:
                failed += 1
                print(error, *error.__notes__, sep="\n", flush=True)
            tried += 1
    print(f"{tried} seeds, {failed} violations")
    return min(failed, 100)


if __name__ == "__main__":
    sys.exit(main())
