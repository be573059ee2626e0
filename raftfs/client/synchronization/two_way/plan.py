"""Compares both sides with the sync record and plans an action for each file and directory. Modifies neither side."""

from __future__ import annotations

import asyncio
import itertools
import os
import platform
import time
from collections.abc import Container
from enum import Enum

from raftfs import paths
from raftfs.client.api import transfer
from raftfs.client.synchronization.local_sync import Stored, changed_ns, has_chunks, parents_of
from raftfs.client.synchronization.two_way.folder import Folder, settled
from raftfs.client.synchronization.two_way.record import Known, Record, digest_of
from raftfs.disk.file_attributes import is_executable


class Turn(Enum):
    """The action that makes a file identical on both sides."""

    NOTHING = "both sides have the same"
    FETCH = "the store has changed it"
    SEND = "this machine has changed it"
    REMOVE_HERE = "the store has removed it"
    REMOVE_THERE = "this machine has removed it"
    KEEP_BOTH = "both have changed it"


def decide(*, here: bool, there: bool, changed_here: bool, changed_there: bool, known: bool) -> Turn:
    """Return the action for a file that differs between the sides. ``here`` and ``there`` say whether it exists locally
    and in the store, ``known`` whether the last run recorded it, and ``changed_*`` whether it differs from that
    record."""
    if here and there:
        if known and not changed_here:
            return Turn.FETCH
        return Turn.SEND if known and not changed_there else Turn.KEEP_BOTH
    if here:
        return Turn.REMOVE_HERE if known and not changed_here else Turn.SEND
    if there:
        return Turn.REMOVE_THERE if known and not changed_there else Turn.FETCH
    return Turn.NOTHING


class Plan:
    """The actions of one two-way sync run. Names are relative to the sync roots. While applying the plan, the run
    updates ``local``, ``remote_files`` and ``remote_dirs``, and drops the actions that it cannot perform."""

    def __init__(self, folder: Folder, stored: Stored, record: Record) -> None:
        self.folder, self.stored, self.record = folder, stored, record
        self.files = {name: entry for name, entry in stored.items() if entry.type == "file"}
        self.directories = stored.keys() - self.files.keys()
        self.unchanged = 0
        self.send: set[str] = set()
        self.fetch: set[str] = set()
        self.remove_here: set[str] = set()  # files and directories
        self.remove_there: set[str] = set()
        self.doomed: set[str] = set()  # deleted on one side, even if they must remain on the other
        self.rename_here: dict[str, str] = {}  # conflicts: maps the losing version's name to its new name
        self.rename_there: dict[str, str] = {}
        self.behind_links: set[str] = set()  # remote changes that would be written through a symbolic link
        self.late = set(folder.vanished)
        self._chosen: set[str] = set()  # long names are shortened, and can then collide

    async def make(self, concurrency: int) -> None:
        folder = self.folder
        await transfer.each(filter(folder.is_readable, {*folder.sizes, *self.files}), self._compare, concurrency)
        self._find_removed_directories()
        self._spare_link_targets()
        self.resolve_conflicts(folder.directories - self.remove_here, self.directories - self.remove_there)

    async def _compare(self, name: str) -> None:
        """Plan the action for a file that exists on at least one side."""
        folder, entry, known = self.folder, self.files.get(name), self.record.files.get(name)
        content = folder.contents.get(name)
        changed_here = known is None or content != known.content or name in self.record.pending
        changed_there = known is None or entry is None or entry.revision != known.revision
        if known is not None and known.content and entry is not None and not changed_there:
            changed_there = digest_of(entry) not in (None, known.digest)  # files of one transaction share a revision
        if content is not None and entry is not None:
            is_same = not changed_here and not changed_there
            is_alike = entry.size == folder.sizes[name] and is_executable(entry.metadata) == content.endswith("x")
            if is_alike and not is_same:
                try:
                    is_same = await asyncio.to_thread(has_chunks, folder.path / name, entry.chunks)
                except OSError:
                    self.late.add(name)
                    return
                if is_same and not folder.is_unchanged(name):  # ``content`` may be outdated
                    self.late.add(name)
                    return
            if is_same:
                self.unchanged += 1
                self.record.remember(name, Known(entry.revision, content, settled(folder.identities[name])))
                return
        turn = decide(
            here=content is not None, there=entry is not None, changed_here=changed_here, changed_there=changed_there,
            known=known is not None,
        )  # fmt: skip
        for steps, turns in (
            (self.send, (Turn.SEND, Turn.KEEP_BOTH)),
            (self.fetch, (Turn.FETCH, Turn.KEEP_BOTH)),
            (self.remove_here, (Turn.REMOVE_HERE,)),
            (self.remove_there, (Turn.REMOVE_THERE,)),
        ):
            if turn in turns:
                steps.add(name)

    def _find_removed_directories(self) -> None:
        """Plan the removal of directories that one side has deleted, unless they still contain something to
        preserve."""
        here, there, known = self.folder.directories, self.directories, self.record.folders
        files = {*self.folder.sizes, *self.files, *self.folder.unreadable} - self.remove_here - self.remove_there
        staying = {above for name in files | ((here | there) - known) for above in parents_of(name)}
        self.doomed = {*filter(self.folder.is_readable, (here ^ there) & known - staying)}
        self.remove_here |= self.doomed & here
        self.remove_there |= self.doomed & there

    def _spare_link_targets(self) -> None:
        """Drop the actions that would change files below a symbolic link to a directory. If the whole directory was
        deleted in the store, only the link is removed."""
        for name in [*self.remove_here, *self.fetch, *(self.directories - self.folder.directories - self.remove_there)]:
            links = (self.folder.links[above] for above in parents_of(name) if above in self.folder.links)
            if (link := next(links, None)) is None:
                continue
            if link not in self.remove_here:
                self.behind_links.add(name)
            if name in self.fetch:
                self.send.discard(name)
            self.fetch.discard(name)
            self.remove_here.discard(name)

    def resolve_conflicts(self, directories_here: Container[str], directories_there: Container[str]) -> None:
        """Resolve each conflict by choosing a new name for the loser. A file loses to a directory, and the local
        version to the store's. After a rollback, the store's version is likely outdated, so the newer version wins."""
        for name in sorted({*self.send, *self.fetch} - self.rename_here.keys() - self.rename_there.keys()):
            is_conflict = name in self.send and name in self.fetch
            if name in self.fetch and (name in directories_here or (is_conflict and self._is_newer_here(name))):
                self.rename_there[name] = self._other_name(name, "store")
            elif name in self.send and (is_conflict or name in directories_there):
                if self.folder.link_above(name) is None:
                    self.rename_here[name] = self._other_name(name, platform.node().replace("/", "-")[:60])
                else:
                    self.send.remove(name)
                    self.behind_links.add(name)

    def _is_newer_here(self, name: str) -> bool:
        return self.record.is_merging and self.folder.identities[name][3] > changed_ns(self.files[name])

    def _other_name(self, name: str, origin: str) -> str:
        """Return a name that is unused on both sides, such as ``report (anna-laptop 2026-12-22 14.30).txt``."""
        mark = f"{origin} {time.strftime('%Y-%m-%d %H.%M')}"
        for number in itertools.count(1):
            new = paths.with_note(name, mark if number == 1 else f"{mark} {number}")
            is_taken = new in self.files or new in self.directories or new in self._chosen or new in self.record.files
            if not is_taken and not os.path.lexists(self.folder.path / new):
                break
        self._chosen.add(new)
        return new
