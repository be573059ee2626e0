"""``python -m tests.kubernetes``: the Kubernetes test (tests/README.md). Requires root.

Exit codes: 0 passed; 1 failed; 2 cannot run on this machine.
"""

import argparse
import asyncio
import secrets
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Final

from tests.deploy.harness import fleet
from tests.deploy.scenario.runner import PhaseSpec, log_progress
from tests.fault_injection.nemesis.machine import CannotRun
from tests.kubernetes import phases
from tests.kubernetes.harness import images, node, programs, sandbox, volumes
from tests.kubernetes.harness.cluster import Kubernetes
from tests.kubernetes.scenario import TEST, KubernetesScenario
from tests.support import releases
from tests.support.next_release import NEXT_EDITS, build_release

_FAILED: Final = 1
_CANNOT_RUN: Final = 2
_INTERRUPTED: Final = 130


def main(arguments: Sequence[str]) -> int:
    args = _parser().parse_args(arguments)
    if args.inside:
        return asyncio.run(_run_phases(args.inside, args.seed, args.only))
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    folder = Path(tempfile.mkdtemp(prefix="raftfs-kubernetes-"))
    exit_code = _FAILED
    try:
        exit_code = _run_groups(folder, args.seed, phases.select(args.only))
    except CannotRun as error:
        log_progress(f"DID NOT RUN: {error}", TEST)
        exit_code = _CANNOT_RUN
    except KeyboardInterrupt:
        log_progress("interrupted; there is no verdict", TEST)
        exit_code = _INTERRUPTED
    finally:
        started = list(folder.glob("*/node"))
        if started and exit_code not in (0, _INTERRUPTED):
            for path in (folder / "images", *(one / "lib" for one in started)):
                shutil.rmtree(path, ignore_errors=True)
            log_progress(f"the logs are in {folder}", TEST)
        else:
            shutil.rmtree(folder, ignore_errors=True)
    return exit_code


def _run_groups(folder: Path, seed: int, groups: Sequence[Sequence[PhaseSpec]]) -> int:
    fleet.check_host()
    for program in ("helm", "kubelet", "containerd", "openssl", "restic"):
        programs.find(program)
    if not releases.has_release(releases.PREVIOUS):
        raise CannotRun("the history of this clone lacks the last release: run git fetch --unshallow")
    fleet.remove_leftovers()
    log_progress("building the images", TEST)
    archive = images.ImageArchive(folder / "images/layout")
    images.add_pause(archive, node.PAUSE_IMAGE)
    images.add_restic(archive)
    image = images.add_raftfs(archive, images.TAG)
    build_release(folder / "images/next", *NEXT_EDITS)
    images.add_release(archive, images.NEXT_TAG, folder / "images/next", image)
    images.add_previous_release(archive, folder / "images/previous", image)
    passed = _run_concurrently(folder, archive, seed, groups)
    log_progress(f"{passed} of {len(groups)} groups of phases have passed", TEST)
    return 0 if passed == len(groups) else _FAILED


def _run_concurrently(
    folder: Path, archive: images.ImageArchive, seed: int, groups: Sequence[Sequence[PhaseSpec]]
) -> int:
    """Return how many groups have passed. They run at the same time, because their phases mostly wait."""
    passed = 0
    with ExitStack() as everything:
        running = {}
        for group in groups:
            stack = everything.enter_context(ExitStack())
            process = stack.enter_context(_start(folder / group[-1].name, archive, seed, group))
            running[process] = stack
        while running:
            time.sleep(1)
            for process in [one for one in running if one.poll() is not None]:
                running.pop(process).close()  # an idle Kubernetes uses CPU time too
                if process.returncode == 0:
                    passed += 1
    return passed


@contextmanager
def _start(
    folder: Path, archive: images.ImageArchive, seed: int, group: Sequence[PhaseSpec]
) -> Iterator[subprocess.Popen[bytes]]:
    """Start a Kubernetes, and in it a process that runs the phases."""
    log_progress("starting Kubernetes", TEST)
    folder.mkdir()
    arguments = [f"--seed={seed}", f"--inside={folder}", "--only", *(phase.name for phase in group)]
    with sandbox.start(folder / "node") as running:
        running.import_images(archive.folder)
        command = running.command(sys.executable, "-m", "tests.kubernetes", *arguments)
        yield subprocess.Popen(command, start_new_session=True)


async def _run_phases(folder: Path, seed: int, only: Sequence[str]) -> int:
    log_progress(f"seed {seed}", TEST)
    kubernetes = Kubernetes(folder, "default")
    await volumes.create(kubernetes, folder / "volumes")
    report = await KubernetesScenario(kubernetes, seed).run(phases.select(only)[0])
    print(report.text(), flush=True)
    return 0 if report.passed else _FAILED


def _parser() -> argparse.ArgumentParser:
    names = [phase.name for phase in phases.PHASES]
    parser = argparse.ArgumentParser(
        prog="python -m tests.kubernetes", description="Test the Helm chart and the CSI driver on a real Kubernetes."
    )
    parser.add_argument("--seed", type=int, default=secrets.randbelow(2**31), help="for the clients; default: random")
    parser.add_argument(
        "--only",
        nargs="+",
        default=[],
        choices=names,
        metavar="PHASE",
        help=f"run only these phases and their prerequisites: {' '.join(names)}",
    )
    parser.add_argument("--inside", type=Path, help=argparse.SUPPRESS)  # this program again, in Kubernetes' namespaces
    return parser


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
