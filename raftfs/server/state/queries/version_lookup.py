"""Finds versions and delete markers by their IDs, and adds the IDs to pages of the history."""

import sqlite3
from collections.abc import Callable, Collection
from functools import cache
from itertools import islice
from typing import NamedTuple

from msgspec.structs import replace

from raftfs.common import paths
from raftfs.common.buckets import NULL_ID, Versioning, bucket_of, names_version
from raftfs.compatibility.formats import Since
from raftfs.server.state.commands import HistoryPolicy, Stat
from raftfs.server.state.queries.former_buckets import FormerBucketEntries
from raftfs.server.state.queries.path_history import (
    PastVersion,
    PathHistory,
    Removal,
    VersionSpan,
    history_position,
    is_displaced,
    is_file_or_delete_marker,
)
from raftfs.server.state.queries.pending_keeping import has_jobs_around
from raftfs.server.state.queries.replaced_nulls import ReplacedNulls, end_of
from raftfs.server.state.rules import Rules
from raftfs.server.state.storage.active_format import active_format
from raftfs.server.state.storage.schema import INTEGER_MAX
from raftfs.server.state.tables import namespace
from raftfs.server.state.tables.name_ends import PathEnds, Unlinked, has_more_former_files, supports_name_ends
from raftfs.server.state.version_tables.history_policies import find_history_policy
from raftfs.server.state.version_tables.kept_versions import (
    KeptRow,
    find_kept_data,
    find_kept_id,
    find_kept_position,
    select_kept_rows,
)
from raftfs.server.state.version_tables.locked_versions import origin_of, rows_of_data
from raftfs.server.state.version_tables.version_ids import load_versioning


class HistoryTooLong(Exception):
    """An ID is neither kept nor among the newest entries of a path's history, and older entries were not searched."""

    def __init__(self, path: str) -> None:
        super().__init__(f"the history of {path} is too long to search: give its bucket an unlimited history policy")


class FoundVersion(NamedTuple):
    """The ``entry`` that a version ID names. ``revisions``: all entries of the history that must be forgotten to delete
    it, which include those with older metadata and the null versions that it has replaced."""

    entry: VersionSpan | Removal
    revisions: set[int]


def with_version_id(stat: Stat, versioning: Versioning) -> Stat:
    """Replace the stored ID of a file with the one that S3 shows: none unless its bucket has versioning."""
    if stat.is_directory:
        return stat
    version_id = versioning.version_id(stat.version_id, stat.contents_revision)
    return stat if version_id == stat.version_id else replace(stat, version_id=version_id)


def with_delete_marker_id(removal: Removal, versioning: Versioning) -> Removal:
    return replace(removal, version_id=versioning.marker_id(removal.version_id, removal.revision))


def add_version_ids(db: sqlite3.Connection, current: int, versions: list[PastVersion], removals: list[Removal]) -> None:
    """Give the items of both lists the IDs that S3 shows, and mark the ``ReplacedNulls`` and the
    ``FormerBucketEntries`` as hidden. Raises MalformedSetting."""
    history = PathHistory(db, current)
    by_bucket = dict[str | None, Versioning]()

    def versioning_of(path: str) -> Versioning:
        bucket = bucket_of(path)
        if bucket not in by_bucket:
            by_bucket[bucket] = load_versioning(db, path)
        return by_bucket[bucket]

    @cache
    def replaced_at(path: str) -> ReplacedNulls:
        return ReplacedNulls(db, history, path, versioning_of(path))

    @cache
    def former_in(bucket: str | None) -> FormerBucketEntries:
        inside = f"{bucket or ''}/"
        return FormerBucketEntries(db, inside, versioning_of(inside))

    def is_hidden(one: PastVersion | Removal, path: str) -> bool:
        return one in replaced_at(path) or one in former_in(bucket_of(path))

    def shown_version(one: PastVersion) -> PastVersion:
        path = one.stat.path
        return replace(one, stat=with_version_id(one.stat, versioning_of(path)), is_hidden=is_hidden(one, path))

    def shown_removal(one: Removal) -> Removal:
        return replace(with_delete_marker_id(one, versioning_of(one.path)), is_hidden=is_hidden(one, one.path))

    versions[:] = [shown_version(one) for one in versions]
    removals[:] = [shown_removal(one) for one in removals]


def find_current_marker(db: sqlite3.Connection, current: int, path: str) -> Removal | None:
    """Return the delete marker that S3 shows as the newest version of a path, if any. Raises MalformedSetting."""
    entries = PathHistory(db, current).iter_for_read(path, only_files=True)
    newest = next(filter(is_file_or_delete_marker, entries), None)
    if not isinstance(newest, Removal):
        return None
    removals = [newest]
    add_version_ids(db, current, [], removals)
    [marker] = removals
    return marker if marker.version_id and not marker.is_hidden else None


def find_versions(
    db: sqlite3.Connection,
    current: int,
    path: str,
    ids: Collection[str],
    rules: Rules,
    count_searched: Callable[[int], None] = lambda _rows: None,
    settled: int = INTEGER_MAX,
) -> dict[str, FoundVersion]:
    """Return those versions and markers of a path that have one of the ``ids``, by ID. Without versioning, only the
    current version has an ID, which is null. The work does not depend on the number of kept versions, and is at most
    ``rules.undelete_rows_max`` other entries, whose number ``count_searched`` gets. ``settled``: see ``ReplacedNulls``.
    Raises MalformedSetting, HistoryTooLong."""
    versioning = load_versioning(db, path)
    return search_history(db, PathHistory(db, current), versioning, path, ids, rules, count_searched, settled)


def search_history(
    db: sqlite3.Connection,
    history: PathHistory,
    versioning: Versioning,
    path: str,
    ids: Collection[str],
    rules: Rules,
    count_searched: Callable[[int], None],
    settled: int,
) -> dict[str, FoundVersion]:
    """Like ``find_versions``, for a caller that has the history and the versioning of the path's bucket."""
    rows_max = rules.undelete_rows_max
    # Null and decimal IDs depend on the other entries of the history.
    are_ids_stored = versioning.status is not None and not any(one == NULL_ID or one.isdecimal() for one in ids)
    if ids and are_ids_stored and is_searched_by_kept_rows(db, path, rules, settled):
        searched = history.iter_between(path, *_find_revision_range(db, history, path, ids, versioning))
    else:
        searched = history.iter_versions_and_deletions(path, with_kept=False)
    rows = list(islice(searched, rows_max))
    count_searched(len(rows))
    entries = [one for one in rows if is_file_or_delete_marker(one)]
    if versioning.status is None:
        is_current = bool(entries) and isinstance(entries[0], VersionSpan) and entries[0].until is None
        return {NULL_ID: FoundVersion(entries[0], {entries[0].revision})} if is_current and NULL_ID in ids else {}

    replaced = ReplacedNulls(db, history, path, versioning, settled)
    entries = [one for one in entries if not replaced.is_of_former_bucket(end_of(one))]
    by_id = _group_by_id(db, history, path, entries, versioning)
    found = {}
    for requested in ids:
        kept = find_kept_id(db, path, requested) if history.has_kept_versions else None
        if kept is not None and replaced.is_of_former_bucket(kept.until):
            kept = None
        # An imported decimal ID can also be the alias of another version, which must then be left alone.
        if requested in by_id or (kept is not None and kept.version_id == requested):
            same = by_id.get(requested, [])
            if kept is not None and kept.version_id != requested:
                kept = None
        else:
            same = next((by_id[each] for each in by_id if names_version(requested, each)), [])
        revisions = {one.revision for one in same}
        entry: VersionSpan | Removal
        if same and isinstance(same[0], VersionSpan) and same[0].until is None:
            entry = same[0]
        elif kept is not None and not (same and _is_newer(db, same[0], kept)):
            entry = history.entry_of_kept_row(kept)
        elif same and same[0] not in replaced and not _has_lost_position(db, history, path, same[0]):
            entry = same[0]
        elif len(rows) == rows_max and not are_all_versions_kept(db, path):
            raise HistoryTooLong(path)
        else:
            continue
        if kept is not None:
            revisions.add(kept.version.rev_from)
        if history.has_locked_versions and isinstance(entry, VersionSpan):
            revisions.update(row.version.rev_from for row in rows_of_data(db, path, origin_of(entry.version)))
        found[requested] = FoundVersion(entry, revisions)
    return found


def is_searched_by_kept_rows(db: sqlite3.Connection, path: str, rules: Rules, settled: int) -> bool:
    """Return True if a path had many files, as that of a lock file does, and its kept rows tell when it had each
    noncurrent version. They do not yet after a change since the revision ``settled``."""
    if not supports_name_ends(db) or not has_more_former_files(db, path, rules.former_files_searched_max):
        return False
    present = namespace.find(db, path)
    if present is not None and present.rev_from > settled:
        return False
    last_end = PathEnds(db, path, [Unlinked.FILE]).last_until(INTEGER_MAX - 1)
    return last_end <= settled and are_all_versions_kept(db, path)


def _find_revision_range(
    db: sqlite3.Connection, history: PathHistory, path: str, ids: Collection[str], versioning: Versioning
) -> tuple[int, int]:
    """Return the first and the last revision at which a path with complete kept rows can have had one of the IDs."""
    revisions = []
    missing = set(ids)
    for version_id in set(ids):
        for row in select_kept_rows(db, "path = :path AND version_id = :id", path=path, id=version_id):
            revisions += [row.origin, row.since, row.until]
            missing.discard(version_id)
    present = namespace.find(db, path)
    if present is not None and not present.is_directory:
        origin = origin_of(present)
        version_id = versioning.version_id(namespace.decode_record(present.metadata).version_id, origin)
        if version_id in ids:
            revisions += [origin, history.current_revision]
            missing.discard(version_id)
    if missing:  # on a standby, a snapshot or a lock can outlast a kept row
        revisions += [0, history.oldest_revision]
    return min(revisions), max(revisions)


def _has_lost_position(db: sqlite3.Connection, history: PathHistory, path: str, entry: VersionSpan | Removal) -> bool:
    """Return True if the history omits an entry, because a kept row has its position."""
    row = find_kept_position(db, path, history_position(entry)) if history.has_kept_versions else None
    return row is not None and is_displaced(entry, row.since)


def _is_newer(db: sqlite3.Connection, entry: VersionSpan | Removal, kept: KeptRow) -> bool:
    """An import may have moved the kept row beneath its own entry in the history, and those with older metadata."""
    if isinstance(entry, Removal):
        is_same = entry.revision == kept.origin
    else:
        is_same = entry.revision == kept.version.rev_from and entry.until == kept.until
        has_ended_earlier = entry.until is not None and entry.until < kept.until
        if has_ended_earlier and origin_of(entry.version) == kept.origin:
            is_same = active_format(db) >= Since.MOVED_METADATA
    return not is_same and history_position(entry) > kept.since


def are_all_versions_kept(db: sqlite3.Connection, path: str) -> bool:
    """Return True if the kept rows of a path are its complete noncurrent history."""
    directory, _ = paths.split(path)
    stored = find_history_policy(db, directory)
    return stored is not None and stored.policy == HistoryPolicy() and not has_jobs_around(db, path)


def _group_by_id(
    db: sqlite3.Connection,
    history: PathHistory,
    path: str,
    entries: list[VersionSpan | Removal],
    versioning: Versioning,
) -> dict[str, list[VersionSpan | Removal]]:
    """Return the entries that have each ID, newest first."""
    by_id = dict[str, list[VersionSpan | Removal]]()
    newest_null = None  # its origin
    for entry in entries:
        if isinstance(entry, Removal):
            origin = entry.revision
            version_id = versioning.marker_id(entry.version_id, origin)
        else:
            origin = origin_of(entry.version)
            version_id = versioning.version_id(namespace.decode_record(entry.version.metadata).version_id, origin)
        if version_id in ("", NULL_ID):
            newest_null = newest_null or origin
            kept = find_kept_data(db, path, origin) if history.has_kept_versions else None
            if kept is not None:  # it may have got an ID of its own
                version_id = kept.version_id
            elif origin != newest_null and history.has_locked_versions and rows_of_data(db, path, origin):
                version_id = str(origin)  # an old file was moved over it, which must not hide a locked version
            elif origin != newest_null and NULL_ID not in by_id:  # it was deleted before versioning began
                continue
        if version_id:
            by_id.setdefault(version_id, []).append(entry)
    return by_id
