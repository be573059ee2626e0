"""The history of a path: all versions of the files and directories that were ever there, newest first.

A path refers to different inodes over time, because any of its ancestors may have been replaced or moved. So each
component is looked up once per *binding* of its parent: a range of revisions in which a path referred to one inode.
The bindings of ancestors during which the path cannot have existed are skipped; see ``tables.name_ends``.
"""

import sqlite3
from collections.abc import Callable, Iterator, Sequence
from functools import cache, cached_property
from itertools import chain, takewhile, tee
from typing import Any, NamedTuple, TypeAlias, TypeGuard

import msgspec

from raftfs import limits
from raftfs.common import paths
from raftfs.compatibility.formats import Since
from raftfs.errors import Pruned
from raftfs.server.state.commands import Stat
from raftfs.server.state.storage.active_format import active_format
from raftfs.server.state.storage.cancellation import raise_if_read_cancelled
from raftfs.server.state.storage.schema import INTEGER_MAX, ROOT_INODE
from raftfs.server.state.tables import namespace
from raftfs.server.state.tables.name_ends import PathEnds, Unlinked, find_unlinked_kinds, supports_name_ends
from raftfs.server.state.tables.namespace import PRUNED_INODE, VERSION_COLUMNS, VersionRow
from raftfs.server.state.tables.public_flags import PublicFlags
from raftfs.server.state.tables.revision_spans import last_revision_before_command, last_revision_of_command
from raftfs.server.state.version_tables.forgotten import (
    HiddenHistoryEntry,
    find_forgotten_entry,
    find_last_reinstatement,
    has_forgotten_entries,
)
from raftfs.server.state.version_tables.kept_versions import (
    KeptRow,
    find_kept_data,
    iter_kept_rows,
    read_revision_of,
)
from raftfs.server.state.version_tables.locked_versions import (
    LockedVersionRow,
    iter_rows_of_path,
    origin_of,
    rows_of_revision,
)
from raftfs.server.state.version_tables.version_ids import load_delete_marker_id, supports_version_ids

_ROWS_PER_QUERY = 32


class NameBinding(NamedTuple):
    """The revisions [``since``, ``until``) during which a name or path referred to ``inode`` (PRUNED_INODE if the entry
    was pruned). For a current binding, ``until`` is INTEGER_MAX and ``ended_ms`` is None."""

    inode: int
    since: int
    until: int
    ended_ms: int | None


class PastVersion(msgspec.Struct, frozen=True):
    """A version that was at a path during the revisions [``since``, ``until``); ``until`` is None if it is current.
    ``ended_ms``: when it ended. ``removed``: it was deleted, not replaced. ``at``: a revision where it is readable.
    ``is_kept``: it has a row in ``kept_version``. ``is_hidden``: see ``version_lookup.add_version_ids``."""

    stat: Stat
    since: int
    until: int | None
    ended_ms: int | None
    removed: bool
    at: int
    is_kept: bool = False
    is_hidden: bool = False


class Removal(msgspec.Struct, frozen=True):
    """The deletion of a file. ``revision`` is the first revision at which ``path`` did not exist. ``version_id``: the
    stored ID of its delete marker, if it has one; see ``version_lookup.with_delete_marker_id``. ``position``: its place
    in the history, if an import has given it another than ``revision``. ``is_hidden``: as in ``PastVersion``."""

    path: str
    revision: int
    removed_ms: int
    version_id: str = ""
    is_kept: bool = False
    position: int | None = None
    is_hidden: bool = False


class HistoryPage(msgspec.Struct, frozen=True):
    """A page of a path's versions, newest first, and the deletions among them; a deletion precedes older versions.
    ``next``: the ``before`` argument for the next page, or None at the end."""

    entries: list[PastVersion]
    removals: list[Removal]
    next: int | None = None


class VersionSpan(NamedTuple):
    """A version row with the revisions during which it was at a path. The other fields are as in PastVersion."""

    version: VersionRow
    since: int
    until: int | None
    ended_ms: int | None
    removed: bool
    at: int
    is_kept: bool = False

    @property
    def revision(self) -> int:
        return self.version.rev_from

    @property
    def is_file(self) -> bool:
        return not self.version.is_directory

    def to_past_version(self, db: sqlite3.Connection, path: str) -> PastVersion:
        stat = namespace.to_stat(path, self.version)
        if stat.is_public:
            stat = PublicFlags(db, None if self.until is None else self.at).apply(stat)
        return PastVersion(stat, self.since, self.until, self.ended_ms, self.removed, self.at, self.is_kept)


EntryFilter: TypeAlias = Callable[[str, VersionSpan | Removal], bool]
"""Says whether a reader may see an entry of a path's history. The path of a hidden one must not become a cursor."""


def name_bindings(
    db: sqlite3.Connection, path: str, seek: int = INTEGER_MAX, *, all_pruned: bool = False
) -> Iterator[NameBinding | None]:
    """Yield the bindings of a path other than the root that started before the revision ``seek``, newest first.

    Also yield None for each directory visited on the way, so that the caller can bound the work. ``all_pruned``: also
    yield the bindings of pruned ancestors, during which the path's inode is unknown.
    """
    last_pruned = db.execute("SELECT whole FROM pruning").fetchone()[0] if all_pruned else 0
    for binding, is_ancestor in walk_bindings(db, path, seek, all_until=last_pruned):
        is_wanted = not is_ancestor or (all_pruned and binding.inode == PRUNED_INODE)
        yield binding if is_wanted else None


def walk_bindings(
    db: sqlite3.Connection, path: str, seek: int = INTEGER_MAX, only: Unlinked | None = None, *, all_until: int = 0
) -> Iterator[tuple[NameBinding, bool]]:
    """Yield the bindings of a path that started before the revision ``seek``, newest first, and on the way those of its
    ancestors (marked True). None ends later than the one before it. Newer bindings are not read.

    ``only``: skip the path's bindings that ``name_end`` lists as another kind. ``all_until``: skip nothing that
    started before this revision.
    """
    names = paths.components(path)
    top = NameBinding(ROOT_INODE, 0, INTEGER_MAX, None)
    if not names:
        yield top, False
        return
    stable = namespace.find_stable_ancestors(db, names, seek)
    for inode, since in stable:
        top = NameBinding(inode, max(since, top.since), INTEGER_MAX, None)
        yield top, True
    names = names[len(stable) :]
    ends = PathEnds(db, path, Unlinked if only is None else [only])

    def last_end(revision: int) -> int:
        return max(ends.last_until(revision), min(revision, all_until))

    def descend(depth: int, directory: NameBinding) -> Iterator[NameBinding]:
        may_skip = only is not None or depth < len(names) - 1
        return _bindings_within_parent(db, names[depth], directory, seek, last_end if may_skip else None)

    levels = [descend(0, top)]
    while levels:
        binding = next(levels[-1], None)
        if binding is None:
            levels.pop()
            continue
        is_ancestor = len(levels) < len(names)
        yield binding, is_ancestor
        if is_ancestor:
            levels.append(descend(len(levels), binding))


def unindexed_bindings(db: sqlite3.Connection, path: str, parent: NameBinding) -> Iterator[NameBinding]:
    """Yield the bindings of a path during one of its parent, except for the files and empty directories that
    ``name_end`` lists."""
    ends = PathEnds(db, path, [Unlinked.TREE], with_ancestors=False)

    def last_end(revision: int) -> int:
        return revision if revision == parent.until else ends.last_until(revision)

    _, name = paths.split(path)
    return _bindings_within_parent(db, name, parent, INTEGER_MAX, last_end)


def _bindings_within_parent(
    db: sqlite3.Connection, name: str, directory: NameBinding, seek: int, last_end: Callable[[int], int] | None
) -> Iterator[NameBinding]:
    """Yield the bindings of a name during one binding of its parent directory, newest first. With ``last_end`` (see
    ``PathEnds.last_until``), skip those in which nothing of interest ended."""
    before = min(directory.until, seek)
    while True:
        raise_if_read_cancelled()
        rows = db.execute(
            "SELECT inode, rev_from, :now, NULL FROM dirent"
            " WHERE parent = :parent AND name = :name AND rev_from < :before UNION ALL"
            " SELECT inode, rev_from, rev_to, ended_ms FROM dirent_past"
            " WHERE parent = :parent AND name = :name AND rev_from < :before ORDER BY rev_from DESC LIMIT :rows",
            {"parent": directory.inode, "name": name, "before": before, "rows": _ROWS_PER_QUERY, "now": INTEGER_MAX},
        ).fetchall()
        for row in rows:
            binding = _clip_binding_to_parent(NameBinding(*row), directory)
            if binding.until <= directory.since:
                return
            end = binding.until if last_end is None else last_end(binding.until)
            if end <= directory.since:
                return
            if end <= binding.since < binding.until:
                before = end
                break
            yield binding
        else:
            if len(rows) < _ROWS_PER_QUERY:
                return
            before = rows[-1][1]


def _clip_binding_to_parent(binding: NameBinding, outer: NameBinding) -> NameBinding:
    if binding.until > outer.until:
        return NameBinding(binding.inode, max(binding.since, outer.since), outer.until, outer.ended_ms)
    if binding.since < outer.since:
        return NameBinding(binding.inode, outer.since, binding.until, binding.ended_ms)
    return binding


@cache
def _summary_sql(format: int) -> str:
    """Return a query for the oldest revision, and for whether there are any forgotten, locked and kept versions."""
    tables = {"forgotten": Since.FORGETTING, "locked_version": Since.OBJECT_LOCK, "kept_version": Since.KEPT_VERSIONS}
    tests = [f"EXISTS (SELECT 1 FROM {table})" if format >= since else "FALSE" for table, since in tables.items()]
    return f"SELECT oldest, {', '.join(tests)} FROM pruning"


class PathHistory:
    """Queries the history of paths as of the revision ``current``, omitting versions that are no longer readable. The
    ``Forget`` command uses it, so it must be deterministic. ``shows`` filters ``iter_for_read`` and ``read_page``."""

    def __init__(self, db: sqlite3.Connection, current: int, shows: EntryFilter | None = None) -> None:
        self._db = db
        self.current_revision = current
        self._shows = shows
        oldest, has_forgotten, has_locked, has_kept = db.execute(_summary_sql(active_format(db))).fetchone()
        self.oldest_revision: int = oldest  # older ones need a snapshot
        self._has_forgotten = bool(has_forgotten)
        self._has_marker_ids = supports_version_ids(db)
        self.has_locked_versions = bool(has_locked)
        self.has_kept_versions = bool(has_kept)

    @cached_property
    def _snapshot_revisions(self) -> list[int]:
        return [revision for (revision,) in self._db.execute("SELECT revision FROM snapshot ORDER BY revision DESC")]

    @cached_property
    def _has_name_ends(self) -> bool:
        return supports_name_ends(self._db)

    @property
    def has_retained_versions(self) -> bool:
        return self.has_locked_versions or self.has_kept_versions

    def walk(self, path: str, seek: int, only: Unlinked | None = None) -> Iterator[tuple[NameBinding, bool]]:
        return walk_bindings(self._db, path, seek, only)

    def read_page(self, path: str, limit: int, before: int | None = None, *, only_files: bool = False) -> HistoryPage:
        """Return a page of up to ``limit`` versions older than the revision ``before`` (None: from the newest)."""
        entries, removals, following = list[PastVersion](), list[Removal](), list[Removal]()
        for scanned, found in enumerate(self.iter_for_read(path, before, only_files=only_files)):
            if isinstance(found, Removal):
                following.append(found)
            elif isinstance(found, VersionSpan):
                if only_files and not found.is_file:
                    continue
                if len(entries) == limit:
                    return HistoryPage(entries, removals, entries[-1].since)
                entries.append(found.to_past_version(self._db, path))
                removals += following
                following = []
            elif found and scanned >= limits.PAGE_SCAN_ENTRIES_MAX:
                return HistoryPage(entries, removals, found)
        return HistoryPage(entries, removals + following)

    def iter_versions_and_deletions(
        self, path: str, before: int | None = None, *, with_kept: bool = True
    ) -> Iterator[VersionSpan | Removal | int]:
        """Yield the versions and deletions older than the revision ``before`` (None: all), newest first.

        A version that became current again because later ones were forgotten appears at its original position.
        Interspersed integers are resume points: everything that follows is older than that revision, so a caller that
        has scanned enough can start the next page there. 0 is not a valid resume point.
        """
        return self._merge_retained(path, before, self._iter_unpruned(path, before), with_kept=with_kept)

    def iter_for_read(
        self, path: str, before: int | None = None, *, only_files: bool = False
    ) -> Iterator[VersionSpan | Removal | int]:
        """Like ``iter_versions_and_deletions``, without passing over what is newer than ``before``. With
        ``only_files``, directories may be left out. Not for commands, whose results depend on the resume points."""
        start = before or INTEGER_MAX
        if before and self._has_forgotten:
            start = max(before, find_last_reinstatement(self._db, path, before) + 1)
        only = None
        if only_files and self._has_name_ends and find_unlinked_kinds(self._db, path) - {Unlinked.FILE}:
            only = Unlinked.FILE
        entries = self._merge_retained(path, before, self._iter_unpruned(path, before, start, only=only))
        if (shows := self._shows) is None:
            return entries
        return (one for one in entries if isinstance(one, int) or shows(path, one))

    def has_entries(self, path: str) -> bool:
        """``path`` may end with a slash, as the key of a directory does. Not for commands."""
        return not all(isinstance(one, int) for one in self.iter_for_read(path.rstrip("/") or paths.ROOT))

    def find_span(self, path: str, revision: int) -> VersionSpan | None:
        """Return a time at which the path had the file version with this revision. Not for commands."""
        written_here = takewhile(
            lambda one: not isinstance(one, VersionSpan) or one.revision == revision,
            self.iter_for_read(path, revision + 1, only_files=True),
        )
        for one in chain(written_here, self.iter_for_read(path, only_files=True)):
            if isinstance(one, VersionSpan) and one.revision == revision:
                return one
        return None

    def iter_between(self, path: str, first: int, last: int) -> Iterator[VersionSpan | Removal | int]:
        """Like ``iter_resumable`` without kept versions, for the bindings that touch the revisions [first, last]."""
        unpruned = self.iter_unpruned_resumable(path, last + 1, last + 1)
        entries = self._merge_retained(path, last + 1, unpruned, with_kept=False)
        return takewhile(lambda one: not isinstance(one, int) or one >= first, entries)

    def iter_resumable(
        self, path: str, before: int | None = None, seek: int = INTEGER_MAX, gaps: Sequence[tuple[int, int]] = ()
    ) -> Iterator[VersionSpan | Removal | int]:
        """Like ``iter_versions_and_deletions``, for commands that must bound their work. Whatever is passed over yields
        a resume point, and what follows a point is at or below it.

        ``seek``: one more than the last point of an earlier search, whose rows are then not read again. ``gaps``:
        pairs of points, newest first, between which nothing is yielded but kept and locked versions.
        """
        return self._merge_retained(path, before, self.iter_unpruned_resumable(path, before, seek, gaps))

    def iter_unpruned_resumable(
        self, path: str, before: int | None = None, seek: int = INTEGER_MAX, gaps: Sequence[tuple[int, int]] = ()
    ) -> Iterator[VersionSpan | Removal | int]:
        """Like ``iter_resumable``, without kept and locked versions."""
        entries = self._iter_unpruned(path, before, seek, is_resumable=True)
        waiting = [*reversed(gaps)]
        while (one := next(entries, None)) is not None:
            yield one
            if not isinstance(one, int):
                continue
            while waiting and one < waiting[-1][0]:
                _, lower = waiting.pop()
                if lower < one:
                    limit = min(before or INTEGER_MAX, lower + 1)
                    entries = self._iter_unpruned(path, limit, lower + 1, is_resumable=True)

    def _merge_retained(
        self, path: str, before: int | None, entries: Iterator[VersionSpan | Removal | int], *, with_kept: bool = True
    ) -> Iterator[VersionSpan | Removal | int]:
        if self.has_locked_versions:
            entries = self._merge_locked(path, before or INTEGER_MAX, entries)
        if self.has_kept_versions and with_kept:
            entries = self._merge_kept(path, before or INTEGER_MAX, entries)
        return entries

    def _merge_kept(
        self, path: str, before: int, others: Iterator[VersionSpan | Removal | int]
    ) -> Iterator[VersionSpan | Removal | int]:
        """Add the kept versions and delete markers of a path to its history, replacing their entries in it.

        An import can move an entry's row away and give its position to another. Once the moved row has expired, the
        history may still have the entry, but the position stays with its new owner.
        """
        kept = iter_kept_rows(self._db, path, before)
        waiting = next(kept, None)
        if waiting is None and before == INTEGER_MAX:
            yield from others
            return
        taken = None  # the position of the last kept row
        for one in others:
            while waiting is not None and one != 0 and waiting.since >= history_position(one):
                yield self.entry_of_kept_row(waiting)
                taken = waiting.since
                waiting = next(kept, None)
            if isinstance(one, int) or not (self._has_kept_row(path, one) or is_displaced(one, taken)):
                yield one
        if waiting is not None:
            yield from map(self.entry_of_kept_row, chain([waiting], kept))

    def _has_kept_row(self, path: str, entry: VersionSpan | Removal) -> bool:
        if isinstance(entry, Removal):
            row = find_kept_data(self._db, path, entry.revision)
            return row is not None and row.is_delete_marker
        row = None if entry.until is None else find_kept_data(self._db, path, origin_of(entry.version))
        if row is None or entry.until is None:
            return False
        # After a move, the entries with older metadata would come first.
        return entry.until == row.until or (row.read_at is not None and entry.until < row.until)

    def entry_of_kept_row(self, row: KeptRow) -> VersionSpan | Removal:
        if row.is_delete_marker:
            position = None if row.since == row.origin else row.since
            return Removal(row.path, row.origin, row.ended_ms, row.version_id, is_kept=True, position=position)
        at = read_revision_of(self._db, row)
        return VersionSpan(row.version, row.since, row.until, row.ended_ms, bool(row.removed), at, is_kept=True)

    def _removal(self, path: str, revision: int, removed_ms: int | None) -> Removal:
        version_id = load_delete_marker_id(self._db, revision) if self._has_marker_ids else ""
        return Removal(path, revision, removed_ms or 0, version_id)

    def _merge_locked(
        self, path: str, before: int, unpruned: Iterator[VersionSpan | Removal | int]
    ) -> Iterator[VersionSpan | Removal | int]:
        """Add the locked versions of a path and their deletions to its history, replacing their entries in it."""
        locked, removals = self._iter_locked(path, before), set[int]()
        waiting = next(locked, None)
        for one in chain(unpruned, [None]):
            while (
                waiting is not None and one != 0 and (one is None or history_position(waiting) >= history_position(one))
            ):
                if isinstance(waiting, Removal):
                    removals.add(waiting.revision)
                yield waiting
                waiting = next(locked, None)
            if isinstance(one, VersionSpan):
                rows = rows_of_revision(self._db, path, one.revision)
                if not any(row.since <= one.since < (row.until or INTEGER_MAX) for row in rows):
                    yield one
            elif one is not None and not (isinstance(one, Removal) and one.revision in removals):
                yield one

    def _iter_locked(self, path: str, before: int) -> Iterator[VersionSpan | Removal]:
        for row in iter_rows_of_path(self._db, path, before):
            if row.removed_at is not None and row.removed_at < before:
                yield self._removal(path, row.removed_at, row.removed_ms)
            yield self.span_of_locked_row(row)
            before = row.since

    def find_locked_version_before(self, path: str, before: int) -> VersionSpan | None:
        """Return the newest locked version of a path whose position is below ``before``, if any."""
        row = next(iter_rows_of_path(self._db, path, before), None) if self.has_locked_versions else None
        return None if row is None else self.span_of_locked_row(row)

    def span_of_locked_row(self, row: LockedVersionRow) -> VersionSpan:
        is_removed, at = (
            row.until is not None and row.until == row.removed_at,
            row.read_revision(self._db, self.current_revision),
        )
        return VersionSpan(row.version, row.since, row.until, row.ended_ms, is_removed, at)

    def _iter_unpruned(
        self,
        path: str,
        before: int | None,
        seek: int = INTEGER_MAX,
        *,
        is_resumable: bool = False,
        only: Unlinked | None = None,
    ) -> Iterator[VersionSpan | Removal | int]:
        """``is_resumable``: the resume points are those of ``iter_resumable``. Older formats count the others."""
        has_forgotten = self._has_forgotten and has_forgotten_entries(self._db, path)

        def forgotten(revision: int) -> HiddenHistoryEntry | None:
            return find_forgotten_entry(self._db, path, revision) if has_forgotten else None

        limit, newer = before or INTEGER_MAX, None  # newer: the revision at which the next binding started
        for binding, is_ancestor in self.walk(path, seek or INTEGER_MAX, only):
            if is_resumable:
                yield binding.until
            else:
                yield 0 if is_ancestor else min(binding.until, limit)
            if is_ancestor:
                continue
            if only is not None or (newer is None and seek != INTEGER_MAX):  # the next binding may have been skipped
                newer = self._find_start_in_same_command(path, binding.until)
            if binding.until < limit and not forgotten(binding.until) and self.ends_in_deletion(path, binding, newer):
                yield self._removal(path, binding.until, binding.ended_ms)
            is_removed = binding.until not in (newer, INTEGER_MAX)
            for span in self._versions_during_binding(binding, limit, is_removed=is_removed):
                hidden = forgotten(span.revision)
                if hidden is not None and span.since < hidden.until:
                    if is_resumable:
                        yield span.since
                    continue
                since = hidden.since if hidden is not None and span.since == hidden.reinstated_at else span.since
                if since < limit:
                    yield span if since == span.since else span._replace(since=since)
            newer = binding.since

    def _find_start_in_same_command(self, path: str, end: int) -> int | None:
        """Return the revision at which a path got its next inode, if the command that ended a binding gave it one."""
        if end == INTEGER_MAX:
            return None
        start = None
        for binding, is_ancestor in walk_bindings(self._db, path, last_revision_of_command(self._db, end) + 1):
            if binding.until <= end:
                break
            if not is_ancestor:
                start = binding.since
        return start

    def ends_in_deletion(self, path: str, binding: NameBinding, newer: int | None) -> bool:
        """Return True if the path lost its inode through a file deletion, and a read could have seen it missing
        afterwards. ``newer``: the revision at which the path next referred to an inode, or None if it never did."""
        if binding.inode == PRUNED_INODE or binding.until in (newer, INTEGER_MAX):
            return False
        if binding.until <= self.oldest_revision:  # the next binding may have been pruned
            return False
        if newer is not None and last_revision_before_command(self._db, newer) < binding.until:
            return False
        try:
            return namespace.find(self._db, path, binding.until) is None and not is_directory(self._db, binding.inode)
        except Pruned:
            return False

    def may_precede_pruned_deletion(self, path: str, span: VersionSpan) -> bool:
        """Return True if only a snapshot holds a version, and its file may have been deleted since. The history has no
        entry for that deletion, because it is pruned."""
        if span.is_kept or span.until is None or span.until > self.oldest_revision:
            return False
        if self.has_locked_versions and rows_of_revision(self._db, path, span.revision):  # they record the deletion
            return False
        binding = self._binding_before(path, span.until)
        if binding.until > self.oldest_revision or find_forgotten_entry(self._db, path, binding.until) is not None:
            return False
        following = self._binding_before(path, binding.until + 1)
        return following.since != binding.until or following.inode == PRUNED_INODE

    def _binding_before(self, path: str, revision: int) -> NameBinding:
        """Return the newest binding of a path that started before a revision. There must be one."""
        return next(one for one, is_ancestor in walk_bindings(self._db, path, revision) if not is_ancestor)

    def _last_readable_revision(self, since: int, until: int) -> int | None:
        """Return the last revision in [since, until) that clients can read and that is not due for pruning, if any."""
        last = self.current_revision if until > self.current_revision else last_revision_before_command(self._db, until)
        if last >= self.oldest_revision:
            return last if last >= since else None
        return next((revision for revision in self._snapshot_revisions if since <= revision <= last), None)

    def _versions_during_binding(self, binding: NameBinding, limit: int, *, is_removed: bool) -> Iterator[VersionSpan]:
        """Yield the readable versions of a binding's inode that started before the revision ``limit``, newest first.
        ``is_removed``: the binding ended with a deletion."""
        if binding.inode == PRUNED_INODE:
            return
        limit = min(binding.until, limit)
        while True:
            raise_if_read_cancelled()
            rows = self._db.execute(
                f"SELECT {VERSION_COLUMNS}, :now, NULL FROM version WHERE inode = :inode AND rev_from < :limit"
                f" UNION ALL SELECT {VERSION_COLUMNS}, rev_to, ended_ms FROM version_past"
                " WHERE inode = :inode AND rev_from < :limit AND rev_to > :since"
                # Skips the versions from before the file was moved here.
                " AND rev_from >= coalesce((SELECT max(rev_from) FROM version_past"
                " WHERE inode = :inode AND rev_from <= :since), 0) ORDER BY rev_from DESC LIMIT :rows",
                {
                    "inode": binding.inode,
                    "since": binding.since,
                    "limit": limit,
                    "rows": _ROWS_PER_QUERY,
                    "now": INTEGER_MAX,
                },
            ).fetchall()
            for *columns, until, ended_ms in rows:
                version = VersionRow(*columns)
                one = _clip_binding_to_parent(NameBinding(version.inode, version.rev_from, until, ended_ms), binding)
                at = self._last_readable_revision(one.since, one.until)
                if at is not None:
                    end = None if one.until == INTEGER_MAX else one.until
                    yield VersionSpan(
                        version, one.since, end, one.ended_ms, is_removed and one.until == binding.until, at
                    )
            if len(rows) < _ROWS_PER_QUERY:
                return
            limit = rows[-1][1]


class UnchangedHistory(PathHistory):
    """For several searches of one path, which share the rows that they read. Valid until the next write."""

    def __init__(self, db: sqlite3.Connection, current: int) -> None:
        super().__init__(db, current)
        self._results: dict[object, Iterator[Any]] = {}

    def walk(self, path: str, seek: int, only: Unlinked | None = None) -> Iterator[tuple[NameBinding, bool]]:
        return self._share((path, seek, only), super().walk(path, seek, only))

    def _versions_during_binding(self, binding: NameBinding, limit: int, *, is_removed: bool) -> Iterator[VersionSpan]:
        spans = super()._versions_during_binding(binding, limit, is_removed=is_removed)
        return self._share((binding, limit, is_removed), spans)

    def _share[T](self, key: object, unread: Iterator[T]) -> Iterator[T]:
        """Return an iterator over the items of the first generator that was passed with this key."""
        self._results[key], items = tee(self._results.get(key, unread))
        return items


def is_file_or_delete_marker(entry: object) -> TypeGuard[VersionSpan | Removal]:
    return isinstance(entry, Removal) or (isinstance(entry, VersionSpan) and entry.is_file)


def is_displaced(entry: VersionSpan | Removal, taken: int | None) -> bool:
    """Return True for a noncurrent version or a marker that is at the position ``taken``."""
    has_ended = isinstance(entry, Removal) or (entry.is_file and entry.until is not None)
    return has_ended and history_position(entry) == taken


def history_position(one: VersionSpan | Removal | int) -> int:
    """Return the revision by which the items of a path's history are sorted."""
    if isinstance(one, int):
        return one
    return one.since if isinstance(one, VersionSpan) else one.position or one.revision


def is_directory(db: sqlite3.Connection, inode: int) -> bool:
    """Return True if an inode is or was a directory; False if all its versions were pruned."""
    row = db.execute(
        "SELECT content FROM version WHERE inode = :inode UNION ALL"
        " SELECT content FROM version_past WHERE inode = :inode LIMIT 1",
        {"inode": inode},
    ).fetchone()
    return row is not None and row[0] is None
