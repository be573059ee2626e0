"""A scenario in which disks stay nearly full, so that expendable history is pruned under long-lived readers.

It lasts longer than the real read window. Faults come in bursts, because a leader prunes only for a shortage that it
has watched for some time.
"""

import asyncio
import random
from collections.abc import Awaitable, Callable, Mapping
from typing import Final, Protocol

from raftfs import limits
from raftfs.server.state.version_tables.read_holds import load_read_holds
from tests.fault_injection.checkers.invariants import Violation
from tests.fault_injection.simulation.checks.guarantees import Oracle
from tests.fault_injection.simulation.environment.node import SimNode
from tests.fault_injection.simulation.faults.schedule import FaultScheduler
from tests.fault_injection.simulation.workloads.client import SimClient
from tests.fault_injection.simulation.workloads.long_reads import FILES, LongReader, RewritingClient

FAULT_KINDS: Final = ("kill", "lose_power", "restart_all", "depose", "isolate", "pause", "transfer", "break_wire")
"""Wrong clocks would suspend pruning, and on a disk that is completely full, readers yield."""
NODE_SETTINGS: Final = {"chunk_grace_s": 5.0, "collect_period_s": 6.0}

_DISK_BYTES: Final = 300 * 1024**2
# The history of less than a read window covers this shortfall, so only the protections limit pruning.
_FREE_BYTES: Final = _DISK_BYTES * (limits.DOCTOR_DISK_FREE_PERCENTS_MIN - 1) // 100
_HOLDING_READERS: Final = 4
_HOLDS_S: Final = 40.0  # within which they open their files
_OTHER_READERS: Final = 30
_BURST_S: Final = 1.5
_CALM_S: Final = (20.0, 80.0)
_LIVENESS_TIMEOUT_S: Final = 120


class ClientFactory(Protocol):
    def __call__[Client: SimClient](self, kind: type[Client], name: str, paths: list[str]) -> Client: ...


class ShortageScenario:
    def __init__(
        self,
        nodes: Mapping[str, SimNode],
        oracle: Oracle,
        faults: FaultScheduler,
        rng: random.Random,
        create_client: ClientFactory,
    ) -> None:
        self._nodes = [*nodes.values()]
        self._oracle = oracle
        self._faults = faults
        self._rng = rng
        self._create_client = create_client
        self._tasks: list[asyncio.Task[None]] = []

    async def run(self) -> None:
        writer = self._create_client(RewritingClient, "rewriter", FILES)
        await writer.create_bucket()
        for node in self._rng.sample(self._nodes, self._rng.randint(1, len(self._nodes))):
            node.keep_disk_at(_FREE_BYTES, _DISK_BYTES)
        self._start(writer.run)
        # These come first, because pruning reaches only the oldest versions.
        holders = [self._create_client(LongReader, f"holder{number}", FILES) for number in range(_HOLDING_READERS)]
        holding = [self._start(one.read_with_hold, after_s=self._rng.uniform(0, _HOLDS_S)) for one in holders]
        duration_s = limits.HISTORY_READ_S + _HOLDS_S
        for number in range(_OTHER_READERS):
            reader = self._create_client(LongReader, f"reader{number}", FILES)
            self._start(reader.read_without_hold, after_s=self._rng.uniform(0, duration_s))
        await self._inject_faults(duration_s)
        await self._await_pruning()
        for holder in holders:
            holder.stopped = True
        await asyncio.gather(*holding)
        for task in self._tasks:
            task.cancel()
        await asyncio.wait(self._tasks)
        await self._await_release_of_holds()

    def _start(self, work: Callable[[], Awaitable[None]], after_s: float = 0) -> asyncio.Task[None]:
        async def report_failure() -> None:
            await asyncio.sleep(after_s)
            try:
                await work()
            except Exception as error:
                self._oracle.fail(error)

        self._tasks.append(asyncio.ensure_future(report_failure()))
        return self._tasks[-1]

    async def _inject_faults(self, duration_s: float) -> None:
        while duration_s > 0:
            burst = asyncio.ensure_future(self._faults.run())
            await asyncio.sleep(_BURST_S)
            burst.cancel()
            self._faults.heal_all_faults()
            calm_s = self._rng.uniform(*_CALM_S)
            await asyncio.sleep(min(calm_s, duration_s))
            duration_s -= _BURST_S + calm_s

    async def _await_release_of_holds(self) -> None:
        for _ in range(_LIVENESS_TIMEOUT_S):
            await asyncio.sleep(1)
            if not any(node.service.reader.run_query(load_read_holds) for node in self._nodes if node.up):
                return
        raise Violation("holds end", f"a hold remains {_LIVENESS_TIMEOUT_S} s after its last renewal")

    async def _await_pruning(self) -> None:
        """Pruning must still make progress, although the oldest versions are held."""
        before = self._oracle.pruned_for_space_until
        for _ in range(_LIVENESS_TIMEOUT_S):
            await asyncio.sleep(1)
            if self._oracle.pruned_for_space_until > before:
                return
        raise Violation("a shortage is relieved", f"no expendable history was pruned for {_LIVENESS_TIMEOUT_S} s")
