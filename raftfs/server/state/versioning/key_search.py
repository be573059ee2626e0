"""Finds the next key that a keeping job visits, in bounded steps.

A key is a path relative to the job's directory, and keys are visited in the order of their characters. The key that
follows ``after`` is an entry of one of few directories: the job's own, or one whose key is a prefix of ``after``. Each
of those paths can have referred to any number of directories over time, so the search can pause between two of them.

It may also return a key at which no file ever was, which is harmless: that key has no versions to keep.
"""

import sqlite3
from typing import Final

import msgspec

from raftfs.common import paths
from raftfs.server.state.queries.path_history import walk_bindings
from raftfs.server.state.storage.schema import INTEGER_MAX
from raftfs.server.state.tables.name_ends import Unlinked, next_unlinked_name, supports_name_ends
from raftfs.server.state.version_tables.retained_versions import next_retained_path

_NEXT_NAME_SQL: Final = (
    "SELECT name FROM dirent WHERE parent = :parent AND name > :after UNION ALL"
    " SELECT name FROM dirent_past WHERE parent = :parent AND name > :after ORDER BY name LIMIT 1"
)


class KeySearch(msgspec.Struct, array_like=True):
    """The state of a search, from the longest prefix of ``after`` to the empty one.

    ``length``: of the prefix to examine next; -1 at the end. ``seek``: of its directories, those that it became before
    this revision are left. ``found``: the lowest key so far.
    """

    length: int
    seek: int = INTEGER_MAX
    found: str | None = None

    @property
    def is_finished(self) -> bool:
        return self.length < 0


def continue_key_search(
    db: sqlite3.Connection, search: KeySearch, top: str, after: str, first: int, rows_max: int
) -> int:
    """Advance the search below the directory ``top`` by about ``rows_max`` rows, and return their number. Directories
    that were gone before the revision ``first`` are left out."""
    rows = 0
    while not search.is_finished and rows < rows_max:
        length = search.length
        prefix = after[:length]
        is_inside = not length or after[length : length + 1] == "/"
        # A slash sorts after "-" and ".", so the entries of "a" come between "a.txt" and "a0".
        if is_inside or (after[length : length + 1] < "/" and not prefix.endswith("/")):
            start = after[length:].removeprefix("/") if is_inside else ""
            rows += _search_directories(db, search, top, prefix, start, first, rows_max - rows)
            if search.seek != INTEGER_MAX:
                break
        # Whatever a directory around this one still contains comes later.
        search.length = -1 if is_inside and search.found is not None else length - 1
    if search.is_finished:
        root = top.rstrip("/")
        if (retained := next_retained_path(db, f"{root}/{after}\0", f"{root}0")) is not None:
            _offer(search, retained[len(root) + 1 :])
    return rows


def _search_directories(
    db: sqlite3.Connection, search: KeySearch, top: str, prefix: str, start: str, first: int, rows_max: int
) -> int:
    """Offer the first name after ``start`` in each directory that had the key ``prefix``. Set ``search.seek`` if some
    are left. Return the number of rows, in which the current directories count as one."""
    seek = search.seek
    search.seek = INTEGER_MAX
    rows = 1
    directory = paths.join(top, prefix) if prefix else top
    only = None
    # ``name_end`` has the names of all times, of which a job for a recent change needs few.
    if first == 0 and supports_name_ends(db):
        only = Unlinked.TREE
        if (name := next_unlinked_name(db, directory, start)) is not None:
            _offer(search, f"{prefix}/{name}" if prefix else name)
    for binding, is_ancestor in walk_bindings(db, directory, seek, only):
        if binding.until < first:
            break
        if rows > rows_max and binding.until < seek:
            search.seek = binding.until
            break
        rows += binding.until != INTEGER_MAX
        if is_ancestor:
            continue
        if (row := db.execute(_NEXT_NAME_SQL, {"parent": binding.inode, "after": start}).fetchone()) is not None:
            _offer(search, f"{prefix}/{row[0]}" if prefix else row[0])
    return rows


def _offer(search: KeySearch, key: str) -> None:
    if search.found is None or key < search.found:
        search.found = key
