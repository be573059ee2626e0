"""Uploads and downloads at a fixed low rate, in a process of their own, so that they do not delay the fast clients."""

import itertools
import multiprocessing
import resource
import select
import socket
import time
from collections import deque
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from multiprocessing.connection import Connection
from typing import Final, NamedTuple

BYTES_PER_S: Final = 10_000
_PIECE_BYTES: Final = 2000
_GROUPS: Final = 20  # of transfers, which take turns
_RECEIVE_BUFFER_BYTES: Final = 64 * 1024  # on loopback, the kernel would otherwise take megabytes for a slow reader
_FINISHED_AT_ONCE: Final = 8
_FAST_PIECE_BYTES: Final = 1024 * 1024
_STALL_S: Final = 120.0


class Plan(NamedTuple):
    """One request. ``content`` is what it sends, or what it must receive."""

    method: str
    target: str
    headers: Callable[[], Mapping[str, str]]
    content: memoryview


class _Transfer:
    def __init__(self, authority: str, plan: Plan) -> None:
        host, _, port = authority.partition(":")
        self._plan = plan
        is_upload = plan.method == "PUT"
        headers = {"Host": authority, **plan.headers()}
        if is_upload:
            headers["Content-Length"] = str(len(plan.content))
        lines = [f"{plan.method} {plan.target} HTTP/1.1", *(f"{name}: {value}" for name, value in headers.items())]
        self.unsent = plan.content if is_upload else memoryview(b"")
        self._expected = memoryview(b"") if is_upload else plan.content
        self._head: bytes | None = b""  # None once it is complete
        self._moved_s = time.monotonic()
        self.is_done = False
        self.failure = ""
        self.socket = socket.socket()
        self.socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, _RECEIVE_BUFFER_BYTES)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.socket.connect((host, int(port)))
        self.socket.sendall("\r\n".join([*lines, "", ""]).encode())
        self.socket.setblocking(False)

    def step(self, size: int) -> None:
        """Send or receive up to ``size`` bytes, without waiting."""
        if self.is_done:
            return
        try:
            if self.unsent:
                self.unsent = self.unsent[self.socket.send(self.unsent[:size]) :]
            else:
                self._receive(size)
            self._moved_s = time.monotonic()
        except BlockingIOError:
            if time.monotonic() - self._moved_s > _STALL_S:
                self._end(f"no progress for {_STALL_S:g} s")
        except OSError as error:
            self._end(str(error))

    def _receive(self, size: int) -> None:
        data = self.socket.recv(size)
        if not data:
            return self._end("the server closed the connection")
        if self._head is not None:
            self._head, separator, data = (self._head + data).partition(b"\r\n\r\n")
            if not separator:
                return
            if self._head[9:12] not in (b"200", b"201"):
                return self._end(repr(self._head[9:12] + b" " + data[:200].partition(b"<Key>")[0]))
            self._head = None
        if self._expected and self._expected[: len(data)].tobytes() != data:
            return self._end("wrong content")
        self._expected = self._expected[len(data) :]
        if not self._expected:
            self._end("")

    def _end(self, failure: str) -> None:
        self.is_done = True
        self.failure = failure and f"{self._plan.method} of {len(self._plan.content):,} bytes: {failure}"
        self.socket.close()


class _Crowd:
    def __init__(self) -> None:
        self.transfers: list[_Transfer] = []
        self._groups = itertools.cycle(range(_GROUPS))
        self._due_s = time.monotonic()

    def trickle(self) -> float:
        """Advance the next group if its turn has come. Return the time until the next turn."""
        if time.monotonic() >= self._due_s:
            for transfer in self.transfers[next(self._groups) :: _GROUPS]:
                transfer.step(_PIECE_BYTES)
            self._due_s += _PIECE_BYTES / BYTES_PER_S / _GROUPS
        return max(0.0, self._due_s - time.monotonic())

    def finish(self) -> None:
        """Complete a few transfers at a time at full speed, while the others continue to trickle."""
        waiting = deque(self.transfers)
        active: list[_Transfer] = []
        while waiting or active:
            while waiting and len(active) < _FINISHED_AT_ONCE:
                active.append(waiting.popleft())
            wait_s = self.trickle()
            poll = select.poll()
            for transfer in active:
                transfer.step(_FAST_PIECE_BYTES)
                if not transfer.is_done:
                    poll.register(transfer.socket, select.POLLOUT if transfer.unsent else select.POLLIN)
            if not any(transfer.is_done for transfer in active):
                poll.poll(wait_s * 1000)
            active = [transfer for transfer in active if not transfer.is_done]


def _run(authority: str, plans: Sequence[Plan], parent: Connection) -> None:
    hard_limit = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    with suppress(ValueError):
        resource.setrlimit(resource.RLIMIT_NOFILE, (min(2 * len(plans) + 1024, hard_limit), hard_limit))
    crowd = _Crowd()
    for plan in plans:
        crowd.transfers.append(_Transfer(authority, plan))
        crowd.trickle()
    parent.send("started")
    while not parent.poll(crowd.trickle()):
        pass
    crowd.finish()
    parent.send([transfer.failure for transfer in crowd.transfers])


@contextmanager
def running(url: str, plans: Sequence[Plan]) -> Iterator[Callable[[], list[str]]]:
    """Start the transfers. Yield a function that completes them and returns, for each, why it failed or else ""."""
    context = multiprocessing.get_context("fork")
    parent, child = context.Pipe()
    process = context.Process(target=_run, args=(url.removeprefix("http://"), plans, child))
    process.start()
    child.close()

    def finish() -> list[str]:
        parent.send("finish")
        return parent.recv()

    try:
        parent.recv()
        yield finish
    finally:
        process.kill()
        process.join()
        parent.close()
