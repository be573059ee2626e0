"""Finds the revision that the argument ``at`` names: a time, or a snapshot."""

from datetime import datetime

from raftfs import models
from raftfs.client.api.base import BaseClientMixin
from raftfs.client.http.request import Request
from raftfs.client.time_parsing import TIME_EXAMPLES, Moment, may_be_snapshot_name, parses_as_time, to_past_datetime
from raftfs.common.revisions import StoreRevision
from raftfs.errors import Forbidden, InvalidRequest, Unauthorized


async def find_revision_at(client: BaseClientMixin, moment: Moment, timeout: float | None) -> StoreRevision:
    """See ``History.revision_at``."""
    if isinstance(moment, str) and may_be_snapshot_name(moment):
        revision = await find_snapshot_revision(client, moment, timeout)
        if revision is not None and parses_as_time(moment):
            raise InvalidRequest(
                f"{moment!r} is both a time and the name of a snapshot: pass '{moment} ago' for the time, or "
                f"revision {revision} for the snapshot",
                outcome="not_applied",
            )
        if revision is not None:
            return revision
    time_ms = int(to_past_datetime(moment, datetime.now().astimezone()).timestamp() * 1000)
    query = {"time_ms": str(max(0, time_ms)), "limit": "1", "skip_pruned": "true"}
    request = Request("GET", "/v1/dirs/", query=query, timeout_s=timeout)
    return (await client._fetch_json(request, models.EntryList)).revision


async def find_snapshot_revision(client: BaseClientMixin, at: str, timeout: float | None) -> StoreRevision | None:
    """Return the revision of the snapshot named ``at``, or else None if that is a time. Raises InvalidRequest."""
    is_time = parses_as_time(at)
    try:
        found = await client._fetch_json(Request("GET", "/v1/snapshots", timeout_s=timeout), models.SnapshotList)
    except (Forbidden, Unauthorized) as error:  # a client that may not list snapshots cannot use their names
        if is_time:
            return None
        error.way_out = f"{at!r} is not a time, so it was taken for the name of a snapshot"
        raise
    for snapshot in found.snapshots:
        if snapshot.name == at:
            return snapshot.revision
    if is_time:
        return None
    # Not SnapshotNotFound, which is a FileNotFoundError: callers would take it for a missing file.
    raise InvalidRequest(
        f"{at!r} is neither a time nor the name of a snapshot: use a time such as {TIME_EXAMPLES}",
        outcome="not_applied",
    )
