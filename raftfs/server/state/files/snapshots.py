"""Snapshots: named revisions of the whole tree. Pruning never deletes a row that is visible in a snapshot."""

from __future__ import annotations

import sqlite3
from typing import Final

from raftfs import paths
from raftfs.errors import Pruned, SnapshotNotFound
from raftfs.server.state.commands import Code, Result, Snapshot, SnapshotCreate, SnapshotDelete
from raftfs.server.state.rejections import Rejected, check_path, check_range
from raftfs.server.state.storage.revision_spans import effective_read_revision
from raftfs.server.state.storage.schema import StateMeta

SHOWN_SNAPSHOT: Final = "/shown"
"""The reserved name of the snapshot that readers see while later changes are hidden (see ``standby``)."""

READ_HOLD_PREFIX: Final = "/download-"
"""Followed by a revision, names a *read hold*: a snapshot that the leader creates to protect a slow read. Read holds
are not listed, and do not count towards the snapshot limit."""
READ_HOLDS_SINCE: Final = 5


def load_snapshots(db: sqlite3.Connection) -> list[Snapshot]:
    """Return all snapshots that clients have created, sorted by name."""
    return [Snapshot(*row) for row in db.execute("SELECT * FROM snapshot WHERE name NOT LIKE '/%' ORDER BY name")]


def load_read_hold_snapshot_names(db: sqlite3.Connection) -> set[str]:
    return {name for (name,) in db.execute("SELECT name FROM snapshot WHERE name GLOB ?", (f"{READ_HOLD_PREFIX}*",))}


def load_pinned_read_revision(db: sqlite3.Connection) -> int | None:
    """Return the revision to which a standby pins reads during a multi-transaction replicated change, if any."""
    row = db.execute("SELECT revision FROM snapshot WHERE name = ?", (SHOWN_SNAPSHOT,)).fetchone()
    return None if row is None else int(row[0])


def delete_snapshot(db: sqlite3.Connection, name: str, revision: int) -> None:
    db.execute("DELETE FROM snapshot WHERE name = ?", (name,))
    # Rows retained only for this snapshot ended after its revision, so pruning must rescan from there.
    db.execute("UPDATE pruning SET by_age = min(by_age, :at), by_number = min(by_number, :at)", {"at": revision})


def find_snapshot(db: sqlite3.Connection, name: str) -> Snapshot:
    row = db.execute("SELECT * FROM snapshot WHERE name = ?", (name,)).fetchone()
    if row is None:
        raise SnapshotNotFound(f"there is no snapshot {name!r}: it was deleted, has expired, or never existed")
    return Snapshot(*row)


def require_revision_not_pruned(db: sqlite3.Connection, revision: int, *, whole: bool = False) -> None:
    """Raise Pruned if ``revision`` is no longer readable or, with ``whole``, if any file in it has been pruned."""
    oldest, oldest_whole = db.execute("SELECT oldest, whole FROM pruning").fetchone()
    if revision >= (oldest_whole if whole else oldest):
        return
    if db.execute("SELECT 1 FROM snapshot WHERE revision = ? LIMIT 1", (revision,)).fetchone() is None:
        raise Pruned(f"revision {revision} was pruned; the history is complete from revision {oldest_whole} on")


class Snapshots:
    """Applies the snapshot commands, which do not change the tree's revision."""

    def __init__(self, db: sqlite3.Connection, meta: StateMeta) -> None:
        self._db = db
        self._meta = meta

    def create(self, command: SnapshotCreate) -> Result:
        self._validate_snapshot_name(command.name)
        expires_at_ms = None
        if command.expires_ms is not None:
            check_range("expires_ms", command.expires_ms, 1, self._meta.rules.clock_ms_max)
            expires_at_ms = self._meta.clock_ms + command.expires_ms
        revision = load_pinned_read_revision(self._db) if command.revision is None else command.revision
        revision = self._meta.revision if revision is None else revision
        check_range("revision", revision, 0, self._meta.revision)
        revision = effective_read_revision(self._db, revision)
        existing = self._db.execute("SELECT * FROM snapshot WHERE name = ?", (command.name,)).fetchone()
        if existing is not None:
            return self._update_expiry(Snapshot(*existing), revision, expires_at_ms)
        maximum = self._meta.rules.snapshots_max
        count = self._db.execute(
            "SELECT count(*) FROM snapshot WHERE name NOT GLOB ?", (f"{READ_HOLD_PREFIX}*",)
        ).fetchone()[0]
        if count >= maximum and not command.name.startswith(READ_HOLD_PREFIX):
            raise Rejected(Code.INVALID, f"the limit of {maximum} snapshots has been reached")
        try:
            require_revision_not_pruned(self._db, revision, whole=not command.name.startswith(READ_HOLD_PREFIX))
        except Pruned as error:
            raise Rejected(Code.PRUNED, error.detail) from None
        created = Snapshot(command.name, revision, self._meta.clock_ms, expires_at_ms)
        self._db.execute(
            "INSERT INTO snapshot VALUES (?, ?, ?, ?)", (created.name, revision, created.created_ms, expires_at_ms)
        )
        return Result(Code.CREATED, self._meta.revision, snapshot=created)

    def _update_expiry(self, existing: Snapshot, revision: int, expires_at_ms: int | None) -> Result:
        if existing.revision != revision:
            raise Rejected(
                Code.ALREADY_EXISTS, f"snapshot {existing.name!r} already exists, at revision {existing.revision}"
            )
        self._db.execute("UPDATE snapshot SET expires_at_ms = ? WHERE name = ?", (expires_at_ms, existing.name))
        return Result(Code.OK, self._meta.revision, snapshot=find_snapshot(self._db, existing.name))

    def delete(self, command: SnapshotDelete) -> Result:
        self._validate_snapshot_name(command.name)
        try:
            existing = find_snapshot(self._db, command.name)
        except SnapshotNotFound as error:
            raise Rejected(Code.SNAPSHOT_NOT_FOUND, error.detail) from None
        delete_snapshot(self._db, existing.name, existing.revision)
        return Result(Code.OK, self._meta.revision, snapshot=existing)

    def delete_expired_snapshots(self) -> int:
        expired = self._db.execute(
            "SELECT * FROM snapshot WHERE expires_at_ms <= ? ORDER BY name", (self._meta.clock_ms,)
        ).fetchall()
        for name, revision, *_ in expired:
            delete_snapshot(self._db, name, revision)
        return len(expired)

    def _validate_snapshot_name(self, name: str) -> None:
        """Reject a snapshot name that is not a valid file name after any READ_HOLD_PREFIX is removed."""
        if self._meta.format >= READ_HOLDS_SINCE:
            name = name.removeprefix(READ_HOLD_PREFIX)
        check_path(f"/{name}", self._meta.rules)
        if len(paths.components(f"/{name}")) != 1:
            raise Rejected(Code.INVALID, f"a snapshot name must not be empty or contain a slash: {name!r}")
