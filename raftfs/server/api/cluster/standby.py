"""``/v1/follow``: the standby marker and the lag reports of asynchronous replication."""

from __future__ import annotations

import msgspec

from raftfs.http import Request, Response, json_response
from raftfs.models import replication as shapes
from raftfs.paths import ROOT, is_inside, normalize
from raftfs.server.api.protocol.json_writes import change
from raftfs.server.api.protocol.operations import Answer, Routes, operation
from raftfs.server.service import WriteOptions
from raftfs.server.service.authorization import may, readable
from raftfs.server.state import NoteLag
from raftfs.server.state.standby_markers import Copied, Dated, FailedPath, Lag, Marker, MarkerChange, StoredMarker


class FollowRoutes(Routes):
    """Routes for the replication status. The standby marker itself is changed through transactions."""

    @operation(
        "GET /v1/follow",
        "Get the asynchronous replication status: this cluster's source, if any, and the lag of its targets.",
        text="Lag reports are included only if you have `reader:/`. The marker, which records what a standby cluster "
        "replicates, lists only the paths that overlap your permissions.",
        answers={200: Answer("The current replication status.", shapes.FollowStatus)},
    )
    async def status(self, request: Request) -> Response:
        await self.service.access.require_valid_caller(request.remaining_s())
        reader, now_ms = self.service.reader, self.service.access.lease_time_ms()
        with reader.snapshot():
            stored = _visible(reader.marker())
            lags = [
                {
                    "source": one.source, "target": one.target, "age_s": max(0, now_ms - one.time_ms) / 1000,
                    "lag": {
                        "seconds": one.lag.ms / 1000, "revisions": one.lag.revisions, "bytes": one.lag.size,
                        "is_diverged": one.lag.is_diverged, "failed_files": one.lag.failed_files,
                    },
                }
                for one in (reader.lags() if may("reader", ROOT) else ())
            ]  # fmt: skip
            copied = reader.copied() if may("admin", ROOT) else Copied()
            failures = reader.failures()
            return json_response({
                "cluster_id": self.service.cluster.cluster_id,
                "identity": reader.identity(),
                "marker": None if stored is None else msgspec.structs.asdict(stored.marker),
                "version": 0 if stored is None else stored.version,
                "shown": reader.revision() if stored is None else stored.shown,
                "newest": reader.newest_revision(),
                "is_hidden": reader.is_hidden(),
                "is_read_only": stored is not None and reader.is_read_only(),
                "copied": msgspec.structs.asdict(copied),
                "lags": lags,
                "failures": failures and [msgspec.structs.asdict(one) for one in failures if may("reader", one.path)],
            })  # fmt: skip

    @change(
        "POST /v1/follow/lag", "Report a target's replication lag, for metrics and the dashboard.",
        text="Requires `reader:/`, which a replicator has on the source cluster.",
        body=shapes.LagRequest, answers={204: Answer("The report was recorded.")},
    )  # fmt: skip
    async def note_lag(self, request: Request, write: WriteOptions, asked: shapes.LagRequest) -> Response:
        lag = None
        if (sent := asked.lag) is not None:
            lag = Lag(round(sent.seconds * 1000), sent.revisions, sent.bytes, sent.is_diverged, sent.failed_files)
        await self.service.proposer.write(NoteLag(asked.source, asked.target, lag), write)
        return Response(status=204)


def _visible(stored: StoredMarker | None) -> StoredMarker | None:
    """Reduce the standby marker to the paths that overlap the caller's readable paths; return None if none do."""
    if stored is None:
        return None
    tops = readable()
    shared = [path for path in stored.marker.paths if any(is_inside(path, top) or is_inside(top, path) for top in tops)]
    marker = msgspec.structs.replace(stored.marker, paths=shared)
    return msgspec.structs.replace(stored, marker=marker) if shared else None


def marker_change(asked: shapes.MarkerChange) -> MarkerChange:
    """Convert a transaction's standby marker change from its JSON model to its command form. Raises InvalidPath."""
    marker = Marker(**asked.marker.model_dump() | {"paths": [normalize(path) for path in asked.marker.paths]})
    copied = None if asked.copied is None else Copied(**asked.copied.model_dump())
    dates, failures = [Dated(*one) for one in asked.dates], None
    if asked.failures is not None:
        failures = [FailedPath(normalize(one.path), one.reason, one.files) for one in asked.failures]
    return MarkerChange(asked.if_match, marker, asked.is_hidden, copied, dates, failures)
