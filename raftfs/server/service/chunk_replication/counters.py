"""Counts of chunks, for metrics."""

from __future__ import annotations

import msgspec


class Counters(msgspec.Struct):
    """Counts of chunks since the start of this process."""

    sent: int = 0  # copies that peers have taken
    skipped: int = 0  # copies that were not needed at once, and were left to backfill
    fetched: int = 0  # chunks that came from a peer
    fetched_bytes: int = 0
    damaged: int = 0  # copies on this node that were found damaged or gone
    repaired: int = 0
