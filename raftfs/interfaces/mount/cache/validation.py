"""Validates the mount's whole metadata cache with one request for the store's revision.

The store numbers its changes, and a watch reports each one a moment later. If the mount has applied all changes up to
the store's current revision, every cached inode is current.

Closed files and directories are *trusted* for almost a second after sending the last request whose revision the watch
has reached. They are then as current as the watch, and writes by other clients cause no requests. For open files and
symbolic links, a response is *fresh* only for as long as the request took, at most 20 ms. ``open`` must see everything
that was closed before, so it needs a request that was sent after the call started. Any response that includes the
store's revision serves as a validation.
"""

import asyncio
from collections import deque
from contextlib import suppress
from typing import Final, NamedTuple

from raftfs import limits
from raftfs.common.revisions import StoreRevision
from raftfs.errors import NotADirectory, NotFound, RaftfsError, Unavailable
from raftfs.interfaces.mount.cache.inode_table import InodeTable
from raftfs.interfaces.mount.cache.inodes import Inode
from raftfs.interfaces.mount.store_client import MountClient

_TRUST_S: Final = 0.9 * limits.MOUNT_STALENESS_S_MAX  # the rest is for invalidating the kernel's cache
_FRESH_S_MIN: Final = 0.002  # the shortest time for which a validation holds
_FRESH_S_MAX: Final = 0.02  # the longest, even if the store is slow
_LISTING_WAIT_S_MAX: Final = 0.03  # how long a listing waits for the watch, which polls for changes every 20 ms
_CATCH_UP_TIMEOUT_S: Final = 5.0
_LONG_CATCH_UP_TIMEOUT_S: Final = 120.0  # applies when data would otherwise be lost
_OWN_CHANGES_MAX: Final = 100  # local changes that are tracked while earlier revisions are still unreported
_UNREACHED_MAX: Final = 1000  # responses that are tracked until the watch reaches their revision


class _Response(NamedTuple):
    revision: StoreRevision
    sent_s: float


class CacheValidator:
    """Decides whether cached inodes may be used without fetching them again. They may if the mount has applied all
    changes up to the store's current revision. All times are event loop times."""

    def __init__(self, store: MountClient, tree: InodeTable) -> None:
        self._store, self._tree = store, tree
        # First revision -> last revision of local changes whose predecessors are still unreported. Keys up to
        # ``applied_revision`` have no effect.
        self._own_changes: dict[int, int] = {}
        # The watch has reported all changes up to here, including local ones. Never above ``applied_revision``.
        self._reported_revision = tree.applied_revision
        # The highest revision that the store is known to have reached.
        self._store_revision = tree.applied_revision
        # When the latest successful revision request was sent.
        self.sent_s = float("-inf")
        # The latency of that request, clamped to [_FRESH_S_MIN, _FRESH_S_MAX].
        self.latency_s = _FRESH_S_MIN
        # Until then, ``_store_revision`` counts as current for names and attributes.
        self._fresh_until_s = float("-inf")
        # The same, without the renewals of the trust. One of them may have overlapped a change before any call.
        self._fresh_for_calls_until_s = float("-inf")
        # The responses whose revisions the watch has not reached yet, oldest first.
        self._unreached: deque[_Response] = deque(maxlen=_UNREACHED_MAX)
        # Until then, the cache lacks no change that is older than ``_TRUST_S``.
        self._trusted_until_s = float("-inf")
        # True from a failed revision request until the next response with a revision.
        self._has_failed = False
        # The revision request in flight, shared by all callers.
        self._fetch_task: asyncio.Task[None] | None = None
        # Set whenever a change is applied. Waiters clear it first.
        self._change_applied = asyncio.Event()

    def __repr__(self) -> str:
        return f"<CacheValidator, changes known up to {self._tree.applied_revision} of {self._store_revision}>"

    def note_watch_progress(self, revision: StoreRevision) -> None:
        """Record that all changes up to ``revision`` were reported by the watch and applied."""
        self._reported_revision = max(self._reported_revision, revision)
        self._advance_applied_revision(revision)

    def _advance_applied_revision(self, revision: StoreRevision) -> None:
        """Advance ``applied_revision`` to ``revision``, and then past any contiguous local changes."""
        self._tree.applied_revision = max(self._tree.applied_revision, revision)
        while (last := self._own_changes.pop(self._tree.applied_revision + 1, None)) is not None:
            self._tree.applied_revision = StoreRevision(last)
        if len(self._own_changes) > _OWN_CHANGES_MAX:  # interleaved with remote changes; the watch will report them all
            self._own_changes = {
                first: last for first, last in self._own_changes.items() if first > self._tree.applied_revision
            }
        self._extend_trust()
        self._change_applied.set()

    def _extend_trust(self) -> None:
        while self._unreached and self._unreached[0].revision <= self._tree.applied_revision:
            self._trusted_until_s = max(self._trusted_until_s, self._unreached.popleft().sent_s + _TRUST_S)

    def trust_left_s(self) -> float:
        """Return for how long current inodes may be used without a request, unless the watch reports a change."""
        return max(0.0, self._trusted_until_s - asyncio.get_running_loop().time())

    def renew_trust(self, age_s_max: float) -> None:
        """Request the revision in the background if the last response is older. Rejected requests are not repeated."""
        if not self._has_failed and asyncio.get_running_loop().time() > self.sent_s + age_s_max:
            self._start_fetching_revision()

    def end_trust(self) -> None:
        self._unreached.clear()
        self._trusted_until_s = float("-inf")

    def note_local_change_revisions(self, first: int, last: int) -> None:
        """Record that a local change got the revisions ``first`` to ``last``, which the store has thus reached."""
        self._own_changes[first] = last
        self._advance_applied_revision(self._tree.applied_revision)
        self._store_revision = max(self._store_revision, StoreRevision(last))
        self._fresh_for_calls_until_s = asyncio.get_running_loop().time() + self.latency_s
        self._fresh_until_s = max(self._fresh_until_s, self._fresh_for_calls_until_s)

    def note_store_revision(self, revision: StoreRevision, sent_s: float, *, is_renewal: bool = False) -> None:
        """Record the store's revision from the response to a request that was sent at ``sent_s``."""
        now_s = asyncio.get_running_loop().time()
        self._store_revision, self.sent_s = max(self._store_revision, revision), max(self.sent_s, sent_s)
        self.latency_s = min(max(_FRESH_S_MIN, now_s - sent_s), _FRESH_S_MAX)
        self._fresh_until_s = max(self._fresh_until_s, now_s + self.latency_s)
        if not is_renewal:
            self._fresh_for_calls_until_s = now_s + self.latency_s
        self._has_failed = False
        self._unreached.append(_Response(revision, sent_s))
        self._extend_trust()

    def remaining_ttl_s(self) -> float:
        if self._tree.applied_revision < self._store_revision:
            return 0.0
        return max(0.0, self._fresh_until_s - asyncio.get_running_loop().time())

    async def listing_ttl_s(self, started_s: float) -> float:
        """Return how long the kernel may cache the current entries of a listing: as long as the listing has taken since
        ``started_s``. Return 0 if the watch lags too much to know which entries are current."""
        if not (self.trust_left_s() or self.is_validation_fresh()):
            await self._fetch_revision_coalesced()
            reached = self._store_revision
            with suppress(TimeoutError):
                async with asyncio.timeout(_LISTING_WAIT_S_MAX):
                    while self._tree.applied_revision < reached:
                        self._change_applied.clear()
                        await self._change_applied.wait()
            if self._tree.applied_revision < reached:
                return 0.0
        return min(max(self.latency_s, asyncio.get_running_loop().time() - started_s), _FRESH_S_MAX)

    def is_validation_fresh(self, grace_s: float = 0.0) -> bool:
        """Return True if the last validation still holds, or expired less than ``grace_s`` ago. Sends no request."""
        return (
            self._tree.applied_revision >= self._store_revision
            and asyncio.get_running_loop().time() < self._fresh_until_s + grace_s
        )

    def is_fresh(self, node: Inode) -> bool:
        """Return True if the whole cache or this inode was validated a moment ago. Sends no request."""
        if not node.is_current:
            return False
        was_just_fetched = asyncio.get_running_loop().time() < node.observed.sent_s + self.latency_s
        return was_just_fetched or self.is_validation_fresh()

    def was_access_just_validated(self, node: Inode) -> bool:
        """Return True if a call has validated an inode's permissions a moment ago, so that a series of calls needs no
        additional requests. Sends no request."""
        now_s = asyncio.get_running_loop().time()
        is_cache_fresh = now_s < self._fresh_for_calls_until_s and self._tree.applied_revision >= self._store_revision
        return node.is_access_current and (is_cache_fresh or now_s < node.observed.received_s + self.latency_s)

    def was_current_since(self, node: Inode, since_s: float) -> bool:
        """Return True if the inode is known to have been current at some time after ``since_s``. Sends no request."""
        is_cache_current = self.sent_s >= since_s and self._tree.applied_revision >= self._store_revision
        return node.is_current and (is_cache_current or node.observed.sent_s >= since_s)

    async def wait_for_watch_to_catch_up(self, *, data_at_risk: bool = False) -> None:
        """Wait until the watch has reported all current changes: up to 5 s, or 2 minutes with ``data_at_risk``.
        In that case, raise Unavailable on timeout: a moved file would count as deleted, and never be saved.

        This includes local changes. A program may have renamed a file that another machine renamed before, and an inode
        that is open under the oldest name gets the newest one only once the watch has reported both renames.
        """
        now_s = asyncio.get_running_loop().time()
        while self.sent_s < now_s:
            await self._fetch_revision_coalesced()
        reached = self._store_revision
        with suppress(TimeoutError):
            async with asyncio.timeout(_LONG_CATCH_UP_TIMEOUT_S if data_at_risk else _CATCH_UP_TIMEOUT_S):
                while self._reported_revision < reached:
                    self._change_applied.clear()
                    await self._change_applied.wait()
        if data_at_risk and self._reported_revision < reached:
            raise Unavailable(
                "cannot tell whether an open file was moved or deleted, because the mount's watch is not receiving "
                "changes: check that /v1/watch is reachable"
            )

    async def was_directory_moved_or_removed(
        self, directory: Inode, path: str, revision: StoreRevision | None = None, inode: int | None = None
    ) -> bool:
        """Return True if ``directory`` was renamed or deleted, so that a response about a name below its old ``path``
        describes another directory. Programs may still use the directory through a descriptor before the watch reports
        the change. ``revision`` is the response's revision, and ``inode`` the one that it found at ``path``."""
        is_known = directory is self._tree.root or (revision is not None and revision <= self._tree.applied_revision)
        if inode is not None and inode == directory.entry.inode:
            is_known = True
        if not (is_known or directory.is_new) and self._tree.path(directory) == path:
            with suppress(NotFound, NotADirectory):
                observed = await self._store.read_entry(path, is_directory=True)
                self.note_store_revision(observed.revision, observed.sent_s)
                is_known = self._tree.is_same_file(directory, observed.entry)
            if not is_known:
                await self.wait_for_watch_to_catch_up()
        return self._tree.path(directory) != path

    async def _fetch_revision_coalesced(self) -> None:
        """Fetch the store's revision. Concurrent callers share one request."""
        await asyncio.shield(self._start_fetching_revision())

    def _start_fetching_revision(self) -> asyncio.Task[None]:
        if self._fetch_task is None:
            self._fetch_task = asyncio.create_task(self._fetch_revision())
            self._fetch_task.add_done_callback(_mark_exception_retrieved)
        return self._fetch_task

    async def _fetch_revision(self) -> None:
        try:
            observed = await self._store.read_entry(self._tree.root_path, is_directory=True)
            self.note_store_revision(observed.revision, observed.sent_s, is_renewal=True)
        except RaftfsError:  # for example, the token was revoked
            self._has_failed = True
            self.end_trust()
            raise
        finally:
            self._fetch_task = None


def _mark_exception_retrieved(task: asyncio.Task[None]) -> None:
    """Mark a task's exception as retrieved; otherwise asyncio logs it if all callers were cancelled."""
    if not task.cancelled():
        task.exception()
