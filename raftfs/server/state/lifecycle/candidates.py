"""Walks a directory's present and past paths, and skips in SQL those that are too new for any rule.

The walk is depth first, in the order of names. A *position* in it is a key. ``a/b`` follows the file of that name and
precedes the directory; ``a/b/`` follows everything in that directory.

The paths with kept versions come last, because the history may no longer have their names. Their positions start with a
slash.
"""

from __future__ import annotations

import sqlite3
from collections.abc import Iterator, Sequence
from itertools import groupby
from operator import itemgetter
from typing import Any, Final, NamedTuple

from raftfs import limits, paths
from raftfs.server.state.lifecycle.selection import Selection
from raftfs.server.state.lifecycle_records import Lifecycle, LifecycleRule
from raftfs.server.state.queries.path_history import name_bindings
from raftfs.server.state.storage.cancellation import raise_if_read_cancelled
from raftfs.server.state.storage.kept_versions import next_kept_path, oldest_kept_rows
from raftfs.server.state.storage.namespace import PRUNED_INODE, VersionRow
from raftfs.server.state.storage.schema import INTEGER_MAX, ROOT_INODE

_AFTER_ALL_NAMES: Final = "\U0010ffff" * limits.COMPONENT_BYTES_MAX
_IN_RANGE: Final = "parent = :inode AND name >= :start AND name < :stop"
_WINDOW_SQL: Final = " UNION ALL ".join(
    f"SELECT count(*), max(name) FROM (SELECT name FROM {table} WHERE {_IN_RANGE} ORDER BY name LIMIT :limit)"
    for table in ("dirent", "dirent_past")
)
_ENTRIES_SQL: Final = " UNION ALL ".join(
    f"""SELECT name, d.inode, max(d.rev_from, :since), {until}, {ended_ms},
        iif(v.inode, v.content IS NULL, (SELECT content IS NULL FROM version_past WHERE inode = d.inode)) AS directory,
        {until} = {INTEGER_MAX} AND v.modified_ms <= :written_by_ms AS old,
        (v.inode AND {ended_ms} <= :ended_by_ms)
        OR EXISTS (SELECT 1 FROM version_past p WHERE inode = d.inode AND min(p.ended_ms, {ended_ms}) <= :ended_by_ms)
        OR (:markers AND {until} < {INTEGER_MAX}
            AND NOT EXISTS (SELECT 1 FROM forgotten WHERE path = :path || name AND revision = {until}))
        OR (:locks AND EXISTS (SELECT 1 FROM locked_version l WHERE path = :path || name AND l.until)) AS history,
        v.*
    FROM {table} d LEFT JOIN version v ON v.inode = d.inode
    WHERE {_IN_RANGE} AND d.rev_from < :until AND {until} > :since AND d.inode != {PRUNED_INODE}
        AND (directory OR old OR history)"""
    for table, until, ended_ms in (
        ("dirent", ":until", ":ended_ms"),
        ("dirent_past", "min(d.rev_to, :until)", "min(d.ended_ms, :ended_ms)"),
    )
)


class Step(NamedTuple):
    """A ``position``, and the ``rows`` read to reach it. ``current``: the file there if it may have expired; it got its
    path at the revision ``arrived``. ``has_history``: noncurrent versions or delete markers there may be due."""

    position: str
    rows: int
    current: VersionRow | None = None
    arrived: int = 0
    has_history: bool = False

    @property
    def key(self) -> str:
        return self.position.removeprefix("/")


class _Span(NamedTuple):
    """The revisions [``since``, ``until``) during which a directory had a path. Without an end, ``until`` and
    ``ended_ms`` are INTEGER_MAX."""

    inode: int
    since: int
    until: int
    ended_ms: int


class _Directory(NamedTuple):
    """All directories that ever had the ``key``, the ``rules`` that can match below it, and the relative position
    ``after`` which to start."""

    key: str
    spans: list[_Span]
    rules: Sequence[LifecycleRule]
    after: str = ""


def iter_steps(db: sqlite3.Connection, lifecycle: Lifecycle, selection: Selection, after: str) -> Iterator[Step]:
    """Yield the steps of a pass after a position. Each path's history is a candidate at most once."""
    kept = _KeptWalk(db, lifecycle, selection)
    if not after.startswith("/"):
        for step in CandidateWalk(db, lifecycle, selection, limits.LIFECYCLE_WINDOW_ROWS).steps(after):
            is_visited_later = step.has_history and selection.has_kept_versions and kept.is_candidate(step.key)
            yield step._replace(has_history=False) if is_visited_later else step
        after = "/"
    if selection.has_kept_versions:
        yield from kept.steps(after.removeprefix("/"))


class _KeptWalk:
    """Finds the paths whose oldest kept row may be due, with two queries for each path that has such rows."""

    def __init__(self, db: sqlite3.Connection, lifecycle: Lifecycle, selection: Selection) -> None:
        self._db = db
        self._top = lifecycle.path.rstrip("/")
        self._rules = [rule for rule in lifecycle.rules if rule.enabled]
        self._selection = selection

    def steps(self, after: str) -> Iterator[Step]:
        while (path := next_kept_path(self._db, f"{self._top}/{after}\0", f"{self._top}0")) is not None:
            after = path[len(self._top) + 1 :]
            yield Step(f"/{after}", 2 * limits.LIFECYCLE_QUERY_COST_ROWS, has_history=self.is_candidate(after))

    def is_candidate(self, key: str) -> bool:
        rules = [rule for rule in self._rules if key.startswith(rule.prefix)]
        if not rules:
            return False
        _, ended_by_ms = self._selection.latest_due_times(rules)
        oldest = oldest_kept_rows(self._db, f"{self._top}/{key}", 1)
        return any(row.is_marker or row.ended_ms <= ended_by_ms for row in oldest)


class CandidateWalk:
    """Finds a superset of what ``selection`` considers due. ``window``: the rows that one query reads."""

    def __init__(self, db: sqlite3.Connection, lifecycle: Lifecycle, selection: Selection, window: int) -> None:
        self._db, self._lifecycle, self._selection, self._window = db, lifecycle, selection, window
        self._unreported_rows = 0

    def steps(self, after: str) -> Iterator[Step]:
        path, spans = self._lifecycle.path, [_Span(ROOT_INODE, 0, INTEGER_MAX, INTEGER_MAX)]
        if path != paths.ROOT:
            bindings = filter(None, name_bindings(self._db, path))
            spans = [_Span(*one[:3], INTEGER_MAX if one.ended_ms is None else one.ended_ms) for one in bindings]
        stack = [self._walk(_Directory("", spans, [rule for rule in self._lifecycle.rules if rule.enabled], after))]
        while stack:  # directories can be nested too deeply for recursion
            found = next(stack[-1], None)
            if found is None:
                stack.pop()
            elif isinstance(found, Step):
                yield found
            else:
                stack.append(self._walk(found))

    def _walk(self, directory: _Directory) -> Iterator[Step | _Directory]:
        key, start = directory.key, ""
        rules = [rule for rule in directory.rules if key.startswith(rule.prefix) or rule.prefix.startswith(key)]
        directory = directory._replace(rules=rules)
        if directory.after:
            name, slash, below = directory.after.partition("/")
            start = f"{name}\0"
            if below or not slash:
                entries = self._read_entries(directory, name, start, has_past=False)
                if spans := [_Span(*row[1:5]) for row in entries if row[5]]:
                    yield _Directory(f"{key}{name}/", spans, rules, below)
        for first, stop in sorted({_name_range(rule.prefix[len(key) :]) for rule in rules}):
            start = max(start, first)
            while start < stop:
                last, has_past = self._measure_window(directory, start, stop)
                end = stop if last is None else f"{last}\0"
                yield from self._visit(directory, self._read_entries(directory, start, end, has_past=has_past))
                if last is not None:
                    yield Step(f"{key}{last}/", self._take_rows())
                start = end

    def _visit(self, directory: _Directory, entries: list[Any]) -> Iterator[Step | _Directory]:
        for name, rows in groupby(entries, itemgetter(0)):
            current, arrived, has_history, spans = None, 0, False, []
            for row in rows:
                is_directory, is_old, is_history_old = row[5:8]
                if is_directory:
                    spans.append(_Span(*row[1:5]))
                    continue
                has_history |= bool(is_history_old)
                if is_old:
                    current, arrived = VersionRow._make(row[8:]), row[2]
            yield Step(directory.key + name, self._take_rows(), current, arrived, has_history)
            if spans:
                yield _Directory(f"{directory.key}{name}/", spans, directory.rules)

    def _measure_window(self, directory: _Directory, start: str, stop: str) -> tuple[str | None, bool]:
        """Return the last name of the next window (None if it reaches ``stop``), and whether it may have past names."""
        limit, ends, has_past = -(-self._window // max(1, len(directory.spans))), [], False
        for span in directory.spans:
            values = {"inode": span.inode, "start": start, "stop": stop, "limit": limit}
            live, past = self._db.execute(_WINDOW_SQL, values).fetchall()
            ends += [name for count, name in (live, past) if count == limit]
            has_past |= past[0] > 0 or span.until < INTEGER_MAX
            self._unreported_rows += limits.LIFECYCLE_QUERY_COST_ROWS + live[0] + past[0]
        return min(ends, default=None), has_past

    def _read_entries(self, directory: _Directory, start: str, stop: str, *, has_past: bool) -> list[Any]:
        """Return the rows of the subdirectories and the candidates among the names [``start``, ``stop``), by name."""
        selection, path, entries = self._selection, paths.join(self._lifecycle.path, directory.key), []
        written_by_ms, ended_by_ms = selection.latest_due_times(directory.rules)
        values = {
            "path": path, "start": start, "stop": stop, "written_by_ms": written_by_ms, "ended_by_ms": ended_by_ms,
            "markers": has_past and selection.may_delete_markers(path[:-1] or paths.ROOT, directory.rules),
            "locks": selection.has_locks,
        }  # fmt: skip
        for span in directory.spans:
            raise_if_read_cancelled()
            entries += self._db.execute(_ENTRIES_SQL, values | span._asdict()).fetchall()
        return sorted(entries, key=itemgetter(0))

    def _take_rows(self) -> int:
        rows, self._unreported_rows = self._unreported_rows, 0
        return rows


def _name_range(prefix: str) -> tuple[str, str]:
    """Return the range [start, stop) of the names in a directory that lead to keys with a relative ``prefix``."""
    name, slash, _ = prefix.partition("/")
    return name, name + ("\0" if slash else _AFTER_ALL_NAMES)
