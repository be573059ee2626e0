"""Holds back the changes that a gateway sends for one request, while that request's authorization is in flight."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from typing import Any

_clearance: ContextVar[asyncio.Future[Any] | None] = ContextVar("mutation_clearance", default=None)


@contextmanager
def holding_mutations(clearance: asyncio.Future[Any]) -> Iterator[None]:
    """In this block, and in the tasks that it creates, no client sends a change until ``clearance`` has succeeded."""
    before = _clearance.set(clearance)
    try:
        yield
    finally:
        _clearance.reset(before)


async def wait_for_clearance() -> None:
    """Call this before sending a change. Raises the error of the clearance, if it has failed."""
    clearance = _clearance.get()
    if clearance is not None:
        await asyncio.shield(clearance)
