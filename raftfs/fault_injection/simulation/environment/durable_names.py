"""Records which files and names of a simulated disk are durable, and restores the disk after a power loss.

The content of a file is durable as it was at the file's last sync, and a name as it was at the last sync of its
directory. After a power loss, each name that changed since then is either the old or the new one, independently of
others. Only a rename is a single change. If the old name is durably gone, the new one is durable, too. A file or
directory keeps its identity (``Id``) when it is renamed. The directory ``attic`` has a link to each one that was ever
synced, so that it can be restored.
"""

from __future__ import annotations

import os
import random
import shutil
from collections.abc import Callable, Iterator
from pathlib import Path

Id = tuple[int, int]
"""(number of the machine's start, inode)"""

ForgetsNames = Callable[[Path], bool]
"""A function that returns True for a path in the data directory if syncs of its directory must leave it out."""

Tear = Callable[[bytes, bytes], bytes]
"""A function from (durable content, written content) to the content after a power loss."""


class Names:
    """The names and files under ``root``, which is a new directory after each start of the machine. ``unseen`` returns
    True for the names of files that SQLite writes. Their syncs are not seen here, so that they appear and disappear but
    are never torn."""

    def __init__(self, root: Path, attic: Path, unseen: Callable[[str], bool]) -> None:
        self._root, self._attic, self._unseen = root, attic, unseen
        attic.mkdir()
        self._life = 0
        self._bytes: dict[Id, bytes] = {}
        self._synced: dict[Id, dict[str, Id]] = {}

    def _id(self, path: Path) -> Id:
        return self._life, path.lstat().st_ino

    def _link(self, known: Id) -> Path:
        return self._attic / f"{known[0]}-{known[1]}"

    def _list_names(self, directory: Path) -> dict[str, Id]:
        with os.scandir(directory) as entries:
            return {entry.name: (self._life, entry.inode()) for entry in entries}

    def _directories(self) -> Iterator[Path]:
        yield self._root
        yield from (path for path in sorted(self._root.iterdir()) if path.is_dir())

    # --- syncs ---------------------------------------------------------------------------------------------------

    def sync_data(self, path: Path) -> None:
        self._bytes[self._link_file(path)] = path.read_bytes()

    def _link_file(self, path: Path) -> Id:
        found = self._id(path)
        if not (link := self._link(found)).exists():
            os.link(path, link)
        return found

    def sync_directory(self, path: Path, forgets: ForgetsNames) -> None:
        own, place = self._id(path), path.relative_to(self._root)
        before, present = self._synced.get(own, {}), self._list_names(path)
        now = {name: found for name, found in present.items() if not forgets(place / name)}
        now |= {name: found for name, found in before.items() if forgets(place / name)}
        self._synced[own] = now
        for name, found in now.items():
            if before.get(name) == found:
                continue
            if (path / name).is_dir():
                self._synced.setdefault(found, {})
            else:
                self._link_file(path / name)
        if gone := set(before.values()) - set(now.values()):
            self._sync_new_names(gone)

    def _sync_new_names(self, gone: set[Id]) -> None:
        """Make the new name of renamed files durable, as their old name is durably gone."""
        for directory in self._directories():
            for name, found in self._list_names(directory).items():
                if found in gone:
                    self._synced.setdefault(self._id(directory), {})[name] = found

    # --- restarts and power losses -------------------------------------------------------------------------------

    def move(self, root: Path, life: int) -> None:
        """Continue with ``root``, a copy of the present files, at the next start of the machine."""
        new: dict[Id, Id] = {self._id(self._root): (life, root.lstat().st_ino)}
        for directory in self._directories():
            for name, found in self._list_names(directory).items():
                copy = root / directory.relative_to(self._root) / name
                if copy.exists():
                    new[found] = life, copy.lstat().st_ino
        self._root, self._life = root, life
        self._bytes = {new.get(known, known): content for known, content in self._bytes.items()}
        self._synced = {
            new.get(directory, directory): {name: new.get(known, known) for name, known in names.items()}
            for directory, names in self._synced.items()
        }
        wanted = {known for names in self._synced.values() for known in names.values()}
        for link in list(self._attic.iterdir()):
            number, _, inode = link.name.partition("-")
            known = int(number), int(inode)
            if known in new or known not in wanted:
                link.unlink()
        for directory in self._directories():
            for name in self._list_names(directory):
                if self._unseen(name):
                    self._link_file(directory / name)

    def wipe(self, root: Path, life: int) -> None:
        """Continue with an empty disk."""
        self._root, self._life = root, life
        self._bytes, self._synced = {}, {}
        for link in list(self._attic.iterdir()):
            link.unlink()

    def lose_power(self, rng: random.Random, tear: Tear) -> None:
        """Change the files to what a power loss leaves. These are durable then."""
        places = {
            found: folder / name for folder in self._directories() for name, found in self._list_names(folder).items()
        }
        renamed = {
            known: places[known].read_bytes()
            for names in self._synced.values()
            for name, known in names.items()
            if known in places and places[known].name != name and places[known].is_file()
        }
        self._bytes |= renamed
        self._restore_directory(self._root, rng, tear, {})
        self.make_durable()

    def make_durable(self) -> None:
        """Record all present files and names as durable."""
        self._bytes, self._synced = {}, {}
        for directory in self._directories():
            self._synced[self._id(directory)] = self._list_names(directory)
            for path in directory.iterdir():
                if path.is_file():
                    known = self._link_file(path)
                    if not self._unseen(path.name):
                        self._bytes[known] = path.read_bytes()

    def _restore_directory(self, directory: Path, rng: random.Random, tear: Tear, undone: dict[Id, bool]) -> None:
        """Restore a directory after a power loss. ``undone`` tells for each file whether its change of name is undone,
        so that both names of a renamed file agree."""
        synced, present = self._synced.get(self._id(directory), {}), self._list_names(directory)
        for name in sorted(synced.keys() | present.keys()):
            path, old, new = directory / name, synced.get(name), present.get(name)
            changed = new or old
            assert changed is not None
            if old != new and undone.setdefault(changed, rng.random() < 0.5):
                self._restore_name(path, old)
            elif path.is_dir():
                self._restore_directory(path, rng, tear, undone)
            elif new is not None and not self._unseen(name):
                path.write_bytes(tear(self._bytes.get(new, b""), path.read_bytes()))

    def _restore_name(self, path: Path, old: Id | None) -> None:
        if path.is_dir():
            shutil.rmtree(path)
        path.unlink(missing_ok=True)
        if old is None:
            return
        if old in self._synced:
            path.mkdir()
            for name, known in self._synced[old].items():
                self._restore_name(path / name, known)
            return
        link = self._link(old)
        path.write_bytes(link.read_bytes() if self._unseen(path.name) and link.exists() else self._bytes.get(old, b""))
