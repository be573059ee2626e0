"""Snapshots: named revisions of the whole tree. Pruning never deletes a row that is visible in a snapshot."""

from __future__ import annotations

import sqlite3
from typing import Final

from raftfs import paths
from raftfs.errors import Pruned, SnapshotNotFound
from raftfs.server.state.commands import Code, Result, Snapshot, SnapshotCreate, SnapshotDelete
from raftfs.server.state.rejections import Refused, check_path, check_range
from raftfs.server.state.storage.revision_spans import visible_revision
from raftfs.server.state.storage.schema import Meta

SHOWN: Final = "/shown"
"""The reserved name of the snapshot that readers see while later changes are hidden (see ``standby``)."""

HELD: Final = "/download-"
"""Followed by a revision, names a *read hold*: a snapshot that the leader creates to protect a slow read. Read holds
are not listed, and do not count towards the snapshot limit."""
HOLDS_SINCE: Final = 5


def load_snapshots(db: sqlite3.Connection) -> list[Snapshot]:
    """Return all snapshots that clients have created, sorted by name."""
    return [Snapshot(*row) for row in db.execute("SELECT * FROM snapshot WHERE name NOT LIKE '/%' ORDER BY name")]


def load_held(db: sqlite3.Connection) -> set[str]:
    """Return the names of the snapshots that protect slow reads."""
    return {name for (name,) in db.execute("SELECT name FROM snapshot WHERE name GLOB ?", (f"{HELD}*",))}


def shown_revision(db: sqlite3.Connection) -> int | None:
    """Return the revision that readers see while later revisions are hidden; None if none are hidden."""
    row = db.execute("SELECT revision FROM snapshot WHERE name = ?", (SHOWN,)).fetchone()
    return None if row is None else int(row[0])


def release(db: sqlite3.Connection, name: str, revision: int) -> None:
    db.execute("DELETE FROM snapshot WHERE name = ?", (name,))
    # Rows retained only for this snapshot ended after its revision, so pruning must rescan from there.
    db.execute("UPDATE pruning SET by_age = min(by_age, :at), by_number = min(by_number, :at)", {"at": revision})


def find_snapshot(db: sqlite3.Connection, name: str) -> Snapshot:
    row = db.execute("SELECT * FROM snapshot WHERE name = ?", (name,)).fetchone()
    if row is None:
        raise SnapshotNotFound(f"there is no snapshot {name!r}: it was deleted, has expired, or never existed")
    return Snapshot(*row)


def check_kept(db: sqlite3.Connection, revision: int, *, whole: bool = False) -> None:
    """Raise Pruned if ``revision`` is no longer readable or, with ``whole``, if any file in it has been pruned."""
    oldest, oldest_whole = db.execute("SELECT oldest, whole FROM pruning").fetchone()
    if revision >= (oldest_whole if whole else oldest):
        return
    if db.execute("SELECT 1 FROM snapshot WHERE revision = ? LIMIT 1", (revision,)).fetchone() is None:
        raise Pruned(f"revision {revision} was pruned; the history is complete from revision {oldest_whole} on")


class Snapshots:
    """Applies the snapshot commands, which do not change the tree's revision."""

    def __init__(self, db: sqlite3.Connection, meta: Meta) -> None:
        self._db = db
        self._meta = meta

    def create(self, command: SnapshotCreate) -> Result:
        self._check_name(command.name)
        expires_at_ms = None
        if command.expires_ms is not None:
            check_range("expires_ms", command.expires_ms, 1, self._meta.rules.clock_ms_max)
            expires_at_ms = self._meta.clock_ms + command.expires_ms
        revision = shown_revision(self._db) if command.revision is None else command.revision
        revision = self._meta.revision if revision is None else revision
        check_range("revision", revision, 0, self._meta.revision)
        revision = visible_revision(self._db, revision)
        present = self._db.execute("SELECT * FROM snapshot WHERE name = ?", (command.name,)).fetchone()
        if present is not None:
            return self._extend(Snapshot(*present), revision, expires_at_ms)
        most = self._meta.rules.snapshots_max
        count = self._db.execute("SELECT count(*) FROM snapshot WHERE name NOT GLOB ?", (f"{HELD}*",)).fetchone()[0]
        if count >= most and not command.name.startswith(HELD):
            raise Refused(Code.INVALID, f"the limit of {most} snapshots has been reached")
        try:
            check_kept(self._db, revision, whole=not command.name.startswith(HELD))
        except Pruned as error:
            raise Refused(Code.PRUNED, error.detail) from None
        made = Snapshot(command.name, revision, self._meta.clock_ms, expires_at_ms)
        self._db.execute(
            "INSERT INTO snapshot VALUES (?, ?, ?, ?)", (made.name, revision, made.created_ms, expires_at_ms)
        )
        return Result(Code.CREATED, self._meta.revision, snapshot=made)

    def _extend(self, present: Snapshot, revision: int, expires_at_ms: int | None) -> Result:
        if present.revision != revision:
            raise Refused(
                Code.ALREADY_EXISTS, f"snapshot {present.name!r} already exists, at revision {present.revision}"
            )
        self._db.execute("UPDATE snapshot SET expires_at_ms = ? WHERE name = ?", (expires_at_ms, present.name))
        return Result(Code.OK, self._meta.revision, snapshot=find_snapshot(self._db, present.name))

    def delete(self, command: SnapshotDelete) -> Result:
        self._check_name(command.name)
        try:
            present = find_snapshot(self._db, command.name)
        except SnapshotNotFound as error:
            raise Refused(Code.SNAPSHOT_NOT_FOUND, error.detail) from None
        release(self._db, present.name, present.revision)
        return Result(Code.OK, self._meta.revision, snapshot=present)

    def expire(self) -> int:
        """Delete expired snapshots, and return their number."""
        expired = self._db.execute(
            "SELECT * FROM snapshot WHERE expires_at_ms <= ? ORDER BY name", (self._meta.clock_ms,)
        ).fetchall()
        for name, revision, *_ in expired:
            release(self._db, name, revision)
        return len(expired)

    def _check_name(self, name: str) -> None:
        """Reject a name that is not a valid file name, ignoring READ_HOLD_PREFIX."""
        if self._meta.version >= HOLDS_SINCE:
            name = name.removeprefix(HELD)
        check_path(f"/{name}", self._meta.rules)
        if len(paths.components(f"/{name}")) != 1:
            raise Refused(Code.INVALID, f"a snapshot name must not be empty or contain a slash: {name!r}")
