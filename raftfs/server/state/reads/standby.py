"""The state of asynchronous replication."""

from raftfs.compatibility.formats import Since
from raftfs.server.state.files.snapshots import load_pinned_read_revision
from raftfs.server.state.files.standby import (
    are_standby_paths_read_only,
    list_failed_paths,
    list_lag_reports,
    load_replicated_objects,
    load_standby_marker,
)
from raftfs.server.state.reads.connection import ReadConnection
from raftfs.server.state.standby_markers import FailedReplicationPath, LagReport, ReplicatedObjects, StoredStandbyMarker


def read_standby_marker(db: ReadConnection) -> StoredStandbyMarker | None:
    return load_standby_marker(db) if db.data_format() >= Since.STANDBY else None


def is_standby_read_only(db: ReadConnection) -> bool:
    stored = read_standby_marker(db)
    return stored is not None and are_standby_paths_read_only(db, stored.marker)


def is_visible_revision_pinned(db: ReadConnection) -> bool:
    """Return True if reads are pinned to a revision while a replicator applies a multi-transaction change."""
    return load_pinned_read_revision(db) is not None


def read_replicated_objects(db: ReadConnection) -> ReplicatedObjects:
    """Return the snapshots and tokens that replicators have created on this cluster."""
    if db.data_format() >= Since.STANDBY:
        return load_replicated_objects(db)
    return ReplicatedObjects()


def read_failed_paths(db: ReadConnection) -> list[FailedReplicationPath] | None:
    """Return the paths that failed to replicate, or None if the active data format cannot store them."""
    return list_failed_paths(db, db.data_format())


def read_lag_reports(db: ReadConnection) -> list[LagReport]:
    return list_lag_reports(db) if db.data_format() >= Since.STANDBY else []
