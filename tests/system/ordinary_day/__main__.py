"""Runs a healthy cluster under everyday load, and checks that nothing happens.

Exits with 1 after an election, a lost lease, a client error, early pruning, an alert, a warning in a log, or a finding
of the doctor. Needs root, FUSE, Prometheus and an otherwise idle machine.
"""

import argparse
import shutil
import signal
import sys
import tempfile
from pathlib import Path

from tests.support.sandbox import enter_cubic_network
from tests.system.ordinary_day.day import run_day
from tests.system.ordinary_day.installation import install


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.system.ordinary_day", description=__doc__)
    parser.add_argument("--minutes", type=float, default=2)
    parser.add_argument("--hard-disks", action="store_true", help="use modelled hard disks with a small page cache")
    options = parser.parse_args()
    minutes = options.minutes
    if minutes < 1:
        parser.error("a verdict needs at least one minute")
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # to unmount and stop everything
    enter_cubic_network()
    folder = Path(tempfile.mkdtemp(prefix="ordinary-day-"))
    print(f"the logs are in {folder}", flush=True)
    with install(folder, minutes, hard_disks=options.hard_disks) as site:
        incidents = run_day(site, 60 * minutes)
    for incident in incidents:
        print(f"INCIDENT: {incident.kind}: {incident.text}")
    if incidents:
        return 1
    print("nothing has happened")
    shutil.rmtree(folder)
    return 0


if __name__ == "__main__":
    sys.exit(main())
