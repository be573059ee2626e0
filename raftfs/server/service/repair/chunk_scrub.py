"""The scrub's steps over the chunks. They compare the chunk files with the state in both directions, in small batches,
which no other periodic work does."""

from collections.abc import Iterator
from contextlib import suppress
from functools import partial
from itertools import islice
from typing import Final

from raftfs import limits
from raftfs.common.disk.read_errors import DiskFailed
from raftfs.server.chunks import FOLDERS, ChunkCorrupt, ChunkMissing, ChunkStore, ChunkUnreadable
from raftfs.server.service.chunk_replication.backfill import Backfill
from raftfs.server.service.context import ServiceContext
from raftfs.server.service.repair.scrub_pace import ScrubStep, digest_position
from raftfs.server.state import Reader
from raftfs.server.state.reads.chunks import chunks_by_digest, find_chunks, is_chunk_referenced

SCRUB_CHUNKS: Final = 64  # small chunks that are verified at once
SCRUB_NAMES: Final = 1000  # chunk files that are looked up in the database at once


class ChunkScrubber:
    def __init__(self, context: ServiceContext, store: ChunkStore, backfill: Backfill) -> None:
        self._thread = context.housekeeping
        self._workers = context.workers
        self._store = store
        self._backfill = backfill

    async def skip_empty_slots(self, first: int) -> int:
        """Return the first slot from ``first`` on that has a file or a referenced chunk, or else the last slot."""
        return await self._thread.call(partial(self._find_used_slot, first=first))

    def _find_used_slot(self, reader: Reader, first: int) -> int:
        following = reader.run_query(chunks_by_digest, bytes([first]), 1)
        last = following[0].digest[0] if following else FOLDERS - 1
        for slot in range(first, last):
            with suppress(FileNotFoundError):
                if self._store.occupied_slots([slot]):
                    return slot
        return last

    async def verify_next_batch(self, after: bytes) -> tuple[bytes | None, ScrubStep]:
        """Verify some of the referenced chunks that follow the digest or prefix ``after`` in its slot, and report the
        absent ones to backfill. Return the last digest (None if the slot has no more), and what was read."""
        digests = await self._thread.call(partial(_select_batch, after=after))
        start = digest_position(after)
        if not digests:
            return None, ScrubStep(0, start=start, end=(after[0] + 1) / FOLDERS)
        size, absent = await self._workers.run(self._verify_files, digests)
        if absent:  # query again, because they may have been garbage-collected in the meantime
            for seq, chunk in await self._thread.call(lambda reader: reader.run_query(find_chunks, absent)):
                self._backfill.report_absent(chunk.digest, seq)
        return digests[-1], ScrubStep(size, len(digests), start, digest_position(digests[-1]))

    def _verify_files(self, digests: list[bytes]) -> tuple[int, list[bytes]]:
        """Return the number of bytes verified, and the chunks that have no file."""
        size = 0
        absent = []
        for digest in digests:
            try:
                size += self._store.verify(digest)
            except ChunkUnreadable as error:  # the store reports it
                if isinstance(error.__cause__, DiskFailed):
                    raise error.__cause__ from None
            except ChunkMissing:
                if not self._store.try_restore_quarantined(digest):
                    absent.append(digest)
            except ChunkCorrupt, FileNotFoundError:  # the store has quarantined a corrupt one
                if not self._store.has(digest):
                    absent.append(digest)
        return size, absent

    async def report_unreferenced_files(self, slot: int) -> None:
        """Report the slot's files that the state does not reference to the garbage collector."""
        digests = self._store.iter_slot(slot)
        with suppress(FileNotFoundError):  # the directory is gone, and its chunks were reported as absent
            while await self._thread.call(partial(self._report_next_unreferenced, digests=digests)):
                pass

    def _report_next_unreferenced(self, reader: Reader, digests: Iterator[bytes]) -> bool:
        """Return True if there may be more files."""
        batch = [*islice(digests, SCRUB_NAMES)]
        with reader.transaction():
            unreferenced = [digest for digest in batch if not reader.run_query(is_chunk_referenced, digest)]
        # The scrub deletes nothing: only the collector has passed a barrier and knows the undecided chunks.
        self._store.report_unreferenced(unreferenced)
        return len(batch) == SCRUB_NAMES


def _select_batch(reader: Reader, after: bytes) -> list[bytes]:
    """Return the next referenced digests in the slot of ``after``: one large chunk, or many small ones."""
    digests = []
    size = 0
    for chunk in reader.run_query(chunks_by_digest, after, SCRUB_CHUNKS):
        if chunk.digest[0] != after[0] or size >= limits.CHUNK_BYTES:
            break
        digests.append(chunk.digest)
        size += chunk.length
    return digests
