"""A simulated disk: real files in a directory, and a record of what is durable (``durable_names``).

``raftfs.disk.fsync`` calls :class:`SimKernel`, which records the current content of the file or directory. On power
loss, each file reverts to its recorded content, except that any sector written since may have reached the disk. Names
may be those of the directory's last sync, or later ones. If only the process dies, all written data survives.

SQLite's own fsync calls are not visible here. Its database file changes only at checkpoints. A power loss truncates its
write-ahead log to any length between the length at the last checkpoint and the current length.
"""

from __future__ import annotations

import errno
import os
import random
import shutil
from pathlib import Path
from typing import Any, NoReturn

from raftfs.disk.fsync import Kernel
from raftfs.disk.space import Space, Volume
from raftfs.fault_injection.simulation.environment.chunk_files import CHUNK, ChunkFiles
from raftfs.fault_injection.simulation.environment.durable_names import ForgetsNames, Names
from raftfs.fault_injection.simulation.environment.event_loop import current_process
from raftfs.server.consensus.log.journal import Flush, Journal

SECTOR_BYTES = 64  # the unit of a torn write; smaller than on real disks, like the simulated log entries
_DATABASE = "state.db"
_SUMS = "state.db-sums"
_PACKS = "state.db-packs"
_DISK_BYTES = 2**40
_COPIES = "snapshot-out"  # state snapshots for other members; deleted at every start
SCALE = 64  # nodes see a limited disk this much larger, because their free-space thresholds are in MiB


class Disk:
    """The disk of one machine. ``root`` is the directory that holds the current files."""

    def __init__(self, root: Path, rng: random.Random) -> None:
        self._home, self._rng = root, rng
        self._life = 0
        self.root = root / "0"
        self.root.mkdir(parents=True)
        self.full = False
        self.capacity: int | None = None
        """The space available to the state, the log and the reserve; None means unlimited."""
        self.reserve_bytes = self.reserved_bytes = 0  # the reserve's configured size and its current size
        self.fails = False
        self.ends_in: int | None = None
        """The process dies during a later sync; 0 means the next sync, and None means never."""
        self.forgets: str | None = None
        """A planted bug: syncing a file with this suffix does nothing. ``CHUNK_PSEUDO_SUFFIX`` selects all chunks."""
        self.forgets_names: ForgetsNames = lambda _path: False
        """A planted bug: a directory sync skips the names for which this function returns True."""
        self.syncs = 0
        self.torn = 0
        self._names = Names(
            self.root, root / "attic", lambda name: name.startswith(_DATABASE) and name not in (_SUMS, _PACKS)
        )
        self._log_synced_bytes = 0
        self.chunks = ChunkFiles(root.parent, rng)

    def used_bytes(self) -> int:
        folders = (self.root, self.root / _PACKS, self.root / "journal")
        files = [file for folder in folders if folder.exists() for file in os.scandir(folder) if file.is_file()]
        return self.reserved_bytes + sum(file.stat().st_size for file in files)

    def free_bytes(self) -> int:
        """Return the free space. SQLite writes are checked only before they start, so they may exceed the capacity."""
        if self.full:
            return 0
        return _DISK_BYTES if self.capacity is None else max(self.capacity - self.used_bytes(), 0)

    def sync_data(self, path: Path) -> None:
        if path.is_relative_to(self.chunks.root):
            self._sync()
            if self.forgets != CHUNK:
                self.chunks.sync_data(path)
        if not path.is_relative_to(self.root):
            return
        log = self.root / f"{_DATABASE}-wal"
        if path.name == _SUMS and log.exists():
            self._log_synced_bytes = log.stat().st_size  # SQLite synced the WAL before this checkpoint
        self._sync()
        if self.forgets is None or not path.name.endswith(self.forgets):
            self._names.sync_data(path)
        if path == log:
            self._log_synced_bytes = path.stat().st_size

    def sync_directory(self, path: Path) -> None:
        if path.is_relative_to(self.chunks.root):
            self._sync()
            self.chunks.sync_directory(path, self.forgets_names)
        if not path.is_relative_to(self.root):
            return
        self._sync()
        self._names.sync_directory(path, self.forgets_names)

    def _sync(self) -> None:
        self.syncs += 1
        if self.fails:
            self.fails = False
            current_process().loop.seen["disk: failed"] += 1
            raise OSError(errno.EIO, "the disk failed")
        if self.ends_in is not None:
            self.ends_in -= 1
            if self.ends_in < 0:
                self.ends_in = None
                current_process().loop.seen["process: ended within a sync"] += 1
                current_process().end()

    def survive(self, *, power: bool) -> None:
        """Prepare the files for a restart after the process died, or after a power loss if ``power`` is set. The files
        are copied to a new directory, so that the old process's open files cannot change them."""
        old, self._life = self.root, self._life + 1
        new = self._home / str(self._life)
        shutil.copytree(old, new, ignore=shutil.ignore_patterns("*-shm", _COPIES))
        self.root = new
        self._names.move(new, self._life)
        self.ends_in = None
        if power:
            self._names.lose_power(self._rng, self._tear)
            self._tear_database()
            self.chunks.lose_power()

    def wipe(self) -> None:
        self._life += 1
        self.root = self._home / str(self._life)
        self.root.mkdir()
        self._names.wipe(self.root, self._life)
        self.chunks.wipe()
        self._log_synced_bytes = 0
        self.clean()

    def take_image(self) -> Path:
        """Copy the current files, except chunks, like a volume snapshot. The image replaces any earlier one."""
        image = self._home.parent / "image"
        shutil.rmtree(image, ignore_errors=True)
        shutil.copytree(self.root, image, ignore=shutil.ignore_patterns("*-shm", _COPIES))
        return image

    def restore(self, image: Path) -> None:
        """Replace the files with those of an image, and mark them all as durable."""
        self._life += 1
        self.root = image.rename(self._home / str(self._life))
        self._names.wipe(self.root, self._life)
        self._names.make_durable()
        log = self.root / f"{_DATABASE}-wal"
        self._log_synced_bytes = log.stat().st_size if log.exists() else 0
        self.clean()

    def clean(self) -> None:
        for folder in self._home.iterdir():
            if folder.name != "attic" and folder != self.root:
                shutil.rmtree(folder)

    def _tear(self, durable: bytes, written: bytes) -> bytes:
        if durable == written:
            return written
        rng = self._rng
        self.torn += 1
        size = (
            max(len(durable), len(written))
            if len(written) >= len(durable)
            else rng.choice((len(durable), len(written)))
        )
        if len(written) > len(durable):
            size = rng.choice((len(durable), len(written), rng.randint(len(durable), len(written))))
        torn = bytearray(size)
        chance = rng.choice((0.0, 0.5, 0.9))
        for start in range(0, size, SECTOR_BYTES):
            source = written if rng.random() < chance else durable
            part = source[start : min(start + SECTOR_BYTES, size)]
            torn[start : start + len(part)] = part
        return bytes(torn)

    def _tear_database(self) -> None:
        log = self.root / f"{_DATABASE}-wal"
        if log.exists():
            size = log.stat().st_size
            lost_from = self._rng.choice((size, self._rng.randint(min(self._log_synced_bytes, size), size)))
            os.truncate(log, lost_from)


class SimulatedKernel(Kernel):
    """Routes each sync to the simulated disk of the calling process."""

    def sync_data(self, fd: int, path: Path) -> None:
        _disk().sync_data(path)

    def sync_directory(self, fd: int, path: Path) -> None:
        _disk().sync_directory(path)

    def end_process(self, message: str) -> NoReturn:
        current_process().end()


class SimulatedVolume(Volume):
    """Reports the free space of a simulated disk. Only a disk with a limited capacity has a reserve."""

    def __init__(self, disk: Disk) -> None:
        self._disk = disk

    def measure(self, folder: Path) -> tuple[int, int]:
        disk = self._disk
        if disk.capacity is None:
            return disk.free_bytes(), _DISK_BYTES
        return disk.free_bytes() * SCALE, disk.capacity * SCALE

    def files(self, folder: Path) -> tuple[int, int] | None:
        return None

    def accepts(self, path: Path, size: int) -> bool:
        return not self._disk.full

    def reserved(self, path: Path) -> int:
        return self._disk.reserved_bytes * SCALE

    def reserve(self, path: Path, size: int) -> None:
        disk = self._disk
        if disk.capacity is None:
            raise OSError(errno.ENOTSUP, "there is no reserve on this simulated disk")
        if size // SCALE - disk.reserved_bytes > disk.free_bytes():
            raise OSError(errno.ENOSPC, "no space left on the simulated disk")
        disk.reserved_bytes = size // SCALE


class UnscaledSpace:
    """Wraps a ``Space`` and undoes ``DISK_SIZE_SCALE``, for code that compares free space with real file sizes."""

    def __init__(self, space: Space, disk: Disk) -> None:
        self._space, self._disk = space, disk

    def __getattr__(self, name: str) -> Any:
        value = getattr(self._space, name)
        is_scaled = name in ("free_bytes", "reserve_bytes") and self._disk.capacity is not None
        return value // SCALE if is_scaled else value


class SimulatedJournal(Journal):
    """The real journal on a disk that may be full. ``dirty`` is set whenever the log or the term may have changed."""

    touched = True

    def add(self, command: bytes, idx: int, term: int) -> None:
        self.touched = True
        super().add(command, idx, term)

    def deleteEntriesFrom(self, entryFrom: int) -> None:
        self.touched = True
        super().deleteEntriesFrom(entryFrom)

    def setCurrentTerm(self, term: int, votedForNodeId: str | None) -> None:
        self.touched = True
        super().setCurrentTerm(term, votedForNodeId)

    def write(self, flush: Flush) -> None:
        disk = _disk()
        if disk.free_bytes() < sum(len(data) for _, _, buffers in flush.parts for data in buffers):
            current_process().loop.seen["disk: full for the log"] += 1
            raise OSError(errno.ENOSPC, "no space left on the simulated disk")
        super().write(flush)


def _disk() -> Disk:
    disk = current_process().disk
    assert isinstance(disk, Disk)
    return disk
