"""Simulates non-members that connect to a peer port and send well-formed messages.

A non-member has an unknown name, is a removed member with its old data directory, or uses a member's name with another
data directory. The roster decides whether to admit it. If admitted, it sends the most harmful messages possible: it
acknowledges the leader's entries, confirms its leadership, grants every vote, and sends entries in a new term.
"""

import random
from collections.abc import Callable
from typing import Final

from raftfs.server.consensus import messages as m
from raftfs.server.consensus.log.entries import NO_OP
from tests.fault_injection.simulation.environment.event_loop import SimLoop
from tests.fault_injection.simulation.environment.network import SimTransport
from tests.fault_injection.simulation.environment.node import SimNode

_CONNECTION_DURATION_S: Final = (0.2, 2.0)
_SEND_INTERVAL_S: Final = 0.005


class NonMemberInjector:
    def __init__(
        self, loop: SimLoop, nodes: dict[str, SimNode], rng: random.Random, trace: Callable[..., None]
    ) -> None:
        self._loop, self._nodes, self._rng, self._trace = loop, nodes, rng, trace

    def connect_as_non_member(self, node: SimNode) -> None:
        transport = node.transport
        if not node.up or transport is None:
            return
        name, uuid, fresh = self._rng.choice(self._non_member_identities(transport))
        rejection = transport.roster.admit(name, uuid, fresh)
        self._loop.event_counts["stranger: refused" if rejection is not None else "stranger: let in"] += 1
        self._trace("stranger", name, uuid, "at", node.name, rejection)
        if rejection is None:
            until_s = self._loop.now_s + self._rng.uniform(*_CONNECTION_DURATION_S)
            self._loop.call_soon(
                self._send_forged_messages, node, transport, name, until_s, context=transport.process.context
            )

    def _non_member_identities(self, transport: SimTransport) -> list[tuple[str, str, bool]]:
        """Return (name, data directory UUID, is empty) for each kind of non-member. Members whose data directory is not
        yet known are omitted, because the first node that connects under such a name is admitted."""
        roster, other = transport.roster, f"{self._rng.getrandbits(64):016x}"
        found = [("stranger", other, self._rng.random() < 0.5)]
        if roster.checks_uuids:
            members = roster.other_members
            found += [(name, other, self._rng.random() < 0.5) for name, record in members.items() if record.uuid]
            found += [
                (name, node.uuid, False)
                for name, node in self._nodes.items()
                if name != roster.me and name not in members and node.uuid
            ]
        return found

    def _send_forged_messages(self, node: SimNode, transport: SimTransport, name: str, until_s: float) -> None:
        if node.transport is not transport or self._loop.now_s > until_s:
            return
        for message in _forge_harmful_messages(node):
            try:
                transport.on.message(name, message)
            except m.ProtocolViolation:
                return  # the receiver closes the connection
        later_s = self._loop.now_s + _SEND_INTERVAL_S
        self._loop.call_at_loop_time(
            later_s, self._send_forged_messages, node, transport, name, until_s, context=transport.process.context
        )


def _forge_harmful_messages(node: SimNode) -> list[m.Message]:
    """Return the messages that do the most harm to a node in its current state."""
    consensus = node.consensus
    journal, term = consensus._journal, consensus.term
    last, last_term = journal.last_index, journal.last_term
    if consensus.is_leader:
        probe_number = consensus._raft.reads._last_number
        return [m.AppendAck(term, 0, last, False), m.ProbeAck(term, probe_number)]
    entry = m.WireEntry(term + 1, NO_OP)
    return [m.PreVoteGrant(term + 1), m.VoteGrant(term), m.Append(term + 1, 0, last, last_term, last + 1, [entry])]
