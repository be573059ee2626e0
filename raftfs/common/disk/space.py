"""The free space on a node's disk, and the reserve that keeps the node running when the disk is full.

Stored files may use all space except the reserve. On a full disk, the log and the state grow into the reserve, so that
deletions, elections and membership changes still work. The reserve is a real file, because other programs may fill the
disk too. The node shrinks the file piece by piece when the log or the state runs out of space, and grows it again when
space is available. The reserve also includes empty files, which are removed when the file system runs out of inodes.

A disk counts as full when the file system reports too little free space, and also when it rejects a write for lack of
space despite reporting enough, as happens with a quota.
"""

import errno
import logging
import os
import shutil
import struct
import sys
import tempfile
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

from raftfs import limits
from raftfs.errors import QuotaExceeded, StorageFull

RESERVE_PIECE_BYTES: Final = 4 * 1024 * 1024  # the reserve is released and reallocated in pieces of this size
RESERVE_CRITICAL_BYTES_MAX: Final = 64 * 1024 * 1024  # or a quarter of the reserve: saved for pruning history
RESERVE_FILES: Final = 16  # empty files whose inodes are released for the log and the state when no others are free
ROOM_FILES_MIN: Final = 1000  # or 5 % of all inodes, if that is less; with fewer, a disk accepts no new chunks
SPACE_NEARLY_FULL_BYTES: Final = 256 * 1024 * 1024  # with less beyond its reserve, a member measures at each poll
WITNESS_HEADROOM_PERCENTS: Final = 10  # of its disk, besides the reserve, is kept free of chunks for the log and state
WITNESS_HEADROOM_BYTES_MAX: Final = 4 * 1024**3

if sys.platform != "win32":
    import fcntl

log = logging.getLogger(__name__)

FULL_DISK_ADVICE: Final = (
    "An administrator can see what uses the space, and how to free it, with `raftfs cluster capacity`; or enlarge the "
    "disk"
)
"""Any writer gets this, so it cannot reveal the usage. Without that, no way of freeing space is sure to help."""

_RESERVE_FILE: Final = "reserve"
_SPARE_FILES_DIR: Final = "reserve-files"
_PROBE_FILE: Final = "trial"
_FILL_BLOCK_BYTES: Final = 2**20
_TAIL_CHECK_BYTES: Final = 512
_SMALL_PROBE_BYTES: Final = 2**20
# https://docs.kernel.org/filesystems/fiemap.html
_FS_IOC_FIEMAP: Final = 0xC020660B
_FIEMAP_FLAG_SYNC: Final = 1
_FIEMAP_EXTENT_ENCODED: Final = 8
_FIEMAP_REQUEST: Final = struct.Struct("=QQI4xI4x")  # start, length, flags, number of extents
_FIEMAP_EXTENT_FLAGS: Final = struct.Struct("=40xI12x")


def is_out_of_space(error: OSError) -> bool:
    """Return True if a write failed for lack of space, or because of a quota."""
    if isinstance(error, QuotaExceeded):  # the quota of a directory in the store, not of a disk
        return False
    return error.errno in (errno.ENOSPC, errno.EDQUOT, errno.EFBIG)


class Volume:
    """The file system operations that ``Space`` uses. The simulator substitutes its own."""

    _has_no_inode_count = False  # a file could be created although the file system reported no free inode

    def free_and_total_bytes(self, folder: Path) -> tuple[int, int]:
        """Return the bytes that this process can still write in ``folder``, and the total size, as ``df`` counts them.
        The total excludes space that is reserved for root or lies beyond a quota; otherwise a disk would seem full
        while most of its usable space is free."""
        usage = shutil.disk_usage(folder)
        return usage.free, usage.used + usage.free

    def free_and_total_inodes(self, folder: Path) -> tuple[int, int] | None:
        """Return the numbers of free and total inodes on the disk of ``folder``, or None if it has no inode limit."""
        found = os.statvfs(folder)
        if found.f_favail != 0:
            self._has_no_inode_count = False
        elif found.f_files > 0 and not self._has_no_inode_count:  # ceph-fuse always reports 0
            self._has_no_inode_count = _can_create_file(folder) and os.statvfs(folder).f_favail == 0
        # The kernel's CephFS client reports -1, which is a huge number if Python reads it as unsigned.
        if self._has_no_inode_count or found.f_files <= 0 or not 0 <= found.f_favail <= found.f_files:
            return None
        return found.f_favail, found.f_files

    def can_write(self, path: Path, size: int) -> bool:
        """Return True if a probe file of ``size`` bytes can be written at ``path``. The file is removed afterward."""
        try:
            with path.open("wb") as file:
                _allocate_range(file.fileno(), 0, size)
            return True
        except OSError as error:
            if not is_out_of_space(error):
                raise
            return False
        finally:
            path.unlink(missing_ok=True)

    def allocated_bytes(self, path: Path) -> int:
        """Return the bytes that a file occupies on the disk; 0 if the file is missing or sparse."""
        try:
            found = path.stat()
            is_allocated = _is_not_sparse(found.st_blocks, found.st_size) or _ends_with_nonzero_data(path)
            return found.st_size if is_allocated else 0
        except FileNotFoundError:
            return 0

    def is_compressed(self, path: Path) -> bool:
        """Return True if the file system has compressed the beginning of a file. Btrfs does that to a copy of the
        reserve, which consists of zeros, but still reports its full size in ``st_blocks``."""
        if sys.platform != "linux":
            return False
        # FLAG_SYNC, because data is compressed only when it is written back.
        request = _FIEMAP_REQUEST.pack(0, RESERVE_PIECE_BYTES, _FIEMAP_FLAG_SYNC, 1)
        try:
            with path.open("rb") as file:
                response = fcntl.ioctl(file, _FS_IOC_FIEMAP, request + bytes(_FIEMAP_EXTENT_FLAGS.size))
        except OSError as error:
            if error.errno not in (errno.ENOENT, errno.ENOTSUP, errno.ENOTTY):
                log.warning("cannot check whether %s is compressed: %s", path, error)
            return False
        (flags,) = _FIEMAP_EXTENT_FLAGS.unpack_from(response, _FIEMAP_REQUEST.size)
        return bool(flags & _FIEMAP_EXTENT_ENCODED)

    def set_allocation(self, path: Path, size: int) -> None:
        """Make a file occupy ``size`` bytes of the disk; shrinking may remove it. Raise OSError if space runs out."""
        allocated = self.allocated_bytes(path)
        if size < allocated:
            return _shrink_file(path, size)
        fd = os.open(path, os.O_RDWR | os.O_CREAT, 0o600)
        try:
            os.ftruncate(fd, allocated)  # drop bytes that occupy no space
            _allocate_range(fd, allocated, size)
        finally:
            os.close(fd)


def _can_create_file(directory: Path) -> bool:
    try:
        tempfile.TemporaryFile(dir=directory).close()
    except OSError:
        return False
    return True


def _create_inode_reserve_files(directory: Path) -> None:
    """Create the missing empty files that reserve inodes, as far as the file system allows."""
    with suppress(OSError):
        directory.mkdir(mode=0o700, exist_ok=True)
        for name in {str(number) for number in range(RESERVE_FILES)}.difference(os.listdir(directory)):
            (directory / name).touch(mode=0o600)


def _try_remove_inode_reserve_file(directory: Path) -> bool:
    """Free one inode by removing one of the empty reserve files. Return False if none is left."""
    try:
        name = next(iter(os.listdir(directory)), None)
    except FileNotFoundError:
        return False
    if name is not None:
        (directory / name).unlink()
    return name is not None


def _shrink_file(path: Path, size: int) -> None:
    """Truncate a file, or remove it if the disk is too full for that."""
    try:
        os.truncate(path, size)
    except OSError as error:
        if not is_out_of_space(error):
            raise
        path.unlink()  # a full btrfs may have no space to record a new size, but can always remove a file


def _is_not_sparse(blocks: int, size: int) -> bool:
    """Return True if ``blocks`` (``st_blocks``) are enough for ``size`` bytes, which means the file is not sparse."""
    return blocks * 512 >= size // 2


def _allocate_range(fd: int, start: int, end: int) -> None:
    if sys.platform == "linux":
        before = os.fstat(fd).st_blocks
        os.posix_fallocate(fd, start, end - start)
        if _is_not_sparse(os.fstat(fd).st_blocks - before, end - start):
            return
    try:  # ZFS reports success but allocates nothing, and does not store zeros either
        while start < end:
            start += os.pwrite(fd, os.urandom(min(end - start, _FILL_BLOCK_BYTES)), start)
    except OSError:
        os.ftruncate(fd, start)
        raise


def _ends_with_nonzero_data(path: Path) -> bool:
    """Return True if a file's last bytes are not zeros. Needed on ZFS, which reports a new file's blocks late."""
    with path.open("rb") as file:
        file.seek(-min(_TAIL_CHECK_BYTES, file.seek(0, os.SEEK_END)), os.SEEK_END)
        return any(file.read())


class Space:
    """Tracks the free space and the reserve on the disk that holds a node's data directory.

    ``reserve_bytes`` defaults to a proportion of the disk. Creating an instance does not change the reserve. The
    methods are thread-safe, and block while the file system does.
    """

    def __init__(self, directory: Path, reserve_bytes: int | None = None, volume: Volume | None = None) -> None:
        self._directory, self._reserve_file = directory, directory / _RESERVE_FILE
        self._volume = volume or Volume()
        self._lock = threading.Lock()
        self._in_flight_bytes = 0  # of writes that have started, but may not count as used space yet
        self.full = False
        """True while new data is rejected."""
        self.fault: str | None = None
        """Why the figures are outdated, if the last measurement has failed without raising its error."""
        self.is_witness = False
        """True on the witness, which rejects chunks before its disk is full, so that small writes can continue."""
        self.get_snapshot_bytes: Callable[[], int] = lambda: 0
        """Returns the space that a state snapshot needs. Only the witness calls it."""
        self._snapshot_bytes = 0
        self._logged_full = False  # the last value of ``full`` that was logged
        self.is_reserve_exhausted = False
        """True while the log or the state is out of space although the whole reserve has been released."""
        self._failed_directory: Path | None = None  # where a write ran out of space unexpectedly
        self._inodes: tuple[int, int] | None = None  # the numbers of free and total inodes
        total_bytes = self._volume.free_and_total_bytes(directory)[1]
        proportion = min(total_bytes * limits.RESERVE_DISK_PERCENTS // 100, limits.RESERVE_BYTES_MAX)
        self.reserve_bytes = proportion if reserve_bytes is None else reserve_bytes
        self._refresh_usage_and_full_flag()

    def __repr__(self) -> str:
        return f"Space({str(self._directory)!r}, free_bytes={self.free_bytes}, full={self.full})"

    @property
    def directory(self) -> Path:
        return self._directory

    def _refresh_usage_and_full_flag(self, enough_bytes: int = limits.ROOM_BYTES_MIN) -> None:
        free_bytes, self.total_bytes = self._volume.free_and_total_bytes(self._directory)
        self._reserved_bytes = self._volume.allocated_bytes(self._reserve_file)
        self.free_bytes = free_bytes + self._reserved_bytes
        """The space that this node can still use on the disk, including the reserve."""
        left = self.free_bytes - self._in_flight_bytes - self.reserve_bytes
        self._inodes = self._volume.free_and_total_inodes(self._directory)
        if left < limits.CHUNK_BYTES or self._is_low_on_inodes or self._failed_directory is not None:
            self.full = True
        elif left >= enough_bytes:  # hysteresis: otherwise the value would flip with each chunk
            self.full = False
        if self.free_bytes >= RESERVE_PIECE_BYTES and (self._inodes is None or self._inodes[0]):
            self.is_reserve_exhausted = False

    @property
    def _is_low_on_inodes(self) -> bool:
        """True if so few inodes are free that they must be left to the Raft log and the state database."""
        if self._inodes is None:
            return False
        left, total = self._inodes
        return left < min(ROOM_FILES_MIN, total * limits.RESERVE_DISK_PERCENTS // 100)

    @property
    def is_reserve_low(self) -> bool:
        """True if the disk is full and less than half of the reserve, which deletions need, is left."""
        # Under a quota, the file system reports free space that cannot be used.
        left_bytes = self.free_bytes if self._failed_directory is None else self._reserved_bytes
        has_no_inodes = self._inodes is not None and not self._inodes[0]
        return self.full and (left_bytes < self.reserve_bytes // 2 or has_no_inodes)

    @property
    def is_reserve_critical(self) -> bool:
        """True if only the last part of the reserve is left, which is saved for pruning history."""
        return self.full and self.free_bytes < min(self.reserve_bytes // 4, RESERVE_CRITICAL_BYTES_MAX)

    @property
    def headroom_bytes(self) -> int:
        """The space, besides the reserve, that chunks must leave free if this node is the witness: for new small files,
        and for a state snapshot, without which a lagging data node could not restore the quorum."""
        proportion = min(self.total_bytes * WITNESS_HEADROOM_PERCENTS // 100, WITNESS_HEADROOM_BYTES_MAX)
        return max(limits.ROOM_BYTES_MIN, proportion) + self._snapshot_bytes

    def discard_unusable_reserve(self) -> None:
        """Drop what the reserve file has beyond ``reserve_bytes``, or all of it if a copy has left it compressed, so
        that it reserves next to nothing. ``measure`` allocates what is missing. Call this once, at startup."""
        with self._lock:
            if self._reserved_bytes and self._volume.is_compressed(self._reserve_file):
                log.info("%s is compressed and reserves no space: allocating it again", self._reserve_file)
                self._volume.set_allocation(self._reserve_file, 0)
            elif self._reserved_bytes > self.reserve_bytes:
                self._volume.set_allocation(self._reserve_file, self.reserve_bytes)
            self._refresh_usage_and_full_flag()

    def can_write(self) -> bool:
        """Return True if a small write succeeds without the reserve. Unlike ``free_bytes``, this is never outdated."""
        with self._lock:
            return self._volume.can_write(self._directory / _PROBE_FILE, _SMALL_PROBE_BYTES)

    def measure(self) -> None:
        """Measure the free space again, and grow the reserve as far as space allows."""
        if self.is_witness:
            with suppress(FileNotFoundError):  # a pack was deleted in the meantime
                self._snapshot_bytes = self.get_snapshot_bytes()
        with self._lock:
            if self._failed_directory is not None and self._volume.can_write(
                self._failed_directory / _PROBE_FILE, limits.CHUNK_BYTES
            ):
                self._failed_directory = None
            self._refresh_usage_and_full_flag()
            if self.full != self._logged_full:
                self._logged_full = self.full
                log.log(
                    *(
                        (logging.ERROR, self.describe())
                        if self.full
                        else (logging.INFO, "the disk has enough free space again")
                    )
                )
        self._allocate_reserve()

    def _allocate_reserve(self) -> None:
        with self._lock:
            if self._inodes is not None and not self.full:
                _create_inode_reserve_files(self._directory / _SPARE_FILES_DIR)
        while self._try_grow_reserve():
            pass

    @property
    def may_fill_up_soon(self) -> bool:
        """True if the log and the state could reach the reserve before the next periodic ``measure``."""
        return self.free_bytes < self.reserve_bytes + SPACE_NEARLY_FULL_BYTES

    def refresh(self) -> None:
        """Measure the free space again, without writing anything."""
        with self._lock:
            self._refresh_usage_and_full_flag()

    def note_space_freed(self) -> None:
        """Record that space was freed for pending chunks, and accept writes again as soon as one chunk fits. A small
        disk may never have the usual minimum, ``ROOM_BYTES_MIN``, free."""
        with self._lock:
            self._refresh_usage_and_full_flag(limits.CHUNK_BYTES)

    def note_write_out_of_space(self, directory: Path) -> None:
        """Record that a write in ``directory`` ran out of space. The disk counts as full until a probe succeeds."""
        with self._lock:
            self._failed_directory, self.full = directory, True

    def _try_grow_reserve(self) -> bool:
        """Grow the reserve by one piece only, so that writes never wait long for the lock. Return True if it grew."""
        with self._lock:
            size = min(self._reserved_bytes + RESERVE_PIECE_BYTES, self.reserve_bytes)
            if self.full or size <= self._reserved_bytes:
                return False
            try:
                self._volume.set_allocation(self._reserve_file, size)
            except OSError as error:  # without a file, the reserve is only free space that chunks do not use
                log.debug("cannot reserve %d bytes in %s: %s", size, self._reserve_file, error)
                return False
            self._reserved_bytes = size
            return True

    def try_release_reserve_piece(self) -> bool:
        """Free a piece of the reserve for the Raft log or the state database. Return False if none is left."""
        with self._lock:
            self.full = True
            files = self._volume.free_and_total_inodes(self._directory)
            if files is not None and files[0] == 0:
                self.is_reserve_exhausted = not _try_remove_inode_reserve_file(self._directory / _SPARE_FILES_DIR)
                return not self.is_reserve_exhausted
            self._reserved_bytes = self._volume.allocated_bytes(self._reserve_file)
            self.is_reserve_exhausted = not self._reserved_bytes
            if self.is_reserve_exhausted:
                return False
            if self._reserved_bytes == self.reserve_bytes:
                log.warning(
                    "%s is full: the Raft log and the state database are now using the reserved space", self._directory
                )
            self._volume.set_allocation(self._reserve_file, max(self._reserved_bytes - RESERVE_PIECE_BYTES, 0))
            return True

    def retry_with_reserve[T](self, write: Callable[[], T]) -> T:
        """Call ``write`` and return its result. Whenever it runs out of space, release a piece of the reserve and
        retry. Raise its error once the reserve is exhausted."""
        while True:
            try:
                return write()
            except OSError as error:
                if not is_out_of_space(error) or not self.try_release_reserve_piece():
                    raise

    @contextmanager
    def admit_write(self, size: int, *, may_use_headroom: bool = False) -> Iterator[None]:
        """Account for ``size`` bytes written in the ``with`` block. Raise StorageFull if they would use the reserve, or
        the headroom of a witness."""
        with self._lock:
            self._refresh_usage_and_full_flag()
            left_bytes = self.free_bytes - self._in_flight_bytes - size - self.reserve_bytes
            self.full = self.full or left_bytes < 0
            if self.full:
                raise StorageFull(self.describe(), outcome="not_applied")
            if self.is_witness and not may_use_headroom and left_bytes < self.headroom_bytes:
                raise StorageFull("the witness has no space left for large files", outcome="not_applied")
            self._in_flight_bytes += size
        try:
            yield
        finally:
            with self._lock:
                self._in_flight_bytes -= size

    def describe(self) -> str:
        """Return a message for users about the disk's free space, with advice if the disk is full."""
        free = f"{_format_mib(self.free_bytes)} of {_format_mib(self.total_bytes)} free in {self._directory}"
        free += f", with a reserve of {_format_mib(self.reserve_bytes)}"
        if not self.full:
            return free
        if self._is_low_on_inodes:
            left, total = self._inodes or (0, 0)
            few = f"only {left} of {total} inodes are free"
            return f"{free}, but {few}: the node accepts no new data. {FULL_DISK_ADVICE}"
        if self._failed_directory is not None:
            return (
                f"{free}, but the file system rejects writes (a disk quota may be exceeded): the node accepts no new "
                f"data. {FULL_DISK_ADVICE}"
            )
        enough = _format_mib(self.reserve_bytes + limits.ROOM_BYTES_MIN)
        return f"{free}: the node accepts no new data until {enough} are free. {FULL_DISK_ADVICE}"


def _format_mib(size: int) -> str:
    return f"{size // 2**20} MiB"
