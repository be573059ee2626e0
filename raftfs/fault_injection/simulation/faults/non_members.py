"""Simulates non-members that connect to a peer port and send well-formed messages.

A non-member has an unknown name, is a removed member with its old data directory, or uses a member's name with another
data directory. The roster decides whether to admit it. If admitted, it sends the most harmful messages possible: it
acknowledges the leader's entries, confirms its leadership, grants every vote, and sends entries in a new term.
"""

from __future__ import annotations

import random
from collections.abc import Callable
from typing import Final

from raftfs.fault_injection.simulation.environment.event_loop import VirtualLoop
from raftfs.fault_injection.simulation.environment.network import SimulatedTransport
from raftfs.fault_injection.simulation.environment.node import Node
from raftfs.server.consensus import messages as m
from raftfs.server.consensus.log.entries import NO_OP

_STAYS_S: Final = (0.2, 2.0)
_SPEAKS_EVERY_S: Final = 0.005


class Strangers:
    def __init__(
        self, loop: VirtualLoop, nodes: dict[str, Node], rng: random.Random, trace: Callable[..., None]
    ) -> None:
        self._loop, self._nodes, self._rng, self._trace = loop, nodes, rng, trace

    def come(self, node: Node) -> None:
        transport = node.transport
        if not node.up or transport is None:
            return
        name, uuid, fresh = self._rng.choice(self._identities(transport))
        refused = transport.roster.admit(name, uuid, fresh)
        self._loop.seen["stranger: refused" if refused is not None else "stranger: let in"] += 1
        self._trace("stranger", name, uuid, "at", node.name, refused)
        if refused is None:
            until_s = self._loop.now_s + self._rng.uniform(*_STAYS_S)
            self._loop.call_soon(self._speak, node, transport, name, until_s, context=transport.process.context)

    def _identities(self, at: SimulatedTransport) -> list[tuple[str, str, bool]]:
        """Return (name, data directory UUID, is empty) for each kind of non-member. Members whose data directory is not
        yet known are omitted, because the first node that connects under such a name is admitted."""
        roster, other = at.roster, f"{self._rng.getrandbits(64):016x}"
        found = [("stranger", other, self._rng.random() < 0.5)]
        if roster.checks:
            book = roster.other_members
            found += [(name, other, self._rng.random() < 0.5) for name, record in book.items() if record.uuid]
            found += [
                (name, node.uuid, False)
                for name, node in self._nodes.items()
                if name != roster.me and name not in book and node.uuid
            ]
        return found

    def _speak(self, node: Node, transport: SimulatedTransport, name: str, until_s: float) -> None:
        if node.transport is not transport or self._loop.now_s > until_s:
            return
        for message in _lies(node):
            try:
                transport.on.message(name, message)
            except m.ProtocolViolation:
                return  # the receiver closes the connection
        later_s = self._loop.now_s + _SPEAKS_EVERY_S
        self._loop.call_at_world(
            later_s, self._speak, node, transport, name, until_s, context=transport.process.context
        )


def _lies(node: Node) -> list[m.Message]:
    """Return the messages that do the most harm to a node in its current state."""
    consensus = node.consensus
    journal, term = consensus._journal, consensus.term
    last, last_term = journal.last_index, journal.last_term
    if consensus.is_leader:
        asked = consensus._raft.reads._number
        return [m.AppendAck(term, 0, last, False), m.ProbeAck(term, asked)]
    entry = m.WireEntry(term + 1, NO_OP)
    return [
        m.PreVoteGrant(term + 1), m.VoteGrant(term), m.Append(term + 1, 0, last, last_term, last + 1, [entry])
    ]  # fmt: skip
