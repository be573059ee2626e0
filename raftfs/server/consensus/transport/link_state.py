"""The state of the network link to another member: transfer progress, and the cause of connection failures."""

import asyncio
import logging
import math
import socket
from collections.abc import Iterable
from typing import Final, NamedTuple, Self

from raftfs.common.net.paced_connection import PacedConnection

log = logging.getLogger(__name__)

_THROUGHPUT_AGE_S_MAX: Final = 30.0
_WARN_AFTER_S: Final = 5.0  # a shorter outage is a restart, or the start of the cluster
_WARN_INTERVAL_S: Final = 60.0


class BulkTransferState(NamedTuple):
    """Progress of chunk and state snapshot transfers between this node and one member. The default is an idle link."""

    last_activity_s: float = -math.inf
    """when bytes last moved in either direction, on the event loop's clock"""
    bytes_per_s: float | None = None
    """throughput of the latest large transfer; None if there was none recently"""
    queued_bytes: int = 0
    """size of this node's requests that are waiting to be sent"""
    queued_s: float = 0.0
    """estimated time to send them"""
    can_relay: bool = False
    """whether the member is connected, and its release relays chunks"""
    host: str = ""
    """the member's IP address"""

    @classmethod
    def from_connections(
        cls, own: PacedConnection, others: Iterable[PacedConnection], *, can_relay: bool, host: str
    ) -> Self:
        """Summarize the bulk connections with a member. ``own`` is the connection that this node opened."""
        connections = [own, *others]
        measured_s, bytes_per_s = max(connection.throughput for connection in connections)
        is_recent = asyncio.get_running_loop().time() - measured_s < _THROUGHPUT_AGE_S_MAX
        return cls(
            max(max(connection.delivered_s, connection.received_s) for connection in connections),
            bytes_per_s if is_recent else None,
            own.queued_bytes,
            own.queued_bytes / own.window.bytes_per_s,
            can_relay,
            host,
        )


class OutageTracker:
    """Tracks failed attempts to connect to one member. Warns once they have lasted a while, then once a minute."""

    def __init__(self) -> None:
        self.reason: str | None = None
        self._next_warning_s = math.inf
        self._has_warned = False

    def record_failure(self, member: str, address: tuple[str, int], error: BaseException, started_s: float) -> None:
        now_s = asyncio.get_running_loop().time()
        if self.reason is None:
            self._next_warning_s = started_s + _WARN_AFTER_S
        self.reason = _describe_connect_error(address, error)
        level = logging.DEBUG
        if now_s >= self._next_warning_s:
            level, self._next_warning_s, self._has_warned = logging.WARNING, now_s + _WARN_INTERVAL_S, True
        log.log(level, "cannot connect to member %s: %s", member, self.reason)

    def record_success(self, member: str) -> None:
        if self._has_warned:
            log.info("connected to member %s", member)
        self.reason, self._has_warned = None, False


def _describe_connect_error(address: tuple[str, int], error: BaseException) -> str:
    host, port = address
    if isinstance(error, socket.gaierror):
        return f"the name {host} cannot be resolved ({error.strerror}); check the host name and DNS"
    if isinstance(error, ConnectionRefusedError):
        return f"{host}:{port} refuses connections; check that the node is running and listens on that address"
    if isinstance(error, TimeoutError):
        return f"{host}:{port} does not respond; check its machine, the network and the firewalls"
    return f"{host}:{port}: {error}"
