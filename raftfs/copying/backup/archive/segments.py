"""Stores a sorted section of a manifest as a tree of *segments*: objects that backups share until they change.

A segment ends behind a path whose hash says so, or when it is too large. The same lines therefore give the same
segments, whichever changes have led to them, and no backup depends on a chain of earlier ones. Each segment is stored
twice, because a single corrupt object would otherwise make all backups unusable.
"""

import zlib
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Final, NamedTuple

from blake3 import blake3

from raftfs import limits
from raftfs.common import paths
from raftfs.copying.backup.archive.manifest import (
    BodyLine,
    ChunksLine,
    DocumentLine,
    SectionName,
    SegmentLine,
    SnapshotLine,
    Totals,
    encode_line,
    read_segment,
    split_long_line,
)
from raftfs.copying.backup.archive.store import BackupDirectory
from raftfs.copying.backup.archive.tar import TarWriter
from raftfs.copying.backup.changed_paths import ChangedPaths, KeyRange

_PATHS_PER_SEGMENT: Final = (64, 64 * 128)  # on average, by height
_SEGMENT_BYTES_MAX: Final = 256 * 1024  # unless its last line exceeds this


class PlacedLine(NamedTuple):
    """A line with the ``first`` and the ``last`` path that it covers."""

    first: str
    last: str
    line: BodyLine


def _read_placed_lines(directory: BackupDirectory, segment: SegmentLine) -> list[PlacedLine]:
    placed = []
    path = segment.first
    for line in read_segment(directory.read_object, segment):
        if isinstance(line, SegmentLine):
            placed.append(PlacedLine(line.first, line.last, line))
            continue
        if not isinstance(line, ChunksLine | DocumentLine | SnapshotLine):
            path = line.path
        placed.append(PlacedLine(path, path, line))
    return placed


class _RangeCursor:
    """Compares lines with the changed paths. The first path of the lines must never decrease."""

    def __init__(self, changed: ChangedPaths, section: SectionName) -> None:
        is_tree_order = section in ("tree", "snapshot")
        self.key: Callable[[str], str] = paths.tree_order_key if is_tree_order else str  # sorts the section's paths
        self._ranges = changed.ranges(is_tree_order=is_tree_order)
        self._current = next(self._ranges, None)

    def find_overlap(self, placed: PlacedLine) -> KeyRange | None:
        first = self.key(placed.first)
        while self._current is not None and self._current.stop <= first:
            self._current = next(self._ranges, None)
        if self._current is None or self.key(placed.last) < self._current.start:
            return None
        return self._current


def read_changed_lines(
    directory: BackupDirectory, segments: Sequence[SegmentLine], changed: ChangedPaths
) -> Iterator[BodyLine]:
    """Yield the lines of a section whose paths are ``changed``. Raises CorruptSegment."""
    if not segments:
        return
    ranges = _RangeCursor(changed, segments[0].section)
    stack = [PlacedLine(one.first, one.last, one) for one in reversed(segments)]
    while stack:
        placed = stack.pop()
        if ranges.find_overlap(placed) is None:
            continue
        if isinstance(placed.line, SegmentLine):
            stack += reversed(_read_placed_lines(directory, placed.line))
        else:
            yield placed.line


class _OpenSegment:
    def __init__(self, section: SectionName, height: int) -> None:
        self.first = ""
        self.last = ""
        self.data = bytearray()
        self.totals = Totals(is_in_tree=section == "tree" and height == 0)


class SectionWriter:
    """Writes a section: the lines of ``base``, except that those of the ``changed`` paths are replaced with the added
    ones. It reads only the segments of the base that change. Methods block, and raise CorruptSegment, StorageFull and
    OSError."""

    def __init__(
        self,
        target: BackupDirectory | TarWriter,
        section: SectionName,
        base: Sequence[SegmentLine],
        changed: ChangedPaths,
    ) -> None:
        self._target = target
        self._section: Final = section
        self._ranges = _RangeCursor(changed, section)
        self._remaining = [PlacedLine(one.first, one.last, one) for one in reversed(base)]  # the next one is last
        self._open = [_OpenSegment(section, height) for height in range(len(_PATHS_PER_SEGMENT))]
        self._finished: list[SegmentLine] = []
        self._last_path: str | None = None
        self._unwritten: dict[str, bytes] = {}
        self._unwritten_bytes = 0

    def add(self, lines: Iterable[tuple[str, BodyLine]]) -> None:
        """Add lines with their paths, which must be among the changed ones, and in the order of the section."""
        for path, line in lines:
            if self._remaining:
                self._copy_base(self._ranges.key(path))
            self._advance_to(path)
            for part in split_long_line(line):
                self._append(0, PlacedLine(path, path, part))

    def finish(self) -> list[SegmentLine]:
        """Return the lines that stand for the whole section in the manifest."""
        self._copy_base(None)
        for height in range(len(self._open)):
            self._close(height)
        self._write_objects()
        return self._finished

    def _copy_base(self, stop: str | None) -> None:
        """Copy the unchanged lines whose keys are below ``stop``."""
        while self._remaining and (stop is None or self._ranges.key(self._remaining[-1].first) < stop):
            placed = self._remaining.pop()
            changed = self._ranges.find_overlap(placed)
            if changed is None:
                self._advance_to(placed.first)
            if not isinstance(placed.line, SegmentLine):
                if changed is None:
                    self._append(0, placed)
            elif changed is None and self._can_reuse(placed.line):
                self._append(placed.line.height + 1, placed)
                self._last_path = placed.last
            elif changed is None or not self._is_within(placed, changed):
                assert isinstance(self._target, BackupDirectory), "a tar stream has no base"
                self._remaining += reversed(_read_placed_lines(self._target, placed.line))

    def _is_within(self, placed: PlacedLine, changed: KeyRange) -> bool:
        return changed.start <= self._ranges.key(placed.first) and self._ranges.key(placed.last) < changed.stop

    def _can_reuse(self, segment: SegmentLine) -> bool:
        """A segment must start where a new one would. The last one has ended only because nothing followed."""
        return bool(self._remaining) and not any(one.data for one in self._open[: segment.height + 1])

    def _advance_to(self, path: str) -> None:
        """Close the segments that end behind the previous path."""
        if self._last_path is not None and path != self._last_path:
            number = zlib.crc32(self._last_path.encode())
            for height, count in enumerate(_PATHS_PER_SEGMENT):
                if number % count == 0:
                    self._close(height)
        self._last_path = path

    def _append(self, height: int, placed: PlacedLine) -> None:
        if height >= len(self._open):
            assert isinstance(placed.line, SegmentLine)
            self._finished.append(placed.line)
            return
        segment = self._open[height]
        segment.first = segment.first or placed.first
        segment.last = placed.last
        segment.data += encode_line(placed.line)
        segment.totals.count(placed.line)
        if len(segment.data) >= _SEGMENT_BYTES_MAX:
            self._close(height)

    def _close(self, height: int) -> None:
        segment = self._open[height]
        if not segment.data:
            return
        self._open[height] = _OpenSegment(self._section, height)
        data = bytes(segment.data)
        line = SegmentLine(
            section=self._section,
            height=height,
            objects=(self._store(data), self._store(data + b"\n")),  # the blank line gives the copy another name
            first=segment.first,
            last=segment.last,
            files=segment.totals.files,
            directories=segment.totals.directories,
            size=segment.totals.size,
            versions=segment.totals.versions,
        )
        self._append(height + 1, PlacedLine(line.first, line.last, line))

    def _store(self, data: bytes) -> str:
        digest = blake3(data).hexdigest()
        if not self._target.has_intact_object(digest):
            self._unwritten[digest] = data
            self._unwritten_bytes += len(data)
        if self._unwritten_bytes >= limits.BACKUP_BUNDLE_BYTES:
            self._write_objects()
        return digest

    def _write_objects(self) -> None:
        self._target.put_objects(self._unwritten)
        self._unwritten = {}
        self._unwritten_bytes = 0
