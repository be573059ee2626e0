"""Faults that strike just before or during an operation."""

from __future__ import annotations

import time
from collections.abc import Callable
from concurrent.futures import Future, wait
from dataclasses import dataclass

from raftfs import LocalCluster

FAULT_KINDS = ("kill-leader", "freeze-leader", "outage")


@dataclass(frozen=True)
class Fault:
    kind: str
    delay_s: float
    """From the start of the operation to the fault. With 0, the fault comes first."""
    duration_s: float

    def inject(self, cluster: LocalCluster, start_operation: Callable[[], Future[None]]) -> Future[None]:
        """Start the operation and the fault, and return when the cluster is healthy again."""
        victims = cluster.nodes if self.kind == "outage" else [cluster.leader()]
        if self.delay_s:
            running = start_operation()
            time.sleep(self.delay_s)
            self._begin(cluster, victims)
        else:
            self._begin(cluster, victims)
            running = start_operation()
        try:
            wait([running], self.duration_s)
        finally:
            self._end(cluster, victims)
        return running

    def _begin(self, cluster: LocalCluster, victims: list[str]) -> None:
        for node in victims:
            if self.kind == "kill-leader":
                cluster.kill(node)
            else:
                cluster.pause(node)

    def _end(self, cluster: LocalCluster, victims: list[str]) -> None:
        for node in victims:
            if self.kind == "kill-leader":
                cluster.start(node, wait=False)
            else:
                cluster.resume(node)
        cluster.wait_ready()
