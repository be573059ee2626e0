"""A file's unsaved changes, held separately from the stored version so that they can also be applied to a newer one."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Final, TypeAlias

from raftfs.client import Held, Slice
from raftfs.mount.content.unlinked_data import SpillFile

PIECE_BYTES_MAX: Final = 32 * 1024 * 1024
"""Sequential writes fill one extent after another, and full extents can be uploaded before the file is saved."""
_NOWHERE: Final = 2**63


@dataclass(slots=True, eq=False)
class Stored:
    """A range of the stored version, at the same offset."""

    start: int
    stop: int


@dataclass(slots=True, eq=False)
class Zeros:
    start: int
    stop: int


@dataclass(slots=True, eq=False)
class Written:
    """New data in memory. It must not change once its upload has started (``is_uploading``)."""

    start: int
    data: bytearray
    is_sent: bool = False

    @property
    def stop(self) -> int:
        return self.start + len(self.data)


@dataclass(slots=True, eq=False)
class Sent:
    """New data that the store already has, as an upload or a slice of another file. It is never split."""

    start: int
    stop: int
    part: Held | Slice


@dataclass(slots=True, eq=False)
class Spilled:
    """New data in a local temporary file, at the same offset."""

    start: int
    stop: int
    file: SpillFile

    @property
    def data(self) -> bytes:
        return self.file.read(self.start, self.stop)


New: TypeAlias = Zeros | Written | Sent | Spilled
Piece: TypeAlias = Stored | New


class Draft:
    """The unsaved writes, holes, truncation and appends of a file, which ``overlay`` applies to a stored version.

    The version itself is not known here; methods that need its length take ``stored_size``.
    """

    def __init__(self, appended: bytearray | None = None) -> None:
        # Placed at the end of the file only when it is saved, because other machines may append too.
        self.appended = bytearray() if appended is None else appended
        # The total length of all ``BufferedExtent`` objects.
        self.written_bytes = 0
        # Sorted by ``start`` and disjoint, possibly with gaps.
        self._pieces: list[New] = []
        # The file's minimum length without appended data; 0 leaves the length to the stored version.
        self._end = 0
        # The stored version is cut off at this offset.
        self._cut = _NOWHERE

    def __repr__(self) -> str:
        return f"<Draft, {len(self._pieces)} new pieces, {len(self.appended)} bytes appended>"

    @property
    def has_changed_places(self) -> bool:
        """Whether there are changes other than appends."""
        return bool(self._pieces or self._end) or self._cut < _NOWHERE

    @property
    def is_changed(self) -> bool:
        return self.has_changed_places or bool(self.appended)

    @property
    def pieces(self) -> int:
        return len(self._pieces)

    def end(self, stored: int) -> int:
        return max(self._end, min(stored, self._cut))

    def size(self, stored: int) -> int:
        return self.end(stored) + len(self.appended)

    def over(self, stored: int, start: int = 0, stop: int = _NOWHERE) -> Iterator[Piece]:
        """Yield contiguous extents that cover the file from ``start`` to ``stop``, excluding appended data. The first
        and last new extent may reach beyond that range."""
        place, stop, shown = start, min(stop, self.end(stored)), min(stored, self._cut)
        for piece in self._within(start, stop):
            yield from _old_pieces(place, piece.start, shown)
            yield Zeros(piece.start, min(piece.stop, stop)) if isinstance(piece, Zeros) else piece
            place = piece.stop
        yield from _old_pieces(place, stop, shown)

    def has_sent(self, start: int, stop: int) -> bool:
        """Return True if part of this range is in a ``RemoteExtent``, and therefore cannot be read locally."""
        return any(isinstance(piece, Sent) for piece in self._within(start, stop))

    def last_full(self) -> Written | None:
        """Return the second-to-last extent if it is long: the writer has moved on, so it can be uploaded early."""
        piece = self._pieces[-2] if len(self._pieces) > 1 else None
        return piece if isinstance(piece, Written) and len(piece.data) > PIECE_BYTES_MAX // 2 else None

    def write(self, start: int, data: bytes | bytearray | memoryview) -> None:
        """Write data at an offset.

        Here and in the following methods, the caller ensures that the range has no remote extent (``has_remote_data``),
        and that any data appended before it was saved or given an offset (``pin_appended``).
        """
        if not data:
            return
        number = self._take_out(start, start + len(data))
        before = self._pieces[number - 1] if number else None
        if (
            isinstance(before, Written) and before.stop == start and not before.is_sent
            and len(before.data) + len(data) <= PIECE_BYTES_MAX
        ):  # fmt: skip
            before.data += data
        else:
            self._pieces.insert(number, Written(start, bytearray(data)))
        self.written_bytes += len(data)
        self._end = max(self._end, start + len(data))

    def place(self, start: int, length: int, part: Held | Slice) -> None:
        """Fill a range with data that the store already has."""
        self._pieces.insert(self._take_out(start, start + length), Sent(start, start + length, part))
        self._end = max(self._end, start + length)

    def clear(self, start: int, stop: int) -> None:
        """Replace a range with zeros, without extending the file."""
        if start < stop:
            self._pieces.insert(self._take_out(start, stop), Zeros(start, stop))

    def resize(self, stored: int, size: int) -> None:
        """Truncate the file, or extend it with zeros."""
        if size <= self.end(stored):
            self._take_out(size, _NOWHERE)
            self._cut = min(self._cut, size)
        self._end = size

    def settle_appended(self, stored: int) -> None:
        """Turn the appended data into a write at the end of the file, once no other machine can append to it."""
        appended, self.appended = self.appended, bytearray()
        self.write(self.end(stored), appended)

    def sent(self, piece: Written, upload: Held) -> None:
        """Replace an extent with its finished upload to free memory, unless it was overwritten meanwhile."""
        if piece in self._pieces:
            self.written_bytes -= len(piece.data)
            self._pieces[self._pieces.index(piece)] = Sent(piece.start, piece.stop, upload)

    def spill(self, file: SpillFile) -> None:
        """Move buffered data to a temporary file. After an OSError, the data is still in memory."""
        for piece in self._pieces:
            if isinstance(piece, Written):
                file.write(piece.start, piece.data)
        pieces: list[New] = []
        for piece in self._pieces:
            before = pieces[-1] if pieces else None
            if not isinstance(piece, Written | Spilled):
                pieces.append(piece)
            elif (
                isinstance(before, Spilled) and before.stop == piece.start
                and piece.stop - before.start <= PIECE_BYTES_MAX
            ):  # fmt: skip
                before.stop = piece.stop
            else:
                pieces.append(Spilled(piece.start, piece.stop, file))
        self._pieces, self.written_bytes = pieces, 0

    def forget_sent(self) -> None:
        """Drop all remote extents, because the stored version now contains their data."""
        for piece in self._pieces:
            if isinstance(piece, Sent) and self._cut < piece.stop:
                self._cut = piece.stop
        self._pieces = [piece for piece in self._pieces if not isinstance(piece, Sent)]

    def _within(self, start: int, stop: int) -> Iterator[New]:
        for number in range(self._find(start), len(self._pieces)):
            if self._pieces[number].start >= stop:
                return
            yield self._pieces[number]

    def _find(self, start: int) -> int:
        """Return the index of the first new extent that ends after the offset ``start``."""
        number = bisect_right(self._pieces, start, key=lambda piece: piece.start)
        return number - 1 if number and self._pieces[number - 1].stop > start else number

    def _take_out(self, start: int, stop: int) -> int:
        """Remove a range from all extents, and return the index at which to insert an extent for it."""
        first = self._find(start)
        if start >= stop:
            return first
        out = list(self._within(start, stop))
        left = [_slice(piece, piece.start, start) for piece in out[:1] if piece.start < start]
        right = [_slice(piece, stop, piece.stop) for piece in out[-1:] if piece.stop > stop]
        self._pieces[first : first + len(out)] = left + right
        self.written_bytes += _count_written(left) + _count_written(right) - _count_written(out)
        return first + len(left)


def _old_pieces(start: int, stop: int, shown: int) -> Iterator[Piece]:
    """Yield the extents of an unwritten range: the stored version up to ``stored_end``, and zeros after it."""
    if start < min(stop, shown):
        yield Stored(start, min(stop, shown))
    if max(start, shown) < stop:
        yield Zeros(max(start, shown), stop)


def _count_written(pieces: list[New]) -> int:
    return sum(len(piece.data) for piece in pieces if isinstance(piece, Written))


def _slice(piece: New, start: int, stop: int) -> New:
    if isinstance(piece, Zeros):
        return Zeros(start, stop)
    if isinstance(piece, Written):
        return Written(start, piece.data[start - piece.start : stop - piece.start])
    if isinstance(piece, Spilled):
        return Spilled(start, stop, piece.file)
    raise ValueError("what was sent is used as a whole")
