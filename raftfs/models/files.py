"""Files and directories: their attributes, listings and uploads, and the requests that change them."""

from datetime import UTC, datetime, timedelta
from typing import TYPE_CHECKING, Any, Final, Literal, Self

from pydantic import Field, SerializerFunctionWrapHandler, model_serializer, model_validator

from raftfs import limits
from raftfs.common.disk.file_attributes import modification_ms
from raftfs.common.revisions import FileRevision, StoreRevision
from raftfs.models.base import _FileRevision, _Page, _Request, _Response
lazy from raftfs.common import name_hints

EntryType = Literal["file", "directory"]
RetentionMode = Literal["governance", "compliance"]
_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)


class ObjectLock(_Response):
    """The protection of one version of a file against permanent deletion.

    - ``mode``, ``retain_until_ms``: its retention, or null. An administrator can bypass the mode "governance"; nobody
      can bypass "compliance".
    - ``legal_hold``: if true, the version is protected until the legal hold is removed, regardless of its retention.
    """

    mode: RetentionMode | None = None
    retain_until_ms: int | None = None
    legal_hold: bool = False


class _Retention(_Request):
    mode: RetentionMode | None = None
    retain_until_ms: int | None = Field(default=None, ge=0, le=limits.RETAIN_UNTIL_MS_MAX)

    @model_validator(mode="after")
    def _check_retention(self) -> Self:
        if (self.mode is None) != (self.retain_until_ms is None):
            raise ValueError("a retention needs both a mode and the time until which the version is retained")
        return self


class ObjectLockRequest(_Retention):
    """The object lock of a version that is being written. The fields are the same as in ``ObjectLock``. Without
    ``mode`` and ``retain_until_ms``, the default retention of the directory applies.
    """

    legal_hold: bool = False


class Author(_Response):
    """Who made a change. ``type`` is one of:

    - "token": the access token, S3 key or client certificate called ``name``.
    - "person": the person with this ``subject`` at the identity provider ``provider``. ``name`` is the display name at
      the time of the change; it does not identify the person.
    - "root": a root token from the nodes' configuration.
    - "member": the certificate of the cluster member ``name``.
    - "system": the cluster itself; ``name`` is "lifecycle". Also "import", and "anonymous" for a write without
      credentials that a bucket policy allowed.
    """

    type: str
    name: str
    provider: str | None = None
    subject: str | None = None

    @property
    def id(self) -> str:
        """A string that identifies the author: a token's name (which has no colon), ``person:PROVIDER:SUBJECT``, or
        ``TYPE:NAME``."""
        if self.type == "person":
            return f"person:{self.provider}:{self.subject}"
        return self.name if self.type == "token" else f"{self.type}:{self.name}"

    def __str__(self) -> str:
        """Return a label for people. Only that of a token has no space, so a token cannot pose as anything else.
        That of a person ends with ``PROVIDER:SUB``, because people choose their display names."""
        if self.type == "person":
            return f"{self.name or 'person'} ({self.provider}:{self.subject})"
        return {"token": self.name, "root": "root token"}.get(self.type, f"{self.type} {self.name}")


class Entry(_Response):
    """A file or directory.

    - ``revision``: the revision of its last change. The ETag of a file is ``"r<revision>"``.
    - ``inode``: a unique number that stays the same when the entry is renamed.
    - ``contents_revision``, ``modified_ms``: the revision and the time at which the file's content was last written.
      Metadata changes do not affect them.
    - ``file_id``: together with ``inode``, identifies a file. Renames, metadata changes, appends and writes with
      ``in_place`` keep it; any other write changes it. A response omits it if it equals
      ``contents_revision``. Directories have none.
    - ``names_changed_ms``: when an entry was last added to, removed from or renamed in a directory. It is 0 if the
      directory's metadata has changed since, at a past revision, and in an export.
    - ``object_lock``: the version's retention and legal hold, if it has any. It is reported for a single file and in
      its history, but not in directory listings or in the response to a write.
    - ``public``: true if this version is marked as readable without a token (S3's ``public-read``). A public access
      block can suspend the mark, and a share can expose a file that lacks it.
    - ``version_id``: the S3 version ID of the file's content, if it is or was in a bucket with versioning. It is "null"
      for content that was written while versioning was not enabled.
    - ``author``: who made its last change. It is reported in a history and in an export; for a single entry and in a
      listing only on request; and never through a share.
    """

    path: str
    name: str
    type: EntryType
    size: int
    revision: FileRevision
    created_ms: int
    modified_ms: int
    content_type: str | None = None
    metadata: dict[str, str] = Field(default_factory=dict)
    inode: int | None = None
    contents_revision: FileRevision = FileRevision(0)
    file_id: int | None = None
    names_changed_ms: int = 0
    object_lock: ObjectLock | None = None
    author: Author | None = None
    version_id: str | None = None
    public: bool = False

    if not TYPE_CHECKING:

        def __getattr__(self, name: str) -> Any:
            return name_hints.reject_or_delegate(Entry, self, name, name_hints.ENTRY)

    def model_post_init(self, context: object, /) -> None:
        if not self.contents_revision:
            self.contents_revision = self.revision
        if self.file_id is None and self.type == "file":
            self.file_id = self.contents_revision

    @model_serializer(mode="wrap")
    def _omit_missing_lock(self, serialize: SerializerFunctionWrapHandler):  # type: ignore[no-untyped-def]
        # A null in the output of a listing would suggest that the file is not locked. A return annotation would replace
        # the model's JSON schema.
        fields: dict[str, Any] = serialize(self)
        for name in ("object_lock", "author", "version_id"):
            if getattr(self, name) is None:
                fields.pop(name, None)
        return fields

    @property
    def created(self) -> datetime:
        """The creation time (``created_ms``) as a datetime in UTC."""
        return _EPOCH + timedelta(milliseconds=self.created_ms)

    @property
    def last_modified_ms(self) -> int:
        """When a file's content was stored (``modified_ms``), or a directory's mtime: the last change of its names, or
        the time that was set for it afterwards."""
        if self.type == "file":
            return self.modified_ms
        return self.names_changed_ms or modification_ms(self.metadata, self.modified_ms)

    @property
    def modified(self) -> datetime:
        """The modification time (``modified_ms``) as a datetime in UTC."""
        return _EPOCH + timedelta(milliseconds=self.modified_ms)


class PrunedEntry(_Response):
    """An entry whose state at the requested revision was pruned from the history. Such a file is missing from the
    page's ``entries``. Such a directory is listed with its contents, but without its revision, times and metadata.
    ``inode`` is null if it is no longer known which file had this path, or whether there was one."""

    path: str
    type: EntryType
    inode: int | None = None


class EntryList(_Page[Entry]):
    """One page of a directory listing. To get the next page, pass ``next`` as the ``cursor`` parameter; ``next`` is
    null on the last page. All pages show the file tree at the same ``revision``. ``pruned`` is empty unless the
    request has ``skip_pruned``.
    """

    __items_field__ = "entries"
    entries: list[Entry]
    next: str | None
    revision: StoreRevision
    pruned: list[PrunedEntry] = Field(default_factory=list)


class ExportEntry(Entry):
    """A file or directory with its list of chunks, as used for backups.

    - ``chunks``: the BLAKE3 digest (in hexadecimal) and length of each chunk, starting at byte ``offset`` of the file.
      A small file counts as one chunk.
    - ``more``: true if this file's list of chunks continues on the next page.
    - ``data``: the content of a small file (in base64), if it was requested.
    """

    offset: int = 0
    more: bool = False
    chunks: list[tuple[str, int]] = Field(default_factory=list)
    data: str | None = None


class ExportPage(_Page[ExportEntry]):
    """One page of an export, which lists a path and then all entries below it. The other fields have the same
    meaning as in ``EntryList``.
    """

    __items_field__ = "entries"
    entries: list[ExportEntry]
    next: str | None
    revision: StoreRevision
    pruned: list[PrunedEntry] = Field(default_factory=list)


class UploadEntry(_Response):
    """An incomplete upload to ``path``.

    - ``offset``: the number of bytes stored durably so far.
    - ``size``: the total size, or null if it will not be known until the last request.
    - ``metadata``: the metadata of the file that the upload will create.
    - ``expires_ms``: when the upload expires and is deleted.
    - ``idle_s``: the time since it was started or last received data.
    """

    name: str
    path: str
    offset: int
    size: int | None
    metadata: dict[str, str] = Field(default_factory=dict)
    expires_ms: int
    idle_s: int


class UploadList(_Response):
    """One page of uploads, sorted by name. To get the next page, pass ``next`` as the ``after`` parameter."""

    uploads: list[UploadEntry]
    next: str | None


class MoveRequest(_Request):
    """The body of ``POST /v1/rename``. ``replace`` allows replacing an entry of the same type at ``to``. ``parents``
    creates missing directories above ``to``. ``if_match`` is the revision that ``from`` must have. If ``to`` ends with
    a slash, a file goes into that directory and keeps its name. A directory gets the path ``to`` in either case."""

    source: str = Field(alias="from")
    target: str = Field(alias="to")
    replace: bool = False
    parents: bool = False
    if_match: _FileRevision | None = None


class CopyRequest(MoveRequest):
    """The body of ``POST /v1/copy``, with the fields of ``POST /v1/rename``. Each copied file gets ``object_lock``; the
    lock of the original is never copied. ``public`` makes the copy of a single file public; otherwise it is private."""

    object_lock: ObjectLockRequest | None = None
    public: bool | None = None


class PublicRequest(_Request):
    """The body of ``POST /v1/public``. ``if_match`` is the revision that the entry must have. ``version_id`` selects a
    version other than the current one, which can only be made private."""

    path: str
    public: bool
    if_match: _FileRevision | None = None
    version_id: str | None = Field(default=None, min_length=1)


class MetadataPatch(_Request):
    """A JSON merge patch (RFC 7396) of a file's metadata. null removes a key."""

    content_type: str | None = None
    metadata: dict[str, str | None] = Field(default_factory=dict)
