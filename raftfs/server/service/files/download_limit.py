"""Limits the number of concurrent ZIP downloads on a node."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Any

from raftfs.errors import Overloaded
from raftfs.limits import ARCHIVE_STALL_S, ARCHIVES_MAX, ARCHIVES_PER_CALLER_MAX
from raftfs.server.service.authorization import Caller


@dataclass(eq=False, slots=True)
class ActiveZipDownload:
    """A ZIP download in progress. ``waiting_since_s``: the event loop time since which the client has not accepted the
    next piece; None while the node is producing that piece."""

    owner: str | None
    task: asyncio.Task[Any]
    waiting_since_s: float | None = None


class ZipDownloadLimiter:
    """Admission control for ZIP downloads, so that no client can lock out the others. Each token gets only some of the
    slots, as do all share visitors together. A stalled download loses its slot when another download needs it."""

    def __init__(self) -> None:
        self.stall_timeout_s = ARCHIVE_STALL_S
        self._slots: set[ActiveZipDownload] = set()

    def __repr__(self) -> str:
        return f"<ZipDownloadLimiter, {len(self._slots)} in use>"

    @contextmanager
    def acquire(self, caller: Caller | None) -> Iterator[ActiveZipDownload]:
        """Hold a slot for the current task, which is cancelled if it loses the slot. Raises Overloaded."""
        owner = None if caller is None else "visitors of shares" if caller.share is not None else repr(caller.name)
        if owner is not None:
            own = [slot for slot in self._slots if slot.owner == owner]
            self._evict_stalled_or_reject(own, ARCHIVES_PER_CALLER_MAX, f" to {owner}")
        self._evict_stalled_or_reject(list(self._slots), ARCHIVES_MAX, "")
        task = asyncio.current_task()
        assert task is not None
        slot = ActiveZipDownload(owner, task)
        self._slots.add(slot)
        try:
            yield slot
        finally:
            self._slots.discard(slot)

    def _evict_stalled_or_reject(self, competing: list[ActiveZipDownload], limit: int, which: str) -> None:
        if len(competing) < limit:
            return
        now_s = asyncio.get_running_loop().time()
        waited_s = {slot: now_s - slot.waiting_since_s for slot in competing if slot.waiting_since_s is not None}
        slowest = max(waited_s, key=waited_s.__getitem__, default=None)
        if slowest is None or waited_s[slowest] < self.stall_timeout_s:
            raise Overloaded(
                f"this node is sending {limit} ZIP files{which}, which is the limit: try again later, or download "
                "single files", retry_after_s=self.stall_timeout_s,
            )  # fmt: skip
        self._slots.remove(slowest)
        slowest.task.cancel()
