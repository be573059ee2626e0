"""Finds the old versions in buckets, to measure them and to nominate the oldest expendable ones.

No index leads from a version to its path, so this walks all present and past names of a bucket; never call it on the
event loop. The walk spans many transactions, so its results are only hints.
"""

from __future__ import annotations

import heapq
from collections import defaultdict
from collections.abc import Iterable, Iterator
from operator import attrgetter
from typing import Final, NamedTuple

from raftfs.server.state.commands import NominatedVersion
from raftfs.server.state.history.expendable import is_expendable_bucket
from raftfs.server.state.reader import Reader
from raftfs.server.state.storage.schema import INTEGER_MAX, ROOT_INODE
from raftfs.server.state.table_scan import scan_table

_NAME_TABLES: Final = (
    ("dirent", "name", f"name, inode, rev_from, {INTEGER_MAX} AS rev_to, 0 AS ended_ms, 0 AS gone"),
    ("dirent_past", "name, rev_from", "name, inode, rev_from, rev_to, ended_ms, gone"),
)
"""Each table with its key within a directory, and the first columns of ``_Row``."""
_ROWS_SQL: Final = f"""
    SELECT d.*, v.content, v.size, v.rev_from, {INTEGER_MAX}, 0 FROM ({{names}}) d CROSS JOIN version v USING (inode)
    WHERE v.content IS NULL OR (:files AND min(d.rev_to, :until) < {INTEGER_MAX}) UNION ALL
    SELECT d.*, v.content, v.size, v.rev_from, v.rev_to, v.ended_ms
    FROM ({{names}}) d CROSS JOIN version_past v USING (inode) WHERE :files AND v.content IS NOT NULL"""


class _Row(NamedTuple):
    """A name, and one version of its inode. What has not ended has INTEGER_MAX as its end."""

    name: str
    inode: int
    name_from: int
    name_to: int
    name_ended_ms: int
    gone: int
    content: int | None
    size: int
    rev_from: int
    rev_to: int
    ended_ms: int


class PathSpan(NamedTuple):
    """``inode`` had ``path`` during the revisions [``since``, ``until``). ``is_deleted``: it then was not moved, and
    has not been restored."""

    path: str
    inode: int
    since: int
    until: int
    ended_ms: int
    is_deleted: bool

    def child(self, row: _Row) -> PathSpan:
        path = f"{self.path}/{row.name}"
        since = max(self.since, row.name_from)
        if row.name_to <= self.until:
            return PathSpan(path, row.inode, since, row.name_to, row.name_ended_ms, bool(row.gone))
        return PathSpan(path, row.inode, since, self.until, self.ended_ms, self.is_deleted)


class OldVersion(NamedTuple):
    """The version ``revision`` of a file, which was at ``path`` during the revisions [``since``, ``until``). If it was
    neither replaced nor deleted then, it lived on elsewhere."""

    until: int
    inode: int
    revision: int
    since: int
    path: str
    content: int
    size: int
    ended_ms: int
    is_replaced: bool
    is_deleted: bool

    @property
    def has_ended(self) -> bool:
        return self.is_replaced or self.is_deleted


class Candidate(NamedTuple):
    version: NominatedVersion
    size: int


_ROOT: Final = PathSpan("", ROOT_INODE, 0, INTEGER_MAX, 0, is_deleted=False)


def list_bucket_spans(reader: Reader) -> list[PathSpan]:
    """Return the top-level directories, including those that were deleted or renamed."""
    return [_ROOT.child(row) for row in _iter_rows(reader, _ROOT, with_files=False)]


def iter_old_versions(reader: Reader, bucket: PathSpan) -> Iterator[OldVersion]:
    """Yield each version once for each path in the bucket that it has left."""
    stack = [(bucket, _iter_rows(reader, bucket))]  # directories can be nested too deeply for recursion
    while stack:
        directory, rows = stack[-1]
        row = next(rows, None)
        if row is None:
            stack.pop()
            continue
        span = directory.child(row)
        if row.content is None:
            stack.append((span, _iter_rows(reader, span)))
        elif row.rev_from < span.until and row.rev_to > span.since:
            is_replaced = row.rev_to <= span.until
            yield OldVersion(
                until=min(row.rev_to, span.until),
                inode=row.inode,
                revision=row.rev_from,
                since=max(row.rev_from, span.since),
                path=span.path,
                content=row.content,
                size=row.size,
                ended_ms=row.ended_ms if is_replaced else span.ended_ms,
                is_replaced=is_replaced,
                is_deleted=span.is_deleted and not is_replaced,
            )


def _iter_rows(reader: Reader, directory: PathSpan, *, with_files: bool = True) -> Iterator[_Row]:
    """Yield the subdirectories, and the versions of files other than the current ones."""
    values = {"parent": directory.inode, "since": directory.since, "until": directory.until, "files": with_files}
    for table, key, columns in _NAME_TABLES:
        names = f"SELECT {columns} FROM {table} WHERE {{batch}} AND +rev_from < :until AND +rev_to > :since"
        rows = scan_table(reader, table, key, _ROWS_SQL.format(names=names), lambda: values, "parent = :parent")
        yield from map(_Row._make, rows)


def find_oldest_candidates(reader: Reader, after: NominatedVersion | None, limit: int) -> list[Candidate]:
    """Return the first ``limit`` versions in expendable buckets that ended ``after`` another one, oldest first."""
    expendable = [one for one in list_bucket_spans(reader) if reader.run_query(is_expendable_bucket, one.inode)]

    def walk() -> Iterator[OldVersion]:
        for bucket in expendable:
            yield from iter_old_versions(reader, bucket)

    order = attrgetter("until", "inode", "revision")
    start = (0, 0, 0) if after is None else order(after)
    oldest = heapq.nsmallest(limit, (one for one in walk() if one.has_ended and order(one) > start), key=order)
    moved = {(one.inode, one.revision) for one in oldest if one.since > one.revision}
    earlier = _find_earlier_paths(walk(), moved) if moved else {}
    candidates = []
    for one in oldest:
        all_paths = [*earlier.get((one.inode, one.revision), []), one.path]
        candidates.append(Candidate(NominatedVersion(one.inode, one.revision, one.until, all_paths), one.size))
    return candidates


def _find_earlier_paths(
    versions: Iterable[OldVersion], wanted: set[tuple[int, int]]
) -> dict[tuple[int, int], list[str]]:
    """Map the ``wanted`` inodes and revisions to the paths from which these versions were moved, oldest first."""
    left = defaultdict[tuple[int, int], list[OldVersion]](list)
    for one in versions:
        if not one.has_ended and (one.inode, one.revision) in wanted:
            left[one.inode, one.revision].append(one)
    return {key: [one.path for one in sorted(found, key=attrgetter("until"))] for key, found in left.items()}
