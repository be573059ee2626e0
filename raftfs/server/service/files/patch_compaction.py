"""Patch compaction: the leader merges a file's patches into its chunks in the background, invisibly to readers.

Compaction rewrites every patched chunk, so it pays to accumulate patches first. But all members store the patches,
regardless of placement, and every download has to read them.
"""

import asyncio
import logging
import sys
from collections.abc import Sequence
from functools import partial
from typing import Final

from raftfs import limits
from raftfs.common import paths
from raftfs.common.disk.cached_reads import when_cached
from raftfs.errors import Conflict, DeadlineExceeded, NotFound, Pruned, RaftfsError, Unavailable, UnknownOutcome
from raftfs.server.service.context import ServiceContext
from raftfs.server.service.files.uploading.copy_ranges import RangeCopier, SourceRange
from raftfs.server.service.files.uploading.uploads import UploadService
from raftfs.server.service.options import WriteOptions
from raftfs.server.state import Reader
from raftfs.server.state.commands import CompactPatches, Patch
from raftfs.server.state.reads.entries import open_version
from raftfs.server.state.tables.patches import PatchedContent, find_patched, list_uncompacted_patch_series

_log = logging.getLogger(__name__)

FOLD_BYTES_MAX: Final = 32 * 1024 * 1024  # triggers patch compaction; at twice the size, writes wait
FOLD_PATCHES_MAX: Final = 8192  # the same threshold for the number of patches of a file
FOLD_CHUNKS_MAX: Final = 320  # the same threshold for the number of chunks that the patches change
FOLD_COST_TIMES: Final = 16  # patches are compacted earlier if the write amplification is at most this
FOLD_PAUSE_S: Final = 10.0  # after a failed compaction, no patch triggers another one for this long
FOLDS_AT_ONCE_MAX: Final = 2


def patch_series_fill_ratio(patched: PatchedContent) -> float:
    """Return a file's patches as a ratio of the limit: at 1 they are compacted, at 2 no more are accepted."""
    return max(
        patched.bytes / FOLD_BYTES_MAX,
        patched.patches / FOLD_PATCHES_MAX,
        patched.chunks / FOLD_CHUNKS_MAX,
    )


def _is_compaction_due(patched: PatchedContent) -> bool:
    written = min(patched.size, patched.chunks * limits.CHUNK_BYTES)
    return patch_series_fill_ratio(patched) >= 1 or patched.bytes >= max(
        limits.SEALED_BYTES_MIN, written / FOLD_COST_TIMES
    )


def may_be_due_after(patched: PatchedContent, added: Sequence[Patch]) -> bool:
    """Estimate whether more patches make a compaction due, which saves reading the series again after each write. They
    count as one row each, in chunks that are already patched. If that is too low, the next patch corrects it."""
    added_bytes = sum(len(patch.data) for patch in added)
    return _is_compaction_due(patched._replace(bytes=patched.bytes + added_bytes, patches=patched.patches + len(added)))


class PatchCompactor:
    """Compacts patches into chunks, on the leader. A new leader resumes unfinished work."""

    def __init__(self, context: ServiceContext, copier: RangeCopier, uploads: UploadService) -> None:
        self._reader, self._consensus, self._background = context.reader, context.consensus, context.background
        self._copier, self._proposer, self._sender, self._uploads = copier, copier.proposer, copier.sender, uploads
        self._compactions: dict[int, asyncio.Task[None]] = {}  # by patch series
        self._semaphore = asyncio.Semaphore(FOLDS_AT_ONCE_MAX)
        self._housekeeping = context.housekeeping
        self._clock, self._failed_s = context.clock, float("-inf")
        self._last_seen_series = 0  # the newest series that the previous round saw

    def on_patch(self, path: str) -> None:
        version = self._reader.run_query(open_version, path)
        patched = None if version is None else self._reader.run_query(find_patched, version.content)
        if (
            patched is not None
            and _is_compaction_due(patched)
            and self._clock.monotonic() > self._failed_s + FOLD_PAUSE_S
        ):
            self._start_compaction(patched)

    async def run_round(self) -> None:
        """Compact the files whose patches already existed in the previous round."""
        due, after = self._last_seen_series, 0
        while self._consensus.is_leader:
            # The query skips any number of series that only old versions still use.
            read = partial(_list_series, after=after)
            if not (page := await self._housekeeping.call(read)):
                return
            after = self._last_seen_series = page[-1][0]
            for series, newest in page:
                if (
                    series <= due
                    and self._consensus.is_leader
                    and (patched := await when_cached(self._reader.run_query, find_patched, newest))
                ):
                    await asyncio.wait([self._start_compaction(patched)])

    async def compact(self, content: int, timeout_s: float) -> None:
        """Merge a content's patches into chunks, or wait for a running compaction of them. Raises DeadlineExceeded,
        after which the compaction continues, and the errors of writes; all with the outcome "not_applied"."""
        if (patched := await when_cached(self._reader.run_query, find_patched, content)) is None:
            return
        compaction = self._start_compaction(patched)
        if not (await asyncio.wait([compaction], timeout=timeout_s))[0]:
            raise DeadlineExceeded(
                "earlier patches of the file (small writes stored separately) are still being compacted into its "
                "chunks: try again",
                outcome="not_applied",
            )
        if isinstance(error := compaction.exception(), UnknownOutcome):
            raise Unavailable(error.detail, outcome="not_applied", retry_after_s=limits.FAILOVER_S)
        if isinstance(error, RaftfsError) and not isinstance(error, NotFound | Pruned | Conflict):
            raise type(error)(error.detail, outcome="not_applied", retry_after_s=error.retry_after_s)

    def _start_compaction(self, patched: PatchedContent) -> asyncio.Task[None]:
        """Return the task that compacts the content's patches, starting one if none is running."""
        if (task := self._compactions.get(patched.series)) is None:
            task = self._background.spawn(self._run_compaction(patched), f"folding of content {patched.content}")
            self._compactions[patched.series] = task
        return task

    async def _run_compaction(self, patched: PatchedContent) -> None:
        write, upload = WriteOptions(), None
        try:
            async with self._semaphore, self._sender.memory.hold(3 * limits.CHUNK_BYTES):
                upload = await self._uploads.start(paths.ROOT, write)
                await self._copier.copy_to_upload(
                    upload, [SourceRange.whole(patched.content, patched.size)], write, sys.maxsize
                )
                # Every member has the patches, and the command replaces them with these chunks.
                await self._sender.wait_for_replicas([upload])
                await self._proposer.propose(CompactPatches(patched.content, upload))
        except RaftfsError as error:
            message = "could not compact %d bytes of patches (small writes stored separately) yet: %s"
            _log.info(message, patched.bytes, error.detail)
            self._failed_s = self._clock.monotonic()
            if upload is not None:
                self._uploads.abort(upload)
            raise
        finally:
            del self._compactions[patched.series]


def _list_series(reader: Reader, after: int) -> list[tuple[int, int]]:
    return reader.run_query(list_uncompacted_patch_series, after, limits.PAGE_ENTRIES_MAX)
