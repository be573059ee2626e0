"""Writes a file of one chunk in two round trips between members: one stores the chunk, and one commits the file."""

import asyncio
from functools import partial

from raftfs import errors
from raftfs.server.service.chunk_replication.push import ChunkPusher, PushResult
from raftfs.server.service.files.uploading.chunk_writer import ChunkSender
from raftfs.server.service.files.uploading.push_batcher import PushBatcher
from raftfs.server.service.options import WriteOptions
from raftfs.server.service.proposals import Proposer
from raftfs.server.state.commands import ChunkRef, CommitChunk, CommitFile, Result


class SingleChunkWriter:
    """Stores a chunk and proposes its ``CommitChunk``, on the leader."""

    def __init__(self, proposer: Proposer, sender: ChunkSender, pusher: ChunkPusher) -> None:
        self._proposer = proposer
        self._sender = sender
        self._pusher = pusher
        self._batcher = PushBatcher(sender, proposer)

    async def write(
        self,
        file: CommitFile,
        data: bytes | memoryview,
        write: WriteOptions,
        sha256: bytes | None,
        *,
        is_deferrable: bool,
    ) -> Result:
        """Create ``file`` with ``data`` as its content. Raises the errors of ``UploadService.put``."""
        sender, loop = self._sender, asyncio.get_running_loop()
        (digest,) = await sender.hash_chunks(data)
        deadline_s = loop.time() + self._proposer.timeout_s(write.timeout_s)
        send = partial(self._store_chunk, digest, data, write)
        # Nothing references the chunk until the command is applied. The pin protects it here, and the grace period on
        # the other members.
        with sender.pin_chunks(digest):
            while True:
                copies = await sender.resend_if_old(await send(), send)
                held_by = self._pusher.members_with_replica(copies, digest)
                command = CommitChunk(file, ChunkRef(digest, len(data)), held_by)
                try:
                    return await self._proposer.submit(command, write, sha256=sha256, is_deferrable=is_deferrable)
                except errors.Conflict as error:  # the placement has changed since the chunk was sent
                    if loop.time() >= deadline_s:
                        raise errors.Unavailable(error.detail, outcome="not_applied", retry_after_s=1.0) from error

    async def _store_chunk(self, digest: bytes, data: bytes | memoryview, write: WriteOptions) -> PushResult:
        try:
            return await self._batcher.push(digest, data, write)
        except errors.RaftfsError as error:
            raise self._sender.error_for_client(error) from None
