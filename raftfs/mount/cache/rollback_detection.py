"""Stops a mount when the store is recovered or restored to an earlier state, or replaced by another store.

Such a store reuses revision numbers. The mount's caches and conditional saves compare revisions, so it would serve old
data as current, and overwrite versions that it has never seen.
"""

from __future__ import annotations

import asyncio
import logging
import sys
import time
from collections.abc import AsyncGenerator, Awaitable, Callable, Mapping
from contextlib import aclosing, suppress
from contextvars import ContextVar
from functools import cached_property
from typing import Any, Final, TypeVar

from raftfs.client.http.endpoints import QUESTION
from raftfs.client.http.multiplexed_transport import LinkedTransport
from raftfs.client.http.request import Request
from raftfs.client.http.retry import Budget
from raftfs.client.http.transport import Transport
from raftfs.errors import DeadlineExceeded, Diverged, UpgradeUnfinished
from raftfs.http.header_names import REVISION
from raftfs.models import Bookmark, WatchEvent
from raftfs.mount.store_client import Store
from raftfs.outgoing.sessions import Answer
from raftfs.paths import StorePath

log = logging.getLogger(__name__)

T = TypeVar("T")

_VERIFIED_S: Final = 1.0  # no recovery completes within this time
_OF_FILES: Final = ("/v1/files/", "/v1/dirs/", "/v1/transactions")  # others may name revisions that a standby hides
_is_verifying: Final = ContextVar("is_verifying", default=False)


def _now_s() -> float:
    """Return a monotonic time that also advances while the machine is suspended."""
    if sys.platform != "linux":
        return time.monotonic()
    return time.clock_gettime(time.CLOCK_BOOTTIME)


class GuardedStore(Store):
    """A client whose requests all raise Diverged once the store's history differs from the one it has observed."""

    def __init__(self, **connection: Any) -> None:
        super().__init__(**connection)
        self.on_diverged: Callable[[], None] = lambda: None
        self._diverged: Diverged | None = None
        self._position: Bookmark | None = None
        # The highest revision in any response about files. It may be ahead of ``_position``, which follows the watch.
        self._newest = 0
        self._verified_s = float("-inf")
        self._verifying: asyncio.Task[None] | None = None

    @cached_property
    def _transport(self) -> Transport:
        return _GuardedLinkedTransport(self)  # a program is blocked on each request, so latency matters most

    @cached_property
    def _downloads(self) -> Transport:
        return _GuardedTransport(self)

    async def close(self) -> None:
        if self._verifying is not None:
            self._verifying.cancel()
        await super().close()

    async def verify_history(self, within_s: float | None = None) -> None:
        """Raise Diverged unless the store had the known history a moment ago. Raise the store's error if the check
        fails, and DeadlineExceeded after ``within_s``."""
        if _is_verifying.get():
            return
        for _ in range(2):  # the first response may be from before this process was frozen
            if self._diverged is None and _now_s() > self._verified_s + _VERIFIED_S:
                if self._verifying is None:
                    self._verifying = asyncio.create_task(self._verify(), name="mount-history")
                    self._verifying.add_done_callback(lambda task: task.cancelled() or task.exception())
                verifying = self._verifying
                if not (await asyncio.wait([verifying], timeout=within_s))[0]:
                    raise DeadlineExceeded("the cluster did not respond in time", outcome="not_applied")
                verifying.result()
        if self._diverged is not None:
            raise Diverged(self._diverged.detail)

    async def _verify(self) -> None:
        _is_verifying.set(True)
        asked_s, newest = _now_s(), self._newest
        try:
            with suppress(UpgradeUnfinished):  # an older server, during a rolling upgrade
                position = await self.bookmark(self._position)
                if position.revision < newest:
                    raise Diverged.at(newest, position.revision)
                self._advance(position)
            self._verified_s = asked_s
        except Diverged as error:
            self._stop(error)
        finally:
            self._verifying = None

    def note_response(self, response: Answer) -> None:
        if (revision := response.headers.get(REVISION, "")).isdecimal():
            self._newest = max(self._newest, int(revision))

    def _advance(self, position: Bookmark) -> None:
        if self._position is None or position.revision >= self._position.revision:
            self._position = position

    def _stop(self, error: Diverged) -> None:
        if self._diverged is None:
            self._diverged = error
            log.error("%s. All calls on this mount now fail with ESTALE: unmount it and mount it again", error)
            self.on_diverged()

    async def _watch_positions(
        self, path: StorePath, since: int | Bookmark | None = None, *, progress: bool = False
    ) -> AsyncGenerator[tuple[Bookmark, list[WatchEvent]], None]:
        try:
            async with aclosing(super()._watch_positions(path, since, progress=progress)) as steps:
                async for position, events in steps:
                    self._advance(position)
                    yield position, events
        except Diverged as error:
            self._stop(error)
            raise


class _GuardedTransport(Transport):
    """Verifies the history before each attempt, because a retry during an outage may reach a different store."""

    def __init__(self, store: GuardedStore) -> None:
        super().__init__(store.options)
        self._store = store

    async def send(self, request: Request, consume: Callable[[Answer], Awaitable[T]]) -> T:
        async def note(response: Answer) -> T:
            if request.target.startswith(_OF_FILES):
                self._store.note_response(response)
            return await consume(response)

        if request.timeout_s is None:
            await self._store.verify_history()  # before an endpoint is chosen, since the check may find one down
        return await super().send(request, note)

    async def _attempt(
        self, request: Request, headers: Mapping[str, str], endpoint: str, budget: Budget,
        consume: Callable[[Answer], Awaitable[T]], *, direct: bool = False,
    ) -> T:  # fmt: skip
        if request is not QUESTION:
            await self._store.verify_history(budget.left_s(asyncio.get_running_loop().time()))
        return await super()._attempt(request, headers, endpoint, budget, consume, direct=direct)


class _GuardedLinkedTransport(_GuardedTransport, LinkedTransport):
    pass
