"""The durable Raft log with group commit, behind PySyncObj's journal interface.

``add`` buffers an entry in memory. ``take`` returns all buffered entries, ``write`` (in a worker thread) writes them
with one fsync, and ``mark_durable`` (back on the loop) advances ``durable_index``. No entry beyond that index is
acknowledged, counted or applied. Term and vote are buffered in ``hard_state``. Only its writes, ``write``, ``read``
and ``delete_segments`` may run in other threads.

Truncating a conflicting suffix writes nothing: the next record repeats an index, and the later record wins on load. A
crash before that record is durable restores the old suffix. This is harmless, because the log was in that state before
and no entry of the new suffix was acknowledged.

Memory holds a 4-byte offset per entry and a cache of the newest entries (the tail); older entries are read from disk.
Offsets and tail share one limit, at least a quarter of which is reserved for the tail.
"""

import os
import threading
from array import array
from bisect import bisect_left, bisect_right
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any, Final

import msgspec

from raftfs.common.disk import fsync
from raftfs.common.disk.space import is_out_of_space
from raftfs.errors import CorruptData
from raftfs.limits import JOURNAL_SEGMENT_BYTES
from raftfs.server.consensus.log import segments
from raftfs.server.consensus.log.hard_state import HardStateWrites
from raftfs.server.consensus.log.membership import CONFIGURATION_TYPE
from raftfs.server.consensus.log.term_file import TermFile

JOURNAL_PADDING_BYTES: Final = 256 * 1024  # zeros after the end of the log: overwriting them is faster than appending
JOURNAL_TAIL_BYTES_MAX: Final = 16 * 1024 * 1024

BEGUN_FILE_NAME: Final = "begun"
"""Name of the empty file that records that the log once had a durable entry."""

_READ_BYTES_MAX: Final = 1024 * 1024  # per ``read``, plus one entry; a write of the log may wait behind it
_INDEX_ENTRY_BYTES: Final = 4  # memory for an entry's offset
_TAIL_OVERHEAD_BYTES: Final = 56  # memory for a cached entry in addition to its data


class LazyEntryData(msgspec.Struct, frozen=True):
    """An entry's bytes for PySyncObj, which rarely needs them. They are read only on access."""

    journal: Journal
    index: int

    def __len__(self) -> int:
        return len(bytes(self))

    def __getitem__(self, item: slice) -> bytes:
        return bytes(self)[item]

    def __bytes__(self) -> bytes:
        return self.journal.data(self.index)


PySyncObjEntry = tuple[LazyEntryData, int, int]
"""(data, index, term)"""


class PendingWriteBatch(msgspec.Struct):
    """Records that are written and fsynced together."""

    parts: list[tuple[int, int, list[bytes]]] = msgspec.field(default_factory=list)
    """(segment number, offset, buffers to write there), in log order"""
    last_index: int = 0
    """the durable index once all parts are written; lowered if the log is truncated meanwhile"""


class StoredEntries(msgspec.Struct, frozen=True):
    """Where consecutive entries are in one segment. Records are never overwritten, so this stays valid until the
    segment is deleted."""

    first_index: int
    segment: int
    offsets: list[int]


class Journal:
    """The Raft log in ``directory``. Raises CorruptData with file and offset, or OSError if it cannot be read.

    ``commit_floor`` is the state machine's applied index, or None to skip checking the log against it. It stands in for
    the commit index, which is not stored because after a crash it could point beyond the end of the log. ``read_only``
    only reads the segments and ignores term and vote.

    The empty file ``begun`` is created after the first durable entry. If it exists but no entry does, the log was lost.
    """

    def __init__(
        self,
        directory: Path,
        *,
        commit_floor: int | None = 0,
        segment_bytes: int = JOURNAL_SEGMENT_BYTES,
        tail_bytes_max: int = JOURNAL_TAIL_BYTES_MAX,
        read_only: bool = False,
        reclaim_space: Callable[[], bool] = lambda: False,
    ) -> None:
        self._read_only = read_only
        if not read_only and not (directory / "term").exists():
            fsync.make_directory(directory)  # a power failure could lose its files until its name is durable
        self._directory = directory
        self.reclaim_space = reclaim_space
        """called when the disk has no space for a vote; returns True if it freed some"""
        self._has_begun_file = (directory / BEGUN_FILE_NAME).exists()
        self._segment_bytes = segment_bytes
        self._tail_bytes_max = tail_bytes_max
        self._commit_floor = commit_floor
        self._first_index = 1
        self.last_index = 0
        """index of the last entry; 0 if the log is empty"""
        self._offsets = array("I")  # for each entry, the offset of its record in its segment
        self._segment_starts: list[int] = []  # the index of the first entry in each segment of ``_segments``
        self._segment_ends: list[int] = []  # likewise, roughly the offset where its last entry ends
        self._segments: list[int] = []  # numbers of the segments that hold entries, ascending
        self._term_starts: list[int] = []  # the index of the first entry with each term of ``_terms``
        self._terms: list[int] = []  # ascending
        self._configurations: list[tuple[int, bytes]] = []  # (index, data) of each configuration entry
        self._tail: deque[bytes] = deque()  # data of the newest entries, from index ``_tail_first`` to the end
        self._tail_first = 1
        self._tail_bytes = 0  # memory used by the tail
        self._fds: dict[int, int] = {}  # segment → its file descriptor
        self._fds_lock = threading.Lock()  # several threads open segments
        self._active_segment = 0  # number of the segment that receives the next record
        self._append_offset = 0  # offset of the next record in that segment, counting unwritten records
        self._last_corrupt_segment = 0  # segments up to it are deleted once the state machine has their entries
        self._last_expired_segment = 0  # likewise, for segments that contain erased data
        self._synced_offset = 0  # the active segment is known to be durable up to this offset
        self._written_end = (0, 0)  # segment and offset where the last write ended
        self._padding_end = 0  # offset where the zeros after the last write end
        self._pending = PendingWriteBatch()  # records that no writer has taken yet
        self._writing: PendingWriteBatch | None = None  # the write in progress
        self.durable_index = 0
        """entries up to this index survive a power failure; ``durable_index <= last_index``"""
        fresh = not any(directory.glob("*.segment"))
        self._term_file = None if read_only else TermFile(directory / "term", may_create=fresh)
        self.hard_state = HardStateWrites()
        self._term_and_vote: tuple[int, str | None] = (0, None)  # ahead of the file while ``hard_state`` is not durable
        if self._term_file is not None:
            self._term_and_vote = (self._term_file.term, self._term_file.voted_for)
        try:
            self._load()
        except BaseException:
            self.close()
            raise

    def __repr__(self) -> str:
        return (
            f"<Journal {self._directory}: entries {self._first_index} to {self.last_index}, durable to "
            f"{self.durable_index}>"
        )

    # --- reading -------------------------------------------------------------------------------------------------

    @property
    def first_index(self) -> int:
        return self._first_index

    @property
    def last_term(self) -> int:
        return self._terms[-1] if self._terms else 0

    def term(self, index: int) -> int:
        """Return the term of the entry at ``index``. Raises IndexError if it is not in the log."""
        if not self._first_index <= index <= self.last_index:
            raise IndexError(f"index {index} is not in the log ({self._first_index} to {self.last_index})")
        if index >= self._term_starts[-1]:
            return self._terms[-1]
        return self._terms[bisect_right(self._term_starts, index) - 1]

    def first_index_of_term(self, index: int) -> int:
        """Return the index of the first entry in the log that has the same term as the one at ``index``."""
        return max(self._first_index, self._term_starts[bisect_right(self._term_starts, index) - 1])

    @property
    def term_start_indexes(self) -> list[tuple[int, int]]:
        """Return (first index, term) for each term in the log, in order."""
        return list(zip(self._term_starts, self._terms, strict=True))

    @property
    def configuration(self) -> tuple[int, bytes] | None:
        """The (index, data) of the newest configuration entry, or None. Returns the same tuple until that changes."""
        return self._configurations[-1] if self._configurations else None

    @property
    def segment_count(self) -> int:
        return self._active_segment - self._segments[0] + 1 if self._segments else 0

    @property
    def durable_segment_files(self) -> list[tuple[Path, int | None]]:
        """Return (path, offset of its last durable record) for each segment with durable entries, oldest first. The
        offset is None for all but the newest segment, because the older ones are fully durable."""
        if not self._first_index <= self.durable_index <= self.last_index:
            return []
        newest, last = self._segment_of(self.durable_index), self._offsets[self.durable_index - self._first_index]
        numbers = range(self._segments[0], newest + 1)
        return [(segments.segment_path(self._directory, n), last if n == newest else None) for n in numbers]

    def data(self, index: int) -> bytes:
        """Return the data of the entry at ``index`` from the cache or from disk. Raises CorruptData."""
        if index >= self._tail_first:
            return self._tail[index - self._tail_first]
        return self.read(self.locate(index, index))[0]

    def is_cached(self, index: int) -> bool:
        """Return True if ``data`` needs no disk for the entries from ``index`` on."""
        return index >= self._tail_first

    def locate(self, first: int, last: int) -> StoredEntries:
        """Locate the uncached entry ``first``, and as many of those up to ``last`` as one ``read`` should return."""
        stop = min(last + 1, self._tail_first)
        following = bisect_right(self._segment_starts, first)
        if following < len(self._segments):
            stop = min(stop, self._segment_starts[following])
        offsets = self._offsets[first - self._first_index : stop - self._first_index].tolist()
        count = bisect_right(offsets, offsets[0] + _READ_BYTES_MAX)
        return StoredEntries(first, self._segment_of(first), offsets[:count])

    def read(self, stored: StoredEntries) -> list[bytes]:
        """Return the entries' data (blocking; any thread, but before their segment is deleted). Raises CorruptData."""
        path = segments.segment_path(self._directory, stored.segment)
        records = segments.read_records(path, self._segment_fd(stored.segment), stored.segment, stored.offsets)
        found = []
        for index, (offset, record) in enumerate(zip(stored.offsets, records, strict=True), stored.first_index):
            if record is None or record.index != index:
                raise CorruptData(f"{path}: the record at offset {offset} (index {index}) is corrupt")
            found.append(bytes(record.data))
        return found

    def bytes_after(self, index: int) -> int:
        """Return the approximate size of the retained entries after ``index``."""
        first = max(index + 1, self._first_index)
        if first > self.last_index:
            return 0
        at = bisect_right(self._segment_starts, first) - 1
        return sum(self._segment_ends[at:]) - self._offsets[first - self._first_index]

    def pysyncobj_entry(self, index: int) -> PySyncObjEntry:
        return LazyEntryData(self, index), index, self.term(index)

    # --- durability ----------------------------------------------------------------------------------------------

    @property
    def durable_term(self) -> int:
        return self._writable_term_file.term

    def take(self) -> PendingWriteBatch | None:
        """Return all unwritten records for ``write``, or None if there are none or a write is in progress."""
        if self._writing is not None or not self._pending.parts:
            return None
        if not self.hard_state.is_durable:  # the log must not get ahead of the term or the rejoin stage
            return None
        self._writing, self._pending = self._pending, PendingWriteBatch(last_index=self._pending.last_index)
        return self._writing

    def write(self, flush: PendingWriteBatch) -> None:
        """Write and fsync the records (blocking; any thread). After an OSError, none is durable; retrying is safe."""
        for number, offset, buffers in flush.parts:
            path, data = segments.segment_path(self._directory, number), b"".join(buffers)
            # Finish the previous segment durably before a new one exists: on load, only the last segment may end in
            # anything but a record.
            if offset == 0 and self._truncate_padding():
                fsync.sync_data(
                    self._segment_fd(self._written_end[0]), segments.segment_path(self._directory, self._written_end[0])
                )
            with fsync.guard_write(path):
                fd = self._segment_fd(number)
                fsync.write_all(fd, data, offset)
                self._written_end = (number, offset + len(data))
                self._write_padding(fd, offset + len(data), is_small=len(data) <= JOURNAL_PADDING_BYTES // 4)
            fsync.sync_data(fd, path)
            # The records of a new segment are durable only once its name is.
            if offset == 0:
                fsync.sync_directory(self._directory)
        # Last: the marker beside an empty log means that entries were lost.
        self._create_log_started_marker()

    def _write_term(self, term: int, voted_for: str | None) -> None:
        while True:
            try:
                return self._writable_term_file.set(term, voted_for)
            except OSError as error:  # btrfs and ZFS need free space even to overwrite a block
                if not is_out_of_space(error) or not self.reclaim_space():
                    raise

    def _write_padding(self, fd: int, end: int, *, is_small: bool) -> None:
        """After a small write, preallocate zeros from ``end`` on for the next records. An fsync after an overwrite
        costs one write; after growth it also costs a file system transaction, which serializes concurrent fsyncs."""
        if end <= self._padding_end:
            return
        self._padding_end = end
        if is_small and end < self._segment_bytes:
            padding = bytes(min(JOURNAL_PADDING_BYTES, self._segment_bytes - end))
            try:
                fsync.write_all(fd, padding, end)
                self._padding_end += len(padding)
            except OSError as error:
                if not is_out_of_space(error):
                    raise
                os.ftruncate(fd, end)  # the disk is full: leave the space for data

    def _truncate_padding(self) -> bool:
        """Remove the preallocated zeros from the last written segment. Return True if there were any."""
        (number, end), padded = self._written_end, self._padding_end
        self._padding_end = 0
        if number <= self._last_corrupt_segment:  # it will be deleted, and an unreadable block cannot be truncated
            return False
        if padded > end:
            os.ftruncate(self._segment_fd(number), end)
        return padded > end

    def _create_log_started_marker(self) -> None:
        if not self._has_begun_file:
            fsync.write_durably(self._directory / BEGUN_FILE_NAME, b"")
            self._has_begun_file = True

    def mark_durable(self, flush: PendingWriteBatch) -> None:
        """Advance ``durable_index`` past the records in ``flush``, after ``write`` has succeeded for them."""
        assert flush is self._writing
        self._writing = None
        # A truncation during the write has lowered ``flush.last_index``, so replaced entries do not count.
        self.durable_index = max(self.durable_index, flush.last_index)
        if self._written_end[0] == self._active_segment:
            self._synced_offset = self._written_end[1]
        self._shrink_entry_cache()

    def flush(self) -> None:
        """Make the hard state and all entries durable (blocking)."""
        self.hard_state.flush()
        while (flush := self.take()) is not None:
            self.write(flush)
            self.mark_durable(flush)

    def close(self) -> None:
        """Close the files. Unwritten entries and votes are lost, as in a crash."""
        with suppress(OSError):  # leftover zeros are harmless
            self._truncate_padding()
        for fd in self._fds.values():
            os.close(fd)
        self._fds.clear()
        if self._term_file is not None:
            self._term_file.close()

    # --- compaction ----------------------------------------------------------------------------------------------

    def compact(self, *, keep_segments: int, below: int) -> list[Path]:
        """Drop the oldest segments and return their files for ``delete_segments``. Retain the newest ``keep_segments``
        and all with an entry at or after ``below``. Earlier entries must be durable in the state machine."""
        oldest, newest = self._segments[0], self._oldest_retained_segment(keep_segments, below)
        at = bisect_left(self._segments, newest)
        if at == 0:
            return []
        del self._offsets[: self._segment_starts[at] - self._first_index]
        self._first_index = self._segment_starts[at]
        del self._segment_starts[:at]
        del self._segment_ends[:at]
        del self._segments[:at]
        run = bisect_right(self._term_starts, self._first_index) - 1
        del self._term_starts[:run]
        del self._terms[:run]
        while self._tail_first < self._first_index:
            self._evict_oldest_cached_entry()
        return [segments.segment_path(self._directory, number) for number in range(oldest, self._segments[0])]

    def can_compact(self, *, keep_segments: int, below: int) -> bool:
        return self._segments[0] < self._oldest_retained_segment(keep_segments, below)

    def _oldest_retained_segment(self, keep_segments: int, below: int) -> int:
        return min(
            max(self._active_segment - keep_segments, self._last_corrupt_segment, self._last_expired_segment) + 1,
            self._segment_of(below),
        )

    def seal_segment(self, min_bytes: int) -> None:
        """Start a new segment with the next entry if the active segment has at least ``min_bytes``."""
        if self._append_offset >= min_bytes:
            self._append_offset = max(self._append_offset, self._segment_bytes)

    def seal_segment_containing(self, index: int) -> int | None:
        """Stop appending to the segment that holds entry ``index``. Return the next segment's first index, if any."""
        at = bisect_right(self._segment_starts, index)
        if self._segments[at - 1] == self._active_segment:
            self.seal_segment(0)
        return self._segment_starts[at] if at < len(self._segments) else None

    def mark_segments_expired(self, below: int) -> None:
        """Make the next ``compact`` drop all segments before the one that holds index ``below``, however few remain."""
        if below > self._first_index:
            self._last_expired_segment = max(self._last_expired_segment, self._segment_of(below) - 1)

    @property
    def has_expired_segments(self) -> bool:
        return bool(self._segments) and self._segments[0] <= self._last_expired_segment

    def schedule_corrupt_segment_removal(self, path: Path) -> None:
        """Start a new segment with the next entry, and make ``compact`` drop the corrupt segment ``path``, despite
        ``keep_segments``, as soon as the state machine has all of its entries."""
        self._last_corrupt_segment = max(self._last_corrupt_segment, segments.segment_number(path))
        self._append_offset = self._segment_bytes

    @property
    def has_corrupt_segments(self) -> bool:
        return bool(self._segments) and self._segments[0] <= self._last_corrupt_segment

    def delete_segments(self, paths: list[Path]) -> None:
        """Delete the files that ``compact`` returned (blocking; any thread). They are deleted oldest first, each
        durably before the next, so that a crash leaves no gap in the log."""
        for path in paths:
            path.unlink(missing_ok=True)
            fsync.sync_directory(self._directory)
            with self._fds_lock:
                fd = self._fds.pop(segments.segment_number(path), None)
            if fd is not None:
                os.close(fd)

    @staticmethod
    def reset_to_entry(directory: Path, index: int, term: int, data: bytes) -> None:
        """Atomically and durably replace the log with one entry, the last that an installed state snapshot contains.

        Term and vote are preserved. No journal may be open on ``directory``. The next load deletes the old segments.
        """
        numbers = [segments.segment_number(path) for path in directory.glob("*.segment")]
        number = max(numbers, default=0) + 1
        record = segments.encode_record(number, segments.SEGMENT_HEADER_BYTES, index, term, data, 0)
        header = segments.encode_header(number, base=True)
        fsync.write_durably(segments.segment_path(directory, number), header + record)

    # --- PySyncObj's journal interface, with its names; positions count from the first entry in the log -----------

    def add(self, command: bytes, idx: int, term: int) -> None:
        if idx != self.last_index + 1 or term < self.last_term or not command:
            raise ValueError(f"entry {idx} of term {term} does not continue the log at {self.last_index}")
        size = segments.RECORD_HEADER_BYTES + len(command)
        if self._active_segment == 0 or self._append_offset + size > self._segment_bytes:
            self._active_segment += 1
            self._append_offset = self._synced_offset = 0
            self._buffer_write(segments.encode_header(self._active_segment))
        self._add_to_index(idx, term, self._active_segment, self._append_offset, command)
        self._buffer_write(
            segments.encode_record(self._active_segment, self._append_offset, idx, term, command, self._synced_offset)
        )
        self._pending.last_index = idx
        self._tail.append(command)
        self._tail_bytes += len(command) + _TAIL_OVERHEAD_BYTES
        self._shrink_entry_cache()

    def deleteEntriesFrom(self, entryFrom: int) -> None:
        self._truncate_in_memory(self._first_index + entryFrom)

    def deleteEntriesTo(self, entryTo: int) -> None:
        raise NotImplementedError("the log's beginning is cut by whole segments, never by PySyncObj")

    def clear(self) -> None:
        raise NotImplementedError("PySyncObj must never clear the log")

    def __getitem__(self, item: int | slice) -> PySyncObjEntry | list[PySyncObjEntry]:
        if item == -1 and self._offsets:
            return self.pysyncobj_entry(self.last_index)  # by far the most frequent access
        found = range(self._first_index, self.last_index + 1)[item]
        return self.pysyncobj_entry(found) if isinstance(found, int) else list(map(self.pysyncobj_entry, found))

    def __len__(self) -> int:
        return len(self._offsets)

    def setCurrentTerm(self, term: int, votedForNodeId: str | None) -> None:
        if term < self.getCurrentTerm():
            raise ValueError(f"term must not go back from {self.getCurrentTerm()} to {term}")
        self._term_and_vote = (term, votedForNodeId)
        self.hard_state.add("term", partial(self._write_term, term, votedForNodeId))

    def getCurrentTerm(self) -> int:
        return self._term_and_vote[0]

    def getVotedForNodeId(self) -> str | None:
        return self._term_and_vote[1]

    def getRaftCommitIndex(self) -> int:
        return max(1, self._commit_floor or 0)

    def setRaftCommitIndex(self, raftCommitIndex: int) -> None:
        """Do nothing: a stored commit index could point beyond the end of the log after a crash."""

    def onOneSecondTimer(self) -> None:
        """Do nothing: PySyncObj calls this to flush deferred writes, which this journal does not need."""

    def _destroy(self) -> Any:
        self.close()

    @property
    def _writable_term_file(self) -> TermFile:
        assert self._term_file is not None, "a log that is only looked at has no votes"
        return self._term_file

    # --- the in-memory index, and loading ------------------------------------------------------------------------

    def _buffer_write(self, data: bytes) -> None:
        parts = self._pending.parts
        if not parts or parts[-1][0] != self._active_segment:
            parts.append((self._active_segment, self._append_offset, []))
        parts[-1][2].append(data)
        self._append_offset += len(data)

    def _segment_of(self, index: int) -> int:
        return self._segments[bisect_right(self._segment_starts, index) - 1]

    def _add_to_index(self, index: int, term: int, segment: int, offset: int, data: bytes | memoryview) -> None:
        self.last_index = index
        self._offsets.append(offset)
        if not self._segments or self._segments[-1] != segment:
            self._segment_starts.append(index)
            self._segment_ends.append(0)
            self._segments.append(segment)
        self._segment_ends[-1] = offset + len(data)
        if data[0] == CONFIGURATION_TYPE:
            self._configurations.append((index, bytes(data)))
        if not self._terms or self._terms[-1] != term:
            self._term_starts.append(index)
            self._terms.append(term)

    def _truncate_in_memory(self, index: int) -> None:
        """Drop entry ``index`` and all later ones from memory. Their records stay on disk until superseded."""
        while self._tail and self._tail_first + len(self._tail) > index:
            self._tail_bytes -= len(self._tail.pop()) + _TAIL_OVERHEAD_BYTES
        del self._offsets[max(0, index - self._first_index) :]
        self.last_index = self._first_index + len(self._offsets) - 1
        while self._segment_starts and self._segment_starts[-1] >= index:
            self._segment_starts.pop()
            self._segment_ends.pop()
            self._segments.pop()
        while self._configurations and self._configurations[-1][0] >= index:
            self._configurations.pop()
        while self._term_starts and self._term_starts[-1] >= index:
            self._term_starts.pop()
            self._terms.pop()
        self._tail_first = min(self._tail_first, index)
        # The entries that replace these reuse their indexes, and must not inherit their durability from an earlier
        # write or from the one in progress.
        self.durable_index = min(self.durable_index, index - 1)
        self._pending.last_index = min(self._pending.last_index, index - 1)
        if self._writing is not None:
            self._writing.last_index = min(self._writing.last_index, index - 1)

    def _evict_oldest_cached_entry(self) -> None:
        self._tail_bytes -= len(self._tail.popleft()) + _TAIL_OVERHEAD_BYTES
        self._tail_first += 1

    def _shrink_entry_cache(self) -> None:
        limit = max(self._tail_bytes_max // 4, self._tail_bytes_max - _INDEX_ENTRY_BYTES * len(self._offsets))
        # An entry that is not durable yet cannot be read back from the disk, so it stays whatever the limit.
        while self._tail_bytes > limit and self._tail_first <= self.durable_index:
            self._evict_oldest_cached_entry()

    def _segment_fd(self, number: int) -> int:
        with self._fds_lock:
            fd = self._fds.get(number)
            if fd is None:
                path = segments.segment_path(self._directory, number)
                fd = self._fds[number] = os.open(path, os.O_RDWR | os.O_CREAT, 0o600)
            return fd

    def _load(self) -> None:
        """Read all segments, make the last records durable, and check the log against ``commit_floor``."""
        paths = self._prune_and_list_segments()
        for path in paths:
            last = path is paths[-1]
            number = segments.segment_number(path)
            if number != self._active_segment + 1:
                raise CorruptData(
                    f"{self._directory}: segment {self._active_segment + 1} is missing before {path.name}"
                )
            self._synced_offset = 0
            end = segments.read_segment(path, partial(self._load_record, path, number), last=last)
            self._active_segment, self._append_offset = number, end
        # Before any entry counts as durable: a killed process may have left its last write in the page cache.
        if self._active_segment and not self._read_only:
            self._recover_last_segment()
        self._synced_offset = self._append_offset
        self.durable_index = self.last_index
        self._tail_first = self.last_index + 1
        if len(self._offsets) and not self._read_only:
            self._create_log_started_marker()
        if self._has_begun_file and not len(self._offsets):
            raise CorruptData(
                f"{self._directory}: the Raft log is empty (from index 1 on), although this member has run before. It "
                "refuses to start, because it could vote without the entries that it has acknowledged"
            )
        if self._commit_floor is None:
            return
        if self._first_index > max(1, self._commit_floor):  # ``raft`` relies on the first entry being applied
            raise CorruptData(
                f"{self._directory}: the Raft log begins at index {self._first_index}, but the state database has "
                f"applied only up to index {self._commit_floor}; the entries in between were lost"
            )
        if self.last_index < self._commit_floor:
            raise CorruptData(
                f"{self._directory}: the Raft log ends at index {self.last_index}, but the state database has applied "
                f"index {self._commit_floor}; the end of the log was lost"
            )

    def _prune_and_list_segments(self) -> list[Path]:
        """Return the log's segments, oldest first, and delete older ones that a state snapshot superseded."""
        paths = sorted(self._directory.glob("*.segment"), key=segments.segment_number)
        bases = [at for at, path in enumerate(paths) if segments.is_base_segment(path)]
        if bases and bases[-1] > 0:
            if not self._read_only:
                self.delete_segments(paths[: bases[-1]])
            paths = paths[bases[-1] :]
        if paths:
            self._active_segment = segments.segment_number(paths[0]) - 1
        return paths

    def _load_record(self, path: Path, number: int, record: segments.SegmentRecord) -> None:
        """Index a record read from disk. It supersedes earlier records with the same or a higher index."""
        if record.index > self.last_index + 1 and len(self._offsets):
            raise CorruptData(
                f"{path}: record at offset {record.offset} jumps from index {self.last_index} to {record.index}"
            )
        if not len(self._offsets):
            self._first_index = record.index
            self._tail_first = record.index
        elif record.index <= self.last_index:
            self._truncate_in_memory(record.index)
            # After compaction, the log may start with entries that this record supersedes.
            self._first_index = min(self._first_index, record.index)
        if record.term < self.last_term:
            raise CorruptData(f"{path}: record at offset {record.offset} goes back to term {record.term}")
        self._add_to_index(record.index, record.term, number, record.offset, record.data)
        self._synced_offset = record.synced

    def _recover_last_segment(self) -> None:
        """Truncate a torn write, and fsync the last records, which may exist only in the page cache."""
        path = segments.segment_path(self._directory, self._active_segment)
        if self._append_offset == 0:
            # Even the segment's header is incomplete. The next segment reuses its number.
            path.unlink()
            self._active_segment -= 1
            self._append_offset = self._segment_bytes  # full: the next record opens a new one
        else:
            fd = self._segment_fd(self._active_segment)
            os.ftruncate(fd, self._append_offset)
            segments.rewrite_records(fd, path, self._synced_offset, self._append_offset)
        fsync.sync_directory(self._directory)
