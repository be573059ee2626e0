"""A file's unsaved changes, held separately from the stored version so that they can also be applied to a newer one."""

from bisect import bisect_right
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Final, TypeAlias

from raftfs.client import Held
from raftfs.interfaces.mount.content.unlinked_data import SpillFile

EXTENT_BYTES_MAX: Final = 32 * 1024 * 1024
"""Sequential writes fill one extent after another, and full extents can be uploaded before the file is saved."""
_BEYOND_ANY_OFFSET: Final = 2**63


@dataclass(slots=True, eq=False)
class UnchangedExtent:
    """A range of the stored version, at the same offset."""

    start: int
    stop: int


@dataclass(slots=True, eq=False)
class ZeroExtent:
    start: int
    stop: int


@dataclass(slots=True, eq=False)
class BufferedExtent:
    """New data in memory. It must not change once its upload has started (``is_uploading``)."""

    start: int
    data: bytearray
    is_uploading: bool = False

    @property
    def stop(self) -> int:
        return self.start + len(self.data)


@dataclass(slots=True, eq=False)
class RemoteExtent:
    """New data that the store already has, as an upload. It is never split."""

    start: int
    stop: int
    part: Held


@dataclass(slots=True, eq=False)
class SpilledExtent:
    """New data in a local temporary file, at the same offset."""

    start: int
    stop: int
    file: SpillFile

    @property
    def data(self) -> bytes:
        return self.file.read(self.start, self.stop)


NewExtent: TypeAlias = ZeroExtent | BufferedExtent | RemoteExtent | SpilledExtent
Extent: TypeAlias = UnchangedExtent | NewExtent


class DirtyExtents:
    """The unsaved writes, holes, truncation and appends of a file, which ``overlay`` applies to a stored version.

    The version itself is not known here; methods that need its length take ``stored_size``.
    """

    def __init__(self, appended: bytearray | None = None) -> None:
        # Placed at the end of the file only when it is saved, because other machines may append too.
        self.appended = bytearray() if appended is None else appended
        # The total length of all ``BufferedExtent`` objects.
        self.buffered_bytes = 0
        # Sorted by ``start`` and disjoint, possibly with gaps.
        self._extents: list[NewExtent] = []
        # The file's minimum length without appended data; 0 leaves the length to the stored version.
        self._min_size = 0
        # The stored version is cut off at this offset.
        self._truncated_at = _BEYOND_ANY_OFFSET

    def __repr__(self) -> str:
        return f"<DirtyExtents, {len(self._extents)} new pieces, {len(self.appended)} bytes appended>"

    @property
    def has_in_place_changes(self) -> bool:
        return bool(self._extents or self._min_size) or self._truncated_at < _BEYOND_ANY_OFFSET

    @property
    def is_dirty(self) -> bool:
        return self.has_in_place_changes or bool(self.appended)

    @property
    def discards_stored_data(self) -> bool:
        """True after a truncation to length 0, which makes the result independent of the stored version."""
        return self._truncated_at == 0

    @property
    def extent_count(self) -> int:
        return len(self._extents)

    def size_before_appends(self, stored_size: int) -> int:
        return max(self._min_size, min(stored_size, self._truncated_at))

    def size(self, stored_size: int) -> int:
        return self.size_before_appends(stored_size) + len(self.appended)

    def extents_in_range(self, stored_size: int, start: int = 0, stop: int = _BEYOND_ANY_OFFSET) -> Iterator[Extent]:
        """Yield contiguous extents that cover the file from ``start`` to ``stop``, excluding appended data. The first
        and last new extent may reach beyond that range."""
        offset, stop = start, min(stop, self.size_before_appends(stored_size))
        stored_end = min(stored_size, self._truncated_at)
        for extent in self._overlapping_extents(start, stop):
            yield from _stored_or_zero_extents(offset, extent.start, stored_end)
            yield ZeroExtent(extent.start, min(extent.stop, stop)) if isinstance(extent, ZeroExtent) else extent
            offset = extent.stop
        yield from _stored_or_zero_extents(offset, stop, stored_end)

    def has_remote_extent_in_range(self, start: int, stop: int) -> bool:
        return any(isinstance(extent, RemoteExtent) for extent in self._overlapping_extents(start, stop))

    def extent_ready_for_upload(self) -> BufferedExtent | None:
        """Return the second-to-last extent if it is long: the writer has moved on, so it can be uploaded early."""
        extent = self._extents[-2] if len(self._extents) > 1 else None
        return extent if isinstance(extent, BufferedExtent) and len(extent.data) > EXTENT_BYTES_MAX // 2 else None

    def write(self, start: int, data: bytes | bytearray | memoryview) -> None:
        """Write data at an offset. Before any edit, the caller must ensure that the range has no ``RemoteExtent``, and
        that earlier appended data was saved or given an offset (``convert_appends_to_writes``)."""
        if not data:
            return
        index = self._remove_range(start, start + len(data))
        before = self._extents[index - 1] if index else None
        if (
            isinstance(before, BufferedExtent)
            and before.stop == start
            and not before.is_uploading
            and len(before.data) + len(data) <= EXTENT_BYTES_MAX
        ):
            before.data += data
        else:
            self._extents.insert(index, BufferedExtent(start, bytearray(data)))
        self.buffered_bytes += len(data)
        self._min_size = max(self._min_size, start + len(data))

    def insert_remote_extent(self, start: int, length: int, part: Held) -> None:
        self._extents.insert(self._remove_range(start, start + length), RemoteExtent(start, start + length, part))
        self._min_size = max(self._min_size, start + length)

    def punch_hole(self, start: int, stop: int) -> None:
        """Replace a range with zeros, without extending the file."""
        if start < stop:
            self._extents.insert(self._remove_range(start, stop), ZeroExtent(start, stop))

    def resize(self, stored_size: int, size: int) -> None:
        if size <= self.size_before_appends(stored_size):
            self._remove_range(size, _BEYOND_ANY_OFFSET)
            self._truncated_at = min(self._truncated_at, size)
        self._min_size = size

    def convert_appends_to_writes(self, stored_size: int) -> None:
        """Turn the appended data into a write at the end of the file, once no other machine can append to it."""
        appended, self.appended = self.appended, bytearray()
        self.write(self.size_before_appends(stored_size), appended)

    def mark_uploaded(self, extent: BufferedExtent, upload: Held) -> None:
        """Replace an extent with its finished upload to free memory, unless it was overwritten meanwhile."""
        if extent in self._extents:
            self.buffered_bytes -= len(extent.data)
            self._extents[self._extents.index(extent)] = RemoteExtent(extent.start, extent.stop, upload)

    def upload_names(self) -> set[str]:
        """Return the names of the uploads that hold the data of remote extents."""
        return {extent.part.upload for extent in self._extents if isinstance(extent, RemoteExtent)}

    def spill_to_file(self, file: SpillFile) -> None:
        """Move buffered data to a temporary file. After an OSError, the data is still in memory."""
        for extent in self._extents:
            if isinstance(extent, BufferedExtent):
                file.write(extent.start, extent.data)
        extents: list[NewExtent] = []
        for extent in self._extents:
            before = extents[-1] if extents else None
            if not isinstance(extent, BufferedExtent | SpilledExtent):
                extents.append(extent)
            elif (
                isinstance(before, SpilledExtent)
                and before.stop == extent.start
                and extent.stop - before.start <= EXTENT_BYTES_MAX
            ):
                before.stop = extent.stop
            else:
                extents.append(SpilledExtent(extent.start, extent.stop, file))
        self._extents, self.buffered_bytes = extents, 0

    def drop_remote_extents(self) -> None:
        """Drop all remote extents, because the stored version now contains their data."""
        for extent in self._extents:
            if isinstance(extent, RemoteExtent) and self._truncated_at < extent.stop:
                self._truncated_at = extent.stop
        self._extents = [extent for extent in self._extents if not isinstance(extent, RemoteExtent)]

    def _overlapping_extents(self, start: int, stop: int) -> Iterator[NewExtent]:
        for index in range(self._first_extent_ending_after(start), len(self._extents)):
            if self._extents[index].start >= stop:
                return
            yield self._extents[index]

    def _first_extent_ending_after(self, start: int) -> int:
        """Return the index of the first new extent that ends after the offset ``start``."""
        index = bisect_right(self._extents, start, key=lambda piece: piece.start)
        return index - 1 if index and self._extents[index - 1].stop > start else index

    def _remove_range(self, start: int, stop: int) -> int:
        """Remove a range from all extents, and return the index at which to insert an extent for it."""
        first = self._first_extent_ending_after(start)
        if start >= stop:
            return first
        out = list(self._overlapping_extents(start, stop))
        left = [_slice_extent(extent, extent.start, start) for extent in out[:1] if extent.start < start]
        right = [_slice_extent(extent, stop, extent.stop) for extent in out[-1:] if extent.stop > stop]
        self._extents[first : first + len(out)] = left + right
        self.buffered_bytes += _count_buffered_bytes(left) + _count_buffered_bytes(right) - _count_buffered_bytes(out)
        return first + len(left)


def _stored_or_zero_extents(start: int, stop: int, stored_end: int) -> Iterator[Extent]:
    """Yield the extents of an unwritten range: the stored version up to ``stored_end``, and zeros after it."""
    if start < min(stop, stored_end):
        yield UnchangedExtent(start, min(stop, stored_end))
    if max(start, stored_end) < stop:
        yield ZeroExtent(max(start, stored_end), stop)


def _count_buffered_bytes(extents: list[NewExtent]) -> int:
    return sum(len(extent.data) for extent in extents if isinstance(extent, BufferedExtent))


def _slice_extent(extent: NewExtent, start: int, stop: int) -> NewExtent:
    if isinstance(extent, ZeroExtent):
        return ZeroExtent(start, stop)
    if isinstance(extent, BufferedExtent):
        return BufferedExtent(start, extent.data[start - extent.start : stop - extent.start])
    if isinstance(extent, SpilledExtent):
        return SpilledExtent(start, stop, extent.file)
    raise ValueError("what was sent is used as a whole")
