"""Resolves a point in time to a revision, for the library, the command, fsspec and the mount."""

from collections.abc import Mapping
from datetime import datetime
from typing import Any

from raftfs import models
from raftfs.client.api.base import BaseClientMixin
from raftfs.client.http import encoding
from raftfs.client.http.request import Request
from raftfs.client.time_parsing import TIME_EXAMPLES, Moment, parses_as_time, to_past_datetime
from raftfs.common.revisions import REVISION_AS_TEXT, StoreRevision
from raftfs.errors import Forbidden, InvalidRequest, Unauthorized


def reject_revision_with_at(revision: StoreRevision | None, at: Moment | None) -> None:
    if revision is not None and at is not None:
        raise InvalidRequest("revision and at are mutually exclusive: pass only one of them", outcome="not_applied")


def as_point_in_time(options: Mapping[str, Any]) -> dict[str, Any]:
    """Return the options of a read with ``at`` instead of ``revision``, which is known not to be a file's own."""
    return {"at" if name == "revision" else name: value for name, value in options.items() if value is not None}


async def find_revision_at(
    client: BaseClientMixin, moment: Moment, timeout: float | None, *, now: datetime | None = None
) -> StoreRevision:
    """See ``History.revision_at``. A relative time counts from ``now``, by default the time of this call."""
    if isinstance(moment, bool) or not isinstance(moment, Moment):
        raise InvalidRequest(
            f"at must be a datetime, a str or an int, not {type(moment).__name__}", outcome="not_applied"
        )
    if isinstance(moment, int):
        return StoreRevision(moment)
    now = now or datetime.now().astimezone()
    if isinstance(moment, datetime):
        return await _find_revision_at_time(client, to_past_datetime(moment, now), timeout)

    number = REVISION_AS_TEXT.fullmatch(moment)
    is_only_a_name = number is None and not parses_as_time(moment)
    revision = await find_snapshot_revision(client, moment, timeout, is_only_a_name=is_only_a_name)
    if revision is not None:
        return revision
    if number is not None:
        return StoreRevision(int(number[1]))
    if is_only_a_name:  # not SnapshotNotFound, which is a FileNotFoundError: callers would take it for a missing file
        raise InvalidRequest(
            f"{moment!r} is neither a time nor the name of a snapshot: use a time such as {TIME_EXAMPLES}",
            outcome="not_applied",
        )
    if moment.strip().lower() == "now":  # by a slow clock, it would lack completed writes
        return await _find_revision_of_listing(client, {}, timeout)
    return await _find_revision_at_time(client, to_past_datetime(moment, now), timeout)


async def _find_revision_at_time(client: BaseClientMixin, time: datetime, timeout: float | None) -> StoreRevision:
    time_ms = int(time.timestamp() * 1000)
    return await _find_revision_of_listing(client, {"time_ms": str(max(0, time_ms))}, timeout)


async def _find_revision_of_listing(
    client: BaseClientMixin, query: dict[str, str], timeout: float | None
) -> StoreRevision:
    request = Request("GET", "/v1/dirs/", query={**query, "limit": "1", "skip_pruned": "true"}, timeout_s=timeout)
    return (await client._fetch_json(request, models.EntryList)).revision


async def find_snapshot_revision(
    client: BaseClientMixin,
    name: str,
    timeout: float | None,
    *,
    is_only_a_name: bool,
    consistency: models.Consistency = "linearizable",
) -> StoreRevision | None:
    """Return the revision of the snapshot with this name, or None if there is none. ``is_only_a_name``: the text has
    no other meaning, so it is an error if this client is not permitted to list snapshots."""
    query = encoding.read_query_params(consistency, None, None)
    request = Request("GET", "/v1/snapshots", query=query, timeout_s=timeout)
    try:
        found = await client._fetch_json(request, models.SnapshotList)
    except (Forbidden, Unauthorized) as error:
        if not is_only_a_name:
            return None
        error.way_out = f"{name!r} was taken for the name of a snapshot"
        raise
    return next((snapshot.revision for snapshot in found.snapshots if snapshot.name == name), None)
