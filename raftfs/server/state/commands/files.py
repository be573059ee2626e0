"""Commands that write, move and delete files and directories, and the attributes of a file."""

from typing import Annotated

from raftfs.common.revisions import FileRevision
from raftfs.server.state.command_properties import Added, BaseCommand, Changes, Space, Standby, Weight, declare
from raftfs.server.state.object_lock_records import ObjectLock
from raftfs.server.state.standby_markers import _ReplicationRecord


@declare(Weight.LIGHT, Space.FREE, Changes.DATA, Standby.PROTECTS_ENTRY, since=1)
class MakeDirectory(BaseCommand, frozen=True, tag="MakeDirectory"):
    """Create a directory. ``parents``: also create missing parents. ``exist_ok``: succeed if it already exists."""

    path: str
    parents: bool = False
    exist_ok: bool = False


@declare(Weight.LIGHT, Space.RESERVE, Changes.DATA, Standby.PROTECTS_TREE, since=1)
class Remove(BaseCommand, frozen=True, tag="Remove"):
    """Delete the entry at ``path``, which must be of this ``kind``: "file", "directory" or "any". A non-empty directory
    needs ``recursive``. ``if_match``: the expected revision. The root cannot be deleted.
    ``unchanged_since``: yield NOT_EMPTY if the directory has gained or lost an entry after this revision, or was not
    at the path then."""

    path: str
    kind: str = "any"
    recursive: bool = False
    if_match: int | None = None
    unchanged_since: Annotated[int | None, Added(8)] = None


class ChunkRef(_ReplicationRecord, frozen=True):
    """A reference to a chunk: its BLAKE3 digest (32 bytes) and its length in bytes."""

    digest: bytes
    length: int


class SourceFile(_ReplicationRecord, frozen=True):
    """A file from which a new file is composed. It must still have this ``revision`` when the new file is committed."""

    path: str
    revision: int


class Imported(_ReplicationRecord, frozen=True):
    """Makes a new version an exact copy of another store's: it has these times, inherits no metadata, and is exempt
    from quotas and default retentions. A retention that has ended is dropped.

    With a ``position``, the version is noncurrent and never enters the tree. It takes that place among the entries of
    its path, which are ordered by revision. The position must be free, and beneath the current file. ``ended_ms`` and
    ``removed`` then say when the version ended, and whether by a deletion.
    """

    created_ms: int
    modified_ms: int
    position: int = 0
    ended_ms: int = 0
    removed: bool = False


class ObjectCondition(_ReplicationRecord, frozen=True):
    """S3's conditional headers, as applied to a version; None requires nothing. Its S3 ETag must be among ``etags``
    and not among ``other_etags``, where "*" stands for any. The bounds of its modification time are inclusive."""

    etags: list[str] | None = None
    other_etags: list[str] | None = None
    size: int | None = None
    modified_from_s: int | None = None
    modified_until_s: int | None = None


@declare(Weight.LIGHT, Space.FOR_INLINE_DATA, Changes.DATA, Standby.PROTECTS_TREE, since=1)
class CommitFile(BaseCommand, frozen=True, tag="CommitFile"):
    """Create the file at ``path``, or add a new version of it.

    The content is ``data`` (see ``inline_bytes_max``) if ``upload`` is None. Otherwise it is the chunks of that upload,
    which must total ``size`` bytes; the upload is consumed. ``if_match``: the expected revision of the current file.
    ``if_absent``: the file must not exist. ``parents``: create missing directories. ``sources``: the files from which
    the content was composed. ``lock``: the version's object lock; None applies only the directory's default retention.
    ``public``: as in SetPublic. ``in_place``: the file was modified, not replaced, so it keeps its ``Stat.file_id``.
    ``private``: yield PRECONDITION_FAILED if a public share of ``path`` would expose the new version. Before format 10,
    a share with listing of a directory above it counted too.
    ``as_key``: create missing directories, whatever ``parents`` says, but never the bucket (BUCKET_NOT_FOUND).
    ``condition``: for the current file; NOT_FOUND if there is none.
    """

    path: str
    size: int
    data: bytes | None = None
    upload: int | None = None
    content_type: str = "application/octet-stream"
    metadata: dict[str, str] = {}
    if_match: int | None = None
    if_absent: bool = False
    parents: bool = False
    sources: Annotated[list[SourceFile], Added(2, always_encoded=True)] = []
    lock: Annotated[ObjectLock | None, Added(5)] = None
    public: Annotated[bool, Added(6)] = False
    in_place: Annotated[bool, Added(6)] = False
    private: Annotated[bool, Added(6)] = False
    imported: Annotated[Imported | None, Added(6)] = None
    as_key: Annotated[bool, Added(8)] = False
    condition: Annotated[ObjectCondition | None, Added(8)] = None


@declare(Weight.LIGHT, Space.NONE, Changes.DATA, Standby.PROTECTS_TREE, since=5)
class CommitChunk(BaseCommand, frozen=True, tag="CommitChunk"):
    """Write a file whose content is a single ``chunk``. ``file`` has that size, and no data, upload or sources.
    ``held_by``: as in UploadChunk; too few members yield TOO_FEW_REPLICAS."""

    file: CommitFile
    chunk: ChunkRef
    held_by: list[str] = []

    def changed_paths(self) -> tuple[str, ...]:
        return (self.file.path,)


class CopySource(_ReplicationRecord, frozen=True):
    """The version of a file with this ``version_id`` ("": the current one). ``revision``: its expected revision;
    another yields SOURCE_CHANGED. ``must_be_current``: the client may not read noncurrent versions."""

    path: str
    version_id: str = ""
    revision: int | None = None
    condition: ObjectCondition | None = None
    must_be_current: bool = False


@declare(Weight.MODERATE, Space.FREE, Changes.DATA, Standby.PROTECTS_TREE, since=8)
class CopyVersion(BaseCommand, frozen=True, tag="CopyVersion"):
    """Write a ``file``, which has no size or content, with the content of ``source``. It also gets the source's content
    type and metadata unless ``replace_metadata``, and its S3 tags unless ``replace_tags``. The one item of the result's
    ``operations`` is the source."""

    file: CommitFile
    source: CopySource
    replace_metadata: bool = False
    replace_tags: bool = False

    def changed_paths(self) -> tuple[str, ...]:
        return (self.file.path,)


@declare(Weight.MODERATE, Space.FOR_INLINE_DATA, Changes.DATA, Standby.PROTECTS_TREE, since=8)
class CompleteMultipart(BaseCommand, frozen=True, tag="CompleteMultipart"):
    """Write a ``file`` and end the S3 multipart upload to its path, or do neither. This also deletes a bounded number
    of the upload's parts; the leader aborts the others."""

    file: CommitFile
    multipart_id: str

    def changed_paths(self) -> tuple[str, ...]:
        return (self.file.path,)


@declare(Weight.LIGHT, Space.FOR_INLINE_DATA, Changes.DATA, Standby.PROTECTS_TREE, since=1)
class Append(BaseCommand, frozen=True, tag="Append"):
    """Append ``size`` bytes to the file at ``path``. With ``create``, a missing file is created.

    ``data`` and ``upload`` supply the new bytes, as in CommitFile. ``offset``: the expected size of the file (0 also
    matches a missing file). ``if_match``: its expected revision. ``content_type``, ``parents``: for a new file only.
    ``lock``: as in CommitFile.
    """

    path: str
    size: int
    data: bytes | None = None
    upload: int | None = None
    offset: int | None = None
    if_match: int | None = None
    create: bool = True
    content_type: str = "application/octet-stream"
    parents: bool = False
    lock: Annotated[ObjectLock | None, Added(5)] = None


@declare(Weight.LIGHT, Space.NONE, Changes.DATA, Standby.ACCEPTS, since=1)
class CompactAppends(BaseCommand, frozen=True, tag="Seal"):
    """Replace the inline bytes of ``content`` at ``offset`` with a chunk of the same bytes. Readers see no change.
    ``held_by``: as in UploadChunk."""

    content: int
    offset: int
    chunk: ChunkRef
    held_by: Annotated[list[str], Added(4, always_encoded=True)] = []


class Patch(_ReplicationRecord, frozen=True):
    """Bytes that overwrite or extend a file, starting at ``offset``."""

    offset: int
    data: bytes


@declare(Weight.LIGHT, Space.FREE, Changes.DATA, Standby.PROTECTS_TREE, since=4)
class PatchFile(BaseCommand, frozen=True, tag="PatchFile"):
    """Write a new version of a file: the one file in ``file.sources`` with ``patches`` applied, cut to ``file.size``.
    ``file`` has no data or upload. The patches must be sorted, disjoint, and cover all bytes past the source's end."""

    file: CommitFile
    patches: list[Patch]

    def changed_paths(self) -> tuple[str, ...]:
        return (self.file.path,)


WrappedWrite = CommitChunk | PatchFile | CopyVersion | CompleteMultipart
"""The commands that write a ``file``. Whatever applies to a CommitFile must apply to that file, too."""


@declare(Weight.MODERATE, Space.NONE, Changes.DATA, Standby.ACCEPTS, since=4)
class CompactPatches(BaseCommand, frozen=True, tag="FoldPatches"):
    """Replace a patched ``content`` with the equivalent chunks of ``upload``, consuming it. Readers see no change."""

    content: int
    upload: int


@declare(Weight.LIGHT, Space.FREE, Changes.DATA, Standby.PROTECTS_TREE, since=1)
class Rename(BaseCommand, frozen=True, tag="Rename"):
    """Move a file or directory, in constant time. ``replace``: first delete the file or directory tree at ``target``,
    which must be of the same kind as ``source``. ``if_match``: the expected revision of ``source``. ``parents``: create
    the missing parents of ``target``. ``keep_settings``: take over the quotas and lifecycle rules of a replaced
    directory and its subdirectories, which takes a search of those."""

    source: str
    target: str
    replace: bool = False
    parents: bool = False
    if_match: int | None = None
    keep_settings: Annotated[bool, Added(11)] = False

    def changed_paths(self) -> tuple[str, ...]:
        return self.source, self.target


@declare(Weight.BY_SOURCE, Space.FREE, Changes.DATA, Standby.PROTECTS_TREE, since=1)
class Copy(BaseCommand, frozen=True, tag="Copy"):
    """Copy a file, or a directory tree of at most COPY_ENTRIES_MAX entries, sharing the contents with the original. The
    fields are as in Rename. Each copied file gets its own revision, and the object lock ``lock`` (see CommitFile).
    ``public``: as in SetPublic, for a single file. Without it, a copy is private."""

    source: str
    target: str
    replace: bool = False
    parents: bool = False
    if_match: int | None = None
    lock: Annotated[ObjectLock | None, Added(5)] = None
    public: Annotated[bool, Added(6)] = False

    def changed_paths(self) -> tuple[str, ...]:
        return (self.target,)


@declare(Weight.LIGHT, Space.FREE, Changes.DATA, Standby.PROTECTS_ENTRY, since=1)
class SetMetadata(BaseCommand, frozen=True, tag="SetMetadata"):
    """Update the metadata of a file or directory. A value of None deletes its key. Keys that are not listed stay
    unchanged, as does the content type if ``content_type`` is None."""

    path: str
    metadata: dict[str, str | None] = {}
    content_type: str | None = None
    if_match: int | None = None


@declare(Weight.MODERATE, Space.NONE, Changes.VERSIONS, Standby.PROTECTS_ENTRY, since=6)
class SetPublic(BaseCommand, frozen=True, tag="SetPublic"):
    """Let anyone read a version at this path without a token (S3's ``public-read``), or stop that. For a directory,
    this does not include its entries. ``version_id``: "" for the current version, which gets a new revision as in
    SetMetadata. A noncurrent one can only be made private. See ``tables.public_flags`` for when the flag ends."""

    path: str
    public: bool
    if_match: int | None = None
    version_id: str = ""

    def changed_histories(self) -> tuple[str, ...]:
        return (self.path,) if self.version_id else ()


class Author(_ReplicationRecord, frozen=True):
    """Who made a change. The fields are as in ``raftfs.models.Author``."""

    type: str
    name: str
    provider: str = ""
    subject: str = ""


class Stat(_ReplicationRecord, frozen=True):
    """The attributes of a file or directory at one revision.

    ``revision``: the revision of its last change, to content or metadata. ``contents_rev``: the revision at which a
    file's content was written; 0 if equal to ``revision``. ``modified_ms``: when a file's content was written, or when
    a directory's metadata changed.

    From format 6 on:

    - ``version_id``: the stored ID of the file's data, if it has one; see ``version_lookup.with_version_id``.
    - ``is_public``: see SetPublic.
    - ``identity_rev``: the revision at which the file was created or last replaced; 0 if that is when its content was
      written.
    - ``names_changed_ms``: when an entry was last added to, removed from or renamed in a directory; 0 unless that
      came after ``revision``. Only reads of the current tree have it.
    """

    path: str
    is_directory: bool
    inode: int
    size: int
    revision: FileRevision
    created_ms: int
    modified_ms: int
    content_type: str | None = None
    metadata: dict[str, str] = {}
    contents_rev: int = 0
    version_id: str = ""
    is_public: bool = False
    identity_rev: int = 0
    names_changed_ms: int = 0

    @property
    def file_id(self) -> int:
        """Identifies a file across renames and modifications in place, and changes when it is replaced."""
        return self.identity_rev or self.contents_revision

    @property
    def contents_revision(self) -> FileRevision:
        """The revision at which the file's content was last written."""
        return FileRevision(self.contents_rev or self.revision)


class FileVersion(_ReplicationRecord, frozen=True):
    """A file version opened for reading. A small file's bytes are in ``data``. Otherwise ``data`` is None, and the file
    consists of the first ``stat.size`` bytes of the stored content with the id ``content``."""

    stat: Stat
    content: int
    data: bytes | None


class Page(_ReplicationRecord, frozen=True):
    """A page of a listing. ``next``: an opaque cursor, None on the last page. All pages have the same ``revision``."""

    entries: list[Stat]
    next: str | None
    revision: int
