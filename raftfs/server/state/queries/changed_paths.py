"""The paths whose exports may differ between two revisions, with which a backup avoids listing the whole tree.

The result may name too many paths, but never too few. A change also affects the directories above its path.
"""

import sqlite3
from dataclasses import dataclass, field

from raftfs import limits
from raftfs.common import paths
from raftfs.common.buckets import MalformedSetting, is_bucket_path
from raftfs.errors import InvalidRequest, Pruned
from raftfs.server.state.queries.events import Change, Event, read_events
from raftfs.server.state.storage.schema import INTEGER_MAX
from raftfs.server.state.tables.version_changes import read_version_changes
from raftfs.server.state.version_tables.version_ids import load_versioning


@dataclass
class ChangedPathsPage:
    """See ``raftfs.models.version_export.ChangedPaths``."""

    revision: int
    cursor: str
    has_more: bool = False
    paths: set[str] = field(default_factory=set)
    trees: set[str] = field(default_factory=set)
    copied: set[str] = field(default_factory=set)


def read_changed_paths(
    db: sqlite3.Connection, since: int, until: int, after: str | None, current: int
) -> ChangedPathsPage:
    """Return one page of the changes in the revisions (``since``, ``until``], and of those without an event that follow
    the cursor ``after``, if there is one. Raises Pruned if either are no longer retained, and InvalidRequest."""
    if not since <= until <= current:
        raise InvalidRequest(f"cannot list the changes from revision {since} to {until}: the latest is {current}")
    # Tags and locks have no history, so an export at ``until`` also shows later changes of them.
    silent = read_version_changes(db, after, INTEGER_MAX, limits.PAGE_ENTRIES_DEFAULT, with_background=True)
    page = ChangedPathsPage(since, silent.cursor, paths=set(silent.paths))
    if paths.ROOT in page.paths:
        page.trees.add(paths.ROOT)
    for event in read_events(db, since, current) if since < until else ():
        for change in event.changes:
            _add_change(db, page, event, change)
        page.revision = min(event.revision, until)
        if page.revision == until:
            break
    page.has_more = silent.has_more or page.revision < until
    return page


def _add_change(db: sqlite3.Connection, page: ChangedPathsPage, event: Event, change: Change) -> None:
    changed = page.trees if _affects_subtree(db, event, change) else page.paths
    changed.add(change.path)
    if change.source is None:
        return
    if change.kind == "renamed":
        changed.add(change.source)
    else:
        page.copied.add(change.source)


def _affects_subtree(db: sqlite3.Connection, event: Event, change: Change) -> bool:
    if not change.is_directory:
        return False
    if change.kind not in ("created", "metadata"):
        return True
    if not is_bucket_path(change.path):
        return False
    # The IDs of versions can follow from the versioning of their bucket.
    inside = f"{change.path}/"
    try:
        return load_versioning(db, inside, event.since) != load_versioning(db, inside, event.revision)
    except MalformedSetting, Pruned:
        return True
