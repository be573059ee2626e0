"""Checks that the fault of one server costs no client a lease with the default TTL.

The scheduled faults overlap, and are shorter than a TTL, so this check injects its own into the recovered cluster. An
overloaded machine loses leases too. A loss therefore counts only if the other nodes kept committing writes quickly, and
if it happens again with the same fault.
"""

import asyncio
import math
import random
import signal
import statistics
import time
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from itertools import pairwise
from typing import Final, Literal, NamedTuple

from raftfs import limits
from raftfs.client import AsyncClient
from raftfs.common.thread_pool import to_thread
from raftfs.errors import LeaseLost, RaftfsError
from tests.fault_injection.nemesis.network import NamespaceNetwork
from tests.fault_injection.nemesis.observer import ClusterObserver
from tests.fault_injection.nemesis.servers import FRONTENDS, ServerProcesses
from tests.fault_injection.nemesis.trial import RECOVERY_S_MAX

_FAULT_S: Final = limits.LEASE_S_DEFAULT + 1
_COMMIT_GAP_S_MAX: Final = limits.LEASE_S_DEFAULT / 3  # a majority that pauses for longer is not healthy
_LATENCY_S_MAX: Final = 0.25  # nor is one whose median write takes longer
_WRITE_PAUSE_S: Final = 0.2
_WORKER_HEAD_START_S: Final = 2.0
_TRIES_MAX: Final = 4


class ServerFault(NamedTuple):
    action: Literal["freeze", "cut off", "kill"]
    role: Literal["follower", "leader", "frontend"]


_FAULTS: Final = tuple(
    ServerFault(action, role) for action in ("freeze", "cut off", "kill") for role in ("follower", "leader", "frontend")
)


class _Commits(NamedTuple):
    """The writes that succeeded during a fault."""

    longest_gap_s: float
    median_latency_s: float

    @property
    def are_healthy(self) -> bool:
        return self.longest_gap_s <= _COMMIT_GAP_S_MAX and self.median_latency_s <= _LATENCY_S_MAX

    def __str__(self) -> str:
        return f"commits took {self.median_latency_s:.2f} s, and paused for {self.longest_gap_s:.1f} s"


class LeaseAvailabilityCheck:
    """``log`` describes each injected fault with its result."""

    def __init__(
        self, servers: ServerProcesses, network: NamespaceNetwork, observer: ClusterObserver, seed: int
    ) -> None:
        self._servers = servers
        self._network = network
        self._observer = observer
        self._rng = random.Random(f"leases/{seed}")
        self._conclusive_tries = 0
        self.log: list[str] = []

    async def run(self, count: int) -> list[str]:
        """Inject a frozen follower and then random other faults, up to ``count`` in all. Return the complaints."""
        first, *others = _FAULTS
        self._rng.shuffle(others)
        for fault in [first, *others][:count]:
            if await self._costs_leases(fault):
                return [f"leases were lost twice although a majority was healthy: {self.log[-1]}"]
        if not self._conclusive_tries:
            return ["too few writes were committed during the fault of one server for a verdict on leases"]
        return []

    async def _costs_leases(self, fault: ServerFault) -> bool:
        has_lost = False
        for _ in range(_TRIES_MAX):
            victim = await self._pick_victim(fault)
            losers, commits = await self._hold_leases_during(fault, victim)
            result = f"the clients of {' '.join(losers)} lost their leases" if losers else "all leases were kept"
            self.log.append(f"{fault.action} {fault.role} {victim}: {result}; {commits}")
            for name in self._servers.names:
                await self._observer.wait_until_ready(name, RECOVERY_S_MAX)
            if losers and not commits.are_healthy:
                continue
            self._conclusive_tries += 1
            if not losers:
                return False
            if has_lost:
                return True
            has_lost = True
        return False

    async def _pick_victim(self, fault: ServerFault) -> str:
        if fault.role == "frontend":
            return self._rng.choice(FRONTENDS)
        leader = await self._observer.find_newest_leader()
        if fault.role == "leader" and leader is not None:
            return leader
        return self._rng.choice([node for node in self._servers.nodes if node != leader])

    async def _hold_leases_during(self, fault: ServerFault, victim: str) -> tuple[list[str], _Commits]:
        """Return the servers whose clients lost their leases, and how the other nodes fared."""
        async with AsyncExitStack() as stack:
            stack.enter_context(suppress(LeaseLost))
            leases = {}
            for name in self._servers.names:
                client = await stack.enter_async_context(self._client_that_prefers(name))
                holding = client.lease(f"/leases/{len(self.log)}/{name}", timeout=RECOVERY_S_MAX)
                leases[name] = await stack.enter_async_context(holding)
            await asyncio.sleep(self._rng.uniform(0, limits.LEASE_S_DEFAULT / 3))  # any moment between two renewals
            async with self._injected(fault, victim):
                commits = await self._measure_commits(victim)
                losers = [name for name, lease in leases.items() if lease.lost]
        return losers, commits

    def _client_that_prefers(self, first: str) -> AsyncClient:
        """Return a client with default settings, and either all frontends or all nodes as its endpoints."""
        names = FRONTENDS if first in FRONTENDS else self._servers.nodes
        return AsyncClient([self._servers.urls[name] for name in (first, *names)], **self._servers.client_options)

    async def _measure_commits(self, victim: str) -> _Commits:
        """Write to each healthy node separately, so that the result depends on neither failover nor forwarding."""
        times_s = [time.monotonic()]
        latencies_s: list[float] = []

        async def keep_writing(node: str) -> None:
            async with AsyncClient(self._servers.urls[node], direct=False, **self._servers.client_options) as client:
                while True:
                    sent_s = time.monotonic()
                    with suppress(RaftfsError):
                        await client.write(f"/leases/{node}", b"", parents=True, timeout=_COMMIT_GAP_S_MAX)
                        times_s.append(time.monotonic())
                        latencies_s.append(times_s[-1] - sent_s)
                    await asyncio.sleep(_WRITE_PAUSE_S)

        with suppress(TimeoutError):
            async with asyncio.timeout(_FAULT_S), asyncio.TaskGroup() as writers:
                for node in set(self._servers.nodes) - {victim}:
                    writers.create_task(keep_writing(node))
        times_s.append(time.monotonic())
        gap_s = max(later - earlier for earlier, later in pairwise(times_s))
        return _Commits(gap_s, statistics.median(latencies_s or [math.inf]))

    @asynccontextmanager
    async def _injected(self, fault: ServerFault, victim: str) -> AsyncIterator[None]:
        servers = self._servers
        async with AsyncExitStack() as healing:
            if fault.action == "kill":
                healing.callback(servers.start, victim)
                await to_thread(servers.kill, [victim])
            elif fault.action == "cut off":  # from the other servers, but not from its clients
                others = [name for name in servers.names if name != victim]
                drops = [drop for other in others for drop in ((victim, other), (other, victim))]
                await to_thread(self._network.add_drop_rules, drops)
                healing.push_async_callback(to_thread, self._network.remove_drop_rules, drops)
            else:
                healing.callback(servers.thaw, victim)
                servers.freeze(victim)
                if fault.role == "frontend":
                    # The workers resume first, or their supervisor would replace them for their silence.
                    healing.push_async_callback(asyncio.sleep, _WORKER_HEAD_START_S)
                    for worker in servers.workers(victim):
                        healing.callback(worker.send, signal.SIGCONT)
                        worker.send(signal.SIGSTOP)
            yield
