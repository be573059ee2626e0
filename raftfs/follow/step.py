"""One step of the target from a revision of the source to a later one: a single transaction if the changes fit into
one, else several, of which all but the last mark the target as not whole."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Sequence
from typing import Final

import msgspec
from blake3 import blake3

from raftfs import limits
from raftfs.client import Held, Slice, Transaction
from raftfs.client.body import SeekableBody
from raftfs.client.chunks import Chunk, locate_chunks
from raftfs.client.staging import ContentStager
from raftfs.client.transfer import each
from raftfs.client.tree import TreeEntry
from raftfs.errors import CorruptData
from raftfs.follow import marker as markers
from raftfs.follow.comparing import Difference, Side
from raftfs.follow.marker import Stored
from raftfs.follow.rate import Pace
from raftfs.models import Change

_GROUP: Final = 100  # differences whose bytes are fetched at the same time
_RUN_CHUNKS_MIN: Final = 16  # that one upload has, so that several travel at the same time
_RUNS_MAX: Final = 2000  # of one file, so that a transaction can name them
_OPERATION_BYTES: Final = 300  # of JSON, besides paths and metadata; and of each part of a file
_SAVED_BYTES: Final = 1024**3  # a target that is not whole anyway gets its next transaction after so many
_ROOM_BYTES: Final = limits.TRANSACTION_BODY_BYTES_MAX * 3 // 4

_Content = bytes | list[Slice | Held]


class _Run(SeekableBody):
    """Chunks of a file of the source that follow each other."""

    def __init__(self, source: Side, path: str, pace: Pace, chunks: Sequence[Chunk]) -> None:
        self._source, self._path, self._pace, self._chunks = source, path, pace, chunks
        self.size = sum(chunk.length for chunk in chunks)

    async def since(self, start: int) -> AsyncIterator[bytes]:
        start += self._chunks[0].start
        for at, digest, length in self._chunks:
            if start < at + length:
                await self._pace.wait(length)
                data = await self._source.client.read(
                    self._path, start=at, stop=at + length, revision=self._source.revision
                )
                if (await asyncio.to_thread(blake3, data)).hexdigest() != digest:
                    raise CorruptData(f"bytes {at} to {at + length} of {self._path} arrived with another digest")
                yield data[max(0, start - at) :]


class Step:
    """Collects the changes up to the revision of ``source``. ``stored``: the target's marker, which is kept current."""

    def __init__(self, source: Side, target: Side, stored: Stored, pace: Pace, jobs: int) -> None:
        self.source, self.target, self.stored, self._pace, self._jobs = source, target, stored, pace, jobs
        self._waiting: list[Difference] = []
        self._begin()

    def _begin(self) -> None:
        self._asked, self._json_bytes, self._file_bytes = Transaction(), 0, 0

    async def move(self, change: Change) -> None:
        """Add a rename, a copy or a removal. They come before all differences."""
        await self._make_room(1, len(msgspec.json.encode((change.path, change.source))))
        if change.source is None:
            self._asked.remove(change.path, recursive=True)
        else:
            how = self._asked.rename if change.change == "renamed" else self._asked.copy
            how(change.source, change.path, replace=change.replaced, parents=True)

    async def add(self, difference: Difference) -> None:
        self._waiting.append(difference)
        size = sum(one.new.size for one in self._waiting if one.new is not None)
        if len(self._waiting) >= _GROUP or size >= _SAVED_BYTES:
            await self._add_waiting()

    async def finish(self, time_ms: int) -> None:
        """Make the last transaction. ``time_ms``: when the source had its revision."""
        await self._add_waiting()
        await self._commit(revision=self.source.revision, time_ms=time_ms, is_whole=True, whole_at=None)

    async def _add_waiting(self) -> None:
        waiting, self._waiting = self._waiting, []
        contents = await self._fetch([one for one in waiting if one.new is not None and one.new.type == "file"])
        for new, old in waiting:
            if new is None:
                assert old is not None
                await self.move(Change(change="removed", path=old.path))
            elif new.type == "directory":
                await self._add_directory(new, old)
            else:
                await self._add_file(new, contents[new.path])
        if self._file_bytes >= _SAVED_BYTES and not self.stored.marker.is_whole:
            await self._commit()

    async def _add_directory(self, new: TreeEntry, old: TreeEntry | None) -> None:
        metadata = dict.fromkeys(old.metadata if old else ()) | new.metadata
        await self._make_room(1 + bool(metadata), 2 * len(msgspec.json.encode((new.path, metadata))))
        self._asked.mkdir(new.path, parents=True, exist_ok=True)
        if metadata:
            self._asked.set_metadata(new.path, metadata)

    async def _add_file(self, new: TreeEntry, content: _Content) -> None:
        path, kind, metadata = new.path, new.content_type, new.metadata
        size = len(msgspec.json.encode((path, kind, metadata)))
        if isinstance(content, bytes):
            await self._make_room(1, size)
            self._asked.write(path, content, content_type=kind, metadata=metadata, parents=True)
        else:
            named = sum(len(path.encode()) * isinstance(part, Slice) + _OPERATION_BYTES // 3 for part in content)
            await self._make_room(1, size + named)
            self._asked.compose(path, content, content_type=kind, metadata=metadata, parents=True)
        self._file_bytes += new.size

    async def _fetch(self, files: Sequence[Difference]) -> dict[str, _Content]:
        """Return the bytes of small files, and the parts of others, whose missing chunks are uploaded to the target."""
        contents: dict[str, _Content] = {}
        runs: list[tuple[str, int, _Run]] = []
        for new, old in files:
            assert new is not None
            if new.data is not None or not new.size:
                await self._pace.wait(new.size)
                contents[new.path] = new.data or b""
                continue
            parts = contents[new.path] = list[Slice | Held]()
            for part in _parts(new, old, self.target.revision):
                if isinstance(part, list):
                    runs.append((new.path, len(parts), _Run(self.source, new.path, self._pace, part)))
                parts.append(Held("") if isinstance(part, list) else part)
        async with ContentStager(self.target.client._transport) as stager:

            async def send(run: tuple[str, int, _Run]) -> None:
                path, number, body = run
                parts = contents[path]
                assert isinstance(parts, list)
                parts[number] = Held(await stager.send(path, body))

            await each(runs, send, self._jobs)
            await stager.finish()
        return contents

    async def _make_room(self, operations: int, json_bytes: int) -> None:
        """Make the transaction if these operations would not fit beside the marker."""
        json_bytes += operations * _OPERATION_BYTES
        is_full = len(self._asked.operations) + operations >= limits.TRANSACTION_OPERATIONS_MAX
        if self._asked.operations and (is_full or self._json_bytes + json_bytes > _ROOM_BYTES):
            marker, version = self.stored
            await self._commit(is_whole=False, whole_at=version if marker.is_whole else marker.whole_at)
        self._json_bytes += json_bytes

    async def _commit(self, **changes: object) -> None:
        """Make the transaction, with the marker as its last change: the marker's version then shows all of it."""
        marker = msgspec.structs.replace(self.stored.marker, **changes)
        self._asked.require(markers.PATH, revision=self.stored.version)
        self._asked.write(markers.PATH, markers.encode(marker), content_type="application/json")
        self.stored = Stored(marker, (await self.target.client.commit(self._asked)).revision)
        self._begin()


def _parts(new: TreeEntry, old: TreeEntry | None, revision: int) -> list[Slice | list[Chunk]]:
    """Return the parts of a file: ranges of the old one, at this revision of the target, and runs of chunks that have
    to travel. A run ends with a short chunk, so the target cuts it as the source has."""
    chunks = locate_chunks(new.chunks)
    held = {} if old is None else {chunk.digest: chunk.start for chunk in locate_chunks(old.chunks)}
    for known in (held, {}):
        parts: list[Slice | list[Chunk]] = []
        for chunk in chunks:
            last, at = parts[-1] if parts else None, known.get(chunk.digest)
            if at is None:
                is_open = isinstance(last, list) and len(last) < max(_RUN_CHUNKS_MIN, 2 * len(chunks) // _RUNS_MAX)
                if isinstance(last, list) and is_open and (last[-1].length == limits.CHUNK_BYTES or known is not held):
                    last.append(chunk)
                else:
                    parts.append([chunk])
            elif isinstance(last, Slice) and last.offset + (last.length or 0) == at:
                parts[-1] = Slice(new.path, last.offset, at + chunk.length - last.offset, revision)
            else:
                parts.append(Slice(new.path, at, chunk.length, revision))
        if len(parts) <= _RUNS_MAX:  # else all of it travels, in long runs
            break
    return parts
