"""Stops a long read in a thread when nobody waits for its result any more."""

from __future__ import annotations

import threading
from contextvars import ContextVar
from typing import Final

CANCELLED: Final[ContextVar[threading.Event | None]] = ContextVar("cancelled", default=None)
"""The event that cancels the current read. The state machine has none."""


class ReadCancelled(Exception):
    """The result of the read is no longer needed."""


def check_cancelled() -> None:
    """Raise ReadCancelled if the current read was cancelled. Loops over many rows call it regularly."""
    cancelled = CANCELLED.get()
    if cancelled is not None and cancelled.is_set():
        raise ReadCancelled
