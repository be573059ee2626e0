"""Bandwidth limits for replication, which may depend on the time of day."""

from __future__ import annotations

import asyncio
import datetime
from collections.abc import Sequence
from typing import NamedTuple


class Rate(NamedTuple):
    """A bandwidth limit for a daily period in local time. The period may span midnight; equal times mean all day."""

    bytes_per_s: int
    begins: datetime.time = datetime.time()
    ends: datetime.time = datetime.time()

    def holds_at(self, now: datetime.time) -> bool:
        if self.begins < self.ends:
            return self.begins <= now < self.ends
        return now >= self.begins or now < self.ends


class Pace:
    """Delays transfers so that they stay within the lowest limit that currently applies."""

    def __init__(self, rates: Sequence[Rate]) -> None:
        self._rates, self._free_s = rates, 0.0

    async def wait(self, size: int) -> None:
        """Sleep until ``size`` bytes may be transferred."""
        now = datetime.datetime.now().astimezone().time()
        if rates := [rate.bytes_per_s for rate in self._rates if rate.holds_at(now)]:
            now_s = asyncio.get_running_loop().time()
            begins_s = max(now_s, self._free_s)
            self._free_s = begins_s + size / min(rates)
            await asyncio.sleep(begins_s - now_s)
