"""The fast path of a frontend (see ``raftfs.http.fast_path``): sends one frame and relays the response unchanged.

If the node rejects the request, fails or is slow, the slow path takes over the attempt in flight.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable
from functools import lru_cache, partial
from typing import TYPE_CHECKING, Final

import msgspec

from raftfs.errors import TooManyRequests
from raftfs.http import header_names
from raftfs.http.fast_path import Call, Resume, outcome
from raftfs.http.host_names import HostNames
from raftfs.http.interned_headers import SentHeaders
from raftfs.http.multiplexed_connection import encode_headers
from raftfs.http.rate_limits import AddressRateLimiter
from raftfs.http.request import Client, read_hops
from raftfs.http.slow_call_timer import WaitingCalls
from raftfs.net.tokens import make_key
from raftfs.outgoing.multiplexing import settle
from raftfs.server.frontend.forward import Forwarder
from raftfs.server.frontend.upstream import hop_headers
from raftfs.server.frontend.write_forwarding import Begun

if TYPE_CHECKING:
    from raftfs.http import Response
    from raftfs.http.multiplexed_connection import FramedAnswer
    from raftfs.outgoing.multiplexing import Link

_PASSED_ON = ("Authorization", "Content-Type", header_names.IDEMPOTENCY_KEY)
_HEADERS_KEPT: Final = 1024


@lru_cache(_HEADERS_KEPT)
def _headers(sent: SentHeaders, address: str, timeout_s: float, guarded: bool) -> msgspec.Raw:
    """Return the headers to send to a node for a request that came directly from the client at ``address``. No client
    header outside ``_FORWARDED_HEADERS`` affects a node's response to a fast-path request."""
    hop = hop_headers(Client(address), 0, timeout_s=timeout_s, guarded=guarded)
    return encode_headers([*hop.items(), *((name, sent[name]) for name in _PASSED_ON if name in sent)])


class FrontendLane:
    """Forwards fast-path requests to nodes with an established multiplexed connection."""

    def __init__(self, forwarder: Forwarder, addresses: AddressRateLimiter, hosts: HostNames | None) -> None:
        self.forwarder, self._addresses, self._hosts = forwarder, addresses, hosts
        self.waiting = WaitingCalls(forwarder.directory.lateness)
        self._accepts = lru_cache(_HEADERS_KEPT)(self._read)

    def _read(self, headers: SentHeaders) -> bool:
        """Return True if the request comes directly from a client and names a known host."""
        return not read_hops(headers) and (self._hosts is None or self._hosts.knows(headers.get("Host", "")))

    def take(self, call: Call) -> Resume | None:
        request, forwarder = call.request, self.forwarder
        if request.client.certificate is not None or not self._accepts(request.headers):
            return None
        directory = forwarder.directory
        node = directory.leader() if request.write else directory.pick(set(), leads=True)
        link = None if node is None else forwarder.upstream.link(node)
        if node is None or link is None:
            return None
        try:
            self._addresses.count(request.client.address)
        except TooManyRequests as error:
            asyncio.get_running_loop().call_soon(call.leave)
            return partial(outcome, error)
        return _Attempt(self, call, link).go_on

    def note_end(self, attempt: _Attempt) -> None:
        """Release the timer and permit of an attempt that has completed, failed or been abandoned."""
        self.waiting.discard(attempt.call)
        self.forwarder.upstream.end()
        if not attempt.call.request.write:
            self.forwarder.directory.count(attempt.link.node, -1)


class _Attempt:
    """The first attempt at a request, sent on the fast path."""

    __slots__ = ("_found", "_lane", "_number", "call", "link", "sent_s")

    def __init__(self, lane: FrontendLane, call: Call, link: Link) -> None:
        self._lane, self.call, self.link = lane, call, link
        self._found: FramedAnswer | Exception | None = None
        request, forwarder = call.request, lane.forwarder
        self.sent_s = request.clock()
        data = request.body.content()
        assert isinstance(data, bytes), "the lane takes complete bodies"
        if request.write and header_names.IDEMPOTENCY_KEY not in request.headers:
            request.spare_key = make_key()
        assert isinstance(request.headers, SentHeaders), "the lane takes no others"
        headers = _headers(request.headers, request.client.address, request.timeout_s, forwarder.guarded)
        self._number = forwarder.upstream.begin(
            link, request.method, request.target, headers, data, self._tell, request.spare_key or ""
        )
        if not request.write:
            forwarder.directory.count(link.node, 1)
        lane.waiting.add(call, self.sent_s)

    def __repr__(self) -> str:
        return f"<_Attempt {self.call!r} at {self.link.node}>"

    def _tell(self, found: FramedAnswer | Exception) -> None:
        self._found = found
        self._lane.note_end(self)
        if isinstance(found, Exception) or not found.whole:
            self.call.leave()
        else:
            self._lane.forwarder.directory.worked(self.link.node, self.sent_s)
            self.call.relay(found.status, found.body)

    def _note_late(self, answer: asyncio.Future[FramedAnswer]) -> None:
        self._lane.note_end(self)
        if not answer.cancelled() and answer.exception() is None:
            self._lane.forwarder.directory.worked(self.link.node, self.sent_s)

    def go_on(self) -> Awaitable[Response]:
        request, forwarder = self.call.request, self._lane.forwarder
        if self._found is None:
            answer = self.link.wait(self._number, self.sent_s)
            answer.add_done_callback(self._note_late)
        else:
            answer = asyncio.get_running_loop().create_future()
            settle(answer, self._found)
        begun = Begun(self.link.node, answer, self.sent_s)
        return (forwarder.write if request.write else forwarder.read)(request, begun=begun)
