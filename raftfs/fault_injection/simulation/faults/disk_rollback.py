"""Rolls simulated machines back to disk images that were taken while they were running.

Only rollbacks that the cluster guarantees to survive are injected: every other node knows a log position that the image
has not reached, and some other node still has everything that the machine loses. Several members may rejoin at once.
"""

from __future__ import annotations

import asyncio
import random
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from raftfs.fault_injection.simulation.checks.guarantees import Judge
from raftfs.fault_injection.simulation.environment.event_loop import VirtualLoop
from raftfs.fault_injection.simulation.environment.node import Node
from raftfs.server.consensus.messages import Position
from raftfs.server.consensus.recovery.positions import is_behind

_HARMLESS: Final = 0.1  # used when no node lacks a committed entry


def _lacks_committed(node: Node, other: Node) -> bool:
    return node.consensus._state.last_index < other.consensus.commit_index


@dataclass(frozen=True)
class _Image:
    """A copy of a disk, with the node's term, last log entry, known log positions and chunks at that time."""

    directory: Path
    term: int
    last_entry: tuple[int, int]
    positions: list[Position]
    chunks: set[bytes]


class Restorer:
    def __init__(
        self, loop: VirtualLoop, nodes: Mapping[str, Node], judge: Judge, rng: random.Random, trace: Callable[..., None]
    ) -> None:
        self._loop, self._nodes, self._judge, self._rng, self._trace = loop, nodes, judge, rng, trace
        self._period_s = rng.choice((0.02, 0.05, 0.15))
        self._images: dict[str, _Image] = {}

    async def run(self) -> None:
        while True:
            await asyncio.sleep(self._rng.expovariate(1 / self._period_s))
            node = self._rng.choice(list(self._nodes.values()))
            if not node.up or node.rolled_back:
                continue
            if (image := self._images.get(node.name)) is None:
                self._take(node)
            elif self._is_detectable(node, image) and (holders := self._holders(node)):
                some_lag = any(other.up and _lacks_committed(other, node) for other in self._others(node))
                if some_lag or self._rng.random() < _HARMLESS:
                    self._restore(node, self._images.pop(node.name), holders)

    def _take(self, node: Node) -> None:
        state, disk = node.consensus._state, node.machine.disk
        self._images[node.name] = _Image(
            disk.take_image(), state.term, state.last_entry, node.positions.all(), disk.chunks.digests()
        )

    def _others(self, node: Node) -> list[Node]:
        return [other for other in self._nodes.values() if other is not node]

    def _is_detectable(self, node: Node, image: _Image) -> bool:
        """Return True if all other nodes can tell that the image is stale, and no other rollback is still undetected.
        Detecting such a rollback may depend on the log positions that ``node`` would forget."""
        others = self._others(node)
        known = [other.positions.get(node.positions.own) for other in others]
        undetected = any(other.rolled_back == "undetected" for other in others)
        return not undetected and all(one and is_behind(one, image.term, image.last_entry) for one in known)

    def _holders(self, node: Node) -> list[Node]:
        """Return the other nodes whose term and durable log are at least as new as those of ``node``."""
        state, found = node.consensus._state, []
        for other in self._others(node):
            if other.up and not other.rolled_back and other.consensus.term >= state.term:
                journal = other.consensus._journal
                durable = journal.durable_index
                if durable >= journal.first_index and (journal.term(durable), durable) >= state.last_entry:
                    found.append(other)
        return found

    def _restore(self, node: Node, image: _Image, holders: list[Node]) -> None:
        self._loop.seen["rolled back: leader" if node.consensus.is_leader else "rolled back"] += 1
        self._trace("rolled back", node.name, image.term, image.last_entry)
        node.roll_back(image.directory, image.positions)
        chunks = node.machine.disk.chunks
        for digest in sorted(chunks.digests() - image.chunks):
            if all(other.machine.disk.chunks.holds(digest) for other in self._others(node)):
                self._judge.chunks.take(node, [digest])
                chunks.lose(digest, whole=True)
        self._loop.call_later(self._rng.uniform(0.0, 0.2), node.start_again)
        if self._rng.random() < 0.5:  # the worst moment to lose the nodes that have the newest entries
            for holder in holders:
                holder.crash(power=False)
                self._loop.call_later(self._rng.uniform(0.5, 2.0), holder.start_again)
