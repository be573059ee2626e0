"""Finds the entries of a history that have the ID ``null``, but that S3 has replaced or deleted.

A key has one null version. A newer null entry, or a deletion that predates versioning, hides the older ones, but these
can outlast it: a snapshot holds them after it is pruned, or it is forgotten or expires alone. They must stay hidden.
So must all entries of a former bucket with the same name (see ``version_tables.history_policies``), whatever their IDs.
"""

import sqlite3
from functools import cached_property

from raftfs.common import paths
from raftfs.common.buckets import NULL_ID, Versioning
from raftfs.server.state.commands import HistoryPolicy
from raftfs.server.state.queries.path_history import PastVersion, PathHistory, Removal, VersionSpan, history_position
from raftfs.server.state.queries.pending_keeping import PendingEntries
from raftfs.server.state.storage.schema import INTEGER_MAX
from raftfs.server.state.tables import namespace
from raftfs.server.state.version_tables.history_policies import find_history_policy, load_bucket_deletion
from raftfs.server.state.version_tables.kept_versions import find_kept_data, find_kept_id, supports_kept_versions
from raftfs.server.state.version_tables.locked_versions import origin_of, rows_of_data


def end_of(entry: VersionSpan | PastVersion | Removal) -> int | None:
    return entry.revision if isinstance(entry, Removal) else entry.until


class ReplacedNulls:
    """Those of one path. ``settled``: within a command, the revision before it; what ended later is not kept yet.
    ``at``: the revision that is being read, after which a deletion of the bucket hides nothing."""

    def __init__(
        self,
        db: sqlite3.Connection,
        history: PathHistory,
        path: str,
        versioning: Versioning,
        settled: int = INTEGER_MAX,
        at: int = INTEGER_MAX,
    ) -> None:
        self._db = db
        self._history = history
        self._path = path
        self._versioning = versioning
        self._settled = settled
        self._at = at

    def is_of_former_bucket(self, end: int | None) -> bool:
        """Return True if an entry that ended at this revision belongs to a deleted bucket with the same name."""
        return end is not None and self._versioning.status is not None and end <= self._deleted_at <= self._at

    def __contains__(self, entry: VersionSpan | PastVersion | Removal) -> bool:
        if self.is_of_former_bucket(end_of(entry)):
            return True
        versioning = self._versioning
        if versioning.status is None or entry.is_kept:
            return False
        if isinstance(entry, Removal):
            is_null = versioning.marker_id(entry.version_id, entry.revision) == NULL_ID
            return is_null and self._is_replaced(entry.revision, history_position(entry), entry.revision)
        if entry.until is None:
            return False
        if isinstance(entry, PastVersion):
            is_file = not entry.stat.is_directory
            origin: int = entry.stat.contents_revision
            stored_id = entry.stat.version_id
        else:
            is_file = entry.is_file
            origin = origin_of(entry.version)
            stored_id = namespace.decode_record(entry.version.metadata).version_id
        is_null = is_file and versioning.version_id(stored_id, origin) == NULL_ID
        return is_null and self._is_replaced(origin, entry.since, entry.until)

    def _is_replaced(self, origin: int, position: int, end: int) -> bool:
        """A hidden entry also hides the older null entries, except for a kept row, which a restore may have put beneath
        it. The history lists them with ``is_hidden``, which gateways of earlier releases ignore."""
        if self._is_retained(origin) or not supports_kept_versions(self._db):
            return False
        if self._kept_null_position < position:  # nothing has replaced that one, so nothing has replaced this newer one
            return False
        if self._versioning.predates(end) or self._may_have_pruned_successor(end):
            return True
        # Unless it was replaced, it would have a kept row.
        return end <= self._settled and self._keeps_everything and not self._pending.may_include(end)

    def _is_retained(self, origin: int) -> bool:
        if self._history.has_kept_versions and find_kept_data(self._db, self._path, origin) is not None:
            return True
        return self._history.has_locked_versions and bool(rows_of_data(self._db, self._path, origin))

    def _may_have_pruned_successor(self, end: int) -> bool:
        """Return True if only a snapshot holds the entry, and a null entry can have followed it. A standby cannot tell
        from its own revisions whether the source had versioning then."""
        was_suspended = len(self._versioning.toggles) > 1
        return end <= self._history.oldest_revision and (was_suspended or end <= self._versioning.copied_until)

    @cached_property
    def _deleted_at(self) -> int:
        return load_bucket_deletion(self._db, self._path)

    @cached_property
    def _kept_null_position(self) -> int:
        row = find_kept_id(self._db, self._path, NULL_ID)
        return INTEGER_MAX if row is None else row.since

    @cached_property
    def _keeps_everything(self) -> bool:
        stored = find_history_policy(self._db, paths.split(self._path)[0])
        return stored is not None and stored.policy == HistoryPolicy()

    @cached_property
    def _pending(self) -> PendingEntries:
        return PendingEntries(self._db, self._path)
