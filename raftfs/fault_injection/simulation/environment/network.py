"""The simulated network between members, with TCP-like connections that can be slow, break, hang or be partitioned.

Like ``PeerTransport``, each member dials every other member and sends only on its outgoing connections. A connection
neither loses nor reorders messages. When it breaks, messages in flight are lost or arrive late: possibly twice, or
after messages on the next connection. Each end notices the break at a different time, the receiver possibly never.
While a direction is cut, messages wait, as with TCP retransmission, until the cut heals or the sender times out.
"""

from __future__ import annotations

import asyncio
import random
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass

import msgspec

from raftfs.errors import RaftfsError, Unavailable
from raftfs.fault_injection.checkers.invariants import Violation
from raftfs.fault_injection.simulation.environment.event_loop import Process, ProcessEnded, VirtualLoop
from raftfs.limits import PEER_FRAME_BYTES_MAX
from raftfs.net.decoding import UNDECODABLE
from raftfs.server.consensus import messages as m
from raftfs.server.consensus.transport.link_state import LinkState
from raftfs.server.consensus.transport.peer_port import Callbacks
from raftfs.server.consensus.transport.roster import Roster
from raftfs.server.consensus.transport.rpc import Handler

IN_FLIGHT_BYTES = 1024
"""A leader sends entries to a follower only while fewer bytes than this are unacknowledged."""
_REDIAL_S = (0.02, 0.5)
_REFUSED_REDIAL_S = 1.0
_TICK_S = 1e-6  # the minimum time between two messages on a connection, which fixes their order
_SMALL_BYTES = 64
_LOOK_S = 0.1
_GIVE_UP_S = 10.0  # how long a sender waits for TCP acknowledgements

_FATES = {
    (True, False): "lost",
    (True, True): "out of order",
    (False, True): "twice",
    (False, False): "in time, though its connection broke",
}
"""Maps (dropped from its connection, delivered late) to the event name for a message on a broken connection."""

Trace = Callable[..., None]


class _Frame(bytes):
    """An encoded message. ``size`` counts only the bytes that flow control covers. It excludes the members' log
    positions and the part of an entry that exceeds the window, because an entry is never split."""

    size: int

    @classmethod
    def of(cls, message: m.Message) -> _Frame:
        frame = cls(m.encode(message))
        frame.size = len(frame)
        if isinstance(message, m.Append):
            frame.size -= sum(max(0, len(entry.data) - IN_FLIGHT_BYTES) for entry in message.entries)
            if message.positions:
                frame.size -= len(msgspec.msgpack.encode(message.positions))
        return frame


class Wire:
    """A one-way connection from a sender to a receiver."""

    def __init__(self, source: SimulatedTransport, target: SimulatedTransport, number: int) -> None:
        self.source, self.target, self.number = source, target, number
        self.known = target.peers.get(source.name)
        self.open = True
        self.source_closed = asyncio.Event()
        self.last_s = 0.0
        self.waiting: list[_Frame] = []  # delivered when the cut heals
        self.flying: dict[int, tuple[asyncio.TimerHandle, _Frame]] = {}
        self.sent = 0

    def bytes_on_the_way(self) -> int:
        """Return the bytes that were sent but have not arrived, excluding heartbeats and other small messages."""
        return sum(raw.size for raw in self.waiting if raw.size > _SMALL_BYTES) + sum(
            raw.size for _, raw in self.flying.values() if raw.size > _SMALL_BYTES
        )


class Network:
    """The connections, cuts and delays between all members. A message normally takes at most ``delay_s``."""

    def __init__(self, loop: VirtualLoop, names: Sequence[str], rng: random.Random, trace: Trace) -> None:
        self.loop, self.names, self._trace = loop, list(names), trace
        self.delay_s = 0.002
        self.spike = 0.0
        """The probability that a message is delayed by up to half a second."""
        self.late = 0.5
        """The probability that a message in flight on a breaking connection arrives late or twice."""
        self.calm = False  # if True, messages never arrive late or twice
        self.members: dict[str, SimulatedTransport] = {}
        self.cut: set[tuple[str, str]] = set()
        self._seed = rng.random()
        self._rngs: dict[tuple[str, str], random.Random] = {}
        self._numbers = 0
        self.in_flight_bytes_max = 2**30
        self.on_violation: Callable[[Exception], None] = lambda _error: None

    def rng(self, source: str, target: str) -> random.Random:
        known = self._rngs.get((source, target))
        if known is None:
            known = self._rngs[source, target] = random.Random(f"{self._seed} {source} {target}")
        return known

    def cut_off(self, links: Iterable[tuple[str, str]]) -> None:
        links = set(links)
        one_way = any((target, source) not in links for source, target in links)
        self.loop.seen["network: cut one way" if one_way else "network: cut both ways"] += 1
        self.cut |= links

    def mend(self, links: Iterable[tuple[str, str]]) -> None:
        """End the cuts on these links, and deliver the messages that were held back."""
        self.cut -= set(links)
        for wire in [wire for member in self.members.values() for wire in member.wires.values()]:
            if wire.waiting and self.passes(wire.source.name, wire.target.name):
                waiting, wire.waiting = wire.waiting, []
                for raw in waiting:
                    self._schedule(wire, raw)

    def passes(self, source: str, target: str) -> bool:
        return (source, target) not in self.cut

    def way_s(self, source: str, target: str) -> float:
        rng = self.rng(source, target)
        if rng.random() < self.spike:
            self.loop.seen["message: very late"] += 1
            return rng.uniform(0.01, 0.5)
        return 0.0001 + rng.random() * self.delay_s

    def break_wire(self, source: str, target: str) -> None:
        member = self.members.get(source)
        wire = None if member is None else member.wires.get(target)
        if wire is not None:
            self._trace("break", source, target)
            self._drop_in_flight(wire)
            self._close(wire)

    def settle(self) -> None:
        """Make all senders notice their broken connections now."""
        for member in self.members.values():
            for wire in member.wires.values():
                if not wire.open or wire.target.incoming.get(member.name) is not wire:
                    wire.open = False
                    self._notify_sender(wire, 0.0)

    def slip_in(self, source: str, target: str, raw: bytes) -> None:
        """Deliver forged bytes as if ``source`` had sent them. If the receiver rejects them, the connection breaks."""
        member = self.members.get(source)
        wire = None if member is None else member.wires.get(target)
        if wire is not None and wire.open:
            self.loop.call_soon(self._deliver_forged, wire, raw, context=wire.target.process.context)

    def _deliver_forged(self, wire: Wire, raw: bytes) -> None:
        try:
            message = m.decode(raw)
            self._trace("nonsense", wire.source.name, wire.target.name, describe(message))
            wire.target.on.message(wire.source.name, message)
        except (m.ProtocolViolation, *UNDECODABLE):
            self._drop_in_flight(wire)
            self._close(wire)

    def process_died(self, dead: SimulatedTransport, *, power: bool) -> None:
        """Close a dead process's connections after its last messages. With ``power``, the machine has lost power and
        closes nothing, so its peers must time out."""
        del self.members[dead.name]
        for peer in dead.wires:
            wire = dead.wires[peer]
            if power:
                self._drop_in_flight(wire)
            else:
                self._notify_receiver(wire)
        for member in self.members.values():
            to_dead = member.wires.get(dead.name)
            if to_dead is not None and to_dead.target is dead:
                to_dead.open = False
                wait_s = self.rng(member.name, dead.name).uniform(0.05, 3.0) if power else 0.0
                self._notify_sender(to_dead, wait_s)

    def dial(self, source: SimulatedTransport, peer: str) -> bool:
        """Open a connection. Return False if the peer is unreachable or the handshake fails."""
        target = self.members.get(peer)
        if (
            target is None
            or target.process.paused
            or not (self.passes(source.name, peer) and self.passes(peer, source.name))
        ):
            return False
        if not self.greet(source, target):
            return False
        self._exchange_positions(source, target)
        self._numbers += 1
        wire = Wire(source, target, self._numbers)
        source.wires[peer] = wire
        old = target.incoming.get(source.name)
        target.incoming[source.name] = wire
        if old is not None and old.open:
            self._drop_in_flight(old)
            old.open = False
        self._trace("connect", source.name, peer)
        return True

    def greet(self, source: SimulatedTransport, target: SimulatedTransport) -> bool:
        """Simulate the exchange of ``PeerHello`` and ``PeerWelcome``. Return False if either side rejects the other."""
        refused = target.roster.admit(source.name, source.roster.uuid, source.roster.fresh())
        if refused is None:
            refused = source.roster.admit(target.name, target.roster.uuid, target.roster.fresh())
            source.roster.learn(target.roster.index, target.roster.configuration)
        source.refused[target.name] = refused
        if refused is not None:
            self.loop.seen["members: refused"] += 1
            self._trace("refused", source.name, target.name, refused)
        return refused is None and target.name in source.peers and source.name in target.peers

    def _exchange_positions(self, source: SimulatedTransport, target: SimulatedTransport) -> None:
        """Exchange the log positions that the handshake carries, each in the context of its receiver's process."""
        ours, theirs = source.roster.positions, target.roster.positions
        if (position := ours.get(theirs.own)) is not None:
            with suppress(ProcessEnded):  # the receiver may die while it writes its rejoin file
                target.process.context.copy().run(theirs.merge, [position])
        ours.merge(theirs.all())

    def leave(self, member: SimulatedTransport, peer: str) -> None:
        """Close the connections between ``member`` and ``peer`` in both directions."""
        self._trace("leaves", member.name, peer)
        wire = member.wires.pop(peer, None)
        if wire is not None:
            self._drop_in_flight(wire)
            wire.open = False
            wire.source_closed.set()
            self._notify_receiver(wire)
            self.loop.call_soon(member.on.disconnected, peer)
        wire = member.incoming.pop(peer, None)
        if wire is not None:
            self._drop_in_flight(wire)
            wire.open = False
            self._notify_sender(wire, 0.0)

    def send(self, wire: Wire, raw: _Frame) -> None:
        if not wire.open:
            return  # the sender has not yet noticed that the connection is broken
        if raw.size > _SMALL_BYTES and wire.bytes_on_the_way() > self.in_flight_bytes_max:
            self.on_violation(
                Violation(
                    "bounded flow", f"{wire.bytes_on_the_way()} bytes from {wire.source.name} to {wire.target.name}"
                )
            )
        if not self.passes(wire.source.name, wire.target.name):
            wire.waiting.append(raw)
            if len(wire.waiting) == 1:
                self.loop.call_at_world(
                    self.loop.now_s + _GIVE_UP_S, self._give_up, wire, context=wire.source.process.context
                )
            return
        self._schedule(wire, raw)

    def _give_up(self, wire: Wire) -> None:
        if wire.waiting and wire.open:
            self._drop_in_flight(wire)
            self._close(wire)

    def _schedule(self, wire: Wire, raw: _Frame) -> None:
        arrives = max(wire.last_s + _TICK_S, self.loop.now_s + self.way_s(wire.source.name, wire.target.name))
        wire.last_s = arrives
        wire.sent += 1
        timer = self.loop.call_at_world(
            arrives, self._arrive, wire, wire.sent, raw, context=wire.target.process.context
        )
        wire.flying[wire.sent] = (timer, raw)

    def _arrive(self, wire: Wire, number: int, raw: bytes) -> None:
        wire.flying.pop(number, None)
        self._deliver(wire, raw)

    def _deliver(self, wire: Wire, raw: bytes) -> None:
        if wire.target.peers.get(wire.source.name) is not wire.known:
            return  # the sender was removed, or replaced by another data directory
        message = m.decode(raw)
        self._trace("message", wire.source.name, wire.target.name, describe(message))
        try:
            wire.target.on.message(wire.source.name, message)
        except m.ProtocolViolation as error:
            self.on_violation(
                Violation("members speak correctly", f"{wire.source.name} to {wire.target.name}: {error}")
            )

    def _drop_in_flight(self, wire: Wire) -> None:
        """Decide for each message in flight whether it is lost, on time, late and out of order, or duplicated."""
        rng = self.rng(wire.source.name, wire.target.name)
        wire.waiting = []
        for number in list(wire.flying):
            timer, raw = wire.flying[number]
            gone = rng.random() < 0.8
            if gone:
                timer.cancel()
                del wire.flying[number]
            late = not self.calm and rng.random() < self.late
            self.loop.seen[f"message: {_FATES[gone, late]}"] += 1
            if late:
                late_s = self.loop.now_s + rng.uniform(0.0, 1.0)
                self.loop.call_at_world(late_s, self._deliver, wire, raw, context=wire.target.process.context)

    def _close(self, wire: Wire) -> None:
        wire.open = False
        rng = self.rng(wire.source.name, wire.target.name)
        half_open = rng.random() < 0.3 and not self.calm
        self.loop.seen["connection: half open"] += half_open
        self._notify_sender(wire, rng.uniform(0.5, 4.0) if half_open else 0.0)
        if rng.random() < 0.8 and self.passes(wire.source.name, wire.target.name):
            self._notify_receiver(wire)

    async def ask(self, source: SimulatedTransport, peer: str, kind: str, payload: bytes) -> bytes:
        """Send a non-Raft request and return the response. Both wait while their link is cut. Raise ``Unavailable`` if
        the peer is unreachable or dies."""
        await asyncio.sleep(self.way_s(source.name, peer))
        target = self.members.get(peer)
        if target is None or kind not in target.handlers or not self.greet(source, target):
            raise Unavailable(f"{peer} cannot be reached")
        answer: asyncio.Future[bytes] = self.loop.create_future()
        await self._until_mended(source.name, peer)
        if self.members.get(peer) is target:
            target.process.spawn(self._serve(source, target, kind, payload, answer))
        while not answer.done():
            await asyncio.wait([answer], timeout=_LOOK_S)
            if self.members.get(peer) is not target:
                raise Unavailable(f"{peer} went away")
        return answer.result()

    async def _until_mended(self, source: str, target: str) -> None:
        while not self.passes(source, target):  # noqa: ASYNC110  # healing a cut sets no event
            await asyncio.sleep(_LOOK_S)

    async def _serve(
        self, source: SimulatedTransport, target: SimulatedTransport, kind: str, payload: bytes,
        answer: asyncio.Future[bytes],
    ) -> None:  # fmt: skip
        try:
            done: bytes | RaftfsError = await target.handlers[kind](source.name, memoryview(payload))
        except RaftfsError as error:
            done = error
        except Exception as error:
            done = RaftfsError(f"internal error: {type(error).__name__}")  # as BulkServer reports it
        await self._until_mended(target.name, source.name)
        when = self.loop.now_s + self.way_s(target.name, source.name)
        self.loop.call_at_world(when, _answer, answer, done, context=source.process.context)

    def _notify_sender(self, wire: Wire, wait_s: float) -> None:
        source = wire.source
        if not self.passes(wire.target.name, source.name):
            wait_s += self.rng(source.name, wire.target.name).uniform(0.5, 4.0)
        when = self.loop.now_s + wait_s + self.way_s(wire.target.name, source.name)
        self.loop.call_at_world(when, source.closed, wire, context=source.process.context)

    def _notify_receiver(self, wire: Wire) -> None:
        target = wire.target
        if self.passes(wire.source.name, target.name):
            when = max(wire.last_s + _TICK_S, self.loop.now_s + self.way_s(wire.source.name, target.name))
            self.loop.call_at_world(when, target.lost, wire, context=target.process.context)


@dataclass
class Peer:
    """A member's record of a peer. ``uuid`` identifies the data directory that the configuration binds to its name."""

    uuid: str
    dialing: asyncio.Task[None]


class SimulatedTransport:
    """The simulated replacement for one member's ``PeerTransport``."""

    def __init__(self, network: Network, roster: Roster, process: Process) -> None:
        self._network, self.name, self.roster, self.process = network, roster.me, roster, process
        self.peers: dict[str, Peer] = {}
        self.refused: dict[str, str | None] = {}
        self.on = Callbacks()
        self.wires: dict[str, Wire] = {}
        self.incoming: dict[str, Wire] = {}
        self.handlers: dict[str, Handler] = {}
        self._rng = process.rng

    async def start(self) -> None:
        self._network.members[self.name] = self
        self.roster.on_change = self._follow
        self._follow()

    def _follow(self) -> None:
        """Connect to all members in the roster, and disconnect from all other nodes."""
        book = self.roster.other_members
        for name, peer in list(self.peers.items()):
            record = book.get(name)
            if record is None or peer.uuid not in ("", record.uuid):
                del self.peers[name]
                peer.dialing.cancel()
                self._network.leave(self, name)
            else:
                peer.uuid = record.uuid
        for name, record in book.items():
            if name not in self.peers:
                self.peers[name] = Peer(record.uuid, self.process.spawn(self._keep_dialing(name)))

    async def _keep_dialing(self, peer: str) -> None:
        delay_s, longest_s = _REDIAL_S
        while True:
            await asyncio.sleep(self._network.way_s(self.name, peer) * 3)
            if peer not in self.wires and self._network.dial(self, peer):
                delay_s = _REDIAL_S[0]
                self.on.connected(peer)
            while peer in self.wires:
                await self.wires[peer].source_closed.wait()
            if self.refused.get(peer) is not None:
                delay_s = _REFUSED_REDIAL_S
            await asyncio.sleep(delay_s * (0.5 + self._rng.random()))
            delay_s = min(2 * delay_s, longest_s)

    def send(self, peer: str, message: m.Message) -> None:
        wire = self.wires.get(peer)
        if wire is not None:
            self._network.send(wire, _Frame.of(message))

    def connected(self, peer: str) -> bool:
        return peer in self.wires

    def refusal(self, peer: str) -> str | None:
        return self.refused.get(peer)

    def clone_host(self, peer: str) -> str | None:
        return None

    def outage(self, peer: str) -> str | None:
        return None if self.connected(peer) else "not connected"

    def link(self, peer: str) -> LinkState:
        return LinkState()

    def entry_budget_bytes(self, peer: str) -> int:
        return PEER_FRAME_BYTES_MAX

    def handle(self, kind: str, handler: Handler) -> None:
        self.handlers[kind] = handler

    async def request(
        self, peer: str, kind: str, payload: bytes | Sequence[bytes | bytearray | memoryview], *, timeout_s: float
    ) -> bytes:
        whole = payload if isinstance(payload, bytes) else b"".join(payload)
        try:
            async with asyncio.timeout(timeout_s):
                return await self._network.ask(self, peer, kind, whole)
        except TimeoutError:
            raise Unavailable(f"{peer} did not answer in {timeout_s:g} s") from None

    def closed(self, wire: Wire) -> None:
        if self.wires.get(wire.target.name) is wire:
            del self.wires[wire.target.name]
            self.on.disconnected(wire.target.name)
            wire.source_closed.set()

    def lost(self, wire: Wire) -> None:
        if self.incoming.get(wire.source.name) is wire:
            del self.incoming[wire.source.name]
            self.on.lost(wire.source.name)


def _answer(future: asyncio.Future[bytes], done: bytes | RaftfsError) -> None:
    if future.done():
        return
    if isinstance(done, RaftfsError):
        future.set_exception(done)
    else:
        future.set_result(done)


def describe(message: m.Message) -> str:
    """Format a message for the trace, omitting details that depend on the order in which a leader sends."""
    more = ""
    if isinstance(message, m.Append):
        more = f" after {message.prev_index}/{message.prev_term} +{len(message.entries)} commit {message.commit_index}"
    elif isinstance(message, m.AppendAck):
        more = f" {'reset ' if message.reset else ''}{message.match_index}"
    elif isinstance(message, m.ReadIndexAnswer):
        more = f" {message.index}"
    return f"{type(message).__name__} {message.term}{more}"
