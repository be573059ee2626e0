"""``flock`` on directories across machines.

Linux handles locks on a FUSE directory itself, without notifying the mount. The mount does see the directory being
opened, and then acquires the directory's *token*, a lock in the store. While another machine has the token, a helper
process holds the local ``flock``, so that local programs find the directory locked.

Programs that list a directory open it with O_DIRECTORY or O_NONBLOCK. They acquire no token, or every listing would be
a write. See docs/design/mount.md.
"""

import asyncio
import errno
import logging
import os
import sys
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Final

from raftfs.errors import Forbidden, LeaseHeld, RaftfsError, Unauthorized
from raftfs.interfaces.mount.cache.inodes import Inode
from raftfs.interfaces.mount.cache.view import CachedView
from raftfs.interfaces.mount.kernel.channel import FuseError
from raftfs.interfaces.mount.lock_table import FileLockTarget, RangeLock
from raftfs.interfaces.mount.locking.delegations import Delegations
from raftfs.interfaces.mount.locking.file_locks import FileLockManager
from raftfs.interfaces.mount.store_client import TRANSIENT_ERRORS

log = logging.getLogger(__name__)

_POLL_INTERVAL_S: Final = 0.5  # between attempts to get a token, and between checks for waiting machines
_TOKEN_WAIT_S: Final = 2.0  # how long ``open`` waits for the store before the directory counts as locked
_RECENT_OPENS_MAX: Final = 8  # a directory that is reopened within this many opens is worth a delegation
_TOKEN_LOCK: Final = RangeLock(0, "write", 0, 1)
_WAITER_LOCK: Final = RangeLock(0, "read", 1, 2)  # held by machines that wait for the token
_BLOCKER_SCRIPT: Final = """
import fcntl, os, sys
directory = os.open(sys.argv[1], os.O_RDONLY | os.O_DIRECTORY)
if os.fstat(directory).st_ino == int(sys.argv[2]):
    fcntl.flock(directory, fcntl.LOCK_EX | fcntl.LOCK_NB)
    print(flush=True)
    sys.stdin.read()
"""


class DirectoryLocks:
    """Manages the locks of directories that were opened in a way that may lead to ``flock``."""

    def __init__(self, view: CachedView, locks: FileLockManager, mount_point: Path) -> None:
        self._view, self._locks, self._mount_point = view, locks, mount_point.absolute()
        self._by_inode: dict[Inode, _DirectoryLock] = {}
        self._by_handle: dict[int, _DirectoryLock] = {}
        self._recent_opens: deque[int] = deque(maxlen=_RECENT_OPENS_MAX)
        self._tasks: set[asyncio.Task[None]] = set()
        self._logged_warnings: set[str] = set()

    async def on_open(self, node: Inode, handle: int, flags: int) -> None:
        """Wait until this machine holds the directory's lock in the store, or local ``flock`` calls are blocked.
        Raise FuseError (EACCES) if the store rejects the mount's credentials."""
        if flags & (os.O_DIRECTORY | os.O_NONBLOCK) or self._view.store.pinned_revision is not None:
            return
        if (directory := self._by_inode.get(node)) is None:
            directory = _DirectoryLock(self._view, self._locks, self._mount_point, node, self._warn_once)
            self._by_inode[node] = directory
            task = asyncio.create_task(self._rotate_token_while_open(node, directory), name="mount-directory-lock")
            self._tasks.add(task)
            task.add_done_callback(self._tasks.discard)
        directory.may_delegate = node.node_id in self._recent_opens
        self._recent_opens.append(node.node_id)
        directory.handle_count += 1
        self._by_handle[handle] = directory
        try:
            await directory.ready.wait()
        except asyncio.CancelledError:
            self.on_close(handle)
            raise
        if directory.is_unauthorized:  # the helper process may be unable to open the directory and block local locks
            self.on_close(handle)
            raise FuseError(errno.EACCES)

    def _warn_once(self, message: str) -> None:
        if message not in self._logged_warnings:
            self._logged_warnings.add(message)
            log.warning("%s", message)

    def on_close(self, handle: int) -> None:
        if (directory := self._by_handle.pop(handle, None)) is not None:
            directory.handle_count -= 1
            if not directory.handle_count:
                directory.unused.set()

    async def _rotate_token_while_open(self, node: Inode, directory: _DirectoryLock) -> None:
        try:
            while directory.handle_count:
                await directory.rotate_token_among_machines()
        finally:
            del self._by_inode[node]
            directory.ready.set()

    async def close(self) -> None:
        """Stop all helper processes. The tokens expire with the mount's lease."""
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)


class _DirectoryLock:
    """The lock on one open directory. ``ready`` is set while local ``flock`` calls are safe: either this machine has
    the directory's lock in the store (its token), or the helper process holds the local lock and blocks them."""

    def __init__(
        self, view: CachedView, locks: FileLockManager, mount_point: Path, node: Inode, warn: Callable[[str], None]
    ) -> None:
        self._view, self._locks, self._mount_point, self._node = view, locks, mount_point, node
        self._warn = warn
        self.is_unauthorized = False  # the last request failed because the mount's credentials are invalid
        self.handle_count, self.may_delegate = 0, False
        self.ready, self.unused = asyncio.Event(), asyncio.Event()
        # The lease under which this machine may hold locks on the directory, and their target.
        self._lease_and_target: tuple[Delegations, FileLockTarget] | None = None
        self._has_token = False
        self._blocker: asyncio.subprocess.Process | None = None

    async def rotate_token_among_machines(self) -> None:
        """Take turns with other machines at holding the directory's lock in the store, until it is closed here."""
        try:
            while self.handle_count:
                self.unused.clear()
                if self._has_token and self._lease_and_target is not None and not self._lease_and_target[0].is_lost:
                    await self._release_token_if_contended()
                else:
                    await self._get_token_or_block_local_locks()
                self.ready.set()
                await self._sleep_while_open(_POLL_INTERVAL_S)
            self.ready.clear()
        finally:
            await self._stop_lock_holding_process()
        await self._release_store_locks()

    async def _sleep_while_open(self, seconds: float) -> None:
        with suppress(TimeoutError):
            await asyncio.wait_for(self.unused.wait(), seconds)

    async def _get_token_or_block_local_locks(self) -> None:
        self._has_token = False
        request = asyncio.create_task(self._try_acquire_lock_token())
        try:
            await asyncio.wait([request], timeout=_TOKEN_WAIT_S)
            if not (request.done() and request.result()):
                await self._try_start_lock_holding_process()
                if not request.done():
                    self.ready.set()
                if not (await request or await self._try_acquire_lock_token()):
                    return
        finally:
            request.cancel()
        await self._stop_lock_holding_process()

    async def _try_acquire_lock_token(self) -> bool:
        """Request the directory's lock in the store, and return True if local programs may now lock the directory. Also
        return True if this mount cannot lock there by design, as with read-only access: locking is then local."""
        self.is_unauthorized = False
        try:
            delegations = await self._locks.ensure_lease()
            if self._lease_and_target is None or self._lease_and_target[0] is not delegations:
                if self._node.entry.inode is None:
                    await self._view.refresh(self._node)
                self._lease_and_target = delegations, self._locks.resolve_lock_target(self._node)
            target = self._lease_and_target[1]
            is_waiting = _WAITER_LOCK in delegations.locks_of(target, _WAITER_LOCK.owner)
            try:
                await delegations.lock(target, _TOKEN_LOCK, may_delegate=self.may_delegate)
            except LeaseHeld:
                if not is_waiting:
                    await delegations.lock(target, _WAITER_LOCK, may_delegate=False)
                raise
            self._has_token = True
            if is_waiting:
                await delegations.lock(target, _WAITER_LOCK._replace(kind="none"))
        except Unauthorized, Forbidden, FuseError:
            return self._has_token or await self._may_lock_locally_after_denial()
        except RaftfsError:  # another machine holds the lock, or may hold it
            return self._has_token
        return True

    async def _may_lock_locally_after_denial(self) -> bool:
        """Return True if the lock was denied because the mount has read-only access to the directory. With revoked or
        expired credentials, programs expect a lock that excludes other machines, and must not get a local one."""
        permissions = self._view.permissions
        try:
            await permissions.refresh(max_age_s=0)
        except RaftfsError:
            return False
        if permissions.is_rejected:
            self.is_unauthorized = True
            self._warn(
                "directories cannot be locked, because the cluster rejects this mount's token or certificate: renew it"
            )
            return False
        if permissions.may_write(self._view.tree.path(self._node) or self._node.entry.path):
            return False
        self._warn("locks on directories that this mount may only read exclude only programs on this machine")
        return True

    async def _release_token_if_contended(self) -> None:
        """Release the token if another machine is waiting for it and no local program holds the lock."""
        assert self._lease_and_target is not None
        delegations, target = self._lease_and_target
        with suppress(RaftfsError):
            locks = await self._locks.list_locks(target)
            if (
                any(lock.overlaps(_WAITER_LOCK) and not is_local for lock, is_local in locks)
                and await self._try_start_lock_holding_process()
            ):
                self._has_token = False
                await delegations.lock(target, _TOKEN_LOCK._replace(kind="none"))
                await self._sleep_while_open(_POLL_INTERVAL_S)  # the other machine polls within this time

    async def _release_store_locks(self) -> None:
        held, self._lease_and_target, self._has_token = self._lease_and_target, None, False
        while held is not None and not held[0].is_lost:
            try:
                await held[0].lock(held[1], RangeLock(_TOKEN_LOCK.owner, "none", _TOKEN_LOCK.start, _WAITER_LOCK.stop))
            except TRANSIENT_ERRORS:
                await asyncio.sleep(_POLL_INTERVAL_S)
            except RaftfsError:
                return
            else:
                return

    async def _try_start_lock_holding_process(self) -> bool:
        """Have the helper process take the local lock. Return False if it cannot because a local program holds the
        lock. The mount process must not open its own files (see ``helper_process``)."""
        if self._blocker is not None:
            return True
        if (path := self._view.tree.path(self._node)) is None:
            return False
        local = self._mount_point.joinpath(*self._view.tree.components_below_mount_root(path))
        self._blocker = await asyncio.create_subprocess_exec(
            sys.executable,
            "-I",
            "-S",
            "-c",
            _BLOCKER_SCRIPT,
            local,
            str(self._node.st_ino),
            cwd="/",
            start_new_session=True,
            stdin=asyncio.subprocess.PIPE,
            stdout=asyncio.subprocess.PIPE,
            stderr=asyncio.subprocess.DEVNULL,
        )
        assert self._blocker.stdout is not None
        if not await self._blocker.stdout.readline():
            await self._stop_lock_holding_process()
        return self._blocker is not None

    async def _stop_lock_holding_process(self) -> None:
        blocker, self._blocker = self._blocker, None
        if blocker is not None:
            with suppress(ProcessLookupError):
                blocker.kill()
            await blocker.communicate()
