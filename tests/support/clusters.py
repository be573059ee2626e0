"""Real clusters for single tests, and helpers that wait for them to converge."""

import http.client
import signal
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from raftfs.testing import LocalCluster
from raftfs.testing.processes import raftfs_command, raftfs_environment
from tests.support.http_requests import status_of

WAIT_S_MAX = 240.0
"""The time limit for anything that a cluster must do on its own. It only bounds the test and measures nothing."""

_POLL_S_MIN = 0.02
_POLL_S_MAX = 0.2
_PAUSE_PER_CHECK_TIME = 5
_LOG_LINES = 40

SMALL_RESERVE_BYTES = 16 * 1024**2
"""A node's ``reserve_bytes``. Allocating the default of up to 1 GiB takes seconds if the test's files are in memory."""

FAST_HOUSEKEEPING: dict[str, Any] = {"backfill_period_s": 1.0, "collect_period_s": 1.0}
"""Background tasks that run often enough for a test to wait for them."""

NO_ELECTIONS: dict[str, Any] = {
    "times": {"heartbeat_ms": 100, "election_timeout_ms_min": 1500, "election_timeout_ms_max": 2500}
}
"""Long election timeouts, so that a busy machine causes no spontaneous election in tests that one could fail."""


@contextmanager
def run_cluster(dir: Path | None = None, nodes: int = 3, **options: Any) -> Iterator[LocalCluster]:
    """Run nodes and a frontend. If the test fails, print the tails of their logs."""
    with LocalCluster(nodes=nodes, dir=dir, **{**FAST_HOUSEKEEPING, **options}) as cluster:
        try:
            yield cluster
        except BaseException:
            for name in [*cluster.nodes, "frontend"]:
                print(f"--- log of {name} (pid {cluster.pid(name)})\n{cluster.log_tail(name, _LOG_LINES)}")
            raise


def run_raftfs(cluster: LocalCluster, *arguments: str, token: str | None = None) -> subprocess.CompletedProcess[str]:
    """Run the ``raftfs`` command against a cluster, by default with its administrator's token."""
    environment = raftfs_environment() | cluster.environment | ({} if token is None else {"RAFTFS_TOKEN": token})
    command = [*raftfs_command(), *arguments]
    return subprocess.run(command, env=environment, capture_output=True, text=True, timeout=120, check=False)


def wait_until[Value](what: str, check: Callable[[], Value], timeout_s: float = WAIT_S_MAX) -> Value:
    """Return the first truthy result of ``check``. On timeout, raise AssertionError with the last result."""
    deadline = time.monotonic() + timeout_s
    while True:
        started_s = time.monotonic()
        if value := check():
            return value
        assert time.monotonic() < deadline, f"waited {timeout_s:g} s for {what}; last seen: {value!r}"
        # Repeat expensive checks less often: querying three nodes every 20 ms takes half a core.
        pause_s = _PAUSE_PER_CHECK_TIME * (time.monotonic() - started_s)
        time.sleep(min(max(pause_s, _POLL_S_MIN), _POLL_S_MAX))


def verify_converged(cluster: LocalCluster) -> None:
    """Wait until all nodes have caught up, then assert that each disk holds every referenced chunk intact."""
    from tests.support.referenced_chunks import check_chunks  # imports the server, which the tests on Windows cannot

    wait_caught_up(cluster)
    numbers = {node: check_chunks(cluster.data_dir(node)) for node in cluster.nodes}
    print(f"settled: equal state hash everywhere, chunks on disk {numbers}")
    assert len(set(numbers.values())) == 1


def wait_caught_up(cluster: LocalCluster) -> None:
    """Wait until every node reports that all have applied the same log and lack no chunk. Assert equal state hashes."""
    seen: list[str] = []

    def is_converged() -> bool:
        views = {node: status_or_none(url) for node, url in cluster.node_urls.items()}
        seen[:] = [f"{node}: {_summarize(view)}" for node, view in views.items()]
        indices = {view["applied_index"] if view else None for view in views.values()}
        if len(indices) > 1 or not all(view and _all_caught_up(view) for view in views.values()):
            return False
        hashes = {node: view["state_hash"] for node, view in views.items() if view}
        assert len(set(hashes.values())) == 1, f"the states differ at index {indices}: {hashes}"
        return True

    try:
        wait_until("all nodes to be level", is_converged)
    except AssertionError as error:
        raise AssertionError(f"{error}; {seen}") from None


def status_or_none(url: str) -> dict[str, Any] | None:
    """Return one node's view of the cluster, or None while the node is still starting."""
    try:
        return status_of(url)
    except OSError, http.client.HTTPException:
        return None


def _all_caught_up(view: dict[str, Any]) -> bool:
    return all(
        member["reachable"] and member["lag"] == 0 and member["missing_chunks"] == 0 for member in view["members"]
    )


def _summarize(view: dict[str, Any] | None) -> str:
    keys = ("id", "reachable", "lag", "missing_chunks")
    return (
        "no answer"
        if view is None
        else f"applied {view['applied_index']} " + str([[member[key] for key in keys] for member in view["members"]])
    )


def kill_all(cluster: LocalCluster) -> None:
    """Send SIGKILL to all nodes at once, so that none sees another die first."""
    processes = [process for node in cluster.nodes if (process := cluster.process(node))]
    for process in processes:
        process.send(signal.SIGKILL)
    for process in processes:
        assert process.wait_gone(10)


def start_all(cluster: LocalCluster) -> None:
    for node in cluster.nodes:
        cluster.start(node, wait=False)
    cluster.wait_ready()
