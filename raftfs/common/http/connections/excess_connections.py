"""Rejects the connections that exceed a server's limit, with a response that reaches the client."""

import asyncio
import sys
from functools import partial

from raftfs.common.http.admission.controller import AdmissionController
from raftfs.common.http.connections import early_rejection
from raftfs.common.http.connections.body_discarder import BodyDiscarder
from raftfs.common.http.http11 import CONTINUE_RESPONSE
from raftfs.common.net.transports import close_once


class ExcessConnections:
    """Closing a socket with unread data resets it, which discards the response. Up to ``lingering_max`` rejected
    connections therefore stay open until their clients close them, or stop sending."""

    def __init__(self, admission: AdmissionController, lingering_max: int) -> None:
        self._admission = admission
        self._lingering_max = max(1, lingering_max)
        self._lingering: dict[asyncio.Transport, None] = {}  # oldest first

    def reject(self, transport: asyncio.Transport) -> None:
        if len(self._lingering) >= self._lingering_max:
            oldest = next(iter(self._lingering))
            del self._lingering[oldest]
            close_once(oldest)
        self._lingering[transport] = None
        transport.set_protocol(_Rejection(transport, self._admission, self._lingering))

    def close(self) -> None:
        for transport in list(self._lingering):
            transport.abort()


class _Rejection(asyncio.Protocol):
    """Responds to the first bytes of a request, and discards all input."""

    def __init__(
        self, transport: asyncio.Transport, admission: AdmissionController, lingering: dict[asyncio.Transport, None]
    ) -> None:
        self._transport = transport
        self._admission = admission
        self._lingering = lingering
        self._has_responded = False
        self._discarder = BodyDiscarder(transport, sys.maxsize, partial(close_once, transport))

    def data_received(self, data: bytes) -> None:
        if not self._has_responded:
            self._has_responded = True
            if early_rejection.unparsed_client_expects_continue(data):
                self._transport.write(CONTINUE_RESPONSE)
            method = next((each for each in ("GET", "HEAD") if data.startswith(each.encode())), "OTHER")
            self._transport.write(self._admission.encoded_rejection(method, close=True))
        self._discarder.feed(data)

    def connection_lost(self, exc: Exception | None) -> None:
        self._discarder.close()
        self._lingering.pop(self._transport, None)
