"""The durable log, with group commit. It has the interface that PySyncObj expects of its journal.

``add`` keeps an entry in memory only. ``take`` returns all entries that wait to be written, ``write`` (in a worker
thread) writes them and fsyncs once for all of them, and ``complete`` (back on the loop) raises ``durable_index``. This
index alone says which entries are durable: none beyond it is acknowledged, counted or applied.

Removing a conflicting suffix writes nothing: the next record has an index that is already in the log, and when the log
is read, the later record counts. After a crash before that record is durable, the old suffix is back. That is harmless:
the log was in that state before, and no entry of the new suffix was acknowledged.

Memory: 4 bytes for each entry, and the newest entries themselves. Both together have a limit, of which at least a
quarter is for the entries; older ones are read from disk. Only ``write`` and ``unlink`` may run in other threads.
"""

from __future__ import annotations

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

from raftfs.disk import fsync
from raftfs.disk.space import no_room
from raftfs.errors import CorruptData
from raftfs.limits import JOURNAL_PADDING_BYTES, JOURNAL_SEGMENT_BYTES, JOURNAL_TAIL_BYTES_MAX
from raftfs.server.consensus.log import segments
from raftfs.server.consensus.log.membership import CONFIGURATION
from raftfs.server.consensus.log.term_file import TermFile

BEGUN: Final = "begun"
"""Name of the empty file that shows that the log once had a durable entry."""

_INDEX_ENTRY_BYTES: Final = 4  # memory for an entry's offset
_TAIL_ENTRY_BYTES: Final = 56  # memory for an entry kept in the tail, in addition to its bytes


class EntryData(msgspec.Struct, frozen=True):
    """An entry's bytes for PySyncObj, which seldom looks at them: they are read only when it does."""

    journal: Journal
    index: int

    def __len__(self) -> int:
        return len(bytes(self))

    def __getitem__(self, item: slice) -> bytes:
        return bytes(self)[item]

    def __bytes__(self) -> bytes:
        return self.journal.data(self.index)


PyEntry = tuple[EntryData, int, int]
"""An entry in PySyncObj's form: (bytes, index, term)."""


class Flush(msgspec.Struct):
    """One group commit: records that are written together."""

    parts: list[tuple[int, int, list[bytes]]] = msgspec.field(default_factory=list)
    """(number of the segment, offset in it, buffers to write there), in the order of the log"""
    last_index: int = 0
    """the index up to which the log is durable once the parts are; lowered if entries are removed meanwhile"""


class Journal:
    """The log in ``directory``. Raises CorruptData (file and offset) if it is damaged, OSError if it cannot be read.

    ``commit_floor``: the last index that the state machine has applied, which ``getRaftCommitIndex`` returns. The
    commit index itself is not stored, as after a crash it could lie beyond the end of the log. With None, the log is
    not compared with the state. ``read_only``: only read the segments, change nothing, and leave out term and vote.

    The empty file ``begun`` is written after the first durable entry. If it exists and the log has no entry, the log
    was lost.
    """

    def __init__(
        self,
        directory: Path,
        *,
        commit_floor: int | None = 0,
        segment_bytes: int = JOURNAL_SEGMENT_BYTES,
        tail_bytes_max: int = JOURNAL_TAIL_BYTES_MAX,
        read_only: bool = False,
        find_room: Callable[[], bool] = lambda: False,
    ) -> None:
        self._read_only = read_only
        if not read_only and not (directory / "term").exists():
            fsync.make_directory(directory)  # a power failure could take its files with it until its name is durable
        self._directory = directory
        self.find_room = find_room
        """called when the disk has no room for a vote; returns True if it has freed some"""
        self._has_begun = (directory / BEGUN).exists()
        self._segment_bytes = segment_bytes
        self._tail_bytes_max = tail_bytes_max
        self._commit_floor = commit_floor
        self._first = 1  # index of the first entry
        self.last_index = 0
        """index of the last entry; 0 if the log is empty"""
        self._offsets = array("I")  # for each entry, the offset of its record in its segment
        self._segment_starts: list[int] = []  # the index of the first entry in each segment of ``_segments``
        self._segments: list[int] = []  # numbers of the segments that hold entries, ascending
        self._term_starts: list[int] = []  # the index of the first entry with each term of ``_terms``
        self._terms: list[int] = []  # ascending
        self._configurations: list[tuple[int, bytes]] = []  # (index, data) of the entries with configurations
        self._tail: deque[bytes] = deque()  # data of the newest entries, from index ``_tail_first`` to the end
        self._tail_first = 1
        self._tail_bytes = 0  # memory that the tail takes
        self._fds: dict[int, int] = {}  # segment → its file descriptor
        self._fds_lock = threading.Lock()  # the writer thread and the loop both open segments
        self._segment = 0  # number of the segment that gets the next record
        self._offset = 0  # where in that segment, counting records that still wait to be written
        self._damaged = 0  # segments up to this number are to be deleted as soon as the state covers their entries
        self._expired = 0  # the same, for segments that hold forgotten data
        self._synced = 0  # the present segment is known to be durable up to this offset
        self._written = (0, 0)  # segment and offset where the last write ended
        self._padded = 0  # offset where the zeros after it end
        self._pending = Flush()  # records that no writer has taken yet
        self._writing: Flush | None = None  # the write that is under way
        self.durable_index = 0
        """entries up to this index survive a power failure; ``durable_index <= last_index``"""
        fresh = not any(directory.glob("*.segment"))
        self._term_file = None if read_only else TermFile(directory / "term", may_begin=fresh)
        try:
            self._load()
        except BaseException:
            self.close()
            raise

    def __repr__(self) -> str:
        return (
            f"<Journal {self._directory}: entries {self._first} to {self.last_index}, durable to {self.durable_index}>"
        )

    # --- reading -------------------------------------------------------------------------------------------------

    @property
    def first_index(self) -> int:
        return self._first

    @property
    def last_term(self) -> int:
        return self._terms[-1] if self._terms else 0

    def term(self, index: int) -> int:
        """Term of the entry at ``index``; IndexError if it is not in the log."""
        if not self._first <= index <= self.last_index:
            raise IndexError(f"index {index} is not in the log ({self._first} to {self.last_index})")
        if index >= self._term_starts[-1]:
            return self._terms[-1]
        return self._terms[bisect_right(self._term_starts, index) - 1]

    def first_index_of_term(self, index: int) -> int:
        """Return the index of the first entry in the log that has the same term as the one at ``index``."""
        return max(self._first, self._term_starts[bisect_right(self._term_starts, index) - 1])

    @property
    def term_runs(self) -> list[tuple[int, int]]:
        """(index of its first entry, term) for each term in the log, in order."""
        return list(zip(self._term_starts, self._terms, strict=True))

    @property
    def configuration(self) -> tuple[int, bytes] | None:
        """Index and data of the newest entry that holds a configuration, None if there is none in the log. The same
        tuple object is returned until the newest one changes."""
        return self._configurations[-1] if self._configurations else None

    @property
    def segment_count(self) -> int:
        """Number of segments from the oldest one to the present one."""
        return self._segment - self._segments[0] + 1 if self._segments else 0

    @property
    def durable_files(self) -> list[tuple[Path, int | None]]:
        """(file, offset of its last durable record) for each segment that holds durable entries, oldest first. The
        offset is None for all but the newest: they are durable to their ends."""
        if not self._first <= self.durable_index <= self.last_index:
            return []
        newest, last = self._segment_of(self.durable_index), self._offsets[self.durable_index - self._first]
        numbers = range(self._segments[0], newest + 1)
        return [(segments.segment_path(self._directory, n), last if n == newest else None) for n in numbers]

    def data(self, index: int) -> bytes:
        """Return the data of the entry at ``index``, from memory or from disk. Raises CorruptData if they are damaged
        on disk."""
        if index >= self._tail_first:
            return self._tail[index - self._tail_first]
        number, offset = self._segment_of(index), self._offsets[index - self._first]
        record = segments.read_record(self._fd(number), number, offset)
        if record is None or record.index != index:
            path = segments.segment_path(self._directory, number)
            raise CorruptData(f"{path}: the record at offset {offset} (index {index}) is corrupt")
        return bytes(record.data)

    def py_entry(self, index: int) -> PyEntry:
        return EntryData(self, index), index, self.term(index)

    # --- durability ----------------------------------------------------------------------------------------------

    def take(self) -> Flush | None:
        """Return all records that wait to be written, for ``write``. None if there are none or a write is under way."""
        if self._writing is not None or not self._pending.parts:
            return None
        self._writing, self._pending = self._pending, Flush(last_index=self._pending.last_index)
        return self._writing

    def write(self, flush: Flush) -> None:
        """Write the records and fsync them (blocking; any thread). After an OSError none of them counts as durable, and
        the call may be repeated."""
        for number, offset, buffers in flush.parts:
            path, data = segments.segment_path(self._directory, number), b"".join(buffers)
            if offset == 0 and self._cut_padding():
                fsync.sync_data(self._fd(self._written[0]), segments.segment_path(self._directory, self._written[0]))
            with fsync.writing(path):
                fd = self._fd(number)
                fsync.write_all(fd, data, offset)
                self._written = (number, offset + len(data))
                self._pad(fd, offset + len(data), quick=len(data) <= JOURNAL_PADDING_BYTES // 4)
            fsync.sync_data(fd, path)
            if offset == 0:
                fsync.sync_directory(self._directory)
        self._mark_begun()

    def _pad(self, fd: int, end: int, *, quick: bool) -> None:
        """Write zeros after the record that ends at ``end``, for the next small records to overwrite. To fsync
        overwritten bytes costs one write. To fsync a file that has grown also costs a transaction of the file system,
        in which concurrent fsyncs wait for each other. ``quick``: the last write was small, so padding pays."""
        if end <= self._padded:
            return
        self._padded = end
        if quick and end < self._segment_bytes:
            padding = bytes(min(JOURNAL_PADDING_BYTES, self._segment_bytes - end))
            try:
                fsync.write_all(fd, padding, end)
                self._padded += len(padding)
            except OSError as error:
                if not no_room(error):
                    raise
                os.ftruncate(fd, end)  # the disk is full: leave the room to data

    def _cut_padding(self) -> bool:
        """Cut the zeros off the segment that was written last. Returns True if there were any."""
        (number, end), padded = self._written, self._padded
        self._padded = 0
        if padded > end:
            os.ftruncate(self._fd(number), end)
        return padded > end

    def _mark_begun(self) -> None:
        """Create the file ``begun`` if it does not exist."""
        if not self._has_begun:
            fsync.write_durably(self._directory / BEGUN, b"")
            self._has_begun = True

    def complete(self, flush: Flush) -> None:
        """Count the entries of ``flush`` as durable, after ``write`` has returned without an error."""
        assert flush is self._writing
        self._writing = None
        self.durable_index = max(self.durable_index, flush.last_index)
        if self._written[0] == self._segment:
            self._synced = self._written[1]
        self._evict()

    def flush(self) -> None:
        """Make all entries durable (blocking): take, write and complete."""
        while (flush := self.take()) is not None:
            self.write(flush)
            self.complete(flush)

    def close(self) -> None:
        """Close the files. Entries that were not written are lost, as in a crash."""
        with suppress(OSError):  # zeros that stay are harmless
            self._cut_padding()
        for fd in self._fds.values():
            os.close(fd)
        self._fds.clear()
        if self._term_file is not None:
            self._term_file.close()

    # --- the log's beginning -------------------------------------------------------------------------------------

    def cut(self, *, keep_segments: int, below: int) -> list[Path]:
        """Remove the oldest segments from the log, but keep the newest ``keep_segments`` and all that have an entry
        from index ``below`` on. The entries before ``below`` must be durable in the state. Returns the files, which
        ``unlink`` has to delete."""
        oldest, newest = self._segments[0], self._first_kept(keep_segments, below)
        at = bisect_left(self._segments, newest)
        if at == 0:
            return []
        del self._offsets[: self._segment_starts[at] - self._first]
        self._first = self._segment_starts[at]
        del self._segment_starts[:at]
        del self._segments[:at]
        run = bisect_right(self._term_starts, self._first) - 1
        del self._term_starts[:run]
        del self._terms[:run]
        while self._tail_first < self._first:
            self._evict_oldest()
        return [segments.segment_path(self._directory, number) for number in range(oldest, self._segments[0])]

    def can_cut(self, *, keep_segments: int, below: int) -> bool:
        """Return True if ``cut`` with these arguments would remove a segment."""
        return self._segments[0] < self._first_kept(keep_segments, below)

    def _first_kept(self, keep_segments: int, below: int) -> int:
        """The number of the oldest segment that a cut leaves."""
        return min(max(self._segment - keep_segments, self._damaged, self._expired) + 1, self._segment_of(below))

    def end_segment(self, least_bytes: int) -> None:
        """Begin a new segment with the next entry if the present one has at least ``least_bytes``."""
        if self._offset >= least_bytes:
            self._offset = max(self._offset, self._segment_bytes)

    def end_segment_of(self, index: int) -> int | None:
        """Add no more entries to the segment that has the entry ``index``. Return the index of the first entry in a
        later segment; None until there is one."""
        at = bisect_right(self._segment_starts, index)
        if self._segments[at - 1] == self._segment:
            self.end_segment(0)
        return self._segment_starts[at] if at < len(self._segments) else None

    def expire(self, below: int) -> None:
        """Have ``cut`` remove the segments before that of the entry ``below``, however few are to be kept."""
        if below > self._first:
            self._expired = max(self._expired, self._segment_of(below) - 1)

    @property
    def has_expired(self) -> bool:
        """True if the log still has a segment that ``expire`` named."""
        return bool(self._segments) and self._segments[0] <= self._expired

    def discard(self, path: Path) -> None:
        """Get rid of a durable segment that turned out to be damaged: the next entry begins a new segment, and ``cut``
        removes the damaged one, however few segments are to be kept, as soon as the state has all its entries."""
        self._damaged = max(self._damaged, segments.segment_number(path))
        self._offset = self._segment_bytes

    @property
    def is_damaged(self) -> bool:
        """True if the log still has a segment that was discarded."""
        return bool(self._segments) and self._segments[0] <= self._damaged

    def unlink(self, paths: list[Path]) -> None:
        """Delete the segments that ``cut`` returned (blocking; any thread). The oldest goes first, and each deletion is
        durable before the next begins, so that a crash leaves no gap in the log."""
        for path in paths:
            path.unlink(missing_ok=True)
            fsync.sync_directory(self._directory)
            with self._fds_lock:
                fd = self._fds.pop(segments.segment_number(path), None)
            if fd is not None:
                os.close(fd)

    @staticmethod
    def begin_at(directory: Path, index: int, term: int, data: bytes) -> None:
        """Replace the log in ``directory`` by a single entry, the last one that an installed state snapshot contains.

        Atomic and durable; the term and the vote stay. No journal may be open on the directory. The old segments are
        deleted when the log is next loaded.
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
        if self._segment == 0 or self._offset + size > self._segment_bytes:
            self._segment += 1
            self._offset = self._synced = 0
            self._write_later(segments.encode_header(self._segment))
        self._add_to_index(idx, term, self._segment, self._offset, command)
        self._write_later(segments.encode_record(self._segment, self._offset, idx, term, command, self._synced))
        self._pending.last_index = idx
        self._tail.append(command)
        self._tail_bytes += len(command) + _TAIL_ENTRY_BYTES
        self._evict()

    def deleteEntriesFrom(self, entryFrom: int) -> None:
        self._truncate(self._first + entryFrom)

    def deleteEntriesTo(self, entryTo: int) -> None:
        raise NotImplementedError("the log's beginning is cut by whole segments, never by PySyncObj")

    def clear(self) -> None:
        raise NotImplementedError("PySyncObj must never clear the log")

    def __getitem__(self, item: int | slice) -> PyEntry | list[PyEntry]:
        if item == -1 and self._offsets:
            return self.py_entry(self.last_index)  # by far the most frequent request
        found = range(self._first, self.last_index + 1)[item]
        return self.py_entry(found) if isinstance(found, int) else [self.py_entry(index) for index in found]

    def __len__(self) -> int:
        return len(self._offsets)

    def setCurrentTerm(self, term: int, votedForNodeId: str | None) -> None:
        while True:
            try:
                return self._votes.set(term, votedForNodeId)
            except OSError as error:  # btrfs and ZFS need free space even to overwrite a block
                if not no_room(error) or not self.find_room():
                    raise

    def getCurrentTerm(self) -> int:
        return self._votes.term

    def getVotedForNodeId(self) -> str | None:
        return self._votes.voted_for

    def getRaftCommitIndex(self) -> int:
        return max(1, self._commit_floor or 0)

    def setRaftCommitIndex(self, raftCommitIndex: int) -> None:
        """Does nothing: the commit index is not stored, for the reason that the class gives."""

    def onOneSecondTimer(self) -> None:
        """PySyncObj calls this so that a journal can write what it has put off; this one puts nothing off."""

    def _destroy(self) -> Any:
        self.close()

    @property
    def _votes(self) -> TermFile:
        assert self._term_file is not None, "a log that is only looked at has no votes"
        return self._term_file

    # --- the index in memory, and loading ------------------------------------------------------------------------

    def _write_later(self, data: bytes) -> None:
        """Add bytes to the next write, at the end of the present segment."""
        parts = self._pending.parts
        if not parts or parts[-1][0] != self._segment:
            parts.append((self._segment, self._offset, []))
        parts[-1][2].append(data)
        self._offset += len(data)

    def _segment_of(self, index: int) -> int:
        """The number of the segment that holds the entry at ``index``."""
        return self._segments[bisect_right(self._segment_starts, index) - 1]

    def _add_to_index(self, index: int, term: int, segment: int, offset: int, data: bytes | memoryview) -> None:
        """Add an entry to the index in memory."""
        self.last_index = index
        self._offsets.append(offset)
        if not self._segments or self._segments[-1] != segment:
            self._segment_starts.append(index)
            self._segments.append(segment)
        if data[0] == CONFIGURATION:
            self._configurations.append((index, bytes(data)))
        if not self._terms or self._terms[-1] != term:
            self._term_starts.append(index)
            self._terms.append(term)

    def _truncate(self, index: int) -> None:
        """Remove the entries from ``index`` on from the index in memory. Their records stay on the disk until a later
        record with the same index replaces them."""
        while self._tail and self._tail_first + len(self._tail) > index:
            self._tail_bytes -= len(self._tail.pop()) + _TAIL_ENTRY_BYTES
        del self._offsets[max(0, index - self._first) :]
        self.last_index = self._first + len(self._offsets) - 1
        while self._segment_starts and self._segment_starts[-1] >= index:
            self._segment_starts.pop()
            self._segments.pop()
        while self._configurations and self._configurations[-1][0] >= index:
            self._configurations.pop()
        while self._term_starts and self._term_starts[-1] >= index:
            self._term_starts.pop()
            self._terms.pop()
        self._tail_first = min(self._tail_first, index)
        self.durable_index = min(self.durable_index, index - 1)
        self._pending.last_index = min(self._pending.last_index, index - 1)
        if self._writing is not None:
            self._writing.last_index = min(self._writing.last_index, index - 1)

    def _evict_oldest(self) -> None:
        self._tail_bytes -= len(self._tail.popleft()) + _TAIL_ENTRY_BYTES
        self._tail_first += 1

    def _evict(self) -> None:
        """Drop the oldest durable entries from memory if the tail exceeds its limit."""
        room = max(self._tail_bytes_max // 4, self._tail_bytes_max - _INDEX_ENTRY_BYTES * len(self._offsets))
        while self._tail_bytes > room and self._tail_first <= self.durable_index:
            self._evict_oldest()

    def _fd(self, number: int) -> int:
        """Return the descriptor of a segment, which is opened, and created if necessary."""
        with self._fds_lock:
            fd = self._fds.get(number)
            if fd is None:
                path = segments.segment_path(self._directory, number)
                fd = self._fds[number] = os.open(path, os.O_RDWR | os.O_CREAT, 0o600)
            return fd

    def _load(self) -> None:
        """Read all segments, make their end durable, and check that the log fits the state."""
        paths = self._current_segments()
        for path in paths:
            last = path is paths[-1]
            number = segments.segment_number(path)
            if number != self._segment + 1:
                raise CorruptData(f"{self._directory}: segment {self._segment + 1} is missing before {path.name}")
            self._synced = 0
            end = segments.read_segment(path, partial(self._load_record, path, number), last=last)
            self._segment, self._offset = number, end
        if self._segment and not self._read_only:
            self._secure_tail()
        self._synced = self._offset
        self.durable_index = self.last_index
        self._tail_first = self.last_index + 1
        if len(self._offsets) and not self._read_only:
            self._mark_begun()
        if self._has_begun and not len(self._offsets):
            raise CorruptData(
                f"{self._directory}: the Raft log is empty (from index 1 on), although this member has run before. It "
                "refuses to start, because it could vote without the entries that it has acknowledged"
            )
        if self._commit_floor is None:
            return
        if self._first > max(1, self._commit_floor):  # raft.py relies on the first entry being applied
            raise CorruptData(
                f"{self._directory}: the Raft log begins at index {self._first}, but the state database has applied "
                f"only up to index {self._commit_floor}; the entries in between were lost"
            )
        if self.last_index < self._commit_floor:
            raise CorruptData(
                f"{self._directory}: the Raft log ends at index {self.last_index}, but the state database has applied "
                f"index {self._commit_floor}; the end of the log was lost"
            )

    def _current_segments(self) -> list[Path]:
        """Return the segments that make up the log, oldest first. Delete older ones that a state snapshot replaced."""
        paths = sorted(self._directory.glob("*.segment"), key=segments.segment_number)
        bases = [at for at, path in enumerate(paths) if segments.is_base(path)]
        if bases and bases[-1] > 0:
            if not self._read_only:
                self.unlink(paths[: bases[-1]])
            paths = paths[bases[-1] :]
        if paths:
            self._segment = segments.segment_number(paths[0]) - 1
        return paths

    def _load_record(self, path: Path, number: int, record: segments.Record) -> None:
        """Add a record that was read from disk to the index in memory; entries with the same or a higher index that
        came before it are replaced."""
        if record.index > self.last_index + 1 and len(self._offsets):
            raise CorruptData(
                f"{path}: record at offset {record.offset} jumps from index {self.last_index} to {record.index}"
            )
        if not len(self._offsets):
            self._first = record.index
            self._tail_first = record.index
        elif record.index <= self.last_index:
            self._truncate(record.index)
            # If the entries before them were cut off, the log may begin with entries that this record replaces.
            self._first = min(self._first, record.index)
        if record.term < self.last_term:
            raise CorruptData(f"{path}: record at offset {record.offset} goes back to term {record.term}")
        self._add_to_index(record.index, record.term, number, record.offset, record.data)
        self._synced = record.synced

    def _secure_tail(self) -> None:
        """Cut off an unfinished last write, and make the last records durable: an earlier process may have left them in
        the page cache only."""
        path = segments.segment_path(self._directory, self._segment)
        if self._offset == 0:
            # Not even the segment's header was finished. The next segment gets the same number.
            path.unlink()
            self._segment -= 1
            self._offset = self._segment_bytes  # full: the next record opens a new one
        else:
            fd = self._fd(self._segment)
            os.ftruncate(fd, self._offset)
            segments.write_again(fd, path, self._synced, self._offset)
        fsync.sync_directory(self._directory)
