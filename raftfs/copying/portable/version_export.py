"""Reads the versions and delete markers of a cluster. Requires permission to read the paths."""

from collections.abc import AsyncGenerator, AsyncIterator, Sequence
from contextlib import aclosing, suppress
from typing import Final

import msgspec

from raftfs import limits
from raftfs.client import AsyncClient
from raftfs.client.api.batched_reads import split_for_urls
from raftfs.client.export_pages import TreeAuthor
from raftfs.client.http.body import SeekableBody
from raftfs.client.http.download import open_download_with_entry
from raftfs.client.http.request import Request
from raftfs.client.http.responses import read_response
from raftfs.client.synchronization.tree_comparison import pair_by_path
from raftfs.common.bucket_versions import VersionSelector
from raftfs.common.buckets import NULL_ID
from raftfs.common.paths import normalize
from raftfs.common.revisions import FileRevision, StoreRevision
from raftfs.common.wording import describe_decode_error
from raftfs.copying.portable.versions import KeyHistory, StoredVersion, VersionObjectLock, VersionRecord, derived_etag
from raftfs.errors import (
    BadAnswer,
    Conflict,
    IsADirectory,
    NotFound,
    Pruned,
    RangeNotSatisfiable,
)


class _Entry(msgspec.Struct):
    """The msgspec equivalent of ``raftfs.models.version_export.ExportedVersion``."""

    path: str
    position: int
    revision: FileRevision
    modified_ms: int
    is_marker: bool = False
    is_hidden: bool = False
    is_kept: bool = False
    is_former: bool = False
    version_id: str | None = None
    stored_id: str | None = None
    contents_revision: int = 0
    at: StoreRevision = StoreRevision(0)
    created_ms: int | None = None
    ended_ms: int | None = None
    size: int = 0
    content_type: str | None = None
    metadata: dict[str, str] = {}
    public: bool = False
    author: TreeAuthor | None = None
    object_lock: VersionObjectLock | None = None
    offset: int = 0
    more: bool = False
    chunks: list[tuple[str, int]] = []
    data: bytes | None = None


class _Page(msgspec.Struct):
    versions: list[_Entry]
    next: str | None
    truncated: list[str] = []


_page_decoder: Final = msgspec.json.Decoder(_Page)


async def export_versions(
    client: AsyncClient,
    path: str = "/",
    *,
    revision: StoreRevision | None = None,
    after: str | None = None,
    until: str | None = None,
    former: bool = False,
    newest: int | None = None,
    page_entries: int = limits.EXPORT_PAGE_ENTRIES_DEFAULT,
    all_files: bool = False,
    positions: bool = False,
    chunks: bool = False,
    data_since: int | None = None,
) -> AsyncGenerator[KeyHistory]:
    """Yield the histories at and below ``path``, which need not exist, in the byte order of their paths (S3's order).

    A history has the current file, and the noncurrent versions and markers that S3 lists or that are kept or locked.

    - ``revision``: omit what came later, and treat the files of that revision as current. The caller must keep it from
      being pruned. Tags and locks are the latest, and what was permanently deleted since is missing.
    - ``after``: start behind this path, which must be at or below ``path``.
    - ``until``: end with this path.
    - ``former``: also yield the paths that have nothing but versions of an earlier bucket.
    - ``newest``: a history with more entries than this may be truncated.
    - ``all_files``: also yield the paths that have only a current file without a lock, which an export of the tree
      describes completely.
    - ``positions``: as for ``read_histories``. A history may then have no versions.
    - ``chunks``: fill in ``VersionRecord.chunks``.
    - ``data_since``: with ``chunks``, include the data of small versions whose revision is above this one.

    Raises Pruned.
    """
    query = _build_query(revision, chunks, data_since, newest) | {"path": normalize(path), "limit": str(page_entries)}
    if until is not None:
        query["until"] = until
    if after is not None:
        query["after"] = normalize(after)
    if all_files:
        query["all_files"] = "true"
    if positions:
        query["positions"] = "true"
    async with aclosing(_iter_histories(client, query)) as histories:
        async for history in histories:
            has_versions = bool(history.versions) and (all_files or not is_plain_file(history))
            if has_versions or history.is_truncated or (positions and history.hidden) or (former and history.former):
                yield history


async def read_histories(
    client: AsyncClient,
    paths: Sequence[str],
    *,
    revision: StoreRevision | None = None,
    chunks: bool = False,
    data_since: int | None = None,
    positions: bool = False,
    newest: int | None = None,
) -> dict[str, KeyHistory]:
    """Return the history of each of these paths, with few requests. It is empty if the path has neither a file nor
    versions. With ``positions``, ``hidden`` also has the entries of the ordinary history that are not exported. The
    other arguments and the errors are as for ``export_versions``."""
    found = {path: KeyHistory(path, []) for path in map(normalize, paths)}
    for group in split_for_urls(list(found)):
        query = _build_query(revision, chunks, data_since, newest) | {"paths": "/".join(group)}
        if positions:
            query["positions"] = "true"
        async with aclosing(_iter_histories(client, query)) as histories:
            async for history in histories:
                found[history.path] = history
    return found


async def pair_histories(
    left: AsyncIterator[KeyHistory], right: AsyncIterator[KeyHistory]
) -> AsyncGenerator[tuple[KeyHistory, KeyHistory]]:
    """Join two exports by path. The side that lacks a path gets an empty history."""
    async with aclosing(pair_by_path(left, right, order=str)) as pairs:
        async for path, one, other in pairs:
            yield one or KeyHistory(path, []), other or KeyHistory(path, [])


async def read_version(client: AsyncClient, version: StoredVersion) -> bytes | SeekableBody:
    """Return the data of an exported version, or a body that reads it on demand. Either raises NotFound if the version
    has been deleted since."""
    if version.data is not None:
        return version.data
    body = _VersionBody(client, version)
    if body.size > limits.INLINE_BYTES_MAX:
        return body
    return b"".join([piece async for piece in body.chunks()])


class _VersionBody(SeekableBody):
    def __init__(self, client: AsyncClient, version: StoredVersion) -> None:
        self._client = client
        self._path = version.record.path
        self._version = version
        self.size = version.record.size

    async def iter_data_from_offset(self, start: int) -> AsyncIterator[bytes]:
        while start < self.size:
            stop = min(self.size, start - start % limits.CHUNK_BYTES + limits.CHUNK_BYTES)
            yield await self._read(start, stop)
            start = stop

    async def _read(self, start: int, stop: int) -> bytes:
        """Once the version is deleted, a read at its revision can find another one."""
        query = {"revision": str(self._version.at)}
        with suppress(Pruned, RangeNotSatisfiable, IsADirectory):
            entry, download = await open_download_with_entry(
                self._client._transport, self._path, query, f"bytes={start}-{stop - 1}"
            )
            if entry.contents_revision == self._version.contents_revision:
                return await download.read_all()
            await download.aclose()
        raise NotFound(f"revision {self._version.revision} of {self._path} has been deleted", outcome="not_applied")


def _build_query(
    revision: StoreRevision | None, chunks: bool, data_since: int | None, newest: int | None
) -> dict[str, str]:
    query = {"limit": str(limits.EXPORT_PAGE_ENTRIES_DEFAULT)}
    if revision is not None:
        query["revision"] = str(revision)
    if chunks:
        query["chunks"] = "true"
    if data_since is not None:
        query["data_since"] = str(data_since)
    if newest is not None:
        query["newest"] = str(newest)
    return query


async def _iter_histories(client: AsyncClient, query: dict[str, str]) -> AsyncGenerator[KeyHistory]:
    entries = list[_Entry]()  # of one path, newest first
    truncated = set[str]()
    page = await _fetch_page(client, query)
    while True:
        truncated = {*page.truncated, *(one.path for one in entries[:1] if one.path in truncated)}
        for entry in page.versions:
            if entries and entries[0].path != entry.path:
                yield _to_history(entries, truncated)
                entries = []
            if not entry.offset:
                entries.append(entry)
            elif entries and entries[-1].more and entries[-1].contents_revision == entry.contents_revision:
                entries[-1].chunks += entry.chunks
                entries[-1].more = entry.more
            else:
                raise Conflict(f"{entry.path} has changed during the export: try again", outcome="not_applied")
        if page.next is None:
            break
        page = await _fetch_page(client, query | {"cursor": page.next})
    if entries:
        yield _to_history(entries, truncated)


async def _fetch_page(client: AsyncClient, query: dict[str, str]) -> _Page:
    body = await client._transport.send(Request("GET", "/v1/export/versions", query=query), read_response)
    try:
        return _page_decoder.decode(body)
    except (msgspec.MsgspecError, UnicodeDecodeError) as error:
        raise BadAnswer(f"the response is not a valid page of versions ({describe_decode_error(error)})") from None


def _to_history(entries: list[_Entry], truncated: set[str]) -> KeyHistory:
    versions = list[StoredVersion]()
    superseded = list[StoredVersion]()
    hidden = set[int]()
    selector = VersionSelector()
    for entry in entries:
        origin = entry.revision if entry.is_marker else entry.contents_revision
        has_new_data = not selector.has_seen(origin)
        version_id = _select(selector, entry, origin)
        if version_id and not entry.more:  # an incomplete entry was deleted while its chunks were being listed
            versions.append(_to_version(entry, None if entry.version_id is None else version_id, origin))
            continue
        hidden.add(entry.position)
        is_complete_file = not (entry.is_marker or entry.is_hidden or entry.more)
        if is_complete_file and has_new_data and entry.version_id not in (None, NULL_ID):
            superseded.append(_to_version(entry, entry.version_id, origin))
    path = entries[0].path
    former = sum(one.is_former for one in entries)
    return KeyHistory(path, versions[::-1], frozenset(hidden), path in truncated, tuple(superseded), former)


def _to_version(entry: _Entry, version_id: str | None, origin: int) -> StoredVersion:
    record = _to_record(entry, version_id)
    is_transient = not (record.is_current or entry.is_kept or record.lock)
    return StoredVersion(
        record, entry.revision, entry.at, entry.position, entry.data, origin, is_transient, entry.stored_id
    )


def _select(selector: VersionSelector, entry: _Entry, origin: int) -> str:
    """Return the ID of an entry that a copy needs, or "". The origin stands in for the ID of what S3 does not list but
    is kept or locked."""
    if entry.is_hidden:
        return selector.select(entry.version_id or "", origin, is_hidden=True)
    is_locked = entry.object_lock is not None
    has_new_data = not selector.has_seen(origin)
    own_id = entry.version_id or str(origin)
    version_id = selector.select(own_id, origin, is_hidden=False, is_kept=entry.is_kept, is_locked=is_locked)
    if not version_id and is_locked and has_new_data:  # a standby has received a locked version a second time
        return str(origin)
    return version_id


def _to_record(entry: _Entry, version_id: str | None) -> VersionRecord:
    record = VersionRecord(
        path=entry.path,
        modified_ms=entry.modified_ms,
        version_id=version_id,
        is_marker=entry.is_marker,
        is_current=not entry.is_marker and entry.ended_ms is None,
        created_ms=entry.created_ms,
        ended_ms=entry.ended_ms,
        size=entry.size,
        content_type=entry.content_type,
        metadata=entry.metadata,
        public=entry.public,
        author=entry.author,
        lock=entry.object_lock,
        chunks=entry.chunks,
    )
    if record.is_marker or record.stored_etag:
        return record
    return msgspec.structs.replace(record, etag=derived_etag(entry.path, entry.contents_revision))


def is_plain_file(history: KeyHistory) -> bool:
    """Return True if a history that is not empty has only a current file without a lock."""
    first = history.versions[0].record
    return first.is_current and first.lock is None
