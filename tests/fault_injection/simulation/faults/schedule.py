"""The random fault schedule: the seed determines which faults occur, when, and for how long.

Each seed omits some kinds of faults and makes others frequent, because frequent faults hide rare ones, and many bugs
need several faults of one kind. The method names of the faults appear in coverage counts and in ``BugSpec.harm``.
Membership changes are in ``workloads.membership``. Corruption of the log or database is not simulated.
"""

import asyncio
import random
from collections.abc import Callable, Sequence
from typing import Final

from raftfs.server.consensus import messages as m
from raftfs.server.consensus.log.entries import NO_OP
from tests.fault_injection.simulation.environment.event_loop import SimLoop
from tests.fault_injection.simulation.environment.network import SimNetwork
from tests.fault_injection.simulation.environment.node import SimNode
from tests.fault_injection.simulation.faults.non_members import NonMemberInjector
from tests.fault_injection.simulation.workloads.client import SimClientNetwork

_SMALL_CLOCK_STEP_MS: Final = 10_000_000
_LARGE_CLOCK_STEP_MS: Final = 10_000_000_000
_ALL_CLOCKS_PROBABILITY: Final = 0.2  # the share of clock steps that affect every node


class FaultScheduler:
    """Injects random faults until ``run`` is cancelled. ``only`` restricts the kinds of faults."""

    def __init__(
        self,
        loop: SimLoop,
        nodes: dict[str, SimNode],
        network: SimNetwork,
        client_net: SimClientNetwork,
        rng: random.Random,
        trace: Callable[..., None],
        only: Sequence[str] = (),
        slowdowns: Sequence[float] = (),
    ) -> None:
        self._loop, self._nodes, self._network, self._client_net = loop, nodes, network, client_net
        self._rng, self._trace = rng, trace
        self._non_members = NonMemberInjector(loop, nodes, rng, trace)
        kinds = {
            self._break_wire: 6.0,
            self._cut_link: 3.0,
            self._partition: 2.0,
            self._isolate: 4.0,
            self._kill: 1.5,
            self._lose_power: 1.5,
            self._die_in_sync: 1.5,
            self._fail_sync: 0.5,
            self._restart_all: 1.0,
            self._pause: 2.0,
            self._fill_disk: 1.0,
            self._slow_down: 1.0,
            self._jump_wall: 1.0,
            self._drift: 0.5,
            self._transfer: 1.0,
            self._talk_nonsense: 0.5,
            self._depose: 1.0,
            self._starve: 1.0,
            self._strand: 0.5,
            self._come_as_a_stranger: 0.5,
        }
        self._fault_kinds = list(kinds)
        self._weights = [weight * rng.choice((0.0, 1.0, 1.0, 4.0)) for weight in kinds.values()]
        if only:
            chosen = {getattr(self, f"_{name}") for name in only}
            self._weights = [float(kind in chosen) for kind in kinds]
        elif not any(self._weights):
            self._weights = list(kinds.values())
        self._period_s = rng.choice((0.3, 0.8) if only else (0.1, 0.3, 0.8))
        network.delay_s = rng.choice((0.001, 0.005, 0.03))
        network.spike_probability = rng.choice((0.0, 0.0, 0.01, 0.05))
        client_net.response_loss_rate = rng.choice((0.0, 0.02, 0.1))
        slow_disks = slowdowns or rng.choice(((1.0,), (10.0,), (1.0, 10.0, 60.0)))
        for node in nodes.values():
            node.machine.slowness = rng.choice(slow_disks)

    async def run(self) -> None:
        while True:
            await asyncio.sleep(self._rng.expovariate(1 / self._period_s))
            self.inject_fault()

    def inject_fault(self) -> None:
        kind = self._rng.choices(self._fault_kinds, self._weights)[0]
        self._loop.event_counts[kind.__name__.strip("_").replace("_", " ")] += 1
        kind()

    def heal_all_faults(self) -> None:
        """End all faults and start all stopped nodes."""
        self._network.faults_ended = True
        self._loop.stall_probability = 0.0
        self._network.delay_s, self._network.spike_probability, self._client_net.response_loss_rate = 0.001, 0.0, 0.0
        self._network.heal_links(list(self._network.cut_links))
        for node in self._nodes.values():
            disk = node.machine.disk
            disk.full, disk.fail_next_sync, disk.syncs_until_crash = False, False, None
            node.machine.slowness = 1.0
            self._set_wall_clock_offset(node, 0)
            node.ensure_started()
            if node.process is not None:
                node.process.slowness = 1.0
                if node.process.paused:
                    node.process.resume()

    def _pick_leader(self) -> SimNode | None:
        leaders = [node for node in self._nodes.values() if node.up and node.consensus.is_leader]
        return self._rng.choice(leaders) if leaders else None

    def _pick_node_favoring_leader(self) -> SimNode:
        leader = self._pick_leader()
        if leader is not None and self._rng.random() < 0.6:
            return leader
        return self._rng.choice(list(self._nodes.values()))

    def _schedule_fault_undo(self, longest_s: float, undo: Callable[[], None], at_least_s: float = 0.0) -> None:
        if self._rng.random() < 0.6:
            longest_s *= 0.3  # with too many simultaneous faults, nothing is left to break
        self._loop.call_later(at_least_s + self._rng.uniform(0.01, longest_s), undo)

    def _pick_node_pair(self) -> tuple[str, str]:
        a, b = self._rng.sample(self._network.names, 2)
        return a, b

    def _break_wire(self) -> None:
        self._network.break_connection(*self._pick_node_pair())

    def _cut_temporarily(self, links: list[tuple[str, str]], at_least_s: float = 0.0) -> None:
        self._trace("cut", links)
        self._network.partition_links(links)
        self._schedule_fault_undo(3.0, lambda: self._network.heal_links(links), at_least_s)

    def _cut_link(self) -> None:
        a, b = self._pick_node_pair()
        self._cut_temporarily([(a, b), (b, a)] if self._rng.random() < 0.5 else [(a, b)])

    def _partition(self) -> None:
        names = list(self._network.names)
        self._rng.shuffle(names)
        at = self._rng.randrange(1, len(names))
        self._cut_temporarily([link for a in names[:at] for b in names[at:] for link in ((a, b), (b, a))])

    def _isolate(self) -> None:
        """Cut a node's incoming links, its outgoing links, or both."""
        name = self._pick_node_favoring_leader().name
        others = [other for other in self._network.names if other != name]
        deaf, mute = self._rng.choice(((True, False), (False, True), (True, True)))
        self._cut_temporarily([(other, name) for other in others if deaf] + [(name, other) for other in others if mute])

    def _talk_nonsense(self) -> None:
        """Deliver a message that no correct member would send. The receiver must ignore it and disconnect."""
        source, target = self._pick_node_pair()
        node = self._nodes[target]
        if not node.up:
            return
        log, term = node.consensus._journal, node.consensus.term
        last, last_term, number = log.last_index, log.last_term, self._rng.randrange(2**20)
        nonsense: list[m.Message] = [m.AppendAck(term, number, last + 1 + number, False)]
        if not node.consensus.is_leader:
            nonsense += [
                m.Append(term, number, 0, 0, last, []),
                m.Append(term, number, last, last_term, last, [m.WireEntry(term, b"\x03members")]),
                m.Append(term, number, last, last_term, last, [m.WireEntry(term + 1, NO_OP)]),
            ]
        raw = m.encode(self._rng.choice(nonsense)) if self._rng.random() < 0.8 else self._rng.randbytes(20)
        self._network.inject_forged_message(source, target, raw)

    def _come_as_a_stranger(self) -> None:
        self._non_members.connect_as_non_member(self._pick_node_favoring_leader())

    def _depose(self) -> None:
        """Partition the leader until the others elect a new one. Clients can still reach the old leader."""
        leader = self._pick_leader()
        if leader is not None and not self._network.cut_links:
            self._partition_leader(leader)

    def _partition_leader(self, leader: SimNode) -> None:
        others = [other for other in self._network.names if other != leader.name]
        links = [link for other in others for link in ((leader.name, other), (other, leader.name))]
        self._cut_temporarily(links, at_least_s=1.0)

    def _strand(self) -> None:
        """Like ``_depose``, but the old leader also loses power. After restarting, it has applied fewer entries than it
        once knew to be committed, and no other node has the tail of its log."""
        leader = self._pick_leader()
        if leader is not None and not self._network.cut_links:
            self._partition_leader(leader)
            self._loop.call_later(self._rng.uniform(0.1, 1.0), lambda: self._crash_and_restart(leader, power=True))

    def _starve(self) -> None:
        """Delay all messages from the leader to one follower for a long time, without closing the connection."""
        leader = self._pick_leader()
        if leader is not None and not self._network.cut_links:
            follower = self._rng.choice([name for name in self._network.names if name != leader.name])
            self._cut_temporarily([(leader.name, follower)], at_least_s=2.0)

    def _kill(self) -> None:
        self._crash_and_restart(self._pick_node_favoring_leader(), power=False)

    def _lose_power(self) -> None:
        self._crash_and_restart(self._pick_node_favoring_leader(), power=True)

    def _crash_and_restart(self, node: SimNode, *, power: bool) -> None:
        node.crash(power=power)
        self._schedule_fault_undo(1.5, node.ensure_started)

    def _restart_all(self) -> None:
        power = self._rng.random() < 0.7
        for node in self._nodes.values():
            self._crash_and_restart(node, power=power)

    def _die_in_sync(self) -> None:
        """Crash a node during one of its next fsync calls."""
        node = self._pick_node_favoring_leader()
        node.machine.disk.syncs_until_crash = self._rng.randrange(4)
        self._schedule_fault_undo(3.0, node.ensure_started)

    def _fail_sync(self) -> None:
        node = self._pick_node_favoring_leader()
        node.machine.disk.fail_next_sync = True
        self._schedule_fault_undo(3.0, node.ensure_started)

    def _pause(self) -> None:
        process = self._pick_node_favoring_leader().process
        if process is not None and not process.paused:
            self._trace("pause", process.name)
            process.pause()
            self._schedule_fault_undo(2.5, process.resume)

    def _slow_down(self) -> None:
        process = self._pick_node_favoring_leader().process
        if process is not None:
            process.slowness = self._rng.choice((5.0, 30.0, 100.0))
            self._schedule_fault_undo(4.0, lambda: setattr(process, "slowness", 1.0))

    def _fill_disk(self) -> None:
        disk = self._pick_node_favoring_leader().machine.disk
        self._trace("full disk")
        disk.full = True
        self._schedule_fault_undo(2.0, lambda: setattr(disk, "full", False))

    def _jump_wall(self) -> None:
        """Step one wall clock by hours or months, or all of them, as after a power failure without clock batteries."""
        max_step_ms = self._rng.choice((_SMALL_CLOCK_STEP_MS, _LARGE_CLOCK_STEP_MS))
        ahead_ms = self._rng.randint(-max_step_ms, max_step_ms)
        affects_all = self._rng.random() < _ALL_CLOCKS_PROBABILITY
        if affects_all:
            self._loop.event_counts["jump wall: all"] += 1
        for node in self._nodes.values() if affects_all else [self._pick_node_favoring_leader()]:
            self._set_wall_clock_offset(node, ahead_ms)

    def _set_wall_clock_offset(self, node: SimNode, ahead_ms: int) -> None:
        node.machine.wall_offset_ms = ahead_ms
        node.oracle.record_clock_offsets()

    def _drift(self) -> None:
        node = self._pick_node_favoring_leader()
        node.machine.clock_rate = self._rng.uniform(0.95, 1.05)
        if node.process is not None:
            node.process.set_clock_rate(node.machine.clock_rate)

    def _transfer(self) -> None:
        for node in self._nodes.values():
            if node.up and node.process is not None and node.consensus.is_leader:
                self._trace("transfer", node.name)
                node.process.spawn(node.consensus.leadership.transfer_leadership(timeout_s=1.0))
