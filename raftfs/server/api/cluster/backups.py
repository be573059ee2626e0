"""``/v1/backups``: the reports from which a cluster knows the age of its backups."""

from __future__ import annotations

from raftfs.compatibility.formats import Since
from raftfs.errors import UpgradeUnfinished
from raftfs.http import Request, Response, json_response
from raftfs.models.monitoring import BackupReportList, BackupRequest
from raftfs.server.api.protocol.json_writes import json_write_endpoint
from raftfs.server.api.protocol.operations import ResponseSpec, RouteGroup, operation
from raftfs.server.service import WriteOptions
from raftfs.server.state.commands import ReportBackup
from raftfs.server.state.files.backup_reports import load_backup_reports


class BackupRoutes(RouteGroup):
    @operation(
        "GET /v1/backups", "List the latest backup of each destination.", text="Requires the `admin` role on `/`.",
        responses={200: ResponseSpec("The reported backups.", BackupReportList)}, raises=(UpgradeUnfinished,),
    )  # fmt: skip
    async def list(self, request: Request) -> Response:
        await self.service.context.consensus.barrier(timeout_s=request.remaining_s())
        self.service.proposer.require_data_format(Since.BACKUP_REPORTS)
        now_ms = self.service.access.lease_time_ms()
        backups = [
            {
                "destination": one.destination, "revision": one.revision, "files": one.files, "bytes": one.size,
                "started_ms": one.started_ms, "age_s": max(0, now_ms - one.started_ms) / 1000,
            }
            for one in self.service.reader.run_query(load_backup_reports)
        ]  # fmt: skip
        return json_response({"backups": backups})

    @json_write_endpoint(
        "POST /v1/backups", "Report a complete backup, as `raftfs backup create` does.",
        text="Requires `reader:/`, which a backup needs anyway. Replaces the previous report for the destination.",
        body=BackupRequest, responses={204: ResponseSpec("The report was recorded.")}, raises=(UpgradeUnfinished,),
    )  # fmt: skip
    async def report(self, request: Request, write: WriteOptions, body: BackupRequest) -> Response:
        command = ReportBackup(body.destination, body.revision, body.files, body.bytes, body.duration_ms)
        await self.service.proposer.write(command, write)
        return Response(status=204)
