"""Reports a complete backup to its cluster, whose dashboard shows the age of the last one."""

from __future__ import annotations

import logging
import os
import socket
import time
from dataclasses import replace
from pathlib import Path

from raftfs import limits
from raftfs.backup.manifest import Info
from raftfs.client import AsyncClient
from raftfs.client.http.request import json_request
from raftfs.client.http.responses import read_response
from raftfs.errors import NoSuchRoute, RaftfsError, UpgradeUnfinished
from raftfs.models.monitoring import BackupRequest

log = logging.getLogger(__name__)


async def report_backup(client: AsyncClient, backup: Info, where: Path | str, started_s: float) -> None:
    """Report a backup that was started at the monotonic time ``started_s``. It is valid even if the report fails."""
    name = os.fsencode(f"{socket.gethostname()}: {where.absolute() if isinstance(where, Path) else where}")
    body = BackupRequest(
        destination=name[: limits.SITE_NAME_BYTES_MAX].decode(errors="ignore"), revision=backup.revision,
        files=backup.files, bytes=backup.size, duration_ms=round((time.monotonic() - started_s) * 1000),
    )  # fmt: skip
    request = json_request("POST", "/v1/backups", body, limits.BACKUP_REPORT_S_MAX)
    try:
        await client._transport.send(replace(request, ok_statuses=frozenset({204})), read_response)
    except (NoSuchRoute, UpgradeUnfinished):  # an older release
        pass
    except RaftfsError as error:
        log.warning("the backup is complete, but the dashboard may not show it: %s", error.detail)
