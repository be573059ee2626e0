"""Streams the request body of one attempt, and cancels an attempt that makes no progress."""

import asyncio
from collections.abc import AsyncIterator

from raftfs.client.callbacks import wait_for_callbacks
from raftfs.client.http.body import Body, SeekableBody
from raftfs.client.http.connection_limit import ConnectionLimiter
from raftfs.client.http.retry import CallDeadline
from raftfs.errors import InvalidRequest


class IdleWatchdog:
    """Cancels an attempt after ``idle_s`` without progress, or at the call's deadline. It may outlive the attempt.
    Progress is also reported to ``limiter``, for the calls that are waiting for a connection."""

    def __init__(self, idle_s: float, deadline: CallDeadline, limiter: ConnectionLimiter) -> None:
        self._loop = asyncio.get_running_loop()
        self._idle_s = idle_s
        self._deadline = deadline
        self._limiter = limiter
        self._timeout = asyncio.timeout_at(None)
        self._is_active = False
        self._awaits_producer = False
        self._started_s = 0.0
        self.last_progress_s = 0.0

    async def __aenter__(self) -> IdleWatchdog:
        await self._timeout.__aenter__()
        self._is_active = True
        self._started_s = self._loop.time()
        # Starting an attempt is not progress; otherwise a transfer to servers that are down would never end.
        self._reschedule(min(self._started_s + self._idle_s, self._deadline.end_s))
        return self

    async def __aexit__(self, *exc: object) -> None:
        self._is_active = False
        await self._timeout.__aexit__(*exc)  # type: ignore[arg-type]

    def record_progress(self, sent_bytes: int) -> None:
        """Record that the attempt has come as far as the offset ``sent_bytes`` of the body."""
        now_s = self._loop.time()
        took_s = now_s - max(self._started_s, self.last_progress_s)
        self._deadline.record_sending(sent_bytes, took_s, now_s)
        self.last_progress_s = self._limiter.last_activity_s = now_s
        self._awaits_producer = False
        self._reschedule(min(now_s + self._idle_s, self._deadline.end_s))

    def record_delivery(self, at_s: float) -> None:
        """Record that the kernel was still delivering the body at ``at_s``, in event loop time."""
        took_s = at_s - max(self._started_s, self.last_progress_s)
        if took_s <= 0 or self._awaits_producer:
            return
        self._deadline.exclude_delivery(took_s)
        self.last_progress_s = at_s
        self._limiter.last_activity_s = max(self._limiter.last_activity_s, at_s)
        self.extend(self._timeout.when() or at_s)

    def extend(self, until_s: float) -> None:
        """Postpone the idle timeout to ``until_s``, but not beyond the call's deadline, because the server is alive."""
        if not self._awaits_producer:
            self._reschedule(min(max(until_s, self.last_progress_s + self._idle_s), self._deadline.end_s))

    def expire(self) -> None:
        """Cancel the attempt now, as if it had timed out."""
        self._reschedule(self._loop.time())
        self._is_active = False  # nothing postpones that any more

    def pause_for_producer(self) -> None:
        """Suspend the idle timeout while the caller produces data. A fixed deadline still applies."""
        self._awaits_producer = True
        self._reschedule(self._deadline.end_s if self._deadline.is_fixed else None)

    def _reschedule(self, when_s: float | None) -> None:
        if self._is_active and not self._timeout.expired():
            self._timeout.reschedule(when_s)


class BodySender:
    """Feeds a body to aiohttp for one attempt, from the offset ``start``. ``error`` holds the producer's exception, if
    any. A body whose length differs from its declared size is an error, so that no truncated file is stored."""

    def __init__(self, body: Body, watchdog: IdleWatchdog, start: int) -> None:
        self._body = body
        self._start = start
        self._watchdog = watchdog
        self._is_started = False
        self.sent_bytes = start
        self.is_complete = 0 < start == body.size
        self.error: Exception | None = None

    def __repr__(self) -> str:
        return f"<BodySender, {self.sent_bytes} bytes sent>"

    def __aiter__(self) -> AsyncIterator[bytes]:
        if self._is_started:
            raise RuntimeError("one attempt sends its body once")
        self._is_started = True
        return self._chunks()

    async def _chunks(self) -> AsyncIterator[bytes]:
        sent = self._start
        chunks = self._body.iter_data_from_offset(sent) if isinstance(self._body, SeekableBody) else self._body.chunks()
        try:
            self._watchdog.pause_for_producer()
            async for chunk in chunks:
                self._check_length(sent + len(chunk), at_end=False)
                sent = self.sent_bytes = sent + len(chunk)
                # The server may have the whole body now, although the iterator has not ended.
                self.is_complete = sent == self._body.size
                self._body.on_progress(sent)
                await wait_for_callbacks()
                self._watchdog.record_progress(sent)
                yield chunk
                self._watchdog.record_progress(sent)
                self._watchdog.pause_for_producer()
            self._check_length(sent, at_end=True)
            self._watchdog.record_progress(sent)
        except Exception as error:
            self.error = error
            raise
        self.is_complete = True

    def _check_length(self, length: int, *, at_end: bool) -> None:
        size = self._body.size
        if size is not None and (length != size if at_end else length > size):
            raise InvalidRequest(
                f"the request body was declared as {size} bytes but has {('' if at_end else 'at least ')}{length}",
                outcome="not_applied",
            )
