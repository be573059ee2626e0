"""Handlers for the peers' requests to read and store chunks."""

import struct
from collections.abc import Mapping
from typing import Final

import msgspec

from raftfs import limits
from raftfs.common.net.decoding import UNDECODABLE
from raftfs.errors import InvalidRequest
from raftfs.server.chunks import DIGEST_BYTES, ChunkCorrupt, ChunkMissing, ChunkStore, hash_chunk
from raftfs.server.service.chunk_replication.fetch import PART_RANGE
from raftfs.server.service.chunk_replication.group_commit import GroupCommit
from raftfs.server.service.context import ServiceContext

_MSGPACK_HEADER: Final = struct.Struct(">BI")  # a type and a length
_MAP_32: Final = 0xDF
_BIN_32: Final = 0xC6
_chunks_decoder: Final = msgspec.msgpack.Decoder(dict[bytes, memoryview])  # without copying the chunks


def parse_digests(payload: memoryview, count_max: int) -> list[bytes]:
    """Split a request payload into at most ``count_max`` digests, or raise InvalidRequest."""
    if len(payload) % DIGEST_BYTES or len(payload) > DIGEST_BYTES * count_max:
        raise InvalidRequest(f"invalid request: expected at most {count_max} digests, got {len(payload)} bytes")
    return [bytes(payload[at : at + DIGEST_BYTES]) for at in range(0, len(payload), DIGEST_BYTES)]


def encode_chunk_batch(chunks: Mapping[bytes, bytes | memoryview]) -> list[bytes | memoryview]:
    """Return the parts of a MessagePack map from digests to chunks. An encoder would copy the chunks."""
    parts: list[bytes | memoryview] = [_MSGPACK_HEADER.pack(_MAP_32, len(chunks))]
    for digest, data in chunks.items():
        parts.append(msgspec.msgpack.encode(digest) + _MSGPACK_HEADER.pack(_BIN_32, len(data)))
        parts.append(data)
    return parts


class ChunkRequestHandlers:
    def __init__(self, context: ServiceContext, store: ChunkStore, groups: GroupCommit) -> None:
        self._workers, self._store, self._groups = context.workers, store, groups
        handle = context.transport.set_handler
        handle("chunk.get", self._on_get_chunk)
        handle("chunk.gets", self._on_get_chunk_batch)
        handle("chunk.part", self._on_get_chunk_range)
        handle("chunk.have", self._on_presence_query)
        handle("chunk.put", self._on_put_chunk)
        handle("chunk.add", self._on_put_chunk_grouped)
        handle("chunk.puts", self._on_put_chunk_batch)
        handle("chunk.end", self._on_close_fsync_group)

    async def _on_get_chunk(self, peer: str, payload: memoryview) -> bytes:
        """Return the chunk, or an empty response if it is missing or corrupt (a chunk is never empty)."""
        if len(payload) != DIGEST_BYTES:
            raise InvalidRequest(f"invalid request: expected a digest, got {len(payload)} bytes")
        try:
            return await self._workers.run(self._store.get, bytes(payload))
        except ChunkMissing, ChunkCorrupt:
            return b""

    async def _on_get_chunk_batch(self, peer: str, payload: memoryview) -> bytes:
        """Respond with a list of the first chunks that fit in a batch. An unavailable chunk is empty."""
        digests = parse_digests(payload, limits.BACKFILL_BATCH_CHUNKS)
        return await self._workers.run(
            lambda: msgspec.msgpack.encode(self._store.get_many(digests, limits.BACKFILL_BATCH_BYTES))
        )

    async def _on_get_chunk_range(self, peer: str, payload: memoryview) -> bytes:
        """Respond with the digest and the bytes of a range of a verified chunk; empty if it is unavailable."""
        if len(payload) != DIGEST_BYTES + PART_RANGE.size:
            raise InvalidRequest(f"invalid request: expected a digest and a range, got {len(payload)} bytes")
        start, stop = PART_RANGE.unpack(payload[DIGEST_BYTES:])
        digest = bytes(payload[:DIGEST_BYTES])

        def read() -> bytes:
            part = self._store.read_range(digest, start, stop) or self._store.get_for_ranges(digest)[start:stop]
            return hash_chunk(part) + part

        try:
            return await self._workers.run(read)
        except ChunkMissing, ChunkCorrupt:
            return b""

    async def _on_presence_query(self, peer: str, payload: memoryview) -> bytes:
        """Respond with one byte for each digest: 1 if this node has the chunk, otherwise 0."""
        digests = parse_digests(payload, limits.BACKFILL_PAGE_CHUNKS)
        return await self._workers.run(lambda: bytes(map(self._store.has, digests)))

    async def _on_put_chunk(self, peer: str, payload: memoryview) -> bytes:
        """Respond once the chunk is durable. DigestMismatch and StorageFull reach the peer as rejections."""
        # The leader counts the response as a replica, so the bytes that arrived are verified here.
        await self._groups.store(_parse_chunk(payload), verified=False)
        return b""

    async def _on_put_chunk_grouped(self, peer: str, payload: memoryview) -> bytes:
        """Like ``_on_put_chunk``, but more chunks will follow, so the fsync may wait for them."""
        await self._groups.store(_parse_chunk(payload), verified=False, grouped=True)
        return b""

    async def _on_put_chunk_batch(self, peer: str, payload: memoryview) -> bytes:
        try:
            chunks = _chunks_decoder.decode(payload)
        except UNDECODABLE as error:
            raise InvalidRequest(f"invalid list of chunks: {error}") from None
        if not chunks or not all(0 < len(data) <= limits.CHUNK_BYTES for data in chunks.values()):
            raise InvalidRequest("the request contains no chunks, or a chunk that is empty or too long")
        await self._groups.store(chunks, verified=False)
        return b""

    async def _on_close_fsync_group(self, peer: str, payload: memoryview) -> bytes:
        self._groups.close_group()
        return b""


def _parse_chunk(payload: memoryview) -> dict[bytes, memoryview]:
    """Parse a payload that consists of a digest followed by the chunk's bytes."""
    if not DIGEST_BYTES < len(payload) <= DIGEST_BYTES + limits.CHUNK_BYTES:
        raise InvalidRequest(f"invalid request: expected a digest and a chunk, got {len(payload)} bytes")
    return {bytes(payload[:DIGEST_BYTES]): payload[DIGEST_BYTES:]}
