"""Tracks whether the log or the state machine is waiting for free disk space."""

import asyncio
import logging
from collections.abc import Callable
from typing import Final, Literal

from raftfs.server.consensus.log.worker_thread import WorkerThread

log = logging.getLogger("raftfs.server.consensus.member")  # log filters select all parts of a member by this name

_DISK_FULL_RETRY_S: Final = 1.0

_Writer = Literal["log", "state"]


class DiskSpace:
    """``reclaim`` (blocking) returns True if it freed space. ``on_full`` is called before each wait for space."""

    def __init__(self, reclaim: Callable[[], bool], on_full: Callable[[], None]) -> None:
        self.reclaim = reclaim
        self._on_full = on_full
        self._out_of_space: set[_Writer] = set()

    @property
    def is_full(self) -> bool:
        return bool(self._out_of_space)

    def on_written(self, what: _Writer) -> None:
        self._out_of_space.discard(what)

    async def reclaim_or_wait(self, what: _Writer, thread: WorkerThread, error: Exception) -> None:
        """Try to free disk space for ``what``. If none is freed, sleep before the caller retries."""
        if await thread.call(self.reclaim):
            return
        if what not in self._out_of_space:
            log.error(
                "no disk space left for the %s: this node acknowledges no writes until space is freed: %s", what, error
            )
        self._out_of_space.add(what)
        self._on_full()
        await asyncio.sleep(_DISK_FULL_RETRY_S)
