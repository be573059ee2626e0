"""Measures what some work costs the client and the servers."""

import re
import resource
import time
from collections.abc import Callable
from typing import Final, NamedTuple

_REQUEST_COUNTS: Final = re.compile(r'^raftfs_http_request_seconds_count\{.*route="([^"]*)".*\} (\S+)', re.MULTILINE)
_COMMIT_INDEX: Final = re.compile(r"^raftfs_raft_commit_index (\S+)", re.MULTILINE)
_HOUSEKEEPING_ROUTES: Final = ("metrics", "readyz", "livez", "cluster", "local-reads")
_PAUSE_S: Final = 0.05
_PAUSES_MAX: Final = 40
_BUSY_CORES_MIN: Final = 0.15  # of all servers together


class Cost(NamedTuple):
    client_s: float
    server_s: float
    requests: int
    entries: int

    @property
    def cpu_s(self) -> float:
        return self.client_s + self.server_s


class Meter:
    """``read_metrics`` returns the metrics of each node. The lists have the processes whose CPU time counts, besides
    this one and its finished children."""

    def __init__(self, read_metrics: Callable[[], list[str]], server_pids: list[int]) -> None:
        self._read_metrics = read_metrics
        self.server_pids = server_pids
        self.client_pids: list[int] = []
        self._idle_cores = 0.0

    def calibrate(self) -> None:
        """Measure the CPU usage of the idle servers, which is then deducted."""
        self._wait_until_idle()
        started = time.monotonic()
        before_s = _cpu_time_s(self.server_pids)
        time.sleep(2)
        self._idle_cores = (_cpu_time_s(self.server_pids) - before_s) / (time.monotonic() - started)

    def measure[T](self, work: Callable[[], T]) -> tuple[T, Cost]:
        requests_before, entries_before = self._read_counters()
        self._wait_until_idle()
        started = time.monotonic()
        server_before_s = _cpu_time_s(self.server_pids)
        client_before_s = self._client_time_s()
        result = work()
        client_s = self._client_time_s() - client_before_s
        self._wait_until_idle()  # followers apply a write after its response
        idle_s = self._idle_cores * (time.monotonic() - started)
        server_s = max(0.0, _cpu_time_s(self.server_pids) - server_before_s - idle_s)
        requests, entries = self._read_counters()
        return result, Cost(client_s, server_s, requests - requests_before, entries - entries_before)

    def _client_time_s(self) -> float:
        children = resource.getrusage(resource.RUSAGE_CHILDREN)
        return time.process_time() + children.ru_utime + children.ru_stime + _cpu_time_s(self.client_pids)

    def _wait_until_idle(self) -> None:
        for _ in range(_PAUSES_MAX):
            before_s = _cpu_time_s(self.server_pids)
            time.sleep(_PAUSE_S)
            if _cpu_time_s(self.server_pids) - before_s < _BUSY_CORES_MIN * _PAUSE_S:
                return

    def _read_counters(self) -> tuple[int, int]:
        """Return the requests that the nodes have served, and the length of the log."""
        requests = 0
        entries = 0
        for text in self._read_metrics():
            for route, count in _REQUEST_COUNTS.findall(text):
                if not route.startswith(_HOUSEKEEPING_ROUTES):
                    requests += int(float(count))
            (commit_index,) = _COMMIT_INDEX.findall(text)
            entries = max(entries, int(float(commit_index)))
        return requests, entries


def _cpu_time_s(pids: list[int]) -> float:
    """Read the processes' CPU clocks, because the ticks of ``/proc`` are too coarse for the cheapest ways."""
    return sum(time.clock_gettime(~pid << 3 | 2) for pid in pids)  # the ID that clock_getcpuclockid returns on Linux
