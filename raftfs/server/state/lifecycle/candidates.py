"""Walks a directory's present and past paths, and skips in SQL those that are too new for any rule.

The walk is depth first, in the order of names. A *position* in it is a key. ``a/b`` follows the file of that name and
precedes the directory; ``a/b/`` follows everything in that directory.

The paths with kept versions come last, because the history may no longer have their names. Their positions start with a
slash.

A query filters a thousand names, so the cost per file does not depend on the size of its directory. Each subdirectory
and each path with kept versions adds two queries.
"""

import math
import sqlite3
from collections.abc import Iterator, Sequence
from itertools import groupby
from operator import attrgetter
from typing import Any, Final, NamedTuple

from raftfs import limits
from raftfs.common import paths
from raftfs.server.state.lifecycle.selection import Selection
from raftfs.server.state.lifecycle_records import Lifecycle, LifecycleRule
from raftfs.server.state.queries.path_history import name_bindings
from raftfs.server.state.storage.cancellation import raise_if_read_cancelled
from raftfs.server.state.storage.schema import INTEGER_MAX, ROOT_INODE
from raftfs.server.state.tables.namespace import PRUNED_INODE, VersionRow
from raftfs.server.state.version_tables.kept_versions import next_kept_path, oldest_kept_rows

LIFECYCLE_WINDOW_ROWS: Final = 1000  # names that one query filters
LIFECYCLE_QUERY_COST_ROWS: Final = 50  # how much a query counts towards LIFECYCLE_PAGE_ROWS_MAX

_AFTER_ALL_NAMES: Final = "\U0010ffff" * limits.COMPONENT_BYTES_MAX
_IN_RANGE: Final = "parent = :inode AND name >= :start AND name < :stop"
_WINDOW_SQL: Final = " UNION ALL ".join(
    f"SELECT count(*), max(name) FROM (SELECT name FROM {table} WHERE {_IN_RANGE} ORDER BY name LIMIT :limit)"
    for table in ("dirent", "dirent_past")
)
# The columns are those of ``_Entry``. ``history``: the file lost this name, or has a past row that ended, long enough
# ago; or the path has a delete marker that was not deleted yet; or object lock retains an old version of it.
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


class _Entry(NamedTuple):
    """The directory or candidate file that had ``name`` during ``span``. ``current``: the file's version if it
    still has the name and may have expired. ``has_history``: see ``Step``."""

    name: str
    span: _Span
    is_directory: bool
    current: VersionRow | None
    has_history: bool

    @classmethod
    def from_row(cls, row: tuple[Any, ...]) -> _Entry:
        name, inode, since, until, ended_ms, is_directory, is_old, has_history, *version = row
        current = VersionRow._make(version) if is_old and not is_directory else None
        return cls(name, _Span(inode, since, until, ended_ms), bool(is_directory), current, bool(has_history))


class _Window(NamedTuple):
    """The names that one query reads. ``last``: the last of them, or None if the window reaches the end of the range.
    ``has_past``: it may have names that no longer exist."""

    last: str | None
    has_past: bool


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
        for step in CandidateWalk(db, lifecycle, selection, LIFECYCLE_WINDOW_ROWS).steps(after):
            if step.has_history and selection.has_kept_versions and kept.is_candidate(step.key):
                yield step._replace(has_history=False)  # the walk of the kept versions visits it later
            else:
                yield step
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
        stop = f"{self._top}0"  # "0" is the character after the slash
        while True:
            path = next_kept_path(self._db, f"{self._top}/{after}\0", stop)
            if path is None:
                return
            after = path.removeprefix(f"{self._top}/")
            yield Step(f"/{after}", 2 * LIFECYCLE_QUERY_COST_ROWS, has_history=self.is_candidate(after))

    def is_candidate(self, key: str) -> bool:
        rules = [rule for rule in self._rules if key.startswith(rule.prefix)]
        if not rules:
            return False
        ended_by_ms = self._selection.latest_due_times(rules).ended_by_ms
        oldest = oldest_kept_rows(self._db, f"{self._top}/{key}", 1)
        return any(row.is_delete_marker or row.ended_ms <= ended_by_ms for row in oldest)


class CandidateWalk:
    """Finds a superset of what ``selection`` considers due. ``window``: the rows that one query reads."""

    def __init__(self, db: sqlite3.Connection, lifecycle: Lifecycle, selection: Selection, window: int) -> None:
        self._db = db
        self._lifecycle = lifecycle
        self._selection = selection
        self._window = window
        self._unreported_rows = 0  # read since the last step

    def steps(self, after: str) -> Iterator[Step]:
        rules = [rule for rule in self._lifecycle.rules if rule.enabled]
        top = _Directory("", self._find_top_spans(), rules, after)
        stack = [self._walk(top)]
        while stack:  # directories can be nested too deeply for recursion
            found = next(stack[-1], None)
            if found is None:
                stack.pop()
            elif isinstance(found, Step):
                yield found
            else:
                stack.append(self._walk(found))

    def _find_top_spans(self) -> list[_Span]:
        """Return all directories that ever had the path of the rules."""
        if self._lifecycle.path == paths.ROOT:
            return [_Span(ROOT_INODE, 0, INTEGER_MAX, INTEGER_MAX)]
        spans = []
        for binding in name_bindings(self._db, self._lifecycle.path):
            if binding is not None:
                ended_ms = INTEGER_MAX if binding.ended_ms is None else binding.ended_ms
                spans.append(_Span(binding.inode, binding.since, binding.until, ended_ms))
        return spans

    def _walk(self, directory: _Directory) -> Iterator[Step | _Directory]:
        """Yield the steps in one directory, and each subdirectory at the point where its steps belong."""
        key = directory.key
        rules = [rule for rule in directory.rules if key.startswith(rule.prefix) or rule.prefix.startswith(key)]
        directory = directory._replace(rules=rules)
        start = ""
        if directory.after:
            name, slash, below = directory.after.partition("/")
            start = f"{name}\0"  # the first name after it
            is_subdirectory_finished = bool(slash) and not below
            if not is_subdirectory_finished:
                entries = self._read_entries(directory, name, start, has_past=False)
                spans = [entry.span for entry in entries if entry.is_directory]
                if spans:
                    yield _Directory(f"{key}{name}/", spans, rules, below)
        ranges = {_name_range(rule.prefix[len(key) :]) for rule in rules}
        for first, stop in sorted(ranges):
            start = max(start, first)  # ranges can overlap
            while start < stop:
                window = self._measure_window(directory, start, stop)
                end = stop if window.last is None else f"{window.last}\0"
                entries = self._read_entries(directory, start, end, has_past=window.has_past)
                yield from self._visit(directory, entries)
                if window.last is not None:  # a pass can pause here, even if the window had no candidate
                    yield Step(f"{key}{window.last}/", self._take_rows())
                start = end

    def _visit(self, directory: _Directory, entries: list[_Entry]) -> Iterator[Step | _Directory]:
        """Yield one step for all files that ever had a name, followed by the directories that did."""
        for name, namesakes in groupby(entries, attrgetter("name")):
            spans = []
            current = None
            arrived = 0
            has_history = False
            for entry in namesakes:
                if entry.is_directory:
                    spans.append(entry.span)
                    continue
                has_history |= entry.has_history
                if entry.current is not None:
                    current = entry.current
                    arrived = entry.span.since
            yield Step(directory.key + name, self._take_rows(), current, arrived, has_history)
            if spans:
                yield _Directory(f"{directory.key}{name}/", spans, directory.rules)

    def _measure_window(self, directory: _Directory, start: str, stop: str) -> _Window:
        """Return the next window among the names [``start``, ``stop``). The directory's spans share its rows."""
        limit = math.ceil(self._window / max(1, len(directory.spans)))
        ends = []  # the last names of the queries that reached the limit
        has_past = False
        for span in directory.spans:
            values = {"inode": span.inode, "start": start, "stop": stop, "limit": limit}
            (live_count, last_live), (past_count, last_past) = self._db.execute(_WINDOW_SQL, values).fetchall()
            if live_count == limit:
                ends.append(last_live)
            if past_count == limit:
                ends.append(last_past)
            if past_count > 0 or span.until < INTEGER_MAX:
                has_past = True
            self._unreported_rows += LIFECYCLE_QUERY_COST_ROWS + live_count + past_count
        return _Window(min(ends, default=None), has_past)

    def _read_entries(self, directory: _Directory, start: str, stop: str, *, has_past: bool) -> list[_Entry]:
        """Return the subdirectories and the candidates among the names [``start``, ``stop``), sorted by name."""
        path = paths.join(self._lifecycle.path, directory.key)  # it ends with a slash
        due = self._selection.latest_due_times(directory.rules)
        wants_markers = has_past and self._selection.may_expire_delete_markers(path[:-1] or paths.ROOT, directory.rules)
        values = {
            "path": path,
            "start": start,
            "stop": stop,
            "written_by_ms": due.written_by_ms,
            "ended_by_ms": due.ended_by_ms,
            "markers": wants_markers,
            "locks": self._selection.has_locks,
        }
        entries: list[_Entry] = []
        for span in directory.spans:
            raise_if_read_cancelled()
            rows = self._db.execute(_ENTRIES_SQL, values | span._asdict()).fetchall()
            entries.extend(_Entry.from_row(row) for row in rows)
        return sorted(entries, key=attrgetter("name"))

    def _take_rows(self) -> int:
        rows = self._unreported_rows
        self._unreported_rows = 0
        return rows


def _name_range(prefix: str) -> tuple[str, str]:
    """Return the range [start, stop) of the names in a directory that lead to keys with a relative ``prefix``."""
    name, slash, _ = prefix.partition("/")
    if slash:  # only this very name
        return name, f"{name}\0"
    return name, name + _AFTER_ALL_NAMES
