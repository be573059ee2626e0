"""Bounds the bulk commands in the log of a slow disk, so that other requests do not queue behind all of them."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from typing import Final

from raftfs import limits
from raftfs.common.limit_waits import waits_at
from raftfs.common.net.semaphore import WeightedSemaphore
from raftfs.errors import RaftfsError, Unavailable
from raftfs.server.service.command_weights import count_items, is_large
from raftfs.server.service.context import ServiceContext
from raftfs.server.service.prefetch.database_disk import DatabaseDisk
from raftfs.server.state.commands import Command

# A share must fit the queue's limit whenever that changes, and the limit never falls below this.
_SHARE_ITEMS_MAX: Final = limits.STATE_CHECKPOINT_REGIONS_MIN


class BulkAdmission:
    """Large commands have a queue of their own, so that a series of them does not delay the smaller ones."""

    def __init__(self, context: ServiceContext, disk: DatabaseDisk) -> None:
        self._now_s = context.clock.monotonic
        self._disk = disk
        self._waits = waits_at("bulk_admission")
        self._large_commands = WeightedSemaphore(1, waits=self._waits)
        self._items_of_others = WeightedSemaphore(limits.STATE_CHECKPOINT_REGIONS_MIN, waits=self._waits)

    async def is_needed(self) -> bool:
        return self._disk.has_slow_writes or await self._disk.is_cold()

    @asynccontextmanager
    async def admit(self, command: Command, deadline_s: float) -> AsyncIterator[None]:
        """Raises Unavailable (not applied) if other commands keep it waiting until ``deadline_s``."""
        if is_large(command):
            queue = self._large_commands
            share = 1
        else:
            queue = self._items_of_others
            queue.set_limit(self._disk.regions_per_checkpoint)  # each item may change a region of its own
            share = min(count_items(command), _SHARE_ITEMS_MAX)
        if not share:
            yield
            return

        try:
            async with asyncio.timeout(deadline_s - self._now_s()):
                await queue.acquire(share)
        except TimeoutError:
            detail = "the leader is still applying other large changes: try again"
            raise Unavailable(detail, outcome="not_applied", retry_after_s=0.0) from None
        try:
            if queue.is_full:
                await self._wait_for_checkpoint(deadline_s)
            yield
        finally:
            queue.release(share)

    async def _wait_for_checkpoint(self, deadline_s: float) -> None:
        """Otherwise a request could wait for the previous checkpoint, for this command, and for the next one."""
        with self._waits.measure(), suppress(TimeoutError, RaftfsError):  # the proposal reports a full or failed disk
            async with asyncio.timeout(deadline_s - self._now_s()):
                await self._disk.finish_checkpoint(deadline_s)
