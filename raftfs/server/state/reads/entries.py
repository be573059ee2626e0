"""Lookups of one file or directory."""

import json
from contextlib import suppress
from typing import Final

from msgspec.structs import replace

from raftfs.common import paths
from raftfs.common.revisions import StoreRevision
from raftfs.compatibility.formats import Since
from raftfs.errors import Conflict, IsADirectory, NotADirectory, NotFound, Pruned
from raftfs.server.state.commands import (
    FileVersion,
    Stat,
)
from raftfs.server.state.object_lock_records import ObjectLock
from raftfs.server.state.queries.listing import (
    TreeView,
)
from raftfs.server.state.queries.path_history import PastVersion
from raftfs.server.state.reads.connection import ReadConnection
from raftfs.server.state.storage.packs import (
    CorruptContent,
)
from raftfs.server.state.storage.schema import INTEGER_MAX, ROOT_INODE
from raftfs.server.state.tables import namespace
from raftfs.server.state.tables.directory_times import names_revision, with_names_changed
from raftfs.server.state.tables.namespace import VersionRow
from raftfs.server.state.tables.public_flags import PublicFlags
from raftfs.server.state.version_tables.kept_versions import (
    find_imported_version_at,
)
from raftfs.server.state.version_tables.locked_versions import LockedVersion, rows_of_data, supports_object_lock
from raftfs.server.state.version_tables.read_holds import find_held_version
from raftfs.server.state.version_tables.retained_versions import find_retained_version_at

_EARLIER_REVISIONS_MAX: Final = 16  # each further one is ambiguous only if it was saved to the same path

_ARRIVAL_SQL: Final = f"""
    WITH RECURSIVE named (depth, inode, since, until) AS (
        SELECT 0, {ROOT_INODE}, :at, {INTEGER_MAX}
        UNION ALL
        SELECT depth + 1, d.inode, max(since, d.rev_from), until FROM named n CROSS JOIN dirent d
        WHERE d.parent = n.inode AND d.name = json_extract(:names, '$[' || depth || ']') AND d.rev_from < until
        UNION ALL
        SELECT depth + 1, d.inode, max(since, d.rev_from), min(until, d.rev_to) FROM named n CROSS JOIN dirent_past d
        WHERE d.parent = n.inode AND d.name = json_extract(:names, '$[' || depth || ']') AND d.rev_from < until
        AND d.rev_to > since AND d.rev_from >= coalesce((
            SELECT max(rev_from) FROM dirent_past WHERE parent = n.inode
            AND name = json_extract(:names, '$[' || depth || ']') AND rev_from <= since), 0))
    SELECT min(since) FROM named n WHERE depth = json_array_length(:names) AND inode != :inode AND since > :at
    AND EXISTS (
        SELECT 1 FROM version WHERE inode = n.inode AND rev_from = :at AND content != coalesce(:content, -1)
        UNION ALL
        SELECT 1 FROM version_past WHERE inode = n.inode AND rev_from = :at AND content != coalesce(:content, -1)
        AND rev_to > n.since)"""
"""``named`` has each inode that a prefix of the path has led to since ``:at``, and the revisions during which it did.
The content of a directory is NULL, so only files match."""


def stat_path(db: ReadConnection, path: str, revision: StoreRevision | None = None) -> Stat | None:
    found = _find(db, path, revision)
    if found is None:
        return None
    stat = _to_stat(db, path, found, revision)
    if found.is_directory and has_directory_times(db, revision):
        return with_names_changed(db, stat)
    return stat


def open_version(db: ReadConnection, path: str, revision: StoreRevision | None = None) -> FileVersion | None:
    """Return a file version, or None if the file does not exist. The bytes are included if the file is small and
    not corrupt; otherwise use ``read_content``. Raises IsADirectory."""
    found = _find(db, path, revision)
    if found is None:
        return None
    if found.content is None:
        raise IsADirectory(f"{path} is a directory")
    row = db.execute("SELECT data FROM content WHERE id = ?", (found.content,)).fetchone()
    try:
        first = None if row is None else db.packs.read(found.content, row[0])
    except CorruptContent:
        first = None
    data = None if first is None or len(first) < found.size else first[: found.size]
    return FileVersion(_to_stat(db, path, found, revision), found.content, data)


def require_unambiguous(db: ReadConnection, path: str, revision: StoreRevision) -> None:
    """Raise Conflict if ``revision`` is also the revision of another file at the path.

    A rename keeps a file's revision. After an atomic save, that number thus names the new file, but as a point in
    time the old one. Only the caller knows which it means.
    """
    found = _find(db, path, revision)
    arrival = None if found is None else _find_arrival_of_other_file(db, path, revision, found)
    if arrival is not None:
        raise Conflict(
            f"revision {revision} is ambiguous: it is the revision of the file that was moved to {path} later. Use "
            f"at={arrival} (--at revision:{arrival}) for that file, or at={revision} for the one that was there before",
            outcome="not_applied",
        )


def with_unambiguous_revision[Version: (PastVersion, LockedVersion)](db: ReadConnection, version: Version) -> Version:
    """Move the ``at`` of a replaced file back to a revision that ``require_unambiguous`` accepts, if there is one.
    Before an atomic save, the last revision at which the old file is readable is the new file's own."""
    stat = version.stat
    if version.until is None or version.at <= version.since or stat.is_directory:
        return version
    earliest = max(version.since, version.at - _EARLIER_REVISIONS_MAX)
    with suppress(Pruned):
        for revision in range(version.at, earliest - 1, -1):
            found = _find(db, stat.path, revision)
            if found is None or (found.inode, found.rev_from) != (stat.inode, stat.revision):
                break
            if _find_arrival_of_other_file(db, stat.path, revision, found) is None:
                return replace(version, at=revision)
    return version


def _find_arrival_of_other_file(
    db: ReadConnection, path: str, revision: StoreRevision, found: VersionRow
) -> int | None:
    """Return the revision at which a file version that was written elsewhere at ``revision`` came to the path, or
    None. ``found`` is the entry that the path had at ``revision``."""
    arguments = {
        "names": json.dumps(paths.components(path)),
        "at": revision,
        "inode": found.inode,
        "content": found.content if found.rev_from == revision else None,  # an imported version has no inode
    }
    arrival: int | None = db.execute(_ARRIVAL_SQL, arguments).fetchone()[0]
    return arrival


def _to_stat(db: ReadConnection, path: str, found: VersionRow, revision: StoreRevision | None) -> Stat:
    stat = namespace.to_stat(path, found)
    if not stat.is_public:
        return stat
    return PublicFlags(db, db.visible_revision() if revision is None else revision).apply(stat)


def read_names_revision(db: ReadConnection, inode: int) -> int | None:
    """Return the revision of a directory's last change of names, or None if the format does not record it."""
    return names_revision(db, inode) if has_directory_times(db, None) else None


def read_object_lock(db: ReadConnection, stat: Stat) -> ObjectLock | None:
    """Return the lock of a version, if it has one. A lock disappears soon after it has ended."""
    rows = rows_of_data(db, stat.path, stat.contents_revision) if supports_object_lock(db) else []
    lock = rows[0].protection.to_object_lock() if rows else None
    return None if lock == ObjectLock() else lock


def _find(db: ReadConnection, path: str, revision: StoreRevision | None) -> VersionRow | None:
    """Look up a path at a requested revision. A retained version is found even if that revision was pruned."""
    if (addressed := find_outside_tree(db, path, revision)) is not None:
        return addressed
    try:
        return namespace.find(db, path, db.resolve_revision(revision))
    except Pruned:
        if revision is None or (retained := find_retained_version_at(db, path, revision)) is None:
            raise
        return retained


def find_outside_tree(db: ReadConnection, path: str, revision: StoreRevision | None) -> VersionRow | None:
    """Return the held or imported version that has exactly this address, if any."""
    if revision is None or not 0 < revision < db.newest_revision():
        return None
    return find_held_version(db, path, revision) or find_imported_version_at(db, path, revision)


def require_directory(db: ReadConnection, path: str, revision: int | None, *, placeholders: bool = False) -> VersionRow:
    found = TreeView(db, revision, placeholders=placeholders).find(path)
    if found is None:
        raise NotFound(f"{path} does not exist")
    if not found.is_directory:
        raise NotADirectory(f"{path} is a file")
    return found


def has_directory_times(db: ReadConnection, revision: StoreRevision | None) -> bool:
    """Return True if a read shows the last change of names. It has no history, so reads of the past lack it."""
    return revision is None and db.data_format() >= Since.DIRECTORY_TIMES
