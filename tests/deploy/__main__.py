"""``python -m tests.deploy``: the deploy test (tests/README.md). Requires root and Debian packages.

Exit codes: 0 passed; 1 failed; 2 cannot run on this machine.
"""

import argparse
import asyncio
import json
import secrets
import shutil
import signal
import sys
import tempfile
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Final

from tests.deploy.harness import wheels
from tests.deploy.harness.base_system import ensure_rootfs
from tests.deploy.harness.fleet import Fleet, check_host, remove_leftovers
from tests.deploy.machines import ALL, FRONTENDS, NODES
from tests.deploy.scenario.phases import STEPS, select_steps
from tests.deploy.scenario.runner import DeployReport, Scenario, log_progress
from tests.fault_injection.nemesis.machine import CannotRun

_FAILED: Final = 1
_CANNOT_RUN: Final = 2
_INTERRUPTED: Final = 130


def main(arguments: Sequence[str] | None = None) -> int:
    args = _parser().parse_args(arguments)
    if args.cleanup:
        log_progress(f"cleaned up: {', '.join(remove_leftovers()) or 'nothing was left over'}")
        return 0
    signal.signal(signal.SIGTERM, _raise_interrupt)
    folder = (args.dir or Path(tempfile.mkdtemp(prefix="raftfs-deploy-"))).resolve()
    folder.mkdir(parents=True, exist_ok=True)
    try:
        report = _run_scenario(args, folder)
    except CannotRun as error:
        log_progress(f"DID NOT RUN: {error}")
        log_progress(f"not run: {', '.join(step.title for step in STEPS)}")
        return _CANNOT_RUN
    except KeyboardInterrupt:
        log_progress("interrupted, and cleaned up; there is no verdict")
        return _INTERRUPTED
    if report.passed and not args.dir:
        shutil.rmtree(folder)
    print(json.dumps(report.as_json(), indent=2) if args.json else report.text())
    return 0 if report.passed else _FAILED


def _run_scenario(args: argparse.Namespace, folder: Path) -> DeployReport:
    check_host()
    remove_leftovers()
    seed = secrets.randbelow(2**31) if args.seed is None else args.seed
    log_progress(f"seed {seed}; making wheels, and machines")
    steps = select_steps(args.only)
    has_upgrades = any(step.name in ("broken", "upgrade") for step in steps)
    with ThreadPoolExecutor(1) as pool:
        building = pool.submit(wheels.build, folder / "wheels", for_upgrades=has_upgrades)
        ensure_rootfs()  # if the base system is not cached yet, this mostly waits for a mirror
    built = building.result()
    if any(step.name == "previous" for step in steps):
        wheels.build_previous(folder / wheels.PREVIOUS_SOURCE)
        wheels.build_distant(folder / wheels.DISTANT_RELEASE, built.first)
    fleet = Fleet(ALL)
    try:
        with fleet.network.enter_hub_namespace():
            if not all(step.is_standalone for step in steps):
                fleet.boot([*NODES, *FRONTENDS])
            trial = Scenario(fleet, built, folder, seed)
            try:
                report = asyncio.run(trial.run(steps))
            finally:
                trial.save_journals()
    finally:
        fleet.close()
    if not report.passed or args.dir:
        report.folder = str(folder)
    return report


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        prog="python -m tests.deploy", description="A cluster's life on machines that boot."
    )
    parser.add_argument("--seed", type=int, help="of the clients and the kills; default: a new one, printed first")
    parser.add_argument("--dir", type=Path, help="keep logs, histories and journals here, also if it passes")
    parser.add_argument("--json", action="store_true", help="print the report as JSON")
    parser.add_argument("--cleanup", action="store_true", help="remove what runs that died have left behind, and end")
    parser.add_argument(
        "--only",
        nargs="+",
        default=[],
        choices=[step.name for step in STEPS],
        metavar="PHASE",
        help=f"only these, and what they need, to try them out; of {' '.join(step.name for step in STEPS)}",
    )
    return parser


def _raise_interrupt(number: int, frame: object) -> None:
    """Handle SIGTERM like Ctrl-C, so that all cleanup runs."""
    raise KeyboardInterrupt


if __name__ == "__main__":
    sys.exit(main())
