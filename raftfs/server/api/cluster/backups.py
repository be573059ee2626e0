"""``/v1/backups``: the reports from which a cluster knows the age of its backups, and the secrets for a backup."""

import base64
import json
from functools import partial
from typing import Any, TypeAlias

from raftfs.common import encryption, paths
from raftfs.common.http import Request, Response, json_response
from raftfs.common.thread_pool import to_thread
from raftfs.models.configuration import ADMIN_SECTIONS, ConfigurationPage, SealedSecrets
from raftfs.models.monitoring import BackupReportList, BackupRequest
from raftfs.server.api.cluster.configuration import read_configuration_page
from raftfs.server.api.protocol.command_fields import command_from
from raftfs.server.api.protocol.json_writes import json_write_endpoint
from raftfs.server.api.protocol.operations import ResponseSpec, RouteGroup, operation
from raftfs.server.service import ReadOptions, WriteOptions
from raftfs.server.service.authorization import require_role
from raftfs.server.state import Reader
from raftfs.server.state.commands import ReportBackup
from raftfs.server.state.files.backup_reports import load_backup_reports

_Sections: TypeAlias = dict[str, list[Any]]


class BackupRoutes(RouteGroup):
    @operation(
        "GET /v1/backups",
        "List the latest backup of each destination.",
        text="Requires the `admin` role on `/`.",
        responses={200: ResponseSpec("The reported backups.", BackupReportList)},
    )
    async def list(self, request: Request) -> Response:
        await self.service.context.consensus.barrier(timeout_s=request.remaining_s())
        now_ms = self.service.access.lease_time_ms()
        backups = [
            {
                "destination": one.destination,
                "revision": one.revision,
                "files": one.files,
                "bytes": one.size,
                "started_ms": one.started_ms,
                "age_s": max(0, now_ms - one.started_ms) / 1000,
            }
            for one in self.service.reader.run_query(load_backup_reports)
        ]
        return json_response({"backups": backups})

    @json_write_endpoint(
        "POST /v1/backups",
        "Report a complete backup, as `raftfs backup create` does.",
        text="Requires `reader:/`, which a backup needs anyway. Replaces the previous report for the destination.",
        body=BackupRequest,
        responses={204: ResponseSpec("The report was recorded.")},
    )
    async def report(self, request: Request, write: WriteOptions, body: BackupRequest) -> Response:
        command = command_from(ReportBackup, body, size=body.bytes)
        await self.service.proposer.write(command, write)
        return Response(status=204)

    @operation(
        "GET /v1/backups/secrets",
        "Export the bindings, credentials and share links, encrypted to the node's `backup_recipients`.",
        text="Requires `reader:/`. The caller cannot choose the keys, so it cannot read the result.",
        responses={200: ResponseSpec("The encrypted records, if the node has recipients.", SealedSecrets)},
    )
    async def secrets(self, request: Request) -> Response:
        require_role("reader", paths.ROOT)
        recipients = self.service.context.config.backup_recipients
        if not recipients:
            await self.service.access.require_valid_caller(request.remaining_s())
            return json_response(SealedSecrets(recipients=[], counts={}, data=""))
        sections = await self._read_admin_sections(request)
        request.reveals_secrets = True
        sealed = await to_thread(_seal_secrets, sections, recipients)
        return json_response(sealed, headers={"Cache-Control": "no-store"})

    async def _read_admin_sections(self, request: Request) -> _Sections:
        """Join the pages here, because a cursor would show the names of tokens. The limits on the number of records
        bound the result."""
        sections: _Sections = {section: [] for section in ADMIN_SECTIONS}
        cursor = None
        while True:
            options = ReadOptions(timeout_s=request.remaining_s())
            page, _ = await self.service.files.query(paths.ROOT, options, partial(self._read_page, cursor))
            for section, records in sections.items():
                records.extend(page.configuration.get(section, ()))
            if (cursor := page.next) is None:
                return sections

    def _read_page(self, cursor: str | None, reader: Reader) -> ConfigurationPage:
        now_ms = max(reader.clock_ms(), self.service.context.consensus.clocks.time_ms())
        return read_configuration_page(ADMIN_SECTIONS, cursor, now_ms, reader)


def _seal_secrets(sections: _Sections, recipients: list[str]) -> SealedSecrets:
    encrypted = encryption.encrypt(json.dumps(sections).encode(), recipients)
    counts = {section: len(records) for section, records in sections.items()}
    return SealedSecrets(recipients=recipients, counts=counts, data=base64.b64encode(encrypted).decode())
