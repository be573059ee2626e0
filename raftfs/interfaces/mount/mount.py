"""Mounts a directory of the store on this machine for the duration of an ``async with`` block."""

import asyncio
import logging
import os
from collections.abc import Awaitable, Callable, Sequence
from concurrent.futures import Future
from contextlib import AsyncExitStack, suppress
from pathlib import Path
from types import TracebackType
from typing import Any, Final, Self

from raftfs.client.format_check import require_served_format
from raftfs.client.time_parsing import Moment
from raftfs.common import paths
from raftfs.common.disk import remote_spellings
from raftfs.common.paths import StorePath
from raftfs.common.revisions import StoreRevision
from raftfs.common.thread_pool import to_thread
from raftfs.errors import ConfigError, Diverged, RaftfsError
from raftfs.interfaces.mount.cache.inode_table import InodeTable
from raftfs.interfaces.mount.cache.inodes import Inode
from raftfs.interfaces.mount.cache.invalidation import CacheInvalidator
from raftfs.interfaces.mount.cache.replies import Owner
from raftfs.interfaces.mount.cache.rollback_detection import RollbackGuardedClient
from raftfs.interfaces.mount.cache.validation import CacheValidator
from raftfs.interfaces.mount.cache.view import CachedView
from raftfs.interfaces.mount.content.block_cache import BLOCK_BYTES, BlockCache
from raftfs.interfaces.mount.content.budget import Budget
from raftfs.interfaces.mount.content.unsaved_files import default_unsaved_directory, hold_mount_running_lock
from raftfs.interfaces.mount.content.unsaved_writer import UnsavedCopyStore
from raftfs.interfaces.mount.disk_cache.cache import DiskCache
from raftfs.interfaces.mount.filesystem import FileSystem
from raftfs.interfaces.mount.kernel import errnos
from raftfs.interfaces.mount.kernel.abi import Opcode
from raftfs.interfaces.mount.kernel.channel import FuseChannel
from raftfs.interfaces.mount.kernel.device import FuseDevice
from raftfs.interfaces.mount.kernel.device import find_fusermount as device_helper
from raftfs.interfaces.mount.kernel.helper_process import stat_in_child_process
from raftfs.interfaces.mount.kernel.mapped_pages import PAGE_WRITEBACK_INTERVAL_S
from raftfs.interfaces.mount.locking.directory_locks import DirectoryLocks
from raftfs.interfaces.mount.locking.file_locks import FileLockManager
from raftfs.interfaces.mount.store_client import EntryAtRevision, MountClient

log = logging.getLogger(__name__)

MOUNT_CACHE_BYTES_DEFAULT: Final = 10 * 1024**3

_REPEAT_DELAY_S: Final = 1.0
"""The delay between background saves, and before the watch restarts."""

_RENAME_POLL_S: Final = 0.001  # while spilling waits for renames to finish
_STARTUP_WARNING_S: Final = 3.0  # at startup, before a warning that the store has not responded
_HARD_MOUNT_DEADLINE_S: Final = 86_400.0
"""The deadline for requests on a hard mount. Servers remember idempotency keys this long, so none is applied twice."""


class Mount:
    """An async context manager that mounts the store directory ``path`` at the local ``directory``.

    - ``soft_s``: how long a system call waits for a store without a quorum before it fails; None waits indefinitely.
    - ``writeback``: save files that programs create in new directories a moment later, in batches.
    - ``copy_links``: make ``link`` create a copy instead of failing.
    - ``exit_on_rollback``: make ``wait`` raise Diverged if the store is rolled back, so that a supervisor can remount.
    - ``soft_stat``: answer ``stat`` from the cache if the store does not respond, except for programs in containers.
    - ``cache_dir``, ``cache_size``: cache file data in this local directory, up to this many bytes.
    - ``budget``: limits on memory and local disk space. The mounts of one process share the read cache.
    - ``revision``, ``at``: mount a past state, read-only.
    - ``options``: kernel options, such as "ro" or "allow_other". Other arguments are passed to ``AsyncClient``.

    Entering may raise ConfigError or an error of the store.
    """

    def __init__(
        self,
        directory: str | Path,
        path: StorePath = "/",
        *,
        owner: Owner | None = None,
        soft_s: float | None = None,
        writeback: bool = False,
        copy_links: bool = False,
        exit_on_rollback: bool = False,
        soft_stat: bool = False,
        cache_dir: str | Path | None = None,
        cache_size: int = MOUNT_CACHE_BYTES_DEFAULT,
        budget: Budget | None = None,
        revision: StoreRevision | None = None,
        at: Moment | None = None,
        options: Sequence[str] = (),
        **connection: Any,
    ) -> None:
        self._directory = remote_spellings.require_local_destination(directory)
        self._root_path = paths.normalize(path)
        self._writes_back, self._copies_links = writeback, copy_links
        self._exits_on_rollback, self._has_soft_stat = exit_on_rollback, soft_stat
        self._cache_dir = (
            None if cache_dir is None else remote_spellings.require_local_destination(cache_dir).absolute()
        )
        self._cache_bytes_max = cache_size
        self._budget = budget or Budget()
        self._owner = owner or Owner(os.getuid(), os.getgid(), 0o022)
        self._store = RollbackGuardedClient(
            **connection, deadline_s=_HARD_MOUNT_DEADLINE_S if soft_s is None else soft_s
        )
        source = f"{self._store.options.endpoints[0]}:{self._root_path}".replace("\\", r"\\").replace(",", r"\,")
        self._options = [f"fsname={source}", "subtype=raftfs", "default_permissions", *options]
        self._revision, self._at = revision, at
        if (revision, at) != (None, None):
            self._options.append("ro")
        self._tasks: list[asyncio.Task[None]] = []
        self._renew_task: asyncio.Task[None] | None = None

    def __repr__(self) -> str:
        return f"<Mount of {self._root_path} at {self._directory}>"

    async def __aenter__(self) -> Self:
        device_helper()
        BlockCache.blocks_max = self._budget.buffer_size // BLOCK_BYTES
        async with AsyncExitStack() as stack:
            disk_cache = await self._start_disk_cache(stack)
            store = await stack.enter_async_context(self._store)
            store.pinned_revision = await store._resolve_revision(self._revision, self._at)
            observed = await self._fetch_root_entry(store)
            await require_served_format(store)  # only now, because a node that switches its format serves no reads
            if observed.entry.type != "directory":
                raise ConfigError(f"{self._root_path} is a file: only a directory can be mounted")
            tree = InodeTable(self._root_path, observed)
            tree.spill_store.bytes_max = self._budget.temp_size
            stack.callback(tree.spill_store.close)
            validator = CacheValidator(store, tree)
            owner = self._owner.inheriting_setgid(tree.root)
            view = CachedView(
                store,
                tree,
                owner,
                validator,
                self._invalidate_pages,
                self._invalidate_root_attributes,
                lambda number: self._channel.invalidate_attributes_now(number),
                writes_back=self._writes_back,
                copies_links=self._copies_links,
                has_soft_stat=self._has_soft_stat,
            )
            self._view = view
            locks = FileLockManager(view)
            stack.push_async_callback(locks.close)
            unsaved = default_unsaved_directory()
            lock_name = stack.enter_context(hold_mount_running_lock(unsaved, self._directory))
            directory_locks = DirectoryLocks(view, locks, self._directory)
            local_copies = UnsavedCopyStore(unsaved, self._directory, self._budget, lock_name, store.bookmark_so_far)
            files = FileSystem(view, locks, directory_locks, local_copies, disk_cache, self._budget)
            invalidator = CacheInvalidator(view)
            stack.callback(invalidator.close)
            stack.push_async_callback(view.kernel.name_expiry.close)
            device = await to_thread(FuseDevice, self._directory, self._options)
            stack.callback(device.close)
            files.note_mounted(device.st_dev)
            self._channel = FuseChannel(device.descriptor, files.handlers(), errnos.errno_for)
            stack.push_async_callback(self._channel.close)
            store.on_diverged = lambda error: self._handle_rollback(files, error)
            stack.callback(locks.cancel_lock_requests)
            stack.push_async_callback(directory_locks.close)
            stack.push_async_callback(files.cancel_background_saves)
            await view.permissions.refresh()
            # The kernel gives a new root directory the mode 000, and discards attributes that it has requested before
            # an invalidation. So it must have the real mode before the watch starts, or it would deny that access.
            await to_thread(stat_in_child_process, self._directory)
            self._tasks = [
                asyncio.create_task(_repeat_forever(invalidator.watch_and_invalidate), name="mount-coherence"),
                *(asyncio.create_task(_repeat_forever(job), name="mount-saving") for job in files.periodic_jobs()),
                asyncio.create_task(_repeat_forever(self._write_back_mapped_pages), name="mount-mapped-pages"),
                asyncio.create_task(_repeat_forever(self._spill_inodes), name="mount-shelving"),
                asyncio.create_task(_repeat_forever(view.kernel.enforce_staleness_bound), name="mount-trust"),
                asyncio.create_task(self._expire_names(device), name="mount-names"),
            ]
            self._device, self._files, self._stack = device, files, stack.pop_all()
        return self

    async def _start_disk_cache(self, stack: AsyncExitStack) -> DiskCache | None:
        if self._cache_dir is None:
            return None
        if Path(os.path.realpath(self._cache_dir)).is_relative_to(os.path.realpath(self._directory)):
            raise ConfigError(f"cache_dir {self._cache_dir} must be outside the mount point")
        disk_cache = DiskCache(self._cache_dir, self._cache_bytes_max)
        stack.push_async_callback(disk_cache.close)
        await disk_cache.start()
        return disk_cache

    def _handle_rollback(self, files: FileSystem, error: Diverged) -> None:
        self._channel.replace_handlers(files.handlers_after_rollback())
        self._view.validator.end_trust()
        self._view.kernel.revoke_all()
        if self._exits_on_rollback and not self._channel.ended.done():
            self._channel.ended.set_exception(error)

    async def _fetch_root_entry(self, store: MountClient) -> EntryAtRevision:
        """Fetch the mounted directory's entry, waiting as long as necessary: at boot, the cluster may start later."""
        task = asyncio.create_task(store.read_entry(self._root_path, is_directory=True))
        try:
            if not (await asyncio.wait([task], timeout=_STARTUP_WARNING_S))[0]:
                log.warning("waiting for %s to respond", ", ".join(store.options.endpoints))
            return await task
        finally:
            task.cancel()

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        """Unmount the directory, and save what programs have written. Files still open there become unusable."""
        ended = self._channel.ended
        if ended.done() and ended.exception() is None:
            self._device.mark_unmounted()
        else:
            await to_thread(self._device.unmount)
        await self._files.save_on_unmount()
        tasks = [*self._tasks, *([self._renew_task] if self._renew_task else [])]
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
        await self._stack.aclose()

    async def _expire_names(self, device: FuseDevice) -> None:
        """Run the process that expires names, if the kernel supports that, and restart it if it dies."""
        await self._channel.can_expire_names.wait()
        while True:
            try:
                await self._view.kernel.name_expiry.run(device.descriptor)
            except OSError as error:
                log.warning("cannot start a helper process, so the kernel caches names only briefly: %s", error)
                return
            finally:
                self._view.kernel.revoke_all()
            await asyncio.sleep(_REPEAT_DELAY_S)

    async def _write_back_mapped_pages(self) -> None:
        while True:
            await asyncio.sleep(PAGE_WRITEBACK_INTERVAL_S)
            self._device.write_back_mapped_pages(is_needed=self._files.may_have_old_mapped_pages())

    async def _spill_inodes(self) -> None:
        """Spill inodes whenever too many are in memory, but not during a rename, which uses four inodes at once."""
        tree = self._view.tree
        while await tree.over_limit.wait():
            in_flight = self._channel.requests_in_flight()
            if any(request.opcode in (Opcode.RENAME, Opcode.RENAME2) for request in in_flight):
                await asyncio.sleep(_RENAME_POLL_S)
            else:
                tree.spill_idle({request.node_id for request in in_flight})
                await asyncio.sleep(0)

    async def _invalidate_pages(self, node: Inode) -> None:
        for node_id in (node.node_id, *node.alias_ids):
            await asyncio.wrap_future(self._channel.invalidate_pages(node_id))

    def _invalidate_root_attributes(self, node: Inode) -> None:
        """Invalidate the mounted directory's attributes, and have the kernel cache new ones at once: it needs them if
        this process dies. Without a watch, the kernel must not cache them."""
        dropped = self._channel.invalidate_attributes(node.node_id)
        if self._renew_task is not None:
            self._renew_task.cancel()
        if self._view.is_watching:
            self._renew_task = asyncio.create_task(
                self._recache_root_attributes(node, dropped), name="mount-attributes"
            )

    async def _recache_root_attributes(self, node: Inode, dropped: Future[None]) -> None:
        """Refresh the mounted directory's attributes from the store before making the kernel request them, so that the
        kernel never waits for an unresponsive store, which would make the directory busy for `umount`."""
        await asyncio.wrap_future(dropped)
        with suppress(RaftfsError):
            await self._view.refresh(node)
            self._device.helper_process.stat_mount_point()

    async def wait(self) -> None:
        """Wait until the directory is unmounted. Raise OSError if the connection to the kernel breaks."""
        await asyncio.shield(self._channel.ended)  # a cancelled call must not mark it as unmounted

    loading = False
    """Always False: a mount has no data of its own to load at startup."""

    def describe(self) -> str:
        return f"{self._root_path} at {self._directory}"

    def reload(self) -> None:
        """Do nothing: certificates and tokens are reread for each new connection."""


async def _repeat_forever(work: Callable[[], Awaitable[None]]) -> None:
    """Call ``work`` again whenever it returns or fails; otherwise reads would go stale or writes stay unsaved."""
    while True:
        try:
            await work()
        except Diverged:
            pass  # ``RollbackGuardedClient`` has logged it
        except RaftfsError as error:
            log.warning(
                "cannot watch the cluster for changes, so cached metadata is not used until the watch resumes: %s",
                error,
            )
        except Exception:
            log.exception("a background task of the mount failed")
        await asyncio.sleep(_REPEAT_DELAY_S)
