"""Records which file contents and names on a simulated disk are durable, and restores them after a power loss.

A file's content is durable as of the file's last sync, and a name as of its directory's last sync. After a power loss,
each name that has changed since then is independently either old or new. A rename is atomic, however: if the old name
is durably gone, the new name is durable too. Files and directories keep their ``FileId`` when renamed. Every file that
was ever synced has a hard link in a separate directory, from which it can be restored.
"""

import os
import random
import shutil
from collections.abc import Callable, Iterator
from pathlib import Path

FileId = tuple[int, int]
"""(disk generation, inode). The generation increases at every restart."""

SkipNamePredicate = Callable[[Path], bool]
"""Returns True for a path, relative to the data directory, that directory syncs should skip."""

TearFunction = Callable[[bytes, bytes], bytes]
"""Maps (durable content, written content) to the content after a power loss."""


class DurabilityTracker:
    """Tracks the names and files under ``root``, which is a new directory after every restart. SQLite's syncs are not
    visible here, so files for which ``is_sqlite_file`` returns True can appear and disappear but are never torn."""

    def __init__(self, root: Path, hard_link_dir: Path, is_sqlite_file: Callable[[str], bool]) -> None:
        self._root, self._hard_link_dir, self._is_sqlite = root, hard_link_dir, is_sqlite_file
        hard_link_dir.mkdir()
        self._generation = 0
        self._contents: dict[FileId, bytes] = {}
        self._durable_names: dict[FileId, dict[str, FileId]] = {}

    def _file_id(self, path: Path) -> FileId:
        return self._generation, path.lstat().st_ino

    def _hard_link_path(self, file_id: FileId) -> Path:
        return self._hard_link_dir / f"{file_id[0]}-{file_id[1]}"

    def _file_ids_by_name(self, directory: Path) -> dict[str, FileId]:
        with os.scandir(directory) as entries:
            return {entry.name: (self._generation, entry.inode()) for entry in entries}

    def _walk_directories(self) -> Iterator[Path]:
        yield self._root
        yield from (path for path in sorted(self._root.iterdir()) if path.is_dir())

    def sync_data(self, path: Path) -> None:
        self._contents[self._ensure_hard_link(path)] = path.read_bytes()

    def _ensure_hard_link(self, path: Path) -> FileId:
        found = self._file_id(path)
        if not (link := self._hard_link_path(found)).exists():
            os.link(path, link)
        return found

    def sync_directory(self, path: Path, skips_name: SkipNamePredicate) -> None:
        own, relative = self._file_id(path), path.relative_to(self._root)
        before, present = self._durable_names.get(own, {}), self._file_ids_by_name(path)
        now = {name: found for name, found in present.items() if not skips_name(relative / name)}
        now |= {name: found for name, found in before.items() if skips_name(relative / name)}
        self._durable_names[own] = now
        for name, found in now.items():
            if before.get(name) == found:
                continue
            if (path / name).is_dir():
                self._durable_names.setdefault(found, {})
            else:
                self._ensure_hard_link(path / name)
        if removed := set(before.values()) - set(now.values()):
            self._make_rename_targets_durable(removed)

    def _make_rename_targets_durable(self, removed: set[FileId]) -> None:
        """Make the new names of renamed files durable, because their old names are durably gone."""
        for directory in self._walk_directories():
            for name, found in self._file_ids_by_name(directory).items():
                if found in removed:
                    self._durable_names.setdefault(self._file_id(directory), {})[name] = found

    def switch_to_restart_copy(self, root: Path, generation: int) -> None:
        """Track the files under ``root`` from now on. It is the copy of the disk's files for the restarted process."""
        new: dict[FileId, FileId] = {self._file_id(self._root): (generation, root.lstat().st_ino)}
        for directory in self._walk_directories():
            for name, found in self._file_ids_by_name(directory).items():
                copy = root / directory.relative_to(self._root) / name
                if copy.exists():
                    new[found] = generation, copy.lstat().st_ino
        self._root, self._generation = root, generation
        self._contents = {new.get(known, known): content for known, content in self._contents.items()}
        self._durable_names = {
            new.get(directory, directory): {name: new.get(known, known) for name, known in names.items()}
            for directory, names in self._durable_names.items()
        }
        referenced = {known for names in self._durable_names.values() for known in names.values()}
        for link in list(self._hard_link_dir.iterdir()):
            number, _, inode = link.name.partition("-")
            known = int(number), int(inode)
            if known in new or known not in referenced:
                link.unlink()
        for directory in self._walk_directories():
            for name in self._file_ids_by_name(directory):
                if self._is_sqlite(name):
                    self._ensure_hard_link(directory / name)

    def wipe(self, root: Path, generation: int) -> None:
        self._root, self._generation = root, generation
        self._contents, self._durable_names = {}, {}
        for link in list(self._hard_link_dir.iterdir()):
            link.unlink()

    def lose_power(self, rng: random.Random, tear: TearFunction) -> None:
        """Simulate a power loss: randomly revert unsynced names, ``tear`` unsynced files, and mark all as durable."""
        paths = {
            found: folder / name
            for folder in self._walk_directories()
            for name, found in self._file_ids_by_name(folder).items()
        }
        renamed = {
            known: paths[known].read_bytes()
            for names in self._durable_names.values()
            for name, known in names.items()
            if known in paths and paths[known].name != name and paths[known].is_file()
        }
        self._contents |= renamed
        self._simulate_directory_power_loss(self._root, rng, tear, {})
        self.mark_all_durable()

    def mark_all_durable(self) -> None:
        self._contents, self._durable_names = {}, {}
        for directory in self._walk_directories():
            self._durable_names[self._file_id(directory)] = self._file_ids_by_name(directory)
            for path in directory.iterdir():
                if path.is_file():
                    known = self._ensure_hard_link(path)
                    if not self._is_sqlite(path.name):
                        self._contents[known] = path.read_bytes()

    def _simulate_directory_power_loss(
        self, directory: Path, rng: random.Random, tear: TearFunction, undone: dict[FileId, bool]
    ) -> None:
        """Restore a directory after a power loss. ``undone`` records for each file whether its name change is reverted,
        so that the old and the new name of a renamed file are treated consistently."""
        synced, present = self._durable_names.get(self._file_id(directory), {}), self._file_ids_by_name(directory)
        for name in sorted(synced.keys() | present.keys()):
            path, old, new = directory / name, synced.get(name), present.get(name)
            changed = new or old
            assert changed is not None
            if old != new and undone.setdefault(changed, rng.random() < 0.5):
                self._revert_to_durable_entry(path, old)
            elif path.is_dir():
                self._simulate_directory_power_loss(path, rng, tear, undone)
            elif new is not None and not self._is_sqlite(name):
                path.write_bytes(tear(self._contents.get(new, b""), path.read_bytes()))

    def _revert_to_durable_entry(self, path: Path, old: FileId | None) -> None:
        if path.is_dir():
            shutil.rmtree(path)
        path.unlink(missing_ok=True)
        if old is None:
            return
        if old in self._durable_names:
            path.mkdir()
            for name, known in self._durable_names[old].items():
                self._revert_to_durable_entry(path / name, known)
            return
        link = self._hard_link_path(old)
        path.write_bytes(
            link.read_bytes() if self._is_sqlite(path.name) and link.exists() else self._contents.get(old, b"")
        )
