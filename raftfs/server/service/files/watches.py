"""Watches: change streams that any number of clients consume at their own pace.

A watch's only state is a revision; its next events are read from the local state on demand. A slow client therefore
uses no memory and delays no other client, and a client that loses its node can resume on another.
"""

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator, Sequence
from contextlib import asynccontextmanager
from functools import partial
from typing import Any, Final

from raftfs import limits
from raftfs.common.contexts import fresh_context
from raftfs.common.paths import ROOT, normalize
from raftfs.errors import Overloaded, Pruned
from raftfs.server.service.authorization import AccessControl, readable_subtrees
from raftfs.server.service.caller import Caller, current_caller
from raftfs.server.service.context import ServiceContext
from raftfs.server.service.files.reads import ReadGate
from raftfs.server.service.garbage_collection.collector import run_periodically
from raftfs.server.service.options import ReadOptions
from raftfs.server.service.visible_past import VisiblePast
from raftfs.server.service.workers import DatabaseReaderThread
from raftfs.server.state import Change, Event, Reader, changes_seen_under_prefix
from raftfs.server.state.reads.history import list_events
from raftfs.server.state.reads.position import require_on_timeline

WATCH_POLL_S: Final = 0.02  # how often a node with watches checks for changes
WATCH_CONTACT_S_MAX: Final = 5.0  # a node that has not heard from a leader for this long ends its watches


class WatchRegistry:
    """The open watches on one node. ``thread`` reads the state for all of them."""

    def __init__(
        self, context: ServiceContext, thread: DatabaseReaderThread, read_gate: ReadGate, access: AccessControl
    ) -> None:
        self._reader, self._thread, self._read_gate, self._access = context.reader, thread, read_gate, access
        self._consensus, self._background = context.consensus, context.background
        self._poll_task: asyncio.Task[Any] | None = None  # polls for new revisions while any watch is open
        self._revision = 0  # the newest revision seen
        self._revision_changed = asyncio.Event()  # set and replaced at each new revision
        # revision → the read in flight for the events after it
        self._pending_reads: dict[int, asyncio.Future[list[Event]]] = {}
        self.open_watches: set[Watch] = set()

    def __repr__(self) -> str:
        return f"<WatchRegistry, {len(self.open_watches)} open, revision {self._revision}>"

    @asynccontextmanager
    async def watch(
        self, prefix: str, since: int | None, timeout_s: float, timeline: str | None = None, *, progress: bool = False
    ) -> AsyncIterator[Watch]:
        """Open a watch that starts after revision ``since`` (None: at the next change). With ``progress``, it also
        reports revisions that contain no change visible to the client, without delay.

        Raises Overloaded, Forbidden, Pruned, Diverged (``since`` is not on ``timeline``), InvalidRequest (``since``
        does not exist yet), Unavailable, DeadlineExceeded.
        """
        prefix = normalize(prefix)
        watch = Watch(self, readable_subtrees(prefix, "list") or [prefix], current_caller(), progress=progress)
        if len(self.open_watches) >= limits.WATCHERS_MAX:
            raise Overloaded(
                f"this node already has {len(self.open_watches)} open watches, which is the limit", retry_after_s=1.0
            )
        if not watch.caller.has_role("admin", ROOT):
            # By name, which all sessions and personal keys of a person share.
            held = sum(one.caller.name == watch.caller.name for one in self.open_watches)
            if held >= limits.WATCHERS_MAX - len(self.open_watches):
                raise Overloaded(
                    f"this token has {held} watches on this node, and the remaining capacity is reserved for other "
                    "tokens",
                    retry_after_s=1.0,
                )
        self.open_watches.add(watch)
        if self._poll_task is None:
            self._consensus.set_watched(True)
            self._poll_task = self._background.spawn(
                run_periodically(WATCH_POLL_S, self._wake_watches_on_new_revision, "watches"), "watches"
            )
        try:
            # The client's last event may have come from a node that was ahead of this one.
            await self._read_gate.authorize_and_wait(None, ReadOptions(timeout_s=timeout_s))
            await self._wake_watches_on_new_revision()
            self.require_valid_credentials(watch.caller)
            if since is not None:
                if timeline is not None:
                    self._reader.run_query(require_on_timeline, since, timeline)
                await self._read_events_coalesced(since)
            watch.revision = self._revision if since is None else since
            watch.opened_at = self._revision
            yield watch
        finally:
            self.open_watches.remove(watch)
            if not self.open_watches:
                self._consensus.set_watched(False)
                self._poll_task.cancel()
                self._poll_task = None

    async def events_after(self, revision: int, wait_s: float) -> list[Event]:
        """Wait up to ``wait_s`` for events after a revision, and return them (none on timeout). Raises Pruned."""
        try:
            async with asyncio.timeout(wait_s):
                while self._revision <= revision:
                    await self._revision_changed.wait()
        except TimeoutError:
            return []
        return await self._read_events_coalesced(revision)

    async def without_hidden_past(self, events: list[Event], roots: Sequence[str], caller: Caller) -> list[Event]:
        return await self._thread.call(partial(_without_hidden_past, events, roots, caller))

    def require_valid_credentials(self, caller: Caller) -> None:
        self._access.require_valid_credentials(self._reader, caller)
        self._access.note_use(caller)  # a watch can stay open for days

    def has_leader_contact(self) -> bool:
        contact_s = self._consensus.leadership.since_leader_contact_s()
        is_recent = contact_s is not None and contact_s <= WATCH_CONTACT_S_MAX
        return is_recent and self._consensus.rejoin_reason is None

    async def _wake_watches_on_new_revision(self) -> None:
        revision = self._reader.revision()
        if revision != self._revision:
            self._revision = revision
            moved, self._revision_changed = self._revision_changed, asyncio.Event()
            moved.set()

    async def _read_events_coalesced(self, since: int) -> list[Event]:
        """Return the events after a revision. Most watches are at the same revision, so they share one read."""
        page = self._pending_reads.get(since)
        if page is None:
            page = self._pending_reads[since] = asyncio.create_task(self._load_events(since), context=fresh_context())
        return await asyncio.shield(page)

    async def _load_events(self, since: int) -> list[Event]:
        try:
            return await self._thread.call(partial(_visible_events, since))
        finally:
            del self._pending_reads[since]  # before the future completes: a later watch needs newer events than these


def _visible_events(since: int, reader: Reader) -> list[Event]:
    """Return a page of the events after a revision, except those whose changes are not yet visible to reads."""
    with reader.transaction():
        return [event for event in reader.run_query(list_events, since) if event.revision <= reader.revision()]


def _without_hidden_past(events: list[Event], roots: Sequence[str], caller: Caller, reader: Reader) -> list[Event]:
    """Omit the changes of the earlier owners of a name. A client that resumes must learn that their files are gone."""
    remaining = []
    with reader.transaction():
        past = VisiblePast(reader, "list", caller)
        for event in events:
            changes = []
            for change in event.changes:
                if past.includes_event(change.path, event):
                    changes.append(change)
                elif change.path in roots:
                    changes.append(Change("reset", change.path, is_directory=True, size=0, revision=0))
            if changes:
                remaining.append(event._replace(changes=changes))
    return remaining


class Watch:
    """One open watch. ``_roots``: the watched paths, none inside another. ``revision``: every change up to this
    revision has been sent or is outside those paths."""

    def __init__(self, watches: WatchRegistry, roots: Sequence[str], caller: Caller, *, progress: bool) -> None:
        self._watches, self._roots, self.caller, self.revision = watches, roots, caller, 0
        self._progress = progress
        self.opened_at = 0  # the caller could have read all later changes as they happened

    def __repr__(self) -> str:
        return f"<Watch of {', '.join(self._roots)} at revision {self.revision}>"

    async def events(self) -> AsyncGenerator[Sequence[Event]]:
        """Yield batches of events, and an empty batch after WATCH_HEARTBEAT_S without any. End when the client must
        switch nodes: this node has lost the leader, or the client was so slow that its next events were pruned. Raise
        Unauthorized once the caller's token is no longer valid."""
        loop = asyncio.get_running_loop()
        due_s = loop.time() + limits.WATCH_HEARTBEAT_S
        while self._watches.has_leader_contact():
            try:
                found = await self._watches.events_after(self.revision, max(0.0, due_s - loop.time()))
            except Pruned:
                return
            if found:
                self.revision = found[-1].revision
            shown = (
                (event, [each for top in self._roots for each in changes_seen_under_prefix(event.changes, top)])
                for event in found
            )
            seen = [event._replace(changes=changes) for event, changes in shown if changes]
            past = [event for event in seen if event.revision <= self.opened_at]
            if past and not self.caller.has_role("list", ROOT):
                seen[: len(past)] = await self._watches.without_hidden_past(past, self._roots, self.caller)
            if seen or (found and self._progress) or loop.time() >= due_s:
                self._watches.require_valid_credentials(self.caller)
                yield seen
                due_s = loop.time() + limits.WATCH_HEARTBEAT_S
