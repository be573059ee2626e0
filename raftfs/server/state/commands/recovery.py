"""Commands of backups, restores and replication, most of which import another cluster's versions or configuration."""

from typing import Annotated

from raftfs.common.redaction import RedactedFields
from raftfs.server.state.command_properties import Added, BaseCommand, Changes, Space, Standby, Weight, declare
from raftfs.server.state.commands.access import AccountDetails, Ancestor, Grant, Person, SetBinding, TokenCreate
from raftfs.server.state.commands.directory_settings import SetQuota
from raftfs.server.state.commands.files import Author
from raftfs.server.state.commands.history import HistoryPolicy, Snapshot
from raftfs.server.state.commands.public_access import BucketPolicy
from raftfs.server.state.lifecycle_records import LifecycleRule
from raftfs.server.state.object_lock_records import ObjectLock
from raftfs.server.state.standby_markers import Lag, _ReplicationRecord


@declare(Weight.MODERATE, Space.FREE, Changes.VERSIONS, Standby.PROTECTS_TREE, since=6)
class ImportDeleteMarker(BaseCommand, frozen=True, tag="ImportMarker"):
    """Add a delete marker to the history of ``path``, at a ``position`` as in Imported. The tree does not change."""

    path: str
    position: int
    created_ms: int


@declare(Weight.LIGHT, Space.RESERVE, Changes.VERSIONS, Standby.PROTECTS_TREE, since=6)
class ImportRemoval(BaseCommand, frozen=True, tag="ImportRemoval"):
    """Delete a file without leaving a delete marker. Its versions stay. ``if_match``: the expected revision."""

    path: str
    if_match: int | None = None


@declare(Weight.LIGHT, Space.FREE, Changes.DATA, Standby.PROTECTS_ENTRY, since=6)
class ImportDirectory(BaseCommand, frozen=True, tag="ImportDirectory"):
    """Create a directory and its parents, or give it exactly these attributes. A bucket keeps its configuration."""

    path: str
    created_ms: int
    modified_ms: int
    metadata: dict[str, str] = {}
    public: bool = False
    names_changed_ms: int = 0


class VersionAttributes(_ReplicationRecord, frozen=True):
    content_type: str
    metadata: dict[str, str]
    public: bool


@declare(Weight.MODERATE, Space.FREE, Changes.VERSIONS, Standby.PROTECTS_TREE, since=6)
class AmendVersion(BaseCommand, frozen=True, tag="AmendVersion"):
    """Bring the copy of another store's version or delete marker up to date. ``revision`` selects it as in Forget.

    ``lock`` is added, and must not be weaker than the present one. The rest applies only to a noncurrent entry.
    ``position``: a lower one, as in Imported. ``ended_ms``: when the version ended or the marker was created.
    ``attributes``: new ones, as far as a lock allows.
    """

    path: str
    revision: int
    position: int = 0
    ended_ms: int | None = None
    attributes: VersionAttributes | None = None
    lock: ObjectLock | None = None


@declare(Weight.LIGHT, Space.NONE, Changes.DATA, Standby.ACCEPTS, since=4)
class ReportReplicationLag(BaseCommand, frozen=True, tag="NoteLag"):
    """Store a replicator's report of the replication lag from ``source`` to ``target``. Without ``lag``, add the
    reason of an ``interruption`` to the report or, if there is none either, delete the report."""

    source: str
    target: str
    lag: Lag | None
    interruption: Annotated[str | None, Added(11)] = None


@declare(Weight.HEAVY, Space.NONE, Changes.DATA, Standby.ACCEPTS, since=6)
class WithholdVersions(BaseCommand, frozen=True, tag="WithholdVersions"):
    """Hide the noncurrent versions and delete markers with these ``revisions``, by path, and delete them later. Locked
    ones are ignored. Only a standby whose marker has ``marker_version`` accepts this, and only for replicated paths.
    ``Result.pruned`` is the number of paths that were processed, in sorted order."""

    marker_version: int
    revisions: dict[str, list[int]]


@declare(Weight.HEAVY, Space.NONE, Changes.DATA, Standby.ACCEPTS, since=6)
class ReleaseWithheld(BaseCommand, frozen=True, tag="ReleaseWithheld"):
    """``restore`` some of the withheld versions at or below ``path``, or else erase them now. ``Result.pruned`` is
    their number, which is 0 once none is left."""

    path: str
    restore: bool


@declare(Weight.LIGHT, Space.NONE, Changes.DATA, Standby.ACCEPTS, since=5)
class ReportBackup(BaseCommand, frozen=True, tag="ReportBackup"):
    """Record that a backup of the tree at ``revision``, started ``duration_ms`` ago, is complete at ``destination``."""

    destination: str
    revision: int
    files: int
    size: int
    duration_ms: int


@declare(Weight.LIGHT, Space.NONE, Changes.CONFIGURATION, Standby.ACCEPTS, since=6)
class SkipCounters(BaseCommand, frozen=True, tag="SkipCounters"):
    """Move the revision and the fencing token far beyond ``used``, the highest number that another cluster is known to
    have used for either, unless they are there already. See ``tables.counters``."""

    used: int


class Owner(_ReplicationRecord, frozen=True):
    """The owner of an imported object (see ``ownership``): the names of its ``token`` and of the token that is its
    ``account``, which may be empty. ``person_account``: the account if that is a person, otherwise 0."""

    token: str
    account: str
    person_account: int


@declare(Weight.LIGHT, Space.NONE, Changes.CONFIGURATION, Standby.ACCEPTS, since=6)
class ImportToken(BaseCommand, frozen=True, tag="ImportToken"):
    """Store another cluster's ``token``; like all imports, see ``recovery.imports``. With the names of ``bindings``, it
    is a personal key of ``person``, who otherwise is its creator. ``parent`` is a name, and ``parent_grants`` are
    the grants that it must have, if given. The other fields are as in Token."""

    token: TokenCreate
    created_ms: int | None
    expires_at_ms: int | None
    used_ms: int
    person: Person | None
    bindings: list[str] | None
    lifetime_ms: int | None
    owner: Owner | None
    lineage: list[Ancestor] = []
    parent: str = ""
    restriction: list[Grant] | None = None
    policies: list[str] | None = None
    is_disabled: bool = False
    details: AccountDetails | None = None
    parent_grants: list[Grant] | None = None


@declare(Weight.LIGHT, Space.NONE, Changes.CONFIGURATION, Standby.ACCEPTS, since=6)
class ImportBinding(BaseCommand, frozen=True, tag="ImportBinding"):
    binding: SetBinding
    created_ms: int | None
    lineage: list[Ancestor] = []


@declare(Weight.HEAVY, Space.NONE, Changes.CONFIGURATION, Standby.ACCEPTS, since=6)
class ImportShare(RedactedFields, BaseCommand, frozen=True, tag="ImportShare"):
    """Store another cluster's share. ``version``: the modification time and size of the contents to which it is
    limited. ``is_suspended``: it must be without effect here, too. The other fields are as in Share."""

    name: str
    path: str
    digest: bytes | None
    password: bytes | None
    creator: str
    created_ms: int | None
    expires_at_ms: int | None
    version: tuple[int, int] | None
    lists: bool
    policy: BucketPolicy | None
    is_suspended: bool
    owner: Owner | None
    lineage: list[Ancestor] = []


@declare(Weight.LIGHT, Space.NONE, Changes.CONFIGURATION, Standby.ACCEPTS, since=6)
class ImportQuota(BaseCommand, frozen=True, tag="ImportQuota"):
    quota: SetQuota
    counts_kept: bool
    owner: Owner | None


@declare(Weight.HEAVY, Space.NONE, Changes.CONFIGURATION, Standby.ACCEPTS, since=6)
class ImportHistoryPolicy(BaseCommand, frozen=True, tag="ImportHistoryPolicy"):
    path: str
    policy: HistoryPolicy
    ended_ms: int | None


@declare(Weight.LIGHT, Space.NONE, Changes.BUCKET_CACHE, Standby.ACCEPTS, since=6)
class ImportLifecycle(BaseCommand, frozen=True, tag="ImportLifecycle"):
    """Replace a directory's lifecycle rules. ``authors``: who has set them, by rule id."""

    path: str
    rules: list[LifecycleRule]
    authors: dict[str, Author]
    is_paused: bool


@declare(Weight.LIGHT, Space.NONE, Changes.CONFIGURATION, Standby.ACCEPTS, since=6)
class ImportSnapshot(BaseCommand, frozen=True, tag="ImportSnapshot"):
    """Store another cluster's snapshot. Its revision is one of this cluster."""

    snapshot: Snapshot
    owner: Owner | None
