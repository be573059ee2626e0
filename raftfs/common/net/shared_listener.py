"""Accepts connections from listening sockets that several workers share, so that all have about equally many.

The kernel would give most connections to whichever worker wakes first, and clients keep them for thousands of requests.
A worker with more than the average therefore leaves a connection to the others, unless they do not react.
SO_REUSEPORT is no substitute: it assigns connections at random, even to a frozen worker.
"""

import asyncio
import logging
import socket
import time
from collections.abc import Callable, Sequence
from typing import Final, NamedTuple

from raftfs.common.workers import Gauge, Worker

log = logging.getLogger(__name__)

_ACCEPT_BATCH_MAX: Final = 256  # admission control cannot see a request in the accept queue
_ACCEPT_BACKOFF_S: Final = 0.5
_DEFER_S: Final = 0.001
_TOLERANCE: Final = 1.125  # among many connections, exact balance is not worth a delay
_PATIENCE_S: Final = 0.05  # a peer that has not reacted for this long is busy or frozen
_IGNORE_PEER_S: Final = 1.0  # it gets another chance after this time, because it may only have lost every race


class _Wait(NamedTuple):
    """Since when this worker has waited for a peer, whose ACCEPT_TURNS were ``turns``."""

    turns: int
    since_s: float


class SharedListener:
    """``start_connection`` returns the task that sets up an accepted socket, given the client's address.
    ``count_established`` returns the number of connections that are set up; call ``publish_load`` when it falls."""

    def __init__(
        self,
        worker: Worker,
        sockets: Sequence[socket.socket],
        start_connection: Callable[[socket.socket, str], asyncio.Task[None]],
        count_established: Callable[[], int],
        patience_s: float = _PATIENCE_S,
    ) -> None:
        self.sockets = list(sockets)
        self._worker = worker
        self._gauges = worker.group.gauges
        self._start_connection = start_connection
        self._count_established = count_established
        self._patience_s = patience_s
        self._loop = asyncio.get_running_loop()
        self._starting: set[asyncio.Task[None]] = set()
        self._waits: dict[int, _Wait] = {}  # by peer

    def start(self) -> None:
        self._worker.publish(Gauge.IS_ACCEPTING, 1)
        for sock in self.sockets:
            sock.setblocking(False)
            self._watch(sock)

    def close(self) -> None:
        """Stop accepting. Connections that are still queued remain for the other workers."""
        self._worker.publish(Gauge.IS_ACCEPTING, 0)
        while self.sockets:
            sock = self.sockets.pop()
            self._loop.remove_reader(sock.fileno())
            sock.close()

    async def wait_closed(self) -> None:
        """Wait until all accepted connections are set up or have failed."""
        await asyncio.gather(*self._starting, return_exceptions=True)

    def publish_load(self) -> None:
        self._worker.publish(Gauge.CONNECTIONS, self._count_established() + len(self._starting))

    def _watch(self, sock: socket.socket) -> None:
        if sock in self.sockets:
            self._loop.add_reader(sock.fileno(), self._accept_queued_connections, sock)

    def _pause(self, sock: socket.socket, seconds: float) -> None:
        self._loop.remove_reader(sock.fileno())
        self._loop.call_later(seconds, self._watch, sock)

    def _accept_queued_connections(self, sock: socket.socket) -> None:
        self._gauges[Gauge.ACCEPT_TURNS][self._worker.number] += 1
        if self._is_above_average():
            self._pause(sock, _DEFER_S)
            return
        for _ in range(_ACCEPT_BATCH_MAX):
            try:
                conn, address = sock.accept()
            except BlockingIOError, InterruptedError, ConnectionAbortedError:
                return
            except OSError as error:  # such as a lack of file descriptors; retrying at once would be a busy loop
                log.error("cannot accept a connection: %s", error)
                self._pause(sock, _ACCEPT_BACKOFF_S)
                return
            conn.setblocking(False)
            task = self._start_connection(conn, str(address[0]))
            self._starting.add(task)
            task.add_done_callback(self._on_started)
            self.publish_load()
            if self._is_above_average():
                return

    def _on_started(self, task: asyncio.Task[None]) -> None:
        self._starting.discard(task)
        self.publish_load()

    def _is_above_average(self) -> bool:
        """Compare this worker's connections with those of the workers that could accept instead."""
        connections = self._gauges[Gauge.CONNECTIONS].tolist()
        own = connections[self._worker.number]
        compared = []
        for peer, count in enumerate(connections):
            if self._gauges[Gauge.IS_ACCEPTING][peer] and (count >= own or self._is_worth_waiting_for(peer)):
                compared.append(count)
        return own * len(compared) > sum(compared) * _TOLERANCE

    def _is_worth_waiting_for(self, peer: int) -> bool:
        turns = self._gauges[Gauge.ACCEPT_TURNS][peer]
        now_s = time.monotonic()
        wait = self._waits.get(peer)
        if wait is None or wait.turns != turns or now_s - wait.since_s > self._patience_s + _IGNORE_PEER_S:
            wait = self._waits[peer] = _Wait(turns, now_s)
        return now_s - wait.since_s < self._patience_s
