"""Records which file contents and names on a simulated disk are durable, and restores them after a power loss.

A file's content is durable as of the file's last sync, and a name as of its directory's last sync. After a power loss,
each name that has changed since then is independently either old or new. A rename is atomic, however: if the old name
is durably gone, the new name is durable too. Files and directories keep their ``FileId`` when renamed. Every file that
was ever synced has a hard link in a separate directory, from which it can be restored.
"""

from __future__ import annotations

import os
import random
import shutil
from collections.abc import Callable, Iterator
from pathlib import Path

Id = tuple[int, int]
"""(disk generation, inode). The generation increases at every restart."""

ForgetsNames = Callable[[Path], bool]
"""Returns True for a path, relative to the data directory, that directory syncs should skip."""

Tear = Callable[[bytes, bytes], bytes]
"""Maps (durable content, written content) to the content after a power loss."""


class Names:
    """Tracks the names and files under ``root``, which is a new directory after every restart. SQLite's syncs are not
    visible here, so files for which ``is_sqlite_file`` returns True can appear and disappear but are never torn."""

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
        """Make the new names of renamed files durable, because their old names are durably gone."""
        for directory in self._directories():
            for name, found in self._list_names(directory).items():
                if found in gone:
                    self._synced.setdefault(self._id(directory), {})[name] = found

    def move(self, root: Path, life: int) -> None:
        """Switch to ``root``, a copy of the current files that is made for a restart."""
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
        self._root, self._life = root, life
        self._bytes, self._synced = {}, {}
        for link in list(self._attic.iterdir()):
            link.unlink()

    def lose_power(self, rng: random.Random, tear: Tear) -> None:
        """Leave the files as a power loss would. Whatever remains is durable."""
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
        self._bytes, self._synced = {}, {}
        for directory in self._directories():
            self._synced[self._id(directory)] = self._list_names(directory)
            for path in directory.iterdir():
                if path.is_file():
                    known = self._link_file(path)
                    if not self._unseen(path.name):
                        self._bytes[known] = path.read_bytes()

    def _restore_directory(self, directory: Path, rng: random.Random, tear: Tear, undone: dict[Id, bool]) -> None:
        """Restore a directory after a power loss. ``undone`` records for each file whether its name change is reverted,
        so that the old and the new name of a renamed file are treated consistently."""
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
