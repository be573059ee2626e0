"""A TCP relay between a client and a server that counts the client's bytes and can pause them mid-stream."""

import contextlib
import re
import socket
import threading
import time
from dataclasses import dataclass
from types import TracebackType
from typing import Self

from tests.support.http_requests import address_of

_PIECE_BYTES = 64 * 1024
_RECEIVE_BUFFER_BYTES = 64 * 1024
_PUT = re.compile(rb"PUT \S+[?&]upload=([\w-]+)&offset=(\d+) HTTP/1.1\r\n")


@dataclass
class UploadPut:
    """One PUT that continues an upload from ``offset``. ``sent_bytes`` includes the request head."""

    name: str
    offset: int
    sent_bytes: int = 0


class CountingRelay:
    """Relays to the server at ``target``. ``sent_bytes`` counts all client bytes; ``puts`` lists the upload
    requests. ``bytes_per_s`` limits what each connection carries to the server."""

    def __init__(self, target: str, *, bytes_per_s: int | None = None) -> None:
        self._bytes_per_s = bytes_per_s
        self._target = address_of(target)
        self._server = socket.create_server(("127.0.0.1", 0))
        # Linux grows socket buffers to tens of MB, and buffered bytes still arrive after a client is killed.
        self._server.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, _RECEIVE_BUFFER_BYTES)
        self.url = f"http://127.0.0.1:{self._server.getsockname()[1]}"
        self.sent_bytes = 0
        self.received_bytes = 0
        self.puts: list[UploadPut] = []
        self._hold_at: int | None = None
        self._held_starts: tuple[bytes, ...] = ()
        self._open = threading.Event()
        self._open.set()
        self.held = threading.Event()

    def __enter__(self) -> Self:
        threading.Thread(target=self._accept, daemon=True).start()
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, at: TracebackType | None) -> None:
        self._server.close()
        self.resume()

    def hold_after(self, more_bytes: int) -> None:
        """Forward ``more_bytes`` more bytes, then set ``held`` and forward nothing until ``resume``."""
        self.held.clear()
        self._open.clear()
        self._hold_at = self.sent_bytes + more_bytes

    def hold_requests(self, *starts: bytes) -> None:
        """Forward no request that begins with one of ``starts`` until ``resume``, and set ``held`` at the first."""
        self.held.clear()
        self._open.clear()
        self._held_starts = starts

    def resume(self) -> None:
        self._hold_at = None
        self._open.set()

    def _accept(self) -> None:
        with contextlib.suppress(OSError):  # closed
            while True:
                client, _ = self._server.accept()
                threading.Thread(target=self._serve, args=(client,), daemon=True).start()

    def _serve(self, client: socket.socket) -> None:
        with client, contextlib.suppress(OSError), socket.create_connection(self._target) as server:
            back = threading.Thread(target=self._forward, args=(server, client), daemon=True)
            back.start()
            put = None
            while data := client.recv(_PIECE_BYTES):
                is_held_request = data.startswith(self._held_starts)
                if is_held_request or (self._hold_at is not None and self.sent_bytes >= self._hold_at):
                    self.held.set()
                    self._open.wait()
                if (head := _PUT.match(data)) is not None:
                    put = UploadPut(head[1].decode(), int(head[2]))
                    self.puts.append(put)
                self.sent_bytes += len(data)
                if put is not None:
                    put.sent_bytes += len(data)
                server.sendall(data)
                if self._bytes_per_s is not None:
                    time.sleep(len(data) / self._bytes_per_s)

    def _forward(self, server: socket.socket, client: socket.socket) -> None:
        """Copy the server's bytes until either socket closes, then shut down both."""
        with contextlib.suppress(OSError):
            while data := server.recv(_PIECE_BYTES):
                self.received_bytes += len(data)
                client.sendall(data)
        for end in (server, client):
            with contextlib.suppress(OSError):
                end.shutdown(socket.SHUT_RDWR)
