"""Selects BBR congestion control for the connections between members.

All chunks for a member share one TCP connection. CUBIC, the default of most distributions, takes every lost packet for
congestion, so 0.5% loss on a long path would limit the whole cluster to a few Mbit/s. BBR measures the path instead.
"""

import errno
import logging
import socket
import struct
import sys
from collections.abc import Iterable
from contextlib import suppress
from typing import Final

from raftfs.common.net.frames import Connection
from raftfs.common.net.sockets import SupportsGetsockopt, SupportsSetsockopt

log = logging.getLogger(__name__)

_CAUSES: Final = {
    errno.ENOENT: "the kernel module tcp_bbr is not loaded",
    errno.EPERM: "net.ipv4.tcp_allowed_congestion_control does not list bbr, or the route locks another algorithm",
}
_MIN_RTT_US: Final = struct.Struct("=148xI")  # Linux's struct tcp_info, up to tcpi_min_rtt
_DISTANT_ROUND_TRIP_US_MIN: Final = 10_000


class BbrSelector:
    """Asks the kernel anew for each connection, so a module that is loaded later is used for new connections."""

    def __init__(self) -> None:
        self._cause: str | None = None  # why the kernel last rejected BBR

    def select(self, sock: SupportsSetsockopt) -> None:
        """Switch an established connection to BBR, if possible. Any earlier, a route's algorithm could replace it."""
        if sys.platform == "linux":
            try:
                sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_CONGESTION, b"bbr")
            except OSError as error:
                is_first = self._cause is None
                self._cause = _CAUSES.get(error.errno or 0, str(error))
                if is_first:  # not a warning, because it makes no difference on a LAN
                    log.info("this node cannot use %s", self._describe())

    def describe_if_needed(self, connections_by_member: Iterable[Iterable[Connection]]) -> str | None:
        """Return why BBR is missing, but only if a member is far enough away for that to matter."""
        if self._cause is not None and any(map(_is_distant, connections_by_member)):
            return self._describe()
        return None

    def _describe(self) -> str:
        return f"BBR congestion control, so packet loss slows down transfers to distant members: {self._cause}"


def _is_distant(connections: Iterable[Connection]) -> bool:
    """Judge by the shortest round trip that the kernel has seen, which load does not increase."""
    round_trips_us: list[int] = []
    if sys.platform == "linux":
        for connection in connections:
            sock = None if connection.closed else connection.get_extra_info("socket")
            if isinstance(sock, SupportsGetsockopt):
                with suppress(OSError, struct.error):  # it is being closed, or the kernel has no such field
                    info = sock.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _MIN_RTT_US.size)
                    round_trips_us += _MIN_RTT_US.unpack(info)
    return min(round_trips_us, default=0) >= _DISTANT_ROUND_TRIP_US_MIN
