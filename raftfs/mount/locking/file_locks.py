"""Cluster-wide ``flock`` and ``fcntl`` locks. They are locks in the store, held under one lease per mount;
``delegations`` determines which of them are granted locally.

If the mount is partitioned for longer than the lease lasts, its locks are released and other machines may change the
files. A file on which a program held a lock at that time is *fenced*: nothing on this machine can change or lock it
until the descriptors through which the lock was taken are closed. See docs/design/mount.md.

A process loses its ``fcntl`` locks when it closes any descriptor of the file. ``flock`` and ``F_OFD_SETLK`` locks last
until the open file's last descriptor is closed. The kernel reports that as the release of a handle, so every open file
has its own handle.
"""

from __future__ import annotations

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

from raftfs import paths
from raftfs.client.api.leases import AsyncLease, HeldLease
from raftfs.errors import LeaseHeld, LeaseLost, RaftfsError
from raftfs.mount.cache.inodes import Node
from raftfs.mount.cache.view import View
from raftfs.mount.kernel import abi
from raftfs.mount.kernel.abi import Question
from raftfs.mount.kernel.channel import Refusal
from raftfs.mount.lock_table import Lock, LockType, Target
from raftfs.mount.locking import sqlite_files
from raftfs.mount.locking.delegations import Delegations

log = logging.getLogger(__name__)

_LEASE_S: Final = 15.0
_FORMAT_CHECK_S: Final = 10.0  # between checks whether an upgraded cluster can lock by inode
_PAUSE_S_MIN, _PAUSE_S_MAX = 0.01, 0.3  # while another owner holds the lock
_END: Final = 2**63 - 2
"""An offset past the end of every file. ``flock`` locks this one byte, which represents the whole file."""

_KINDS: Final[dict[int, LockType]] = {fcntl.F_RDLCK: "read", fcntl.F_WRLCK: "write", fcntl.F_UNLCK: "none"}
_FLOCK: Final = 1  # marks a request that comes from ``flock``


class _Asked(NamedTuple):
    """A program's lock call for the bytes [start, stop) through the open file ``handle``. ``owner``: the kernel's ID
    for the lock owner, which is a process or the open file itself. ``kind``: F_RDLCK, F_WRLCK or F_UNLCK."""

    handle: int
    owner: int
    start: int
    stop: int
    kind: int
    process: int

    @property
    def lock(self) -> Lock:
        return Lock(self.owner, _KINDS[self.kind], self.start, self.stop)


class Locked(NamedTuple):
    """A newly granted lock: when it was requested (loop time), and the store's revision at the grant, if known."""

    asked_s: float
    revision: int | None


class _Holder:
    def __init__(self) -> None:
        # Held during each request for this owner, so that the store receives them in order.
        self.turn = asyncio.Lock()
        # The lease of its locks, with its delegations; None before the first lock.
        self.under: Delegations | None = None
        # The open files through which it has requested locks.
        self.handles: set[int] = set()
        # The ID of the process that made the last request.
        self.process = 0
        # ``may_hold``: a lock was requested, so the store may have one. ``is_closed``: later calls need a new holder.
        self.may_have = self.is_over = False


class _File:
    """A file and the owners that may hold locks on it."""

    def __init__(self, identity: int, target: Target) -> None:
        self.identity, self.target = identity, target
        # The paths that the file had when it was locked.
        self.paths: set[str] = set()
        self.holders: dict[int, _Holder] = {}
        self.is_fence_logged = False

    def held_under(self, owner: int) -> Delegations | None:
        """Return the lease under which an owner holds locks, or believes that it does; None if it holds none."""
        under = self.holders[owner].under if owner in self.holders else None
        return under if under is not None and under.locks_of(self.target, owner) else None

    def has_lost(self, owner: int) -> bool:
        return (under := self.held_under(owner)) is not None and under.is_lost

    def is_fenced(self) -> bool:
        """Return True if an owner has lost its locks, and log the remedy the first time."""
        processes = [str(holder.process) for owner, holder in self.holders.items() if self.has_lost(owner)]
        if processes and not self.is_fence_logged:
            log.warning(
                "the locks on %s were lost with this mount's lease; the file cannot be changed or locked on this "
                "machine until process %s closes it", self.target.path, ", ".join(processes),
            )  # fmt: skip
        self.is_fence_logged = bool(processes)
        return bool(processes)


class Locks:
    """Manages the file locks of all programs that use this mount, and the lease under which they are held."""

    def __init__(self, view: View) -> None:
        self._store, self._tree, self._rights = view.store, view.tree, view.rights
        self._name = f".mount-{secrets.token_hex(8)}"
        self._holder = f"{socket.gethostname()}, mount {os.getpid()}"
        # The lease for new locks; None before the first lock. A lost lease is replaced on demand.
        self._lease: AsyncLease | None = None
        self._delegations: Delegations | None = None  # of this lease
        self._taking = asyncio.Lock()
        # Whether the cluster can lock by inode, and when that was last checked.
        self._by_inode, self._format_checked_s = False, float("-inf")
        # Files with at least one holder, by ``_file_key`` and by each of their ``paths``.
        self._files: dict[int, _File] = {}
        self._by_path: dict[str, set[_File]] = {}
        self._asking: set[asyncio.Task[Locked | None]] = set()
        # Tasks that release all of an owner's locks on a file, each with the file's key.
        self._releasing: dict[asyncio.Task[None], int] = {}
        # The WAL index that the last warning was about.
        self._logged_wal_index = ""

    def __repr__(self) -> str:
        return f"<Locks on {len(self._files)} files, under {self._lease}>"

    async def target(self, node: Node) -> Target:
        """Return the target that identifies a file or directory in lock requests."""
        now_s = asyncio.get_running_loop().time()
        if not self._by_inode and now_s > self._format_checked_s + _FORMAT_CHECK_S:
            self._by_inode = (await self._store.bookmark()).timeline is not None  # both came with format 5
            self._format_checked_s = now_s
        if (file := self._files.get(_identity(node))) is not None and file.target.inode is None:
            return file.target
        path, (entry, revision, _) = self._tree.path(node), node.seen
        if entry.inode is None and path is None:  # deleted before it was saved, so no other machine knows it
            return Target(paths.join(self._lease_name(), str(node.number)))
        if entry.inode is None or not self._by_inode:
            return Target(path or entry.path)
        return Target(path or entry.path, entry.inode, revision)

    async def get(self, node: Node, question: Question) -> bytes:
        """Handle GETLK: report a conflicting lock, or F_UNLCK if there is none."""
        asked, target = _parse_request(question), await self.target(node)
        self._refuse_fenced(node)
        locks, file = await self.listing(target), self._files.get(_identity(node))
        if self._is_wal_used_elsewhere(node, asked.lock, locks):
            return abi.LOCK_OUT.pack(asked.start, asked.stop - 1, fcntl.F_WRLCK, 0)
        for lock, is_here in locks:
            if asked.lock.excludes(lock if is_here else lock._replace(owner=-1)):
                holder = file.holders.get(lock.owner) if is_here and file is not None else None
                kind = fcntl.F_WRLCK if lock.kind == "write" else fcntl.F_RDLCK
                return abi.LOCK_OUT.pack(lock.start, lock.stop - 1, kind, 0 if holder is None else holder.process)
        return abi.LOCK_OUT.pack(0, 0, fcntl.F_UNLCK, 0)

    async def listing(self, target: Target) -> list[tuple[Lock, bool]]:
        """Return the locks on a file by offset, each with whether it is held through this mount."""
        if self._delegations is not None and (locks := self._delegations.decided_here(target)) is not None:
            return [(lock, True) for lock in sorted(locks, key=lambda lock: lock.start)]
        return [
            (Lock(one.owner, one.type, one.start, one.stop), self._lease is not None and one.token == self._lease.token)
            for one in await self._store.locks(target)
        ]

    def _is_wal_used_elsewhere(self, node: Node, asked: Lock, locks: list[tuple[Lock, bool]]) -> bool:
        """Return True if SQLite wants to map a WAL index that another machine has mapped."""
        if not sqlite_files.is_wal_attachment(node, asked):
            return False
        is_used = any(lock.overlaps(asked) and not is_here for lock, is_here in locks)
        if is_used and self._logged_wal_index != node.entry.path:
            self._logged_wal_index = node.entry.path
            log.warning(
                "another machine has the SQLite database %s open in WAL mode, so it is locked here; to share it, use "
                "journal_mode=DELETE", sqlite_files.database_of(node.entry.path),
            )  # fmt: skip
        return is_used

    async def set(self, node: Node, question: Question, *, wait: bool) -> Locked | None:
        """Acquire or release a lock; with ``wait``, block until there is no conflict. Return a grant if other machines
        may have written the file before it. Return None for an unlock, or if the owner held a lock throughout and all
        locks since were granted locally.

        Raise FuseError: EAGAIN if another owner has a conflicting lock, ENOLCK if the file is fenced. A signal
        interrupts only the wait between two requests: during a request, it would be unknown whether the program has the
        lock.
        """
        asked, pause_s = _parse_request(question), _PAUSE_S_MIN
        while True:
            ending = [task for task, closed in self._releasing.items() if closed == _identity(node)]
            try:
                return await self._complete(self._request(node, asked))
            except (LeaseHeld, Refusal) as error:
                if ending:  # the conflicting lock may belong to a closed file and be about to be released
                    await asyncio.wait(ending)
                elif isinstance(error, Refusal):
                    raise
                elif not wait:
                    raise Refusal(errno.EAGAIN) from None
                else:
                    await asyncio.sleep(pause_s)
                    pause_s = min(2 * pause_s, _PAUSE_S_MAX)

    async def _complete(self, work: Coroutine[Any, Any, Locked | None]) -> Locked | None:
        """Run ``work`` to completion even if cancelled meanwhile. Raise CancelledError only if the work also failed."""
        task = asyncio.create_task(work)
        self._asking.add(task)
        task.add_done_callback(self._asking.discard)
        is_cancelled = False
        while not task.done():
            try:
                await asyncio.wait([task])
            except asyncio.CancelledError:
                is_cancelled = True
        if is_cancelled and task.exception() is not None:
            raise asyncio.CancelledError
        return task.result()

    async def _request(self, node: Node, asked: _Asked) -> Locked | None:
        """Make one attempt at a program's lock call. Raise LeaseHeld if another owner has a conflicting lock."""
        target, identity = await self.target(node), _identity(node)
        file = self._files.setdefault(identity, _File(identity, target))
        if target.key == file.target.key:
            file.target = target
        file.paths.add(target.path)
        self._by_path.setdefault(target.path, set()).add(file)
        holder = file.holders.setdefault(asked.owner, _Holder())
        async with holder.turn:
            if holder.is_over:  # the file was closed while this call waited for the mutex
                return await self._request(node, asked)
            if not file.has_lost(asked.owner):
                holder.handles.add(asked.handle)
                holder.process = asked.process
            try:
                return await self._send(node, file, holder, asked)
            finally:
                if not holder.may_have:
                    self._forget(file, asked.owner, holder)

    async def _send(self, node: Node, file: _File, holder: _Holder, asked: _Asked) -> Locked | None:
        """Submit a lock call under the lease of the owner's other locks on this file."""
        unlocks, held = asked.kind == fcntl.F_UNLCK, file.held_under(asked.owner) is not None
        if not held and holder.under is not None and holder.under.is_lost:
            holder.may_have = False
        if not holder.may_have:
            if unlocks:
                return None
            holder.under = await self.own_lease()
        self._refuse_fenced(node)
        under, target = holder.under, file.target
        assert under is not None, "it came with the first lock"
        had, holder.may_have = holder.may_have, True
        asked_s = asyncio.get_running_loop().time()
        goes_on = held and under.decided_here(target) is not None
        try:
            revision = await under.lock(target, asked.lock)
            if asked.kind == fcntl.F_RDLCK and not held and sqlite_files.is_wal_attachment(node, asked.lock):
                await self._attach_alone(node, under, target, asked.lock)
        except LeaseHeld:
            holder.may_have = had
            raise
        except LeaseLost:
            return await self._send(node, file, holder, asked)
        return None if unlocks or (goes_on and revision is None) else Locked(asked_s, revision)

    async def _attach_alone(self, node: Node, under: Delegations, target: Target, lock: Lock) -> None:
        """Release a new lock on a WAL index and raise LeaseHeld if another machine also holds one. SQLite checks with
        GETLK first, but the other machine may have locked it since."""
        if self._is_wal_used_elsewhere(node, lock, await self.listing(target)):
            await under.lock(target, lock._replace(kind="none"))
            raise LeaseHeld(f"{target.path} is in use on another machine")

    def _refuse_fenced(self, node: Node) -> None:
        if (file := self._files.get(_identity(node))) is not None and file.is_fenced():
            raise Refusal(errno.ENOLCK)

    # Closing

    def process_holds(self, node: Node, number: int) -> bool:
        """Return True if ``on_flush`` would release a lock."""
        file = self._files.get(_identity(node))
        return file is not None and file.held_under(_owner(number)) is not None

    def handle_holds(self, node: Node, handle: int) -> bool:
        """Return True if ``on_release`` would release a lock."""
        file = self._files.get(_identity(node))
        return file is not None and any(file.held_under(owner) for owner in _owners_through(file, handle))

    async def flushed(self, node: Node, number: int) -> None:
        """Release all of a process's locks on a file, because it has closed one of its descriptors of the file."""
        file = self._files.get(_identity(node))
        if file is not None and _owner(number) in file.holders:
            await self._release(file, [_owner(number)])

    async def closed(self, node: Node, handle: int) -> None:
        """Release the locks that belong to an open file, because its last descriptor was closed."""
        if (file := self._files.get(_identity(node))) is None:
            return
        owners = _owners_through(file, handle)
        for owner in owners:
            holder = file.holders[owner]
            holder.handles.remove(handle)
            if not holder.handles and file.has_lost(owner):  # now, since the program may be reopening the file
                self._forget(file, owner, holder)
        await self._release(file, [owner for owner in owners if owner in file.holders])

    async def _release(self, file: _File, owners: list[int]) -> None:
        """Release these owners' locks on the file, and wait until the store has done so."""
        tasks = [asyncio.create_task(self._release_owner(file, owner, file.holders[owner])) for owner in owners]
        for task in tasks:
            self._releasing[task] = file.identity
            task.add_done_callback(self._releasing.pop)
        for task in tasks:
            await asyncio.shield(task)

    async def _release_owner(self, file: _File, owner: int, holder: _Holder) -> None:
        """Release all of one owner's locks on the file, retrying until the store responds or the lease is lost. An
        owner that has lost its locks keeps the file fenced for as long as it has a handle."""
        async with holder.turn:  # after any requests in flight for this owner
            while not holder.is_over and holder.may_have and holder.under is not None and not holder.under.is_lost:
                try:
                    await holder.under.lock(file.target, Lock(owner, "none", 0, _END + 1))
                    break
                except LeaseLost:
                    break
                except RaftfsError as error:
                    log.warning("%s cannot be unlocked yet: %s", file.target.path, error)
                    await asyncio.sleep(_PAUSE_S_MAX)
            if not (holder.handles and file.has_lost(owner)):
                self._forget(file, owner, holder)

    def _forget(self, file: _File, owner: int, holder: _Holder) -> None:
        holder.is_over = True
        if file.holders.get(owner) is not holder:
            return
        del file.holders[owner]
        if not file.holders:
            del self._files[file.identity]
            for path in file.paths:
                self._by_path[path].remove(file)
                if not self._by_path[path]:
                    del self._by_path[path]

    # Fencing

    def _protecting(self, *changed: str) -> list[_File]:
        """Return the locked files whose locks cover these paths: a file that is at such a path or was when it was
        locked, and the database to which an SQLite auxiliary file belongs."""
        if not self._files:
            return []
        found: list[_File] = []
        for path in {*changed, *map(sqlite_files.database_of, changed)}:
            found += self._by_path.get(path, ())
            if (node := self._tree.find(path)) is not None and _identity(node) in self._files:
                found.append(self._files[_identity(node)])
        return found

    def _protecting_node(self, node: Node) -> list[_File]:
        if not self._files:
            return []
        own = self._files.get(_identity(node))
        return [*([own] if own else []), *self._protecting(self._tree.path(node) or node.entry.path)]

    def is_protected(self, node: Node) -> bool:
        """Return True if a local program holds a lock that covers this file."""
        return _weakest(self._protecting_node(node)) is not None

    async def verify(self, node: Node) -> None:
        """Check with the store that the locks covering this file are still held, or raise LeaseLost."""
        if (under := _weakest(self._protecting_node(node))) is not None:
            await self._store.lease_renew(under.lease.name, under.lease.token, ttl_s=_LEASE_S)

    def is_fenced(self, node: Node) -> bool:
        """Return True if this file must not be changed, because a lock that covers it was lost."""
        return any(file.is_fenced() for file in self._protecting_node(node))

    def note_lost(self, node: Node) -> None:
        """Record that the store rejected a change to this file because of its lease. After a suspend, the local clock
        may not show that the lease has expired."""
        if (under := _weakest(self._protecting_node(node))) is not None:
            under.note_lost()

    def lease(self, *changed: str) -> HeldLease | None:
        """Return the lease on which a change to these paths must be conditional, or None if no local lock covers them.
        A lost lease takes precedence, so that the change fails."""
        under = _weakest(self._protecting(*changed))
        return None if under is None else under.lease

    def lease_of_journal(self, path: str) -> HeldLease | None:
        """Return the lease if ``path`` is an SQLite journal whose database is write-locked under a delegation. No other
        machine can then look for the journal without a recall."""
        if not path.endswith(sqlite_files.JOURNAL) or (under := _weakest(self._protecting(path))) is None:
            return None
        database = self._tree.find(sqlite_files.database_of(path))
        file = None if database is None else self._files.get(_identity(database))
        locks = None if file is None else under.decided_here(file.target)
        return under.lease if any(lock.kind == "write" for lock in locks or ()) else None

    # The lease

    def _lease_name(self) -> str:
        """Return a lease name under a path that the mount may write, or raise FuseError (EACCES)."""
        if not (places := self._rights.places()):
            raise Refusal(errno.EACCES)
        return paths.join(places[0], self._name)

    async def own_lease(self) -> Delegations:
        """Return the lease for new locks, with its delegations. Acquire it on first use, and after it was lost."""
        async with self._taking:
            if self._delegations is None or self._delegations.is_lost:
                lease = self._store.lease(self._lease_name(), ttl_s=_LEASE_S, holder=self._holder)
                self._lease = await lease.__aenter__()
                self._delegations = Delegations(self._store, self._lease)
            return self._delegations

    def stop(self) -> None:
        """Cancel all lock requests, because the mount is about to release its lease."""
        for file in list(self._files.values()):
            for owner, holder in list(file.holders.items()):
                self._forget(file, owner, holder)
        if self._delegations is not None:
            self._delegations.close()
        for task in [*self._asking, *self._releasing]:
            task.cancel()

    async def close(self) -> None:
        """Release the lease, and with it all locks."""
        if self._lease is not None:
            with suppress(RaftfsError):
                await self._lease.__aexit__(None, None, None)


def _identity(node: Node) -> int:
    """Return a key that is equal for all ``Inode`` objects of one file."""
    return -node.number if node.entry.inode is None else node.entry.inode


def _owners_through(file: _File, handle: int) -> list[int]:
    return [owner for owner, holder in file.holders.items() if handle in holder.handles]


def _weakest(files: list[_File]) -> Delegations | None:
    """Return a lease under which locks on these files are held, preferring a lost one."""
    found = (under for file in files for owner in file.holders if (under := file.held_under(owner)) is not None)
    return min(found, key=lambda under: not under.is_lost, default=None)


def is_unlock(question: Question) -> bool:
    return _parse_request(question).kind == fcntl.F_UNLCK


def _parse_request(question: Question) -> _Asked:
    """Parse a lock request; ``stop`` is exclusive."""
    handle, owner, first, last, kind, process, flags, _ = abi.LOCK.unpack_from(question.body)
    start, stop = (_END, _END + 1) if flags & _FLOCK else (first, min(last, _END - 1) + 1)
    return _Asked(handle, _owner(owner), start, stop, kind, process)


def _owner(number: int) -> int:
    """Return the kernel's lock owner ID without its top bit, because the store's IDs have only 63 bits."""
    return number & (2**63 - 1)
