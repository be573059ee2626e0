"""The chunks on a simulated disk: real files, and a record of which contents and directory entries are durable.

Chunks are tracked separately from the machine's other files (``durable_names``), because copying their 256 directories
at every crash would be too slow. A chunk file is written once, synced and renamed, and then its directory is synced.
After a power loss, an unsynced name may or may not exist, and an unsynced file is truncated.
"""

import os
import random
from collections.abc import Callable, Iterable, Mapping, Sequence
from pathlib import Path
from typing import Any, Final

from raftfs.server.chunks import ChunkStore
from raftfs.server.chunks.directory_watch import DirectoryWatch
from raftfs.server.chunks.store import Data, StagedChunk, chunk_path
from tests.fault_injection.simulation.environment.durable_names import SkipNamePredicate
from tests.fault_injection.simulation.environment.event_loop import current_process

_SLOT_DIR_NAME_LENGTH = 2
CHUNK_PSEUDO_SUFFIX: Final = ".chunk"
"""Selects chunk files, which have no suffix, in ``SimDisk.unsynced_suffix``."""


class SimChunkFiles:
    def __init__(self, home: Path, rng: random.Random) -> None:
        self.root, self._hard_link_dir, self._rng = home / "chunks", home / "chunks-attic", rng
        self.corrupt_inodes: set[int] = set()
        self._durable_names: dict[str, dict[str, int]] = {}  # directory → name → inode
        self._synced_inodes: set[int] = set()  # each has a hard link in ``_hard_link_dir``
        self._hard_link_dir.mkdir(parents=True)

    def sync_data(self, path: Path) -> None:
        inode = path.stat().st_ino
        if inode not in self._synced_inodes:
            os.link(path, self._hard_link_dir / str(inode))
            self._synced_inodes.add(inode)

    def sync_directory(self, path: Path, skips_name: SkipNamePredicate) -> None:
        if len(path.name) != _SLOT_DIR_NAME_LENGTH:
            return  # slot directories always exist, and the contents of other directories need not be durable
        before, present = self._durable_names.get(path.name, {}), _inode_numbers_by_name(path)
        relative = path.relative_to(self.root.parent)
        self._durable_names[path.name] = {
            name: inode
            for name in before.keys() | present.keys()
            if (inode := (before if skips_name(relative / name) else present).get(name)) is not None
        }

    def lose_power(self) -> None:
        """Simulate a power loss: randomly revert unsynced names, truncate unsynced files, and mark all as durable."""
        if not self.root.exists():
            return
        for directory in sorted(self.root.iterdir()):
            if len(directory.name) == _SLOT_DIR_NAME_LENGTH:
                self._simulate_directory_power_loss(
                    directory, self._durable_names.get(directory.name, {}), _inode_numbers_by_name(directory)
                )
        self._forget_unlinked_files()

    def _simulate_directory_power_loss(self, directory: Path, durable: dict[str, int], present: dict[str, int]) -> None:
        for name in sorted(durable.keys() | present.keys()):
            path, old = directory / name, durable.get(name)
            if old != present.get(name) and self._rng.random() < 0.5:
                path.unlink(missing_ok=True)
                if old in self._synced_inodes:
                    os.link(self._hard_link_dir / str(old), path)
            if path.exists() and path.stat().st_ino not in self._synced_inodes:
                os.truncate(path, self._rng.randrange(path.stat().st_size))
                self.corrupt_inodes.add(path.stat().st_ino)
                self.sync_data(path)
        self._durable_names[directory.name] = _inode_numbers_by_name(directory)

    def _forget_unlinked_files(self) -> None:
        for link in self._hard_link_dir.iterdir():
            if link.stat().st_nlink == 1:
                link.unlink()
                self._synced_inodes.discard(int(link.name))
                self.corrupt_inodes.discard(int(link.name))

    def wipe(self) -> None:
        for directory in [] if not self.root.exists() else self.root.iterdir():
            for path in directory.iterdir():
                path.unlink()
        self._durable_names = {}
        self._forget_unlinked_files()

    def delete_or_corrupt_chunk(self, digest: bytes, *, delete: bool) -> None:
        path = chunk_path(self.root, digest)
        if delete:
            path.unlink()
            self._durable_names.get(path.parent.name, {}).pop(path.name, None)
            return
        with path.open("r+b") as file:
            file.seek(self._rng.randrange(path.stat().st_size))
            file.write(b"\0")
        self.corrupt_inodes.add(path.stat().st_ino)

    def make_dir_entry_non_durable(self, digest: bytes) -> None:
        """Make a chunk's name non-durable, as if the process had died between the rename and the fsync."""
        path = chunk_path(self.root, digest)
        self._durable_names[path.parent.name].pop(path.name)

    def digests(self) -> set[bytes]:
        """Return the digests of all chunks on the disk, durable or not."""
        folders = self.root.iterdir() if self.root.exists() else ()
        slots = (folder for folder in folders if len(folder.name) == _SLOT_DIR_NAME_LENGTH)
        return {bytes.fromhex(name) for slot in slots for name in _inode_numbers_by_name(slot)}

    def is_durable(self, digest: bytes) -> bool:
        """Return True if the chunk is intact and would survive any power loss."""
        path = chunk_path(self.root, digest)
        try:
            inode = path.stat().st_ino
        except FileNotFoundError:
            return False
        known = self._durable_names.get(path.parent.name, {}).get(path.name)
        return (
            known in self._synced_inodes and inode in self._synced_inodes and not {known, inode} & self.corrupt_inodes
        )


def _inode_numbers_by_name(directory: Path) -> dict[str, int]:
    with os.scandir(directory) as entries:
        return {entry.name: entry.inode() for entry in entries}


class SimChunkStore(ChunkStore):
    """The real chunk store, with a ``close`` method that closes the files that a dead process was writing."""

    def __init__(self, root: Path, **options: Any) -> None:
        self._open_fds: set[int] = set()
        super().__init__(root, **options)
        self.directories = DirectoryWatch(root, ())  # real timestamps would make a seed's run irreproducible

    def write(self, chunks: Mapping[bytes, Data], *, verified: bool = False) -> list[StagedChunk]:
        written = super().write(chunks, verified=verified)
        self._open_fds |= {one.fd for one in written}
        return written

    def evict(self, digests: Iterable[bytes], may_evict: Callable[[bytes], bool]) -> list[bytes]:
        evicted = super().evict(digests, may_evict)
        current_process().loop.event_counts["chunks: a copy is given up"] += len(evicted)
        return evicted

    def discard(self, written: Sequence[StagedChunk], *, is_renamed: bool = False) -> None:
        super().discard(written, is_renamed=is_renamed)
        self._open_fds -= {one.fd for one in written}

    def close(self) -> None:
        for fd in self._open_fds:
            os.close(fd)
