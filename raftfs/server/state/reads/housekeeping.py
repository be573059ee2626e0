"""The cluster's settings, and the background work that is due."""

from raftfs.server.state.files.snapshot_schedule import next_snapshot_time_ms
from raftfs.server.state.history.pruning import is_prune_due
from raftfs.server.state.reads.connection import ReadConnection
from raftfs.server.state.reads.position import (
    read_clock_ms,
)
from raftfs.server.state.tables.settings import load_settings


def read_cluster_settings(db: ReadConnection) -> dict[str, int]:
    return load_settings(db, db.rules())


def has_quotas(db: ReadConnection) -> bool:
    return bool(db.select_integer("SELECT EXISTS (SELECT 1 FROM quota)"))


def has_uploads(db: ReadConnection) -> bool:
    return db.has_row("SELECT 1 FROM upload WHERE id > ? LIMIT 1", 0)


def has_expired_uploads(db: ReadConnection, now_ms: int) -> bool:
    return db.has_row("SELECT 1 FROM upload WHERE expires_at_ms <= ? LIMIT 1", now_ms)


def needs_pruning(db: ReadConnection, now_ms: int) -> bool:
    return is_prune_due(db, now_ms, db.rules())


def read_snapshot_overdue_ms(db: ReadConnection, now_ms: int) -> int:
    """Return for how long a scheduled snapshot has been due; 0 if none is."""
    now_ms = max(now_ms, read_clock_ms(db))
    due_ms = next_snapshot_time_ms(db, read_cluster_settings(db), now_ms)
    return 0 if due_ms is None else max(0, now_ms - due_ms)
