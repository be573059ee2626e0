"""Finds out if everything that this mount knows of the store is current.

The store numbers its changes, and a watch reports each of them a moment later. So the mount needs only one number: the
store's revision. If it has applied all changes up to there, its knowledge of every file is current, and no file has to
be asked for by itself.

For names and attributes, the answer holds for as long again as it took, 20 ms at most, and for so long the kernel
may keep them, too. A program that opens a file must read what was closed before, so then the question has to be sent
after the program's call. Every answer that tells the store's revision serves as one to this question."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import Final

from raftfs.errors import NotADirectory, NotFound
from raftfs.mount.cache.inode_table import Tree
from raftfs.mount.cache.inodes import Node
from raftfs.mount.store_client import Store

_FRESH_S_MIN: Final = 0.002  # an answer holds at least for so long
_FRESH_S_MAX: Final = 0.02  # and at most for so long, also if the store is slow
_LIST_WAIT_S_MAX: Final = 0.03  # a list waits no longer for the watch, which looks for changes every 20 ms
_REPORT_S_MAX: Final = 5.0  # ``catch_up`` waits no longer for the watch
_PATIENCE_S: Final = 120.0  # the same if bytes would be lost
_OWN_MAX: Final = 100  # revisions of its own that the mount remembers while changes before them are not reported yet


class Freshness:
    """Compares the revision of the store with the one up to which this mount has applied changes (``Tree.known``)."""

    def __init__(self, store: Store, tree: Tree) -> None:
        self._store, self._tree = store, tree
        # The mount's own changes for which earlier changes are not reported yet: first revision -> last revision. Keys
        # up to ``Tree.known`` have no effect.
        self._own_changes: dict[int, int] = {}
        # The watch has reported all changes up to this revision, also those of this mount: _reported <= Tree.known.
        self._reported = tree.known
        # The greatest revision that the store is known to have. If _reached <= Tree.known, the mount knows all changes.
        self._reached = tree.known
        # When the last question that was answered was sent (time of the event loop).
        self.asked_s = float("-inf")
        # How long its answer took: _FRESH_S_MIN <= took_s <= _FRESH_S_MAX.
        self.took_s = _FRESH_S_MIN
        # Until then, ``_reached`` counts as the store's revision for names and attributes.
        self._fresh_until_s = float("-inf")
        # The question that is under way, for all callers; None: there is none.
        self._asking: asyncio.Task[None] | None = None
        # Set whenever a change is applied. ``catch_up`` clears it before it waits.
        self._applied = asyncio.Event()

    def __repr__(self) -> str:
        return f"<Freshness, changes known up to {self._tree.known} of {self._reached}>"

    def note_reported(self, revision: int) -> None:
        """Note that the watch has reported all changes up to this revision, and that the tree has them."""
        self._reported = max(self._reported, revision)
        self._advance(revision)

    def _advance(self, revision: int) -> None:
        """Raise ``Tree.known`` to this revision, and on over the mount's own changes that follow without a gap."""
        self._tree.known = max(self._tree.known, revision)
        while (last := self._own_changes.pop(self._tree.known + 1, None)) is not None:
            self._tree.known = last
        if len(self._own_changes) > _OWN_MAX:  # changes by others lie between them: the watch will report all
            self._own_changes = {first: last for first, last in self._own_changes.items() if first > self._tree.known}
        self._applied.set()

    def note_own_change(self, first: int, last: int) -> None:
        """Note that a change by this mount got the revisions from ``first`` to ``last``. It also shows which revision
        the store has now."""
        self._own_changes[first] = last
        self._advance(self._tree.known)
        self._reached = max(self._reached, last)
        self._fresh_until_s = max(self._fresh_until_s, asyncio.get_running_loop().time() + self.took_s)

    def note_answer(self, revision: int, asked_s: float) -> None:
        """Note that the store had this revision when it answered a request that was sent at ``asked_s``."""
        now_s = asyncio.get_running_loop().time()
        self._reached, self.asked_s = max(self._reached, revision), max(self.asked_s, asked_s)
        self.took_s = min(max(_FRESH_S_MIN, now_s - asked_s), _FRESH_S_MAX)
        self._fresh_until_s = max(self._fresh_until_s, now_s + self.took_s)

    def left_s(self) -> float:
        """Return for how much longer everything known counts as current; 0 if it does not."""
        if self._tree.known < self._reached:
            return 0.0
        return max(0.0, self._fresh_until_s - asyncio.get_running_loop().time())

    async def hold_s(self, begun_s: float) -> float:
        """Return for how long entries of a list may be kept that are current now, and that the mount began to put
        together at ``begun_s``: for as long again. 0 if the watch is too far behind to tell which ones are."""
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
        """Return True if everything known was current a moment ago, or up to ``older_s`` seconds before that. Asks
        nothing."""
        return self._tree.known >= self._reached and asyncio.get_running_loop().time() < self._fresh_until_s + older_s

    async def check(self, since_s: float | None = None) -> bool:
        """Return True if everything known is current, or was at some time after ``since_s``. Return False if the store
        has changes that the watch has not reported yet.

        Asks the store for its revision if the last answer is too old, and raises its error if it gives none."""
        now_s = asyncio.get_running_loop().time()
        while self._tree.known >= self._reached:
            if self._fresh_until_s >= now_s if since_s is None else self.asked_s >= since_s:
                return True
            await self._ask()
        return False

    async def catch_up(self, *, is_patient: bool = False) -> None:
        """Wait until the watch has reported all changes that the store has now, for 5 seconds at most. ``is_patient``:
        for 2 minutes, as bytes are lost otherwise.

        For this, the mount's own changes have to be reported, too. A program may have renamed a file that another
        machine had renamed before. A node that is open under the oldest name gets the newest one only when the watch
        has reported both."""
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
        """Return True if a directory was renamed or deleted, so that a response about a name below ``path`` was not
        about this directory. ``revision``: that of the response, if it has one.

        The watch may not have reported that yet, while programs still use the directory by a descriptor."""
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
        """Ask the store for its revision. Callers that come meanwhile wait for the same answer."""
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
    """Mark the error of a question as seen. Else asyncio logs it if all callers were cancelled."""
    if not task.cancelled():
        task.exception()
