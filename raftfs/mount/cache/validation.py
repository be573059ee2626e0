"""Validates the mount's whole metadata cache with one request for the store's revision.

The store numbers its changes, and a watch reports each one a moment later. If the mount has applied all changes up to
the store's current revision, every cached inode is current.

For names and attributes, a response stays valid for as long as the request took, at most 20 ms, and the kernel may
cache them equally long. ``open`` must see everything that was closed before, so it needs a request that was sent after
the call started. Any response that includes the store's revision serves as a validation.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import Final

from raftfs.errors import NotADirectory, NotFound
from raftfs.mount.cache.inode_table import Tree
from raftfs.mount.cache.inodes import Node
from raftfs.mount.store_client import Store

_FRESH_S_MIN: Final = 0.002  # the shortest time for which a validation holds
_FRESH_S_MAX: Final = 0.02  # the longest, even if the store is slow
_LIST_WAIT_S_MAX: Final = 0.03  # how long a listing waits for the watch, which polls for changes every 20 ms
_REPORT_S_MAX: Final = 5.0
_PATIENCE_S: Final = 120.0  # applies when data would otherwise be lost
_OWN_MAX: Final = 100  # local changes that are tracked while earlier revisions are still unreported


class Freshness:
    """Compares the store's revision with ``InodeTable.applied_revision``. All times are event loop times."""

    def __init__(self, store: Store, tree: Tree) -> None:
        self._store, self._tree = store, tree
        # First revision -> last revision of local changes whose predecessors are still unreported. Keys up to
        # ``applied_revision`` have no effect.
        self._own_changes: dict[int, int] = {}
        # The watch has reported all changes up to here, including local ones. Never above ``applied_revision``.
        self._reported = tree.known
        # The highest revision that the store is known to have reached.
        self._reached = tree.known
        # When the latest successful revision request was sent.
        self.asked_s = float("-inf")
        # The latency of that request, clamped to [_FRESH_S_MIN, _FRESH_S_MAX].
        self.took_s = _FRESH_S_MIN
        # Until then, ``_store_revision`` counts as current for names and attributes.
        self._fresh_until_s = float("-inf")
        # The revision request in flight, shared by all callers.
        self._asking: asyncio.Task[None] | None = None
        # Set whenever a change is applied. Waiters clear it first.
        self._applied = asyncio.Event()

    def __repr__(self) -> str:
        return f"<Freshness, changes known up to {self._tree.known} of {self._reached}>"

    def note_reported(self, revision: int) -> None:
        """Record that all changes up to ``revision`` were reported by the watch and applied."""
        self._reported = max(self._reported, revision)
        self._advance(revision)

    def _advance(self, revision: int) -> None:
        """Advance ``applied_revision`` to ``revision``, and then past any contiguous local changes."""
        self._tree.known = max(self._tree.known, revision)
        while (last := self._own_changes.pop(self._tree.known + 1, None)) is not None:
            self._tree.known = last
        if len(self._own_changes) > _OWN_MAX:  # interleaved with remote changes; the watch will report them all
            self._own_changes = {first: last for first, last in self._own_changes.items() if first > self._tree.known}
        self._applied.set()

    def note_own_change(self, first: int, last: int) -> None:
        """Record that a local change got the revisions ``first`` to ``last``, which the store has thus reached."""
        self._own_changes[first] = last
        self._advance(self._tree.known)
        self._reached = max(self._reached, last)
        self._fresh_until_s = max(self._fresh_until_s, asyncio.get_running_loop().time() + self.took_s)

    def note_answer(self, revision: int, asked_s: float) -> None:
        """Record the store's revision from the response to a request that was sent at ``sent_s``."""
        now_s = asyncio.get_running_loop().time()
        self._reached, self.asked_s = max(self._reached, revision), max(self.asked_s, asked_s)
        self.took_s = min(max(_FRESH_S_MIN, now_s - asked_s), _FRESH_S_MAX)
        self._fresh_until_s = max(self._fresh_until_s, now_s + self.took_s)

    def left_s(self) -> float:
        """Return how much longer the cache counts as current, or 0."""
        if self._tree.known < self._reached:
            return 0.0
        return max(0.0, self._fresh_until_s - asyncio.get_running_loop().time())

    async def hold_s(self, begun_s: float) -> float:
        """Return how long the kernel may cache the current entries of a listing: as long as the listing has taken since
        ``started_s``. Return 0 if the watch lags too much to know which entries are current."""
        if not self.is_fresh():
            await self._ask()
            reached = self._reached
            with suppress(TimeoutError):
                async with asyncio.timeout(_LIST_WAIT_S_MAX):
                    while self._tree.known < reached:
                        self._applied.clear()
                        await self._applied.wait()
            if self._tree.known < reached:
                return 0.0
        return min(max(self.took_s, asyncio.get_running_loop().time() - begun_s), _FRESH_S_MAX)

    def is_fresh(self, older_s: float = 0.0) -> bool:
        """Return True if the last validation still holds, or expired less than ``grace_s`` ago. Sends no request."""
        return self._tree.known >= self._reached and asyncio.get_running_loop().time() < self._fresh_until_s + older_s

    async def check(self, since_s: float | None = None) -> bool:
        """Return True if the cache is current, or was at some time after ``since_s``; False if the watch is lagging.

        Fetch the store's revision if the last response is too old, and raise the store's error if that fails.
        """
        now_s = asyncio.get_running_loop().time()
        while self._tree.known >= self._reached:
            if self._fresh_until_s >= now_s if since_s is None else self.asked_s >= since_s:
                return True
            await self._ask()
        return False

    async def catch_up(self, *, is_patient: bool = False) -> None:
        """Wait until the watch has reported all current changes: up to 5 s, or 2 minutes with ``data_at_risk``.

        This includes local changes. A program may have renamed a file that another machine renamed before, and an inode
        that is open under the oldest name gets the newest one only once the watch has reported both renames.
        """
        now_s = asyncio.get_running_loop().time()
        while self.asked_s < now_s:
            await self._ask()
        reached = self._reached
        with suppress(TimeoutError):
            async with asyncio.timeout(_PATIENCE_S if is_patient else _REPORT_S_MAX):
                while self._reported < reached:
                    self._applied.clear()
                    await self._applied.wait()

    async def has_left(self, directory: Node, path: str, revision: int | None = None) -> bool:
        """Return True if a directory was renamed or deleted, so that a response about a name below ``path`` did not
        concern it. ``revision``: that of the response, if any.

        Programs may still use the directory through a descriptor before the watch reports the change.
        """
        is_known = directory is self._tree.root or (revision is not None and revision <= self._tree.known)
        if not (is_known or directory.is_new) and self._tree.path(directory) == path:
            with suppress(NotFound, NotADirectory):
                seen = await self._store.read_entry(path, is_directory=True)
                self.note_answer(seen.revision, seen.asked_s)
                is_known = directory.is_same_file(seen.entry)
            if not is_known:
                await self.catch_up()
        return self._tree.path(directory) != path

    async def _ask(self) -> None:
        """Fetch the store's revision. Concurrent callers share one request."""
        if self._asking is None:
            self._asking = asyncio.create_task(self._ask_store())
            self._asking.add_done_callback(_retrieve_error)
        await asyncio.shield(self._asking)

    async def _ask_store(self) -> None:
        try:
            seen = await self._store.read_entry(self._tree.top, is_directory=True)
            self.note_answer(seen.revision, seen.asked_s)
        finally:
            self._asking = None


def _retrieve_error(task: asyncio.Task[None]) -> None:
    """Mark a task's exception as retrieved; otherwise asyncio logs it if all callers were cancelled."""
    if not task.cancelled():
        task.exception()
