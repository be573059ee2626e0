"""Concurrent reads and writes of one file through different nodes must be linearizable."""

import http.client
import secrets
import threading
import time
from collections.abc import Callable

from raftfs.common.http import header_names
from raftfs.testing import LocalCluster
from tests.fault_injection.checkers import history as h
from tests.fault_injection.checkers.history import NEVER, Operation
from tests.fault_injection.checkers.linearizability import check, find_revision_violations
from tests.support.clusters import run_cluster, wait_until
from tests.support.http_requests import HttpResponse, get, put
from tests.support.write_ledger import classify


class _HistoryRecorder:
    """Runs clients of one file against several endpoints, and records their operations."""

    def __init__(self, endpoints: dict[str, str], path: str) -> None:
        self._endpoints, self._path = endpoints, path
        self.history: list[Operation] = []
        self._stop = threading.Event()
        self._failed: list[BaseException] = []
        self._lock = threading.Lock()

    def run(self, operations: int, meanwhile: Callable[[], None]) -> list[Operation]:
        """Run two readers and a writer per endpoint until ``meanwhile`` has returned and ``operations`` are
        recorded."""
        todo = [(self._write, endpoint) for endpoint in self._endpoints] + [
            (self._read, endpoint) for endpoint in self._endpoints
        ] * 2
        threads = [threading.Thread(target=self._repeat, args=one, daemon=True) for one in todo]
        for thread in threads:
            thread.start()
        try:
            meanwhile()
            wait_until("enough operations", lambda: self._failed or len(self.history) >= operations)
        finally:
            self._stop.set()
            for thread in threads:
                thread.join(60)
        assert not self._failed, self._failed
        return self.history

    def _repeat(self, step: Callable[[str, str], Operation | None], endpoint: str) -> None:
        try:
            while not self._stop.is_set():
                operation = step(endpoint, self._endpoints[endpoint])
                if operation is None:
                    time.sleep(0.02)
                    continue
                with self._lock:
                    self.history.append(operation)
                time.sleep(0.005)
        except BaseException as error:
            self._failed.append(error)

    def _write(self, endpoint: str, url: str) -> Operation | None:
        call, begin = h.Write(self._path, secrets.token_hex(8)), time.monotonic()
        try:
            response = put(url, self._path, call.value.encode())
        except ConnectionRefusedError:
            return None
        except OSError, http.client.HTTPException:
            return Operation(call, None, begin, NEVER, endpoint)
        outcome = classify(response)[0]
        if outcome == "refused":
            return None  # if its value is read anyway, the history is not linearizable
        if outcome == "unknown":
            return Operation(call, None, begin, NEVER, endpoint)
        result = h.CREATED if response.status == 201 else h.REPLACED
        return Operation(call, result, begin, time.monotonic(), endpoint, _revision(response))

    def _read(self, endpoint: str, url: str) -> Operation | None:
        begin = time.monotonic()
        try:
            response = get(url, self._path)
        except OSError, http.client.HTTPException:
            return None
        if response.status not in (200, 404):
            assert response.status in (503, 504), str(response)
            return None
        result = response.body.decode() if response.status == 200 else h.MISSING
        return Operation(h.Read(self._path), result, begin, time.monotonic(), endpoint, _revision(response))


def _revision(response: HttpResponse) -> int | None:
    text = response.headers.get(header_names.REVISION.lower())
    return None if text is None else int(text)


def _undisturbed(cluster: LocalCluster) -> None:
    pass


def _kill_and_freeze(cluster: LocalCluster) -> None:
    time.sleep(0.5)
    dead = cluster.leader()
    cluster.kill(dead)
    time.sleep(1)
    cluster.start(dead)
    frozen = cluster.leader()
    cluster.pause(frozen)
    time.sleep(1.5)
    cluster.resume(frozen)
    time.sleep(0.5)


def test_reads_and_writes_through_all_nodes_are_linearizable() -> None:
    with run_cluster() as cluster:
        endpoints = {**cluster.node_urls, "frontend": cluster.url}
        for fault in (_undisturbed, _kill_and_freeze):
            _check_linearizable(
                _HistoryRecorder(endpoints, f"/{fault.__name__}").run(400, lambda fault=fault: fault(cluster))
            )


def _check_linearizable(history: list[Operation]) -> None:
    reads = [one for one in history if isinstance(one.call, h.Read)]
    unknown = sum(not one.has_result for one in history)
    print(
        f"{len(history)} operations, {len(reads)} of them reads, {unknown} of unknown outcome: an order explains them"
    )
    assert reads
    verdict = check(history)
    assert verdict.linearizable, "\n".join(map(str, verdict.violations))
    assert not find_revision_violations(history)
    assert check(_with_a_stale_read(history)).violations, "the checker does not see a planted stale read"


def _with_a_stale_read(history: list[Operation]) -> list[Operation]:
    """Return the history followed by a write, and then a stale read that returns the value of the first write."""
    first = min((one for one in history if isinstance(one.call, h.Write) and one.has_result), key=lambda one: one.end)
    assert isinstance(first.call, h.Write)
    later = max(one.begin for one in history) + 1000
    last = Operation(h.Write(first.call.path, "the-last-one"), h.REPLACED, later, later + 1)
    return [*history, last, Operation(h.Read(first.call.path), first.call.value, later + 2, later + 3)]
