"""Lock delegations: the mount grants a file's locks locally while it holds the delegation; otherwise the store does.

The mount requests a delegation with a file's first lock. It returns the delegation, with the locks that programs hold,
when another client requests a lock or after two idle seconds. Once it starts returning a delegation, it grants nothing
more under it, whatever the outcome of that request.

After a recall, the mount requests no delegation of that file for ten seconds, since another client is using it too.
"""

import asyncio
import logging
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from itertools import count
from typing import Final, Protocol

from raftfs import limits
from raftfs.client.api.leases import HeldLease
from raftfs.common.revisions import StoreRevision
from raftfs.errors import LeaseHeld, LeaseLost, RaftfsError
from raftfs.interfaces.mount.lock_table import FileLockTarget, RangeLock, locks_after_request
from raftfs.interfaces.mount.store_client import TRANSIENT_ERRORS
from raftfs.models import DelegationEntry

log = logging.getLogger(__name__)

_RECALL_POLL_S: Final = 0.05
_SLOW_RECALL_POLL_S: Final = 1.0  # if the mount knows of no delegation but may have one


class FileLockStore(Protocol):
    """The store's API for locks and delegations; see ``MountClient`` for the documentation of each method."""

    async def lock(self, target: FileLockTarget, lease: HeldLease, requested: RangeLock) -> StoreRevision | None: ...
    async def delegate(self, target: FileLockTarget, lease: HeldLease, number: int) -> StoreRevision | None: ...
    async def return_delegation(
        self, target: FileLockTarget, lease: HeldLease, number: int, locks: list[RangeLock] | None
    ) -> None: ...
    async def delegations(self, lease: HeldLease) -> list[DelegationEntry]: ...


class _FileLockState:
    def __init__(self, target: FileLockTarget) -> None:
        self.target = target
        # Held during each request for the file. ``users`` counts the calls that hold it or wait for it.
        self.mutex, self.users = asyncio.Lock(), 0
        # All locks that were granted to programs, whether locally or by the store.
        self.locks: list[RangeLock] = []
        # The delegation's number, or 0. With ``is_returning``, the store may already have it back.
        self.number, self.is_returning = 0, False
        # When a program last requested a lock (event loop time).
        self.used_s = 0.0


class Delegations:
    """Manages the locks and delegations held under one lease. A delegation is returned after ``idle_s`` without a lock
    request, and is not requested for ``shared_s`` after another client has tried to lock the file."""

    def __init__(self, store: FileLockStore, lease: HeldLease, *, idle_s: float = 2.0, shared_s: float = 10.0) -> None:
        self._store, self.lease, self._idle_s, self._shared_s = store, lease, idle_s, shared_s
        self._files: dict[str | int, _FileLockState] = {}
        self._next_numbers = count(1)
        # The numbers of the delegations that the mount holds or is requesting.
        self._known_numbers: set[int] = set()
        # True after a delegation request had an unknown outcome: the store may still apply it at any time.
        self._may_have_unknown = False
        # FileLockTarget.key -> the time until which no delegation is requested, in ascending order.
        self._contended_until_s: dict[str | int, float] = {}
        self._recall_task: asyncio.Task[None] | None = None
        # True once the store has reported that the lease has ended, which its renewal may notice only later.
        self._lease_ended = False

    def __repr__(self) -> str:
        return f"<Delegations of {len(self._known_numbers)} files, under {self.lease}>"

    @property
    def is_lost(self) -> bool:
        """Whether the lease, and with it all locks, may have ended."""
        return self._lease_ended or self.lease.lost

    def delegated_locks(self, target: FileLockTarget) -> list[RangeLock] | None:
        """Return all locks on a file if the mount holds its delegation, or None if only the store knows them."""
        file = self._files.get(target.key)
        return file.locks if file is not None and file.number and not (file.is_returning or self.is_lost) else None

    def note_lease_lost(self) -> None:
        self._lease_ended = True

    def locks_of(self, target: FileLockTarget, owner: int) -> list[RangeLock]:
        """Return the locks that an owner was granted and has not released, even if the lease is lost."""
        file = self._files.get(target.key)
        return [] if file is None else [lock for lock in file.locks if lock.owner == owner]

    async def lock(
        self, target: FileLockTarget, requested: RangeLock, *, may_delegate: bool = True
    ) -> StoreRevision | None:
        """Acquire or release a lock. Return the store's revision from the response, or None if there is none. Raise
        LeaseHeld if another owner has a conflicting lock, LeaseLost, or another error of the store."""
        async with self._hold_file_mutex(target) as file:
            after, revision = locks_after_request(file.locks, requested), None
            file.used_s = asyncio.get_running_loop().time()
            self._raise_if_lease_lost()
            if any(lock.conflicts_with(requested) for lock in file.locks):
                raise LeaseHeld(f"a process on this machine has locked {target.path}")
            fits_delegation = max(len(after), len(file.locks)) <= limits.DELEGATED_LOCKS_MAX
            if file.number and (file.is_returning or not fits_delegation):
                await self._return_delegation(target, file)
            elif (
                may_delegate
                and not file.number
                and fits_delegation
                and requested.kind != "none"
                and not self._is_contended(target)
            ):
                revision = await self._request_delegation(target, file)
            if file.number:
                self._raise_if_lease_lost()
            else:
                revision = await self._store.lock(target, self.lease, requested)
            file.locks = after
            return revision

    def _raise_if_lease_lost(self) -> None:
        if self.is_lost:
            raise LeaseLost(f"the lease {self.lease.name} is no longer held", outcome="not_applied")

    @asynccontextmanager
    async def _hold_file_mutex(self, target: FileLockTarget) -> AsyncIterator[_FileLockState]:
        file = self._files.get(target.key) or self._files.setdefault(target.key, _FileLockState(target))
        file.users += 1
        try:
            async with file.mutex:
                yield file
        except LeaseLost:
            self._lease_ended = True
            raise
        finally:
            file.users -= 1
            if not (file.users or file.locks or file.number):
                del self._files[target.key]

    def _is_contended(self, target: FileLockTarget) -> bool:
        now_s = asyncio.get_running_loop().time()
        while (
            self._contended_until_s and self._contended_until_s[first := next(iter(self._contended_until_s))] <= now_s
        ):
            del self._contended_until_s[first]
        return target.key in self._contended_until_s

    def _note_contended(self, target: FileLockTarget) -> None:
        self._contended_until_s.pop(target.key, None)
        self._contended_until_s[target.key] = asyncio.get_running_loop().time() + self._shared_s

    async def _request_delegation(self, target: FileLockTarget, file: _FileLockState) -> StoreRevision | None:
        """Request a file's delegation, and return the store's revision. Return None if the request is rejected, which
        includes missing write permission."""
        self._known_numbers.add(number := next(self._next_numbers))
        try:
            revision = await self._store.delegate(target, self.lease, number)
        except LeaseLost:
            raise
        except (*TRANSIENT_ERRORS, asyncio.CancelledError):
            self._may_have_unknown = True
            raise
        except RaftfsError:
            self._note_contended(target)
            return None
        else:
            file.number = number
            return revision
        finally:
            if not file.number:
                self._known_numbers.discard(number)
            if self._recall_task is None and (file.number or self._may_have_unknown):
                self._recall_task = asyncio.create_task(self._poll_recalls(), name="mount-delegations")

    async def _return_delegation(self, target: FileLockTarget, file: _FileLockState) -> None:
        file.is_returning = True
        await self._store.return_delegation(target, self.lease, file.number, file.locks)
        self._known_numbers.discard(file.number)
        file.number, file.is_returning = 0, False

    async def _poll_recalls(self) -> None:
        """Poll for recalls, and release recalled and idle delegations, for as long as the mount may hold any."""
        try:
            while (self._known_numbers or self._may_have_unknown) and not self.is_lost:
                await asyncio.sleep(_RECALL_POLL_S if self._known_numbers else _SLOW_RECALL_POLL_S)
                try:
                    await self._return_recalled_and_idle()
                except RaftfsError as error:
                    log.warning("cannot watch for lock requests from other machines: %s", error)
                    await asyncio.sleep(_SLOW_RECALL_POLL_S)
        finally:
            self._recall_task = None

    async def _return_recalled_and_idle(self) -> None:
        mine = {file.target: file.number for file in self._files.values() if file.number}
        reported = {one.number: one for one in await self._store.delegations(self.lease)}
        returns = [
            self._store.return_delegation(
                FileLockTarget(one.path or self.lease.name, one.inode), self.lease, one.number, None
            )
            for one in reported.values()
            if one.number not in self._known_numbers
        ]
        idle_since_s = asyncio.get_running_loop().time() - self._idle_s
        for target, number in mine.items():
            if (file := self._files.get(target.key)) is None or file.number != number:
                continue
            is_recalled = number not in reported or reported[number].recalled
            if is_recalled:
                self._note_contended(target)
            if is_recalled or file.is_returning or file.used_s < idle_since_s:
                returns.append(self._return_delegation_if_held(target, number))
        await asyncio.gather(*returns)

    async def _return_delegation_if_held(self, target: FileLockTarget, number: int) -> None:
        async with self._hold_file_mutex(target) as file:
            if file.number == number:
                await self._return_delegation(target, file)

    def close(self) -> None:
        """Stop returning delegations to the store, because the lease is about to be released."""
        if self._recall_task is not None:
            self._recall_task.cancel()
