"""Looks up the entries of writes whose target ends with a slash; see ``raftfs.models.directory_targets``."""

import sqlite3
from itertools import islice

from raftfs import limits
from raftfs.common import paths
from raftfs.common.revisions import StoreRevision
from raftfs.errors import Pruned
from raftfs.models import EntryType
from raftfs.server.state.commands import Result, Stat
from raftfs.server.state.queries.path_history import name_bindings
from raftfs.server.state.reads.connection import ReadConnection
from raftfs.server.state.reads.entries import stat_path
from raftfs.server.state.storage.schema import INTEGER_MAX
from raftfs.server.state.tables import namespace
from raftfs.server.state.tables.revision_spans import effective_read_revision


def find_type(db: sqlite3.Connection, path: str) -> EntryType | None:
    found = namespace.find(db, path)
    if found is None:
        return None
    return "directory" if found.is_directory else "file"


def resolve_undelete_target(db: sqlite3.Connection, source: str, revision: int | None, target: str) -> str:
    """Return the normalized path to which ``Undelete`` restores the normalized ``source``."""
    if _restores_directory(db, source, revision):
        return paths.normalize(target)
    return paths.into_directory(target, paths.split(source)[1])


def _restores_directory(db: sqlite3.Connection, path: str, revision: int | None) -> bool:
    if revision is None:
        bindings = islice(name_bindings(db, path), limits.UNDELETE_ROWS_MAX)
        revision = next((one.until - 1 for one in bindings if one is not None and one.until != INTEGER_MAX), None)
        if revision is None:
            return False
    else:
        revision = effective_read_revision(db, revision)
    try:
        found = namespace.find(db, path, revision)
    except Pruned:  # only a file has versions that outlast its history
        return False
    return found is not None and found.is_directory


def find_moved_entry(db: ReadConnection, target: str, result: Result) -> Stat | None:
    """Return the entry that the only operation of a transaction has put at ``target``. If that revision was pruned,
    as it may be for a retry, return the same entry as it is now, or None if it is no longer there."""
    try:
        return stat_path(db, target, StoreRevision(result.revision))
    except Pruned:
        present = stat_path(db, target)
    if present is None or present.inode != result.operations[0].inode:
        return None
    return present
