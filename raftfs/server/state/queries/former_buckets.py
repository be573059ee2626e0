"""Finds the entries of a history that belong to an earlier bucket with the same name (docs/design/buckets.md).

The state machine records only the deletion of a bucket. A rename is inferred here, for reads and for the leader's
checks. **No command may use this module**: stored logs depend on commands that see these entries.
"""

import sqlite3
from contextlib import suppress
from functools import cached_property
from typing import Final, NamedTuple

from raftfs.common.buckets import MalformedSetting, Versioning, bucket_of, decode_versioning
from raftfs.server.state.queries.path_history import PastVersion, Removal, VersionSpan, history_position, name_bindings
from raftfs.server.state.storage.schema import INTEGER_MAX, ROOT_INODE
from raftfs.server.state.tables import namespace
from raftfs.server.state.tables.namespace import VersionRow

BOUNDARY_ID_PREFIX: Final = "end-of-bucket-"
"""Of the delete markers that keep a former bucket's versions from becoming current; see ``former_bucket_guard``."""


class _Tenure(NamedTuple):
    """A ``directory`` that has had a bucket's name from the revision ``since`` on."""

    directory: VersionRow
    since: int


class FormerBucketEntries:
    """Those beneath the bucket that contains ``path`` and has this ``versioning``, now or at the revision ``at``.
    ``only_lasting``: omit the entries that can be recognized only until the rename is pruned."""

    def __init__(
        self,
        db: sqlite3.Connection,
        path: str,
        versioning: Versioning,
        at: int | None = None,
        *,
        only_lasting: bool = False,
    ) -> None:
        self._db = db
        self._bucket = bucket_of(path) or ""
        self._versioning = versioning
        self._at = at
        self._only_lasting = only_lasting

    @property
    def last_revision(self) -> int:
        """No such entry ended after this revision."""
        return 0 if self._present is None else self._present.since

    def __contains__(self, entry: VersionSpan | PastVersion | Removal) -> bool:
        if isinstance(entry, Removal):
            end = history_position(entry) if entry.version_id.startswith(BOUNDARY_ID_PREFIX) else entry.revision
            ended_ms = entry.removed_ms
        elif entry.until is None or entry.ended_ms is None:
            return False
        else:
            end = entry.until
            ended_ms = entry.ended_ms
        present = self._present
        if present is None or end > present.since:
            return False
        if self._predates(present, end, ended_ms):
            return True
        return not self._only_lasting and self._was_in_renamed_bucket(present, end)

    @cached_property
    def _present(self) -> _Tenure | None:
        if self._versioning.status is None:  # S3 then shows only current files
            return None
        directory = namespace.find(self._db, self._bucket, self._at)
        for binding in filter(None, name_bindings(self._db, self._bucket)):
            if directory is not None and binding.since <= (self._at or INTEGER_MAX):
                return _Tenure(directory, binding.since)
        return None

    def _predates(self, present: _Tenure, end: int, ended_ms: int) -> bool:
        """Return True if an entry is older than both the bucket and its versioning. Either alone proves nothing: a
        restored copy is a new directory, and a bucket from the trash can get a newer one's configuration. A restored
        copy can get that too, so the configuration must be the directory's own."""
        was_configured_here = self._versioning.predates(present.since)
        has_brought_configuration = present.directory.rev_from < present.since
        if not (was_configured_here or has_brought_configuration):
            return False
        return ended_ms <= present.directory.created_ms and self._versioning.predates(end)

    def _was_in_renamed_bucket(self, present: _Tenure, end: int) -> bool:
        """Return True if the history shows that another directory had the name before ``end``, and was renamed."""
        row = self._db.execute(
            "SELECT inode, rev_to, gone FROM dirent_past WHERE parent = ? AND name = ? AND rev_from < ?"
            " ORDER BY rev_from DESC LIMIT 1",
            (ROOT_INODE, self._bucket[1:], end),
        ).fetchone()
        while row is not None:
            inode, until, was_deleted = row
            if until < end or not self._is_another_bucket(present, inode):
                return False
            if not was_deleted:
                return True
            # A directory that replaces a bucket in place takes over its versions.
            query = "SELECT inode, rev_to, gone FROM dirent_past WHERE parent = ? AND name = ? AND rev_from = ?"
            row = self._db.execute(f"{query} AND rev_to > rev_from", (ROOT_INODE, self._bucket[1:], until)).fetchone()
        return False

    def _is_another_bucket(self, present: _Tenure, inode: int) -> bool:
        former = self._db.execute("SELECT created_ms, metadata FROM version WHERE inode = ?", (inode,)).fetchone()
        if former is None:
            return False
        # The same bucket, a replica or a restored copy of it has its creation time or the start of its versioning.
        created_ms, record = former
        with suppress(MalformedSetting):
            if decode_versioning(namespace.decode_record(record).metadata).toggles[:1] == self._versioning.toggles[:1]:
                return False
        return bool(created_ms != present.directory.created_ms)
