"""The workload: concurrent clients that operate on the same few files through all servers and record every result.

A work directory holds either one file (read, write, compare-and-swap, create, delete) or several that are also renamed
and listed. Work directories are rotated to keep each part of the history short enough for the checker.
"""

import asyncio
import math
import random
import time
import uuid
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass
from typing import Any, Final, Literal

import aiohttp

from tests.fault_injection.checkers import history as h
from tests.fault_injection.nemesis.open_files import STORED, OpenFileWriter
from tests.fault_injection.nemesis.operations import ClientResults, RecordingClient, TargetServers
from tests.fault_injection.nemesis.s3_reads import S3Gateways, S3Reader

OPERATIONS_PER_DIR: Final = 300
_THINK_TIME_S: Final[dict[str, float]] = {"register": 0.04, "files": 0.04, "large": 1.5}
_LARGE_WRITES_MAX: Final = 60
"""After this many large writes, only small files are written: old versions are retained, and the disks are small."""

_FILE_NAMES: Final = ("a", "b", "c", "d")
_S3_THINK_TIME_S: Final = 0.05
_S3_READ_WEIGHTS: Final[dict[str, int]] = {"register": 10, "files": 10, "large": 1}
_S3_FINAL_ATTEMPTS: Final = 5

WorkDirKind = Literal["register", "files", "large"]
WORKDIR_KINDS: Final[tuple[WorkDirKind, ...]] = ("register", "register", "files", "large")


@dataclass
class WorkDir:
    path: str
    kind: WorkDirKind
    operations: int = 0

    @property
    def files(self) -> list[str]:
        names = _FILE_NAMES if self.kind == "files" else _FILE_NAMES[:1]
        return [f"{self.path}/{name}" for name in names]


class Workload:
    """The ``count`` concurrent clients of a run. ``think_factor`` scales their wait between two operations. It is
    an anomaly if a directory cannot be created for ``outage_s_max``."""

    def __init__(
        self, servers: TargetServers, seed: int, count: int, think_factor: float = 1.0, *, outage_s_max: float = 60.0
    ) -> None:
        self._outage_s_max = outage_s_max
        self.results = ClientResults()
        self.workdirs: list[WorkDir] = []
        self._servers, self._seed, self._count, self._think_factor = servers, seed, count, think_factor
        self._active_dirs: dict[int, WorkDir] = {}
        self._rotation_locks: dict[int, asyncio.Lock] = {number: asyncio.Lock() for number in range(len(WORKDIR_KINDS))}
        self._tasks: list[asyncio.Task[None]] = []
        self._large_writes = 0

    def start(self) -> None:
        self._tasks = [asyncio.create_task(self._run_client(number)) for number in range(self._count)]

    def start_s3_readers(self, gateways: S3Gateways) -> None:
        """After ``start``, add one client for each gateway. They only read, so a gateway that hangs delays no write."""
        self._tasks += [asyncio.create_task(self._run_s3_reader(gateways, name)) for name in gateways.urls]

    def start_open_file_writer(self, client_options: Mapping[str, Any]) -> None:
        """After ``start``, add a client that uses the library, and connects with these arguments."""
        self._tasks.append(asyncio.create_task(self._run_open_file_writer(client_options)))

    async def stop(self) -> None:
        """Start no new operations, and wait for those in flight. Re-raise the error of a client that failed.

        The clients must not use aiohttp's total timeout, which swallows a cancellation that coincides with it.
        """
        for task in self._tasks:
            task.cancel()
        for result in await asyncio.gather(*self._tasks, return_exceptions=True):
            if isinstance(result, Exception):
                raise result

    async def read_all_files(self) -> None:
        """Read every file through every node, in random node order, and add the reads to the history."""
        rng = random.Random(f"last/{self._seed}")
        client = RecordingClient("last", self._servers, self.results, rng)
        try:
            for workdir in self.workdirs:
                for node in rng.sample(self._servers.initial_nodes, len(self._servers.initial_nodes)):
                    if workdir.kind == "files":
                        await client.execute(h.Names(workdir.path), only=node)
                    for path in workdir.files:
                        await client.execute(h.Read(path), only=node)
        finally:
            await client.close()

    async def find_unavailable_gateways(self, gateways: S3Gateways) -> list[str]:
        """Read the newest files through every gateway, and return those that keep failing."""
        reader = S3Reader("last", gateways, self.results, random.Random(f"last-s3/{self._seed}"))

        async def read(path: str, gateway: str) -> bool:
            for _ in range(_S3_FINAL_ATTEMPTS):
                if await reader.read(path, gateway):
                    return True
            return False

        paths = [path for workdir in self._active_dirs.values() for path in workdir.files]
        try:
            return [name for name in gateways.urls if not all([await read(path, name) for path in paths])]
        finally:
            await reader.close()

    async def _run_s3_reader(self, gateways: S3Gateways, name: str) -> None:
        rng = random.Random(f"client/{self._seed}/{name}")
        reader = S3Reader(name, gateways, self.results, rng)
        try:
            while True:
                await asyncio.sleep(rng.expovariate(1 / _S3_THINK_TIME_S) * self._think_factor)
                if workdirs := list(self._active_dirs.values()):
                    (workdir,) = rng.choices(workdirs, [_S3_READ_WEIGHTS[each.kind] for each in workdirs])
                    await reader.read(rng.choice(workdir.files), name)
        finally:
            await reader.close()

    async def _run_open_file_writer(self, client_options: Mapping[str, Any]) -> None:
        rng = random.Random(f"client/{self._seed}/open")
        workdir = WorkDir("/cell-open-register", "register")
        (path,) = workdir.files
        await self._create_directory(workdir.path, rng)
        self.workdirs.append(workdir)
        reader = RecordingClient("open", self._servers, self.results, rng)
        urls = [self._servers.urls[node] for node in self._servers.initial_nodes]
        writer = OpenFileWriter(urls, client_options, self.results, rng)
        task: asyncio.Task[None] | None = None
        try:
            while self.results.responses[STORED] < _LARGE_WRITES_MAX:
                seen, etag = await reader.execute(h.Read(path))
                if seen is not None:
                    task = asyncio.create_task(writer.write(path, seen, etag))
                    await asyncio.shield(task)
                await asyncio.sleep(rng.expovariate(1 / _THINK_TIME_S["large"]))
        except asyncio.CancelledError:
            if task is not None:
                await task
        finally:
            await reader.close()
            await writer.close()

    async def _run_client(self, number: int) -> None:
        rng = random.Random(f"client/{self._seed}/{number}")
        client = RecordingClient(f"c{number}", self._servers, self.results, rng)
        # One client in four works only on large files, which are slow.
        slots = [slot for slot, kind in enumerate(WORKDIR_KINDS) if (kind == "large") == (number % 4 == 3)]
        task: asyncio.Task[None] | None = None
        try:
            while True:
                workdir = await self._get_or_rotate_workdir(rng.choice(slots), rng)
                workdir.operations += 1
                task = asyncio.create_task(
                    _run_random_operation(client, workdir, self._pick_file_size(workdir, rng), rng)
                )
                await asyncio.shield(task)
                await asyncio.sleep(rng.expovariate(1 / _THINK_TIME_S[workdir.kind]) * self._think_factor)
        except asyncio.CancelledError:
            if task is not None:
                await task  # a write in flight must be recorded, whatever its result
        finally:
            await client.close()

    async def _get_or_rotate_workdir(self, slot: int, rng: random.Random) -> WorkDir:
        async with self._rotation_locks[slot]:
            workdir = self._active_dirs.get(slot)
            if workdir is None or workdir.operations >= OPERATIONS_PER_DIR:
                workdir = WorkDir(f"/cell-{len(self.workdirs)}-{WORKDIR_KINDS[slot]}", WORKDIR_KINDS[slot])
                await self._create_directory(workdir.path, rng)
                self._active_dirs[slot] = workdir
                self.workdirs.append(workdir)
            return workdir

    def _pick_file_size(self, workdir: WorkDir, rng: random.Random) -> int:
        """Return a size in bytes: small enough for the log, one chunk, or several chunks for a large file."""
        if workdir.kind == "large" and self._large_writes < _LARGE_WRITES_MAX:
            self._large_writes += 1
            return rng.randrange(4_300_000, 9_000_000)
        return rng.randrange(20, 4_000) if rng.random() < 0.9 else rng.randrange(60_000, 200_000)

    async def _create_directory(self, path: str, rng: random.Random) -> None:
        """Create a directory, retrying until it succeeds. Record an anomaly if that takes long without full disks."""
        headers = {**self._servers.headers, "Idempotency-Key": str(uuid.uuid4()), "Raftfs-Timeout": "3"}
        end = time.monotonic() + self._outage_s_max
        async with aiohttp.ClientSession(timeout=aiohttp.ClientTimeout(connect=1)) as session:
            while True:
                url = f"{self._servers.urls[self._servers.pick_server(rng)]}/v1/dirs{path}"
                with suppress(aiohttp.ClientError, TimeoutError):
                    async with asyncio.timeout(4), session.put(url, headers=headers, ssl=self._servers.tls) as response:
                        if response.status in (200, 201):
                            return
                        if response.status == 507:
                            end = time.monotonic() + self._outage_s_max
                if time.monotonic() > end:
                    self.results.anomalies.append(f"{path} could not be created in {self._outage_s_max:g} s")
                    end = math.inf
                await asyncio.sleep(0.2)


async def _run_random_operation(client: RecordingClient, workdir: WorkDir, size: int, rng: random.Random) -> None:
    path, other = rng.sample(workdir.files, 2) if workdir.kind == "files" else (workdir.files[0], "")
    value, roll = uuid.UUID(int=rng.getrandbits(128)).hex[:16], rng.random()
    if workdir.kind == "files" and roll >= 0.9:
        await _run_transaction(client, path, other, value, size, rng)
    elif workdir.kind == "files":
        await client.execute(_pick_file_operation(roll, workdir.path, path, other, value, rng), size=size)
    elif roll < 0.45:
        await client.execute(h.Read(path))
    elif roll < 0.65:
        await client.execute(h.Write(path, value), size=size)
    elif roll < 0.85:
        expected, etag = await client.execute(h.Read(path))
        if expected is not None and etag is not None:
            await client.execute(h.Swap(path, expected, value), size=size, etag=etag)
    elif roll < 0.92:
        await client.execute(h.Create(path, value), size=size)
    else:
        await client.execute(h.Delete(path))


async def _run_transaction(
    client: RecordingClient, path: str, other: str, value: str, size: int, rng: random.Random
) -> None:
    """Change two files in one transaction, on condition that the first one has not changed since it was read."""
    seen, etag = await client.execute(h.Read(path))
    if seen is None:
        return
    change = rng.choice((h.Delete(other), h.Create(other, value[::-1]), h.Rename(path, other, replace=True)))
    when = ((path, None if seen == h.MISSING else seen),)
    await client.execute(h.Transaction(when, (h.Write(path, value), change)), size=size, etag=etag)


def _pick_file_operation(roll: float, directory: str, path: str, other: str, value: str, rng: random.Random) -> h.Call:
    if roll < 0.20:
        return h.Read(path)
    if roll < 0.45:
        return h.Names(directory)
    if roll < 0.62:
        return h.Write(path, value)
    if roll < 0.70:
        return h.Create(path, value)
    if roll < 0.80:
        return h.Delete(path)
    return h.Rename(path, other, replace=rng.random() < 0.5)
