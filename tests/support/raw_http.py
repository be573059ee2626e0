"""Raw HTTP over sockets, for requests that no client library would send."""

import asyncio
import json
import socket
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any
from urllib.parse import urlsplit


@dataclass
class RawResponse:
    status: int
    headers: Mapping[str, str]
    body: bytes

    @property
    def json(self) -> Any:
        return json.loads(self.body)

    @property
    def problem(self) -> dict[str, Any]:
        assert self.headers["content-type"] == "application/problem+json", (self.status, self.headers, self.body)
        return dict(json.loads(self.body))


async def send_raw(url: str, data: bytes, *, close: bool = False) -> RawResponse | None:
    """Send bytes verbatim and return one response, or None. With ``close``, shut down the sending side first."""
    parts = urlsplit(url)
    connection = socket.create_connection((parts.hostname, parts.port))
    connection.setblocking(False)
    try:
        await asyncio.get_running_loop().sock_sendall(connection, data)
        if close:
            connection.shutdown(socket.SHUT_WR)
    except ConnectionError:
        pass  # rejected before everything was sent; the response may still be readable
    # Create the stream only now, because a stream discards received data when sending fails.
    reader, writer = await asyncio.open_connection(sock=connection)
    try:
        return await read_response(reader, head=data.startswith(b"HEAD "))
    finally:
        writer.close()


async def read_response(reader: asyncio.StreamReader, *, head: bool = False) -> RawResponse | None:
    try:
        lines = (await reader.readuntil(b"\r\n\r\n")).decode("latin-1").split("\r\n")
        headers = {
            name.lower(): value.strip() for name, _, value in (line.partition(":") for line in lines[1:] if line)
        }
        status = int(lines[0].split()[1])
        if status == 100:
            return await read_response(reader)
        size = 0 if head else int(headers.get("content-length", "0"))
        return RawResponse(status, headers, await reader.readexactly(size))
    except asyncio.IncompleteReadError, ConnectionError:
        return None


def request(method: str, target: str, body: bytes | None = None, **headers: str) -> bytes:
    lines = [f"{method} {target} HTTP/1.1", "Host: test", *(f"{k.replace('_', '-')}: {v}" for k, v in headers.items())]
    if body is not None:
        lines.append(f"Content-Length: {len(body)}")
    return "\r\n".join(lines).encode("utf-8", "surrogateescape") + b"\r\n\r\n" + (body or b"")
