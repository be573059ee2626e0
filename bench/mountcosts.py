"""A part of the set ``mount``: what single tasks cost the mount and the servers, whatever else the machine does."""

from __future__ import annotations

import os
import random
import sqlite3
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import closing
from pathlib import Path
from typing import Final, NamedTuple

from bench.figures import Figure
from bench.machine import MIB, cpu_seconds
from bench.turns import SMALL_BYTES, Turns, fill
from raftfs import limits
from raftfs.testing import LocalCluster

LISTED: Final = 5000
MANY: Final = 50_000
_INSERTS: Final = 200
_BLOCKS: Final = 1000
_FOLDED_BLOCKS: Final = limits.FOLD_PATCHES_MAX + 2 * _BLOCKS  # enough for a fold to begin
_MEMORY_MIB: Final = 128


class Mounted(NamedTuple):
    """A mount's directory and process."""

    at: Path
    pid: int


class Cost(NamedTuple):
    """``cpu_ms``: of the mount and all servers. ``answers``: the mount's calls of ``write``, nearly all of them answers
    to the kernel. ``disk_kib``: written by one node."""

    cpu_ms: float
    entries: float
    answers: float
    disk_kib: float


def _counter(pid: int, file: str, name: str) -> int:
    lines = Path(f"/proc/{pid}/{file}").read_text().splitlines()
    return next(int(line.split()[1]) for line in lines if line.startswith(f"{name}:"))


def _totals(cluster: LocalCluster, mount: Mounted) -> Cost:
    pids = {name: pid for name in cluster.servers if (pid := cluster.pid(name)) is not None}
    with cluster.client() as fs:
        entries = max(member.applied_index or 0 for member in fs.cluster_status().members)
    written = sum(_counter(pids[name], "io", "write_bytes") for name in cluster.nodes) / len(cluster.nodes)
    cpu_s = sum(map(cpu_seconds, (mount.pid, *pids.values())))
    return Cost(cpu_s * 1000, entries, _counter(mount.pid, "io", "syscw"), written / 1024)


def _cost(cluster: LocalCluster, mount: Mounted, times: int, work: Callable[[], object]) -> Cost:
    """Return what work costs, for each of ``times`` parts."""
    before = _totals(cluster, mount)
    work()
    return Cost(*((end - begin) / times for begin, end in zip(before, _totals(cluster, mount), strict=True)))


def _list(folder: Path) -> None:
    subprocess.run(["ls", "-l", folder], check=True, stdout=subprocess.DEVNULL)


def listing(turns: Turns, cluster: LocalCluster, mount: Mounted, name: str) -> None:
    """``ls -l`` of a directory that the mount has not seen."""
    fill(cluster.url, f"/{name}", LISTED, 100)
    cost = _cost(cluster, mount, LISTED, lambda: _list(mount.at / name))
    turns["ls cpu"].append(cost.cpu_ms)
    turns["ls answers"].append(cost.answers)


def memory(turns: Turns, cluster: LocalCluster, mount: Mounted, name: str) -> None:
    """The most memory of a new mount that lists many files."""
    fill(cluster.url, f"/{name}", MANY, 100)
    _list(mount.at / name)
    turns["memory listed"].append(_counter(mount.pid, "status", "VmHWM") * 1024 / MIB)


def memory_of_making(turns: Turns, mount: Mounted, name: str) -> None:
    """The same for one that makes them, with ``-o writeback``."""
    (mount.at / name).mkdir()
    for number in range(MANY):
        (mount.at / name / f"{number}").write_bytes(b"x" * 100)
    turns["memory made"].append(_counter(mount.pid, "status", "VmHWM") * 1024 / MIB)


def inserts(turns: Turns, cluster: LocalCluster, mount: Mounted, name: str) -> None:
    """Transactions of SQLite with one row each, with its default, the rollback journal."""
    (mount.at / name).mkdir()
    with closing(sqlite3.connect(mount.at / name / "db", isolation_level=None)) as db:
        db.execute("CREATE TABLE line (text TEXT)")
        rows = [("x" * 500,)] * _INSERTS
        cost = _cost(cluster, mount, _INSERTS, lambda: db.executemany("INSERT INTO line VALUES (?)", rows))
    turns["insert cpu"].append(cost.cpu_ms)
    turns["insert entries"].append(round(cost.entries, 1))  # the rest are renewals of the lease


def blocks(turns: Turns, cluster: LocalCluster, mount: Mounted, path: Path) -> None:
    """Synced blocks at random places of a large file: a few, and then so many that their folding counts, too."""
    draw, places = random.Random(2), path.stat().st_size // SMALL_BYTES
    with path.open("r+b", buffering=0) as file, cluster.client() as fs:

        def write(count: int) -> None:
            for _ in range(count):
                os.pwrite(file.fileno(), draw.randbytes(SMALL_BYTES), draw.randrange(places) * SMALL_BYTES)
                os.fsync(file.fileno())

        def write_until_folded() -> None:
            write(_FOLDED_BLOCKS)
            while _cost(cluster, mount, 1, lambda: time.sleep(2)).entries > 1:
                pass

        def put() -> None:
            for number in range(_BLOCKS):
                fs.write(f"/put-{number}", draw.randbytes(SMALL_BYTES))

        for kind, times, work in (
            ("put", _BLOCKS, put), ("block", _BLOCKS, lambda: write(_BLOCKS)),
            ("folded", _FOLDED_BLOCKS, write_until_folded),
        ):  # fmt: skip
            cost = _cost(cluster, mount, times, work)
            turns[f"{kind} cpu"].append(cost.cpu_ms)
            turns[f"{kind} disk"].append(cost.disk_kib)


def figures(turns: Turns, mib: int) -> Iterator[Figure]:
    def at_most(work: str, unit: str, name: str, target: float) -> Figure:
        return Figure(work, unit, turns[name], target=target, least=True)

    def beside_put(work: str, unit: str, name: str, target: float | None = None) -> Figure:
        theirs = turns[f"put {name.split()[1]}"]
        return Figure(work, unit, turns[name], "a put of 4 KiB", theirs, wanted=None, target=target, least=True)

    yield at_most(f"ls -l of {LISTED:,} files, processor time for each", "ms", "ls cpu", 0.12)
    yield at_most("the same, requests of the kernel", "", "ls answers", 0.4)
    yield at_most("a SQLite insert, rollback journal, log entries", "", "insert entries", 4)
    yield at_most("the same, processor time", "ms", "insert cpu", 40)
    yield beside_put(f"4 KiB written and synced in {mib} MiB, processor time", "ms", "block cpu", 10)
    yield beside_put("the same, written on each disk", "KiB", "block disk")
    yield beside_put("the same with their folding, processor time", "ms", "folded cpu", 10)
    yield beside_put("the same with their folding, written on each disk", "KiB", "folded disk")
    yield at_most(f"memory of a mount that lists {MANY:,} files", "MiB", "memory listed", _MEMORY_MIB)
    yield at_most("the same for making them, with -o writeback", "MiB", "memory made", _MEMORY_MIB)
