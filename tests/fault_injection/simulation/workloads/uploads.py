"""A simulated client that uploads, appends to, composes, overwrites, copies, deletes and reads large, chunked files.

The clients share a few contents, so a chunk is often put again just before it would be garbage-collected. Reads must
return the correct bytes or an error.
"""

import asyncio
from typing import Any, Final

from raftfs.errors import RaftfsError
from raftfs.server.chunks import hash_chunk
from raftfs.server.service.files.compose import ComposePart
from raftfs.server.service.files.slices import Slice
from raftfs.server.service.files.uploading.body import UploadBody
from raftfs.server.service.options import WriteOptions
from raftfs.server.service.service import Service
from raftfs.server.state.commands import Append, CommitFile, Copy
from tests.fault_injection.simulation.checks.guarantees import ObservedRead, ObservedWrite
from tests.fault_injection.simulation.checks.large_files import OVERWRITE_OFFSET, OVERWRITE_SUFFIX, block_content
from tests.fault_injection.simulation.workloads.client import ServiceCall, SimClient

_BLOCK_NAMES: Final = ("66000.a", "66000.b", "67000.c", "68000.d", "70000.e")  # each is too long for the log
_LONG_BLOCK_NAME: Final = "1050000.f"  # long enough for a composed file to reference its chunk
APPENDED_BYTES_MAX: Final = 3000  # the largest block that is stored in the log
_SHORT_BLOCK_NAMES: Final = ("2500.g", "3000.h")  # once appended, these become a chunk when a longer block follows


class UploadingClient(SimClient):
    async def run(self) -> None:
        pause_s = self._rng.choice((0.01, 0.05, 0.2))
        while not self.stopped:
            path, other = self._rng.choice(self._paths), self._rng.choice(self._paths)
            name = self._rng.choice(_BLOCK_NAMES) if self._rng.random() < 0.95 else _LONG_BLOCK_NAME
            roll = self._rng.random()
            if roll < 0.1:
                await self._overwrite_with_block(path, self._rng.choice(_SHORT_BLOCK_NAMES) + OVERWRITE_SUFFIX)
            elif roll < 0.35:
                await self._put(CommitFile(path, 0), name)
            elif roll < 0.45:
                await self._put(Append(path, 0), name)
            elif roll < 0.55:
                await self._put(Append(path, 0), self._rng.choice(_SHORT_BLOCK_NAMES))
            elif roll < 0.6:
                await self._compose_large_file(path, other, name)
            elif roll < 0.65:
                await self._copy(other, path)
            elif roll < 0.75:
                await self._remove(path)
            elif roll < 0.8:
                await self._upload_with_bad_checksum(path, name)
            else:
                await self.read_large_file(path, "linearizable" if roll < 0.9 else "stale")
            await asyncio.sleep(self._rng.random() * pause_s)

    async def read_large_file(self, path: str, consistency: str) -> None:
        self._node_index = self._rng.randrange(len(self._nodes))
        try:
            value, revision, _ = await self._call_with_retry(
                self._build_read_call(path, consistency), mutation=False, timeout_s=None
            )
        except RaftfsError:
            return
        self._loop.event_counts["large file: read"] += value is not None
        self._oracle.reads.append(
            ObservedRead(path, revision, None if value is None else hash_chunk(value), f"{self.name}, {consistency}")
        )

    async def _put(self, command: CommitFile | Append, name: str) -> None:
        data = block_content(name)
        length = len(data) if self._rng.random() < 0.7 else None  # without a length, even one chunk takes an upload
        await self._send_and_record_change(
            f"{type(command).__name__} {command.path} {name}",
            name,
            lambda service, write: service.uploads.put(command, UploadBody(data, length), write),
        )

    async def _compose_large_file(self, path: str, source: str, name: str) -> None:
        await self._send_and_record_change(
            f"compose {path} of {source} and {name}",
            name,
            lambda service, write: service.composer.compose(
                CommitFile(path, 0), [Slice(source), block_content(name)], write
            ),
        )

    async def _overwrite_with_block(self, path: str, name: str) -> None:
        parts: list[ComposePart] = [
            Slice(path, 0, OVERWRITE_OFFSET),
            block_content(name),
            Slice(path, OVERWRITE_OFFSET + len(block_content(name))),
        ]
        await self._send_and_record_change(
            f"overwrite {path} with {name}",
            name,
            lambda service, write: service.composer.compose(CommitFile(path, 0), parts, write),
        )

    async def _copy(self, source: str, target: str) -> None:
        command = Copy(source, target, replace=True)
        await self._send_and_record_change(
            f"copy {source} to {target}", "copy", lambda service, write: service.proposer.write(command, write)
        )

    async def _remove(self, path: str) -> None:
        await self._send_and_record_change(
            f"remove {path}",
            "remove",
            lambda service, write: service.files.remove(path, kind="file", recursive=False, if_match=None, write=write),
        )

    async def _upload_with_bad_checksum(self, path: str, name: str) -> None:
        """Upload bytes that do not match their checksum, which leaves an orphaned chunk."""
        data = block_content(name)
        await self._send_and_record_change(
            f"break off {path}",
            name,
            lambda service, write: service.uploads.put(
                CommitFile(path, 0), UploadBody(data, None), write, sha256=bytes(32)
            ),
        )

    async def _send_and_record_change(self, what: str, name: str, change: Any) -> None:
        """Send a change and record its outcome for the checker. ``name`` is the name of the new block."""
        key = f"{self._next_unique_value()}/{name}"
        options = WriteOptions(key=key, timeout_s=self._random_timeout_s())

        async def work(service: Service) -> Any:
            return await change(service, options)

        call: ServiceCall = work
        try:
            await self._call_with_retry(call, mutation=True, timeout_s=None)
        except RaftfsError as error:
            self._trace("told", self.name, what, error.code, error.outcome)
            times = "never" if error.outcome == "not_applied" else "perhaps"
        else:
            self._trace("told", self.name, what)
            self._loop.event_counts["large file: changed"] += 1
            self.acknowledged_writes += 1
            times = "once"
        self._oracle.writes.append(ObservedWrite(key, times, f"{self.name}: {what}"))
