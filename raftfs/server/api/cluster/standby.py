"""``/v1/follow``: the standby marker, lag reports and withheld versions of asynchronous replication."""

from typing import Final

import msgspec

from raftfs import limits
from raftfs.common.http import Request, Response, json_response
from raftfs.common.paths import ROOT, is_inside, normalize
from raftfs.errors import PreconditionFailed, Pruned
from raftfs.models import replication as shapes
from raftfs.server.api.protocol.command_fields import command_from
from raftfs.server.api.protocol.json_writes import json_write_endpoint
from raftfs.server.api.protocol.operations import Parameter, ResponseSpec, RouteGroup, operation
from raftfs.server.api.protocol.options import parse_read_options
from raftfs.server.api.protocol.parameters import FRESHNESS_QUERY, PATH_SCHEMA, int_schema
from raftfs.server.service import WriteOptions
from raftfs.server.service.authorization import has_role, readable_roots, require_history_access
from raftfs.server.state import Reader
from raftfs.server.state.commands import ReleaseWithheld, ReportReplicationLag, WithholdVersions
from raftfs.server.state.files.standby import load_replication_progress
from raftfs.server.state.queries.withheld_listing import list_withheld
from raftfs.server.state.reads.position import read_cluster_identity
from raftfs.server.state.reads.standby import (
    is_standby_read_only,
    is_visible_revision_pinned,
    read_failed_paths,
    read_lag_reports,
    read_replicated_objects,
    read_standby_marker,
)
from raftfs.server.state.standby_markers import (
    DirectoryTimestamps,
    EntryTimestamps,
    FailedReplicationPath,
    Lag,
    ReplicatedObjects,
    StandbyMarker,
    StandbyMarkerChange,
    StoredStandbyMarker,
)
from raftfs.server.state.tables.version_changes import read_version_changes
from raftfs.server.state.version_tables.withheld_versions import load_withheld_totals

_AFTER: Final = Parameter("after", "The `cursor` of the previous response, or `oldest`.")
_UNTIL: Final = Parameter("until", "Omit the changes that were made at later revisions.", int_schema())
_WITHHELD_QUERY: Final = (
    Parameter("path", "List only the entries at or below this path.", PATH_SCHEMA | {"default": "/"}),
    Parameter("after", "The `path` of the last entry of the previous page."),
    Parameter("after_id", "The `id` of that entry.", int_schema()),
)


class StandbyRoutes(RouteGroup):
    """Routes for the replication status. The standby marker itself is changed through transactions."""

    @operation(
        "GET /v1/follow",
        "Get the asynchronous replication status: this cluster's source, if any, and the lag of its targets.",
        text="Lag reports are included only if you have `reader:/`. The marker, which records what a standby cluster "
        "replicates, lists only the paths that overlap your permissions.",
        responses={200: ResponseSpec("The current replication status.", shapes.FollowStatus)},
    )
    async def status(self, request: Request) -> Response:
        await self.service.access.require_valid_caller(request.remaining_s())
        reader, now_ms = self.service.reader, self.service.access.lease_time_ms()
        with reader.transaction():
            stored = _filter_readable_paths(reader.run_query(read_standby_marker))
            lags = [
                {
                    "source": one.source,
                    "target": one.target,
                    "age_s": max(0, now_ms - one.time_ms) / 1000,
                    "interruption": one.interruption,
                    "lag": {
                        "seconds": one.lag.ms / 1000,
                        "revisions": one.lag.revisions,
                        "bytes": one.lag.size,
                        "is_diverged": one.lag.is_diverged,
                        "failed_files": one.lag.failed_files,
                    },
                }
                for one in (reader.run_query(read_lag_reports) if has_role("reader", ROOT) else ())
            ]
            copied = reader.run_query(read_replicated_objects) if has_role("admin", ROOT) else ReplicatedObjects()
            failures = reader.run_query(read_failed_paths)
            return json_response(
                {
                    "cluster_id": self.service.cluster.cluster_id,
                    "identity": reader.run_query(read_cluster_identity),
                    "marker": None if stored is None else msgspec.structs.asdict(stored.marker),
                    "version": 0 if stored is None else stored.version,
                    "shown": reader.revision() if stored is None else stored.local_revision,
                    "newest": reader.newest_revision(),
                    "is_hidden": reader.run_query(is_visible_revision_pinned),
                    "is_read_only": stored is not None and reader.run_query(is_standby_read_only),
                    "copied": msgspec.structs.asdict(copied),
                    "lags": lags,
                    "failures": failures
                    and [msgspec.structs.asdict(one) for one in failures if has_role("reader", one.path)],
                    **_progress_fields(reader),
                }
            )

    @json_write_endpoint(
        "POST /v1/follow/lag",
        "Report a target's replication lag, for metrics and the dashboard.",
        text="Requires `reader:/`, which a replicator has on the source cluster.",
        body=shapes.LagRequest,
        responses={204: ResponseSpec("The report was recorded.")},
    )
    async def report_lag(self, request: Request, write: WriteOptions, body: shapes.LagRequest) -> Response:
        lag = None
        if (sent := body.lag) is not None:
            lag = Lag(round(sent.seconds * 1000), sent.revisions, sent.bytes, sent.is_diverged, sent.failed_files)
        await self.service.proposer.write(command_from(ReportReplicationLag, body, lag=lag), write)
        return Response(status=204)

    @operation(
        "GET /v1/follow/changes",
        "List the paths whose versions have changed without an event.",
        text="Requires `reader:/`. Without `after`, the response has only the latest cursor.",
        query=(*FRESHNESS_QUERY, _AFTER, _UNTIL),
        raises=(Pruned,),
        responses={200: ResponseSpec("One page of the changes.", shapes.VersionChanges)},
    )
    async def version_changes(self, request: Request) -> Response:
        require_history_access()
        after = request.query.get("after")
        until = request.query.get("until")

        def read(reader: Reader) -> Response:
            revision = reader.revision() if until is None else min(until, reader.revision())
            changes = reader.run_query(read_version_changes, after, revision, limits.PAGE_ENTRIES_DEFAULT)
            return json_response(changes._asdict())

        return (await self.service.files.query(ROOT, parse_read_options(request), read))[0]

    @json_write_endpoint(
        "POST /v1/follow/withhold",
        "Hide versions that the source has permanently deleted, and delete them after a delay.",
        text="Requires `admin:/` on a standby cluster. Current and locked versions are ignored.",
        body=shapes.WithholdRequest,
        bytes_max=limits.TRANSACTION_BODY_BYTES_MAX,
        raises=(PreconditionFailed,),
        responses={200: ResponseSpec("This many paths were processed, in sorted order.", shapes.Processed)},
    )
    async def withhold(self, request: Request, write: WriteOptions, body: shapes.WithholdRequest) -> Response:
        revisions = {normalize(path): found for path, found in body.revisions.items()}
        result = await self.service.proposer.write(WithholdVersions(body.if_match, revisions), write)
        return json_response({"count": result.pruned})

    @operation(
        "GET /v1/follow/withheld",
        "List the withheld versions and delete markers at and below a path.",
        text="Requires `admin:/`.",
        query=(*FRESHNESS_QUERY, *_WITHHELD_QUERY),
        responses={200: ResponseSpec("One page of the entries.", shapes.WithheldPage)},
    )
    async def withheld(self, request: Request) -> Response:
        top = normalize(request.query.get("path") or ROOT)
        after = request.query.get("after") or ""
        after_id = request.query.get("after_id") or 0

        def read(reader: Reader) -> Response:
            progress = reader.run_query(load_replication_progress)
            own_until = shapes.Progress.model_validate_json(progress).own_until
            rows = reader.run_query(list_withheld, top, after, after_id, limits.PAGE_ENTRIES_DEFAULT, own_until)
            return json_response({"entries": [row._asdict() for row in rows]})

        return (await self.service.files.query(ROOT, parse_read_options(request), read, needed="admin"))[0]

    @json_write_endpoint(
        "POST /v1/follow/release",
        "Restore or erase the withheld versions at and below a path.",
        text="Requires `admin:/`. Repeat the request until its count is 0. It changes no current file: "
        "`raftfs replicate restore-withheld` also does that.",
        body=shapes.ReleaseRequest,
        responses={200: ResponseSpec("This many versions and delete markers were processed.", shapes.Processed)},
    )
    async def release(self, request: Request, write: WriteOptions, body: shapes.ReleaseRequest) -> Response:
        command = ReleaseWithheld(normalize(body.path), restore=body.action == "restore")
        result = await self.service.proposer.write(command, write)
        return json_response({"count": result.pruned})


def _progress_fields(reader: Reader) -> dict[str, object]:
    if not has_role("admin", ROOT):
        return {}
    progress = reader.run_query(load_replication_progress)
    return {"progress": msgspec.json.decode(progress), "withheld": reader.run_query(load_withheld_totals)._asdict()}


def _filter_readable_paths(stored: StoredStandbyMarker | None) -> StoredStandbyMarker | None:
    """Reduce the standby marker to the paths that overlap the caller's readable paths; return None if none do."""
    if stored is None:
        return None
    tops = readable_roots()
    shared = [path for path in stored.marker.paths if any(is_inside(path, top) or is_inside(top, path) for top in tops)]
    marker = msgspec.structs.replace(stored.marker, paths=shared)
    return msgspec.structs.replace(stored, marker=marker) if shared else None


def parse_standby_marker_change(body: shapes.MarkerChange) -> StandbyMarkerChange:
    """Convert a transaction's standby marker change from its JSON model to its command form. Raises InvalidPath."""
    marker_fields = body.marker.model_dump()
    marker_fields["paths"] = [normalize(path) for path in body.marker.paths]
    marker = StandbyMarker(**marker_fields)
    copied = None if body.copied is None else ReplicatedObjects(**body.copied.model_dump())
    dates, failures = [EntryTimestamps(*one) for one in body.dates], None
    if body.failures is not None:
        failures = [FailedReplicationPath(normalize(one.path), one.reason, one.files) for one in body.failures]
    progress = None if body.progress is None else body.progress.model_dump_json(exclude_defaults=True).encode()
    directories = [
        DirectoryTimestamps(normalize(one.path), one.created_ms, one.modified_ms, one.names_changed_ms)
        for one in body.directories or ()
    ]
    return StandbyMarkerChange(body.if_match, marker, body.is_hidden, copied, dates, failures, progress, directories)
