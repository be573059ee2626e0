"""The speed of a simulated disk and the state of its page cache, which prefetching and the slow-leader rule react to.

A command costs time for each *item* that it changes: an operation, a deleted key or a pruned row. The item's pages are
read, unless the cache is warm or the command was rehearsed, and then written back. A single write costs only its log
write, because its pages are hot.
"""

import mmap
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from typing import Final, NamedTuple

import msgspec

from raftfs import limits
from raftfs.common.limit_waits import LimitWaits
from raftfs.errors import RaftfsError
from raftfs.server.service.prefetch import admission, coordinator, database_disk
from raftfs.server.state.commands import Command, Expire, Prune, PruneExpendable, Result, decode_envelope
from raftfs.server.state.rehearsal import Rehearser
from tests.fault_injection.overrides import overridden
from tests.fault_injection.simulation.environment.event_loop import current_process

_PAGES_PER_ITEM: Final = 4
_REGION_WRITE_S: Final = limits.STATE_CHECKPOINT_S / limits.STATE_CHECKPOINT_REGIONS_MIN


class DiskSpeed(NamedTuple):
    """These add to the random duration of every thread job."""

    log_write_s: float
    page_read_s: float
    item_write_s: float


INSTANT: Final = DiskSpeed(log_write_s=0.0, page_read_s=0.0, item_write_s=0.0)
HARD_DISK: Final = DiskSpeed(log_write_s=0.012, page_read_s=0.01, item_write_s=_REGION_WRITE_S)
WORN_DISK: Final = HARD_DISK._replace(log_write_s=0.09)


class DiskTiming:
    """Blocks the calling thread for as long as one machine's disk would."""

    def __init__(self) -> None:
        self.speed = INSTANT
        self.is_cold = False
        self.read_bytes = 0
        self._rehearsed: set[bytes] = set()  # the commands whose pages are cached

    def evict_cache(self) -> None:
        self.is_cold = True
        self._rehearsed.clear()

    def write_log(self) -> None:
        current_process().block_thread(self.speed.log_write_s)

    def rehearse(self, command: Command, result: Result) -> None:
        self._read_items(_count_items(result))
        self._rehearsed.add(msgspec.msgpack.encode(command))

    def apply(self, envelope: bytes, result: Result) -> None:
        if self.speed is INSTANT:
            return
        items = _count_items(result)
        command = msgspec.msgpack.encode(decode_envelope(envelope).command)
        if command in self._rehearsed:
            self._rehearsed.remove(command)  # the next step of pruning is an equal command, but needs other pages
        else:
            self._read_items(items)
        current_process().block_thread(items * self.speed.item_write_s)

    def _read_items(self, items: int) -> None:
        if self.is_cold:
            pages = items * _PAGES_PER_ITEM
            self.read_bytes += pages * mmap.PAGESIZE
            current_process().block_thread(pages * self.speed.page_read_s)


def _count_items(result: Result) -> int:
    return 0 if result.replayed else len(result.operations) + result.pruned


class SimRehearser(Rehearser):
    """The real rehearsal, followed by the time that its reads would have taken."""

    def rehearse(self, envelope: bytes, should_stop: Callable[[], bool]) -> Result | None:
        process = current_process()
        try:
            result = super().rehearse(envelope, should_stop)
        except RaftfsError, OSError:
            raise
        except Exception as error:  # the service would only log it
            process.loop.failure = process.loop.failure or error
            raise
        if result is not None:
            command = decode_envelope(envelope).command
            deletes_by_age = isinstance(command, Prune | PruneExpendable | Expire)
            process.loop.event_counts["rehearsed: pruning" if deletes_by_age else "rehearsed: bulk command"] += 1
            _current_timing().rehearse(command, result)
        return result


class _CountedWaits(LimitWaits):
    def __init__(self, limit: str) -> None:
        super().__init__()
        self._event = f"waited: {limit}"
        self._event_counts = current_process().loop.event_counts

    def add_waiters(self, count: int) -> None:
        self._event_counts[self._event] += max(count, 0)


@contextmanager
def simulated_page_cache() -> Iterator[None]:
    """Let the cache probe see the calling process's simulated disk, and count the waits of bulk commands as events."""
    with (
        overridden(database_disk, sample_uncached_pages=_sample_uncached_pages, measure_read_s=_measure_read_s),
        overridden(admission, waits_at=_CountedWaits),
        overridden(coordinator, waits_at=_CountedWaits),
    ):
        yield


def _sample_uncached_pages(files: Iterable[int]) -> list[tuple[int, int]]:
    return [(fd, 0) for fd in files] if _current_timing().is_cold else []


def _measure_read_s(pages: list[tuple[int, int]]) -> float:
    read_s = _current_timing().speed.page_read_s
    current_process().block_thread(len(pages) * read_s)
    return read_s


def _current_timing() -> DiskTiming:
    timing: DiskTiming = current_process().disk.timing
    return timing
