"""The local trash: files that a run replaces or deletes on this machine are kept for some days.

Files are only renamed or hard-linked into it, never copied, so it needs no free space for their bytes. That is why it
is in the user's state directory only if the folder is on the same file system, and otherwise in ``.raftfs-trash`` at
the top of the folder, or of the disk that is mounted in it. Each run has its own directory, named after its start.
"""

from __future__ import annotations

import errno
import hashlib
import os
import secrets
import shutil
from contextlib import suppress
from datetime import UTC, datetime
from pathlib import Path
from typing import Final

from raftfs.client.local import symlinks
from raftfs.client.local.temporary_files import TRASH
from raftfs.client.synchronization.two_way.folder import Folder
from raftfs.disk import portability

_TIME: Final = "%Y-%m-%dT%H.%M.%SZ"
_DAY_S: Final = 86_400


class Trash:
    """The trash of one folder during one run. With 0 ``days``, files are deleted at once."""

    def __init__(self, folder: Folder, days: float) -> None:
        self._folder, self._days = folder, days
        real = Path(os.path.realpath(folder.path))
        label = f"{real.name[:40]}-{hashlib.sha256(os.fsencode(real)).hexdigest()[:8]}"
        self._home = portability.state_folder() / "raftfs" / "trash" / label
        self._is_home_near = True  # until a rename shows that it is on another file system
        self._run = f"{datetime.now(UTC).strftime(_TIME)}-{secrets.token_hex(3)}"
        self.used: set[Path] = set()  # the directories into which this run has put files

    def expire(self) -> None:
        """Delete the directories of runs that are older than the trash keeps them."""
        now = datetime.now(UTC)
        for root in (self._home, *(self._folder.path / name / TRASH for name in self._folder.file_systems())):
            if symlinks.is_link(root):
                continue
            with suppress(OSError):
                for run in root.iterdir():
                    with suppress(ValueError):  # not a directory of a run
                        began = datetime.strptime(run.name.rpartition("-")[0], _TIME).replace(tzinfo=UTC)
                        if not self._days or (now - began).total_seconds() > self._days * _DAY_S:
                            shutil.rmtree(run, ignore_errors=True)
                root.rmdir()  # if it is empty

    def remove(self, name: str) -> None:
        """Move a file or a link to the trash. Raises OSError, and leaves it in place then."""
        if self._days:
            self._add(name, stays=False)
        else:
            (self._folder.path / name).unlink()

    def replace(self, name: str, new: Path) -> None:
        """Replace a file by another one, and keep the old one. Raises OSError, and leaves it in place then."""
        if self._days:
            self._add(name, stays=True)
        os.replace(new, self._folder.path / name)

    def _add(self, name: str, *, stays: bool) -> None:
        file_system = self._folder.file_system_of(name)
        if not file_system and self._is_home_near:
            try:
                self._put(self._home, name, stays=stays)
            except OSError as error:
                if error.errno != errno.EXDEV:
                    raise
                self._is_home_near = False
            else:
                return
        self._put(self._folder.path / file_system / TRASH, name, stays=stays)

    def _put(self, root: Path, name: str, *, stays: bool) -> None:
        """``stays``: leave the file in place, too, if the file system has hard links. Readers then never miss it."""
        source, target = self._folder.path / name, root / self._run / name
        if symlinks.is_link(root):
            raise NotADirectoryError(errno.ENOTDIR, "the trash must not be a symbolic link", str(root))
        try:
            root.mkdir(mode=0o700, parents=True, exist_ok=True)
            target.parent.mkdir(parents=True, exist_ok=True)
            if not (stays and not symlinks.is_link(source) and _hard_link(source, target)):
                os.rename(source, target)
        except OSError:
            with suppress(OSError):
                for made in target.parents[: name.count("/") + 2]:
                    with suppress(FileNotFoundError):
                        made.rmdir()
            raise
        self.used.add(root / self._run)


def _hard_link(source: Path, target: Path) -> bool:
    try:
        os.link(source, target)
    except OSError:
        return False
    return True
