"""Groups the source's events into batches, each of which the target applies in one transaction.

Renames, copies and removals are *moves*, which the target repeats. Any other change marks a path *dirty*, to be copied
from the source. An event starts a new batch if it has to read a part of the target that the batch changes, or if it
replaces a version that the batch creates, which would then be missing from the target's history.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from typing import Final, NamedTuple

from raftfs import limits, paths
from raftfs.errors import InvalidRequest
from raftfs.models import Change, WatchEvent
from raftfs.paths import StorePath

_ITEMS_MAX: Final = limits.TRANSACTION_OPERATIONS_MAX // 2  # a directory with metadata takes two operations
_BYTES_MAX: Final = 256 * 1024**2  # so that the marker advances while large files are transferred
_SENT_AGAIN_BYTES_MAX: Final = 1024 * 1024
"""Files up to this size are sent again if repeating their rename or copy would need a separate transaction."""
_MOVES: Final = frozenset({"renamed", "copied", "removed"})
OF_ONE_ENTRY: Final = frozenset({"created", "modified", "metadata"})


def is_followed(path: str, tops: Sequence[str]) -> bool:
    return any(paths.is_inside(path, top) for top in tops)


def outermost(named: Iterable[str]) -> list[str]:
    wanted = set(named)
    return sorted(path for path in wanted if wanted.isdisjoint(paths.above(path)))


def choose_tops(tops: Iterable[StorePath]) -> list[str]:
    """Return the paths to replicate in the form that a marker stores. Raises InvalidRequest."""
    found = outermost(map(paths.normalize, tops))
    if not 1 <= len(found) <= limits.FOLLOWED_PATHS_MAX:
        raise InvalidRequest(f"specify 1 to {limits.FOLLOWED_PATHS_MAX} paths to replicate, not {len(found)}")
    return found


def followed_changes(event: WatchEvent, tops: Sequence[str]) -> list[Change]:
    """Return the changes of an event that affect ``roots``. A "reset" change marks a subtree that must be compared."""
    found = []
    for change in event.changes:
        is_plain = change.change in OF_ONE_ENTRY or change.change == "removed" or change.source is not None
        if is_plain and all(is_followed(path, tops) for path in _named(change)):
            found.append(change)
        elif change.change not in OF_ONE_ENTRY:
            for path in changed_paths(change):
                inside = [path] if is_followed(path, tops) else [top for top in tops if paths.is_inside(top, path)]
                found += (Change(change="reset", path=one) for one in inside)
    return found


def changed_paths(change: Change) -> list[str]:
    """Return the paths whose entries a change modifies, including the old path of a rename."""
    return _named(change) if change.change == "renamed" else [change.path]


def is_worth_moving(change: Change) -> bool:
    """Return True for a rename or copy of a directory or a large file."""
    return change.source is not None and (change.type == "directory" or (change.size or 0) > _SENT_AGAIN_BYTES_MAX)


def _named(change: Change) -> list[str]:
    return [change.path] if change.source is None else [change.source, change.path]


class Dirty(NamedTuple):
    """A path whose state at ``revision`` must be copied from the source. ``kind`` is "created" (the target has no entry
    there), "modified", "metadata", or "tree" (the whole subtree may differ). ``last`` is its latest change."""

    kind: str
    revision: int
    last: Change

    @property
    def is_small_write(self) -> bool:
        is_small = self.last.type == "file" and (self.last.size or 0) <= limits.INLINE_BYTES_MAX
        return is_small and self.kind in ("created", "modified")


class _Paths:
    """A set of paths with fast checks for a member at, above or below a given path."""

    def __init__(self) -> None:
        self._own, self._above = set[str](), set[str]()

    def add(self, path: str) -> None:
        self._own.add(path)
        self._above.update(paths.above(path))

    def covers(self, path: str) -> bool:
        return path in self._own or not self._own.isdisjoint(paths.above(path))

    def reaches_into(self, path: str) -> bool:
        return path in self._own or path in self._above


class Batch:
    """The changes of consecutive events, in order, as ``items``. ``is_entangled`` is True if the batch has a single
    event whose changes depend on each other in a way that one transaction cannot repeat.

    ``upcoming`` counts the known future changes of each path. A version that is followed by more changes than the
    target retains (``retained``) need not appear in the target's history.
    """

    def __init__(self, later: Counter[str], kept: int) -> None:
        self._later, self._kept = later, kept
        self.items: list[Change | Dirty] = []
        self.changes: list[Change] = []  # as they appear in the events
        self.last: WatchEvent | None = None
        self.is_tangled = False
        self._bytes = 0
        self._open: dict[str, int] = {}  # dirty path that no later move affects → its index in ``items``
        self._touched, self._moved = _Paths(), _Paths()  # all changed paths; the paths of moves and trees

    def add(self, event: WatchEvent, changes: Sequence[Change]) -> bool:
        """Add the next event's changes. Return False if they need a new batch; this one is then unchanged and final."""
        is_full = len(self.items) + len(changes) > _ITEMS_MAX or self._bytes >= _BYTES_MAX or self.is_tangled
        if self.last is not None and is_full:
            return False
        length, replaced = len(self.items), dict[int, Change | Dirty]()
        read = _Paths()  # paths that will be read in their state after this event
        if not all(self._add(change, event.revision, read, replaced) for change in changes):
            del self.items[length:]
            for place, item in replaced.items():
                self.items[place : place + 1] = [item] * (place < length)
            if self.last is not None:
                return False
            self._add_as_trees(event.revision, changes)
        self.changes += changes
        self.last = event
        return True

    def _add(self, change: Change, revision: int, read: _Paths, replaced: dict[int, Change | Dirty]) -> bool:
        path, may_lose = change.path, self._later[change.path] > self._kept
        if change.change in _MOVES:
            if any(read.reaches_into(one) or read.covers(one) for one in _named(change)):
                return False
            ends = change.change == "removed" or change.replaced
            if ends and not may_lose and (self._touched.reaches_into(path) or self._moved.covers(path)):
                return False
            self._append(change, _named(change))
            if (change.change, change.type) == ("copied", "directory"):  # a transaction may copy only so many entries
                self._bytes = _BYTES_MAX
            return True
        kind = change.change if change.change in OF_ONE_ENTRY else "tree"
        dirty = Dirty(kind, revision, change)
        read.add(path)
        if kind != "tree" and (place := self._open.get(path)) is not None:
            earlier = replaced.setdefault(place, self.items[place])
            assert isinstance(earlier, Dirty)
            self.items[place] = dirty if earlier.kind == "metadata" else dirty._replace(kind=earlier.kind)
            is_version = kind == "modified" and earlier.kind != "metadata" and earlier.revision != revision
            return may_lose or not is_version
        is_changed = self._moved.covers(path) or (kind == "tree" and self._touched.reaches_into(path))
        if kind != "created" and is_changed and not (may_lose and dirty.is_small_write):
            return False
        self._append(dirty, [path] * (kind == "tree"))
        return True

    def _append(self, item: Change | Dirty, moved: Sequence[str]) -> None:
        """Append an item to the batch. ``moved`` lists the subtrees in which the item may change anything."""
        for path in moved:
            if self._touched.reaches_into(path):
                self._open = {one: at for one, at in self._open.items() if not paths.is_inside(one, path)}
            self._moved.add(path)
            self._touched.add(path)
        if isinstance(item, Dirty) and not moved:
            self._open[item.last.path] = len(self.items)
            self._touched.add(item.last.path)
            self._bytes += (item.last.size or 0) * (item.kind != "metadata")
        self.items.append(item)

    def _add_as_trees(self, revision: int, changes: Sequence[Change]) -> None:
        """Replace the batch's only event by a comparison of its paths, or mark it entangled if it has large moves."""
        self.is_tangled = any(map(is_worth_moving, changes))
        self._bytes = _BYTES_MAX
        named = outermost(path for change in changes for path in changed_paths(change))
        self.items = [Dirty("tree", revision, Change(change="reset", path=path)) for path in named]


def make_batches(events: Sequence[WatchEvent], tops: Sequence[str], kept: int, stops: set[int]) -> Iterator[Batch]:
    """Yield the events as batches, ending one at each revision in ``stops``. For ``retained``, see ``EventBatch``."""
    followed = [followed_changes(event, tops) for event in events]
    later = Counter(change.path for changes in followed for change in changes)
    batch = Batch(later, kept)
    for event, changes in zip(events, followed, strict=True):
        if (batch.last is not None and batch.last.revision in stops) or not batch.add(event, changes):
            yield batch
            batch = Batch(later, kept)
            batch.add(event, changes)
        later.subtract(change.path for change in changes)
    if batch.last is not None:
        yield batch
