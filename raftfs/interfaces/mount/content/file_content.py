"""The data of an open file: read from the store, modified in memory, and saved on ``close``, on ``fsync``
and every few seconds.

A hole is saved as repeated references to one upload of zeros.
"""

import asyncio
import errno
import logging
import math
import mmap
import stat
from collections.abc import Iterable
from contextlib import suppress
from typing import Any, Final

from raftfs import limits
from raftfs.client import Held, Slice
from raftfs.client.api.compose import Part
from raftfs.client.http.encoding import guess_content_type
from raftfs.common.disk.file_attributes import MODE, for_new_contents
from raftfs.common.revisions import FileRevision
from raftfs.errors import (
    Conflict,
    Forbidden,
    InvalidRequest,
    IsADirectory,
    LeaseLost,
    NotADirectory,
    NotFound,
    ObjectLocked,
    PreconditionFailed,
    Pruned,
    QuotaExceeded,
    RaftfsError,
    StorageFull,
    TooLarge,
    UploadNotFound,
)
from raftfs.interfaces.mount.cache.inode_table import InodeTable
from raftfs.interfaces.mount.cache.inodes import Inode
from raftfs.interfaces.mount.cache.open_versions import OpenVersions
from raftfs.interfaces.mount.cache.validation import CacheValidator
from raftfs.interfaces.mount.content.dirty_extents import (
    EXTENT_BYTES_MAX,
    BufferedExtent,
    DirtyExtents,
    Extent,
    RemoteExtent,
    SpilledExtent,
    UnchangedExtent,
)
from raftfs.interfaces.mount.content.readahead import FileVersionReader
from raftfs.interfaces.mount.content.unlinked_data import SPILL_THRESHOLD_BYTES, SpillFile, SpillSpace, spill_directory
from raftfs.interfaces.mount.content.unsaved_changes import BaseVersion, ByteRange, Changes, Contents
from raftfs.interfaces.mount.content.unsaved_writer import LocalCopy
from raftfs.interfaces.mount.disk_cache.cache import DiskCache
from raftfs.interfaces.mount.kernel.channel import FuseError
from raftfs.interfaces.mount.locking.file_locks import FileLockManager
from raftfs.interfaces.mount.store_client import (
    EntryAtRevision,
    MetadataChanges,
    MountClient,
    PreparedAppend,
    apply_metadata_changes,
    may_have_been_applied,
    new_mark,
)
from raftfs.models import Entry
from raftfs.models.transactions import AppendOperation, TransactionResult

log = logging.getLogger(__name__)

MOUNT_CACHE_UNCHANGED_S: Final = 5.0  # a file that changes while it is open bypasses the cache for this long

UNSAVED_AGE_S_MAX: Final = 5.0
"""A save starts within a second after the oldest unsaved change reaches this age. The manual promises that the change
is durable after 10 seconds, which leaves the rest of that time to the save."""

_PAGE_BYTES: Final = mmap.PAGESIZE
_APPEND_WAIT_S_MAX: Final = 0.5  # how long a save waits for the second part of an append
_COPY_FETCH_TIMEOUT_S: Final = 5.0  # for stored data that a local copy needs
_COPY_FETCH_BYTES_MAX: Final = EXTENT_BYTES_MAX
_CONCURRENT_UPLOADS: Final = 3  # extents that are uploaded while the program continues to write
_EXTENTS_MAX: Final = limits.COMPOSE_PARTS_MAX // 4  # more dirty extents than this trigger a save
_ZERO_PARTS_MAX: Final = limits.COMPOSE_PARTS_MAX // 2  # parts per hole
_ZERO_PART_BYTES_MAX: Final = 16 * limits.CHUNK_BYTES
_REWRITE_BYTES_MAX: Final = EXTENT_BYTES_MAX // 4
"""Files up to this length are sent whole; for longer ones, only the new extents are sent."""

_GROWTH_BY_APPEND_BYTES_MIN: Final = 16 * 1024**3
"""From this length on, growth is saved with appends. Composing copies the file's chunk list, which would make periodic
saves quadratic. Shorter files are composed, which is cheap for them and avoids small chunks."""

HOLE_BYTES_MAX: Final = _ZERO_PARTS_MAX * _ZERO_PART_BYTES_MAX
"""The most that a file can be extended by at once, because a save lists every part of a hole."""

_NO_FILE_ERRORS: Final = (NotFound, IsADirectory, NotADirectory)
_FINAL_REJECTIONS: Final = (PreconditionFailed, TooLarge, ObjectLocked, InvalidRequest, *_NO_FILE_ERRORS)
"""The store decides these after it has looked up the idempotency key, so they hold for all attempts of a request."""


class FileContent:
    """The data of an open file, shared by all local programs: a stored version overlaid with ``DirtyExtents``.

    When the store gets a newer version, ``refresh`` puts the same dirty extents on top of it.
    """

    def __init__(
        self,
        store: MountClient,
        tree: InodeTable,
        validator: CacheValidator,
        locks: FileLockManager,
        node: Inode,
        disk_cache: DiskCache | None,
        spill_space: SpillSpace,
        open_versions: OpenVersions,
    ) -> None:
        self._store, self._tree, self._validator, self._locks, self._node = store, tree, validator, locks, node
        self._disk_cache = disk_cache
        # Held by every change and every save, so that a save sends a consistent state of the file.
        self._lock = asyncio.Lock()
        self._is_saving = False
        self._uploads: dict[BufferedExtent, asyncio.Task[None]] = {}
        self._staged = store.new_upload_group()  # the finished uploads that no save has consumed
        # An append with an unknown outcome, which the next save resends. ``_dirty.appended`` starts with its data.
        self._pending_append: PreparedAppend | None = None
        # The version on which that append is conditional. A newer ``_version`` may already contain its data.
        self._pending_append_base = node.observed
        # If a new version was sent with an unknown outcome: the revision of the version that it was to replace. No
        # remote extents are added until a save succeeds, so that save has consumed either all uploads or none.
        self._uncertain_save_base: int | None = None
        # When a program last changed the file, and when it made the oldest unsaved change (event loop time).
        self._changed_s = 0.0
        self._unsaved_since_s = math.inf
        # The thread that appended last. The event is clear while a second part of its append may follow.
        self._append_thread = 0
        self._append_complete = asyncio.Event()
        self._append_complete.set()
        # The last logged reason why the file cannot be saved yet.
        self.logged_error = ""
        # The metadata that all saves have in common until the last writer closes the file.
        self._mark = new_mark()
        self._dirty = DirtyExtents()
        # The version below the dirty extents. Saves are conditional on it.
        self._version = node.observed
        # Always has the same ``contents_revision`` as ``_version``.
        self._reader = FileVersionReader(store, node.observed, disk_cache)
        self._open_versions = open_versions
        self._open_version = open_versions.open(node)  # protects ``_version`` from pruning
        self._spill_space = spill_space
        self._spill_file: SpillFile | None = None

    def __repr__(self) -> str:
        state = f"{self.buffered_bytes} new bytes" if self.is_dirty else "saved"
        return f"<FileContent of {self._version.entry.path!r} at revision {self._version.revision}, {state}>"

    @property
    def size(self) -> int:
        """The length in bytes, including unsaved changes."""
        return self._dirty.size(self._version.entry.size)

    @property
    def is_dirty(self) -> bool:
        return self._dirty.is_dirty

    @property
    def buffered_bytes(self) -> int:
        return self._dirty.buffered_bytes + len(self._dirty.appended)

    @property
    def uploads(self) -> Iterable[asyncio.Task[None]]:
        """The uploads in flight. Each frees memory when it succeeds."""
        return self._uploads.values()

    def should_save(self, now_s: float) -> bool:
        """Return True if a background save is due: immediately for appends, because programs on other machines may
        follow the file (`tail -f`), and otherwise once the oldest unsaved change is ``UNSAVED_AGE_S_MAX`` old."""
        return bool(self._dirty.appended) or now_s - self._unsaved_since_s >= UNSAVED_AGE_S_MAX

    def note_first_writer(self) -> None:
        """Make the history keep what earlier writers have left, however often the new ones save. This object outlasts
        them if another program has the file open for reading."""
        self._mark = new_mark()

    def backdate_changes(self, age_s: float) -> None:
        """Record that the data just written may have waited in the kernel for ``age_s``."""
        self._unsaved_since_s = min(self._unsaved_since_s, self._changed_s - age_s)

    def refresh(self) -> None:
        """Rebase the changes onto the inode's newest version. During a save, this is deferred until the save ends."""
        if not self._is_saving:
            self._rebase_onto_inode_version()

    def _rebase_onto_inode_version(self) -> None:
        if self._version.entry.contents_revision != self._node.entry.contents_revision:
            self._reader.close()
            # The disk cache needs each version's chunk list, which would slow down a file that changes often.
            self._reader = FileVersionReader(
                self._store, self._node.observed, self._disk_cache, MOUNT_CACHE_UNCHANGED_S
            )
        if self._version.entry.revision != self._node.entry.revision:
            self._open_versions.close(self._open_version)
            self._open_version = self._open_versions.open(self._node)
        self._version = self._node.observed

    def cache_version_data(self, contents_revision: FileRevision, data: bytes) -> None:
        """Cache the complete data of a version that was already fetched, if it is the current base version."""
        if contents_revision == self._version.entry.contents_revision:
            self._reader.cache_whole_file(data)

    def prefetch(self) -> None:
        """Start fetching a small file that a program is about to read."""
        if not self.is_dirty:
            self._reader.prefetch()

    def read_cached(self, start: int, size: int) -> memoryview | None:
        """Like ``read``, but return None instead of waiting."""
        return None if self.is_dirty else self._reader.read_cached(start, start + size)

    async def read(self, start: int, size: int) -> bytes:
        """Read up to ``size`` bytes, including unsaved changes."""
        if not self.is_dirty:
            return await self._read_version(start, start + size)
        async with self._lock:
            stop = min(start + size, self.size)
            if start >= stop:
                return b""
            await self._save_if_range_has_remote_data(start, stop)
            data = bytearray(stop - start)
            stored_size = self._version.entry.size
            for extent in list(self._dirty.extents_in_range(stored_size, start, stop)):
                first, last = max(start, extent.start), min(stop, extent.stop)
                if isinstance(extent, BufferedExtent):
                    data[first - start : last - start] = extent.data[first - extent.start : last - extent.start]
                elif isinstance(extent, SpilledExtent):
                    data[first - start : last - start] = extent.file.read(first, last)
                elif isinstance(extent, UnchangedExtent):
                    data[first - start : last - start] = await self._read_version(first, last)
            if stop > (end := self._dirty.size_before_appends(stored_size)):
                append_start = max(start, end)
                data[append_start - start :] = self._dirty.appended[append_start - end : stop - end]
            return bytes(data)

    async def _read_version(self, start: int, stop: int) -> bytes:
        """Read a range of the stored version. Raise FuseError (ESTALE) if the store no longer has that version."""
        while True:
            reader = self._reader
            try:
                return await reader.read(start, stop)
            except Pruned, Conflict, NotFound:
                if self._reader is reader and not await self._try_reopen_pruned_reader(reader):
                    raise FuseError(errno.ESTALE) from None

    async def _try_reopen_pruned_reader(self, reader: FileVersionReader) -> bool:
        """Recover from a pruned revision: read the same content at a later one from now on. Return False if the store
        no longer has it."""
        observed = await self._find_at_held_address(reader.observed) or await self._find_at_path(reader.observed)
        if observed is None:  # the file may have changed just now, which moves or holds its version
            await self._validator.wait_for_watch_to_catch_up()
            observed = await self._find_at_held_address(reader.observed) or await self._find_at_path(reader.observed)
        if self._reader is not reader:
            return True
        if observed is None:
            return False
        self._reader.close()
        self._reader = FileVersionReader(self._store, observed, self._disk_cache)
        return True

    async def _find_at_held_address(self, pruned: EntryAtRevision) -> EntryAtRevision | None:
        for path, revision in list(self._open_version.holds):
            if revision > pruned.revision:
                with suppress(Pruned, Forbidden, *_NO_FILE_ERRORS):
                    entry = await self._store.stat(path, at=revision)
                    if _has_same_content(pruned.entry, entry):
                        return EntryAtRevision(entry, revision)
        return None

    async def _find_at_path(self, pruned: EntryAtRevision) -> EntryAtRevision | None:
        if (path := self._tree.path(self._node)) is not None:
            with suppress(*_NO_FILE_ERRORS):
                observed = await self._store.read_entry(path)
                if _has_same_content(pruned.entry, observed.entry):
                    return observed
        return None

    async def write(self, start: int, data: bytes | memoryview, *, append: bool, thread: int = 0) -> None:
        """Write data at ``start``. With ``append``, it goes to wherever the file ends when it is saved, because other
        machines may append too. ``thread``: the calling thread."""
        async with self._lock:
            # Save before the write, so that a file that cannot be saved does not grow in memory.
            is_long = len(self._dirty.appended) > EXTENT_BYTES_MAX and self._append_complete.is_set()
            if is_long or self._dirty.extent_count > _EXTENTS_MAX:
                await self._save_until_clean()
            if self.buffered_bytes >= SPILL_THRESHOLD_BYTES:
                self._spill_or_raise()
            if append and not self._node.is_new and self._tree.path(self._node) is not None:
                self._dirty.appended += data
                self._note_possibly_split_append(start, start + len(data), thread)
            else:
                start = self.size if append else start
                await self._save_if_range_not_editable(start, start + len(data))
                self._dirty.write(start, data)
                await self._upload_full_extent_early()
            self._touch()

    async def spill_to_disk_if_unlinked(self) -> None:
        """Move a deleted file's unsaved data from memory to the local disk, if that has enough free space."""
        async with self._lock:
            with suppress(FuseError):
                self._spill_or_raise()

    def _spill_or_raise(self) -> None:
        """Move an unlinked file's unsaved data to disk, or raise FuseError (ENOSPC). The caller holds ``_lock``."""
        if self._node.is_new or self._tree.path(self._node) is not None:
            return
        self._dirty.convert_appends_to_writes(self._version.entry.size)
        try:
            self._spill_file = self._spill_file or SpillFile(self._spill_space)
            self._dirty.spill_to_file(self._spill_file)
        except OSError as error:
            reason = f"{spill_directory()} cannot hold its data. Free some space there, or set TMPDIR for the mount"
            if self.logged_error != reason:
                self.logged_error = reason
                log.warning("%s is deleted but still open, and %s (%s)", self._node.entry.path, reason, error)
            raise FuseError(errno.ENOSPC) from None

    def _note_possibly_split_append(self, start: int, stop: int, thread: int) -> None:
        """Record whether a second part of this append may follow.

        If an append starts inside an uncached page, the kernel writes it in two parts: up to the end of that page, and
        the rest. A save between the parts could let another machine's data land between them.
        """
        self._append_thread = thread
        if start % _PAGE_BYTES and not stop % _PAGE_BYTES:
            self._append_complete.clear()
        else:
            self._append_complete.set()

    def mark_append_complete(self, thread: int | None = None) -> None:
        """Record that the kernel will send no further part of ``thread``'s append; None means any thread's."""
        if thread in (None, self._append_thread):
            self._append_complete.set()

    async def insert_remote(self, start: int, length: int, part: Slice) -> None:
        """Fill a range with a slice of a stored file, without transferring the data. Raise FuseError (EOPNOTSUPP) if
        this file was unlinked, its last save has an unknown outcome, or the source has changed; the kernel then copies
        the data itself."""
        async with self._lock:
            if self._tree.path(self._node) is None or self._uncertain_save_base is not None:
                raise FuseError(errno.EOPNOTSUPP)
            await self._save_if_range_not_editable(start, start + length)
            if (path := self._tree.path(self._node)) is None:
                raise FuseError(errno.EOPNOTSUPP)
            try:
                held = await self._store.hold_slice(path, part, self._staged)
            except Pruned, Conflict, NotFound:
                raise FuseError(errno.EOPNOTSUPP) from None
            self._dirty.insert_remote_extent(start, length, held)
            self._touch()

    async def resize(self, size: int, *, only_grow: bool = False) -> None:
        """Truncate the file (unless ``only_grow``), or extend it with zeros. May raise FuseError (EFBIG)."""
        async with self._lock:
            if size > min(self.size + HOLE_BYTES_MAX, limits.FILE_BYTES_MAX):
                raise FuseError(errno.EFBIG)
            if size > self.size or not only_grow:
                await self._save_if_range_not_editable(size, max(size, self.size))
                self._dirty.resize(self._version.entry.size, size)
                if self._spill_file is not None:
                    self._spill_file.truncate(size)
                self._touch()

    async def punch_hole(self, start: int, stop: int) -> None:
        """Replace a range with zeros, without changing the length."""
        async with self._lock:
            stop = min(stop, self.size)
            await self._save_if_range_not_editable(start, stop)
            if start < stop:
                self._dirty.punch_hole(start, stop)
                self._touch()

    async def _save_if_range_not_editable(self, start: int, stop: int) -> None:
        """Save the file if a range cannot yet be changed in place: appended data gets its offset only from a save, and
        remote extents become readable only after one."""
        if self._dirty.appended and stop > self._dirty.size_before_appends(self._version.entry.size):
            await self._save_until_clean()
            if self._dirty.appended:  # the file was unlinked, so no other machine appends to it
                self._dirty.convert_appends_to_writes(self._version.entry.size)
        await self._save_if_range_has_remote_data(start, stop)

    async def _save_if_range_has_remote_data(self, start: int, stop: int) -> None:
        """Save the file if the range includes remote extents, which are not in memory but can be read from the new
        version. Raise FuseError (ESTALE) if the file was unlinked, because it cannot be saved then."""
        if self._dirty.has_remote_extent_in_range(start, stop):
            await self._save_until_clean()
            if self._dirty.has_remote_extent_in_range(start, stop):
                raise FuseError(errno.ESTALE)

    async def prepare_for_unlink(self) -> None:
        """Keep all data readable through open descriptors after the file loses its name. Freeing space must not need
        space: if the store has none for this, reads of the parts that were only uploaded fail with ESTALE."""
        async with self._lock:
            with suppress(QuotaExceeded, StorageFull):
                await self._save_if_range_has_remote_data(0, self.size)

    def _touch(self) -> None:
        self._node.touch()
        self._changed_s = asyncio.get_running_loop().time()
        self._unsaved_since_s = min(self._unsaved_since_s, self._changed_s)

    async def wait_for_save(self) -> None:
        async with self._lock:
            pass

    async def save(self) -> None:
        """Save the file. On return, all written data is durable on a majority and visible to all machines. An unlinked
        file is not saved; it stays local for the programs that have it open."""
        while True:
            async with self._lock:
                left_s = self._changed_s + _APPEND_WAIT_S_MAX - asyncio.get_running_loop().time()
                if self._append_complete.is_set() or left_s <= 0:  # after the timeout, no second part will come
                    return await self._save_until_clean()
            with suppress(TimeoutError):
                await asyncio.wait_for(self._append_complete.wait(), left_s)

    async def _save_until_clean(self) -> None:
        """Save until the file is clean. The caller holds ``_lock``."""
        self._is_saving = True
        try:
            while self.is_dirty and not self._node.is_new and (path := self._tree.path(self._node)) is not None:
                await self._attempt_save(path)
        finally:
            self._is_saving = False
            self._discard_unneeded_uploads()
            self.refresh()

    def _discard_unneeded_uploads(self) -> None:
        """Delete the uploads that the next save will not refer to: it sends their data again, or that was replaced."""
        needed = self._dirty.upload_names()
        if self._pending_append is not None and self._pending_append.upload is not None:
            needed.add(self._pending_append.upload)
        self._staged.discard(needed)

    async def _attempt_save(self, path: str) -> None:
        """Make one attempt to save the in-place changes, or if there are none, the appended data. If the store has a
        different version by now, rebase the changes onto it so that the caller can retry. Raise other errors."""
        node, is_in_place = self._node, self._dirty.has_in_place_changes and self._pending_append is None
        if is_in_place and self._dirty.discards_stored_data:  # the end is known, so one version can have everything
            self._dirty.convert_appends_to_writes(self._version.entry.size)
        changes: MetadataChanges = {**node.pending_metadata, **self._mark}
        if (node.attributes.mode or 0) & (stat.S_ISUID | stat.S_ISGID):  # the kernel decides which writes clear these
            changes[MODE] = node.metadata[MODE]
        try:
            entry = await (self._save_new_version(path, changes) if is_in_place else self._save_appended(path, changes))
        except LeaseLost:  # a kind of PreconditionFailed, but no retry can succeed
            raise
        except UploadNotFound:
            if self._uncertain_save_base is None:
                raise
            await self._resolve_save_conflict(path)
            if self._tree.path(node) != path:
                return
            if self._version.entry.revision == self._uncertain_save_base:
                raise  # that save was not applied, and the uploads have expired
            self._dirty.drop_remote_extents()  # a save whose response was lost has consumed these uploads
            self._uncertain_save_base = None
        except (PreconditionFailed, *_NO_FILE_ERRORS):
            await self._resolve_save_conflict(path)
        except InvalidRequest:  # the stored version may now be too short for the slices
            before = self._version.entry.revision
            await self._resolve_save_conflict(path)
            if self._version.entry.revision == before:
                raise
        else:
            if is_in_place:
                self._staged.release(self._dirty.upload_names())
                self._dirty = DirtyExtents(self._dirty.appended)
            self._adopt_saved_version(EntryAtRevision.after_write(entry), changes)

    def new_file_data(self) -> bytes:
        """Return the complete data of a file that is not in the store yet."""
        return _join_extents(self._dirty.extents_in_range(0))

    def mark_saved(self, observed: EntryAtRevision, changes: MetadataChanges) -> None:
        """Record that the store has all dirty extents, and the metadata ``changes``."""
        self._dirty = DirtyExtents()
        self._adopt_saved_version(observed, changes)

    def _adopt_saved_version(self, observed: EntryAtRevision, changes: MetadataChanges) -> None:
        """Rebase onto the version that was just saved. If the kernel's cached pages matched the previous version, they
        match this one too, because programs wrote the new data through the kernel."""
        node = self._node
        if node.page_cache_revision == self._version.entry.contents_revision:
            node.page_cache_revision = observed.entry.contents_revision
        node.mark_saved(observed, changes, self._tree.applied_revision)
        self._uncertain_save_base = None
        if not self.is_dirty:
            self._unsaved_since_s = math.inf
        self._rebase_onto_inode_version()

    async def to_local_copy(self, *, fetch_bytes_max: float = 0) -> LocalCopy:
        """Return the changes for a local copy. If the unchanged data is at most this long, try briefly to fetch it, so
        that the copy is the whole file."""
        version = self._version
        obstacle = ""
        if self._pending_append is not None and Contents.of(self._pending_append_base.entry) != Contents.of(
            version.entry
        ):
            fetch_bytes_max = 0
            if self._dirty.has_in_place_changes:
                obstacle = "the stored file may already have some of the appended data"
            else:
                version = self._pending_append_base
        entry = version.entry
        extents: list[tuple[int, bytes | bytearray]] = []
        unchanged: list[ByteRange] = []
        lost: list[ByteRange] = []
        for extent in self._dirty.extents_in_range(entry.size):
            if isinstance(extent, BufferedExtent | SpilledExtent):
                extents.append((extent.start, extent.data))
            elif isinstance(extent, UnchangedExtent):
                unchanged.append(ByteRange(extent.start, extent.stop))
            elif isinstance(extent, RemoteExtent):
                lost.append(ByteRange(extent.start, extent.stop))
        extents.append((self._dirty.size_before_appends(entry.size), self._dirty.appended))
        base = BaseVersion(entry.path, version.revision, Contents.of(entry), entry.metadata)
        changes = Changes(
            base=None if self._node.is_new else base,
            unchanged=unchanged,
            lost=lost,
            is_append=not self._dirty.has_in_place_changes,
            obstacle=obstacle,
            content_type=entry.content_type,
            metadata_changes=dict(self._node.metadata if self._node.is_new else self._node.pending_metadata),
        )
        copy = LocalCopy(self._dirty.size(entry.size), extents, changes)
        if lost or copy.missing_bytes() > min(fetch_bytes_max, _COPY_FETCH_BYTES_MAX):
            return copy
        return copy._replace(fetched=await self._try_fetch(unchanged))

    async def _try_fetch(self, ranges: list[ByteRange]) -> list[tuple[int, bytes]]:
        """Return all these ranges of the current version, or none."""
        contents = Contents.of(self._version.entry)
        try:
            async with asyncio.timeout(_COPY_FETCH_TIMEOUT_S):
                fetched = [(start, await self._read_version(start, stop)) for start, stop in ranges]
        except RaftfsError, FuseError, TimeoutError:
            return []
        return fetched if Contents.of(self._version.entry) == contents else []

    async def discard_changes(self, *, fetch_bytes_max: float) -> LocalCopy | None:
        """Discard all changes, so that programs see the stored version. Return a copy of the file with the changes, or
        None if its data has none, as after a concurrent call."""
        async with self._lock:
            copy = await self.to_local_copy(fetch_bytes_max=fetch_bytes_max) if self.is_dirty else None
            self._dirty, self._pending_append = DirtyExtents(), None
            self._staged.discard()
            self._uncertain_save_base = None
            self._unsaved_since_s = math.inf
            self._node.pending_metadata.clear()
            self._node.is_current, self._node.page_cache_revision = False, FileRevision(0)
            return copy

    async def _resolve_save_conflict(self, path: str) -> None:
        """Handle a save that the store rejected because the file at ``path`` has changed.

        If another machine modified the file, rebase onto its new version. If the path has another file or none, wait
        for the watch to report whether this file was moved or deleted.
        """
        with suppress(*_NO_FILE_ERRORS):
            observed = await self._store.read_entry(path)
            if self._tree.is_same_file(self._node, observed.entry):
                self._node.update_entry(observed, self._tree.applied_revision)
                self._rebase_onto_inode_version()
                return
        await self._validator.wait_for_watch_to_catch_up(data_at_risk=True)
        if self._tree.path(self._node) == path:
            self._tree.detach(self._node)

    async def _save_appended(self, path: str, changes: MetadataChanges) -> Entry:
        """Save the appended data, and return the file's new entry. The request is conditional on the known version, so
        other machines' data is neither lost nor interleaved.

        A request with an unknown outcome is resent unchanged; its idempotency key prevents a duplicate append.
        """
        prepared, version = self._pending_append, self._version.entry
        is_resend = prepared is not None
        if prepared is None:
            self._pending_append_base = self._version
            prepared = self._pending_append = await self._store.prepare_append(
                path,
                version.revision,
                bytes(self._dirty.appended),
                changes,
                self._locks.lease_for_paths(path),
                self._staged,
            )
        try:
            result = await self._store.send_append(prepared)
        except RaftfsError as error:
            # A resend that is turned away, for example under overload, says nothing about the earlier attempt.
            if isinstance(error, _FINAL_REJECTIONS) or not (is_resend or may_have_been_applied(error)):
                self._pending_append = None
            raise
        self._pending_append = None
        self._staged.release([prepared.upload])
        del self._dirty.appended[: prepared.size]
        return self._entry_after_appends(path, result, prepared.changes)

    def _entry_after_appends(self, path: str, result: TransactionResult, changes: MetadataChanges) -> Entry:
        """Record a transaction of appends and a final metadata change, and return the file's new entry."""
        version = self._version.entry
        *appends, metadata_change = result.results
        self._validator.note_local_change_revisions(appends[0].revision, result.revision)
        return version.model_copy(
            update={
                "path": path,
                "size": appends[-1].size,
                "revision": metadata_change.revision,
                "contents_revision": appends[-1].revision,
                "metadata": apply_metadata_changes(for_new_contents(version.metadata), changes),
            }
        )

    async def _try_save_growth(self, path: str, changes: MetadataChanges) -> Entry | None:
        """Save a very large file with appends if it has only grown. Return None if it must be composed instead."""
        entry = self._version.entry
        if entry.size < _GROWTH_BY_APPEND_BYTES_MIN or self._uncertain_save_base is not None:
            return None
        extents = list(self._dirty.extents_in_range(entry.size))
        if not 1 < len(extents) < limits.TRANSACTION_OPERATIONS_MAX:
            return None
        if not (isinstance(extents[0], UnchangedExtent) and extents[0].stop == entry.size):
            return None
        last = extents[-1]
        appends = []
        for extent in extents[1:]:
            size = extent.stop - extent.start
            if isinstance(extent, RemoteExtent):
                appends.append(AppendOperation(path=path, upload=extent.part.upload, size=size, create=False))
            elif isinstance(extent, BufferedExtent) and extent is last and size <= limits.INLINE_BYTES_MAX:
                appends.append(AppendOperation(path=path, data=bytes(extent.data), create=False))
            elif isinstance(extent, BufferedExtent) and extent is last:
                upload = await self._store.upload_part(path, extent.data, self._staged)
                appends.append(AppendOperation(path=path, upload=upload, size=size, create=False))
            else:
                return None
        try:
            result = await self._store.append_all(appends, entry.revision, changes, self._locks.lease_for_paths(path))
        except InvalidRequest, TooLarge:  # for example, it shares too many chunks with a copy that has grown
            return None
        return self._entry_after_appends(path, result, changes)

    async def _save_new_version(self, path: str, changes: MetadataChanges) -> Entry:
        """Save the in-place changes as a new version, and return its entry. A short file is sent whole; a longer one is
        composed of slices of the old version and new extents."""
        entry = self._version.entry
        options: dict[str, Any] = {
            "if_match": entry.revision,
            "content_type": entry.content_type or guess_content_type(path),
            "metadata": apply_metadata_changes(for_new_contents(entry.metadata), changes),
            "lease": self._locks.lease_for_paths(path),
            "in_place": True,
        }
        extents = list(self._dirty.extents_in_range(entry.size))
        try:
            if self._dirty.size_before_appends(entry.size) <= _REWRITE_BYTES_MAX and not any(
                isinstance(extent, UnchangedExtent | RemoteExtent) for extent in extents
            ):
                entry = await self._store.write(path, _join_extents(extents), **options)
            else:
                for extent in extents:
                    if isinstance(extent, BufferedExtent) and len(extent.data) >= limits.CHUNK_BYTES:
                        self._start_upload(path, extent)
                if self._uploads:
                    await asyncio.wait(self._uploads.values())
                if (grown := await self._try_save_growth(path, changes)) is not None:
                    return grown
                entry = await self._store.compose(path, await self._parts_to_compose(path), **options)
        except RaftfsError as error:
            if may_have_been_applied(error) and self._uncertain_save_base is None:
                self._uncertain_save_base = entry.revision
            raise
        self._validator.note_local_change_revisions(entry.revision, entry.revision)
        return entry

    async def _parts_to_compose(self, path: str) -> list[Part]:
        parts: list[Part] = []
        for extent in list(self._dirty.extents_in_range(self._version.entry.size)):
            if isinstance(extent, UnchangedExtent):
                parts.append(Slice(path, extent.start, extent.stop - extent.start))
            elif isinstance(extent, RemoteExtent):
                parts.append(extent.part)
            elif isinstance(extent, BufferedExtent | SpilledExtent):
                parts.append(extent.data)
            else:
                parts += await self._hole_parts(path, extent.stop - extent.start)
        return parts

    async def _hole_parts(self, path: str, size: int) -> list[Part]:
        """Return the parts of a hole: one upload of zeros, repeated as often as needed, and the remainder."""
        if size < limits.CHUNK_BYTES:
            return [bytes(size)] if size else []
        chunks = -(-size // limits.CHUNK_BYTES // _ZERO_PARTS_MAX)
        part = limits.CHUNK_BYTES * chunks
        whole, rest = divmod(size, part)
        zeros = Held(await self._store.upload_part(path, bytes(part), self._staged))
        return [zeros] * whole + await self._hole_parts(path, rest)

    async def _upload_full_extent_early(self) -> None:
        """Start uploading a full extent in the background. If too many uploads are in flight, wait for one."""
        extent, path = self._dirty.extent_ready_for_upload(), self._tree.path(self._node)
        if extent is not None and path is not None:
            self._start_upload(path, extent)
            if len(self._uploads) > _CONCURRENT_UPLOADS:
                await asyncio.wait(self._uploads.values(), return_when=asyncio.FIRST_COMPLETED)

    def _start_upload(self, path: str, extent: BufferedExtent) -> None:
        if not extent.is_uploading and self._uncertain_save_base is None:
            extent.is_uploading = True
            self._uploads[extent] = asyncio.create_task(self._upload_extent(path, extent))

    async def _upload_extent(self, path: str, extent: BufferedExtent) -> None:
        """Upload an extent ahead of the save. After an error it stays in memory, and is sent with the next save."""
        try:
            upload = await self._store.upload_part(path, extent.data, self._staged)
        except RaftfsError as error:
            log.warning("%s: a part of the file will be uploaded again: %s", path, error)
        else:
            self._dirty.mark_uploaded(extent, Held(upload))
        finally:
            del self._uploads[extent]

    def close(self) -> None:
        """Stop all transfers. Unsaved data is lost."""
        for upload in list(self._uploads.values()):
            upload.cancel()
        self._staged.discard()
        self._reader.close()
        self._open_versions.close(self._open_version)
        if self._spill_file is not None:
            self._spill_file.close()


def _has_same_content(known: Entry, found: Entry) -> bool:
    """The revision alone does not tell: all files of a copied directory share it."""
    return known.contents_revision == found.contents_revision and known.inode in (None, found.inode)


def _join_extents(extents: Iterable[Extent]) -> bytes:
    """Return the concatenated data of extents that are all local or zeros."""
    return b"".join(
        extent.data if isinstance(extent, BufferedExtent | SpilledExtent) else bytes(extent.stop - extent.start)
        for extent in extents
    )
