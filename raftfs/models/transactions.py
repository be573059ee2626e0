"""The JSON objects of transactions. The rules of ``raftfs.models`` apply to them, too."""

from typing import Annotated, Literal, Self

from pydantic import ConfigDict, Field, model_validator

from raftfs.common.revisions import FileRevision, StoreRevision
from raftfs.errors import Conflict
from raftfs.limits import CLOCK_MS_MAX, COMPOSE_PARTS_MAX, FILE_BYTES_MAX, TRANSACTION_OPERATIONS_MAX
from raftfs.models.base import REVISION_MAX, _FileRevision, _Request, _Response, _StoreRevision, _VersionId
from raftfs.models.buckets import BucketPatch
from raftfs.models.files import (
    Author,
    CopyRequest,
    Entry,
    EntryType,
    MetadataPatch,
    MoveRequest,
    ObjectLockRequest,
    PublicRequest,
)
from raftfs.models.object_lock import ObjectLockConfigRequest
from raftfs.models.replication import MarkerChange


class Precondition(_Request):
    """A condition that must hold before a transaction is applied. It requires an entry at ``path``, with the given
    ``revision`` and ``type`` if those are set. If ``exists`` is false, it requires that the path does not exist.

    ``unchanged_since`` is a revision of the store. After it, nothing at or below ``path`` may have been created,
    changed, deleted or moved, even together with a directory above it. This needs no history.
    """

    path: str
    exists: bool = True
    revision: _FileRevision | None = None
    type: EntryType | None = None
    unchanged_since: _StoreRevision | None = None

    @model_validator(mode="after")
    def _check_exists_fields(self) -> Self:
        if not self.exists and (self.revision, self.type, self.unchanged_since) != (None, None, None):
            raise ValueError("revision, type and unchanged_since cannot be combined with exists = false")
        return self


class ObjectConditionRequest(_Request):
    """S3's conditional headers, as applied to a file. Its S3 ETag, without quotes, must be among ``etags`` and not
    among ``other_etags``; ``*`` stands for any. Its modification time, in whole seconds since 1970, must be from
    ``modified_from_s`` to ``modified_until_s``.
    """

    etags: list[str] | None = None
    other_etags: list[str] | None = None
    size: int | None = Field(default=None, ge=0, le=FILE_BYTES_MAX)
    modified_from_s: int | None = Field(default=None, ge=-CLOCK_MS_MAX, le=CLOCK_MS_MAX)
    modified_until_s: int | None = Field(default=None, ge=-CLOCK_MS_MAX, le=CLOCK_MS_MAX)


class _Importable(_Request):
    version_id: _VersionId | None = None


_TimeMs = Annotated[int, Field(ge=0, le=CLOCK_MS_MAX)]
_Position = Annotated[int, Field(ge=1, le=REVISION_MAX)]


class ImportedVersion(_Request):
    """Makes a new version an exact copy of another store's. It has these times, inherits no metadata, and is exempt
    from quotas and default retentions. Requires ``admin:/``.

    With a ``position``, the version is noncurrent: it only enters the history of its path, which is ordered by these
    numbers. The position must be free, beneath that of the current file, and not above the tree's revision.
    ``ended_ms`` and ``removed`` then say when the version ended, and whether by a deletion.
    """

    created_ms: _TimeMs
    modified_ms: _TimeMs
    position: _Position | None = None
    ended_ms: _TimeMs | None = None
    removed: bool | None = None


class _FileContent(_Request):
    """Content for a file: either ``data`` (base64), or ``text``, or the ``size`` bytes of the ``upload`` with this
    name."""

    model_config = ConfigDict(ser_json_bytes="base64", val_json_bytes="base64")

    data: bytes | None = None
    text: str | None = None
    upload: str | None = None
    size: int | None = Field(default=None, ge=0, le=FILE_BYTES_MAX)

    @model_validator(mode="after")
    def _check_single_source(self) -> Self:
        if [self.data, self.text, self.upload].count(None) != 2 or (self.upload is None) != (self.size is None):
            raise ValueError("specify exactly one of data, text and upload (with its size)")
        return self


class WriteOperation(_FileContent, _Importable):
    """Create or replace a file. ``if_match`` is the revision that the existing file must have. ``as_key`` creates
    missing parent directories, but never the bucket. ``if_etag`` is S3's ``If-Match``: the file must exist, and have
    one of these S3 ETags."""

    op: Literal["write"] = "write"
    path: str
    content_type: str | None = None
    metadata: dict[str, str] = Field(default_factory=dict)
    if_match: _FileRevision | None = None
    if_absent: bool = False
    parents: bool = False
    object_lock: ObjectLockRequest | None = None
    public: bool | None = None
    imported: ImportedVersion | None = None
    as_key: bool | None = None
    if_etag: str | None = None


class FilePart(_Request):
    """One part of a composed file. Exactly one of these fields supplies its content:

    - ``path``: ``length`` bytes of that file, starting at ``offset``, as of ``revision``. Without ``length``, the part
      extends to the end of the file. ``revision`` is a revision of the store, such as the ``Raftfs-Revision`` of a
      read. ``version`` is the ``revision`` that the file must have then; otherwise the request fails with ``conflict``.
      With ``unambiguous``, it also fails if ``revision`` is that of another file, which was moved to ``path`` later.
    - ``upload``: all data of the upload with this name.
    - ``data``: bytes, encoded in base64.
    - ``text``: a string.
    """

    model_config = ConfigDict(ser_json_bytes="base64", val_json_bytes="base64")

    path: str | None = None
    offset: int = Field(default=0, ge=0, le=FILE_BYTES_MAX)
    length: int | None = Field(default=None, ge=0, le=FILE_BYTES_MAX)
    revision: _StoreRevision | None = None
    version: _FileRevision | None = None
    upload: str | None = None
    data: bytes | None = None
    text: str | None = None
    unambiguous: bool | None = None

    @model_validator(mode="after")
    def _check_single_source(self) -> Self:
        if [self.path, self.upload, self.data, self.text].count(None) != 3:
            raise ValueError("specify exactly one of path, upload, data and text")
        if self.path is None and (self.offset, self.length, self.revision, self.version) != (0, None, None, None):
            raise ValueError(
                "in a part of a composed file, the fields offset, length, revision and version can be used only with "
                "path, because they select data from the existing file that path names"
            )
        return self


def wrong_version_error(path: str, found: int, expected: int) -> Conflict:
    detail = f"the slice of {path} expects version {expected}, but selects version {found}: look the file up again"
    return Conflict(detail, outcome="not_applied")


class ComposeRequest(_Request):
    """Create or replace the file at ``path`` with the concatenation of ``parts``. ``as_key`` and ``if_etag`` are as
    for a write."""

    path: str
    parts: list[FilePart] = Field(max_length=COMPOSE_PARTS_MAX)
    content_type: str | None = None
    metadata: dict[str, str] = Field(default_factory=dict)
    if_match: _FileRevision | None = None
    if_absent: bool = False
    parents: bool = False
    object_lock: ObjectLockRequest | None = None
    public: bool | None = None
    as_key: bool | None = None
    if_etag: str | None = None


class ComposeOperation(ComposeRequest, _Importable):
    """Compose a file, like ``POST /v1/compose``. The source files are read as they were before the transaction."""

    op: Literal["compose"] = "compose"
    imported: ImportedVersion | None = None


class CopyVersionRequest(_Request):
    """The body of ``POST /v1/copy-version``. ``version_id`` selects a version of ``source``; the default is the current
    one. It must meet ``source_condition``, and yields ``conflict`` unless it has ``source_revision``.

    The copy has the source's content type and metadata unless ``replace_metadata`` is set, and its S3 tags unless
    ``replace_tags`` is. The other fields apply to ``target``, as in ``PUT /v1/files/{path}``.
    """

    source: str
    target: str
    version_id: _VersionId | None = None
    source_revision: _FileRevision | None = None
    source_condition: ObjectConditionRequest | None = None
    replace_metadata: bool = False
    replace_tags: bool = False
    content_type: str | None = None
    metadata: dict[str, str] = Field(default_factory=dict)
    if_absent: bool = False
    if_etag: str | None = None
    object_lock: ObjectLockRequest | None = None
    acl: Literal["public-read", "private"] | None = None


class AppendOperation(_FileContent, _Importable):
    """Append data to a file. ``offset`` is the size that the file must have before the append. With ``create``, a
    missing file is created, using ``content_type`` and ``parents``.
    """

    op: Literal["append"] = "append"
    path: str
    offset: int | None = Field(default=None, ge=0, le=FILE_BYTES_MAX)
    if_match: _FileRevision | None = None
    create: bool = True
    content_type: str | None = None
    parents: bool = False


class MkdirOperation(_Request):
    """Create a directory."""

    op: Literal["mkdir"] = "mkdir"
    path: str
    parents: bool = False
    exist_ok: bool = False


class RemoveOperation(_Importable):
    """Delete a file or directory. If ``type`` is given, the entry must have that type. With ``recursive``, a directory
    is deleted with everything in it. With ``unchanged_since``, a directory counts as not empty
    if it has gained or lost an entry after that revision of the store.
    """

    op: Literal["remove"] = "remove"
    path: str
    type: EntryType | None = None
    recursive: bool = False
    if_match: _FileRevision | None = None
    unchanged_since: _StoreRevision | None = None


class RenameOperation(MoveRequest, _Importable):
    """Rename or move a file or directory, like ``POST /v1/rename``. With ``keep_settings``, a directory takes over the
    quotas and lifecycle rules of the one that it replaces, and must fit into those quotas."""

    op: Literal["rename"] = "rename"
    keep_settings: bool | None = None


class CopyOperation(CopyRequest, _Importable):
    """Copy a file or directory, like ``POST /v1/copy``."""

    op: Literal["copy"] = "copy"


class MetadataOperation(MetadataPatch):
    """Change the metadata and the content type, like ``PATCH /v1/files/{path}``."""

    op: Literal["metadata"] = "metadata"
    path: str
    if_match: _FileRevision | None = None


class ObjectLockOperation(ObjectLockConfigRequest):
    """Enable object lock for a directory and set its default retention, like ``PUT /v1/object-lock/{path}``."""

    op: Literal["object_lock"] = "object_lock"
    path: str


class PublicOperation(PublicRequest):
    """Make a version public or private, like ``POST /v1/public``."""

    op: Literal["public"] = "public"


class BucketOperation(BucketPatch):
    """Change settings of the bucket at ``path``, like ``PATCH /v1/buckets/{name}``."""

    op: Literal["bucket"] = "bucket"
    path: str


class RevertOperation(_Importable):
    """Restore the file at ``path`` to its state at ``revision``. This replaces the current file, creates missing
    parent directories, and copies no data.
    """

    op: Literal["revert"] = "revert"
    path: str
    revision: _StoreRevision


class ImportMarkerOperation(_Importable):
    """Add a delete marker to the history of a path, at a ``position`` as in ``ImportedVersion``. Requires
    ``admin:/``."""

    op: Literal["import_marker"] = "import_marker"
    path: str
    position: _Position
    created_ms: _TimeMs


class ImportRemovalOperation(_Request):
    """Delete a file without leaving a delete marker. Its versions stay. Requires ``admin:/``."""

    op: Literal["import_removal"] = "import_removal"
    path: str
    if_match: _FileRevision | None = None


class ImportDirectoryOperation(_Request):
    """Create a directory and its parents, or give it exactly these attributes. A bucket keeps its configuration.
    Requires ``admin:/``."""

    op: Literal["import_directory"] = "import_directory"
    path: str
    created_ms: _TimeMs
    modified_ms: _TimeMs
    metadata: dict[str, str] = Field(default_factory=dict)
    public: bool = False
    names_changed_ms: _TimeMs = 0


class VersionAttributes(_Request):
    """All attributes of a version that can change after it was written."""

    content_type: str | None = None
    metadata: dict[str, str] = Field(default_factory=dict)
    public: bool = False


class AmendVersionOperation(_Request):
    """Bring the copy of another store's version or delete marker up to date. Requires ``admin:/``.

    ``object_lock`` is added to the lock of the entry with this ``revision``, and cannot weaken it. The other fields
    apply only to a noncurrent entry: a lower ``position``, the time at which the version ended or the marker was
    created, and new ``attributes``, as far as a lock allows them.
    """

    op: Literal["amend_version"] = "amend_version"
    path: str
    revision: _FileRevision
    position: _Position | None = None
    ended_ms: _TimeMs | None = None
    attributes: VersionAttributes | None = None
    object_lock: ObjectLockRequest | None = None


Operation = Annotated[
    WriteOperation
    | AppendOperation
    | ComposeOperation
    | MkdirOperation
    | RemoveOperation
    | RenameOperation
    | CopyOperation
    | MetadataOperation
    | ObjectLockOperation
    | PublicOperation
    | BucketOperation
    | RevertOperation
    | ImportMarkerOperation
    | ImportRemovalOperation
    | ImportDirectoryOperation
    | AmendVersionOperation,
    Field(discriminator="op"),
]


class TransactionRequest(_Request):
    """The body of ``POST /v1/transactions``. If all conditions in ``if`` hold, the operations in ``do`` are applied
    atomically and in order, and each sees the results of the preceding ones. ``marker`` records the replication state
    of a standby cluster; it is used by replicators and requires ``admin:/``. So does ``authors``, which has one item
    per operation: the author to record instead of the caller, or null for none. It preserves authors in replication and
    when a backup is restored.

    Two more fields import the history of another store, and also require ``admin:/``. The ``version_id`` of an
    operation is the ID of the version or delete marker that it creates. ``revision_floor`` first raises the revision of
    the file tree to that number.
    """

    conditions: list[Precondition] = Field(alias="if", default_factory=list, max_length=TRANSACTION_OPERATIONS_MAX)
    operations: list[Operation] = Field(alias="do", default_factory=list, max_length=TRANSACTION_OPERATIONS_MAX)
    marker: MarkerChange | None = None
    authors: list[Author | None] | None = Field(default=None, max_length=TRANSACTION_OPERATIONS_MAX)
    revision_floor: _StoreRevision | None = None


class OperationResult(_Response):
    """The result of one operation: the entry at its path immediately afterward. For a rename or copy, this is the entry
    at ``to``; for a deletion, it is the deleted entry. ``version_id``: the ID that is stored with the file's content
    or, for a deletion, with its delete marker.
    """

    type: EntryType
    size: int
    revision: FileRevision
    version_id: str | None = None


class CopyVersionResult(_Response):
    """The new version, and the one that it is a copy of."""

    target: Entry
    source: OperationResult


class TransactionResult(_Response):
    """The results of a transaction, one per operation. ``revision`` is the revision of the file tree after the
    transaction.
    """

    revision: StoreRevision
    results: list[OperationResult]
