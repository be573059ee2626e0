"""Commands that keep, restore and delete old versions: history policies, snapshots, read holds and pruning."""

from typing import Annotated

import msgspec

from raftfs.server.state.command_properties import Added, BaseCommand, Changes, Space, Standby, Weight, declare
from raftfs.server.state.standby_markers import _ReplicationRecord


@declare(Weight.MODERATE, Space.FREE, Changes.VERSIONS, Standby.PROTECTS_ENTRY, since=6)
class TagVersion(BaseCommand, frozen=True, tag="TagVersion"):
    """Replace the S3 tags of a noncurrent version, given in their stored form; None removes them. Yields
    PRECONDITION_FAILED for the current version, whose tags SetMetadata changes."""

    path: str
    version_id: str
    tags: str | None


class HistoryPolicy(_ReplicationRecord, frozen=True):
    """Keeps noncurrent versions for ``age_s`` after they have ended, and at most ``versions`` of each file. None means
    no limit. The cluster's history applies as well, so a policy can only extend it."""

    age_s: int | None = None
    versions: int | None = None

    @property
    def keeps_anything(self) -> bool:
        return self.age_s != 0 and self.versions != 0


@declare(Weight.HEAVY, Space.NONE, Changes.CONFIGURATION, Standby.ACCEPTS, since=6)
class SetHistoryPolicy(BaseCommand, frozen=True, tag="SetHistoryPolicy"):
    """Set or remove the policy of the directory ``path``. The nearest policy above a file applies to it, and also to
    the versions that its history has now."""

    path: str
    policy: HistoryPolicy | None


@declare(Weight.HEAVY, Space.FREE, Changes.DATA, Standby.PROTECTS_TREE, since=1)
class Undelete(BaseCommand, frozen=True, tag="Undelete"):
    """Restore the file or directory that was at ``path`` at ``revision`` (None: the one most recently deleted there) to
    ``target`` (None: ``path``). ``replace`` and ``parents`` are as in Rename. ``if_removed_by``: no entry must have
    left ``path`` after this revision."""

    path: str
    revision: int | None = None
    target: str | None = None
    replace: bool = False
    parents: bool = False
    if_removed_by: Annotated[int | None, Added(11)] = None

    def changed_paths(self) -> tuple[str, ...]:
        return (self.target or self.path,)


@declare(Weight.MODERATE, Space.NONE, Changes.VERSIONS, Standby.PROTECTS_TREE, since=3)
class Forget(BaseCommand, frozen=True, tag="Forget"):
    """Permanently remove versions and deletions from the history of the file at ``path``. ``revisions``: each version's
    ``Stat.revision``, or for a deletion the first revision without the file.

    If the current version or the latest deletion is forgotten, the newest remaining version, if any, becomes current.
    ``if_match``: the expected revision of the current file. ``as_replicator``: also allow forgetting old versions under
    the read-only paths of a standby cluster. ``bypass_governance``: as in SetRetention. ``version_ids``: further
    versions and delete markers, by their IDs; unknown ones are ignored. ``gaps``: pairs of revisions, newest
    first, between which the history has no files or deletions. The leader finds them, so the command can skip them.
    ``if_absent``: nothing must exist at the path.
    """

    path: str
    revisions: list[int]
    if_match: int | None = None
    as_replicator: Annotated[bool, Added(5, always_encoded=True)] = False
    bypass_governance: Annotated[bool, Added(5, always_encoded=True)] = False
    version_ids: Annotated[list[str], Added(6)] = []
    gaps: Annotated[list[tuple[int, int]], Added(6)] = []
    if_absent: Annotated[bool, Added(6)] = False


@declare(Weight.LIGHT, Space.NONE, Changes.CONFIGURATION, Standby.ACCEPTS, since=1)
class SnapshotCreate(BaseCommand, frozen=True, tag="SnapshotCreate"):
    """Keep the whole tree readable at ``revision`` (None: the current one), for ``expires_ms`` or until the snapshot is
    deleted. With the name and ``revision`` of an existing snapshot, it extends or locks that one. Before format 11, it
    could also shorten it, and omit the revision. ``locked``: no command can delete it or shorten its lifetime."""

    name: str
    revision: int | None = None
    expires_ms: int | None = None
    locked: Annotated[bool, Added(5)] = False


@declare(Weight.LIGHT, Space.NONE, Changes.CONFIGURATION, Standby.ACCEPTS, since=5)
class CreateScheduledSnapshot(BaseCommand, frozen=True, tag="CreateScheduledSnapshot"):
    """Create a snapshot if the schedule in the settings calls for one; otherwise do nothing."""


@declare(Weight.LIGHT, Space.NONE, Changes.CONFIGURATION, Standby.ACCEPTS, since=1)
class SnapshotDelete(BaseCommand, frozen=True, tag="SnapshotDelete"):
    """Delete a snapshot. History that only this snapshot retained is pruned."""

    name: str


@declare(Weight.HEAVY, Space.NONE, Changes.DATA, Standby.ACCEPTS, since=1)
class Prune(BaseCommand, frozen=True, tag="Prune"):
    """Delete a bounded amount of the history that has fallen out of retention."""


class NominatedVersion(_ReplicationRecord, frozen=True):
    """The version of ``inode`` during the revisions [``revision``, ``until``), and its ``paths`` in order."""

    inode: int
    revision: int
    until: int
    paths: list[str]


@declare(Weight.HEAVY, Space.NONE, Changes.DATA, Standby.ACCEPTS, since=8)
class PruneExpendable(BaseCommand, frozen=True, tag="PruneExpendable"):
    """Delete those of the ``versions`` that are expendable history, and then a bounded number of unreferenced pieces.
    The result's ``pruned`` counts the deleted versions. ``chunk_grace_ms``: see ``protection.read_window_s``."""

    versions: list[NominatedVersion]
    chunk_grace_ms: Annotated[int | None, Added(9)] = None


class ReadHold(msgspec.Struct, frozen=True, array_like=True, order=True):
    """The file, or the directory with its subtree, that ``path`` had at ``revision``."""

    path: str
    revision: int


@declare(Weight.HEAVY, Space.NONE, Changes.DATA, Standby.ACCEPTS, since=9)
class SetReadHolds(BaseCommand, frozen=True, tag="SetReadHolds"):
    """Keep what is ``added`` readable until it is ``released``. A hold of something that is pruned has no effect."""

    added: list[ReadHold] = []
    released: list[ReadHold] = []


class Snapshot(_ReplicationRecord, frozen=True):
    """A named snapshot of the tree at ``revision``. ``expires_at_ms`` is None if it never expires."""

    name: str
    revision: int
    created_ms: int
    expires_at_ms: int | None
    is_locked: bool = False
    is_scheduled: bool = False
