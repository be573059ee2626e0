"""Tells the past of the directory at a path from that of earlier directories with this name (docs/design/security.md).

The names in the history are the evidence. Where they were pruned, or never existed in this cluster, times decide; see
``version_tables.name_ownership``. **No command may use this module**, so its rules can change.
"""

import sqlite3
from collections.abc import Iterator
from contextlib import suppress
from functools import cached_property
from typing import Final, NamedTuple, TypeAlias

from raftfs.common import paths
from raftfs.common.buckets import MalformedSetting, is_bucket_path
from raftfs.errors import Pruned
from raftfs.server.state.commands import Author
from raftfs.server.state.queries.former_buckets import FormerBucketEntries
from raftfs.server.state.queries.path_history import (
    NameBinding,
    PathHistory,
    Removal,
    VersionSpan,
    walk_bindings,
)
from raftfs.server.state.storage.schema import INTEGER_MAX
from raftfs.server.state.tables import namespace
from raftfs.server.state.tables.authorship import is_delayed, is_followed_by_delayed_run, load_authors
from raftfs.server.state.tables.namespace import PRUNED_INODE, VersionRow
from raftfs.server.state.tables.revision_spans import effective_read_revision
from raftfs.server.state.version_tables.history_policies import load_bucket_deletion
from raftfs.server.state.version_tables.kept_versions import select_kept_rows, supports_kept_versions
from raftfs.server.state.version_tables.locked_versions import origin_of
from raftfs.server.state.version_tables.name_ownership import load_owned_since_ms
from raftfs.server.state.version_tables.read_holds import find_held_version
from raftfs.server.state.version_tables.retained_versions import find_retained_version_at
from raftfs.server.state.version_tables.version_ids import load_versioning

HistoryEntry: TypeAlias = VersionSpan | Removal

_S3_IMPORTER: Final = Author("system", "import")


class Credential(NamedTuple):
    """``is_from_s3``: an import has brought it from another store, so it is older than ``created_ms``."""

    created_ms: int
    is_from_s3: bool = False


class _Occupant(NamedTuple):
    """A ``directory``, in its last version, that had the path during ``binding``."""

    binding: NameBinding
    directory: VersionRow
    owned_since_ms: int

    @property
    def earliest_ms(self) -> int:
        return min(self.owned_since_ms, self.directory.created_ms)

    @property
    def latest_ms(self) -> int:
        return max(self.owned_since_ms, self.directory.created_ms)

    def is_same_directory(self, newer: _Occupant) -> bool:
        """A restored copy or a replacement has the original's time. So can a stranger while the state's clock stands
        still, but then the original has also ended at that time."""
        if self.directory.inode == newer.directory.inode:
            return True
        is_same_time = newer.owned_since_ms in (self.owned_since_ms, self.directory.created_ms)
        return is_same_time and newer.owned_since_ms < (self.binding.ended_ms or 0)


class NameOwner:
    """The present owner of a ``path`` other than the root, for one credential. It is valid for one read transaction,
    which shows the revision ``now``."""

    def __init__(self, db: sqlite3.Connection, path: str, now: int, credential: Credential) -> None:
        self._db = db
        self._path = path
        self._now = now
        self._credential = credential
        self._is_owned = dict[NameBinding, bool]()

    @cached_property
    def _present(self) -> _Occupant | None:
        return self._occupant_at(self._now)

    def is_for_file(self, revision: int) -> bool:
        """Return True if the path is no directory, and was none at ``revision``."""
        return self._present is None and self._occupant_at(revision) is None

    def owns_revision(self, path: str, revision: int) -> bool:
        """Return False if a read of a path at or below this one would find a former owner's data at ``revision``."""
        imported = self._find_imported(path, revision)
        if imported is not None:
            return self.owns_entry(imported)
        shown = effective_read_revision(self._db, revision)
        occupant = self._occupant_at(shown)
        if occupant is not None:
            return self._owns_directory(occupant, shown) and self._owns_copied_data(occupant, path, shown)
        version = find_retained_version_at(self._db, path, revision) or find_held_version(self._db, path, revision)
        if version is None:
            return True
        span = PathHistory(self._db, self._now).find_span(path, version.rev_from)
        if span is None:  # only a hold has it
            return self._is_recent(version.modified_ms, version.modified_ms)
        return self.owns_entry(span)

    def owns_entry(self, entry: HistoryEntry) -> bool:
        """Return True for a version or a deletion at or below the path that is not a former owner's."""
        end = entry.revision if isinstance(entry, Removal) else entry.until
        if end is None:
            return True
        occupant = self._occupant_at(end - 1)
        if occupant is not None:
            if not self._owns_directory(occupant, end - 1):
                return False
            if not _is_copy_from_before(entry, occupant.earliest_ms):
                return True
        return self._owns_by_age(entry, end)

    def owns_event(self, since: int, revision: int, time_ms: int) -> bool:
        """Return True unless a former owner may have had the path just before or after a command."""
        known = [(occupant, at) for at in (since, revision) if (occupant := self._occupant_at(at)) is not None]
        if not known:
            return self._credential.created_ms < time_ms
        return all(self._owns_directory(occupant, at) for occupant, at in known)

    def owns_upload(self, active_ms: int) -> bool:
        """Return True unless an upload that last received data at this time was meant for a former owner. An upload can
        precede its directory, unless that is a bucket."""
        if self._credential.created_ms <= active_ms:
            return True
        oldest = None  # the directory that had the path at that time, or got it next
        for occupant in self._iter_occupants(self._now):
            if (occupant.binding.ended_ms or INTEGER_MAX) < active_ms:
                break
            oldest = occupant
        if oldest is None:
            return True
        if is_bucket_path(self._path) and active_ms < oldest.owned_since_ms:
            return False
        return self._owns(oldest)

    # Directories that the history has

    def _iter_occupants(self, revision: int) -> Iterator[_Occupant]:
        """Yield the directories that had the path up to ``revision``, newest first."""
        for binding, is_ancestor in walk_bindings(self._db, self._path, revision + 1):
            if not is_ancestor and (occupant := self._to_occupant(binding)) is not None:
                yield occupant

    def _occupant_at(self, revision: int) -> _Occupant | None:
        if revision < self._now and self._present is not None and self._present.binding.since <= revision:
            return self._present
        for binding, is_ancestor in walk_bindings(self._db, self._path, revision + 1):
            if binding.until <= revision:
                break
            if not is_ancestor:
                return self._to_occupant(binding)
        return None

    def _to_occupant(self, binding: NameBinding) -> _Occupant | None:
        if binding.inode == PRUNED_INODE:
            return None
        if binding.until > self._now:  # a standby can have later changes, which no read sees yet
            binding = binding._replace(until=INTEGER_MAX, ended_ms=None)
        found = namespace.version_or_placeholder_at(self._db, binding.inode, min(binding.until - 1, self._now))
        return _Occupant(binding, found, load_owned_since_ms(self._db, found)) if found.is_directory else None

    def _owns_directory(self, occupant: _Occupant, revision: int) -> bool:
        last = occupant.directory
        if revision < last.rev_from:
            # A restore gives a directory the creation time that it had in each snapshot.
            with suppress(Pruned):
                if namespace.version_at(self._db, last.inode, revision).created_ms < last.created_ms:
                    return not is_bucket_path(self._path) and self._credential.created_ms < last.created_ms
        return self._owns(occupant)

    def _owns(self, occupant: _Occupant) -> bool:
        binding = occupant.binding
        if binding not in self._is_owned:
            is_present = self._present is not None and occupant.is_same_directory(self._present)
            self._is_owned[binding] = is_present or self._was_emptied(occupant) or binding in self._lineage
        return self._is_owned[binding]

    @cached_property
    def _lineage(self) -> dict[NameBinding, _Occupant]:
        """All of the owner's directories. If the path has none now, the last one's credentials still own it."""
        occupants = self._iter_occupants(self._now)
        newest = next(occupants, None)
        if newest is None or (self._present is None and not self._predates_end(newest)):
            return {}
        lineage = {newest.binding: newest}
        successor = newest
        by_inode = {newest.directory.inode: newest}
        by_time = {newest.owned_since_ms: newest}
        first_ms = newest.earliest_ms
        for occupant in occupants:
            directory = occupant.directory
            namesake = by_inode.get(directory.inode) or by_time.get(occupant.owned_since_ms)
            has_returned = namesake is not None and occupant.is_same_directory(namesake)
            was_replaced = occupant.binding.until == successor.binding.since
            if has_returned or was_replaced or self._was_emptied(occupant):
                lineage[occupant.binding] = occupant
                successor = by_inode[directory.inode] = by_time[occupant.owned_since_ms] = occupant
                first_ms = min(first_ms, occupant.earliest_ms)
            elif (occupant.binding.ended_ms or 0) < first_ms:  # none of the owner's directories existed yet
                break
        return lineage

    def _was_emptied(self, occupant: _Occupant) -> bool:
        """S3 removes a directory with its last key. That must not cost the credentials for it their versions."""
        if is_bucket_path(self._path) or not self._predates_end(occupant):
            return False
        binding = occupant.binding
        return not namespace.list_children_at(self._db, binding.inode, "", 1, binding.until - 1, placeholders=True)

    def _predates_end(self, occupant: _Occupant) -> bool:
        """Return True if the credential existed while a directory had the path."""
        created_ms = self._credential.created_ms
        if not self._predates_present() or created_ms >= (occupant.binding.ended_ms or 0):
            return False
        if created_ms <= occupant.directory.created_ms:
            return True
        # A restore repeats the deletions between its snapshots, long after they happened.
        return not is_followed_by_delayed_run(self._db, occupant.binding.until)

    def _predates_present(self) -> bool:
        """On a standby, creation times are those of its source, but a deletion has the time of its replication."""
        return self._present is None or self._credential.created_ms <= self._present.latest_ms

    # Trees that a restore or a replicator has copied. Both write the trees of snapshots into the present directories.

    def _owns_copied_data(self, occupant: _Occupant, path: str, revision: int) -> bool:
        if revision >= self._now:
            return True
        found = None
        with suppress(Pruned):
            found = namespace.find(self._db, path, revision)
        if found is None or found.is_directory:
            return self._owns_copied_tree(occupant, revision)
        if found.modified_ms >= occupant.earliest_ms:
            return True
        span = PathHistory(self._db, self._now).find_span(path, found.rev_from)
        return self._owns_copied_tree(occupant, revision) if span is None else self.owns_entry(span)

    def _owns_copied_tree(self, occupant: _Occupant, revision: int) -> bool:
        """A snapshot that is older than a directory cannot contain it. The trees between two snapshots are mixed."""
        query = "SELECT revision, created_ms FROM snapshot WHERE revision >= ? AND revision < ? AND created_ms < ?"
        bounds = (occupant.binding.since, occupant.binding.until, occupant.earliest_ms)
        older = {at: ms for at, ms in self._db.execute(query, bounds) if not self._is_recent(ms, ms)}
        if not older:
            return True
        if revision in older:
            return False
        is_snapshot = self._db.execute("SELECT 1 FROM snapshot WHERE revision = ?", (revision,)).fetchone()
        return is_snapshot is not None or not is_delayed(self._db, revision + 1)

    # Entries that have outlasted their directory, or that were imported

    def _find_imported(self, path: str, revision: int) -> VersionSpan | None:
        if not supports_kept_versions(self._db):
            return None
        for row in select_kept_rows(self._db, "read_at = :at AND path = :path", path=path, at=revision):
            return VersionSpan(row.version, row.since, row.until, row.ended_ms, row.removed, revision, is_kept=True)
        return None

    def _owns_by_age(self, entry: HistoryEntry, end: int) -> bool:
        present = self._present
        if present is not None and is_bucket_path(self._path):
            was_moved_here = present.owned_since_ms > present.directory.created_ms
            if was_moved_here and _ended_ms(entry) < present.owned_since_ms:
                return False
            inside = f"{self._path}/"
            with suppress(MalformedSetting):
                versioning = load_versioning(self._db, inside)
                if versioning.status is not None:  # its settings say more than its creation time
                    is_deleted = end <= load_bucket_deletion(self._db, inside)
                    return not is_deleted and entry not in FormerBucketEntries(self._db, inside, versioning)
        if isinstance(entry, Removal):
            return self._is_recent(entry.removed_ms - 1, entry.removed_ms) or self._is_from_s3(entry.revision)
        # Only an import, which gives a version an address, brings the time of its end from the other cluster.
        is_imported = entry.since < entry.at == entry.revision
        existed_ms = _ended_ms(entry) - 1 if is_imported else entry.version.modified_ms
        return self._is_recent(existed_ms, _ended_ms(entry)) or self._is_from_s3(entry.revision)

    def _is_recent(self, existed_ms: int, ended_ms: int) -> bool:
        """Return True if something existed after the owner's creation or, as in ``_was_emptied``, the credential's."""
        present = self._present
        if present is not None and existed_ms >= present.owned_since_ms:
            return True
        is_new_bucket = present is not None and is_bucket_path(self._path)
        if not is_new_bucket and self._credential.created_ms < ended_ms and self._predates_present():
            return True
        return any(existed_ms >= one.owned_since_ms for one in self._lineage.values())

    def _is_from_s3(self, revision: int) -> bool:
        """S3 has no directories, so the ones that its import creates are younger than their versions."""
        present = self._present
        arrivals = [] if present is None else [present.binding.since, present.directory.rev_from]
        authors = load_authors(self._db, [revision, *arrivals])
        if authors.get(revision) != _S3_IMPORTER:
            return False
        return self._credential.is_from_s3 or any(authors.get(one) == _S3_IMPORTER for one in arrivals)


def _ended_ms(entry: HistoryEntry) -> int:
    return entry.removed_ms if isinstance(entry, Removal) else entry.ended_ms or 0


def _is_copy_from_before(entry: HistoryEntry, created_ms: int) -> bool:
    """Return True if an entry is older than its directory, which only a copy from another cluster can bring about."""
    if isinstance(entry, Removal):
        return entry.is_kept and entry.removed_ms < created_ms
    if entry.is_kept:  # the copy has the original's end
        return _ended_ms(entry) <= created_ms
    was_moved_here = origin_of(entry.version) != entry.since
    return entry.is_file and not was_moved_here and entry.version.modified_ms < created_ms


def owned_directory(prefix: str, path: str) -> str:
    """Return the name that a grant is for: its prefix, or for a wildcard the name in ``path`` that it matches."""
    if paths.is_inside(path, prefix):
        return prefix
    end = path.find("/", len(prefix))
    return path if end < 0 else path[:end]
