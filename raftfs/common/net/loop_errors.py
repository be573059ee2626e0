"""Keeps cancelled connections out of a server's error log."""

import asyncio
from typing import Any


def log_loop_error(loop: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
    """An exception handler for uvloop. If a connection attempt is cancelled just as its TLS handshake ends, uvloop
    writes to the closed transport, and reports a fatal error. Only its text tells that error from a bug."""
    error = context.get("exception")
    if "transport" in context and isinstance(error, RuntimeError) and str(error).endswith("the handler is closed"):
        return
    loop.default_exception_handler(context)
