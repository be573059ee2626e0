"""Helpers for transferring files and directory trees between this machine and the store.

A tree is downloaded at one revision. Small files are batched. A file that is large, not regular or inaccessible
is transferred individually, which also raises any error specific to that file.
"""

import asyncio
import errno
import os
import stat as stat_flags
from collections.abc import AsyncIterator, Awaitable, Callable, Container, Iterable, Iterator, Mapping, Sequence
from contextlib import aclosing, suppress
from dataclasses import dataclass, field
from operator import itemgetter
from pathlib import Path
from typing import IO, Final, TypeAlias

from raftfs import limits
from raftfs.client.argument_types import wrong_type
from raftfs.client.callbacks import wait_for_callbacks
from raftfs.client.http.body import LocalFileModified, read_if_small
from raftfs.client.http.download import Download
from raftfs.client.local import modes, temporary_files
from raftfs.client.local.stored_links import is_created_link
from raftfs.client.threads import run_in_thread, to_thread
from raftfs.common import paths
from raftfs.common.net import sockets
from raftfs.common.revisions import StoreRevision
from raftfs.errors import (
    AlreadyExists,
    Conflict,
    DeadlineExceeded,
    InvalidRequest,
    IsADirectory,
    NotADirectory,
    PreconditionFailed,
    RaftfsError,
    Unavailable,
)
lazy from raftfs.client import async_files
lazy from raftfs.client.export_pages import TreeEntry
lazy from raftfs.client.local import symlinks
lazy from raftfs.client.local.files import DownloadTarget, DownloadTargetOpener, MayReplace, flush_downloads, write_all
lazy from raftfs.client.local.filters import ExcludeRules

LocalFile: TypeAlias = tuple[Path, str, int]
"""A local file, its path in the store, and its size in bytes."""


@dataclass(frozen=True, slots=True)
class TreeSummary:
    """The result of ``put_tree`` and ``get_tree``."""

    files: int
    """The number of files transferred."""
    directories: int
    """The number of directories, including the top-level one."""
    size: int
    """The size of all files in bytes."""


@dataclass(frozen=True, slots=True)
class RestoreSummary:
    """The result of ``snapshots.restore``. Paths are absolute."""

    revision: StoreRevision
    """The revision to which the directory was rolled back."""
    restored: list[str]
    """Files and directories that had been changed or deleted since that revision."""
    removed: list[str]
    """Files and directories that had been added since that revision."""
    failed: dict[str, str]
    """The paths that could not be restored or removed, each with the reason."""
    undo_revision: StoreRevision
    """The revision before the restore. Restore it to undo the restore."""
    undo_snapshot: str | None
    """The snapshot that retains ``undo_revision`` for 7 days; None if only the history retains it."""


@dataclass(frozen=True, slots=True)
class SyncSummary:
    """The result of ``sync.put``, ``sync.get`` and ``sync.copy``. Paths are relative to the two directories."""

    added: list[str]
    """Files that existed only in the source."""
    changed: list[str]
    """Files that were replaced because they differed."""
    removed: list[str]
    """Files and directories that existed only in the target and were deleted."""
    kept: list[str]
    """Files and directories that exist only in the target but were not deleted, because the source is empty or some
    files could not be transferred."""
    unchanged: int
    """The number of files that were identical on both sides."""
    size: int
    """The size in bytes of the files in ``added`` and ``changed``."""
    newer: list[str] = field(default_factory=list)
    """Files that differ and are newer in the target. With ``update`` they are skipped; otherwise they are also listed
    in ``changed``."""
    refusal: str | None = None
    """After a dry run: the reason why a real run would abort instead of deleting the files in ``kept``."""
    trash: list[str] = field(default_factory=list)
    """The directories of the local trash to which ``sync.get`` has moved newer files."""


@dataclass(frozen=True, slots=True)
class DiffSummary:
    """The result of ``diff``, which is false if there are no differences. Paths are sorted, and relative to the two
    directories. A file that became a directory, or the reverse, is both removed and added."""

    added: list[str]
    """Files and directories that exist only in the new directory."""
    changed: list[str]
    """Files whose content, content type or metadata differ. Timestamps do not count."""
    removed: list[str]
    """Files and directories that exist only in the old directory."""

    def __bool__(self) -> bool:
        return bool(self.added or self.changed or self.removed)


@dataclass(frozen=True, slots=True)
class BothSummary:
    """The result of ``sync.both``. Paths are relative to the two directories."""

    sent: list[str] = field(default_factory=list)
    """Files that were uploaded."""
    fetched: list[str] = field(default_factory=list)
    """Files that were downloaded."""
    removed_here: list[str] = field(default_factory=list)
    """Files and directories that were deleted locally, because they had been deleted in the store."""
    removed_there: list[str] = field(default_factory=list)
    """Files and directories that were deleted in the store."""
    renamed: dict[str, str] = field(default_factory=dict)
    """Files that were modified on both sides, each with the new name of the local version."""
    late: list[str] = field(default_factory=list)
    """Files that changed during the sync. The next sync handles them."""
    unchanged: int = 0
    """The number of files that were identical on both sides."""
    size: int = 0
    """The size in bytes of the files in ``sent`` and ``fetched``, except those that were only renamed."""
    renamed_there: dict[str, str] = field(default_factory=dict)
    """Conflicts in which the store's version was renamed, each with its new name."""
    behind_links: list[str] = field(default_factory=list)
    """Changes in the store that were not applied locally, because that would write through a symbolic link."""
    diverged: bool = False
    """True if the store was rolled back or replaced since the last sync, so that both sides were merged."""
    trash: list[str] = field(default_factory=list, compare=False)
    """The local trash directories that hold the files which this sync replaced or deleted."""
    moved_here: dict[str, str] = field(default_factory=dict)
    """Local files that were renamed instead of downloaded, each with its new name. That name is also in ``fetched``,
    and the old one in ``removed_here`` if it no longer exists."""
    moved_there: dict[str, str] = field(default_factory=dict)
    """The same for files in the store, with ``sent`` and ``removed_there``."""
    kept: list[str] = field(default_factory=list)
    """Paths that were not deleted or replaced yet, because a file that may be their new name was not transferred."""


MetadataFromStat: TypeAlias = Callable[[os.stat_result], dict[str, str]]
"""Returns the metadata to store with a local file besides its mode, such as its mtime."""

OnError: TypeAlias = Callable[[Path, Exception], object]
"""Called with a local path that cannot be uploaded, and the error."""


@dataclass(slots=True)
class ScannedLocalTree:
    files: list[LocalFile]
    empty_directories: list[str]  # as paths in the store
    rejected: list[tuple[Path, Exception]]  # local paths that cannot be uploaded, each with the reason
    directory_count: int  # including the top directory
    links: list[LocalFile] = field(default_factory=list)  # symbolic links that are to be stored as links
    followed_links: list[str] = field(default_factory=list)  # all others, as paths in the store
    restricted_directories: dict[str, dict[str, str]] = field(default_factory=dict)  # their metadata, by stored path


def scan_local_tree(
    top: Path, target: str, excluded: ExcludeRules | None, stored_links: Container[str], *, follow_links: bool
) -> ScannedLocalTree:
    """List a local tree for upload to ``target``, a normalized path in the store. Symbolic links are followed, unless
    a download has created them, or their paths in the store are among ``stored_links``.

    Symbolic link loops, broken links, special files, names that are invalid in the store and unreadable directories are
    listed as ``rejected``. So are links that leave ``top``, unless ``follow_links``. Raises OSError if ``top`` itself
    is unreadable.
    """
    real_top = Path(os.path.realpath(top))
    tree = ScannedLocalTree([], [], [], 0)
    pending: list[tuple[Path, str, frozenset[tuple[int, int]]]] = [(top, target, frozenset())]
    while pending:
        directory, remote, ancestors = pending.pop()
        try:
            status = os.stat(directory)
            identity = status.st_dev, status.st_ino
            if identity in ancestors:
                raise InvalidRequest(f"{directory} is a symbolic link to a directory that contains it")
            names = sorted(os.listdir(directory))
        except (OSError, InvalidRequest) as error:
            if directory is top:
                if isinstance(error, NotADirectoryError):
                    error.strerror = f"{error.strerror}; use put to upload a file"
                raise
            tree.rejected.append((directory, error))
            continue
        if excluded:
            names = [name for name in names if not excluded.excludes_local_path(directory / name, top)]
        tree.directory_count += 1
        if metadata := modes.metadata_for_directory(status.st_mode):
            tree.restricted_directories[remote] = metadata
        if not names and directory is not top:
            tree.empty_directories.append(remote)
        for name in names:
            try:
                child = paths.normalize(paths.join(remote, name))
                info = os.lstat(directory / name)
                if stat_flags.S_ISLNK(info.st_mode) or os.path.isjunction(directory / name):
                    if child in stored_links or is_created_link(directory / name):
                        tree.links.append((directory / name, child, info.st_size))
                        continue
                    tree.followed_links.append(child)
                    info = os.stat(directory / name)
                    if not follow_links:
                        symlinks.reject_outside_target(directory / name, {real_top})
                if stat_flags.S_ISDIR(info.st_mode):
                    pending.append((directory / name, child, ancestors | {identity}))
                elif stat_flags.S_ISREG(info.st_mode):
                    tree.files.append((directory / name, child, info.st_size))
                else:
                    raise InvalidRequest(f"{directory / name} is neither a file nor a directory")
            except (OSError, InvalidRequest) as error:
                tree.rejected.append((directory / name, error))
    return tree


CONDITION_ERRORS: Final = (PreconditionFailed, AlreadyExists, Conflict, IsADirectory, NotADirectory)
"""The errors with which a conditional write fails if its path has changed in the store."""


def is_local_file_error(error: Exception) -> bool:
    """Return True if an upload failed because the local file is unreadable or was modified."""
    return isinstance(error, LocalFileModified) or (isinstance(error, OSError) and not isinstance(error, RaftfsError))


async def save_download_to_path(
    download: Download,
    local: Path,
    on_progress: Callable[[int], None],
    changed_ns: int | None = None,
    may_replace: MayReplace | None = None,
) -> None:
    """Create or replace a local file with a download. ``on_progress`` receives the bytes written so far."""
    mode = download.pinned.mode
    if download.stop > limits.CLIENT_BLOCK_BYTES:
        await run_in_thread(temporary_files.free_space_for, local, download.stop)
    with DownloadTargetOpener(local, stored_mode=mode, changed_ns=changed_ns, may_replace=may_replace) as opener:
        target = await to_thread(opener.open_target)
        if stat_flags.S_ISLNK(mode or 0) and target.temporary is not None:
            raise OSError(
                errno.EINVAL,
                "not written, because the source is a symbolic link: download its directory, or its target, which "
                "`raftfs cat` prints",
            )
        with temporary_files.keeping_in_use(target.file.fileno()):
            with target.file:
                await save_download_to_file(download, target.file, on_progress, to_thread)
            await run_in_thread(target.finish)


async def save_download_to_file(
    download: Download, file: IO[bytes], on_progress: Callable[[int], None], run: Callable[..., Awaitable[object]]
) -> None:
    """``run`` calls the methods of the file on a suitable thread."""
    done = 0
    async for block in _group_chunks(download.chunks()):
        await run(write_all, file, block)
        done += sum(map(len, block))
        on_progress(done)
        await wait_for_callbacks()
    await run(lambda: file.flush())  # the lookup may run the caller's code too


async def save_download_to_async_file(download: Download, file: object, on_progress: Callable[[int], None]) -> None:
    download.waive_permit()  # the file may be a slow peer's connection, which must not hold up other downloads
    done = 0
    async with aclosing(download.chunks()) as chunks:
        async for group in _group_chunks(chunks):
            block = b"".join(group)
            await async_files.write_block(file, block)
            done += len(block)
            on_progress(done)
    await async_files.flush(file)


async def _group_chunks(chunks: AsyncIterator[bytes]) -> AsyncIterator[list[bytes]]:
    """Group received bytes into batches of about 1 MiB, because a thread switch per socket read is too expensive."""
    group: list[bytes] = []
    length = 0
    async for chunk in chunks:
        group.append(chunk)
        length += len(chunk)
        if length >= limits.CLIENT_BLOCK_BYTES:
            yield group
            group, length = [], 0
    if group:
        yield group


def _check_concurrency(concurrency: int) -> None:
    if not hasattr(concurrency, "__float__"):
        raise wrong_type("concurrency", "int", concurrency)
    if not 1 <= concurrency <= limits.CLIENT_TRANSFERS_AT_ONCE_MAX:
        raise InvalidRequest(f"concurrency must be from 1 to {limits.CLIENT_TRANSFERS_AT_ONCE_MAX}, not {concurrency}")


async def for_each[T](items: Iterable[T], work: Callable[[T], Awaitable[object]], concurrency: int) -> None:
    """Run ``work`` on each item, up to ``concurrency`` at a time. The first error cancels the rest and is raised."""
    _check_concurrency(concurrency)
    shared: Iterator[T] = iter(items)

    async def worker() -> None:
        for item in shared:  # the iterator is shared: each item goes to one worker
            await wait_for_callbacks()
            await work(item)

    try:
        async with asyncio.TaskGroup() as group:
            for _ in range(concurrency):
                group.create_task(worker())
    except BaseExceptionGroup as failed:
        raise _first_error(failed) from None


def _first_error(failed: BaseException) -> BaseException:
    while isinstance(failed, BaseExceptionGroup):
        failed = failed.exceptions[0]
    return failed


def is_batch_rejection(error: RaftfsError) -> bool:
    """Return True if the cluster rejected a batch and applied none of it, so its entries can be written one by one."""
    return not isinstance(error, Unavailable | DeadlineExceeded) and error.outcome != "unknown"


def add_batch_to_error(error: RaftfsError, batch: Sequence[str]) -> None:
    """Name the paths of a batch in an error that concerns them all, such as an unknown outcome."""
    error.detail = f"{len(batch)} files, from {batch[0]} to {batch[-1]}: {error.detail}"


def group_by_size[T](
    items: Iterable[T], size_of: Callable[[T], int], bytes_max: int, count_max: int
) -> Iterator[list[T]]:
    group: list[T] = []
    size = 0
    for item in items:
        if group and (len(group) == count_max or size + size_of(item) > bytes_max):
            yield group
            group = []
            size = 0
        group.append(item)
        size += size_of(item)
    if group:
        yield group


def split_by_size(files: Sequence[LocalFile]) -> tuple[list[LocalFile], list[LocalFile]]:
    """Return the files that a batch can carry, and the larger ones."""
    small: list[LocalFile] = []
    large: list[LocalFile] = []
    for local, path, size in files:
        group = small if size <= limits.INLINE_BYTES_MAX else large
        group.append((local, path, size))
    return small, large


def batches_at_once(concurrency: int) -> int:
    """The default suits slow links. A caller who raises ``concurrency`` for a distant fast one gets more in turn."""
    _check_concurrency(concurrency)
    scaled = concurrency * limits.CLIENT_BATCHES_AT_ONCE // limits.CLIENT_TRANSFERS_AT_ONCE_DEFAULT
    return min(concurrency, max(limits.CLIENT_BATCHES_AT_ONCE, scaled))


def write_batches_at_once(concurrency: int) -> int:
    """A slow link cannot make them time out if the kernel reports that it is still sending."""
    return concurrency if sockets.REPORTS_SENDING else batches_at_once(concurrency)


def plan_writes(files: Sequence[LocalFile]) -> Iterator[list[LocalFile]]:
    """Group the small ones among these files into batches that share a transaction."""
    small, _ = split_by_size(files)
    return group_by_size(small, itemgetter(2), limits.CLIENT_WRITE_BATCH_BYTES, limits.CLIENT_BUNDLE_FILES_MAX)


def find_regular_files(sources: Mapping[str, str]) -> list[LocalFile]:
    """Return the regular files among these local paths, which are keyed by their paths in the store. Blocks briefly."""
    found = []
    for path, local in sources.items():
        with suppress(OSError):  # its own upload reports that
            status = os.lstat(local)
            if stat_flags.S_ISREG(status.st_mode):
                found.append((Path(local), path, status.st_size))
    return found


def read_small_files(files: list[LocalFile]) -> dict[str, tuple[bytes, os.stat_result]]:
    """Return the contents and status of each readable file that can be batched, by store path. Blocks briefly."""
    contents = {}
    for path, name, _ in files:
        with suppress(OSError, InvalidRequest):
            status = os.stat(path)
            data = read_if_small(path)
            if data is not None:
                contents[name] = data, status
    return contents


def write_small_files(
    entries: list[TreeEntry],
    local_path: Callable[[str], Path],
    changed_ns: Mapping[str, int],
    may_replace: MayReplace | None = None,
) -> list[tuple[str, int]]:
    """Write the files whose contents are inline in ``entries``, and return the path and size of each written file.

    ``changed_ns``: the modification times, by store path. Targets that are pipes, devices or other special files are
    skipped, because writing to them may block. So are stored links, and files that cannot be written.
    """
    written: list[tuple[TreeEntry, DownloadTarget]] = []
    for entry in entries:
        local = local_path(entry.path)
        mode = modes.stored_mode(entry.metadata, entry.content_type)
        if stat_flags.S_ISLNK(mode or 0) or (os.path.exists(local) and not os.path.isfile(local)):
            continue
        time_ns = changed_ns.get(entry.path)
        opener = DownloadTargetOpener(local, stored_mode=mode, changed_ns=time_ns, may_replace=may_replace)
        with suppress(OSError), opener:
            target = opener.open_target()
            with target.file:
                write_all(target.file, [entry.data or b""])
            written.append((entry, target))
    saved: dict[str, int] = {}
    try:
        with suppress(OSError):
            flush_downloads(target for _, target in written)
            for entry, target in written:
                with suppress(OSError):
                    target.install()
                    saved[entry.path] = entry.size
    finally:
        for entry, target in written:
            if entry.path not in saved:
                target.discard()
    return list(saved.items())
