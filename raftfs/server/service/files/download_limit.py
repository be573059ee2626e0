"""Limits the memory of a node's ZIP downloads, each of which holds a record of every entry until it ends."""

import asyncio
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Any, Final

from raftfs.errors import Overloaded
from raftfs.limits import ARCHIVE_OVERHEAD_ENTRIES, ARCHIVES_ENTRIES_MAX
from raftfs.server.service.caller import Caller

ARCHIVE_STALL_S: Final = 15.0  # a ZIP download whose client has read nothing for this long gives way to a new one


@dataclass(eq=False, slots=True)
class ActiveZipDownload:
    """A ZIP download in progress. ``waiting_since_s``: the event loop time since which the client has not accepted the
    next piece; None while the node is producing that piece."""

    owner: str | None
    task: asyncio.Task[Any]
    entries: int  # as counted at the start, or as many as have been sent
    waiting_since_s: float | None = None

    @property
    def weight(self) -> int:
        return self.entries + ARCHIVE_OVERHEAD_ENTRIES


class ZipDownloadLimiter:
    """Admission control for ZIP downloads, so that no client can lock out the others. Each token gets half of
    ``entries_max``, as do all share visitors together. A stalled download is aborted if another one needs its share."""

    def __init__(self) -> None:
        self.stall_timeout_s = ARCHIVE_STALL_S
        self.entries_max = ARCHIVES_ENTRIES_MAX
        self._slots: set[ActiveZipDownload] = set()

    def __repr__(self) -> str:
        return f"<ZipDownloadLimiter, {len(self._slots)} in use>"

    @contextmanager
    def acquire(self, caller: Caller, entries: int) -> Iterator[ActiveZipDownload]:
        """Hold a slot for the current task, which is cancelled if it loses the slot. Raises Overloaded."""
        owner = None
        if not caller.is_trusted:
            owner = repr(caller.name) if caller.share is None else "visitors of shares"
        task = asyncio.current_task()
        assert task is not None
        slot = ActiveZipDownload(owner, task, entries)
        if owner is not None:
            own = [other for other in self._slots if other.owner == owner]
            self._evict_stalled_or_reject(own, self.entries_max // 2 - slot.weight, f" to {owner}")
        self._evict_stalled_or_reject(list(self._slots), self.entries_max - slot.weight, "")
        self._slots.add(slot)
        try:
            yield slot
        finally:
            self._slots.discard(slot)

    def _evict_stalled_or_reject(self, competing: list[ActiveZipDownload], weight_max: int, which: str) -> None:
        excess = sum(slot.weight for slot in competing) - weight_max
        if excess <= 0:
            return
        now_s = asyncio.get_running_loop().time()
        waited_s = {slot: now_s - slot.waiting_since_s for slot in competing if slot.waiting_since_s is not None}
        stalled = [slot for slot, time_s in waited_s.items() if time_s >= self.stall_timeout_s]
        if sum(slot.weight for slot in stalled) < excess:
            raise Overloaded(
                f"this node is sending {len(competing)} ZIP files{which}, whose entries reach its limit: try again "
                "later, or download single files",
                retry_after_s=self.stall_timeout_s,
            )
        stalled.sort(key=waited_s.__getitem__)
        while excess > 0:
            slowest = stalled.pop()
            excess -= slowest.weight
            self._slots.remove(slowest)
            slowest.task.cancel()
