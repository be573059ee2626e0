"""Reports a complete backup to its cluster, whose dashboard shows the age of the last one.

A job in which more steps follow the backup, such as an upload, defers the report: it is saved in a file, and sent only
after the last step has succeeded.
"""

import logging
import os
import socket
import time
from dataclasses import replace
from pathlib import Path
from typing import Final

import msgspec

from raftfs import limits
from raftfs.client import AsyncClient
from raftfs.client.argument_types import local_path
from raftfs.client.http.request import json_request
from raftfs.client.http.responses import read_response
from raftfs.client.options import StrPath
from raftfs.client.threads import run_in_thread
from raftfs.common.disk.private_files import replace_private
from raftfs.common.disk.remote_spellings import require_local
from raftfs.copying.backup.archive.manifest import Info
from raftfs.copying.backup.arguments import check_client
from raftfs.errors import Conflict, InvalidRequest, RaftfsError
from raftfs.models.monitoring import BackupRequest

log = logging.getLogger(__name__)

BACKUP_REPORT_S_MAX: Final = 10.0  # how long a complete backup tries to report itself


class _Report(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    cluster_id: str
    destination: str
    revision: int
    files: int
    size: int
    started_s: float
    """By this host's wall clock, so that a report that is sent late, or again, does not make the backup look newer."""


async def report_backup(
    client: AsyncClient, backup: Info, where: Path | str, started_s: float, defer_to: Path | None
) -> None:
    """Report a backup that was started at the monotonic time ``started_s``. It is valid even if the report fails.

    With ``defer_to``, only save the report in that file, which may raise OSError.
    """
    name = os.fsencode(f"{socket.gethostname()}: {where.absolute() if isinstance(where, Path) else where}")
    report = _Report(
        cluster_id=backup.cluster_id,
        destination=name[: limits.SITE_NAME_BYTES_MAX].decode(errors="ignore"),
        revision=backup.revision,
        files=backup.files,
        size=backup.size,
        started_s=time.time() - (time.monotonic() - started_s),
    )
    if defer_to is not None:
        await run_in_thread(replace_private, defer_to, msgspec.json.encode(report))
        return
    try:
        await _send(client, report)
    except RaftfsError as error:
        log.warning("the backup is complete, but the dashboard may not show it: %s", error.detail)


async def send_report(client: AsyncClient, file: StrPath) -> None:
    """Send the report that a backup with ``defer_report`` has saved in ``file``, so that the dashboard shows the
    backup.

    Raises InvalidRequest if the file is not such a report, Conflict if the backup is of another cluster, OSError, and
    any error from the cluster.
    """
    check_client(client)
    file = local_path("file", file)
    data = await run_in_thread(require_local(file).read_bytes)
    try:
        report = msgspec.json.decode(data, type=_Report)
    except msgspec.MsgspecError, UnicodeDecodeError:
        raise InvalidRequest(f"{file} was not written by `raftfs backup create --defer-report FILE DEST`") from None
    cluster_id = (await client.admin.cluster.status()).cluster_id
    if report.cluster_id != cluster_id:
        raise Conflict(f"{file} describes a backup of cluster {report.cluster_id}, not of {cluster_id}")
    await _send(client, report)


async def _send(client: AsyncClient, report: _Report) -> None:
    body = BackupRequest(
        destination=report.destination,
        revision=report.revision,
        files=report.files,
        bytes=report.size,
        duration_ms=max(0, round((time.time() - report.started_s) * 1000)),
    )
    request = json_request("POST", "/v1/backups", body, BACKUP_REPORT_S_MAX)
    await client._transport.send(replace(request, ok_statuses=frozenset({204})), read_response)
