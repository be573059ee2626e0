"""A simulated disk: real files in a directory, and a record of which of them are durable
(``fault_injection/simulation/environment/durable_names.py``).

Code that makes data durable calls ``raftfs.disk.fsync``, which calls the :class:`SimulatedKernel`. It records the file
or directory as it is at this moment. When the machine loses power, each file returns to its recorded content, but any
of the sectors written since may have reached the disk. Names may be those of the directory's last sync, or later ones.
If only the process dies, all written data stay, as the kernel has them.

SQLite calls fsync itself, which is not seen here. Its database file only changes at checkpoints. Of its write-ahead
log, a power loss leaves any beginning that is at least as long as at the last checkpoint.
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

SECTOR_BYTES = (
    64  # the unit that a torn write loses or keeps; smaller than on real disks, as are the entries of the log
)
_DATABASE = "state.db"
_SUMS = "state.db-sums"
_PACKS = "state.db-packs"
_DISK_BYTES = 2**40
_COPIES = "snapshot-out"  # state snapshots for other members, deleted at each start
SCALE = 64  # a node sees each byte of a limited disk as so many, as its thresholds for free space are in MiB


class Disk:
    """The disk of one machine. ``root`` is the directory with the present files."""

    def __init__(self, root: Path, rng: random.Random) -> None:
        self._home, self._rng = root, rng
        self._life = 0
        self.root = root / "0"
        self.root.mkdir(parents=True)
        self.full = False
        self.capacity: int | None = None
        """The bytes that state, log and reserve may take; None: no limit."""
        self.reserve_bytes = self.reserved_bytes = 0  # the configured size of the reserve, and its present size
        self.fails = False
        self.ends_in: int | None = None
        """The process ends within a later sync; 0 is the next one. None: it does not."""
        self.forgets: str | None = None
        """A planted fault: syncs of files with this suffix do nothing, or of all chunks' files (CHUNK)."""
        self.forgets_names: ForgetsNames = lambda _path: False
        """A planted fault: syncs of a directory leave out the names for which this returns True."""
        self.syncs = 0
        self.torn = 0
        """The number of files with data that were not durable at a power loss."""
        self._names = Names(
            self.root, root / "attic", lambda name: name.startswith(_DATABASE) and name not in (_SUMS, _PACKS)
        )
        self._log_synced_bytes = 0
        self.chunks = ChunkFiles(root.parent, rng)

    # --- while the machine runs ----------------------------------------------------------------------------------

    def used_bytes(self) -> int:
        folders = (self.root, self.root / _PACKS, self.root / "journal")
        files = [file for folder in folders if folder.exists() for file in os.scandir(folder) if file.is_file()]
        return self.reserved_bytes + sum(file.stat().st_size for file in files)

    def free_bytes(self) -> int:
        """Return the free space. A write of SQLite is only checked before it begins, so it may exceed the capacity."""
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
            self._log_synced_bytes = log.stat().st_size  # SQLite has synced the log before this checkpoint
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

    # --- restarts and power losses -------------------------------------------------------------------------------

    def survive(self, *, power: bool) -> None:
        """Prepare the files for the next start of the machine, after its process died, or with ``power``, after a power
        loss. They are copied into a new directory, so that open files of the old process cannot change them."""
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
        """Replace the disk by an empty one."""
        self._life += 1
        self.root = self._home / str(self._life)
        self.root.mkdir()
        self._names.wipe(self.root, self._life)
        self.chunks.wipe()
        self._log_synced_bytes = 0
        self.clean()

    def take_image(self) -> Path:
        """Copy the present files, except chunks, as a volume snapshot does. The copy replaces an earlier one."""
        image = self._home.parent / "image"
        shutil.rmtree(image, ignore_errors=True)
        shutil.copytree(self.root, image, ignore=shutil.ignore_patterns("*-shm", _COPIES))
        return image

    def restore(self, image: Path) -> None:
        """Replace the files by those of an image. All of them are durable."""
        self._life += 1
        self.root = image.rename(self._home / str(self._life))
        self._names.wipe(self.root, self._life)
        self._names.make_durable()
        log = self.root / f"{_DATABASE}-wal"
        self._log_synced_bytes = log.stat().st_size if log.exists() else 0
        self.clean()

    def clean(self) -> None:
        """Remove the directories of earlier starts."""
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
    """Passes each sync to the disk of the process that calls it."""

    def sync_data(self, fd: int, path: Path) -> None:
        _disk().sync_data(path)

    def sync_directory(self, fd: int, path: Path) -> None:
        _disk().sync_directory(path)

    def end_process(self, message: str) -> NoReturn:
        current_process().end()


class SimulatedVolume(Volume):
    """The free space of a simulated disk. Only a disk with a limited capacity has a reserve."""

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
    """A ``Space`` for code that compares free space with the sizes of real files."""

    def __init__(self, space: Space, disk: Disk) -> None:
        self._space, self._disk = space, disk

    def __getattr__(self, name: str) -> Any:
        value = getattr(self._space, name)
        is_scaled = name in ("free_bytes", "reserve_bytes") and self._disk.capacity is not None
        return value // SCALE if is_scaled else value


class SimulatedJournal(Journal):
    """The real journal, on a disk that may be full. ``touched`` is True if log or term may have changed since it was
    last reset."""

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
