"""Append compaction: small appends are stored in the database until a file has enough of them; then the leader moves
them into a chunk. Readers see no difference, and an append never waits for it."""

import logging
from functools import partial
from typing import Final

from raftfs import limits
from raftfs.errors import RaftfsError
from raftfs.server.chunks import hash_chunk
from raftfs.server.service.chunk_replication.replicas import Replicas
from raftfs.server.service.context import ServiceContext
from raftfs.server.service.proposals import Proposer
from raftfs.server.service.repair.content_repair import ContentRepair
from raftfs.server.state.commands import ChunkRef, CompactAppends
from raftfs.server.state.reads.contents import find_compactable_inline_bytes
from raftfs.server.state.tables.pieces import InlineByteRun

_log = logging.getLogger(__name__)

SEALED_BETWEEN_BYTES_MIN: Final = 4096  # the threshold for small appends that are followed by a large append


class AppendCompactor:
    """Compacts small appends into chunks, on the leader. After a failover, a later append resumes unfinished work."""

    def __init__(self, context: ServiceContext, proposer: Proposer, replicas: Replicas, repair: ContentRepair) -> None:
        self._proposer, self._replicas, self._reader = proposer, replicas, context.housekeeping
        self._workers, self._background, self._clock = context.workers, context.background, context.clock
        self._grace_s, self._repair = context.config.chunk_grace_s, repair
        self._compacting: set[int] = set()  # inodes of the files that are being compacted

    def on_append(self, inode: int, size: int, appended: int) -> None:
        """Start a compaction if one is due after ``appended`` bytes have brought a file to ``size`` bytes."""
        before = size - appended
        # A large append is a chunk of its own, so it ends the preceding run of small appends.
        if appended > limits.INLINE_BYTES_MAX:
            self._start_compacting(inode, before, SEALED_BETWEEN_BYTES_MIN)
        elif before // limits.SEALED_BYTES_MIN < size // limits.SEALED_BYTES_MIN:
            self._start_compacting(inode, size, limits.SEALED_BYTES_MIN)

    def _start_compacting(self, inode: int, stop: int, min_bytes: int) -> None:
        """Compact the small appends before offset ``stop`` in the background, if they total at least ``min_bytes``."""
        if stop < min_bytes or inode in self._compacting:
            return
        self._compacting.add(inode)
        task = self._background.spawn(self._compact(inode, stop, min_bytes), f"compaction of appends to inode {inode}")
        task.add_done_callback(lambda _: self._compacting.discard(inode))

    async def _compact(self, inode: int, stop: int, min_bytes: int) -> None:
        read = partial(self._reader.call, lambda reader: reader.run_query(find_compactable_inline_bytes, inode, stop))
        while True:
            found = await self._repair.read_with_repair(read, f"inode {inode}")
            if found is None or len(found.data) < min_bytes:
                return
            try:
                await self._move_appends_into_chunk(found)
            except RaftfsError as error:
                message = "could not move %d appended bytes from the state database into a chunk yet: %s"
                _log.info(message, len(found.data), error.detail)
                return

    async def _move_appends_into_chunk(self, found: InlineByteRun) -> None:
        """Replace bytes in the database with a chunk. As in an upload, members store the chunk first, and the grace
        period protects it until the log references it. Every member had these bytes, so the chunk must reach the full
        replication factor, not just a write quorum."""
        digest = await self._workers.run(hash_chunk, found.data)
        self._replicas.store.pin(digest)
        try:
            copies = await self._replicas.pusher.put(
                {digest: found.data}, goal="copies", retry=lambda: False, timeout_s=self._proposer.timeout_s(None)
            )
            # The replicas might be collected before the command is applied. The bytes are safe in the database.
            if self._clock.monotonic() - copies.since > self._grace_s / 2:
                return
            ref, held_by = ChunkRef(digest, len(found.data)), self._replicas.pusher.members_with_replica(copies, digest)
            command = CompactAppends(found.content, found.offset, ref, held_by)
            await self._proposer.propose(command, timeout_s=min(self._proposer.timeout_s(None), self._grace_s / 2))
        finally:
            self._replicas.store.unpin(digest)
