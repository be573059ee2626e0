"""Runs random operations on mounts for a given time, to find lost or mixed-up data:

    python -m tests.interfaces.mount.model_checking.checker --minutes 60
    python -m tests.interfaces.mount.model_checking.checker --seed 17 --kind together

It starts its own cluster, whose frontend has two workers, and mounts that share a disk cache. Each mismatch is printed
with the operations that led to it. The exit status is the number of failed checks, at most 100.
"""

import argparse
import os
import random
import shutil
import signal
import sqlite3
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from types import FrameType
from typing import Final, NamedTuple

from raftfs import Client, LocalCluster
from tests.interfaces.mount.conftest import MountProcess
from tests.interfaces.mount.model_checking.frozen_lock_holder import FrozenHolderCheck
from tests.interfaces.mount.model_checking.shared_cache import SharedCache, shared_cache
from tests.interfaces.mount.model_checking.single_mount import SingleMountCheck
from tests.interfaces.mount.model_checking.trace import Difference, fsync_directory
from tests.interfaces.mount.model_checking.two_mounts import TwoMountCheck

_HANG_TIMEOUT_S: Final = 300
_SEEDS_PER_CACHE_USE: Final = 10  # many seeds have only small files


class MountPoints(NamedTuple):
    """The mount points: two ordinary mounts, and one with ``-o writeback``."""

    here: Path
    there: Path
    writeback: Path


class Deployment(NamedTuple):
    fs: Client
    mounts: list[MountProcess]
    cache: SharedCache

    @property
    def mount_points(self) -> MountPoints:
        return MountPoints(*(mounted.directory for mounted in self.mounts))


@contextmanager
def deploy(folder: Path) -> Iterator[Deployment]:
    with ExitStack() as stack:
        cluster = stack.enter_context(LocalCluster(nodes=1, workers=2, collect_period_s=0.2))  # compacts constantly
        fs = stack.enter_context(cluster.client())
        cache = stack.enter_context(shared_cache(folder / "cache"))
        mounts = []
        for name, options in {"here": cache.option, "there": cache.option, "late": f"writeback,{cache.option}"}.items():
            mounts.append(MountProcess(folder / name, cluster.url, "-o", options))
            stack.callback(mounts[-1].stop)
        yield Deployment(fs, mounts, cache)


def run_check(kind: str, seed: int, machines: MountPoints, local: Path) -> None:
    """Run one seed of a check, and raise Difference if it fails. ``local`` is a directory on a local disk."""
    name = f"{kind}-{seed}-{os.getpid()}-{time.monotonic_ns()}"
    here, there = (machines.writeback if kind == "writeback" else machines.here) / name, machines.there / name
    here.mkdir()
    (local / name).mkdir()
    if kind == "together":
        TwoMountCheck([str(here), str(there)], seed).run()
    else:
        settle: Callable[[], None] = (lambda: fsync_directory(here)) if kind == "writeback" else (lambda: None)
        SingleMountCheck(str(here), str(there), str(local / name), seed, settle).run()
    shutil.rmtree(local / name)
    shutil.rmtree(here)


def run_frozen_holder_check(seed: int, fs: Client, mounted: MountProcess, other: Path, *, slow: bool = False) -> None:
    """Freeze ``mounted`` while programs hold locks, and raise Difference if a guarantee is violated. ``other`` is
    another mount of the store."""
    name = f"frozen-{seed}-{os.getpid()}-{time.monotonic_ns()}"
    (mounted.directory / name).mkdir()
    FrozenHolderCheck(fs, mounted, mounted.directory / name, other / name, seed, slow=slow).run()
    shutil.rmtree(other / name)


CHECK_KINDS: Final = ("alone", "together", "writeback")
_ALL_KINDS: Final = (*CHECK_KINDS, "frozen")


def main(argv: Sequence[str]) -> int:
    parser = argparse.ArgumentParser(
        prog="python -m tests.interfaces.mount.model_checking.checker", description=__doc__
    )
    parser.add_argument("--minutes", type=float, default=1.0)
    parser.add_argument("--seed", type=int, help="try only this one, for as long")
    parser.add_argument("--kind", choices=_ALL_KINDS, action="append", help="(default: all)")
    arguments = parser.parse_args(argv)
    first = arguments.seed if arguments.seed is not None else random.randrange(10**6)
    end_s, tried, failed = time.monotonic() + 60 * arguments.minutes, 0, 0
    signal.signal(signal.SIGALRM, _raise_on_hang)
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="checker-")))
        os.environ["XDG_STATE_HOME"] = str(folder / "state")  # for the local copies of discarded writes
        deployment = stack.enter_context(deploy(folder))
        fs, mounts, cache = deployment
        machines = deployment.mount_points
        (folder / "local").mkdir()
        stack.enter_context(suppress(KeyboardInterrupt))
        while not tried or time.monotonic() < end_s:
            seed = first if arguments.seed is not None else first + tried
            for kind in arguments.kind or _ALL_KINDS:
                signal.alarm(_HANG_TIMEOUT_S)
                try:
                    if kind == "frozen":
                        run_frozen_holder_check(seed, fs, mounts[2 * (seed % 2)], machines.there, slow=True)
                    else:
                        run_check(kind, seed, machines, folder / "local")
                except (Difference, OSError, sqlite3.Error) as error:
                    failed += 1
                    print(f"\n--kind {kind} --seed {seed}: {type(error).__name__}: {error}", flush=True)
            signal.alarm(0)
            tried += 1
    print(f"{tried} seeds from {first} on, {failed} differences, {cache.uses} uses of the disk cache seen")
    if not cache.uses and tried >= _SEEDS_PER_CACHE_USE and arguments.seed is None and arguments.kind is None:
        print("no read came from the disk cache, which is too few for a verdict")
        failed += 1
    return min(failed, 100)


def _raise_on_hang(number: int, frame: FrameType | None) -> None:
    raise TimeoutError(f"no end after {_HANG_TIMEOUT_S} s")


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
