"""The state of a standby cluster: the standby marker, the paths that only replicators may change, and lag reports.

A replicator may need several transactions to apply one change of the source. These are *hidden* until the last one: a
snapshot with a reserved name retains the revision before them, and readers see that revision as the current one.
"""

import sqlite3
from collections.abc import Sequence
from typing import Final

import msgspec

from raftfs.common import paths
from raftfs.common.protocol.replication import IDENTITY_SEPARATOR
from raftfs.compatibility.formats import Since
from raftfs.server.state import commands
from raftfs.server.state.command_properties import Standby
from raftfs.server.state.commands import AppliedOperation, Code, Command, ReportReplicationLag, Result
from raftfs.server.state.context import CommandContext
from raftfs.server.state.files.snapshots import SHOWN_SNAPSHOT, delete_snapshot, load_pinned_read_revision
from raftfs.server.state.rejections import Rejected, check_path, check_range
from raftfs.server.state.standby_markers import (
    DirectoryTimestamps,
    FailedReplicationPath,
    Lag,
    LagReport,
    ReplicatedObjects,
    StandbyMarker,
    StandbyMarkerChange,
    StoredStandbyMarker,
)
from raftfs.server.state.storage.schema import StateMeta
from raftfs.server.state.tables import namespace
from raftfs.server.state.tables.directory_times import store_names_changed
from raftfs.server.state.tables.version_changes import record_version_change
from raftfs.server.state.version_tables.copied_rows import record_copied_rows
from raftfs.server.state.version_tables.locked_versions import has_locked_versions

FORGET_ADVICE: Final = ". To delete an old version here, use `raftfs history delete --as-replicator` with admin:/"
"""Appended to the rejection of ``Forget`` on a standby."""

_encode: Final = msgspec.msgpack.Encoder(order="deterministic").encode


def load_standby_marker(db: sqlite3.Connection) -> StoredStandbyMarker | None:
    """Return the standby marker; None if this store has never been a standby."""
    row = db.execute("SELECT version, data, shown FROM marker").fetchone()
    if row is None:
        return None
    version, data, shown = row
    return StoredStandbyMarker(version, msgspec.msgpack.decode(data, type=StandbyMarker), shown)


def load_replicated_objects(db: sqlite3.Connection) -> ReplicatedObjects:
    row = db.execute("SELECT data FROM copied").fetchone()
    return ReplicatedObjects() if row is None else msgspec.msgpack.decode(row[0], type=ReplicatedObjects)


def load_replication_progress(db: sqlite3.Connection) -> bytes:
    """Return the stored JSON text."""
    row = db.execute("SELECT data FROM replication_progress").fetchone()
    return b"{}" if row is None else bytes(row[0])


def list_failed_paths(db: sqlite3.Connection, version: int) -> list[FailedReplicationPath] | None:
    """Return the paths that failed to replicate; None if the data format ``version`` cannot store them."""
    if version < Since.FAILED_PATHS:
        return None
    return [
        FailedReplicationPath(*row) for row in db.execute("SELECT path, reason, files FROM failed_path ORDER BY path")
    ]


def list_lag_reports(db: sqlite3.Connection) -> list[LagReport]:
    """Return the replication lag reports, omitting any whose replication has ended according to the standby marker."""
    found = []
    for source, target, ms, revisions, size, time_ms, *added in db.execute("SELECT * FROM lag ORDER BY source, target"):
        lag = msgspec.convert((ms, revisions, size, *added[:2]), Lag, strict=False)  # format 5 added these columns
        found.append(LagReport(source, target, lag, time_ms, *added[2:]))
    if (stored := load_standby_marker(db)) is None:
        return found
    marker = stored.marker
    if marker.is_promoted:
        return [one for one in found if one.source != marker.source]
    return [one for one in found if one.target.partition(IDENTITY_SEPARATOR)[0] != marker.source]


def are_standby_paths_read_only(db: sqlite3.Connection, marker: StandbyMarker) -> bool:
    """Return True if the paths listed in ``marker`` are still replicated, and thus read-only for clients."""
    return not marker.is_promoted or load_pinned_read_revision(db) is not None


def overlaps_replicated_paths(db: sqlite3.Connection, path: str) -> bool:
    """Return True if the path, or anything below it, is read-only on this standby. Needs format Since.STANDBY."""
    stored = load_standby_marker(db)
    return (
        stored is not None
        and are_standby_paths_read_only(db, stored.marker)
        and read_only_reason(stored.marker, path) is not None
    )


def load_standby_marker_for_path(db: sqlite3.Connection, path: str) -> StandbyMarker | None:
    """Return the marker if this cluster is a standby for the file at ``path``. Needs format Since.STANDBY."""
    stored = load_standby_marker(db)
    if stored is None or not are_standby_paths_read_only(db, stored.marker):
        return None
    return stored.marker if any(paths.is_inside(path, top) for top in stored.marker.paths) else None


def read_only_reason(marker: StandbyMarker, path: str, *, with_all_below: bool = True) -> str | None:
    """Return the rejection message for a change of ``path`` on a standby; None if the path is not replicated."""
    for top in marker.paths:
        if paths.is_inside(path, top) or (with_all_below and paths.is_inside(top, path)):
            return (
                f"{top} is read-only, because this cluster is a standby of {marker.source}: write to the source "
                "cluster. If the source is lost, fail over with `raftfs replicate promote --to URL`"
            )
    return None


class StandbyState:
    def __init__(self, db: sqlite3.Connection, meta: StateMeta) -> None:
        self._db, self._meta = db, meta
        self.reload()

    def reload(self) -> None:
        self._stored = load_standby_marker(self._db) if self._meta.format >= Since.STANDBY else None
        self.is_read_only = self._stored is not None and are_standby_paths_read_only(self._db, self._stored.marker)
        self._is_hidden = self.is_read_only and load_pinned_read_revision(self._db) is not None

    def record_rows_without_ids(self) -> None:
        """Call this at the switch to the format that stores version IDs."""
        if self._stored is not None and self.is_read_only:
            record_copied_rows(self._db, self._stored.marker.paths, self._meta.revision)

    def check(self, command: Command) -> None:
        """Reject a client command that would change a replicated path of this standby."""
        if isinstance(command, commands.Transaction):
            if command.marker is None:  # with one, it comes from a replicator
                for operation in command.operations:
                    self.check(operation)
        elif isinstance(command, commands.Forget):
            self._check_forget(command)
        elif isinstance(command, commands.TagVersion) and self._meta.format < Since.STANDBY_PROTECTS_TAGS:
            return
        elif (protection := command.properties.standby) is not Standby.ACCEPTS:
            for path in command.changed_paths():
                self.require_path_writable(path, with_all_below=protection is Standby.PROTECTS_TREE)

    def _check_forget(self, command: commands.Forget) -> None:
        # The exceptions cover only old versions: ``VersionForgetter`` calls ``require_path_writable`` to change the
        # tree.
        is_excepted = command.as_replicator or self._meta.format < Since.OWNERS
        if self._is_hidden or not is_excepted:
            self.require_path_writable(command.path, advice="" if is_excepted else FORGET_ADVICE)

    def require_path_writable(self, path: str, *, with_all_below: bool = True, advice: str = "") -> None:
        """Reject a client's change of ``path`` (or, ``with_all_below``, of its subtree) if it is replicated."""
        if self._stored is None or not self.is_read_only:
            return
        marker = self._stored.marker
        if (reason := read_only_reason(marker, path, with_all_below=with_all_below)) is not None:
            raise Rejected(Code.READ_ONLY, reason + advice)
        if self._is_hidden:
            raise Rejected(Code.CATCHING_UP, "this standby cluster is applying a large replicated change: try again")

    def require_replicated(self, path: str, marker_version: int) -> None:
        """Reject a replicator's command for a path unless the marker, which has this version, lets it change that."""
        self._require_marker_version(marker_version)
        if self._is_hidden or load_standby_marker_for_path(self._db, path) is None:
            raise Rejected(Code.PRECONDITION_FAILED, f"{path} is not replicated, or a change is only partly applied")

    def _require_marker_version(self, expected: int) -> None:
        version = 0 if self._stored is None else self._stored.version
        if expected != version:
            raise Rejected(
                Code.PRECONDITION_FAILED, f"the replication marker has version {version}, but {expected} was expected"
            )

    def validate_marker_change(self, change: StandbyMarkerChange, operations: int) -> None:
        """Validate the marker change of a transaction with the given number of operations."""
        marker, rules = change.marker, self._meta.rules
        self._require_marker_version(change.expected_version)
        _validate_site_name(marker.source, self._meta)
        if self._meta.format >= Since.TIMELINES:
            for name in filter(None, (marker.source_identity, marker.timeline)):
                _validate_site_name(name, self._meta)
        if self._meta.format >= Since.KEPT_VERSIONS and marker.version_cursor is not None:
            _validate_site_name(marker.version_cursor, self._meta)
        check_range("number of replicated paths", len(marker.paths), 1, rules.followed_paths_max)
        for path in marker.paths:
            check_path(path, rules)
        for revision in (marker.revision, marker.goal):
            check_range("revision of the source", revision or 0, 0, rules.followed_revision_max)
        check_range("number of failed paths", len(change.failures or ()), 0, rules.failed_paths_max)
        for failed in change.failures or ():
            check_path(failed.path, rules)
            check_range("length of a failure reason", len(failed.reason), 0, rules.failure_reason_characters_max)
            check_range("number of failed files", failed.files, 0, rules.followed_revision_max)
        for dated in change.timestamps:
            check_range("index of a timestamped operation", dated.operation, 0, operations - 1)
            for date in (dated.created_ms, dated.modified_ms):
                check_range("date", date, 0, rules.clock_ms_max)
        check_range("number of directories", len(change.directories), 0, rules.transaction_operations_max)
        for directory in change.directories:
            check_path(directory.path, rules)
            for date in (directory.created_ms, directory.modified_ms, directory.names_changed_ms):
                check_range("date", date, 0, rules.clock_ms_max)

    def _set_directory_times(self, times: DirectoryTimestamps) -> None:
        found = namespace.find(self._db, times.path)
        if found is None or not found.is_directory:
            return
        self._db.execute(
            "UPDATE version SET created_ms = ?, modified_ms = ? WHERE inode = ? AND rev_from = ?",
            (times.created_ms, times.modified_ms, found.inode, found.rev_from),
        )
        store_names_changed(self._db, [(found.inode, self._meta.revision, times.names_changed_ms)])
        record_version_change(self._db, self._meta, times.path, background=True)

    @property
    def is_in_initial_copy(self) -> bool:
        return self._stored is None or self._stored.marker.revision is None

    def apply_marker_change(self, change: StandbyMarkerChange, before: int, done: Sequence[AppliedOperation]) -> None:
        """Store the new standby marker, and set the timestamps of the files written after the revision ``before``."""
        self._db.executemany(
            "UPDATE version SET created_ms = ?, modified_ms = ? WHERE inode = ? AND rev_from = ? AND rev_from > ?",
            [
                (one.created_ms, one.modified_ms, done[one.operation].inode, done[one.operation].revision, before)
                for one in change.timestamps
            ],
        )
        for directory in change.directories:
            self._set_directory_times(directory)
        if has_locked_versions(self._db):
            self._db.execute(
                "UPDATE locked_version SET (created_ms, modified_ms) ="
                " (SELECT created_ms, modified_ms FROM version WHERE inode = locked_version.inode)"
                " WHERE rev_from > ? AND until IS NULL",
                (before,),
            )
        if change.is_hidden:
            self._db.execute(
                "INSERT OR IGNORE INTO snapshot (name, revision, created_ms) VALUES (?, ?, ?)",
                (SHOWN_SNAPSHOT, before, self._meta.clock_ms),
            )
        elif (retained := load_pinned_read_revision(self._db)) is not None:
            delete_snapshot(self._db, SHOWN_SNAPSHOT, retained)
        shown = load_pinned_read_revision(self._db)
        fields = msgspec.structs.astuple(change.marker)
        if self._meta.format < Since.TIMELINES:  # releases that know only format 4 drop the later fields
            fields = fields[: StandbyMarker.__struct_fields__.index("source_identity")]
        elif self._meta.format < Since.KEPT_VERSIONS:
            fields = fields[: StandbyMarker.__struct_fields__.index("version_cursor")]
        row = (change.expected_version + 1, _encode(fields), self._meta.revision if shown is None else shown)
        self._db.execute("REPLACE INTO marker VALUES (1, ?, ?, ?)", row)
        if change.copied is not None:
            self._db.execute("REPLACE INTO copied VALUES (1, ?)", (_encode(change.copied),))
        if change.progress is not None:
            self._db.execute("REPLACE INTO replication_progress VALUES (1, ?)", (change.progress,))
        if change.failures is not None:
            self._db.execute("DELETE FROM failed_path")
            self._db.executemany(
                "REPLACE INTO failed_path VALUES (?, ?, ?)", map(msgspec.structs.astuple, change.failures)
            )
        self.reload()

    def record_lag(self, _context: CommandContext, command: ReportReplicationLag) -> Result:
        rules, key = self._meta.rules, (command.source, command.target)
        for name in key:
            _validate_site_name(name, self._meta)
        lag = command.lag
        if (reason := command.interruption) is not None:
            check_range("length of a failure reason", len(reason), 0, rules.failure_reason_characters_max)
        if lag is None and reason is not None:
            # The report keeps its age, which says how long the lag has been unknown.
            update = "UPDATE lag SET interruption = ? WHERE source = ? AND target = ?"
            if self._db.execute(update, (reason, *key)).rowcount:
                return Result(Code.OK, self._meta.revision)
            lag = Lag(0, 1, 0)  # unknown, but not zero
        if lag is None:
            self._db.execute("DELETE FROM lag WHERE source = ? AND target = ?", key)
            return Result(Code.OK, self._meta.revision)
        numbers = (lag.ms, lag.revisions, lag.size)
        for number in numbers:
            check_range("lag", number, 0, rules.followed_revision_max)
        failed_files = max(0, min(lag.failed_files, rules.followed_revision_max))
        since_format_5 = (lag.is_diverged, failed_files) if self._meta.format >= Since.TIMELINES else ()
        since_format_11 = (reason,) if self._meta.format >= Since.INTERRUPTIONS else ()
        row = (*key, *numbers, self._meta.clock_ms, *since_format_5, *since_format_11)
        self._db.execute(f"REPLACE INTO lag VALUES ({', '.join('?' * len(row))})", row)
        self._db.execute(
            "DELETE FROM lag WHERE (source, target) NOT IN"
            " (SELECT source, target FROM lag ORDER BY time_ms DESC, source, target LIMIT ?)",
            (rules.lag_reports_max,),
        )
        return Result(Code.OK, self._meta.revision)


def _validate_site_name(name: str, meta: StateMeta) -> None:
    check_range("length of a site name", len(name.encode()), 1, meta.rules.site_name_bytes_max)
