"""Keeps a one-way sync from destroying a file that is newer in the target, or was written after the comparison."""

import os
import stat
import sys
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final

from raftfs.client.local import durability, stored_links
from raftfs.client.local.files import WINDOWS_IN_USE
from raftfs.client.local.names import ancestor_paths
from raftfs.client.synchronization.trash import LocalTrash
from raftfs.common.native_threads import native_lock
from raftfs.errors import AlreadyExists, PreconditionFailed
lazy from raftfs.client.export_pages import TreeEntry

TARGET_CHANGED_ERRORS: Final = (PreconditionFailed, AlreadyExists)


def unchanged_condition(compared: TreeEntry | None) -> dict[str, Any]:
    """Return the condition for a write in place of the entry that was compared. A directory is deleted first."""
    if compared is None or compared.type == "directory":
        return {"if_absent": True}
    return {"if_match": compared.revision}


class LocalUpdateGuard:
    """Protects local files. ``compared``: their state at the comparison."""

    def __init__(self, compared: Mapping[Path, os.stat_result]) -> None:
        self._compared = {path: _fingerprint(found) for path, found in compared.items()}
        self.changed: set[Path] = set()

    def may_replace(self, path: Path) -> bool:
        """Return False, and add the path to ``changed``, if it was written since the comparison. Raises OSError."""
        try:
            if self._compared.get(path) == _fingerprint(path.lstat()):  # a stored link was compared as a link
                return True
            if self._compared.get(path) == _fingerprint(path.stat()):
                return True
        except FileNotFoundError:
            return True
        self.changed.add(path)
        return False


class NewerFileKeeper:
    """Moves newer local files into the trash. ``stats``: the state of the local entries at the comparison."""

    def __init__(self, path: Path, stats: Mapping[str, os.stat_result], trash_days: float) -> None:
        self.path = path
        self.unflushed_dirs: set[Path] = set()
        self._devices = {name: found.st_dev for name, found in stats.items() if stat.S_ISDIR(found.st_mode)}
        self._devices[""] = path.stat().st_dev
        self._trash = LocalTrash(self, trash_days)
        self._lock = native_lock()  # downloads finish on several threads

    def file_system_roots(self) -> list[str]:
        return [name for name in self._devices if self._is_file_system_root(name)]

    def file_system_root_of(self, name: str) -> str:
        return next(filter(self._is_file_system_root, ancestor_paths(name)), "")

    def _is_file_system_root(self, name: str) -> bool:
        return not name or (name in self._devices and self._devices[name] != self._devices.get(name.rpartition("/")[0]))

    def delete_expired_files(self) -> None:
        self._trash.delete_expired_files()

    def keep(self, name: str, *, follows_link: bool) -> None:
        """Call this just before a file is replaced. ``follows_link``: its replacement is written through a symbolic
        link. Raises OSError, and the file must then stay."""
        path = self.path / name
        if follows_link and not stored_links.is_created_link(path):
            path = Path(os.path.realpath(path))
        if path.is_symlink() or not path.is_file():
            return
        try:
            with self._lock:
                self._trash.add(name, path)
        except OSError as error:
            reason = f"it is newer, and cannot be moved to the trash ({error.strerror}); --trash-days 0 overwrites it"
            if sys.platform == "win32" and isinstance(error, PermissionError):
                reason = WINDOWS_IN_USE
            raise OSError(error.errno, reason, str(path)) from None

    def flush(self) -> list[str]:
        """Make the trash durable, and return the directories that this run has added files to."""
        durability.flush_directories(self.unflushed_dirs)
        return sorted(map(str, self._trash.used_dirs))


def _fingerprint(found: os.stat_result) -> tuple[int, int, int]:
    return found.st_ino, found.st_size, found.st_mtime_ns
