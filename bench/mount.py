"""A set of ``python -m bench``: a mounted store as programs use it, many small files and a large one."""

from __future__ import annotations

import argparse
import os
import random
import subprocess
import sys
import tarfile
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from io import BytesIO
from pathlib import Path
from typing import Final

from bench import gluster, large_file, mountcosts, nfs
from bench.figures import Figure
from bench.machine import MB, MIB
from bench.mountcosts import Mounted
from bench.turns import Turns, folder
from raftfs.testing import LocalCluster

_FILES: Final = 5000
_FILE_BYTES: Final = (100, 4000)
_BLOCK_BYTES: Final = 4096
_AGAIN_S: Final = 5.0
_WAIT_S: Final = 60.0


def mount(options: argparse.Namespace, dir: Path) -> Iterator[Figure]:
    """Programs in a mounted store.

    `tar` unpacks 5,000 small files, `git status` looks at them, `dd` writes and syncs a large file, `cat` reads it, and
    so does a program that wants 4 KiB here and there. Beside them stand a GlusterFS volume with three copies, mounted
    on the same machine, NFS 4 with one copy, by a client in user space, and `raftfs put` and `get`. Processor
    time is that of the mount and all servers together.
    """
    _make_archive(dir / "small.tar")
    large_file.make(dir / "large", options.mib)
    turns = Turns()
    with ExitStack() as stack:
        cluster = stack.enter_context(LocalCluster(nodes=3, dir=dir / "cluster"))
        shared = stack.enter_context(nfs.server(folder(dir, "nfs"))) if nfs.is_here() else None
        volume = stack.enter_context(gluster.volume(folder(dir, "gluster"))) if gluster.is_here() else None
        for number in range(options.rounds):
            with _mounted(cluster, dir / "writes") as ours:
                _measure(turns, "", folder(ours.at, f"{number}"), dir, options.mib)
            with _mounted(cluster, dir / "reads") as ours:  # which has nothing of it in memory
                _measure_reads(turns, "", ours.at / f"{number}" / "large", options.mib)
                turns["cold status"].append(_git_status(ours.at / f"{number}", dir / "git"))
            with _mounted(cluster, dir / "late", "-o", "writeback") as ours:
                turns["late"].append(_FILES / _unpack(dir, folder(ours.at, f"late-{number}")))
            if volume is not None:
                theirs = folder(volume, f"{number}")
                _measure(turns, "their ", theirs, dir, options.mib)
                _measure_reads(turns, "their ", theirs / "large", options.mib)
            if shared is not None:
                turns["nfs unpack"].append(_FILES / shared.unpack(dir / "small.tar"))
                _run("mv", shared.files / "small", shared.files / f"{number}")
                _run("cp", dir / "large", shared.files / "large")
                turns["nfs read"].append(_rate(options.mib, lambda: shared.read("large")))
            command = [sys.executable, "-m", "raftfs_cli", "--endpoint", cluster.url]
            turns["put"].append(_rate(options.mib, lambda: _run(*command, "put", dir / "large", f"/put-{number}")))  # noqa: B023
            turns["get"].append(_rate(options.mib, lambda: _run(*command, "get", f"/put-{number}", dir / "got")))  # noqa: B023
            (dir / "got").unlink()
    _measure_costs(turns, dir, options.rounds)
    them = "GlusterFS"
    yield Figure(f"tar x of {_FILES:,} files", "/s", turns["unpack"], them, turns["their unpack"], wanted=0.8)
    yield Figure("the same with -o writeback", "/s", turns["late"], them, turns["their unpack"], wanted=2.0)
    yield Figure("the same", "/s", turns["late"], "NFS, one copy", turns["nfs unpack"])
    yield Figure("git status of them", "s", turns["status"], them, turns["their status"], least=True)
    yield Figure("the same on a new mount", "s", turns["cold status"], them, turns["their status"], wanted=None)
    yield Figure(f"dd of {options.mib} MiB", "MB/s", turns["write"], "raftfs put", turns["put"], wanted=0.8)
    yield Figure("the same", "MB/s", turns["write"], them, turns["their write"])
    yield Figure(f"cat of {options.mib} MiB", "MB/s", turns["read"], "raftfs get", turns["get"], wanted=0.8)
    yield Figure("the same", "MB/s", turns["read"], them, turns["their read"])
    yield Figure("the same", "MB/s", turns["read"], "NFS, one copy", turns["nfs read"])
    yield Figure("4 KiB of it, read here and there", "/s", turns["near"], them, turns["their near"])
    yield Figure("4 KiB of it, written and synced", "/s", turns["sync"], them, turns["their sync"])
    yield from mountcosts.figures(turns, options.mib)


def _measure(turns: Turns, whose: str, place: Path, dir: Path, mib: int) -> None:
    turns[f"{whose}unpack"].append(_FILES / _unpack(dir, place))
    _git_add(place, dir / "git")
    turns[f"{whose}status"].append(_git_status(place, dir / "git"))
    write = ("dd", f"if={dir / 'large'}", f"of={place / 'large'}", "bs=1M", "conv=fsync", "status=none")
    turns[f"{whose}write"].append(_rate(mib, lambda: _run(*write)))
    turns[f"{whose}sync"].append(_sync_again_and_again(place / "large"))


def _measure_costs(turns: Turns, dir: Path, rounds: int) -> None:
    """On a new cluster, in which nothing goes on in the background."""
    with LocalCluster(nodes=3, dir=dir / "costs") as cluster:
        with _mounted(cluster, dir / "reads") as ours:
            for number in range(rounds):
                mountcosts.listing(turns, cluster, ours, f"listed-{number}")
                mountcosts.inserts(turns, cluster, ours, f"db-{number}")
            _run("cp", dir / "large", ours.at / "large")
            mountcosts.blocks(turns, cluster, ours, ours.at / "large")
        with _mounted(cluster, dir / "reads") as ours:
            mountcosts.memory(turns, cluster, ours, "many")
        with _mounted(cluster, dir / "late", "-o", "writeback") as ours:
            mountcosts.memory_of_making(turns, ours, "made")


def _measure_reads(turns: Turns, whose: str, path: Path, mib: int) -> None:
    _forget(path)
    turns[f"{whose}read"].append(_rate(mib, lambda: _run("cat", path)))
    _forget(path)
    turns[f"{whose}near"].append(_read_here_and_there(path))


@contextmanager
def _mounted(cluster: LocalCluster, at: Path, *options: str) -> Iterator[Mounted]:
    """Mount the store at a directory, in a process of its own."""
    at.mkdir(exist_ok=True)
    command = [sys.executable, "-m", "raftfs_cli", "mount", "--foreground", cluster.url, str(at), *options]
    with subprocess.Popen(command, stderr=subprocess.DEVNULL) as process:
        deadline = time.monotonic() + _WAIT_S
        while not os.path.ismount(at):
            if process.poll() is not None or time.monotonic() > deadline:
                raise RuntimeError(f"{at} was not mounted")
            time.sleep(0.02)
        try:
            yield Mounted(at, process.pid)
        finally:
            process.terminate()


def _make_archive(path: Path) -> None:
    draw = random.Random(1)
    with tarfile.open(path, "w") as archive:
        for number in range(_FILES):
            data = draw.randbytes(draw.randint(*_FILE_BYTES))
            entry = tarfile.TarInfo(f"small/{number // 50}/{number}")
            entry.size, entry.mtime = len(data), int(time.time())
            archive.addfile(entry, BytesIO(data))


def _seconds(call: Callable[[], object]) -> float:
    begun = time.perf_counter()
    call()
    return time.perf_counter() - begun


def _rate(mib: int, call: Callable[[], object]) -> float:
    return mib * MIB / MB / _seconds(call)


def _run(*command: str | Path) -> None:
    subprocess.run(command, check=True, stdout=subprocess.DEVNULL)


def _unpack(dir: Path, place: Path) -> float:
    return _seconds(lambda: _run("tar", "--extract", "--file", dir / "small.tar", "--directory", place))


def _git(place: Path, index: Path, *words: str) -> None:
    """Run git. The index is on the disk, so only the files themselves are read from the store."""
    _run("git", f"--git-dir={index}", f"--work-tree={place / 'small'}", *words)


def _git_add(place: Path, index: Path) -> None:
    _run("rm", "--recursive", "--force", index)
    _git(place, index, "init", "--quiet")
    _git(place, index, "add", ".")


def _git_status(place: Path, index: Path) -> float:
    return _seconds(lambda: _git(place, index, "status", "--short"))


def _forget(path: Path) -> None:
    """Make the kernel drop its cached pages of a file."""
    with path.open("rb") as file:
        os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


def _sync_again_and_again(path: Path) -> float:
    """Return how many small pieces per second can be written to a file and synced, as a database does."""
    draw, count, size = random.Random(1), 0, path.stat().st_size
    with path.open("r+b", buffering=0) as file:
        begun = time.monotonic()
        while (elapsed_s := time.monotonic() - begun) < _AGAIN_S:
            os.pwrite(file.fileno(), draw.randbytes(_BLOCK_BYTES), draw.randrange(size // _BLOCK_BYTES) * _BLOCK_BYTES)
            os.fsync(file.fileno())
            count += 1
    return count / elapsed_s


def _read_here_and_there(path: Path) -> float:
    draw, count, size = random.Random(1), 0, path.stat().st_size
    with path.open("rb", buffering=0) as file:
        begun = time.monotonic()
        while (elapsed_s := time.monotonic() - begun) < _AGAIN_S:
            os.pread(file.fileno(), _BLOCK_BYTES, draw.randrange(size // _BLOCK_BYTES) * _BLOCK_BYTES)
            count += 1
    return count / elapsed_s
