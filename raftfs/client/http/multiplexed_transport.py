"""A transport that sends small requests over multiplexed connections (``raftfs.outgoing.multiplexing``).

The S3 and WebDAV gateways send so many small requests that a full HTTP client would be their bottleneck. Retries,
deadlines and errors are inherited from ``transport``. A request falls back to HTTP if no multiplexed connection is
established, or if the request or its response does not fit into a frame.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Mapping
from functools import partial
from typing import Final, TypeVar

import aiohttp
import msgspec
from yarl import URL

from raftfs import limits
from raftfs.client.http.body import BytesBody
from raftfs.client.http.pending_read import BegunRead, Tell
from raftfs.client.http.request import Request
from raftfs.client.http.retry import Budget
from raftfs.client.http.send_watchdog import Sending
from raftfs.client.http.transport import Transport, judge_answer, judge_loss
from raftfs.errors import RaftfsError
from raftfs.http.multiplexed_connection import encode_headers
from raftfs.net.sockets import end_when_unacked
from raftfs.outgoing.liveness import PROBE_TARGET
from raftfs.outgoing.multiplexing import Deadline, Links
from raftfs.outgoing.sessions import Answer

T = TypeVar("T")
_LINKED: Final = ("/v1/files/", "/v1/dirs/")


class LinkedTransport(Transport):
    _reads_lead = True

    def _reset(self) -> None:
        super()._reset()
        self._links = Links(partial(end_when_unacked, after_s=limits.CLIENT_UNACKED_S))
        self._usual: msgspec.Raw | None = None  # for a read with the full default deadline

    def begin(self, target: str, tell: Tell) -> BegunRead | None:
        """Send a GET for a file to the leader immediately, for use as ``Request.pending_read``. Return None if that
        would require waiting or no multiplexed connection is established. Call it only on the client's event loop."""
        leader = self._shortcuts.reader
        link = None if leader is None else self._links.get(leader, self._context(leader))
        return None if link is None or not link.takes_whole else BegunRead(link, target, self._usual_headers(), tell)

    def _usual_headers(self) -> msgspec.Raw:
        token = self.options.token
        if self._usual is None or (token is not None and token.startswith("@")):  # the token file may have changed
            deadline_s, now_s = self.options.deadline_s, asyncio.get_running_loop().time()
            left = Budget(total_s=deadline_s, idle_s=deadline_s, now_s=now_s)
            headers = {**self._headers(Request("GET", "")), "Raftfs-Timeout": self._server_time(left, mutation=False)}
            self._usual = encode_headers(list(headers.items()))
        return self._usual

    async def _attempt(
        self, request: Request, headers: Mapping[str, str], endpoint: str, budget: Budget,
        consume: Callable[[Answer], Awaitable[T]], *, direct: bool = False,
    ) -> T:  # fmt: skip
        begun = None if request.begun is None or request.begun.is_used else request.begun
        link, data = None, _short_body(request)
        if data is not None:
            self.session()  # raises RuntimeError if the client is closed; drops another event loop's connections
            link = self._links.get(endpoint, self._context(endpoint))
        if data is None or (link is None and begun is None):
            return await super()._attempt(request, headers, endpoint, budget, consume, direct=direct)
        slots, answer = self._turns[False], None
        await slots.acquire(budget)
        sent = headers
        if not request.transfer or request.timeout_s is not None:
            sent = {**headers, "Raftfs-Timeout": self._server_time(budget, mutation=request.mutation)}
        idle_s = self._idle_s(request, direct=direct)
        deadline = Deadline(min(asyncio.get_running_loop().time() + idle_s, budget.end_s), budget.end_s)
        try:
            with self._heartbeat(request, endpoint, idle_s, budget, deadline.extend):
                if begun is not None:
                    answer = await begun.answer(deadline)
                elif link is not None:
                    answer = await link.ask(
                        request.method, request.full_target(direct=direct), sent, data, None, deadline
                    )
        except (aiohttp.ClientError, OSError) as error:
            raise judge_loss(error, None, endpoint, request.mutation) from error
        finally:
            slots.release()
        if answer is None:
            return await super()._attempt(request, headers, endpoint, budget, consume, direct=direct)
        try:
            result = await self._accept(request, answer, endpoint, consume, direct=direct)
        except RaftfsError as error:
            raise judge_answer(error, request, None) from None
        if request.body is not None:
            request.body.moved(len(data))
        return result

    async def _probe(self, endpoint: str) -> Answer:
        link = self._links.get(endpoint, self._context(endpoint))
        answer = None if link is None else await link.ask("GET", PROBE_TARGET, {}, b"")
        return answer or await super()._probe(endpoint)

    async def _exchange(
        self, endpoint: str, method: str, url: URL, headers: Mapping[str, str], data: bytes | Sending | None
    ) -> Answer:
        answer = await super()._exchange(endpoint, method, url, headers, data)
        # An endpoint with a path is a proxy, whose root may belong to another server.
        if not isinstance(data, Sending) and url.raw_path.startswith(_LINKED):
            self._links.want(endpoint, self._context(endpoint))
        return answer

    async def aclose(self) -> None:
        await super().aclose()
        if self._is_at_home():
            await self._links.close()


def _short_body(request: Request) -> bytes | None:
    """Return the request's body, or None if the request cannot use a multiplexed connection."""
    body = request.body
    if request.upload is not None or not request.target.startswith(_LINKED):
        return None
    if body is None:
        return b""
    return body.data if isinstance(body, BytesBody) and len(body.data) <= limits.FRAMED_REQUEST_BYTES_MAX else None
