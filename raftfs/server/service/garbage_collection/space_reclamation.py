"""Local space reclamation: repacks, shrinks the database and truncates the log, without a leader or a log entry."""

from __future__ import annotations

import asyncio

from raftfs import limits
from raftfs.server.service.context import Context
from raftfs.server.state import Reclaimed, StateMachine
from raftfs.server.state.storage.repacking import Pressure


class Reclaimer:
    """Runs the steps of ``StateMachine.reclaim``, pausing between them so that log entries are applied."""

    def __init__(self, context: Context) -> None:
        self._consensus, self._space, self._clock = context.consensus, context.space, context.clock

    @property
    def _pressure(self) -> Pressure:
        space = self._space
        if space.full:
            return Pressure.FULL
        return Pressure.LOW if space.free_bytes < 2 * space.reserve_bytes + limits.ROOM_BYTES_MIN else Pressure.NONE

    async def round(self) -> None:
        """Reclaim as much space as possible. Raises StorageFull if a step does not fit even with the reserve."""
        backoff_s = limits.RECLAIM_RETRY_S
        while self._consensus.rejoining is None and backoff_s < limits.SPACE_POLL_S:
            began_s = self._clock.monotonic()
            if self._space.is_reserve_low:
                self._consensus.shorten_log(self._space.reserve_bytes // limits.RECLAIM_FREE_PARTS)
            result = await self._consensus.between_entries(self._step)
            if result is Reclaimed.ALL:
                return
            if result is Reclaimed.BLOCKED:
                await asyncio.sleep(backoff_s)
                backoff_s *= 2
            else:
                backoff_s = limits.RECLAIM_RETRY_S
                rest_times = limits.PRUNE_REST_TIMES if self._pressure is Pressure.NONE else 1
                await asyncio.sleep(rest_times * (self._clock.monotonic() - began_s))

    def _step(self, machine: StateMachine) -> Reclaimed:
        space = self._space
        return space.with_reserve(lambda: machine.reclaim(space.free_bytes, self._pressure))
