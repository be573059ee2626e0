"""Fetching a chunk, or a byte range of it, from the first peer that has it."""

import asyncio
import struct
from collections.abc import Callable, Collection, Sequence
from typing import Final

import msgspec

from raftfs import limits
from raftfs.common.net.decoding import UNDECODABLE
from raftfs.errors import ChunkUnavailable, RaftfsError
from raftfs.server.chunks import DIGEST_BYTES, hash_chunk
from raftfs.server.service.chunk_replication.peers import PeerTable
from raftfs.server.service.chunk_replication.relay.receiver import RelayReceiver
from raftfs.server.service.chunk_replication.transfer_waits import TransferWaits
from raftfs.server.service.context import ServiceContext
from raftfs.server.state.commands import ChunkRef

PART_RANGE: Final = struct.Struct(">II")
"""The start and stop offsets that follow the digest in a ``chunk.part`` request."""

_batch_decoder: Final = msgspec.msgpack.Decoder(list[bytes])


class ChunkFetcher:
    """Fetches chunks from peers. Prefers responsive peers, then peers that should have the chunk, then fast links.

    Without a placement table, the leader should have it. Its link carries every write, whereas nothing is known about
    the path between two followers.
    """

    def __init__(self, context: ServiceContext, peers: PeerTable, waits: TransferWaits, relay: RelayReceiver) -> None:
        self._relay = relay
        self._me, self._consensus, self._reader = context.config.id, context.consensus, context.reader
        self._transport, self._workers = context.transport, context.workers
        self._peers = peers
        self._waits = waits

    def __repr__(self) -> str:
        return f"<ChunkFetcher of {self._me}>"

    async def fetch_chunk(self, digest: bytes, sources: Collection[str] = ()) -> tuple[bytes, str]:
        """Return a verified chunk and the peer that sent it, or raise ChunkUnavailable. Try ``sources`` first."""
        return await self._request_with_failover(
            digest, "chunk.get", digest, lambda data: hash_chunk(data) == digest, sources
        )

    async def fetch_batch(self, peer: str, digests: Sequence[bytes]) -> dict[bytes, bytes]:
        """Return those of these small chunks that the peer sends, **unverified**. Raises the errors of the request;
        InvalidRequest if the peer runs a release without batches."""
        response = await self._request_from_peer(peer, "chunk.gets", b"".join(digests))
        try:
            chunks = _batch_decoder.decode(response)
        except UNDECODABLE as error:
            raise ChunkUnavailable(f"{peer} sent an invalid list of chunks: {error}") from None
        return {digest: data for digest, data in zip(digests, chunks, strict=False) if data}

    async def fetch_range(self, digest: bytes, start: int, stop: int) -> bytes:
        """Return bytes [start, stop) of a chunk that a peer has verified, or raise ChunkUnavailable."""
        request = digest + PART_RANGE.pack(start, stop)
        response, _ = await self._request_with_failover(
            digest, "chunk.part", request, lambda data: hash_chunk(data[DIGEST_BYTES:]) == data[:DIGEST_BYTES]
        )
        return response[DIGEST_BYTES:]

    def peers_by_ascending_preference(self, digest: bytes, sources: Collection[str] = ()) -> list[str]:
        peers = self._peers.other_members()
        owners = self._reader.placement().replica_owners(digest)
        # Rotate the list to spread the load over peers that have the same chunks.
        shift = digest[0 if owners is None else 1] % max(1, len(peers))
        if owners is None:
            preferred = {peer for peer in peers if peer == self._consensus.leader_id}
            avoided = {peer for peer in peers if not self._transport.connected(peer)}
        else:
            preferred = set(owners)
            avoided = self._peers.skipped_by_reads()
        is_slow = self._peers.is_slow
        return sorted(
            peers[shift:] + peers[:shift],
            key=lambda peer: (peer in avoided, peer not in sources, peer not in preferred, is_slow(peer)),
        )[::-1]

    def max_concurrent_fetches(self) -> int:
        return self._peers.max_concurrent_fetches()

    async def filter_not_in_flight(self, refs: list[ChunkRef]) -> list[ChunkRef]:
        """Return the chunks that the leader is not already sending to this node. With a slow link or disk, chunks
        arrive long after the log entries that reference them. A pull from a relay counts only while the leader waits
        for it: one that the leader has given up on can trickle for minutes."""
        refs = [ref for ref in refs if ref.digest not in self._relay.arrived]
        leader = self._consensus.leader_id
        if leader is None or not self._peers.may_have_trailing_transfers():
            return refs
        flags = b""
        for start in range(0, len(refs), limits.BACKFILL_FETCH_CHUNKS):
            digests = b"".join(ref.digest for ref in refs[start : start + limits.BACKFILL_FETCH_CHUNKS])
            try:
                flags += await self._transport.request(
                    leader, "chunk.coming", digests, timeout_s=limits.CHUNK_GET_S_MAX
                )
            except RaftfsError:
                return refs
        return [ref for ref, is_in_flight in zip(refs, flags, strict=False) if not is_in_flight]

    async def _request_with_failover(
        self, digest: bytes, kind: str, request: bytes, check: Callable[[bytes], bool], sources: Collection[str] = ()
    ) -> tuple[bytes, str]:
        """Return the first valid response and the peer that sent it. Query the next peer when the previous ones have
        failed or, if a placement table is active, have not responded in time."""
        waiting, reasons = self.peers_by_ascending_preference(digest, sources), list[str]()
        is_sharded = self._reader.placement().replica_owners(digest) is not None
        pending: dict[asyncio.Task[bytes], str] = {}
        try:
            while waiting or pending:
                if waiting and all(map(self._peers.is_silent, pending.values())):
                    peer = waiting.pop()
                    pending[asyncio.create_task(self._request_from_peer(peer, kind, request))] = peer
                done, _ = await asyncio.wait(
                    pending,
                    timeout=self._peers.silence_timeout_s / 2 if waiting and is_sharded else None,
                    return_when=asyncio.FIRST_COMPLETED,
                )
                for task in done:
                    peer = pending.pop(task)
                    try:
                        data = task.result()
                    except RaftfsError as error:
                        reasons.append(f"{peer}: {error.detail}")
                        continue
                    if await self._workers.run(check, data):
                        for overtaken in pending.values():
                            self._peers.record_overtaken(overtaken)
                        return data, peer
                    reasons.append(f"{peer}: {'corrupt' if data else 'does not have it'}")
        finally:
            for task in pending:
                task.cancel()
        raise ChunkUnavailable(f"chunk {digest.hex()}: {'; '.join(reasons) or 'no peers'}", retry_after_s=1.0)

    async def _request_from_peer(self, peer: str, kind: str, request: bytes) -> bytes:
        with self._peers.track_request(peer), self._waits.track_transfer_wait(lambda: [peer]):
            return await self._transport.request(peer, kind, request, timeout_s=limits.CHUNK_GET_S_MAX)
