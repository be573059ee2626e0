"""The chunks of one node that may be garbage, so that a collection costs nothing for chunks that have not changed.

A chunk file can become garbage in two ways: it is stored but never referenced, or the state drops its last reference.
Both make it a *suspect*. The collector looks each suspect up in the state, and lets the unreferenced ones *wait* for
their grace period. Where suspects may have been lost, after a crash or because the queue was full, the collector
instead compares the slot's directory with the state.

The queue is only a list of hints. A lost entry wastes disk space, and a wrong entry costs a query, because the state is
consulted again before each deletion.
"""

import itertools
import math
import threading
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from typing import NamedTuple

from raftfs import limits


class QueueContents(NamedTuple):
    """Where garbage may be: among ``digests``, or anywhere in ``slots`` (first bytes of digests)."""

    digests: list[bytes]
    slots: list[int]


class GarbageQueue:
    """Thread-safe. Invariant: each unreferenced chunk file is a suspect, is waiting, or is in a slot to compare, unless
    the collector is checking it now or has not yet taken its release from the state machine.

    ``clock`` returns monotonic seconds. There are at most ``capacity`` suspects, and as many waiting chunks.
    """

    def __init__(
        self, clock: Callable[[], float], slots_to_compare: Iterable[int], capacity: int = limits.UNNEEDED_CHUNKS_MAX
    ) -> None:
        self._clock = clock
        self._capacity = capacity
        self._lock = threading.Lock()
        # Stored or released since the last check. An entry is removed before its check starts, so that a change during
        # the check adds it again.
        self._suspects: set[bytes] = set()
        # digest → start of its grace period, oldest first. Invariant: the chunk has not been stored since then. Only
        # chunks that are listed here may be deleted.
        self._waiting_since_s: dict[bytes, float] = {}
        # Slots that may contain garbage that is not listed above. A slot, too, is removed before its comparison starts.
        # They take turns, so that a queue that keeps overflowing starves none of them.
        self._slots_to_compare = dict.fromkeys(slots_to_compare)

    def __repr__(self) -> str:
        return f"<GarbageQueue: {len(self._suspects)} suspects, {self.waiting_count} waiting>"

    def add_suspect(self, digest: bytes) -> None:
        """End the chunk's grace period, if one is running, and have the next collection look the chunk up."""
        with self._lock:
            self._waiting_since_s.pop(digest, None)
            if len(self._suspects) < self._capacity:
                self._suspects.add(digest)
            else:
                self._slots_to_compare.setdefault(digest[0])

    def add(self, contents: QueueContents) -> None:
        for digest in contents.digests:
            self.add_suspect(digest)
        with self._lock:
            self._slots_to_compare.update(dict.fromkeys(contents.slots))

    def contents(self) -> QueueContents:
        with self._lock:
            return QueueContents([*self._suspects.union(self._waiting_since_s)], [*self._slots_to_compare])

    def restore(self, contents: QueueContents) -> None:
        """Continue from the ``contents`` of an earlier process, before any other use. Grace periods start over."""
        self._slots_to_compare.clear()
        self.add(contents)

    @contextmanager
    def checking_suspects(self) -> Iterator[list[bytes]]:
        """Remove all suspects and yield them, sorted. If the block raises, they are suspects again."""
        with self._lock:
            taken = self._suspects
            self._suspects = set()
        try:
            yield sorted(taken)
        except BaseException:
            self.add(QueueContents([*taken], []))
            raise

    def slots_to_compare(self) -> list[int]:
        with self._lock:
            return [*self._slots_to_compare]

    @contextmanager
    def comparing(self, slots: list[int]) -> Iterator[None]:
        """Count ``slots`` as compared, unless the block raises. It must read both the state and the directories."""
        with self._lock:
            for slot in slots:
                self._slots_to_compare.pop(slot, None)
        try:
            yield
        except BaseException:
            self.add(QueueContents([], slots))
            raise

    def start_grace_period(self, digest: bytes) -> None:
        """Let an unreferenced chunk wait for its deletion, unless it is waiting already."""
        with self._lock:
            if digest in self._waiting_since_s:
                return
            if self.has_capacity:
                # Read the clock under the lock, so that the time is never before that of the chunk's last put.
                self._waiting_since_s[digest] = self._clock()
            else:
                self._slots_to_compare.setdefault(digest[0])

    def waiting_since(self, due_s: float) -> list[bytes]:
        """Return the chunks whose grace period started at ``due_s`` or earlier."""
        with self._lock:
            due = itertools.takewhile(lambda entry: entry[1] <= due_s, self._waiting_since_s.items())
            return [digest for digest, _ in due]

    def is_due(self, digest: bytes, due_s: float) -> bool:
        with self._lock:
            since_s = self._waiting_since_s.get(digest)
        return since_s is not None and since_s <= due_s

    def stop_waiting(self, digest: bytes) -> None:
        """Forget a chunk that has been deleted, or that is referenced: its release will make it a suspect again."""
        with self._lock:
            self._waiting_since_s.pop(digest, None)

    def oldest_waiting_s(self) -> float:
        """Return the start of the oldest grace period, or infinity if no chunk is waiting."""
        with self._lock:
            return next(iter(self._waiting_since_s.values()), math.inf)

    @property
    def waiting_count(self) -> int:
        return len(self._waiting_since_s)

    @property
    def has_capacity(self) -> bool:
        return self.waiting_count < self._capacity
