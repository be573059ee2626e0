"""A complete backup is reported to its cluster."""

import io
import json
import socket
from pathlib import Path
from typing import Any

import aiohttp
import pytest

from raftfs.client import AsyncClient
from raftfs.copying import backup
from raftfs.errors import Conflict, InvalidRequest


async def reports(client: AsyncClient) -> list[dict[str, Any]]:
    async with aiohttp.request("GET", f"{client.options.endpoints[0]}/v1/backups") as response:
        return (await response.json())["backups"]


async def test_each_kind_of_backup_is_reported_once_it_is_complete(client: AsyncClient, tmp_path: Path) -> None:
    await backup.create(client, tmp_path / "nightly")
    await client.write("/f", b"12345")
    done = await backup.create(client, tmp_path / "nightly")
    await backup.create_tar_file(client, tmp_path / "not UTF-8 \udcff.tar")
    await backup.create_tar(client, io.BytesIO())
    with pytest.raises(OSError, match="No such file"):
        await backup.create_tar_file(client, tmp_path / "missing" / "failed.tar")
    found = await reports(client)
    places = (tmp_path / "nightly", tmp_path / "not UTF-8 .tar", "a tar stream")
    assert {one["destination"]: (one["revision"], one["files"], one["bytes"]) for one in found} == {
        f"{socket.gethostname()}: {place}": (done.backup.revision, 1, 5) for place in places
    }


async def test_deferred_report_keeps_the_age_and_the_cluster_of_its_backup(client: AsyncClient, tmp_path: Path) -> None:
    file = tmp_path / "report.json"
    await backup.create_tar(client, io.BytesIO(), defer_report=file)
    await backup.create_tar_file(client, tmp_path / "full.tar", defer_report=file)
    done = await backup.create(client, tmp_path / "nightly", defer_report=file)
    saved = json.loads(file.read_text())
    file.write_text(json.dumps(saved | {"cluster_id": "other"}))
    with pytest.raises(Conflict, match="a backup of cluster other"):
        await backup.send_report(client, file)
    with pytest.raises(InvalidRequest, match="was not written by"):
        await backup.send_report(client, tmp_path / "full.tar")
    assert await reports(client) == []

    file.write_text(json.dumps(saved | {"started_s": saved["started_s"] - 86400}))
    await backup.send_report(client, file)
    [found] = await reports(client)
    assert found["destination"].endswith("nightly")
    assert found["revision"] == done.backup.revision
    assert found["age_s"] > 86000
