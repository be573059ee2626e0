"""A client's place in the queue of a lease. See ``server.service.files.lease_queues`` for the leader's side."""

import asyncio
import math
import time
from functools import partial
from typing import Final, Self

from raftfs import limits, models
from raftfs.client.argument_types import wrong_type
from raftfs.client.http.cancellation import clean_up
from raftfs.client.http.encoding import quote_path
from raftfs.client.http.request import Request
from raftfs.client.http.responses import read_response, read_response_as_model
from raftfs.client.http.routing.first_contact import has_any_responded
from raftfs.client.http.transport import Transport
from raftfs.client.log import LOG
from raftfs.common.net.tokens import make_key
from raftfs.errors import DeadlineExceeded, LeaseHeld, NotTrusted, RaftfsError, Unavailable, UnknownOutcome

_TURN_REQUEST_S_MIN: Final = 2.0  # even if the wait is nearly over
_DECISIVE_REQUEST_S_MIN: Final = 5.0  # the same for an acquisition, and for the request of a caller that does not wait


class LeaseWaiter:
    """Keeps its place for the duration of an ``async with`` block, which ends by acquiring the lease or by raising.
    It waits for up to ``timeout_s``, or indefinitely if that is None."""

    def __init__(self, transport: Transport, name: str, timeout_s: float | None) -> None:
        self._transport = transport
        self._name = name
        self._timeout_s = math.inf if timeout_s is None else timeout_s
        try:
            self._deadline_s = time.monotonic() + self._timeout_s
        except TypeError:
            raise wrong_type("timeout", "a number of seconds", timeout_s) from None
        self._has_reported_outage = False
        self._target = f"/v1/waiters{quote_path(name)}"
        self._query = {"waiter": make_key()}
        self._permit: asyncio.Task[bool] | None = None  # done once the server may hold this waiter's requests
        self._may_be_queued = False

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, kind: type[BaseException] | None, error: BaseException | None, trace: object) -> None:
        if self._permit is not None and not self._permit.cancel():
            self._transport.held_request_permits.release()
        if error is None or not self._may_be_queued:
            return
        query = {"waiter": self._query["waiter"]}
        request = Request("DELETE", self._target, query=query, timeout_s=limits.LEASE_HOLD_S_MAX)
        leaving = clean_up(self._transport, self._transport.send(request, read_response))
        if isinstance(error, LeaseHeld):  # the caller's next attempt must not wait behind this one
            await asyncio.wait([leaving])

    @property
    def left_s(self) -> float:
        return self._deadline_s - time.monotonic()

    @property
    def _may_wait_in_vain(self) -> bool:
        """Whether the wait has no end, although the endpoints may be wrong."""
        return self._timeout_s == math.inf and not has_any_responded(self._transport.channel.failover.members.urls)

    def acquisition_timeout_s(self, ttl_s: float) -> float | None:
        """An acquisition with an unknown outcome may block the lease for its TTL, so it is retried for that long."""
        if self._may_wait_in_vain:
            return None
        return min(max(self.left_s, _DECISIVE_REQUEST_S_MIN), max(ttl_s, self._transport.options.deadline_s))

    def _turn_timeout_s(self) -> float | None:
        if self._timeout_s == math.inf:
            return None
        least_s = _TURN_REQUEST_S_MIN if self._timeout_s > 0 else _DECISIVE_REQUEST_S_MIN
        return min(max(self.left_s, least_s), self._transport.options.deadline_s)

    async def pause_or_raise(self, error: RaftfsError) -> None:
        """Pause after a failed request. Raise its error if the time is up, or if it is not that of an outage."""
        if isinstance(error, NotTrusted) or not isinstance(error, Unavailable | DeadlineExceeded | UnknownOutcome):
            raise error
        if self._may_wait_in_vain:
            raise error
        is_last_pause = self.left_s <= limits.LEASE_ASK_S_MAX
        await asyncio.sleep(min(self.left_s, limits.LEASE_ASK_S_MAX))
        if is_last_pause:
            raise error
        if not self._has_reported_outage and self.left_s > self._transport.options.deadline_s:
            self._has_reported_outage = True
            LOG.warning("the cluster is unavailable; still waiting for the lease %s: %s", self._name, error.detail)

    async def wait_for_turn(self) -> None:
        """Return when it is time to try the acquisition. Raises LeaseHeld when the time is up."""
        while True:
            sent_s = time.monotonic()
            wait_s = max(0.0, min(self.left_s, limits.LEASE_HOLD_S_MAX, self._transport.options.attempt_s / 2))
            # The first request is never held, so that the waiter has its ticket before a failover.
            has_permit = self._permit is not None and self._permit.done()
            turn = await self._request_turn(wait_s if has_permit else 0.0)
            if turn.is_due:
                return
            if self.left_s <= 0:
                raise LeaseHeld(turn.detail, outcome="not_applied")
            if self._permit is None:
                self._permit = asyncio.create_task(self._transport.held_request_permits.acquire())
            # No time is left if the request was held. Otherwise this client or the server is at its limit.
            pause_s = sent_s + min(wait_s, limits.LEASE_ASK_S_MAX) - time.monotonic()
            if has_permit or turn.pause_s:
                await asyncio.sleep(max(pause_s, min(turn.pause_s, self.left_s)))
            else:
                await asyncio.wait([self._permit], timeout=pause_s)

    async def _request_turn(self, wait_s: float) -> models.LeaseTurn:
        query = {**self._query, "wait": f"{wait_s:.3f}"}
        request = Request("POST", self._target, query=query, is_held=wait_s > 0, timeout_s=self._turn_timeout_s())
        self._may_be_queued = True
        try:
            turn = await self._transport.send(request, partial(read_response_as_model, models.LeaseTurn))
        except UnknownOutcome as error:  # a frontend takes every POST for a write
            raise Unavailable(f"waiting for the lease failed: {error.detail}", outcome="not_applied") from error
        except RaftfsError as error:
            error.outcome = "not_applied"
            raise
        self._has_reported_outage = False
        self._query["ticket"] = str(turn.ticket)
        return turn
