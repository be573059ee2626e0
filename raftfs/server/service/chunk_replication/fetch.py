"""Fetching a chunk, or a byte range of it, from the first peer that has it."""

from __future__ import annotations

import asyncio
import struct
from collections.abc import Callable, Collection
from typing import Final

from raftfs import limits
from raftfs.errors import ChunkUnavailable, RaftfsError
from raftfs.server.chunks import DIGEST_BYTES, hash_chunk
from raftfs.server.service.chunk_replication.peer_health import Fitness
from raftfs.server.service.context import Context
from raftfs.server.state.commands import ChunkRef

PART: Final = struct.Struct(">II")
"""The start and stop offsets that follow the digest in a ``chunk.part`` request."""


class ChunkFetcher:
    """Fetches chunks from peers. Prefers responsive peers, then peers that should have the chunk, then fast links."""

    def __init__(self, context: Context, fitness: Fitness) -> None:
        self._me, self._consensus, self._reader = context.config.id, context.consensus, context.reader
        self._transport, self._workers, self._fitness = context.transport, context.workers, fitness

    def __repr__(self) -> str:
        return f"<ChunkFetcher of {self._me}>"

    async def whole(self, digest: bytes, known: Collection[str] = ()) -> tuple[bytes, str]:
        """Return a verified chunk and the peer that sent it, or raise ChunkUnavailable. Try ``sources`` first."""
        return await self._ask_in_turn(digest, "chunk.get", digest, lambda data: hash_chunk(data) == digest, known)

    async def part(self, digest: bytes, start: int, stop: int) -> bytes:
        """Return bytes [start, stop) of a chunk that a peer has verified, or raise ChunkUnavailable."""
        request = digest + PART.pack(start, stop)
        answer, _ = await self._ask_in_turn(
            digest, "chunk.part", request, lambda data: hash_chunk(data[DIGEST_BYTES:]) == data[:DIGEST_BYTES]
        )
        return answer[DIGEST_BYTES:]

    def in_turn(self, digest: bytes, known: Collection[str] = ()) -> list[str]:
        """Return the peers in ascending order of preference: the last one is queried first."""
        peers = [member.id for member in self._consensus.configuration.members if member.id != self._me]
        holders = self._reader.placement().holders(digest)
        # Rotate the list to spread the load over peers that have the same chunks.
        turn = digest[0 if holders is None else 1] % max(1, len(peers))
        if holders is None:
            away = {peer for peer in peers if not self._transport.connected(peer)}
        else:
            away = self._fitness.late()
        is_slow = self._fitness.links.is_slow
        return sorted(
            peers[turn:] + peers[:turn],
            key=lambda peer: (peer in away, peer not in known, peer not in (holders or ()), is_slow(peer)),
        )[::-1]

    def at_once(self) -> int:
        return self._fitness.links.fetches_at_once()

    async def not_coming(self, refs: list[ChunkRef]) -> list[ChunkRef]:
        """Return the chunks that the leader is not already sending to this node. Over a slow link, chunks arrive long
        after the log entries that reference them."""
        leader = self._consensus.leader_id
        if leader is None or not self._fitness.links.is_moving(leader):
            return refs
        digests = b"".join(ref.digest for ref in refs)
        try:
            coming = await self._transport.request(leader, "chunk.coming", digests, timeout_s=limits.CHUNK_GET_S_MAX)
        except RaftfsError:  # older releases do not support this request
            return refs
        return [ref for ref, is_coming in zip(refs, coming, strict=False) if not is_coming]

    async def _ask_in_turn(
        self, digest: bytes, kind: str, request: bytes, check: Callable[[bytes], bool], known: Collection[str] = ()
    ) -> tuple[bytes, str]:
        """Return the first valid response and the peer that sent it. Query the next peer when the previous ones have
        failed or, with a placement table, are silent."""
        waiting, reasons = self.in_turn(digest, known), list[str]()
        divided = self._reader.placement().holders(digest) is not None
        asked: dict[asyncio.Task[bytes], str] = {}
        try:
            while waiting or asked:
                if waiting and all(map(self._fitness.is_silent, asked.values())):
                    peer = waiting.pop()
                    asked[asyncio.create_task(self._ask(peer, kind, request))] = peer
                done, _ = await asyncio.wait(
                    asked, timeout=self._fitness.silence_s / 2 if waiting and divided else None,
                    return_when=asyncio.FIRST_COMPLETED,
                )  # fmt: skip
                for task in done:
                    peer = asked.pop(task)
                    try:
                        data = task.result()
                    except RaftfsError as error:
                        reasons.append(f"{peer}: {error.detail}")
                        continue
                    if await self._workers.run(check, data):
                        for slow in filter(self._fitness.is_silent, asked.values()):
                            self._fitness.note_late(slow)
                        return data, peer
                    reasons.append(f"{peer}: {'corrupt' if data else 'does not have it'}")
        finally:
            for task in asked:
                task.cancel()
        raise ChunkUnavailable(f"chunk {digest.hex()}: {'; '.join(reasons) or 'no peers'}", retry_after_s=1.0)

    async def _ask(self, peer: str, kind: str, request: bytes) -> bytes:
        with self._fitness.asked(peer), self._fitness.links.waiting_for(lambda: [peer]):
            return await self._transport.request(peer, kind, request, timeout_s=limits.CHUNK_GET_S_MAX)
