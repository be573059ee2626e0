"""Sets of ``python -m bench``: a second site that follows."""

from __future__ import annotations

import argparse
import asyncio
import os
import shutil
import subprocess
import time
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Final

from bench import georep, large_file, peers
from bench.figures import Figure
from bench.machine import MB, MIB, dd_seconds
from bench.turns import SMALL_BYTES, fill, folder
from raftfs import Client, limits
from raftfs.client import AsyncClient, Slice
from raftfs.follow.tree_comparison import RemoteTree, diff_trees
from raftfs.testing import LocalCluster
from raftfs.testing.processes import raftfs_command, raftfs_environment

_FILES: Final = 10_000
_TINY_BYTES: Final = 100
_WRITES: Final = 50


def sites(options: argparse.Namespace, dir: Path) -> Iterator[Figure]:
    """A second site.

    Each site is one node, or one brick, and nothing limits the link. Each program is started when the source has
    changed, and its start counts; GlusterFS makes first copies. `rclone sync` goes from the S3
    endpoint of the same source to that of a third cluster, with 16 transfers; so does raftfs to a bucket.
    """
    found: dict[str, dict[str, list[float]]] = {way: {} for way in ("cluster", "bucket", "rclone", "gluster")}
    large_file.make(dir / "large", options.mib)
    (dir / "small").write_bytes(b"x" * SMALL_BYTES)
    delays = []
    for number in range(options.rounds):
        place = folder(dir, str(number))
        for work, file, count in (("first", dir / "small", _FILES), ("large", dir / "large", 1)):
            if (seconds := georep.first_copy_seconds(folder(place, work), file, count)) is not None:
                found["gluster"].setdefault(work, []).append(seconds)
        with _clusters(place, "source", "target", "provider", s3=True) as (source, target, provider):
            for work in _change(source, provider, dir / "large"):
                for way, seconds in _three_ways(source, target, provider).items():
                    found[way].setdefault(work, []).append(seconds)
            _require_same(source, target)
            delays.append(_delay_ms(source, target))
        shutil.rmtree(place)
    for work, title, unit, amount in (
        ("first", f"first copy of {_FILES:,} files of 4 KiB", "/s", _FILES),
        ("more", f"{_FILES:,} more files", "/s", _FILES),
        ("large", f"a file of {options.mib} MiB", "MB/s", options.mib * MIB / MB),
        ("rename", f"a directory of {_FILES:,} files is renamed", "s", None),
    ):
        values = {way: [amount / one if amount else one for one in found[way].get(work, ())] for way in found}
        for name, way, peer, theirs in (
            (title, "cluster", "rclone sync", "rclone"),
            (title, "cluster", "GlusterFS", "gluster"),
            (f"{title}, to a bucket", "bucket", "rclone sync", "rclone"),
        ):
            if theirs == "rclone" or work in ("first", "large"):
                yield Figure(name, unit, values[way], peer, values[theirs], wanted=None, least=amount is None)
    yield Figure("from the answer to a write until the target has it, median", "ms", delays, least=True)


def large_site(options: argparse.Namespace, dir: Path) -> Iterator[Figure]:
    """A large site that follows.

    Each site is one node. The files have 100 bytes, and lie in one directory. The second half of the large file repeats
    the first one, as the disk has to hold both sites: all of it travels, and half of it is written.
    """
    half = options.gb * 10**9 // 2 // limits.CHUNK_BYTES * limits.CHUNK_BYTES + limits.CHUNK_BYTES
    with _clusters(dir, "source", "target") as (source, target), source.client() as client:
        for name, files, title in (
            ("first", options.files, f"first copy of {options.files:,} files"),
            ("more", options.files // 5, f"{options.files // 5:,} more files"),
        ):
            begun = time.monotonic()
            fill(source.url, f"/{name}", files, _TINY_BYTES)
            made, (seconds, mib) = time.monotonic() - begun, _follow(source, target.url)
            note = f"the replicator takes {mib:.0f} MiB"
            yield Figure(title, "/s", [files / seconds], "writing them", [files / made], wanted=None, note=note)
        title = f"comparing {options.files * 6 // 5:,} files"
        yield Figure(title, "s", [_follow(source, target.url, "--compare")[0]], least=True)
        large_file.make(dir / "large", options.mib)
        disk = options.mib * MIB / MB / dd_seconds(dir / "large", dir, copies=1)
        client.write("/huge", (os.urandom(limits.CHUNK_BYTES) for _ in range(half // limits.CHUNK_BYTES)))
        client.compose("/huge", ["/huge", "/huge"])
        seconds, mib = _follow(source, target.url)
        title, note = f"a file of {options.gb} GB", f"the replicator takes {mib:.0f} MiB"
        yield Figure(title, "MB/s", [2 * half / MB / seconds], "dd", [disk], wanted=None, note=note)
        client.compose("/huge", [Slice("/huge", 0, half), os.urandom(MIB // 2), Slice("/huge", half + MIB // 2)])
        yield Figure("half a MiB of that file is overwritten", "s", [_follow(source, target.url)[0]], least=True)
        _require_same(source, target)


@contextmanager
def _clusters(dir: Path, *names: str, s3: bool = False) -> Iterator[list[LocalCluster]]:
    with ExitStack() as stack:
        yield [stack.enter_context(LocalCluster(nodes=1, dir=dir / name, s3=s3)) for name in names]


def _change(source: LocalCluster, provider: LocalCluster, large: Path) -> Iterator[str]:
    """Change the source, and yield the name of each change."""
    with source.client() as client, provider.client() as other:
        client.mkdir("/data")
        for bucket in ("/ours", "/theirs"):
            other.mkdir(bucket)
        for work in ("first", "more"):
            fill(source.url, f"/data/{work}", _FILES, SMALL_BYTES)
            yield work
        client.put(large, "/data/large")
        yield "large"
        client.rename("/data/first", "/data/renamed")
        yield "rename"


def _three_ways(source: LocalCluster, target: LocalCluster, provider: LocalCluster) -> dict[str, float]:
    found = {"cluster": _follow(source, target.url)[0]}
    found["bucket"] = _follow(source, "s3://ours", environment=provider.s3_environment)[0]
    if not peers.lacks("rclone"):
        words = ["rclone", "sync", "--transfers=16", "--checkers=16", "--use-server-modtime", "--update", "--quiet"]
        found["rclone"] = _run([*words, f"{_remote(source)}data", f"{_remote(provider)}theirs"], {})[0]
    return found


def _remote(cluster: LocalCluster) -> str:
    found = cluster.s3_environment
    keys = f"access_key_id='{found['AWS_ACCESS_KEY_ID']}',secret_access_key='{found['AWS_SECRET_ACCESS_KEY']}'"
    return f":s3,provider=Other,list_version=2,endpoint='{found['AWS_ENDPOINT_URL']}',{keys}:"


def _follow(
    source: LocalCluster, to: str, *more: str, environment: Mapping[str, str] | None = None
) -> tuple[float, float]:
    return _run([*raftfs_command(), "follow", "--from", source.url, "--to", to, "--once", *more], environment or {})


def _run(command: list[str], environment: Mapping[str, str]) -> tuple[float, float]:
    """Return the seconds of a program, and the most memory that it had, in MiB."""
    plain = {name: value for name, value in raftfs_environment().items() if not name.startswith("AWS_")}
    begun = time.monotonic()
    process = subprocess.Popen(command, env=plain | dict(environment), stdout=subprocess.DEVNULL)
    _, status, used = os.wait4(process.pid, 0)
    process.returncode = os.waitstatus_to_exitcode(status)
    if process.returncode:
        raise RuntimeError(f"{' '.join(command[:4])} ended with {process.returncode}")
    return time.monotonic() - begun, used.ru_maxrss / 1024


def _delay_ms(source: LocalCluster, target: LocalCluster) -> float:
    command, delays = [*raftfs_command(), "follow", "--from", source.url, "--to", target.url], []
    with (
        subprocess.Popen(command, env=raftfs_environment()) as running,
        Client(source.url) as one,
        Client(target.url) as other,
    ):
        for number in range(_WRITES):
            one.write(f"/{number}", b"x")
            begun = time.monotonic()
            while not other.exists(f"/{number}"):
                time.sleep(0.002)
            delays.append((time.monotonic() - begun) * 1000)
        running.terminate()
    return sorted(delays)[_WRITES // 2]


def _require_same(source: LocalCluster, target: LocalCluster) -> None:
    async def compare() -> None:
        async with AsyncClient(source.url) as one, AsyncClient(target.url) as other:
            async for difference in diff_trees(
                RemoteTree(one, await one.revision()), RemoteTree(other, await other.revision()), "/"
            ):
                raise RuntimeError(f"the sites differ at {(difference.new or difference.old).path}")

    asyncio.run(compare())
