"""A request's place in admission control."""

import math
from collections.abc import Callable
from typing import Protocol


class Transfer(Protocol):
    """A body that is being received from a client, or sent to one."""

    @property
    def is_waiting(self) -> bool:
        """True while the server waits for the client."""

    @property
    def transferred_bytes(self) -> int: ...


class TicketIssuer(Protocol):
    def release(self, ticket: Ticket, is_completed: bool) -> None: ...


class Ticket:
    """Either waits in a queue or ``is_admitted``. Its holder must ``release`` it, unless it is rejected. Times are
    those of the event loop."""

    __slots__ = (
        "checked_bytes",
        "held_bytes",
        "is_admitted",
        "is_counted",
        "issuer",
        "may_be_download",
        "on_decided",
        "owner",
        "since_s",
        "timeout_s",
        "transfer",
        "waited_s",
    )

    def __init__(self, issuer: TicketIssuer, now_s: float) -> None:
        self.issuer = issuer
        self.is_admitted = False
        self.since_s = now_s  # when it was queued, and later when it was admitted
        self.owner = ""  # set only if it waits or becomes a download

        # While it waits.
        self.on_decided: Callable[[bool], None] | None = None  # called once: True if admitted, False if rejected
        self.timeout_s = math.inf  # as stated by the client
        self.held_bytes = 0
        self.may_be_download = False

        # Once it is admitted.
        self.waited_s: float | None = None  # None if it did not have to wait
        self.is_counted = False  # it occupies a place in its window
        self.transfer: Transfer | None = None
        self.checked_bytes = 0  # the transfer's progress at the last check

    def __repr__(self) -> str:
        return f"<Ticket, {'admitted' if self.is_admitted else 'not admitted'}>"

    def follow(self, transfer: Transfer) -> None:
        """Let the window see when the request is waiting for its client."""
        self.transfer = transfer
        self.checked_bytes = transfer.transferred_bytes

    def release(self, *, is_completed: bool = False) -> None:
        """Give up the place. ``is_completed``: the request was served, and is evidence of capacity. Idempotent."""
        self.issuer.release(self, is_completed)
