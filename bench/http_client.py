"""A minimal HTTP/1.1 client. It shares the machine's cores with the servers, so it does as little as possible."""

import asyncio
import re
import socket
import ssl
from collections.abc import Awaitable, Callable, Mapping
from pathlib import Path
from typing import Final, NamedTuple

_RECEIVE_BYTES: Final = 64 * 1024
_LARGE_BYTES: Final = 4 * 1024 * 1024
_CONTENT_LENGTH: Final = re.compile(rb"\r\ncontent-length: *(\d+)")


class Response(NamedTuple):
    status: int
    content_length: int | None
    body: bytes | bytearray


class HttpClient:
    """Sends each concurrent request on its own persistent connection.

    Large response bodies share one buffer, because the page faults of a new one would be measured as latency. They
    must be requested one at a time.
    """

    def __init__(self, url: str, ca: Path | None = None) -> None:
        scheme, _, self._authority = url.partition("://")
        self._tls = ssl.create_default_context(cafile=ca) if scheme == "https" else None
        self._idle: list[_Connection] = []
        self._large_body = bytearray()

    async def request(self, method: str, target: str, headers: Mapping[str, str], body: bytes = b"") -> Response:
        lines = [f"{method} {target} HTTP/1.1", f"Host: {self._authority}"]
        lines += [f"{name}: {value}" for name, value in headers.items()]
        if method in ("PUT", "POST"):
            lines.append(f"Content-Length: {len(body)}")
        connection = self._idle.pop() if self._idle else await self._connect()
        try:
            await connection.send("\r\n".join([*lines, "", ""]).encode(), body)
            response = await connection.receive(has_body=method != "HEAD")
        except BaseException:
            connection.stream.close()
            raise
        if connection.is_reusable:
            self._idle.append(connection)
        else:
            connection.stream.close()
        return response

    def disconnect(self) -> None:
        while self._idle:
            self._idle.pop().stream.close()

    async def _connect(self) -> _Connection:
        host, _, port = self._authority.partition(":")
        if self._tls is None:
            return _Connection(_PlainStream(host, int(port)), self._allocate)
        reader, writer = await asyncio.open_connection(host, int(port), ssl=self._tls, limit=_LARGE_BYTES)
        return _Connection(_TlsStream(reader, writer), self._allocate)

    def _allocate(self, size: int) -> bytearray:
        if size <= _LARGE_BYTES:
            return bytearray(size)
        if len(self._large_body) != size:
            self._large_body = bytearray(size)
        return self._large_body


class _PlainStream:
    """A bare socket, which saves the copies of asyncio's streams."""

    def __init__(self, host: str, port: int) -> None:
        self._socket = socket.create_connection((host, port))
        self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self._socket.setblocking(False)
        self._loop = asyncio.get_running_loop()

    def send(self, data: bytes) -> Awaitable[None]:
        return self._loop.sock_sendall(self._socket, data)

    def receive(self) -> Awaitable[bytes]:
        return self._loop.sock_recv(self._socket, _RECEIVE_BYTES)

    def receive_into(self, buffer: memoryview) -> Awaitable[int]:
        return self._loop.sock_recv_into(self._socket, buffer)

    def close(self) -> None:
        self._socket.close()


class _TlsStream:
    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._reader = reader
        self._writer = writer

    async def send(self, data: bytes) -> None:
        # In pieces, so that the link does not wait until a whole large body is encrypted.
        for start in range(0, len(data), _RECEIVE_BYTES):
            self._writer.write(data[start : start + _RECEIVE_BYTES])
            await self._writer.drain()

    async def receive(self) -> bytes:
        return await self._reader.read(_RECEIVE_BYTES)

    async def receive_into(self, buffer: memoryview) -> int:
        data = await self._reader.read(len(buffer))
        buffer[: len(data)] = data
        return len(data)

    def close(self) -> None:
        self._writer.transport.abort()


class _Connection:
    def __init__(self, stream: _PlainStream | _TlsStream, allocate: Callable[[int], bytearray]) -> None:
        self.stream = stream
        self._allocate = allocate
        self._buffer = b""
        self.is_reusable = True

    async def send(self, head: bytes, body: bytes) -> None:
        for part in (head + body,) if len(body) <= _RECEIVE_BYTES else (head, body):
            await self.stream.send(part)

    async def receive(self, has_body: bool) -> Response:
        head = (await self._read_until(b"\r\n\r\n")).lower()
        self.is_reusable = b"\r\nconnection: close" not in head
        status = int(head[9:12])
        length = int(found[1]) if (found := _CONTENT_LENGTH.search(head)) else None
        if not has_body or status == 204:
            return Response(status, length, b"")
        if length is not None:
            return Response(status, length, await self._read_exactly(length))
        body = bytearray()
        while size := int(await self._read_until(b"\r\n"), 16):  # chunked transfer encoding
            body += await self._read_exactly(size)
            await self._read_until(b"\r\n")
        while await self._read_until(b"\r\n"):  # trailers
            pass
        return Response(status, None, body)

    async def _read_until(self, separator: bytes) -> bytes:
        while separator not in self._buffer:
            if not (data := await self.stream.receive()):
                raise ConnectionError("the server closed the connection")
            self._buffer += data
        line, _, self._buffer = self._buffer.partition(separator)
        return line

    async def _read_exactly(self, size: int) -> bytes | bytearray:
        start, self._buffer = self._buffer[:size], self._buffer[size:]
        if len(start) == size:
            return start
        data, filled = self._allocate(size), len(start)
        data[:filled] = start
        while filled < size:
            if not (count := await self.stream.receive_into(memoryview(data)[filled:])):
                raise ConnectionError("the server closed the connection")
            filled += count
        return data
