"""Cluster-wide ``flock`` and ``fcntl`` locks. They are locks in the store, held under one lease per mount;
``delegations`` determines which of them are granted locally.

If the mount is partitioned for longer than the lease lasts, its locks are released and other machines may change the
files. A file on which a program held a lock at that time is *fenced*: nothing on this machine can change or lock it
until the descriptors through which the lock was taken are closed. See docs/design/mount.md.

A process loses its ``fcntl`` locks when it closes any descriptor of the file. ``flock`` and ``F_OFD_SETLK`` locks last
until the open file's last descriptor is closed. The kernel reports that as the release of a handle, so every open file
has its own handle.
"""

import asyncio
import errno
import fcntl
import logging
import os
import secrets
import socket
from collections.abc import Coroutine
from contextlib import suppress
from typing import Any, Final, NamedTuple

from raftfs.client.api.leases import AsyncLease, HeldLease
from raftfs.common import paths
from raftfs.common.backoff import Backoff
from raftfs.common.revisions import StoreRevision
from raftfs.errors import LeaseHeld, LeaseLost, RaftfsError
from raftfs.interfaces.mount.cache.inodes import Inode
from raftfs.interfaces.mount.cache.view import CachedView
from raftfs.interfaces.mount.kernel import abi
from raftfs.interfaces.mount.kernel.abi import FuseRequest
from raftfs.interfaces.mount.kernel.channel import FuseError
from raftfs.interfaces.mount.lock_table import FileLockTarget, LockType, RangeLock
from raftfs.interfaces.mount.locking import sqlite_files
from raftfs.interfaces.mount.locking.delegations import Delegations

log = logging.getLogger(__name__)

_LEASE_TTL_S: Final = 15.0
_BACKOFF_S_MIN, _BACKOFF_S_MAX = 0.01, 0.3  # while another owner holds the lock
_FLOCK_OFFSET: Final = 2**63 - 2
"""An offset past the end of every file. ``flock`` locks this one byte, which represents the whole file."""

_LOCK_TYPES: Final[dict[int, LockType]] = {fcntl.F_RDLCK: "read", fcntl.F_WRLCK: "write", fcntl.F_UNLCK: "none"}
_FLOCK_FLAG: Final = 1  # marks a request that comes from ``flock``


class _FileLockCall(NamedTuple):
    """A program's lock call for the bytes [start, stop) through the open file ``handle``. ``owner``: the kernel's ID
    for the lock owner, which is a process or the open file itself. ``kind``: F_RDLCK, F_WRLCK or F_UNLCK."""

    handle: int
    owner: int
    start: int
    stop: int
    kind: int
    process: int

    @property
    def lock(self) -> RangeLock:
        return RangeLock(self.owner, _LOCK_TYPES[self.kind], self.start, self.stop)


class FileLockGrant(NamedTuple):
    """A newly granted lock: when it was requested (loop time), and the store's revision at the grant, if known."""

    requested_s: float
    revision: StoreRevision | None


class _FileLockOwnerState:
    def __init__(self) -> None:
        # Held during each request for this owner, so that the store receives them in order.
        self.mutex = asyncio.Lock()
        # The lease of its locks, with its delegations; None before the first lock.
        self.delegations: Delegations | None = None
        # The open files through which it has requested locks.
        self.handles: set[int] = set()
        # The ID of the process that made the last request.
        self.process = 0
        # ``may_hold``: a lock was requested, so the store may have one. ``is_closed``: later calls need a new holder.
        self.may_hold = self.is_closed = False


class _LockedFile:
    def __init__(self, key: int, target: FileLockTarget) -> None:
        self.key, self.target = key, target
        # The paths that the file had when it was locked.
        self.paths: set[str] = set()
        self.holders: dict[int, _FileLockOwnerState] = {}
        self.is_fence_logged = False

    def lease_of_owner(self, owner: int) -> Delegations | None:
        """Return the lease under which an owner holds locks, or believes that it does; None if it holds none."""
        delegations = self.holders[owner].delegations if owner in self.holders else None
        return delegations if delegations is not None and delegations.locks_of(self.target, owner) else None

    def has_lost_locks(self, owner: int) -> bool:
        return (delegations := self.lease_of_owner(owner)) is not None and delegations.is_lost

    def is_fenced(self) -> bool:
        """Return True if an owner has lost its locks, and log the remedy the first time."""
        processes = [str(holder.process) for owner, holder in self.holders.items() if self.has_lost_locks(owner)]
        if processes and not self.is_fence_logged:
            log.warning(
                "the locks on %s were lost with this mount's lease; the file cannot be changed or locked on this "
                "machine until process %s closes it",
                self.target.path,
                ", ".join(processes),
            )
        self.is_fence_logged = bool(processes)
        return bool(processes)


class FileLockManager:
    def __init__(self, view: CachedView) -> None:
        self._store, self._tree, self._permissions = view.store, view.tree, view.permissions
        self._lease_basename = f".mount-{secrets.token_hex(8)}"
        self._lease_holder = f"{socket.gethostname()}, mount {os.getpid()}"
        # The lease for new locks; None before the first lock. A lost lease is replaced on demand.
        self._lease: AsyncLease | None = None
        self._delegations: Delegations | None = None  # of this lease
        self._lease_mutex = asyncio.Lock()
        # Files with at least one holder, by ``_file_key`` and by each of their ``paths``.
        self._files: dict[int, _LockedFile] = {}
        self._by_path: dict[str, set[_LockedFile]] = {}
        self._lock_tasks: set[asyncio.Task[FileLockGrant | None]] = set()
        # Tasks that release all of an owner's locks on a file, each with the file's key.
        self._release_tasks: dict[asyncio.Task[None], int] = {}
        # The WAL index that the last warning was about.
        self._logged_wal_index = ""

    def __repr__(self) -> str:
        return f"<FileLockManager on {len(self._files)} files, under {self._lease}>"

    def resolve_lock_target(self, node: Inode) -> FileLockTarget:
        if (file := self._files.get(_file_key(node))) is not None and file.target.inode is None:
            return file.target
        path = self._tree.path(node)
        entry = node.entry
        if entry.inode is None and path is None:  # deleted before it was saved, so no other machine knows it
            return FileLockTarget(paths.join(self._lease_name(), str(node.node_id)))
        if entry.inode is None:
            return FileLockTarget(path or entry.path)
        return FileLockTarget(path or entry.path, entry.inode, node.observed.revision)

    async def getlk_reply(self, node: Inode, request: FuseRequest) -> bytes:
        call, target = _parse_lock_call(request), self.resolve_lock_target(node)
        self._reject_if_fenced(node)
        locks, file = await self.list_locks(target), self._files.get(_file_key(node))
        if self._is_wal_used_elsewhere(node, call.lock, locks):
            return abi.LOCK_OUT.pack(call.start, call.stop - 1, fcntl.F_WRLCK, 0)
        for lock, is_local in locks:
            if call.lock.conflicts_with(lock if is_local else lock._replace(owner=-1)):
                holder = file.holders.get(lock.owner) if is_local and file is not None else None
                kind = fcntl.F_WRLCK if lock.kind == "write" else fcntl.F_RDLCK
                return abi.LOCK_OUT.pack(lock.start, lock.stop - 1, kind, 0 if holder is None else holder.process)
        return abi.LOCK_OUT.pack(0, 0, fcntl.F_UNLCK, 0)

    async def list_locks(self, target: FileLockTarget) -> list[tuple[RangeLock, bool]]:
        """Return (lock, is held through this mount) pairs for all locks on a file, sorted by offset."""
        if self._delegations is not None and (locks := self._delegations.delegated_locks(target)) is not None:
            return [(lock, True) for lock in sorted(locks, key=lambda lock: lock.start)]
        return [
            (
                RangeLock(one.owner, one.type, one.start, one.stop),
                self._lease is not None and one.token == self._lease.token,
            )
            for one in await self._store.list_locks(target)
        ]

    def _is_wal_used_elsewhere(self, node: Inode, requested: RangeLock, locks: list[tuple[RangeLock, bool]]) -> bool:
        """Return True if SQLite wants to map a WAL index that another machine has mapped."""
        if not sqlite_files.is_wal_index_in_use_lock(node, requested):
            return False
        is_used = any(lock.overlaps(requested) and not is_local for lock, is_local in locks)
        if is_used and self._logged_wal_index != node.entry.path:
            self._logged_wal_index = node.entry.path
            log.warning(
                "another machine has the SQLite database %s open in WAL mode, so it is locked here; to share it, use "
                "journal_mode=DELETE",
                sqlite_files.owning_database_path(node.entry.path),
            )
        return is_used

    async def set_lock(self, node: Inode, request: FuseRequest, *, wait: bool) -> FileLockGrant | None:
        """Acquire or release a lock; with ``wait``, block until there is no conflict. Return a grant if other machines
        may have written the file before it. Return None for an unlock, or if the owner held a lock throughout and all
        locks since were granted locally.

        Raise FuseError: EAGAIN if another owner has a conflicting lock, ENOLCK if the file is fenced. A signal
        interrupts only the wait between two requests, because an interrupted request would have an unknown outcome.
        """
        call = _parse_lock_call(request)
        backoff = Backoff(_BACKOFF_S_MIN, _BACKOFF_S_MAX)
        while True:
            releasing = [task for task, closed in self._release_tasks.items() if closed == _file_key(node)]
            try:
                return await self._run_uncancellable(self._attempt_lock(node, call))
            except (LeaseHeld, FuseError) as error:
                if releasing:  # the conflicting lock may belong to a closed file and be about to be released
                    await asyncio.wait(releasing)
                elif isinstance(error, FuseError):
                    raise
                elif not wait:
                    raise FuseError(errno.EAGAIN) from None
                else:
                    await backoff.sleep()

    async def _run_uncancellable(self, work: Coroutine[Any, Any, FileLockGrant | None]) -> FileLockGrant | None:
        """Run ``work`` to completion even if cancelled meanwhile. Raise CancelledError only if the work also failed."""
        task = asyncio.create_task(work)
        self._lock_tasks.add(task)
        task.add_done_callback(self._lock_tasks.discard)
        is_cancelled = False
        while not task.done():
            try:
                await asyncio.wait([task])
            except asyncio.CancelledError:
                is_cancelled = True
        if is_cancelled and task.exception() is not None:
            raise asyncio.CancelledError
        return task.result()

    async def _attempt_lock(self, node: Inode, call: _FileLockCall) -> FileLockGrant | None:
        """Make one attempt at a program's lock call. Raise LeaseHeld if another owner has a conflicting lock."""
        target, key = self.resolve_lock_target(node), _file_key(node)
        file = self._files.setdefault(key, _LockedFile(key, target))
        if target.key == file.target.key:
            file.target = target
        file.paths.add(target.path)
        self._by_path.setdefault(target.path, set()).add(file)
        holder = file.holders.setdefault(call.owner, _FileLockOwnerState())
        async with holder.mutex:
            if holder.is_closed:  # the file was closed while this call waited for the mutex
                return await self._attempt_lock(node, call)
            if not file.has_lost_locks(call.owner):
                holder.handles.add(call.handle)
                holder.process = call.process
            try:
                return await self._lock_under_lease(node, file, holder, call)
            finally:
                if not holder.may_hold:
                    self._remove_holder(file, call.owner, holder)

    async def _lock_under_lease(
        self, node: Inode, file: _LockedFile, holder: _FileLockOwnerState, call: _FileLockCall
    ) -> FileLockGrant | None:
        """Acquire or release a lock under the lease of the owner's other locks on this file, if it has any."""
        unlocks, held = call.kind == fcntl.F_UNLCK, file.lease_of_owner(call.owner) is not None
        if not held and holder.delegations is not None and holder.delegations.is_lost:
            holder.may_hold = False
        if not holder.may_hold:
            if unlocks:
                return None
            holder.delegations = await self.ensure_lease()
        self._reject_if_fenced(node)
        delegations, target = holder.delegations, file.target
        assert delegations is not None, "it came with the first lock"
        could_hold, holder.may_hold = holder.may_hold, True
        requested_s = asyncio.get_running_loop().time()
        was_delegated = held and delegations.delegated_locks(target) is not None
        try:
            revision = await delegations.lock(target, call.lock)
            if call.kind == fcntl.F_RDLCK and not held and sqlite_files.is_wal_index_in_use_lock(node, call.lock):
                await self._reject_if_wal_used_elsewhere(node, delegations, target, call.lock)
        except LeaseHeld:
            holder.may_hold = could_hold
            raise
        except LeaseLost:
            return await self._lock_under_lease(node, file, holder, call)
        return None if unlocks or (was_delegated and revision is None) else FileLockGrant(requested_s, revision)

    async def _reject_if_wal_used_elsewhere(
        self, node: Inode, delegations: Delegations, target: FileLockTarget, lock: RangeLock
    ) -> None:
        """Release a new lock on a WAL index and raise LeaseHeld if another machine also holds one. SQLite checks with
        GETLK first, but the other machine may have locked it since."""
        if self._is_wal_used_elsewhere(node, lock, await self.list_locks(target)):
            await delegations.lock(target, lock._replace(kind="none"))
            raise LeaseHeld(f"{target.path} is in use on another machine")

    def _reject_if_fenced(self, node: Inode) -> None:
        if (file := self._files.get(_file_key(node))) is not None and file.is_fenced():
            raise FuseError(errno.ENOLCK)

    # Closing

    def process_holds_lock(self, node: Inode, owner_id: int) -> bool:
        """Return True if a process holds a lock on the file, which closing any of its descriptors would release."""
        file = self._files.get(_file_key(node))
        return file is not None and file.lease_of_owner(_store_owner_id(owner_id)) is not None

    def handle_holds_lock(self, node: Inode, handle: int) -> bool:
        """Return True if an open file handle holds a lock, which closing its last descriptor would release."""
        file = self._files.get(_file_key(node))
        return file is not None and any(file.lease_of_owner(owner) for owner in _owners_using_handle(file, handle))

    async def release_process_locks(self, node: Inode, owner_id: int) -> None:
        """Release all of a process's locks on a file, because it has closed one of its descriptors of the file."""
        file = self._files.get(_file_key(node))
        if file is not None and _store_owner_id(owner_id) in file.holders:
            await self._release_locks_of_owners(file, [_store_owner_id(owner_id)])

    async def release_handle_locks(self, node: Inode, handle: int) -> None:
        """Release the locks that belong to an open file, because its last descriptor was closed."""
        if (file := self._files.get(_file_key(node))) is None:
            return
        owners = _owners_using_handle(file, handle)
        for owner in owners:
            holder = file.holders[owner]
            holder.handles.remove(handle)
            if not holder.handles and file.has_lost_locks(owner):  # now, since the program may be reopening the file
                self._remove_holder(file, owner, holder)
        await self._release_locks_of_owners(file, [owner for owner in owners if owner in file.holders])

    async def _release_locks_of_owners(self, file: _LockedFile, owners: list[int]) -> None:
        """Release these owners' locks on the file, and wait until the store has done so."""
        tasks = [
            asyncio.create_task(self._release_locks_of_owner(file, owner, file.holders[owner])) for owner in owners
        ]
        for task in tasks:
            self._release_tasks[task] = file.key
            task.add_done_callback(self._release_tasks.pop)
        for task in tasks:
            await asyncio.shield(task)

    async def _release_locks_of_owner(self, file: _LockedFile, owner: int, holder: _FileLockOwnerState) -> None:
        """Release all of one owner's locks on the file, retrying until the store responds or the lease is lost. An
        owner that has lost its locks keeps the file fenced for as long as it has a handle."""
        async with holder.mutex:  # after any requests in flight for this owner
            while (
                not holder.is_closed
                and holder.may_hold
                and holder.delegations is not None
                and not holder.delegations.is_lost
            ):
                try:
                    await holder.delegations.lock(file.target, RangeLock(owner, "none", 0, _FLOCK_OFFSET + 1))
                    break
                except LeaseLost:
                    break
                except RaftfsError as error:
                    log.warning("%s cannot be unlocked yet: %s", file.target.path, error)
                    await asyncio.sleep(_BACKOFF_S_MAX)
            if not (holder.handles and file.has_lost_locks(owner)):
                self._remove_holder(file, owner, holder)

    def _remove_holder(self, file: _LockedFile, owner: int, holder: _FileLockOwnerState) -> None:
        holder.is_closed = True
        if file.holders.get(owner) is not holder:
            return
        del file.holders[owner]
        if not file.holders:
            del self._files[file.key]
            for path in file.paths:
                self._by_path[path].remove(file)
                if not self._by_path[path]:
                    del self._by_path[path]

    # Fencing

    def _locked_files_covering_paths(self, *changed: str) -> list[_LockedFile]:
        """Return the locked files whose locks cover these paths: a file that is at such a path or was when it was
        locked, and the database to which an SQLite auxiliary file belongs."""
        if not self._files:
            return []
        found: list[_LockedFile] = []
        for path in {*changed, *map(sqlite_files.owning_database_path, changed)}:
            found += self._by_path.get(path, ())
            if (node := self._tree.find(path)) is not None and _file_key(node) in self._files:
                found.append(self._files[_file_key(node)])
        return found

    def _locked_files_covering_inode(self, node: Inode) -> list[_LockedFile]:
        if not self._files:
            return []
        own = self._files.get(_file_key(node))
        return [*([own] if own else []), *self._locked_files_covering_paths(self._tree.path(node) or node.entry.path)]

    def is_covered_by_local_lock(self, node: Inode) -> bool:
        return _lease_preferring_lost(self._locked_files_covering_inode(node)) is not None

    async def verify_lease(self, node: Inode) -> None:
        """Check with the store that the locks covering this file are still held, or raise LeaseLost."""
        if (delegations := _lease_preferring_lost(self._locked_files_covering_inode(node))) is not None:
            await self._store.leases.renew(delegations.lease.name, delegations.lease.token, ttl_s=_LEASE_TTL_S)

    def is_fenced(self, node: Inode) -> bool:
        """Return True if this file must not be changed, because a lock that covers it was lost."""
        return any(file.is_fenced() for file in self._locked_files_covering_inode(node))

    def note_lease_lost(self, node: Inode) -> None:
        """Record that the store rejected a change to this file because of its lease. After a suspend, the local clock
        may not show that the lease has expired."""
        if (delegations := _lease_preferring_lost(self._locked_files_covering_inode(node))) is not None:
            delegations.note_lease_lost()

    def lease_for_paths(self, *changed: str) -> HeldLease | None:
        """Return the lease on which a change to these paths must be conditional, or None if no local lock covers them.
        A lost lease takes precedence, so that the change fails."""
        delegations = _lease_preferring_lost(self._locked_files_covering_paths(*changed))
        return None if delegations is None else delegations.lease

    def lease_for_deferred_journal(self, path: str) -> HeldLease | None:
        """Return the mount's lease if ``path`` is an SQLite journal whose database is write-locked under a delegation.
        Saving the journal can then be deferred: another machine must recall the delegation before it looks for one."""
        if (
            not path.endswith(sqlite_files.JOURNAL_SUFFIX)
            or (delegations := _lease_preferring_lost(self._locked_files_covering_paths(path))) is None
        ):
            return None
        database = self._tree.find(sqlite_files.owning_database_path(path))
        file = None if database is None else self._files.get(_file_key(database))
        locks = None if file is None else delegations.delegated_locks(file.target)
        return delegations.lease if any(lock.kind == "write" for lock in locks or ()) else None

    # The lease

    def _lease_name(self) -> str:
        """Return a lease name under a path that the mount may write, or raise FuseError (EACCES)."""
        if not (roots := self._permissions.writable_roots()):
            raise FuseError(errno.EACCES)
        return paths.join(roots[0], self._lease_basename)

    async def ensure_lease(self) -> Delegations:
        """Return the lease for new locks, with its delegations. Acquire it on first use, and after it was lost."""
        async with self._lease_mutex:
            if self._delegations is None or self._delegations.is_lost:
                lease = AsyncLease(
                    self._store, self._lease_name(), _LEASE_TTL_S, self._lease_holder, None, waits_in_outage=False
                )
                self._lease = await lease.__aenter__()
                self._delegations = Delegations(self._store, self._lease)
            return self._delegations

    def cancel_lock_requests(self) -> None:
        """Cancel all lock requests, because the mount is about to release its lease."""
        for file in list(self._files.values()):
            for owner, holder in list(file.holders.items()):
                self._remove_holder(file, owner, holder)
        if self._delegations is not None:
            self._delegations.close()
        for task in [*self._lock_tasks, *self._release_tasks]:
            task.cancel()

    async def close(self) -> None:
        """Release the lease, and with it all locks."""
        if self._lease is not None:
            with suppress(RaftfsError):
                await self._lease.__aexit__(None, None, None)


def _file_key(node: Inode) -> int:
    """Return a key that is equal for all ``Inode`` objects of one file."""
    return -node.node_id if node.entry.inode is None else node.entry.inode


def _owners_using_handle(file: _LockedFile, handle: int) -> list[int]:
    return [owner for owner, holder in file.holders.items() if handle in holder.handles]


def _lease_preferring_lost(files: list[_LockedFile]) -> Delegations | None:
    """Return a lease under which locks on these files are held, preferring a lost one."""
    leases = (file.lease_of_owner(owner) for file in files for owner in file.holders)
    return min((one for one in leases if one is not None), key=lambda one: not one.is_lost, default=None)


def is_unlock_request(request: FuseRequest) -> bool:
    return _parse_lock_call(request).kind == fcntl.F_UNLCK


def _parse_lock_call(request: FuseRequest) -> _FileLockCall:
    handle, owner, first, last, kind, process, flags, _ = abi.LOCK.unpack_from(request.body)
    start, stop = (
        (_FLOCK_OFFSET, _FLOCK_OFFSET + 1) if flags & _FLOCK_FLAG else (first, min(last, _FLOCK_OFFSET - 1) + 1)
    )
    return _FileLockCall(handle, _store_owner_id(owner), start, stop, kind, process)


def _store_owner_id(owner_id: int) -> int:
    """Return the kernel's lock owner ID without its top bit, because the store's IDs have only 63 bits."""
    return owner_id & (2**63 - 1)
