"""``sync_put`` and ``sync_get``: one-way sync between a local directory and a directory in the store.

Files are compared by content: the store knows the digest of each chunk, and local files are hashed with the same chunk
boundaries. No state is needed between runs, and an interrupted run can be repeated.

Extra files in the target are deleted last, and only if the whole source was readable. They are listed before the
transfer starts, and are not deleted if they have changed since.
"""

from __future__ import annotations

import asyncio
import os
import stat as stat_flags
import sys
from collections.abc import Callable, Collection, Container, Iterable, Mapping
from contextlib import aclosing, suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Final, NamedTuple, TypeAlias

from blake3 import blake3

from raftfs import limits, paths
from raftfs.client.api import transfer
from raftfs.client.api.transactions import Transaction
from raftfs.client.api.transfer import OnError, SyncSummary
from raftfs.client.local import names as local_names
from raftfs.client.local import symlinks, temporary_files
from raftfs.client.local.filters import Excluded
from raftfs.client.local.names import parents_of as parents_of
from raftfs.client.progress import Report, Tally, reporting
from raftfs.client.synchronization import deletion_limit
from raftfs.disk.file_attributes import execution_changes, is_executable, kept_of_file, read_attributes
from raftfs.errors import (
    Conflict,
    DirectoryNotEmpty,
    InvalidPath,
    InvalidRequest,
    IsADirectory,
    NotADirectory,
    NotFound,
    PreconditionFailed,
    RaftfsError,
)

if TYPE_CHECKING:
    from raftfs.client.async_client import AsyncClient
    from raftfs.client.export_pages import TreeEntry

Stored: TypeAlias = dict[str, "TreeEntry"]
"""The entries below a directory in the store, keyed by relative path."""

_CHANGED_SINCE: Final = (PreconditionFailed, NotFound, IsADirectory, NotADirectory, DirectoryNotEmpty)
"""Errors from a deletion that mean the entry has changed since it was listed."""


class SyncOptions(NamedTuple):
    """The arguments that ``sync_put``, ``sync_get`` and ``sync_copy`` have in common."""

    delete: bool
    update: bool
    dry_run: bool
    progress: bool | Report | None
    concurrency: int
    excluded: Excluded = Excluded()
    revision: int | None = None  # of the source; None for the current revision
    max_delete: float | None = None  # percentage of the target's files


@dataclass
class Plan:
    """The differences between the source and the target of a one-way sync. Paths are relative to the sync roots."""

    in_the_way: list[str]  # a file on one side, a directory on the other
    extra: list[str]  # only in the target; directories precede their entries
    added: list[str] = field(default_factory=list)  # files that exist only in the source
    changed: list[str] = field(default_factory=list)  # files that differ and will be replaced
    newer: list[str] = field(default_factory=list)  # files that differ and are newer in the target
    kept: list[str] = field(default_factory=list)  # extra paths that the deletion guard protects; only in a dry run
    unchanged: int = 0  # number of identical files
    refusal: str | None = None  # why a real run would be rejected; only in a dry run

    def add_file(self, name: str, options: SyncOptions, *, is_there: bool, is_same: bool, is_newer: bool) -> None:
        """Record the comparison result of one file. ``exists`` and ``is_newer`` describe the file in the target."""
        if is_same:
            self.unchanged += 1
            return
        if is_newer and name not in self.in_the_way:
            self.newer.append(name)
        if not options.update or name not in self.newer:
            (self.changed if is_there and name not in self.in_the_way else self.added).append(name)

    def check(
        self, options: SyncOptions, source: Mapping[str, bool], target_files: Collection[str], *,
        is_readable: bool = True,
    ) -> None:  # fmt: skip
        """Reject an unsafe plan before anything changes. ``source`` maps each path to whether it is a directory. Raises
        Conflict for a type conflict without ``delete``, and InvalidRequest if ``delete`` would remove too much."""
        deletion_limit.check_percentage(options.max_delete)
        if self.in_the_way and not (options.delete and is_readable):
            raise Conflict(
                f"{self.in_the_way[0]} is a file on one side and a directory on the other: replacing it requires "
"the `delete` option", outcome="not_applied",
            )  # fmt: skip
        if options.delete and is_readable and (reason := self._find_excess(options.max_delete, source, target_files)):
            self.refusal = f"{reason}: nothing was changed. To delete the files anyway, {deletion_limit.OVERRIDE}"
            if not options.dry_run:
                raise InvalidRequest(self.refusal, outcome="not_applied")
            self.kept, self.extra = self.extra, []

    def _find_excess(self, limit: float | None, source: Mapping[str, bool], target: Collection[str]) -> str | None:
        """Return the reason why the planned deletions look accidental, or None."""
        if limit == deletion_limit.UNLIMITED or not (self.extra or self.in_the_way):
            return None
        if not source:
            return "the source is empty, which may mean that a disk is not mounted"
        gone = {*self.extra, *self.in_the_way}
        deleted = {name for name in target if not gone.isdisjoint((name, *parents_of(name)))}
        files = [name for name, is_directory in source.items() if not is_directory]
        if self.extra and deletion_limit.looks_unmounted(files, target):
            return (
                "the source has only a few stray files and none of the target's files, which may mean that a disk is "
                "not mounted"
            )
        return None if limit is None else deletion_limit.excess(len(deleted), len(target), limit, "the target")

    def summary(self, sizes: Mapping[str, int], removed: Iterable[str], kept: Iterable[str] = ()) -> SyncSummary:
        """Return the result of the run. Only the files in ``sizes`` (those transferred) count as added or changed."""
        added, changed = ([name for name in sorted(names) if name in sizes] for names in (self.added, self.changed))
        size = sum(sizes[name] for name in (*added, *changed))
        return SyncSummary(
            added, changed, sorted(removed), sorted([*kept, *self.kept]), self.unchanged, size, sorted(self.newer),
            self.refusal,
        )  # fmt: skip


def make_plan(
    source: Mapping[str, bool], target: Mapping[str, bool], refused: Container[str] = (), hidden: Collection[str] = ()
) -> Plan:
    """Start a plan by comparing the paths of two trees, each given as a map from path to whether it is a directory.

    Target entries at or below the ``unreadable`` source paths are not considered extra. ``hidden`` are the excluded
    paths of the target, which are preserved with their parent directories. Raises Conflict if a file would replace such
    a directory.
    """
    above_hidden = {above for name in hidden for above in parents_of(name)}
    target = {name: is_directory for name, is_directory in target.items() if name not in hidden}
    in_the_way = [name for name, is_directory in source.items() if target.get(name, is_directory) != is_directory]
    blocked = set(in_the_way)
    if not blocked.isdisjoint(above_hidden):
        raise Conflict(
            f"a file would replace the directory {min(blocked & above_hidden)}, which contains files protected by "
            "`exclude`",
            outcome="not_applied",
        )
    extra = [
        name for name in sorted(target.keys() - source.keys() - above_hidden)
        if not any(above in blocked or above in refused for above in (name, *parents_of(name)))
    ]  # fmt: skip
    return Plan(in_the_way, extra)


async def list_stored(
    client: AsyncClient, top: str, *, may_lack: bool = False, revision: int | None = None,
    excluded: Excluded | None = None,
) -> tuple[Stored, int]:  # fmt: skip
    """Return the non-excluded entries below ``top`` and the listing's revision. Raises NotADirectory, NotFound."""
    found: Stored = {}
    shown = 0
    try:
        async with aclosing(client.export_pages(top, revision=revision)) as pages:
            async for page in pages:
                shown = page.revision
                for entry in page.entries:
                    name = paths.below(entry.path, top)
                    if entry.offset:  # more chunks of a file that started on the previous page
                        found[name].chunks += entry.chunks
                    else:
                        found[name] = entry
    except NotFound:
        if not may_lack:
            raise
        return {}, 0
    if (itself := found.pop("", None)) is not None and itself.type == "file":
        raise NotADirectory(f"{top} is a file", outcome="not_applied")
    for name in excluded.find(are_directories(found)) if excluded else ():
        del found[name]
    return found, shown


def are_directories(stored: Stored) -> dict[str, bool]:
    return {name: entry.type == "directory" for name, entry in stored.items()}


def files_of(stored: Stored, hidden: Container[str]) -> list[str]:
    return [name for name, entry in stored.items() if entry.type == "file" and name not in hidden]


def changed_ns(entry: TreeEntry) -> int:
    """Return a file's modification time: the one preserved in its metadata, or else its last change in the store."""
    kept = read_attributes(entry.metadata).mtime_ns
    return entry.modified_ms * 10**6 if kept is None else kept


# Uploading


async def put(
    client: AsyncClient, local: Path, top: str, options: SyncOptions, on_error: OnError | None
) -> SyncSummary:
    """Implement ``AsyncClient.sync_put``."""
    unread: list[Path] = []

    def refuse(path: Path, error: Exception) -> None:
        if isinstance(error, OSError) and not isinstance(error, RaftfsError):
            unread.append(path)
        if on_error is None:
            raise error
        on_error(path, error)

    excluded = options.excluded.after([*temporary_files.private_patterns(local), *temporary_files.PARTIAL_PATTERNS])
    tree = await asyncio.to_thread(transfer.scan, local, top, excluded)
    for path, error in tree.refused:
        refuse(path, error)
    stored, _ = await list_stored(client, top, may_lack=True)
    there = are_directories(stored)
    files = {paths.below(file[1], top): file for file in tree.files}
    refused = {path.relative_to(local).as_posix() for path, _ in tree.refused}
    source = {above: True for name in (*files, *refused) for above in parents_of(name)}
    for name in (paths.below(empty, top) for empty in tree.empty):
        source |= dict.fromkeys((name, *parents_of(name)), True)
    source |= dict.fromkeys(files, False)
    hidden = excluded.find(there)
    plan = make_plan(source, there, refused, hidden)
    modes, same_bytes = await _compare_local_files(plan, files, stored, options)
    plan.check(options, dict.fromkeys(refused, False) | source, files_of(stored, hidden), is_readable=not unread)
    moving = {name: files[name] for name in (*plan.added, *plan.changed) if name not in same_bytes}
    if options.dry_run:
        removed = [] if unread or not options.delete else plan.in_the_way + plan.extra
        sizes = {name: size for name, (_, _, size) in moving.items()} | dict.fromkeys(same_bytes, 0)
        return plan.summary(sizes, removed, plan.extra if options.delete and unread else ())
    for name in plan.in_the_way:
        await client.remove(paths.join(top, name), recursive=True)
    with reporting(options.progress, top) as report:
        if top != paths.ROOT:
            await client.mkdir(top, parents=True, exist_ok=True)
        present = stored.keys() - plan.in_the_way
        empty = [path for path in tree.empty if paths.below(path, top) not in present]
        sent = await client.send_files(
            [*moving.values()], empty, report, options.concurrency, "quorum", refuse, kept_of_file
        )
    sizes = {paths.below(path, top): size for path, size in sent.items()} | dict.fromkeys(same_bytes, 0)
    for name in modes.keys() & sizes.keys():
        await client.set_metadata(paths.join(top, name), modes[name])
    if not options.delete or unread:
        return plan.summary(sizes, plan.in_the_way, plan.extra if options.delete else ())
    return plan.summary(
        sizes, plan.in_the_way + await remove_stored(client, [stored[name] for name in plan.extra], top)
    )


async def _compare_local_files(
    plan: Plan, files: Mapping[str, transfer.LocalFile], stored: Stored, options: SyncOptions
) -> tuple[dict[str, dict[str, str | None]], set[str]]:
    """Compare the local files with the store and add them to the plan. Return the metadata changes needed where a write
    would not update the executable bit, and the files that differ only in that bit."""
    modes: dict[str, dict[str, str | None]] = {}
    same_bytes: set[str] = set()

    async def compare(name: str) -> None:
        entry, (path, _, size) = stored.get(name), files[name]
        is_same = is_newer = False
        if entry is not None:
            with suppress(OSError):  # the upload reports the error
                found = os.stat(path)
                is_file, executable = entry.type == "file", bool(found.st_mode & stat_flags.S_IXUSR)
                is_same = is_file and entry.size == size and await asyncio.to_thread(has_chunks, path, entry.chunks)
                is_newer = not is_same and changed_ns(entry) > found.st_mtime_ns
                changes = execution_changes(entry.metadata, executable=executable) if is_file else {}
                if changes and (is_same or not executable):
                    modes[name] = changes
                if changes and is_same:
                    same_bytes.add(name)
        is_same = is_same and name not in modes
        plan.add_file(name, options, is_there=entry is not None, is_same=is_same, is_newer=is_newer)

    await transfer.each(files, compare, options.concurrency)
    return modes, same_bytes


def has_chunks(path: Path, chunks: Iterable[tuple[str, int]]) -> bool:
    """Return True if a local file consists of exactly these chunks. Blocks. Raises OSError."""
    with path.open("rb", buffering=0) as file:
        for digest, length in chunks:
            hashed = blake3()
            while length and (block := file.read(min(length, limits.CLIENT_BLOCK_BYTES))):
                hashed.update(block)
                length -= len(block)
            if length or hashed.hexdigest() != digest:
                return False
        return not file.read(1)


async def remove_stored(client: AsyncClient, entries: list[TreeEntry], top: str) -> list[str]:
    """Delete the entries that are unchanged since the listing, in batches. Return their paths relative to ``top``."""
    gone: list[str] = []
    step = limits.CLIENT_BUNDLE_FILES_MAX
    waiting = [entries[at : at + step] for at in range(0, len(entries), step)]
    while waiting:
        group = waiting.pop()  # entries follow their directory in the list, so delete from the end
        asked = Transaction()
        for entry in reversed(group):
            if entry.type == "directory":
                asked.rmdir(entry.path)
            else:
                asked.remove(entry.path, if_match=entry.revision)
        try:
            await client.commit(asked)
        except _CHANGED_SINCE:
            if len(group) > 1:
                waiting += [group[: len(group) // 2], group[len(group) // 2 :]]
        else:
            gone += [paths.below(entry.path, top) for entry in group]
    return gone


# Downloading


async def get(client: AsyncClient, top: str, local: Path, options: SyncOptions) -> SyncSummary:
    """Implement ``AsyncClient.sync_get``."""
    excluded = options.excluded.after(temporary_files.private_patterns(local))
    stored, revision = await list_stored(client, top, revision=options.revision, excluded=excluded)
    here: dict[str, os.stat_result] = {}
    only_here: dict[str, _LocalEntry] = {}
    hidden: set[str] = set()
    if options.delete:
        only_here, hidden = await asyncio.to_thread(_find_extra_files, local, stored, excluded)

    def place(path: str) -> Path:
        return local_names.local_path(local, paths.below(path, top))

    def survey() -> None:
        for name, entry in stored.items():
            with suppress(FileNotFoundError, NotADirectoryError):
                here[name] = found = os.stat(place(entry.path))
                if not (stat_flags.S_ISREG(found.st_mode) or stat_flags.S_ISDIR(found.st_mode)):
                    raise InvalidRequest(f"{place(entry.path)} is neither a file nor a directory")

    await asyncio.to_thread(survey)
    there = {name: stat_flags.S_ISDIR(found.st_mode) for name, found in here.items()}
    plan = make_plan(are_directories(stored), there, hidden=hidden)
    plan.extra = [*only_here]
    files = {name: entry for name, entry in stored.items() if entry.type == "file"}

    async def compare(name: str) -> None:
        found, entry = here.get(name), files[name]
        is_same = found is not None and stat_flags.S_ISREG(found.st_mode) and found.st_size == entry.size
        is_same = is_same and await asyncio.to_thread(has_chunks, place(entry.path), entry.chunks)
        is_newer = found is not None and found.st_mtime_ns > changed_ns(entry)
        plan.add_file(name, options, is_there=found is not None, is_same=is_same, is_newer=is_newer)

    await transfer.each(files, compare, options.concurrency)
    linked = await asyncio.to_thread(symlinks.find_links, local, stored) if options.delete else {}
    unlinked = _replace_links(plan, local, linked, stored, here)
    local_files = [name for name in there if not there[name]] + [name for name in only_here if only_here[name].identity]
    plan.check(options, are_directories(stored), local_files)
    sizes = {name: files[name].size for name in (*plan.added, *plan.changed)}
    if options.dry_run:
        return plan.summary(sizes, plan.in_the_way + plan.extra if options.delete else ())
    await asyncio.to_thread(local_names.check, local, stored)
    for name in (*plan.in_the_way, *unlinked):
        await asyncio.to_thread(_make_room, place(stored[name].path))
    linked = {name: link for name, link in linked.items() if symlinks.is_link(local / link)}
    folders = [local, *(place(one.path) for name, one in stored.items() if name not in files and name not in linked)]
    await asyncio.to_thread(transfer.make_folders, folders)
    abandoned = await asyncio.to_thread(temporary_files.find_abandoned, folders)
    with reporting(options.progress, top) as report:
        tally = Tally(report, sum(sizes.values()), len(sizes))
        asked = {name: files[name] for name in sizes}
        together = 2 * len(sizes) > len(files)
        await _fetch(client, top, asked, place, tally, options.concurrency, revision, together=together)
    programs = [place(one.path) for name, one in files.items() if is_executable(one.metadata) and name not in linked]
    await asyncio.to_thread(_make_executable, programs)
    abandoned = [path for path in abandoned if path.relative_to(local).as_posix() not in stored]
    await asyncio.to_thread(temporary_files.remove_abandoned, abandoned)
    removed = await asyncio.to_thread(_remove_local_files, only_here)
    return plan.summary(sizes, plan.in_the_way + removed)


def _replace_links(
    plan: Plan, local: Path, linked: Mapping[str, str], stored: Stored, here: Container[str]
) -> list[str]:
    """Adjust a plan so that it never writes through the symbolic links in ``linked``, and return the links that files
    will replace. A link to a directory is replaced with a real directory."""
    missing = [name for name, entry in stored.items() if entry.type == "directory" and name not in here]
    touched = {linked[name] for name in (*plan.added, *plan.changed, *plan.in_the_way, *missing) if name in linked}
    directories = {link for link in touched if stored[link].type == "directory"}
    behind = {name for name, link in linked.items() if link in directories}
    files = {name for name in behind if stored[name].type == "file"}
    plan.unchanged -= len(files.difference(plan.added, plan.changed, plan.newer))
    plan.added = [*files.union(plan.added)]
    plan.changed = [name for name in plan.changed if name not in files]
    plan.newer = [name for name in plan.newer if name not in files]
    plan.in_the_way = [name for name in plan.in_the_way if name not in behind] + sorted(directories)
    return sorted(touched.difference(plan.in_the_way))


async def _fetch(
    client: AsyncClient, top: str, files: Stored, place: Callable[[str], Path], tally: Tally, concurrency: int,
    revision: int, *, together: bool,
) -> None:  # fmt: skip
    """Download the large files one at a time, each in concurrent chunks, and then all other files."""
    sizes = {entry.path: entry.size for entry in files.values()}
    for entry in files.values():
        if sys.platform != "win32" and entry.size >= limits.CLIENT_COMPARED_BYTES_MIN:
            from raftfs.client.synchronization import delta_download  # Windows cannot replace a file that is open

            report = tally.file(entry.path)
            if await delta_download.fetch(client, entry, place(entry.path), revision, report, changed_ns(entry)):
                tally.add(entry.path, 0, 1)
                del sizes[entry.path]
    times = {entry.path: changed_ns(entry) for entry in files.values()}
    await client.fetch_files(
        top, sizes, place, tally, concurrency, revision=revision, together=together, changed_ns=times
    )


class _LocalEntry(NamedTuple):
    """A local file or directory that is not in the store, with its state at the time of the scan."""

    path: Path
    identity: tuple[int, int, int] | None  # None for a directory


def _find_extra_files(
    top: Path, stored: Collection[str], excluded: Excluded | None = None
) -> tuple[dict[str, _LocalEntry], set[str]]:
    """Return the local entries below ``top`` that are not in the store (by relative path, parents first), and the
    excluded paths. Symbolic links are not followed. Names that the local file system treats as equal count as equal.

    Sockets, broken links and other entries that the store cannot hold are omitted: they were never uploaded, so they
    may exist only locally. Raises OSError.
    """
    found: dict[str, _LocalEntry] = {}
    listed: set[str] = set()
    hidden: set[str] = set()
    waiting = [""] if top.is_dir() else []
    while waiting:
        folder = waiting.pop()
        for entry in os.scandir(top / folder):
            name = f"{folder}/{entry.name}" if folder else entry.name
            try:
                paths.normalize(name)
            except InvalidPath:
                continue
            path = Path(entry.path)
            is_directory = entry.is_dir(follow_symlinks=False) and not symlinks.is_link(path)
            if excluded and excluded.has_local(path, top):
                hidden.add(name)
                continue
            if is_directory:
                waiting.append(name)
            listed.add(name)
            if name not in stored and (is_directory or path.is_file() or path.is_dir()):
                found[name] = _LocalEntry(path, None if is_directory else _identity(path))
    for above in {above for name in hidden for above in parents_of(name)}:
        found.pop(above, None)
    others = {local_names.folded(name): top / name for name in stored if name not in listed}
    extra = {
        name: entry for name, entry in sorted(found.items())
        if not _are_one(entry.path, others.get(local_names.folded(name)))
    }  # fmt: skip
    return extra, hidden


def _are_one(path: Path, other: Path | None) -> bool:
    with suppress(FileNotFoundError, NotADirectoryError):
        return other is not None and os.path.samestat(os.lstat(path), os.lstat(other))
    return False


def _identity(path: str | Path) -> tuple[int, int, int]:
    """Return the inode, size and modification time, which are used to detect that a file has changed."""
    found = os.lstat(path)
    return found.st_ino, found.st_size, found.st_mtime_ns


def _remove_local_files(found: Mapping[str, _LocalEntry]) -> list[str]:
    """Delete local entries, except changed files and non-empty directories, and return their paths. Raises OSError."""
    gone = []
    for name, (path, identity) in reversed([*found.items()]):
        with suppress(FileNotFoundError, NotADirectoryError):
            if identity is None:
                if os.listdir(path):
                    continue
                path.rmdir()
            elif _identity(path) == identity:
                path.unlink()
            else:
                continue
        gone.append(name)
    return gone


def _make_room(path: Path) -> None:
    """Delete the file or directory at a path that is about to be replaced. Entries that the store cannot hold are never
    deleted, so a directory that contains any raises OSError."""
    if symlinks.is_link(path) or not path.is_dir():
        path.unlink()
        return
    _remove_local_files(_find_extra_files(path, ())[0])
    path.rmdir()


def _make_executable(files: Iterable[Path]) -> None:
    """Make files executable for all users who can read them."""
    for path in files:
        mode = stat_flags.S_IMODE(path.stat().st_mode)
        if not mode & stat_flags.S_IXUSR:
            path.chmod(mode | (mode & 0o444) >> 2)
