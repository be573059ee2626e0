"""Lets the ``update`` calls of one client take turns at a path. Otherwise, N concurrent calls need up to N²/2 attempts.

A turn only avoids conflicts. The conditional write alone makes an update atomic, so skipping the queue is safe.
"""

import asyncio
import functools
import time
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from contextvars import ContextVar
from dataclasses import dataclass, field
from typing import Any, Final, cast

_is_inside_change: Final = ContextVar("raftfs_is_inside_change", default=False)


@contextmanager
def inside_change() -> Iterator[None]:
    """Updates that start in this block skip the queue, because they could be waiting for their own caller."""
    token = _is_inside_change.set(True)
    try:
        yield
    finally:
        _is_inside_change.reset(token)


def allowing_nested_updates[F: Callable[..., Any]](update: F) -> F:
    """Wrap the blocking ``update``, whose ``change`` runs in the caller's context, not in that of the task."""

    @functools.wraps(update)
    def run(client: object, /, path: object, change: Callable[[bytes], object], **options: Any) -> Any:
        if callable(change):  # otherwise ``update`` rejects it
            change = inside_change()(change)
        return update(client, path, change, **options)

    run.__annotations__ = update.__annotations__  # ``wraps`` does not copy assigned annotations
    return cast("F", run)


@dataclass
class _Queue:
    places: deque[asyncio.Event] = field(default_factory=deque)  # the first one is set: it has the turn
    calls: int = 0  # including those that have no place at present
    succeeded_s: float = 0.0  # when the last call succeeded


class Turn:
    """The place of one call in the queue of its path."""

    def __init__(self, queue: _Queue, stall_s: float) -> None:
        self._queue = queue
        self._stall_s = stall_s
        self._place = asyncio.Event()

    async def wait(self) -> None:
        """Wait for the turn, which the call then keeps for its further attempts.

        If no call succeeds for ``stall_s``, the earlier ones lose their places. A ``change`` that hangs therefore does
        not block the path, and in an outage the calls do not wait out their deadlines one after another.
        """
        if _is_inside_change.get():
            return
        places = self._queue.places
        if self._place not in places:
            self._place.clear()
            places.append(self._place)
            places[0].set()
        arrived_s = time.monotonic()
        while not self._place.is_set():
            left_s = max(arrived_s, self._queue.succeeded_s) + self._stall_s - time.monotonic()
            if left_s <= 0:
                places.popleft()
                places[0].set()
                continue
            with suppress(TimeoutError):
                async with asyncio.timeout(left_s):
                    await self._place.wait()

    def leave(self) -> None:
        places = self._queue.places
        if self._place in places:
            places.remove(self._place)
        if places:
            places[0].set()


class UpdateQueues:
    """The queues of the paths that a client is updating."""

    def __init__(self, stall_s: float) -> None:
        self._stall_s = stall_s
        # By event loop, because the calls of an abandoned loop, or those of the parent process, never end.
        self._queues: dict[tuple[asyncio.AbstractEventLoop, str], _Queue] = {}

    @contextmanager
    def turn_at(self, path: str) -> Iterator[Turn]:
        key = (asyncio.get_running_loop(), path)
        queue = self._queues.setdefault(key, _Queue())
        queue.calls += 1
        turn = Turn(queue, self._stall_s)
        try:
            yield turn
            queue.succeeded_s = time.monotonic()
        finally:
            turn.leave()
            queue.calls -= 1
            if not queue.calls:
                del self._queues[key]
