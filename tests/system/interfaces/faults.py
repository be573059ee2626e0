"""Faults that strike just before or during an operation."""

import signal
import time
from collections.abc import Callable
from concurrent.futures import Future, wait
from dataclasses import dataclass
from typing import NamedTuple

from tests.support.clusters import wait_until
from tests.system.interfaces.deployment import WORKERS, Deployment


class _Switch(NamedTuple):
    """A fault whose victims are already chosen, so that it can begin without delay."""

    begin: Callable[[], object]
    end: Callable[[], object]


def _kill_leader(deployment: Deployment) -> _Switch:
    cluster = deployment.cluster
    leader = cluster.leader()
    return _Switch(lambda: cluster.kill(leader), lambda: cluster.start(leader, wait=False))


def _freeze_nodes(deployment: Deployment, nodes: list[str]) -> _Switch:
    cluster = deployment.cluster
    return _Switch(lambda: [cluster.pause(node) for node in nodes], lambda: [cluster.resume(node) for node in nodes])


def _kill_workers(deployment: Deployment) -> _Switch:
    """Kill all workers, because any of them may have the operation's connection."""
    servers = deployment.supervisors()
    victims = {worker for server in servers for worker in server.children()}

    def are_replaced() -> bool:
        return all(len(set(server.children()) - victims) == WORKERS for server in servers)

    return _Switch(
        lambda: [worker.send(signal.SIGKILL) for worker in victims], lambda: wait_until("new workers", are_replaced)
    )


def _freeze_workers(deployment: Deployment) -> _Switch:
    """Freeze one worker of each server."""
    victims = [server.children()[0] for server in deployment.supervisors()]
    return _Switch(
        lambda: [worker.send(signal.SIGSTOP) for worker in victims],
        lambda: [worker.send(signal.SIGCONT) for worker in victims],
    )


_FAULTS: dict[str, Callable[[Deployment], _Switch]] = {
    "kill-leader": _kill_leader,
    "freeze-leader": lambda deployment: _freeze_nodes(deployment, [deployment.cluster.leader()]),
    "outage": lambda deployment: _freeze_nodes(deployment, deployment.cluster.nodes),
    "kill-workers": _kill_workers,
    "freeze-workers": _freeze_workers,
}
FAULT_KINDS = tuple(_FAULTS)


@dataclass(frozen=True)
class Fault:
    kind: str
    delay_s: float
    """From the start of the operation to the fault. With 0, the fault comes first."""
    duration_s: float

    def inject(self, deployment: Deployment, start_operation: Callable[[], Future[None]]) -> Future[None]:
        """Start the operation and the fault, and return when the deployment is healthy again."""
        fault = _FAULTS[self.kind](deployment)
        running = None
        if self.delay_s:
            running = start_operation()
            time.sleep(self.delay_s)
        fault.begin()
        try:
            running = running or start_operation()
            wait([running], self.duration_s)
        finally:
            fault.end()
        deployment.cluster.wait_ready()
        return running
