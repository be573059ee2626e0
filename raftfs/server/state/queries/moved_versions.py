"""Finds a file that was moved to a path after its last change, so that its revision predates its arrival there."""

import sqlite3
from contextlib import suppress
from itertools import islice
from typing import Final

from raftfs.errors import Pruned
from raftfs.server.state.queries.path_history import name_bindings
from raftfs.server.state.tables import namespace
from raftfs.server.state.tables.namespace import VersionRow

_LOOKUPS_MAX: Final = 1000  # the query runs on the event loop


def find_moved_version(db: sqlite3.Connection, path: str, revision: int) -> VersionRow | None:
    """Return the version of a file that has this revision and arrived at ``path`` later, by a rename of the file or of
    an ancestor. It may have been replaced since. Only the path's most recent history is searched."""
    for binding in islice(name_bindings(db, path), _LOOKUPS_MAX):
        if binding is None:
            continue
        if binding.since <= revision:
            break
        with suppress(Pruned):  # no client can have seen a pruned version recently
            arrived = namespace.version_at(db, binding.inode, binding.since)
            if arrived.rev_from == revision and not arrived.is_directory:
                return arrived
    return None
