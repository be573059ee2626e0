"""The workload: concurrent clients that operate on the same few files through all servers and record every result.

A work directory holds either one file (read, write, compare-and-swap, create, delete) or several that are also renamed
and listed. Work directories are rotated to keep each part of the history short enough for the checker.
"""

from __future__ import annotations

import asyncio
import math
import random
import time
import uuid
from contextlib import suppress
from dataclasses import dataclass
from typing import Final, Literal

import aiohttp

from raftfs.fault_injection.checkers import history as h
from raftfs.fault_injection.nemesis.operations import Notes, RecordingClient, Targets

CELL_OPERATIONS: Final = 300
_THINK_S: Final[dict[str, float]] = {"register": 0.04, "files": 0.04, "large": 1.5}
_LARGE_WRITES_MAX: Final = 60
"""After this many large writes, only small files are written: old versions are retained, and the disks are small."""

_NAMES: Final = ("a", "b", "c", "d")
_MAKE_DIRECTORY_S_MAX: Final = 60.0

Kind = Literal["register", "files", "large"]
KINDS: Final[tuple[Kind, ...]] = ("register", "register", "files", "large")


@dataclass
class Cell:
    path: str
    kind: Kind
    used: int = 0

    @property
    def files(self) -> list[str]:
        names = _NAMES if self.kind == "files" else _NAMES[:1]
        return [f"{self.path}/{name}" for name in names]


class Clients:
    """The ``count`` concurrent clients of a run. ``think_factor`` scales their wait between two operations."""

    def __init__(self, servers: Targets, seed: int, count: int, pause: float = 1.0) -> None:
        self.notes = Notes()
        self.cells: list[Cell] = []
        self._servers, self._seed, self._count, self._pause = servers, seed, count, pause
        self._now: dict[int, Cell] = {}
        self._renewing: dict[int, asyncio.Lock] = {number: asyncio.Lock() for number in range(len(KINDS))}
        self._tasks: list[asyncio.Task[None]] = []
        self._large_writes = 0

    def begin(self) -> None:
        self._tasks = [asyncio.create_task(self._run_client(number)) for number in range(self._count)]

    async def end(self) -> None:
        """Start no new operations, and wait for those in flight. Re-raise the error of a client that failed."""
        for task in self._tasks:
            task.cancel()
        for result in await asyncio.gather(*self._tasks, return_exceptions=True):
            if isinstance(result, Exception):
                raise result

    async def read_all(self) -> None:
        """Read every file through every node, in random node order, and add the reads to the history."""
        dice = random.Random(f"last/{self._seed}")
        client = RecordingClient("last", self._servers, self.notes, dice)
        try:
            for cell in self.cells:
                for node in dice.sample(self._servers.first, len(self._servers.first)):
                    if cell.kind == "files":
                        await client.do(h.Names(cell.path), only=node)
                    for path in cell.files:
                        await client.do(h.Read(path), only=node)
        finally:
            await client.close()

    async def _run_client(self, number: int) -> None:
        dice = random.Random(f"client/{self._seed}/{number}")
        client = RecordingClient(f"c{number}", self._servers, self.notes, dice)
        # One client in four works only on large files, which are slow.
        slots = [slot for slot, kind in enumerate(KINDS) if (kind == "large") == (number % 4 == 3)]
        working: asyncio.Task[None] | None = None
        try:
            while True:
                cell = await self._cell(dice.choice(slots), dice)
                cell.used += 1
                working = asyncio.create_task(_do_random_operation(client, cell, self._size(cell, dice), dice))
                await asyncio.shield(working)
                await asyncio.sleep(dice.expovariate(1 / _THINK_S[cell.kind]) * self._pause)
        except asyncio.CancelledError:
            if working is not None:
                await working  # a write in flight must be recorded, whatever its result
        finally:
            await client.close()

    async def _cell(self, slot: int, dice: random.Random) -> Cell:
        async with self._renewing[slot]:
            cell = self._now.get(slot)
            if cell is None or cell.used >= CELL_OPERATIONS:
                cell = Cell(f"/cell-{len(self.cells)}-{KINDS[slot]}", KINDS[slot])
                await self._make_directory(cell.path, dice)
                self._now[slot] = cell
                self.cells.append(cell)
            return cell

    def _size(self, cell: Cell, dice: random.Random) -> int:
        """Return a size in bytes: up to 32 KiB (stored in the log), one chunk, or several chunks for a large file."""
        if cell.kind == "large" and self._large_writes < _LARGE_WRITES_MAX:
            self._large_writes += 1
            return dice.randrange(4_300_000, 9_000_000)
        return dice.randrange(20, 4_000) if dice.random() < 0.9 else dice.randrange(33_000, 200_000)

    async def _make_directory(self, path: str, dice: random.Random) -> None:
        """Create a directory, retrying until that succeeds. A long delay is an anomaly unless the disks are full."""
        headers = {**self._servers.headers, "Idempotency-Key": str(uuid.uuid4()), "Raftfs-Timeout": "3"}
        end = time.monotonic() + _MAKE_DIRECTORY_S_MAX
        async with aiohttp.ClientSession(timeout=aiohttp.ClientTimeout(total=4, connect=1)) as session:
            while True:
                url = f"{self._servers.urls[self._servers.pick(dice)]}/v1/dirs{path}"
                with suppress(aiohttp.ClientError, TimeoutError):
                    async with session.put(url, headers=headers, ssl=self._servers.tls) as response:
                        if response.status in (200, 201):
                            return
                        if response.status == 507:
                            end = time.monotonic() + _MAKE_DIRECTORY_S_MAX
                if time.monotonic() > end:
                    self.notes.wrong.append(f"{path} could not be created in {_MAKE_DIRECTORY_S_MAX:g} s")
                    end = math.inf
                await asyncio.sleep(0.2)


async def _do_random_operation(client: RecordingClient, cell: Cell, size: int, dice: random.Random) -> None:
    path, other = dice.sample(cell.files, 2) if cell.kind == "files" else (cell.files[0], "")
    value, throw = uuid.UUID(int=dice.getrandbits(128)).hex[:16], dice.random()
    if cell.kind == "files" and throw >= 0.9:
        await _transact(client, path, other, value, size, dice)
    elif cell.kind == "files":
        await client.do(_files_call(throw, cell.path, path, other, value, dice), size=size)
    elif throw < 0.45:
        await client.do(h.Read(path))
    elif throw < 0.65:
        await client.do(h.Write(path, value), size=size)
    elif throw < 0.85:
        expected, etag = await client.do(h.Read(path))
        if expected is not None and etag is not None:
            await client.do(h.Swap(path, expected, value), size=size, etag=etag)
    elif throw < 0.92:
        await client.do(h.Create(path, value), size=size)
    else:
        await client.do(h.Delete(path))


async def _transact(client: RecordingClient, path: str, other: str, value: str, size: int, dice: random.Random) -> None:
    """Change two files in one transaction, on condition that the first one has not changed since it was read."""
    seen, etag = await client.do(h.Read(path))
    if seen is None:
        return
    change = dice.choice((h.Delete(other), h.Create(other, value[::-1]), h.Rename(path, other, replace=True)))
    when = ((path, None if seen == h.MISSING else seen),)
    await client.do(h.Transaction(when, (h.Write(path, value), change)), size=size, etag=etag)


def _files_call(throw: float, directory: str, path: str, other: str, value: str, dice: random.Random) -> h.Call:
    if throw < 0.20:
        return h.Read(path)
    if throw < 0.45:
        return h.Names(directory)
    if throw < 0.62:
        return h.Write(path, value)
    if throw < 0.70:
        return h.Create(path, value)
    if throw < 0.80:
        return h.Delete(path)
    return h.Rename(path, other, replace=dice.random() < 0.5)
