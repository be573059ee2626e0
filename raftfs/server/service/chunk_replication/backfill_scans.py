"""The bounded steps in which backfill looks for missing chunks. They block, and run in a database reader's thread."""

from collections.abc import Callable, Container, Iterable, Sequence
from typing import Final, NamedTuple

from raftfs import limits
from raftfs.server.chunks import ChunkStore
from raftfs.server.service.chunk_replication.missing_chunks import MissingChunk, SeqRange
from raftfs.server.state import Reader
from raftfs.server.state.commands import ChunkRef
from raftfs.server.state.reads.chunks import (
    chunks_in_sequence_order,
    chunks_in_slot,
    find_chunks,
    newest_chunks_between,
)

BACKFILL_COMPARED_CHUNKS: Final = 20_000  # a step of the comparison with the state takes no further slot after these


class SlotComparison(NamedTuple):
    slots: Sequence[int]  # those that this step has compared
    newest: list[MissingChunk]  # at most one page
    others: SeqRange | None


class ScannedPage(NamedTuple):
    missing: list[MissingChunk]
    next_seq: int  # where the scan continues, in its direction
    is_last: bool


def compare_slots(
    store: ChunkStore, slots: Sequence[int], is_wanted: Callable[[bytes, int], bool], reader: Reader
) -> SlotComparison:
    """Compare the first of these slots' directories with the state, and more of them if they are small. Report the
    missing chunks for whose digest and number ``is_wanted`` returns True."""
    missing: list[MissingChunk] = []
    compared = []
    rows = 0
    for slot in slots:
        referenced = reader.run_query(chunks_in_slot, slot)
        absent = referenced.keys() - store.digests_in_slot(slot) if referenced else ()
        for digest in absent:
            seq, length = referenced[digest]
            if is_wanted(digest, seq):
                missing.append(MissingChunk(seq, ChunkRef(digest, length)))
        compared.append(slot)
        rows += len(referenced)
        if rows >= BACKFILL_COMPARED_CHUNKS:
            break
    missing.sort(key=lambda chunk: chunk.seq, reverse=True)
    others = missing[limits.BACKFILL_PAGE_CHUNKS :]
    return SlotComparison(compared, missing[: limits.BACKFILL_PAGE_CHUNKS], SeqRange.around(others) if others else None)


def scan_newer_chunks(store: ChunkStore, slots: Container[int], first_seq: int, reader: Reader) -> ScannedPage:
    """Examine one page of chunks, from the number ``first_seq`` upwards."""
    page = reader.run_query(chunks_in_sequence_order, first_seq - 1, limits.BACKFILL_PAGE_CHUNKS)
    next_seq = page[-1][0] + 1 if page else first_seq
    return ScannedPage(_select_absent(store, slots, page), next_seq, len(page) < limits.BACKFILL_PAGE_CHUNKS)


def scan_range_downwards(
    store: ChunkStore, slots: Container[int], numbers: SeqRange, count: int, reader: Reader
) -> ScannedPage:
    """Examine the ``count`` newest chunks of a range."""
    page = reader.run_query(newest_chunks_between, numbers.first, numbers.last, count)
    is_last = len(page) < count
    next_seq = numbers.first - 1 if is_last else page[-1][0] - 1
    return ScannedPage(_select_absent(store, slots, page), next_seq, is_last)


def find_missing(store: ChunkStore, digests: Iterable[bytes], reader: Reader) -> list[MissingChunk]:
    """Return those of these chunks that are referenced and have no file."""
    absent = [digest for digest in digests if not store.has(digest)]
    return [MissingChunk(seq, ref) for seq, ref in reader.run_query(find_chunks, absent)]


def _select_absent(store: ChunkStore, slots: Container[int], page: list[tuple[int, ChunkRef]]) -> list[MissingChunk]:
    return [MissingChunk(seq, ref) for seq, ref in page if ref.digest[0] in slots and not store.has(ref.digest)]
