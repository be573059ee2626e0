"""The deadline for commands that wait for background work in the cluster, such as a new member catching up."""

import asyncio
from typing import Final

from raftfs.errors import DeadlineExceeded
from raftfs_cli.arguments import connection

WAIT_STILL_S_MAX: Final = 3600.0  # a command that waits for members gives up after this time without progress


class WaitDeadline:
    """A deadline that expires ``--timeout`` after its creation, or by default after one hour without progress."""

    def __init__(self) -> None:
        self._timeout_s: float | None = connection.client_kwargs().get("deadline_s")
        self._start_s = self._last_progress_s = asyncio.get_running_loop().time()
        self._last_progress: object = None

    @property
    def is_fixed(self) -> bool:
        return self._timeout_s is not None

    async def sleep(self, interval_s: float, progress: object, pending: str) -> None:
        """Sleep for ``interval_s``, or raise DeadlineExceeded if the deadline has passed. ``progress`` is any value
        that changes as the work advances. ``pending`` describes the unfinished work, for the error message."""
        now_s = asyncio.get_running_loop().time()
        if progress != self._last_progress:
            self._last_progress, self._last_progress_s = progress, now_s
        if self._timeout_s is None:
            left_s, over = self._last_progress_s + WAIT_STILL_S_MAX - now_s, "no progress for an hour"
        else:
            left_s, over = self._start_s + self._timeout_s - now_s, f"timed out after {self._timeout_s:g} s (--timeout)"
        if left_s <= 0:
            raise DeadlineExceeded(
                f"{over}; still pending: {pending}. The cluster continues this work in the background"
            )
        await asyncio.sleep(min(interval_s, left_s))
