"""Exponential backoff for a node that has failed."""

from __future__ import annotations

import asyncio


class Backoff:
    """How long to avoid a failed node: ``min_s``, doubling with each consecutive failure up to ``max_s``."""

    __slots__ = ("_max_s", "_min_s", "_next_s", "_until_s")

    def __init__(self, min_s: float, max_s: float) -> None:
        self._min_s, self._max_s = min_s, max_s
        self._next_s, self._until_s = min_s, 0.0

    @property
    def is_active(self) -> bool:
        return self._until_s > 0.0 and self._until_s > asyncio.get_running_loop().time()

    def start(self) -> None:
        self._until_s = asyncio.get_running_loop().time() + self._next_s
        self._next_s = min(self._next_s * 2, self._max_s)

    def reset(self) -> None:
        """End the backoff because the node has recovered. The next one lasts ``min_s`` again."""
        self._next_s, self._until_s = self._min_s, 0.0
