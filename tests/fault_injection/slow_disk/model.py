"""Decides in which order a modelled disk serves requests, and how long each takes. It does no I/O."""

import math
from collections import deque
from dataclasses import astuple, dataclass, replace
from typing import Final, Literal

Kind = Literal["read", "write", "flush"]

_OPERATION_BYTES: Final = 256 * 1024  # cloud providers count a larger request as several operations
_BATCH_REQUESTS: Final = {"read": 8, "write": 4}
_OVERTAKEN_S_MAX: Final = 0.5
STEP_S_MAX: Final = 30.0  # so that a process that cannot take the next step does not hang forever


@dataclass(frozen=True)
class DiskModel:
    """The speed of a disk. The defaults add no delay. Derive variants with ``dataclasses.replace``."""

    read_seek_s: float = 0.0
    """The time that the disk is busy before a read that does not continue the previous request."""
    write_seek_s: float = 0.0
    flush_s: float = 0.0
    """The time to flush the disk's write cache, if anything was written since the last flush."""
    bytes_per_s: float = math.inf
    operations_per_s: float = math.inf
    latency_s: float = 0.0
    """Added to each read and write. The disk serves other requests meanwhile."""


FAST: Final = DiskModel()
HARD_DISK: Final = DiskModel(read_seek_s=0.008, write_seek_s=0.004, flush_s=0.008, bytes_per_s=150e6)
CLOUD_VOLUME: Final = DiskModel(bytes_per_s=125e6, operations_per_s=3000, latency_s=0.001)
TEN_MB_PER_S: Final = replace(HARD_DISK, bytes_per_s=10e6)
"""A shingled disk, or a cheap SSD whose write cache is full."""


@dataclass
class Counters:
    """The requests that a disk has served. Subtract two samples to get the work in between."""

    reads: int = 0
    read_bytes: int = 0
    writes: int = 0
    written_bytes: int = 0
    flushes: int = 0
    """Only those that follow a write."""
    busy_s: float = 0.0
    """The time in the model, which does not depend on the load of the machine."""

    def __sub__(self, earlier: Counters) -> Counters:
        return Counters(*(now - then for now, then in zip(astuple(self), astuple(earlier), strict=True)))


@dataclass(frozen=True)
class Request:
    id: int
    kind: Kind
    arrived_s: float
    offset: int = 0
    length: int = 0


class RequestQueue:
    """The requests inside a disk. It is lenient: reads and flushes overtake queued writes. Not thread-safe."""

    def __init__(self) -> None:
        self.model = FAST
        self.held: list[Kind] = []
        """The kinds of requests that are not served for now."""
        self.counters = Counters()
        self._is_stepping = False
        self._next_step: list[Request] = []
        self._queued: dict[Kind, deque[Request]] = {"flush": deque(), "read": deque(), "write": deque()}
        self._started: deque[tuple[float, Request]] = deque()  # with the time of completion
        self._busy_until_s = 0.0
        self._head_offset = 0
        self._needs_flush = False
        self._batch_kind: Kind = "read"
        self._batch_requests = 0

    def add(self, request: Request) -> None:
        if self._is_stepping:
            self._next_step.append(request)
        else:
            self._queued[request.kind].append(request)

    def step(self, *, is_last: bool) -> None:
        """Queue the requests that have arrived so far. Later ones wait for the next step, unless this is the last."""
        self._is_stepping = not is_last
        for request in self._next_step:
            self._queued[request.kind].append(request)
        self._next_step = []

    def _forced_step_s(self) -> float:
        return self._next_step[0].arrived_s + STEP_S_MAX if self._next_step else math.inf

    def waiting(self) -> list[Request]:
        return [request for queue in (*self._queued.values(), self._next_step) for request in queue]

    def take_completed(self, now_s: float) -> list[Request]:
        if self._forced_step_s() <= now_s:
            self.step(is_last=True)
        while self._busy_until_s <= now_s and (kind := self._next_kind()):
            self._start(self._take_next(kind, now_s))
        completed = []
        while self._started and self._started[0][0] <= now_s:
            _, request = self._started.popleft()
            completed.append(request)
        return completed

    def next_event_s(self) -> float:
        """Return when to call ``take_completed`` again; infinity if the disk is idle."""
        start_s = self._busy_until_s if self._next_kind() else math.inf
        completion_s = self._started[0][0] if self._started else math.inf
        return min(start_s, completion_s, self._forced_step_s())

    def _next_kind(self) -> Kind | None:
        ready = [kind for kind, queue in self._queued.items() if queue and kind not in self.held]
        if ready != ["read", "write"]:
            return next(iter(ready), None)
        # Reads and writes take turns, in batches.
        if self._batch_requests < _BATCH_REQUESTS[self._batch_kind]:
            return self._batch_kind
        return "write" if self._batch_kind == "read" else "read"

    def _take_next(self, kind: Kind, now_s: float) -> Request:
        """Prefer the request that needs no seek, unless the oldest one has waited too long."""
        queue = self._queued[kind]
        chosen = queue[0]
        if now_s - chosen.arrived_s < _OVERTAKEN_S_MAX:
            chosen = next((request for request in queue if request.offset == self._head_offset), chosen)
        queue.remove(chosen)
        return chosen

    def _start(self, request: Request) -> None:
        if request.kind == "flush":
            busy_s = self._flush()
            latency_s = 0.0
        else:
            busy_s = self._transfer(request)
            latency_s = self.model.latency_s
        self.counters.busy_s += busy_s
        # Not from the current time: the disk must not get slower if this process is scheduled late.
        self._busy_until_s = max(self._busy_until_s, request.arrived_s) + busy_s
        self._started.append((self._busy_until_s + latency_s, request))

    def _flush(self) -> float:
        if not self._needs_flush:
            return 0.0
        self._needs_flush = False
        self.counters.flushes += 1
        return self.model.flush_s

    def _transfer(self, request: Request) -> float:
        if request.kind != self._batch_kind:
            self._batch_kind = request.kind
            self._batch_requests = 0
        self._batch_requests += 1
        if request.kind == "read":
            seek_s = self.model.read_seek_s
            self.counters.reads += 1
            self.counters.read_bytes += request.length
        else:
            seek_s = self.model.write_seek_s
            self.counters.writes += 1
            self.counters.written_bytes += request.length
            self._needs_flush = True
        if request.offset >= self._head_offset:  # a short gap passes under the head sooner than a seek ends
            seek_s = min(seek_s, (request.offset - self._head_offset) / self.model.bytes_per_s)
        self._head_offset = request.offset + request.length
        operations = math.ceil(request.length / _OPERATION_BYTES)
        return max(seek_s + request.length / self.model.bytes_per_s, operations / self.model.operations_per_s)
