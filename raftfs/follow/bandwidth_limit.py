"""A limit for the bytes that travel in a second, which may depend on the time of day."""

from __future__ import annotations

import asyncio
import datetime
from collections.abc import Sequence
from typing import NamedTuple


class Rate(NamedTuple):
    """At most ``bytes_per_s`` from ``begins`` until ``ends``, by this machine's clock and time zone. It may reach over
    midnight; if both are the same, it holds all day."""

    bytes_per_s: int
    begins: datetime.time = datetime.time()
    ends: datetime.time = datetime.time()

    def holds_at(self, now: datetime.time) -> bool:
        if self.begins < self.ends:
            return self.begins <= now < self.ends
        return now >= self.begins or now < self.ends


class Pace:
    """Lets transfers wait so that they keep to the lowest of the rates that hold."""

    def __init__(self, rates: Sequence[Rate]) -> None:
        self._rates, self._free_s = rates, 0.0

    async def wait(self, size: int) -> None:
        """Return when so many bytes may travel."""
        now = datetime.datetime.now().astimezone().time()
        if rates := [rate.bytes_per_s for rate in self._rates if rate.holds_at(now)]:
            now_s = asyncio.get_running_loop().time()
            begins_s = max(now_s, self._free_s)
            self._free_s = begins_s + size / min(rates)
            await asyncio.sleep(begins_s - now_s)
