"""Pages of a directory's entries, in path order or in S3 key order."""

from collections.abc import Sequence

from msgspec.structs import replace

from raftfs.common.revisions import StoreRevision
from raftfs.server.state.commands import (
    Page,
)
from raftfs.server.state.queries.listing import (
    KeyPage,
    KeyWalk,
    ListingQuery,
    PathOrderWalk,
    RestrictedTreeView,
    TreeView,
    decode_listing_cursor,
    read_listing_page,
    read_s3_key_page,
)
from raftfs.server.state.reads.connection import ReadConnection
from raftfs.server.state.reads.entries import (
    has_directory_times,
    require_directory,
)
from raftfs.server.state.reads.paging import check_page_limit, require_cursor_revision
from raftfs.server.state.tables.directory_times import with_names_changed
from raftfs.server.state.tables.public_flags import PublicFlags


def list_entries(
    db: ReadConnection,
    path: str,
    *,
    limit: int,
    cursor: str | None = None,
    recursive: bool = False,
    glob: str | None = None,
    revision: StoreRevision | None = None,
    tops: Sequence[str] = (),
    placeholders: bool = False,
) -> Page:
    """Return a page of a directory's entries in path order. Pass its ``next`` as ``cursor`` to continue.

    All pages show the revision of the first. ``limit``: 1 to PAGE_ENTRIES_MAX; a page may be short or empty without
    being the last. ``glob``: a pattern for names or, with ``recursive``, for relative paths. ``tops``: the subtrees
    that the client may read (empty: all); see ``RestrictedTreeView``. ``placeholders``: see ``TreeView``. Raises
    NotFound, NotADirectory, and InvalidRequest for a bad limit, cursor, glob or revision.
    """
    check_page_limit(limit)
    query = ListingQuery(path, recursive, glob)
    requested = revision
    last: list[str] = []
    if cursor is not None:
        pinned, last = decode_listing_cursor(query, cursor)
        revision = require_cursor_revision(pinned, revision)
    shown = db.visible_revision() if revision is None else revision
    at = db.resolve_revision(revision)
    walk = PathOrderWalk(_tree_view(db, at, tops, placeholders=placeholders), query)
    directory = require_directory(db, path, at, placeholders=placeholders)
    page = without_ended_flags(db, read_listing_page(walk, query, directory.inode, last, limit, shown))
    if not (any(stat.is_directory for stat in page.entries) and has_directory_times(db, requested)):
        return page
    return replace(page, entries=[with_names_changed(db, stat) for stat in page.entries])


def list_key_page(
    db: ReadConnection,
    path: str,
    *,
    limit: int,
    recursive: bool,
    prefix: str = "",
    after: str | None = None,
    revision: StoreRevision | None = None,
    tops: Sequence[str] = (),
) -> KeyPage:
    """Return a page of a directory's entries in S3 key order; see ``KeyWalk``. Pass its ``next`` as ``after`` to
    continue. Without ``revision``, each page shows the then current state. Raises NotFound, NotADirectory, and
    InvalidRequest for a bad limit or revision."""
    check_page_limit(limit)
    shown = db.visible_revision() if revision is None else revision
    at = db.resolve_revision(revision)
    tree = _tree_view(db, at, tops)
    directory = tree.version(require_directory(db, path, at).inode)
    return read_s3_key_page(KeyWalk(tree, recursive=recursive), path, directory, prefix, after, limit, shown)


def without_ended_flags(db: ReadConnection, page: Page) -> Page:
    if not any(stat.is_public for stat in page.entries):
        return page
    flags = PublicFlags(db, page.revision)
    return replace(page, entries=[flags.apply(stat) for stat in page.entries])


def _tree_view(
    db: ReadConnection, revision: int | None, tops: Sequence[str], *, placeholders: bool = False
) -> TreeView:
    if tops:
        return RestrictedTreeView(db, revision, tops, placeholders=placeholders)
    return TreeView(db, revision, placeholders=placeholders)
