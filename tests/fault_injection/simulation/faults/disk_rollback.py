"""Rolls simulated machines back to disk images that were taken while they were running.

Only rollbacks that the cluster guarantees to survive are injected: every other node knows a log position that the image
has not reached, and some other node still has everything that the machine loses. Several members may rejoin at once.
"""

import asyncio
import random
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from raftfs.server.consensus.messages import LogPosition
from raftfs.server.consensus.recovery.positions import is_rolled_back
from tests.fault_injection.simulation.checks.guarantees import Oracle
from tests.fault_injection.simulation.environment.event_loop import SimLoop
from tests.fault_injection.simulation.environment.node import SimNode

_SAFE_ROLLBACK_PROBABILITY: Final = 0.1  # used when no node lacks a committed entry


def _lacks_committed_entries(node: SimNode, other: SimNode) -> bool:
    return node.consensus._state.last_index < other.consensus.commit_index


@dataclass(frozen=True)
class _DiskImage:
    """A copy of a disk, with the node's term, last log entry, known log positions and chunks at that time."""

    directory: Path
    term: int
    last_entry: tuple[int, int]
    log_positions: list[LogPosition]
    chunks: set[bytes]


class DiskRollbackInjector:
    def __init__(
        self,
        loop: SimLoop,
        nodes: Mapping[str, SimNode],
        oracle: Oracle,
        rng: random.Random,
        trace: Callable[..., None],
    ) -> None:
        self._loop, self._nodes, self._oracle, self._rng, self._trace = loop, nodes, oracle, rng, trace
        self._period_s = rng.choice((0.02, 0.05, 0.15))
        self._images: dict[str, _DiskImage] = {}

    async def run(self) -> None:
        while True:
            await asyncio.sleep(self._rng.expovariate(1 / self._period_s))
            node = self._rng.choice(list(self._nodes.values()))
            if not node.up or node.rollback_status:
                continue
            if (image := self._images.get(node.name)) is None:
                self._take_disk_image(node)
            elif self._is_rollback_detectable(node, image) and (up_to_date := self._up_to_date_peers(node)):
                some_lag = any(other.up and _lacks_committed_entries(other, node) for other in self._other_nodes(node))
                if some_lag or self._rng.random() < _SAFE_ROLLBACK_PROBABILITY:
                    self._roll_back_to_disk_image(node, self._images.pop(node.name), up_to_date)

    def _take_disk_image(self, node: SimNode) -> None:
        state, disk = node.consensus._state, node.machine.disk
        self._images[node.name] = _DiskImage(
            disk.take_disk_image(), state.term, state.last_entry, node.log_positions.all(), disk.chunks.digests()
        )

    def _other_nodes(self, node: SimNode) -> list[SimNode]:
        return [other for other in self._nodes.values() if other is not node]

    def _is_rollback_detectable(self, node: SimNode, image: _DiskImage) -> bool:
        """Return True if all other nodes can tell that the disk image is stale, and no earlier rollback is undetected.
        Detecting an earlier rollback may need the log positions that ``node`` would lose with this one."""
        others = self._other_nodes(node)
        known = [other.log_positions.get(node.log_positions.own_key) for other in others]
        undetected = any(other.rollback_status == "undetected" for other in others)
        return not undetected and all(one and is_rolled_back(one, image.term, image.last_entry) for one in known)

    def _up_to_date_peers(self, node: SimNode) -> list[SimNode]:
        """Return the other nodes whose term and durable log are at least as new as those of ``node``."""
        state, found = node.consensus._state, []
        for other in self._other_nodes(node):
            if other.up and not other.rollback_status and other.consensus.term >= state.term:
                journal = other.consensus._journal
                durable = journal.durable_index
                if durable >= journal.first_index and (journal.term(durable), durable) >= state.last_entry:
                    found.append(other)
        return found

    def _roll_back_to_disk_image(self, node: SimNode, image: _DiskImage, up_to_date: list[SimNode]) -> None:
        self._loop.event_counts["rolled back: leader" if node.consensus.is_leader else "rolled back"] += 1
        self._trace("rolled back", node.name, image.term, image.last_entry)
        node.roll_back_disk(image.directory, image.log_positions)
        chunks = node.machine.disk.chunks
        for digest in sorted(chunks.digests() - image.chunks):
            if all(other.machine.disk.chunks.is_durable(digest) for other in self._other_nodes(node)):
                self._oracle.chunks.record_replica_loss(node, [digest])
                chunks.delete_or_corrupt_chunk(digest, delete=True)
        self._loop.call_later(self._rng.uniform(0.0, 0.2), node.ensure_started)
        if self._rng.random() < 0.5:  # the worst moment to lose the nodes that have the newest entries
            for peer in up_to_date:
                peer.crash(power=False)
                self._loop.call_later(self._rng.uniform(0.5, 2.0), peer.ensure_started)
