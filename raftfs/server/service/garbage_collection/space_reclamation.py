"""Local space reclamation: repacks, shrinks the database and truncates the log, without a leader or a log entry."""

import asyncio

from raftfs import limits
from raftfs.common.backoff import Backoff
from raftfs.server.service.context import ServiceContext
from raftfs.server.state import ReclaimProgress, StateMachine
from raftfs.server.state.storage.repacking import DiskPressure


class SpaceReclaimer:
    """Runs the steps of ``SpaceReclaimer.reclaim``, pausing between them so that log entries are applied."""

    def __init__(self, context: ServiceContext) -> None:
        self._consensus, self._space, self._clock = context.consensus, context.space, context.clock

    @property
    def _disk_pressure(self) -> DiskPressure:
        space = self._space
        if space.full:
            return DiskPressure.FULL
        if space.free_bytes < 2 * space.reserve_bytes + limits.ROOM_BYTES_MIN:
            return DiskPressure.LOW
        return DiskPressure.NONE

    async def run_round(self) -> None:
        """Reclaim as much space as possible. Raises StorageFull if a step does not fit even with the reserve."""
        backoff = Backoff(limits.RECLAIM_RETRY_S, limits.SPACE_POLL_S)
        while self._consensus.rejoin_reason is None and backoff.delay_s < limits.SPACE_POLL_S:
            started_s = self._clock.monotonic()
            if self._space.is_reserve_low:
                self._consensus.retention.request_log_compaction(self._space.reserve_bytes // limits.RECLAIM_FREE_PARTS)
            result = await self._consensus.run_between_entries(self._reclaim_step)
            if result is ReclaimProgress.ALL:
                return
            if result is ReclaimProgress.BLOCKED:
                await backoff.sleep()
            else:
                backoff.reset()
                pause_factor = limits.PRUNE_REST_TIMES if self._disk_pressure is DiskPressure.NONE else 1
                await asyncio.sleep(pause_factor * (self._clock.monotonic() - started_s))

    def _reclaim_step(self, machine: StateMachine) -> ReclaimProgress:
        space = self._space
        return space.retry_with_reserve(lambda: machine.space.reclaim(space.free_bytes, self._disk_pressure))
