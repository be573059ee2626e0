"""Forwards one write to the leader, retrying as needed.

A retry needs the body to be buffered from its first byte, or from the last durable byte. The other conditions are in
``raftfs.outgoing.retry_rule``. An idempotency key is added if the client sent none.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Coroutine
from typing import Any, Final, NamedTuple

from raftfs import errors, limits
from raftfs.http import Request, Response, header_names
from raftfs.http.multiplexed_connection import FramedAnswer
from raftfs.net.tokens import make_key
from raftfs.outgoing.liveness import Health, Heartbeat
from raftfs.outgoing.retry_rule import (
    REPEATED_BY_FRONTENDS,
    REPEATED_WITH_ACK_ALL,
    Attempt,
    Next,
    answered,
    decide,
    lost,
)
from raftfs.outgoing.sessions import ATTEMPT_ERRORS, CONNECT_ERRORS, Answer
from raftfs.server.frontend.error_details import explanation, retry_after_s
from raftfs.server.frontend.node_directory import NodeDirectory
from raftfs.server.frontend.resumable_put import ResumablePut
from raftfs.server.frontend.upstream import Upstream, forward_headers, read_response

_LONGER: Final = 1.25  # small, so that a new leader is found quickly
_PROBED_S: Final = 2.0  # probe timeout while a large write is stalled; four probes are sent per period


class LocalWriter(NamedTuple):
    """Callbacks with which the enclosing node executes a write while it is the leader. ``url`` returns the address of
    its API. ``run`` uses the request's ``spare_key`` if the client sent no key, and raises NotLeader or Unavailable
    only if the write was not applied."""

    leads: Callable[[], bool]
    url: Callable[[], str]
    run: Callable[[], Awaitable[Response]]


class Begun(NamedTuple):
    """A first attempt that the fast path sent and the slow path resumes. ``sent_s`` is in event loop time."""

    node: str
    answer: asyncio.Future[FramedAnswer]
    sent_s: float


class _NoAnswer(Exception):
    """The wait for a leader's response was abandoned. ``expired``: the write's deadline has passed."""

    def __init__(self, reason: str, *, late: bool = False) -> None:
        super().__init__(reason)
        self.late = late


class Write:
    """The retry state of one write. ``data``: the body, if it is small enough to buffer. ``local``: used while this
    node is the leader. ``pending``: the fast path's attempt, if any."""

    def __init__(
        self, directory: NodeDirectory, upstream: Upstream, request: Request, data: bytes | None,
        local: LocalWriter | None, begun: Begun | None = None, *, guarded: bool,
    ) -> None:  # fmt: skip
        self._directory, self._upstream, self._guarded = directory, upstream, guarded
        self._begun = begun
        self._request, self._data, self._local = request, data, local
        self._client_key = request.headers.get(header_names.IDEMPOTENCY_KEY) is not None
        self._stream: ResumablePut | None = None  # created at the first attempt on another node
        self._unknown = False  # by an earlier attempt
        self._reached = False  # in the last attempt
        self._reason = "no leader is known"  # of the last attempt
        self._explanation = ""  # a leader's last reason for being unavailable
        self._suspect: str | None = None  # the leader that was tried last
        self._asked: set[str] = set()  # leaders tried since the last backoff
        self._moved_s = 0.0  # when the current attempt last sent bytes
        self._transferred_s = 0.0  # when the leader last reported that it is replicating chunks

    def __repr__(self) -> str:
        return f"<Write {self._request.method} {self._request.target}, asked {sorted(self._asked)}>"

    async def run(self) -> Response:
        try:
            return await self._run()
        finally:
            if self._stream is not None:
                if self._request.body.broken is not None:
                    await self._stream.drop(self._suspect)
                self._stream.close()

    async def _run(self) -> Response:
        request, pause_s = self._request, limits.RETRY_PAUSE_S_MIN
        while True:
            leader = None
            if self._local is not None and self._local.leads():
                # An upload that started at another leader continues over HTTP, even if this node is now the leader.
                if self._stream is None:
                    response = await self._try_here(self._local)
                else:
                    response = await self._try_node(self._local.url())
            else:
                leader = self._directory.leader() if self._begun is None else self._begun.node
                if leader is None or leader in self._asked:
                    leader = await self._directory.find(self._suspect)
                response = None if leader is None or leader in self._asked else await self._try_node(leader)
            if response is not None:
                return response
            if leader is not None and leader not in self._asked:
                self._asked.add(leader)
                continue  # no backoff: the response may have named the new leader
            if request.remaining_s() <= pause_s:
                raise self._given_up()
            await asyncio.sleep(pause_s)
            pause_s = min(pause_s * _LONGER, limits.RETRY_PAUSE_S_MAX)
            self._asked.clear()

    @property
    def _repeatable(self) -> bool:
        """True if the body can be resent from its start or from the last durable byte."""
        return self._stream is not None or self._request.body.replayable

    def _is_repeated(self, attempt: Attempt, reason: str, *, late: bool = False) -> bool:
        """Return True to retry, or False to relay this attempt's response. Raises the final error if no response
        establishes the outcome. ``expired``: there is no time for another attempt."""
        request, doubt = self._request, self._unknown
        if self._stream is not None and self._stream.has_moved():
            request.deadline = asyncio.get_running_loop().time() + request.timeout_s
        following = decide(
            attempt,
            doubt=doubt,
            keyed=self._client_key or request.spare_key is not None,
            repeatable=self._repeatable and not late and request.remaining_s() > 0 and request.body.broken is None,
        )
        if not attempt.passes and not (doubt and following is Next.UNKNOWN):
            return False  # even for an unknown outcome, because the response reports it
        self._reason, self._unknown = reason, doubt or attempt.doubtful
        if following is Next.RETRY:
            return True
        if request.body.broken is not None:
            request.body.broken.outcome = "not_applied"
            raise request.body.broken
        raise self._given_up()

    def _given_up(self) -> errors.Unavailable | errors.UnknownOutcome:
        reason = self._reason
        if self._explanation not in reason:
            reason += f"; an earlier attempt failed with: {self._explanation}"
        if self._unknown:
            return errors.UnknownOutcome(f"the write may or may not have been applied: {reason}")
        # A write whose body cannot be resent fails before its deadline, and a new leader may be elected soon.
        wait_s = 1.0 if self._repeatable else limits.FAILOVER_S
        if reason != self._explanation:
            reason = f"no leader accepted the write: {reason}"
        return errors.Unavailable(reason, outcome="not_applied", retry_after_s=wait_s)

    def _is_hopeless(self, wait_s: float) -> bool:
        """Return True if too little time remains for the delay that the leader requested. Another attempt could only
        time out, turning a clear rejection into an unknown outcome."""
        request = self._request
        return self._stream is None and request.remaining_s() < min(wait_s, request.timeout_s / 2)

    async def _try_here(self, local: LocalWriter) -> Response | None:
        try:
            return self._cleaned(await local.run())
        except errors.RaftfsError as error:
            self._refused(error)
            return None

    def _refused(self, error: errors.RaftfsError) -> None:
        """Return if the write should be retried after this server's own error; otherwise raise the final error."""
        attempt = self._answered(error.status, error.code, error.outcome or "not_applied")
        late = False
        if error.code == errors.Unavailable.code:
            self._explanation, late = error.detail, self._is_hopeless(error.retry_after_s or 0.0)
        if not self._is_repeated(attempt, error.detail, late=late):
            raise error

    def _answered(self, status: int, code: str | None, outcome: str | None) -> Attempt:
        # With ack=all, the client must learn that a member is missing, so that error is not retried.
        ack_all = outcome == "applied" or self._request.has_query("ack=all")
        repeated = REPEATED_WITH_ACK_ALL if ack_all else REPEATED_BY_FRONTENDS
        return answered(status, code, outcome, repeated=repeated, has_key=self._request.route != "upload")

    async def _try_node(self, leader: str) -> Response | None:
        """Return the response for the client, or None to retry."""
        self._suspect = leader
        if self._data is None and self._stream is None and ResumablePut.fits(self._request):
            self._stream = ResumablePut(self._upstream, self._request, guarded=self._guarded)
        late = False
        try:
            has_place = self._data is None or self._begun is not None
            async with contextlib.nullcontext() if has_place else self._upstream.turn(self._left_s()):
                with self._heartbeat(leader):
                    answer = await self._watch(leader, self._send(leader))
            response = await read_response(self._request, answer)
        except errors.Overloaded as error:
            self._refused(error)
            return None
        except _NoAnswer as error:
            attempt, reason, late = self._lost(), str(error), error.late
        except CONNECT_ERRORS as error:
            self._directory.failed(leader)
            attempt, reason = lost(connected=False, sent=False), f"{leader} cannot be reached: {error}"
        except ATTEMPT_ERRORS as error:
            if self._request.body.broken is None:
                self._directory.failed(leader)
            attempt, reason = self._lost(), f"the connection to {leader} was lost: {str(error) or type(error).__name__}"
        else:
            self._directory.worked(leader)
            if self._stream is not None and self._stream.is_refused_by_older(response):
                return None
            return self._judge(leader, response)
        self._is_repeated(attempt, reason, late=late)
        return None

    def _heartbeat(self, leader: str) -> contextlib.AbstractContextManager[None]:
        """Return a context that extends the write's deadline while the leader is replicating chunks."""
        request = self._request
        if self._data is not None and len(self._data) <= limits.INLINE_BYTES_MAX and request.route != "compose":
            return contextlib.nullcontext()

        def on_transfer() -> None:
            self._transferred_s = asyncio.get_running_loop().time()
            request.deadline = max(request.deadline, self._transferred_s + max(request.timeout_s, _PROBED_S))

        return Heartbeat(
            self._upstream.liveness, leader, _PROBED_S, Health.TRANSFERRING, request.deadline, lambda _: None,
            on_transfer=on_transfer, moved_s=lambda: self._moved_s + limits.SLOW_S,  # updated only that often
        )  # fmt: skip

    def _lost(self) -> Attempt:
        # A leader detects an incomplete body and commits none of it.
        sent = self._data is not None or self._request.body.complete
        return lost(connected=self._data is None or self._reached, sent=sent)

    def _note_reached(self) -> None:
        self._reached = True

    def _judge(self, leader: str, response: Response) -> Response | None:
        code, outcome = response.headers.get(header_names.ERROR), response.headers.get(header_names.OUTCOME)
        attempt = self._answered(response.status, code, outcome)
        if attempt.passes and code != errors.UnknownOutcome.code:
            self._directory.forget(leader)
            if (hint := response.headers.get(header_names.LEADER)) is not None and hint.rstrip("/") != leader:
                self._directory.hint(hint)
        reason, late = "", False
        if code == errors.Unavailable.code:
            reason = self._explanation = explanation(response.headers, response.body)
            late = self._is_hopeless(retry_after_s(response))
        elif code is not None:
            reason = f"{leader} responded: {explanation(response.headers, response.body)}"
        if self._is_repeated(attempt, reason or f"{leader} responded with {response.status}", late=late):
            return None
        self._request.relayed = True
        return self._cleaned(response)

    def _cleaned(self, response: Response) -> Response:
        if not self._client_key:
            response.headers.popall(header_names.REPLAYED, None)  # the client sent the write only once
        return response

    async def _watch(self, leader: str, sending: Coroutine[Any, Any, Answer]) -> Answer:
        """Wait for the leader's response. Whenever the request stalls, query the other nodes for a leader change.
        Raises ATTEMPT_ERRORS and _NoResponse."""
        task = asyncio.ensure_future(sending)
        loop, body, patient = asyncio.get_running_loop(), self._request.body, self._directory.lateness.allow
        given_bytes, moved_s, whole_s, pause_s = body.given_bytes, loop.time(), None, patient(limits.SLOW_S)
        if self._begun is not None:
            pause_s = max(limits.RETRY_PAUSE_S_MIN, self._begun.sent_s + pause_s - moved_s)
        try:
            while True:
                await asyncio.wait((task,), timeout=pause_s if self._data is None else min(pause_s, self._left_s()))
                now_s = loop.time()
                if task.done():
                    return task.result()
                if body.given_bytes != given_bytes or body.waiting:
                    given_bytes, moved_s, pause_s = body.given_bytes, now_s, patient(limits.SLOW_S)
                    self._moved_s = now_s
                    continue
                if self._data is None and body.complete and whole_s is None:
                    whole_s = now_s  # the deadline of a streamed write starts when its body is complete
                if self._is_over(now_s, moved_s, whole_s):
                    raise _NoAnswer(f"{leader} did not respond in time", late=whole_s is not None)
                pause_s = patient(limits.FAILOVER_S)
                if await self._has_moved(leader, task):
                    raise _NoAnswer(f"{leader} is no longer the leader")
        finally:
            if not task.done():
                task.cancel()
                await asyncio.gather(task, return_exceptions=True)

    def _is_over(self, now_s: float, moved_s: float, whole_s: float | None) -> bool:
        request = self._request
        if self._data is not None or request.body.given_bytes == 0:
            return now_s >= request.deadline
        if whole_s is not None:
            return now_s >= max(whole_s + request.timeout_s, request.deadline if self._transferred_s else 0.0)
        return now_s >= max(moved_s, self._transferred_s) + limits.BODY_IDLE_S_MAX

    async def _has_moved(self, leader: str, answer: asyncio.Future[Answer]) -> bool:
        """Return True if another node is now the leader. Stop if the response arrives: frozen nodes slow the search."""
        if self._local is not None and self._local.leads():
            return True
        asking = asyncio.ensure_future(self._directory.find(leader))
        try:
            most_s = limits.SLOW_S if self._data is None else self._left_s()
            await asyncio.wait((answer, asking), timeout=most_s, return_when=asyncio.FIRST_COMPLETED)
            return not answer.done() and asking.done() and asking.result() not in (None, leader)
        finally:
            asking.cancel()
            await asyncio.gather(asking, return_exceptions=True)

    def _left_s(self) -> float:
        """Return the time until the deadline, with a minimum that keeps a wait loop from spinning."""
        return max(0.01, self._request.remaining_s())

    async def _send(self, leader: str) -> Answer:
        request, stream = self._request, self._stream
        left_s = request.timeout_s if self._data is None else request.remaining_s()
        headers = forward_headers(request, timeout_s=left_s, guarded=self._guarded)
        if not self._client_key and (self._data is not None or stream is not None):
            # This attempt may be applied, so all later attempts need the same key.
            request.spare_key = request.spare_key or make_key()
            headers[header_names.IDEMPOTENCY_KEY] = request.spare_key
        if self._data is not None:
            begun, self._begun = self._begun, None
            self._reached = begun is not None
            return await self._upstream.exchange(
                leader, request.method, request.target, headers, self._data, self._note_reached,
                None if begun is None else begun.answer,
            )  # fmt: skip
        if stream is not None:
            return await stream.send(leader, headers)
        if request.body.size is not None:
            headers["Content-Length"] = str(request.body.size)
        # With Expect, a node that is not the leader rejects the request before the body is consumed.
        return await self._upstream.send(leader, request.method, request.target, headers, request.body, expect=True)
