"""Lock delegations: the mount grants a file's locks locally while it holds the delegation; otherwise the store does.

The mount requests a delegation with a file's first lock. It returns the delegation, with the locks that programs hold,
when another client requests a lock or after two idle seconds. Once it starts returning a delegation, it grants nothing
more under it, whatever the outcome of that request.

After a recall, the mount requests no delegation of that file for ten seconds, since another client is using it too.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from itertools import count
from typing import Final, Protocol

from raftfs import limits
from raftfs.client.api.leases import HeldLease
from raftfs.errors import LeaseHeld, LeaseLost, RaftfsError
from raftfs.models import DelegationEntry
from raftfs.mount.lock_table import Lock, Target, with_lock
from raftfs.mount.store_client import LATER

log = logging.getLogger(__name__)

_ASK_S: Final = 0.05
_ASK_S_MAX: Final = 1.0  # if the mount knows of no delegation but may have one


class LockStore(Protocol):
    """The store's lock requests; ``MountClient`` documents them."""

    async def lock(self, target: Target, lease: HeldLease, asked: Lock) -> int | None: ...
    async def delegate(self, target: Target, lease: HeldLease, number: int) -> int | None: ...
    async def give_back(self, target: Target, lease: HeldLease, number: int, locks: list[Lock] | None) -> None: ...
    async def delegations(self, lease: HeldLease) -> list[DelegationEntry]: ...


class _File:
    """The mount's locks on one file, and its delegation."""

    def __init__(self, target: Target) -> None:
        self.target = target
        # Held during each request for the file. ``users`` counts the calls that hold it or wait for it.
        self.turn, self.users = asyncio.Lock(), 0
        # All locks that were granted to programs, whether locally or by the store.
        self.locks: list[Lock] = []
        # The delegation's number, or 0. With ``is_returning``, the store may already have it back.
        self.number, self.is_ending = 0, False
        # When a program last requested a lock (event loop time).
        self.used_s = 0.0


class Delegations:
    """The locks and delegations under one lease. ``idle_s``: a delegation is returned after this long without a lock
    request. ``shared_s``: how long no delegation is requested for a file that another client wants to lock."""

    def __init__(self, store: LockStore, lease: HeldLease, *, idle_s: float = 2.0, shared_s: float = 10.0) -> None:
        self._store, self.lease, self._idle_s, self._shared_s = store, lease, idle_s, shared_s
        self._files: dict[str | int, _File] = {}
        self._numbers = count(1)
        # The numbers of the delegations that the mount holds or is requesting.
        self._known: set[int] = set()
        # True after a delegation request had an unknown outcome: the store may still apply it at any time.
        self._may_have_others = False
        # LockTarget.key -> the time until which no delegation is requested, in ascending order.
        self._shared: dict[str | int, float] = {}
        self._serving: asyncio.Task[None] | None = None
        # True once the store has reported that the lease has ended, which its renewal may notice only later.
        self._is_over = False

    def __repr__(self) -> str:
        return f"<Delegations of {len(self._known)} files, under {self.lease}>"

    @property
    def is_lost(self) -> bool:
        """Whether the lease, and with it all locks, may have ended."""
        return self._is_over or self.lease.lost

    def decided_here(self, target: Target) -> list[Lock] | None:
        """Return all locks on a file if the mount holds its delegation, or None if only the store knows them."""
        file = self._files.get(target.key)
        return file.locks if file is not None and file.number and not (file.is_ending or self.is_lost) else None

    def note_lost(self) -> None:
        """Record that the store has rejected a request because the lease has ended."""
        self._is_over = True

    def locks_of(self, target: Target, owner: int) -> list[Lock]:
        """Return the locks that an owner was granted and has not released, even if the lease is lost."""
        file = self._files.get(target.key)
        return [] if file is None else [lock for lock in file.locks if lock.owner == owner]

    async def lock(self, target: Target, asked: Lock, *, may_delegate: bool = True) -> int | None:
        """Acquire or release a lock. Return the store's revision if a request was sent and reported it. Raise LeaseHeld
        if another owner has a conflicting lock, LeaseLost, or another error of the store."""
        async with self._turn(target) as file:
            after, revision = with_lock(file.locks, asked), None
            file.used_s = asyncio.get_running_loop().time()
            self._check_lease()
            if any(lock.excludes(asked) for lock in file.locks):
                raise LeaseHeld(f"a process on this machine has locked {target.path}")
            is_short = max(len(after), len(file.locks)) <= limits.DELEGATED_LOCKS_MAX
            if file.number and (file.is_ending or not is_short):
                await self._give_back(target, file)
            elif may_delegate and not file.number and is_short and asked.kind != "none" and not self._is_shared(target):
                revision = await self._take(target, file)
            if file.number:
                self._check_lease()
            else:
                revision = await self._store.lock(target, self.lease, asked)
            file.locks = after
            return revision

    def _check_lease(self) -> None:
        if self.is_lost:
            raise LeaseLost(f"the lease {self.lease.name} is no longer held", outcome="not_applied")

    @asynccontextmanager
    async def _turn(self, target: Target) -> AsyncIterator[_File]:
        file = self._files.get(target.key) or self._files.setdefault(target.key, _File(target))
        file.users += 1
        try:
            async with file.turn:
                yield file
        except LeaseLost:
            self._is_over = True
            raise
        finally:
            file.users -= 1
            if not (file.users or file.locks or file.number):
                del self._files[target.key]

    def _is_shared(self, target: Target) -> bool:
        now_s = asyncio.get_running_loop().time()
        while self._shared and self._shared[first := next(iter(self._shared))] <= now_s:
            del self._shared[first]
        return target.key in self._shared

    def _note_shared(self, target: Target) -> None:
        self._shared.pop(target.key, None)
        self._shared[target.key] = asyncio.get_running_loop().time() + self._shared_s

    async def _take(self, target: Target, file: _File) -> int | None:
        """Request a file's delegation, and return the store's revision. Return None if the request is rejected, which
        includes older servers and missing write permission."""
        self._known.add(number := next(self._numbers))
        try:
            revision = await self._store.delegate(target, self.lease, number)
        except LeaseLost:
            raise
        except (*LATER, asyncio.CancelledError):
            self._may_have_others = True
            raise
        except RaftfsError:
            self._note_shared(target)
            return None
        else:
            file.number = number
            return revision
        finally:
            if not file.number:
                self._known.discard(number)
            if self._serving is None and (file.number or self._may_have_others):
                self._serving = asyncio.create_task(self._serve(), name="mount-delegations")

    async def _give_back(self, target: Target, file: _File) -> None:
        file.is_ending = True
        await self._store.give_back(target, self.lease, file.number, file.locks)
        self._known.discard(file.number)
        file.number, file.is_ending = 0, False

    async def _serve(self) -> None:
        """Return recalled and idle delegations, for as long as the mount may hold any."""
        try:
            while (self._known or self._may_have_others) and not self.is_lost:
                await asyncio.sleep(_ASK_S if self._known else _ASK_S_MAX)
                try:
                    await self._answer_recalls()
                except RaftfsError as error:
                    log.warning("cannot watch for lock requests from other machines: %s", error)
                    await asyncio.sleep(_ASK_S_MAX)
        finally:
            self._serving = None

    async def _answer_recalls(self) -> None:
        mine = {file.target: file.number for file in self._files.values() if file.number}
        told = {one.number: one for one in await self._store.delegations(self.lease)}
        ending = [
            self._store.give_back(Target(one.path or self.lease.name, one.inode), self.lease, one.number, None)
            for one in told.values() if one.number not in self._known
        ]  # fmt: skip
        idle_since_s = asyncio.get_running_loop().time() - self._idle_s
        for target, number in mine.items():
            if (file := self._files.get(target.key)) is None or file.number != number:
                continue
            is_recalled = number not in told or told[number].recalled
            if is_recalled:
                self._note_shared(target)
            if is_recalled or file.is_ending or file.used_s < idle_since_s:
                ending.append(self._end(target, number))
        await asyncio.gather(*ending)

    async def _end(self, target: Target, number: int) -> None:
        async with self._turn(target) as file:
            if file.number == number:
                await self._give_back(target, file)

    def close(self) -> None:
        """Stop returning delegations; the lease is about to end."""
        if self._serving is not None:
            self._serving.cancel()
