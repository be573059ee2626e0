"""A fake node whose responses a test controls byte by byte."""

import asyncio
import json
from collections.abc import Awaitable, Callable
from types import TracebackType
from typing import Self

Script = Callable[["Exchange"], Awaitable[None]]


class Exchange:
    """One request to a scripted node. Its head has been read; the script handles the rest."""

    def __init__(self, head: bytes, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        lines = head.decode().split("\r\n")
        self.method, self.target, _ = lines[0].split(" ")
        self.headers = {k.strip().lower(): v.strip() for k, _, v in (line.partition(":") for line in lines[1:] if line)}
        self.reader, self.writer = reader, writer

    async def read_body(self) -> bytes:
        """Read a body that has a Content-Length, sending 100 Continue first if the sender expects it."""
        if self.headers.get("expect"):
            await self.send_continue()
        return await self.reader.readexactly(int(self.headers.get("content-length", "0")))

    async def send_continue(self) -> None:
        self.writer.write(b"HTTP/1.1 100 Continue\r\n\r\n")
        await self.writer.drain()

    async def respond(self, status: int, body: bytes = b"{}", **headers: str) -> None:
        body = b"" if self.method == "HEAD" else body
        lines = [f"HTTP/1.1 {status} Said", f"Content-Length: {len(body)}"]
        lines += [f"{name.replace('_', '-')}: {value}" for name, value in headers.items()]
        self.writer.write("\r\n".join(lines).encode() + b"\r\n\r\n" + body)
        await self.writer.drain()

    def abort(self) -> None:
        self.writer.transport.abort()


class ScriptedNode:
    """A loopback server that reports ``leader_url`` (by default itself) as the leader and ``durable_bytes`` as the
    offset of any upload (None: no such upload), and runs ``script`` for all other requests."""

    def __init__(self, script: Script, *, port: int = 0) -> None:
        self._script, self._port = script, port
        self.url = ""
        self.leader_url: str | None = None
        self.term = 1
        self.frozen = False
        self.durable_bytes: int | None = None
        self.aborted_uploads = asyncio.Queue[str]()
        self.requests: list[Exchange] = []
        self._tasks: set[asyncio.Task[None]] = set()
        self._server: asyncio.Server

    async def __aenter__(self) -> Self:
        self._server = await asyncio.start_server(self._serve, "127.0.0.1", self._port)
        self.url = f"http://127.0.0.1:{self._server.sockets[0].getsockname()[1]}"
        self.leader_url = self.leader_url or self.url
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._server.close()
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)
        await self._server.wait_closed()

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        task = asyncio.current_task()
        assert task is not None
        self._tasks.add(task)
        try:
            while True:
                head = await reader.readuntil(b"\r\n\r\n")
                if self.frozen:
                    await asyncio.Event().wait()
                exchange = Exchange(head, reader, writer)
                if exchange.target == "/v1/cluster/leader":
                    leader = None if self.leader_url is None else {"id": self.leader_url, "url": self.leader_url}
                    body: dict[str, object] = {"leader": leader, "term": self.term, "node": self.url, "members": []}
                    await exchange.respond(200, json.dumps(body).encode())
                elif exchange.target == "/v1/frames":  # like an older release
                    await exchange.respond(404)
                elif exchange.target == "/readyz" and any(one.method != "GET" for one in self.requests[-1:]):
                    await exchange.respond(200, b"ok\n")  # a probe during a write, which only a slow machine sends
                elif exchange.target.startswith("/v1/uploads/"):
                    await self._serve_upload(exchange)
                else:
                    self.requests.append(exchange)
                    await self._script(exchange)
        except asyncio.IncompleteReadError, ConnectionError, asyncio.CancelledError:
            pass
        finally:
            writer.transport.abort()
            self._tasks.discard(task)

    async def _serve_upload(self, exchange: Exchange) -> None:
        if exchange.method == "DELETE":
            self.aborted_uploads.put_nowait(exchange.target.removeprefix("/v1/uploads/"))
            self.durable_bytes = None
            await exchange.respond(204)
        elif self.durable_bytes is None:
            await exchange.respond(404, Raftfs_Error="upload_not_found")
        else:
            await exchange.respond(200, Upload_Offset=str(self.durable_bytes))


async def never_respond(exchange: Exchange) -> None:
    """Accept the request and never respond, like a stopped process."""
    await asyncio.Event().wait()
