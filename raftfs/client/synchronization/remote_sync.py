"""``sync_copy``: one-way sync between two directories in the same store or in two stores. Within one store, no file
content is transferred; between two stores, content passes through this process."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from dataclasses import replace
from itertools import groupby
from pathlib import Path
from typing import TYPE_CHECKING, Any

from raftfs import limits, paths
from raftfs.client.api import transfer
from raftfs.client.api.compose import Slice
from raftfs.client.api.transactions import Transaction
from raftfs.client.api.transfer import SyncSummary
from raftfs.client.http.body import SeekableBody
from raftfs.client.http.endpoints import QUESTION
from raftfs.client.http.responses import parse, read_answer
from raftfs.client.options import Configured, exactly
from raftfs.client.progress import Tally, reporting
from raftfs.client.synchronization.chunk_lists import digest_of, locate_chunks
from raftfs.client.synchronization.local_sync import (
    Stored,
    SyncOptions,
    are_directories,
    changed_ns,
    files_of,
    list_stored,
    make_plan,
    remove_stored,
)
from raftfs.disk.file_attributes import MTIME, TIMES, exact_changes, time_text
from raftfs.errors import Conflict, DeadlineExceeded, RaftfsError, Unavailable
from raftfs.models import LeaderStatus

if TYPE_CHECKING:
    from raftfs.client.async_client import AsyncClient
    from raftfs.client.export_pages import TreeEntry


class _StoredBody(SeekableBody):
    """An upload body that reads a byte range of a file from another store, at a fixed revision."""

    def __init__(self, client: AsyncClient, path: str, revision: int, start: int, size: int) -> None:
        self._client, self._path, self._revision, self._start, self.size = client, path, revision, start, size

    async def since(self, start: int) -> AsyncIterator[bytes]:
        for at in range(start, self.size, limits.CHUNK_BYTES):
            begin, end = self._start + at, self._start + min(at + limits.CHUNK_BYTES, self.size)
            yield await self._client.read(self._path, start=begin, stop=end, revision=self._revision)


async def copy(
    client: AsyncClient, source: str, to: Configured | None, target: str, options: SyncOptions
) -> SyncSummary:
    """Implement ``AsyncClient.sync_copy``."""
    overlap = paths.is_inside(source, target) or paths.is_inside(target, source)
    if to is None or to.options == client.options:
        if overlap:
            raise Conflict(f"{source} and {target} are the same directory, or one is inside the other")
        return await _Copying(client, source, client, target, options).run()
    async with exactly(type(client), to.options) as other:
        if overlap and await _is_one_cluster(client, other):
            raise Conflict(f"both URLs refer to the same cluster, in which {source} and {target} overlap")
        return await _Copying(client, source, other, target, options).run()


async def compare(client: AsyncClient, path: str, revision: int) -> SyncSummary:
    """Return the entries added, changed or removed below ``path`` since a revision. ``path`` need not exist."""
    options = SyncOptions(
        delete=True, update=False, dry_run=True, progress=None, concurrency=limits.CLIENT_TRANSFERS_AT_ONCE_DEFAULT
    )
    copying = _Copying(client, path, client, path, options, since=revision)
    found = await copying.run()
    made = [
        name
        for name, entry in copying._source_entries.items()
        if entry.type == "directory" and name not in copying._target_entries
    ]
    return replace(found, added=sorted([*found.added, *made]))


async def find_cluster_id(client: AsyncClient) -> str:
    return (await _identify(client)).cluster_id


async def _is_one_cluster(client: AsyncClient, other: AsyncClient) -> bool:
    """Return True unless the two clients' clusters differ in name or identity."""
    one, two = await _identify(client), await _identify(other)
    return one.cluster_id == two.cluster_id and len({one.identity, two.identity} - {None}) < 2


async def _identify(client: AsyncClient) -> LeaderStatus:
    return parse(LeaderStatus, await client._transport.send(QUESTION, read_answer), client.options.endpoints[0])


def _labels(entry: TreeEntry) -> dict[str, str]:
    """Return a file's metadata without the timestamps, which comparisons ignore."""
    return {key: value for key, value in entry.metadata.items() if key not in TIMES}


def _metadata(entry: TreeEntry) -> dict[str, str]:
    """Return the metadata to give a copy: the source file's metadata plus its modification time."""
    return entry.metadata | {MTIME: time_text(changed_ns(entry))}


class _Copying:
    """One run of ``sync_copy``. If ``since`` is given, the target is compared as it was at that revision."""

    def __init__(
        self, client: AsyncClient, source: str, other: AsyncClient, target: str, options: SyncOptions, *,
        since: int | None = None,
    ) -> None:  # fmt: skip
        self._since = since
        self._client, self._source, self._other, self._target, self._options = client, source, other, target, options
        self._source_entries: Stored = {}  # as of _revision
        self._target_entries: Stored = {}
        self._revision = 0

    async def run(self) -> SyncSummary:
        """Compare both directories, and update the target unless this is a dry run."""
        is_compared = self._since is not None
        self._source_entries, self._revision = await list_stored(
            self._client,
            self._source,
            may_lack=is_compared,
            revision=self._options.revision,
            excluded=self._options.excluded,
        )
        self._target_entries, _ = await list_stored(self._other, self._target, may_lack=True, revision=self._since)
        there = are_directories(self._target_entries)
        source, hidden = are_directories(self._source_entries), self._options.excluded.find(there)
        plan = make_plan(source, there, hidden=hidden)
        files = {name: entry for name, entry in self._source_entries.items() if entry.type == "file"}

        async def compare_file(name: str) -> None:
            entry, known = files[name], self._target_entries.get(name)
            is_same = known is not None and await self._is_same(entry, known)
            is_newer = known is not None and changed_ns(known) > changed_ns(entry)
            plan.add_file(name, self._options, is_there=known is not None, is_same=is_same, is_newer=is_newer)

        await transfer.each(files, compare_file, self._options.concurrency)
        plan.check(self._options, source, files_of(self._target_entries, hidden))
        sizes = {name: files[name].size for name in (*plan.added, *plan.changed)}
        if self._options.dry_run:
            return plan.summary(sizes, plan.in_the_way + plan.extra if self._options.delete else ())
        for name in plan.in_the_way:
            await self._other.remove(paths.join(self._target, name), recursive=True)
        for name in ("", *(name for name, entry in self._source_entries.items() if entry.type == "directory")):
            if name in plan.in_the_way or name not in self._target_entries:
                path = paths.join(self._target, name) if name else self._target
                if path != paths.ROOT:
                    await self._other.mkdir(path, parents=True, exist_ok=True)
        with reporting(self._options.progress, self._target) as report:
            tally = Tally(report, sum(sizes.values()), len(sizes))

            together = transfer.Bundles([(Path(name), name, size) for name, size in sizes.items()])

            async def send(group: list[transfer.LocalFile]) -> None:
                names = [name for _, name, _ in group]
                if len(names) == 1 or not await self._send_together([files[name] for name in names], tally):
                    for name in names:
                        await self._send(name, files[name], tally)
                        tally.add(paths.join(self._target, name), 0, 1)

            await transfer.each(together, send, self._options.concurrency)
        extra = [self._target_entries[name] for name in plan.extra] if self._options.delete else []
        return plan.summary(sizes, plan.in_the_way + await remove_stored(self._other, extra, self._target))

    async def _is_same(self, entry: TreeEntry, known: TreeEntry) -> bool:
        """Return True if two files have the same content, content type and metadata, ignoring timestamps."""
        if (entry.size, entry.content_type, _labels(entry)) != (known.size, known.content_type, _labels(known)):
            return False
        if known.type == "directory" or entry.chunks == known.chunks:
            return known.type == "file"
        if [length for _, length in entry.chunks] == [length for _, length in known.chunks]:
            return False
        # A composed file may have the same content with different chunk boundaries.
        for start, digest, length in locate_chunks(known.chunks):
            if await digest_of(_StoredBody(self._client, entry.path, self._revision, start, length)) != digest:
                return False
        return True

    async def _send_together(self, entries: list[TreeEntry], tally: Tally) -> bool:
        """Copy small files in one transaction. Return False if the store rejects it; the caller then copies the files
        individually, so that only the offending file fails."""
        asked = Transaction()
        contents: list[bytes] = []
        if self._other is not self._client:
            contents = await asyncio.gather(
                *(self._client.read(entry.path, revision=self._revision) for entry in entries)
            )
        for number, entry in enumerate(entries):
            path = paths.join(self._target, paths.below(entry.path, self._source))
            labels: dict[str, Any] = {"content_type": entry.content_type, "metadata": _metadata(entry), "parents": True}
            if contents:
                asked.write(path, contents[number], **labels)
            else:
                parts = [Slice(entry.path, 0, entry.size, self._revision)] if entry.size else []
                asked.compose(path, parts, **labels)
            if changes := self._find_inherited(entry):
                asked.set_metadata(path, changes)
        try:
            await self._other.commit(asked)
        except RaftfsError as error:
            if isinstance(error, (Unavailable, DeadlineExceeded)) or error.outcome == "unknown":
                raise
            return False
        for entry in entries:
            tally.add(paths.join(self._target, paths.below(entry.path, self._source)), entry.size, 1)
        return True

    def _find_inherited(self, entry: TreeEntry) -> dict[str, str | None]:
        """Return the metadata changes that remove the mode and owner that a copy inherits from the file it replaces."""
        known = self._target_entries.get(paths.below(entry.path, self._source))
        return exact_changes(_metadata(entry), known.metadata if known else {})

    async def _send(self, name: str, entry: TreeEntry, tally: Tally) -> None:
        path = paths.join(self._target, name)
        moved = tally.file(path)
        parts: list[Slice | _StoredBody]
        if self._other is self._client:
            parts = [Slice(entry.path, 0, entry.size, self._revision)]
        else:
            parts = self._find_parts(entry, self._target_entries.get(name))
        labels: dict[str, Any] = {"content_type": entry.content_type, "metadata": _metadata(entry), "parents": True}
        if len(parts) == 1 and isinstance(parts[0], _StoredBody):
            parts[0].moved = moved
            written = await self._other.write(path, parts[0], **labels)
        else:
            written = await self._other.compose(path, parts if entry.size else [], **labels)
            moved(entry.size)
        if changes := self._find_inherited(entry):
            await self._other.set_metadata(path, changes, if_match=written.revision)

    def _find_parts(self, entry: TreeEntry, known: TreeEntry | None) -> list[Slice | _StoredBody]:
        """Split a file into parts for ``compose``: chunks the target has at the same offset, and ranges to send."""
        if known is None or known.type == "directory" or entry.size < limits.CLIENT_COMPARED_BYTES_MIN:
            return [_StoredBody(self._client, entry.path, self._revision, 0, entry.size)]
        held = set(locate_chunks(known.chunks))
        parts: list[Slice | _StoredBody] = []
        for is_held, group in groupby(locate_chunks(entry.chunks), held.__contains__):
            run = list(group)
            start, length = run[0].start, sum(chunk.length for chunk in run)
            parts.append(
                Slice(known.path, start, length, known.revision) if is_held
                else _StoredBody(self._client, entry.path, self._revision, start, length)
            )  # fmt: skip
        return parts
