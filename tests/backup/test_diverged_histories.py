"""Backups of a store that was rolled back or replaced. Both clusters have the same id and the same revisions."""

from __future__ import annotations

from collections.abc import AsyncGenerator
from contextlib import aclosing, closing
from pathlib import Path
from typing import Any

import msgspec
import pytest
from blake3 import blake3

from raftfs import backup, errors
from raftfs.backup.manifest import Head, Tail, encode_line
from raftfs.client import AsyncClient
from raftfs.client.export_pages import TreePage


@pytest.fixture(autouse=True)
async def files(client: AsyncClient, other: AsyncClient) -> None:
    await client.write("/f", b"first")
    await other.write("/f", b"other")


async def restored(client: AsyncClient, folder: Path, name: str) -> bytes:
    with closing(backup.open_source(folder)) as source:
        await backup.restore_paths(client, source, ["/f"], to="/restored", existing="replace", name=name)
    return await client.read("/restored")


async def test_backups_of_another_history_displace_nothing(
    client: AsyncClient, other: AsyncClient, tmp_path: Path
) -> None:
    folder = tmp_path / "backups"
    made = [await backup.create(client, folder), await backup.create(other, folder)]
    await other.write("/g", b"")
    made.append(await backup.create(other, folder))
    assert [one.diverged for one in made] == [False, True, False]
    before, _, after = (one.backup for one in made)

    assert backup.prune(folder, backup.Policy(last=1)).kept == [before, after]
    assert await restored(client, folder, before.name) == b"first"
    assert await restored(client, folder, after.name) == b"other"

    back = await backup.create(client, folder)
    assert (back.diverged, back.backup.history) == (False, before.history)
    assert backup.prune(folder, backup.Policy(last=1), across_histories=True).kept == [back.backup]


async def test_a_backup_of_an_earlier_release_is_a_base(client: AsyncClient, tmp_path: Path) -> None:
    folder = tmp_path / "backups"
    await backup.create(client, folder)
    (path,) = folder.glob("backups/*")
    head, *lines, tail = path.read_bytes().splitlines(keepends=True)
    body = encode_line(msgspec.structs.replace(msgspec.json.decode(head, type=Head), bookmark=None)) + b"".join(lines)
    assert b"bookmark" not in body
    digest = blake3(body).hexdigest()
    path.write_bytes(body + encode_line(msgspec.structs.replace(msgspec.json.decode(tail, type=Tail), digest=digest)))

    await client.mkdir("/new")
    done = await backup.create(client, folder)
    assert (done.diverged, done.new_objects) == (False, 0)
    assert backup.prune(folder, backup.Policy(last=1)).kept == [done.backup]


async def test_a_store_that_is_replaced_during_a_backup(
    client: AsyncClient, other: AsyncClient, tmp_path: Path
) -> None:
    class Redirected(AsyncClient):
        """Switches to the other cluster when the export starts, as if a load balancer had been reconfigured."""

        async def export_pages(self, *args: Any, **options: Any) -> AsyncGenerator[TreePage, None]:
            self._transport = other._transport
            async with aclosing(super().export_pages(*args, **options)) as pages:
                async for page in pages:
                    yield page

    redirected = Redirected(client.options.endpoints)
    redirected._transport = client._transport
    with pytest.raises(errors.Diverged, match="run it again"):
        await backup.create(redirected, tmp_path / "backups")
    assert backup.list_backups(tmp_path / "backups") == []
