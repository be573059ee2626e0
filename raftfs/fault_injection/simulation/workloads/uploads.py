"""A simulated client that uploads, appends to, composes, overwrites, copies, deletes and reads large, chunked files.

The clients share a few contents, so a chunk is often put again just before it would be garbage-collected. Reads must
return the correct bytes or an error.
"""

from __future__ import annotations

import asyncio
from typing import Any, Final

from raftfs.errors import RaftfsError
from raftfs.fault_injection.simulation.checks.guarantees import Seen, Written
from raftfs.fault_injection.simulation.checks.large_files import OVERWRITES, OVERWRITTEN_AT, block
from raftfs.fault_injection.simulation.workloads.client import Client, Work
from raftfs.server.chunks import hash_chunk
from raftfs.server.service.files.body import Body
from raftfs.server.service.files.compose import Part, Slice
from raftfs.server.service.options import WriteOptions
from raftfs.server.service.service import Service
from raftfs.server.state import Append, CommitFile, Copy

_BLOCKS: Final = ("33000.a", "33000.b", "34000.c", "40000.d", "70000.e")  # each exceeds INLINE_BYTES_MAX
_LONG: Final = "1050000.f"  # long enough for a composed file to reference its chunk
APPENDED_BYTES_MAX: Final = 3000  # the largest block that is stored in the log
_SHORT: Final = ("2500.g", "3000.h")  # once appended, these become a chunk when a longer block follows


class UploadingClient(Client):
    async def run(self) -> None:
        pause_s = self._rng.choice((0.01, 0.05, 0.2))
        while not self.stopped:
            path, other = self._rng.choice(self._paths), self._rng.choice(self._paths)
            name = self._rng.choice(_BLOCKS) if self._rng.random() < 0.95 else _LONG
            dice = self._rng.random()
            if dice < 0.1:
                await self._overwrite(path, self._rng.choice(_SHORT) + OVERWRITES)
            elif dice < 0.35:
                await self._put(CommitFile(path, 0), name)
            elif dice < 0.45:
                await self._put(Append(path, 0), name)
            elif dice < 0.55:
                await self._put(Append(path, 0), self._rng.choice(_SHORT))
            elif dice < 0.6:
                await self._compose(path, other, name)
            elif dice < 0.65:
                await self._copy(other, path)
            elif dice < 0.75:
                await self._remove(path)
            elif dice < 0.8:
                await self._break_off(path, name)
            else:
                await self.fetch(path, "linearizable" if dice < 0.9 else "stale")
            await asyncio.sleep(self._rng.random() * pause_s)

    async def fetch(self, path: str, consistency: str) -> None:
        self._preferred = self._rng.randrange(len(self._nodes))
        try:
            value, revision, _ = await self._call(self._reading(path, consistency), mutation=False, timeout_s=None)
        except RaftfsError:
            return
        self._loop.seen["large file: read"] += value is not None
        self._judge.seen.append(
            Seen(path, revision, None if value is None else hash_chunk(value), f"{self.name}, {consistency}")
        )

    async def _put(self, command: CommitFile | Append, name: str) -> None:
        data = block(name)
        await self._do(
            f"{type(command).__name__} {command.path} {name}", name,
            lambda service, write: service.uploads.put(command, Body(data, len(data)), write),
        )  # fmt: skip

    async def _compose(self, path: str, source: str, name: str) -> None:
        await self._do(
            f"compose {path} of {source} and {name}", name,
            lambda service, write: service.composer.compose(CommitFile(path, 0), [Slice(source), block(name)], write),
        )  # fmt: skip

    async def _overwrite(self, path: str, name: str) -> None:
        parts: list[Part] = [
            Slice(path, 0, OVERWRITTEN_AT),
            block(name),
            Slice(path, OVERWRITTEN_AT + len(block(name))),
        ]
        await self._do(
            f"overwrite {path} with {name}", name,
            lambda service, write: service.composer.compose(CommitFile(path, 0), parts, write),
        )  # fmt: skip

    async def _copy(self, source: str, target: str) -> None:
        command = Copy(source, target, replace=True)
        await self._do(
            f"copy {source} to {target}", "copy", lambda service, write: service.proposer.write(command, write)
        )

    async def _remove(self, path: str) -> None:
        await self._do(
            f"remove {path}", "remove",
            lambda service, write: service.files.remove(
                path, kind="file", recursive=False, if_match=None, write=write),
        )  # fmt: skip

    async def _break_off(self, path: str, name: str) -> None:
        """Upload bytes that do not match their checksum, which leaves an orphaned chunk."""
        data = block(name)
        await self._do(
            f"break off {path}", name,
            lambda service, write: service.uploads.put(
                CommitFile(path, 0), Body(data, len(data)), write, sha256=bytes(32)),
        )  # fmt: skip

    async def _do(self, what: str, name: str, change: Any) -> None:
        """Send a change and record its outcome for the checker. ``name`` is the name of the new block."""
        key = f"{self._value()}/{name}"
        options = WriteOptions(key=key, timeout_s=self._time_limit_s())

        async def work(service: Service) -> Any:
            return await change(service, options)

        asked: Work = work
        try:
            await self._call(asked, mutation=True, timeout_s=None)
        except RaftfsError as error:
            self._trace("told", self.name, what, error.code, error.outcome)
            times = "never" if error.outcome == "not_applied" else "perhaps"
        else:
            self._trace("told", self.name, what)
            self._loop.seen["large file: changed"] += 1
            self.acknowledged += 1
            times = "once"
        self._judge.written.append(Written(key, times, f"{self.name}: {what}"))
