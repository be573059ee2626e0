"""Old versions, deletions and the events of watches."""

from msgspec.structs import replace

from raftfs.errors import InvalidRequest
from raftfs.server.state.queries.deleted_entries import list_deleted_entries, list_recent_deletions
from raftfs.server.state.queries.events import Event, read_events
from raftfs.server.state.queries.former_buckets import FormerBucketEntries
from raftfs.server.state.queries.key_history import KeyHistoryPage, read_key_history
from raftfs.server.state.queries.locked_listing import list_locked_versions
from raftfs.server.state.queries.path_history import EntryFilter, HistoryPage, PastVersion, PathHistory, Removal
from raftfs.server.state.queries.version_lookup import (
    HistoryTooLong,
    add_version_ids,
    find_versions,
    with_delete_marker_id,
    with_version_id,
)
from raftfs.server.state.reads.connection import ReadConnection
from raftfs.server.state.reads.entries import (
    require_directory,
)
from raftfs.server.state.reads.paging import check_page_limit
from raftfs.server.state.version_tables.kept_versions import (
    load_kept_usage,
    supports_kept_versions,
)
from raftfs.server.state.version_tables.locked_versions import LockedVersion
from raftfs.server.state.version_tables.version_ids import load_versioning


def list_path_history(
    db: ReadConnection, path: str, *, limit: int, before: int | None = None, shows: EntryFilter | None = None
) -> HistoryPage:
    """Return up to ``limit`` versions of a path that are older than the revision ``before``, newest first."""
    return PathHistory(db, db.newest_revision(), shows).read_page(path, limit, before)


def list_key_history(
    db: ReadConnection,
    path: str,
    *,
    limit: int,
    prefix: str = "",
    after: str = "",
    before: int | None = None,
    shows: EntryFilter | None = None,
) -> KeyHistoryPage:
    """Return the versions of all files below a directory; see ``read_key_history``."""
    return read_key_history(db, path, prefix, after, before, limit, db.newest_revision(), shows)


def find_version_by_id(
    db: ReadConnection, path: str, version_id: str, shows: EntryFilter | None = None
) -> PastVersion | Removal | None:
    """Return the version or delete marker of a path that has this ID, if any. It has the ID that S3 shows. Raises
    MalformedSetting, and InvalidRequest if the history is too long to search."""
    rules = db.rules()
    try:
        found = find_versions(db, db.newest_revision(), path, [version_id], rules).get(version_id)
    except HistoryTooLong as error:
        raise InvalidRequest(str(error)) from None
    if found is None or (shows is not None and not shows(path, found.entry)):
        return None
    versioning = load_versioning(db, path)
    if found.entry in FormerBucketEntries(db, path, versioning):
        return None
    if isinstance(found.entry, Removal):
        return with_delete_marker_id(found.entry, versioning)
    version = found.entry.to_past_version(db, path)
    return replace(version, stat=with_version_id(version.stat, versioning))


def fill_version_ids(db: ReadConnection, versions: list[PastVersion], removals: list[Removal]) -> None:
    """Give the items of a page of the history the IDs that S3 shows. Raises MalformedSetting."""
    add_version_ids(db, db.newest_revision(), versions, removals)


def read_deleted_entries(
    db: ReadConnection, path: str, *, limit: int, after: str = "", shows: EntryFilter | None = None
) -> KeyHistoryPage:
    """List a directory's deleted entries by name; see ``list_deleted_entries``. Raises NotFound, NotADirectory."""
    directory = require_directory(db, path, None)
    return list_deleted_entries(db, directory.inode, path, after, limit, db.newest_revision(), shows)


def read_recent_deletions(
    db: ReadConnection, path: str, *, limit: int, before: int | None = None, shows: EntryFilter | None = None
) -> HistoryPage:
    """List the deletions in a subtree, newest first. Raises NotFound, NotADirectory."""
    require_directory(db, path, None)
    return list_recent_deletions(db, path, before, limit, db.newest_revision(), shows)


def read_locked_versions(
    db: ReadConnection, path: str, *, limit: int, cursor: str | None = None, shows: EntryFilter | None = None
) -> tuple[list[LockedVersion], str | None]:
    """Return a page of the locked versions at or below ``path``; see ``list_locked_versions``."""
    check_page_limit(limit)
    return list_locked_versions(db, path, cursor, limit, db.newest_revision(), shows)


def read_kept_usage(db: ReadConnection, path: str) -> tuple[int, int]:
    """Return the number and size of the kept versions below ``path``, which need not exist."""
    return load_kept_usage(db, path) if supports_kept_versions(db) else (0, 0)


def list_events(db: ReadConnection, since: int) -> list[Event]:
    """Return a page of the events after revision ``since``, oldest first. Raises Pruned, InvalidRequest."""
    return read_events(db, since, db.newest_revision())
