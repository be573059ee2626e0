"""Finds the operations with a given author that only copy that author's earlier work; see ``tables.authorship``."""

from collections.abc import Sequence

from raftfs.server.state.queries.events import Change
from raftfs.server.state.standby_markers import StandbyMarkerChange
from raftfs.server.state.storage.schema import StateMeta


def find_delayed_operations(
    changes: Sequence[Sequence[Change]], step: StandbyMarkerChange | None, meta: StateMeta, *, is_initial_copy: bool
) -> list[bool]:
    """Return whether each operation of a transaction is delayed, given the ``changes`` that each has made."""
    if step is None or is_initial_copy:  # without a marker, it restores a backup or merges after a failover
        return [True] * len(changes)
    cutoff_ms, marker = meta.clock_ms - meta.rules.undo_replication_lag_ms_max, step.marker
    # While it has a goal, the marker still has the time of the previous step.
    if marker.goal is None and marker.time_ms is not None and marker.time_ms < cutoff_ms:
        return [True] * len(changes)
    times = {one.path: entry for entry in step.timestamps for one in changes[entry.operation]}
    old_paths = {
        one.path
        for made in changes
        for one in made
        if one.kind != "metadata"  # it keeps the modification time
        and (entry := times.get(one.path))
        and (entry.created_ms if one.kind == "created" else entry.modified_ms) < cutoff_ms
    }
    return [any(one.path in old_paths for one in made) for made in changes]
