"""The peer port, over which members exchange Raft messages and bulk requests.

Every member opens three connections to each other member, so that neither a heartbeat nor a status request waits behind
megabytes of data: for Raft messages, bulk requests (chunks, state snapshots) and control requests (status). A
connection starts with a handshake that names cluster, sender, receiver and channel; with TLS, the certificate must also
name the sender. A non-member is rejected before anything else that it sends is decoded. Nothing is unpickled.
"""

import asyncio
import logging
import random
import ssl
from collections.abc import Callable, Coroutine, Sequence
from contextlib import suppress
from functools import partial
from typing import Final, Literal

import msgspec
from cachetools import FIFOCache

from raftfs.common.backoff import Backoff
from raftfs.common.contexts import fresh_context
from raftfs.common.net.addresses import split_address, split_listen_address
from raftfs.common.net.decoding import UNDECODABLE
from raftfs.common.net.frames import Connection
from raftfs.common.net.listener import PlainListener, TlsListener, stop_listening
from raftfs.common.net.paced_connection import PacedConnection
from raftfs.common.net.resolver import RESOLVER, Resolver
from raftfs.common.net.sockets import SupportsSetsockopt, end_when_unacked
from raftfs.common.net.tls import Contexts, dns_names, explain
from raftfs.errors import Unavailable
from raftfs.limits import SERVER_UNACKED_S
from raftfs.server.consensus import messages as m
from raftfs.server.consensus.log.membership import Configuration
from raftfs.server.consensus.transport import clone_detection
from raftfs.server.consensus.transport.address_book import AddressBook
from raftfs.server.consensus.transport.clone_detection import CloneGuard, LocalProcessIdentity, ProcessIdentity
from raftfs.server.consensus.transport.compatibility import SupportedVersions, find_incompatibility, local_versions
from raftfs.server.consensus.transport.congestion_control import BbrSelector
from raftfs.server.consensus.transport.link_state import BulkTransferState, OutageTracker
from raftfs.server.consensus.transport.roster import Roster
from raftfs.server.consensus.transport.rpc import PeerRpcClient, PeerRpcServer, RequestHandler

log = logging.getLogger(__name__)

PEER_FRAME_BYTES_MAX: Final = 8 * 1024 * 1024
PEER_HELLO_S_MAX: Final = 5.0
PEER_CONNECTIONS_MAX: Final = 64
PEER_REFUSALS_NOTED_MAX: Final = 64  # rejected members that are remembered, so that each reason is logged once

Channel = Literal["raft", "bulk", "control"]
_CHANNELS: Final[tuple[Channel, ...]] = ("raft", "bulk", "control")
_CONTROL_REQUESTS: Final = frozenset(
    {"status", "scrub", "locks.recalls", "chunk.progress", clone_detection.LIVENESS_REQUEST}
)  # small, and handled immediately
_ORDERED_MESSAGES: Final = (m.Append, m.StateSnapshotRequired, m.TimeoutNow)  # all others overtake queued entries
_QUEUED_ENTRY_BYTES_MIN: Final = 128 * 1024  # may be queued on a connection, however slow it is
_FrameQueue = asyncio.Queue[memoryview | None]
"""The frames received on an outgoing connection, followed by None when it is lost."""
_HELLO_BYTES_MAX: Final = 1024
_WELCOME_BYTES_MAX: Final = 16 * 1024  # must hold up to MEMBERS_MAX members
_DIAL_S_MAX: Final = 2.0  # for the TCP and TLS handshakes at one address
_REDIAL_BACKOFF_S: Final = (0.02, 0.5)  # (initial, maximum)
_REJECTED_REDIAL_S: Final = 1.0


class PeerHello(msgspec.Struct, frozen=True):
    """The handshake request, the first frame of a connection. All releases must be able to read it and its response, so
    unknown fields are skipped and new fields need a default."""

    cluster_id: str
    sender: str
    receiver: str
    channel: Channel
    versions: SupportedVersions
    uuid: str = ""
    """UUID of the sender's data directory"""
    fresh: bool = False
    """whether that directory has no data yet"""
    instance: ProcessIdentity | None = None
    configuration_index: m.Count = 0
    receiver_uuid: str = ""
    """UUID of the receiver's data directory according to the sender's configuration at ``configuration_index``"""
    receiver_position: m.LogPosition | None = None
    """the log position that the receiver's data directory is known to have reached"""
    paced: bool = False
    """whether the sender supports ``PacedConnection`` and the control channel"""
    peer: str | None = None
    """the sender's peer address according to its own configuration file"""


class PeerWelcome(msgspec.Struct, frozen=True):
    """The handshake response. ``refused`` is the reason for a rejection, or None. ``configuration`` is the newest one
    in the sender's log, at ``configuration_index``. ``positions`` covers all members. If the receiver is rejected as a
    clone, ``rival_uptime_s`` is the uptime of the preferred process. The other fields are as in ``PeerHello``."""

    refused: str | None = None
    versions: SupportedVersions | None = None
    uuid: str = ""
    fresh: bool = False
    configuration_index: int = 0
    configuration: Configuration | None = None
    instance: ProcessIdentity | None = None
    positions: list[m.LogPosition] = []
    rival_uptime_s: float | None = None
    paced: bool = False
    removed: bool = False
    """whether the receiver is rejected, and a configuration that is newer than its own lacks its data directory"""
    url: str | None = None
    """the sender's URL according to its own configuration file"""
    needs_operator: bool = False
    """whether the receiver is rejected, and not merely as a new member that is about to be added"""
    dials_elsewhere: bool = False
    """whether the receiver is accepted, but the sender does not know it by the address in its hello"""
    can_relay: bool = False
    """whether the sender supports the requests that relay chunks"""


class _Peer(msgspec.Struct):
    """Another member, and the connections between it and this node."""

    id: str
    address: tuple[str, int]
    guard: CloneGuard
    uuid: str = ""
    """UUID of its data directory in the configuration; empty if its name is not bound yet"""
    tasks: list[asyncio.Task[None]] = msgspec.field(default_factory=list)
    """one task per channel, which keeps the outgoing connection open"""
    raft: PacedConnection | None = None
    """the outgoing connection for Raft messages, if connected"""
    bulk: PeerRpcClient | None = None
    control: PeerRpcClient | None = None
    """while this is None, control requests use the bulk connection"""
    has_control: asyncio.Event = msgspec.field(default_factory=asyncio.Event)
    """set while the bulk connection shows that the member's release accepts a control connection"""
    outage: OutageTracker = msgspec.field(default_factory=OutageTracker)
    rejection: str | None = None
    """why either side rejected the last connection attempt; None if it was not rejected"""
    needs_operator: bool = False
    """whether the last connection attempt was rejected for a reason that waiting does not remove"""
    dials_elsewhere: bool = False
    """as in its last ``PeerWelcome``"""
    can_relay: bool = False
    """as in its last ``PeerWelcome``"""
    host: str = ""
    """the IP address at which it was last reached"""
    empty_directory_uuid: str = ""
    """UUID of the data directory that the last connection attempt found at its address, if that had no data"""
    incoming: dict[Channel, PacedConnection] = msgspec.field(default_factory=dict)
    """the newest incoming connection of each channel"""
    dialed_in: asyncio.Event = msgspec.field(default_factory=asyncio.Event)
    """set and replaced whenever the member completes a handshake with this node"""


class PeerCallbacks(msgspec.Struct):
    """Callbacks for events on the Raft channel. They run on the loop and receive the peer's id."""

    message: Callable[[str, m.Message], None] = lambda _peer, _message: None
    """a message arrived; may raise ProtocolViolation to close the connection"""
    connected: Callable[[str], None] = lambda _peer: None
    """messages can be sent from now on"""
    disconnected: Callable[[str], None] = lambda _peer: None
    """messages can no longer be sent"""
    lost: Callable[[str], None] = lambda _peer: None
    """the peer's incoming connection has closed: its process may have died"""
    alive: Callable[[str], None] = lambda _peer: None
    """the peer is running, but messages to or from it are still in transit over a slow network"""


class PeerTransport:
    """This node's peer port and its connections to the other members.

    ``roster`` lists the members to dial and to accept. ``listen`` is the peer port's ``host:port``. ``tls`` is None for
    plain TCP; otherwise each handshake uses its current contexts, which must check host names (client) and require
    certificates (server). ``redial_s`` is the initial and maximum reconnect backoff, which ends early if the peer
    connects to this node. ``addresses`` chooses where to dial, so that members find each other after all addresses have
    changed; the handshake verifies the data directory.
    """

    def __init__(
        self,
        *,
        roster: Roster,
        cluster_id: str,
        listen: str,
        tls: Contexts | None = None,
        versions: Callable[[], SupportedVersions] = local_versions,
        redial_s: tuple[float, float] = _REDIAL_BACKOFF_S,
        addresses: AddressBook | None = None,
        resolver: Resolver = RESOLVER,
    ) -> None:
        self._me = roster.me
        self._roster = roster
        self._versions = versions
        self._cluster_id = cluster_id
        self._listen = split_listen_address(listen)
        self._tls = tls
        self._redial_s, self._resolver = redial_s, resolver
        self.addresses = addresses or AddressBook(roster.me)
        self._peers: dict[str, _Peer] = {}  # the other members of the roster, by id
        self._server: PlainListener | TlsListener | None = None
        self._is_stopped = False
        self._incoming: set[Connection] = set()  # all open connections that this node accepted
        self._logged_rejections = FIFOCache[str, str](PEER_REFUSALS_NOTED_MAX)
        """name → why its last handshake was rejected here"""
        self._awaiting_hello: list[Connection] = []  # incoming connections without a handshake yet, oldest first
        self._cancelled_tasks: set[asyncio.Task[None]] = set()  # ``stop`` waits for these
        self._bulk_server = PeerRpcServer()
        self._bulk_server.handlers[clone_detection.LIVENESS_REQUEST] = clone_detection.handle_liveness_request
        self._instance = LocalProcessIdentity()
        self._handshake_tasks: dict[object, asyncio.Task[None]] = {}  # by connection or member name
        self._bbr = BbrSelector()
        self.on = PeerCallbacks()

    def __repr__(self) -> str:
        return f"<PeerTransport of {self._me}, peers {sorted(self._peers)}>"

    async def start(self) -> None:
        """Listen, and start dialing the other members. Raises OSError if the address cannot be bound."""
        host, port = self._listen
        if self._tls is None:
            self._server = PlainListener(self._accept, self._resolver)
        else:
            self._server = TlsListener("peer", self._tls, self._accept)
        await self._server.start(host, port)
        self._roster.on_change = self._update_peers
        self._update_peers()

    def describe_missing_bbr(self) -> str | None:
        """Return why this node cannot use BBR, if it has a distant member that would benefit."""
        return self._bbr.describe_if_needed(peer.incoming.values() for peer in self._peers.values())

    def _update_peers(self) -> None:
        members = self._roster.other_members
        for peer in list(self._peers.values()):
            record = members.get(peer.id)
            if record is None or split_address(record.peer) != peer.address or peer.uuid not in ("", record.uuid):
                self._drop_peer(peer)
            else:
                peer.uuid = record.uuid
        for record in members.values():
            if record.id not in self._peers:
                peer = self._peers[record.id] = self._new_peer(record.id, split_address(record.peer), record.uuid)
                peer.tasks = [
                    asyncio.create_task(
                        self._dial_loop(peer, channel), name=f"dial-{peer.id}-{channel}", context=fresh_context()
                    )
                    for channel in _CHANNELS
                ]

    def _new_peer(self, name: str, address: tuple[str, int], uuid: str) -> _Peer:
        check = partial(
            self.request, name, clone_detection.LIVENESS_REQUEST, timeout_s=clone_detection.LIVENESS_TIMEOUT_S
        )
        return _Peer(name, address, CloneGuard(name, check), uuid)

    def _drop_peer(self, peer: _Peer) -> None:
        """Close the connections with a member that was removed or whose address or data directory changed."""
        del self._peers[peer.id]
        self.addresses.forget_announcements(peer.id)
        for task in peer.tasks:
            task.cancel()
            self._cancelled_tasks.add(task)
            task.add_done_callback(self._cancelled_tasks.discard)
        for connection in list(peer.incoming.values()):
            connection.abort()

    async def stop(self) -> None:
        """Stop listening and close all connections. Pending bulk requests fail with Unavailable."""
        self._is_stopped = True
        self._roster.on_change = lambda: None
        for peer in list(self._peers.values()):
            for task in peer.tasks:
                task.cancel()
                self._cancelled_tasks.add(task)
        await asyncio.gather(*self._cancelled_tasks, return_exceptions=True)
        if self._server is not None:
            await stop_listening(self._server)
        for connection in list(self._incoming):
            connection.abort()
        for task in self._handshake_tasks.values():
            task.cancel()
        await asyncio.gather(*self._handshake_tasks.values(), return_exceptions=True)
        await self._bulk_server.close()
        if self._server is not None:
            await self._server.wait_closed()
        await asyncio.sleep(0)  # let the transports report that they are closed

    def connected(self, peer: str) -> bool:
        found = self._peers.get(peer)
        return found is not None and found.raft is not None

    def outgoing_descriptors(self) -> list[int]:
        """Return the file descriptors of the connections that this node has opened."""
        connections: list[Connection] = []
        for peer in self._peers.values():
            connections += [client.connection for client in (peer.bulk, peer.control) if client is not None]
            if peer.raft is not None:
                connections.append(peer.raft)
        sockets = [connection.get_extra_info("socket") for connection in connections if not connection.closed]
        return [sock.fileno() for sock in sockets if hasattr(sock, "fileno")]

    def rejection_reason(self, peer: str) -> str | None:
        found = self._peers.get(peer)
        return None if found is None else found.rejection

    def has_lost_data_directory(self, peer: str) -> bool:
        """Return True if a node with a new, empty data directory now runs under the member's name and address."""
        found = self._peers.get(peer)
        return found is not None and bool(found.uuid) and found.empty_directory_uuid not in ("", found.uuid)

    @property
    def needs_operator(self) -> bool:
        """Whether this node could not be part of a quorum even if all silent members started. Any thread may ask."""
        if self._roster.is_barred_from_founding:
            return True
        voters = self._roster.configuration.voters
        peers = [peer for name in voters if (peer := self._peers.get(name)) is not None]
        unusable = {peer.id for peer in peers if self._is_unusable(peer)}
        if unusable and self._roster.index == 0:  # other empty nodes cannot admit this one to an existing cluster
            unusable |= {peer.id for peer in peers if peer.empty_directory_uuid}
        return len(voters - unusable) <= len(voters) // 2

    def _is_unusable(self, peer: _Peer) -> bool:
        if peer.raft is not None:
            return peer.dials_elsewhere and "raft" not in peer.incoming
        return peer.needs_operator or self.has_lost_data_directory(peer.id) or not self._addresses_to_dial(peer)

    def _addresses_to_dial(self, peer: _Peer) -> list[tuple[str, int]]:
        member = self._roster.other_members.get(peer.id)
        return [] if member is None else [split_address(one) for one in self.addresses.peers_to_dial(member)]

    def clone_host(self, peer: str) -> str | None:
        found = self._peers.get(peer)
        return None if found is None else found.guard.host_of_clone

    def send(self, peer: str, message: m.Message) -> None:
        """Send a Raft message, or drop it if there is no connection. Never blocks."""
        found = self._peers.get(peer)
        if found is None or (connection := found.raft) is None:
            return
        if not isinstance(message, _ORDERED_MESSAGES):
            connection.send_immediately(m.encode(message))
        elif connection.queued_bytes and connection.paced and isinstance(message, m.Append) and not message.entries:
            connection.ping()  # a heartbeat must not wait for queued entries, but would mismatch if it overtook them
        else:
            connection.send_in_order(m.encode(message))

    def entry_budget_bytes(self, peer: str) -> int:
        """Return how many more bytes of log entries the connection to ``peer`` can deliver soon. A message that is
        queued for long would carry an outdated commit index and time."""
        found = self._peers.get(peer)
        if found is None or found.raft is None or not found.raft.paced:
            return PEER_FRAME_BYTES_MAX
        return max(2 * found.raft.window.size_bytes, _QUEUED_ENTRY_BYTES_MIN) - found.raft.queued_bytes

    def link_state(self, peer: str) -> BulkTransferState:
        found = self._peers.get(peer)
        if found is None or found.bulk is None:
            return BulkTransferState()
        return BulkTransferState.from_connections(
            found.bulk.connection,
            [found.incoming["bulk"]] if "bulk" in found.incoming else [],
            can_relay=found.can_relay,
            host=found.host,
        )

    def outage_reason(self, peer: str) -> str | None:
        found = self._peers.get(peer)
        if found is None or (found.raft is not None and found.bulk is not None):
            return None
        if not (addresses := self._addresses_to_dial(found)):
            return "the configuration does not list its address"
        host, _ = addresses[0]
        return found.rejection or found.outage.reason or f"still resolving or connecting to {host}"

    def set_handler(self, kind: str, handler: RequestHandler) -> None:
        """Register ``handler(peer, payload)`` for requests of ``kind``. Its RaftfsErrors reach the requester."""
        self._bulk_server.handlers[kind] = handler

    async def request(
        self, peer: str, kind: str, payload: bytes | Sequence[bytes | bytearray | memoryview], *, timeout_s: float
    ) -> bytes:
        """Send a bulk request to a member and return the response. Raises the error of the member's handler, or
        Unavailable if there is no connection, it breaks, or no data moves for ``timeout_s``."""
        return bytes(await self.request_view(peer, kind, payload, timeout_s=timeout_s))

    async def request_view(
        self, peer: str, kind: str, payload: bytes | Sequence[bytes | bytearray | memoryview], *, timeout_s: float
    ) -> memoryview:
        """Like ``request``, but a long response is not copied, so a chunk stays aligned for direct I/O."""
        found = self._peers.get(peer)
        client = None if found is None else (found.control if kind in _CONTROL_REQUESTS else None) or found.bulk
        if client is None:
            raise Unavailable(f"member {peer} is not connected")
        parts: list[bytes | bytearray | memoryview] = [payload] if isinstance(payload, bytes) else list(payload)
        return await client.request(kind, parts, timeout_s=timeout_s)

    # --- accepting -----------------------------------------------------------------------------------------------

    def _accept(self) -> PacedConnection:
        connection: PacedConnection = PacedConnection(
            frame_bytes_max=_HELLO_BYTES_MAX,
            on_frame=lambda _, raw: self._on_hello(connection, raw),
            on_lost=self._on_incoming_lost,
            on_made=self._on_incoming_opened,
        )
        return connection

    def _on_incoming_opened(self, connection: Connection) -> None:
        if self._is_stopped:  # it was accepted just before the listener was closed
            connection.abort()
            return
        self._incoming.add(connection)
        self._awaiting_hello.append(connection)
        if len(self._awaiting_hello) > PEER_CONNECTIONS_MAX:
            self._awaiting_hello[0].abort()  # evict the connection that has been silent longest
        asyncio.get_running_loop().call_later(PEER_HELLO_S_MAX, self._abort_if_no_hello, connection)

    def _abort_if_no_hello(self, connection: Connection) -> None:
        if connection in self._awaiting_hello:
            connection.abort()

    def _on_incoming_lost(self, connection: Connection) -> None:
        self._incoming.discard(connection)
        if connection in self._awaiting_hello:
            self._awaiting_hello.remove(connection)

    def _on_admitted_connection_lost(self, connection: Connection, peer: _Peer, channel: Channel) -> None:
        """Handle the loss of an incoming connection after its handshake. Only a channel's newest one matters."""
        self._on_incoming_lost(connection)
        if peer.incoming.get(channel) is connection:
            del peer.incoming[channel]
            if self._peers.get(peer.id) is peer and channel == "raft":
                self.on.lost(peer.id)

    def _on_hello(self, connection: PacedConnection, frame: memoryview) -> None:
        try:
            hello = msgspec.msgpack.decode(frame, type=PeerHello)
        except UNDECODABLE:
            log.warning(
                "closed a connection to the peer port from %s: no valid peer handshake",
                connection.get_extra_info("peername"),
            )
            connection.abort()
            return
        if (reason := self._check_hello(hello, connection)) is not None:
            self._reject_hello(connection, hello, reason)
            self._log_rejection(hello.sender, connection, reason)
        elif (peer := self._peers[hello.sender]).guard.may_be_clone(hello.instance):
            connection.on_frame = lambda c, _raw: c.abort()  # nothing may follow the hello before its response
            self._spawn_handshake_task(connection, self._admit_unless_clone(connection, peer, hello))
        else:
            self._accept_hello(connection, peer, hello)

    def _spawn_handshake_task(self, subject: object, work: Coroutine[None, None, None]) -> None:
        self._handshake_tasks[subject] = task = asyncio.create_task(work, name="greeting")
        task.add_done_callback(lambda _: self._handshake_tasks.pop(subject))

    async def _admit_unless_clone(self, connection: PacedConnection, peer: _Peer, hello: PeerHello) -> None:
        """Accept the handshake of a member's new process if the member restarted; reject it if it is a clone."""
        host = _remote_host(connection)
        if await peer.guard.probe_for_clone(hello.instance, host):
            self._reject_hello(connection, hello, clone_detection.describe_clone(peer.id, host), peer.guard.uptime_s)
        elif connection.closed or self._peers.get(peer.id) is not peer:
            connection.abort()
        else:
            self._accept_hello(connection, peer, hello)

    def _build_welcome(self) -> PeerWelcome:
        roster = self._roster
        return PeerWelcome(None, self._versions(), roster.uuid, roster.is_fresh(), instance=self._instance.describe())

    def _reject_hello(
        self, connection: Connection, hello: PeerHello, reason: str, rival_uptime_s: float | None = None
    ) -> None:
        """Reject a handshake without revealing anything about the members."""
        has_valid_names = self._check_names(hello, connection) is None
        removed = has_valid_names and self._roster.has_removed(hello.sender, hello.uuid, hello.configuration_index)
        is_joining = has_valid_names and hello.fresh and hello.sender not in self._roster.configuration.voters
        welcome = msgspec.structs.replace(
            self._build_welcome(),
            refused=reason,
            rival_uptime_s=rival_uptime_s,
            removed=removed,
            needs_operator=not is_joining,
        )
        connection.send(msgspec.msgpack.encode(welcome))
        connection.close()

    def _accept_hello(self, connection: PacedConnection, peer: _Peer, hello: PeerHello) -> None:
        """Accept a handshake, and check the peer's reported log positions for a rollback of this node's data."""
        roster = self._roster
        if hello.receiver_position is not None:
            roster.positions.merge([hello.receiver_position])
        member = roster.other_members[peer.id]
        self.addresses.record_peer(member, hello.peer)
        own = self.addresses.own
        welcome = msgspec.structs.replace(
            self._build_welcome(),
            configuration_index=roster.index,
            configuration=roster.configuration,
            positions=roster.positions.all(),
            paced=True,
            url=None if own is None else own.url,
            dials_elsewhere=hello.peer not in (None, *self.addresses.peers_to_dial(member)),
            can_relay=True,
        )
        connection.send(msgspec.msgpack.encode(welcome))
        peer.guard.add_connection(connection, hello.instance, dialed=False)
        connection.paced = hello.paced
        self._register_incoming(connection, peer, hello.channel)

    def _log_rejection(self, sender: str, connection: Connection, reason: str) -> None:
        """Log a rejection as a warning, and repeats at debug level, because removed members retry forever."""
        known = self._logged_rejections.pop(sender, None) == reason
        self._logged_rejections[sender] = reason
        level = logging.DEBUG if known else logging.WARNING
        log.log(level, "rejected %s on the peer port: %s", connection.get_extra_info("peername"), reason)

    def _register_incoming(self, connection: PacedConnection, peer: _Peer, channel: Channel) -> None:
        """Make this the member's incoming connection for ``channel``, and close the previous one. That connection is
        dead even if it looks open: a machine that loses power closes no connections, so they would pile up."""
        self._awaiting_hello.remove(connection)
        self._logged_rejections.pop(peer.id, None)
        self._configure_socket(connection)
        connection.frame_bytes_max = PEER_FRAME_BYTES_MAX
        connection.on_lost = lambda c: self._on_admitted_connection_lost(c, peer, channel)
        if channel == "raft":
            connection.on_frame = lambda c, raw: self._on_raft_frame(c, peer.id, raw)
            connection.on_alive = partial(self._report_alive, peer)
        else:
            connection.on_frame = lambda _, raw: self._bulk_server.handle_frame(connection, peer.id, raw)
        old = peer.incoming.get(channel)
        peer.incoming[channel] = connection
        if old is not None:
            old.abort()
        dialed_in, peer.dialed_in = peer.dialed_in, asyncio.Event()
        dialed_in.set()  # the member is up, so dial it now instead of waiting for the backoff

    def _check_names(self, hello: PeerHello, connection: Connection) -> str | None:
        """Return the reason to reject a handshake for its sender's certificate, its cluster or its receiver."""
        if self._tls is not None and hello.sender not in dns_names(connection.get_extra_info("peercert")):
            return f"the certificate is not issued for {hello.sender!r}"
        if hello.cluster_id != self._cluster_id:
            return f"this is cluster {self._cluster_id!r}, not {hello.cluster_id!r}"
        if hello.receiver != self._me:
            return f"this is member {self._me!r}, not {hello.receiver!r}; check the addresses of the members"
        return None

    def _check_hello(self, hello: PeerHello, connection: Connection) -> str | None:
        """Return the reason to reject a handshake, or None."""
        if (wrong_name := self._check_names(hello, connection)) is not None:
            return wrong_name
        incompatibility = find_incompatibility(self._me, self._versions(), hello.sender, hello.versions)
        if incompatibility is not None:
            return incompatibility
        reason = self._roster.admit(hello.sender, hello.uuid, hello.fresh)
        if reason and self._roster.detect_outdated_configuration(
            hello.sender, hello.configuration_index, hello.receiver_uuid
        ):
            address = self.addresses.configured_peer(hello.sender)
            if address and not self._roster.has_leader_contact() and hello.sender not in self._handshake_tasks:
                fetch = self._fetch_configuration_from(hello.sender, split_address(address))
                self._spawn_handshake_task(hello.sender, fetch)
            return self._roster.outdated_reason
        if reason is None and any(peer.guard.must_yield_to_older_clone for peer in self._peers.values()):
            return f"the process at this address is a clone of {self._me}, which runs elsewhere; stop the clone"
        return reason

    async def _fetch_configuration_from(self, name: str, address: tuple[str, int]) -> None:
        """Learn the current configuration through a handshake with a member that joined while this node was offline.
        That member is trusted because the configuration file lists it."""
        await self._dial(self._new_peer(name, address, ""), address, "bulk", asyncio.Queue())

    def _report_alive(self, peer: _Peer) -> None:
        if "raft" in peer.incoming:  # a member that cannot send Raft messages must not count towards a quorum
            self.on.alive(peer.id)

    def _on_raft_frame(self, connection: Connection, peer: str, raw: memoryview) -> None:
        try:
            message = m.decode(raw)
        except UNDECODABLE as error:
            log.warning("closed the connection from %s: invalid Raft message: %s", peer, error)
            connection.abort()
            return
        try:
            self.on.message(peer, message)
        except m.ProtocolViolation as error:
            log.error("closed the connection from %s: %s", peer, error)
            connection.abort()

    # --- dialing -------------------------------------------------------------------------------------------------

    async def _dial_loop(self, peer: _Peer, channel: Channel) -> None:
        """Keep an outgoing connection open for ``channel``, reconnecting with backoff, until cancelled."""
        backoff = Backoff(*self._redial_s)
        while True:
            if channel == "control":
                await peer.has_control.wait()
            dialed_in = peer.dialed_in
            connection = None
            for attempt, address in enumerate(self._addresses_to_dial(peer)):
                frames: _FrameQueue = asyncio.Queue()
                connection = await self._dial(peer, address, channel, frames, is_fallback=attempt > 0)
                if connection is not None or peer.rejection is not None:
                    break
            if connection is not None:
                backoff.reset()
                try:
                    self._on_outgoing_opened(peer, channel, connection)
                    while await frames.get() is not None:
                        pass  # the peer sends only bulk responses here, and PeerRpcClient receives those
                finally:
                    self._on_outgoing_lost(peer, channel)
                    connection.abort()
            if peer.rejection is not None:
                backoff.delay_s = _REJECTED_REDIAL_S
            with suppress(TimeoutError):
                async with asyncio.timeout(backoff.advance() * (0.5 + random.random())):
                    await dialed_in.wait()

    async def _dial(
        self, peer: _Peer, address: tuple[str, int], channel: Channel, frames: _FrameQueue, *, is_fallback: bool = False
    ) -> PacedConnection | None:
        """Connect to a member at ``address`` and perform the handshake. Return None on failure, with ``peer.rejection``
        set if either side rejected the connection."""
        connection, started_s = None, asyncio.get_running_loop().time()
        try:
            connection = await self._connect(peer, address, frames)
            async with asyncio.timeout(PEER_HELLO_S_MAX):
                welcome = await self._send_hello(peer, channel, connection, frames)
            reason, side = await self._process_welcome(peer, welcome, connection)
        except BaseException as error:
            if connection is not None:
                connection.abort()
            if not isinstance(error, (OSError, ValueError, *UNDECODABLE)):  # ValueError: an id that TLS cannot name
                raise
            if not is_fallback:
                peer.empty_directory_uuid = ""
                self._record_connect_failure(
                    peer, address, (None if connection is None else connection.error) or error, started_s
                )
            return None
        if not is_fallback:
            peer.empty_directory_uuid = welcome.uuid if welcome.fresh and welcome.refused is None else ""
        if reason is not None and is_fallback:  # another member may have taken over an old address
            connection.abort()
            return None
        if reason is not None and peer.rejection != reason:
            log.error("member %s %s: %s", peer.id, side, reason)
        peer.rejection = reason
        peer.needs_operator = welcome.needs_operator
        peer.dials_elsewhere = welcome.dials_elsewhere
        peer.can_relay = welcome.can_relay
        peer.host = _remote_host(connection)
        if reason is not None or self._peers.get(peer.id) is not peer:
            connection.abort()
            return None
        if (member := self._roster.other_members.get(peer.id)) is not None:
            self.addresses.record_url(member, welcome.url)
        self._roster.positions.merge(welcome.positions)  # detects a rollback, before this node sends anything
        peer.guard.add_connection(connection, welcome.instance, dialed=True)
        connection.frame_bytes_max, connection.paced = PEER_FRAME_BYTES_MAX, welcome.paced
        return connection

    async def _process_welcome(
        self, peer: _Peer, welcome: PeerWelcome, connection: Connection
    ) -> tuple[str | None, str]:
        """Handle a handshake response. Return the rejection reason or None, and a phrase saying who rejected whom."""
        peer.guard.trust_process_at_address(welcome.instance)
        peer.guard.record_rival_uptime(welcome.rival_uptime_s, self._instance.describe())
        if peer.guard.must_yield_to_older_clone:
            for incoming in [one for other in self._peers.values() for one in other.incoming.values()]:
                incoming.abort()
        if welcome.configuration is not None:  # first: it may bind the member's name to another data directory
            self._roster.record_peer_configuration(welcome.configuration_index, welcome.configuration)
        self._roster.record_removal_report(peer.id, welcome.removed)
        reason = welcome.refused
        if reason is None and welcome.versions is not None:
            reason = find_incompatibility(self._me, self._versions(), peer.id, welcome.versions)
        if reason is not None:
            return reason, "rejected this node"
        reason, host = self._roster.admit(peer.id, welcome.uuid, welcome.fresh), _remote_host(connection)
        if reason is None and await peer.guard.probe_for_clone(welcome.instance, host):
            reason = clone_detection.describe_clone(peer.id, host)
        return reason, "was rejected by this node"

    async def _connect(self, peer: _Peer, address: tuple[str, int], frames: _FrameQueue) -> PacedConnection:
        """Return a connection to ``address``, whose frames go to ``frames``. Raises OSError or ValueError."""
        loop, tls = asyncio.get_running_loop(), self._tls.client if self._tls else None

        async def attempt(ip: str) -> PacedConnection:
            connection = PacedConnection(
                frame_bytes_max=_WELCOME_BYTES_MAX,
                on_frame=lambda _, raw: frames.put_nowait(raw),
                on_lost=lambda _: None,
            )
            name = peer.id if tls else None
            await loop.create_connection(lambda: connection, ip, address[1], ssl=tls, server_hostname=name)
            connection.on_lost = lambda _: frames.put_nowait(None)
            if connection.closed:
                frames.put_nowait(None)
            return connection

        return await self._resolver.connect(address[0], attempt, _DIAL_S_MAX)

    async def _send_hello(
        self, peer: _Peer, channel: Channel, connection: Connection, frames: _FrameQueue
    ) -> PeerWelcome:
        """Check the peer's TLS name, send the hello and return the response. Raises OSError or UNDECODABLE."""
        # TLS libraries accept *.example for n1.example, and N1 for n1; a member's certificate must have its exact name.
        if self._tls is not None and peer.id not in dns_names(connection.get_extra_info("peercert")):
            raise ssl.SSLCertVerificationError(f"its certificate is not issued for {peer.id!r}")
        self._configure_socket(connection)
        roster = self._roster
        own = self.addresses.own
        hello = PeerHello(
            self._cluster_id,
            self._me,
            peer.id,
            channel,
            self._versions(),
            roster.uuid,
            roster.is_fresh(),
            instance=self._instance.describe(),
            configuration_index=roster.index,
            receiver_uuid=peer.uuid,
            receiver_position=roster.positions.get(peer.uuid or peer.id),
            paced=True,
            peer=None if own is None else own.peer,
        )
        connection.send(msgspec.msgpack.encode(hello))
        if (raw := await frames.get()) is None:
            raise ConnectionError("the connection was closed during the peer handshake")
        return msgspec.msgpack.decode(raw, type=PeerWelcome)

    def _configure_socket(self, connection: Connection) -> None:
        sock = connection.get_extra_info("socket")
        assert isinstance(sock, SupportsSetsockopt)
        end_when_unacked(sock, SERVER_UNACKED_S)
        self._bbr.select(sock)

    def _record_connect_failure(
        self, peer: _Peer, address: tuple[str, int], error: BaseException, started_s: float
    ) -> None:
        """Log why a connection attempt failed. A TLS trust failure is logged once and shown as a rejection."""
        host, port = address
        reason = explain(error) if self._tls is not None else None
        peer.needs_operator = reason is not None
        if reason is None:
            peer.outage.record_failure(peer.id, address, error, started_s)
        else:
            if peer.rejection != reason:
                log.error("cannot connect to member %s at %s:%d: %s", peer.id, host, port, reason)
            peer.rejection = reason

    def _on_outgoing_opened(self, peer: _Peer, channel: Channel, connection: PacedConnection) -> None:
        peer.outage.record_success(peer.id)
        if channel == "control":
            peer.control = PeerRpcClient(peer.id, connection, immediate=True)
        elif channel == "bulk":
            peer.bulk = PeerRpcClient(peer.id, connection)
            if connection.paced:
                peer.has_control.set()
        else:
            peer.raft, connection.on_alive = connection, partial(self._report_alive, peer)
            self.on.connected(peer.id)

    def _on_outgoing_lost(self, peer: _Peer, channel: Channel) -> None:
        if channel == "control":
            if peer.control is not None:
                peer.control.close()
            peer.control = None
        elif channel == "bulk":
            if peer.bulk is not None:
                peer.bulk.close()
            peer.bulk = None
            peer.has_control.clear()
        elif peer.raft is not None:
            peer.raft = None
            self.on.disconnected(peer.id)


def _remote_host(connection: Connection) -> str:
    name = connection.get_extra_info("peername")
    return str(name[0]) if isinstance(name, tuple) else "an unknown host"
