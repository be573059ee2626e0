"""Closes asyncio transports safely."""

import asyncio


def close_once(transport: asyncio.BaseTransport) -> None:
    """Close a transport unless it is closing. A TLS shutdown waits for the peer, and after a second ``close`` in that
    time, most methods of asyncio's transport raise AttributeError."""
    if not transport.is_closing():
        transport.close()
