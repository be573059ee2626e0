"""Frees space for a state snapshot by deleting this member's packs.

A member that has exhausted its reserve cannot apply the log, so it never reaches the entries that delete files. A state
snapshot skips those entries, but does not fit beside the old state. The packs are replicas, so they may be deleted once
a majority without this member is ahead of it and the leader has a verified snapshot ready. The log, term and vote are
retained. After a crash, the missing packs are repaired like any other corruption.
"""

import asyncio
import logging
from pathlib import Path
from typing import NamedTuple

import msgspec

from raftfs.common.net.decoding import UNDECODABLE
from raftfs.errors import RaftfsError, StorageFull, Unavailable
from raftfs.server.service.context import ServiceContext
from raftfs.server.state import StateMachine
from raftfs.server.state.database_copies import estimate_copy_size
from raftfs.server.state.storage.packs import PackReader, delete_pack

_log = logging.getLogger(__name__)


class _StateSize(NamedTuple):
    """The response to ``snapshot.size``: a size estimate, which is much cheaper than creating a state snapshot."""

    applied_index: int
    size: int


_decode_state_size = msgspec.msgpack.Decoder(_StateSize).decode


def register_state_snapshot_size_handler(context: ServiceContext) -> None:
    async def on_size(_peer: str, _payload: memoryview) -> bytes:
        if context.consensus.rejoin_reason is not None:
            raise Unavailable(context.consensus.rejoin_reason)
        index = context.consensus.applied_index
        size = await context.workers.run(estimate_copy_size, context.config.data_dir / "state.db")
        return msgspec.msgpack.encode(_StateSize(index, size))

    context.transport.set_handler("snapshot.size", on_size)


class PackEvictor:
    def __init__(self, context: ServiceContext) -> None:
        self._node_id, self._database = context.config.id, context.config.data_dir / "state.db"
        self._consensus, self._transport, self._space = context.consensus, context.transport, context.space
        self._workers, self._timeout_s = context.workers, context.config.request_deadline_s
        self._estimate_ratio = 1.0  # actual size of the last snapshot / its estimate
        self.has_evicted = False

    async def may_state_snapshot_fit(self, leader: str) -> bool:
        """Return False if the leader's snapshot is known not to fit, even without the packs."""
        estimate = await self._request_state_size(leader)
        size = 0 if estimate is None else round(estimate.size * self._estimate_ratio)
        return size <= self._space.free_bytes or await self._is_eviction_safe_and_useful(size)

    async def would_eviction_help(self, leader: str) -> bool:
        """Return True if deleting the packs would make space for the leader's state snapshot and the disk reserve."""
        estimate = await self._request_state_size(leader)
        return estimate is not None and await self._is_eviction_safe_and_useful(
            round(estimate.size * self._estimate_ratio)
        )

    async def _is_eviction_safe_and_useful(self, size: int) -> bool:
        packed = await self._workers.run(lambda: sum(path.stat().st_size for path in self._pack_files()))
        available = self._space.free_bytes + packed
        if not packed or size > available or size + self._space.reserve_bytes > available + self._database_bytes():
            return False
        voters = self._consensus.configuration.voters
        responses = await asyncio.gather(*map(self._request_state_size, sorted(voters - {self._node_id})))
        # A majority without this member must have a newer state, which has every small file that is still needed.
        needed = max(self._consensus.commit_index, self._consensus.applied_index + 1)
        return sum(one is not None and one.applied_index >= needed for one in responses) > len(voters) // 2

    async def evict_packs(self, leader: str, size: int) -> None:
        """Delete the packs to fit the leader's prepared snapshot of ``size`` bytes. This member then serves no reads
        until it has restarted from a snapshot. Raises StorageFull if the eviction would be useless or unsafe."""
        if not await self._is_eviction_safe_and_useful(size):
            if (estimate := await self._request_state_size(leader)) is not None:
                self._estimate_ratio = size / max(estimate.size, 1)
            raise StorageFull(f"the state snapshot needs {size} bytes. {self._space.describe()}")
        _log.warning("deleting the local replicas of small files, to make space for a state snapshot from %s", leader)
        self.has_evicted = True
        # Stop serving reads before their data disappears.
        self._consensus.invalidate_state("its disk was full; it is fetching a state snapshot")
        await self._consensus.run_between_entries(self._delete_packs)
        await self._workers.run(self._space.measure)

    def _delete_packs(self, machine: StateMachine) -> None:
        machine.wal.try_empty()  # so that the next start does not mistake the missing bytes for a power failure
        for path in self._pack_files():
            delete_pack(path)
        with machine.node_local_transaction() as (_, packs):
            packs.start_new_pack_if_incomplete()

    def _pack_files(self) -> list[Path]:
        return [*PackReader(self._database).directory.glob("*.pack")]

    def _database_bytes(self) -> int:
        return self._database.stat().st_size

    async def _request_state_size(self, peer: str) -> _StateSize | None:
        try:
            return _decode_state_size(
                await self._transport.request(peer, "snapshot.size", b"", timeout_s=self._timeout_s)
            )
        except (RaftfsError, *UNDECODABLE):
            return None
