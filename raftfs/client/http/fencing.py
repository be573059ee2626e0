"""The lease on which a write is conditional if its caller names none."""

import os
from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar

from raftfs.client.environment import LEASE_VARIABLE

_claim: ContextVar[str | None] = ContextVar("lease_claim", default=None)


@contextmanager
def writes_fenced_by(claim: str) -> Iterator[None]:
    """Make the writes of this task, and of the tasks that it starts, conditional on a lease (``HeldLease.claim``)."""
    before = _claim.set(claim)
    try:
        yield
    finally:
        _claim.reset(before)


def default_lease_claim() -> str | None:
    """Return the claim of the enclosing ``writes_fenced_by`` block, or else that of ``raftfs lease run``."""
    return _claim.get() or os.environ.get(LEASE_VARIABLE)
