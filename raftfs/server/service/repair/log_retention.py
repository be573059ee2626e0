"""Retains the Raft log for members that are fetching or installing a state snapshot.

Such a member needs all entries after the snapshot's index. Without them it would need another snapshot, and on a large,
busy cluster it would never catch up. Followers retain the entries too, because any of them may become the leader.
"""

import logging
from dataclasses import dataclass
from typing import Final

import msgspec

from raftfs.common.net.decoding import UNDECODABLE
from raftfs.errors import InvalidRequest
from raftfs.server.service.cluster.status import ClusterView, NodeStatus
from raftfs.server.service.context import ServiceContext
from raftfs.server.service.repair.state_snapshot_protocol import Position

_log = logging.getLogger(__name__)

SNAPSHOT_LOG_S_MAX: Final = 3600.0  # the log is retained for a state snapshot's recipient until it stalls this long
SNAPSHOT_LOG_BYTES_MAX: Final = 16 * 1024**3  # and up to this size, if at least as much disk space remains
SNAPSHOT_LOG_BYTES_MIN: Final = 1024 * 1024  # releasing less would not help a full disk


@dataclass(slots=True)
class _Hold:
    index: int  # the member needs the entries from this index on
    active_s: float  # when it last showed progress, on the monotonic clock


class LogRetention:
    """The only caller of ``RetainedLogPort.retain_log_from``."""

    def __init__(self, context: ServiceContext, cluster: ClusterView) -> None:
        self._consensus = context.consensus
        self._retention = context.consensus.retention
        self._space = context.space
        self._clock = context.clock
        self._segment_bytes = context.config.journal_segment_bytes
        self._cluster = cluster
        self._holds: dict[str, _Hold] = {}
        self._own_index: int | None = None
        context.transport.set_handler("snapshot.retain", self._on_retain_request)

    def retain_for_member(self, member: str, index: int) -> None:
        """Retain the entries from ``index`` on until ``member`` has applied them, has shown no progress for a long
        time, or they exceed the disk budget."""
        self._holds[member] = _Hold(index, self._clock.monotonic())
        self._update_consensus()

    def release(self, member: str) -> None:
        self._holds.pop(member, None)
        self._update_consensus()

    def retain_for_own_state(self, index: int) -> None:
        """Retain the entries from ``index`` on until this node restarts, and reapplies them to a new state."""
        self._own_index = index
        self._update_consensus()

    def is_retained_for_a_member(self, index: int) -> bool:
        return any(hold.index <= index for hold in self._holds.values())

    def _update_consensus(self) -> None:
        indexes = [hold.index for hold in self._holds.values()]
        if self._own_index is not None:
            indexes.append(self._own_index)
        if (lowest := min(indexes, default=None)) != self._retention.retained_index:
            self._retention.retain_log_from(lowest)

    async def _on_retain_request(self, peer: str, payload: memoryview) -> bytes:
        """Respond with whether the log still has the entries after the requested index."""
        try:
            index = msgspec.msgpack.decode(payload, type=Position)
        except UNDECODABLE:
            raise InvalidRequest("invalid request to retain the Raft log") from None
        has_entries = not self._retention.is_compacted(index)
        if has_entries and not self._exceeds_budget(index):
            self.retain_for_member(peer, index)
        return msgspec.msgpack.encode(has_entries)

    def _exceeds_budget(self, index: int) -> bool:
        """Return True if the entries after ``index`` take more space than is left before the disk counts as full."""
        budget = min(self._space.free_bytes - self._space.reserve_bytes, SNAPSHOT_LOG_BYTES_MAX)
        return self._retention.log_bytes_after(index) > max(budget, SNAPSHOT_LOG_BYTES_MIN)

    async def run_round(self) -> None:
        """Follow the progress of the members, and release the entries that are no longer retained for them."""
        if not self._holds:
            return
        statuses = await self._cluster.query_peer_statuses()
        for member, hold in [*self._holds.items()]:
            if member not in self._consensus.configuration.ids or self._advance(hold, statuses.get(member)):
                del self._holds[member]
            elif (reason := self._reason_to_give_up(hold)) is not None:
                _log.warning(
                    "no longer retaining the Raft log for %s, which may need another state snapshot: %s", member, reason
                )
                del self._holds[member]
        self._update_consensus()

    def _advance(self, hold: _Hold, status: NodeStatus | None) -> bool:
        """Move a hold to the member's applied index. Return True if the member has caught up. Having installed the
        snapshot is not enough: it may still need far more entries than the log normally keeps."""
        if status is None or status.rejoining is not None or status.applied_index < hold.index:
            return False
        if status.applied_index > hold.index:
            hold.index = status.applied_index
            hold.active_s = self._clock.monotonic()
        return self._retention.log_bytes_after(hold.index) <= self._segment_bytes // 2

    def _reason_to_give_up(self, hold: _Hold) -> str | None:
        if self._exceeds_budget(hold.index):
            return (
                f"the {self._retention.log_bytes_after(hold.index) // 2**20} MiB of entries that it lacks exceed the "
                f"disk budget ({self._space.describe()}). Free disk space, or reduce writes until it has caught up"
            )
        if self._clock.monotonic() - hold.active_s > SNAPSHOT_LOG_S_MAX:
            return f"it has made no progress for {SNAPSHOT_LOG_S_MAX / 60:.0f} minutes. Check its log"
        return None
