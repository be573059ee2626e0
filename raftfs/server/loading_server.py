"""Responds to liveness probes while a node loads its data, which takes a time that grows with the data."""

import asyncio
import logging
from contextlib import suppress
from typing import Final, Self

from raftfs import limits
from raftfs.common.http import HttpMetrics, HttpServer, Request, Response
from raftfs.common.http.response import health_response
from raftfs.common.net.tls import Contexts
from raftfs.errors import Unavailable

log = logging.getLogger(__name__)

LOADING_LISTEN_RETRY_S: Final = 1.0  # between the attempts of a loading node to bind the client port


class LoadingServer:
    """Listens on the node's client port from ``delay_s`` after the start of its ``async with`` block, until ``stop``.

    During a short start the port stays closed, because clients fail over fastest if their connection is refused.
    """

    def __init__(self, address: str, tls: Contexts | None, delay_s: float) -> None:
        self._address = address
        self._tls = tls
        self._delay_s = delay_s
        self._stopping = asyncio.Event()
        self._task: asyncio.Task[None]

    async def __aenter__(self) -> Self:
        self._stopping.clear()
        self._task = asyncio.create_task(self._serve(), name="loading-server")
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.stop()

    async def stop(self) -> None:
        """Release the port, and close all connections."""
        self._stopping.set()
        await asyncio.shield(self._task)

    async def _serve(self) -> None:
        await self._wait_for_stop(self._delay_s)
        while not self._stopping.is_set():
            try:
                async with HttpServer(_LoadingApp(), self._address, tls=self._tls, grace_s=0):
                    await self._stopping.wait()
            except OSError as error:  # the node reports this itself if the port is still in use after loading
                log.debug("cannot respond to probes on %s yet: %s", self._address, error)
                await self._wait_for_stop(LOADING_LISTEN_RETRY_S)

    async def _wait_for_stop(self, timeout_s: float) -> None:
        with suppress(TimeoutError):
            await asyncio.wait_for(self._stopping.wait(), timeout_s)


class _LoadingApp:
    """Authenticates nobody, so it must reveal nothing but that the node is loading."""

    def __init__(self) -> None:
        self.metrics = HttpMetrics()
        self.deadline_s = limits.REQUEST_DEADLINE_S_DEFAULT
        self.has_audit_log = False

    async def respond(self, request: Request) -> Response:
        reason = "this node is loading its data"
        if request.route == "livez":
            return health_response([("process", True, reason)], verbose=False)
        if request.route == "readyz":
            return health_response([("loaded", False, reason)], verbose=False)
        raise Unavailable(reason, outcome="not_applied" if request.write else None)
