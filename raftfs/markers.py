"""The JSON objects about a second site. The rules of ``raftfs.models`` apply to them, too."""

from __future__ import annotations

from typing import Annotated

from pydantic import Field

from raftfs import limits
from raftfs.models import Bookmark, _Answer, _Request

_Number = Annotated[int, Field(ge=0, le=limits.FOLLOWED_REVISIONS_MAX)]
_Date = Annotated[int, Field(ge=0, le=limits.CLOCK_MS_MAX)]
_Site = Annotated[str, Field(min_length=1, max_length=limits.SITE_NAME_BYTES_MAX)]


class Marker(_Answer):
    """A target's record of its source: it has the ``paths`` of the cluster ``source`` as they were at ``revision``, at
    the time ``time_ms``. Both are null until the first copy is complete. ``goal`` is the revision of the source at
    which a change ends that takes several transactions.

    ``source_identity`` is the identity of that cluster. ``timeline`` is that of ``revision``, or of ``goal`` during the
    first copy. Both are null while either cluster uses data format 4.

    ``turn`` grows by one whenever the sites change their roles. With ``is_returning``, this store was the source, and
    may have changes that the other one lacks. With ``is_promoted``, it is a store of its own again.
    """

    source: _Site
    paths: list[str] = Field(min_length=1, max_length=limits.FOLLOWED_PATHS_MAX)
    revision: _Number | None = None
    time_ms: _Date | None = None
    goal: _Number | None = None
    turn: _Number = 1
    is_returning: bool = False
    is_promoted: bool = False
    source_identity: _Site | None = None
    timeline: _Site | None = None

    @property
    def bookmark(self) -> Bookmark:
        """The latest position in the source's history that the target depends on."""
        if self.revision is not None:
            return Bookmark(revision=self.revision, timeline=self.timeline)
        if self.goal is not None and self.timeline is not None:
            return Bookmark(revision=self.goal, timeline=self.timeline)
        return Bookmark(revision=0)


class Copied(_Answer):
    """The snapshots and tokens that replicators have made at a target, and delete when the source does. ``snapshots``
    has the revision that each one has at the source. ``extras`` names what travels besides files and snapshots."""

    extras: list[str] = Field(default_factory=list)
    snapshots: dict[str, _Number] = Field(default_factory=dict)
    tokens: list[str] = Field(default_factory=list)


class FailedPath(_Answer):
    """A path at or below which the target may differ from the source, because replicators have skipped about so many
    ``files`` there. ``reason`` explains the first of them."""

    path: str
    reason: str = Field(max_length=limits.FAILURE_REASON_CHARACTERS_MAX)
    files: _Number = 1


class MarkerChange(_Request):
    """The marker after a replicator's transaction. ``if_match`` is the version that the marker must have before, 0 if
    there is none; the new one is higher by one. With ``is_hidden``, readers go on seeing the tree as it was, until a
    transaction without it. ``copied`` and ``failures`` stay as they are if they are left out; ``failures`` needs data
    format 5. Each of ``dates`` has the number of an operation, and ``created_ms`` and ``modified_ms`` for the file or
    directory that it writes."""

    if_match: _Number
    marker: Marker
    is_hidden: bool = False
    copied: Copied | None = None
    dates: list[tuple[_Number, _Date, _Date]] = Field(
        default_factory=list, max_length=limits.TRANSACTION_OPERATIONS_MAX
    )
    failures: list[FailedPath] | None = Field(None, max_length=limits.FAILED_PATHS_MAX)


class Lag(_Answer):
    """The changes of the source that a target lacks: the age of the oldest one, how many revisions they take, and the
    sizes of the files that they write. Fewer bytes may have to travel. With ``is_diverged``, replication has stopped,
    because the source has lost changes that the target has. ``failed_files``: how many files replicators have skipped;
    the other numbers do not include them."""

    seconds: float = Field(ge=0, le=limits.CLOCK_MS_MAX / 1000, allow_inf_nan=False)
    revisions: _Number
    bytes: _Number
    is_diverged: bool = False
    failed_files: _Number = 0


class LagRequest(_Request):
    """The body of ``POST /v1/follow/lag``. ``source`` and ``target`` are cluster ids, or the URL of a bucket. Without
    ``lag``, the report about them is deleted."""

    source: _Site
    target: _Site
    lag: Lag | None = None


class LagReport(_Answer):
    """The last report of a replicator, which came ``age_s`` seconds ago."""

    source: str
    target: str
    lag: Lag
    age_s: float


class FollowStatus(_Answer):
    """A store's part in following. ``marker`` is null, and ``version`` 0, if it has never been a target. ``shown`` is
    its own revision for which the marker is true, and ``newest`` its newest one. With ``is_hidden``, readers do not see
    the changes after ``shown`` yet. ``copied`` is empty unless an administrator asks. ``lags`` has the reports about
    this store as a source and as a target. ``identity``: as in ``ClusterStatus``. ``failures``: the paths that were
    skipped up to the marker's revision, as far as the caller may read them; null in data format 4."""

    cluster_id: str
    marker: Marker | None
    version: int
    shown: int
    newest: int
    is_hidden: bool
    is_read_only: bool
    copied: Copied
    lags: list[LagReport]
    identity: str | None = None
    failures: list[FailedPath] | None = None
