"""Restores a whole backup into an empty cluster, or selected paths into a running one.

All conflicts with existing files are detected before the first write. Files that already match the backup count as
restored, so an interrupted restore can be resumed by running it again.
"""

from __future__ import annotations

import asyncio
import threading
from collections.abc import AsyncGenerator, AsyncIterator, Iterator, Sequence
from contextlib import AsyncExitStack, aclosing, suppress
from dataclasses import dataclass
from functools import lru_cache
from typing import Literal

from blake3 import blake3

from raftfs import limits, paths
from raftfs.backup import manifest
from raftfs.backup.manifest import Chunk, Directory, File, Info, Item, path_key
from raftfs.backup.pin import pinned_revision
from raftfs.backup.store import Source
from raftfs.client import AsyncClient
from raftfs.client.api.transfer import each
from raftfs.client.export_pages import TreeEntry
from raftfs.client.http.body import Body, BytesBody
from raftfs.client.progress import Report, Tally
from raftfs.disk.file_attributes import exact_changes
from raftfs.errors import AlreadyExists, Conflict, CorruptData, Forbidden, InvalidRequest, NotFound, PreconditionFailed

Existing = Literal["refuse", "replace", "skip"]
"""The treatment of a file that exists and differs from the backup."""


@dataclass(frozen=True, slots=True)
class Restored:
    """The result of a restore."""

    backup: Info
    """The backup that was restored."""
    revision: int
    """The cluster revision at which the restored files were verified against the backup."""
    written: int
    """The number of files and directories written."""
    same: int
    """The number that already matched the backup."""
    skipped: int
    """The number that differ from the backup and were left unchanged."""
    size: int
    """The size of the files in bytes."""


def check(source: Source, name: str | None) -> Info:
    """Validate a manifest (default: the newest) and return its summary. Blocks. Raises NotFound, CorruptData."""
    names = source.names()
    if not names:
        raise NotFound("no completed backup was found")
    chosen = names[-1] if name is None else name
    with source.open_manifest(chosen) as file:
        reader = manifest.Reader(file, chosen)
        for _ in reader.lines():
            pass
        return reader.info()


async def restore(
    client: AsyncClient,
    source: Source,
    *,
    name: str | None = None,
    report: Report | None = None,
    concurrency: int = limits.CLIENT_TRANSFERS_AT_ONCE_DEFAULT,
) -> Restored:
    """Restore a whole backup into an empty cluster, then verify every file against the backup.

    - ``name``: the backup to restore. The default is the newest.
    - ``report``: a progress callback, called with ``raftfs.client.Progress``.
    - ``concurrency``: the number of files written in parallel.

    A cluster that contains only part of the backup counts as empty, so an interrupted restore can be resumed. Raises
    Conflict if the cluster has other files or another client writes to it during the restore, NotFound, CorruptData if
    the backup is corrupt (the affected file is not written), and any error from writing to the cluster.
    """
    info = await asyncio.to_thread(check, source, name)
    return await _Restore(client, source, info, "refuse", whole=True).run([("/", "/")], report, concurrency)


async def restore_paths(
    client: AsyncClient,
    source: Source,
    tops: Sequence[str],
    *,
    to: str | None = None,
    existing: Existing = "refuse",
    name: str | None = None,
    report: Report | None = None,
    concurrency: int = limits.CLIENT_TRANSFERS_AT_ONCE_DEFAULT,
) -> Restored:
    """Restore selected files and directories to their original paths, or a single one to the path ``to``.

    - ``existing``: how to handle an existing file that differs from the backup. "refuse" raises AlreadyExists before
      anything is written, "skip" keeps the file, and "replace" overwrites it.

    The other arguments are the same as for ``restore``. Files that are not in the backup are never deleted. A file
    where the backup has a directory, or vice versa, always raises AlreadyExists. A file that changes during the restore
    is not overwritten, and raises Conflict. Also raises NotFound if the backup does not contain a path, InvalidRequest,
    and the errors of ``restore``.
    """
    tops = [paths.normalize(top) for top in tops]
    if not tops or (to is not None and len(tops) != 1):
        raise InvalidRequest("specify the paths to restore; a different target can be given only for a single path")
    for number, top in enumerate(tops):
        if any(paths.is_inside(top, other) for other in tops[:number] + tops[number + 1 :]):
            raise InvalidRequest(f"{top} is specified twice, either directly or through a parent directory")
    info = await asyncio.to_thread(check, source, name)
    places = [(top, top if to is None else paths.normalize(to)) for top in tops]
    return await _Restore(client, source, info, existing, whole=False).run(places, report, concurrency)


class _Restore:
    """One restore operation. With ``whole``, it restores the entire backup into an otherwise empty cluster."""

    def __init__(self, client: AsyncClient, source: Source, info: Info, existing: Existing, *, whole: bool) -> None:
        self._client, self._source, self._info = client, source, info
        self._existing, self._whole = existing, whole
        self._contents = Contents(source)
        self._files = self._size = 0  # count and total bytes of the files to restore
        self._written = self._same = self._skipped = 0

    async def run(self, places: list[tuple[str, str]], report: Report | None, concurrency: int) -> Restored:
        """Restore ``roots``, which are pairs of a source path in the backup and a target path in the cluster."""
        async with AsyncExitStack() as stack:
            kept = None
            with suppress(Forbidden):  # without permission to read everything, continue without a pinned revision
                kept = await stack.enter_async_context(pinned_revision(self._client))
            revisions = [await self._find_obstacles(top, target, kept) for top, target in places]
            tally = Tally(report, self._size, self._files)
            for (top, target), revision in zip(places, revisions, strict=True):
                await self._write_tree(top, target, revision, tally, concurrency)
        reached = 0
        for top, target in places:
            reached = await self._compare(top, target)
        return Restored(self._info, reached, self._written, self._same, self._skipped, self._size)

    # Checking for conflicts

    async def _find_obstacles(self, top: str, target: str, revision: int | None) -> int:
        """Reject the restore if existing entries at ``target`` conflict with the backup. Compare at ``revision`` (by
        default the current one), and return the revision that was used."""
        present = ClusterTree(self._client, target, revision)
        wrong: list[str] = []
        count = 0
        any_item = False
        async with aclosing(self._pairs(top, target, present)) as pairs:
            async for pair in pairs:
                any_item = any_item or pair.item is not None
                if isinstance(pair.item, File):
                    self._files += 1
                    self._size += pair.item.size
                if (fault := await self._explain_obstacle(pair, present)) is not None:
                    count += 1
                    if len(wrong) < limits.BACKUP_LINES_MAX:
                        wrong.append(f"{pair.path} {fault}")
        if not any_item:
            raise NotFound(f"backup {self._info.name} does not contain {top}")
        if wrong:
            more = f", and {count - len(wrong)} more" if count > len(wrong) else ""
            listed = "; ".join(wrong) + more
            if self._whole:
                raise Conflict(f"the cluster is not empty: {listed}. Nothing was written", outcome="not_applied")
            raise AlreadyExists(f"{listed}. Nothing was written", outcome="not_applied")
        assert present.revision is not None
        return present.revision

    async def _explain_obstacle(self, pair: Pair, present: ClusterTree) -> str | None:
        """Return the reason why an existing entry prevents the restore, or None."""
        item, there = pair.item, pair.present
        if there is None:
            return None
        if item is None:
            return "is not in the backup" if self._whole else None
        kind = "directory" if isinstance(item, Directory) else "file"
        if kind != there.type:
            return f"is a {there.type}, but a {kind} in the backup"
        if isinstance(item, Directory):
            differs = bool(there.metadata) and item.metadata != there.metadata
            return "has different metadata than in the backup" if self._whole and differs else None
        if self._existing != "refuse" or await is_same(self._client, pair, present.revision):
            return None
        return "already exists with different content or metadata than in the backup"

    # Writing

    async def _write_tree(self, top: str, target: str, revision: int, tally: Tally, concurrency: int) -> None:
        async with aclosing(self._pairs(top, target, ClusterTree(self._client, target, revision))) as pairs:
            turn = asyncio.Lock()

            async def work(_: int) -> None:
                while True:
                    async with turn:
                        pair = await anext(pairs, None)
                    if pair is None:
                        return
                    if (item := pair.item) is not None:
                        await self._write(pair, item, revision)
                        size, files = (item.size, 1) if isinstance(item, File) else (0, 0)
                        tally.add(pair.path, size, files)

            workers = min(concurrency, limits.CLIENT_TRANSFERS_AT_ONCE_MAX)
            await each(range(workers), work, workers)

    async def _write(self, pair: Pair, item: Item, revision: int) -> None:
        """Write one file or directory, unless it already matches the backup."""
        if pair.present is not None and await is_same(self._client, pair, revision):
            self._same += 1
        elif isinstance(item, Directory):
            await self._write_directory(pair, item)
        elif pair.present is not None and self._existing == "skip":
            self._skipped += 1
        else:
            await self._write_file(pair, item)
            self._written += 1

    async def _write_directory(self, pair: Pair, item: Directory) -> None:
        there = pair.present
        if there is None:
            await self._client.mkdir(pair.path, parents=True, exist_ok=True)
        elif there.metadata and self._existing != "replace":
            self._skipped += 1  # an existing directory keeps its metadata
            return
        if item.metadata or (there is not None and there.metadata):
            gone = dict.fromkeys(there.metadata) if there is not None else {}
            await self._client.set_metadata(pair.path, {**gone, **item.metadata})
        self._written += 1

    async def _write_file(self, pair: Pair, item: File) -> None:
        """Write a file. Raises Conflict if the file has changed since the comparison."""
        there = pair.present
        data: FileBody | bytes = FileBody(self._contents, item)
        if item.size <= limits.BUFFERED_BODY_BYTES_MAX:
            data = b"".join([piece async for piece in FileBody(self._contents, item).chunks()])
        try:
            written = await self._client.write(
                pair.path, data, if_absent=there is None, if_match=None if there is None else there.revision,
                content_type=item.content_type, metadata=item.metadata, parents=True,
            )  # fmt: skip
            if changes := exact_changes(item.metadata, written.metadata):  # a replaced file keeps its owner and mode
                await self._client.set_metadata(pair.path, changes, if_match=written.revision)
        except (AlreadyExists, PreconditionFailed) as error:
            raise Conflict(
                f"{pair.path} was changed by another client during the restore: {error.detail}", outcome="not_applied"
            ) from None

    # Verification

    async def _compare(self, top: str, target: str) -> int:
        """Compare the restored subtree with the backup, and return the revision at which they match. Raises
        Conflict."""
        present = ClusterTree(self._client, target)
        wrong: list[str] = []
        async with aclosing(self._pairs(top, target, present)) as pairs:
            async for pair in pairs:
                expected = pair.item is not None and not self._may_differ(pair)
                stray = pair.item is None and self._whole
                bad = stray or (expected and not await is_same(self._client, pair, present.revision))
                if bad and len(wrong) < limits.BACKUP_LINES_MAX:
                    wrong.append(pair.path)
        if wrong:
            raise Conflict(
                "these paths differ from the backup after the restore, so another client is writing to the "
                f"cluster: {wrong}"
            )
        assert present.revision is not None
        return present.revision

    def _may_differ(self, pair: Pair) -> bool:
        """Return True if this restore deliberately leaves the entry different from the backup."""
        if pair.present is None or self._existing == "replace":
            return False
        return self._existing == "skip" or (isinstance(pair.item, Directory) and bool(pair.present.metadata))

    async def _pairs(self, top: str, target: str, present: ClusterTree) -> AsyncGenerator[Pair, None]:
        with self._source.open_manifest(self._info.name) as file:
            items = select_below(manifest.Reader(file, self._info.name).items(), top, target)
            async with aclosing(pair_entries(items, present)) as pairs:
                async for pair in pairs:
                    yield pair


# Comparing a backup with a cluster


@dataclass(frozen=True, slots=True)
class Pair:
    """A path in the cluster, with its entries in the backup and in the cluster. At least one of them exists."""

    path: str
    item: Item | None
    present: TreeEntry | None


class ClusterTree:
    """A subtree of the cluster at one revision. If ``revision`` is None, ``entries`` sets it to the current one."""

    def __init__(self, client: AsyncClient, path: str, revision: int | None = None) -> None:
        self._client, self._path = client, path
        self.revision = revision

    async def entries(self) -> AsyncGenerator[TreeEntry, None]:
        """Yield the entries in path order, each file with its complete chunk list. Yield nothing for a missing path."""
        waiting: TreeEntry | None = None
        pages = self._client.export_pages(self._path, revision=self.revision)
        try:
            async with aclosing(pages):
                async for page in pages:
                    self.revision = page.revision
                    for entry in page.entries:
                        if waiting is not None and entry.offset:
                            waiting.chunks += entry.chunks
                        else:
                            waiting = entry
                        if not entry.more:
                            yield waiting
                            waiting = None
        except NotFound:
            if self.revision is None:
                self.revision = await self._client.revision()


async def pair_entries(items: Iterator[tuple[str, Item]], present: ClusterTree) -> AsyncGenerator[Pair, None]:
    """Pair up entries by path. ``items`` are the backup's entries in path order, each with its target path."""
    mine = next(items, None)
    async with aclosing(present.entries()) as entries:
        async for entry in entries:
            there = path_key(entry.path)
            while mine is not None and path_key(mine[0]) < there:
                yield Pair(mine[0], mine[1], None)
                mine = next(items, None)
            if mine is not None and mine[0] == entry.path:
                yield Pair(entry.path, mine[1], entry)
                mine = next(items, None)
            else:
                yield Pair(entry.path, None, entry)
    while mine is not None:
        yield Pair(mine[0], mine[1], None)
        mine = next(items, None)


def select_below(items: Iterator[Item], top: str, target: str) -> Iterator[tuple[str, Item]]:
    """Yield the entries at or below ``top``, each with its path after ``top`` is replaced by ``target``."""
    for item in items:
        if paths.is_inside(item.path, top):
            rest = paths.below(item.path, top)
            yield (paths.join(target, rest) if rest else target), item


async def is_same(client: AsyncClient, pair: Pair, revision: int | None) -> bool:
    """Return True if the cluster's entry has the same type, content, content type and metadata as the backup's. Content
    is compared by chunk digests, or by reading the data if the chunk boundaries differ."""
    item, there = pair.item, pair.present
    if item is None or there is None or item.metadata != there.metadata:
        return False
    if isinstance(item, Directory) or there.type == "directory":
        return isinstance(item, Directory) and there.type == "directory"
    if item.size != there.size or item.content_type != there.content_type:
        return False
    if [chunk.length for chunk in item.chunks] == [length for _, length in there.chunks]:
        return [chunk.digest for chunk in item.chunks] == [digest for digest, _ in there.chunks]
    return await _has_bytes(client, pair.path, item, revision)


async def _has_bytes(client: AsyncClient, path: str, item: File, revision: int | None) -> bool:
    at = 0
    for chunk in item.chunks:
        data = await client.read(path, start=at, stop=at + chunk.length, revision=revision)
        if blake3(data).hexdigest() != chunk.digest:
            return False
        at += chunk.length
    return True


class Contents:
    """Reads chunks from a backup and caches the most recently used bundles. Thread-safe."""

    def __init__(self, source: Source) -> None:
        self._source = source
        self._read_bundle = lru_cache(limits.BACKUP_BUNDLES_HELD_MAX)(source.read_object)
        self._lock = threading.Lock()  # threads that need the same bundle read it only once

    def read(self, chunk: Chunk) -> bytes:
        """Return the data of a chunk, verified against its digest. Raises NotFound, CorruptData, OSError."""
        if not chunk.bundle:
            data = self._source.read_object(chunk.digest)
        else:
            with self._lock:
                data = self._read_bundle(chunk.bundle)[chunk.at : chunk.at + chunk.length]
        if len(data) != chunk.length or blake3(data).hexdigest() != chunk.digest:
            raise CorruptData(
                f"object {chunk.object} of the backup is corrupt: run `raftfs backup verify` to see what is affected"
            )
        return data


class FileBody(Body):
    """An upload body that streams a file from the backup, and can be restarted any number of times."""

    def __init__(self, contents: Contents, file: File) -> None:
        self._contents = contents
        self._chunks = file.chunks
        self.size = file.size

    async def chunks(self) -> AsyncIterator[bytes]:
        for chunk in self._chunks:
            async for piece in BytesBody(await asyncio.to_thread(self._contents.read, chunk)).chunks():
                yield piece
