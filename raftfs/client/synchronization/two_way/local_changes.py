"""The changes to local files. All operations block. Immediately before acting, each one checks that the file is
unchanged since the comparison and that none of its ancestors has become a symbolic link."""

import errno
import itertools
import os
import re
import shutil
import stat
import time
from collections.abc import Iterable, Iterator, Mapping, MutableMapping
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

from raftfs.client.local import durability, modes, stored_links, symlinks
from raftfs.client.local import names as local_names
from raftfs.client.local.files import copy_permissions
from raftfs.client.local.temporary_files import STAGED, new_partial_path
from raftfs.client.synchronization.trash import LocalTrash
from raftfs.client.synchronization.two_way.folder import (
    compute_content_id,
    fingerprint_unless_recent,
    identify_volume,
    link_content_id,
)
from raftfs.client.synchronization.two_way.plan import TwoWaySyncPlan
from raftfs.client.synchronization.two_way.record import EXECUTABLE_MARK, SyncedFile, without_executable_mark
from raftfs.common.disk.file_attributes import is_executable
from raftfs.limits import CHUNK_BYTES

SYNC_STAGING_STALE_S: Final = 86_400  # age at which the staging directory of a sync with another store is removed

_FILE_CHANGED_ERRORS: Final = (FileNotFoundError, FileExistsError, NotADirectoryError, IsADirectoryError)
_PAIR_ID_LENGTH: Final = 16


class LocalChangeApplier:
    """Changes the local directory. ``pair`` identifies the two directories being synchronized."""

    def __init__(self, plan: TwoWaySyncPlan, trash: LocalTrash, pair: str) -> None:
        self._plan = plan
        self._tree = plan.local
        self._trash = trash
        self._staging_name = STAGED + pair[:_PAIR_ID_LENGTH]
        self._staging_dirs: set[Path] = set()
        self._staged_numbers = itertools.count()

    def _claim(self, name: str) -> Path:
        """Return the path of a file that is about to change. Raise FileExistsError if someone else has changed it."""
        path = local_names.safe_local_path(self._tree.path, name)
        if not self._tree.is_unchanged_since_scan(name) or symlinks.has_link_ancestor(self._tree.path, name):
            raise FileExistsError(name)
        self._tree.unflushed_dirs.add(path.parent)
        return path

    # Deletions

    def remove(self, names: Iterable[str]) -> None:
        tree = self._tree
        removed = self._plan.here.removed
        for name in sorted(names, reverse=True):  # entries before their directory
            if name in tree.sizes:
                with _noting_failure(name, self._plan.errors):
                    self._claim(name)
                    self._trash.remove(name)
                    tree.forget_file(name)
                    removed.add(name)
            elif name in tree.directories and self._try_remove_directory(name):
                tree.forget_directory(name)
                removed.add(name)

    def _try_remove_directory(self, name: str) -> bool:
        """Remove an empty directory or a link to a directory. A directory that contains excluded files is preserved."""
        if symlinks.has_link_ancestor(self._tree.path, name):
            return False
        path = self._tree.path / name
        try:
            if name in self._tree.links and symlinks.is_symlink_or_junction(path):
                self._trash.remove(name)
            else:
                path.rmdir()
        except OSError as error:
            if error.errno in (errno.EACCES, errno.EPERM, errno.EROFS):
                self._plan.errors[name] = error
            return False
        self._tree.unflushed_dirs.add(path.parent)
        return True

    # Renames

    def rename_conflicting_files(self) -> None:
        plan = self._plan
        for name in sorted(plan.uploads & plan.rename_local.keys()):
            new = plan.rename_local[name]
            if self.rename_to_unused(name, new):
                plan.uploads.remove(name)
                plan.uploads.add(new)
            else:
                del plan.rename_local[name]
                plan.abandon_conflict(name, plan.errors[name])

    def rename_to_unused(self, name: str, new: str) -> bool:
        with _noting_failure(name, self._plan.errors):
            os.rename(self._claim(name), self._claim(new))
            self._tree.record_rename(name, new)
        return new in self._tree.sizes

    def move_file(self, source: str, target: str) -> bool:
        """Repeat a rename of the store. Return False if the file has to be downloaded instead."""
        if not self._is_movable(source, target):
            return False
        try:
            self._put_in_place(self._claim(source), target)
        except OSError:
            return False
        self._finish_move(source, target)
        return True

    def move_directory(self, old: str, entries: Mapping[str, str]) -> bool:
        """Like ``move_file``. ``entries``: the new names of the directory and of everything in it."""
        tree = self._tree
        files = [name for name in entries if name in tree.sizes]
        directories = entries.keys() - files
        if not directories.isdisjoint(tree.volumes) or not all(self._is_movable(*pair) for pair in entries.items()):
            return False
        try:
            for directory in directories:  # excluded and new files must stay where they are
                if any(f"{directory}/{name}" not in entries for name in os.listdir(tree.path / directory)):
                    return False
            for name in files:
                self._claim(name)
            for directory in directories:
                self._narrow_mode(tree.path / directory, entries[directory])
            os.rename(tree.path / old, self._claim(entries[old]))
        except OSError:
            return False
        tree.unflushed_dirs.add((tree.path / old).parent)
        for name in files:
            self._finish_move(name, entries[name])
        return True

    def _is_movable(self, source: str, target: str) -> bool:
        """A relative link would lead elsewhere from another directory."""
        tree = self._tree
        is_link = symlinks.is_symlink_or_junction(tree.path / source)
        return not is_link and tree.file_system_root_of(source) == tree.file_system_root_of(target)

    def _finish_move(self, source: str, target: str) -> None:
        """Record a renamed file, and apply any change of its mode in the store."""
        tree = self._tree
        path = tree.path / target
        entry = self._plan.remote_files[target]
        content = tree.content_ids[source]
        tree.forget_file(source)
        tree.stored_links.discard(target)
        tree.sizes[target] = entry.size
        with _noting_failure(target, self._plan.errors):
            if entry.revision != self._plan.record.files[source].revision:
                _change_mode(path, _with_executable_bits(path.stat().st_mode, is_executable(entry.metadata)))
                content = without_executable_mark(content)
                if path.stat().st_mode & stat.S_IXUSR:
                    content += EXECUTABLE_MARK
            self._narrow_mode(path, target)
            # Without a fingerprint, the next run notices a write through a descriptor that was open during the rename.
            self._plan.record.record_synced_file(target, SyncedFile(entry.revision, content, ()))

    def _narrow_mode(self, path: Path, name: str) -> None:
        entry = self._plan.remote_files.get(name) or self._plan.stored[name]
        mode = stat.S_IMODE(path.stat().st_mode)
        _change_mode(path, mode & ~0o777 | modes.for_replaced_file(mode, modes.stored_mode(entry.metadata)))

    # Directories

    def make_root(self, metadata: Mapping[str, str]) -> None:
        durability.make_directories(self._tree.path, modes.for_new_directory(metadata))
        self._tree.volumes[""] = identify_volume(self._tree.path)

    def make_directories(self, names: Iterable[str]) -> None:
        tree = self._tree
        for name in sorted(names):
            path = local_names.safe_local_path(tree.path, name)
            if symlinks.has_link_ancestor(tree.path, name) or symlinks.is_symlink_or_junction(path):
                continue
            self._plan.errors.pop(name, None)  # of an attempt before the deletions
            with _noting_failure(name, self._plan.errors), suppress(*_FILE_CHANGED_ERRORS):
                path.mkdir(modes.for_new_directory(self._plan.stored[name].metadata), exist_ok=True)
                tree.directories.add(name)
                tree.unflushed_dirs.add(path.parent)

    # Downloads

    def prepare_staging(self, names: Iterable[str]) -> dict[str, Path]:
        """Return the path to download each file to, which is on the same file system as the file's final path."""
        plan = self._plan
        staged = {}
        for name in sorted(names):
            directory = self._tree.path / self._tree.file_system_root_of(name) / self._staging_name
            with _noting_failure(name, plan.here.missed):
                for above in local_names.ancestor_paths(name):
                    if above not in self._tree.directories and isinstance(error := plan.errors.get(above), OSError):
                        raise OSError(error.errno, error.strerror)
                if directory not in self._staging_dirs:
                    directory.mkdir(mode=0o700)
                    self._staging_dirs.add(directory)
                _require_space(directory, plan.remote_files[name].size)
                staged[name] = directory / str(next(self._staged_numbers))
        return staged

    def remove_staging_directories(self) -> None:
        """Remove the staging directories of this run, of killed runs and of earlier releases. A staging directory that
        may belong to a concurrent sync with a different remote directory is preserved for a day."""
        for root in self._tree.file_system_roots():
            with suppress(OSError):
                for path in (self._tree.path / root).glob(f"{STAGED}*"):
                    pair = path.name.removeprefix(STAGED)
                    is_foreign = path.name != self._staging_name and re.fullmatch(
                        f"[0-9a-f]{{{_PAIR_ID_LENGTH}}}", pair
                    )
                    if not is_foreign or time.time() - path.lstat().st_mtime > SYNC_STAGING_STALE_S:
                        shutil.rmtree(path, ignore_errors=True)

    def install_downloads(self, staged: Mapping[str, Path]) -> None:
        """Move flushed downloads into place. A symbolic link at such a path is replaced, not followed."""
        for name, fetched in staged.items():
            with _noting_failure(name, self._plan.here.missed):
                self._inherit_permissions(name, fetched)
                content = compute_content_id(fetched)
                self._put_in_place(fetched, name)
                self._tree.stored_links.discard(name)
                self._record_download(name, content)

    def _inherit_permissions(self, name: str, fetched: Path) -> None:
        """Preserve the replaced file's permissions, except the executable bit and what the stored mode denies."""
        if name not in self._tree.sizes or name in self._tree.stored_links:
            return
        target = self._claim(name)
        metadata = self._plan.remote_files[name].metadata
        with fetched.open("rb") as new:
            copy_permissions(new.fileno(), target, target.stat(), modes.stored_mode(metadata))
        _change_mode(fetched, _with_executable_bits(fetched.stat().st_mode, is_executable(metadata)))
        self._narrow_mode(fetched, name)

    def install_link(self, name: str, target: bytes) -> None:
        # Not among the missed files: a link that can never be created would prevent all deletions forever.
        with _noting_failure(name, self._plan.errors):
            path = self._claim(name)
            created = new_partial_path(path.parent, path.name)
            stored_links.create_link(self._tree.path, created, target)
            try:
                self._put_in_place(created, name)
            finally:
                created.unlink(missing_ok=True)
            self._tree.stored_links.add(name)
            self._record_download(name, link_content_id(target))

    def _put_in_place(self, new: Path, name: str) -> None:
        path = self._claim(name)
        if name in self._tree.sizes:
            self._trash.replace(name, new)
        else:
            os.replace(new, path)

    def _record_download(self, name: str, content: str) -> None:
        entry = self._plan.remote_files[name]
        self._tree.sizes[name] = entry.size
        self._plan.here.arrived.add(name)
        fingerprint = fingerprint_unless_recent(self._tree.current_fingerprint(name))
        self._plan.record.record_synced_file(name, SyncedFile(entry.revision, content, fingerprint))


@contextmanager
def _noting_failure(name: str, failures: MutableMapping[str, Exception | None]) -> Iterator[None]:
    try:
        yield
    except _FILE_CHANGED_ERRORS:
        failures[name] = None
    except OSError as error:
        failures[name] = error


def _require_space(directory: Path, size: int) -> None:
    """A download that cannot fit would fill the disk, and so make others fail."""
    if size > CHUNK_BYTES:
        usage = shutil.disk_usage(directory)
        if usage.total and size > usage.total - usage.used:  # some file systems report no sizes
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))


def _change_mode(path: Path, mode: int) -> None:
    if stat.S_IMODE(path.stat().st_mode) != mode:
        path.chmod(mode)


def _with_executable_bits(mode: int, executable: bool) -> int:
    mode = stat.S_IMODE(mode)
    if not executable:
        return mode & ~0o111
    return mode if mode & stat.S_IXUSR else mode | (mode & 0o444) >> 2
