"""Forwards one write to the leader, retrying as needed.

A retry needs the body to be buffered from its first byte, or from the last durable byte. The other conditions are in
``raftfs.common.outgoing.retry_rule``. An idempotency key is added if the client sent none.
"""

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Coroutine
from typing import Any, Final, NamedTuple

from raftfs import errors, limits
from raftfs.common.backoff import Backoff
from raftfs.common.http import Request, Response, header_names
from raftfs.common.net.tokens import make_key
from raftfs.common.outgoing.liveness import LivenessWatch, ProbeResult
from raftfs.common.outgoing.retry_rule import (
    RETRIED_BY_FRONTENDS,
    RETRIED_WHEN_RESUMING,
    RETRIED_WITH_ACK_ALL,
    AttemptClassification,
    RetryDecision,
    classify_no_response,
    classify_response,
    decide_retry,
)
from raftfs.common.outgoing.sessions import ATTEMPT_ERRORS, CONNECT_ERRORS, NodeResponse
from raftfs.common.protocol.multiplexing_protocol import FramedResponse
from raftfs.common.protocol.routes import ROUTES
from raftfs.common.wording import NO_MAJORITY
from raftfs.server.frontend.error_details import error_detail, retry_after_s
from raftfs.server.frontend.node_directory import NodeDirectory
from raftfs.server.frontend.resumable_put import ResumablePut
from raftfs.server.frontend.upstream import RequestHead, Upstream, buffer_response, forward_headers

SLOW_UPLOAD_CHECK_S: Final = 2.0  # how often a frontend checks the progress of a write that waits for a slow client

_BACKOFF_FACTOR: Final = 1.25  # small, so that a new leader is found quickly
_PROBE_SILENCE_S: Final = 2.0  # probe timeout while a large write is stalled; four probes are sent per period


class LocalWriter(NamedTuple):
    """Callbacks with which the enclosing node executes a write while it is the leader. ``url`` returns the address of
    its API. ``run`` uses the request's ``spare_key`` if the client sent no key, and raises NotLeader or Unavailable
    only if the write was not applied."""

    is_leader: Callable[[], bool]
    url: Callable[[], str]
    run: Callable[[], Awaitable[Response]]


class PendingFastPathAttempt(NamedTuple):
    """A first attempt that the fast path sent and the slow path resumes. ``sent_s`` is in event loop time."""

    node: str
    response: asyncio.Future[FramedResponse]
    sent_s: float


class _NoResponseError(Exception):
    """Raised when a write stops waiting for the leader's response. ``expired`` means that its deadline has passed."""

    def __init__(self, reason: str, *, expired: bool = False) -> None:
        super().__init__(reason)
        self.expired = expired


def _mark_error_as_retrieved(task: asyncio.Task[NodeResponse]) -> None:
    if not task.cancelled():
        task.exception()


class ForwardedWrite:
    """One write that is forwarded to the leader, with its retry state. ``data`` is the body, if small enough to buffer.
    ``local`` executes the write while this node leads. ``pending`` is the fast path's attempt, if any."""

    def __init__(
        self,
        directory: NodeDirectory,
        upstream: Upstream,
        request: Request,
        data: bytes | None,
        local: LocalWriter | None,
        pending: PendingFastPathAttempt | None = None,
        *,
        requires_auth: bool,
    ) -> None:
        self._directory, self._upstream, self._requires_auth = directory, upstream, requires_auth
        self._pending = pending
        self._request, self._data, self._local = request, data, local
        self._has_client_key = request.headers.get(header_names.IDEMPOTENCY_KEY) is not None
        self._resumable: ResumablePut | None = None  # created at the first attempt on another node
        self._maybe_applied = False  # by an earlier attempt
        self._was_connected = False  # in the last attempt
        self._failure_reason = "no leader is known"  # of the last attempt
        self._lacks_leader = False  # the last search or attempt has found no node that leads
        self._leader_detail = ""  # a leader's last reason for being unavailable
        self._last_leader: str | None = None  # the leader that was tried last
        self._tried: set[str] = set()  # leaders tried since the last backoff
        self._last_sent_s = 0.0  # when the current attempt last sent bytes
        self._last_transfer_s = 0.0  # when the leader last reported that it is replicating chunks

    def __repr__(self) -> str:
        return f"<ForwardedWrite {self._request.method} {self._request.target!r}, asked {sorted(self._tried)}>"

    async def run(self) -> Response:
        response = None
        try:
            response = await self._retry_loop()
            return response
        finally:
            if self._resumable is not None:
                self._resumable.close()
                has_failed = response is None or response.status >= 400
                if self._request.body.read_error is not None or (has_failed and self._resumable.is_private):
                    await self._resumable.abort_upload(self._directory.known_leader() or self._last_leader)

    async def _retry_loop(self) -> Response:
        backoff = Backoff(limits.RETRY_PAUSE_S_MIN, limits.RETRY_PAUSE_S_MAX, factor=_BACKOFF_FACTOR)
        while True:
            leader = None
            if self._local is not None and self._local.is_leader():
                # An upload that started at another leader continues over HTTP, even if this node is now the leader.
                if self._resumable is None:
                    response = await self._try_write_locally(self._local)
                else:
                    response = await self._try_write_on_leader(self._local.url())
            else:
                leader = self._directory.known_leader() if self._pending is None else self._pending.node
                if leader is None or leader in self._tried:
                    leader = await self._directory.find_leader(self._last_leader)
                if leader is None:
                    self._lacks_leader = True
                response = None if leader is None or leader in self._tried else await self._try_write_on_leader(leader)
            if response is not None:
                return response
            if leader is not None and leader not in self._tried:
                self._tried.add(leader)
                continue  # no backoff: the response may have named the new leader
            if self._request.remaining_s() <= backoff.delay_s:
                raise self._final_error()
            await backoff.sleep()
            self._tried.clear()

    @property
    def _can_resend_body(self) -> bool:
        """True if the body can be resent from its start or from the last durable byte."""
        return self._resumable is not None or self._request.body.replayable

    def _decide_retry_or_raise(self, attempt: AttemptClassification, reason: str, *, expired: bool = False) -> bool:
        """Return True to retry, or False to relay this attempt's response. Raises the final error if no response
        establishes the outcome. ``expired``: there is no time for another attempt."""
        request, maybe_applied = self._request, self._maybe_applied
        if self._resumable is not None and self._resumable.has_progressed_since_last_call():
            request.deadline = asyncio.get_running_loop().time() + request.timeout_s
        decision = decide_retry(
            attempt,
            maybe_applied=maybe_applied,
            keyed=self._has_client_key or request.spare_key is not None,
            repeatable=self._can_resend_body
            and not expired
            and request.remaining_s() > 0
            and request.body.read_error is None,
        )
        if not attempt.retryable and not (maybe_applied and decision is RetryDecision.UNKNOWN):
            return False  # even for an unknown outcome, because the response reports it
        self._failure_reason, self._maybe_applied = reason, maybe_applied or attempt.maybe_applied
        if decision is RetryDecision.RETRY:
            return True
        if request.body.read_error is not None:
            request.body.read_error.outcome = "not_applied"
            raise request.body.read_error
        raise self._final_error()

    def _final_error(self) -> errors.Unavailable | errors.UnknownOutcome:
        reason = self._failure_reason
        if self._leader_detail not in reason:
            reason += f"; an earlier attempt failed with: {self._leader_detail}"
        if self._lacks_leader:
            reason = f"{NO_MAJORITY} ({reason})"
        if self._maybe_applied:
            return errors.UnknownOutcome(f"the write may or may not have been applied: {reason}")
        # A write whose body cannot be resent fails before its deadline, and a new leader may be elected soon.
        wait_s = 1.0 if self._can_resend_body else limits.FAILOVER_S
        if not self._lacks_leader and reason != self._leader_detail:
            reason = f"no leader accepted the write: {reason}"
        return errors.Unavailable(reason, outcome="not_applied", retry_after_s=wait_s)

    def _is_too_late_to_retry(self, wait_s: float) -> bool:
        """Return True if too little time remains for the delay that the leader requested. Another attempt could only
        time out, turning a clear rejection into an unknown outcome."""
        request = self._request
        return self._resumable is None and request.remaining_s() < min(wait_s, request.timeout_s / 2)

    async def _try_write_locally(self, local: LocalWriter) -> Response | None:
        try:
            return self._strip_replayed_header(await local.run())
        except errors.RaftfsError as error:
            self._raise_unless_retryable(error)
            return None

    def _raise_unless_retryable(self, error: errors.RaftfsError) -> None:
        """Raise the final error, unless the write should be retried after ``error``, which arose on this server."""
        attempt = self._classify_response(error.status, error.code, error.outcome or "not_applied")
        self._lacks_leader = isinstance(error, errors.NotLeader)
        expired = False
        if error.code == errors.Unavailable.code:
            self._leader_detail, expired = error.detail, self._is_too_late_to_retry(error.retry_after_s or 0.0)
        if not self._decide_retry_or_raise(attempt, error.detail, expired=expired):
            raise error

    def _classify_response(self, status: int, code: str | None, outcome: str | None) -> AttemptClassification:
        # With ack=all, the client must learn that a member is missing, so that error is not retried.
        ack_all = outcome == "applied" or self._request.query_contains("ack=all")
        repeated = RETRIED_WITH_ACK_ALL if ack_all else RETRIED_BY_FRONTENDS
        if self._resumable is not None and self._resumable.is_resuming:
            repeated |= RETRIED_WHEN_RESUMING
        # The bytes of an upload are stored under no key, so a retry conflicts with an attempt that has succeeded.
        route = self._request.route
        is_upload_data = route == "upload" or (route == "uploads" and self._request.method == "PUT")
        return classify_response(status, code, outcome, retried=repeated, has_key=not is_upload_data)

    async def _try_write_on_leader(self, leader: str) -> Response | None:
        """Send the write to ``leader`` once. Return the response for the client, or None to retry."""
        self._last_leader = leader
        self._lacks_leader = False
        if self._data is None and self._resumable is None and ResumablePut.supports(self._request):
            self._resumable = ResumablePut(self._upstream, self._request, requires_auth=self._requires_auth)
        expired = False
        try:
            with self._extend_deadline_while_replicating(leader):
                raw_response = await self._wait_for_response(leader, self._send(leader))
            response = await buffer_response(self._request, raw_response)
        except _NoResponseError as error:
            attempt, reason, expired = self._classify_missing_response(), str(error), error.expired
        except CONNECT_ERRORS as error:
            self._lacks_leader = True
            attempt = classify_no_response(connected=False, sent=False)
            reason = f"{leader} cannot be reached: {error}"
            self._directory.note_failure(leader, reason)
        except ATTEMPT_ERRORS as error:
            reason = f"the connection to {leader} was lost: {str(error) or type(error).__name__}"
            if self._request.body.read_error is None:
                self._directory.note_failure(leader, reason)
            attempt = self._classify_missing_response()
        else:
            self._directory.note_success(leader)
            return self._final_response_or_none(leader, response)
        self._decide_retry_or_raise(attempt, reason, expired=expired)
        return None

    def _extend_deadline_while_replicating(self, leader: str) -> contextlib.AbstractContextManager[None]:
        """Return a context that extends the write's deadline while the leader is replicating chunks."""
        request = self._request
        if self._data is not None and len(self._data) <= limits.INLINE_BYTES_MAX and request.route != "compose":
            return contextlib.nullcontext()

        def on_transfer() -> None:
            self._last_transfer_s = asyncio.get_running_loop().time()
            request.deadline = max(request.deadline, self._last_transfer_s + max(request.timeout_s, _PROBE_SILENCE_S))

        return LivenessWatch(
            self._upstream.liveness,
            leader,
            _PROBE_SILENCE_S,
            ProbeResult.TRANSFERRING,
            request.deadline,
            # ``_last_sent_s`` is updated only every SLOW_S.
            lambda _: None,
            on_transfer=on_transfer,
            moved_s=lambda: self._last_sent_s + limits.SLOW_S,
        )

    def _classify_missing_response(self) -> AttemptClassification:
        # A leader detects an incomplete body and commits none of it.
        sent = self._data is not None or self._request.body.is_complete
        return classify_no_response(connected=self._data is None or self._was_connected, sent=sent)

    def _on_connected(self) -> None:
        self._was_connected = True

    def _final_response_or_none(self, leader: str, response: Response) -> Response | None:
        code, outcome = response.headers.get(header_names.ERROR), response.headers.get(header_names.OUTCOME)
        attempt = self._classify_response(response.status, code, outcome)
        if attempt.retryable and code != errors.UnknownOutcome.code:
            self._directory.forget_leader(leader)
            if (hint := response.headers.get(header_names.LEADER)) is not None and hint.rstrip("/") != leader:
                self._directory.note_leader_hint(hint)
        self._lacks_leader = code == errors.NotLeader.code
        reason, expired = "", False
        if code == errors.Unavailable.code:
            reason = self._leader_detail = error_detail(response.headers, response.body)
            expired = self._is_too_late_to_retry(retry_after_s(response))
        elif code is not None:
            reason = f"{leader} responded: {error_detail(response.headers, response.body)}"
        if self._decide_retry_or_raise(
            attempt, reason or f"{leader} responded with {response.status}", expired=expired
        ):
            return None
        self._request.relayed = True
        return self._strip_replayed_header(response)

    def _strip_replayed_header(self, response: Response) -> Response:
        if not self._has_client_key:
            response.headers.popall(header_names.REPLAYED, None)  # the client sent the write only once
        return response

    async def _wait_for_response(self, leader: str, sending: Coroutine[Any, Any, NodeResponse]) -> NodeResponse:
        """Wait for the leader's response. Whenever the request stalls, query the other nodes for a leader change.
        Raises ATTEMPT_ERRORS and _NoResponseError."""
        task = asyncio.ensure_future(sending)
        task.add_done_callback(_mark_error_as_retrieved)  # it may fail just as this attempt is abandoned
        loop, body = asyncio.get_running_loop(), self._request.body
        adapt = self._directory.adaptive_timeout.load_adjusted_timeout_s
        given_bytes, moved_s, complete_s, delay_s = body.delivered_bytes, loop.time(), None, adapt(limits.SLOW_S)
        if ROUTES[self._request.route].held:  # the delay is no sign of a leader change
            delay_s += limits.LEASE_HOLD_S_MAX
        if self._pending is not None:
            delay_s = max(limits.RETRY_PAUSE_S_MIN, self._pending.sent_s + delay_s - moved_s)
        try:
            while True:
                await asyncio.wait(
                    (task,), timeout=delay_s if self._data is None else min(delay_s, self._wait_timeout_s())
                )
                now_s = loop.time()
                if task.done():
                    return task.result()
                if body.delivered_bytes != given_bytes or body.is_waiting:
                    is_trickling = body.is_waiting and body.delivered_bytes - given_bytes < limits.TRICKLE_PIECE_BYTES
                    delay_s = adapt(SLOW_UPLOAD_CHECK_S if is_trickling else limits.SLOW_S)
                    given_bytes = body.delivered_bytes
                    moved_s = self._last_sent_s = now_s
                    continue
                if self._data is None and body.is_complete and complete_s is None:
                    complete_s = now_s  # the deadline of a streamed write starts when its body is complete
                if self._has_timed_out(now_s, moved_s, complete_s):
                    raise _NoResponseError(f"{leader} did not respond in time", expired=complete_s is not None)
                delay_s = adapt(limits.FAILOVER_S)
                if await self._has_leader_changed(leader, task):
                    raise _NoResponseError(f"{leader} is no longer the leader")
        finally:
            if not task.done():
                task.cancel()
                await asyncio.gather(task, return_exceptions=True)

    def _has_timed_out(self, now_s: float, moved_s: float, complete_s: float | None) -> bool:
        request = self._request
        if self._data is not None or request.body.delivered_bytes == 0:
            return now_s >= request.deadline
        if complete_s is not None:
            return now_s >= max(complete_s + request.timeout_s, request.deadline if self._last_transfer_s else 0.0)
        return now_s >= max(moved_s, self._last_transfer_s) + limits.BODY_IDLE_S_MAX

    async def _has_leader_changed(self, leader: str, response: asyncio.Future[NodeResponse]) -> bool:
        """Return True if another node now leads. Give up once ``response`` arrives, as frozen nodes slow the search."""
        if self._local is not None and self._local.is_leader():
            return True
        search = asyncio.ensure_future(self._directory.find_leader(leader))
        try:
            timeout_s = limits.SLOW_S if self._data is None else self._wait_timeout_s()
            await asyncio.wait((response, search), timeout=timeout_s, return_when=asyncio.FIRST_COMPLETED)
            return not response.done() and search.done() and search.result() not in (None, leader)
        finally:
            search.cancel()
            await asyncio.gather(search, return_exceptions=True)

    def _wait_timeout_s(self) -> float:
        """Return the time until the deadline, with a minimum that keeps a wait loop from spinning."""
        return max(0.01, self._request.remaining_s())

    async def _send(self, leader: str) -> NodeResponse:
        request, resumable = self._request, self._resumable
        left_s = request.timeout_s if self._data is None else request.remaining_s()
        headers = forward_headers(request, timeout_s=left_s, requires_auth=self._requires_auth)
        if not self._has_client_key and (self._data is not None or resumable is not None):
            # This attempt may be applied, so all later attempts need the same key.
            request.spare_key = request.spare_key or make_key()
            headers[header_names.IDEMPOTENCY_KEY] = request.spare_key
        if self._data is not None:
            pending, self._pending = self._pending, None
            self._was_connected = pending is not None
            head = RequestHead(leader, request.method, request.target, headers)
            if request.is_renewal:  # a frame would wait behind all earlier ones
                return await self._upstream.send(head, self._data, on_connected=self._on_connected)
            return await self._upstream.send_prefer_multiplexed(
                head, self._data, self._on_connected, None if pending is None else pending.response
            )
        if resumable is not None:
            return await resumable.send(leader, headers)
        if request.body.size is not None:
            headers["Content-Length"] = str(request.body.size)
        # With Expect, a node that is not the leader rejects the request before the body is consumed.
        head = RequestHead(leader, request.method, request.target, headers)
        return await self._upstream.send(head, request.body, expect=True)
