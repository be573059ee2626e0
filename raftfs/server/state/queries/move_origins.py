"""Where a version was before it, or a directory above it, was moved. Only the event of the move records that."""

import sqlite3
from typing import NamedTuple

from raftfs.common import paths
from raftfs.server.state.queries.events import find_stored_event
from raftfs.server.state.queries.path_history import PastVersion
from raftfs.server.state.queries.row_paths import had_path_throughout


class Origin(NamedTuple):
    """``revision``: the last one before the move."""

    path: str
    revision: int


def find_origin(db: sqlite3.Connection, version: PastVersion) -> Origin | None:
    """Return None if the version was not moved to its path, or if the move is no longer recorded."""
    if version.since <= version.stat.revision:
        return None
    event = find_stored_event(db, version.since)
    if event is None:
        return None
    path = version.stat.path
    for change in reversed(event.changes):
        if change.kind == "renamed" and change.source is not None and paths.is_inside(path, change.path):
            path = change.source + path.removeprefix(change.path)
    if path == version.stat.path or not had_path_throughout(db, version.stat.inode, path, event.since, event.since):
        return None
    return Origin(path, event.since)
