"""The interfaces through which the handlers of a connection call the layers above them."""

from typing import Protocol

from raftfs.common.http.admission.controller import AdmissionController
from raftfs.common.http.admission_ticket import Ticket
from raftfs.common.http.body import RequestBody
from raftfs.common.http.dispatcher import RequestDispatcher
from raftfs.common.http.fast_path import FastPathCall, FastPathWriter
from raftfs.common.http.proxies import Headers
from raftfs.common.http.request import ConnectionPeer, Request


class RequestServer(Protocol):
    """Serves parsed requests. ``HttpServer`` implements it."""

    dispatcher: RequestDispatcher
    admission: AdmissionController

    def create_request(
        self, method: str, target: str, headers: Headers, body: RequestBody, peer: ConnectionPeer, ticket: Ticket | None
    ) -> Request: ...

    def try_fast_path(self, request: Request, writer: FastPathWriter) -> FastPathCall | None: ...


class ConnectionOwner(Protocol):
    """The ``HttpConnection`` that has passed its socket to aiohttp or to a multiplexed handler."""

    peer: ConnectionPeer
    idle_since_s: float

    def connection_lost(self, exc: Exception | None) -> None: ...

    def reclaim_from_aiohttp(self) -> None: ...

    def take_ticket(self) -> Ticket | None:
        """Return the ticket of the request that was passed on, if the owner has already had it admitted."""
