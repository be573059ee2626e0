"""Plans one page of an undo: visits the author's events newest first, and in each the paths that it changed.

A moved file is only removed if its old path can be restored. Paths are otherwise independent, so a conflict at the old
path would delete the file.
"""

import hashlib
import sqlite3
from bisect import bisect_left
from collections.abc import Iterator, Sequence
from functools import cache
from typing import Annotated, NamedTuple

import msgspec
from msgspec.structs import replace

from raftfs import limits
from raftfs.common import paths
from raftfs.server.state.queries.events import Event
from raftfs.server.state.queries.listing import parse_cursor
from raftfs.server.state.undo.changes import (
    Selection,
    require_events_retained,
    require_known_author,
    require_one_token,
    scan_events,
)
from raftfs.server.state.undo.decisions import UndoDecider, UndoStep
from raftfs.server.state.undo.notices import (
    find_active_rules,
    find_deletions_by_rules,
    find_lost_quota,
    find_reconfigured_buckets,
)
from raftfs.server.state.undo.path_states import state_at, walk_names

_Number = Annotated[int, msgspec.Meta(ge=0, le=limits.REVISIONS_MAX)]


class UndoCursor(msgspec.Struct, frozen=True, array_like=True):
    """The position of an undo that began at the revision ``started``: at the newest event up to ``revision``. ``walk``
    is None before that event, else the index of its current walk, which has last visited the entry ``last``.
    ``is_fallback``: the event is reversed path by path, because its reversal in one operation was rejected."""

    started: _Number
    revision: _Number
    walk: _Number | None = None
    last: Annotated[list[str], msgspec.Meta(max_length=limits.PATH_BYTES_MAX)] | None = None
    is_fallback: bool = False


_cursor_decoder = msgspec.msgpack.Decoder(UndoCursor)


def parse_undo_cursor(text: str) -> UndoCursor:
    return parse_cursor(text, _cursor_decoder)


class UndoPage(NamedTuple):
    """``next`` is None after the last page. ``fallback``: set if the only step reverses a whole event; if that is
    rejected, the undo continues there, path by path. ``notices``: what the undo does not reverse, except for
    what ``lasting.find_remaining_changes`` reports."""

    steps: list[UndoStep]
    next: UndoCursor | None
    fallback: UndoCursor | None = None
    notices: Sequence[UndoStep] = ()

    def digest(self) -> str:
        """Identify what the page changes."""
        changes = [(step.path, step.result) for step in self.steps if step.operations]
        return hashlib.sha256(msgspec.msgpack.encode(changes)).hexdigest()


class _Walk(NamedTuple):
    """A visit of ``top`` and, if ``is_tree``, its subtree: of what an event added (``is_removal``), or of the rest."""

    top: str
    is_tree: bool
    is_removal: bool


def plan_undo(db: sqlite3.Connection, selection: Selection, current: int, cursor: UndoCursor) -> UndoPage:
    """Return the next steps against the tree at the revision ``current``. Raises Pruned, InvalidRequest, NotFound."""
    require_events_retained(db, selection, current)
    if cursor == UndoCursor(cursor.started, selection.until):
        require_known_author(db, selection)
        require_one_token(db, selection)
    planner = _Planner(db, selection, current)
    page = planner.plan(cursor)
    notices = [*planner.notices, *find_active_rules(db, selection, page.steps, is_last_page=page.next is None)]
    if page.next is None:
        notices += find_deletions_by_rules(db, selection)
    return page._replace(notices=notices)


class _Planner:
    def __init__(self, db: sqlite3.Connection, selection: Selection, current: int) -> None:
        self._db, self._selection = db, selection
        self._decider = UndoDecider(db, selection, current)
        self._oldest = self._decider.oldest
        self._current = current
        self.notices: list[UndoStep] = []

    def plan(self, cursor: UndoCursor) -> UndoPage:
        """Return the next steps. They concern different paths, because each is decided from the current tree."""
        steps, is_finished = dict[str, UndoStep](), True
        is_fallback = cursor.is_fallback  # its pages need no confirmation, so they must not include another event
        for event in scan_events(self._db, self._selection, cursor.revision):
            following = UndoCursor(cursor.started, event.since)
            whole = None
            if event.changes and cursor.walk is None and event.since >= self._oldest:
                whole = self._decider.reverse_in_one_operation(event)
                self.notices += find_reconfigured_buckets(self._db, self._selection, self._current, event)
            if whole is not None and event.changes[0].is_directory:
                if steps:
                    return UndoPage([*steps.values()], cursor)
                return UndoPage([whole], following, UndoCursor(cursor.started, event.revision, 0, is_fallback=True))
            for step, position in [(whole, following)] if whole else self._visit(event, cursor):
                if step is not None and steps.setdefault(step.path, step) is not step:
                    return UndoPage([*steps.values()], cursor)
                cursor = position
                if step is not None and step.is_tree:  # the paths below it must be decided after it is applied
                    return UndoPage([*steps.values()], cursor)
                if len(steps) >= limits.UNDO_PAGE_PATHS_MAX or self._decider.lookups >= limits.UNDO_PAGE_LOOKUPS_MAX:
                    return UndoPage([*steps.values()], cursor)
            cursor, is_finished = following, event.since <= self._selection.since
            self._decider.lookups += (event.revision - event.since) // 10  # large events take long to decode
            if is_fallback or self._decider.lookups >= limits.UNDO_PAGE_LOOKUPS_MAX:
                break
        return UndoPage([*steps.values()], None if is_finished else cursor)

    def _visit(self, event: Event, cursor: UndoCursor) -> Iterator[tuple[UndoStep | None, UndoCursor]]:
        """Yield the step for each path of the event that follows ``cursor``, and the position after that path."""
        first, cursor = cursor.walk or 0, replace(cursor, revision=event.revision)
        if event.since < self._oldest:
            for number, change in [*enumerate(event.changes)][first:]:
                detail = f"the history reaches back only to revision {self._oldest}"
                yield UndoStep(change.source or change.path, "lost", detail), replace(cursor, walk=number + 1)
            return
        for number, (top, is_tree, is_removal) in [*enumerate(self._walks(event))][first:]:
            last, at = cursor.last if number == first else None, event.revision if is_removal else event.since
            entries = walk_names(self._db, top, at, last, children_first=is_removal)
            for names in entries if is_tree else [[]] * (last is None):
                path = paths.join(top, "/".join(names)) if names else top
                before = self._decider.state(path, event.since)
                step = self._decider.decide(path, event, before) if before.is_absent == is_removal else None
                if not is_removal and not (step is not None and step.is_tree):
                    self.notices += find_lost_quota(self._db, self._selection, self._current, before)
                yield step, replace(cursor, walk=number, last=names)

    def _walks(self, event: Event) -> list[_Walk]:
        """Return walks that visit each changed path once. Removals come first, as they free names and quota."""
        trees, singles = set[str](), set[str]()

        @cache
        def existed(path: str) -> bool:
            return not state_at(self._db, path, event.since).is_absent

        for change in event.changes:
            if change.kind in ("modified", "metadata"):
                singles.add(change.path)
                continue
            if change.kind == "renamed" and change.source is not None:
                trees.add(change.source)
            chain = [change.path, *paths.ancestors(change.path)]  # the event omits the parents that it created
            trees.add(chain[bisect_left(chain, True, 1, key=existed) - 1])
        tops = sorted(path for path in trees | singles if trees.isdisjoint(paths.ancestors(path)))
        return [_Walk(top, True, True) for top in tops if top in trees] + [
            _Walk(top, top in trees, False) for top in tops
        ]
