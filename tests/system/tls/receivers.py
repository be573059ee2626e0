"""Servers on loopback to which raftfs connects: an HTTPS receiver of requests, and a proxy."""

import asyncio
import ssl
import threading
from collections.abc import Awaitable, Callable, Iterator
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass, field

Handler = Callable[[asyncio.StreamReader, asyncio.StreamWriter, str], Awaitable[None]]
"""Serves a connection, and gets the target of its first request."""


@dataclass
class Receiver:
    port: int = 0
    targets: list[str] = field(default_factory=list)
    """The target of each request that has arrived."""


@contextmanager
def https_receiver(tls: ssl.SSLContext) -> Iterator[Receiver]:
    """Respond to every request with an empty JSON object."""

    async def respond(reader: asyncio.StreamReader, writer: asyncio.StreamWriter, target: str) -> None:
        writer.write(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\nConnection: close\r\n\r\n{}")
        await reader.read()
        writer.close()

    with _serving(respond, tls) as receiver:
        yield receiver


@contextmanager
def connect_proxy(tls: ssl.SSLContext | None) -> Iterator[Receiver]:
    """Serve CONNECT requests, for ports of this machine only."""

    async def tunnel(reader: asyncio.StreamReader, writer: asyncio.StreamWriter, target: str) -> None:
        server_reader, server_writer = await asyncio.open_connection("127.0.0.1", int(target.rpartition(":")[2]))
        writer.write(b"HTTP/1.1 200 OK\r\n\r\n")
        await asyncio.gather(_copy(reader, server_writer), _copy(server_reader, writer))

    with _serving(tunnel, tls) as proxy:
        yield proxy


async def _copy(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    with closing(writer), suppress(OSError):
        while data := await reader.read(65_536):
            writer.write(data)


@contextmanager
def _serving(handler: Handler, tls: ssl.SSLContext | None) -> Iterator[Receiver]:
    receiver = Receiver()
    started = threading.Event()
    stopping = threading.Event()
    writers: list[asyncio.StreamWriter] = []

    async def accept(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writers.append(writer)
        with suppress(OSError, asyncio.IncompleteReadError):
            target = (await reader.readuntil(b"\r\n\r\n")).split()[1].decode()
            receiver.targets.append(target)
            await handler(reader, writer, target)

    async def serve() -> None:
        with closing(await asyncio.start_server(accept, "127.0.0.1", 0, ssl=tls)) as server:
            receiver.port = server.sockets[0].getsockname()[1]
            started.set()
            await asyncio.to_thread(stopping.wait)
        for writer in writers:
            with suppress(AttributeError):  # asyncio raises it for a TLS transport that is already closed
                writer.transport.abort()
        await asyncio.gather(*asyncio.all_tasks() - {asyncio.current_task()})

    thread = threading.Thread(target=asyncio.run, args=(serve(),))
    thread.start()
    started.wait()
    try:
        yield receiver
    finally:
        stopping.set()
        thread.join()
