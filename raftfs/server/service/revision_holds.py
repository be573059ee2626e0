"""Revision holds: protect the revisions that slow reads on this node still need from pruning.

A hold exists only in memory, so a read writes nothing and works on any member. The leader collects the holds of all
members before it prunes (``HoldPublisher``).
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Literal, TypeAlias

from raftfs.limits import HELD_REVISIONS_MAX, LIST_HOLD_S

Kind: TypeAlias = Literal["archive", "file"]


class RevisionHolds:
    """The revisions that downloads and paginated listings on this node need. If there are more than HELD_REVISIONS_MAX,
    ZIP downloads take priority, then file downloads, then listings, and older holds come before newer ones."""

    def __init__(self) -> None:
        self._downloads: dict[Kind, Counter[int]] = {"archive": Counter(), "file": Counter()}
        self._lists: dict[int, float] = {}  # revision → expiry of its hold, in event loop time

    def __repr__(self) -> str:
        return f"<RevisionHolds of {self._downloads} and lists of {list(self._lists)}>"

    @contextmanager
    def download(self, revision: int, kind: Kind) -> Iterator[None]:
        counts = self._downloads[kind]
        counts[revision] += 1
        try:
            yield
        finally:
            counts[revision] -= 1
            if not counts[revision]:
                del counts[revision]

    def note_page(self, revision: int, *, is_last: bool) -> None:
        """Renew the hold of a paginated listing, or release it after the last page."""
        self._expire()
        if is_last:
            self._lists.pop(revision, None)
        elif revision in self._lists or len(self._lists) < HELD_REVISIONS_MAX:
            self._lists[revision] = asyncio.get_running_loop().time() + LIST_HOLD_S

    def revisions(self) -> tuple[int, ...]:
        self._expire()
        held = dict.fromkeys([*self._downloads["archive"], *self._downloads["file"], *self._lists])
        return tuple(held)[:HELD_REVISIONS_MAX]

    def _expire(self) -> None:
        if self._lists:
            now_s = asyncio.get_running_loop().time()
            self._lists = {revision: ends_s for revision, ends_s in self._lists.items() if ends_s > now_s}
