"""Keeps the stored versions of open files from being pruned.

A current version cannot be pruned, so it needs no read hold. The watch reports when a version is superseded, and the
read window leaves time to hold it then, at the last revision that had it. Unchanged files therefore cost no requests.

Versions are tracked by their paths in the watch's events. The inode table cannot tell those: local calls and lookups
change it before the watch reports why.
"""

from typing import Final, NamedTuple

from raftfs.client.http.read_holds import ReadHolds
from raftfs.common import paths
from raftfs.common.revisions import StoreRevision
from raftfs.interfaces.mount.cache.inode_table import InodeTable
from raftfs.interfaces.mount.cache.inodes import Inode
from raftfs.interfaces.mount.store_client import MountClient
from raftfs.models import Change, WatchEvent

HELD_IN_ADVANCE_MAX: Final = 16
"""This many current versions are held anyway, because a cluster whose history is turned off has no read window."""

_SUPERSEDED_DELAY_S: Final = 0.2  # after a change in place, the file has moved on to its new version by then


class Address(NamedTuple):
    """A path, and a revision of the store at which it had a certain version."""

    path: str
    revision: StoreRevision


class OpenVersion:
    """The stored version of one open file."""

    __slots__ = ("address", "holds")

    def __init__(self, address: Address) -> None:
        self.address = address  # the latest known one; events up to its revision do not concern this version
        self.holds: dict[Address, ReadHolds] = {}  # by ascending revision


class OpenVersions:
    def __init__(self, store: MountClient, tree: InodeTable) -> None:
        self._store = store
        self._tree = tree
        self._current: dict[str, set[OpenVersion]] = {}  # by path; the watch has reported no change of these
        self._held_in_advance: set[OpenVersion] = set()

    def open(self, node: Inode) -> OpenVersion:
        """Protect the inode's present version until ``close``."""
        address = self._find_watched_address(node)
        version = OpenVersion(address or Address(node.entry.path, node.observed.revision))
        if node.observed.revision == 0 or node.entry.size == 0:  # the store has no data of it
            return version
        self._track(version)
        if address is None:
            self._hold(version, version.address, self._store._new_holds())
        elif len(self._held_in_advance) < HELD_IN_ADVANCE_MAX:
            self._held_in_advance.add(version)
            self._hold(version, version.address, self._store._new_holds())
        return version

    def close(self, version: OpenVersion) -> None:
        self._untrack(version)
        self._held_in_advance.discard(version)
        for holds in version.holds.values():
            holds.release()
        version.holds.clear()

    def _find_watched_address(self, node: Inode) -> Address | None:
        """Return an address after which the watch has yet to report all changes, or None if none is known."""
        if self._store.pinned_revision is not None:
            return None
        if node.observed.revision >= self._tree.applied_revision:
            return Address(node.entry.path, node.observed.revision)
        path = self._tree.path(node)
        if path is None or not node.is_current:
            return None
        moved_revision = max(each.moved_revision for each in self._tree.with_ancestors(node))
        return Address(path, max(moved_revision, self._tree.applied_revision))

    def apply_event(self, event: WatchEvent, since: StoreRevision) -> None:
        """Follow renames, and hold the versions that an event supersedes. ``since``: the watch's position before it."""
        if not self._current:
            return
        renamed_from: dict[OpenVersion, str] = {}
        for change in event.changes:
            for version in self._find_affected(change.path, change, event):
                self._untrack(version)
                path = renamed_from.get(version, version.address.path)
                last = Address(path, max(since, version.address.revision))
                self._hold(version, last, ReadHolds(self._store._transport, delay_s=_SUPERSEDED_DELAY_S))
            if change.change == "renamed" and change.source is not None:
                for version in self._find_affected(change.source, change, event):
                    self._untrack(version)
                    renamed_from.setdefault(version, version.address.path)
                    path = change.path + version.address.path.removeprefix(change.source)
                    version.address = version.address._replace(path=path)
                    self._track(version)
        for version in renamed_from:  # only now, because later changes of the same event still concern it
            version.address = version.address._replace(revision=event.revision)

    def _find_affected(self, top: str, change: Change, event: WatchEvent) -> list[OpenVersion]:
        if change.type == "file" or change.change in ("created", "metadata"):
            affected = [top] if top in self._current else []
        else:
            affected = [path for path in self._current if paths.is_inside(path, top)]
        return [one for path in affected for one in self._current[path] if one.address.revision < event.revision]

    def _hold(self, version: OpenVersion, address: Address, holds: ReadHolds) -> None:
        holds.add(address.path, address.revision)
        version.holds[address] = holds

    def _track(self, version: OpenVersion) -> None:
        self._current.setdefault(version.address.path, set()).add(version)

    def _untrack(self, version: OpenVersion) -> None:
        versions = self._current.get(version.address.path, set())
        versions.discard(version)
        if not versions:
            self._current.pop(version.address.path, None)
