"""The simulated network between members, with TCP-like connections that can be slow, break, hang or be partitioned.

Like ``PeerTransport``, each member dials every other member and sends only on its outgoing connections. A connection
neither loses nor reorders messages. When it breaks, messages in flight are lost or arrive late: possibly twice, or
after messages on the next connection. Each end notices the break at a different time, the receiver possibly never.
While a direction is cut, messages wait, as with TCP retransmission, until the cut heals or the sender times out.
"""

import asyncio
import random
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass

import msgspec

from raftfs.common.backoff import Backoff
from raftfs.common.net.decoding import UNDECODABLE
from raftfs.common.net.frames import resolve_future
from raftfs.errors import RaftfsError, Unavailable
from raftfs.server.consensus import messages as m
from raftfs.server.consensus.transport.link_state import BulkTransferState
from raftfs.server.consensus.transport.peer_port import PEER_FRAME_BYTES_MAX, PeerCallbacks
from raftfs.server.consensus.transport.roster import Roster
from raftfs.server.consensus.transport.rpc import RequestHandler
from tests.fault_injection.checkers.invariants import Violation
from tests.fault_injection.simulation.environment.event_loop import ProcessEnded, SimLoop, SimProcess

FLOW_WINDOW_BYTES = 1024
"""A leader sends entries to a follower only while fewer bytes than this are unacknowledged."""
_REDIAL_BACKOFF_S = (0.02, 0.5)
_REJECTED_REDIAL_S = 1.0
_MIN_GAP_S = 1e-6  # the minimum time between two messages on a connection, which fixes their order
_SMALL_MESSAGE_BYTES = 64
_POLL_INTERVAL_S = 0.1
_LINK_BYTES_PER_S = 125e6  # only reported, because chunks are relayed on measured links
_TCP_TIMEOUT_S = 10.0  # how long a sender waits for TCP acknowledgements

_IN_FLIGHT_OUTCOMES = {
    (True, False): "lost",
    (True, True): "out of order",
    (False, True): "twice",
    (False, False): "in time, though its connection broke",
}
"""Maps (dropped from its connection, delivered late) to the event name for a message on a broken connection."""

TraceCallback = Callable[..., None]


class _EncodedMessage(bytes):
    """An encoded message. ``size`` counts only the bytes that flow control covers. It excludes the members' log
    positions and the part of an entry that exceeds the window, because an entry is never split."""

    size: int

    @classmethod
    def from_message(cls, message: m.Message) -> _EncodedMessage:
        frame = cls(m.encode(message))
        frame.size = len(frame)
        if isinstance(message, m.Append):
            frame.size -= sum(max(0, len(entry.data) - FLOW_WINDOW_BYTES) for entry in message.entries)
            if message.positions:
                frame.size -= len(msgspec.msgpack.encode(message.positions))
        return frame


class SimConnection:
    """A one-way connection from a sender to a receiver."""

    def __init__(self, source: SimTransport, target: SimTransport, number: int) -> None:
        self.source, self.target, self.number = source, target, number
        self.sender_record = target.peers.get(source.name)
        self.is_open = True
        self.source_closed = asyncio.Event()
        self.arrival_s = 0.0
        self.held_back: list[_EncodedMessage] = []  # delivered when the cut heals
        self.in_flight: dict[int, tuple[asyncio.TimerHandle, _EncodedMessage]] = {}
        self.sent_count = 0

    def in_flight_bytes(self) -> int:
        """Return the bytes that were sent but have not arrived, excluding heartbeats and other small messages."""
        return sum(raw.size for raw in self.held_back if raw.size > _SMALL_MESSAGE_BYTES) + sum(
            raw.size for _, raw in self.in_flight.values() if raw.size > _SMALL_MESSAGE_BYTES
        )


class SimNetwork:
    """The connections, partitions and delays between all members. A message normally takes at most ``delay_s``."""

    def __init__(self, loop: SimLoop, names: Sequence[str], rng: random.Random, trace: TraceCallback) -> None:
        self.loop, self.names, self._trace = loop, list(names), trace
        self.delay_s = 0.002
        self.spike_probability = 0.0
        """The probability that a message is delayed by up to half a second."""
        self.late_probability = 0.5
        """The probability that a message in flight on a breaking connection arrives late or twice."""
        self.faults_ended = False  # if True, messages never arrive late or twice
        self.members: dict[str, SimTransport] = {}
        self.cut_links: set[tuple[str, str]] = set()
        self._seed = rng.random()
        self._rngs: dict[tuple[str, str], random.Random] = {}
        self._connection_count = 0
        self.in_flight_bytes_max = 2**30
        self.on_violation: Callable[[Exception], None] = lambda _error: None

    def link_rng(self, source: str, target: str) -> random.Random:
        known = self._rngs.get((source, target))
        if known is None:
            known = self._rngs[source, target] = random.Random(f"{self._seed} {source} {target}")
        return known

    def partition_links(self, links: Iterable[tuple[str, str]]) -> None:
        links = set(links)
        one_way = any((target, source) not in links for source, target in links)
        self.loop.event_counts["network: cut one way" if one_way else "network: cut both ways"] += 1
        self.cut_links |= links

    def heal_links(self, links: Iterable[tuple[str, str]]) -> None:
        """Reconnect these partitioned (source, target) links, and deliver the messages that were held back."""
        self.cut_links -= set(links)
        for wire in [wire for member in self.members.values() for wire in member.outgoing.values()]:
            if wire.held_back and self.can_reach(wire.source.name, wire.target.name):
                waiting, wire.held_back = wire.held_back, []
                for raw in waiting:
                    self._schedule_delivery(wire, raw)

    def can_reach(self, source: str, target: str) -> bool:
        return (source, target) not in self.cut_links

    def latency_s(self, source: str, target: str) -> float:
        rng = self.link_rng(source, target)
        if rng.random() < self.spike_probability:
            self.loop.event_counts["message: very late"] += 1
            return rng.uniform(0.01, 0.5)
        return 0.0001 + rng.random() * self.delay_s

    def break_connection(self, source: str, target: str) -> None:
        member = self.members.get(source)
        wire = None if member is None else member.outgoing.get(target)
        if wire is not None:
            self._trace("break", source, target)
            self._settle_messages_in_flight(wire)
            self._close_connection(wire)

    def notify_senders_of_broken_links(self) -> None:
        for member in self.members.values():
            for wire in member.outgoing.values():
                if not wire.is_open or wire.target.incoming.get(member.name) is not wire:
                    wire.is_open = False
                    self._notify_sender_of_close(wire, 0.0)

    def inject_forged_message(self, source: str, target: str, raw: bytes) -> None:
        """Deliver forged bytes as if ``source`` had sent them. If the receiver rejects them, the connection breaks."""
        member = self.members.get(source)
        wire = None if member is None else member.outgoing.get(target)
        if wire is not None and wire.is_open:
            self.loop.call_soon(self._deliver_forged, wire, raw, context=wire.target.process.context)

    def _deliver_forged(self, wire: SimConnection, raw: bytes) -> None:
        try:
            message = m.decode(raw)
            self._trace("nonsense", wire.source.name, wire.target.name, describe_message(message))
            wire.target.on.message(wire.source.name, message)
        except (m.ProtocolViolation, *UNDECODABLE):
            self._settle_messages_in_flight(wire)
            self._close_connection(wire)

    def on_process_death(self, dead: SimTransport, *, power: bool) -> None:
        """Close a dead process's connections after its last messages. With ``power``, the machine has lost power and
        closes nothing, so its peers must time out."""
        del self.members[dead.name]
        for peer in dead.outgoing:
            wire = dead.outgoing[peer]
            if power:
                self._settle_messages_in_flight(wire)
            else:
                self._notify_receiver_of_close(wire)
        for member in self.members.values():
            to_dead = member.outgoing.get(dead.name)
            if to_dead is not None and to_dead.target is dead:
                to_dead.is_open = False
                wait_s = self.link_rng(member.name, dead.name).uniform(0.05, 3.0) if power else 0.0
                self._notify_sender_of_close(to_dead, wait_s)

    def try_connect(self, source: SimTransport, peer: str) -> bool:
        """Open a connection. Return False if the peer is unreachable or the handshake fails."""
        target = self.members.get(peer)
        if target is None or target.process.paused:
            return False
        if not (self.can_reach(source.name, peer) and self.can_reach(peer, source.name)):
            return False
        if not self.try_handshake(source, target):
            return False
        self._exchange_log_positions(source, target)
        self._connection_count += 1
        wire = SimConnection(source, target, self._connection_count)
        source.outgoing[peer] = wire
        old = target.incoming.get(source.name)
        target.incoming[source.name] = wire
        if old is not None and old.is_open:
            self._settle_messages_in_flight(old)
            old.is_open = False
        self._trace("connect", source.name, peer)
        return True

    def try_handshake(self, source: SimTransport, target: SimTransport) -> bool:
        """Simulate the exchange of ``PeerHello`` and ``PeerWelcome``. Return False if either side rejects the other."""
        rejection = target.roster.admit(source.name, source.roster.uuid, source.roster.is_fresh())
        if rejection is None:
            rejection = source.roster.admit(target.name, target.roster.uuid, target.roster.is_fresh())
            source.roster.record_peer_configuration(target.roster.index, target.roster.configuration)
        source.rejections[target.name] = rejection
        if rejection is not None:
            self.loop.event_counts["members: refused"] += 1
            self._trace("refused", source.name, target.name, rejection)
        return rejection is None and target.name in source.peers and source.name in target.peers

    def _exchange_log_positions(self, source: SimTransport, target: SimTransport) -> None:
        """Pass each side's known log positions to the other, as the real handshake does to detect disk rollbacks."""
        ours, theirs = source.roster.positions, target.roster.positions
        if (position := ours.get(theirs.own_key)) is not None:
            with suppress(ProcessEnded):  # the receiver may die while it writes its rejoin file
                target.process.context.copy().run(theirs.merge, [position])
        ours.merge(theirs.all())

    def disconnect(self, member: SimTransport, peer: str) -> None:
        """Close the connections between ``member`` and ``peer`` in both directions."""
        self._trace("leaves", member.name, peer)
        wire = member.outgoing.pop(peer, None)
        if wire is not None:
            self._settle_messages_in_flight(wire)
            wire.is_open = False
            wire.source_closed.set()
            self._notify_receiver_of_close(wire)
            self.loop.call_soon(member.on.disconnected, peer)
        wire = member.incoming.pop(peer, None)
        if wire is not None:
            self._settle_messages_in_flight(wire)
            wire.is_open = False
            self._notify_sender_of_close(wire, 0.0)

    def send(self, wire: SimConnection, raw: _EncodedMessage) -> None:
        if not wire.is_open:
            return  # the sender has not yet noticed that the connection is broken
        if raw.size > _SMALL_MESSAGE_BYTES and wire.in_flight_bytes() > self.in_flight_bytes_max:
            detail = f"{wire.in_flight_bytes()} bytes from {wire.source.name} to {wire.target.name}"
            self.on_violation(Violation("bounded flow", detail))
        if not self.can_reach(wire.source.name, wire.target.name):
            wire.held_back.append(raw)
            if len(wire.held_back) == 1:
                due_s, context = self.loop.now_s + _TCP_TIMEOUT_S, wire.source.process.context
                self.loop.call_at_loop_time(due_s, self._time_out_connection, wire, context=context)
            return
        self._schedule_delivery(wire, raw)

    def _time_out_connection(self, wire: SimConnection) -> None:
        if wire.held_back and wire.is_open:
            self._settle_messages_in_flight(wire)
            self._close_connection(wire)

    def _schedule_delivery(self, wire: SimConnection, raw: _EncodedMessage) -> None:
        arrives = max(wire.arrival_s + _MIN_GAP_S, self.loop.now_s + self.latency_s(wire.source.name, wire.target.name))
        wire.arrival_s = arrives
        wire.sent_count += 1
        timer = self.loop.call_at_loop_time(
            arrives, self._on_arrival, wire, wire.sent_count, raw, context=wire.target.process.context
        )
        wire.in_flight[wire.sent_count] = (timer, raw)

    def _on_arrival(self, wire: SimConnection, number: int, raw: bytes) -> None:
        wire.in_flight.pop(number, None)
        self._deliver(wire, raw)

    def _deliver(self, wire: SimConnection, raw: bytes) -> None:
        if wire.target.peers.get(wire.source.name) is not wire.sender_record:
            return  # the sender was removed, or replaced by another data directory
        message = m.decode(raw)
        self._trace("message", wire.source.name, wire.target.name, describe_message(message))
        try:
            wire.target.on.message(wire.source.name, message)
        except m.ProtocolViolation as error:
            detail = f"{wire.source.name} to {wire.target.name}: {error}"
            self.on_violation(Violation("members speak correctly", detail))

    def _settle_messages_in_flight(self, wire: SimConnection) -> None:
        """Decide whether each message on a broken connection is lost, on time, late and reordered, or duplicated."""
        rng = self.link_rng(wire.source.name, wire.target.name)
        wire.held_back = []
        for number in list(wire.in_flight):
            timer, raw = wire.in_flight[number]
            dropped = rng.random() < 0.8
            if dropped:
                timer.cancel()
                del wire.in_flight[number]
            late = not self.faults_ended and rng.random() < self.late_probability
            self.loop.event_counts[f"message: {_IN_FLIGHT_OUTCOMES[dropped, late]}"] += 1
            if late:
                late_s = self.loop.now_s + rng.uniform(0.0, 1.0)
                self.loop.call_at_loop_time(late_s, self._deliver, wire, raw, context=wire.target.process.context)

    def _close_connection(self, wire: SimConnection) -> None:
        wire.is_open = False
        rng = self.link_rng(wire.source.name, wire.target.name)
        half_open = rng.random() < 0.3 and not self.faults_ended
        self.loop.event_counts["connection: half open"] += half_open
        self._notify_sender_of_close(wire, rng.uniform(0.5, 4.0) if half_open else 0.0)
        if rng.random() < 0.8 and self.can_reach(wire.source.name, wire.target.name):
            self._notify_receiver_of_close(wire)

    async def send_rpc(self, source: SimTransport, peer: str, kind: str, payload: bytes) -> bytes:
        """Send a non-Raft request and return the response. Both wait while their link is cut. Raise ``Unavailable`` if
        the peer is unreachable or dies."""
        await asyncio.sleep(self.latency_s(source.name, peer))
        target = self.members.get(peer)
        if target is None or kind not in target.handlers or not self.try_handshake(source, target):
            raise Unavailable(f"{peer} cannot be reached")
        response: asyncio.Future[bytes] = self.loop.create_future()
        await self._wait_until_reachable(source.name, peer)
        if self.members.get(peer) is target:
            target.process.spawn(self._serve_rpc(source, target, kind, payload, response))
        while not response.done():
            await asyncio.wait([response], timeout=_POLL_INTERVAL_S)
            if self.members.get(peer) is not target:
                raise Unavailable(f"{peer} went away")
        return response.result()

    async def _wait_until_reachable(self, source: str, target: str) -> None:
        while not self.can_reach(source, target):  # noqa: ASYNC110  # healing a cut sets no event
            await asyncio.sleep(_POLL_INTERVAL_S)

    async def _serve_rpc(
        self,
        source: SimTransport,
        target: SimTransport,
        kind: str,
        payload: bytes,
        response: asyncio.Future[bytes],
    ) -> None:
        try:
            result: bytes | RaftfsError = bytes(await target.handlers[kind](source.name, memoryview(payload)))
        except RaftfsError as error:
            result = error
        except Exception as error:
            result = RaftfsError(f"internal error: {type(error).__name__}")  # as PeerRpcServer reports it
        await self._wait_until_reachable(target.name, source.name)
        if kind == "chunk.pull" and isinstance(result, bytes) and result:
            self.loop.event_counts["chunk: relayed"] += 1
        when = self.loop.now_s + self.latency_s(target.name, source.name)
        self.loop.call_at_loop_time(when, resolve_future, response, result, context=source.process.context)

    def _notify_sender_of_close(self, wire: SimConnection, wait_s: float) -> None:
        source = wire.source
        if not self.can_reach(wire.target.name, source.name):
            wait_s += self.link_rng(source.name, wire.target.name).uniform(0.5, 4.0)
        when = self.loop.now_s + wait_s + self.latency_s(wire.target.name, source.name)
        self.loop.call_at_loop_time(when, source.on_outgoing_closed, wire, context=source.process.context)

    def _notify_receiver_of_close(self, wire: SimConnection) -> None:
        target = wire.target
        if self.can_reach(wire.source.name, target.name):
            when = max(wire.arrival_s + _MIN_GAP_S, self.loop.now_s + self.latency_s(wire.source.name, target.name))
            self.loop.call_at_loop_time(when, target.on_incoming_closed, wire, context=target.process.context)


@dataclass
class KnownPeer:
    """A member's record of a peer. ``uuid`` identifies the data directory that the configuration binds to its name."""

    uuid: str
    dial_task: asyncio.Task[None]


class SimTransport:
    """The simulated replacement for one member's ``PeerTransport``."""

    def __init__(self, network: SimNetwork, roster: Roster, process: SimProcess) -> None:
        self._network, self.name, self.roster, self.process = network, roster.me, roster, process
        self.peers: dict[str, KnownPeer] = {}
        self.rejections: dict[str, str | None] = {}
        self.on = PeerCallbacks()
        self.outgoing: dict[str, SimConnection] = {}
        self.incoming: dict[str, SimConnection] = {}
        self.handlers: dict[str, RequestHandler] = {}
        self._rng = process.rng

    async def start(self) -> None:
        self._network.members[self.name] = self
        self.roster.on_change = self._match_connections_to_roster
        self._match_connections_to_roster()

    def _match_connections_to_roster(self) -> None:
        """Connect to all members in the roster, and disconnect from all other nodes."""
        members = self.roster.other_members
        for name, peer in list(self.peers.items()):
            record = members.get(name)
            if record is None or peer.uuid not in ("", record.uuid):
                del self.peers[name]
                peer.dial_task.cancel()
                self._network.disconnect(self, name)
            else:
                peer.uuid = record.uuid
        for name, record in members.items():
            if name not in self.peers:
                self.peers[name] = KnownPeer(record.uuid, self.process.spawn(self._keep_peer_connected(name)))

    async def _keep_peer_connected(self, peer: str) -> None:
        backoff = Backoff(*_REDIAL_BACKOFF_S)
        while True:
            await asyncio.sleep(self._network.latency_s(self.name, peer) * 3)
            if peer not in self.outgoing and self._network.try_connect(self, peer):
                backoff.reset()
                self.on.connected(peer)
            while peer in self.outgoing:
                await self.outgoing[peer].source_closed.wait()
            if self.rejections.get(peer) is not None:
                backoff.delay_s = _REJECTED_REDIAL_S
            await asyncio.sleep(backoff.advance() * (0.5 + self._rng.random()))

    def send(self, peer: str, message: m.Message) -> None:
        wire = self.outgoing.get(peer)
        if wire is not None:
            self._network.send(wire, _EncodedMessage.from_message(message))

    def describe_missing_bbr(self) -> str | None:
        return None

    def connected(self, peer: str) -> bool:
        return peer in self.outgoing

    def rejection_reason(self, peer: str) -> str | None:
        return self.rejections.get(peer)

    def has_lost_data_directory(self, peer: str) -> bool:
        return False

    def clone_host(self, peer: str) -> str | None:
        return None

    def outage_reason(self, peer: str) -> str | None:
        return None if self.connected(peer) else "not connected"

    def link_state(self, peer: str) -> BulkTransferState:
        return BulkTransferState(bytes_per_s=_LINK_BYTES_PER_S, can_relay=self.connected(peer))

    def entry_budget_bytes(self, peer: str) -> int:
        return PEER_FRAME_BYTES_MAX

    def set_handler(self, kind: str, handler: RequestHandler) -> None:
        self.handlers[kind] = handler

    async def request(
        self, peer: str, kind: str, payload: bytes | Sequence[bytes | bytearray | memoryview], *, timeout_s: float
    ) -> bytes:
        body = payload if isinstance(payload, bytes) else b"".join(payload)
        try:
            async with asyncio.timeout(timeout_s):
                return await self._network.send_rpc(self, peer, kind, body)
        except TimeoutError:
            raise Unavailable(f"{peer} did not answer in {timeout_s:g} s") from None

    async def request_view(self, peer: str, kind: str, payload: bytes, *, timeout_s: float) -> memoryview:
        return memoryview(await self.request(peer, kind, payload, timeout_s=timeout_s))

    def on_outgoing_closed(self, wire: SimConnection) -> None:
        if self.outgoing.get(wire.target.name) is wire:
            del self.outgoing[wire.target.name]
            self.on.disconnected(wire.target.name)
            wire.source_closed.set()

    def on_incoming_closed(self, wire: SimConnection) -> None:
        if self.incoming.get(wire.source.name) is wire:
            del self.incoming[wire.source.name]
            self.on.lost(wire.source.name)


def describe_message(message: m.Message) -> str:
    """Format a message for the trace, omitting details that depend on the order in which a leader sends."""
    more = ""
    if isinstance(message, m.Append):
        more = f" after {message.prev_index}/{message.prev_term} +{len(message.entries)} commit {message.commit_index}"
    elif isinstance(message, m.AppendAck):
        more = f" {'reset ' if message.reset else ''}{message.match_index}"
    elif isinstance(message, m.ReadIndexAnswer):
        more = f" {message.index}"
    return f"{type(message).__name__} {message.term}{more}"
