"""A simulated disk: real files in a directory, and a record of what is durable (``durable_names``).

``raftfs.common.disk.fsync`` calls :class:`SimKernel`, which records the current content of the file or directory. On
power loss, each file reverts to its recorded content, except that any sector written since may have reached the disk.
Names may be those of the directory's last sync, or later ones. If only the process dies, all written data survives.

SQLite's own fsync calls are not visible here. Its database file changes only at checkpoints. A power loss truncates its
write-ahead log to any length between the length at the last checkpoint and the current length.
"""

import errno
import os
import random
import shutil
from pathlib import Path
from typing import Any, NoReturn

from raftfs.common.disk.fsync import Kernel
from raftfs.common.disk.space import Space, Volume
from raftfs.server.consensus.log.journal import Journal, PendingWriteBatch
from tests.fault_injection.simulation.environment.chunk_files import CHUNK_PSEUDO_SUFFIX, SimChunkFiles
from tests.fault_injection.simulation.environment.disk_speed import DiskTiming
from tests.fault_injection.simulation.environment.durable_names import DurabilityTracker, SkipNamePredicate
from tests.fault_injection.simulation.environment.event_loop import current_process

SECTOR_BYTES = 64  # the unit of a torn write; smaller than on real disks, like the simulated log entries
_DATABASE_FILE = "state.db"
_CHECKSUM_FILE = "state.db-sums"
_PACKS_DIR = "state.db-packs"
_UNLIMITED_DISK_BYTES = 2**40
_OUTGOING_SNAPSHOT_DIR = "snapshot-out"  # state snapshots for other members; deleted at every start
DISK_SIZE_SCALE = 64  # nodes see a limited disk this much larger, because their free-space thresholds are in MiB


class SimDisk:
    """The disk of one machine. ``root`` is the directory that holds the current files."""

    def __init__(self, root: Path, rng: random.Random) -> None:
        self._home, self._rng = root, rng
        self._generation = 0
        self.root = root / "0"
        self.root.mkdir(parents=True)
        self.timing = DiskTiming()
        self.full = False
        self.capacity_bytes: int | None = None
        """The space available to the state, the log and the reserve; None means unlimited."""
        self.fixed_space: tuple[int, int] | None = None
        """The free and total bytes of a disk on which another program makes up for every change."""
        self.reserve_bytes = self.reserved_bytes = 0  # the reserve's configured size and its current size
        self.fail_next_sync = False
        self.syncs_until_crash: int | None = None
        """The process dies during a later sync; 0 means the next sync, and None means never."""
        self.unsynced_suffix: str | None = None
        """A planted bug: syncing a file with this suffix does nothing. ``CHUNK_PSEUDO_SUFFIX`` selects all chunks."""
        self.skips_name: SkipNamePredicate = lambda _path: False
        """A planted bug: a directory sync skips the names for which this function returns True."""
        self.torn_file_count = 0
        self._names = DurabilityTracker(
            self.root,
            root / "attic",
            lambda name: name.startswith(_DATABASE_FILE) and name not in (_CHECKSUM_FILE, _PACKS_DIR),
        )
        self._wal_synced_bytes = 0
        self.chunks = SimChunkFiles(root.parent, rng)

    def used_bytes(self) -> int:
        directories = (self.root, self.root / _PACKS_DIR, self.root / "journal")
        files = [file for folder in directories if folder.exists() for file in os.scandir(folder) if file.is_file()]
        return self.reserved_bytes + sum(file.stat().st_size for file in files)

    def free_bytes(self) -> int:
        """Return the free space. SQLite writes are checked only before they start, so they may exceed the capacity."""
        if self.full:
            return 0
        return _UNLIMITED_DISK_BYTES if self.capacity_bytes is None else max(self.capacity_bytes - self.used_bytes(), 0)

    def sync_data(self, path: Path) -> None:
        if path.is_relative_to(self.chunks.root):
            self._inject_sync_faults()
            if self.unsynced_suffix != CHUNK_PSEUDO_SUFFIX:
                self.chunks.sync_data(path)
        if not path.is_relative_to(self.root):
            return
        wal = self.root / f"{_DATABASE_FILE}-wal"
        if path.name == _CHECKSUM_FILE and wal.exists():
            self._wal_synced_bytes = wal.stat().st_size  # SQLite synced the WAL before this checkpoint
        self._inject_sync_faults()
        if self.unsynced_suffix is None or not path.name.endswith(self.unsynced_suffix):
            self._names.sync_data(path)
        if path == wal:
            self._wal_synced_bytes = path.stat().st_size

    def sync_directory(self, path: Path) -> None:
        if path.is_relative_to(self.chunks.root):
            self._inject_sync_faults()
            self.chunks.sync_directory(path, self.skips_name)
        if not path.is_relative_to(self.root):
            return
        self._inject_sync_faults()
        self._names.sync_directory(path, self.skips_name)

    def _inject_sync_faults(self) -> None:
        if self.fail_next_sync:
            self.fail_next_sync = False
            current_process().loop.event_counts["disk: failed"] += 1
            raise OSError(errno.EIO, "the disk failed")
        if self.syncs_until_crash is not None:
            self.syncs_until_crash -= 1
            if self.syncs_until_crash < 0:
                self.syncs_until_crash = None
                current_process().loop.event_counts["process: ended within a sync"] += 1
                current_process().die_and_unwind()

    def prepare_files_for_restart(self, *, power: bool) -> None:
        """Prepare the files for a restart after the process died, or after a power loss if ``power`` is set. The files
        are copied to a new directory, so that the old process's open files cannot change them."""
        old, self._generation = self.root, self._generation + 1
        new = self._home / str(self._generation)
        shutil.copytree(old, new, ignore=shutil.ignore_patterns("*-shm", _OUTGOING_SNAPSHOT_DIR))
        self.root = new
        self._names.switch_to_restart_copy(new, self._generation)
        self.syncs_until_crash = None
        if power:
            self._names.lose_power(self._rng, self._mix_old_and_new_sectors)
            self._truncate_wal_randomly()
            self.chunks.lose_power()
            self.timing.evict_cache()

    def wipe(self) -> None:
        self._generation += 1
        self.root = self._home / str(self._generation)
        self.root.mkdir()
        self._names.wipe(self.root, self._generation)
        self.chunks.wipe()
        self._wal_synced_bytes = 0
        self.remove_pre_restart_copies()

    def take_disk_image(self) -> Path:
        """Copy the current files, except chunks, like a volume snapshot. The image replaces any earlier one."""
        image = self._home.parent / "image"
        shutil.rmtree(image, ignore_errors=True)
        shutil.copytree(self.root, image, ignore=shutil.ignore_patterns("*-shm", _OUTGOING_SNAPSHOT_DIR))
        return image

    def restore_disk_image(self, image: Path) -> None:
        """Replace the files with those of an image, and mark them all as durable."""
        self._generation += 1
        self.root = image.rename(self._home / str(self._generation))
        self._names.wipe(self.root, self._generation)
        self._names.mark_all_durable()
        wal = self.root / f"{_DATABASE_FILE}-wal"
        self._wal_synced_bytes = wal.stat().st_size if wal.exists() else 0
        self.remove_pre_restart_copies()

    def remove_pre_restart_copies(self) -> None:
        for directory in self._home.iterdir():
            if directory.name != "attic" and directory != self.root:
                shutil.rmtree(directory)

    def _mix_old_and_new_sectors(self, durable: bytes, written: bytes) -> bytes:
        if durable == written:
            return written
        rng = self._rng
        self.torn_file_count += 1
        sizes = (len(durable), len(written))
        size = len(written) if len(written) >= len(durable) else rng.choice(sizes)
        if len(written) > len(durable):
            size = rng.choice((len(durable), len(written), rng.randint(len(durable), len(written))))
        torn = bytearray(size)
        chance = rng.choice((0.0, 0.5, 0.9))
        for start in range(0, size, SECTOR_BYTES):
            source = written if rng.random() < chance else durable
            part = source[start : min(start + SECTOR_BYTES, size)]
            torn[start : start + len(part)] = part
        return bytes(torn)

    def _truncate_wal_randomly(self) -> None:
        wal = self.root / f"{_DATABASE_FILE}-wal"
        if wal.exists():
            size = wal.stat().st_size
            lost_from = self._rng.choice((size, self._rng.randint(min(self._wal_synced_bytes, size), size)))
            os.truncate(wal, lost_from)


class SimKernel(Kernel):
    """Replaces the system calls of ``raftfs.common.disk.fsync``: each fsync goes to the calling process's simulated
    disk."""

    def sync_data(self, fd: int, path: Path) -> None:
        _disk_of_current_process().sync_data(path)

    def sync_directory(self, fd: int, path: Path) -> None:
        _disk_of_current_process().sync_directory(path)

    def exit_process(self, message: str) -> NoReturn:
        current_process().die_and_unwind()


class SimVolume(Volume):
    """Reports a simulated disk's free space to ``Space``. Only a disk with a limited capacity reserves any space."""

    def __init__(self, disk: SimDisk) -> None:
        self._disk = disk

    def free_and_total_bytes(self, folder: Path) -> tuple[int, int]:
        disk = self._disk
        if disk.fixed_space is not None:
            return disk.fixed_space
        if disk.capacity_bytes is None:
            return disk.free_bytes(), _UNLIMITED_DISK_BYTES
        return disk.free_bytes() * DISK_SIZE_SCALE, disk.capacity_bytes * DISK_SIZE_SCALE

    def free_and_total_inodes(self, folder: Path) -> tuple[int, int] | None:
        return None

    def can_write(self, path: Path, size: int) -> bool:
        return not self._disk.full

    def allocated_bytes(self, path: Path) -> int:
        return self._disk.reserved_bytes * DISK_SIZE_SCALE

    def set_allocation(self, path: Path, size: int) -> None:
        disk = self._disk
        if disk.capacity_bytes is None:
            raise OSError(errno.ENOTSUP, "there is no reserve on this simulated disk")
        if size // DISK_SIZE_SCALE - disk.reserved_bytes > disk.free_bytes():
            raise OSError(errno.ENOSPC, "no space left on the simulated disk")
        disk.reserved_bytes = size // DISK_SIZE_SCALE


class RealSizeSpaceProxy:
    """Wraps a ``Space`` and divides its sizes by ``DISK_SIZE_SCALE``, for comparisons with real file sizes."""

    def __init__(self, space: Space, disk: SimDisk) -> None:
        self._space, self._disk = space, disk

    def __getattr__(self, name: str) -> Any:
        value = getattr(self._space, name)
        is_scaled = name in ("free_bytes", "reserve_bytes") and self._disk.capacity_bytes is not None
        return value // DISK_SIZE_SCALE if is_scaled else value


class SimJournal(Journal):
    """The real Raft journal on a simulated disk. ``dirty`` is set whenever the log or the term may have changed."""

    dirty = True

    def add(self, command: bytes, idx: int, term: int) -> None:
        self.dirty = True
        super().add(command, idx, term)

    def deleteEntriesFrom(self, entryFrom: int) -> None:
        self.dirty = True
        super().deleteEntriesFrom(entryFrom)

    def setCurrentTerm(self, term: int, votedForNodeId: str | None) -> None:
        self.dirty = True
        super().setCurrentTerm(term, votedForNodeId)

    def write(self, flush: PendingWriteBatch) -> None:
        disk = _disk_of_current_process()
        if disk.free_bytes() < sum(len(data) for _, _, buffers in flush.parts for data in buffers):
            current_process().loop.event_counts["disk: full for the log"] += 1
            raise OSError(errno.ENOSPC, "no space left on the simulated disk")
        super().write(flush)
        disk.timing.write_log()


def _disk_of_current_process() -> SimDisk:
    disk = current_process().disk
    assert isinstance(disk, SimDisk)
    return disk
