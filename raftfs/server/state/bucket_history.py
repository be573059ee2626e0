"""Finds the old versions in buckets, to measure them and to nominate the oldest expendable ones.

No index leads from a version to its path, so this walks all present and past names of a bucket; never call it on the
event loop. The walk spans many transactions, so its results are only hints.
"""

import heapq
import sqlite3
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping
from operator import attrgetter
from typing import Final, NamedTuple

from raftfs import limits
from raftfs.common import paths
from raftfs.server.state.commands import NominatedVersion
from raftfs.server.state.history.expendable import count_names, find_expendable_version, is_expendable_bucket
from raftfs.server.state.queries.protection import Deletion, Protections
from raftfs.server.state.reader import Reader
from raftfs.server.state.storage.cancellation import raise_if_read_cancelled
from raftfs.server.state.storage.schema import INTEGER_MAX, ROOT_INODE, load_meta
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
    ended_ms: int


pruning_order: Final = attrgetter("until", "inode", "revision")
"""The sort key of an ``OldVersion`` or a ``NominatedVersion``."""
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


def list_expendable_spans(reader: Reader) -> list[PathSpan]:
    return [one for one in list_bucket_spans(reader) if reader.run_query(is_expendable_bucket, one.inode)]


def find_oldest_candidates(
    reader: Reader, after: NominatedVersion | None, limit: int, bucket: str | None = None
) -> list[Candidate]:
    """Return the first ``limit`` versions that ended ``after`` another one, oldest first, in the expendable bucket of
    this name or in all."""
    expendable = list_expendable_spans(reader)
    searched = [one for one in expendable if bucket is None or one.path == f"/{bucket}"]
    start = (0, 0, 0) if after is None else pruning_order(after)
    later = (one for one in _walk(reader, searched) if one.has_ended and pruning_order(one) > start)
    return _nominate(reader, heapq.nsmallest(limit, later, key=pruning_order), expendable)


def find_freeing_candidates(reader: Reader, freed_by_content: Mapping[int, int]) -> dict[str, list[Candidate]]:
    """Return the last version of each of these contents, if it can be pruned: by the name of the bucket, oldest first.
    The size of each is what its content frees."""
    expendable = list_expendable_spans(reader)
    last: dict[int, OldVersion] = {}
    for one in _walk(reader, expendable):
        if one.has_ended and one.content in freed_by_content:
            last[one.content] = max(one, last.get(one.content, one), key=pruning_order)
    versions = sorted(last.values(), key=pruning_order)
    nominated = [one.version for one in _nominate(reader, versions, expendable)]
    by_key = {pruning_order(one): one for one in versions}
    found = defaultdict[str, list[Candidate]](list)
    step = limits.EXPENDABLE_BATCH_VERSIONS_MAX
    for start in range(0, len(nominated), step):
        raise_if_read_cancelled()
        for version in reader.run_query(select_prunable, nominated[start : start + step]):
            old = by_key[pruning_order(version)]
            bucket = paths.components(old.path)[0]
            found[bucket].append(Candidate(version, freed_by_content[old.content], old.ended_ms))
    return dict(found)


def select_prunable(db: sqlite3.Connection, versions: Iterable[NominatedVersion]) -> list[NominatedVersion]:
    """Return the nominations that fit into a command, and whose versions it would delete after the read window."""
    protections = Protections(db, load_meta(db), Deletion.EXPENDABLE, chunk_grace_s=0)
    return [one for one in versions if _is_prunable(db, one, protections)]


def _is_prunable(db: sqlite3.Connection, nominated: NominatedVersion, protections: Protections) -> bool:
    if count_names(nominated) > limits.EXPENDABLE_BATCH_NAMES_MAX:
        return False
    if any(len(path.encode()) > limits.PATH_BYTES_MAX for path in nominated.paths):  # possible after a move
        return False
    return find_expendable_version(db, nominated, protections) is not None


def _walk(reader: Reader, buckets: Iterable[PathSpan]) -> Iterator[OldVersion]:
    for bucket in buckets:
        yield from iter_old_versions(reader, bucket)


def _nominate(reader: Reader, versions: list[OldVersion], expendable: list[PathSpan]) -> list[Candidate]:
    moved = {(one.inode, one.revision) for one in versions if one.since > one.revision}
    earlier = _find_earlier_paths(_walk(reader, expendable), moved) if moved else {}
    candidates = []
    for one in versions:
        all_paths = [*earlier.get((one.inode, one.revision), []), one.path]
        nominated = NominatedVersion(one.inode, one.revision, one.until, all_paths)
        candidates.append(Candidate(nominated, one.size, one.ended_ms))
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
