"""``sync.put`` and ``sync.get``: one-way sync between a local directory and a directory in the store.

Files are compared by content: the store knows the digest of each chunk, and local files are hashed with the same chunk
boundaries. No state is needed between runs, and an interrupted run can be repeated.

Extra files in the target are deleted last, and only if every file could be transferred. They are listed before
the transfer starts, and are not deleted if they have changed since.
"""

import errno
import os
import secrets
import stat as stat_flags
import sys
from collections.abc import Collection, Container, Iterable, Mapping
from contextlib import aclosing, suppress
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Final, NamedTuple, TypeAlias

from blake3 import blake3

from raftfs import limits
from raftfs.client.api import transfer
from raftfs.client.api.omissions import Omissions, deferring_local_errors
from raftfs.client.api.store import StoreCalls
from raftfs.client.api.transactions import Transaction
from raftfs.client.api.transfer import OnError, SyncSummary
from raftfs.client.api.transfers import tree_upload
from raftfs.client.api.transfers.file_transfers import FileTransferMixin
from raftfs.client.api.transfers.tree_download import LocalTarget
from raftfs.client.http.read_holds import ReadHolds
from raftfs.client.local import durability, stored_links, symlinks, temporary_files
from raftfs.client.local import names as local_names
from raftfs.client.local.filters import ExcludeRules
from raftfs.client.local.modes import metadata_for_upload
from raftfs.client.local.names import ancestor_paths
from raftfs.client.progress import ProgressCallback, Tally, progress_reporter
from raftfs.client.synchronization import deletion_limit
from raftfs.client.synchronization.trash import validate_trash_days
from raftfs.client.synchronization.update_guard import (
    TARGET_CHANGED_ERRORS,
    LocalUpdateGuard,
    NewerFileKeeper,
    unchanged_condition,
)
from raftfs.client.threads import run_in_thread, to_thread
from raftfs.common import paths
from raftfs.common.disk.file_attributes import (
    HAS_EXECUTABLE_BIT,
    execution_changes,
    is_executable,
    metadata_for_stat,
    read_attributes,
)
from raftfs.common.revisions import StoreRevision
from raftfs.errors import (
    Conflict,
    DirectoryNotEmpty,
    InvalidPath,
    InvalidRequest,
    IsADirectory,
    NotADirectory,
    NotFound,
    PreconditionFailed,
)
lazy from raftfs.client.export_pages import TreeEntry

RemoteEntries: TypeAlias = dict[str, "TreeEntry"]
"""The entries below a directory in the store, keyed by relative path."""

_ENTRY_CHANGED_ERRORS: Final = (PreconditionFailed, NotFound, IsADirectory, NotADirectory, DirectoryNotEmpty)
"""Errors from a deletion that mean the entry has changed since it was listed."""


class SyncOptions(NamedTuple):
    delete: bool
    update: bool
    dry_run: bool
    progress: bool | ProgressCallback | None
    concurrency: int
    excluded: ExcludeRules = ExcludeRules()
    revision: StoreRevision | None = None  # of the source; None for the current revision
    max_delete: float | None = None  # percentage of the target's files
    trash_days: float = limits.SYNC_TRASH_DAYS_DEFAULT  # for a local target
    follow_links: bool = False  # those that leave a local source


@dataclass
class OneWaySyncPlan:
    """The differences between the source and the target of a one-way sync. Paths are relative to the sync roots."""

    type_conflicts: list[str]  # a file on one side, a directory on the other
    extra: list[str]  # only in the target; directories precede their entries
    added: list[str] = field(default_factory=list)  # files that exist only in the source
    changed: list[str] = field(default_factory=list)  # files that differ and will be replaced
    newer: list[str] = field(default_factory=list)  # files that differ and are newer in the target
    spared: list[str] = field(default_factory=list)  # extra paths that the deletion guard protects; only in a dry run
    unchanged: int = 0  # number of identical files
    rejection: str | None = None  # why a real run would be rejected; only in a dry run

    def add_file(self, name: str, options: SyncOptions, *, exists: bool, is_same: bool, is_newer: bool) -> None:
        """Record the comparison result of one file. ``exists`` and ``is_newer`` describe the file in the target."""
        if is_same:
            self.unchanged += 1
            return
        if is_newer and name not in self.type_conflicts:
            self.newer.append(name)
        if not options.update or name not in self.newer:
            (self.changed if exists and name not in self.type_conflicts else self.added).append(name)

    def validate(
        self,
        options: SyncOptions,
        source: Mapping[str, bool],
        target_files: Collection[str],
        *,
        is_readable: bool = True,
    ) -> None:
        """Reject an unsafe plan before anything changes. ``source`` maps each path to whether it is a directory. Raises
        Conflict for a type conflict without ``delete``, and InvalidRequest if ``delete`` would remove too much."""
        deletion_limit.validate_max_delete(options.max_delete)
        if self.type_conflicts and not (options.delete and is_readable):
            raise Conflict(
                f"{self.type_conflicts[0]} is a file on one side and a directory on the other: replacing it requires "
                "the `delete` option" + ("" if is_readable else " and a source that is completely readable"),
                outcome="not_applied",
            )
        if (
            options.delete
            and is_readable
            and (reason := self._describe_mass_deletion(options.max_delete, source, target_files))
        ):
            self.rejection = (
                f"{reason}: nothing was changed. To delete the files anyway, {deletion_limit.OVERRIDE_HINT}"
            )
            if not options.dry_run:
                raise InvalidRequest(self.rejection, outcome="not_applied")
            self.spared, self.extra = self.extra, []

    def _describe_mass_deletion(
        self, limit: float | None, source: Mapping[str, bool], target: Collection[str]
    ) -> str | None:
        """Return the reason why the planned deletions look accidental, or None."""
        if limit == deletion_limit.NO_LIMIT_PERCENT or not (self.extra or self.type_conflicts):
            return None
        if not source:
            return "the source is empty, which may mean that a disk is not mounted"
        removed = {*self.extra, *self.type_conflicts}
        deleted = {name for name in target if not removed.isdisjoint((name, *ancestor_paths(name)))}
        files = [name for name, is_directory in source.items() if not is_directory]
        if self.extra and deletion_limit.looks_unmounted(files, target):
            return (
                "the source has only a few stray files and none of the target's files, which may mean that a disk is "
                "not mounted"
            )
        if limit is None:
            return None
        return deletion_limit.describe_excess_deletions(len(deleted), len(target), limit, "the target")

    def split_at_type_conflicts(self, names: Iterable[str]) -> tuple[list[str], list[str]]:
        """Return the names that can be written at once, and those for which an entry must be deleted first."""
        conflicts = set(self.type_conflicts)
        free: list[str] = []
        blocked: list[str] = []
        for name in names:
            is_blocked = conflicts and not conflicts.isdisjoint((name, *ancestor_paths(name)))
            (blocked if is_blocked else free).append(name)
        return free, blocked

    def dry_run_summary(self, sizes: Mapping[str, int], *, delete: bool, is_readable: bool) -> SyncSummary:
        if not delete:
            return self.summary(sizes, ())
        if not is_readable:
            return self.summary(sizes, self.type_conflicts, self.extra)
        return self.summary(sizes, self.type_conflicts + self.extra)

    def summary(self, sizes: Mapping[str, int], removed: Iterable[str], spared: Iterable[str] = ()) -> SyncSummary:
        """Return the summary of the sync. ``sizes`` holds the transferred files; only they count as added or
        changed."""
        added, changed = ([name for name in sorted(names) if name in sizes] for names in (self.added, self.changed))
        size = sum(sizes[name] for name in (*added, *changed))
        return SyncSummary(
            added=added,
            changed=changed,
            removed=sorted(removed),
            kept=sorted([*spared, *self.spared]),
            unchanged=self.unchanged,
            size=size,
            newer=sorted(self.newer),
            refusal=self.rejection,
        )


def plan_from_path_differences(
    source: Mapping[str, bool],
    target: Mapping[str, bool],
    unreadable: Container[str] = (),
    hidden: Collection[str] = (),
) -> OneWaySyncPlan:
    """Start a plan by comparing the paths of two trees, each given as a map from path to whether it is a directory.

    Target entries at or below the ``unreadable`` source paths are not considered extra. ``hidden`` are the excluded
    paths of the target, which are preserved with their parent directories. Raises Conflict if a file would replace such
    a directory.
    """
    above_hidden = {above for name in hidden for above in ancestor_paths(name)}
    target = {name: is_directory for name, is_directory in target.items() if name not in hidden}
    type_conflicts = [name for name, is_directory in source.items() if target.get(name, is_directory) != is_directory]
    blocked = set(type_conflicts)
    if not blocked.isdisjoint(above_hidden):
        raise Conflict(
            f"a file would replace the directory {min(blocked & above_hidden)}, which contains files protected by "
            "`exclude`",
            outcome="not_applied",
        )
    extra = [
        name
        for name in sorted(target.keys() - source.keys() - above_hidden)
        if not any(above in blocked or above in unreadable for above in (name, *ancestor_paths(name)))
    ]
    return OneWaySyncPlan(type_conflicts, extra)


async def list_remote_tree(
    client: StoreCalls,
    top: str,
    *,
    missing_ok: bool = False,
    revision: StoreRevision | None = None,
    excluded: ExcludeRules | None = None,
    omissions: Omissions | None = None,
    holds: ReadHolds | None = None,
) -> tuple[RemoteEntries, StoreRevision]:
    """Return the non-excluded entries below ``top`` and the listing's revision. Raises NotADirectory, NotFound, and
    Pruned for a pruned file unless there are ``omissions`` to add it to. ``holds`` keep the listed tree readable."""
    found: RemoteEntries = {}
    pruned_files: list[str] = []
    listed_revision = StoreRevision(0)
    try:
        async with aclosing(client._export_pages(top, revision=revision, skip_pruned=omissions is not None)) as pages:
            async for page in pages:
                listed_revision = page.revision
                if holds is not None:
                    holds.add(top, listed_revision)
                pruned_files += [paths.relative_to(one.path, top) for one in page.pruned if one.type == "file"]
                for entry in page.entries:
                    name = paths.relative_to(entry.path, top)
                    if entry.offset:  # more chunks of a file that started on the previous page
                        found[name].chunks += entry.chunks
                    else:
                        found[name] = entry
    except NotFound:
        if not missing_ok:
            raise
        return {}, StoreRevision(0)
    if (itself := found.pop("", None)) is not None and itself.type == "file":
        raise NotADirectory(f"{top} is a file", outcome="not_applied")
    hidden = (
        excluded.find_excluded(is_directory_by_path(found) | dict.fromkeys(pruned_files, False)) if excluded else ()
    )
    for name in hidden:
        found.pop(name, None)
    for name in pruned_files:
        if omissions is not None and name not in hidden:
            omissions.add_pruned(paths.join(top, name), listed_revision)
    return found, listed_revision


def is_directory_by_path(stored: RemoteEntries) -> dict[str, bool]:
    return {name: entry.type == "directory" for name, entry in stored.items()}


def visible_file_paths(stored: RemoteEntries, hidden: Container[str]) -> list[str]:
    return [name for name, entry in stored.items() if entry.type == "file" and name not in hidden]


def entry_mtime_ns(entry: TreeEntry) -> int:
    """Return a file's modification time: the one preserved in its metadata, or else its last change in the store."""
    preserved = read_attributes(entry.metadata).mtime_ns
    return entry.modified_ms * 10**6 if preserved is None else preserved


# Uploading


async def sync_to_store(
    client: FileTransferMixin, local: Path, top: str, options: SyncOptions, on_error: OnError | None
) -> SyncSummary:
    with deferring_local_errors(on_error) as report_error:
        return await _sync_to_store(client, local, top, options, report_error)


async def _sync_to_store(
    client: FileTransferMixin, local: Path, top: str, options: SyncOptions, on_error: OnError
) -> SyncSummary:
    unread: list[Path] = []

    def handle_error(path: Path, error: Exception) -> None:
        if transfer.is_local_file_error(error):
            unread.append(path)
        on_error(path, error)

    excluded = options.excluded.with_priority_patterns(
        [*temporary_files.internal_exclude_patterns(local), *temporary_files.PARTIAL_FILE_PATTERNS]
    )
    tree = await tree_upload.scan_for_upload(client, local, top, excluded, follow_links=options.follow_links)
    for path, error in tree.rejected:
        handle_error(path, error)
    stored, _ = await list_remote_tree(client, top, missing_ok=True)
    target = is_directory_by_path(stored)
    files = {paths.relative_to(file[1], top): file for file in tree.files}
    links = {paths.relative_to(link[1], top): link for link in tree.links}
    skipped = {path.relative_to(local).as_posix() for path, _ in tree.rejected}
    source = {above: True for name in (*files, *links, *skipped) for above in ancestor_paths(name)}
    for name in (paths.relative_to(empty, top) for empty in tree.empty_directories):
        source |= dict.fromkeys((name, *ancestor_paths(name)), True)
    source |= dict.fromkeys((*files, *links), False)
    hidden = excluded.find_excluded(target)
    plan = plan_from_path_differences(source, target, skipped, hidden)
    for path in [files[name][0] for name in plan.type_conflicts if name in files]:
        try:
            path.open("rb").close()  # a directory must not be deleted for a file that cannot take its place
        except OSError as error:
            handle_error(path, error)
    modes, same_bytes = await _compare_local_files(plan, files, stored, options)
    await to_thread(_compare_local_links, plan, links, stored, options)
    files |= links
    # The guards against mass deletion run before the first change, so a rejected sync changes nothing.
    plan.validate(
        options, dict.fromkeys(skipped, False) | source, visible_file_paths(stored, hidden), is_readable=not unread
    )
    uploads = {name: files[name] for name in (*plan.added, *plan.changed) if name not in same_bytes}
    if options.dry_run:
        sizes = {name: size for name, (_, _, size) in uploads.items()} | dict.fromkeys(same_bytes, 0)
        return plan.dry_run_summary(sizes, delete=options.delete, is_readable=not unread)
    directories = [name for name, is_directory in source.items() if is_directory and not target.get(name)]
    free, blocked = plan.split_at_type_conflicts([*directories, *uploads])
    with progress_reporter(options.progress, top) as report:
        upload = _Upload(client, top, tree, plan, stored, options, report, handle_error)
        await upload.create_top()
        sizes = await upload.send(free) | dict.fromkeys(same_bytes, 0)
        replaced = [] if unread else plan.type_conflicts
        if replaced:
            await remove_type_conflicts(client, plan, stored, top)
            sizes |= await upload.send(blocked)
    for name in modes.keys() & sizes.keys():
        await client.set_metadata(paths.join(top, name), modes[name])
    # After a read error, a file that seems extra may still exist in the source.
    if not options.delete or unread:
        return plan.summary(sizes, replaced, plan.extra if options.delete else ())
    return plan.summary(sizes, replaced + await remove_remote_entries(client, [stored[n] for n in plan.extra], top))


@dataclass
class _Upload:
    """Sends entries of a scanned tree to the directory ``top``."""

    client: FileTransferMixin
    top: str
    tree: transfer.ScannedLocalTree
    plan: OneWaySyncPlan
    stored: RemoteEntries
    options: SyncOptions
    report: ProgressCallback | None
    on_error: OnError

    async def create_top(self) -> None:
        if not self.stored:
            await self._create_restricted_directories([self.top])
        if self.top != paths.ROOT:
            await self.client.mkdir(self.top, parents=True, exist_ok=True)

    async def _create_restricted_directories(self, wanted: Iterable[str]) -> None:
        known = self.tree.restricted_directories
        await tree_upload.create_directories(self.client, {path: known[path] for path in wanted if path in known})

    async def send(self, names: Iterable[str]) -> dict[str, int]:
        """Return the sizes of the uploaded files by name. With ``update``, a file that has changed in the store since
        the comparison is added to ``plan.newer`` instead."""
        wanted = {paths.join(self.top, name): name for name in names}
        files = [file for file in self.tree.files if file[1] in wanted]
        links = [link for link in self.tree.links if link[1] in wanted]
        empty = [path for path in self.tree.empty_directories if path in wanted]
        name_of = {local: wanted[path] for local, path, _ in (*files, *links)}
        conditions = {}
        if self.options.update:
            conditions = {path: unchanged_condition(self.stored.get(name)) for path, name in wanted.items()}

        def handle_error(local: Path, error: Exception) -> None:
            if isinstance(error, TARGET_CHANGED_ERRORS):
                self.plan.newer.append(name_of[local])
            elif transfer.is_local_file_error(error):
                self.on_error(local, error)
            else:
                raise error

        await self._create_restricted_directories(wanted)
        concurrency = self.options.concurrency
        sent = await self.client._send_files(
            files, empty, self.report, concurrency, "quorum", handle_error, metadata_for_stat, conditions=conditions
        )
        sent |= await tree_upload.upload_links(self.client, links, "quorum", handle_error, conditions)
        tree_upload.warn_about_followed_links(self.tree.followed_links, sent)
        return {wanted[path]: size for path, size in sent.items()}


def _compare_local_links(
    plan: OneWaySyncPlan, links: Mapping[str, transfer.LocalFile], stored: RemoteEntries, options: SyncOptions
) -> None:
    for name, (path, _, _) in links.items():
        entry = stored.get(name)
        is_same = entry is not None and link_matches_entry(path, entry)
        is_newer = False
        with suppress(OSError):  # the upload reports the error
            is_newer = entry is not None and entry_mtime_ns(entry) > path.lstat().st_mtime_ns
        plan.add_file(name, options, exists=entry is not None, is_same=is_same, is_newer=is_newer)


def link_matches_entry(path: Path, entry: TreeEntry) -> bool:
    """Return True if both are symbolic links, with the same target."""
    target = stored_links.read_link(path)
    if target is None or not stored_links.is_stored_link(entry):
        return False
    return entry.chunks == [(blake3(target).hexdigest(), len(target))]


async def _compare_local_files(
    plan: OneWaySyncPlan, files: Mapping[str, transfer.LocalFile], stored: RemoteEntries, options: SyncOptions
) -> tuple[dict[str, dict[str, str | None]], set[str]]:
    """Compare the local files with the store and add them to the plan. Return the metadata changes that fix the
    executable bit where an upload would not, and the names of the files that differ only in that bit."""
    modes: dict[str, dict[str, str | None]] = {}
    same_bytes: set[str] = set()

    async def compare(name: str) -> None:
        entry, (path, _, size) = stored.get(name), files[name]
        is_same = is_newer = False
        if entry is not None:
            with suppress(OSError):  # the upload reports the error
                found = os.stat(path)
                is_file, executable = entry.type == "file", bool(found.st_mode & stat_flags.S_IXUSR)
                is_same = is_file and entry.size == size and await to_thread(file_matches_chunks, path, entry.chunks)
                is_newer = not is_same and entry_mtime_ns(entry) > found.st_mtime_ns
                # An upload may narrow the mode, and the change must not undo that.
                uploaded = {} if is_same else metadata_for_upload(found.st_mode, entry.metadata)
                changes = execution_changes(entry.metadata | uploaded, executable=executable)
                if not is_file or not HAS_EXECUTABLE_BIT or stored_links.is_stored_link(entry):
                    changes = {}
                if changes and (is_same or not executable):
                    modes[name] = changes
                if changes and is_same:
                    same_bytes.add(name)
        is_same = is_same and name not in modes
        plan.add_file(name, options, exists=entry is not None, is_same=is_same, is_newer=is_newer)

    await transfer.for_each(files, compare, options.concurrency)
    return modes, same_bytes


def file_matches_chunks(path: Path, chunks: Iterable[tuple[str, int]]) -> bool:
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


async def remove_remote_entries(client: StoreCalls, entries: list[TreeEntry], top: str) -> list[str]:
    """Delete the entries that are unchanged since the listing, in batches. Return their paths relative to ``top``."""
    removed: list[str] = []
    step = limits.CLIENT_BUNDLE_FILES_MAX
    batches = [entries[at : at + step] for at in range(0, len(entries), step)]
    while batches:
        group = batches.pop()  # entries follow their directory in the list, so delete from the end
        transaction = Transaction()
        for entry in reversed(group):
            if entry.type == "directory":
                # Not recursive, so an entry that was created after the listing keeps its directory.
                transaction.rmdir(entry.path)
            else:
                transaction.remove(entry.path, if_match=entry.revision)
        try:
            await client._commit(transaction)
        except _ENTRY_CHANGED_ERRORS:
            # One changed entry fails the whole transaction. Split the batch until that entry is alone, and keep it.
            if len(group) > 1:
                batches += [group[: len(group) // 2], group[len(group) // 2 :]]
        else:
            removed += [paths.relative_to(entry.path, top) for entry in group]
    return removed


async def remove_type_conflicts(client: StoreCalls, plan: OneWaySyncPlan, stored: RemoteEntries, top: str) -> None:
    """Delete the entries that are in the way. One that has changed stays, so that writing its replacement fails."""
    _, blocked = plan.split_at_type_conflicts(sorted(stored))
    await remove_remote_entries(client, [stored[name] for name in blocked], top)


# Downloading


async def sync_from_store(
    client: FileTransferMixin, top: str, local: Path, options: SyncOptions, omissions: Omissions, holds: ReadHolds
) -> SyncSummary:
    validate_trash_days(options.trash_days)
    excluded = options.excluded.with_priority_patterns(temporary_files.internal_exclude_patterns(local))
    listed, revision = await list_remote_tree(
        client, top, revision=options.revision, excluded=excluded, omissions=omissions, holds=holds
    )
    is_source_readable = not omissions.errors
    target = LocalTarget(local, top, omissions)
    scan = _LocalScan()
    if options.delete:
        # Scan before the transfers, so that no file which appears during them is deleted.
        scan = await to_thread(_find_local_only_entries, local, listed, excluded)
    for name, error in scan.unreadable.items():
        target.omit(name, error)
    stats = await _stat_local_entries(target, listed, dry_run=options.dry_run)
    stored = {name: entry for name, entry in listed.items() if not target.is_omitted(name)}
    existing = {name: stat_flags.S_ISDIR(found.st_mode) for name, found in stats.items()}
    plan = plan_from_path_differences(is_directory_by_path(stored), existing, hidden=scan.hidden)
    plan.extra = [*scan.extra]
    files = {name: entry for name, entry in stored.items() if entry.type == "file"}
    await _compare_stored_files(plan, target, files, stats, options)
    linked = await to_thread(symlinks.map_paths_to_first_symlink, local, stored) if options.delete else {}
    unlinked = _plan_symlink_replacement(plan, local, linked, stored, stats)
    local_files = [name for name in existing if not existing[name]]
    local_files += [name for name, entry in scan.extra.items() if entry.fingerprint]
    plan.validate(options, is_directory_by_path(listed), local_files, is_readable=is_source_readable)
    sizes = {name: files[name].size for name in (*plan.added, *plan.changed)}
    if options.dry_run:
        return plan.dry_run_summary(sizes, delete=options.delete, is_readable=not omissions.errors)
    await target.create_top(client, at=revision)
    keeper = await to_thread(NewerFileKeeper, local, stats, options.trash_days)
    await run_in_thread(keeper.delete_expired_files)
    displaced = _DisplacedEntries(target)

    def displace(name: str) -> None:
        if name in stats and stats[name].st_mtime_ns > entry_mtime_ns(stored[name]):
            keeper.keep(name, follows_link=False)
        if os.path.lexists(target.path_of(name)):  # on a file system without hard links, it is only in the trash now
            displaced.move_aside(name)

    try:
        await target.try_each(plan.type_conflicts + unlinked, displace)
        linked = {name: link for name, link in linked.items() if symlinks.is_symlink_or_junction(local / link)}
        await target.create_directories({name: entry for name, entry in stored.items() if name not in linked})
        needed = {name: files[name] for name in sizes if not target.is_omitted(name)}
        for name in await _download_files(client, target, needed, stats, keeper, options, revision):
            plan.newer.append(name)
            del sizes[name], files[name]
    finally:
        await run_in_thread(displaced.put_back_unless_replaced)
        trash = await run_in_thread(keeper.flush)
    sizes = {name: size for name, size in sizes.items() if not target.is_omitted(name)}
    executables = [name for name, entry in files.items() if is_executable(entry.metadata) and name not in linked]
    await target.try_each(executables, lambda name: _make_executable(target.path_of(name), files[name]))
    await target.remove_abandoned_downloads(listed)
    if omissions.errors:  # an extra file may be the only copy of one that was left out
        return replace(plan.summary(sizes, (), [*scan.extra, *displaced.new_names.values()]), trash=trash)
    # Also if nothing has changed: a killed run may have left names unflushed.
    await run_in_thread(durability.flush_directories, map(target.path_of, ["", *stored.keys() - files.keys()]))
    replaced = (await target.try_each(displaced.new_names, displaced.delete)).keys() & plan.type_conflicts
    removed = await target.try_each(reversed(scan.extra), lambda name: scan.extra[name].remove_if_unchanged())
    await run_in_thread(durability.flush_directories, [(local / n).parent for n in (*removed, *displaced.new_names)])
    summary = plan.summary(sizes, [*replaced, *(name for name, is_removed in removed.items() if is_removed)])
    return replace(summary, trash=trash)


async def _compare_stored_files(
    plan: OneWaySyncPlan,
    target: LocalTarget,
    files: RemoteEntries,
    stats: Mapping[str, os.stat_result],
    options: SyncOptions,
) -> None:
    async def compare(name: str) -> None:
        found, entry = stats.get(name), files[name]
        with target.omissions.if_download_fails(entry.path):
            if stored_links.is_stored_link(entry):
                is_same = found is not None and link_matches_entry(target.path_of(name), entry)
            else:
                is_same = found is not None and stat_flags.S_ISREG(found.st_mode) and found.st_size == entry.size
                is_same = is_same and await to_thread(file_matches_chunks, target.path_of(name), entry.chunks)
            is_newer = found is not None and found.st_mtime_ns > entry_mtime_ns(entry)
            plan.add_file(name, options, exists=found is not None, is_same=is_same, is_newer=is_newer)

    await transfer.for_each(files, compare, options.concurrency)


async def _stat_local_entries(
    target: LocalTarget, stored: RemoteEntries, *, dry_run: bool
) -> dict[str, os.stat_result]:
    """Return the state of the entries that exist locally, and omit those that cannot be synced."""
    unfollowed: set[str] = set()

    def stat(name: str) -> os.stat_result | None:
        path = target.path_of(name)
        if unfollowed and not unfollowed.isdisjoint(ancestor_paths(name)):
            return None
        try:
            found = os.lstat(path)
            if stat_flags.S_ISLNK(found.st_mode):
                if stored_links.is_stored_link(stored[name]) or stored_links.is_created_link(path):
                    unfollowed.add(name)
                    return found
                found = os.stat(path)
        except FileNotFoundError, NotADirectoryError:
            return None
        if not (stat_flags.S_ISREG(found.st_mode) or stat_flags.S_ISDIR(found.st_mode)):
            raise InvalidRequest(f"{target.path_of(name)} is neither a file nor a directory")
        return found

    stats = await target.try_each(stored, stat)
    if not dry_run:  # the check creates a temporary directory
        await target.omit_colliding_names(stats)
    return {name: found for name, found in stats.items() if found is not None and not target.is_omitted(name)}


def _plan_symlink_replacement(
    plan: OneWaySyncPlan, local: Path, linked: Mapping[str, str], stored: RemoteEntries, existing: Container[str]
) -> list[str]:
    """Adjust a plan so that it never writes through the symbolic links in ``linked``, and return the links that files
    will replace. A link to a directory is replaced with a real directory."""
    missing = [name for name, entry in stored.items() if entry.type == "directory" and name not in existing]
    touched = {linked[name] for name in (*plan.added, *plan.changed, *plan.type_conflicts, *missing) if name in linked}
    directories = {link for link in touched if stored[link].type == "directory"}
    below_links = {name for name, link in linked.items() if link in directories}
    files = {name for name in below_links if stored[name].type == "file"}
    plan.unchanged -= len(files.difference(plan.added, plan.changed, plan.newer))
    plan.added = [*files.union(plan.added)]
    plan.changed = [name for name in plan.changed if name not in files]
    plan.newer = [name for name in plan.newer if name not in files]
    plan.type_conflicts = [name for name in plan.type_conflicts if name not in below_links] + sorted(directories)
    return sorted(touched.difference(plan.type_conflicts))


async def _download_files(
    client: FileTransferMixin,
    target: LocalTarget,
    files: RemoteEntries,
    compared: Mapping[str, os.stat_result],
    keeper: NewerFileKeeper,
    options: SyncOptions,
    revision: StoreRevision,
) -> list[str]:
    """Download the large files one at a time, each in concurrent chunks, and then all other files. Return those that
    ``update`` has skipped, because they were written since the comparison."""
    guard = LocalUpdateGuard({target.path_of(name): compared[name] for name in files.keys() & compared.keys()})
    names = {target.path_of(name): name for name in files}

    def may_replace(path: Path) -> bool:
        is_as_compared = guard.may_replace(path)
        if options.update:
            return is_as_compared
        name = names[path]
        is_newer = name in compared and compared[name].st_mtime_ns > entry_mtime_ns(files[name])
        if is_newer or not is_as_compared:
            keeper.keep(name, follows_link=not stored_links.is_stored_link(files[name]))
        return True

    links = {entry.path: entry.size for entry in files.values() if stored_links.is_stored_link(entry)}
    sizes = {entry.path: entry.size for entry in files.values() if entry.path not in links}
    times = {entry.path: entry_mtime_ns(entry) for entry in files.values()}
    with progress_reporter(options.progress, target.top) as report:
        tally = Tally(report, sum(sizes.values()), len(sizes))
        for name, entry in files.items():
            if sys.platform != "win32" and sizes.get(entry.path, 0) >= limits.CLIENT_COMPARED_BYTES_MIN:
                from raftfs.client.synchronization import delta_download  # Windows cannot replace a file that is open

                on_bytes = tally.progress_callback_for_file(entry.path)
                with target.omissions.if_download_fails(entry.path):
                    if await delta_download.download_delta(
                        client, entry, target.path_of(name), revision, on_bytes, times[entry.path], may_replace
                    ):
                        tally.add(entry.path, 0, 1)
                        del sizes[entry.path]
                if target.is_omitted(name):
                    del sizes[entry.path]
        await client._fetch_files(
            sizes,
            target.path_for_stored,
            tally,
            options.concurrency,
            revision=revision,
            changed_ns=times,
            omissions=target.omissions,
            may_replace=may_replace,
        )
    await target.download_links(client, links, may_replace, at=revision)
    return [name for name in files if options.update and target.path_of(name) in guard.changed]


class _LocalOnlyEntry(NamedTuple):
    """A local file or directory that is not in the store, with its state at the time of the scan."""

    path: Path
    fingerprint: tuple[int, int, int] | None  # None for a directory

    def remove_if_unchanged(self) -> bool:
        """Delete an unchanged file or an empty directory, and return whether it is gone. Raises OSError."""
        with suppress(FileNotFoundError, NotADirectoryError):
            if self.fingerprint is None:
                if os.listdir(self.path):
                    return False
                self.path.rmdir()
            elif _file_fingerprint(self.path) == self.fingerprint:
                self.path.unlink()
            else:
                return False
        return True


@dataclass
class _LocalScan:
    """The entries of a local directory that are not in the store, by relative path."""

    extra: dict[str, _LocalOnlyEntry] = field(default_factory=dict)  # directories precede their entries
    hidden: set[str] = field(default_factory=set)  # excluded
    unreadable: dict[str, OSError] = field(default_factory=dict)


def _find_local_only_entries(top: Path, stored: Collection[str], excluded: ExcludeRules | None = None) -> _LocalScan:
    """Scan ``top``. Symbolic links are not followed. Names that the local file system treats as equal count as equal.

    Sockets, broken links and other entries that the store cannot hold are omitted: they were never uploaded, so they
    may exist only locally. Raises OSError if ``top`` itself is unreadable.
    """
    scan = _LocalScan()
    found: dict[str, _LocalOnlyEntry] = {}
    listed: set[str] = set()
    pending = os.listdir(top) if top.is_dir() else []
    while pending:
        name = pending.pop()
        path = top / name
        try:
            paths.normalize(name)
            if excluded and excluded.excludes_local_path(path, top):
                scan.hidden.add(name)
                continue
            listed.add(name)
            is_directory = stat_flags.S_ISDIR(path.lstat().st_mode) and not symlinks.is_symlink_or_junction(path)
            if is_directory:
                pending += [f"{name}/{child}" for child in os.listdir(path)]
            if name not in stored and (
                os.path.isfile(path) or os.path.isdir(path) or stored_links.is_created_link(path)
            ):
                found[name] = _LocalOnlyEntry(path, None if is_directory else _file_fingerprint(path))
        except InvalidPath, FileNotFoundError:
            continue
        except OSError as error:
            scan.unreadable[name] = error
    for above in {above for name in scan.hidden for above in ancestor_paths(name)}:
        found.pop(above, None)
    others = {local_names.casefold_name(name): top / name for name in stored if name not in listed}
    for name, entry in sorted(found.items()):
        if not _is_same_file(entry.path, others.get(local_names.casefold_name(name))):
            scan.extra[name] = entry
    return scan


def _is_same_file(path: Path, other: Path | None) -> bool:
    with suppress(FileNotFoundError, NotADirectoryError):
        return other is not None and os.path.samestat(os.lstat(path), os.lstat(other))
    return False


def _file_fingerprint(path: str | Path) -> tuple[int, int, int]:
    found = os.lstat(path)
    return found.st_ino, found.st_size, found.st_mtime_ns


class _DisplacedEntries:
    """Local entries that a rename cannot replace, such as a directory where the store has a file. They wait under other
    names until the downloads are durable. After a crash, the next run finds them as extra entries."""

    def __init__(self, target: LocalTarget) -> None:
        self._target = target
        self.new_names: dict[str, str] = {}

    def move_aside(self, name: str) -> None:
        path = self._target.path_of(name)
        _list_for_deletion(path)  # fail before anything changes
        aside = path.with_name(f"{path.name[:50]}.replaced-{secrets.token_hex(4)}")
        path.rename(aside)
        self.new_names[name] = aside.relative_to(self._target.path).as_posix()

    def put_back_unless_replaced(self) -> None:
        for name, new_name in list(self.new_names.items()):
            if not os.path.lexists(self._target.path_of(name)):
                with suppress(OSError):
                    (self._target.path / new_name).rename(self._target.path_of(name))
                    del self.new_names[name]

    def delete(self, name: str) -> None:
        for entry in _list_for_deletion(self._target.path / self.new_names[name]):
            entry.remove_if_unchanged()


def _list_for_deletion(path: Path) -> list[_LocalOnlyEntry]:
    """Return the entries at and below a path, each before its directory. Entries that the store cannot hold are never
    deleted, so a directory that contains any raises OSError."""
    if symlinks.is_symlink_or_junction(path) or not path.is_dir():
        return [_LocalOnlyEntry(path, _file_fingerprint(path))]
    scan = _find_local_only_entries(path, ())
    if scan.unreadable:
        raise next(iter(scan.unreadable.values()))
    entries = [*reversed(scan.extra.values()), _LocalOnlyEntry(path, None)]
    for entry in scan.extra.values():
        if not os.access(entry.path.parent, os.W_OK, effective_ids=os.access in os.supports_effective_ids):
            raise OSError(errno.EACCES, os.strerror(errno.EACCES), str(entry.path))
    if sum(len(os.listdir(entry.path)) for entry in entries if entry.fingerprint is None) > len(scan.extra):
        raise OSError(errno.ENOTEMPTY, os.strerror(errno.ENOTEMPTY), str(path))
    return entries


def _make_executable(path: Path, entry: TreeEntry) -> None:
    """Make a file executable for the users who can read it, and may execute the stored file."""
    if not HAS_EXECUTABLE_BIT or stored_links.is_stored_link(entry) or stored_links.is_created_link(path):
        return
    mode = stat_flags.S_IMODE(path.stat().st_mode)
    if not mode & stat_flags.S_IXUSR:
        path.chmod(mode | (mode & 0o444) >> 2 & (read_attributes(entry.metadata).mode or 0))
