"""Sends requests to a node without a socket, for tests that only inspect the response."""

from __future__ import annotations

import json
from typing import Any

from multidict import CIMultiDict

from raftfs.http import App, Body, Request, Response
from raftfs.http.dispatcher import RequestDispatcher
from tests.support.raw_http import Answer


class _Wire:
    streams = True

    answer: Answer

    async def send(self, response: Response, first: bytes) -> int:
        rest = [] if isinstance(response.body, bytes) else [piece async for piece in response.body]
        self.answer = Answer(response.status, response.headers, b"".join([first, *rest]))
        return len(self.answer.body)

    def abort(self) -> None:
        raise AssertionError("the answer was broken off")


class Api:
    """Calls a node's application through the dispatcher that handles every parsed HTTP request."""

    def __init__(self, app: App) -> None:
        self._app, self._answering = app, RequestDispatcher(app)

    async def ask(self, method: str, target: str, body: Any = b"", **headers: str) -> Answer:
        """Send a request. A body that is not bytes is encoded as JSON. In header names, ``_`` becomes ``-``."""
        sent = CIMultiDict({name.replace("_", "-"): value for name, value in headers.items()})
        if not isinstance(body, bytes | None):
            body = json.dumps(body).encode()
            sent.setdefault("Content-Type", "application/json")
        body, wire = body or b"", _Wire()
        request = Request(method, target, sent, Body(len(body), data=body), timeout_s=self._app.deadline_s)
        await self._answering.answer(request, wire)
        return wire.answer

    async def __call__(self, method: str, target: str, body: Any = b"", **headers: str) -> tuple[int, Any]:
        """Return the status and the body, decoded if it is JSON. ``target`` is relative to ``/v1/``."""
        answer = await self.ask(method, f"/v1/{target}", body, **headers)
        is_json = "json" in answer.headers.get("Content-Type", "")
        return answer.status, json.loads(answer.body) if is_json else answer.body
