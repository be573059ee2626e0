"""The chunks on a simulated disk: real files, and a record of which contents and directory entries are durable.

Chunks are tracked separately from the machine's other files (``durable_names``), because copying their 256 directories
at every crash would be too slow. A chunk file is written once, synced and renamed, and then its directory is synced.
After a power loss, an unsynced name may or may not exist, and an unsynced file is truncated.
"""

from __future__ import annotations

import os
import random
from collections.abc import Callable, Iterable, Mapping, Sequence
from pathlib import Path
from typing import Any, Final

from raftfs.fault_injection.simulation.environment.durable_names import ForgetsNames
from raftfs.fault_injection.simulation.environment.event_loop import current_process
from raftfs.server.chunks import ChunkStore
from raftfs.server.chunks.store import Data, Written, chunk_path

_FOLDER_NAME_LENGTH = 2
CHUNK: Final = ".chunk"
"""Selects chunk files, which have no suffix, in ``SimDisk.unsynced_suffix``."""


class ChunkFiles:
    """The chunk directory of one simulated machine."""

    def __init__(self, home: Path, rng: random.Random) -> None:
        self.root, self._attic, self._rng = home / "chunks", home / "chunks-attic", rng
        self.spoiled: set[int] = set()
        self._durable: dict[str, dict[str, int]] = {}  # directory → name → inode
        self._synced: set[int] = set()  # each has a hard link in ``_hard_link_dir``
        self._attic.mkdir(parents=True)

    def sync_data(self, path: Path) -> None:
        inode = path.stat().st_ino
        if inode not in self._synced:
            os.link(path, self._attic / str(inode))
            self._synced.add(inode)

    def sync_directory(self, path: Path, forgets: ForgetsNames) -> None:
        if len(path.name) != _FOLDER_NAME_LENGTH:
            return  # slot directories always exist, and the contents of other directories need not be durable
        before, present = self._durable.get(path.name, {}), _names(path)
        place = path.relative_to(self.root.parent)
        self._durable[path.name] = {
            name: inode
            for name in before.keys() | present.keys()
            if (inode := (before if forgets(place / name) else present).get(name)) is not None
        }

    def lose_power(self) -> None:
        """Leave the files as a power loss would. Whatever remains is durable."""
        if not self.root.exists():
            return
        for folder in sorted(self.root.iterdir()):
            if len(folder.name) == _FOLDER_NAME_LENGTH:
                self._restore(folder, self._durable.get(folder.name, {}), _names(folder))
        self._clean()

    def _restore(self, folder: Path, durable: dict[str, int], present: dict[str, int]) -> None:
        for name in sorted(durable.keys() | present.keys()):
            path, old = folder / name, durable.get(name)
            if old != present.get(name) and self._rng.random() < 0.5:
                path.unlink(missing_ok=True)
                if old in self._synced:
                    os.link(self._attic / str(old), path)
            if path.exists() and path.stat().st_ino not in self._synced:
                os.truncate(path, self._rng.randrange(path.stat().st_size))
                self.spoiled.add(path.stat().st_ino)
                self.sync_data(path)
        self._durable[folder.name] = _names(folder)

    def _clean(self) -> None:
        for link in self._attic.iterdir():
            if link.stat().st_nlink == 1:
                link.unlink()
                self._synced.discard(int(link.name))
                self.spoiled.discard(int(link.name))

    def wipe(self) -> None:
        for folder in [] if not self.root.exists() else self.root.iterdir():
            for path in folder.iterdir():
                path.unlink()
        self._durable = {}
        self._clean()

    def lose(self, digest: bytes, *, whole: bool) -> None:
        """Delete a chunk's file if ``delete`` is set; otherwise corrupt one of its bytes."""
        path = chunk_path(self.root, digest)
        if whole:
            path.unlink()
            self._durable.get(path.parent.name, {}).pop(path.name, None)
            return
        with path.open("r+b") as file:
            file.seek(self._rng.randrange(path.stat().st_size))
            file.write(b"\0")
        self.spoiled.add(path.stat().st_ino)

    def forget_name(self, digest: bytes) -> None:
        """Make a chunk's name non-durable, as if the process had died between the rename and the fsync."""
        path = chunk_path(self.root, digest)
        self._durable[path.parent.name].pop(path.name)

    def digests(self) -> set[bytes]:
        """Return the digests of all chunks on the disk, durable or not."""
        folders = self.root.iterdir() if self.root.exists() else ()
        return {
            bytes.fromhex(n) for folder in folders if len(folder.name) == _FOLDER_NAME_LENGTH for n in _names(folder)
        }

    def holds(self, digest: bytes) -> bool:
        """Return True if the chunk is intact and would survive any power loss."""
        path = chunk_path(self.root, digest)
        try:
            inode = path.stat().st_ino
        except FileNotFoundError:
            return False
        known = self._durable.get(path.parent.name, {}).get(path.name)
        return known in self._synced and inode in self._synced and not {known, inode} & self.spoiled


def _names(folder: Path) -> dict[str, int]:
    with os.scandir(folder) as entries:
        return {entry.name: entry.inode() for entry in entries}


class SimulatedChunks(ChunkStore):
    """The real chunk store, with a ``close`` method that closes the files that a dead process was writing."""

    def __init__(self, root: Path, **options: Any) -> None:
        self._writing: set[int] = set()
        super().__init__(root, **options)

    def write(self, chunks: Mapping[bytes, Data], *, verified: bool = False) -> list[Written]:
        written = super().write(chunks, verified=verified)
        self._writing |= {one.fd for one in written}
        return written

    def give_up(self, digests: Iterable[bytes], may_go: Callable[[bytes], bool]) -> list[bytes]:
        gone = super().give_up(digests, may_go)
        current_process().loop.seen["chunks: a copy is given up"] += len(gone)
        return gone

    def drop(self, written: Sequence[Written]) -> None:
        super().drop(written)
        self._writing -= {one.fd for one in written}

    def close(self) -> None:
        for fd in self._writing:
            os.close(fd)
