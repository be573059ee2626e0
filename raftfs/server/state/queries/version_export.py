"""The export of histories: the current file of each path, and the noncurrent versions and delete markers that S3 lists
or that are kept or locked. Paths are in byte order, and the entries of a path are newest first."""

import heapq
from collections.abc import Container, Iterator, Sequence
from itertools import groupby
from typing import Final, NamedTuple

import msgspec

from raftfs import limits
from raftfs.common import paths
from raftfs.common.buckets import MalformedSetting, Versioning, bucket_of
from raftfs.errors import InvalidRequest
from raftfs.server.state.commands import Author
from raftfs.server.state.object_lock_records import ObjectLock
from raftfs.server.state.queries.export import ExportedEntry, PageBudget, SubtreeExport
from raftfs.server.state.queries.former_buckets import FormerBucketEntries
from raftfs.server.state.queries.key_history import has_single_entry, iter_all_keys, iter_retained_keys
from raftfs.server.state.queries.listing import KeyWalk, TreeView, parse_cursor, serialize_cursor
from raftfs.server.state.queries.path_history import EntryFilter, PathHistory, Removal, VersionSpan, history_position
from raftfs.server.state.queries.pending_keeping import PendingEntries, has_jobs_around
from raftfs.server.state.queries.replaced_nulls import ReplacedNulls
from raftfs.server.state.queries.version_lookup import with_delete_marker_id, with_version_id
from raftfs.server.state.storage.packs import StateConnection
from raftfs.server.state.storage.schema import INTEGER_MAX, ROOT_INODE
from raftfs.server.state.tables import namespace
from raftfs.server.state.tables.authorship import load_authors
from raftfs.server.state.tables.public_flags import PublicFlags
from raftfs.server.state.version_tables.locked_versions import origin_of, rows_of_data
from raftfs.server.state.version_tables.version_ids import UNKNOWN_VERSIONING, load_versioning


class _Cursor(msgspec.Struct, frozen=True, array_like=True):
    """The next page starts at ``path``, with its entries beneath the position ``before`` (None: with the current file),
    and at byte ``offset`` of the first."""

    path: str
    before: int | None = None
    offset: int = 0


_cursor_decoder: Final = msgspec.msgpack.Decoder(_Cursor)


class _Placeholder(Removal, frozen=True):
    """Stands for an entry of which only the position and the ID are exported."""

    is_former: bool = False


class ExportedVersion(msgspec.Struct, frozen=True):
    """A ``file`` version, or a delete ``marker``. ``at``: the revision at which the version is readable. ``ended_ms``
    is None for the current one. ``is_hidden``: the entry is no marker, and only takes up its position.
    ``is_kept``: it has a row in ``kept_version``. ``is_former`` and ``stored_id`` are as in the HTTP API."""

    position: int
    file: ExportedEntry | None = None
    marker: Removal | None = None
    at: int = 0
    ended_ms: int | None = None
    lock: ObjectLock | None = None
    is_hidden: bool = False
    is_kept: bool = False
    is_former: bool = False
    stored_id: str = ""


class VersionExportPage(NamedTuple):
    """``authors`` are by revision. ``truncated``: the paths that have more entries than the request's ``newest``. A
    page may be short or empty without being the last."""

    versions: list[ExportedVersion]
    next: str | None
    revision: int
    authors: dict[int | None, Author]
    truncated: list[str]


class VersionExportRequest(msgspec.Struct, frozen=True):
    """Selects the subtree at ``path`` or, if there are any, the single paths ``only``, behind the path ``after``.
    ``all_files``: also the paths with nothing but a current file without a lock. ``chunks``: list each version's
    chunks. ``since``: as in ``SubtreeExport``. ``positions``: add a hidden marker for each entry of the ordinary
    history that is not exported. ``until``: the last path. ``newest``: omit a path's older entries once the page has
    this many."""

    path: str
    only: Sequence[str] = ()
    after: str | None = None
    all_files: bool = False
    chunks: bool = False
    since: int | None = None
    positions: bool = False
    until: str | None = None
    newest: int | None = None
    cursor: str | None = None
    limit: int = limits.EXPORT_PAGE_ENTRIES_DEFAULT


class VersionExport:
    """Reads one page. ``at`` and ``shown`` are as in ``SubtreeExport``; ``newest`` is the tree's revision."""

    def __init__(
        self,
        db: StateConnection,
        request: VersionExportRequest,
        at: int | None,
        shown: int,
        newest: int,
        lost: Container[int],
        standby_paths: Sequence[str],
        shows: EntryFilter | None,
    ) -> None:
        self._db = db
        self._request = request
        self._at = at
        self._shown = shown
        self._lost = lost
        self._standby_paths = standby_paths
        self._history = PathHistory(db, newest, shows)
        self._is_filtered = shows is not None
        self._versioning = dict[str | None, Versioning]()
        self._former = dict[str | None, FormerBucketEntries]()
        self._budget = PageBudget()
        self._versions = list[ExportedVersion]()
        self._truncated = list[str]()
        self._scanned_rows = 0

    def read(self) -> VersionExportPage:
        """Raises Pruned, CorruptContent, and InvalidRequest for a bad cursor."""
        cursor = self._fill_page()
        revisions = [one.marker.revision for one in self._versions if one.marker]
        revisions += [one.file.stat.revision for one in self._versions if one.file]
        following = None if cursor is None else serialize_cursor(cursor)
        authors = load_authors(self._db, revisions)
        return VersionExportPage(self._versions, following, self._shown, authors, self._truncated)

    def _fill_page(self) -> _Cursor | None:
        if self._request.cursor is not None:
            start = parse_cursor(self._request.cursor, _cursor_decoder)
        else:
            start = _Cursor(self._request.after or "", before=1)  # no entry is beneath that position
        is_valid = 0 <= start.offset <= limits.FILE_BYTES_MAX and 0 <= (start.before or 0) <= limits.REVISIONS_MAX
        if not is_valid or (start.path and not self._request.only and not paths.is_inside(start.path, self._top)):
            raise InvalidRequest(f"the cursor or the path to start behind does not belong to {self._top}")
        for scanned, (path, is_file) in enumerate(self._iter_paths(start.path)):
            if self._request.until is not None and path > self._request.until:
                break
            if self._is_filtered and not self._history.has_entries(path):
                continue
            if scanned > limits.PAGE_HISTORIES_MAX:
                return _Cursor(path)
            if is_file and (cursor := self._add_history(start if path == start.path else _Cursor(path))) is not None:
                return cursor
        return None

    # Paths

    @property
    def _top(self) -> str:
        return self._request.path

    def _iter_paths(self, first: str) -> Iterator[tuple[str, bool]]:
        """Yield the paths from ``first`` on, each with whether it may be exported. The others bound the work."""
        if self._request.only:
            return ((path, True) for path in sorted({*self._request.only}) if path >= first)
        top = self._top
        starts = [] if top == paths.ROOT or first > top else [(top, True)]
        if first > top and not first.endswith("/"):
            starts = [(first, True)]
        merged = heapq.merge(starts, self._iter_retained_paths(first), self._iter_walked_paths(first))
        return ((path, any(one[1] for one in same)) for path, same in groupby(merged, key=lambda one: one[0]))

    def _iter_retained_paths(self, after: str) -> Iterator[tuple[str, bool]]:
        for key, _ in iter_retained_keys(self._db, self._top, "", _key_in(self._top, after)):
            yield f"{self._top.rstrip('/')}/{key}", True

    def _iter_walked_paths(self, after: str) -> Iterator[tuple[str, bool]]:
        """Yield the paths that are not necessarily retained. Most directories without versioning need no walk."""
        if self._request.all_files or self._is_versioned(self._top) or has_jobs_around(self._db, self._top):
            yield from self._walk(self._top, after)
        elif self._top == paths.ROOT:
            yield from self._walk_versioned_buckets(after)

    def _walk_versioned_buckets(self, after: str) -> Iterator[tuple[str, bool]]:
        name, slash, _ = after.removeprefix("/").partition("/")
        if slash and self._is_versioned(f"/{name}"):
            yield from self._walk(f"/{name}", after)
        for key, entry in KeyWalk(TreeView(self._db, self._at), recursive=False).entries(ROOT_INODE, "", name + slash):
            yield f"/{key}", False
            if entry.is_directory and self._is_versioned(bucket := f"/{key}".rstrip("/")):
                yield from self._walk(bucket, "")

    def _walk(self, directory: str, after: str) -> Iterator[tuple[str, bool]]:
        """Yield the same keys as an S3 listing of versions examines. Most were written once, and are passed over."""
        prefix = directory.rstrip("/") + "/"
        for key, stub in iter_all_keys(self._history, self._db, directory, "", _key_in(directory, after)):
            is_wanted = not stub.is_directory and (self._request.all_files or not has_single_entry(self._db, stub))
            yield prefix + key, is_wanted

    def _is_versioned(self, directory: str) -> bool:
        return directory != paths.ROOT and self._versioning_of(f"{directory}/").status is not None

    def _versioning_of(self, path: str) -> Versioning:
        bucket = bucket_of(path)
        if bucket not in self._versioning:
            try:
                self._versioning[bucket] = load_versioning(self._db, path, self._at)
            except MalformedSetting:
                self._versioning[bucket] = UNKNOWN_VERSIONING
        return self._versioning[bucket]

    def _former_entries_of(self, path: str) -> FormerBucketEntries:
        """A standby exports what it cannot hide for good, so that its replicator finds and withholds it."""
        bucket = bucket_of(path)
        if bucket not in self._former:
            is_standby = any(paths.is_inside(top, bucket or path) or top == paths.ROOT for top in self._standby_paths)
            versioning = self._versioning_of(path)
            self._former[bucket] = FormerBucketEntries(self._db, path, versioning, self._at, only_lasting=is_standby)
        return self._former[bucket]

    # Entries

    def _add_history(self, start: _Cursor) -> _Cursor | None:
        """Add the entries of a path. If the page is full, return where the next one starts."""
        path = start.path
        first = len(self._versions)
        cursor = start
        for entry in self._iter_entries(path, start.before):
            if not isinstance(entry, int) and len(self._versions) - first == self._request.newest:
                self._truncated.append(path)
                return None
            is_full = len(self._versions) >= self._request.limit or self._budget.is_spent
            if is_full or self._scanned_rows >= limits.PAGE_SCAN_ENTRIES_MAX:
                return cursor
            self._scanned_rows += 1
            if not isinstance(entry, int):
                reached = self._add_entry(path, entry, cursor.offset)
                if reached is not None:
                    return msgspec.structs.replace(cursor, offset=reached)
                cursor = _Cursor(path, history_position(entry))
            elif 0 < entry < (cursor.before or INTEGER_MAX):
                cursor = msgspec.structs.replace(cursor, before=entry)
        added = self._versions[first:]
        is_plain = len(added) == 1 and added[0].file is not None and added[0].ended_ms is None and not added[0].lock
        if is_plain and start == _Cursor(path) and not (self._request.all_files or self._request.only):
            self._versions.pop()
        return None

    def _iter_entries(self, path: str, before: int | None) -> Iterator[VersionSpan | Removal | int]:
        """Yield the current file at the exported revision, and then the older entries. As in ``PathHistory``, integers
        are resume points, except for 0."""
        current = namespace.find(self._db, path, self._at)
        if current is not None and current.is_directory:
            current = None
        is_current_due = current is not None and before is None
        is_versioned = self._versioning_of(path).status is not None
        pending = PendingEntries(self._db, path)
        replaced = ReplacedNulls(self._db, self._history, path, self._versioning_of(path), at=self._shown)
        lowest = INTEGER_MAX  # the position of the previous entry
        for entry in self._history.iter_for_read(path, before or self._shown + 1, only_files=True):
            if isinstance(entry, int):
                yield 0 if is_current_due else entry
                continue
            if entry.revision > self._shown or (isinstance(entry, VersionSpan) and not entry.is_file):
                yield 0 if is_current_due else history_position(entry)
                continue
            if history_position(entry) > lowest and not entry.is_kept:
                # An import moved it beneath a version that was then reinstated, and its row has expired since.
                yield 0
                continue
            lowest = history_position(entry)
            if current is not None and is_current_due:
                is_current_due = False
                is_same = isinstance(entry, VersionSpan) and origin_of(entry.version) == origin_of(current)
                position = history_position(entry) if is_same else self._shown + 1  # it was deleted since
                yield VersionSpan(current, position, None, None, False, self._shown)
                if is_same:
                    continue
            is_replaced = entry in replaced
            is_former = not is_replaced and entry in self._former_entries_of(path)
            is_shown = is_versioned or entry.is_kept or entry in pending or self._lock_of(path, entry) is not None
            if is_former:
                is_protected = isinstance(entry, VersionSpan) and (entry.is_kept or entry in pending)
                yield msgspec.structs.replace(self._placeholder(path, entry), is_former=is_protected)
            elif is_shown and not is_replaced:
                yield self._as_ended(entry)
            elif is_replaced or self._request.positions:
                yield self._placeholder(path, entry)
            else:
                yield history_position(entry)
        if current is not None and is_current_due:
            yield VersionSpan(current, self._shown + 1, None, None, False, self._shown)

    def _placeholder(self, path: str, entry: VersionSpan | Removal) -> _Placeholder:
        """It has the entry's ID, because a null entry hides older ones even if it is hidden itself."""
        if isinstance(entry, Removal):
            version_id = entry.version_id
        else:
            version_id = with_version_id(namespace.to_stat(path, entry.version), self._versioning_of(path)).version_id
        return _Placeholder(path, entry.revision, 0, version_id, position=history_position(entry))

    def _as_ended(self, entry: VersionSpan | Removal) -> VersionSpan | Removal:
        """A version can have become current again after the exported revision."""
        if isinstance(entry, VersionSpan) and entry.ended_ms is None:
            return entry._replace(ended_ms=entry.version.modified_ms)
        return entry

    def _lock_of(self, path: str, entry: VersionSpan | Removal) -> ObjectLock | None:
        if isinstance(entry, Removal) or not self._history.has_locked_versions:
            return None
        rows = rows_of_data(self._db, path, origin_of(entry.version))
        lock = rows[0].protection.to_object_lock() if rows else None
        return None if lock == ObjectLock() else lock

    def _add_entry(self, path: str, entry: VersionSpan | Removal, offset: int) -> int | None:
        """Add an entry from byte ``offset`` on. If its chunks do not fit, return the offset that was reached."""
        versioning = self._versioning_of(path)
        position = history_position(entry)
        if isinstance(entry, Removal):
            self._budget.add_entry(path, 0)
            marker = with_delete_marker_id(entry, versioning)
            is_hidden = isinstance(entry, _Placeholder) or (versioning.status is not None and not marker.version_id)
            is_former = isinstance(entry, _Placeholder) and entry.is_former
            self._versions.append(
                ExportedVersion(
                    position, marker=marker, is_hidden=is_hidden, is_kept=entry.is_kept, is_former=is_former
                )
            )
            return None
        if self._request.chunks:
            offset = min(offset, entry.version.size)
            export = SubtreeExport(path, self._at, self._shown, self._request.since, lost=self._lost)
            file = export.read_file(self._db, entry.version, offset, self._budget)
        else:
            file = ExportedEntry(namespace.to_stat(path, entry.version))
            self._budget.add_entry(path, len(entry.version.metadata or b""))
        stat = with_version_id(file.stat, versioning)
        stored_id = "" if stat.version_id or entry.until is None else file.stat.version_id
        if entry.until is None:
            stat = PublicFlags(self._db, self._at).apply(stat)
        file = msgspec.structs.replace(file, stat=stat)
        lock = self._lock_of(path, entry)
        self._versions.append(
            ExportedVersion(
                position, file, None, entry.at, entry.ended_ms, lock, is_kept=entry.is_kept, stored_id=stored_id
            )
        )
        return offset + sum(chunk.length for chunk in file.chunks) if file.more else None


def _key_in(directory: str, path: str) -> str:
    """Return the key of a path below a directory, or "" if it is elsewhere."""
    prefix = directory.rstrip("/") + "/"
    return path.removeprefix(prefix) if path.startswith(prefix) else ""
