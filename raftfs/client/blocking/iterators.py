"""The blocking side of ``client.iterators``. For speed, only fetching a batch switches threads."""

import os
from collections.abc import Callable, Coroutine, Generator
from typing import Any, Self, TypeAlias

from raftfs import models
from raftfs.client.api.watching import AsyncWatch, poll_timeouts
from raftfs.client.finalizers import park_if_exiting
from raftfs.client.iterators import BatchIterator

RunOnLoop: TypeAlias = Callable[[Callable[[Any], Coroutine[Any, Any, Any]]], Any]


class BlockingIterator[T](Generator[T]):
    """Behaves like a generator, except that a KeyboardInterrupt neither ends it nor loses a batch."""

    def __init__(self, run: RunOnLoop, source: BatchIterator[T]) -> None:
        self._run = run  # keeps the client alive
        self._fetching_pid: int | None = None
        self._source = source

    def __next__(self) -> T:
        while True:
            try:
                return self._source._items.popleft()
            except IndexError:
                pass
            if not self._fetch():
                raise StopIteration

    def _fetch(self, timeout_s: float | None = None) -> bool:
        """Wait for the next batch, which may be empty. Return False at the end."""
        if self._source._batches is not None:
            if self._fetching_pid not in (None, os.getpid()) and self._holds_connection:
                raise RuntimeError("this iterator belongs to the parent process: create a new one after the fork")
            self._fetching_pid = os.getpid()
            self._run(lambda _: self._source._wait_for_batch(timeout_s))
        try:
            return self._source._accept_batch()
        except Exception:
            park_if_exiting()
            raise

    @property
    def _holds_connection(self) -> bool:
        return isinstance(self._source, AsyncWatch) or self._source._fetching is not None

    def close(self) -> None:
        self._source._stop()

    def send(self, value: None) -> T:
        return self.__next__()

    def throw(self, kind: Any, error: Any = None, trace: Any = None) -> T:
        self.close()
        raise kind if error is None else error


class Watch(BlockingIterator["models.WatchEvent"]):
    """The iterator that ``Client.watch`` returns. A ``with`` block starts it at once, so that it sees all later
    changes, and closes it at the end. A KeyboardInterrupt neither ends it nor loses an event."""

    _source: AsyncWatch

    def __enter__(self) -> Self:
        if not self._source._has_started:
            self._fetch()
        return self

    def __exit__(self, *exc: object) -> None:
        self.close()

    def __next__(self) -> models.WatchEvent:
        event = self.poll(self._source._timeout_s)
        if event is None:
            raise StopIteration if self.closed else self._source._timeout_error()
        return event

    def poll(self, timeout: float | None) -> models.WatchEvent | None:
        """Return the next event, or None if there is none within ``timeout`` seconds or the watch is closed."""
        for left_s in poll_timeouts(timeout):
            if self._source._items or not self._fetch(left_s):
                break
        return self._source._pop()

    def close(self) -> None:
        """End the iteration, also one that is waiting. Any thread or signal handler may call this."""
        self._source.close()

    @property
    def closed(self) -> bool:
        """True after ``close``, and after an error other than that of ``timeout``."""
        return self._source.closed
