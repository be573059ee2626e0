"""Watches: streams of all changes, for any number of clients, each at its own speed.

The only state of a watch is a revision: when its client has taken the last events, the next ones are read from this
node's state. So a slow client needs no memory and delays no other, and a client that has lost its node continues at
another one.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator, Sequence
from contextlib import asynccontextmanager
from functools import partial
from typing import Any

from raftfs import limits
from raftfs.errors import Overloaded, Pruned
from raftfs.paths import ROOT, normalize
from raftfs.server.service.authorization import Access, Caller, current_caller, tops_below
from raftfs.server.service.context import Context
from raftfs.server.service.files.reads import Freshness
from raftfs.server.service.garbage_collection.collector import periodically
from raftfs.server.service.options import ReadOptions
from raftfs.server.service.workers import ReaderThread
from raftfs.server.state import Event, Reader, seen_from


class Watches:
    """The watches on one node. ``thread`` reads the state for all of them."""

    def __init__(self, context: Context, thread: ReaderThread, freshness: Freshness, access: Access) -> None:
        self._reader, self._thread, self._freshness, self._access = context.reader, thread, freshness, access
        self._consensus, self._background = context.consensus, context.background
        self._polling: asyncio.Task[Any] | None = None  # notices new revisions while a watch is open
        self._revision = 0  # the newest revision that was noticed
        self._revision_changed = asyncio.Event()  # set, and replaced, when a new revision is noticed
        # revision → the events after it, while they are being read
        self._pages: dict[int, asyncio.Future[list[Event]]] = {}
        self.open: set[Watch] = set()

    def __repr__(self) -> str:
        return f"<Watches, {len(self.open)} open, revision {self._revision}>"

    @asynccontextmanager
    async def watch(
        self, prefix: str, since: int | None, timeout_s: float, timeline: str | None = None, *, progress: bool = False
    ) -> AsyncIterator[Watch]:
        """Open a watch that begins after revision ``since``, or (None) with the next change, if the caller may read
        there. ``progress``: the client also wants to know at once of revisions without changes that it sees.

        Raises Overloaded, Forbidden, Pruned, Diverged (``since`` is not on ``timeline``), InvalidRequest (``since``
        does not exist yet), Unavailable, DeadlineExceeded.
        """
        prefix = normalize(prefix)
        watch = Watch(self, tops_below(prefix) or [prefix], current_caller(), progress=progress)
        if len(self.open) >= limits.WATCHERS_MAX:
            raise Overloaded(
                f"this node already has {len(self.open)} open watches, which is the limit", retry_after_s=1.0
            )
        if (caller := watch.caller) is not None and not caller.may("admin", ROOT):
            held = sum(one.caller is not None and one.caller.token == caller.token for one in self.open)
            if held >= limits.WATCHERS_MAX - len(self.open):
                raise Overloaded(
                    f"this token has {held} watches on this node, and the remaining capacity is reserved for other "
                    "tokens",
                    retry_after_s=1.0,
                )
        self.open.add(watch)
        if self._polling is None:
            self._polling = self._background.spawn(
                periodically(limits.WATCH_POLL_S, self._notice_revision, "watches"), "watches"
            )
        try:
            # The client may have got its last event from a node that was ahead of this one.
            await self._freshness.authorize_and_sync(None, ReadOptions(timeout_s=timeout_s))
            await self._notice_revision()
            self.confirm(watch.caller)
            if since is not None:
                if timeline is not None:
                    self._reader.check_bookmark(since, timeline)
                await self._read(since)
            watch.revision = self._revision if since is None else since
            yield watch
        finally:
            self.open.remove(watch)
            if not self.open:
                self._polling.cancel()
                self._polling = None

    async def events_after(self, revision: int, wait_s: float) -> list[Event]:
        """Return the events after a revision as soon as there are any; an empty list after ``wait_s`` without one.
        Raises Pruned."""
        try:
            async with asyncio.timeout(wait_s):
                while self._revision <= revision:
                    await self._revision_changed.wait()
        except TimeoutError:
            return []
        return await self._read(revision)

    def confirm(self, caller: Caller | None) -> None:
        """Raise Unauthorized if the caller's token is not valid any more."""
        self._access.confirm(self._reader, caller)

    def is_current(self) -> bool:
        """Return True if this node hears from a leader, and so learns of changes."""
        contact_s = self._consensus.last_contact_s()
        return self._consensus.rejoining is None and contact_s is not None and contact_s <= limits.WATCH_CONTACT_S_MAX

    async def _notice_revision(self) -> None:
        revision = self._reader.revision()
        if revision != self._revision:
            self._revision = revision
            moved, self._revision_changed = self._revision_changed, asyncio.Event()
            moved.set()

    async def _read(self, since: int) -> list[Event]:
        """Return the events after a revision. Most watches have reached the same revision, and share one read."""
        page = self._pages.get(since)
        if page is None:
            page = self._pages[since] = asyncio.ensure_future(self._read_anew(since))
        return await asyncio.shield(page)

    async def _read_anew(self, since: int) -> list[Event]:
        try:
            return await self._thread.call(partial(_shown_events, since))
        finally:
            del self._pages[since]  # in the same step: a watch that asks later needs newer events than these


def _shown_events(since: int, reader: Reader) -> list[Event]:
    """Return a page of the events after a revision, without those whose changes reads do not show yet."""
    with reader.snapshot():
        return [event for event in reader.events(since) if event.revision <= reader.revision()]


class Watch:
    """One open watch.

    ``_tops``: the paths that it shows, none inside another. ``revision``: all changes up to it were sent, or are
    outside these paths.
    """

    def __init__(self, watches: Watches, tops: Sequence[str], caller: Caller | None, *, progress: bool) -> None:
        self._watches, self._tops, self.caller, self.revision = watches, tops, caller, 0
        self._progress = progress

    def __repr__(self) -> str:
        return f"<Watch of {', '.join(self._tops)} at revision {self.revision}>"

    async def events(self) -> AsyncGenerator[Sequence[Event], None]:
        """Yield the changes, several events at a time; an empty list after WATCH_HEARTBEAT_S without any. Ends when the
        client has to ask another node: this one hears no leader, or the client was so slow that the next events are
        pruned.

        Raises Unauthorized when the caller's token is not valid any more.
        """
        loop = asyncio.get_running_loop()
        due_s = loop.time() + limits.WATCH_HEARTBEAT_S
        while self._watches.is_current():
            try:
                found = await self._watches.events_after(self.revision, max(0.0, due_s - loop.time()))
            except Pruned:
                return
            if found:
                self.revision = found[-1].revision
            shown = ((event, [each for top in self._tops for each in seen_from(event.changes, top)]) for event in found)
            seen = [event._replace(changes=changes) for event, changes in shown if changes]
            if seen or (found and self._progress) or loop.time() >= due_s:
                self._watches.confirm(self.caller)
                yield seen
                due_s = loop.time() + limits.WATCH_HEARTBEAT_S
