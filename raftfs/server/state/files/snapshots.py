"""Snapshots: named revisions of the whole tree. Pruning never deletes a row that is visible in a snapshot.

A *locked* snapshot cannot be deleted or shortened. It expires once the state's time has reached ``expires_at_ms`` and
steady time (see ``steady_time``) has reached ``steady_end_ms``, so setting the clocks does not shorten it either.
"""

import sqlite3
from typing import Final

import msgspec

from raftfs.common import paths
from raftfs.common.wording import describe_duration
from raftfs.compatibility.formats import Since
from raftfs.errors import Pruned, SnapshotNotFound
from raftfs.server.state.commands import Code, Result, Snapshot, SnapshotCreate, SnapshotDelete
from raftfs.server.state.context import CommandContext
from raftfs.server.state.files.snapshot_schedule import (
    next_snapshot_time_ms,
    require_snapshot_lock_allowed,
    scheduled_snapshot_name,
)
from raftfs.server.state.rejections import Rejected, check_path, check_range
from raftfs.server.state.rules import Rules
from raftfs.server.state.storage.active_format import active_format
from raftfs.server.state.storage.schema import StateMeta
from raftfs.server.state.tables.revision_spans import effective_read_revision
from raftfs.server.state.tables.settings import load_settings
from raftfs.server.state.tables.steady_time import is_tick_due, load_steady_ms
from raftfs.server.state.version_tables.pruning_cursors import rescan_after
from raftfs.server.state.version_tables.read_holds import READ_HOLD_PREFIX, supports_holds_of_paths

SHOWN_SNAPSHOT: Final = "/shown"
"""The reserved name of the snapshot that readers see while later changes are hidden (see ``standby``)."""


def _supports_snapshot_locks(db: sqlite3.Connection) -> bool:
    return active_format(db) >= Since.STEADY_TIME


def _select_snapshots(
    db: sqlite3.Connection, clauses: str, *parameters: object, meta: StateMeta | None = None
) -> list[Snapshot]:
    """Return the snapshots that the SQL after WHERE selects. The expiry of a locked one includes later clock steps.
    Commands pass ``meta``, because its row is written only at the end of a log entry."""
    columns = "expires_at_ms"
    if _supports_snapshot_locks(db):
        stepped_ms = "SELECT clock_ms - steady_ms FROM meta" if meta is None else meta.clock_ms - meta.steady_ms
        columns = (
            f"max(expires_at_ms, coalesce(steady_end_ms + ({stepped_ms}), 0)), steady_end_ms IS NOT NULL, is_scheduled"
        )
    rows = db.execute(f"SELECT name, revision, created_ms, {columns} FROM snapshot WHERE {clauses}", parameters)
    return msgspec.convert(rows.fetchall(), list[Snapshot], strict=False)


def _find_expired(db: sqlite3.Connection, now_ms: int, steady_ms: int | None) -> list[tuple[str, int]]:
    """Return the name and revision of each expired snapshot. ``steady_ms`` is None in formats without locks."""
    condition = "expires_at_ms <= :now" + ("" if steady_ms is None else " AND coalesce(steady_end_ms <= :steady, 1)")
    query = f"SELECT name, revision FROM snapshot WHERE {condition} ORDER BY name"
    return db.execute(query, {"now": now_ms, "steady": steady_ms}).fetchall()


def do_snapshots_need_prune(db: sqlite3.Connection, now_ms: int, rules: Rules) -> bool:
    """Return True if a snapshot has expired, or if a locked one needs a command so that steady time advances."""
    if not _supports_snapshot_locks(db):
        return bool(_find_expired(db, now_ms, None))
    if is_tick_due(db, now_ms, rules) and db.execute("SELECT 1 FROM snapshot WHERE steady_end_ms").fetchone():
        return True
    return bool(_find_expired(db, now_ms, load_steady_ms(db, now_ms, rules)))


def load_snapshots(db: sqlite3.Connection) -> list[Snapshot]:
    """Return all snapshots that clients have created, sorted by name."""
    return _select_snapshots(db, "name NOT LIKE '/%' ORDER BY name")


def load_pinned_read_revision(db: sqlite3.Connection) -> int | None:
    """Return the revision to which a standby pins reads during a multi-transaction replicated change, if any."""
    row = db.execute("SELECT revision FROM snapshot WHERE name = ?", (SHOWN_SNAPSHOT,)).fetchone()
    return None if row is None else int(row[0])


def delete_snapshot(db: sqlite3.Connection, name: str, revision: int) -> None:
    db.execute("DELETE FROM snapshot WHERE name = ?", (name,))
    # Rows retained only for this snapshot ended after its revision, so pruning must rescan from there.
    rescan_after(db, revision)


def find_snapshot(db: sqlite3.Connection, name: str, meta: StateMeta | None = None) -> Snapshot:
    if not (found := _select_snapshots(db, "name = ?", name, meta=meta)):
        raise SnapshotNotFound(f"there is no snapshot {name!r}: it was deleted, has expired, or never existed")
    return found[0]


def require_revision_not_pruned(db: sqlite3.Connection, revision: int, *, whole: bool = False) -> None:
    """Raise Pruned if ``revision`` is no longer readable or, with ``whole``, if any file in it has been pruned."""
    oldest, oldest_whole = db.execute("SELECT oldest, whole FROM pruning").fetchone()
    if revision >= (oldest_whole if whole else oldest):
        return
    query = "SELECT 1 FROM snapshot WHERE revision = ?"
    if whole and supports_holds_of_paths(db):  # a hold keeps only a part of the tree
        query += f" AND name NOT GLOB '{READ_HOLD_PREFIX}*'"
    if db.execute(f"{query} LIMIT 1", (revision,)).fetchone() is None:
        raise Pruned(f"revision {revision} was pruned; the history is complete from revision {oldest_whole} on")


class Snapshots:
    """Applies the snapshot commands, which do not change the tree's revision."""

    def __init__(self, db: sqlite3.Connection, meta: StateMeta) -> None:
        self._db = db
        self._meta = meta

    def create(self, _context: CommandContext, command: SnapshotCreate) -> Result:
        self._validate_snapshot_name(command.name)
        if command.expires_ms is not None:
            check_range("expires_ms", command.expires_ms, 1, self._meta.rules.clock_ms_max)
        revision = self._resolve_revision(command.revision)
        existing = next(iter(_select_snapshots(self._db, "name = ?", command.name, meta=self._meta)), None)
        if command.locked:
            self._check_lock(command, existing)
        if existing is not None:
            return self._update_expiry(command, existing, revision)
        is_read_hold = command.name.startswith(READ_HOLD_PREFIX)
        if not is_read_hold:
            self._require_free_slot()
        # A snapshot promises the whole tree, and cannot bring back what is pruned. A read hold keeps what is left.
        self._require_not_pruned(revision, whole=not is_read_hold)
        self._insert(command.name, revision)
        return self._store_lifetime(command, Code.CREATED)

    def create_scheduled_if_due(self) -> Result:
        settings, now_ms = load_settings(self._db, self._meta.rules), self._meta.clock_ms
        due_ms = next_snapshot_time_ms(self._db, settings, now_ms)
        if due_ms is None or due_ms > now_ms:
            return Result(Code.OK, self._meta.revision)
        name = scheduled_snapshot_name(self._db, now_ms)
        self._insert(name, self._resolve_revision(None))
        lifetime = SnapshotCreate(name, None, settings["snapshot_keep_s"] * 1000, bool(settings["snapshot_locked"]))
        return self._store_lifetime(lifetime, Code.CREATED, is_scheduled=True)

    def store_imported(self, snapshot: Snapshot) -> Result:
        """Create or update a snapshot with another cluster's times. A lock that it has here is never shortened."""
        meta, name = self._meta, snapshot.name
        if name.startswith(READ_HOLD_PREFIX):
            raise Rejected(Code.INVALID, f"a snapshot name must not contain a slash: {name!r}")
        self._validate_snapshot_name(name)
        revision = self._resolve_revision(snapshot.revision)
        existing = next(iter(_select_snapshots(self._db, "name = ?", name, meta=meta)), None)
        if existing is not None and existing.revision != revision:
            raise Rejected(Code.ALREADY_EXISTS, "this cluster has a snapshot of another tree with that name")
        lifetime_ms = None if snapshot.expires_at_ms is None else snapshot.expires_at_ms - meta.clock_ms
        locked_ms = 0 if existing is None else self._remaining_lock_ms(existing)
        if locked_ms and not (snapshot.is_locked and (lifetime_ms or 0) > locked_ms):
            return Result(Code.OK, meta.revision, snapshot=existing)

        command = SnapshotCreate(name, revision, lifetime_ms, snapshot.is_locked)
        if snapshot.is_locked:
            self._check_lock(command, existing, is_scheduled=snapshot.is_scheduled)
        if existing is None or existing.is_scheduled != snapshot.is_scheduled:
            self._require_slot_for_import(snapshot)
        if existing is None:
            self._require_not_pruned(revision)
            self._insert(name, revision)
        created_ms = min(snapshot.created_ms, meta.clock_ms)  # a later time would delay the schedule
        self._db.execute("UPDATE snapshot SET created_ms = ? WHERE name = ?", (created_ms, name))
        return self._store_lifetime(command, Code.OK, is_scheduled=snapshot.is_scheduled)

    def _require_slot_for_import(self, snapshot: Snapshot) -> None:
        if not snapshot.is_scheduled:
            self._require_free_slot()
            return
        limit = 2 * self._meta.rules.scheduled_snapshots_max  # what a schedule can create
        if self._db.execute("SELECT count(*) FROM snapshot WHERE is_scheduled").fetchone()[0] >= limit:
            raise Rejected(Code.INVALID, f"the limit of {limit} scheduled snapshots has been reached")

    def _require_not_pruned(self, revision: int, *, whole: bool = True) -> None:
        try:
            require_revision_not_pruned(self._db, revision, whole=whole)
        except Pruned as error:
            raise Rejected(Code.PRUNED, error.detail) from None

    def _resolve_revision(self, requested: int | None) -> int:
        revision = load_pinned_read_revision(self._db) if requested is None else requested
        revision = self._meta.revision if revision is None else revision
        check_range("revision", revision, 0, self._meta.revision)
        return effective_read_revision(self._db, revision)

    def _check_lock(self, command: SnapshotCreate, existing: Snapshot | None, *, is_scheduled: bool = False) -> None:
        rules = self._meta.rules
        if command.expires_ms is None or command.name.startswith(READ_HOLD_PREFIX):
            raise Rejected(Code.INVALID, "a locked snapshot needs an expiry, because it cannot be deleted")
        require_snapshot_lock_allowed(command.expires_ms, load_settings(self._db, rules), rules)
        if is_scheduled:
            return
        is_counted = existing is not None and existing.is_locked and not existing.is_scheduled
        if not is_counted and self._count_unscheduled("steady_end_ms IS NOT NULL") >= rules.locked_snapshots_max:
            raise Rejected(
                Code.INVALID,
                f"the limit of {rules.locked_snapshots_max} locked snapshots has been reached: wait until one expires, "
                "or use scheduled snapshots, which do not count",
            )

    def _require_free_slot(self) -> None:
        if self._count_unscheduled(f"name NOT GLOB '{READ_HOLD_PREFIX}*'") >= self._meta.rules.snapshots_max:
            raise Rejected(Code.INVALID, f"the limit of {self._meta.rules.snapshots_max} snapshots has been reached")

    def _count_unscheduled(self, condition: str) -> int:
        if self._meta.format >= Since.STEADY_TIME:
            condition += " AND NOT is_scheduled"
        return int(self._db.execute(f"SELECT count(*) FROM snapshot WHERE {condition}").fetchone()[0])

    def _update_expiry(self, command: SnapshotCreate, existing: Snapshot, revision: int) -> Result:
        if existing.revision != revision:
            raise Rejected(
                Code.ALREADY_EXISTS, f"snapshot {existing.name!r} already exists, at revision {existing.revision}"
            )
        # Only an extension of the lock is allowed while it lasts.
        if not command.locked or (command.expires_ms or 0) < self._remaining_lock_ms(existing):
            self._require_unlocked(existing)
        if self._meta.format >= Since.UNIQUE_SNAPSHOTS and not self._is_extension(command, existing):
            raise Rejected(
                Code.ALREADY_EXISTS,
                f"snapshot {existing.name!r} already exists: use another name. It can only be locked or kept longer, "
                f"by a request that names its revision, {existing.revision}",
            )
        if existing.is_scheduled:  # with another lifetime, the schedule no longer bounds it
            self._require_free_slot()
        return self._store_lifetime(command, Code.OK)

    def _is_extension(self, command: SnapshotCreate, existing: Snapshot) -> bool:
        if command.revision is None:  # the revisions are equal only because no file has changed
            return False
        if command.locked or command.expires_ms is None:
            return True
        if existing.expires_at_ms is None:
            return False
        return self._meta.clock_ms + command.expires_ms >= existing.expires_at_ms

    def _insert(self, name: str, revision: int) -> None:
        self._db.execute(
            "INSERT INTO snapshot (name, revision, created_ms) VALUES (?, ?, ?)", (name, revision, self._meta.clock_ms)
        )

    def _store_lifetime(self, command: SnapshotCreate, code: Code, *, is_scheduled: bool = False) -> Result:
        meta, name, lifetime_ms = self._meta, command.name, command.expires_ms
        expires_at_ms = None if lifetime_ms is None else meta.clock_ms + lifetime_ms
        self._db.execute("UPDATE snapshot SET expires_at_ms = ? WHERE name = ?", (expires_at_ms, name))
        if meta.format >= Since.STEADY_TIME:
            steady_end_ms = meta.steady_ms + lifetime_ms if command.locked and lifetime_ms else None
            self._db.execute(
                "UPDATE snapshot SET steady_end_ms = ?, is_scheduled = ? WHERE name = ?",
                (steady_end_ms, is_scheduled, name),
            )
        return Result(code, meta.revision, snapshot=find_snapshot(self._db, name, meta))

    def _remaining_lock_ms(self, snapshot: Snapshot) -> int:
        return max(0, (snapshot.expires_at_ms or 0) - self._meta.clock_ms) if snapshot.is_locked else 0

    def _require_unlocked(self, snapshot: Snapshot) -> None:
        if remaining_ms := self._remaining_lock_ms(snapshot):
            raise Rejected(
                Code.OBJECT_LOCKED,
                f"snapshot {snapshot.name!r} is locked for another {describe_duration(remaining_ms)}: "
                "until then, nobody can delete, shorten or unlock it",
            )

    def delete(self, _context: CommandContext, command: SnapshotDelete) -> Result:
        self._validate_snapshot_name(command.name)
        try:
            existing = find_snapshot(self._db, command.name, self._meta)
        except SnapshotNotFound as error:
            raise Rejected(Code.SNAPSHOT_NOT_FOUND, error.detail) from None
        self._require_unlocked(existing)
        delete_snapshot(self._db, existing.name, existing.revision)
        return Result(Code.OK, self._meta.revision, snapshot=existing)

    def delete_expired_snapshots(self) -> int:
        meta = self._meta
        expired = _find_expired(self._db, meta.clock_ms, meta.steady_ms if meta.format >= Since.STEADY_TIME else None)
        for name, revision in expired:
            delete_snapshot(self._db, name, revision)
        return len(expired)

    def _validate_snapshot_name(self, name: str) -> None:
        """Reject a snapshot name that is not a valid file name after any READ_HOLD_PREFIX is removed."""
        if self._meta.format >= Since.READ_HOLDS:
            name = name.removeprefix(READ_HOLD_PREFIX)
        check_path(f"/{name}", self._meta.rules)
        if len(paths.components(f"/{name}")) != 1:
            raise Rejected(Code.INVALID, f"a snapshot name must not be empty or contain a slash: {name!r}")
