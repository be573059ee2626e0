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
from typing import Final, Protocol

from raftfs.client.local import durability, symlinks
from raftfs.client.local.temporary_files import TRASH_DIR
from raftfs.common.disk import portability
from raftfs.errors import InvalidRequest

_RUN_TIME_FORMAT: Final = "%Y-%m-%dT%H.%M.%SZ"
_DAY_S: Final = 86_400


class SyncedTree(Protocol):
    """A local directory. Names are relative to ``path``; the root is ``""``."""

    path: Path
    unflushed_dirs: set[Path]

    def file_system_roots(self) -> list[str]:
        """Return the root and the mount points below it."""

    def file_system_root_of(self, name: str) -> str:
        """Return the innermost of ``file_system_roots`` that contains ``name``."""


def validate_trash_days(days: float) -> None:
    if not days >= 0:
        raise InvalidRequest(f"trash_days must be 0 or more, not {days!r}", outcome="not_applied")


class LocalTrash:
    """The trash of one local directory during one run. If ``days`` is 0, files are deleted immediately."""

    def __init__(self, tree: SyncedTree, days: float) -> None:
        self._tree, self._days = tree, days
        real = Path(os.path.realpath(tree.path))
        label = f"{real.name[:40]}-{hashlib.sha256(os.fsencode(real)).hexdigest()[:8]}"
        self._home_trash: Path | None = None  # also None once it has turned out to be unusable
        with suppress(RuntimeError):  # the user has no home directory
            self._home_trash = portability.state_directory() / "raftfs" / "trash" / label
        self._run_name = f"{datetime.now(UTC).strftime(_RUN_TIME_FORMAT)}-{secrets.token_hex(3)}"
        self.used_dirs: set[Path] = set()  # the trash directories that this run has added files to

    def delete_expired_files(self) -> None:
        now = datetime.now(UTC)
        others = [self._tree.path / name / TRASH_DIR for name in self._tree.file_system_roots()]
        for root in (self._home_trash, *others):
            if root is None or symlinks.is_symlink_or_junction(root):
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
            self._add_to_trash(name, self._tree.path / name, keep_original=False)
        else:
            (self._tree.path / name).unlink()

    def replace(self, name: str, new: Path) -> None:
        """Replace a file with ``new``, and retain the old version in the trash. On OSError, the file stays in place."""
        if self._days:
            self._add_to_trash(name, self._tree.path / name, keep_original=True)
        os.replace(new, self._tree.path / name)

    def add(self, name: str, source: Path) -> None:
        """Retain ``source``, the file that ``name`` leads to, which the caller is about to replace. Raises OSError."""
        if self._days:
            # A link alone would not prove that the file can be replaced by a rename. If it cannot, a download
            # overwrites it in place, and so would overwrite the trashed file too.
            trashed = self._add_to_trash(name, source, keep_original=False)
            _try_hard_link(trashed, source)

    def _add_to_trash(self, name: str, source: Path, *, keep_original: bool) -> Path:
        file_system = self._tree.file_system_root_of(name)
        if not file_system and self._home_trash is not None:
            try:
                return self._move_or_link_into_trash(self._home_trash, name, source, keep_original=keep_original)
            except OSError as error:
                if error.errno != errno.EXDEV and _can_create(self._home_trash):
                    raise
                self._home_trash = None
        root = self._tree.path / file_system / TRASH_DIR
        return self._move_or_link_into_trash(root, name, source, keep_original=keep_original)

    def _move_or_link_into_trash(self, root: Path, name: str, source: Path, *, keep_original: bool) -> Path:
        """Move a file into the trash at ``root``. With ``keep_original``, create a hard link instead if possible, so
        that readers never find the file missing."""
        target = root / self._run_name / name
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
        return target


def _can_create(directory: Path) -> bool:
    """Return False for a directory below a read-only or missing home, as services and containers have."""
    existing = next(one for one in (directory, *directory.absolute().parents) if os.path.exists(one))
    return existing.is_dir() and os.access(existing, os.W_OK, effective_ids=os.access in os.supports_effective_ids)


def _try_hard_link(source: Path, target: Path) -> bool:
    try:
        os.link(source, target)
    except OSError:
        return False
    return True
