"""Pages of files and versions with their chunks, for backups and replication."""

from collections.abc import Container, Iterator, Sequence

from raftfs import limits
from raftfs.common import paths
from raftfs.common.revisions import StoreRevision
from raftfs.errors import NotFound, Pruned
from raftfs.server.state.queries.events import Event
from raftfs.server.state.queries.export import ExportedEntry, ExportPage, SubtreeExport
from raftfs.server.state.queries.listing import (
    TreeView,
    cursor_revision,
)
from raftfs.server.state.queries.path_history import EntryFilter
from raftfs.server.state.queries.version_export import VersionExport, VersionExportPage, VersionExportRequest
from raftfs.server.state.reads.connection import ReadConnection
from raftfs.server.state.reads.entries import (
    find_outside_tree,
)
from raftfs.server.state.reads.history import (
    list_events,
)
from raftfs.server.state.reads.paging import check_page_limit, require_cursor_revision
from raftfs.server.state.reads.standby import (
    is_standby_read_only,
    read_standby_marker,
)
from raftfs.server.state.storage.packs import (
    CorruptContent,
)


def export_subtree(
    db: ReadConnection,
    path: str,
    *,
    limit: int,
    cursor: str | None = None,
    revision: StoreRevision | None = None,
    since: int | None = None,
    lost: Container[int] = (),
    placeholders: bool = False,
) -> ExportPage:
    """Return a page of a subtree with each file's chunks; see ``SubtreeExport`` for the last arguments. All
    pages show the first one's revision. Raises NotFound, CorruptContent, InvalidRequest (bad limit, cursor or
    revision)."""
    check_page_limit(limit)
    if cursor is not None:
        revision = require_cursor_revision(cursor_revision(cursor), revision)
    addressed = find_outside_tree(db, path, revision)
    at = None if addressed else db.resolve_revision(revision)
    shown = db.visible_revision() if revision is None else revision
    export = SubtreeExport(path, at, shown, since, lost=lost, placeholders=placeholders)
    found = addressed or export.find(TreeView(db, at, placeholders=placeholders), path)
    if found is None:
        raise NotFound(f"{path} does not exist")
    return export.read(db, found, cursor, limit)


def export_selected(
    db: ReadConnection,
    selected: Sequence[str],
    revision: StoreRevision | None,
    since: int | None,
    lost: Container[int] = (),
) -> ExportPage:
    """Like ``export_subtree``, for single entries; see ``SubtreeExport.read_entries``."""
    at = db.resolve_revision(revision)
    shown = db.visible_revision() if revision is None else revision
    return SubtreeExport(paths.ROOT, at, shown, since, lost=lost).read_entries(db, selected)


def export_histories(
    db: ReadConnection,
    request: VersionExportRequest,
    revision: StoreRevision | None = None,
    lost: Container[int] = (),
    shows: EntryFilter | None = None,
) -> VersionExportPage:
    """Return a page of histories; see ``VersionExport``."""
    check_page_limit(request.limit)
    at = db.resolve_revision(revision)
    newest = db.newest_revision()
    stored = read_standby_marker(db) if is_standby_read_only(db) else None
    standby_paths = [] if stored is None else stored.marker.paths
    return VersionExport(db, request, at, newest if at is None else at, newest, lost, standby_paths, shows).read()


def export_changed_small_files(db: ReadConnection, path: str, since: int, until: int) -> ExportPage:
    """Return every retained version of the small files under ``path`` written in the revisions (since, until], with
    its bytes. A full page stops early, at its ``revision``. Raises the same errors as ``list_events``."""
    entries: list[ExportedEntry] = []
    size = 0
    for event in list_events(db, since):
        if event.revision > until or size >= limits.PAGE_BYTES_MAX:
            break
        for found in _export_small_files_of(db, event, path):
            if found.data is None:
                continue
            size += len(found.data)
            if size < 2 * limits.PAGE_BYTES_MAX:
                entries.append(found)
        since = event.revision
    return ExportPage(entries, None, since)


def _export_small_files_of(db: ReadConnection, event: Event, top: str) -> Iterator[ExportedEntry]:
    """Yield the small files under ``top`` that an event wrote, as far as they can still be read."""
    for change in event.changes:
        is_small_file = not change.is_directory and change.size <= limits.INLINE_BYTES_MAX
        is_written = change.kind in ("created", "modified", "metadata")
        if not (is_small_file and is_written and paths.is_inside(change.path, top)):
            continue
        try:
            page = export_subtree(db, change.path, limit=1, revision=StoreRevision(event.revision), since=0)
        except NotFound, Pruned, CorruptContent:  # the client fetches omitted files itself
            continue
        yield page.entries[0]
