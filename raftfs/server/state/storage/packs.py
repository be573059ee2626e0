"""Packs: append-only files next to the database that store small contents much more cheaply than SQLite rows do.

A row of the ``content`` table holds either the bytes or their location in a pack, encoded as one integer. Each node
chooses independently: results do not depend on the choice, and a state snapshot has all bytes in its rows.

Only the newest pack is appended to. Each record is a checksum followed by the content, aligned to 8 bytes. The ``pack``
table records how many bytes of each pack are committed; anything after them is overwritten.

Packs are synced before the write-ahead log (WAL) is copied into the database, so after a power failure only the WAL can
reference lost bytes. The next start detects the loss from the table's checksum of the unsynced bytes, and drops the
WAL. The state is then slightly older, and catches up from the Raft log.
"""

import os
import sqlite3
import struct
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any, Final, NamedTuple

import google_crc32c

from raftfs.common.disk import portability
from raftfs.common.disk.cached_reads import ByteRange, CachedReads, NotCached
from raftfs.common.disk.folios import FOLIO_BYTES_MAX, round_up_to_folio
from raftfs.common.disk.read_errors import BLOCK_BYTES, DISK_ERRNOS, block_start, is_unreadable, open_checked, read_at
from raftfs.compatibility.formats import Since
from raftfs.errors import CorruptData
from raftfs.server.state.storage.active_format import FormatConnection, active_format
from raftfs.server.state.storage.page_checksums import sidecar_path
from raftfs.server.state.storage.page_verifier import PageVerifier
from raftfs.server.state.storage.read_hooks import FileHook, VirtualFile
from raftfs.server.state.storage.released_chunks import ReleasedChunks

_CHECKSUM: Final = struct.Struct("<I")
_CONTENT_ID: Final = struct.Struct("<Q")
_ALIGNMENT: Final = 8
_LENGTH_BITS: Final = 16
_OFFSET_BITS: Final = 23
_FILES_OPEN_MAX: Final = 16
_READ_BYTES: Final = 1024 * 1024

PACKED_LENGTH_MAX: Final = 2**_LENGTH_BITS - 1
PACK_BYTES_LIMIT: Final = _ALIGNMENT * 2**_OFFSET_BITS
PACK_NUMBER_LIMIT: Final = 2 ** (63 - _OFFSET_BITS - _LENGTH_BITS)
NO_PACK: Final = 0
"""The pack number in the location of a content whose bytes this node lacks."""


class PackLocation(NamedTuple):
    """The location of a content of ``length`` bytes, whose record starts at ``offset`` in the pack ``number``."""

    number: int
    offset: int
    length: int

    @classmethod
    def decode(cls, stored: int) -> PackLocation:
        at = stored >> _LENGTH_BITS
        return cls(at >> _OFFSET_BITS, at % 2**_OFFSET_BITS * _ALIGNMENT, stored % 2**_LENGTH_BITS)


def encode_pack_location(number: int, offset: int, length: int) -> int:
    return (number << _OFFSET_BITS | offset // _ALIGNMENT) << _LENGTH_BITS | length


def placeholder_location(length: int) -> int:
    """Return a fake pack location that marks a content's first ``length`` bytes as lost; see ``corrupt_contents``."""
    return encode_pack_location(NO_PACK, _ALIGNMENT, length)


def is_placeholder(stored: int) -> bool:
    return stored == placeholder_location(stored & PACKED_LENGTH_MAX)


def missing_content_location(stored: int) -> int:
    """Return the location that marks a corrupt content as missing in a database copy, which has no packs."""
    return stored if is_placeholder(stored) else encode_pack_location(NO_PACK, 0, stored & PACKED_LENGTH_MAX)


class CorruptContent(CorruptData):
    """The first ``length`` bytes of ``content`` cannot be read from the pack ``pack``."""

    content = length = pack = 0

    @classmethod
    def at_location(cls, detail: str, content: int, location: PackLocation) -> CorruptContent:
        error = cls(detail)
        error.content, error.length, error.pack = content, location.length, location.number
        return error

    def without_traceback(self) -> CorruptContent:
        """Return a copy without the traceback, which would keep buffers alive."""
        return self.at_location(self.detail, self.content, PackLocation(self.pack, 0, self.length))


LENGTH_SQL: Final = f"CASE typeof(data) WHEN 'integer' THEN data & {PACKED_LENGTH_MAX} ELSE length(data) END"
"""An SQL expression for the length of the content in a ``content`` row."""

PACK_NUMBER_SQL: Final = f"data >> {_OFFSET_BITS + _LENGTH_BITS}"
"""An SQL expression for the pack number of a ``content`` row that holds a location."""


def encode_record(content: int, data: bytes) -> tuple[bytes, bytes, bytes]:
    """Return the parts of a content's pack record: checksum, bytes and alignment padding."""
    return _CHECKSUM.pack(_checksum(content, data)), data, bytes(-(len(data) + _CHECKSUM.size) % _ALIGNMENT)


def padded_record_size(length: int) -> int:
    return -(-(length + _CHECKSUM.size) // _ALIGNMENT) * _ALIGNMENT


def _checksum(content: int, data: bytes) -> int:
    return int(google_crc32c.extend(google_crc32c.value(_CONTENT_ID.pack(content)), data))


class PackReader:
    """Reads the packs of one database, from one thread. A location stays valid for the read transaction that found it,
    because a pack is deleted or truncated only when no transaction can see a row that references the bytes."""

    def __init__(self, database: Path, pread: Callable[[int, int, int], bytes] = portability.read_at) -> None:
        self._pread = pread
        self.directory = sidecar_path(database, "-packs")
        self._files: dict[int, tuple[int, Path]] = {}  # pack number → (descriptor, path)
        self.cached_reads: CachedReads | None = None
        """Set if the reader supports ``if_cached``."""
        self._tolerated_errors: list[CorruptContent] | None = None
        self.substitutes: Mapping[int, bytes] = {}
        """The correct bytes by content id, used when the bytes in the pack are corrupt."""

    def path(self, number: int) -> Path:
        return self.directory / f"{number}.pack"

    def read(self, content: int, stored: bytes | int) -> bytes:
        """Return a content's bytes, given the value ``stored`` in its row. Raises CorruptContent."""
        if not isinstance(stored, int):
            return stored
        try:
            return self.read_record(content, stored)
        except CorruptContent as corruption:
            self.on_corruption(corruption)
            if not is_placeholder(stored) and (data := self.substitutes.get(content)) is not None:
                return data
            if self._tolerated_errors is None:
                raise
            self._tolerated_errors.append(corruption)
            return b"" if is_placeholder(stored) else bytes(corruption.length)

    def read_many(self, contents: Sequence[tuple[int, bytes | int]]) -> list[bytes]:
        """Call ``read`` with each pair. ``when_cached`` then does not start again for each uncached one."""
        found: list[bytes] = []
        try:
            for content, stored in contents:
                found.append(self.read(content, stored))
        except NotCached as miss:
            for _, stored in contents[len(found) + 1 :]:
                if isinstance(stored, int):
                    number, offset, length = PackLocation.decode(stored)
                    miss.missing.append(ByteRange(self.path(number), _CHECKSUM.size + length, offset))
            raise
        return found

    def read_record(self, content: int, stored: int) -> bytes:
        """Read a content from its pack file and verify its checksum, ignoring substitutes. Raises CorruptContent."""
        location = PackLocation.decode(stored)
        if location.number == NO_PACK:
            raise self.missing_content_error(content, stored)
        try:
            try:
                return self._read_at(content, location)
            except CorruptData:  # the file may have been replaced since it was opened
                self.close_files()
                return self._read_at(content, location)
        except CorruptData as error:
            raise CorruptContent.at_location(error.detail, content, location) from None

    def _read_at(self, content: int, location: PackLocation) -> bytes:
        size = _CHECKSUM.size + location.length
        if self.cached_reads is not None and location.number not in self._files:
            self.cached_reads.require_inode_cached(self.path(location.number), size, location.offset)
        try:
            file, path = self._open_pack(location.number)
        except FileNotFoundError as error:
            raise CorruptData(f"{error.filename} is missing (from offset 0 on)") from None
        try:
            record = self._read_bytes(file, path, size, location.offset)
        except OSError as error:
            if error.errno not in DISK_ERRNOS:
                raise
            record = b""
        if len(record) < size:  # find out why
            record = read_at(path, file, size, location.offset, self._pread)
        data = record[_CHECKSUM.size :]
        if len(record) < size or _CHECKSUM.unpack_from(record)[0] != _checksum(content, data):
            raise CorruptData(f"{path} is corrupt at offset {location.offset}")
        return data

    def _read_bytes(self, file: int, path: Path, size: int, start: int) -> bytes:
        reads = self.cached_reads
        if reads is None:
            return self._pread(file, size, start)
        data = reads.try_read(file, size, start)
        return reads.read_uncached(file, ByteRange(path, size, start)) if data is None else data

    def missing_content_error(self, content: int, stored: int) -> CorruptContent:
        detail = f"content {content} is missing from {self.directory}, because it was copied from corrupt data"
        return CorruptContent.at_location(detail, content, PackLocation.decode(stored))

    def on_corruption(self, error: CorruptContent) -> None:
        """Hook that ``read`` calls for each corrupt content."""

    @contextmanager
    def tolerating_corruption(self) -> Iterator[list[CorruptContent]]:
        """Make ``read`` return zeros for a corrupt content and b"" for a placeholder. Yield a list of their errors."""
        self._tolerated_errors = found = list[CorruptContent]()
        try:
            yield found
        finally:
            self._tolerated_errors = None

    def is_missing_or_truncated(self, number: int, size: int) -> bool:
        try:
            return self.path(number).stat().st_size < size
        except FileNotFoundError:
            return size > 0

    def evict_from_page_cache(self, stored: Iterable[int]) -> None:
        """Make the next reads at these locations come from the disk, not from the kernel's page cache."""
        runs: list[list[int]] = []  # [pack number, start, stop]
        for number, offset, length in map(PackLocation.decode, sorted(stored)):
            if not runs or runs[-1][0] != number or offset > runs[-1][2] + _READ_BYTES:
                runs.append([number, offset - offset % FOLIO_BYTES_MAX, 0])
            runs[-1][2] = round_up_to_folio(offset + _CHECKSUM.size + length)
        for number, start, stop in runs:
            with suppress(FileNotFoundError):  # the next read reports it
                portability.drop_page_cache(self._open_pack(number)[0], start, stop - start)

    def _open_pack(self, number: int) -> tuple[int, Path]:
        found = self._files.get(number)
        if found is None:
            if len(self._files) >= _FILES_OPEN_MAX:
                os.close(self._files.pop(next(iter(self._files)))[0])
            path = self.path(number)
            found = self._files[number] = portability.open_without_atime(path, os.O_RDONLY), path
        return found

    def sync(self) -> None:
        """Make all packs durable, before the WAL is copied into the database."""

    def on_wal_emptied(self) -> None:
        """Called once the write-ahead log is empty, so that all transactions read only the database file."""

    def close(self) -> None:
        self.close_files()

    def close_files(self) -> None:
        """Close the packs that are open for reading; they are opened again when needed."""
        while self._files:
            os.close(self._files.popitem()[1][0])


class StateConnection(FormatConnection):
    """A SQLite connection to a state database, together with the database's packs."""

    packs: PackReader
    released_chunks: ReleasedChunks
    added_chunk_bytes = 0  # see ``ChunkTurnover``
    released_chunk_bytes = 0
    pruned_rows = 0  # since ``Defragmenter`` began its last pass
    chunk_cuts = 0
    """Invariant: grows whenever this connection may have made a content use only the start of a chunk."""
    verifier: PageVerifier
    """Set only for the writer."""
    hooks: tuple[FileHook | VirtualFile, ...] = ()

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        # Otherwise plans depend on the parameters. SQLite 3.54 compiles some statements again whenever a parameter
        # changes to or from 1, the inode of the root, and so twice for each path.
        self.setconfig(sqlite3.SQLITE_DBCONFIG_ENABLE_QPSG)

    @contextmanager
    def without_hooks(self) -> Iterator[None]:
        for hook in self.hooks:
            hook.remove()
        try:
            yield
        finally:
            for hook in self.hooks:
                hook.install()

    def close(self) -> None:
        for hook in self.hooks:
            hook.remove()
        self.hooks = ()
        super().close()
        self.packs.close()


def find_packs_with_lost_tails(db: StateConnection) -> dict[int, int]:
    """Return {number: size} for the packs whose unsynced bytes do not match their checksum."""
    lost = {}
    for number, size, synced, crc in load_pack_rows(db):
        value = 0
        try:
            for _, part in iter_pack_blocks(db.packs.path(number), synced, size):
                value = google_crc32c.extend(value, part)
        except FileNotFoundError, CorruptData:
            value = -1
        if synced < size and (value != crc or db.packs.is_missing_or_truncated(number, size)):
            lost[number] = size
    return lost


def load_pack_rows(db: sqlite3.Connection) -> list[tuple[int, int, int, int]]:
    """Return (number, size, synced bytes, checksum of the unsynced bytes) for each pack."""
    if active_format(db) < Since.PACKS:
        return []
    return db.execute("SELECT number, size, synced, crc FROM pack ORDER BY number").fetchall()


def iter_pack_blocks(path: Path, start: int, stop: int) -> Iterator[tuple[int, bytes]]:
    """Yield the bytes [start, stop) of a pack in parts, each with its offset."""
    if start >= stop:
        return
    with open_checked(path) as file:
        for offset in range(start, stop, _READ_BYTES):
            yield offset, read_at(path, file.fileno(), min(_READ_BYTES, stop - offset), offset)


def truncate_pack(path: Path, size: int) -> None:
    with suppress(FileNotFoundError):
        if path.stat().st_size <= size:
            return
        if size % BLOCK_BYTES and is_unreadable(path, size):  # it cannot be cut in the middle
            size = block_start(size) + BLOCK_BYTES
        if path.stat().st_size > size:
            os.truncate(path, size)


def delete_pack(path: Path) -> None:
    """Delete a pack. Truncate it first, because its space would stay allocated while a reader has it open."""
    with suppress(FileNotFoundError):
        os.truncate(path, 0)
        path.unlink()
