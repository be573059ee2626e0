"""How long and how often a call tries again after another client has changed what it depends on."""

import asyncio
import random
import time
from typing import Final

from raftfs.client.api.update_queue import Turn
from raftfs.client.http.responses import error_for_path
from raftfs.client.options import Options, check_duration
from raftfs.common.backoff import Backoff
from raftfs.errors import DeadlineExceeded, RaftfsError

_DELAY_S_MIN: Final = 0.02  # after a conflict, a call waits for a random part of a doubling delay
_DELAY_S_MAX: Final = 0.5


class ConflictRetries:
    """The time that one call has for conflicts: its ``timeout``, or else the client's ``deadline_s``."""

    def __init__(self, options: Options, timeout: float | None) -> None:
        self._has_timeout = timeout is not None
        self._patience_s = options.deadline_s if timeout is None else timeout
        check_duration("timeout", self._patience_s)
        self._ends_s = time.monotonic() + self._patience_s
        self._backoff = Backoff(_DELAY_S_MIN, _DELAY_S_MAX)

    def _left_s(self) -> float:
        return self._ends_s - time.monotonic()

    async def pause(self) -> bool:
        """Wait after a conflict. Return False if no time is left for another attempt."""
        await asyncio.sleep(min(random.uniform(0, self._backoff.advance()), self._left_s()))
        return self._left_s() > 0

    def timeout_error(self, path: str) -> RaftfsError:
        detail = f"other writers changed {path} during every attempt for {self._patience_s:g} s"
        return error_for_path(DeadlineExceeded(detail, outcome="not_applied"), path)

    async def wait_for_turn(self, turn: Turn, path: str) -> float | None:
        """Return what is left of the call's ``timeout``, if it has one. Raises DeadlineExceeded."""
        if not self._has_timeout:
            started_s = time.monotonic()
            await turn.wait()
            self._ends_s += time.monotonic() - started_s  # a long queue is no failure, as long as it advances
            return None
        try:
            async with asyncio.timeout(self._left_s()):
                await turn.wait()
        except TimeoutError:
            detail = f"the call timed out while it waited for this client's earlier updates of {path}"
            raise error_for_path(DeadlineExceeded(detail, outcome="not_applied"), path) from None
        return max(round(self._left_s(), 3), _DELAY_S_MIN)
