"""Versions, change events and snapshots, and the requests that restore or delete versions."""

from typing import Self

from pydantic import Field, model_validator

from raftfs import limits
from raftfs.common.revisions import FileRevision, StoreRevision
from raftfs.models.base import (
    _FileRevision,
    _Page,
    _Request,
    _Response,
    _Revision,
    _Seconds,
    _StoreRevision,
    _VersionId,
)
from raftfs.models.files import Author, Entry, EntryType


class Version(Entry):
    """A version of a file: the content that a path had from revision ``since`` up to, but not including, revision
    ``until``.

    - ``until``: null for the current version.
    - ``at``: the revision to request in order to read this version.
    - ``ended_ms``: when the file was replaced or deleted.
    - ``removed``: true if the file was deleted rather than replaced.
    - ``moved_by``: who put the version at this path by a rename or a restore, if it was written earlier.
    - ``moved_from``: its path before that rename, which has the earlier versions. It is reported only in the history
      of a single path, to a caller who may read that history, and while the rename's event is retained.
    - ``ended_by``: who replaced, moved or deleted it.
    - ``is_kept``: true if a history policy keeps it beyond the cluster's history.
    - ``is_hidden``: true if S3 does not list it: it had the ID "null" and was replaced or deleted, or it belongs to a
      deleted bucket with the same name.

    For a noncurrent version that was imported, ``since`` only orders it among the others, and only ``at`` reads it.
    """

    since: StoreRevision
    until: StoreRevision | None
    ended_ms: int | None
    removed: bool
    at: StoreRevision
    moved_by: Author | None = None
    moved_from: str | None = None
    ended_by: Author | None = None
    is_kept: bool = False
    is_hidden: bool = False


class Removal(_Response):
    """The deletion of the file at ``path``, which took effect at ``revision``. ``version_id``: the ID of its delete
    marker, in a bucket with versioning. ``is_kept`` and ``is_hidden``: as in ``Version``. ``position``: for an imported
    marker, the number that orders it among the ``since`` of the versions, in place of ``revision``.
    """

    path: str
    revision: StoreRevision
    removed_ms: int
    author: Author | None = None
    version_id: str | None = None
    is_kept: bool = False
    position: StoreRevision | None = None
    is_hidden: bool = False


class PrunedHistory(_Response):
    """The expendable history of a ``bucket`` was pruned for space, most recently at ``pruned_ms``. Versions that were
    replaced or deleted up to ``until_ms`` may be gone. ``notice`` says so in words.
    """

    bucket: str
    until_ms: int
    pruned_ms: int
    notice: str


class VersionList(_Page[Version]):
    """One page of the versions and deletions of a path, newest first. To get the next page, pass ``next`` as the
    ``before`` parameter. When listing all files below a directory, also pass ``after``. A listing of the trash has
    ``pruned_histories``.
    """

    __items_field__ = "versions"
    versions: list[Version]
    pruned_histories: list[PrunedHistory] = Field(default_factory=list)
    removals: list[Removal] = Field(default_factory=list)
    next: StoreRevision | None
    after: str | None = None
    revision: StoreRevision


class Change(_Response):
    """A change to ``path``. A change to a directory applies to all entries in it.

    - ``change``: "created" (a file or an empty directory), "modified" (a file's content), "metadata", "removed",
      "renamed", "copied", "restored" (from history) or "reset". "reset" means that a directory above ``path`` appeared
      or disappeared with all its entries, so the client must read ``path`` again.
    - ``source`` (``from`` in JSON): for "renamed" and "copied", the original path, or null if that is outside the
      watched directory.
    - ``replaced``: true if the change replaced an existing entry.
    - ``type``, ``size``, ``revision``: describe the entry after the change, or before its deletion; null for "reset".
    - ``moved_out``: for "removed" and "reset", true if the entry was not deleted but moved out of the watched
      directory.
    - ``author``: who made the change, if that is known.
    - ``version_id``: the stored ID of the delete marker that a deletion or a rename has left, or else of the file.
    - ``public``: for "copied", true if the copy is public.
    """

    change: str
    path: str
    source: str | None = Field(default=None, alias="from")
    replaced: bool = False
    type: EntryType | None = None
    size: int | None = None
    revision: FileRevision | None = None
    moved_out: bool = False
    author: Author | None = None
    version_id: str | None = None
    public: bool = False


class Bookmark(_Response):
    """A position in the cluster's history of changes. A cluster that was recovered or restored from a backup reuses
    revision numbers, so ``timeline`` identifies the history to which ``revision`` belongs. It is null in a bookmark
    that was made from a revision alone.
    """

    revision: StoreRevision
    timeline: str | None = None


class WatchEvent(_Response):
    """All changes made by one write or transaction, which become visible atomically. ``revision`` is the revision of
    the file tree after these changes. Together with ``timeline``, it forms a bookmark from which a watch can resume.
    """

    revision: StoreRevision
    time_ms: int
    changes: list[Change]
    timeline: str | None = None

    @property
    def bookmark(self) -> Bookmark:
        """The position after this event, from which ``watch`` can resume."""
        return Bookmark(revision=self.revision, timeline=self.timeline)


class UndeleteRequest(_Request):
    """The body of ``POST /v1/undelete``, which restores a file or directory from history.

    - ``from``: the path that it had.
    - ``revision``: the revision to restore it from; null selects the most recent file or directory at that path.
    - ``to``: the path to restore it to; null restores it to its original path. If it ends with a slash, a file goes
      into that directory and keeps its name.
    - ``as_removed``: without ``revision``, a directory that was deleted entry by entry is restored with those entries.
      True restores it as it was at its own removal, which is empty.
    - ``if_removed_by``: fail with ``precondition_failed`` if an entry has left the path after this revision. Without
      ``revision``, it ensures that the most recent deletion is the one that you know.
    """

    source: str = Field(alias="from")
    target: str | None = Field(default=None, alias="to")
    revision: _StoreRevision | None = None
    replace: bool = False
    parents: bool = False
    as_removed: bool | None = None
    if_removed_by: _StoreRevision | None = None


class ForgetRequest(_Request):
    """The body of ``POST /v1/forget``, which permanently deletes versions and deletion records from the history of the
    file at ``path``.

    - ``revisions``: the revisions of the versions and deletion records to delete.
    - ``version_ids``: further versions and delete markers to delete, by their IDs. Unknown IDs are ignored.
    - ``if_match``: the revision that the current file must have.
    - ``if_absent``: if true, nothing must exist at ``path``.
    - ``as_replicator``: permits deleting old versions in the replicated paths of a standby cluster, which are otherwise
      read-only. Requires ``admin:/``.
    - ``bypass_governance``: permits deleting versions that are retained in governance mode. Requires the admin role for
      the directory in which object lock is enabled.
    """

    path: str
    revisions: list[_Revision] = Field(default_factory=list, max_length=limits.TRANSACTION_OPERATIONS_MAX)
    if_match: _FileRevision | None = None
    as_replicator: bool | None = None
    bypass_governance: bool | None = None
    version_ids: list[_VersionId] | None = Field(default=None, max_length=limits.TRANSACTION_OPERATIONS_MAX)
    if_absent: bool | None = None

    @model_validator(mode="after")
    def _check_selection(self) -> Self:
        if not self.revisions and not self.version_ids:
            raise ValueError("specify at least one item in revisions or version_ids")
        return self


class VersionTagsRequest(_Request):
    """The body of ``POST /v1/version-tags``, which replaces the S3 tags of a noncurrent version of ``path``."""

    path: str
    version_id: _VersionId
    tags: dict[str, str] = Field(max_length=limits.S3_TAGS_MAX)


class Forgotten(_Response):
    """The revisions of the versions and deletion records that were permanently deleted from history. If a snapshot
    still contains one of them, ``detail`` names that snapshot. ``revision`` is the revision of the file tree after the
    request. ``version_ids`` and ``marker_ids`` are the requested IDs that named a version or a delete marker.
    """

    versions: list[int]
    removals: list[int]
    detail: str
    revision: StoreRevision
    version_ids: list[str] = Field(default_factory=list)
    marker_ids: list[str] = Field(default_factory=list)


class SnapshotRequest(_Request):
    """The body of ``POST /v1/snapshots``, which preserves the file tree as of ``revision`` (null for the current
    revision). The snapshot is kept for ``expires_s`` seconds or, if that is omitted, until it is deleted. With
    ``locked``, which requires ``expires_s``, nobody can delete the snapshot or shorten its lifetime.
    """

    name: str
    revision: _StoreRevision | None = None
    expires_s: _Seconds | None = None
    locked: bool | None = None


class SnapshotEntry(_Response):
    """A named snapshot of the file tree at ``revision``. It is deleted at ``expires_ms``, which is null if the snapshot
    never expires. ``locked``: it cannot be deleted before then. ``scheduled``: the cluster's schedule created it.
    """

    name: str
    revision: StoreRevision
    created_ms: int
    expires_ms: int | None
    locked: bool = False
    scheduled: bool = False


class SnapshotList(_Response):
    """A list of snapshots."""

    snapshots: list[SnapshotEntry]
