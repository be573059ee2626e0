"""Helpers for transferring files and directory trees between this machine and the store.

A tree is downloaded at one revision. Small files are batched. A file that is large, not regular or unreadable is
transferred individually, which also raises any error specific to that file.
"""

from __future__ import annotations

import asyncio
import os
import stat as stat_flags
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import IO, TYPE_CHECKING, Final, TypeAlias, TypeVar

from raftfs import limits, paths
from raftfs.client.http.body import ChangedMeanwhile, small_content
from raftfs.client.http.download import Download
from raftfs.client.local.files import TargetOpener
from raftfs.disk.file_attributes import is_executable
from raftfs.errors import (
    AlreadyExists,
    Conflict,
    InvalidRequest,
    IsADirectory,
    NotADirectory,
    PreconditionFailed,
    RaftfsError,
)

if TYPE_CHECKING:
    from raftfs.client.export_pages import TreeEntry
    from raftfs.client.local.filters import Excluded

T = TypeVar("T")
LocalFile: TypeAlias = tuple[Path, str, int]
"""A local file, its path in the store, and its size in bytes."""


_ENTRY_BYTES: Final = 400  # size of a file's entry in an export page, excluding its contents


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
class SyncSummary:
    """The result of ``sync_put``, ``sync_get`` and ``sync_copy``. Paths are relative to the two directories."""

    added: list[str]
    """Files that existed only in the source."""
    changed: list[str]
    """Files that were replaced because they differed."""
    removed: list[str]
    """Files and directories that existed only in the target and were deleted."""
    kept: list[str]
    """Files and directories that exist only in the target but were not deleted, because the source is empty or could
    not be read completely."""
    unchanged: int
    """The number of files that were identical on both sides."""
    size: int
    """The size in bytes of the files in ``added`` and ``changed``."""
    newer: list[str] = field(default_factory=list)
    """Files that differ and are newer in the target. With ``update`` they are skipped; otherwise they are also listed
    in ``changed``."""
    refusal: str | None = None
    """After a dry run: the reason why a real run would abort instead of deleting the files in ``kept``."""


@dataclass(frozen=True, slots=True)
class BothSummary:
    """The result of ``sync_both``. Paths are relative to the two directories."""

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
    """The size in bytes of the files in ``sent`` and ``fetched``."""
    renamed_there: dict[str, str] = field(default_factory=dict)
    """Conflicts in which the store's version was renamed, each with its new name."""
    behind_links: list[str] = field(default_factory=list)
    """Changes in the store that were not applied locally, because that would write through a symbolic link."""
    diverged: bool = False
    """True if the store was rolled back or replaced since the last sync, so that both sides were merged."""
    trash: list[str] = field(default_factory=list, compare=False)
    """The local trash directories that hold the files which this sync replaced or deleted."""


Keep: TypeAlias = Callable[[os.stat_result], dict[str, str]]
"""Returns the metadata to store with a local file, such as its mode."""

OnError: TypeAlias = Callable[[Path, Exception], object]
"""Called with a local path that cannot be uploaded, and the error."""


@dataclass(slots=True)
class LocalTree:
    files: list[LocalFile]
    empty: list[str]  # as paths in the store
    refused: list[tuple[Path, Exception]]  # local paths that cannot be uploaded, each with the reason
    directories: int  # including the top directory


def scan(top: Path, target: str, excluded: Excluded | None = None) -> LocalTree:
    """List a local tree for upload to ``target``, a normalized path in the store. Symbolic links are followed.

    Symbolic link loops, broken links, special files, names that are invalid in the store and unreadable directories are
    listed as ``rejected``. Raises OSError if ``top`` itself is unreadable.
    """
    tree = LocalTree([], [], [], 0)
    waiting: list[tuple[Path, str, frozenset[tuple[int, int]]]] = [(top, target, frozenset())]
    while waiting:
        folder, goal, above = waiting.pop()
        try:
            found = os.stat(folder)
            identity = found.st_dev, found.st_ino
            if identity in above:
                raise InvalidRequest(f"{folder} is a symbolic link to a directory that contains it")
            names = sorted(os.listdir(folder))
        except (OSError, InvalidRequest) as error:
            if folder is top:
                if isinstance(error, NotADirectoryError):
                    error.strerror = f"{error.strerror}; use put to upload a file"
                raise
            tree.refused.append((folder, error))
            continue
        if excluded:
            names = [name for name in names if not excluded.has_local(folder / name, top)]
        tree.directories += 1
        if not names and folder is not top:
            tree.empty.append(goal)
        for name in names:
            try:
                below, info = paths.normalize(paths.join(goal, name)), os.stat(folder / name)
                if stat_flags.S_ISDIR(info.st_mode):
                    waiting.append((folder / name, below, above | {identity}))
                elif stat_flags.S_ISREG(info.st_mode):
                    tree.files.append((folder / name, below, info.st_size))
                else:
                    raise InvalidRequest(f"{folder / name} is neither a file nor a directory")
            except (OSError, InvalidRequest) as error:
                tree.refused.append((folder / name, error))
    return tree


UNMET: Final = (PreconditionFailed, AlreadyExists, Conflict, IsADirectory, NotADirectory)
"""The errors with which a conditional write fails if its path has changed in the store."""


def is_about_local(error: Exception) -> bool:
    """Return True if an upload failed because the local file is unreadable or was modified."""
    return isinstance(error, ChangedMeanwhile) or (isinstance(error, OSError) and not isinstance(error, RaftfsError))


def make_folders(folders: Iterable[Path]) -> None:
    for folder in folders:
        folder.mkdir(parents=True, exist_ok=True)


async def save(download: Download, local: Path, moved: Callable[[int], None], changed_ns: int | None = None) -> None:
    """Create or replace a local file with a download. ``on_progress`` receives the bytes written so far."""
    with TargetOpener(local, is_executable=download.pinned.is_executable, changed_ns=changed_ns) as opener:
        place = await asyncio.to_thread(opener.run)
        with place.file:
            await write_download(download, place.file, moved)
        await asyncio.to_thread(place.finish)


async def write_download(download: Download, file: IO[bytes], moved: Callable[[int], None]) -> None:
    done = 0
    async for block in _group_chunks(download.chunks()):
        await asyncio.to_thread(_write_all, file, block)
        done += sum(map(len, block))
        moved(done)
    await asyncio.to_thread(file.flush)


async def _group_chunks(chunks: AsyncIterator[bytes]) -> AsyncIterator[list[bytes]]:
    """Group chunks into about 1 MiB, because a thread switch for each socket read would cost more than the write."""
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


def _write_all(file: IO[bytes], block: Iterable[bytes]) -> None:
    for piece in block:
        view = memoryview(piece)
        while view:  # an unbuffered file may write only a part
            view = view[file.write(view) or 0 :]


async def each(items: Iterable[T], work: Callable[[T], Awaitable[object]], concurrency: int) -> None:
    """Run ``work`` on each item, up to ``concurrency`` at a time. The first error cancels the rest and is raised."""
    if not 1 <= concurrency <= limits.CLIENT_TRANSFERS_AT_ONCE_MAX:
        raise InvalidRequest(f"concurrency must be from 1 to {limits.CLIENT_TRANSFERS_AT_ONCE_MAX}, not {concurrency}")
    shared: Iterator[T] = iter(items)

    async def worker() -> None:
        for item in shared:  # the iterator is shared: each item goes to one worker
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


class Bundles:
    """Groups consecutive small files into batches that share a request. Each large file is a batch of its own."""

    def __init__(self, files: Iterable[LocalFile]) -> None:
        self._files = files
        self._bytes_max = limits.CLIENT_BUNDLE_BYTES_MIN

    def __iter__(self) -> Iterator[list[LocalFile]]:
        together: list[LocalFile] = []
        size = 0
        for file in self._files:
            if file[2] > limits.INLINE_BYTES_MAX:
                yield [file]
                continue
            if together and (len(together) == limits.CLIENT_BUNDLE_FILES_MAX or size + file[2] > self._bytes_max):
                yield together
                together, size = [], 0
            together.append(file)
            size += file[2]
        if together:
            yield together

    def adapt(self, seconds: float) -> None:
        """Adjust the batch size to the last batch's duration, so that batches meet the deadline on slow connections."""
        if seconds < limits.CLIENT_BUNDLE_S_MIN:
            self._bytes_max = min(2 * self._bytes_max, limits.CLIENT_BUNDLE_BYTES_MAX)
        elif seconds > limits.CLIENT_BUNDLE_S_MAX:
            self._bytes_max = max(self._bytes_max // 2, limits.CLIENT_BUNDLE_BYTES_MIN)


def page_entries(sizes: list[int]) -> int:
    """Return the export page size at which small files of these sizes fill about one batch."""
    return limits.CLIENT_BUNDLE_BYTES_MAX * len(sizes) // (sum(sizes) + len(sizes) * _ENTRY_BYTES)


def read_contents(files: list[LocalFile], keep: Keep) -> dict[str, tuple[bytes, dict[str, str]]]:
    """Return the contents and metadata of each readable file that can be batched, by store path. Blocks briefly."""
    found = {}
    for path, name, _ in files:
        with suppress(OSError, InvalidRequest):
            kept = keep(os.stat(path))
            data = small_content(path)
            if data is not None:
                found[name] = data, kept
    return found


def write_contents(
    entries: list[TreeEntry], place: Callable[[str], Path], changed_ns: Mapping[str, int]
) -> list[tuple[str, int]]:
    """Write the files whose contents are inline in ``entries``, and return the path and size of each written file.

    ``changed_ns``: the modification times, by store path. Targets that are pipes, devices or other special files are
    skipped, because writing to them may block. Raises OSError and the errors of ``local_path``.
    """
    saved = []
    for entry in entries:
        local = place(entry.path)
        with suppress(FileNotFoundError):
            if not stat_flags.S_ISREG(os.stat(local).st_mode):
                continue
        data = entry.data or b""
        time_ns = changed_ns.get(entry.path)
        with TargetOpener(local, is_executable=is_executable(entry.metadata), changed_ns=time_ns) as opener:
            found = opener.run()
            with found.file:
                _write_all(found.file, [data])
            found.finish()
        saved.append((entry.path, len(data)))
    return saved
