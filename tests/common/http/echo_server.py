"""An HTTP server that reports the request bodies that it receives."""

import hashlib
import os
from collections.abc import AsyncIterator

import pytest

from raftfs.common.http import HttpMetrics, HttpServer, Request, Response

BODY = os.urandom(3_000_000)


class EchoApp:
    has_audit_log, deadline_s = False, 60.0

    def __init__(self) -> None:
        self.metrics = HttpMetrics()

    async def respond(self, request: Request) -> Response:
        if request.target.endswith("/unread"):
            return Response(b"unread")
        if request.target.endswith("/digest"):
            return Response(hashlib.sha256(b"".join([piece async for piece in request.body])).digest())
        return Response(await request.body.read_all(len(BODY)))


@pytest.fixture
async def url() -> AsyncIterator[str]:
    async with HttpServer(EchoApp(), "127.0.0.1:0", grace_s=0.1) as server:
        yield server.url
