"""An in-memory model of a disk's content, and of what may survive a power cut.

A file's content is durable after an fsync of the file, and its name after an fsync of its directory. Nothing else is,
even though some file systems guarantee more (ext4 syncs a new file's name with the file). In a power cut
(:meth:`DiskImage.survivors`), any part of the later changes may have reached the disk:

* Each sector of a file has the content after any number of the pending writes, so an earlier write can be missing while
  a later one is present. Bytes by which a file grew can be zeros or garbage.
* A file's size and modification time are those of any moment since they were synced.
* Any prefix or subset of the pending name changes may be present. A rename is atomic: its target is either the old file
  or the new one. A rename across directories becomes durable in each when that directory is synced. It never loses the
  file: if the removal of the old name is durable, so is the new name.

All choices come from a ``random.Random``. Objects are not thread-safe.
"""

from __future__ import annotations

import errno
import itertools
import os
import random
import stat
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final, NamedTuple

ROOT: Final = 1
SECTOR_BYTES: Final = (512, 4096)
"""The units in which a write can be torn: a disk sector, or a page of the kernel's cache."""

_GARBAGE: Final = 0.15
"""The probability that the unwritten part of a torn file contains garbage instead of zeros."""


class Change(NamedTuple):
    """An unsynced write at byte ``offset``, or an unsynced truncation, for which ``new`` is empty."""

    offset: int
    old: bytes
    new: bytes
    old_size: int
    new_size: int


@dataclass
class File:
    """A file in the image. ``data`` is the content that programs read; ``synced_ns`` is the durable mtime."""

    data: bytearray = field(default_factory=bytearray)
    pending: list[Change] = field(default_factory=list)  # changes since the last sync, oldest first
    mode: int = stat.S_IFREG | 0o600
    mtime_ns: int = 0
    synced_ns: int = 0

    def write(self, data: bytes, offset: int, now_ns: int) -> None:
        size, end = len(self.data), offset + len(data)
        self.pending.append(Change(offset, bytes(self.data[offset:end]), data, size, max(size, end)))
        if offset > size:
            self.data.extend(bytes(offset - size))
        self.data[offset:end] = data
        self.mtime_ns = now_ns

    def truncate(self, size: int, now_ns: int) -> None:
        old = len(self.data)
        if size == old:
            return
        self.pending.append(Change(size, bytes(self.data[size:]), b"", old, size))
        if size < old:
            del self.data[size:]
        else:
            self.data.extend(bytes(size - old))
        self.mtime_ns = now_ns

    def sync(self, *, data_only: bool) -> None:
        self.pending.clear()
        if not data_only:
            self.synced_ns = self.mtime_ns

    def durable(self) -> bytes:
        """Return the content as of the last sync."""
        data = bytearray(self.data)
        for change in reversed(self.pending):
            if change.new_size < change.old_size:
                data.extend(change.old)
            else:
                data[change.offset : change.offset + len(change.old)] = change.old
                del data[change.old_size :]
        return bytes(data)

    def torn(self, dice: random.Random) -> bytes:
        """Return one random content that a power cut could leave."""
        if not self.pending:
            return bytes(self.data)
        durable, count = self.durable(), len(self.pending)
        sector = dice.choice(SECTOR_BYTES)
        kept = _Kept(count, dice)
        size = self._torn_size(len(durable), kept, dice)
        largest = max(size, max(change.new_size for change in self.pending), len(durable))
        fill = dice.randbytes(largest - len(durable)) if dice.random() < _GARBAGE else bytes(largest - len(durable))
        torn = bytearray(durable + fill)
        for number, change in enumerate(self.pending):
            end = change.offset + len(change.new)
            if change.new_size < change.old_size:
                new, end = bytes(change.old_size - change.new_size), change.old_size
            else:
                new = change.new
            for start in range(change.offset - change.offset % sector, end, sector):
                if number < kept.of(start // sector):
                    low, high = max(start, change.offset), min(start + sector, end)
                    torn[low:high] = new[low - change.offset : high - change.offset]
        return bytes(torn[:size])

    def _torn_size(self, durable: int, kept: _Kept, dice: random.Random) -> int:
        number = kept.of(-1)
        size = self.pending[number - 1].new_size if number else durable
        following = self.pending[number].new_size if number < len(self.pending) else size
        return dice.randint(size, following) if following > size and dice.random() < 0.5 else size


class _Kept:
    """How many of the ``count`` pending writes have reached each sector, drawn at random on first use."""

    def __init__(self, count: int, dice: random.Random) -> None:
        self._dice, self._count = dice, count
        self._manner = dice.choice(("none", "all", "beginning", "any", "mostly", "hardly"))
        self._beginning = dice.randint(0, count)
        self._of: dict[int, int] = {}

    def of(self, sector: int) -> int:
        if sector not in self._of:
            self._of[sector] = self._draw()
        return self._of[sector]

    def _draw(self) -> int:
        dice = self._dice
        match self._manner:
            case "none":
                return 0
            case "all":
                return self._count
            case "beginning":
                return self._beginning
            case "any":
                return dice.randint(0, self._count)
            case manner:
                return (
                    self._count
                    if dice.random() < (0.9 if manner == "mostly" else 0.1)
                    else dice.randint(0, self._count)
                )


@dataclass
class Directory:
    """A directory in the image. ``names`` maps the visible names to inodes, and ``synced`` the durable names."""

    names: dict[str, int] = field(default_factory=dict)
    synced: dict[str, int] = field(default_factory=dict)
    mode: int = stat.S_IFDIR | 0o700
    mtime_ns: int = 0


class Name(NamedTuple):
    """A change of a directory entry: ``name`` now refers to ``inode``, or is removed if ``inode`` is None."""

    directory: int
    name: str
    inode: int | None


class Image:
    """A file tree that tracks which changes are durable. Paths are absolute; errors are OSError with an ``errno``."""

    def __init__(self) -> None:
        self.inodes: dict[int, File | Directory] = {ROOT: Directory()}
        self._numbers = itertools.count(ROOT + 1)
        self._pending: list[list[Name]] = []

    @classmethod
    def load(cls, tree: Path) -> Image:
        """Return an image in which all files of the directory ``tree`` are durable."""
        image = cls()
        image._load(ROOT, tree)
        return image

    def _load(self, inode: int, tree: Path) -> None:
        directory = self.inodes[inode]
        assert isinstance(directory, Directory)
        for entry in os.scandir(tree):
            number, status = next(self._numbers), entry.stat()
            if entry.is_dir():
                self.inodes[number] = Directory(mode=status.st_mode, mtime_ns=status.st_mtime_ns)
                self._load(number, Path(entry.path))
            else:
                data = bytearray(Path(entry.path).read_bytes())
                time_ns = status.st_mtime_ns
                self.inodes[number] = File(data, mode=status.st_mode, mtime_ns=time_ns, synced_ns=time_ns)
            directory.names[entry.name] = directory.synced[entry.name] = number

    # --- lookups -------------------------------------------------------------------------------------------------

    def find(self, path: str) -> int:
        """Return the inode number of a path. Raise OSError with ENOENT or ENOTDIR."""
        number = ROOT
        for name in path.split("/"):
            if name:
                found = self.directory(number).names.get(name)
                if found is None:
                    raise OSError(errno.ENOENT, path)
                number = found
        return number

    def file(self, inode: int) -> File:
        found = self.inodes[inode]
        if not isinstance(found, File):
            raise OSError(errno.EISDIR, str(inode))
        return found

    def directory(self, inode: int) -> Directory:
        found = self.inodes[inode]
        if not isinstance(found, Directory):
            raise OSError(errno.ENOTDIR, str(inode))
        return found

    def used_bytes(self) -> int:
        return sum(len(node.data) for node in self.inodes.values() if isinstance(node, File))

    def collect(self, opened: Iterable[int]) -> None:
        """Delete inodes that are not open and have no name, either now or after any possible power cut."""
        used = {ROOT, *opened}
        for one in itertools.chain.from_iterable(self._pending):
            used |= {one.directory} if one.inode is None else {one.directory, one.inode}
        for node in self.inodes.values():
            if isinstance(node, Directory):
                used.update(node.names.values(), node.synced.values())
        for inode in [number for number in self.inodes if number not in used]:
            del self.inodes[inode]

    # --- changing names ------------------------------------------------------------------------------------------

    def create(self, path: str, mode: int, now_ns: int) -> int:
        return self._add(path, File(mode=stat.S_IFREG | mode, mtime_ns=now_ns, synced_ns=now_ns))

    def make_directory(self, path: str, mode: int, now_ns: int) -> int:
        return self._add(path, Directory(mode=stat.S_IFDIR | mode, mtime_ns=now_ns))

    def _add(self, path: str, node: File | Directory) -> int:
        parent, name = self._parent(path)
        if name in self.directory(parent).names:
            raise OSError(errno.EEXIST, path)
        number = next(self._numbers)
        self.inodes[number] = node
        self._change([Name(parent, name, number)])
        return number

    def remove(self, path: str) -> None:
        """Remove a file or an empty directory. Its inode stays as long as it may still be used."""
        parent, name = self._parent(path)
        node = self.inodes[self.find(path)]
        if isinstance(node, Directory) and node.names:
            raise OSError(errno.ENOTEMPTY, path)
        self._change([Name(parent, name, None)])

    def rename(self, source: str, target: str) -> None:
        number = self.find(source)
        (from_parent, from_name), (to_parent, to_name) = self._parent(source), self._parent(target)
        replaced = self.directory(to_parent).names.get(to_name)
        if replaced == number:
            return
        if replaced is not None:
            self._check_replaceable(self.inodes[number], self.inodes[replaced], target)
        self._change([Name(to_parent, to_name, number), Name(from_parent, from_name, None)])

    def _check_replaceable(self, node: File | Directory, replaced: File | Directory, path: str) -> None:
        if isinstance(replaced, File):
            if isinstance(node, Directory):
                raise OSError(errno.ENOTDIR, path)
        elif isinstance(node, File):
            raise OSError(errno.EISDIR, path)
        elif replaced.names:
            raise OSError(errno.ENOTEMPTY, path)

    def _parent(self, path: str) -> tuple[int, str]:
        folder, _, name = path.rpartition("/")
        parent = self.find(folder)
        self.directory(parent)
        return parent, name

    def _change(self, change: list[Name]) -> None:
        for one in change:
            _apply_name(self.directory(one.directory).names, one)
        self._pending.append(change)

    # --- durability ----------------------------------------------------------------------------------------------

    def sync_directory(self, inode: int) -> None:
        """Make a directory's names durable. A rename out of it becomes durable at both ends, so no file is lost."""
        self.directory(inode)
        remaining: list[list[Name]] = []
        for change in self._pending:
            whole = any(one.directory == inode and one.inode is None for one in change)
            for one in change:
                if whole or one.directory == inode:
                    _apply_name(self.directory(one.directory).synced, one)
                    if one.directory != inode:
                        # Older pending changes of this name must not replace the durable one.
                        key = (one.directory, one.name)
                        remaining = [[old for old in kept if (old.directory, old.name) != key] for kept in remaining]
            if not whole and (rest := [one for one in change if one.directory != inode]):
                remaining.append(rest)
        self._pending = [change for change in remaining if change]

    def pending_names(self) -> list[list[Name]]:
        return [list(change) for change in self._pending]

    def survivors(self, dice: random.Random) -> Iterator[tuple[str, File | None]]:
        """Yield each relative path that survives a power cut, parents first, with its file (None for a directory)."""
        names = {number: dict(node.synced) for number, node in self.inodes.items() if isinstance(node, Directory)}
        for change in self._surviving_changes(dice):
            for one in change:
                _apply_name(names[one.directory], one)
        yield from self._walk(names, ROOT, "", dice)

    def _surviving_changes(self, dice: random.Random) -> list[list[Name]]:
        manner, pending = dice.choice(("none", "all", "beginning", "beginning", "any")), self._pending
        match manner:
            case "none":
                return []
            case "all":
                return pending
            case "beginning":
                return pending[: dice.randint(0, len(pending))]
        chance = dice.choice((0.1, 0.5, 0.9))
        return [change for change in pending if dice.random() < chance]

    def _walk(
        self, names: dict[int, dict[str, int]], inode: int, at: str, dice: random.Random
    ) -> Iterator[tuple[str, File | None]]:
        for name, number in sorted(names[inode].items()):
            node, path = self.inodes[number], f"{at}/{name}" if at else name
            if isinstance(node, Directory):
                yield path, None
                yield from self._walk(names, number, path, dice)
            else:
                time_ns = dice.choice((node.synced_ns, node.mtime_ns))
                yield path, File(bytearray(node.torn(dice)), mode=node.mode, mtime_ns=time_ns, synced_ns=time_ns)

    def lose_power(self, dice: random.Random, tree: Path) -> dict[str, int]:
        """Write what survives a power cut to the new directory ``tree``. Return counts of unsynced files and names."""
        dirty = sum(1 for node in self.inodes.values() if isinstance(node, File) and node.pending)
        open_names = len(self._pending)
        tree.mkdir()
        for path, file in self.survivors(dice):
            if file is None:
                (tree / path).mkdir()
            else:
                (tree / path).write_bytes(file.data)
                os.utime(tree / path, ns=(file.mtime_ns, file.mtime_ns))
        return {"unsynced_files": dirty, "unsynced_names": open_names}


def _apply_name(names: dict[str, int], change: Name) -> None:
    if change.inode is None:
        names.pop(change.name, None)
    else:
        names[change.name] = change.inode
