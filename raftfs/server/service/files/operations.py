"""Operations on files and directories: stat, open, list, export and remove. Writing data is in ``uploads``."""

import asyncio
from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager, nullcontext, suppress
from functools import partial
from typing import Final

import msgspec
from cachetools import FIFOCache

from raftfs.common.buckets import NULL_ID, MalformedSetting
from raftfs.common.disk.cached_reads import NotCached, if_cached, when_cached
from raftfs.common.paths import ROOT, normalize
from raftfs.common.protocol.misses import Miss, with_miss
from raftfs.common.revisions import FileRevision, StoreRevision
from raftfs.errors import (
    ChunkUnavailable,
    Conflict,
    DeadlineExceeded,
    InvalidRequest,
    IsADirectory,
    NotADirectory,
    NotFound,
    Pruned,
    RaftfsError,
    UploadNotFound,
)
from raftfs.limits import LOOP_HISTORY_STEPS_MAX, OPEN_FILE_HOLD_S
from raftfs.server.chunks import hash_chunk
from raftfs.server.service import required_actions
from raftfs.server.service.authorization import (
    can_list,
    has_role,
    is_share_visitor,
    readable_subtrees,
    require_history_access,
    require_listing_access,
    require_revision_access,
    require_role,
    require_stat_access,
    require_version_access,
    require_visible_entry,
)
from raftfs.server.service.caller import Caller, current_caller
from raftfs.server.service.chunk_replication.replicas import Replicas
from raftfs.server.service.context import ServiceContext
from raftfs.server.service.files.batch_reads import FileRange, find_piece, read_ranges
from raftfs.server.service.files.download_limit import ZipDownloadLimiter
from raftfs.server.service.files.misses import describe_missing_file
from raftfs.server.service.files.piece_reader import DownloadMemoryLimits
from raftfs.server.service.files.reads import OpenFile, ReadGate
from raftfs.server.service.options import ReadInfo, ReadOptions, WriteOptions
from raftfs.server.service.proposals import Proposer
from raftfs.server.service.public_metadata import VisibleMetadata
from raftfs.server.service.read_holds import Claim
from raftfs.server.service.repair.content_repair import ContentRepair
from raftfs.server.service.required_actions import Need
from raftfs.server.service.visible_past import VisiblePast
from raftfs.server.service.work_budget import OverBudget, run_within_budget
from raftfs.server.service.workers import ListThread
from raftfs.server.state import ExportedEntry, ExportPage, ObjectLock, PastVersion, Reader, Removal, cursor_revision
from raftfs.server.state.chunks.uploads import find_upload
from raftfs.server.state.commands import ChunkRef, FileVersion, Page, ReadHold, Remove, Result, Stat, UploadState
from raftfs.server.state.queries.version_export import VersionExportPage, VersionExportRequest
from raftfs.server.state.reads.connection import ReadConnection
from raftfs.server.state.reads.entries import open_version, read_object_lock, require_unambiguous, stat_path
from raftfs.server.state.reads.exports import export_histories, export_selected, export_subtree
from raftfs.server.state.reads.history import find_version_by_id
from raftfs.server.state.tables.pieces import ContentPiece
from raftfs.server.state.version_tables.read_holds import supports_holds_of_paths
from raftfs.server.state.version_tables.version_ids import load_versioning

LIST_HOLD_S: Final = 60.0  # a listing protects its revision for this long after each page but the first and the last

_DIGESTS_CACHED: Final = 16_384
_LONG_QUERIES_MAX: Final = 256
_READ_ATTEMPTS_MIN: Final = 3  # failed reads, about a second apart, before an export lists bytes as unreadable


class Files:
    """Reads and removes files and directories. It normalizes paths, and raises InvalidPath for invalid ones.

    Reads work on any node, and raise Unavailable or DeadlineExceeded if the requested consistency cannot be met. Writes
    raise NotLeader except on the leader; an error's ``outcome`` says whether the write was applied.
    """

    def __init__(
        self,
        context: ServiceContext,
        lists: ListThread,
        read_gate: ReadGate,
        proposer: Proposer,
        replicas: Replicas,
        repair: ContentRepair,
        is_under_object_lock: Callable[[str], bool],
    ) -> None:
        self._is_under_object_lock = is_under_object_lock
        self._buckets = context.buckets
        self._reader, self._list_thread, self._read_gate = context.reader, lists, read_gate
        self._proposer, self._replicas, self._repair = proposer, replicas, repair
        self._read_memory, self._workers = DownloadMemoryLimits(), context.workers
        self.holds, self.archive_slots = context.holds, ZipDownloadLimiter()
        self._digests = FIFOCache[bytes, bytes](
            _DIGESTS_CACHED
        )  # recipe of a patched or cut chunk (see ``ExportedEntry``) → its digest
        self._failed_reads = FIFOCache[bytes, int](_DIGESTS_CACHED)  # recipe → number of failed reads
        self._long_queries = FIFOCache[tuple[str | None, str, int], None](
            _LONG_QUERIES_MAX
        )  # those that exceeded the loop's budget

    async def stat(self, path: str, read: ReadOptions) -> tuple[Stat, ReadInfo]:
        """Return the entry at the path, or raise NotFound. Metadata is omitted for a directory that the caller sees
        only as an ancestor of its grants, or because it may write into it."""
        path = normalize(path)
        only_directory = require_stat_access(path, is_past=read.revision is not None)
        found, info = await self._look_up(path, read, stat_path, required_actions.PAST_STAT, only_directory)
        if found.names_changed_ms and not can_list(found.path):
            found = msgspec.structs.replace(found, names_changed_ms=0)
        found, info = self.with_bucket_state(VisibleMetadata(current_caller()).in_stat(found), info)
        return msgspec.structs.replace(found, metadata={}) if only_directory else found, info

    async def open(self, path: str, read: ReadOptions) -> OpenFile:
        """Open a version of the file for reading. Raises NotFound, IsADirectory."""
        path = normalize(path)
        needed = "get" if read.revision is None else ("get", "get-versions")
        is_ancestor = bool(readable_subtrees(path, needed))
        version, info = await self._look_up(path, read, open_version, "get-versions", is_ancestor)
        return self._open_version(version, info, read.revision, current_caller())

    async def stat_version(self, path: str, version_id: str, read: ReadOptions) -> tuple[Stat, ReadInfo]:
        """Return the version of a file that has this ID. Raises NotFound, also for a delete marker."""
        path = normalize(path)
        require_history_access()

        def find(reader: Reader) -> PastVersion | Removal | None:
            # Without versioning, null is only another name of the current file.
            if version_id != NULL_ID or reader.run_query(load_versioning, path).status is not None:
                require_role(required_actions.FIND_VERSION, path)
            past = VisiblePast(reader, required_actions.FIND_VERSION)
            return reader.run_query(find_version_by_id, path, version_id, past.entry_filter)

        try:
            found, info = await self.query(path, read, find, needed="get", loop_steps_max=LOOP_HISTORY_STEPS_MAX)
        except MalformedSetting as error:
            raise InvalidRequest(str(error)) from None
        if not isinstance(found, PastVersion):
            raise self._missing_version_error(path, version_id, found)
        info = await when_cached(self.with_object_lock, info, found.stat)
        info = msgspec.structs.replace(info, version=found)
        return self.with_bucket_state(found.stat, info)

    async def open_version(self, path: str, version_id: str, read: ReadOptions) -> OpenFile:
        """Like ``open``, for the version that ``stat_version`` finds."""
        stat, info = await self.stat_version(path, version_id, read)
        assert info.version is not None
        revision = StoreRevision(info.version.at)
        try:
            version = await when_cached(self._reader.run_query, open_version, stat.path, revision)
        except Pruned, IsADirectory, NotADirectory:
            version = None
        if version is None or version.stat.contents_revision != stat.contents_revision:  # deleted since the lookup
            raise self._missing_version_error(stat.path, version_id, None)
        if info.version.until is not None:
            require_role("get-versions", stat.path)
            await self._proposer.access.require_visible_revisions("get-versions", [(stat.path, revision)])
        # The history has the version's present tags. The ETag must be the one that a resumed download will find.
        stat = msgspec.structs.replace(stat, revision=version.stat.revision)
        return self._open_version(msgspec.structs.replace(version, stat=stat), info, revision, current_caller())

    def _missing_version_error(self, path: str, version_id: str, marker: Removal | None) -> RaftfsError:
        stamp = self._buckets.state_of(path).stamp
        if marker is None:
            return with_miss(NotFound(f"{path} has no version {version_id!r}"), Miss(stamp, marker_id=""))
        error = NotFound(f"version {version_id!r} of {path} is a delete marker")
        return with_miss(error, Miss(stamp, marker.version_id, marker.removed_ms))

    def describe_miss(self, path: str, caller: Caller) -> Miss:
        """See ``describe_missing_file``."""

        def shows(marker: Removal) -> bool:
            return VisiblePast(self._reader, "get", caller).includes_entry(path, marker)

        return describe_missing_file(self._reader, self._buckets.state_of(path), path, shows)

    def hold_open_entry(self, stat: Stat, revision: int) -> None:
        """Protect the file or directory that the caller has just looked up at ``revision``. Raises Forbidden if it
        could not read that after a change anyway, and Conflict at the limit."""
        require_history_access()
        require_role("get-versions", stat.path)
        claim = Claim(ReadHold(stat.path, revision), stat.is_directory, current_caller().name, "open")
        if not self.holds.renew(claim, OPEN_FILE_HOLD_S):
            raise Conflict("too many open files have a read hold on this node: close some")

    async def open_upload(self, path: str, name: str, read: ReadOptions) -> OpenFile:
        """Open the bytes that the named upload to ``path`` has received. The caller needs the permissions with which
        it could commit the upload and read the file. Raises UploadNotFound."""
        path = normalize(path)
        age_ms = await self._read_gate.authorize_and_wait(path, read, "get,put")

        def find_visible_upload() -> tuple[UploadState | None, ReadInfo]:
            with self._reader.transaction():
                info = self._read_gate.build_read_info(self._reader, read, age_ms)
                found = self._reader.run_query(find_upload, name)
                is_visible = found is not None and VisiblePast(self._reader, "get,put").includes_upload(found)
                return found if is_visible else None, info

        upload, info = await when_cached(find_visible_upload)
        if upload is None or upload.path != path:
            raise UploadNotFound(f"there is no upload {name} to {path}: it was finished or aborted, or has expired")
        stat = Stat(path, False, inode=0, size=upload.offset, revision=FileRevision(0), created_ms=0, modified_ms=0)
        version = FileVersion(stat, upload.id, None)
        return OpenFile(version, info, self._reader, self._replicas, self._read_memory, self._repair)

    def open_unchecked(self, path: str, info: ReadInfo, revision: StoreRevision | None, caller: Caller) -> OpenFile:
        """Open the file at a normalized path in the state that ``info`` describes, without a read barrier. Permissions
        must already have been checked. Raises NotFound, IsADirectory, Pruned."""
        version = self._reader.run_query(open_version, path, revision)
        if version is None:
            raise NotFound(f"{path} does not exist")
        return self._open_version(version, self.with_object_lock(info, version.stat), revision, caller)

    def object_lock(self, reader: Reader, stat: Stat) -> ObjectLock | None:
        """Return the lock of a version. Outside the directories with object lock, this runs no query."""
        return (
            reader.run_query(read_object_lock, stat)
            if self._is_under_object_lock(stat.path) and not stat.is_directory
            else None
        )

    def with_object_lock(self, info: ReadInfo, stat: Stat) -> ReadInfo:
        """Add the lock of the version that was read to ``info``, unless the caller reads through a share."""
        lock = self.object_lock(self._reader, stat)
        return info if lock is None or is_share_visitor() else msgspec.structs.replace(info, object_lock=lock)

    def with_bucket_state(self, stat: Stat, info: ReadInfo) -> tuple[Stat, ReadInfo]:
        """Add the version ID that clients see to ``stat``, and the stamp of its bucket to ``info``."""
        bucket = self._buckets.state_of(stat.path)
        return bucket.with_version_id(stat), msgspec.structs.replace(info, bucket_stamp=bucket.stamp)

    def _open_version(
        self, version: FileVersion, info: ReadInfo, revision: StoreRevision | None, caller: Caller
    ) -> OpenFile:
        stat, info = self.with_bucket_state(VisibleMetadata(caller).in_stat(version.stat), info)
        if stat is not version.stat:
            version = msgspec.structs.replace(version, stat=stat)
        hold = partial(self._hold_download, stat.path, info.revision if revision is None else revision, caller)
        return OpenFile(version, info, self._reader, self._replicas, self._read_memory, self._repair, hold)

    def _hold_download(self, path: str, revision: int, caller: Caller) -> AbstractContextManager[None]:
        # A hold of the whole tree is worth its cost only if pins are not enough, because other members have the chunks.
        if not (self._reader.run_query(supports_holds_of_paths) or self._reader.placement().slots):
            return nullcontext()
        return self.holds.holding(Claim(ReadHold(path, revision), False, caller.name, "download"))

    def _hold_listing(self, directory: str, revision: int, *, is_last: bool) -> None:
        claim = Claim(ReadHold(directory, revision), True, current_caller().name, "listing")
        if is_last:
            self.holds.release(claim)
        else:
            self.holds.renew(claim, LIST_HOLD_S)

    async def _look_up[Found: (Stat, FileVersion)](
        self,
        path: str,
        read: ReadOptions,
        lookup: Callable[[ReadConnection, str, StoreRevision | None], Found | None],
        for_earlier_version: Need,
        only_directory: bool,
    ) -> tuple[Found, ReadInfo]:
        """Look up a path for which the caller was authorized, if ``only_directory`` then only to see a directory."""
        deadline_s = asyncio.get_running_loop().time() + self._read_gate.timeout_s(read)
        age_ms = await self._read_gate.authorize_and_wait(None, read)
        if read.revision is not None:
            await self._proposer.access.require_visible_revisions(for_earlier_version, [(path, read.revision)])
        look_up = partial(self._look_up_now, path, read, age_ms, lookup, for_earlier_version, only_directory)
        with suppress(NotCached):
            return if_cached(look_up)  # saves the timer
        try:
            async with asyncio.timeout_at(deadline_s):
                return await when_cached(look_up)
        except TimeoutError:
            raise DeadlineExceeded(f"looking up {path} timed out, because this node's disk is busy") from None

    def _look_up_now[Found: (Stat, FileVersion)](
        self,
        path: str,
        read: ReadOptions,
        age_ms: int | None,
        lookup: Callable[[ReadConnection, str, StoreRevision | None], Found | None],
        for_earlier_version: Need,
        only_directory: bool,
    ) -> tuple[Found, ReadInfo]:
        # One transaction, so that no overwrite or revocation falls between the checks and the lookup.
        with self._reader.transaction():
            info = self._read_gate.build_read_info(self._reader, read, age_ms)
            require_visible_entry(self._reader, path)
            if read.revision is not None:
                require_revision_access(self._reader, path, read.revision)
            try:
                found = self._reader.run_query(lookup, path, read.revision)
                if found is None:
                    raise NotFound(f"{path} does not exist")
            except (NotFound, NotADirectory, IsADirectory) as error:
                if read.revision is None and has_role("get", path) and not is_share_visitor():
                    with_miss(error, self.describe_miss(path, current_caller()))
                raise
            stat = found if isinstance(found, Stat) else found.stat
            if only_directory and not stat.is_directory:
                if has_role(required_actions.EXISTENCE, path):  # it must not mistake the file for a missing one
                    require_role("get", path)
                raise NotFound(f"{path} does not exist")
            if read.revision is not None and not only_directory:
                require_version_access(self._reader, stat, for_earlier_version)
                if read.unambiguous:
                    self._reader.run_query(require_unambiguous, path, read.revision)
            info = self.with_object_lock(info, stat)
        return found, info

    async def query[T](
        self,
        path: str | None,
        read: ReadOptions,
        get: Callable[[Reader], T],
        *,
        cursor: str | None = None,
        prefix: str = "",
        needed: Need = "reader",
        loop_steps_max: int = 0,
        limit: int = 0,
        tops: Sequence[str] = (),
    ) -> tuple[T, ReadInfo]:
        """Run ``get``, a query on the normalized path or its subtree, in the thread for long reads. If ``path`` is
        None, ``get`` must itself omit whatever the caller may not read. ``cursor`` comes from the previous page.
        ``get`` returns only names that start with ``prefix``. ``needed``: the permission for the path. Raises the
        errors of ``get``, and DeadlineExceeded.

        ``get`` must be repeatable. With ``loop_steps_max``, it is first tried on the event loop; see ``work_budget``.
        ``limit``: the size of its page. ``tops``: without ``path``, the subtrees that a listing shows."""
        if path is not None:
            require_listing_access(path, prefix)
        # A cursor pins the revision of the first page, which this node may not have reached yet.
        pinned = None if cursor is None else cursor_revision(cursor)
        shown = read if pinned is None else msgspec.structs.replace(read, revision=pinned)
        if shown.revision is not None:
            require_history_access()
        deadline_s = asyncio.get_running_loop().time() + self._read_gate.timeout_s(read)
        age_ms = await self._read_gate.authorize_and_wait(path, read, needed)

        def get_if_visible(reader: Reader) -> T:
            if path is not None and shown.revision is not None:
                VisiblePast(reader, needed).require_revision(path, shown.revision)
            return get(reader)

        def work(reader: Reader) -> tuple[T, ReadInfo]:
            with reader.transaction():
                info = self._read_gate.build_read_info(reader, shown, age_ms)
                return get_if_visible(reader), info

        def work_within_budget(reader: Reader) -> tuple[T, ReadInfo]:
            with reader.transaction():
                info = self._read_gate.build_read_info(reader, shown, age_ms)
                return reader.run_query(run_within_budget, loop_steps_max, partial(get_if_visible, reader)), info

        result = None
        # Beside a busy thread, the loop competes for the GIL at every row, so a futile attempt takes milliseconds.
        kind = (path, prefix, limit)
        if self._list_thread.pending_calls and kind in self._long_queries:
            loop_steps_max = 0
        # Whether the root is still public depends on every bucket, which only the thread checks.
        if loop_steps_max and not (path == ROOT and is_share_visitor()):
            try:
                result = if_cached(work_within_budget, self._reader)
            except OverBudget:
                self._long_queries[kind] = None
            except NotCached:
                pass
        if result is None:
            try:
                async with asyncio.timeout_at(deadline_s):
                    result = await self._list_thread.call_repeatable(work)
            except TimeoutError:
                raise DeadlineExceeded(
                    f"listing {path or 'all files'} timed out, because other listings are queued before it"
                ) from None
        found, info = result
        if pinned is not None and isinstance(found, Page | ExportPage):
            for directory in tops if path is None else [path]:
                self._hold_listing(directory, pinned, is_last=found.next is None)
        return found, info

    async def export(
        self,
        path: str,
        read: ReadOptions,
        *,
        limit: int,
        cursor: str | None,
        since: int | None,
        placeholders: bool = False,
    ) -> tuple[ExportPage, ReadInfo]:
        """Return a page of ``export_subtree`` with all digests. Raises ChunkUnavailable and ``query``'s errors."""
        path, lost = normalize(path), set[int]()
        if not has_role("get-versions", path):  # a cursor can name any revision
            since = None

        def get(reader: Reader) -> ExportPage:
            return reader.run_query(
                export_subtree,
                path,
                limit=limit,
                cursor=cursor,
                revision=read.revision,
                since=since,
                lost=lost,
                placeholders=placeholders,
            )

        query = partial(self.query, path, read, get, cursor=cursor, needed=required_actions.READ_TREE)
        page, info = await self._repair.read_with_repair(query, f"a file in {path}", lost)
        return await self._with_all_digests(page, info), info

    async def export_entries(
        self, paths: Sequence[str], read: ReadOptions, since: int | None
    ) -> tuple[ExportPage, ReadInfo]:
        """Like ``export``, for ``export_selected`` and normalized paths."""
        require_history_access()
        for path in paths:
            require_role(required_actions.READ_PAST_TREE, path)
        lost = set[int]()

        def get(reader: Reader) -> ExportPage:
            past = VisiblePast(reader, required_actions.READ_PAST_TREE)
            visible = [path for path in paths if read.revision is None or past.includes_revision(path, read.revision)]
            return reader.run_query(export_selected, visible, read.revision, since, lost)

        query = partial(self.query, None, read, get)
        page, info = await self._repair.read_with_repair(query, "an exported file", lost)
        return await self._with_all_digests(page, info), info

    async def read_ranges(self, ranges: Sequence[FileRange], read: ReadOptions) -> list[bytes | None]:
        """Return the bytes of each range, or None if it needs an ordinary read; see ``batch_reads``."""
        require_history_access()
        for wanted in ranges:
            require_role("get-versions", wanted.path)

        def find_pieces(reader: Reader) -> list[ContentPiece | None]:
            past = VisiblePast(reader, "get-versions")
            return [
                find_piece(reader, one) if past.includes_revision(one.path, one.revision) else None for one in ranges
            ]

        pieces, _ = await self.query(None, read, find_pieces)
        return await self._workers.run(read_ranges, self._replicas.store, ranges, pieces)

    async def _with_all_digests(self, page: ExportPage, info: ReadInfo) -> ExportPage:
        retryable = list[ChunkUnavailable]()
        entries = [
            await self._add_missing_digests(entry, StoreRevision(page.revision), info, retryable)
            if entry.recipes
            else entry
            for entry in page.entries
        ]
        if retryable:
            raise retryable[0]
        return msgspec.structs.replace(page, entries=entries)

    async def export_versions(
        self, request: VersionExportRequest, read: ReadOptions
    ) -> tuple[VersionExportPage, ReadInfo]:
        """Like ``export``, for ``export_histories``."""
        require_history_access()
        tops = request.only or [request.path]
        for path in tops:
            require_role("reader", path)
        lost = set[int]()

        def get(reader: Reader) -> VersionExportPage:
            past = VisiblePast(reader, "reader")
            if read.revision is not None:
                for path in tops:
                    past.require_revision(path, read.revision)
            return reader.run_query(export_histories, request, read.revision, lost, past.entry_filter)

        query = partial(self.query, None, read, get)
        page, info = await self._repair.read_with_repair(query, f"a version in {request.path}", lost)
        retryable = list[ChunkUnavailable]()
        for number, version in enumerate(page.versions):
            if version.file is not None and version.file.recipes:
                file = await self._add_missing_digests(version.file, StoreRevision(version.at), info, retryable)
                page.versions[number] = msgspec.structs.replace(version, file=file)
        if retryable:
            raise retryable[0]
        return page, info

    async def _add_missing_digests(
        self, entry: ExportedEntry, revision: StoreRevision, info: ReadInfo, retryable: list[ChunkUnavailable]
    ) -> ExportedEntry:
        """Compute the digests of an entry's partial and patched chunks, which are not stored.

        Bytes that remain unreadable get a digest that matches no data, so that only the transfer of their file fails.
        Until then, their errors are added to ``retryable``, because a replica owner may come back.
        """
        version = await when_cached(self._reader.run_query, open_version, entry.stat.path, revision)
        if version is None:
            raise NotFound(f"{entry.stat.path} does not exist")
        opened, recipes = self._open_version(version, info, revision, current_caller()), iter(entry.recipes)
        chunks, at = [], entry.offset
        for chunk in entry.chunks:
            if not chunk.digest:
                recipe = next(recipes)
                try:
                    if (digest := self._digests.get(recipe)) is None:
                        data = b"".join([piece async for piece in opened.read(at, at + chunk.length)])
                        digest = await self._workers.run(hash_chunk, data)
                    self._digests[recipe] = digest
                except ChunkUnavailable as error:
                    failures, digest = self._failed_reads.get(recipe, 0) + 1, hash_chunk(b"unreadable" + recipe)
                    self._failed_reads[recipe] = failures
                    retryable += [error] * (failures < _READ_ATTEMPTS_MIN)
                chunk = ChunkRef(digest, chunk.length)
            chunks.append(chunk)
            at += chunk.length
        return msgspec.structs.replace(entry, chunks=tuple(chunks), recipes=())

    async def remove(
        self, path: str, *, kind: str, recursive: bool, if_match: int | None, write: WriteOptions
    ) -> Result:
        """Remove a path whose ``kind`` is "file", "directory" or "any". Raises NotFound, IsADirectory, NotADirectory,
        DirectoryNotEmpty, PreconditionFailed."""
        return await self._proposer.write(Remove(normalize(path), kind, recursive, if_match), write)
