"""Compaction of appended bytes: small appends are stored in the database, and when a file has got enough of them, the
leader makes a chunk of them. Readers see no difference, and an append never waits for it."""

from __future__ import annotations

import logging
from functools import partial

from raftfs import limits
from raftfs.errors import RaftfsError
from raftfs.server.chunks import hash_chunk
from raftfs.server.service.chunk_replication.replicas import Replicas
from raftfs.server.service.context import Context
from raftfs.server.service.proposals import Proposer
from raftfs.server.service.repair.content_repair import ContentRepair
from raftfs.server.state import ChunkRef, CompactAppends
from raftfs.server.state.storage.pieces import InlineRun

_log = logging.getLogger(__name__)


class AppendCompactor:
    """Makes chunks of small appends, on the leader. What one leader leaves undone is done after a later append."""

    def __init__(self, context: Context, proposer: Proposer, replicas: Replicas, repair: ContentRepair) -> None:
        self._proposer, self._replicas, self._reader = proposer, replicas, context.housekeeping
        self._workers, self._background, self._clock = context.workers, context.background, context.clock
        self._grace_s, self._repair = context.config.chunk_grace_s, repair
        self._compacting: set[int] = set()  # inodes of the files that are being compacted

    def note_append(self, inode: int, size: int, by: int) -> None:
        """Note that ``by`` bytes were just appended to a file, which has ``size`` bytes now."""
        before = size - by
        # The append is a chunk by itself, so the run of small ones before it has ended.
        if by > limits.INLINE_BYTES_MAX:
            self._start_compacting(inode, before, limits.SEALED_BETWEEN_BYTES_MIN)
        elif before // limits.SEALED_BYTES_MIN < size // limits.SEALED_BYTES_MIN:
            self._start_compacting(inode, size, limits.SEALED_BYTES_MIN)

    def _start_compacting(self, inode: int, stop: int, least: int) -> None:
        """Make chunks of the small appends before offset ``stop``, in the background, if these are at least ``least``
        bytes."""
        if stop < least or inode in self._compacting:
            return
        self._compacting.add(inode)
        task = self._background.spawn(self._compact(inode, stop, least), f"sealing of inode {inode}")
        task.add_done_callback(lambda _: self._compacting.discard(inode))

    async def _compact(self, inode: int, stop: int, least: int) -> None:
        read = partial(self._reader.call, lambda reader: reader.inline_run(inode, stop))
        while True:
            found = await self._repair.retrying(read, f"inode {inode}")
            if found is None or len(found.data) < least:
                return
            try:
                await self._replace(found)
            except RaftfsError as error:
                _log.info(
                    "could not move %d appended bytes from the state database into a chunk yet: %s",
                    len(found.data),
                    error.detail,
                )
                return

    async def _replace(self, found: InlineRun) -> None:
        """Replace the bytes in the database by a chunk. As with an upload, members hold the chunk first, and their
        garbage collectors spare it until the log refers to it. Every member has the bytes in its database, so as many
        as a table names have to hold the chunk that replaces them."""
        digest = await self._workers.run(hash_chunk, found.data)
        self._replicas.store.pin(digest)
        try:
            copies = await self._replicas.putter.put(
                {digest: found.data}, goal="copies", retry=lambda: False, timeout_s=self._proposer.timeout_s(None)
            )
            if self._clock.monotonic() - copies.since > self._grace_s / 2:
                return
            ref, held_by = ChunkRef(digest, len(found.data)), self._replicas.putter.held_by(copies, digest)
            command = CompactAppends(found.content, found.offset, ref, held_by)
            await self._proposer.propose(command, timeout_s=min(self._proposer.timeout_s(None), self._grace_s / 2))
        finally:
            self._replicas.store.unpin(digest)
