"""This member's contact with the leader, and the transfer of its own leadership."""

import asyncio
from collections.abc import Callable, Mapping

from raftfs.config import RaftTimes
from raftfs.server.consensus.core.leadership_transfer import LeadershipTransfer
from raftfs.server.consensus.core.raft import Raft
from raftfs.server.consensus.leader_tracker import LeaderTracker
from raftfs.server.consensus.log.journal import Journal


class Leadership:
    """``failed`` returns the future of the error that stops this node."""

    def __init__(
        self,
        *,
        me: str,
        raft: Raft,
        journal: Journal,
        times: RaftTimes,
        clock: Callable[[], float],
        request_tick: Callable[[], None],
        failed: Callable[[], asyncio.Future[BaseException]],
    ) -> None:
        self._me = me
        self._raft = raft
        self._journal = journal
        self._times = times
        self._clock = clock
        self._request_tick = request_tick
        self._failed = failed
        self._state = raft.state
        self._transfer: LeadershipTransfer | None = None
        self.tracker = LeaderTracker(clock)

    def since_leader_contact_s(self) -> float | None:
        """Return the seconds since this node last heard from a leader: 0 if it leads, None if it never has."""
        if self._state.is_leader:
            return 0.0
        if self.is_cut_off_by_disk():
            return self._raft.disk.stalled_s
        heard_s = self._state.leader_heard_s
        return None if heard_s == float("-inf") else max(0.0, self._clock() - heard_s)

    def has_leader_contact(self) -> bool:
        """Return True if this node leads, or has heard from the leader within the maximum election timeout, which grows
        under load. A leader without a quorum steps down within that time."""
        contact_s = self.since_leader_contact_s()
        return contact_s is not None and contact_s <= self._raft.context.contact_timeout_s

    def is_cut_off_by_disk(self) -> bool:
        """Return True if a disk that hangs keeps this node from joining the current term. It still hears the leader,
        but cannot respond, so its clients should turn to other nodes."""
        disk = self._raft.disk
        return not self._journal.hard_state.is_durable and disk.stalled_s > disk.hang_timeout_s

    def update_tracker(self) -> None:
        # PySyncObj still reports a leader that has become silent.
        self.tracker.update(self._state.leader_id if self.has_leader_contact() else None, self._state.term)

    async def transfer_leadership(self, *, timeout_s: float, to: str | None = None) -> bool:
        """Transfer the leadership to ``to`` (None: see ``set_successor_ranks``) without losing a write. Return False
        if this node still leads after ``timeout_s``."""
        if not self._state.is_leader:
            return True
        mine = self._transfer = LeadershipTransfer(
            self._raft.context, self._raft.successors, self._raft.send_timeout_now, to, self._raft.successor_rank
        )
        self._request_tick()
        successor = asyncio.create_task(
            self.tracker.wait_for_leader_change(self._me, 4 * self._times.heartbeat_ms / 1000)
        )
        try:
            await asyncio.wait((successor, self._failed()), timeout=timeout_s, return_when=asyncio.FIRST_COMPLETED)
        finally:
            successor.cancel()
            if self._transfer is mine:
                self._transfer = None
        self._request_tick()
        return not self._state.is_leader

    def advance_transfer(self) -> None:
        if self._transfer is not None:
            self._transfer.tick()

    @property
    def is_transferring(self) -> bool:
        return self._transfer is not None

    @property
    def is_pausing_proposals(self) -> bool:
        return self._transfer is not None and self._transfer.is_pausing_proposals

    def set_successor_ranks(self, ranks: Mapping[str, int]) -> None:
        """Prefer the voters with the lowest rank in a transfer without a target, and if this leader's disk fails."""
        self._raft.successor_ranks = ranks

    def set_storage_fault(self, has_fault: bool) -> None:
        """While this node has a storage fault, it campaigns only if no other member wins an election."""
        self._raft.disk.has_storage_fault = has_fault
        self._request_tick()
