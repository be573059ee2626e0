"""A server's admission control: the queues of all classes, and their common bounds."""

import asyncio
import math
import time
from collections.abc import Callable
from contextlib import suppress
from functools import lru_cache
from typing import Final

from raftfs.common.http import header_names
from raftfs.common.http.admission.class_queue import ClassQueue
from raftfs.common.http.admission.policy import AdmissionPolicy, RequestClass
from raftfs.common.http.admission_ticket import Ticket
from raftfs.common.http.http11 import encode_response
from raftfs.common.http.monitoring.metrics import HttpMetrics
from raftfs.common.http.proxies import Headers
from raftfs.common.http.request import Request
from raftfs.common.http.response import EndlessResponse, Response
from raftfs.common.limit_waits import LimitWaits, waits_at
from raftfs.common.workers import per_worker
from raftfs.errors import Overloaded
from raftfs.limits import (
    BUFFERED_BODY_BYTES_MAX,
    OVERLOADED_RETRY_S,
    QUEUED_BYTES_MAX,
    QUEUED_REQUESTS_MAX,
)

_QUEUED_REQUEST_OVERHEAD_BYTES: Final = 4 * 1024
_OVERLOADED: Final = Overloaded(
    "the server is overloaded: requests arrive faster than they complete; try again later, or send fewer at once",
    outcome="not_applied",
    retry_after_s=OVERLOADED_RETRY_S,
)


class AdmissionController:
    """Issues the tickets of one server. ``waiting_max`` further limits the waiting requests, each of which may occupy
    a connection."""

    def __init__(self, policy: AdmissionPolicy, metrics: HttpMetrics, waiting_max: int) -> None:
        self._policy = policy
        self._metrics = metrics
        self._loop = asyncio.get_running_loop()
        waits = _waits_by_class()
        self._queues = {each: ClassQueue(each, self._loop, waits[each]) for each in RequestClass}
        self._reads = self._queues[RequestClass.READ]
        self._downloads = self._queues[RequestClass.DOWNLOAD]
        self._waiting_max = min(waiting_max, per_worker(QUEUED_REQUESTS_MAX))
        self._held_bytes_max = per_worker(QUEUED_BYTES_MAX)
        self._is_evicting = False
        self._is_closed = False
        self._encode_rejection = lru_cache(16)(self._encode_rejection_at)

    def __repr__(self) -> str:
        return f"<AdmissionController, {self.waiting_count} waiting>"

    @property
    def waiting_count(self) -> int:
        return sum(queue.waiting_count for queue in self._queues.values())

    @property
    def are_uploads_queued(self) -> bool:
        """True while senders should keep waiting although their uploads make no progress."""
        uploads = (RequestClass.MEDIUM_WRITE, RequestClass.LARGE_WRITE, RequestClass.CONTINUED_WRITE)
        return any(self._queues[each].is_advancing for each in uploads)

    def close(self) -> None:
        """Reject the waiting requests, so that their clients try another server."""
        self._is_closed = True
        for queue in self._queues.values():
            queue.close()

    # --- admission -----------------------------------------------------------------------------------------------

    def issue(self, method: str, target: str, headers: Headers, size: int | None) -> Ticket | None:
        """Return a request's ticket, or None if it needs none. Unless it ``is_admitted``, pass it to ``enqueue``."""
        request_class = self._policy.classify(method, target, size)
        if request_class is None or self._is_closed:
            return None
        queue = self._queues[request_class]
        now_s = self._loop.time()
        if queue is self._reads and self._downloads.window.running and method == "GET":
            queue = self._queue_for_get(target, headers, now_s)
        ticket = Ticket(queue, now_s)
        if queue.is_open(now_s):
            queue.window.add(ticket, now_s)
        else:
            ticket.owner = self._policy.claimed_owner(target, headers)
            ticket.timeout_s = _stated_timeout_s(headers)
            ticket.may_be_download = method == "GET" and not _is_short_range(headers.get("Range", ""))
        return ticket

    def enqueue(self, ticket: Ticket, held_bytes: int, on_decided: Callable[[bool], None]) -> None:
        """Let a request wait with ``held_bytes`` in memory. ``on_decided`` may be called before this returns."""
        ticket.held_bytes = held_bytes + _QUEUED_REQUEST_OVERHEAD_BYTES
        ticket.on_decided = on_decided
        assert isinstance(ticket.issuer, ClassQueue)
        ticket.issuer.enqueue(ticket)
        if not self._is_evicting:  # a rejected connection may queue its next request at once
            self._evict_excess()

    async def wait(self, ticket: Ticket, held_bytes: int) -> bool:
        """Like ``enqueue``, but return whether the request is admitted. The caller must still release the ticket."""
        decision: asyncio.Future[bool] = self._loop.create_future()

        def decide(is_admitted: bool) -> None:
            if not decision.done():  # the caller may have just been cancelled
                decision.set_result(is_admitted)

        self.enqueue(ticket, held_bytes, decide)
        return await decision

    def _evict_excess(self) -> None:
        """Enforce the bounds at the expense of the owner who takes the most, beginning with its oldest request."""
        self._is_evicting = True
        try:
            while self._is_over_bounds():
                max(self._queues.values(), key=self._share_of_bounds).evict()
        finally:
            self._is_evicting = False

    def _is_over_bounds(self) -> bool:
        waiting_count = 0
        held_bytes = 0
        for queue in self._queues.values():
            waiting_count += queue.waiting_count
            held_bytes += queue.held_bytes
        return waiting_count > self._waiting_max or held_bytes > self._held_bytes_max

    def _share_of_bounds(self, queue: ClassQueue) -> float:
        return max(queue.waiting_count / self._waiting_max, queue.held_bytes / self._held_bytes_max)

    # --- downloads -----------------------------------------------------------------------------------------------

    def _queue_for_get(self, target: str, headers: Headers, now_s: float) -> ClassQueue:
        """A GET does not say how long its response is. While downloads have to wait, the next GET of an owner who is
        downloading is therefore taken for another one, unless it asks for a short range."""
        if self._downloads.is_open(now_s) or _is_short_range(headers.get("Range", "")):
            return self._reads
        owner = self._policy.claimed_owner(target, headers)
        if owner in self._downloads.owners or any(one.owner == owner for one in self._downloads.window.running):
            return self._downloads
        return self._reads

    def on_streamed_response(self, request: Request, response: Response) -> None:
        """Move a read to the downloads if its response is long. A response that never ends needs no ticket."""
        ticket = request.ticket
        if ticket is None:
            return
        if isinstance(response, EndlessResponse):
            ticket.release(is_completed=True)
            return
        response.on_sending = ticket.follow
        if ticket.issuer is not self._reads and ticket.issuer is not self._downloads:
            return
        ticket.owner = self._policy.claimed_owner(request.target, request.headers)
        length = response.headers.get("Content-Length")
        if ticket.issuer is self._reads and (length is None or int(length) > BUFFERED_BODY_BYTES_MAX):
            ticket.release(is_completed=True)
            ticket.issuer = self._downloads
            now_s = self._loop.time()
            self._downloads.window.add(ticket, now_s)
            if not self._downloads.is_open(now_s):
                self._reads.move_possible_downloads(ticket.owner, self._downloads)

    # --- rejections ----------------------------------------------------------------------------------------------

    def rejection(self, method: str) -> Response:
        """Count a rejected request, and return its response."""
        self._count_rejection(method)
        return self._policy.overloaded_response(method, _OVERLOADED)

    def encoded_rejection(self, method: str, *, close: bool) -> bytes:
        """Like ``rejection``, but serialized and cached: under overload, most responses are this one."""
        self._count_rejection(method)
        return self._encode_rejection(method, close, int(time.time()))

    def _encode_rejection_at(self, method: str, close: bool, _date_s: int) -> bytes:
        response = self._policy.overloaded_response(method, _OVERLOADED)
        return encode_response(response, close=close)

    def _count_rejection(self, method: str) -> None:
        self._metrics.observe("none", method, Overloaded.status, 0.0, 0, 0)


def _waits_by_class() -> dict[RequestClass, LimitWaits]:
    return {
        RequestClass.SMALL_WRITE: waits_at("admission_small_write"),
        RequestClass.MEDIUM_WRITE: waits_at("admission_medium_write"),
        RequestClass.LARGE_WRITE: waits_at("admission_large_write"),
        RequestClass.CONTINUED_WRITE: waits_at("admission_continued_write"),
        RequestClass.READ: waits_at("admission_read"),
        RequestClass.DOWNLOAD: waits_at("admission_download"),
        RequestClass.LISTING: waits_at("admission_listing"),
        RequestClass.OTHER: waits_at("admission_other"),
    }


def _stated_timeout_s(headers: Headers) -> float:
    """Return the timeout that a request states, or infinity. A malformed one is rejected after admission."""
    if (text := headers.get(header_names.TIMEOUT)) is not None:
        with suppress(ValueError):
            return float(text)
    return math.inf


def _is_short_range(header: str) -> bool:
    if not header:
        return False
    first, _, last = header.removeprefix("bytes=").partition("-")
    try:
        return int(last) - int(first or 0) < BUFFERED_BODY_BYTES_MAX
    except ValueError:
        return False
