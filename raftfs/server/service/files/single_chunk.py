"""Writes a file of one chunk in two round trips between members: one stores the chunk, and one commits the file."""

from __future__ import annotations

import asyncio
from collections import Counter
from functools import partial
from typing import Final

from raftfs import errors, limits
from raftfs.server.service.chunk_replication.push import ChunkPusher, PushResult
from raftfs.server.service.cluster.status import ClusterView
from raftfs.server.service.context import ServiceContext
from raftfs.server.service.files.chunk_writer import ChunkSender
from raftfs.server.service.options import WriteOptions
from raftfs.server.service.proposals import Proposer
from raftfs.server.state.commands import ChunkRef, CommitChunk, CommitFile, Result, UploadAbort
from raftfs.server.state.formats import COMMANDS_SINCE

_NO_OP: Final = UploadAbort(0)  # is proposed even on full disks, and always yields UploadNotFound


class SingleChunkWriter:
    """Stores a chunk and proposes its ``CommitChunk``, on the leader.

    A proposal that timed out can still be committed much later, and would then create a file. Garbage collection
    therefore spares the ``undecided_digests`` on every member, however long ago the chunks were stored.
    """

    def __init__(
        self, context: ServiceContext, proposer: Proposer, sender: ChunkSender, pusher: ChunkPusher,
        cluster: ClusterView,
    ) -> None:  # fmt: skip
        self._proposer, self._sender, self._pusher = proposer, sender, pusher
        self._consensus, self._reader, self._background = context.consensus, context.reader, context.background
        self._proposed = Counter[bytes]()  # digest → proposals that a request is waiting for
        self._abandoned: list[bytes] = []  # digests of proposals that ended without a result, oldest first
        self._is_supported = False
        cluster.undecided_chunks = self.undecided_digests

    @property
    def is_supported(self) -> bool:
        """True if the active data format has the command."""
        if not self._is_supported:
            self._is_supported = self._reader.applied_position().format >= COMMANDS_SINCE[CommitChunk]
        return self._is_supported

    def undecided_digests(self) -> tuple[bytes, ...]:
        """Return the chunks of this node's proposals that may yet be committed."""
        return tuple(sorted({*self._proposed, *self._abandoned}))

    async def write(
        self, file: CommitFile, data: bytes | memoryview, write: WriteOptions, sha256: bytes | None
    ) -> Result:
        """Create ``file`` with ``data`` as its content. Raises the errors of ``UploadService.put``."""
        sender, loop = self._sender, asyncio.get_running_loop()
        (digest,) = await sender.hash_chunks(data)
        deadline_s = loop.time() + self._proposer.timeout_s(write.timeout_s)
        send = partial(self._store_chunk, digest, data, write)
        with sender.pin_chunks(digest):
            while True:
                copies = await sender.resend_if_old(await send(), send)
                held_by = self._pusher.members_with_replica(copies, digest)
                try:
                    return await self._propose(CommitChunk(file, ChunkRef(digest, len(data)), held_by), write, sha256)
                except errors.Conflict as error:  # the placement has changed since the chunk was sent
                    if loop.time() >= deadline_s:
                        raise errors.Unavailable(error.detail, outcome="not_applied", retry_after_s=1.0) from error

    async def _store_chunk(self, digest: bytes, data: bytes | memoryview, write: WriteOptions) -> PushResult:
        try:
            copies = await self._sender.send({digest: data}, write)
        except errors.RaftfsError as error:
            raise self._sender.error_for_client(error) from None
        await self._sender.wait_for_transfers(copies.in_flight)
        return copies

    async def _propose(self, command: CommitChunk, write: WriteOptions, sha256: bytes | None) -> Result:
        digest = command.chunk.digest
        self._proposed[digest] += 1
        try:
            return await self._proposer.submit(command, write, sha256=sha256)
        except (errors.UnknownOutcome, asyncio.CancelledError):
            if not self._abandoned:
                self._background.spawn(self._settle_abandoned_proposals(), "writes with an unknown outcome")
            self._abandoned.append(digest)
            raise
        finally:
            self._proposed[digest] -= 1
            if not self._proposed[digest]:
                del self._proposed[digest]

    async def _settle_abandoned_proposals(self) -> None:
        """Drop each abandoned proposal once a later one has been applied, or this node no longer leads. Either way, the
        next read barrier covers it."""
        while count := len(self._abandoned):
            try:
                await self._proposer.propose(_NO_OP)
            except errors.RaftfsError as error:
                if self._consensus.is_leader and not isinstance(error, errors.UploadNotFound):
                    await asyncio.sleep(limits.FAILOVER_S)
                    continue
            del self._abandoned[:count]
