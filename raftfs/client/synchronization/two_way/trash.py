"""The local trash, which retains the local files that a run replaces or deletes for a number of days.

Files are renamed or hard-linked into the trash, never copied, so their data needs no extra space. The trash is
therefore in the user's state directory only if that is on the same file system, and otherwise in ``.raftfs-trash`` at
the sync root or at the mount point below it. Each run has its own subdirectory, named after its start time.

Copying a file into the trash could fill another disk, or move data off an encrypted one.
"""

import errno
import hashlib
import os
import secrets
import shutil
from contextlib import suppress
from datetime import UTC, datetime
from pathlib import Path
from typing import Final

from raftfs.client.local import durability, symlinks
from raftfs.client.local.temporary_files import TRASH_DIR
from raftfs.client.synchronization.two_way.folder import LocalSyncTree
from raftfs.common.disk import portability

_RUN_TIME_FORMAT: Final = "%Y-%m-%dT%H.%M.%SZ"
_DAY_S: Final = 86_400


class LocalTrash:
    """The trash of one local directory during one run. If ``days`` is 0, files are deleted immediately."""

    def __init__(self, tree: LocalSyncTree, days: float) -> None:
        self._tree, self._days = tree, days
        real = Path(os.path.realpath(tree.path))
        label = f"{real.name[:40]}-{hashlib.sha256(os.fsencode(real)).hexdigest()[:8]}"
        self._home_trash = portability.state_directory() / "raftfs" / "trash" / label
        self._can_use_home = True  # until a rename shows that it is on another file system
        self._run_name = f"{datetime.now(UTC).strftime(_RUN_TIME_FORMAT)}-{secrets.token_hex(3)}"
        self.used_dirs: set[Path] = set()  # the trash directories that this run has added files to

    def delete_expired_files(self) -> None:
        now = datetime.now(UTC)
        others = [self._tree.path / name / TRASH_DIR for name in self._tree.file_system_roots()]
        for root in (self._home_trash, *others):
            if symlinks.is_symlink_or_junction(root):
                continue
            with suppress(OSError):
                for run in root.iterdir():
                    with suppress(ValueError):  # not the directory of a run
                        started = datetime.strptime(run.name.rpartition("-")[0], _RUN_TIME_FORMAT).replace(tzinfo=UTC)
                        if not self._days or (now - started).total_seconds() > self._days * _DAY_S:
                            shutil.rmtree(run, ignore_errors=True)
                root.rmdir()  # if it is empty

    def remove(self, name: str) -> None:
        """Move a file or link to the trash. On OSError, the file stays in place."""
        if self._days:
            self._add_to_trash(name, keep_original=False)
        else:
            (self._tree.path / name).unlink()

    def replace(self, name: str, new: Path) -> None:
        """Replace a file with ``new``, and retain the old version in the trash. On OSError, the file stays in place."""
        if self._days:
            self._add_to_trash(name, keep_original=True)
        os.replace(new, self._tree.path / name)

    def _add_to_trash(self, name: str, *, keep_original: bool) -> None:
        file_system = self._tree.file_system_root_of(name)
        if not file_system and self._can_use_home:
            try:
                self._move_or_link_into_trash(self._home_trash, name, keep_original=keep_original)
            except OSError as error:
                if error.errno != errno.EXDEV:
                    raise
                self._can_use_home = False
            else:
                return
        self._move_or_link_into_trash(self._tree.path / file_system / TRASH_DIR, name, keep_original=keep_original)

    def _move_or_link_into_trash(self, root: Path, name: str, *, keep_original: bool) -> None:
        """Move a file into the trash at ``root``. With ``keep_original``, create a hard link instead if possible, so
        that readers never find the file missing."""
        source, target = self._tree.path / name, root / self._run_name / name
        if symlinks.is_symlink_or_junction(root):
            raise NotADirectoryError(errno.ENOTDIR, "the trash must not be a symbolic link", str(root))
        try:
            if not root.is_dir():
                durability.make_directories(root, 0o700)
            target.parent.mkdir(parents=True, exist_ok=True)
            if not (keep_original and not symlinks.is_symlink_or_junction(source) and _try_hard_link(source, target)):
                os.rename(source, target)
        except OSError:
            with suppress(OSError):
                for created in target.parents[: name.count("/") + 2]:
                    with suppress(FileNotFoundError):
                        created.rmdir()
            raise
        self.used_dirs.add(root / self._run_name)
        self._tree.unflushed_dirs.update(path for path in target.parents if path.is_relative_to(root))


def _try_hard_link(source: Path, target: Path) -> bool:
    try:
        os.link(source, target)
    except OSError:
        return False
    return True
