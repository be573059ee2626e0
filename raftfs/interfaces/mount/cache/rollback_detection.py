"""Stops a mount when the store is recovered or restored to an earlier state, or replaced by another store.

Such a store can reuse revision numbers. The mount's caches and conditional saves compare revisions, so it would serve
old data as current, and overwrite versions that it has never seen.
"""

import asyncio
import logging
import sys
import time
from collections.abc import AsyncGenerator, Awaitable, Callable
from contextlib import aclosing, suppress
from contextvars import ContextVar
from functools import cached_property
from typing import Any, Final

from raftfs import limits
from raftfs.client.http.channel import Channel
from raftfs.client.http.request import Request
from raftfs.client.http.transport import Consumer, Transport
from raftfs.common.http.header_names import REVISION
from raftfs.common.outgoing.sessions import NodeResponse
from raftfs.common.paths import StorePath
from raftfs.common.revisions import StoreRevision
from raftfs.errors import DeadlineExceeded, Diverged, RaftfsError
from raftfs.interfaces.mount.cache.renewal import is_renewal_due
from raftfs.interfaces.mount.store_client import EntryAtRevision, MountClient
from raftfs.models import Bookmark, WatchEvent

log = logging.getLogger(__name__)


VERIFY_INTERVAL_S: Final = 1.0  # a rollback that completes within this time can go undetected
# The responses of other routes may name revisions that a standby hides.
_FILE_ROUTES: Final = ("/v1/files/", "/v1/dirs/", "/v1/transactions", "/v1/compose")
_enclosing_check: Final = ContextVar[asyncio.Task[None] | None]("enclosing_check", default=None)


def _now_s() -> float:
    """Return a monotonic time that also advances while the machine is suspended."""
    if sys.platform != "linux":
        return time.monotonic()
    return time.clock_gettime(time.CLOCK_BOOTTIME)


class RollbackGuardedClient(MountClient):
    """A client whose requests all raise Diverged once the store's history differs from the one it has observed."""

    def __init__(self, **connection: Any) -> None:
        super().__init__(**connection)
        self.on_diverged: Callable[[Diverged], None] = lambda error: None
        self._diverged: Diverged | None = None
        self._position: Bookmark | None = None
        # The highest revision in any response about files. It may be ahead of ``_position``, which follows the watch.
        self._newest_revision = StoreRevision(0)
        self._is_watch_advancing = False
        self._verified_s = float("-inf")
        self._verify_latency_s = 0.0
        self._verify_task: asyncio.Task[None] | None = None

    @cached_property
    def _transport(self) -> Transport:
        return Transport(Channel(self.options, self._channel_profile), self._caller_credentials, observer=self)

    async def observe_call[T](
        self, request: Request, consume: Consumer[T], send: Callable[[Request, Consumer[T]], Awaitable[T]]
    ) -> T:
        revision = StoreRevision(0)

        async def record_and_consume(response: NodeResponse) -> T:
            nonlocal revision
            if request.target.startswith(_FILE_ROUTES) and (text := response.headers.get(REVISION, "")).isdecimal():
                revision = StoreRevision(int(text))
                self.note_revision(revision)
            return await consume(response)

        if request.timeout_s is None and not request.is_renewal:
            await self.verify_no_rollback()  # before an endpoint is chosen, since the check may find one down
        result = await send(request, record_and_consume)
        await self.learn_timeline(revision)
        return result

    async def before_attempt(self, request: Request, left_s: float) -> None:
        """Check again, because a retry during an outage may reach another store."""
        if request.is_renewal:  # it changes no file, and the check may wait for a connection or a frozen server
            self.raise_if_diverged()
        else:
            await self.verify_no_rollback(left_s)

    async def close(self) -> None:
        if self._verify_task is not None:
            self._verify_task.cancel()
        await super().close()

    async def read_version(self, observed: EntryAtRevision, start: int, stop: int) -> bytes:
        await self.verify_no_rollback()  # the first attempt bypasses the transport's check
        return await super().read_version(observed, start, stop)

    async def verify_no_rollback(self, within_s: float | None = None, *, through_revision: int = 0) -> None:
        """Raise Diverged if a recent check shows that the store has lost revisions that this client has observed. Raise
        the store's error if the check fails, and DeadlineExceeded after ``within_s`` seconds. A check from before
        ``through_revision`` does not count as recent."""
        # The requests of the check cannot wait for it. A task that it has started is exempt only until it ends.
        if self._verify_task is not None and _enclosing_check.get() is self._verify_task:
            return
        for _ in range(2):  # the first response may be from before this process was frozen
            is_due = _now_s() > self._verified_s + VERIFY_INTERVAL_S or self._is_past_bookmark(through_revision)
            if self._diverged is None and is_due:
                verifying = self._start_verifying()
                if not (await asyncio.wait([verifying], timeout=within_s))[0]:
                    raise DeadlineExceeded("the cluster did not respond in time", outcome="not_applied")
                verifying.result()
        self.raise_if_diverged()
        if is_renewal_due(_now_s() - self._verified_s, VERIFY_INTERVAL_S, self._verify_latency_s):
            self._start_verifying()

    def raise_if_diverged(self) -> None:
        if self._diverged is not None:
            raise Diverged(self._diverged.detail)

    def _start_verifying(self) -> asyncio.Task[None]:
        if self._verify_task is None:
            self._verify_task = asyncio.create_task(self._verify_history_with_store(), name="mount-history")
            self._verify_task.add_done_callback(lambda task: task.cancelled() or task.exception())
        return self._verify_task

    async def _verify_history_with_store(self) -> None:
        _enclosing_check.set(self._verify_task)
        sent_s, newest = _now_s(), self._newest_revision
        try:
            position = await self.history.bookmark(self._position)
            if position.revision < newest:
                raise Diverged.at(newest, position.revision)
            self._advance_bookmark(position)
            self._verified_s = sent_s
            self._verify_latency_s = _now_s() - sent_s
        except Diverged as error:
            self._mark_diverged(error)
        finally:
            self._verify_task = None

    def bookmark_so_far(self) -> Bookmark | None:
        """Return the latest position that is known to be in the history that this client has observed."""
        return self._position

    def note_revision(self, revision: StoreRevision) -> None:
        self._newest_revision = max(self._newest_revision, revision)

    async def learn_timeline(self, revision: StoreRevision) -> None:
        """Advance the bookmark to the revision of a response, unless the watch will. The number alone cannot reveal a
        rollback once the store has reached it again."""
        if not self._is_watch_advancing and self.pinned_revision is None and self._is_past_bookmark(revision):
            with suppress(RaftfsError):  # the request itself succeeded
                await self.verify_no_rollback(VERIFY_INTERVAL_S, through_revision=revision)

    def _is_past_bookmark(self, revision: int) -> bool:
        return self._position is not None and revision > self._position.revision

    def _advance_bookmark(self, position: Bookmark) -> None:
        """Raises Diverged if the store has skipped revisions, as a recovery does, before the newest observed one was
        verified. The store may have lost that revision, which it cannot reveal by being at a lower one."""
        has_skipped = position.revision - self._newest_revision > limits.RECOVERY_GAP_REVISIONS // 2
        if has_skipped and self._is_past_bookmark(self._newest_revision):
            raise Diverged.at(self._newest_revision, position.revision)
        if self._position is None or position.revision >= self._position.revision:
            self._position = position

    def _mark_diverged(self, error: Diverged) -> None:
        if self._diverged is None:
            self._diverged = error
            log.error("%s. All calls on this mount now fail with ESTALE: unmount it and mount it again", error)
            self.on_diverged(error)

    async def _watch_with_bookmarks(
        self, path: StorePath, since: StoreRevision | Bookmark | None = None, *, progress: bool = False
    ) -> AsyncGenerator[tuple[Bookmark, list[WatchEvent]]]:
        try:
            async with aclosing(super()._watch_with_bookmarks(path, since, progress=progress)) as steps:
                async for position, events in steps:
                    self._advance_bookmark(position)
                    yield position, events
        except Diverged as error:
            self._mark_diverged(error)
            raise

    async def _watch_until_disconnect(
        self, path: StorePath, since: StoreRevision | Bookmark | None, *, progress: bool = False
    ) -> AsyncGenerator[tuple[Bookmark, list[WatchEvent]]]:
        # A disconnect suggests an election, whose timeline starts only with the next change.
        first: Bookmark | None = None
        try:
            async with aclosing(super()._watch_until_disconnect(path, since, progress=progress)) as steps:
                async for position, events in steps:
                    first = first or position
                    self._is_watch_advancing = position.revision > first.revision
                    yield position, events
        finally:
            self._is_watch_advancing = False
