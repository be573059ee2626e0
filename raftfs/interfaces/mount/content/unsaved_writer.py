"""Writes a mount's local copies of unsaved files, in the layout that ``unsaved_files`` describes."""

import fcntl
import json
import logging
import math
import os
import tempfile
import time
import zlib
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from datetime import datetime
from pathlib import Path
from typing import Final, NamedTuple

import msgspec

from raftfs.client.local.durability import flush_directories, make_directories
from raftfs.common.disk import fsync
from raftfs.common.disk.private_files import open_private, replace_private
from raftfs.common.revisions import StoreRevision
from raftfs.interfaces.mount.content import unsaved_files, unsaved_limits
from raftfs.interfaces.mount.content.budget import Budget
from raftfs.interfaces.mount.content.unsaved_changes import ByteRange, Changes, Manifest
from raftfs.models import Bookmark

log = logging.getLogger(__name__)

UNSAVED_RECOUNT_S: Final = 1.0  # between the checks of the limits on local copies by ``-o writeback``

_DISK_BLOCK_BYTES: Final = 4096
_OVERHEAD_BLOCKS: Final = 4  # of a copy: two directories and two records


class LocalCopy(NamedTuple):
    """A file's length and its new data, as (offset, data) extents. Gaps are zeros, except for the ranges that
    ``changes`` lists. ``fetched`` has the data of all unchanged ranges, or of none."""

    size: int
    extents: list[tuple[int, bytes | bytearray]]
    changes: Changes = Changes()
    fetched: Sequence[tuple[int, bytes]] = ()

    def missing_bytes(self) -> int:
        elsewhere = sum(one.size for one in (*self.changes.unchanged, *self.changes.lost))
        return elsewhere - sum(len(data) for _, data in self.fetched)

    def all_extents(self) -> list[tuple[int, bytes | bytearray]]:
        return [*self.extents, *self.fetched]

    def with_obstacle(self, obstacle: str) -> LocalCopy:
        return self._replace(changes=msgspec.structs.replace(self.changes, obstacle=obstacle))

    def disk_bytes(self) -> int:
        """Return about how much disk space the copy takes. Gaps take none."""
        blocks = _OVERHEAD_BLOCKS
        for start, data in self.all_extents():
            blocks += math.ceil((start % _DISK_BLOCK_BYTES + len(data)) / _DISK_BLOCK_BYTES)
        return blocks * _DISK_BLOCK_BYTES


class UnsavedCopyStore:
    def __init__(
        self,
        directory: Path,
        mount: Path,
        budget: Budget,
        lock_name: str | None = None,
        bookmark: Callable[[], Bookmark | None] = lambda: None,
    ) -> None:
        """``lock_name``: from ``hold_mount_running_lock``. ``bookmark`` returns the mount's position in the history."""
        self.failed_copies = 0
        self._lock_name = lock_name
        self._bookmark = bookmark
        self._directory = directory
        self._mount = str(mount)
        self._budget = budget
        self._owner = unsaved_limits.owner_of(self._mount)
        self._can_retain_more = True
        self._counted_s = -math.inf

    def can_retain_more(self) -> bool:
        """Return False if no more files may be acknowledged before they are saved, because the copies that are never
        deleted have reached a limit."""
        if self._budget.limits_unsaved_copies and time.monotonic() > self._counted_s + UNSAVED_RECOUNT_S:
            try:
                copies = unsaved_limits.list_counted(self._directory)
            except OSError:
                return False
            self._can_retain_more = unsaved_limits.can_retain_more(copies, self._owner, self._budget)
            self._counted_s = time.monotonic()
        return self._can_retain_more

    def write_copy(
        self, path: str, copy: LocalCopy, reason: str, *, is_reported: bool = False, is_retried: bool = False
    ) -> Path | None:
        """Write and log a durable copy of a file. Return its location for ``delete_copy``, or None if there is none.
        If the disk fails, that is the location of a loss marker, and ``failed_copies`` increases.

        ``is_reported``: no ``close`` or ``fsync`` has succeeded for this data, and none will. Only such a copy is
        omitted or later deleted to stay within the limits. ``is_retried``: the mount still tries to save the data.
        """
        directory = None
        try:
            directory = self._create_directory(copy, is_reported=is_reported)
            if not self._evict_for(directory):
                log.error("%s could not be saved: %s. No copy is kept, as it would exceed the limits", path, reason)
                return None
            with _locked(directory):
                _write_data(directory, path, copy)
                unsaved_files.write_manifest(directory, self._manifest(copy, is_retried=is_retried))
                self._write_record(directory, path, copy, reason)
        except OSError as error:
            if is_reported or is_retried or copy.fetched:  # a part of any other copy may still be of use
                self.delete_copy(directory)
            if copy.fetched:  # the changes alone may fit
                smaller = copy._replace(fetched=())
                return self.write_copy(path, smaller, reason, is_reported=is_reported, is_retried=is_retried)
            log.error("%s is lost: %s; saving a local copy also failed: %s", path, reason, error)
            self.failed_copies += 1
            if is_reported and self._budget.limits_unsaved_copies:
                return None  # nothing would limit the number of markers
            return self._mark_loss(path)
        if (record := unsaved_files.read_record(directory)) is not None:
            log.error("%s", record.describe())
        return directory

    def _manifest(self, copy: LocalCopy, *, is_retried: bool) -> Manifest:
        bookmark = self._bookmark() or Bookmark(revision=StoreRevision(0))
        return Manifest(
            changes=copy.changes,
            size=copy.size,
            checksums=[(ByteRange(start, start + len(data)), zlib.crc32(data)) for start, data in copy.all_extents()],
            revision=bookmark.revision,
            timeline=bookmark.timeline,
            retried_by=(self._lock_name or "") if is_retried else None,
        )

    def _write_record(self, directory: Path, path: str, copy: LocalCopy, reason: str) -> None:
        about = unsaved_files.About(path, self._mount, reason, time.time(), copy.missing_bytes())
        replace_private(directory / unsaved_files.ABOUT_FILE, json.dumps(msgspec.structs.asdict(about)).encode())
        flush_directories([directory, self._directory])

    def _mark_loss(self, path: str) -> Path | None:
        marker = self._directory / unsaved_files.loss_marker_name(_time_prefix(), self._owner, path)
        try:
            marker.touch(mode=0o600)
        except OSError:
            return None
        with suppress(OSError):
            flush_directories([self._directory])
        return marker

    def _create_directory(self, copy: LocalCopy, *, is_reported: bool) -> Path:
        """With limits, the name reserves the copy's space, so that other mounts count it from now on."""
        suffix = ""
        if self._budget.limits_unsaved_copies:
            suffix = unsaved_limits.name_suffix(self._owner, copy.disk_bytes(), is_reported=is_reported)
        make_directories(self._directory, mode=0o700)
        return Path(tempfile.mkdtemp(suffix, _time_prefix(), self._directory))

    def _evict_for(self, directory: Path) -> bool:
        """Delete the reported copies that exceed the limits. Return False if the new one was among them."""
        new = unsaved_limits.parse_name(directory.name)
        if new is None:
            return True
        self._counted_s = -math.inf
        older = [copy for copy in unsaved_limits.list_counted(self._directory) if copy != new]
        evicted = unsaved_limits.choose_evictions(older, new, self._budget)
        for copy in evicted:
            self.delete_copy(self._directory / copy.name)
            if copy != new:
                log.warning("deleted the copy of a rejected write in %s to free space", self._directory / copy.name)
        return new not in evicted

    def delete_copy(self, directory: Path | None) -> None:
        """Delete a local copy, for example because its file has since been saved or deleted by a program."""
        if directory is not None:
            with suppress(OSError):
                unsaved_files.delete_copy(directory)


def _time_prefix() -> str:
    return datetime.now().astimezone().strftime("%Y%m%d-%H%M%S-%f-")


@contextmanager
def _locked(directory: Path) -> Iterator[None]:
    """The lock tells readers that the copy lacks its record because it is being written."""
    descriptor = os.open(directory, os.O_RDONLY)
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX)
        yield
    finally:
        os.close(descriptor)


def _write_data(directory: Path, path: str, copy: LocalCopy) -> None:
    """The data gets the file's name only when it is whole and durable."""
    partial = directory / unsaved_files.PARTIAL_FILE
    with open_private(partial, "xb") as opened:
        opened.truncate(copy.size)
        for start, data in copy.all_extents():
            fsync.write_all(opened.fileno(), data, start)
        fsync.sync_disposable(opened.fileno())
    if not copy.missing_bytes():
        whole = unsaved_files.whole_file_path(directory, path)
        whole.parent.mkdir(mode=0o700)
        partial.rename(whole)
        flush_directories([whole.parent])
