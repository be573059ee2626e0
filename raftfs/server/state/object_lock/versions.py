"""Keeps the rows of locked versions (see ``version_tables.locked_versions``), and decides how their locks may
change."""

from itertools import chain, islice
from typing import Final, NoReturn

from raftfs.common.disk.file_attributes import CHANGEABLE_WHILE_LOCKED
from raftfs.common.wording import describe_duration
from raftfs.compatibility.formats import Since
from raftfs.server.state.access.tokens import token_has_role
from raftfs.server.state.commands import Code, Result, SetLegalHold, SetMetadata, SetRetention
from raftfs.server.state.context import CommandContext
from raftfs.server.state.files.tree import FileTree, require_existing
from raftfs.server.state.object_lock.directories import LockedDirectories
from raftfs.server.state.object_lock_records import ObjectLock, Retention
from raftfs.server.state.queries.path_history import PathHistory, VersionSpan
from raftfs.server.state.rejections import Rejected, check_path, check_range
from raftfs.server.state.storage.schema import INTEGER_MAX
from raftfs.server.state.tables import namespace
from raftfs.server.state.tables.namespace import VersionRow
from raftfs.server.state.tables.settings import load_settings
from raftfs.server.state.version_tables.forgotten import find_forgotten_entry
from raftfs.server.state.version_tables.kept_versions import KeptRow, find_import_address, find_kept_revision
from raftfs.server.state.version_tables.locked_versions import (
    LockedVersionRow,
    Protection,
    delete_locked_row,
    newest_row,
    origin_of,
    release_delete_marker_id,
    rows_of_data,
    rows_of_revision,
)

_DAY_MS: Final = 86_400_000


class LockedVersions:
    def __init__(self, tree: FileTree, directories: LockedDirectories) -> None:
        self._tree, self._directories, self._db, self._meta = tree, directories, tree.db, tree.meta

    # Checks

    def require_enabled(self, path: str) -> None:
        check_path(path, self._meta.rules)
        if self._directories.covering(path) is None:
            raise Rejected(
                Code.OBJECT_LOCK_NOT_ENABLED,
                f"object lock is not enabled for {path}: an administrator can enable it for a directory above it",
            )

    def check_retention(self, retention: Retention | None) -> None:
        if retention is None:
            return
        now_ms, rules = self._meta.clock_ms, self._meta.rules
        check_range("the end of the retention", retention.until_ms, 0, rules.retain_until_ms_max)
        if retention.until_ms <= now_ms:
            raise Rejected(Code.INVALID, "the end of the retention must be in the future, by the cluster's clock")
        if retention.until_ms > now_ms + (days := load_settings(self._db, rules)["retention_days_max"]) * _DAY_MS:
            raise Rejected(Code.INVALID, f"the retention exceeds the {days} days that retention_days_max allows")

    def is_active(self, protection: Protection) -> bool:
        return protection.is_active(self._meta.clock_ms, self._meta.steady_ms)

    def require_deletable(self, context: CommandContext, row: LockedVersionRow, *, bypass_governance: bool) -> None:
        if row.protection.legal_hold:
            self._reject_for_lock(
                context, row, "has a legal hold, which an administrator must remove before it can be deleted"
            )
        self._require_no_retention(context, row, "it cannot be deleted", bypass_governance=bypass_governance)

    def _require_no_retention(
        self, context: CommandContext, row: LockedVersionRow, consequence: str, *, bypass_governance: bool
    ) -> None:
        mode, remaining_ms = row.protection.mode, self._remaining_ms(row.protection)
        if not remaining_ms or (
            mode == "governance" and bypass_governance and self._is_administrator(context, row.path)
        ):
            return
        advice = ", unless an administrator bypasses governance" if mode == "governance" else ""
        reason = f"is retained in {mode} mode for another {describe_duration(remaining_ms)}: {consequence}{advice}"
        self._reject_for_lock(context, row, reason)

    def _reject_for_lock(self, context: CommandContext, row: LockedVersionRow, reason: str) -> NoReturn:
        """``reason`` describes the lock, so only a caller that may read locks gets it."""
        if not token_has_role(self._db, context.token, "get-retention", row.path):
            reason = "is protected by object lock"
        _reject(row, reason)

    def check_metadata_change(self, context: CommandContext, command: SetMetadata, present: VersionRow) -> None:
        """Reject a change of what an application has stored with a locked version, such as its encryption keys."""
        rows = rows_of_data(self._db, command.path, origin_of(present))
        if not rows or not self.is_active(rows[0].protection) or rows[0].since > context.progress.revision_before_step:
            return  # it is not locked, or this transaction is still writing it
        if command.content_type not in (None, present.content_type):
            _reject(rows[-1], "is locked, so its content type cannot be changed: write a new version")
        first, current = (namespace.decode_record(each.metadata).metadata for each in (rows[0].version, present))
        for key, value in sorted(command.metadata.items()):
            if (
                value != current.get(key)
                and key not in CHANGEABLE_WHILE_LOCKED
                and (key in first or key.startswith("s3:"))
            ):
                _reject(rows[-1], f"is locked, so its metadata {key!r} cannot be changed: write a new version")

    def _remaining_ms(self, protection: Protection) -> int:
        return protection.remaining_ms(self._meta.clock_ms, self._meta.steady_ms)

    def _is_administrator(self, context: CommandContext, path: str) -> bool:
        directory = self._directories.covering(path)
        return directory is not None and token_has_role(self._db, context.token, "admin", directory.path)

    # Changes of the tree

    def protection_of_new_version(self, context: CommandContext, path: str, lock: ObjectLock | None) -> Protection:
        directory, lock = self._directories.covering(path), lock or ObjectLock()
        default = directory.default if directory and not context.is_importing else None
        if lock.retention is not None or default is None:
            return self._to_protection(lock.retention, legal_hold=lock.legal_hold)
        now_ms, period_ms = self._meta.clock_ms, default.total_days * _DAY_MS
        until_ms = min(now_ms + period_ms, self._meta.rules.retain_until_ms_max)
        return Protection(default.mode, until_ms, self._meta.steady_ms + period_ms, now_ms, lock.legal_hold)

    def record_change(
        self, context: CommandContext, path: str, version: VersionRow | None, protection: Protection
    ) -> None:
        """Record that the path has ``version`` from the current revision on; None if its file was deleted. The version
        gets ``protection``, in addition to any lock that its data already has at this path."""
        revision, now_ms, start = self._meta.revision, self._meta.clock_ms, context.progress.revision_before_step
        last = newest_row(self._db, path)
        siblings = [] if version is None or last is None else rows_of_data(self._db, path, origin_of(version))
        if last is not None and last.until is None and last.since > start:  # no read has ever seen it
            delete_locked_row(self._db, self._tree.contents, last)
            last = newest_row(self._db, path)
        elif last is not None and last.until is None:
            self._update(last, until=revision, ended_ms=now_ms)
        if version is None:
            if last is not None and last.removed_at is None:
                self._update(last, removed_at=revision, removed_ms=now_ms)
            return
        if last is not None and (last.removed_at or 0) > start:  # nor has any read seen the deletion
            self._update(last, removed_at=None, removed_ms=None)
        if siblings:
            # New metadata or a return to the path must never weaken the lock of the same data.
            protection = self._combine(siblings[0].protection, protection)
            for row in rows_of_data(self._db, path, origin_of(version))[1:]:
                delete_locked_row(self._db, self._tree.contents, row)
            self._set_protection(path, origin_of(version), protection)
        if self.is_active(protection):
            self._insert(path, VersionSpan(version, revision, None, None, False, revision), protection)

    def record_reinstatement(self, path: str, version: VersionRow) -> None:
        """Record that an old version is current again, at its original position in the history."""
        for row in rows_of_revision(self._db, path, version.rev_from)[-1:]:
            is_imported = find_import_address(self._db, path, row.origin) is not None
            since = self._meta.revision if is_imported else row.since  # from now on it must be a revision
            self._update(row, since=since, until=None, ended_ms=None, removed_at=None, removed_ms=None)
            # Its kept row may have got an ID or other tags.
            self._update(row, inode=version.inode, content_type=version.content_type, metadata=version.metadata)
            release_delete_marker_id(self._db, row.removed_at)
            if self._meta.format >= Since.LOCK_GAPS:
                query = "UPDATE locked_version SET gap_from = coalesce(gap_from, ?), gap_to = ? WHERE id = ?"
                self._db.execute(query, (row.until, self._meta.revision, row.id))

    def _combine(self, old: Protection, new: Protection) -> Protection:
        """Return a protection that is at least as strong as both."""
        legal_hold = old.legal_hold or new.legal_hold
        if not (self._remaining_ms(old) and self._remaining_ms(new)):
            return (old if self._remaining_ms(old) else new)._replace(legal_hold=legal_hold)
        return Protection(
            "compliance" if "compliance" in (old.mode, new.mode) else "governance",
            max(old.retain_until_ms, new.retain_until_ms),
            max(old.steady_end_ms, new.steady_end_ms),
            old.default_from_ms and new.default_from_ms,
            legal_hold,
        )

    # Commands

    def set_retention(self, context: CommandContext, command: SetRetention) -> Result:
        span, rows = self._find_version(command.path, command.revision)
        old = rows[0].protection if rows else Protection()
        new = self._to_protection(command.retention, legal_hold=old.legal_hold)
        if command.retention is None or command.retention != old.to_object_lock().retention:
            self.check_retention(command.retention)
        # After a clock step, a later date can be an earlier steady time. An extension must shorten neither.
        if new.mode == old.mode and new.retain_until_ms >= old.retain_until_ms:
            new = new._replace(steady_end_ms=max(new.steady_end_ms, old.steady_end_ms))
        elif rows:
            consequence = "its retention can only be extended"
            self._require_no_retention(context, rows[-1], consequence, bypass_governance=command.bypass_governance)
        return self._store(command.path, span, rows, new)

    def set_legal_hold(self, context: CommandContext, command: SetLegalHold) -> Result:
        span, rows = self._find_version(command.path, command.revision)
        old = rows[0].protection if rows else Protection()
        if old.legal_hold and not command.legal_hold and not self._is_administrator(context, command.path):
            raise Rejected(
                Code.FORBIDDEN, "removing a legal hold requires the admin role for the directory that has object lock"
            )
        return self._store(command.path, span, rows, old._replace(legal_hold=command.legal_hold))

    def check_strengthening(self, context: CommandContext, path: str, span: VersionSpan, lock: ObjectLock) -> None:
        """Reject a lock that is invalid, or whose retention is shorter or has a weaker mode than the present one."""
        self.require_enabled(path)
        self.check_retention(lock.retention)
        rows = rows_of_data(self._db, path, origin_of(span.version))
        if lock.retention is None or not rows:
            return
        old = rows[0].protection
        is_weaker_mode = (old.mode, lock.retention.mode) == ("compliance", "governance")
        if is_weaker_mode or lock.retention.until_ms < old.retain_until_ms:
            self._require_no_retention(context, rows[-1], "its retention can only be extended", bypass_governance=False)

    def strengthen(self, path: str, span: VersionSpan, lock: ObjectLock) -> None:
        """Add a lock to the one that a version has, if any."""
        rows = rows_of_data(self._db, path, origin_of(span.version))
        protection = self._to_protection(lock.retention, legal_hold=lock.legal_hold)
        if rows:
            protection = self._combine(rows[0].protection, protection)
        self._store(path, span, rows, protection)

    def move(self, path: str, origin: int, until: int, position: int) -> None:
        """Give the row of a noncurrent version the position that an import has given its kept row."""
        for row in rows_of_data(self._db, path, origin):
            if row.until == until:
                self._update(row, since=position)

    def _find_version(self, path: str, revision: int | None) -> tuple[VersionSpan, list[LockedVersionRow]]:
        """Return the version of a file with this revision (None: the current one), and the rows of its data."""
        self.require_enabled(path)
        if revision is None:
            revision = require_existing(path, namespace.find(self._db, path)).rev_from
        check_range("revision", revision, 0, self._meta.revision)
        history = PathHistory(self._db, self._meta.revision)
        # The second search finds the versions of a long history, unless they were moved here.
        candidates = chain(
            map(history.span_of_locked_row, rows_of_revision(self._db, path, revision)),
            map(history.entry_of_kept_row, self._imported_rows(path, revision)),
            *(
                islice(history.iter_versions_and_deletions(path, before), self._meta.rules.undelete_rows_max)
                for before in (None, revision + 1)
            ),
        )
        span = next((one for one in candidates if isinstance(one, VersionSpan) and one.revision == revision), None)
        if span is None:
            raise Rejected(Code.NOT_FOUND, f"the history of {path} has no version with revision {revision}")
        if not span.is_file:
            raise Rejected(Code.IS_A_DIRECTORY, f"{path} is a directory, and only versions of files can be locked")
        return span, rows_of_data(self._db, path, origin_of(span.version))

    def _imported_rows(self, path: str, revision: int) -> list[KeptRow]:
        row = find_kept_revision(self._db, path, revision) if self._meta.format >= Since.IMPORTED_VERSIONS else None
        return [] if row is None or row.read_at is None else [row]

    def _store(self, path: str, span: VersionSpan, rows: list[LockedVersionRow], protection: Protection) -> Result:
        if rows:
            self._set_protection(path, rows[0].origin, protection)
        elif self.is_active(protection):
            self._insert(path, span, protection)
        return Result(Code.OK, self._meta.revision, namespace.to_stat(path, span.version))

    def _to_protection(self, retention: Retention | None, *, legal_hold: bool) -> Protection:
        if retention is None:
            return Protection(legal_hold=legal_hold)
        steady_end_ms = self._meta.steady_ms + retention.until_ms - self._meta.clock_ms
        return Protection(retention.mode, retention.until_ms, steady_end_ms, None, legal_hold)

    # Rows

    def _insert(self, path: str, span: VersionSpan, protection: Protection) -> None:
        is_imported = span.since < span.revision  # its marker has another revision than ``until``
        has_marker = span.removed and not is_imported and not self._is_marker_hidden(path, span)
        removal = (span.until, span.ended_ms) if has_marker else (None, None)
        row = (
            path,
            origin_of(span.version),
            span.since,
            span.until,
            span.ended_ms,
            *removal,
            *span.version,
            *protection,
            *self._gap_columns(path, span),
        )
        self._db.execute(f"INSERT INTO locked_version VALUES (NULL{', ?' * len(row)})", row)
        # This reference is the lock: pruning deletes the history without looking at this table.
        self._tree.contents.add_reference(span.version.content)

    def _is_marker_hidden(self, path: str, span: VersionSpan) -> bool:
        """Return True if the history omits the deletion that ended a version. A locked row would show it again."""
        if self._meta.format < Since.IMPORTED_VERSIONS or span.until is None:
            return False
        return find_forgotten_entry(self._db, path, span.until) is not None

    def _set_protection(self, path: str, origin: int, protection: Protection) -> None:
        for row in rows_of_data(self._db, path, origin):
            self._update(row, **protection._asdict())

    def _gap_columns(self, path: str, span: VersionSpan) -> tuple[int | None, ...]:
        """The history lists a reinstated version at its first position, but other versions were current in between."""
        if self._meta.format < Since.LOCK_GAPS:
            return ()
        hidden = find_forgotten_entry(self._db, path, span.revision)
        if hidden is None or not span.since < hidden.reinstated_at < (span.until or INTEGER_MAX):
            return None, None
        return span.since + 1, hidden.reinstated_at

    def _update(self, row: LockedVersionRow, **columns: object) -> None:
        assignments = ", ".join(f"{column} = ?" for column in columns)
        self._db.execute(f"UPDATE locked_version SET {assignments} WHERE id = ?", (*columns.values(), row.id))


def _reject(row: LockedVersionRow, reason: str) -> NoReturn:
    raise Rejected(Code.OBJECT_LOCKED, f"revision {row.version.rev_from} of {row.path} {reason}")
