"""Slow disks and cold caches: at random among the other faults, and in a scenario that checks the reactions to them."""

import asyncio
import random
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import Final

from raftfs import limits
from raftfs.server.service.options import WriteOptions
from raftfs.server.service.service import Service
from raftfs.server.state.commands import Command, CommitFile
from tests.fault_injection.checkers.invariants import Violation
from tests.fault_injection.overrides import override
from tests.fault_injection.simulation.environment.disk_speed import (
    HARD_DISK,
    INSTANT,
    WORN_DISK,
    DiskSpeed,
    DiskTiming,
)
from tests.fault_injection.simulation.environment.event_loop import SimLoop
from tests.fault_injection.simulation.environment.node import SimNode
from tests.fault_injection.simulation.faults.schedule import FaultScheduler
from tests.fault_injection.simulation.workloads.bulk import BulkClient

_CACHE_CHANGE_PERIOD_S: Final = 1.0
_SETTLE_S: Final = 3.0
_PROBE_EXPIRY_S: Final = 1.0  # after which a member has noticed a change of its cache
_BURST_COMMANDS: Final = 16
_MEDIUM_ITEMS: Final = 40
_BURST_TIMEOUT_S: Final = 60.0
# A small write may wait for the admitted commands, and share its entry with the next ones.
_SMALL_WRITE_S_MAX: Final = 3 * limits.STATE_CHECKPOINT_S
_VERDICT_S: Final = limits.SLOW_LEADER_EVIDENCE_S + 10  # the median of the log writes needs a few seconds, too
_WRITE_PAUSE_S: Final = 0.5
_BULK_PROBABILITY: Final = 0.1  # for each of those pauses


def assign_disk(timing: DiskTiming, rng: random.Random) -> None:
    # A fast disk is rare, because its member wins most elections, and then prefetches nothing.
    (timing.speed,) = rng.choices((HARD_DISK, WORN_DISK, INSTANT), weights=(15, 4, 1))
    timing.is_cold = rng.random() < 0.8


async def change_caches(nodes: Mapping[str, SimNode], rng: random.Random) -> None:
    """Evict and fill page caches at random, also between a rehearsal and its command."""
    while True:
        await asyncio.sleep(rng.expovariate(1 / _CACHE_CHANGE_PERIOD_S))
        timing = rng.choice([*nodes.values()]).machine.disk.timing
        if rng.random() < 0.6:
            timing.evict_cache()
        else:
            timing.is_cold = False


def set_disks(nodes: Sequence[SimNode], speed: DiskSpeed, *, is_cold: bool = False) -> None:
    for node in nodes:
        node.machine.disk.timing.speed = speed
        node.machine.disk.timing.is_cold = is_cold


class SlowDiskScenario:
    """Runs in a healthy cluster, and may raise ``Violation``. It ends with a fault, from which the caller recovers."""

    def __init__(
        self,
        loop: SimLoop,
        nodes: Mapping[str, SimNode],
        faults: FaultScheduler,
        client: BulkClient,
        rng: random.Random,
    ) -> None:
        self._loop = loop
        self._nodes = [*nodes.values()]
        self._faults = faults
        self._client = client
        self._rng = rng

    async def run(self) -> None:
        await asyncio.sleep(_SETTLE_S)
        deletion = partial(self._client.build_deletion, limits.DELETED_COLD_KEYS_MAX)
        await self._check_burst(deletion, is_cold=True)
        await self._check_burst(deletion, is_cold=False)
        await self._check_burst(partial(self._client.build_deletion, _MEDIUM_ITEMS), is_cold=False)
        await self._check_leader_stays_among_equal_disks()
        await self._check_slow_leader_yields()

    def _find_leader(self) -> SimNode:
        leaders = [node for node in self._nodes if node.consensus.is_leader]
        if len(leaders) != 1:
            raise Violation("liveness", f"{len(leaders)} leaders long after the faults had stopped")
        return leaders[0]

    async def _check_burst(self, build: Callable[[], tuple[Command, list[str]]], *, is_cold: bool) -> None:
        """Many bulk commands arrive at once. All must succeed, and small writes must not queue behind them."""
        set_disks(self._nodes, HARD_DISK, is_cold=is_cold)
        leader = self._find_leader()
        for _ in range(_BURST_COMMANDS):  # by which the leader recognizes its hard disk
            await self._write_small_file(leader)
        await asyncio.sleep(_PROBE_EXPIRY_S)
        commands = [build()[0] for _ in range(_BURST_COMMANDS)]
        burst = asyncio.gather(*(leader.call(partial(_write, command)) for command in commands))
        while not burst.done():
            started_s = self._loop.now_s
            await self._write_small_file(leader)
            elapsed_s = self._loop.now_s - started_s
            if elapsed_s > _SMALL_WRITE_S_MAX:
                raise Violation("bulk commands delay no others", f"a small write took {elapsed_s:.1f} s")
            await asyncio.sleep(self._rng.random() * _WRITE_PAUSE_S)
        await burst

    async def _write_small_file(self, leader: SimNode) -> None:
        await leader.call(partial(_write, CommitFile("/small", 0, b"")))

    async def _check_leader_stays_among_equal_disks(self) -> None:
        set_disks(self._nodes, WORN_DISK)
        leader = self._find_leader()
        term = leader.consensus.term
        await self._keep_writing(_VERDICT_S)
        if leader.consensus.term != term:
            raise Violation("loyalty", f"{leader.name} gave up the leadership, although all disks are equally slow")
        self._loop.event_counts["slow leader: stays among equals"] += 1

    async def _check_slow_leader_yields(self) -> None:
        """The leader must hand over. In half of the runs, a fault strikes just as it does."""
        leader = self._find_leader()
        set_disks(self._nodes, self._rng.choice((INSTANT, HARD_DISK)))
        set_disks([leader], WORN_DISK)
        monitor = leader.service.slow_leader
        transfer = monitor._transfer_leadership
        has_begun = asyncio.Event()

        async def announce_and_transfer(to: str, own_s: float, theirs_s: float) -> None:
            has_begun.set()
            await transfer(to, own_s, theirs_s)

        override(monitor, _transfer_leadership=announce_and_transfer)
        writing = asyncio.ensure_future(self._keep_writing(_VERDICT_S + _SETTLE_S))
        try:
            await asyncio.wait_for(has_begun.wait(), _VERDICT_S)
        except TimeoutError:
            raise Violation("a slow leader yields", f"{leader.name} still leads after {_VERDICT_S:g} s") from None
        self._loop.event_counts["slow leader: hands over"] += 1
        if self._rng.random() < 0.5:
            await asyncio.sleep(self._rng.random() * WORN_DISK.log_write_s)
            self._faults.inject_fault()
        else:
            await asyncio.sleep(_SETTLE_S)
            if self._find_leader() is leader:
                raise Violation("a slow leader yields", f"{leader.name} failed to hand over, without any fault")
        await writing

    async def _keep_writing(self, duration_s: float) -> None:
        end_s = self._loop.now_s + duration_s
        while self._loop.now_s < end_s:
            if self._rng.random() < _BULK_PROBABILITY:
                await self._client.send_random_command()
            else:
                await self._client.write("/live")
            await asyncio.sleep(_WRITE_PAUSE_S)


async def _write(command: Command, service: Service) -> None:
    await service.proposer.write(command, WriteOptions(timeout_s=_BURST_TIMEOUT_S))
