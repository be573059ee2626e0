"""The states that a path has had, each with the revisions at which it began and ended. Pruning raises no error here."""

import sqlite3
from collections.abc import Iterator, Mapping
from typing import Final, NamedTuple

from raftfs import limits
from raftfs.common import buckets, paths
from raftfs.server.state.storage.schema import INTEGER_MAX, ROOT_INODE
from raftfs.server.state.tables.namespace import PRUNED_INODE, VERSION_COLUMNS, VersionRow, decode_record
from raftfs.server.state.tables.public_flags import PublicFlags
from raftfs.server.state.version_tables.retained_versions import find_retained_version_at

_NAME: Final = "parent = :parent AND name = :name"


class PathState(NamedTuple):
    """What ``path`` had during the revisions [``since``, ``until``). ``version`` is None if the path did not exist, or
    if its version is pruned; only then is ``inode`` not None. ``named``: since when the path referred to that inode.
    ``parent_named``: the same for its parent directory."""

    path: str
    inode: int | None
    version: VersionRow | None
    since: int
    until: int
    named: int = 0
    parent_named: int = 0
    is_public: bool = False

    @property
    def is_absent(self) -> bool:
        return self.inode is None

    @property
    def is_pruned(self) -> bool:
        return self.inode is not None and self.version is None

    @property
    def is_directory(self) -> bool:
        return self.version is not None and self.version.is_directory

    @property
    def is_bucket(self) -> bool:
        return self.is_directory and buckets.is_bucket_path(self.path)

    @property
    def metadata(self) -> dict[str, str]:
        """The metadata, without the configuration of a bucket."""
        return buckets.without_reserved_keys(self._stored_metadata) if self.is_bucket else self._stored_metadata

    @property
    def configuration(self) -> dict[str, str]:
        return buckets.reserved_part(self._stored_metadata) if self.is_bucket else {}

    @property
    def _stored_metadata(self) -> dict[str, str]:
        return {} if self.version is None else decode_record(self.version.metadata).metadata

    def has_same_data(self, other: PathState) -> bool:
        """Return True for two directories, or for files that share their content, as a restored version does."""
        one, two = self.version, other.version
        return one is not None and two is not None and (one.content, one.size) == (two.content, two.size)

    def is_equivalent(self, other: PathState) -> bool:
        """Return True if this state is what an undo makes of ``other``. An undo never publishes."""
        if self.version is None or other.version is None:
            return self.is_absent and other.is_absent
        if self.is_public and not other.is_public:
            return False
        has_same_type = self.version.content_type == other.version.content_type
        return self.has_same_data(other) and has_same_type and self.metadata == other.metadata


def state_at(db: sqlite3.Connection, path: str, at: int) -> PathState:
    state = _find_state(db, path, at)
    if state.version is not None and PublicFlags(db, at).is_set(path, state.version):
        return state._replace(is_public=True)
    return state


def _find_state(db: sqlite3.Connection, path: str, at: int) -> PathState:
    inode, named, parent_named, until = ROOT_INODE, 0, 0, INTEGER_MAX
    for name in paths.components(path):
        key = {"parent": inode, "name": name, "at": at}
        row = _last_row(db, "dirent", "inode, rev_from", _NAME, key)
        if row is None or row[-1] <= at:
            since = max(named, 0 if row is None else row[-1])
            return PathState(path, None, None, since, min(until, _next_start(db, "dirent", _NAME, key)))
        inode, named, parent_named, until = row[0], max(named, row[1]), named, min(until, row[-1])
        if inode == PRUNED_INODE:
            return PathState(path, inode, find_retained_version_at(db, path, at), named, until, named, parent_named)
    key = {"inode": inode, "at": at}
    row = _last_row(db, "version", VERSION_COLUMNS, "inode = :inode", key)
    if row is not None and row[-1] > at:
        version, since, end = VersionRow._make(row[:-1]), row[1], row[-1]
        return PathState(path, inode, version, max(named, since), min(until, end), named, parent_named)
    since, end = 0 if row is None else row[-1], _next_start(db, "version", "inode = :inode", key)
    retained = find_retained_version_at(db, path, at)
    return PathState(path, inode, retained, max(named, since), min(until, end), named, parent_named)


def _last_row(
    db: sqlite3.Connection, table: str, columns: str, where: str, key: Mapping[str, object]
) -> tuple[int, ...] | None:
    """Return the last live or past row that started by revision ``:at``, followed by the revision at which it ended."""
    row: tuple[int, ...] | None = db.execute(
        f"SELECT {columns}, {INTEGER_MAX} FROM {table} WHERE {where} AND rev_from <= :at UNION ALL"
        f" SELECT {columns}, rev_to FROM {table}_past WHERE {where} AND rev_from <= :at ORDER BY rev_from DESC LIMIT 1",
        key,
    ).fetchone()
    return row


def _next_start(db: sqlite3.Connection, table: str, where: str, key: Mapping[str, object]) -> int:
    row = db.execute(
        f"SELECT rev_from FROM {table} WHERE {where} AND rev_from > :at UNION ALL"
        f" SELECT rev_from FROM {table}_past WHERE {where} AND rev_from > :at ORDER BY rev_from LIMIT 1",
        key,
    ).fetchone()
    return INTEGER_MAX if row is None else int(row[0])


def walk_names(
    db: sqlite3.Connection, top: str, at: int, last: list[str] | None, *, children_first: bool
) -> Iterator[list[str]]:
    """Yield the path components below ``top`` of each entry at revision ``at``, and [] for ``top`` itself. Continue
    after the entry ``last``, unless that is None."""
    names, inodes = [*(last or ())], [state_at(db, top, at).inode]
    if inodes[0] is None:
        return
    for name in names:
        row = _last_row(db, "dirent", "inode, rev_from", _NAME, {"parent": inodes[-1], "name": name, "at": at})
        inodes.append(None if row is None else row[0])
    if last is None and not children_first:
        yield []
    after, is_leaving = "", last is not None and children_first
    while True:
        if is_leaving:
            if not names:
                return
            after, _ = names.pop(), inodes.pop()
        row = db.execute(
            "SELECT name, inode FROM dirent WHERE parent = :parent AND name > :after AND rev_from <= :at UNION ALL"
            " SELECT name, inode FROM dirent_past"
            " WHERE parent = :parent AND name > :after AND rev_from <= :at AND rev_to > :at ORDER BY name LIMIT 1",
            {"parent": inodes[-1], "after": after, "at": at},
        ).fetchone()
        is_leaving = row is None
        if row is not None:
            after, names, inodes = "", [*names, row[0]], [*inodes, row[1]]
        if is_leaving == children_first:
            yield [*names]


def find_last_change_in_subtree(db: sqlite3.Connection, inode: int) -> tuple[int, int]:
    """Return the number of entries at and below an inode, up to COPY_ENTRIES_MAX, and when these last changed."""
    count, changed = db.execute(
        "WITH RECURSIVE tree (inode, named) AS (SELECT ?, 0 UNION ALL"
        " SELECT dirent.inode, rev_from FROM tree CROSS JOIN dirent ON parent = tree.inode LIMIT ?)"
        " SELECT count(*), max(max(named, rev_from,"
        " coalesce((SELECT max(rev_to) FROM dirent_past WHERE parent = tree.inode), 0)))"
        " FROM tree CROSS JOIN version USING (inode)",
        (inode, limits.COPY_ENTRIES_MAX),
    ).fetchone()
    return count, changed


def last_changes_of_children(db: sqlite3.Connection, inode: int) -> list[int]:
    """Return the revision at which each of a directory's first entries was last written or given its name."""
    query = (
        "SELECT max(dirent.rev_from, version.rev_from) FROM dirent CROSS JOIN version USING (inode)"
        " WHERE parent = ? LIMIT ?"
    )
    return [row[0] for row in db.execute(query, (inode, limits.UNDO_PAGE_PATHS_MAX))]
