"""The leader's part of erasure: removes the remnants of forgotten versions from the state in batches, and seals each
batch in the log. Each member then wipes its own files (``wiping``). A new leader resumes unfinished work.

The log must always retain one entry, so on an idle cluster the leader appends an empty ``Erase``, which lets the
members delete the segments that contain the erased data.
"""

import logging
from collections.abc import Callable, Sequence
from functools import partial
from typing import Any, Final

import msgspec

from raftfs import limits
from raftfs.common import paths
from raftfs.errors import NotFound, Pruned, RaftfsError, Unavailable, UploadNotFound
from raftfs.server.service.cluster.status import ClusterView
from raftfs.server.service.context import ServiceContext
from raftfs.server.service.files.patch_compaction import PatchCompactor
from raftfs.server.service.files.uploading.copy_ranges import RangeCopier, SourceRange
from raftfs.server.service.files.uploading.uploads import UploadService
from raftfs.server.service.options import WriteOptions
from raftfs.server.service.workers import paced
from raftfs.server.state import Reader
from raftfs.server.state.commands import Command, Erase, ReplaceChunk, Result, TruncateContent
from raftfs.server.state.erasure import remnants
from raftfs.server.state.erasure.batches import load_erasure_log_indexes
from raftfs.server.state.erasure.remnants import PartiallyUsedChunk, QueuedVersion

_log = logging.getLogger(__name__)

ERASURE_COMPACTION_S_MAX: Final = 600.0  # wait for one patch compaction; it continues, and the next batch waits again

_COMPACTION_PASSES_MAX: Final = 4


class ErasureCoordinator:
    """Runs erasure on the leader. If no version was ever forgotten, each round costs only a single-row query."""

    def __init__(
        self,
        context: ServiceContext,
        cluster: ClusterView,
        copier: RangeCopier,
        compactor: PatchCompactor,
        uploads: UploadService,
    ) -> None:
        self._consensus, self._reader, self._housekeeping = context.consensus, context.reader, context.housekeeping
        self._cluster, self._copier, self._compactor, self._uploads = cluster, copier, compactor, uploads
        self._clock, self._period_s, self._erasure = context.clock, context.config.collect_period_s, cluster.erasure
        self._next_batch_s = float("-inf")
        self._unfinished_batch: list[QueuedVersion] = []  # the last batch, if it was sealed while remnants remained
        self._idle_index: int | None = None  # an applied index at which no version was ready for erasure
        # ``SpaceReclaimer.chunk_cuts`` before a scan that found no partly used chunk. Until it grows, there is none.
        self._clean_chunk_cuts: int | None = None

    async def run_round(self) -> None:
        """Erase the next batch if it is due, and append an entry if a member needs one to truncate its log."""
        if not self._consensus.is_leader or not any(self._reader.run_query(load_erasure_log_indexes)):
            self._erasure.batch_problem = None
            return
        if self._clock.monotonic() >= self._next_batch_s and (batch := await self._find_next_batch()):
            self._next_batch_s = self._clock.monotonic() + self._period_s
            await self._erase_batch(batch)
        if not self._erasure.have_all_members_erased_up_to(self._reader.run_query(load_erasure_log_indexes).sealed):
            statuses = await self._cluster.query_statuses()
            if any(one and one.erasure and one.erasure.needs_entry for one in statuses.values()):
                await self._propose_throttled(Erase())

    async def _find_next_batch(self) -> list[QueuedVersion]:
        index = self._consensus.applied_index
        if index == self._idle_index:  # the queue can be long, because snapshots keep versions in it
            return []
        batch = await self._query_state(remnants.find_next_erasure_batch)
        if not batch:
            self._idle_index = index
        return batch

    async def _query_state[T](self, query: Callable[..., T], *arguments: Any) -> T:
        return await self._housekeeping.call(lambda reader: reader.run_query(query, *arguments))

    async def _propose_throttled(self, command: Command) -> Result:
        return await paced(self._clock.monotonic, self._copier.proposer.propose(command))

    async def _erase_batch(self, batch: list[QueuedVersion]) -> None:
        """Remove the remaining data of a batch of forgotten versions, and close the batch with a log entry. If new
        chunks cannot be stored, the versions stay queued, but members can already wipe what was removed."""
        # Closing the batch comes last, because members wipe only what was deleted before that entry. Stored results
        # affect the state hash, so only a command can remove their metadata.
        await self._redact_stored_results(batch)
        try:
            await self._remove_unreachable_bytes(batch)
        except RaftfsError as error:
            self._erasure.batch_problem = (
                f"cannot rewrite files that share data with permanently deleted versions: {error.detail}"
            )
            _log.warning("erasure of permanently deleted versions: %s", self._erasure.batch_problem)
            if batch != self._unfinished_batch:
                await self._erase_remnants_and_seal([])
                self._unfinished_batch = batch
            return
        await self._erase_remnants_and_seal([one.id for one in batch])
        self._erasure.batch_problem, self._unfinished_batch = None, []

    async def _erase_remnants_and_seal(self, versions: Sequence[int]) -> None:
        while await self._query_state(remnants.has_freed_contents_to_delete):
            await self._propose_throttled(Erase())
        for first in range(0, len(versions) or 1, limits.PRUNE_ROWS_MAX):
            await self._propose_throttled(
                Erase(versions=list(versions[first : first + limits.PRUNE_ROWS_MAX]), seal=True)
            )

    async def _redact_stored_results(self, batch: Sequence[QueuedVersion]) -> None:
        versions = {(one.inode, one.revision) for one in batch if one.has_metadata}
        after = 0 if versions else None
        while after is not None:
            found, after = await self._query_state(remnants.find_results_to_redact, versions, after)
            for first in range(0, len(found), limits.PRUNE_ROWS_MAX):
                await self._propose_throttled(Erase(outcomes=found[first : first + limits.PRUNE_ROWS_MAX]))

    async def _remove_unreachable_bytes(self, batch: Sequence[QueuedVersion]) -> None:
        queued = {one.content: one.id for one in batch}
        for _ in range(_COMPACTION_PASSES_MAX):
            patched, ends = await self._housekeeping.call(partial(_find_unreachable_bytes, batch))
            for content, size in ends.items():
                command = TruncateContent(content, size, queued.get(content, 0))
                while (await self._propose_throttled(command)).pruned:
                    pass
            if not patched:
                break
            for content in patched:
                await self._compactor.compact(content, ERASURE_COMPACTION_S_MAX)
        else:
            raise Unavailable("the files' patches (small writes stored separately) could not be compacted into chunks")
        await self._replace_partial_chunks()

    async def _replace_partial_chunks(self) -> None:
        """Finding these chunks takes a scan of all contents, so skip it if there can be none."""
        cuts = await self._consensus.run_between_entries(lambda machine: machine.space.chunk_cuts)
        if cuts == self._clean_chunk_cuts:
            return
        is_clean = True
        after: tuple[int, int] | None = (0, 0)
        while after is not None:
            pieces, after = await self._query_state(remnants.find_partially_used_chunks, after)
            for piece in pieces:
                is_clean = False
                try:
                    await self._replace_partial_chunk(piece)
                except UploadNotFound:  # the replacement has expired, so the old chunk is still in use
                    raise
                except NotFound, Pruned:  # deleted in the meantime
                    pass
        if is_clean:
            self._clean_chunk_cuts = cuts

    async def _replace_partial_chunk(self, piece: PartiallyUsedChunk) -> None:
        """Replace a reference to the start of a chunk with a new chunk that has only the referenced bytes."""
        write, sender = WriteOptions(), self._copier.sender
        source = msgspec.structs.replace(
            SourceRange.whole(piece.content, piece.offset + piece.length), start=piece.offset
        )
        async with sender.memory.hold(3 * limits.CHUNK_BYTES):
            upload = await self._uploads.start(paths.ROOT, write)
            try:
                await self._copier.copy_to_upload(upload, [source], write, piece.length)
                # The new chunk replaces one that is fully replicated, and that becomes garbage with this command.
                await sender.wait_for_replicas([upload])
                await self._copier.proposer.propose(ReplaceChunk(piece.content, piece.offset, upload))
            except RaftfsError:
                self._uploads.abort(upload)
                raise


def _find_unreachable_bytes(batch: Sequence[QueuedVersion], reader: Reader) -> tuple[list[int], dict[int, int]]:
    """Return the patched contents to compact and the content tails to truncate, to remove the batch's leftover bytes.
    Both queries must see the same state, because the second omits what the first returns."""
    with reader.transaction():
        return reader.run_query(remnants.find_contents_to_compact, batch), reader.run_query(
            remnants.find_unreachable_content_tails, batch
        )
