"""Describes the read of a missing file; see ``raftfs.common.protocol.misses``."""

from collections.abc import Callable

from raftfs.common.buckets import MalformedSetting
from raftfs.common.protocol.misses import Miss
from raftfs.limits import LOOP_HISTORY_STEPS_MAX
from raftfs.server.service.bucket_cache import BucketState
from raftfs.server.service.work_budget import OverBudget, run_within_budget
from raftfs.server.state import Reader, Removal
from raftfs.server.state.queries.version_lookup import find_current_marker


def describe_missing_file(reader: Reader, bucket: BucketState, path: str, shows: Callable[[Removal], bool]) -> Miss:
    """Call this in the transaction that has found no current file, and only for a caller with ``get``.
    ``shows`` says whether that caller may see a delete marker."""
    if bucket.versioning.status is None:
        return Miss(bucket.stamp, marker_id="")

    def find() -> Removal | None:
        found = reader.run_query(find_current_marker, reader.newest_revision(), path)
        return found if found is not None and shows(found) else None

    try:
        marker = reader.run_query(run_within_budget, LOOP_HISTORY_STEPS_MAX, find)
    except OverBudget, MalformedSetting:  # most callers do not need the marker, and a gateway reads the history
        return Miss(bucket.stamp)
    if marker is None:
        return Miss(bucket.stamp, marker_id="")
    return Miss(bucket.stamp, marker.version_id, marker.removed_ms)
