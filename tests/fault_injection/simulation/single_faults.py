"""Single faults in an otherwise healthy cluster: a broken link, a dead or isolated leader, or a power cut.

With virtual time and no other faults, the correct reaction and its timing are known exactly.
"""

import asyncio
import random
from collections.abc import Callable, Coroutine, Sequence
from contextlib import closing
from typing import Any, Final

from raftfs.config import RaftTimes
from raftfs.server.consensus import messages as m
from raftfs.server.consensus.log.entries import encode_batch
from raftfs.server.consensus.log.term_file import TermFile
from tests.fault_injection.checkers.invariants import Violation
from tests.fault_injection.simulation.environment.event_loop import SimLoop
from tests.fault_injection.simulation.environment.network import SimNetwork
from tests.fault_injection.simulation.environment.node import SimNode

_SETTLE_S: Final = 3.0
_OBSERVATION_S: Final = 3.0
_BROKEN_LINK_S: Final = 1.5
_MINORITY_SIZE: Final = 2
_VOTING_SLOWNESS: Final = 300.0  # a write takes up to 0.6 s
_SLACK_S: Final = 0.1  # the time that a node may take to notice a deadline


class SingleFaultScenarios:
    """Scenarios for an idle cluster. ``run`` runs the named or a random one, and may raise ``Violation``."""

    def __init__(
        self,
        loop: SimLoop,
        nodes: dict[str, SimNode],
        network: SimNetwork,
        rng: random.Random,
        times: RaftTimes,
        trace: Callable[..., None],
    ) -> None:
        self._loop, self._nodes, self._network, self._rng, self._trace = loop, nodes, network, rng, trace
        self._election_timeout_min_s = times.election_timeout_ms_min / 1000
        self._election_timeout_max_s = times.election_timeout_ms_max / 1000

    async def run(self, named: str | None = None) -> None:
        self._network.notify_senders_of_broken_links()
        await asyncio.sleep(_SETTLE_S)
        scenarios = {
            "break_a_link": self._cut_leader_follower_link,
            "kill_the_leader": self._kill_the_leader,
            "silence_the_leader": self._isolate_the_leader,
            "crash_while_voting": self._crash_while_voting,
        }
        if len(self._nodes) > _MINORITY_SIZE + 2:
            scenarios["deliver_an_old_answer"] = self._deliver_a_stale_ack
        name = self._rng.choice(list(scenarios)) if named is None else named
        self._loop.event_counts[f"at rest: {name.replace('_', ' ')}"] += 1
        await scenarios[name]()

    async def check_leader_is_stable(self, members: Sequence[SimNode]) -> None:
        """Check that removed members that are still running do not disrupt the cluster."""
        self._network.notify_senders_of_broken_links()
        await asyncio.sleep(_SETTLE_S)
        before = {node.name: (node.consensus.term, node.consensus.leader_id) for node in members}
        self._loop.event_counts["at rest: removed members are quiet"] += len(members) < len(self._nodes)
        await asyncio.sleep(_OBSERVATION_S)
        after = {node.name: (node.consensus.term, node.consensus.leader_id) for node in members}
        if before != after or len(set(after.values())) != 1:
            raise Violation("loyalty", f"the members were {before}, and are {after}, without any fault")

    def _leader(self) -> SimNode:
        leaders = [node for node in self._nodes.values() if node.consensus.is_leader]
        if len(leaders) != 1:
            raise Violation("liveness", f"{len(leaders)} leaders long after the faults had stopped")
        return leaders[0]

    def _follower_names(self, leader: SimNode) -> list[str]:
        return [name for name in self._nodes if name != leader.name]

    async def _cut_leader_follower_link(self) -> None:
        """Cut the link between the leader and one follower, in one or both directions. The other followers still hear
        the leader, so it must remain the leader. No client writes meanwhile; otherwise the follower's log would be too
        stale to win an election anyway."""
        leader = self._leader()
        term, follower = leader.consensus.term, self._rng.choice(self._follower_names(leader))
        links = [(leader.name, follower), (follower, leader.name)]
        cut = links if self._rng.random() < 0.5 else links[:1]
        self._trace("one link cut", cut)
        self._network.partition_links(cut)
        self._network.break_connection(leader.name, follower)
        await asyncio.sleep(_BROKEN_LINK_S)
        self._network.heal_links(cut)
        await asyncio.sleep(0.5)
        if leader.consensus.term != term or not leader.consensus.is_leader:
            raise Violation("loyalty", f"{leader.name} lost its office to one broken link")

    async def _kill_the_leader(self) -> None:
        """Kill the leader. Its kernel closes its connections, so failover must beat the minimum election timeout."""
        leader = self._leader()
        term = leader.consensus.term
        leader.crash(power=False)
        await asyncio.sleep(self._election_timeout_min_s)
        others = [self._nodes[name] for name in self._follower_names(leader)]
        if not any(node.consensus.is_leader and node.consensus.term > term for node in others):
            raise Violation(
                "quick failover", f"no node leads {self._election_timeout_min_s:g} s after the death of {leader.name}"
            )
        leader.start()

    async def _isolate_the_leader(self) -> None:
        """Partition the leader in both directions. It must step down within the maximum election timeout, which the
        slow responses during the earlier faults may still extend."""
        leader = self._leader()
        timeout_s = leader.consensus._raft.context.contact_timeout_s
        cut = [link for name in self._follower_names(leader) for link in ((leader.name, name), (name, leader.name))]
        self._trace("leader silenced", leader.name)
        self._network.partition_links(cut)
        await asyncio.sleep(timeout_s + _SLACK_S)
        if leader.consensus.is_leader:
            raise Violation("check-quorum", f"{leader.name} leads on without a quorum")
        self._network.heal_links(cut)

    async def _crash_while_voting(self) -> None:
        """Start an election, and cut the voters' power around the time at which their slow disks store the votes. If
        the candidate has won, a majority must remember the term."""
        leader = self._leader()
        candidate = self._nodes[self._rng.choice(self._follower_names(leader))]
        voters = [self._nodes[name] for name in self._follower_names(candidate)]
        for voter in voters:
            assert voter.process is not None
            voter.process.slowness = _VOTING_SLOWNESS
        assert leader.process is not None
        leader.process.spawn(leader.consensus.leadership.transfer_leadership(timeout_s=1.0, to=candidate.name))
        await asyncio.sleep(self._rng.uniform(0, self._election_timeout_min_s))
        won_term = candidate.consensus.term if candidate.consensus.is_leader else 0
        for node in (*voters, candidate):
            node.crash(power=True)
        remembering = [node.name for node in self._nodes.values() if _stored_term(node) >= won_term]
        if 2 * len(remembering) <= len(self._nodes):
            raise Violation("durable votes", f"{candidate.name} won term {won_term}, which only {remembering} remember")
        for node in (*voters, candidate):
            node.start()
        await asyncio.sleep(_SETTLE_S)

    async def _deliver_a_stale_ack(self) -> None:
        """Deliver a follower's old acknowledgement after the leader was deposed, had its log overwritten, and was
        re-elected. The acknowledgement must not count. Needs five nodes, so that these two are a minority."""
        leader = self._leader()
        near, *far = self._rng.sample(self._follower_names(leader), len(self._nodes) - 1)
        self._network.partition_links([link for a in (leader.name, near) for b in far for link in ((a, b), (b, a))])
        await _append_empty_entries(leader, 8)
        await asyncio.sleep(_SLACK_S)
        stale_ack = m.AppendAck(leader.consensus.term, 1, self._nodes[near].consensus._journal.durable_index, False)
        await asyncio.sleep(2 * self._election_timeout_max_s)
        self._network.heal_links(self._network.cut_links)
        await asyncio.sleep(_SETTLE_S)
        current = self._leader()
        if current is not leader:
            await _run_in_node_process(
                current, current.consensus.leadership.transfer_leadership(timeout_s=1.0, to=leader.name)
            )
            await asyncio.sleep(_SLACK_S)
        if not leader.consensus.is_leader:
            return
        self._trace("old answer", near, leader.name)
        mute = [(leader.name, name) for name in (near, *far[1:])]
        self._network.partition_links(mute)
        await _append_empty_entries(leader, 1)
        self._network.inject_forged_message(near, leader.name, m.encode(stale_ack))
        await asyncio.sleep(_SLACK_S)
        self._network.heal_links(mute)


def _stored_term(node: SimNode) -> int:
    with closing(TermFile(node.machine.disk.root / "journal" / "term", read_only=True)) as file:
        return file.term


async def _run_in_node_process(node: SimNode, work: Coroutine[Any, Any, object]) -> None:
    assert node.process is not None
    await node.process.spawn(work)


async def _append_empty_entries(leader: SimNode, count: int) -> None:
    async def work() -> None:
        for _ in range(count):
            leader.consensus._raft.propose(encode_batch([]))
        leader.consensus._request_tick()

    await _run_in_node_process(leader, work())
