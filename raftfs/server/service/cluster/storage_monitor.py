"""Reports this node's storage faults (see ``write_health``), and moves the leadership away from a node that has one.

A large write fails before it creates a log entry, so Raft's own check of the disk does not notice. The successor must
first pass a probe: if all disks are equally slow or broken, an election would only add to the trouble.
"""

import asyncio
import logging
import math
from typing import Final

from raftfs import limits
from raftfs.common.backoff import Backoff
from raftfs.common.disk.write_tracking import TrackedStorage
from raftfs.errors import RaftfsError, Unavailable
from raftfs.server.service.cluster.status import ClusterView
from raftfs.server.service.cluster.successors import Handicap, Succession
from raftfs.server.service.cluster.write_health import WriteHealth
from raftfs.server.service.context import ServiceContext

log = logging.getLogger(__name__)

STORAGE_PROBE_S_MAX: Final = 2.0  # for the probe of the member that is to take over the leadership
STORAGE_TRANSFER_PAUSE_S_MIN: Final = 5.0  # between two leadership transfers; doubles while they recur
STORAGE_TRANSFER_PAUSE_S_MAX: Final = 60.0


class StorageMonitor:
    def __init__(self, context: ServiceContext, cluster: ClusterView, succession: Succession) -> None:
        self._consensus = context.consensus
        self._transport = context.transport
        self._reader = context.reader
        self._spaces = {"chunk": context.chunk_space, "pack": context.space}
        self._clock = context.clock
        self._cluster = cluster
        self._succession = succession
        self.monitored: list[WriteHealth] = []
        self._log_space = context.space
        self._log_writes = 0  # as of the last round
        self._backoff = Backoff(STORAGE_TRANSFER_PAUSE_S_MIN, STORAGE_TRANSFER_PAUSE_S_MAX)
        self._last_transfer_s = -math.inf
        context.transport.set_handler("storage.probe", self._on_probe_request)

    def monitor(self, kind: str, storage: TrackedStorage) -> None:
        """Monitor the storage of one kind of file, "chunk" or "pack"."""
        self.monitored.append(WriteHealth(kind, storage))

    async def check_storage(self) -> None:
        log_writes = self._consensus.log_latency.write_count
        has_log_progress = log_writes != self._log_writes
        self._log_writes = log_writes
        for health in self.monitored:
            space = self._spaces[health.kind]
            health.run_round(is_disk_full=space.full, has_disk_progress=has_log_progress and space is self._log_space)
        faults = [health.fault or self._spaces[health.kind].fault for health in self.monitored]
        fault = "; ".join(filter(None, faults)) or None
        if fault == self._cluster.storage_fault:
            return
        self._cluster.storage_fault = fault
        self._consensus.leadership.set_storage_fault(fault is not None)
        if fault is None:
            self._cluster.has_healthy_data_node = False
            log.info("this node can store data again")
        else:
            log.error("%s. Until that is fixed, this node leads only if no other member can", fault)

    async def step_aside_if_faulty(self) -> None:
        """With a fault, find out whether another member can take over the requests and the leadership."""
        if self._cluster.storage_fault is None:
            return
        await self._cluster.query_peer_statuses()
        healthy = self._succession.choose(worst=Handicap.WRONG_CLOCK)
        witness = self._reader.placement().witness
        self._cluster.has_healthy_data_node = any(name != witness for name in healthy)
        if not self._should_transfer():
            return
        for name in healthy:
            if await self._passes_probe(name):
                await self._transfer_leadership(name)
                return

    def _should_transfer(self) -> bool:
        is_failing = any(health.is_failing for health in self.monitored)
        return is_failing and self._consensus.is_leader and not self._backoff.is_active

    async def _passes_probe(self, peer: str) -> bool:
        try:
            await self._transport.request(peer, "storage.probe", b"", timeout_s=STORAGE_PROBE_S_MAX)
        except RaftfsError:
            return False
        return True

    async def _on_probe_request(self, peer: str, payload: memoryview) -> bytes:
        try:
            async with asyncio.timeout(STORAGE_PROBE_S_MAX):
                for health in self.monitored:
                    if (error := await health.start_probe(write=not self._spaces[health.kind].full)) is not None:
                        raise Unavailable(f"this node cannot store data: {error}")
        except TimeoutError:
            raise Unavailable("this node's disk is slow") from None
        return b""

    async def _transfer_leadership(self, to: str) -> None:
        if any(health.is_stalled for health in self.monitored):
            # If the members share a disk, it has just resumed, which the next rounds show.
            await asyncio.sleep(limits.STORAGE_ROUND_S)
        if not self._should_transfer():
            return
        # A fault that load causes, such as too many open files, follows the leadership from member to member.
        now_s = self._clock.monotonic()
        if now_s - self._last_transfer_s > 2 * STORAGE_TRANSFER_PAUSE_S_MAX:
            self._backoff.reset()
        self._backoff.start()
        self._last_transfer_s = now_s
        log.warning("this node cannot store data: transferring the leadership to %s", to)
        await self._consensus.leadership.transfer_leadership(timeout_s=limits.SPACE_HAND_OVER_S_MAX, to=to)

    async def close(self) -> None:
        for health in self.monitored:
            await health.close()
