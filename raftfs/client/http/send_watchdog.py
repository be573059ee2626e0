"""Streams the request body of one attempt, and cancels an attempt that makes no progress."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator

from raftfs.client.http.body import Body, SeekableBody
from raftfs.client.http.connection_limit import ConnectionSlots
from raftfs.client.http.retry import Budget
from raftfs.errors import InvalidRequest


class Watchdog:
    """Cancels an attempt after ``idle_s`` without progress, or at the call's deadline. It may outlive the attempt.
    Progress is also reported to ``limiter``, for the calls that are waiting for a connection."""

    def __init__(self, idle_s: float, budget: Budget, slots: ConnectionSlots) -> None:
        self._loop = asyncio.get_running_loop()
        self._idle_s = idle_s
        self._budget = budget
        self._slots = slots
        self._timeout = asyncio.timeout_at(None)
        self._active = False
        self._is_producing = False
        self.moved_s = 0.0

    async def __aenter__(self) -> Watchdog:
        await self._timeout.__aenter__()
        self._active = True
        # Starting an attempt is not progress; otherwise a transfer to servers that are down would never end.
        self._set(min(self._loop.time() + self._idle_s, self._budget.end_s))
        return self

    async def __aexit__(self, *exc: object) -> None:
        self._active = False
        await self._timeout.__aexit__(*exc)  # type: ignore[arg-type]

    def moved(self) -> None:
        now_s = self.moved_s = self._slots.moved_s = self._loop.time()
        self._is_producing = False
        self._budget.moved(now_s)
        self._set(min(now_s + self._idle_s, self._budget.end_s))

    def extend(self, until_s: float) -> None:
        """Wait for a live server's response until ``until_s``, but not beyond the call's deadline."""
        if not self._is_producing:
            self._set(min(max(until_s, self.moved_s + self._idle_s), self._budget.end_s))

    def producer_works(self) -> None:
        """Suspend the idle timeout while the caller produces data. A fixed deadline still applies."""
        self._is_producing = True
        self._set(self._budget.end_s if self._budget.fixed else None)

    def _set(self, when_s: float | None) -> None:
        if self._active and not self._timeout.expired():
            self._timeout.reschedule(when_s)


class Sending:
    """Feeds a body to aiohttp for one attempt, from the offset ``start``. ``error`` holds the producer's exception, if
    any. A body whose length differs from its declared size is an error, so that no truncated file is stored."""

    def __init__(self, body: Body, watchdog: Watchdog, start: int) -> None:
        self._body = body
        self._start = start
        self._watchdog = watchdog
        self._started = False
        self.sent_bytes = start
        self.complete = 0 < start == body.size
        self.error: Exception | None = None

    def __repr__(self) -> str:
        return f"<Sending, {self.sent_bytes} bytes sent>"

    def __aiter__(self) -> AsyncIterator[bytes]:
        if self._started:
            raise RuntimeError("one attempt sends its body once")
        self._started = True
        return self._chunks()

    async def _chunks(self) -> AsyncIterator[bytes]:
        sent = self._start
        chunks = self._body.since(sent) if isinstance(self._body, SeekableBody) else self._body.chunks()
        try:
            self._watchdog.producer_works()
            async for chunk in chunks:
                self._check(sent + len(chunk), at_end=False)
                sent = self.sent_bytes = sent + len(chunk)
                # The server may have the whole body now, although the iterator has not ended.
                self.complete = sent == self._body.size
                self._watchdog.moved()
                self._body.moved(sent)
                yield chunk
                self._watchdog.moved()
                self._watchdog.producer_works()
            self._check(sent, at_end=True)
            self._watchdog.moved()
        except Exception as error:
            self.error = error
            raise
        self.complete = True

    def _check(self, length: int, *, at_end: bool) -> None:
        size = self._body.size
        if size is not None and (length != size if at_end else length > size):
            raise InvalidRequest(
                f"the request body was declared as {size} bytes but has {('' if at_end else 'at least ')}{length}",
                outcome="not_applied",
            )
