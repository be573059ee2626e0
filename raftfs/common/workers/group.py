"""The workers of one server, and this process's place among them."""

import os
import socket
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from enum import IntEnum, auto
from typing import Final, NamedTuple

from raftfs.common.workers.counters import SharedCounters
from raftfs.common.workers.shared_memory import shared_integers
from raftfs.common.workers.time_table import SharedTimeTable
from raftfs.limits import ACCEPTED_CALLERS_MAX, ADDRESSES_COUNTED_MAX

WORKERS_VARIABLE: Final = "RAFTFS_WORKERS"


class Gauge(IntEnum):
    """A number that each worker publishes. Only that worker writes it, and the supervisor resets it after its exit."""

    PID = auto()
    IS_ACCEPTING = auto()
    ACCEPT_TURNS = auto()  # how often it has seen a waiting connection
    CONNECTIONS = auto()
    REQUESTS_IN_FLIGHT = auto()
    BUFFERED_BODY_BYTES = auto()
    S3_BODY_BYTES = auto()
    RELAYED_PART_BYTES = auto()
    FORWARDED_PART_BYTES = auto()
    SPOOL_BYTES = auto()
    SPILL_FILE_BYTES = auto()


class WorkerGroup:
    """The state that ``count`` workers inherit from their supervisor. ``sockets`` listen on the server's address."""

    def __init__(self, count: int, sockets: Sequence[socket.socket]) -> None:
        self.count = count
        self.sockets = sockets
        self.supervisor_pid = os.getpid()
        self.gauges = {gauge: shared_integers(count) for gauge in Gauge}
        self.counters = [SharedCounters() for _ in range(count)]
        """Each worker's metric counters. Its replacement continues them."""
        self.restarts = shared_integers(count)
        self.address_rates = SharedTimeTable(ADDRESSES_COUNTED_MAX)
        self.accepted_callers = SharedTimeTable(ACCEPTED_CALLERS_MAX)

    def reset_gauges(self, index: int) -> None:
        """Return the budgets of a worker that has exited."""
        for values in self.gauges.values():
            values[index] = 0


class Worker(NamedTuple):
    """One worker of ``group``. ``number`` counts from 0, and passes to the worker's replacement."""

    group: WorkerGroup
    number: int

    def publish(self, gauge: Gauge, value: int) -> None:
        self.group.gauges[gauge][self.number] = value

    def peer_values(self, gauge: Gauge) -> list[int]:
        """Return the values of the other workers."""
        values = self.group.gauges[gauge].tolist()
        del values[self.number]
        return values


_current: Worker | None = None


@contextmanager
def running_as(worker: Worker) -> Iterator[None]:
    """Make this process a worker. Its HTTP server will accept from the group's sockets."""
    global _current
    _current = worker
    worker.publish(Gauge.PID, os.getpid())
    try:
        yield
    finally:
        _current = None


def current_worker() -> Worker | None:
    """Return None unless this process is one of several workers."""
    return _current


def worker_index() -> int:
    return 0 if _current is None else _current.number


def worker_count() -> int:
    return 1 if _current is None else _current.group.count
