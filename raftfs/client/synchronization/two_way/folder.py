"""The local side of a two-way sync: its files and their digests, its symbolic links and its mount points."""

import os
import stat
import sys
import time
from collections.abc import Collection, Mapping
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Final

from blake3 import blake3

from raftfs import limits
from raftfs.client.api import transfer
from raftfs.client.local import durability, symlinks
from raftfs.client.local.filters import ExcludeRules
from raftfs.client.local.names import ancestor_paths
from raftfs.client.local.stored_links import read_link
from raftfs.client.synchronization.two_way.record import EXECUTABLE_MARK, LINK_MARK, SyncedFile, VolumeIdentity
from raftfs.client.threads import to_thread
from raftfs.common import paths
from raftfs.common.disk.mounts import read_mounts

_TIMESTAMP_RESOLUTION_NS: Final = 20_000_000  # two changes within this time may produce the same timestamps


class LocalSyncTree:
    """The state of the local directory during one run. Names are relative to ``path``; the root is ``""``."""

    def __init__(self, path: Path, *, follow_links: bool) -> None:
        self.path = path
        self._follow_links = follow_links
        self.sizes: dict[str, int] = {}  # of all files
        self.fingerprints: dict[str, tuple[int, ...]] = {}  # of the files, at the time of the comparison
        self.content_ids: dict[str, str] = {}  # see ``compute_content_id``
        self.directories: set[str] = set()
        self.unreadable: set[str] = set()  # paths for which only the name is known
        self.vanished: set[str] = set()  # files that were listed, but were gone when they were opened
        self.links: dict[str, str] = {}  # maps directories at or below a symbolic link to the first such link
        self.volumes: dict[str, VolumeIdentity] = {}
        self.stored_links: set[str] = set()  # the files that are symbolic links, and are synced as links
        self.restricted_directories: dict[str, dict[str, str]] = {}  # their metadata, by path in the store
        # What a power cut could still undo. No record may be saved before these are flushed.
        self.unflushed_files: set[str] = set()
        self.unflushed_dirs: set[Path] = set()

    async def scan(
        self,
        top: str,
        excluded: ExcludeRules,
        known: Mapping[str, SyncedFile],
        links_in_store: set[str],
        concurrency: int,
        on_error: transfer.OnError,
    ) -> None:
        """List the directory tree, and hash the files that may differ from their ``known`` state."""
        try:
            self.path.stat()  # ``exists`` would report an unreadable directory as missing, and thus as empty
        except FileNotFoundError:
            return
        tree = await to_thread(self._list, top, excluded, known, links_in_store)
        for path, error in tree.rejected:
            on_error(path, error)
            self.unreadable.add(path.relative_to(self.path).as_posix())
        self.sizes = {paths.relative_to(name, top): size for _, name, size in (*tree.files, *tree.links)}
        self.stored_links = {paths.relative_to(name, top) for _, name, _ in tree.links}
        self.restricted_directories = tree.restricted_directories
        empty = [paths.relative_to(name, top) for name in tree.empty_directories]
        self.directories = {above for name in (*self.sizes, *self.unreadable, *empty) for above in ancestor_paths(name)}
        self.directories.update(empty)
        await to_thread(self._scan_symlinks_and_volumes)

        async def digest(name: str) -> None:
            fingerprint = self.current_fingerprint(name)
            before = known.get(name)
            if not fingerprint:
                self.vanished.add(name)
                return
            self.fingerprints[name] = fingerprint
            if before is not None and before.content_id and before.fingerprint == fingerprint != ():
                self.content_ids[name] = before.content_id
                return
            try:
                self.content_ids[name] = await to_thread(self._compute_content_id, name)
            except FileNotFoundError, NotADirectoryError, IsADirectoryError:
                self.vanished.add(name)
            except OSError as error:
                on_error(self.path / name, error)
                self.unreadable.add(name)

        await transfer.for_each(self.sizes, digest, concurrency)
        self.unreadable |= self.vanished
        for name, content in self.content_ids.items():
            if name not in known or known[name].content_id != content:
                self.unflushed_files.add(name)

    def _list(
        self, top: str, excluded: ExcludeRules, known: Mapping[str, SyncedFile], links_in_store: set[str]
    ) -> transfer.ScannedLocalTree:
        """List the tree. A link that was synced as a link is not followed, even if the user has made or renamed it."""
        known_links = {name: one.content_id for name, one in known.items() if one.content_id.endswith(LINK_MARK)}
        links = links_in_store | {paths.join(top, name) for name in known_links}
        scan = partial(transfer.scan_local_tree, self.path, top, excluded, follow_links=self._follow_links)
        tree = scan(links)
        gone = {content for name, content in known_links.items() if not os.path.islink(self.path / name)}
        renamed = set()
        for path in tree.followed_links:
            name = paths.relative_to(path, top)
            if name not in known and link_content_id(read_link(self.path / name) or b"") in gone:
                renamed.add(path)
        return scan(links | renamed) if renamed else tree

    def _compute_content_id(self, name: str) -> str:
        if name in self.stored_links:
            return link_content_id(os.fsencode(os.readlink(self.path / name)))
        return compute_content_id(self.path / name)

    def flush_changes(self) -> None:
        """Make the changes of the user and of this run durable. Blocks. Raises OSError."""
        _flush_existing([self.path / name for name in self.unflushed_files - self.stored_links])
        self.unflushed_dirs.update((self.path / name).parent for name in self.unflushed_files)
        durability.flush_directories(self.unflushed_dirs)
        self.unflushed_files.clear()
        self.unflushed_dirs.clear()

    def current_fingerprint(self, name: str) -> tuple[int, ...]:
        return file_fingerprint(self.path / name, follow_symlinks=name not in self.stored_links)

    def mode(self, name: str) -> int:
        return self.fingerprints[name][2]

    def mtime_ns(self, name: str) -> int:
        return self.fingerprints[name][3]

    def _scan_symlinks_and_volumes(self) -> None:
        self.links = symlinks.map_paths_to_first_symlink(self.path, self.directories)
        bound = _mount_points_and_basenames()
        for name in ("", *self.directories):
            with suppress(OSError):
                volume = identify_volume(self.path / name, bound)
                if not name or volume.is_mount or self.links.get(name) == name:
                    self.volumes[name] = volume

    def is_readable(self, name: str) -> bool:
        return not self.unreadable or self.unreadable.isdisjoint((name, *ancestor_paths(name)))

    def is_unchanged_since_scan(self, name: str) -> bool:
        """Return True if a file has not changed since the comparison, or is still missing."""
        if name not in self.sizes:
            return not os.path.lexists(self.path / name)
        return self.current_fingerprint(name) == self.fingerprints[name]

    def link_ancestor(self, name: str) -> str | None:
        return self.links.get(name.rpartition("/")[0])

    def file_system_roots(self) -> list[str]:
        """Return the sync root and the mount points below it. A file can be renamed only within one of these."""
        return ["", *(name for name in self.volumes if name and name not in self.links)]

    def file_system_root_of(self, name: str) -> str:
        """Return the innermost of ``file_system_roots`` that contains ``name``, which must not be below a link."""
        return next((above for above in ancestor_paths(name) if above in self.volumes), "")

    def record_rename(self, name: str, new: str) -> None:
        self.sizes[new] = self.sizes[name]
        self.content_ids[new] = self.content_ids[name]
        if name in self.stored_links:
            self.stored_links.add(new)
        # A rename changes only the ctime. Any other difference is a write, which later checks must notice.
        self.fingerprints[new] = self.fingerprints[name][:-1] + self.current_fingerprint(new)[-1:]
        self.forget_file(name)

    def forget_file(self, name: str) -> None:
        del self.sizes[name]
        self.stored_links.discard(name)

    def forget_directory(self, name: str) -> None:
        """Forget an empty directory, or a link to a directory together with everything below it."""
        self.directories.remove(name)
        if name in self.links:
            for file in [file for file in self.sizes if self.link_ancestor(file) == name]:
                self.forget_file(file)
            self.directories -= {below for below, link in self.links.items() if link == name}
            self.links = {below: link for below, link in self.links.items() if link != name}


def _flush_existing(files: Collection[Path]) -> None:
    try:
        durability.flush_files(files)
    except FileNotFoundError, NotADirectoryError:
        for path in files:
            with suppress(FileNotFoundError, NotADirectoryError):
                durability.flush_files([path])


def identify_volume(path: Path, mount_points: frozenset[str] = frozenset()) -> VolumeIdentity:
    """Return the identity of the directory ``path``, by which the next run detects a missing or different disk.
    ``mount_points`` is needed to recognize bind mounts, which have the same device number as their parent."""
    found, above = os.stat(path), os.stat(path / "..")
    is_mount = found.st_dev != above.st_dev
    if not is_mount and os.path.basename(os.path.abspath(path)) in mount_points:
        is_mount = os.path.realpath(path) in mount_points
    return VolumeIdentity(found.st_ino, is_mount)


def _mount_points_and_basenames() -> frozenset[str]:
    """Return this machine's mount points, plus their base names for a quick preliminary check."""
    found: set[str] = set()
    if sys.platform == "linux":
        with suppress(OSError):
            for path in read_mounts():
                found |= {str(path), path.name}
    return frozenset(found)


def file_fingerprint(path: Path, *, follow_symlinks: bool = True) -> tuple[int, ...]:
    """Return the ``stat`` fields that reveal a change to a file, or an empty tuple if the file is missing."""
    try:
        found = path.stat(follow_symlinks=follow_symlinks)
    except OSError:
        return ()
    return found.st_ino, found.st_size, found.st_mode, found.st_mtime_ns, found.st_ctime_ns


def fingerprint_unless_recent(fingerprint: tuple[int, ...]) -> tuple[int, ...]:
    """Return the fingerprint, or ``()`` if the file was modified so recently that a change could go undetected."""
    return fingerprint if fingerprint and time.time_ns() - max(fingerprint[-2:]) > _TIMESTAMP_RESOLUTION_NS else ()


def compute_content_id(path: Path) -> str:
    """Return a file's content ID: its digest, followed by ``x`` if it is executable. Raises OSError."""
    hashed = blake3()
    with path.open("rb", buffering=0) as file:
        is_executable = os.fstat(file.fileno()).st_mode & stat.S_IXUSR
        while block := file.read(limits.CLIENT_BLOCK_BYTES):
            hashed.update(block)
    return hashed.hexdigest() + (EXECUTABLE_MARK if is_executable else "")


def link_content_id(target: bytes) -> str:
    return blake3(target).hexdigest() + LINK_MARK
