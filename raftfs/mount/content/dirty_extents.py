"""The unsaved changes of a file by programs here, without the stored version over which they lie: so the same changes
can be put over a newer version."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Final, TypeAlias

from raftfs.client import Held, Slice
from raftfs.mount.content.unlinked_data import SpillFile

PIECE_BYTES_MAX: Final = 32 * 1024 * 1024
"""The greatest length of one piece. A long file that is written in order fills one piece after the other, and full ones
can be sent before the file is saved."""
_NOWHERE: Final = 2**63
"""A place behind the last byte of every file."""


@dataclass(slots=True, eq=False)
class Stored:
    """Bytes of the stored version, at the same place."""

    start: int
    stop: int


@dataclass(slots=True, eq=False)
class Zeros:
    start: int
    stop: int


@dataclass(slots=True, eq=False)
class Written:
    """New bytes in memory. ``is_sent``: they are being sent ahead, and must not change."""

    start: int
    data: bytearray
    is_sent: bool = False

    @property
    def stop(self) -> int:
        return self.start + len(self.data)


@dataclass(slots=True, eq=False)
class Sent:
    """New bytes that the store has already: those of an upload, or a part of another file. Always used as a whole."""

    start: int
    stop: int
    part: Held | Slice


@dataclass(slots=True, eq=False)
class Spilled:
    """New bytes in a local temporary file, at the same offset."""

    start: int
    stop: int
    file: SpillFile

    @property
    def data(self) -> bytes:
        return self.file.read(self.start, self.stop)


New: TypeAlias = Zeros | Written | Sent | Spilled
Piece: TypeAlias = Stored | New


class Draft:
    """New pieces, holes, a length, and appended bytes, which ``over`` puts over a version of the file.

    The draft does not know the version. Methods that need its length take it as ``stored``."""

    def __init__(self, appended: bytearray | None = None) -> None:
        # Bytes that go behind all others of the file when they are saved, as other machines may append, too.
        self.appended = bytearray() if appended is None else appended
        # The length of all ``Written`` pieces together.
        self.written_bytes = 0
        # Sorted by ``start``, without overlaps; there may be gaps.
        self._pieces: list[New] = []
        # Without the appended bytes, the file has at least this length. 0: as long as the version.
        self._end = 0
        # No byte of the version from this place on is part of the file.
        self._cut = _NOWHERE

    def __repr__(self) -> str:
        return f"<Draft, {len(self._pieces)} new pieces, {len(self.appended)} bytes appended>"

    @property
    def has_changed_places(self) -> bool:
        """Return True if there are changes other than appended bytes."""
        return bool(self._pieces or self._end) or self._cut < _NOWHERE

    @property
    def is_changed(self) -> bool:
        return self.has_changed_places or bool(self.appended)

    @property
    def pieces(self) -> int:
        """The number of new pieces."""
        return len(self._pieces)

    def end(self, stored: int) -> int:
        """Return the file's length without the appended bytes."""
        return max(self._end, min(stored, self._cut))

    def size(self, stored: int) -> int:
        """Return the file's length."""
        return self.end(stored) + len(self.appended)

    def over(self, stored: int, start: int = 0, stop: int = _NOWHERE) -> Iterator[Piece]:
        """Yield the file's bytes from ``start`` to ``stop``, without the appended ones, as pieces without gaps. The
        first and the last new piece may reach beyond this range."""
        place, stop, shown = start, min(stop, self.end(stored)), min(stored, self._cut)
        for piece in self._within(start, stop):
            yield from _old_pieces(place, piece.start, shown)
            yield Zeros(piece.start, min(piece.stop, stop)) if isinstance(piece, Zeros) else piece
            place = piece.stop
        yield from _old_pieces(place, stop, shown)

    def has_sent(self, start: int, stop: int) -> bool:
        """Return True if some of these bytes are only in the store, as an upload or a part of another file."""
        return any(isinstance(piece, Sent) for piece in self._within(start, stop))

    def last_full(self) -> Written | None:
        """Return the piece before the last one if it is long: the program writes behind it now, so it can be sent
        ahead."""
        piece = self._pieces[-2] if len(self._pieces) > 1 else None
        return piece if isinstance(piece, Written) and len(piece.data) > PIECE_BYTES_MAX // 2 else None

    def write(self, start: int, data: bytes | bytearray | memoryview) -> None:
        """Write bytes at a place.

        For this and the following methods, the caller makes sure that no byte there is a sent one (``has_sent``), and
        that appended bytes before that place are saved or have a place (``settle_appended``)."""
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
        """Use a part that the store has already as the bytes of a place."""
        self._pieces.insert(self._take_out(start, start + length), Sent(start, start + length, part))
        self._end = max(self._end, start + length)

    def clear(self, start: int, stop: int) -> None:
        """Replace bytes with zeros. The file does not get longer."""
        if start < stop:
            self._pieces.insert(self._take_out(start, stop), Zeros(start, stop))

    def resize(self, stored: int, size: int) -> None:
        """Cut the file, or make it longer with zeros."""
        if size <= self.end(stored):
            self._take_out(size, _NOWHERE)
            self._cut = min(self._cut, size)
        self._end = size

    def settle_appended(self, stored: int) -> None:
        """Give the appended bytes the place at the file's end, as no other machine can append any more."""
        appended, self.appended = self.appended, bytearray()
        self.write(self.end(stored), appended)

    def sent(self, piece: Written, upload: Held) -> None:
        """Note that an upload has the bytes of this piece, and drop them from memory. Does nothing if the piece was
        replaced meanwhile."""
        if piece in self._pieces:
            self.written_bytes -= len(piece.data)
            self._pieces[self._pieces.index(piece)] = Sent(piece.start, piece.stop, upload)

    def spill(self, file: SpillFile) -> None:
        """Move the new bytes from memory to a temporary file. After an OSError, they are still in memory."""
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
        """Drop all sent pieces, as the version has their bytes now."""
        for piece in self._pieces:
            if isinstance(piece, Sent) and self._cut < piece.stop:
                self._cut = piece.stop
        self._pieces = [piece for piece in self._pieces if not isinstance(piece, Sent)]

    def _within(self, start: int, stop: int) -> Iterator[New]:
        """Yield the new pieces that have any of these bytes."""
        for number in range(self._find(start), len(self._pieces)):
            if self._pieces[number].start >= stop:
                return
            yield self._pieces[number]

    def _find(self, start: int) -> int:
        """Return the number of the first new piece that ends behind this place."""
        number = bisect_right(self._pieces, start, key=lambda piece: piece.start)
        return number - 1 if number and self._pieces[number - 1].stop > start else number

    def _take_out(self, start: int, stop: int) -> int:
        """Remove these bytes from all pieces. Return the number at which a piece for them can be inserted."""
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
    """Yield the pieces of a range without new bytes: those of the version before ``shown``, and zeros from there on."""
    if start < min(stop, shown):
        yield Stored(start, min(stop, shown))
    if max(start, shown) < stop:
        yield Zeros(max(start, shown), stop)


def _count_written(pieces: list[New]) -> int:
    """Return how many bytes of these pieces are in memory."""
    return sum(len(piece.data) for piece in pieces if isinstance(piece, Written))


def _slice(piece: New, start: int, stop: int) -> New:
    """Return the part of a piece from ``start`` to ``stop``."""
    if isinstance(piece, Zeros):
        return Zeros(start, stop)
    if isinstance(piece, Written):
        return Written(start, piece.data[start - piece.start : stop - piece.start])
    if isinstance(piece, Spilled):
        return Spilled(start, stop, piece.file)
    raise ValueError("what was sent is used as a whole")
