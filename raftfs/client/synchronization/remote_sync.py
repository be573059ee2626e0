"""``sync.copy``: one-way sync between two directories in the same store or in two stores. Within one store, no file
content is transferred; between two stores, content passes through this process."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import suppress
from itertools import groupby
from pathlib import Path
from typing import Any

from raftfs import limits
from raftfs.client.api import batched_reads, transfer
from raftfs.client.api.chunk_lists import chunks_with_offsets, hash_body
from raftfs.client.api.compose import Slice
from raftfs.client.api.exact_ranges import read_exactly
from raftfs.client.api.omissions import FILE_READ_ERRORS, Omissions
from raftfs.client.api.store import StoreCalls
from raftfs.client.api.transactions import Transaction
from raftfs.client.api.transfer import SyncSummary
from raftfs.client.api.transfers.tree_upload import create_directories
from raftfs.client.checksums import restated_checksums
from raftfs.client.http.body import SeekableBody
from raftfs.client.http.encoding import read_query_params
from raftfs.client.http.read_holds import ReadHolds
from raftfs.client.http.responses import parse_model, read_response
from raftfs.client.http.routing.endpoints import LEADER_REQUEST
from raftfs.client.local.modes import metadata_for_directory_copy
from raftfs.client.options import Configured, create_client_ignoring_env
from raftfs.client.progress import Tally, progress_reporter
from raftfs.client.synchronization.local_sync import (
    OneWaySyncPlan,
    RemoteEntries,
    SyncOptions,
    entry_mtime_ns,
    is_directory_by_path,
    list_remote_tree,
    plan_from_path_differences,
    remove_remote_entries,
    remove_type_conflicts,
    visible_file_paths,
)
from raftfs.client.synchronization.update_guard import TARGET_CHANGED_ERRORS, unchanged_condition
from raftfs.common import paths
from raftfs.common.disk.file_attributes import MTIME, TIMES, time_text, undo_inherited
from raftfs.common.revisions import StoreRevision
from raftfs.errors import Conflict, Pruned, RaftfsError
from raftfs.models import LeaderStatus
lazy from raftfs.client.export_pages import TreeEntry


class _RemoteFileRangeBody(SeekableBody):
    """An upload body that reads a byte range of a file from another store, at a fixed revision."""

    def __init__(self, client: StoreCalls, path: str, revision: StoreRevision, start: int, size: int) -> None:
        self._client, self._path, self._revision, self._start, self.size = client, path, revision, start, size

    async def iter_data_from_offset(self, start: int) -> AsyncIterator[bytes]:
        for at in range(start, self.size, limits.CHUNK_BYTES):
            begin, end = self._start + at, self._start + min(at + limits.CHUNK_BYTES, self.size)
            yield await read_exactly(self._client, self._path, begin, end, self._revision)


async def sync_remote(
    client: StoreCalls, source: str, to: Configured | None, target: str, options: SyncOptions, omissions: Omissions
) -> SyncSummary:
    overlap = paths.is_inside(source, target) or paths.is_inside(target, source)
    if to is None or to.options == client.options:
        if overlap:
            raise Conflict(f"{source} and {target} are the same directory, or one is inside the other")
        return await _RemoteSyncRun(client, source, client, target, options, omissions).run()
    async with create_client_ignoring_env(type(client), to.options) as other:
        if overlap and await _is_same_cluster(client, other):
            raise Conflict(f"both URLs refer to the same cluster, in which {source} and {target} overlap")
        return await _RemoteSyncRun(client, source, other, target, options, omissions).run()


async def is_same_file(client: StoreCalls, revision: StoreRevision, entry: TreeEntry, existing: TreeEntry) -> bool:
    """Return True if two files have the same content, content type and metadata, ignoring timestamps. This may
    read ``entry`` with ``client`` at ``revision``."""
    if entry.size != existing.size or entry.content_type != existing.content_type:
        return False
    if _metadata_without_times(entry) != _metadata_without_times(existing):
        return False
    if existing.type == "directory" or entry.chunks == existing.chunks:
        return existing.type == "file"
    if [length for _, length in entry.chunks] == [length for _, length in existing.chunks]:
        return False
    # A composed file may have the same content with different chunk boundaries.
    for start, digest, length in chunks_with_offsets(existing.chunks):
        if await hash_body(_RemoteFileRangeBody(client, entry.path, revision, start, length)) != digest:
            return False
    return True


async def fetch_cluster_id(client: StoreCalls) -> str:
    return (await _fetch_leader_status(client)).cluster_id


async def _is_same_cluster(client: StoreCalls, other: StoreCalls) -> bool:
    """Return True if both clients reach the same cluster: the IDs match, as do the identities if both are known."""
    one, two = await _fetch_leader_status(client), await _fetch_leader_status(other)
    return one.cluster_id == two.cluster_id and len({one.identity, two.identity} - {None}) < 2


async def _fetch_leader_status(client: StoreCalls) -> LeaderStatus:
    body = await client._transport.send(LEADER_REQUEST, read_response)
    return parse_model(LeaderStatus, body, client.options.endpoints[0])


def _metadata_without_times(entry: TreeEntry) -> dict[str, str]:
    return {key: value for key, value in entry.metadata.items() if key not in TIMES}


def _metadata_for_copy(entry: TreeEntry) -> dict[str, str]:
    return entry.metadata | {MTIME: time_text(entry_mtime_ns(entry))}


class _RemoteSyncRun:
    """One run of ``sync.copy``."""

    def __init__(
        self,
        client: StoreCalls,
        source: str,
        other: StoreCalls,
        target: str,
        options: SyncOptions,
        omissions: Omissions,
    ) -> None:
        self._client, self._source = client, source
        self._target_client, self._target = other, target
        self._options = options
        self._omissions = omissions
        self._read_permits = asyncio.Semaphore(transfer.batches_at_once(options.concurrency))
        self._source_entries: RemoteEntries = {}  # as of _revision
        self._target_entries: RemoteEntries = {}  # as of _target_revision
        self._revision = StoreRevision(0)
        self._target_revision = StoreRevision(0)

    async def run(self) -> SyncSummary:
        with self._client._new_holds() as source_holds, self._target_client._new_holds() as target_holds:
            return await self._run(source_holds, target_holds)

    async def _run(self, source_holds: ReadHolds, target_holds: ReadHolds) -> SyncSummary:
        options = self._options
        self._source_entries, self._revision = await list_remote_tree(
            self._client,
            self._source,
            revision=options.revision,
            excluded=options.excluded,
            omissions=self._omissions,
            holds=source_holds,
        )
        is_readable = not self._omissions.errors
        self._target_entries, self._target_revision = await list_remote_tree(
            self._target_client, self._target, missing_ok=True, omissions=self._omissions
        )
        if self._target_client is not self._client and self._target_entries:  # delta copies reuse their chunks
            target_holds.add(self._target, self._target_revision)
        target = is_directory_by_path(self._target_entries)
        source, hidden = is_directory_by_path(self._source_entries), self._options.excluded.find_excluded(target)
        plan = plan_from_path_differences(source, target, hidden=hidden)
        files = {name: entry for name, entry in self._source_entries.items() if entry.type == "file"}

        async def compare_file(name: str) -> None:
            entry, existing = files[name], self._target_entries.get(name)
            is_same = existing is not None and await is_same_file(self._client, self._revision, entry, existing)
            is_newer = existing is not None and entry_mtime_ns(existing) > entry_mtime_ns(entry)
            plan.add_file(name, self._options, exists=existing is not None, is_same=is_same, is_newer=is_newer)

        await transfer.for_each(files, compare_file, self._options.concurrency)
        plan.validate(self._options, source, visible_file_paths(self._target_entries, hidden), is_readable=is_readable)
        sizes = {name: files[name].size for name in (*plan.added, *plan.changed)}
        if self._options.dry_run:
            return plan.dry_run_summary(sizes, delete=self._options.delete, is_readable=is_readable)
        directories = [name for name, is_directory in source.items() if is_directory and not target.get(name)]
        free, blocked = plan.split_at_type_conflicts([*directories, *sizes])
        await self._create_top()
        with progress_reporter(self._options.progress, self._target) as report:
            tally = Tally(report, sum(sizes.values()), len(sizes))
            copied = await self._copy_entries(free, plan, tally)
            replaced = [] if self._omissions.errors else plan.type_conflicts
            if replaced:
                await remove_type_conflicts(self._target_client, plan, self._target_entries, self._target)
                copied |= await self._copy_entries(blocked, plan, tally)
        if self._omissions.errors:  # an extra file may be the only copy of one that was left out
            return plan.summary(copied, replaced, plan.extra if self._options.delete else ())
        # These entries have the revisions of the listing, so a file that was written since is not deleted.
        extra = [self._target_entries[name] for name in plan.extra] if self._options.delete else []
        return plan.summary(copied, replaced + await remove_remote_entries(self._target_client, extra, self._target))

    async def _create_top(self) -> None:
        metadata = {}
        with suppress(Pruned):
            if entry := await self._client._stat_if_permitted(self._source, at=self._revision):
                metadata = metadata_for_directory_copy(entry.metadata)
        await create_directories(self._target_client, {self._target: metadata})

    async def _copy_entries(self, names: list[str], plan: OneWaySyncPlan, tally: Tally) -> dict[str, int]:
        """Create these directories and copy these files. Return the sizes of the files that were copied."""
        entries = self._source_entries
        directories = {
            paths.join(self._target, name): metadata_for_directory_copy(entries[name].metadata)
            for name in names
            if entries[name].type == "directory"
        }
        await create_directories(self._target_client, directories)
        sizes = {name: entries[name].size for name in names if entries[name].type == "file"}

        small, large = transfer.split_by_size([(Path(name), name, size) for name, size in sizes.items()])
        unsent = dict.fromkeys(name for _, name, _ in small)

        async def send_batch(group: list[transfer.LocalFile]) -> None:
            batch = [name for _, name, _ in group]
            if len(batch) > 1 and await self._try_copy_batch([entries[name] for name in batch], tally):
                for name in batch:
                    del unsent[name]

        async def send(name: str) -> None:
            with self._omissions.if_unreadable(entries[name].path):
                if not await self._try_copy_file(name, entries[name], tally):
                    plan.newer.append(name)
                    del sizes[name]
                tally.add(paths.join(self._target, name), 0, 1)

        concurrency = self._options.concurrency
        await transfer.for_each([name for _, name, _ in large], send, concurrency)
        batches = transfer.plan_writes(small)
        await transfer.for_each(batches, send_batch, transfer.write_batches_at_once(concurrency))
        await transfer.for_each(unsent, send, concurrency)
        return {name: size for name, size in sizes.items() if entries[name].path not in self._omissions.errors}

    async def _try_copy_batch(self, entries: list[TreeEntry], tally: Tally) -> bool:
        """Copy small files in one transaction. Return False if the store rejects it; the caller then copies the files
        individually, so that only the offending file fails."""
        transaction = Transaction()
        contents: list[bytes] = []
        if self._target_client is not self._client:
            try:
                contents = await self._read_all([entry.path for entry in entries])
            except FILE_READ_ERRORS:
                return False
        for number, entry in enumerate(entries):
            path = paths.join(self._target, paths.relative_to(entry.path, self._source))
            options = self._write_options(entry)
            if contents:
                transaction.write(path, contents[number], **options)
            else:
                parts = [Slice(entry.path, 0, entry.size, at=self._revision)] if entry.size else []
                transaction.compose(path, parts, **options)
            if changes := self._inherited_metadata_removals(entry) | restated_checksums(entry.metadata):
                transaction.set_metadata(path, changes)
        try:
            await self._target_client._commit(transaction)
        except RaftfsError as error:
            if not transfer.is_batch_rejection(error):
                raise
            return False
        for entry in entries:
            tally.add(paths.join(self._target, paths.relative_to(entry.path, self._source)), entry.size, 1)
        return True

    async def _read_all(self, selected: list[str]) -> list[bytes]:
        query = read_query_params("linearizable", None, self._revision)
        async with self._read_permits:
            found = await batched_reads.read_small_files(self._client, selected, query)

        async def read(path: str) -> bytes:
            if path in found:
                return found[path].data or b""
            return await self._client.read(path, at=self._revision)

        return await asyncio.gather(*map(read, selected))

    def _inherited_metadata_removals(self, entry: TreeEntry) -> dict[str, str | None]:
        """Return the metadata changes that remove the mode and owner that a copy inherits from the file it replaces."""
        known = self._target_entries.get(paths.relative_to(entry.path, self._source))
        return undo_inherited(_metadata_for_copy(entry), known.metadata if known else {})

    async def _try_copy_file(self, name: str, entry: TreeEntry, tally: Tally) -> bool:
        """Return False if ``update`` skips the file, because it has changed in the target since the comparison."""
        path = paths.join(self._target, name)
        moved = tally.progress_callback_for_file(path)
        parts: list[Slice | _RemoteFileRangeBody]
        if self._target_client is self._client:
            parts = [Slice(entry.path, 0, entry.size, at=self._revision)]
        else:
            parts = self._plan_delta_parts(entry, self._target_entries.get(name))
        options = self._write_options(entry)
        try:
            if len(parts) == 1 and isinstance(parts[0], _RemoteFileRangeBody):
                parts[0].on_progress = moved
                written = await self._target_client.write(path, parts[0], **options)
            else:
                written = await self._target_client.compose(path, parts if entry.size else [], **options)
                moved(entry.size)
        except TARGET_CHANGED_ERRORS:
            if not self._options.update:
                raise
            return False
        if changes := self._inherited_metadata_removals(entry) | restated_checksums(entry.metadata, written.metadata):
            transaction = Transaction()
            transaction.set_metadata(path, changes, if_match=written.revision)
            await self._target_client._commit(transaction)
        return True

    def _write_options(self, entry: TreeEntry) -> dict[str, Any]:
        options = {"content_type": entry.content_type, "metadata": _metadata_for_copy(entry), "parents": True}
        if self._options.update:
            options |= unchanged_condition(self._target_entries.get(paths.relative_to(entry.path, self._source)))
        return options

    def _plan_delta_parts(self, entry: TreeEntry, existing: TreeEntry | None) -> list[Slice | _RemoteFileRangeBody]:
        """Split a file into ``compose`` parts: chunks that the target has at the same offset, and ranges to upload."""
        if existing is None or existing.type == "directory" or entry.size < limits.CLIENT_COMPARED_BYTES_MIN:
            return [_RemoteFileRangeBody(self._client, entry.path, self._revision, 0, entry.size)]
        held = set(chunks_with_offsets(existing.chunks))
        parts: list[Slice | _RemoteFileRangeBody] = []
        for is_held, group in groupby(chunks_with_offsets(entry.chunks), held.__contains__):
            run = list(group)
            start, length = run[0].start, sum(chunk.length for chunk in run)
            parts.append(
                Slice(existing.path, start, length, self._target_revision, existing.revision)
                if is_held
                else _RemoteFileRangeBody(self._client, entry.path, self._revision, start, length)
            )
        return parts
