"""Detects clones: two processes that run on copies of one data directory, and thus share a name and UUID.

Every handshake carries the process's random instance id. All connections with a member must belong to the instance that
responds at the member's address. Every member dials that address, so all choose the same process. A second instance is
a clone if the first still responds, and a restart otherwise. See docs/design/membership.md.
"""

import logging
import os
import time
from collections.abc import Awaitable, Callable
from typing import Annotated, Final

import msgspec

from raftfs.common.net.frames import Connection
from raftfs.errors import RaftfsError

log = logging.getLogger(__name__)

LIVENESS_REQUEST: Final = "instance.check"
"""The request kind that checks whether a process is alive. Its payload is the host of a clone to report, if any."""
LIVENESS_TIMEOUT_S: Final = 1.0
_CLONE_TTL_S: Final = 5.0  # a rejected process retries about once a second


class ProcessIdentity(msgspec.Struct, frozen=True, array_like=True):
    """A process's identity in the handshake."""

    id: Annotated[str, msgspec.Meta(max_length=64)]
    uptime_s: float


class LocalProcessIdentity:
    def __init__(self) -> None:
        self._id, self._started_s = os.urandom(8).hex(), time.monotonic()

    def describe(self) -> ProcessIdentity:
        return ProcessIdentity(self._id, time.monotonic() - self._started_s)


class _RejectedClone(msgspec.Struct):
    """A process rejected as a clone. It is ``reported`` only if it reconnects, which proves that it is alive."""

    host: str
    seen_s: float
    reported: bool = False


class CloneGuard:
    """Restricts all connections with the member ``name`` to one process. ``check(payload)`` sends LIVENESS_REQUEST on
    this node's outgoing connection, and raises RaftfsError if there is no response."""

    def __init__(self, name: str, check: Callable[[bytes], Awaitable[bytes]]) -> None:
        self._name, self._check = name, check
        self._instance_id, self._started_s = "", 0.0  # the instance that owns the connections, and its start time
        self._connections: dict[Connection, bool] = {}  # connection → whether this node opened it
        self._clones: dict[str, _RejectedClone] = {}  # by instance id
        self._yield_until_s = 0.0

    @property
    def host_of_clone(self) -> str | None:
        """The host from which a clone of the member keeps connecting, if any."""
        return next((clone.host for clone in self._recent_clones().values() if clone.reported), None)

    @property
    def uptime_s(self) -> float | None:
        """The uptime of the process at the member's address; None if there is no connection to it."""
        return time.monotonic() - self._started_s if self._has_outgoing_connection else None

    @property
    def _has_outgoing_connection(self) -> bool:
        return bool(self._instance_id) and any(dialed and not one.closed for one, dialed in self._connections.items())

    def _recent_clones(self) -> dict[str, _RejectedClone]:
        oldest_s = time.monotonic() - _CLONE_TTL_S
        self._clones = {key: clone for key, clone in self._clones.items() if clone.seen_s > oldest_s}
        return self._clones

    def may_be_clone(self, instance: ProcessIdentity | None) -> bool:
        """Return True if ``instance`` is not the member's established process and needs the ``probe_for_clone`` check.
        False for older releases, which send no instance."""
        if instance is None or instance.id == self._instance_id:
            return False
        return self._has_outgoing_connection or instance.id in self._recent_clones()

    def trust_process_at_address(self, instance: ProcessIdentity | None) -> None:
        """Record that ``instance`` responded at the member's address. Unless this node is already connected to another
        process there, ``instance`` is accepted as the member, even if it was rejected as a clone before."""
        if instance is not None and not self._has_outgoing_connection:
            self._clones.pop(instance.id, None)

    async def probe_for_clone(self, instance: ProcessIdentity | None, host: str) -> bool:
        """Return True if the process on ``host`` is a clone. If the established process does not respond, it is frozen
        or its connections are half-open. They are then closed, and the next process to respond at the address wins."""
        if instance is None or not self.may_be_clone(instance):
            return False
        if (clone := self._recent_clones().get(instance.id)) is not None:
            clone.seen_s = time.monotonic()
            if not clone.reported:
                clone.reported = True
                log.error("rejected a clone of member %s: %s", self._name, describe_clone(self._name, host))
                await self._responds_to_liveness_request(host.encode())
            return True
        established = self._instance_id
        responds = await self._responds_to_liveness_request(b"")
        if self._instance_id != established:
            return await self.probe_for_clone(instance, host)
        if responds:
            self._clones.setdefault(instance.id, _RejectedClone(host, time.monotonic()))
        else:
            self._close_all_connections()
        return responds

    async def _responds_to_liveness_request(self, payload: bytes) -> bool:
        try:
            await self._check(payload)
        except RaftfsError:
            return False
        return True

    def add_connection(self, connection: Connection, instance: ProcessIdentity | None, *, dialed: bool) -> None:
        """Register an admitted connection, and close all connections with any other instance."""
        found = "" if instance is None else instance.id
        if found != self._instance_id:
            self._close_all_connections()
            self._instance_id = found
            self._started_s = time.monotonic() - (0.0 if instance is None else instance.uptime_s)
        self._connections = {one: ours for one, ours in self._connections.items() if not one.closed}
        self._connections[connection] = dialed

    def _close_all_connections(self) -> None:
        connections, self._connections = self._connections, {}
        for connection in connections:
            connection.abort()

    @property
    def must_yield_to_older_clone(self) -> bool:
        """Whether the member is connected to an older process with this node's data directory. This process then
        accepts no connections, so that two processes at one address are not each counted by part of the cluster."""
        return time.monotonic() < self._yield_until_s

    def record_rival_uptime(self, rival_uptime_s: float | None, own: ProcessIdentity) -> None:
        """Set ``must_yield_to_older_clone`` for a while if the member rejected this process in favour of an older one.
        ``rival_uptime_s``: the uptime of that other process, from the handshake response; None if there is none."""
        is_older = rival_uptime_s is not None and rival_uptime_s > own.uptime_s
        self._yield_until_s = time.monotonic() + _CLONE_TTL_S if is_older else 0.0


def describe_clone(name: str, host: str) -> str:
    """Describe the problem and its remedy, for the logs of both sides."""
    return (
        f"the process on {host} is a clone: it has a copy of the data directory of {name}, which runs elsewhere. Stop "
        f"the clone and delete its data directory; to move {name} there, stop the original and run: raftfs cluster "
        f"move {name} --peer HOST:PORT --url URL"
    )


async def handle_liveness_request(peer: str, payload: memoryview) -> bytes:
    if payload:
        host = bytes(payload[:256]).decode(errors="replace")
        log.warning("%s has rejected a clone of this member on %r; stop that process", peer, host)
    return b""
