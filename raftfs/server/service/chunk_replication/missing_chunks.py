"""Tracks a node's missing chunks in bounded memory. No I/O.

The state numbers chunks in the order of their first reference (``seq``). The newest missing chunks are *listed* one by
one. Of the others, a ``Backlog`` has only their totals and the ranges of numbers in which to find them again.
"""

from collections.abc import Iterable, Sequence
from typing import Final, NamedTuple, Self

import msgspec

from raftfs.server.state.commands import ChunkRef

BACKFILL_QUEUE_CHUNKS_MAX: Final = 10_000  # missing chunks that are listed; as many lost ones
BACKFILL_RANGES_MAX: Final = 64  # ranges of chunk numbers that describe the other missing chunks


class MissingChunk(NamedTuple):
    seq: int
    ref: ChunkRef


class MissingChunkTotals(NamedTuple):
    chunks: int
    bytes: int

    @classmethod
    def from_chunks(cls, missing: Iterable[MissingChunk]) -> Self:
        lengths = [chunk.ref.length for chunk in missing]
        return cls(len(lengths), sum(lengths))

    def plus(self, other: tuple[int, int]) -> MissingChunkTotals:
        return MissingChunkTotals(self.chunks + other[0], self.bytes + other[1])


class Shortfall(NamedTuple):
    """Decisions about safety use ``missing``. Reports use ``under_replicated``, which ordinary writes leave at zero."""

    missing: MissingChunkTotals  # not known to be present; zero guarantees that all chunks are
    unchecked: MissingChunkTotals  # the part of ``missing`` that is too new to tell: not scanned, or maybe in flight

    @property
    def under_replicated(self) -> MissingChunkTotals:
        chunks = self.missing.chunks - self.unchecked.chunks
        return MissingChunkTotals(chunks, self.missing.bytes - self.unchecked.bytes)


class SeqRange(msgspec.Struct, frozen=True, array_like=True):
    """Among the chunks with the numbers ``first`` to ``last``, ``chunks`` unlisted ones were missing."""

    first: int
    last: int
    chunks: int
    bytes: int

    @classmethod
    def around(cls, missing: Sequence[MissingChunk]) -> Self:
        numbers = [chunk.seq for chunk in missing]
        return cls(min(numbers), max(numbers), *MissingChunkTotals.from_chunks(missing))

    def merged_with(self, other: SeqRange) -> SeqRange:
        first = min(self.first, other.first)
        last = max(self.last, other.last)
        return SeqRange(first, last, self.chunks + other.chunks, self.bytes + other.bytes)


class Backlog:
    """Missing chunks that are not listed. Invariant: ``ranges`` ascend and do not overlap."""

    def __init__(self, ranges: Iterable[SeqRange] = ()) -> None:
        self.ranges = list(ranges)

    def __repr__(self) -> str:
        return f"<Backlog of {self.totals.chunks} chunks>"

    def __bool__(self) -> bool:
        return bool(self.ranges)

    @property
    def totals(self) -> MissingChunkTotals:
        """Chunks that were deleted or have arrived in another way still count until their range is used up."""
        return MissingChunkTotals(sum(one.chunks for one in self.ranges), sum(one.bytes for one in self.ranges))

    def covers(self, seq: int) -> bool:
        return any(one.first <= seq <= one.last for one in self.ranges)

    def add(self, *added: SeqRange) -> None:
        merged: list[SeqRange] = []
        for one in sorted([*self.ranges, *added], key=lambda one: one.first):
            if merged and one.first <= merged[-1].last + 1:
                merged[-1] = merged[-1].merged_with(one)
            else:
                merged.append(one)
        while len(merged) > BACKFILL_RANGES_MAX:
            merged[:2] = [merged[0].merged_with(merged[1])]
        self.ranges = merged

    def shorten_newest_range(self, last: int, found: MissingChunkTotals) -> None:
        """End the newest range at ``last``, because the chunks above it have been examined. ``found`` were missing."""
        old = self.ranges.pop()
        if last >= old.first:
            # Never report zero while a part is unexamined: zero guarantees that all chunks are present.
            chunks = max(1, old.chunks - found.chunks)
            self.ranges.append(SeqRange(old.first, last, chunks, max(1, old.bytes - found.bytes)))


class MissingChunks:
    """Invariant: a digest is in at most one of the dictionaries. ``new`` and ``queued`` together, and ``lost``, each
    have at most ``capacity`` entries."""

    def __init__(self, capacity: int = BACKFILL_QUEUE_CHUNKS_MAX) -> None:
        self.capacity = capacity
        self.new: dict[bytes, MissingChunk] = {}  # first found missing in the last round, so maybe still in flight
        self.queued: dict[bytes, MissingChunk] = {}  # to be fetched
        self.backlog = Backlog()  # to be queued
        self.lost: dict[bytes, MissingChunk] = {}  # every member has reported that it lacks them
        self.lost_backlog = Backlog()  # lost, too. Invariant: empty unless ``lost`` is at least half full

    def __repr__(self) -> str:
        return f"<MissingChunks: {self.totals.chunks}, of which {self.lost_count} are lost>"

    def is_listed(self, digest: bytes) -> bool:
        return digest in self.new or digest in self.queued or digest in self.lost

    def listed_digests(self) -> list[bytes]:
        return [*self.new, *self.queued, *self.lost]

    @property
    def room(self) -> int:
        """How many more chunks can be listed for fetching."""
        return self.capacity - len(self.new) - len(self.queued)

    @property
    def totals(self) -> MissingChunkTotals:
        listed = MissingChunkTotals.from_chunks([*self.new.values(), *self.queued.values(), *self.lost.values()])
        return listed.plus(self.backlog.totals).plus(self.lost_backlog.totals)

    @property
    def lost_count(self) -> int:
        return len(self.lost) + self.lost_backlog.totals.chunks

    def add_new(self, chunks: Iterable[MissingChunk]) -> None:
        self.new |= {chunk.ref.digest: chunk for chunk in chunks if not self.is_listed(chunk.ref.digest)}
        self._move_excess_to_backlog()

    def enqueue(self, chunks: Iterable[MissingChunk]) -> None:
        for chunk in chunks:
            self.discard(chunk.ref.digest)
            self.queued[chunk.ref.digest] = chunk
        self._move_excess_to_backlog()

    def enqueue_new(self) -> None:
        self.queued |= self.new
        self.new = {}

    def _move_excess_to_backlog(self) -> None:
        if self.room >= 0:
            return
        # Keep only half, so that a long scan does not sort the list for every page.
        oldest = sorted([*self.new.values(), *self.queued.values()], key=lambda chunk: chunk.seq)
        del oldest[-(self.capacity // 2) :]
        self.backlog.add(SeqRange.around(oldest))
        for chunk in oldest:
            self.discard(chunk.ref.digest)

    def mark_lost(self, digests: Iterable[bytes]) -> None:
        unlisted = []
        for digest in digests:
            chunk = self.queued.pop(digest)
            if len(self.lost) < self.capacity:
                self.lost[digest] = chunk
            else:
                unlisted.append(chunk)
        if unlisted:
            self.lost_backlog.add(SeqRange.around(unlisted))

    def retry_unlisted_lost(self) -> None:
        self.backlog.add(*self.lost_backlog.ranges)
        self.lost_backlog = Backlog()

    def discard(self, digest: bytes) -> None:
        self.new.pop(digest, None)
        self.queued.pop(digest, None)
        was_lost = self.lost.pop(digest, None) is not None
        if was_lost and self.lost_backlog and len(self.lost) < self.capacity // 2:
            self.retry_unlisted_lost()  # whatever resolved so many listed chunks has probably resolved others
