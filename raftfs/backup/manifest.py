"""The manifest of a backup: one line of JSON per directory and file, sorted by path. Reading and writing need little
memory, regardless of the number of files. ``docs/design/clients.md`` describes the format."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass
from typing import Any, BinaryIO, Final, NamedTuple, TypeAlias

import msgspec
from blake3 import blake3

from raftfs import limits, paths
from raftfs.client.export_pages import TreeAuthor
from raftfs.errors import CorruptData, DataTooNew, InvalidPath
from raftfs.wording import describe_decode_error

FORMAT: Final = 1
_HEX_DIGITS: Final = frozenset("0123456789abcdef")
_TRAILER_MISMATCH: Final = "does not match the preceding lines: some of them are corrupt or missing"


class BackupChunk(NamedTuple):
    """A chunk of a file, stored either as its own object (named by its digest) or in a bundle of small chunks."""

    digest: str  # BLAKE3, hexadecimal
    length: int  # in bytes
    bundle: str = ""  # digest of the bundle; empty if the chunk is stored as its own object
    offset: int = 0  # within the bundle

    @property
    def object_digest(self) -> str:
        return self.bundle or self.digest


class _Line(msgspec.Struct, frozen=True, tag_field="type", omit_defaults=True):
    """Base class of all manifest lines."""


class HeaderLine(_Line, frozen=True, tag="raftfs-backup"):
    """The first line of a manifest. The backup holds the tree at ``revision``. ``bookmark`` is the store's position
    (revision and timeline) at the start of the backup, by which the next backup detects a rollback; older releases omit
    it. ``history`` is shared by all backups between two rollbacks. ``created_ms`` is by the backup machine's clock."""

    format: int
    cluster_id: str
    revision: int
    created_ms: int
    program: str
    history: str = ""
    bookmark: tuple[int, str | None] | None = None


class DirectoryLine(_Line, frozen=True, tag="directory"):
    """The manifest line of a directory. The root directory comes first. ``lifecycle`` (its rules), ``object_lock``
    (its default retention, which may be empty), ``history_policy`` and ``author`` have the fields of the HTTP API.
    Older releases ignore them. The ``metadata`` of a bucket includes its configuration."""

    path: str
    revision: int
    created_ms: int
    modified_ms: int
    metadata: dict[str, str] = {}
    lifecycle: list[dict[str, Any]] = []
    object_lock: dict[str, Any] | None = None
    author: TreeAuthor | None = None
    history_policy: dict[str, Any] | None = None
    public: bool = False


class FileLine(_Line, frozen=True, tag="file"):
    """The manifest line of a file. With ``more``, its chunk list continues on the next line. Older releases neither
    write nor read ``version_id`` and ``public``."""

    path: str
    revision: int
    created_ms: int
    modified_ms: int
    size: int
    content_type: str | None
    metadata: dict[str, str] = {}
    chunks: list[BackupChunk] = []
    more: bool = False
    object_lock: dict[str, Any] | None = None
    author: TreeAuthor | None = None
    version_id: str | None = None
    public: bool = False


class ChunksLine(_Line, frozen=True, tag="chunks"):
    """A continuation of the preceding file's chunk list. With ``more``, another such line follows."""

    chunks: list[BackupChunk]
    more: bool = False


class TrailerLine(_Line, frozen=True, tag="end"):
    """The last line of a manifest. ``size`` is the total of all files, ``digest`` the BLAKE3 of all earlier lines."""

    files: int
    directories: int
    size: int
    digest: str


EntryLine: TypeAlias = DirectoryLine | FileLine
Line: TypeAlias = HeaderLine | DirectoryLine | FileLine | ChunksLine | TrailerLine


class _PathAndChunks(msgspec.Struct):
    """The fields of a manifest line that locate file data. Decoding only these fields is faster."""

    path: str = ""
    chunks: list[BackupChunk] = []


_encoder: Final = msgspec.json.Encoder()
_decode_line: Final = msgspec.json.Decoder(Line).decode
_decode_chunk_lists: Final = msgspec.json.Decoder(_PathAndChunks).decode_lines


def encode_line(line: Line) -> bytes:
    return _encoder.encode(line) + b"\n"


def path_sort_key(path: str) -> str:
    """Return a sort key that orders a directory, then its descendants, then its next sibling, comparing names bytewise.
    NUL replaces the slash because it sorts before every character of a name."""
    return path.replace("/", "\0")


@dataclass(frozen=True, slots=True)
class Info:
    """A completed backup, as described by the header and trailer of its manifest."""

    name: str
    """The name, such as ``20261231T235959Z-r42``. Names are unique within a directory and sort chronologically."""
    cluster_id: str
    revision: int
    """The revision of the tree that it contains."""
    created_ms: int
    """The creation time in milliseconds since the Unix epoch, by the clock of the machine that ran the backup."""
    files: int
    directories: int
    size: int
    """The size of all files in bytes."""
    history: str = ""
    """Identifies the history of the store that the backup belongs to. It is empty until the store is rolled back or
    replaced; after that, it is the name of the first backup of the new history."""


def build_backup_info(name: str, head: HeaderLine, files: int, directories: int, size: int) -> Info:
    return Info(name, head.cluster_id, head.revision, head.created_ms, files, directories, size, head.history)


class ManifestWriter:
    """Writes a manifest to an open file, buffering lines until ``flush``. Methods raise OSError."""

    def __init__(self, file: BinaryIO, head: HeaderLine) -> None:
        self._file = file
        self._hash = blake3()
        self._lines: list[Line] = [head]
        self.files = self.directories = self.size = 0

    def add_directory(self, line: DirectoryLine) -> None:
        self.directories += 1
        self._lines.append(line)

    def add_file(self, line: FileLine) -> None:
        """Add a file with any number of chunks. If ``line.more`` is set, ``continue_chunk_list`` must add the rest."""
        self.files += 1
        self.size += line.size
        step = limits.MANIFEST_LINE_CHUNKS_MAX
        if len(line.chunks) <= step:
            self._lines.append(line)
        else:
            self._lines.append(msgspec.structs.replace(line, chunks=line.chunks[:step], more=True))
            self.continue_chunk_list(line.chunks[step:], more=line.more)

    def continue_chunk_list(self, chunks: list[BackupChunk], *, more: bool) -> None:
        step = limits.MANIFEST_LINE_CHUNKS_MAX
        for at in range(0, len(chunks), step):
            self._lines.append(ChunksLine(chunks[at : at + step], more or at + step < len(chunks)))

    def flush(self) -> None:
        data = _encoder.encode_lines(self._lines)
        self._lines.clear()
        self._hash.update(data)
        self._file.write(data)

    def finish(self) -> None:
        self.flush()
        self._file.write(encode_line(TrailerLine(self.files, self.directories, self.size, self._hash.hexdigest())))


class ManifestReader:
    """Reads and validates a manifest. Methods raise CorruptData, which names the invalid line, or DataTooNew."""

    def __init__(self, file: BinaryIO, name: str) -> None:
        self._file = file
        self._name = name
        self._line_number = 0  # of the most recently read line, starting at 1
        self._hash = blake3()
        self._files = self._directories = self._size = 0
        self._parent_names: list[str] = []  # path components of the current directory
        self._last_key: str | None = None  # sort key of the previous path; the next key must be greater
        self._bytes_left = 0  # bytes of the current file whose chunks have not been read yet
        first = self._read_and_hash_line()
        if not isinstance(first, HeaderLine):
            raise self._corruption_error("is not a backup header")
        if first.format < 1:
            raise self._corruption_error("has an invalid format number")
        if first.format > FORMAT:
            raise DataTooNew(
                f"backup {name} has format {first.format}, but this release supports formats up to {FORMAT}: "
                "upgrade raftfs"
            )
        self.header = first

    def info(self) -> Info:
        """Return the summary of the backup, once the whole manifest has been read."""
        head = self.header
        return build_backup_info(self._name, head, self._files, self._directories, self._size)

    def lines(self) -> Iterator[DirectoryLine | FileLine | ChunksLine]:
        """Yield all lines between the header and the trailer, then check the trailer against them."""
        more = False
        while not isinstance(line := self._read_and_hash_line(), TrailerLine):
            if isinstance(line, HeaderLine) or isinstance(line, ChunksLine) != more:
                raise self._corruption_error("is not expected at this position")
            more = self._validate_and_count_line(line)
            yield line
        counted = TrailerLine(self._files, self._directories, self._size, self._hash.hexdigest())
        if more or not self._directories or self._raw != encode_line(counted):
            raise self._corruption_error(_TRAILER_MISMATCH)
        if self._file.read(1):
            raise self._corruption_error("should be the last line, but is not")

    def iter_file_chunk_lists(self) -> Iterator[tuple[str, list[BackupChunk]]]:
        """Yield (path, chunks) for each line that lists chunks, so a large file appears several times. Lines are not
        validated, which would take most of the time: the manifest must have passed ``matches_trailer_digest``."""
        path = ""
        while block := _read_block_of_lines(self._file):
            for line in _decode_chunk_lists(block):
                path = line.path or path
                if line.chunks:
                    yield path, line.chunks

    def bundled_chunks(self) -> Iterator[BackupChunk]:
        """Yield the chunks that are stored in bundles. The manifest must have passed ``matches_trailer_digest``."""
        for _, chunks in self.iter_file_chunk_lists():
            yield from (chunk for chunk in chunks if chunk.bundle)

    def entries(self) -> Iterator[EntryLine]:
        """Yield the directories and files, each file with its complete chunk list."""
        pending: FileLine | None = None
        for line in self.lines():
            if isinstance(line, ChunksLine):
                assert pending is not None, "lines() lets no other one begin with chunks"
                pending.chunks.extend(line.chunks)
                if not line.more:
                    yield msgspec.structs.replace(pending, more=False)
            elif isinstance(line, FileLine) and line.more:
                pending = line
            else:
                yield line

    def _read_and_hash_line(self) -> Line:
        self._line_number += 1
        self._raw = self._file.readline(limits.MANIFEST_LINE_BYTES_MAX)
        if not self._raw.endswith(b"\n"):
            raise self._corruption_error("is truncated: the manifest is incomplete")
        try:
            line: Line = _decode_line(self._raw)
        except (msgspec.MsgspecError, UnicodeDecodeError) as error:
            raise self._corruption_error(f"is corrupt: {describe_decode_error(error)}") from None
        if not isinstance(line, TrailerLine):
            self._hash.update(self._raw)
        return line

    def _validate_and_count_line(self, line: DirectoryLine | FileLine | ChunksLine) -> bool:
        """Validate a line against the preceding ones. Return True if more chunks of its file must follow."""
        if isinstance(line, DirectoryLine | FileLine):
            self._check_path_and_order(line)
        if isinstance(line, DirectoryLine):
            self._directories += 1
            return False
        if isinstance(line, FileLine):
            self._files += 1
            self._size += line.size
            self._bytes_left = line.size
        for chunk in line.chunks:
            if not (is_digest(chunk.digest) and chunk.length > 0 and chunk.offset >= 0):
                raise self._corruption_error("refers to an invalid chunk")
            if chunk.bundle and not is_digest(chunk.bundle):
                raise self._corruption_error("refers to an invalid object")
            self._bytes_left -= chunk.length
        if (line.more and self._bytes_left <= 0) or (not line.more and self._bytes_left != 0):
            raise self._corruption_error("has chunks that do not add up to its size")
        return line.more

    def _check_path_and_order(self, line: EntryLine) -> None:
        """Check that a path is valid, sorts after the previous path, and has its parent directory in the manifest."""
        try:
            is_valid = paths.normalize(line.path) == line.path
        except InvalidPath:
            is_valid = False
        if not is_valid:
            raise self._corruption_error("has an invalid path")
        names, key = paths.components(line.path), path_sort_key(line.path)
        if (self._last_key is None) != (not names) or (self._last_key is not None and key <= self._last_key):
            raise self._corruption_error("is not sorted by path")
        if names[:-1] != self._parent_names[: max(len(names) - 1, 0)]:
            raise self._corruption_error("is in a directory that the manifest does not list")
        self._last_key = key
        self._parent_names = names if isinstance(line, DirectoryLine) else names[:-1]

    def _corruption_error(self, what: str) -> CorruptData:
        return CorruptData(f"manifest of backup {self._name}: line {self._line_number} {what}")


def is_digest(text: str) -> bool:
    return len(text) == 64 and _HEX_DIGITS.issuperset(text)


def _read_block_of_lines(file: BinaryIO) -> bytes:
    """Read about 1 MiB of complete lines."""
    return file.read(limits.MANIFEST_LINE_BYTES_MAX) + file.readline(limits.MANIFEST_LINE_BYTES_MAX)


def matches_trailer_digest(file: BinaryIO) -> bool:
    """Return True if the manifest matches the digest in its trailer. The file must be at offset 0, and is rewound."""
    digest, held = blake3(), b""
    while block := _read_block_of_lines(file):
        digest.update(held)
        held = block
    file.seek(0)
    above, end, last = held.removesuffix(b"\n").rpartition(b"\n")
    digest.update(above + end)
    with suppress(msgspec.MsgspecError, UnicodeDecodeError):
        return msgspec.json.decode(last, type=TrailerLine).digest == digest.hexdigest()
    return False


def peek_backup_info(file: BinaryIO, name: str) -> Info:
    """Return the summary of a backup, reading only its manifest's header and trailer. Raises CorruptData."""
    head = ManifestReader(file, name).header
    size = file.seek(0, 2)
    file.seek(max(0, size - limits.MANIFEST_TAIL_BYTES_MAX))
    try:
        tail = msgspec.json.decode(file.read().rstrip(b"\n").rpartition(b"\n")[2], type=TrailerLine)
    except (msgspec.MsgspecError, UnicodeDecodeError):
        raise CorruptData(f"the manifest of backup {name} is truncated or corrupt") from None
    return build_backup_info(name, head, tail.files, tail.directories, tail.size)


def chunks_in_unfinished_manifest(file: BinaryIO) -> Iterator[BackupChunk]:
    """Yield the bundled chunks that an unfinished manifest lists, up to its first incomplete line."""
    while (raw := file.readline(limits.MANIFEST_LINE_BYTES_MAX)).endswith(b"\n"):
        try:
            line: Line = _decode_line(raw)
        except (msgspec.MsgspecError, UnicodeDecodeError):
            return
        if isinstance(line, FileLine | ChunksLine):
            yield from (chunk for chunk in line.chunks if chunk.bundle)
