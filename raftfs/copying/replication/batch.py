"""Groups the source's events into batches, each of which the target applies in one transaction.

Renames, copies and removals are *moves*, which the target repeats. Any other change marks a path *dirty*, to be copied
from the source. An event starts a new batch if it has to read a part of the target that the batch changes, or if it
replaces a version that the batch creates, which would then be missing from the target's history.
"""

from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from itertools import chain
from typing import Final, NamedTuple

from raftfs import limits
from raftfs.common import paths
from raftfs.common.buckets import NULL_ID
from raftfs.common.paths import StorePath
from raftfs.common.revisions import StoreRevision
from raftfs.errors import InvalidRequest
from raftfs.models import Change, WatchEvent

_BATCH_ITEMS_MAX: Final = limits.TRANSACTION_OPERATIONS_MAX // 2  # a directory with metadata takes two operations
_BATCH_BYTES_MAX: Final = 256 * 1024**2  # so that the marker advances while large files are transferred
_RESEND_BYTES_MAX: Final = 1024 * 1024
"""Files up to this size are sent again if repeating their rename or copy would need a separate transaction."""
_MOVE_KINDS: Final = frozenset({"renamed", "copied", "removed"})
SINGLE_ENTRY_KINDS: Final = frozenset({"created", "modified", "metadata"})


def is_replicated(path: str, roots: Sequence[str]) -> bool:
    return any(paths.is_inside(path, root) for root in roots)


def outermost_paths(candidates: Iterable[str]) -> list[str]:
    unique = set(candidates)
    return sorted(path for path in unique if unique.isdisjoint(paths.ancestors(path)))


def overlap(top: str, directories: Sequence[str]) -> list[str]:
    """Return the parts of a subtree that are in one of the ``directories``."""
    if is_replicated(top, directories):
        return [top]
    return [path for path in directories if paths.is_inside(path, top)]


def normalize_roots(roots: Iterable[StorePath]) -> list[str]:
    """Return the paths to replicate in the form that a marker stores. Raises InvalidRequest."""
    found = outermost_paths(map(paths.normalize, roots))
    if not 1 <= len(found) <= limits.FOLLOWED_PATHS_MAX:
        raise InvalidRequest(f"specify 1 to {limits.FOLLOWED_PATHS_MAX} paths to replicate, not {len(found)}")
    return found


def replicated_changes(event: WatchEvent, roots: Sequence[str]) -> list[Change]:
    """Return the changes of an event that affect ``roots``. A "reset" change marks a subtree that must be compared."""
    found = []
    for change in event.changes:
        is_repeatable = change.change in SINGLE_ENTRY_KINDS or change.change == "removed" or change.source is not None
        if is_repeatable and all(is_replicated(path, roots) for path in _involved_paths(change)):
            found.append(change)
        elif change.change not in SINGLE_ENTRY_KINDS:
            for path in changed_paths(change):
                found += (Change(change="reset", path=one, author=change.author) for one in overlap(path, roots))
    return found


def may_change_version_ids(change: Change) -> bool:
    """Return True if files get version IDs that the change does not list, provided that its bucket has versioning. A
    copy gets a new ID. A file that was written without versioning gets one when it is moved to another bucket."""
    if change.type != "directory" or change.source is None:
        return False
    return change.change == "copied" or paths.components(change.source)[0] != paths.components(change.path)[0]


def with_comparison_of_ids(event: WatchEvent, versioned: Sequence[str]) -> WatchEvent:
    """Have the directories compared in which the event ``may_change_version_ids``, within the buckets ``versioned``."""
    changes = []
    for change in event.changes:
        if not (may_change_version_ids(change) and is_replicated(change.path, versioned)):
            changes.append(change)
        elif change.change == "copied":  # the event lists no IDs, so the copy cannot be repeated
            changes.append(change.model_copy(update={"source": None}))
        else:  # most files keep their IDs, so the rename saves sending them
            changes += [change, Change(change="reset", path=change.path, author=change.author)]
    return event.model_copy(update={"changes": changes})


def changed_paths(change: Change) -> list[str]:
    """Return the paths whose entries a change modifies, including the old path of a rename."""
    return _involved_paths(change) if change.change == "renamed" else [change.path]


def is_large_rename_or_copy(change: Change) -> bool:
    """Return True if a change renames or copies a directory or a large file."""
    return change.source is not None and (change.type == "directory" or (change.size or 0) > _RESEND_BYTES_MAX)


def _involved_paths(change: Change) -> list[str]:
    return [change.path] if change.source is None else [change.source, change.path]


class Removers:
    """Attributes the removals that a comparison finds to the first change that can have removed the entry."""

    def __init__(self, changes: Iterable[Change] = ()) -> None:
        self._by_path: dict[str, Change] = {}
        for change in changes:
            self.add(change)

    def __len__(self) -> int:
        return len(self._by_path)

    def add(self, change: Change) -> None:
        is_destructive = change.change in ("removed", "reset") or change.replaced
        for path in changed_paths(change):
            if (is_destructive or path != change.path) and self._covering(path) is None:
                self._by_path[path] = change

    def removal_of(self, path: str) -> Change:
        """Return the removal of a path, with its author and the ID of its delete marker as far as they are known."""
        removal = Change(change="removed", path=path)
        if (cause := self._by_path.get(self._covering(path) or "")) is not None:
            removal.author = cause.author
            if cause.change in ("removed", "renamed"):
                removal.version_id = cause.version_id
        return removal

    def _covering(self, path: str) -> str | None:
        return max((one for one in (path, *paths.ancestors(path)) if one in self._by_path), key=len, default=None)


class DirtyPath(NamedTuple):
    """A path whose state at ``revision`` must be copied from the source. ``kind`` is "created" (the target has no entry
    there), "modified", "metadata", or "tree" (the whole subtree may differ). ``last`` is its latest change."""

    kind: str
    revision: StoreRevision
    last: Change

    @property
    def is_small_file_write(self) -> bool:
        is_small = self.last.type == "file" and (self.last.size or 0) <= limits.INLINE_BYTES_MAX
        return is_small and self.kind in ("created", "modified")


class _PathSet:
    """A set of paths with fast checks for a member at, above or below a given path."""

    def __init__(self) -> None:
        self._members, self._ancestors = set[str](), set[str]()

    def add(self, path: str) -> None:
        self._members.add(path)
        self._ancestors.update(paths.ancestors(path))

    def has_at_or_above(self, path: str) -> bool:
        return path in self._members or not self._members.isdisjoint(paths.ancestors(path))

    def has_at_or_below(self, path: str) -> bool:
        return path in self._members or path in self._ancestors


class EventBatch:
    """The changes of consecutive events, in order, as ``items``.

    ``is_entangled``: the batch has one event, whose interdependent changes a single transaction cannot replay.
    ``upcoming``: the number of known future changes of each path. ``retained``: the versions per file that the target
    retains. A version that is followed by more changes than that may be omitted from the target's history.
    """

    def __init__(self, upcoming: Counter[str], retained: int) -> None:
        self._upcoming, self._retained = upcoming, retained
        self.items: list[Change | DirtyPath] = []
        self.changes: list[Change] = []  # as they appear in the events
        self.last_event: WatchEvent | None = None
        self.is_entangled = False
        self._bytes = 0
        self._dirty_index: dict[str, int] = {}  # dirty path that no later move affects → its index in ``items``
        self._touched, self._moved = _PathSet(), _PathSet()  # all changed paths; the paths of moves and trees

    def add(self, event: WatchEvent, changes: Sequence[Change]) -> bool:
        """Add the next event's changes. If they need a new batch, return False; this one is unchanged and final."""
        is_full = (
            len(self.items) + len(changes) > _BATCH_ITEMS_MAX or self._bytes >= _BATCH_BYTES_MAX or self.is_entangled
        )
        if self.last_event is not None and is_full:
            return False
        length, replaced = len(self.items), dict[int, Change | DirtyPath]()
        read = _PathSet()  # paths that will be read in their state after this event
        if not all(self._try_add_change(change, event.revision, read, replaced) for change in changes):
            del self.items[length:]
            for index, item in replaced.items():
                self.items[index : index + 1] = [item] * (index < length)
            if self.last_event is not None:
                return False
            self._fall_back_to_tree_diff(event.revision, changes)
        self.changes += changes
        self.last_event = event
        return True

    def _try_add_change(
        self, change: Change, revision: StoreRevision, read: _PathSet, replaced: dict[int, Change | DirtyPath]
    ) -> bool:
        path, may_omit = change.path, self._upcoming[change.path] > self._retained
        if change.change in _MOVE_KINDS:
            if any(read.has_at_or_below(one) or read.has_at_or_above(one) for one in _involved_paths(change)):
                return False
            destroys = change.change == "removed" or change.replaced
            if destroys and not may_omit and (self._touched.has_at_or_below(path) or self._moved.has_at_or_above(path)):
                return False
            self._append(change, _involved_paths(change))
            if (change.change, change.type) == ("copied", "directory"):  # a transaction may copy only so many entries
                self._bytes = _BATCH_BYTES_MAX
            return True
        kind = change.change if change.change in SINGLE_ENTRY_KINDS else "tree"
        dirty = DirtyPath(kind, revision, change)
        read.add(path)
        if kind != "tree" and (index := self._dirty_index.get(path)) is not None:
            earlier = replaced.setdefault(index, self.items[index])
            assert isinstance(earlier, DirtyPath)
            self.items[index] = dirty if earlier.kind == "metadata" else dirty._replace(kind=earlier.kind)
            is_version = (kind == "modified" and earlier.kind != "metadata") or change.author != earlier.last.author
            return may_omit or not is_version or earlier.revision == revision
        is_changed = self._moved.has_at_or_above(path) or (kind == "tree" and self._touched.has_at_or_below(path))
        if kind != "created" and is_changed and not (may_omit and dirty.is_small_file_write):
            return False
        self._append(dirty, [path] * (kind == "tree"))
        return True

    def _append(self, item: Change | DirtyPath, moved: Sequence[str]) -> None:
        """Append an item to the batch. ``moved`` lists the subtrees in which the item may change anything."""
        for path in moved:
            if self._touched.has_at_or_below(path):
                self._dirty_index = {one: at for one, at in self._dirty_index.items() if not paths.is_inside(one, path)}
            self._moved.add(path)
            self._touched.add(path)
        if isinstance(item, DirtyPath) and not moved:
            self._dirty_index[item.last.path] = len(self.items)
            self._touched.add(item.last.path)
            self._bytes += (item.last.size or 0) * (item.kind != "metadata")
        self.items.append(item)

    def _fall_back_to_tree_diff(self, revision: StoreRevision, changes: Sequence[Change]) -> None:
        """Fall back to comparing the subtrees that the batch's only event changes. If the event renames or copies a
        directory or large file, also set ``is_entangled``, so that the caller avoids sending that data again."""
        self.is_entangled = any(map(is_large_rename_or_copy, changes))
        self._bytes = _BATCH_BYTES_MAX
        named = outermost_paths(path for change in changes for path in changed_paths(change))
        self.items = [DirtyPath("tree", revision, Change(change="reset", path=path)) for path in named]


def split_into_batches(
    events: Sequence[WatchEvent],
    roots: Sequence[str],
    retained: int,
    stops: set[StoreRevision],
    kept: Sequence[str] | None = None,
) -> Iterator[EventBatch]:
    """Group events into batches that end at revisions in ``stops``. The target keeps ``retained`` versions per file.
    ``kept``: its directories with history policies, or None for a bucket, which gets no old versions."""
    per_event = [replicated_changes(event, roots) for event in events]
    upcoming = Counter(change.path for changes in per_event for change in changes)
    if kept is not None:
        for change in chain.from_iterable(per_event):
            if change.version_id not in (None, NULL_ID) or is_replicated(change.path, kept):
                upcoming[change.path] = 0  # so that none of its versions is omitted
    batch = EventBatch(upcoming, retained)
    for event, changes in zip(events, per_event, strict=True):
        if (batch.last_event is not None and batch.last_event.revision in stops) or not batch.add(event, changes):
            yield batch
            batch = EventBatch(upcoming, retained)
            batch.add(event, changes)
        upcoming.subtract(change.path for change in changes)
    if batch.last_event is not None:
        yield batch
