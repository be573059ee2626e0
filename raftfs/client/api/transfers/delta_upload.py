"""Delta uploads: replaces a large file in the store by uploading only the chunks that differ."""

from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import aclosing
from dataclasses import replace
from functools import partial
from itertools import groupby
from operator import itemgetter
from typing import Any, Final

from raftfs.client.api.admin.cluster import Cluster
from raftfs.client.api.chunk_lists import chunks_with_offsets, hash_body
from raftfs.client.api.compose import Slice
from raftfs.client.api.store import StoreCalls
from raftfs.client.http.body import LocalFileModified, PathBody, SeekableBody
from raftfs.errors import Conflict, Forbidden, NotFound, Pruned
from raftfs.models import Entry

CLIENT_CHUNKS_SAMPLED: Final = 16  # chunks that are compared first; if none matches, the file is sent whole

_COMPOSE_ERRORS: Final = (NotFound, Pruned, Conflict, LocalFileModified, Forbidden)
"""Errors that mean the file cannot be composed from the stored version's chunks, and must be uploaded in full.
Forbidden: the client may be permitted to write the file, but not to read it."""


class _LocalFileRangeBody(SeekableBody):
    def __init__(self, file: PathBody, start: int, size: int) -> None:
        self._file, self._start, self.size = file, start, size

    async def iter_data_from_offset(self, start: int) -> AsyncIterator[bytes]:
        left = self.size - start
        async with aclosing(self._file.iter_data_from_offset(self._start + start)) as blocks:  # type: ignore[type-var]
            while left > 0:
                block = (await anext(blocks))[:left]
                left -= len(block)
                yield block
        # All chunks were compared before the upload started. If the file has been modified since, the uploaded data and
        # the reused chunks may belong to different versions.
        if self._file.stat_identity() != self._file.initial_identity:
            raise LocalFileModified("the file was modified during the upload", outcome="not_applied")


async def upload_delta(
    client: StoreCalls,
    path: str,
    file: PathBody,
    on_reused: Callable[[int], None],
    *,
    checksum: bool = False,
    if_absent: bool = False,
    **options: Any,
) -> Entry | None:
    """Replace the file at ``path`` with a large local file, uploading only the differences. ``on_reused`` is called
    with the number of unchanged bytes.

    Return None without changing anything if the file must be uploaded in full. Raises the errors of ``compose``.
    """
    if checksum or if_absent:  # a whole-file digest cannot be sent with a composed file
        return None
    timeout = options.get("timeout")
    try:
        parts = await _plan_delta_parts(client, path, file, timeout)
        if parts is None or await _store_may_have_lost_chunks(client, timeout):
            return None
        _attach_progress_callbacks(parts, file.on_progress, on_reused)
        return await client.compose(path, parts, **options)
    except _COMPOSE_ERRORS:
        return None


async def _store_may_have_lost_chunks(client: StoreCalls, timeout: float | None) -> bool:
    """Return True if the store may reference chunks that no member has, as after a recovery. An upload repairs such a
    file only if it includes the unchanged chunks, so a delta upload must not be used then."""
    members = (await Cluster(client).status(timeout=timeout)).members
    return any(one.lost_chunks or (one.role == "leader" and not one.complete_index) for one in members)


def _attach_progress_callbacks(
    parts: Sequence[Slice | _LocalFileRangeBody], on_bytes: Callable[[int], None], on_reused: Callable[[int], None]
) -> None:
    """Report the combined progress of all parts to ``on_bytes``, as if they were one file."""
    done = {number: part.length or 0 for number, part in enumerate(parts) if isinstance(part, Slice)}
    on_reused(sum(done.values()))

    def note(number: int, size: int) -> None:
        done[number] = size
        on_bytes(sum(done.values()))

    for number, part in enumerate(parts):
        if isinstance(part, _LocalFileRangeBody):
            part.on_progress = partial(note, number)
        else:
            note(number, done[number])


async def _plan_delta_parts(
    client: StoreCalls, path: str, file: PathBody, timeout: float | None
) -> list[Slice | _LocalFileRangeBody] | None:
    """Split the local file into parts for ``compose``: unchanged chunks of the stored version, and ranges to upload.

    Return None if no chunk in an evenly spread sample is unchanged. The other chunks have then probably changed too,
    and comparing them would take as long as uploading them.
    """
    chunks, stored = await _fetch_chunk_list(client, path, timeout)
    known = {chunk.start: chunk for chunk in chunks_with_offsets(chunks) if chunk.start + chunk.length <= file.size}
    same: dict[int, bool] = {}

    async def is_same(start: int) -> bool:
        if start not in same:
            same[start] = await hash_body(_LocalFileRangeBody(file, start, known[start].length)) == known[start].digest
        return same[start]

    samples = list(known)[:: max(1, len(known) // CLIENT_CHUNKS_SAMPLED)]
    if not any([await is_same(start) for start in samples]):
        return None
    parts: list[Slice | _LocalFileRangeBody] = []
    at = 0
    for equal, group in groupby([(await is_same(start), start) for start in known], key=itemgetter(0)):
        starts = [start for _, start in group]
        if equal:
            if starts[0] > at:
                parts.append(_LocalFileRangeBody(file, at, starts[0] - at))
            at = starts[-1] + known[starts[-1]].length
            parts.append(replace(stored, offset=starts[0], length=at - starts[0]))
    if at < file.size:
        parts.append(_LocalFileRangeBody(file, at, file.size - at))
    return parts


async def _fetch_chunk_list(
    client: StoreCalls, path: str, timeout: float | None
) -> tuple[list[tuple[str, int]], Slice]:
    """Return the digest and length of each chunk of a file, and a slice of all of that version. A directory has no
    chunks."""
    chunks, cursor = list[tuple[str, int]](), None
    while True:
        page = await client._export_page(path, cursor=cursor, limit=1, timeout=timeout)
        (entry,) = page.entries
        chunks += entry.chunks
        cursor = page.next
        if not entry.more:
            return chunks, Slice(path, revision=page.revision, version=entry.revision)
