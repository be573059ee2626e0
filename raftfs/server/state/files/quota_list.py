"""Paginated listing of quotas.

There is no index from a directory to its path, so the tree is walked in path order, with a bounded number of entries
per page. A page may therefore be short or empty even though more pages follow.
"""

import sqlite3
from collections.abc import Iterator, Sequence
from typing import Any, Final, NamedTuple

from raftfs import limits
from raftfs.common import paths
from raftfs.server.state.commands import Quota
from raftfs.server.state.files.quotas import load_quota
from raftfs.server.state.tables import namespace

_QUERY_COST_ENTRIES: Final = 20  # a query takes as long as reading about this many names


def list_quotas(db: sqlite3.Connection, roots: Sequence[str], after: str, limit: int) -> tuple[list[Quota], str | None]:
    """Return up to ``limit`` quotas at and below ``roots`` that follow the path ``after`` ("": from the start), and the
    next page's ``after`` (None at the end). No root may be inside another."""
    found = list[Quota]()
    if db.execute("SELECT 1 FROM quota LIMIT 1").fetchone() is None:
        return found, None
    for scanned, (path, may_have) in enumerate(walk_quota_candidates(db, roots, after)):
        if len(found) >= limit or scanned >= limits.PAGE_SCAN_ENTRIES_MAX:
            return found, after
        after = path
        quota = load_quota(db, path) if may_have else None
        if quota is not None and (quota.files_max, quota.bytes_max) != (None, None):
            found.append(quota)
    return found, None


def walk_quota_candidates(db: sqlite3.Connection, roots: Sequence[str], after: str) -> Iterator[tuple[str, bool]]:
    """Yield (path, may have a quota) for all paths at and below ``roots`` after ``after``, which need not exist."""
    last = after.split("/") if after else []
    for root in sorted(roots, key=lambda path: path.split("/")):
        is_resumed = after != "" and paths.is_inside(after, root)
        found = namespace.find(db, root) if is_resumed or root.split("/") > last else None
        if found is None:
            continue
        if not is_resumed:
            yield root, True
        visited = paths.components(after)[len(paths.components(root)) :] if is_resumed else []
        stack = _rebuild_walk_stack(db, found.inode, root.rstrip("/"), visited)
        while stack:
            above, names = stack[-1]
            row = next(names, None)
            if row is None:
                stack.pop()
                continue
            name, inode, has_quota, has_names = row
            yield f"{above}/{name}", has_quota
            if has_names:
                stack.append((f"{above}/{name}", _entries_after(db, inode, "")))


def _rebuild_walk_stack(
    db: sqlite3.Connection, inode: int, above: str, visited: list[str]
) -> list[tuple[str, Iterator[Any]]]:
    """Rebuild the stack for resuming a walk of the directory ``inode`` after the path components ``visited``."""
    stack = []
    for name in visited:
        stack.append((above, _entries_after(db, inode, name)))
        child = namespace.lookup_inode(db, inode, name)
        if child is None:
            return stack
        inode, above = child, f"{above}/{name}"
    return [*stack, (above, _entries_after(db, inode, ""))]


def _entries_after(db: sqlite3.Connection, directory: int, after: str) -> Iterator[Any]:
    """Return (name, inode, has a quota, has entries) for each entry whose name sorts after ``after``."""
    return db.execute(
        "SELECT name, inode, EXISTS (SELECT 1 FROM quota WHERE inode = d.inode),"
        " EXISTS (SELECT 1 FROM dirent WHERE parent = d.inode)"
        " FROM dirent d WHERE parent = ? AND name > ? ORDER BY name",
        (directory, after),
    )


class UnsearchedNames(NamedTuple):
    """The names after ``after`` in the directory with this inode and path."""

    inode: int
    path: str
    after: str = ""


def search_quota_paths(db: sqlite3.Connection, pending: list[UnsearchedNames], entries_max: int) -> list[str]:
    """Continue a search for about ``entries_max`` names, update ``pending``, and return the paths with a quota. This is
    several times faster than ``list_quotas``, because the results need no order, so SQLite can skip all files."""
    found = []
    while pending and entries_max > 0:
        inode, path, after = pending.pop()
        names = "SELECT name, inode FROM dirent WHERE parent = ? AND name > ? ORDER BY name LIMIT ?"
        page = (inode, after, entries_max)
        count, last = db.execute(f"SELECT count(*), max(name) FROM ({names})", page).fetchone()
        if count == entries_max:
            pending.append(UnsearchedNames(inode, path, last))
        rows = db.execute(
            f"SELECT name, inode, inode IN (SELECT inode FROM quota) AS has_quota FROM ({names}) d"
            " WHERE has_quota OR EXISTS (SELECT 1 FROM dirent WHERE parent = d.inode)",
            page,
        )
        for name, child, has_quota in rows.fetchall():
            pending.append(UnsearchedNames(child, paths.join(path, name)))
            if has_quota:
                found.append(paths.join(path, name))
        entries_max -= count + _QUERY_COST_ENTRIES
    return found
