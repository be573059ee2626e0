"""The JSON objects of the export of versions. The rules of ``raftfs.models`` apply to them, too."""

from pydantic import Field

from raftfs.common.revisions import FileRevision, StoreRevision
from raftfs.models.base import _Response
from raftfs.models.files import Author, ObjectLock


class ExportedVersion(_Response):
    """A version of the file at ``path``, or a delete marker.

    - ``position``: orders the entries of a path. A newer one has a higher position.
    - ``contents_revision``: the same for all entries of one version, which has one for each change of its metadata.
    - ``version_id``: the ID that S3 shows, if the bucket has versioning.
    - ``stored_id``: otherwise, the ID that a noncurrent version has nevertheless, such as after its bucket was renamed.
    - ``is_hidden``: S3 does not list the entry. Unless it has an ID other than "null", it hides older "null" versions.
      With the parameter ``positions``, it can also stand for an entry that is neither kept nor locked.
    - ``is_kept``: a history policy keeps the entry, or it was imported or tagged. Other noncurrent entries without a
      lock disappear when the history is pruned, which ``ChangedPaths`` does not report.
    - ``is_former``: the hidden entry stands for a kept version that an earlier bucket has left under this name.
    - ``ended_ms``: when the version was replaced or deleted; null for the current version and for a marker.
    - ``at``: the revision to request in order to read the version.

    The other fields are as in ``ExportEntry``.
    """

    path: str
    position: int
    revision: FileRevision
    modified_ms: int
    is_marker: bool = False
    is_hidden: bool = False
    is_kept: bool = False
    is_former: bool = False
    version_id: str | None = None
    stored_id: str | None = None
    contents_revision: int = 0
    at: StoreRevision = StoreRevision(0)
    created_ms: int | None = None
    ended_ms: int | None = None
    size: int = 0
    content_type: str | None = None
    metadata: dict[str, str] = Field(default_factory=dict)
    public: bool = False
    author: Author | None = None
    object_lock: ObjectLock | None = None
    offset: int = 0
    more: bool = False
    chunks: list[tuple[str, int]] = Field(default_factory=list)
    data: str | None = None


class VersionExportPage(_Response):
    """One page of versions, in the byte order of their paths and then newest first. To get the next page, pass ``next``
    as the ``cursor`` parameter. A page may be empty without being the last. ``truncated``: the paths whose older
    entries are omitted because of the parameter ``newest``."""

    versions: list[ExportedVersion]
    next: str | None
    revision: StoreRevision
    truncated: list[str] = Field(default_factory=list)


class ChangedPaths(_Response):
    """One page of the paths whose entries or versions may have changed, as may the directories above them.

    - ``trees``: everything at and below these paths may have changed.
    - ``copied``: the sources of copies, which have not changed themselves.
    - ``revision``, ``cursor``: the parameters ``since`` and ``after`` for the next page, which is needed if
      ``has_more`` is set.
    """

    paths: list[str]
    trees: list[str]
    copied: list[str]
    revision: StoreRevision
    cursor: str
    has_more: bool
