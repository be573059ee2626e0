"""The manifest of a backup, in JSON Lines: the current tree, sorted by path, and from format 2 on also documents, the
histories of paths and the trees of snapshots. Format 2 keeps most lines in segments (see ``segments``), which the
reader expands. Reading and writing need little memory. ``docs/design/backup-format.md`` describes the format."""

from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from dataclasses import dataclass
from typing import Any, BinaryIO, Final, Literal, NamedTuple, TypeAlias

import msgspec
from blake3 import blake3

from raftfs.client.export_pages import TreeAuthor, TreeEntry
from raftfs.common import paths
from raftfs.common.disk.file_attributes import MTIME, time_text
from raftfs.common.wording import describe_decode_error
from raftfs.copying.portable.versions import DirectoryRecord, VersionRecord, file_record
from raftfs.errors import CorruptData, DataTooNew, InvalidPath, NotFound

MANIFEST_LINE_BYTES_MAX: Final = 1024 * 1024
MANIFEST_LINE_CHUNKS_MAX: Final = 1000
MANIFEST_TAIL_BYTES_MAX: Final = 1024

FORMAT: Final = 2
"""Every release reads the headers of all manifests before it prunes, and stops at a format that it does not know. So
the format must rise whenever a manifest can refer to objects in a new way."""
_DOCUMENT_PIECE_CHARACTERS: Final = MANIFEST_LINE_BYTES_MAX // 8  # an escaped character takes up to six bytes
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
    it. ``history`` is shared by all backups between two rollbacks. ``created_ms`` is by the backup machine's clock.
    ``cursor``: where the next backup continues in the cluster's list of changes without an event.
    ``rechecks_former``: the section ``rechecks`` has the paths with versions of former buckets."""

    format: int
    cluster_id: str
    revision: int
    created_ms: int
    program: str
    history: str = ""
    bookmark: tuple[int, str | None] | None = None
    cursor: str | None = None
    rechecks_former: bool = False


class DirectoryLine(_Line, frozen=True, tag="directory"):
    """The manifest line of a directory. The root directory comes first. The ``metadata`` of a bucket includes its
    configuration. Only format 1 has ``lifecycle`` (its rules) and ``object_lock`` (its default retention, which may be
    empty), with the fields of the HTTP API."""

    path: str
    revision: int
    created_ms: int
    modified_ms: int
    metadata: dict[str, str] = {}
    lifecycle: list[dict[str, Any]] = []
    object_lock: dict[str, Any] | None = None
    author: TreeAuthor | None = None
    public: bool = False
    names_changed_ms: int = 0

    def with_current_mtime(self) -> DirectoryLine:
        """Return the line for a writer that cannot set ``names_changed_ms``. An outdated mtime is brought up to date,
        but none is added, because S3 lists a directory with metadata as an object."""
        metadata = self.metadata
        if self.names_changed_ms and MTIME in metadata:
            metadata = metadata | {MTIME: time_text(self.names_changed_ms * 10**6)}
        return msgspec.structs.replace(self, metadata=metadata, names_changed_ms=0)

    def record(self) -> DirectoryRecord:
        return DirectoryRecord(
            path=self.path,
            modified_ms=self.modified_ms,
            created_ms=self.created_ms,
            metadata=self.metadata,
            public=self.public,
            author=self.author,
            names_changed_ms=self.names_changed_ms,
        )


class FileLine(_Line, frozen=True, tag="file"):
    """The manifest line of a file in a tree. With ``more``, its chunk list continues on the next line. Only format 1
    has ``object_lock``; in format 2, a file with a lock also has a ``VersionLine``."""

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
    etag: str = ""

    def record(self) -> VersionRecord:
        """Return the file's record, without its lock and its chunks."""
        return VersionRecord(
            path=self.path,
            modified_ms=self.modified_ms,
            version_id=self.version_id,
            is_current=True,
            created_ms=self.created_ms,
            size=self.size,
            content_type=self.content_type,
            metadata=self.metadata,
            etag=self.etag,
            public=self.public,
            author=self.author,
        )

    def as_version(self) -> VersionLine:
        return VersionLine(self.record(), self.chunks)


class VersionLine(_Line, frozen=True, tag="version"):
    """A version or a delete marker. These lines are in the byte order of their paths, and oldest first for each path.
    ``chunks`` takes the place of the record's own list. With ``more``, it continues on the next line."""

    record: VersionRecord
    chunks: list[BackupChunk] = []
    more: bool = False

    @property
    def path(self) -> str:
        return self.record.path

    @property
    def size(self) -> int:
        return self.record.size


class SnapshotLine(_Line, frozen=True, tag="snapshot"):
    """Starts the entries in which the tree at ``revision`` differs from that at the later revision ``base``, which is
    the backup's own or that of an earlier line of this type."""

    revision: int
    base: int


class AbsentLine(_Line, frozen=True, tag="absent"):
    """A path that the base of a snapshot has, but the snapshot does not."""

    path: str


class RecheckLine(_Line, frozen=True, tag="recheck"):
    """A path whose versions the next backup must read again, even if the cluster reports no change."""

    path: str


SectionName = Literal["tree", "versions", "rechecks", "snapshot"]


class SegmentLine(_Line, frozen=True, tag="segment"):
    """Stands for the lines in an object, which cover the paths from ``first`` to ``last``. At a ``height`` above 0,
    they are segment lines too. ``objects``: the digests of two copies. The totals are as in ``TrailerLine``."""

    section: SectionName
    height: int
    objects: tuple[str, str]
    first: str
    last: str
    files: int = 0
    directories: int = 0
    size: int = 0
    versions: int = 0


DocumentName = Literal["configuration", "secrets", "omissions"]


class DocumentLine(_Line, frozen=True, tag="document"):
    """A piece of a JSON document, which consists of the ``text`` of all lines with this name."""

    name: DocumentName
    text: str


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
    versions: int = 0


EntryLine: TypeAlias = DirectoryLine | FileLine
Difference: TypeAlias = DirectoryLine | FileLine | AbsentLine
Item: TypeAlias = DirectoryLine | FileLine | VersionLine | SnapshotLine | AbsentLine | DocumentLine | RecheckLine
BodyLine: TypeAlias = Item | ChunksLine | SegmentLine
Line: TypeAlias = HeaderLine | BodyLine | TrailerLine
ReadObject: TypeAlias = Callable[[str], bytes]


class CorruptSegment(CorruptData):
    """Both copies of a segment are corrupt or missing."""


def build_entry_line(entry: TreeEntry, chunks: list[BackupChunk]) -> EntryLine:
    """Return the line for an entry of an export, whose data is in these ``chunks`` of the backup."""
    if entry.type == "directory":
        return DirectoryLine(
            entry.path,
            entry.revision,
            entry.created_ms,
            entry.modified_ms,
            entry.metadata,
            author=entry.author,
            public=entry.public,
            names_changed_ms=entry.names_changed_ms,
        )
    return FileLine(
        entry.path,
        entry.revision,
        entry.created_ms,
        entry.modified_ms,
        entry.size,
        entry.content_type,
        entry.metadata,
        chunks,
        entry.more,
        author=entry.author,
        version_id=entry.version_id,
        public=entry.public,
        etag=file_record(entry).etag,
    )


def split_long_line(line: BodyLine) -> list[BodyLine]:
    """Return the line and, if it has too many chunks, the lines that continue it."""
    step = MANIFEST_LINE_CHUNKS_MAX
    if not isinstance(line, FileLine | VersionLine | ChunksLine) or len(line.chunks) <= step:
        return [line]
    lines: list[BodyLine] = [msgspec.structs.replace(line, chunks=line.chunks[:step], more=True)]
    for at in range(step, len(line.chunks), step):
        lines.append(ChunksLine(line.chunks[at : at + step], line.more or at + step < len(line.chunks)))
    return lines


def chunks_of(line: Line) -> list[BackupChunk]:
    return line.chunks if isinstance(line, FileLine | VersionLine | ChunksLine) else []


_encoder: Final = msgspec.json.Encoder()
_decode_line: Final = msgspec.json.Decoder(Line).decode
_decode_body_lines: Final = msgspec.json.Decoder(BodyLine).decode_lines


def read_segment(read_object: ReadObject, segment: SegmentLine) -> list[BodyLine]:
    """Return the lines of a segment, from the first intact copy. Raises CorruptSegment, OSError."""
    unreadable = None
    for digest in filter(is_digest, segment.objects):
        try:
            data = read_object(digest)
            if blake3(data).hexdigest() == digest:
                lines: list[BodyLine] = _decode_body_lines(data)
                if all(0 <= one.height < segment.height for one in lines if isinstance(one, SegmentLine)):
                    return lines
        except CorruptData, NotFound, msgspec.MsgspecError, UnicodeDecodeError:
            continue
        except OSError as error:  # such as a bad sector
            unreadable = error
    raise unreadable or CorruptSegment(
        f"the part of the manifest for {segment.first} to {segment.last} is corrupt or missing (object "
        f"{segment.objects[0]} and its copy)"
    )


def expand_segments(read_object: ReadObject, lines: Iterable[BodyLine]) -> Iterator[Item | ChunksLine]:
    """Replace each segment line with what it stands for. Raises CorruptSegment, OSError."""
    for line in lines:
        if isinstance(line, SegmentLine):
            yield from expand_segments(read_object, read_segment(read_object, line))
        else:
            yield line


def encode_line(line: Line) -> bytes:
    return _encoder.encode(line) + b"\n"


def decode_line(data: bytes) -> Line:
    """Decode a line that is known to be valid."""
    line: Line = _decode_line(data)
    return line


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
    versions: int = 0
    """The number of noncurrent versions and delete markers."""


def build_backup_info(name: str, head: HeaderLine, tail: TrailerLine) -> Info:
    return Info(
        name=name,
        cluster_id=head.cluster_id,
        revision=head.revision,
        created_ms=head.created_ms,
        files=tail.files,
        directories=tail.directories,
        size=tail.size,
        history=head.history,
        versions=tail.versions,
    )


@dataclass(slots=True)
class Totals:
    """The totals of some lines. Files and directories count only in the current tree."""

    is_in_tree: bool = True
    files: int = 0
    directories: int = 0
    size: int = 0
    versions: int = 0

    def count(self, line: BodyLine) -> None:
        if isinstance(line, FileLine):
            if self.is_in_tree:
                self.files += 1
                self.size += line.size
        elif isinstance(line, DirectoryLine):
            self.directories += self.is_in_tree
        elif isinstance(line, SegmentLine):
            self.files += line.files
            self.directories += line.directories
            self.size += line.size
            self.versions += line.versions
        elif not isinstance(line, ChunksLine):
            self.is_in_tree = False
            self.versions += isinstance(line, VersionLine) and not line.record.is_current

    def trailer(self, digest: str) -> TrailerLine:
        return TrailerLine(self.files, self.directories, self.size, digest, self.versions)


class ManifestWriter:
    """Collects the lines of a manifest, most of which are segments. ``finish`` writes them, and raises OSError."""

    def __init__(self, file: BinaryIO, head: HeaderLine) -> None:
        self._file = file
        self._totals = Totals()
        self._lines: list[Line] = [head]

    def add(self, *lines: BodyLine) -> None:
        """Add lines with any number of chunks."""
        for line in lines:
            self._totals.count(line)
            self._lines += split_long_line(line)

    def add_document(self, name: DocumentName, data: bytes) -> None:
        text = data.decode()
        for at in range(0, len(text), _DOCUMENT_PIECE_CHARACTERS):
            self.add(DocumentLine(name, text[at : at + _DOCUMENT_PIECE_CHARACTERS]))

    def finish(self) -> TrailerLine:
        data = _encoder.encode_lines(self._lines)
        trailer = self._totals.trailer(blake3(data).hexdigest())
        self._file.write(data + encode_line(trailer))
        return trailer


class ManifestReader:
    """Reads and validates a manifest. Methods raise CorruptData, which names the invalid line, or DataTooNew."""

    def __init__(self, file: BinaryIO, name: str) -> None:
        self._file = file
        self._name = name
        self._line_number = 0  # of the most recently read line, starting at 1
        self._totals = Totals()
        self._hash = blake3()
        self._last_version_path = ""
        self._snapshot_revision: int | None = None  # of the snapshot whose entries are being read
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
        return build_backup_info(self._name, self.header, self._totals.trailer(""))

    def outline(self) -> Iterator[BodyLine]:
        """Yield the lines between the header and the trailer without reading segments, then check the trailer."""
        for line in self._iter_body():
            self._totals.count(line)
            yield line
        self._check_trailer()

    def lines(self, read_object: ReadObject) -> Iterator[Item | ChunksLine]:
        """Like ``outline``, but expand the segments, and validate each line."""
        more = False
        for line in expand_segments(read_object, self._iter_body()):
            if isinstance(line, ChunksLine) != more:
                raise self._corruption_error("is not expected at this position")
            more = self._validate_and_count_line(line)
            yield line
        if more:
            raise self._corruption_error(_TRAILER_MISMATCH)
        self._check_trailer()

    def _iter_body(self) -> Iterator[BodyLine]:
        while not isinstance(line := self._read_and_hash_line(), TrailerLine):
            if isinstance(line, HeaderLine) or (isinstance(line, SegmentLine) and self.header.format == 1):
                raise self._corruption_error("is not expected at this position")
            yield line

    def _check_trailer(self) -> None:
        if not self._totals.directories or self._raw != encode_line(self._totals.trailer(self._hash.hexdigest())):
            raise self._corruption_error(_TRAILER_MISMATCH)
        if self._file.read(1):
            raise self._corruption_error("should be the last line, but is not")

    def items(self, read_object: ReadObject) -> Iterator[Item]:
        """Like ``lines``, but yield each file and version with its complete chunk list."""
        pending: FileLine | VersionLine | None = None
        for line in self.lines(read_object):
            if isinstance(line, ChunksLine):
                assert pending is not None, "lines() lets no other one begin with chunks"
                pending.chunks.extend(line.chunks)
                if not line.more:
                    yield msgspec.structs.replace(pending, more=False)
            elif isinstance(line, FileLine | VersionLine) and line.more:
                pending = line
            else:
                yield line

    def entries(self, read_object: ReadObject) -> Iterator[EntryLine]:
        """Yield the directories and files of the current tree, and read no further."""
        for item in self.items(read_object):
            if not isinstance(item, DirectoryLine | FileLine):
                return
            yield item

    def _read_and_hash_line(self) -> Line:
        self._line_number += 1
        self._raw = self._file.readline(MANIFEST_LINE_BYTES_MAX)
        if not self._raw.endswith(b"\n"):
            raise self._corruption_error("is truncated: the manifest is incomplete")
        try:
            line: Line = _decode_line(self._raw)
        except (msgspec.MsgspecError, UnicodeDecodeError) as error:
            raise self._corruption_error(f"is corrupt: {describe_decode_error(error)}") from None
        if not isinstance(line, TrailerLine):
            self._hash.update(self._raw)
        return line

    def _validate_and_count_line(self, line: Item | ChunksLine) -> bool:
        """Validate a line against the preceding ones. Return True if more chunks of its file must follow."""
        if not isinstance(line, ChunksLine):
            self._totals.count(line)
            if self._totals.is_in_tree and isinstance(line, DirectoryLine | FileLine):
                self._check_path_and_order(line)
            else:
                self._check_item_after_tree(line)
            if not isinstance(line, FileLine | VersionLine):
                return False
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

    def _check_item_after_tree(self, item: Item) -> None:
        if isinstance(item, DocumentLine | RecheckLine):
            is_expected = True
        elif isinstance(item, SnapshotLine):
            base = self.header.revision if self._snapshot_revision is None else self._snapshot_revision
            is_expected = item.revision < item.base == base
            self._snapshot_revision = item.revision
        elif isinstance(item, VersionLine):
            self._check_path(item.path)
            is_expected = self._snapshot_revision is None and item.path >= self._last_version_path
            self._last_version_path = item.path
        else:
            self._check_path(item.path)
            is_expected = self._snapshot_revision is not None
        if not is_expected or self.header.format == 1:
            raise self._corruption_error("is not expected at this position")

    def _check_path(self, path: str) -> None:
        try:
            is_valid = paths.normalize(path) == path
        except InvalidPath:
            is_valid = False
        if not is_valid:
            raise self._corruption_error("has an invalid path")

    def _check_path_and_order(self, line: EntryLine) -> None:
        """Check that a path is valid, sorts after the previous path, and has its parent directory in the manifest."""
        self._check_path(line.path)
        names, key = paths.components(line.path), paths.tree_order_key(line.path)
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


def peek_backup_info(file: BinaryIO, name: str) -> Info:
    """Return the summary of a backup, reading only its manifest's header and trailer. Raises CorruptData."""
    head = ManifestReader(file, name).header
    size = file.seek(0, 2)
    file.seek(max(0, size - MANIFEST_TAIL_BYTES_MAX))
    try:
        tail = msgspec.json.decode(file.read().rstrip(b"\n").rpartition(b"\n")[2], type=TrailerLine)
    except msgspec.MsgspecError, UnicodeDecodeError:
        raise CorruptData(f"the manifest of backup {name} is truncated or corrupt") from None
    return build_backup_info(name, head, tail)


def chunks_in_unfinished_file(file: BinaryIO) -> Iterator[BackupChunk]:
    """Yield the bundled chunks in the manifest lines that an interrupted backup has left, skipping invalid lines."""
    while raw := file.readline(MANIFEST_LINE_BYTES_MAX):
        with suppress(msgspec.MsgspecError, UnicodeDecodeError):
            yield from (chunk for chunk in chunks_of(_decode_line(raw)) if chunk.bundle)
