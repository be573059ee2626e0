"""A fake server that handles each request with the next step of a script, and records all requests."""

import asyncio
import json
import re
from collections.abc import Awaitable, Callable
from contextvars import ContextVar
from dataclasses import dataclass, field
from typing import Self

from aiohttp import web

ENTRY = {
    "path": "/f",
    "name": "f",
    "type": "file",
    "size": 1,
    "revision": 7,
    "created_ms": 1,
    "modified_ms": 2,
    "content_type": None,
    "metadata": {},
    "inode": 3,
    "contents_revision": 7,
    "file_id": 7,
    "names_changed_ms": 0,
    "public": False,
}


@dataclass
class SeenRequest:
    """A recorded request. ``body`` holds the bytes that arrived, and ``is_complete`` says whether that was all."""

    method: str
    target: str
    headers: dict[str, str]
    body: bytes = b""
    is_complete: bool = False

    @property
    def key(self) -> str:
        return self.headers["Idempotency-Key"]


CURRENT_REQUEST: ContextVar[SeenRequest] = ContextVar("seen")
"""The request being handled. Requests run either in separate tasks or one after another."""
Step = Callable[[web.BaseRequest], Awaitable[web.StreamResponse]]


@dataclass
class ScriptedServer:
    """A fake HTTP server. Each request consumes one of ``steps``, and the last step repeats."""

    steps: list[Step] = field(default_factory=list)
    seen: list[SeenRequest] = field(default_factory=list)
    url: str = ""
    leader_info: dict[str, object] | None = None  # the response to leader queries, independent of the script
    leader_queries: list[SeenRequest] = field(default_factory=list)
    _runner: web.ServerRunner | None = None

    def play(self, *steps: Step) -> Self:
        self.steps = list(steps)
        self.seen.clear()
        return self

    async def start(self) -> Self:
        self._runner = web.ServerRunner(web.Server(self._handle), shutdown_timeout=0.1)
        await self._runner.setup()
        await web.TCPSite(self._runner, "127.0.0.1", 0).start()
        host, port = self._runner.addresses[0][:2]
        self.url = f"http://{host}:{port}"
        return self

    async def stop(self) -> None:
        if self._runner is not None:
            await self._runner.cleanup()

    async def __aenter__(self) -> Self:
        return await self.start()

    async def __aexit__(self, *exc: object) -> None:
        await self.stop()

    async def _handle(self, request: web.BaseRequest) -> web.StreamResponse:
        seen = SeenRequest(request.method, request.raw_path, dict(request.headers))
        if request.path == "/v1/cluster/leader":
            self.leader_queries.append(seen)
            return web.json_response(self.leader_info) if self.leader_info else web.Response(status=404)
        if request.path == "/v1/frames":  # older nodes lack this route
            return web.Response(status=404)
        if request.path == "/readyz" and any(one.method != "GET" for one in self.seen[-1:]):
            return web.Response(text="ok\n")  # a probe during a write is not a step of the script
        self.seen.append(seen)
        CURRENT_REQUEST.set(seen)
        step = self.steps.pop(0) if len(self.steps) > 1 else self.steps[0]
        return await step(request)


async def read_body(request: web.BaseRequest) -> SeenRequest:
    """Read the body into the recorded request. A truncated body aborts the request."""
    seen = CURRENT_REQUEST.get()
    async for piece in request.content.iter_any():
        seen.body += piece
    seen.is_complete = True
    return seen


def entry(status: int = 200, **fields: object) -> Step:
    async def step(request: web.BaseRequest) -> web.StreamResponse:
        await read_body(request)
        return web.json_response({**ENTRY, **fields}, status=status, headers={"Raftfs-Revision": "7"})

    return step


def problem(status: int, code: str, outcome: str | None = None, retry_after: str | None = "0") -> Step:
    async def step(request: web.BaseRequest) -> web.StreamResponse:
        await read_body(request)
        found = {"type": "about:blank", "title": code, "status": status, "detail": f"detail of {code}", "code": code}
        headers = {} if retry_after is None else {"Retry-After": retry_after}
        content = json.dumps(found | ({} if outcome is None else {"outcome": outcome})).encode()
        return web.Response(status=status, body=content, headers=headers, content_type="application/problem+json")

    return step


def raw(data: bytes) -> Step:
    """Return a step that reads the request, sends ``data``, which need not be HTTP, and closes the connection."""

    async def step(request: web.BaseRequest) -> web.StreamResponse:
        await read_body(request)
        assert request.transport is not None
        request.transport.write(data)
        request.transport.close()
        return web.Response()

    return step


async def drop(request: web.BaseRequest) -> web.StreamResponse:
    """Read the whole request, then abort the connection without a response."""
    await read_body(request)
    return await drop_early(request)


async def drop_early(request: web.BaseRequest) -> web.StreamResponse:
    """Abort the connection before reading the body."""
    assert request.transport is not None
    request.transport.abort()
    return web.Response()


async def never_respond(request: web.BaseRequest) -> web.StreamResponse:
    """Read the request and hang, like a frozen server."""
    await read_body(request)
    await asyncio.Event().wait()
    return web.Response()


def upload_offset(offset: int | None) -> Step:
    """Return a step that reports ``offset`` bytes of an upload as durable, or an unknown upload if it is None."""

    async def step(request: web.BaseRequest) -> web.StreamResponse:
        assert request.method == "HEAD"
        if offset is None:
            return web.Response(status=404, headers={"Raftfs-Error": "upload_not_found"})
        return web.Response(headers={"Upload-Offset": str(offset)})

    return step


def content(data: bytes, *, etag: str = '"r5"', revision: int = 9, cut: int | None = None, **extra: str) -> Step:
    """Return a step that serves a file, with range support. ``cut`` closes the connection after that many bytes."""

    async def step(request: web.BaseRequest) -> web.StreamResponse:
        headers = {"ETag": etag, "Raftfs-Revision": str(revision), "Content-Type": "application/octet-stream"}
        headers |= {"Raftfs-Created-Ms": "1", "Raftfs-Modified-Ms": "1", **extra}
        start, stop, status = 0, len(data), 200
        if match := re.fullmatch(r"bytes=(\d+)-(\d*)", request.headers.get("Range", "")):
            start, stop, status = int(match[1]), min(len(data), int(match[2] or len(data)) + 1), 206
            headers["Content-Range"] = f"bytes {start}-{stop - 1}/{len(data)}"
        headers["Content-Length"] = str(stop - start)
        response = web.StreamResponse(status=status, headers=headers)
        await response.prepare(request)
        if request.method == "HEAD":
            return response
        if cut is None:
            await response.write(data[start:stop])
            return response
        await response.write(data[start : min(stop, start + cut)])
        assert request.transport is not None
        request.transport.close()  # flushes what was written, whereas abort would discard it
        return response

    return step
