"""Ages a local cluster under simulated time, and checks that its use of resources levels off.

Exits with 1 if a series keeps growing, an operation fails or a server logs an error. Needs FUSE and gcc.
"""

import argparse
import os
import random
import shutil
import signal
import sys
import tempfile
from pathlib import Path
from typing import NoReturn

from tests.system.aging import clock
from tests.system.aging.run import DAYS_MIN, run


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python -m tests.system.aging", description=__doc__)
    parser.add_argument("--days", type=int, default=365)
    parser.add_argument("--seed", type=int, default=random.randrange(10**6), help="default: random")
    parser.add_argument("--keep", action="store_true", help="keep the logs, data and series even without findings")
    parser.add_argument("--plant-leaks", action="store_true", help="add leaks, which the verdict must find")
    parser.add_argument("--folder", type=Path, help=argparse.SUPPRESS)
    arguments = parser.parse_args()
    if arguments.days < DAYS_MIN:
        parser.error(f"a verdict needs at least {DAYS_MIN} days")
    return arguments


def restart_under_simulated_time() -> NoReturn:
    """This process needs the simulated time too, for certificates and S3 signatures."""
    folder = Path(tempfile.mkdtemp(prefix="aging-"))
    command = [sys.executable, "-m", __package__, *sys.argv[1:], "--folder", str(folder)]
    os.execve(sys.executable, command, clock.build_environment(folder))


def main() -> int:
    arguments = parse_arguments()
    if arguments.folder is None:
        restart_under_simulated_time()
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # to unmount and stop everything
    print(f"seed {arguments.seed}; the logs, the data and series.json are in {arguments.folder}", flush=True)
    findings = run(arguments.folder, arguments.days, arguments.seed, plant_leaks=arguments.plant_leaks)
    for finding in findings:
        print(f"FINDING: {finding}")
    if findings:
        return 1
    print("everything has leveled off")
    if not arguments.keep:
        shutil.rmtree(arguments.folder)
    return 0


if __name__ == "__main__":
    sys.exit(main())
