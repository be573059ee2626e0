"""Sends requests to a node without a socket, for tests that only inspect the response."""

import json
from typing import Any

from multidict import CIMultiDict

from raftfs.common.http import HttpApp, Request, RequestBody, Response
from raftfs.common.http.dispatcher import RequestDispatcher
from raftfs.server.service.caller import CallerScope
from tests.support.raw_http import RawResponse


class _RecordingWriter:
    can_stream = True

    recorded: RawResponse

    async def send(self, response: Response, first: bytes) -> int:
        rest = [] if isinstance(response.body, bytes) else [piece async for piece in response.body]
        self.recorded = RawResponse(response.status, response.headers, b"".join([first, *rest]))
        return len(self.recorded.body)

    def abort(self) -> None:
        raise AssertionError("the answer was broken off")


class ApiDriver:
    """Calls a node's application through the dispatcher that handles every parsed HTTP request."""

    def __init__(self, app: HttpApp) -> None:
        self._app, self._dispatcher = app, RequestDispatcher(app)

    async def send(self, method: str, target: str, body: Any = b"", **headers: str) -> RawResponse:
        """Send a request. A body that is not bytes is encoded as JSON. In header names, ``_`` becomes ``-``."""
        sent = CIMultiDict({name.replace("_", "-"): value for name, value in headers.items()})
        if not isinstance(body, bytes | None):
            body = json.dumps(body).encode()
            sent.setdefault("Content-Type", "application/json")
        body, writer = body or b"", _RecordingWriter()
        request = Request(method, target, sent, RequestBody(len(body), data=body), timeout_s=self._app.deadline_s)
        with CallerScope(None):  # like a request from a socket
            await self._dispatcher.dispatch(request, writer)
        return writer.recorded

    async def __call__(self, method: str, target: str, body: Any = b"", **headers: str) -> tuple[int, Any]:
        """Return the status and the body, decoded if it is JSON. ``target`` is relative to ``/v1/``."""
        response = await self.send(method, f"/v1/{target}", body, **headers)
        is_json = "json" in response.headers.get("Content-Type", "")
        return response.status, json.loads(response.body) if is_json else response.body
