"""TLS connections that hold little memory.

The event loop's own TLS connections read 256 KiB at once, into two buffers that never shrink. After one large request,
even a rejected one, such a connection holds about a megabyte. These hold a tenth of that, and take more CPU time.
"""

import asyncio
import logging
import math
import socket
import ssl
from asyncio.sslproto import SSLProtocol
from functools import cache
from typing import Final

log = logging.getLogger(__name__)

_SMALL_READ_BYTES: Final = 32 * 1024  # what such a connection reads at once


class _SmallBufferProtocol(SSLProtocol):
    """asyncio has no argument for the size of reads. Its protocol works on uvloop too."""

    max_size = _SMALL_READ_BYTES


async def accept_with_small_buffers(
    protocol: asyncio.BaseProtocol, conn: socket.socket, context: ssl.SSLContext, handshake_s: float
) -> None:
    """Like ``loop.connect_accepted_socket`` with TLS, to which it falls back if asyncio's internals have changed."""
    loop = asyncio.get_running_loop()
    handshake: asyncio.Future[None] = loop.create_future()
    timeout_s = math.ceil(handshake_s)
    try:
        tls = _SmallBufferProtocol(
            loop, protocol, context, handshake, server_side=True, ssl_handshake_timeout=timeout_s
        )
        # A paused connection stops after one more read.
        tls._set_read_buffer_limits(_SMALL_READ_BYTES // 2)  # type: ignore[attr-defined]
    except AttributeError, TypeError:
        _warn_of_large_buffers()
        await loop.connect_accepted_socket(lambda: protocol, conn, ssl=context, ssl_handshake_timeout=handshake_s)
        return
    if len(tls.get_buffer(-1)) != _SMALL_READ_BYTES:
        _warn_of_large_buffers()
    transport = None
    try:
        transport, _ = await loop.connect_accepted_socket(lambda: tls, conn)
        await handshake
    except BaseException:
        handshake.cancel()
        if transport is not None:
            transport.close()
        raise


@cache
def _warn_of_large_buffers() -> None:
    log.warning(
        "this Python release does not let raftfs shrink the buffers of TLS connections, so each of them may hold about "
        "1 MB of memory; upgrade raftfs"
    )
