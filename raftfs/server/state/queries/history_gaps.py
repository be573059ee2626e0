"""Finds the long runs of hidden entries in a path's history, so that ``Forget`` can skip them.

Forgetting the current version makes the previous one current, and any number of forgotten files can lie in between. The
leader reads them in a thread. What is hidden never becomes visible again, so the gaps hold whatever is applied first.
"""

import sqlite3
from typing import Final

from raftfs import limits
from raftfs.common import paths
from raftfs.compatibility.formats import Since
from raftfs.server.state.commands import Forget
from raftfs.server.state.queries.path_history import PathHistory, is_file_or_delete_marker
from raftfs.server.state.queries.version_lookup import are_all_versions_kept
from raftfs.server.state.storage.active_format import active_format
from raftfs.server.state.storage.schema import load_meta

HISTORY_GAP_ROWS_MIN: Final = 16  # hidden entries in a row, from which a permanent deletion skips them


def find_history_gaps(db: sqlite3.Connection, command: Forget) -> list[tuple[int, int]]:
    """Return the value of ``Forget.gaps``: the gaps up to the newest entry that the command leaves."""
    if active_format(db) < Since.BOUNDED_STEPS or command.path == paths.ROOT or are_all_versions_kept(db, command.path):
        return []
    meta = load_meta(db)
    requested = frozenset(command.revisions)
    entries_left = meta.rules.undelete_rows_max if command.version_ids else 0  # any of these may have one of the IDs
    gaps: list[tuple[int, int]] = []
    upper = lower = points = 0
    for one in PathHistory(db, meta.revision).iter_unpruned_resumable(command.path):
        if isinstance(one, int):
            lower = min(one, meta.revision)  # a later write must not fall into the gap
            upper = upper or lower
            points += 1
        elif is_file_or_delete_marker(one):
            if points >= HISTORY_GAP_ROWS_MIN:
                gaps.append((upper, lower))
            upper = points = 0
            entries_left -= 1
            if one.revision not in requested and entries_left < 0:
                break
    if points >= HISTORY_GAP_ROWS_MIN:
        gaps.append((upper, 0))
    return gaps[: limits.HISTORY_GAPS_MAX]
