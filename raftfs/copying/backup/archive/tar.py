"""Writes a single backup as a tar stream, and reads it from a tar file.

The members are the files of a backup directory, with the manifest last, so extracting the archive yields a backup
directory. Headers are written in one canonical form, so any altered header byte is detected as corruption.
"""

import io
import sqlite3
import tarfile
import tempfile
import threading
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import IO, BinaryIO, Final, cast

from raftfs import limits
from raftfs.client.local import durability
from raftfs.client.local.files import write_all
from raftfs.copying.backup.archive.store import (
    BACKUPS_DIR,
    LAYOUT,
    MANIFEST_SUFFIX,
    MARKER_FILE,
    OBJECTS_DIR,
    DirectoryMarker,
    object_path,
    parse_marker_file,
    translate_disk_full_error,
)
from raftfs.errors import CorruptData, NotFound

_BLOCK_BYTES: Final = 512
_COPY_BUFFER_BYTES: Final = 1024 * 1024


def _encode_header(name: str, size: int) -> bytes:
    info = tarfile.TarInfo(name)
    info.size = size
    info.mode = 0o600
    return info.tobuf(tarfile.GNU_FORMAT, "utf-8", "strict")


def _padding_bytes(size: int) -> int:
    return -size % _BLOCK_BYTES


class TarWriter:
    """Writes one backup to a tar stream. Thread-safe. The stream is a valid backup only after ``finish``."""

    def __init__(self, stream: IO[bytes], cluster_id: str, where: Path) -> None:
        self._stream = stream
        self._stream_name = where
        self._lock = threading.Lock()
        self._object_index = sqlite3.connect("", check_same_thread=False)  # a temporary database that spills to disk
        self._object_index.execute("CREATE TABLE object (digest TEXT PRIMARY KEY, length INTEGER) WITHOUT ROWID")
        # Buffered in a temporary file, because the manifest is the last member of the archive.
        self.manifest = cast("BinaryIO", tempfile.TemporaryFile())  # noqa: SIM115 - closed by close()
        self._write_member(MARKER_FILE, io.BytesIO(DirectoryMarker(LAYOUT, cluster_id).encode()))

    def has_object(self, digest: str, length: int | None = None) -> bool:
        """Return True if the object was already written and has ``length``, if given."""
        with self._lock:
            found = self._object_index.execute("SELECT length FROM object WHERE digest = ?", (digest,)).fetchone()
        return found is not None and length in (None, found[0])

    def has_intact_object(self, digest: str) -> bool:
        return self.has_object(digest)

    def put_objects(self, objects: Mapping[str, bytes]) -> None:
        """Write the objects that the stream does not contain yet. Raises StorageFull, OSError."""
        with self._lock:
            for digest, data in objects.items():
                known = self._object_index.execute("SELECT 1 FROM object WHERE digest = ?", (digest,)).fetchone()
                if known is None:
                    self._write_member(object_path(digest), io.BytesIO(data))
                    self._object_index.execute("INSERT INTO object VALUES (?, ?)", (digest, len(data)))

    def finish(self, name: str) -> None:
        """Write the manifest of the backup ``name``, and the end-of-archive blocks."""
        self._write_member(f"{BACKUPS_DIR}/{name}{MANIFEST_SUFFIX}", self.manifest)
        with translate_disk_full_error(self._stream_name):
            self._write(bytes(2 * _BLOCK_BYTES))
            durability.flush_stream(self._stream)  # before the cluster is told that the backup exists

    def close(self) -> None:
        self._object_index.close()
        self.manifest.close()

    def _write(self, data: bytes) -> None:
        if isinstance(self._stream, io.RawIOBase):
            write_all(self._stream, [data])
        else:
            self._stream.write(data)

    def _write_member(self, name: str, content: BinaryIO) -> None:
        size = content.seek(0, 2)
        content.seek(0)
        with translate_disk_full_error(self._stream_name):
            self._write(_encode_header(name, size))
            while block := content.read(_COPY_BUFFER_BYTES):
                self._write(block)
            self._write(bytes(_padding_bytes(size)))


class TarSource:
    """Reads a backup from a tar file. Opening it validates all headers, and raises CorruptData, NotFound or OSError."""

    def __init__(self, path: Path) -> None:
        self.path = path
        if not path.exists():
            raise NotFound(f"{path} does not exist")
        self._file = path.open("rb")
        self._index = sqlite3.connect("", check_same_thread=False)
        self._index.execute("CREATE TABLE member (name TEXT PRIMARY KEY, start INTEGER, size INTEGER)")
        self._lock = threading.Lock()
        self._manifests: tarfile.TarFile | None = None
        try:
            self._index_members()
        except BaseException:
            self.close()
            raise

    def close(self) -> None:
        self._file.close()
        self._index.close()
        if self._manifests is not None:
            self._manifests.close()

    def names(self) -> list[str]:
        rows = self._index.execute("SELECT name FROM member WHERE name LIKE ?", (f"{BACKUPS_DIR}/%{MANIFEST_SUFFIX}",))
        return sorted(name[len(BACKUPS_DIR) + 1 :].removesuffix(MANIFEST_SUFFIX) for (name,) in rows)

    def open_manifest(self, name: str) -> BinaryIO:
        start, size = self._locate_member(f"{BACKUPS_DIR}/{name}{MANIFEST_SUFFIX}")
        if self._manifests is None:
            self._manifests = tarfile.open(self.path, "r:")  # noqa: SIM115 - closed by close()
        part = tarfile.TarInfo(name)
        part.offset_data, part.size = start, size
        return cast(
            "BinaryIO", io.BufferedReader(cast("io.RawIOBase", self._manifests.extractfile(part)), _COPY_BUFFER_BYTES)
        )

    def objects(self) -> Iterator[str]:
        rows = self._index.execute(f"SELECT name FROM member WHERE name LIKE '{OBJECTS_DIR}/%' ORDER BY start")
        yield from (name[-64:] for (name,) in rows)

    def read_object(self, digest: str) -> bytes:
        start, size = self._locate_member(object_path(digest))
        if size > limits.BACKUP_OBJECT_BYTES_MAX:
            raise CorruptData(f"{self.path}: {object_path(digest)} exceeds the maximum object size")
        with self._lock:
            self._file.seek(start)
            return self._file.read(size)

    def strange(self) -> Iterator[str]:
        for (name,) in self._index.execute("SELECT name FROM member ORDER BY start"):
            is_object = name == object_path(name[-64:]) and len(name) == len(object_path("0" * 64))
            is_manifest = name.startswith(f"{BACKUPS_DIR}/") and name.endswith(MANIFEST_SUFFIX)
            if name != MARKER_FILE and not is_object and not is_manifest:
                yield name

    def notes(self) -> Iterator[str]:
        return iter(())

    def _locate_member(self, name: str) -> tuple[int, int]:
        """Return the offset and size of a tar member. Raises NotFound."""
        with self._lock:
            row = self._index.execute("SELECT start, size FROM member WHERE name = ?", (name,)).fetchone()
        if row is None:
            raise NotFound(f"{self.path}: {name} is missing")
        return row[0], row[1]

    def _index_members(self) -> None:
        """Validate all tar headers, and record the offset and size of each member."""
        at, length = 0, self._file.seek(0, 2)
        while True:
            self._file.seek(at)
            head = self._file.read(_BLOCK_BYTES)
            if len(head) < _BLOCK_BYTES:
                raise CorruptData(f"{self.path} is truncated at byte {at + len(head)}, before the end of the backup")
            if head == bytes(_BLOCK_BYTES):
                break
            name, size = self._parse_header(head, at)
            start = at + _BLOCK_BYTES
            at = start + size + _padding_bytes(size)
            if at > length:
                raise CorruptData(f"{self.path} is truncated inside {name}")
            self._file.seek(start + size)
            if any(self._file.read(_padding_bytes(size))):
                raise CorruptData(f"{self.path} is corrupt after {name}, at byte {start + size}")
            try:
                self._index.execute("INSERT INTO member VALUES (?, ?, ?)", (name, start, size))
            except sqlite3.IntegrityError:
                raise CorruptData(f"{self.path} contains {name} twice") from None
        self._file.seek(at)
        if length - at != 2 * _BLOCK_BYTES or any(self._file.read(2 * _BLOCK_BYTES)):
            raise CorruptData(f"{self.path} is corrupt from byte {at} to its end")
        start, size = self._locate_member(MARKER_FILE)
        self._file.seek(start)
        self.mark = parse_marker_file(self._file.read(min(size, _COPY_BUFFER_BYTES)), f"{self.path}: {MARKER_FILE}")

    def _parse_header(self, head: bytes, at: int) -> tuple[str, int]:
        """Return the member name and size in the tar header that was read at offset ``at``. Raises CorruptData."""
        try:
            info = tarfile.TarInfo.frombuf(head, "utf-8", "strict")
            same = _encode_header(info.name, info.size) == head
        except tarfile.TarError, ValueError:
            same = False
        if not same:
            raise CorruptData(
                f"{self.path} is corrupt at byte {at}, or was not written by `raftfs backup create` (if another "
                "program packed the backup, extract it into a directory first)"
            )
        return info.name, info.size
