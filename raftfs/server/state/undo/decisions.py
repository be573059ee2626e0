"""Decides how to undo one author's changes at one path.

A *streak* is a sequence of the author's changes to a path with nobody else's in between. It is undone at its first
change, by returning the path to the state before that, unless someone else has changed the path after the streak.
"""

import sqlite3
from collections.abc import Sequence
from functools import cache, lru_cache, partial
from typing import Final, Literal, NamedTuple

from raftfs import limits
from raftfs.common import paths
from raftfs.server.state.commands import (
    Author,
    Condition,
    MakeDirectory,
    Operation,
    Remove,
    Rename,
    SetMetadata,
    SetPublic,
    Undelete,
)
from raftfs.server.state.queries.events import Event
from raftfs.server.state.storage.cancellation import raise_if_read_cancelled
from raftfs.server.state.tables.authorship import author_id, is_delayed, load_authors
from raftfs.server.state.tables.namespace import PRUNED_INODE
from raftfs.server.state.tables.revision_spans import effective_read_revision, last_revision_before_command
from raftfs.server.state.undo.changes import Selection, load_event
from raftfs.server.state.undo.path_states import (
    PathState,
    find_last_change_in_subtree,
    last_changes_of_children,
    state_at,
)
from raftfs.server.state.version_tables.forgotten import find_forgotten_entry
from raftfs.server.state.version_tables.history_policies import list_history_policies_in
from raftfs.server.state.version_tables.locked_versions import origin_of
from raftfs.server.state.version_tables.pruned_histories import add_pruning_notice

UNDO_STREAK_CHANGES_MAX: Final = 20_000  # retained changes of one path that an undo checks

NOT_EMPTY: Final = "it contains entries that were not undone"
_STAYS_PRIVATE: Final = "its ACL public-read is not restored, because an undo publishes nothing"
_DELAYED: Final = "it was copied from a backup or another cluster, and may be older than the range to undo"


class UndoStep(NamedTuple):
    """What happens to a path. The first three fields are as in ``raftfs.models.undo.UndoneChange``. ``operations``
    carry it out, provided that ``conditions`` still hold. ``is_tree``: they also restore what is below the path."""

    path: str
    result: Literal["restored", "removed", "moved", "conflict", "lost", "skipped", "failed"]
    detail: str = ""
    conditions: Sequence[Condition] = ()
    operations: Sequence[Operation] = ()
    is_tree: bool = False


class _Streak(NamedTuple):
    """The ``states`` that a streak gave a path. ``ended``: the revision of the next change by someone else, if any."""

    states: list[PathState]
    ended: int | None


class _Origin(NamedTuple):
    """The ``state`` of a path before the author's ``event`` changed it."""

    state: PathState
    event: Event


class UndoDecider:
    """Decides against the tree at the revision ``current``. The history starts at ``oldest``. ``lookups``
    counts the work done."""

    def __init__(self, db: sqlite3.Connection, selection: Selection, current: int) -> None:
        self._db, self._selection, self._current = db, selection, current
        self._authors: dict[int, Author | None] = {}
        self._is_delayed, self._load_event = cache(partial(is_delayed, db)), lru_cache(1)(partial(load_event, db))
        self._files_ended_by = lru_cache(1)(self._find_files_ended_by)
        self._tree_restored_by = cache(self._find_tree_restored_by)
        self._restorable = set[tuple[str, int]]()  # the origins that files can return to, by path and event
        self.oldest: int = db.execute("SELECT oldest FROM pruning").fetchone()[0]
        self.lookups = 0

    def state(self, path: str, at: int) -> PathState:
        raise_if_read_cancelled()
        self.lookups += 1 + path.count("/") // 4
        return state_at(self._db, path, at)

    def decide(self, path: str, event: Event, before: PathState) -> UndoStep | None:
        """Return the step for a path that had the state ``before`` until ``event``; None if there is nothing to do."""
        step = self._decide_alone(path, event, before)
        if step is None or not step.operations:
            return step
        origin = self._find_origin(path, event)
        if origin is not None and not self._can_return_to(origin):
            return UndoStep(path, "conflict", f"it was moved from {origin.state.path}, and cannot be moved back")
        return step

    def _find_origin(self, path: str, event: Event) -> _Origin | None:
        """Return where the author took the file at ``path`` from, in the streak that starts with ``event``. Return None
        if the author wrote its data, or if that is back there already. Otherwise, removing or replacing the file would
        delete it, unless the undo also restores it there."""
        file = self.state(path, self._current)
        if file.version is None or file.is_directory:
            return None
        # Someone else, such as an earlier undo, may have moved the file away and back.
        streak = self._follow_streak(path, self.state(path, event.revision))
        state = next((one for one in reversed(streak.states) if one.has_same_data(file)), file)
        origin = None
        while (earlier := self._find_previous_place(state)) is not None:
            origin = earlier
            state = origin.state
        if origin is None or self.state(state.path, self._current).has_same_data(file):
            return None
        return origin

    def _find_previous_place(self, file: PathState) -> _Origin | None:
        """Return the state of a file before the author's change that gave it this state, unless that wrote its data."""
        if file.version is None or not self._is_own(file.since):
            return None
        event = self._load_event(file.since)
        self.lookups += len(event.changes) // 50
        path = file.path
        for change in reversed(event.changes):
            if change.kind == "renamed" and change.source and paths.is_inside(path, change.path):
                path = change.source + path.removeprefix(change.path)
        if event.since < self.oldest:
            if path == file.path:
                return None
            return _Origin(PathState(path, PRUNED_INODE, None, 0, event.revision), event)
        state = self.state(path, event.since)
        if state.has_same_data(file) or (state.is_pruned and path != file.path):
            return _Origin(state, event)
        # An undo moves a file by removing it and restoring a copy, in one transaction unless a page ends in between.
        removed = self._files_ended_by(event.revision).get((file.version.content, file.version.size))
        if removed is not None:
            return _Origin(removed, event)
        if any(change.kind == "restored" and change.path == file.path for change in event.changes):
            return self._find_removal_of_original(file, state)
        return None

    def _find_removal_of_original(self, copy: PathState, state: PathState) -> _Origin | None:
        """Return where the author removed the original of a restored ``copy``, if that had been moved to another path.
        ``state``: that of the copy's path before the restore."""
        lookups_max = self.lookups + UNDO_STREAK_CHANGES_MAX
        while not state.has_same_data(copy):
            if state.since <= self.oldest or self.lookups > lookups_max:
                return None
            state = self.state(copy.path, last_revision_before_command(self._db, state.since))
        while self.oldest < state.until < copy.since and self.lookups <= lookups_max:
            event = self._load_event(state.until)
            path = state.path
            for change in event.changes:
                if change.kind == "renamed" and change.source and paths.is_inside(path, change.source):
                    path = change.path + path.removeprefix(change.source)
            later = self.state(path, event.revision)
            if not later.has_same_data(copy):
                is_moved = state.path != copy.path and self._is_own(state.until)
                return _Origin(state, event) if is_moved else None
            state = later
        return None

    def _find_files_ended_by(self, revision: int) -> dict[tuple[int | None, int], PathState]:
        """Return the files that a transaction has removed or overwritten by their paths, by their content and size."""
        event = self._load_event(revision)
        if not any(change.kind in ("copied", "restored") for change in event.changes):
            return {}
        found = {}
        for change in event.changes:
            if change.is_directory or not (change.kind == "removed" or change.replaced):
                continue
            before = self.state(change.path, event.since)
            if before.version is not None and not before.has_same_data(self.state(change.path, revision)):
                found[before.version.content, before.version.size] = before
        return found

    def _can_return_to(self, origin: _Origin) -> bool:
        """Return True if the undo restores a file at its origin. Other moved files may have to make room for that, and
        must then be able to return, too."""
        lookups_max = self.lookups + UNDO_STREAK_CHANGES_MAX
        seen = set[tuple[str, int]]()  # files can have swapped their paths
        waiting = [origin]
        while waiting:
            state, event = waiting.pop()
            key = state.path, event.revision
            if key in seen or key in self._restorable:
                continue
            seen.add(key)
            if state.is_pruned or self.lookups > lookups_max:
                return False
            step = self._decide_alone(state.path, event, state)
            if step is not None and not step.operations:
                return False
            if (displaced := self._find_origin(state.path, event)) is not None:
                waiting.append(displaced)
            for directory in paths.ancestors(state.path):
                in_the_way = self.state(directory, self._current)
                if in_the_way.is_absent or in_the_way.is_directory:
                    continue
                if (start := self._find_start_of_streak(in_the_way)) is None:
                    return False
                waiting.append(start)
        self._restorable |= seen
        return True

    def _find_start_of_streak(self, last: PathState) -> _Origin | None:
        """Return the state before the streak that ends with ``last``; None if that is not the author's."""
        if not self._is_own(last.since):
            return None
        while last.since > self._selection.since:
            event = self._load_event(last.since)
            if event.since < self.oldest:
                break
            before = self.state(last.path, event.since)
            if self._starts_streak(last.path, before, last):
                return _Origin(before, event)
            last = before
        return None

    def _decide_alone(self, path: str, event: Event, before: PathState) -> UndoStep | None:
        after = self.state(path, event.revision)
        if not self._starts_streak(path, before, after):
            return None
        current = self._state_when_reached(path, event)
        if current.is_equivalent(before):
            is_revoked = before.is_public and not current.is_public and _is_same_file(before, current)
            return UndoStep(path, "skipped", _STAYS_PRIVATE) if is_revoked else None
        if self._is_selected(after.since) and self._is_delayed(after.since):
            return UndoStep(path, "skipped", _DELAYED)
        if not self._is_own_change(before, after):  # a replicator's transaction with several authors
            return self._conflict(path, after.since) if self._is_own(before.until) else None
        if before.is_pruned or self._is_purged(path, before):
            detail = "its earlier version was purged, or pruned from the history"
            return UndoStep(path, "lost", add_pruning_notice(self._db, path, detail))
        states, ended = self._follow_streak(path, after)
        if ended is not None:
            # Restoring a directory as a whole brings back the author's own versions, too.
            is_own_version = any(one.version == current.version for one in states)
            if before.is_directory and current.is_directory and before.inode != after.inode and not is_own_version:
                return None  # it exists again, and its metadata is someone else's business
            came_with_parent = current.since == current.parent_named and not current.is_absent
            is_restorable = came_with_parent or (before.is_directory and current.is_directory)
            if not (is_restorable and any(map(current.is_equivalent, states))):
                return self._conflict(path, ended)
        if current.is_directory and not before.is_directory and self._has_foreign_children(current, event):
            return UndoStep(path, "conflict", NOT_EMPTY)
        if current.is_absent and before.is_bucket and self._has_ended_policies(path):
            # A new directory would not continue them, so the bucket's kept versions would expire.
            undelete = Undelete(path, event.since)
            return UndoStep(path, "restored", "", [Condition(path, exists=False)], [undelete], is_tree=True)
        return _step_between(path, current, before, event.since)

    def _state_when_reached(self, path: str, event: Event) -> PathState:
        """Return the state of a path once the undo has reached ``event``. A dry run has not reversed the later rename
        or deletion of a directory above it, but must report what happens to the entries that return with it."""
        current = self.state(path, self._current)
        if not (current.is_absent and current.since > event.revision and self._is_own(current.since)):
            return current
        tree = self._tree_restored_by(current.since)
        if tree is None or not paths.is_inside(path, tree):
            return current
        returned = self.state(path, current.since - 1)
        return returned._replace(since=self._current, named=self._current, parent_named=self._current)

    def _find_tree_restored_by(self, revision: int) -> str | None:
        """Return the directory that comes back as a whole when the author's change at ``revision`` is reversed."""
        event = self._load_event(revision)
        if not (event.changes and event.changes[0].is_directory):
            return None
        step = self.reverse_in_one_operation(event)
        return None if step is None else step.path

    def _has_ended_policies(self, bucket: str) -> bool:
        return any(one.ended_ms is not None for one in list_history_policies_in(self._db, bucket))

    def reverse_in_one_operation(self, event: Event) -> UndoStep | None:
        """Return a step that reverses a rename, or the deletion of a directory, with one operation. This preserves
        timestamps, authors and quotas, but is possible only if nothing has changed at these paths since."""
        change = event.changes[0]
        is_reversible = change.kind == "renamed" or (change.kind == "removed" and change.is_directory)
        if event.revision != event.since + 1 or change.replaced or not (is_reversible and self._is_own(event.revision)):
            return None
        for path in filter(None, (change.source, change.path)):
            before, after = self.state(path, event.since), self.state(path, event.revision)
            if not self._starts_streak(path, before, after) or before.is_pruned or after.is_pruned:
                return None
            states, ended = self._follow_streak(path, after)
            if len(states) > 1 or ended is not None:
                return None
        if change.source is None:
            return UndoStep(path, "restored", "with its contents", (), [Undelete(path, event.since, parents=True)])
        assert after.inode is not None
        if self.state(paths.split(path)[0], event.since).is_absent:  # the new parent has to be removed too
            return None
        entries, changed = find_last_change_in_subtree(self._db, after.inode)
        self.lookups += entries * limits.UNDO_PAGE_LOOKUPS_MAX // limits.COPY_ENTRIES_MAX
        if entries >= limits.COPY_ENTRIES_MAX or changed > event.revision:
            return None
        rename = Rename(path, change.source, parents=True, if_match=change.revision)
        return UndoStep(change.source, "moved", f"from {path}", (), [rename])

    def _starts_streak(self, path: str, before: PathState, after: PathState) -> bool:
        if before.is_absent and after.is_absent:
            return False
        if before.is_pruned and after.is_pruned and before.since <= self._selection.since:
            return False  # the last change among the pruned versions reports them
        if before.is_directory and before.inode != after.inode and not self._is_own(before.named):
            return True  # its contents need it back before earlier changes of its metadata are undone
        while before.since > self._selection.since:
            earlier = self.state(path, last_revision_before_command(self._db, before.since))
            if not (earlier.is_absent and before.is_absent):
                return not self._is_own_change(earlier, before)
            before = earlier
        return True

    def _follow_streak(self, path: str, first: PathState) -> _Streak:
        states, lookups_max = [first], self.lookups + UNDO_STREAK_CHANGES_MAX
        while (last := states[-1]).until <= self._current:
            later = self.state(path, effective_read_revision(self._db, last.until))
            if self.lookups > lookups_max:
                return _Streak(states, 0)
            if last.is_absent and later.is_absent:  # only a directory above it has changed
                states[-1] = later
            elif self._is_own_change(last, later):
                states.append(later)
            else:
                return _Streak(states, last.until if self._is_own(later.since) else later.since)
        return _Streak(states, None)

    def _is_own_change(self, old: PathState, new: PathState) -> bool:
        return self._is_own(new.since) and (old.is_absent or self._is_own(old.until))

    def _is_own(self, revision: int) -> bool:
        return self._is_selected(revision) and not self._is_delayed(revision)

    def _is_selected(self, revision: int) -> bool:
        return self._selection.includes(revision, self._author(revision))

    def _author(self, revision: int) -> Author | None:
        if revision not in self._authors:
            self._authors[revision] = load_authors(self._db, [revision]).get(revision)
        return self._authors[revision]

    def _is_purged(self, path: str, state: PathState) -> bool:
        """Return True if the version was permanently deleted, even if its row still exists."""
        hidden = state.version and find_forgotten_entry(self._db, path, state.version.rev_from)
        return bool(hidden and state.since < hidden.until and not hidden.reinstated_at)

    def _has_foreign_children(self, directory: PathState, event: Event) -> bool:
        assert directory.inode is not None
        changed = last_changes_of_children(self._db, directory.inode)
        self.lookups += len(changed)
        return any(revision > event.revision and not self._is_own(revision) for revision in changed)

    def _conflict(self, path: str, revision: int) -> UndoStep:
        if not revision:
            return UndoStep(path, "failed", "it was changed too often to check: restore a version from its history")
        if self._is_selected(revision) and self._is_delayed(revision):
            return UndoStep(path, "skipped", _DELAYED)
        author = self._author(revision)
        who = "someone else" if author is None else author_id(author)
        return UndoStep(path, "conflict", f"{who} changed it afterwards, at revision {revision}")


def _is_same_file(old: PathState, new: PathState) -> bool:
    """Return True if only attributes have changed between two states of a path, unlike after a restore."""
    if old.version is None or new.version is None or old.named != new.named:
        return False
    return old.is_directory or origin_of(old.version) == origin_of(new.version)


def _step_between(path: str, current: PathState, wanted: PathState, wanted_at: int) -> UndoStep | None:
    """Return the step that gives a path the state that it had at revision ``wanted_at``, if it is still ``current``."""
    revision = None if current.version is None else current.version.rev_from
    conditions = [Condition(path, exists=not current.is_absent, revision=revision)]
    operations: list[Operation] = []
    if not current.is_absent and (wanted.is_absent or wanted.is_directory != current.is_directory):
        operations.append(Remove(path))
    if wanted.version is None:
        return UndoStep(path, "removed", "", conditions, operations)
    is_kept = wanted.has_same_data(current)
    is_public = is_kept and current.is_public
    detail = _STAYS_PRIVATE if wanted.is_public and not is_public else ""
    if not (wanted.is_directory or is_kept):
        operations.append(Undelete(path, wanted_at, replace=True, parents=True))
        return UndoStep(path, "restored", detail, conditions, operations)
    if wanted.is_directory and not current.is_directory:
        operations.append(MakeDirectory(path, parents=True, exist_ok=True))
        # Only a new directory accepts these keys. Without the rest of the metadata, they stay within the limits.
        if wanted.configuration:
            operations.append(SetMetadata(path, {**wanted.configuration}))
    if is_kept and (added := current.metadata.keys() - wanted.metadata.keys()):
        # A separate operation, because old and new keys together may exceed the limits.
        operations.append(SetMetadata(path, dict.fromkeys(added)))
    operations.append(SetMetadata(path, {**wanted.metadata}, wanted.version.content_type))
    if is_public and not wanted.is_public:
        operations.append(SetPublic(path, False))
    return UndoStep(path, "restored", detail, conditions, operations)
