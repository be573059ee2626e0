"""The paths that a backup has to read from the cluster, because they may differ from those in its base."""

import sqlite3
from collections.abc import AsyncIterator, Iterable, Iterator
from typing import Final, NamedTuple
from urllib.parse import quote

from raftfs import limits
from raftfs.client import AsyncClient
from raftfs.client.http.request import Request
from raftfs.client.threads import run_in_thread
from raftfs.common import paths
from raftfs.errors import BadAnswer
from raftfs.models import version_export as shapes

_END: Final = "\x7f"  # follows every key, as all begin with a slash or a NUL


class KeyRange(NamedTuple):
    """The sort keys [``start``, ``stop``) of either a ``path`` itself, or of everything below it."""

    start: str
    stop: str
    path: str
    is_below: bool


class ChangedPaths:
    """A set of single paths and subtrees, in a temporary database that spills to disk. Methods block."""

    def __init__(self) -> None:
        self._db = sqlite3.connect("", check_same_thread=False)
        self._db.execute(
            "CREATE TABLE changed (is_tree_order INTEGER, start BLOB, stop BLOB, path TEXT, is_below INTEGER,"
            " PRIMARY KEY (is_tree_order, start, stop DESC)) WITHOUT ROWID"
        )

    def add_paths(self, changed: Iterable[str]) -> None:
        for path in changed:
            if _fits_into_url(path):
                self._add(path, is_below=False)
            else:
                self.add_trees([path])

    def add_trees(self, tops: Iterable[str]) -> None:
        for path in tops:
            top = next(one for one in (path, *paths.ancestors(path)) if _fits_into_url(one))
            self._add(top, is_below=False)
            self._add(top, is_below=True)

    def _add(self, path: str, *, is_below: bool) -> None:
        for is_tree_order, key, separator in ((True, paths.tree_order_key(path), "\0"), (False, path, "/")):
            if not is_below:
                start, stop = key, f"{key}\0"
            elif path == paths.ROOT:
                start, stop = f"{key}\0", _END
            else:
                start, stop = key + separator, key + chr(ord(separator) + 1)
            row = (is_tree_order, start.encode(), stop.encode(), path, is_below)
            self._db.execute("INSERT OR IGNORE INTO changed VALUES (?, ?, ?, ?, ?)", row)

    def ranges(self, *, is_tree_order: bool) -> Iterator[KeyRange]:
        """Yield disjoint ranges, in the order of the tree or in the byte order of paths."""
        query = "SELECT start, stop, path, is_below FROM changed WHERE is_tree_order = ? ORDER BY start, stop DESC"
        covered_until = b""
        for start, stop, path, is_below in self._db.execute(query, (is_tree_order,)):
            if start >= covered_until:
                covered_until = stop
                yield KeyRange(start.decode(), stop.decode(), path, bool(is_below))

    def close(self) -> None:
        self._db.close()


def _fits_into_url(path: str) -> bool:
    """A move can also make a path longer than any that a request may name."""
    if len(path) * 12 <= limits.EXPORT_PATHS_BYTES_MAX:  # four bytes per character, and three characters per byte
        return True
    return len(path.encode()) <= limits.PATH_BYTES_MAX and len(quote(path, safe="")) <= limits.EXPORT_PATHS_BYTES_MAX


async def read_latest_cursor(client: AsyncClient) -> str:
    """Return the position behind the latest change without an event."""
    return (await _fetch_page(client, {})).cursor


async def add_reported_changes(
    client: AsyncClient,
    changed: ChangedPaths,
    since: int,
    until: int,
    *,
    cursor: str | None = None,
    copied: ChangedPaths | None = None,
) -> None:
    """Add the changes of the revisions (``since``, ``until``], and those without an event that follow ``cursor``. Add
    the sources of copies to ``copied``. Raises Pruned if the cluster no longer knows them all."""
    async for page in iter_change_pages(client, since, until, cursor):
        await run_in_thread(_add_page, page, changed, copied)


async def iter_change_pages(
    client: AsyncClient, since: int, until: int, cursor: str | None
) -> AsyncIterator[shapes.ChangedPaths]:
    while True:
        query = {"since": str(since), "until": str(until)}
        if cursor is not None:
            query["after"] = cursor
        page = await _fetch_page(client, query)
        yield page
        if not page.has_more:
            return
        if page.revision == since and cursor in (None, page.cursor):
            raise BadAnswer(f"the list of changes does not advance beyond revision {since}")
        since = page.revision
        cursor = cursor and page.cursor


def _add_page(page: shapes.ChangedPaths, changed: ChangedPaths, copied: ChangedPaths | None) -> None:
    # Parents can be created implicitly, and record when their names have changed.
    directories = {one for path in (*page.paths, *page.trees) for one in paths.ancestors(path)}
    changed.add_paths(directories.union(page.paths))
    changed.add_trees(page.trees)
    if copied is not None:
        copied.add_trees(page.copied)


async def _fetch_page(client: AsyncClient, query: dict[str, str]) -> shapes.ChangedPaths:
    return await client._fetch_json(Request("GET", "/v1/export/changes", query=query), shapes.ChangedPaths)
