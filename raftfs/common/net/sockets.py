"""TCP socket options that client and member connections share.

Keepalive is set where connections are created, so that no caller has to: in ``bind_sockets`` for all accepted ones, and
in ``KeepaliveConnector``, ``MultiplexedPool`` and the peer port for outgoing ones.
"""

import socket
import struct
import sys
from contextlib import suppress
from typing import Final, Protocol, runtime_checkable

TCP_KEEPALIVE_S: Final = 10  # between the probes on an idle connection, so that NATs and firewalls do not forget it
REPORTS_SENDING: Final = sys.platform == "linux"  # whether ``time_since_sending_s`` works

_LAST_SENT_AND_ACKED_MS: Final = struct.Struct("=44xI8xI")  # Linux's struct tcp_info, up to tcpi_last_ack_recv
_TCP_NOTSENT_LOWAT: Final = 25  # of Linux; a Python that was built for an old C library does not define it
_TCP_RXT_CONNDROPTIME: Final = 0x80  # macOS and Windows options, in seconds, that Python does not define
_TCP_MAXRT: Final = 5
_PATIENT_PROBES: Final = 12  # unanswered keepalive probes that end a connection
_IMPATIENT_PROBES: Final = 3


@runtime_checkable
class SupportsSetsockopt(Protocol):
    """A socket, or asyncio's wrapper around one."""

    def setsockopt(self, level: int, name: int, value: int | bytes, /) -> None: ...


@runtime_checkable
class SupportsGetsockopt(Protocol):
    """A socket, or asyncio's wrapper around one."""

    def getsockopt(self, level: int, name: int, length: int, /) -> bytes: ...


def enable_keepalive(sock: SupportsSetsockopt) -> None:
    """Probe the peer while a connection is idle. NATs and firewalls then keep its state, and a vanished peer is noticed
    after about two minutes. Connections inherit this from a listening socket."""
    _configure_keepalive(sock, TCP_KEEPALIVE_S, _PATIENT_PROBES)


def end_when_unacked(sock: SupportsSetsockopt, after_s: int) -> None:
    """Like ``enable_keepalive``, but drop the connection if the peer acknowledges nothing for ``after_s`` seconds. This
    detects a dead machine or network. A busy process still has its data acknowledged, but only until its receive buffer
    is full, so this is not for connections whose reader may pause."""
    _configure_keepalive(sock, max(1, after_s // 2), _IMPATIENT_PROBES)
    if sys.platform == "linux":
        _set_tcp_option(sock, socket.TCP_USER_TIMEOUT, after_s * 1000)
    elif sys.platform == "darwin":
        _set_tcp_option(sock, _TCP_RXT_CONNDROPTIME, after_s)
    else:
        _set_tcp_option(sock, _TCP_MAXRT, after_s)


def _configure_keepalive(sock: SupportsSetsockopt, interval_s: int, probes: int) -> None:
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    if sys.platform == "darwin":
        _set_tcp_option(sock, socket.TCP_KEEPALIVE, interval_s)
    else:
        _set_tcp_option(sock, socket.TCP_KEEPIDLE, interval_s)
    _set_tcp_option(sock, socket.TCP_KEEPINTVL, interval_s)
    _set_tcp_option(sock, socket.TCP_KEEPCNT, probes)


def _set_tcp_option(sock: SupportsSetsockopt, name: int, value: int) -> None:
    with suppress(OSError):  # old kernels lack some of the options
        sock.setsockopt(socket.IPPROTO_TCP, name, value)


def limit_unsent_bytes(sock: SupportsSetsockopt, bytes_max: int) -> None:
    """Limit how much unsent data Linux queues for a socket. 0 restores the default. Does nothing on other systems."""
    if sys.platform == "linux":
        with suppress(OSError):  # not a TCP socket
            sock.setsockopt(socket.IPPROTO_TCP, _TCP_NOTSENT_LOWAT, bytes_max)


def time_since_sending_s(sock: SupportsGetsockopt) -> float | None:
    """Return how long ago the kernel was last delivering data, or None if that is unknown. It takes both new data and
    acknowledgments: a dead peer still gets retransmissions, and a frozen one still acknowledges probes."""
    if sys.platform == "linux":
        with suppress(OSError):  # it is being closed
            info = sock.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _LAST_SENT_AND_ACKED_MS.size)
            longest_ms: int = max(_LAST_SENT_AND_ACKED_MS.unpack(info))
            return longest_ms / 1000
    return None
