"""The JSON objects of asynchronous replication. The rules of ``raftfs.models`` apply to them, too."""

from typing import Annotated, Literal

from pydantic import Field

from raftfs import limits
from raftfs.common.revisions import StoreRevision
from raftfs.models.base import _Request, _Response
from raftfs.models.history import Bookmark

_UInt62 = Annotated[int, Field(ge=0, le=limits.FOLLOWED_REVISIONS_MAX)]
_SourceRevision = Annotated[StoreRevision, Field(ge=0, le=limits.FOLLOWED_REVISIONS_MAX)]
_TimestampMs = Annotated[int, Field(ge=0, le=limits.CLOCK_MS_MAX)]
_Identifier = Annotated[str, Field(min_length=1, max_length=limits.SITE_NAME_BYTES_MAX)]


class Marker(_Response):
    """A standby cluster's record of what it has replicated from its source.

    - ``source``, ``paths``: the ID of the source cluster, and the replicated paths.
    - ``revision``, ``time_ms``: the revision and time on the source up to which these paths are replicated. Both are
      null until the initial copy is complete.
    - ``goal``: while a change is being applied in several transactions, the source's revision at which it ends.
    - ``source_identity``: the ``identity`` of the source cluster.
    - ``timeline``: the timeline of ``revision``, or of ``goal`` during the initial copy.
    - ``version_cursor``: the revision and the position in the source's ``GET /v1/follow/changes`` up to which versions
      and their locks are compared. If it is null, everything is compared.
    - ``turn``: increases by one each time the two clusters swap roles.
    - ``is_returning``: true if this cluster used to be the source and may have changes that the other cluster lacks.
    - ``is_promoted``: true if this cluster has been promoted and is no longer a standby.
    """

    source: _Identifier
    paths: list[str] = Field(min_length=1, max_length=limits.FOLLOWED_PATHS_MAX)
    revision: _SourceRevision | None = None
    time_ms: _TimestampMs | None = None
    goal: _SourceRevision | None = None
    turn: _UInt62 = 1
    is_returning: bool = False
    is_promoted: bool = False
    source_identity: _Identifier | None = None
    timeline: _Identifier | None = None
    version_cursor: _Identifier | None = None

    @property
    def bookmark(self) -> Bookmark:
        """The latest position in the source's history that the target depends on."""
        if self.revision is not None:
            return Bookmark(revision=self.revision, timeline=self.timeline)
        if self.goal is not None and self.timeline is not None:
            return Bookmark(revision=self.goal, timeline=self.timeline)
        return Bookmark(revision=0)


class Copied(_Response):
    """The snapshots and tokens that replicators have created on a standby cluster, and will delete when they are
    deleted on the source.

    - ``snapshots``: maps the name of each snapshot to its revision on the source.
    - ``extras``: what is replicated in addition to files and snapshots.
    """

    extras: list[str] = Field(default_factory=list)
    snapshots: dict[str, _UInt62] = Field(default_factory=dict)
    tokens: list[str] = Field(default_factory=list)


class FailedPath(_Response):
    """A path at or below which replication has skipped files, so that the target may differ from the source. ``files``
    is the approximate number of skipped files, and ``reason`` explains why the first one was skipped.
    """

    path: str
    reason: str = Field(max_length=limits.FAILURE_REASON_CHARACTERS_MAX)
    files: _UInt62 = 1


class LeftOut(_Response):
    """``count`` things of the kind ``what`` that are not replicated, with the names of the first few.
    ``is_expected``: they do not count as skipped, for example because the operator has not selected them."""

    what: str
    reason: str
    count: _UInt62 = 1
    examples: list[str] = Field(default_factory=list)
    is_expected: bool = False


class DelayedSetting(_Response):
    """A ``value`` of the source's setting that a standby adopts only at ``due_ms``, because it weakens protection."""

    value: int
    due_ms: _TimestampMs


class Progress(_Response):
    """What the replicators of a standby cluster have yet to do, or could not do.

    - ``uncompared``: the paths at and below which versions may differ from the source's. Each is mapped to the last
      path that has been compared, or to "".
    - ``missing_versions``: where versions or their locks could not be copied; ``files`` counts versions.
    - ``surplus_versions``: where the standby has versions or locks that the source lacks, and keeps them.
    - ``configuration``: the configuration that the standby lacks.
    - ``lost_etags``: the number of files and versions whose S3 ETag would exceed the metadata limits.
    - ``delayed_settings``: by the names of the settings.
    - ``copies``: the names of the "bindings", "personal-keys" and "shares" that replicators have created. Under
      "failback", their record of what a failback is to merge, or has preserved.
    - ``own_until``: the standby's revision when its marker got the turn ``own_turn``. Versions up to it are the
      standby's own, such as those of a former source, so that the source may never have had them.
    - ``shared_until``: after a failback, the last revision that this cluster had replicated to its present source. That
      has had the versions up to it, except at and below the paths ``unshared``.
    - ``promoted_with``: on a promoted cluster, a digest of each configuration record as of the promotion, by section
      and name. A failback uses them to tell which cluster has changed a record.
    - ``unmerged``: what the last failback to this cluster has brought back or left different.
    """

    uncompared: dict[str, str] = Field(default_factory=dict)
    missing_versions: list[FailedPath] = Field(default_factory=list)
    surplus_versions: list[FailedPath] = Field(default_factory=list)
    configuration: list[LeftOut] = Field(default_factory=list)
    lost_etags: _UInt62 = 0
    delayed_settings: dict[str, DelayedSetting] = Field(default_factory=dict)
    copies: dict[str, list[str]] = Field(default_factory=dict)
    own_until: _UInt62 = 0
    own_turn: _UInt62 = 0
    shared_until: _UInt62 = 0
    unshared: list[str] = Field(default_factory=list)
    promoted_with: dict[str, dict[str, str]] = Field(default_factory=dict)
    unmerged: list[LeftOut] = Field(default_factory=list)


class VersionChanges(_Response):
    """The ``paths`` whose versions were permanently deleted, tagged, locked or imported, which causes no event.
    ``cursor`` is the ``after`` parameter for the next request, which finds more at once if ``has_more`` is true."""

    paths: list[str]
    cursor: str
    has_more: bool


class WithholdRequest(_Request):
    """The body of ``POST /v1/follow/withhold``: the ``revisions`` of versions and delete markers, by path. ``if_match``
    is the version that the marker must have."""

    if_match: _UInt62
    revisions: dict[str, list[_UInt62]] = Field(min_length=1, max_length=limits.TRANSACTION_OPERATIONS_MAX)


class ReleaseRequest(_Request):
    """The body of ``POST /v1/follow/release``."""

    path: str
    action: Literal["restore", "purge"]


class WithheldEntry(_Response):
    """A version or delete marker that a standby hides.

    - ``id``: identifies it in the listing.
    - ``position``, ``revision``: as in ``ExportedVersion``. The entry has both again once it is released.
    - ``is_by_product``: true for a delete marker that only replication has created, and that the source never listed.
    """

    id: int
    path: str
    position: int
    revision: int
    version_id: str
    is_marker: bool
    is_by_product: bool
    modified_ms: int
    size: int


class WithheldPage(_Response):
    """Withheld ``entries``, sorted by path and ID. The last page is empty."""

    entries: list[WithheldEntry]


class Processed(_Response):
    """The ``count`` of the items that a request has processed."""

    count: int


class Withheld(_Response):
    """The number and the total size of the versions and delete markers that a standby hides because its source has
    deleted them. ``first_due_ms``: when the next one is deleted."""

    versions: int = 0
    bytes: int = 0
    first_due_ms: int | None = None


class DirectoryTimes(_Request):
    """The times of a directory at the source. The fields are as in ``Entry``."""

    path: str
    created_ms: _TimestampMs
    modified_ms: _TimestampMs
    names_changed_ms: _TimestampMs


class MarkerChange(_Request):
    """An update of a standby cluster's marker, applied as part of a replicator's transaction.

    - ``if_match``: the version that the marker must have before the update, or 0 if there is no marker yet. The update
      increments the version.
    - ``is_hidden``: if true, readers continue to see the previous file tree until a transaction without this flag is
      applied.
    - ``copied``, ``failures``, ``progress``: stay unchanged if omitted.
    - ``dates``: each item is the index of an operation, followed by the ``created_ms`` and ``modified_ms`` to set on
      the file or directory that the operation writes.
    - ``directories``: existing directories that get these times, without a new version.
    """

    if_match: _UInt62
    marker: Marker
    is_hidden: bool = False
    copied: Copied | None = None
    dates: list[tuple[_UInt62, _TimestampMs, _TimestampMs]] = Field(
        default_factory=list, max_length=limits.TRANSACTION_OPERATIONS_MAX
    )
    failures: list[FailedPath] | None = Field(None, max_length=limits.FAILED_PATHS_MAX)
    progress: Progress | None = None
    directories: list[DirectoryTimes] | None = Field(None, max_length=limits.TRANSACTION_OPERATIONS_MAX)


class Lag(_Response):
    """The replication lag: the changes on the source that have not yet reached the target.

    - ``seconds``: the age of the oldest such change.
    - ``revisions``: the number of revisions that the target is behind; at least 1 while old versions are being copied.
    - ``bytes``: the total size of the files that these revisions write. The amount of data to transfer can be smaller.
    - ``is_diverged``: true if replication has stopped because the source has lost changes that the target has.
    - ``failed_files``: the number of files, versions and configuration records that replication has skipped. The other
      fields do not include them.
    """

    seconds: float = Field(ge=0, le=limits.CLOCK_MS_MAX / 1000, allow_inf_nan=False)
    revisions: _UInt62
    bytes: _UInt62
    is_diverged: bool = False
    failed_files: _UInt62 = 0


class LagRequest(_Request):
    """The body of ``POST /v1/follow/lag``. ``source`` and ``target`` are each a cluster ID or the URL of a bucket. On
    the source, ``target`` ends with "#" and the start of its identity. Without ``lag``, an ``interruption`` is added to
    the stored report for this pair. With neither, that report is deleted.
    """

    source: _Identifier
    target: _Identifier
    lag: Lag | None = None
    interruption: str | None = Field(None, max_length=limits.FAILURE_REASON_CHARACTERS_MAX)


class LagReport(_Response):
    """A replicator's most recent lag report, which was received ``age_s`` seconds ago. ``interruption``: why its
    attempts have failed since then, if they have."""

    source: str
    target: str
    lag: Lag
    age_s: float
    interruption: str | None = None


class FollowStatus(_Response):
    """The asynchronous replication status of a cluster.

    - ``marker``, ``version``: the cluster's record of what it has replicated, and the version of that record; null and
      0 if the cluster has never been a standby.
    - ``shown``: this cluster's own revision that corresponds to the marker.
    - ``newest``: this cluster's latest revision.
    - ``is_hidden``: true if the changes after ``shown`` are not yet visible to readers.
    - ``copied``: the replicated snapshots and tokens; empty unless the caller is an administrator.
    - ``lags``: the lag reports in which this cluster is the source or the target.
    - ``identity``: as in ``ClusterStatus``.
    - ``failures``: the paths that were skipped up to the marker's revision, limited to those that the caller is
      permitted to read.
    - ``progress``, ``withheld``: null unless the caller is an administrator.
    """

    cluster_id: str
    marker: Marker | None
    version: int
    shown: StoreRevision
    newest: StoreRevision
    is_hidden: bool
    is_read_only: bool
    copied: Copied
    lags: list[LagReport]
    identity: str | None = None
    failures: list[FailedPath] | None = None
    progress: Progress | None = None
    withheld: Withheld | None = None
