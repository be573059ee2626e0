"""The records of asynchronous replication to a standby cluster, as commands carry them (docs/design/replication.md)."""

import msgspec


class _ReplicationRecord(msgspec.Struct, frozen=True, array_like=True):
    """Base class of all encoded records other than commands."""


class StandbyMarker(_ReplicationRecord, frozen=True):
    """A standby's record of what it has replicated. The fields match the API model in ``raftfs.models.replication``."""

    source: str
    paths: list[str]
    revision: int | None = None
    time_ms: int | None = None
    goal: int | None = None
    turn: int = 1
    is_returning: bool = False
    is_promoted: bool = False
    source_identity: str | None = None
    timeline: str | None = None
    version_cursor: str | None = None


class ReplicatedObjects(_ReplicationRecord, frozen=True):
    """The snapshots and tokens that replicators have created on a standby. The fields match the API model."""

    extras: list[str] = []
    snapshots: dict[str, int] = {}
    tokens: list[str] = []


class EntryTimestamps(_ReplicationRecord, frozen=True):
    """The timestamps to set on the entry written by the transaction's operation with the index ``operation``."""

    operation: int
    created_ms: int
    modified_ms: int


class DirectoryTimestamps(_ReplicationRecord, frozen=True):
    """The source cluster's timestamps for an existing directory."""

    path: str
    created_ms: int
    modified_ms: int
    names_changed_ms: int


class FailedReplicationPath(_ReplicationRecord, frozen=True):
    """A path that replicators have skipped. The fields are those of ``raftfs.models.replication.FailedPath``."""

    path: str
    reason: str
    files: int


class StandbyMarkerChange(_ReplicationRecord, frozen=True):
    """An update of the standby marker, applied as part of a transaction. ``expected_version``: the marker's version
    before the update, or 0 if there is no marker. ``is_hidden``: readers keep seeing the previous tree until a
    transaction without this flag. ``copied``, ``failures`` and ``progress`` stay unchanged if None. ``progress`` is the
    JSON text of ``raftfs.models.replication.Progress``, which only replicators interpret."""

    expected_version: int
    marker: StandbyMarker
    is_hidden: bool = False
    copied: ReplicatedObjects | None = None
    timestamps: list[EntryTimestamps] = []
    failures: list[FailedReplicationPath] | None = None
    progress: bytes | None = None
    directories: list[DirectoryTimestamps] = []


class StoredStandbyMarker(_ReplicationRecord, frozen=True):
    """A standby marker as stored, with its update counter and this cluster's corresponding ``local_revision``."""

    version: int
    marker: StandbyMarker
    local_revision: int


class Lag(_ReplicationRecord, frozen=True):
    """The replication lag of a standby cluster behind its source."""

    ms: int
    revisions: int
    size: int
    is_diverged: bool = False
    failed_files: int = 0


class LagReport(_ReplicationRecord, frozen=True):
    """A replicator's latest lag report, with the state's time at which it arrived. ``interruption``: why its
    attempts have failed since then."""

    source: str
    target: str
    lag: Lag
    time_ms: int
    interruption: str | None = None
