"""``flock`` on directories across machines.

Linux handles locks on a FUSE directory itself, without notifying the mount. The mount does see the directory being
opened, and then acquires the directory's *token*, a lock in the store. While another machine has the token, a helper
process holds the local ``flock``, so that local programs find the directory locked.

Programs that list a directory open it with O_DIRECTORY or O_NONBLOCK. They acquire no token, or every listing would be
a write. See docs/design/mount.md.
"""

from __future__ import annotations

import asyncio
import logging
import os
import sys
from collections import deque
from contextlib import suppress
from pathlib import Path
from typing import Final

from raftfs.errors import LeaseHeld, LeaseLost, RaftfsError
from raftfs.mount.cache.inodes import Node
from raftfs.mount.cache.view import View
from raftfs.mount.kernel.channel import Refusal
from raftfs.mount.lock_table import Lock, Target
from raftfs.mount.locking.delegations import Delegations
from raftfs.mount.locking.file_locks import Locks
from raftfs.mount.store_client import LATER

log = logging.getLogger(__name__)

_POLL_S: Final = 0.5  # between attempts to get a token, and between checks for waiting machines
_TOKEN_WAIT_S: Final = 2.0  # how long ``open`` waits for the store before the directory counts as locked
_RECENT_MAX: Final = 8  # a directory that is reopened within this many opens is worth a delegation
_TOKEN: Final = Lock(0, "write", 0, 1)
_WANTED: Final = Lock(0, "read", 1, 2)  # held by machines that wait for the token
_BLOCKER: Final = """
import fcntl, os, sys
directory = os.open(sys.argv[1], os.O_RDONLY | os.O_DIRECTORY)
if os.fstat(directory).st_ino == int(sys.argv[2]):
    fcntl.flock(directory, fcntl.LOCK_EX | fcntl.LOCK_NB)
    print(flush=True)
    sys.stdin.read()
"""


class DirectoryLocks:
    """Manages the locks of directories that were opened in a way that may lead to ``flock``."""

    def __init__(self, view: View, locks: Locks, mount_point: Path) -> None:
        self._view, self._locks, self._mount_point = view, locks, mount_point.absolute()
        self._open: dict[Node, _Directory] = {}
        self._by_handle: dict[int, _Directory] = {}
        self._recent: deque[int] = deque(maxlen=_RECENT_MAX)
        self._tasks: set[asyncio.Task[None]] = set()

    async def opened(self, node: Node, handle: int, flags: int) -> None:
        """Wait until a ``flock`` through this handle can succeed only while this machine has the token."""
        if flags & (os.O_DIRECTORY | os.O_NONBLOCK) or self._view.store.past is not None:
            return
        if (directory := self._open.get(node)) is None:
            directory = self._open[node] = _Directory(self._view, self._locks, self._mount_point, node)
            task = asyncio.create_task(self._serve(node, directory), name="mount-directory-lock")
            self._tasks.add(task)
            task.add_done_callback(self._tasks.discard)
        directory.may_delegate = node.number in self._recent
        self._recent.append(node.number)
        directory.handles += 1
        self._by_handle[handle] = directory
        try:
            await directory.ready.wait()
        except asyncio.CancelledError:
            self.closed(handle)
            raise

    def closed(self, handle: int) -> None:
        if (directory := self._by_handle.pop(handle, None)) is not None:
            directory.handles -= 1
            if not directory.handles:
                directory.unused.set()

    async def _serve(self, node: Node, directory: _Directory) -> None:
        try:
            while directory.handles:
                await directory.serve()
        finally:
            del self._open[node]
            directory.ready.set()

    async def close(self) -> None:
        """Stop all helper processes. The tokens expire with the mount's lease."""
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)


class _Directory:
    """The lock on one open directory. While ``ready`` is set, this machine has the token or the helper has the
    flock."""

    def __init__(self, view: View, locks: Locks, mount_point: Path, node: Node) -> None:
        self._view, self._locks, self._mount_point, self._node = view, locks, mount_point, node
        self.handles, self.may_delegate = 0, False
        self.ready, self.unused = asyncio.Event(), asyncio.Event()
        # The lease under which this machine may hold locks on the directory, and their target.
        self._asked: tuple[Delegations, Target] | None = None
        self._has_token = False
        self._blocker: asyncio.subprocess.Process | None = None

    async def serve(self) -> None:
        """Pass the token between machines until the last handle is closed."""
        try:
            while self.handles:
                self.unused.clear()
                if self._has_token and self._asked is not None and not self._asked[0].is_lost:
                    await self._pass_token_if_wanted()
                else:
                    await self._get_token_or_block()
                self.ready.set()
                await self._pause(_POLL_S)
            self.ready.clear()
        finally:
            await self._unblock()
        await self._release()

    async def _pause(self, seconds: float) -> None:
        with suppress(TimeoutError):
            await asyncio.wait_for(self.unused.wait(), seconds)

    async def _get_token_or_block(self) -> None:
        self._has_token = False
        asking = asyncio.create_task(self._ask_for_token())
        try:
            await asyncio.wait([asking], timeout=_TOKEN_WAIT_S)
            if not (asking.done() and asking.result()):
                await self._block()
                if not asking.done():
                    self.ready.set()
                if not (await asking or await self._ask_for_token()):
                    return
        finally:
            asking.cancel()
        await self._unblock()

    async def _ask_for_token(self) -> bool:
        """Return True if local programs may lock the directory. That includes the case that the store grants this mount
        no locks at all, as with a read-only access token: the lock is then local."""
        try:
            under = await self._locks.own_lease()
            if self._asked is None or self._asked[0] is not under:
                if self._node.entry.inode is None:
                    await self._view.refresh(self._node)
                self._asked = under, await self._locks.target(self._node)
            target = self._asked[1]
            is_waiting = _WANTED in under.locks_of(target, _WANTED.owner)
            try:
                await under.lock(target, _TOKEN, may_delegate=self.may_delegate)
            except LeaseHeld:
                if not is_waiting:
                    await under.lock(target, _WANTED, may_delegate=False)
                raise
            self._has_token = True
            if is_waiting:
                await under.lock(target, _WANTED._replace(kind="none"))
        except (LeaseHeld, LeaseLost, *LATER):
            return self._has_token
        except (RaftfsError, Refusal) as error:
            log.debug("locks on %s are local to this machine: %s", self._node.entry.path, error)
        return True

    async def _pass_token_if_wanted(self) -> None:
        """Release the token if another machine is waiting for it and no local program holds the lock."""
        assert self._asked is not None
        under, target = self._asked
        with suppress(RaftfsError):
            locks = await self._locks.listing(target)
            if any(lock.overlaps(_WANTED) and not is_here for lock, is_here in locks) and await self._block():
                self._has_token = False
                await under.lock(target, _TOKEN._replace(kind="none"))
                await self._pause(_POLL_S)  # the other machine polls within this time

    async def _release(self) -> None:
        asked, self._asked, self._has_token = self._asked, None, False
        while asked is not None and not asked[0].is_lost:
            try:
                await asked[0].lock(asked[1], Lock(_TOKEN.owner, "none", _TOKEN.start, _WANTED.stop))
            except LATER:
                await asyncio.sleep(_POLL_S)
            except RaftfsError:
                return
            else:
                return

    async def _block(self) -> bool:
        """Have the helper process take the local lock. Return False if it cannot because a local program holds the
        lock. The mount process must not open its own files (see ``helper_process``)."""
        if self._blocker is not None:
            return True
        if (path := self._view.tree.path(self._node)) is None:
            return False
        local = self._mount_point.joinpath(*self._view.tree.names_to(path))
        self._blocker = await asyncio.create_subprocess_exec(
            sys.executable, "-I", "-S", "-c", _BLOCKER, local, str(self._node.inode), cwd="/", start_new_session=True,
            stdin=asyncio.subprocess.PIPE, stdout=asyncio.subprocess.PIPE, stderr=asyncio.subprocess.DEVNULL,
        )  # fmt: skip
        assert self._blocker.stdout is not None
        if not await self._blocker.stdout.readline():
            await self._unblock()
        return self._blocker is not None

    async def _unblock(self) -> None:
        blocker, self._blocker = self._blocker, None
        if blocker is not None:
            with suppress(ProcessLookupError):
                blocker.kill()
            await blocker.communicate()
