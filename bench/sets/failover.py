"""The latency of a write through the frontend that starts just after the leader fails."""

import os
import signal
import statistics
import time
from typing import Final

from bench.results import Sample
from bench.run import Run, verify
from bench.workloads import SMALL_BYTES
from raftfs import Client
from raftfs.testing import LocalCluster

_FAULTS: Final = {
    "Write after the leader is killed": signal.SIGKILL,
    "Write after the leader freezes": signal.SIGSTOP,
}
_SETTLE_S: Final = 1.0  # lets the former leader rejoin before the next fault


def measure(run: Run) -> None:
    latencies_s: dict[str, list[float]] = {workload: [] for workload in _FAULTS}
    with LocalCluster(nodes=3, dir=run.directory / "raftfs") as cluster, cluster.client(direct=False) as client:
        for _ in run.rounds(run.options.failovers):
            for workload, fault in _FAULTS.items():
                latencies_s[workload].append(_fail_over(cluster, client, fault))
    for workload, values in latencies_s.items():
        run.record(workload, "s", "median", Sample(statistics.median(values)))
        run.record(workload, "s", "worst", Sample(max(values)))


def _fail_over(cluster: LocalCluster, client: Client, fault: signal.Signals) -> float:
    """Signal the leader, time one write, and bring the former leader back."""
    time.sleep(_SETTLE_S)
    leader, data = cluster.leader(), os.urandom(SMALL_BYTES)
    process = cluster.process(leader)
    assert process is not None
    client.write("/file", b"before the fault")
    started = time.perf_counter()
    if fault == signal.SIGSTOP:
        cluster.pause(leader)
    else:
        process.send(fault)
    client.write("/file", data)
    latency_s = time.perf_counter() - started
    verify(client.read("/file") == data, "an acknowledged write was lost")
    if fault == signal.SIGSTOP:
        cluster.resume(leader)
        cluster.wait_ready(leader)
    else:
        verify(process.wait_gone(30), f"{leader} did not exit")
        cluster.start(leader)
    return latency_s
