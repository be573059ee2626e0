"""Runs a mount behind a proxy that interferes with its watches and responses."""

import asyncio
import json
import threading
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager, suppress

MOUNT_SCRIPT = """
import asyncio, sys
from raftfs.interfaces.mount import Mount

async def main():
    async with Mount(sys.argv[2], endpoints=[sys.argv[1]], direct=False) as mount:
        await mount.wait()

asyncio.run(main())
"""


class WatchProxy:
    """A TCP proxy in front of a server that can disconnect or reject watches, and hold back traffic."""

    def __init__(self, server: str) -> None:
        self._port = int(server.rpartition(":")[2])
        self._watching: set[asyncio.StreamWriter] = set()
        self.rejection: tuple[int, str] | None = None
        self.sent = bytearray()  # all requests
        self._holds: Callable[[bytes, bool], bool] | None = None  # whether data waits, given whether it is of a watch
        self._loop = asyncio.new_event_loop()
        self._thread = threading.Thread(target=self._loop.run_forever)

    def __enter__(self) -> WatchProxy:
        self._thread.start()
        self._server = self._run_in_loop(asyncio.start_server(self._serve, "127.0.0.1", 0))
        self.url = f"http://127.0.0.1:{self._server.sockets[0].getsockname()[1]}"
        return self

    def __exit__(self, *_: object) -> None:
        self._run_in_loop(self._shut_down())
        self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join()
        self._loop.close()

    def _run_in_loop(self, coroutine):  # type: ignore[no-untyped-def]
        return asyncio.run_coroutine_threadsafe(coroutine, self._loop).result()

    async def _shut_down(self) -> None:
        self._server.close()
        tasks = asyncio.all_tasks() - {asyncio.current_task()}
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
        await asyncio.sleep(0)  # closed transports finish in the next loop iteration

    def disconnect_watches(self, rejection: tuple[int, str] | None = None) -> None:
        """Disconnect all watches. With ``rejection``, respond to new ones with that status and error code."""
        self.rejection = rejection
        self._loop.call_soon_threadsafe(lambda: [writer.close() for writer in self._watching])

    def holding_watches(self) -> AbstractContextManager[None]:
        return self._holding(lambda data, is_watch: is_watch)

    def holding_requests(self, containing: bytes) -> AbstractContextManager[None]:
        return self._holding(lambda data, is_watch: not is_watch and containing in data)

    def holding_everything(self) -> AbstractContextManager[None]:
        return self._holding(lambda data, is_watch: True)

    @contextmanager
    def _holding(self, holds: Callable[[bytes, bool], bool]) -> Iterator[None]:
        self._holds = holds
        try:
            yield
        finally:
            self._holds = None

    async def _wait_while_held(self, data: bytes, client: asyncio.StreamWriter) -> None:
        while (holds := self._holds) is not None and holds(data, client in self._watching):  # noqa: ASYNC110
            await asyncio.sleep(0.01)

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        there_reader, there_writer = await asyncio.open_connection("127.0.0.1", self._port)
        with suppress(OSError, asyncio.CancelledError):
            requests = self._forward_requests(reader, there_writer, writer)
            await asyncio.gather(requests, self._forward_responses(there_reader, writer))
        self._watching.discard(writer)
        for one in (writer, there_writer):
            one.close()

    async def _forward_requests(
        self, reader: asyncio.StreamReader, server: asyncio.StreamWriter, client: asyncio.StreamWriter
    ) -> None:
        while data := await reader.read(1 << 16):
            if data.startswith(b"GET /v1/watch"):
                if self.rejection is not None:
                    status, code = self.rejection
                    body = json.dumps({"type": "about:blank", "title": code, "status": status, "code": code}).encode()
                    head = (
                        f"HTTP/1.1 {status} No\r\nContent-Type: application/problem+json\r\nContent-Length: {len(body)}"
                    )
                    client.write(f"{head}\r\n\r\n".encode() + body)
                    continue
                self._watching.add(client)
            self.sent += data
            await self._wait_while_held(data, client)
            server.write(data)
        server.close()

    async def _forward_responses(self, reader: asyncio.StreamReader, client: asyncio.StreamWriter) -> None:
        while data := await reader.read(1 << 16):
            await self._wait_while_held(data, client)
            client.write(data)
        client.close()
