"""Queues the writes of a member's *hard state*: its term and vote, its rejoin stage, and its founder mark.

A change takes effect in memory at once, and a thread writes it. Until then the member sends no Raft message and writes
no entry. To the other members and to the log, a crash in between thus looks like a crash before the change.
"""

from collections import deque
from collections.abc import Callable
from typing import NamedTuple

Write = Callable[[], None]
"""Makes the new content of one file durable. It blocks, and may run in any thread."""


def write_now(file: str, write: Write) -> None:
    """Stands in for ``HardStateWrites.add`` where no member runs."""
    write()


class _QueuedWrite(NamedTuple):
    file: str
    write: Write


class HardStateWrites:
    """Writes run one at a time, in the order of the changes, on which the stages of a rejoin rely."""

    def __init__(self) -> None:
        self.is_durable = True
        """whether no write is queued or in progress"""
        self._queue = deque[_QueuedWrite]()
        self._is_writing = False

    def add(self, file: str, write: Write) -> None:
        if self._queue and self._queue[-1].file == file:
            self._queue.pop()  # a new term and the vote in it cost one write
        self._queue.append(_QueuedWrite(file, write))
        self.is_durable = False

    def take(self) -> Write | None:
        """Return the next write, or None if there is none or one is in progress."""
        if self._is_writing or not self._queue:
            return None
        self._is_writing = True
        return self._queue.popleft().write

    def mark_written(self) -> None:
        """Call this after the write from ``take`` has succeeded."""
        self._is_writing = False
        self.is_durable = not self._queue

    def flush(self) -> None:
        """Run all queued writes (blocking)."""
        while (write := self.take()) is not None:
            write()
            self.mark_written()
