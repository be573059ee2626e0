"""Answers to the other members' requests for chunks, and to those that bring some."""

from __future__ import annotations

from typing import Final

import msgspec

from raftfs import limits
from raftfs.errors import InvalidRequest
from raftfs.net.decoding import UNDECODABLE
from raftfs.server.chunks import DIGEST_BYTES, ChunkCorrupt, ChunkMissing, ChunkStore, hash_chunk
from raftfs.server.service.chunk_replication.fetch import PART
from raftfs.server.service.chunk_replication.group_commit import GroupCommit
from raftfs.server.service.context import Context

_chunks_decoder: Final = msgspec.msgpack.Decoder(dict[bytes, bytes])


def read_digests(payload: memoryview, most: int) -> list[bytes]:
    """Return the digests in a request, which may have at most so many. Raises InvalidRequest."""
    if len(payload) % DIGEST_BYTES or len(payload) > DIGEST_BYTES * most:
        raise InvalidRequest(f"invalid request: expected at most {most} digests, got {len(payload)} bytes")
    return [bytes(payload[at : at + DIGEST_BYTES]) for at in range(0, len(payload), DIGEST_BYTES)]


class PeerChunks:
    """Answers the requests ``chunk.get``, ``chunk.part``, ``chunk.have``, ``chunk.put``, ``chunk.add``, ``chunk.puts``
    and ``chunk.end``."""

    def __init__(self, context: Context, store: ChunkStore, groups: GroupCommit) -> None:
        self._workers, self._store, self._groups = context.workers, store, groups
        handle = context.transport.handle
        handle("chunk.get", self._on_get)
        handle("chunk.part", self._on_part)
        handle("chunk.have", self._on_have)
        handle("chunk.put", self._on_put)
        handle("chunk.add", self._on_add)
        handle("chunk.puts", self._on_puts)
        handle("chunk.end", self._on_end)

    async def _on_get(self, peer: str, payload: memoryview) -> bytes:
        """Return the chunk, or no bytes if it is missing here (a chunk is never empty)."""
        if len(payload) != DIGEST_BYTES:
            raise InvalidRequest(f"invalid request: expected a digest, got {len(payload)} bytes")
        try:
            return await self._workers.run(self._store.get, bytes(payload))
        except (ChunkMissing, ChunkCorrupt):
            return b""

    async def _on_part(self, peer: str, payload: memoryview) -> bytes:
        """Return a part of a chunk that was verified here, behind the digest of the part; no bytes if the chunk is
        missing here."""
        if len(payload) != DIGEST_BYTES + PART.size:
            raise InvalidRequest(f"invalid request: expected a digest and a range, got {len(payload)} bytes")
        start, stop = PART.unpack(payload[DIGEST_BYTES:])
        digest = bytes(payload[:DIGEST_BYTES])

        def read() -> bytes:
            part = self._store.get(digest)[start:stop]
            return hash_chunk(part) + part

        try:
            return await self._workers.run(read)
        except (ChunkMissing, ChunkCorrupt):
            return b""

    async def _on_have(self, peer: str, payload: memoryview) -> bytes:
        """Answer which of these chunks this node has: one byte, 1 or 0, for each digest."""
        digests = read_digests(payload, limits.BACKFILL_PAGE_CHUNKS)
        return await self._workers.run(lambda: bytes(map(self._store.has, digests)))

    async def _on_put(self, peer: str, payload: memoryview) -> bytes:
        """Return when the chunk is durable here; DigestMismatch and StorageFull go back to the peer as a refusal."""
        await self._groups.store(_chunk(payload), verified=False)
        return b""

    async def _on_add(self, peer: str, payload: memoryview) -> bytes:
        """As ``_on_put``, for a chunk that others will follow: it may wait for them."""
        await self._groups.store(_chunk(payload), verified=False, grouped=True)
        return b""

    async def _on_puts(self, peer: str, payload: memoryview) -> bytes:
        """As ``_on_put``, for several small chunks at once."""
        try:
            chunks = _chunks_decoder.decode(payload)
        except UNDECODABLE as error:
            raise InvalidRequest(f"invalid list of chunks: {error}") from None
        if not chunks or not all(0 < len(data) <= limits.CHUNK_BYTES for data in chunks.values()):
            raise InvalidRequest("the request contains no chunks, or a chunk that is empty or too long")
        await self._groups.store(chunks, verified=False)
        return b""

    async def _on_end(self, peer: str, payload: memoryview) -> bytes:
        """No more chunks follow for now, so those that came need not wait for others."""
        self._groups.end()
        return b""


def _chunk(payload: memoryview) -> dict[bytes, memoryview]:
    """Return the chunk in a request: its digest, and behind it its bytes."""
    if not DIGEST_BYTES < len(payload) <= DIGEST_BYTES + limits.CHUNK_BYTES:
        raise InvalidRequest(f"invalid request: expected a digest and a chunk, got {len(payload)} bytes")
    return {bytes(payload[:DIGEST_BYTES]): payload[DIGEST_BYTES:]}
