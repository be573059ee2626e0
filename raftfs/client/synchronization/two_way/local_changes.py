"""Applies a plan to the local directory. All operations block. Immediately before acting, each one checks that the file
is unchanged since the comparison and that none of its ancestors has become a symbolic link."""

from __future__ import annotations

import errno
import os
import re
import shutil
import stat
import time
from collections.abc import Callable, Iterable
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Final

from raftfs.client.local import names as local_names
from raftfs.client.local import symlinks
from raftfs.client.local.files import keep_rights
from raftfs.client.local.temporary_files import STAGED
from raftfs.client.synchronization.two_way.folder import content_of, identity_of, settled, volume_at
from raftfs.client.synchronization.two_way.plan import Plan
from raftfs.client.synchronization.two_way.record import Known
from raftfs.client.synchronization.two_way.trash import Trash
from raftfs.disk.file_attributes import is_executable
from raftfs.limits import SYNC_STAGING_STALE_S

if TYPE_CHECKING:
    from raftfs.client.export_pages import TreeEntry


DISK_FULL: Final = (errno.ENOSPC, errno.EDQUOT)
_CHANGED_SINCE: Final = (FileNotFoundError, FileExistsError, NotADirectoryError, IsADirectoryError)
_PAIR_CHARACTERS: Final = 16


class LocalChanges:
    """Applies the local steps of a plan. ``pair`` is the ID of this pair of local and remote directories."""

    def __init__(self, plan: Plan, trash: Trash, pair: str, refuse: Callable[[Path, Exception], None]) -> None:
        self._plan, self._folder, self._trash, self._refuse = plan, plan.folder, trash, refuse
        self._staging = STAGED + pair[:_PAIR_CHARACTERS]

    def _attempt(self, name: str, change: Callable[[], object]) -> bool:
        """Apply ``change`` to a file. Return False if it failed or must be deferred to the next run."""
        try:
            if self._folder.is_unchanged(name) and not symlinks.is_behind_link(self._folder.path, name):
                change()
                return True
        except _CHANGED_SINCE:
            pass
        except OSError as error:
            if error.errno in DISK_FULL:
                error.strerror = f"{error.strerror}; --trash-days 0 empties the trash and deletes without it"
            self._refuse(self._folder.path / name, error)
            return False
        self._plan.late.add(name)
        return False

    def remove(self) -> None:
        plan, folder = self._plan, self._folder
        unlinked = set()
        for name in sorted(plan.remove_here, reverse=True):  # entries before their directory
            if name in folder.sizes and self._attempt(name, partial(self._trash.remove, name)):
                del folder.sizes[name]
            elif name in folder.directories and self._remove_directory(name):
                folder.directories.remove(name)
                unlinked |= folder.links.keys() & {name}
            else:
                plan.remove_here.remove(name)
        if unlinked:
            folder.sizes = {
                name: size for name, size in folder.sizes.items() if folder.link_above(name) not in unlinked
            }
            folder.directories -= {name for name, link in folder.links.items() if link in unlinked}
            folder.links = {name: link for name, link in folder.links.items() if link not in unlinked}

    def _remove_directory(self, name: str) -> bool:
        """Remove an empty directory or a link to a directory. A directory that contains excluded files is preserved."""
        if symlinks.is_behind_link(self._folder.path, name):
            return False
        path = self._folder.path / name
        try:
            if name in self._folder.links and symlinks.is_link(path):
                self._trash.remove(name)
            else:
                path.rmdir()
        except OSError:
            return False
        return True

    def rename_conflicts(self) -> None:
        plan, folder = self._plan, self._folder
        for name, new in [*plan.rename_here.items()]:
            plan.send.remove(name)
            if self._attempt(name, partial(_rename_to_free_name, folder.path / name, folder.path / new)):
                folder.renamed(name, new)
                plan.send.add(new)
            else:
                del plan.rename_here[name]
                plan.fetch.discard(name)

    def make_directories(self, names: Iterable[str]) -> None:
        folder = self._folder
        if "" not in folder.volumes:
            folder.path.mkdir(parents=True, exist_ok=True)
            folder.volumes[""] = volume_at(folder.path)
        for name in sorted(names):
            path = local_names.local_path(folder.path, name)
            if not symlinks.is_behind_link(folder.path, name) and not symlinks.is_link(path):
                with suppress(*_CHANGED_SINCE):
                    path.mkdir(exist_ok=True)
                    folder.directories.add(name)

    def staging_for(self, name: str) -> Path:
        """Return the directory to download a file into, which is on the same file system as the file's final path."""
        return self._folder.path / self._folder.file_system_of(name) / self._staging

    def remove_staging(self) -> None:
        """Remove the staging directories of this run, of killed runs and of earlier releases. A staging directory that
        may belong to a concurrent sync with a different remote directory is preserved for a day."""
        for place in self._folder.file_systems():
            with suppress(OSError):
                for path in (self._folder.path / place).glob(f"{STAGED}*"):
                    pair = path.name.removeprefix(STAGED)
                    is_foreign = path.name != self._staging and re.fullmatch(f"[0-9a-f]{{{_PAIR_CHARACTERS}}}", pair)
                    if not is_foreign or time.time() - path.lstat().st_mtime > SYNC_STAGING_STALE_S:
                        shutil.rmtree(path, ignore_errors=True)

    def install(self, name: str, entry: TreeEntry, fetched: Path) -> None:
        """Move a downloaded file into place. A symbolic link at that path is replaced, not followed."""
        folder, target = self._folder, local_names.local_path(self._folder.path, name)
        content = ""

        def move() -> None:
            nonlocal content
            if name in folder.sizes:  # preserve the replaced file's permissions, except the executable bit
                with fetched.open("rb") as new:
                    keep_rights(new.fileno(), target, target.stat())
                fetched.chmod(_with_execution(fetched.stat().st_mode, is_executable(entry.metadata)))
            content = content_of(fetched)
            if not folder.is_unchanged(name):  # hashing a large file takes time
                raise FileExistsError(name)
            if name in folder.sizes:
                self._trash.replace(name, fetched)
            else:
                os.replace(fetched, target)

        if self._attempt(name, move):
            folder.sizes[name] = entry.size
            self._plan.record.remember(name, Known(entry.revision, content, settled(identity_of(target))))
        else:
            self._plan.fetch.remove(name)


def _rename_to_free_name(source: Path, target: Path) -> None:
    if os.path.lexists(target):
        raise FileExistsError(target)
    os.rename(source, target)


def _with_execution(mode: int, executable: bool) -> int:
    mode = stat.S_IMODE(mode)
    return mode | (mode & 0o444) >> 2 if executable else mode & ~0o111
