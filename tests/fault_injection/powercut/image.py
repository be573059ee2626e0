"""An in-memory model of a disk's content, and of what may survive a power cut.

A file's content is durable after an fsync of the file, and its name after an fsync of its directory. Nothing else is,
even though some file systems guarantee more (ext4 syncs a new file's name with the file). In a power cut, any part of
the unsynced changes may have reached the disk:

* Each sector of a file has the content after any number of the pending writes, so an earlier write can be missing while
  a later one is present. Bytes by which a file grew can be zeros or garbage.
* A file's size and modification time are those of any moment since they were synced.
* Any prefix or subset of the pending name changes may be present. A rename is atomic: its target is either the old file
  or the new one. A rename across directories becomes durable in each when that directory is synced. It never loses the
  file: if the removal of the old name is durable, so is the new name.

All choices come from a ``random.Random``. Objects are not thread-safe.
"""

import errno
import itertools
import os
import random
import stat
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final, NamedTuple

ROOT_INODE: Final = 1
SECTOR_BYTES: Final = (512, 4096)
"""The units in which a write can be torn: a disk sector, or a page of the kernel's cache."""

_GARBAGE_CHANCE: Final = 0.15
"""The probability that the unwritten part of a torn file contains garbage instead of zeros."""


class PendingWrite(NamedTuple):
    """An unsynced write at byte ``offset``, or an unsynced truncation, for which ``new`` is empty."""

    offset: int
    old: bytes
    new: bytes
    old_size: int
    new_size: int


@dataclass
class FileInode:
    """A file in the image. ``data`` is the content that programs read; ``synced_ns`` is the durable mtime."""

    data: bytearray = field(default_factory=bytearray)
    pending: list[PendingWrite] = field(default_factory=list)  # changes since the last sync, oldest first
    mode: int = stat.S_IFREG | 0o600
    mtime_ns: int = 0
    synced_ns: int = 0

    def write(self, data: bytes, offset: int, now_ns: int) -> None:
        size, end = len(self.data), offset + len(data)
        self.pending.append(PendingWrite(offset, bytes(self.data[offset:end]), data, size, max(size, end)))
        if offset > size:
            self.data.extend(bytes(offset - size))
        self.data[offset:end] = data
        self.mtime_ns = now_ns

    def truncate(self, size: int, now_ns: int) -> None:
        old = len(self.data)
        if size == old:
            return
        self.pending.append(PendingWrite(size, bytes(self.data[size:]), b"", old, size))
        if size < old:
            del self.data[size:]
        else:
            self.data.extend(bytes(size - old))
        self.mtime_ns = now_ns

    def sync(self, *, data_only: bool) -> None:
        self.pending.clear()
        if not data_only:
            self.synced_ns = self.mtime_ns

    def durable_content(self) -> bytes:
        data = bytearray(self.data)
        for change in reversed(self.pending):
            if change.new_size < change.old_size:
                data.extend(change.old)
            else:
                data[change.offset : change.offset + len(change.old)] = change.old
                del data[change.old_size :]
        return bytes(data)

    def torn_content(self, rng: random.Random) -> bytes:
        """Return content that the file could have after a power cut, with a random part of its unsynced writes."""
        if not self.pending:
            return bytes(self.data)
        durable, count = self.durable_content(), len(self.pending)
        sector = rng.choice(SECTOR_BYTES)
        progress = _PersistedWritesPerSector(count, rng)
        size = self._torn_size(len(durable), progress, rng)
        largest = max(size, max(change.new_size for change in self.pending), len(durable))
        fill = (
            rng.randbytes(largest - len(durable)) if rng.random() < _GARBAGE_CHANCE else bytes(largest - len(durable))
        )
        torn = bytearray(durable + fill)
        for number, change in enumerate(self.pending):
            end = change.offset + len(change.new)
            if change.new_size < change.old_size:
                new, end = bytes(change.old_size - change.new_size), change.old_size
            else:
                new = change.new
            for start in range(change.offset - change.offset % sector, end, sector):
                if number < progress.persisted_write_count(start // sector):
                    low, high = max(start, change.offset), min(start + sector, end)
                    torn[low:high] = new[low - change.offset : high - change.offset]
        return bytes(torn[:size])

    def _torn_size(self, durable: int, progress: _PersistedWritesPerSector, rng: random.Random) -> int:
        number = progress.persisted_write_count(-1)
        size = self.pending[number - 1].new_size if number else durable
        following = self.pending[number].new_size if number < len(self.pending) else size
        return rng.randint(size, following) if following > size and rng.random() < 0.5 else size


class _PersistedWritesPerSector:
    """Randomly decides, for each sector, how many of a file's ``count`` unsynced writes have reached the disk."""

    def __init__(self, count: int, rng: random.Random) -> None:
        self._rng, self._count = rng, count
        self._strategy = rng.choice(("none", "all", "beginning", "any", "mostly", "hardly"))
        self._prefix_length = rng.randint(0, count)
        self._by_sector: dict[int, int] = {}

    def persisted_write_count(self, sector: int) -> int:
        if sector not in self._by_sector:
            self._by_sector[sector] = self._random_write_count()
        return self._by_sector[sector]

    def _random_write_count(self) -> int:
        rng = self._rng
        match self._strategy:
            case "none":
                return 0
            case "all":
                return self._count
            case "beginning":
                return self._prefix_length
            case "any":
                return rng.randint(0, self._count)
            case manner:
                return (
                    self._count if rng.random() < (0.9 if manner == "mostly" else 0.1) else rng.randint(0, self._count)
                )


@dataclass
class DirectoryInode:
    """A directory in the image. ``names`` maps the visible names to inodes, and ``synced`` the durable names."""

    names: dict[str, int] = field(default_factory=dict)
    synced: dict[str, int] = field(default_factory=dict)
    mode: int = stat.S_IFDIR | 0o700
    mtime_ns: int = 0


class DirectoryEntryChange(NamedTuple):
    """A change of a directory entry: ``name`` now refers to ``inode``, or is removed if ``inode`` is None."""

    directory: int
    name: str
    inode: int | None


class DiskImage:
    """A file tree that tracks which changes are durable. Paths are absolute; errors are OSError with an ``errno``."""

    def __init__(self) -> None:
        self.inodes: dict[int, FileInode | DirectoryInode] = {ROOT_INODE: DirectoryInode()}
        self._inode_numbers = itertools.count(ROOT_INODE + 1)
        self._pending_names: list[list[DirectoryEntryChange]] = []

    @classmethod
    def load(cls, tree: Path) -> DiskImage:
        """Return a disk image that contains the files of the real directory ``tree``, all marked as durable."""
        image = cls()
        image._load_directory(ROOT_INODE, tree)
        return image

    def _load_directory(self, inode: int, tree: Path) -> None:
        directory = self.inodes[inode]
        assert isinstance(directory, DirectoryInode)
        for entry in os.scandir(tree):
            number, status = next(self._inode_numbers), entry.stat()
            if entry.is_dir():
                self.inodes[number] = DirectoryInode(mode=status.st_mode, mtime_ns=status.st_mtime_ns)
                self._load_directory(number, Path(entry.path))
            else:
                data = bytearray(Path(entry.path).read_bytes())
                time_ns = status.st_mtime_ns
                self.inodes[number] = FileInode(data, mode=status.st_mode, mtime_ns=time_ns, synced_ns=time_ns)
            directory.names[entry.name] = directory.synced[entry.name] = number

    # --- lookups -------------------------------------------------------------------------------------------------

    def lookup(self, path: str) -> int:
        """Return the inode number of a path. Raise OSError with ENOENT or ENOTDIR."""
        number = ROOT_INODE
        for name in path.split("/"):
            if name:
                found = self.directory(number).names.get(name)
                if found is None:
                    raise OSError(errno.ENOENT, path)
                number = found
        return number

    def file(self, inode: int) -> FileInode:
        found = self.inodes[inode]
        if not isinstance(found, FileInode):
            raise OSError(errno.EISDIR, str(inode))
        return found

    def directory(self, inode: int) -> DirectoryInode:
        found = self.inodes[inode]
        if not isinstance(found, DirectoryInode):
            raise OSError(errno.ENOTDIR, str(inode))
        return found

    def used_bytes(self) -> int:
        return sum(len(node.data) for node in self.inodes.values() if isinstance(node, FileInode))

    def delete_unreachable_inodes(self, opened: Iterable[int]) -> None:
        """Delete inodes that are not open and have no name, either now or after any possible power cut."""
        used = {ROOT_INODE, *opened}
        for one in itertools.chain.from_iterable(self._pending_names):
            used |= {one.directory} if one.inode is None else {one.directory, one.inode}
        for node in self.inodes.values():
            if isinstance(node, DirectoryInode):
                used.update(node.names.values(), node.synced.values())
        for inode in [number for number in self.inodes if number not in used]:
            del self.inodes[inode]

    # --- changing names ------------------------------------------------------------------------------------------

    def create(self, path: str, mode: int, now_ns: int) -> int:
        return self._add_inode(path, FileInode(mode=stat.S_IFREG | mode, mtime_ns=now_ns, synced_ns=now_ns))

    def create_directory(self, path: str, mode: int, now_ns: int) -> int:
        return self._add_inode(path, DirectoryInode(mode=stat.S_IFDIR | mode, mtime_ns=now_ns))

    def _add_inode(self, path: str, node: FileInode | DirectoryInode) -> int:
        parent, name = self._resolve_parent(path)
        if name in self.directory(parent).names:
            raise OSError(errno.EEXIST, path)
        number = next(self._inode_numbers)
        self.inodes[number] = node
        self._apply_name_changes([DirectoryEntryChange(parent, name, number)])
        return number

    def remove(self, path: str) -> None:
        """Unlink a file or an empty directory. The inode is kept until ``collect_garbage`` finds it unreachable."""
        parent, name = self._resolve_parent(path)
        node = self.inodes[self.lookup(path)]
        if isinstance(node, DirectoryInode) and node.names:
            raise OSError(errno.ENOTEMPTY, path)
        self._apply_name_changes([DirectoryEntryChange(parent, name, None)])

    def rename(self, source: str, target: str) -> None:
        number = self.lookup(source)
        (from_parent, from_name), (to_parent, to_name) = self._resolve_parent(source), self._resolve_parent(target)
        replaced = self.directory(to_parent).names.get(to_name)
        if replaced == number:
            return
        if replaced is not None:
            self._check_rename_can_replace(self.inodes[number], self.inodes[replaced], target)
        self._apply_name_changes(
            [DirectoryEntryChange(to_parent, to_name, number), DirectoryEntryChange(from_parent, from_name, None)]
        )

    def _check_rename_can_replace(
        self, node: FileInode | DirectoryInode, replaced: FileInode | DirectoryInode, path: str
    ) -> None:
        if isinstance(replaced, FileInode):
            if isinstance(node, DirectoryInode):
                raise OSError(errno.ENOTDIR, path)
        elif isinstance(node, FileInode):
            raise OSError(errno.EISDIR, path)
        elif replaced.names:
            raise OSError(errno.ENOTEMPTY, path)

    def _resolve_parent(self, path: str) -> tuple[int, str]:
        directory, _, name = path.rpartition("/")
        parent = self.lookup(directory)
        self.directory(parent)
        return parent, name

    def _apply_name_changes(self, change: list[DirectoryEntryChange]) -> None:
        for one in change:
            _apply_name_change(self.directory(one.directory).names, one)
        self._pending_names.append(change)

    # --- durability ----------------------------------------------------------------------------------------------

    def sync_directory(self, inode: int) -> None:
        """Make a directory's names durable. A rename out of it becomes durable at both ends, so no file is lost."""
        self.directory(inode)
        remaining: list[list[DirectoryEntryChange]] = []
        for change in self._pending_names:
            whole = any(one.directory == inode and one.inode is None for one in change)
            for one in change:
                if whole or one.directory == inode:
                    _apply_name_change(self.directory(one.directory).synced, one)
                    if one.directory != inode:
                        # Older pending changes of this name must not replace the durable one.
                        key = (one.directory, one.name)
                        remaining = [[old for old in older if (old.directory, old.name) != key] for older in remaining]
            if not whole and (rest := [one for one in change if one.directory != inode]):
                remaining.append(rest)
        self._pending_names = [change for change in remaining if change]

    def paths_surviving_power_cut(self, rng: random.Random) -> Iterator[tuple[str, FileInode | None]]:
        """Yield each relative path that survives a power cut, parents first, with its file (None for a directory)."""
        names = {number: dict(node.synced) for number, node in self.inodes.items() if isinstance(node, DirectoryInode)}
        for change in self._pick_surviving_name_changes(rng):
            for one in change:
                _apply_name_change(names[one.directory], one)
        yield from self._walk_surviving_files(names, ROOT_INODE, "", rng)

    def _pick_surviving_name_changes(self, rng: random.Random) -> list[list[DirectoryEntryChange]]:
        strategy, pending = rng.choice(("none", "all", "beginning", "beginning", "any")), self._pending_names
        match strategy:
            case "none":
                return []
            case "all":
                return pending
            case "beginning":
                return pending[: rng.randint(0, len(pending))]
        chance = rng.choice((0.1, 0.5, 0.9))
        return [change for change in pending if rng.random() < chance]

    def _walk_surviving_files(
        self, names: dict[int, dict[str, int]], inode: int, prefix: str, rng: random.Random
    ) -> Iterator[tuple[str, FileInode | None]]:
        for name, number in sorted(names[inode].items()):
            node, path = self.inodes[number], f"{prefix}/{name}" if prefix else name
            if isinstance(node, DirectoryInode):
                yield path, None
                yield from self._walk_surviving_files(names, number, path, rng)
            else:
                time_ns = rng.choice((node.synced_ns, node.mtime_ns))
                yield (
                    path,
                    FileInode(bytearray(node.torn_content(rng)), mode=node.mode, mtime_ns=time_ns, synced_ns=time_ns),
                )

    def export_files_after_power_cut(self, rng: random.Random, tree: Path) -> dict[str, int]:
        """Write what survives a power cut to the new directory ``tree``. Return counts of unsynced files and names."""
        dirty = sum(1 for node in self.inodes.values() if isinstance(node, FileInode) and node.pending)
        unsynced_names = len(self._pending_names)
        tree.mkdir()
        for path, file in self.paths_surviving_power_cut(rng):
            if file is None:
                (tree / path).mkdir()
            else:
                (tree / path).write_bytes(file.data)
                os.utime(tree / path, ns=(file.mtime_ns, file.mtime_ns))
        return {"unsynced_files": dirty, "unsynced_names": unsynced_names}


def _apply_name_change(names: dict[str, int], change: DirectoryEntryChange) -> None:
    if change.inode is None:
        names.pop(change.name, None)
    else:
        names[change.name] = change.inode
