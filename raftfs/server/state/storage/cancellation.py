"""Cooperative cancellation of a long read in a worker thread whose result is no longer awaited."""

import threading
from contextvars import ContextVar
from typing import Final

CANCEL_EVENT: Final[ContextVar[threading.Event | None]] = ContextVar("cancelled", default=None)
"""The event that cancels the current read. It is never set for the state machine."""


class ReadCancelled(Exception):
    """The result of the read is no longer needed."""


def raise_if_read_cancelled() -> None:
    """Raise ReadCancelled if the current read was cancelled. Call this regularly in loops over many rows."""
    cancelled = CANCEL_EVENT.get()
    if cancelled is not None and cancelled.is_set():
        raise ReadCancelled
