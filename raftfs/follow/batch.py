"""Batches: the changes of the source that the target makes together.

Renames, copies and removals are *moves*: the target makes them, too, in their order. Other changes make a path *dirty*:
it is made as the source has it after the last change of the batch. That is right in any order as long as no move
concerns a dirty path. A change that would break this begins the next batch. Within one transaction of the source it
cannot; then its moves become dirty paths as well, and their bytes travel again.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Final

from raftfs import limits, paths
from raftfs.follow.marker import FOLDER
from raftfs.models import Change, WatchEvent

_CHANGES_MAX: Final = limits.TRANSACTION_OPERATIONS_MAX // 4  # a directory takes two operations, and metadata take room
_SENT_AGAIN_BYTES_MAX: Final = 1024 * 1024  # so a file that is written and renamed at once needs no batch of its own
_OF_ONE_ENTRY: Final = frozenset({"created", "modified", "metadata"})


def above(path: str) -> Iterator[str]:
    """Yield the directories above a path, from the nearest one up."""
    while path != paths.ROOT:
        path = paths.split(path)[0]
        yield path


def is_followed(path: str, tops: Sequence[str]) -> bool:
    return not paths.is_inside(path, FOLDER) and any(paths.is_inside(path, top) for top in tops)


def followed_changes(change: Change, tops: Sequence[str]) -> Iterator[Change]:
    """Yield a change as it is for the followed paths. "reset" stands for all that has to be looked at again."""
    if change.change in _OF_ONE_ENTRY:
        yield from [change] * is_followed(change.path, tops)
        return
    named = [path for path in (change.source, change.path) if path is not None]
    is_move = change.change == "removed" or (change.change in ("renamed", "copied") and change.source is not None)
    if is_move and all(is_followed(path, tops) for path in named):
        yield change
        return
    for path in _concerned(change):
        inside = [path] if is_followed(path, tops) else [one for one in tops if path in above(one)]
        yield from (Change(change="reset", path=one) for one in inside)


class _Paths:
    """A set of paths that tells quickly whether one of them is at, above or below another path."""

    def __init__(self) -> None:
        self._own, self._above = set[str](), set[str]()

    def add(self, path: str) -> None:
        self._own.add(path)
        self._above.update(above(path))

    def covers(self, path: str) -> bool:
        return path in self._own or not self._own.isdisjoint(above(path))

    def reaches_into(self, path: str) -> bool:
        return path in self._own or path in self._above


class Batch:
    """The changes from one revision of the source to a later one. ``tops``: the paths that are followed."""

    def __init__(self, tops: Sequence[str]) -> None:
        self._tops = tops
        self.moves: list[Change] = []
        # Path -> True if all below it may have changed, too, or its type.
        self.dirty: dict[str, bool] = {}
        self._moved, self._changed, self._trees = _Paths(), _Paths(), _Paths()
        self.last: WatchEvent | None = None

    def add(self, event: WatchEvent) -> bool:
        """Add the changes of the next event. Returns False if it has to begin another batch; then this one is as
        before, and takes no more."""
        moves, dirty = list(self.moves), dict(self.dirty)
        changes = [seen for change in event.changes for seen in followed_changes(change, self._tops)]
        if self.last is not None and len(moves) + len(dirty) + len(changes) > _CHANGES_MAX:
            return False
        if not all(map(self._add, changes)):
            self.moves, self.dirty = moves, dirty
            if self.last is not None:
                return False
            self._moved, self._changed, self._trees = _Paths(), _Paths(), _Paths()
            for change in changes:
                for path in _concerned(change):
                    self._make_dirty(path, is_tree=change.change not in _OF_ONE_ENTRY)
        self.last = event
        return True

    def _add(self, change: Change) -> bool:
        named = [path for path in (change.source, change.path) if path is not None]
        if change.change in _OF_ONE_ENTRY or change.change == "reset":
            return self._make_dirty(change.path, is_tree=change.change == "reset")
        if change.change == "removed" and (self._moved.covers(change.path) or self._moved.reaches_into(change.path)):
            return False  # what comes and goes in one transaction is in no history, and could not be brought back
        if not any(self._changed.reaches_into(path) or self._trees.covers(path) for path in named):
            self.moves.append(change)
            for path in named:
                self._moved.add(path)
            return True
        is_cheap = change.change != "removed" and change.type == "file" and (change.size or 0) <= _SENT_AGAIN_BYTES_MAX
        return is_cheap and all(self._make_dirty(path, is_tree=True) for path in _concerned(change))

    def _make_dirty(self, path: str, *, is_tree: bool) -> bool:
        if self._moved.covers(path) or (is_tree and self._moved.reaches_into(path)):
            return False
        self.dirty[path] = is_tree or self.dirty.get(path, False)
        self._changed.add(path)
        if is_tree:
            self._trees.add(path)
        return True

    def outermost(self) -> list[tuple[str, bool]]:
        """Return the items of ``dirty`` that are not inside a dirty tree, each directory before what is in it."""
        found = [item for item in self.dirty.items() if not any(self.dirty.get(one) for one in above(item[0]))]
        return sorted(found, key=lambda item: paths.components(item[0]))


def _concerned(change: Change) -> list[str]:
    """Return the paths at which something else is after a change."""
    return [change.source, change.path] if change.change == "renamed" and change.source is not None else [change.path]
