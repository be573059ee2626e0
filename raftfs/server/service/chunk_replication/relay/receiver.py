"""A member's part in relaying: it stores the chunks that the leader orders, and offers them to the next member."""

import asyncio
from contextlib import suppress
from typing import Final

import msgspec
from cachetools import FIFOCache

from raftfs import limits
from raftfs.errors import InvalidRequest, RaftfsError, Unavailable
from raftfs.server.chunks import DIGEST_BYTES, ChunkCorrupt, ChunkMissing, ChunkStore
from raftfs.server.service.chunk_replication.counters import ReplicationCounters
from raftfs.server.service.chunk_replication.group_commit import GroupCommit
from raftfs.server.service.chunk_replication.relay.messages import PROGRESS_PERIOD_S, Progress, StoreOrder, decode_order
from raftfs.server.service.context import ServiceContext

OFFERED_CHUNKS_MAX: Final = 4
_OFFERED_S_MAX: Final = 5.0


class RelayReceiver:
    def __init__(
        self, context: ServiceContext, store: ChunkStore, groups: GroupCommit, counters: ReplicationCounters
    ) -> None:
        self._transport = context.transport
        self._workers = context.workers
        self._background = context.background
        self._store = store
        self._groups = groups
        self._counters = counters
        # The digests of the orders that only wait for the disk. The transport limits the number of concurrent requests.
        self.arrived: list[bytes] = []
        self._storing: dict[bytes, memoryview] = {}  # arrived, but not readable from the disk yet
        self._offered = FIFOCache[bytes, memoryview](
            OFFERED_CHUNKS_MAX
        )  # not pulled yet; this only saves a read from the disk
        self._transport.set_handler("chunk.relay", self._on_order)
        self._transport.set_handler("chunk.pull", self._on_pull)

    async def _on_order(self, leader: str, payload: memoryview) -> bytes:
        order, data = decode_order(payload)
        if order.source is not None:
            data = await self._pull(leader, order, order.source)
        if len(order.digest) != DIGEST_BYTES or not 0 < len(data) <= limits.CHUNK_BYTES:
            raise InvalidRequest("invalid request: expected a digest and a chunk")
        self.arrived.append(order.digest)
        try:
            # The next member need not wait for this one's disk, because it verifies the bytes itself.
            self._offer(order, data)
            self._background.spawn(self._report(leader, order, has_arrived=True), "arrival of a chunk")
            await self._groups.store({order.digest: data}, verified=False, grouped=order.grouped)
        finally:
            self.arrived.remove(order.digest)
            if order.digest not in self.arrived:
                self._storing.pop(order.digest, None)
        if order.source is not None:
            self._counters.relayed += 1
        return b""

    def _offer(self, order: StoreOrder, data: memoryview) -> None:
        if order.is_passed_on:
            self._storing[order.digest] = data
            self._offered[order.digest] = data
            asyncio.get_running_loop().call_later(_OFFERED_S_MAX, self._offered.pop, order.digest, None)

    async def _pull(self, leader: str, order: StoreOrder, source: str) -> memoryview:
        reporting = self._background.spawn(self._report_while_moving(leader, order, source), "progress of a chunk")
        try:
            data = await self._transport.request_view(
                source, "chunk.pull", order.digest, timeout_s=limits.CHUNK_PUT_S_MAX
            )
        finally:
            reporting.cancel()
        if not data:
            raise Unavailable(f"member {source} does not have the chunk that it should pass on")
        return data

    async def _report_while_moving(self, leader: str, order: StoreOrder, source: str) -> None:
        """The leader cannot see the link from the source, and would take a long transfer for a failure."""
        reported_s = self._transport.link_state(source).last_activity_s
        while True:
            await asyncio.sleep(PROGRESS_PERIOD_S)
            moved_s = self._transport.link_state(source).last_activity_s
            if moved_s > reported_s:
                reported_s = moved_s
                await self._report(leader, order, has_arrived=False)

    async def _report(self, leader: str, order: StoreOrder, *, has_arrived: bool) -> None:
        link = self._transport.link_state(order.source or leader)
        report = msgspec.msgpack.encode(Progress(order.number, has_arrived, link.bytes_per_s))
        with suppress(RaftfsError):  # without reports, the leader sends the chunk itself
            await self._transport.request(leader, "chunk.progress", report, timeout_s=limits.CHUNK_SILENCE_S_MAX)

    async def _on_pull(self, peer: str, payload: memoryview) -> bytes | memoryview:
        if len(payload) != DIGEST_BYTES:
            raise InvalidRequest(f"invalid request: expected a digest, got {len(payload)} bytes")
        digest = bytes(payload)
        if data := self._offered.pop(digest, None) or self._storing.get(digest):
            return data
        try:
            return await self._workers.run(self._store.get, digest)
        except ChunkMissing, ChunkCorrupt:
            return b""
