"""For a cluster before data format 6 (releases up to 0.2.1): polls the format, and saves the mtimes of directories.

Such a cluster does not record when a directory's names change, so the mount writes the time of its own changes to the
directory's metadata a few seconds later.
"""

import asyncio
import logging
import math
import time
from contextlib import suppress
from typing import Final, NamedTuple

from raftfs.common.disk.file_attributes import CTIME, MTIME, time_text
from raftfs.errors import RaftfsError
from raftfs.interfaces.mount.cache import replies
from raftfs.interfaces.mount.cache.inodes import Inode
from raftfs.interfaces.mount.cache.view import CachedView
from raftfs.interfaces.mount.content.file_content import UNSAVED_AGE_S_MAX
from raftfs.interfaces.mount.handlers.metadata import MetadataHandlers
from raftfs.interfaces.mount.kernel.channel import FuseError
from raftfs.interfaces.mount.store_client import TRANSIENT_ERRORS, MetadataChanges

log = logging.getLogger(__name__)

_FORMAT_POLL_INTERVAL_S: Final = 10.0
_IDLE_NS: Final = 3 * 10**9  # a directory's mtime is saved after this long without a name change


class _UnsavedMtime(NamedTuple):
    """When the first unsaved change was made (event loop time), and the time of the latest one."""

    since_s: float
    latest_ns: int


class LegacySupport:
    def __init__(self, view: CachedView, metadata: MetadataHandlers) -> None:
        self._store = view.store
        self._tree = view.tree
        self._metadata = metadata
        self._format_checked_s = -math.inf
        self._unsaved: dict[Inode, _UnsavedMtime] = {}  # each directory counts in ``Inode.ref_count``
        view.on_unrecorded_name_change = self._queue_mtime

    async def poll_format(self) -> None:
        """Learn whether the cluster has been upgraded. After an error, the mount keeps working as for older formats."""
        now_s = asyncio.get_running_loop().time()
        if self._tree.has_holds_of_paths or now_s < self._format_checked_s + _FORMAT_POLL_INTERVAL_S:
            return
        self._format_checked_s = now_s
        with suppress(RaftfsError):
            self._tree.store_format = (await self._store.admin.cluster.status()).format or 0

    def _queue_mtime(self, directory: Inode) -> None:
        if directory in self._unsaved:
            since_s = self._unsaved[directory].since_s
        else:
            since_s = asyncio.get_running_loop().time()
            directory.ref_count += 1
        self._unsaved[directory] = _UnsavedMtime(since_s, directory.names_changed_ns)

    async def save_directory_mtimes(self, *, is_final: bool = False) -> None:
        """Save the mtime of the locally changed directories that are due; with ``is_final``, of all of them."""
        due = [directory for directory, unsaved in self._unsaved.items() if is_final or _is_due(unsaved)]
        for directory in due:
            del self._unsaved[directory]
        await asyncio.gather(*map(self._save_mtime, due))

    async def _save_mtime(self, directory: Inode) -> None:
        """Save a directory's mtime. No program is waiting, so retry after an outage, and only log a rejection."""
        try:
            has_changed = directory.names_changed_ns or directory.names_revision > directory.entry.revision
            if has_changed and not directory.is_new and self._tree.path(directory) is not None:
                changed_ns = directory.names_changed_ns or time.time_ns()  # ctime has to differ from the stored one
                mtime_ns = replies.file_times(directory).mtime_ns
                times: MetadataChanges = {MTIME: time_text(mtime_ns), CTIME: time_text(changed_ns)}
                await self._metadata.save_changes(directory, times)
                if (later := self._unsaved.get(directory)) is not None:  # a name has changed during the save
                    directory.set_local_mtime(later.latest_ns)
        except TRANSIENT_ERRORS:
            self._queue_mtime(directory)
        except (RaftfsError, FuseError) as error:
            log.info("the modification time of %s was not saved: %s", directory.entry.path, error)
        finally:
            self._tree.release(directory)


def _is_due(unsaved: _UnsavedMtime) -> bool:
    is_idle = time.time_ns() - unsaved.latest_ns >= _IDLE_NS
    return is_idle or asyncio.get_running_loop().time() - unsaved.since_s >= UNSAVED_AGE_S_MAX
