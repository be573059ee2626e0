"""Compares both sides with the sync record and plans an action for each file and directory. Modifies neither side."""

import itertools
import os
import platform
import time
from dataclasses import dataclass, field
from enum import Enum
from typing import Final

from raftfs.client.api import transfer
from raftfs.client.local.names import ancestor_paths
from raftfs.client.local.stored_links import is_stored_link
from raftfs.client.synchronization.local_sync import RemoteEntries, entry_mtime_ns, file_matches_chunks
from raftfs.client.synchronization.two_way.folder import LocalSyncTree, fingerprint_unless_recent
from raftfs.client.synchronization.two_way.record import (
    EXECUTABLE_MARK,
    SyncedFile,
    SyncRecord,
    digest_of,
    whole_file_digest,
    without_executable_mark,
)
from raftfs.client.threads import to_thread
from raftfs.common import paths
from raftfs.common.disk.file_attributes import is_executable

_PAGE_BYTES: Final = 4096


class SyncAction(Enum):
    NOTHING = "both sides have the same"
    FETCH = "the store has changed it"
    SEND = "this machine has changed it"
    REMOVE_HERE = "the store has removed it"
    REMOVE_THERE = "this machine has removed it"
    KEEP_BOTH = "both have changed it"


def decide(*, local: bool, remote: bool, local_changed: bool, remote_changed: bool, known: bool) -> SyncAction:
    """Return the action for a file that differs between the sides. ``local`` and ``remote`` say where it exists,
    ``known`` whether the last run recorded it, and ``*_changed`` whether it differs from that record."""
    if local and remote:
        if known and not local_changed:
            return SyncAction.FETCH
        return SyncAction.SEND if known and not remote_changed else SyncAction.KEEP_BOTH
    if local:
        return SyncAction.REMOVE_HERE if known and not local_changed else SyncAction.SEND
    if remote:
        return SyncAction.REMOVE_THERE if known and not remote_changed else SyncAction.FETCH
    return SyncAction.NOTHING


@dataclass
class SideChanges:
    """The changes that a run plans for one side, and their results."""

    transfers: set[str] = field(default_factory=set)  # files that this side is to receive, and that were not tried yet
    removals: set[str] = field(default_factory=set)  # files and directories to delete, likewise
    moves: dict[str, str] = field(default_factory=dict)  # maps a file of this side to a transfer with the same content
    spared: set[str] = field(default_factory=set)  # removals that may be the old name of an unreadable file
    arrived: set[str] = field(default_factory=set)
    moved: dict[str, str] = field(default_factory=dict)  # the moves by which files have arrived
    removed: set[str] = field(default_factory=set)
    missed: dict[str, Exception | None] = field(default_factory=dict)  # failed transfers; None: it changed meanwhile

    def needed_sources(self) -> set[str]:
        """Return the files that must be neither deleted nor replaced yet."""
        return {source for source, target in self.moves.items() if target not in self.arrived}

    def assume_success(self) -> None:
        """Mark everything as done, for a dry run."""
        self.arrived |= self.transfers
        self.transfers.clear()
        self.removed |= self.removals - self.spared
        self.removals &= self.spared
        self.moved = self.moves


class TwoWaySyncPlan:
    """The actions of one two-way sync run. Names are relative to the sync roots. While applying the plan, the run
    updates ``local``, ``remote_files`` and ``remote_dirs``, and the progress in ``here`` and ``there``."""

    def __init__(self, local: LocalSyncTree, stored: RemoteEntries, record: SyncRecord) -> None:
        self.local, self.stored, self.record = local, stored, record
        self.remote_files = {name: entry for name, entry in stored.items() if entry.type == "file"}
        self.remote_dirs = stored.keys() - self.remote_files.keys()
        self.unchanged = 0
        self.here = SideChanges()
        self.there = SideChanges()
        self.uploads: Final = self.there.transfers
        self.downloads: Final = self.here.transfers
        self.remove_local: Final = self.here.removals
        self.remove_remote: Final = self.there.removals
        self.errors: dict[str, Exception | None] = {}  # like ``SideChanges.missed``, for all other operations
        self.emptied: set[str] = set()  # uploads that replace content with nothing
        self.partly_excluded_dirs: set[str] = set()  # in the store
        self.deleted_dirs: set[str] = set()  # deleted on one side, even if they must remain on the other
        self.rename_local: dict[str, str] = {}  # conflicts: maps the losing version's name to its new name
        self.rename_remote: dict[str, str] = {}
        self.blocked_by_links: set[str] = set()  # remote changes that would be written through a symbolic link
        self.deferred = set(local.vanished)
        self._conflict_names: set[str] = set()  # long names are shortened, and can then collide

    async def compute(self, concurrency: int) -> None:
        local = self.local
        await transfer.for_each(
            filter(local.is_readable, {*local.sizes, *self.remote_files}), self._plan_action_for_file, concurrency
        )
        self._plan_directory_removals()
        self._spare_possible_old_names()
        self._drop_actions_below_symlinks()
        self.plan_conflict_renames()

    async def _plan_action_for_file(self, name: str) -> None:
        local = self.local
        entry = self.remote_files.get(name)
        known = self.record.files.get(name)
        content = local.content_ids.get(name)
        local_changed = known is None or content != known.content_id or name in self.record.pending
        remote_changed = known is None or entry is None or entry.revision != known.revision
        if known is not None and known.content_id and entry is not None and not remote_changed:
            # After a rollback of the store, another version can have the same revision.
            remote_changed = whole_file_digest(entry) not in (None, known.digest)
        action = decide(
            local=content is not None,
            remote=entry is not None,
            local_changed=local_changed,
            remote_changed=remote_changed,
            known=known is not None,
        )
        if content is not None and entry is not None:
            is_changed = local_changed or remote_changed
            has_same_bytes = await self._compare_bytes(name) if is_changed else True
            if has_same_bytes is None:
                self.deferred.add(name)
                return
            if has_same_bytes:
                action = self._action_for_same_bytes(name, action if is_changed else SyncAction.NOTHING)
            else:
                action = self._action_for_different_bytes(name, action)
            if action is SyncAction.NOTHING:
                self.unchanged += 1
                fingerprint = fingerprint_unless_recent(local.fingerprints[name])
                self.record.record_synced_file(name, SyncedFile(entry.revision, content, fingerprint))
            elif action is not SyncAction.SEND and not remote_changed:
                del self.record.files[name]  # it was wrong, and would turn an interrupted repair into a deletion
            elif action is SyncAction.SEND and entry.size and not local.sizes[name]:
                self.emptied.add(name)
        for steps, actions in (
            (self.uploads, (SyncAction.SEND, SyncAction.KEEP_BOTH)),
            (self.downloads, (SyncAction.FETCH, SyncAction.KEEP_BOTH)),
            (self.remove_local, (SyncAction.REMOVE_HERE,)),
            (self.remove_remote, (SyncAction.REMOVE_THERE,)),
        ):
            if action in actions:
                steps.add(name)

    async def _compare_bytes(self, name: str) -> bool | None:
        """Return whether both sides have the same bytes, or None if the local file has changed since the scan."""
        local = self.local
        entry = self.remote_files[name]
        if entry.size != local.sizes[name]:
            return False
        if (digest := whole_file_digest(entry)) is not None or name in local.stored_links:
            return digest == digest_of(local.content_ids[name])
        try:
            is_same = await to_thread(file_matches_chunks, local.path / name, entry.chunks)
        except OSError:
            return None
        return None if is_same and not local.is_unchanged_since_scan(name) else is_same

    def _action_for_same_bytes(self, name: str, usual: SyncAction) -> SyncAction:
        entry = self.remote_files[name]
        content = self.local.content_ids[name]
        if name in self.local.stored_links:
            return SyncAction.NOTHING if is_stored_link(entry) else usual
        if is_stored_link(entry):  # releases up to 0.4.0 downloaded a link as a file that names its target
            return SyncAction.FETCH
        is_local_executable = content.endswith(EXECUTABLE_MARK)
        known = self.record.files.get(name)
        # Without a record, neither bit is a change. On some file systems, all files appear executable.
        if known is None or is_local_executable == is_executable(entry.metadata):
            return SyncAction.NOTHING
        if usual is not SyncAction.KEEP_BOTH:
            return usual
        if is_local_executable == known.content_id.endswith(EXECUTABLE_MARK):
            return SyncAction.FETCH
        return SyncAction.SEND

    def _action_for_different_bytes(self, name: str, usual: SyncAction) -> SyncAction:
        if usual is SyncAction.FETCH:
            return usual
        entry = self.remote_files[name]
        size = self.local.sizes[name]
        # A power cut takes the last pages of a file that was not flushed, and unlike an edit it leaves the mtime.
        if size < entry.size and not size % _PAGE_BYTES and self.local.mtime_ns(name) == entry_mtime_ns(entry):
            return SyncAction.KEEP_BOTH if size else SyncAction.FETCH
        if usual is SyncAction.SEND or self.record.is_merging:
            return usual
        if not size:  # there is nothing to keep
            return SyncAction.FETCH
        known = self.record.files.get(name)
        if known is None or name in self.record.pending:
            return usual
        # A side that has changed only the mode does not conflict with an edit.
        recorded = without_executable_mark(known.content_id)
        if without_executable_mark(self.local.content_ids[name]) == recorded:
            return SyncAction.FETCH
        return SyncAction.SEND if whole_file_digest(entry) == recorded else usual

    def _spare_possible_old_names(self) -> None:
        local = self.local
        sizes = {local.sizes[name] for name in local.unreadable & local.sizes.keys() if name not in self.record.files}
        files = self.remove_remote & self.remote_files.keys()
        self.there.spared = {name for name in files if self.remote_files[name].size in sizes}

    def _plan_directory_removals(self) -> None:
        """Plan the removal of directories that one side has deleted, unless they contain something to preserve."""
        local, remote, known = self.local.directories, self.remote_dirs, self.record.folders
        files = {*self.local.sizes, *self.remote_files, *self.local.unreadable} - self.remove_local - self.remove_remote
        staying = {above for name in files | ((local | remote) - known) for above in ancestor_paths(name)}
        self.deleted_dirs = {*filter(self.local.is_readable, (local ^ remote) & known - staying)}
        self.remove_local.update(self.deleted_dirs & local)
        self.remove_remote.update(self.deleted_dirs & remote)

    def _drop_actions_below_symlinks(self) -> None:
        """Drop the actions that would change files below a symbolic link to a directory. If the whole directory was
        deleted in the store, only the link is removed."""
        new_dirs = self.remote_dirs - self.local.directories - self.remove_remote
        for name in [*self.remove_local, *self.downloads, *new_dirs]:
            links = (self.local.links[above] for above in ancestor_paths(name) if above in self.local.links)
            if (link := next(links, None)) is None:
                continue
            if link not in self.remove_local:
                self.blocked_by_links.add(name)
            if name in self.downloads:
                self.uploads.discard(name)
            self.downloads.discard(name)
            self.remove_local.discard(name)

    def plan_conflict_renames(self) -> None:
        """Choose a new name for the losing side of each conflict. A file loses to a directory, and a local file to the
        store's. After a rollback of the store, whose version is then probably outdated, the older file loses
        instead."""
        local_dirs = self.local.directories - self.remove_local
        remote_dirs = self.remote_dirs - self.remove_remote
        for name in sorted({*self.uploads, *self.downloads} - self.rename_local.keys() - self.rename_remote.keys()):
            is_conflict = name in self.uploads and name in self.downloads
            if name in self.downloads and (
                name in local_dirs or (is_conflict and self._local_wins_after_rollback(name))
            ):
                self.rename_remote[name] = self.unused_name(name, "store")
            elif name in self.uploads and (is_conflict or name in remote_dirs):
                if self.local.link_ancestor(name) is None:
                    self.rename_local[name] = self.unused_name(name, platform.node().replace("/", "-")[:60])
                else:
                    self.uploads.remove(name)
                    self.blocked_by_links.add(name)

    def abandon_conflict(self, name: str, error: Exception | None) -> None:
        """Leave both versions as they are, because the losing one could not be renamed."""
        for changes in (self.here, self.there):
            changes.transfers.discard(name)
            changes.missed[name] = error

    def _local_wins_after_rollback(self, name: str) -> bool:
        return self.record.is_merging and self.local.mtime_ns(name) > entry_mtime_ns(self.remote_files[name])

    def unused_name(self, name: str, origin: str) -> str:
        """Return a name that is unused on both sides, such as ``report (anna-laptop 2026-12-22 14.30).txt``."""
        mark = f"{origin} {time.strftime('%Y-%m-%d %H.%M')}"
        for number in itertools.count(1):
            new = paths.with_name_suffix(name, mark if number == 1 else f"{mark} {number}")
            taken = (self.remote_files, self.remote_dirs, self._conflict_names, self.record.files)
            if not any(new in names for names in taken) and not os.path.lexists(self.local.path / new):
                break
        self._conflict_names.add(new)
        return new
