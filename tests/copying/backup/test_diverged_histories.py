"""Backups of a store that was rolled back or replaced. Both clusters have the same id and the same revisions."""

from collections.abc import AsyncGenerator
from contextlib import aclosing, closing
from pathlib import Path
from typing import Any

import msgspec
import pytest
from blake3 import blake3

from raftfs import errors
from raftfs.client import AsyncClient
from raftfs.client.export_pages import TreePage
from raftfs.copying import backup
from raftfs.copying.backup.archive.manifest import HeaderLine, TrailerLine, encode_line


@pytest.fixture(autouse=True)
async def files(client: AsyncClient, other: AsyncClient) -> None:
    await client.write("/f", b"first")
    await other.write("/f", b"other")


async def restore_and_read(client: AsyncClient, directory: Path, name: str) -> bytes:
    with closing(backup.open_source(directory)) as source:
        await backup.restore_paths(client, source, ["/f"], to="/restored", existing="replace", name=name)
    return await client.read("/restored")


async def test_prune_keeps_backups_of_each_history_separately(
    client: AsyncClient, other: AsyncClient, tmp_path: Path
) -> None:
    directory = tmp_path / "backups"
    created = [await backup.create(client, directory), await backup.create(other, directory)]
    await other.write("/g", b"")
    created.append(await backup.create(other, directory))
    assert [one.diverged for one in created] == [False, True, False]
    before, _, after = (one.backup for one in created)

    assert backup.prune(directory, backup.Policy(last=1)).kept == [before, after]
    assert await restore_and_read(client, directory, before.name) == b"first"
    assert await restore_and_read(client, directory, after.name) == b"other"

    back = await backup.create(client, directory)
    assert (back.diverged, back.backup.history) == (False, before.history)
    assert backup.prune(directory, backup.Policy(last=1), across_histories=True).kept == [back.backup]


async def test_backup_without_a_bookmark_serves_as_the_base_of_the_next_one(
    client: AsyncClient, tmp_path: Path
) -> None:
    directory = tmp_path / "backups"
    await backup.create(client, directory)
    (path,) = directory.glob("backups/*")
    head, *lines, tail = path.read_bytes().splitlines(keepends=True)
    body = encode_line(msgspec.structs.replace(msgspec.json.decode(head, type=HeaderLine), bookmark=None)) + b"".join(
        lines
    )
    assert b"bookmark" not in body
    digest = blake3(body).hexdigest()
    path.write_bytes(
        body + encode_line(msgspec.structs.replace(msgspec.json.decode(tail, type=TrailerLine), digest=digest))
    )

    await client.mkdir("/new")
    done = await backup.create(client, directory)
    assert (done.diverged, done.new_objects) == (False, 0)
    assert backup.prune(directory, backup.Policy(last=1)).kept == [done.backup]


async def test_backup_fails_if_the_store_is_replaced_while_it_runs(
    client: AsyncClient, other: AsyncClient, tmp_path: Path
) -> None:
    class RedirectedClient(AsyncClient):
        """Switches to the other cluster when the export starts, as if a load balancer had been reconfigured."""

        async def _export_pages(self, *args: Any, **options: Any) -> AsyncGenerator[TreePage]:
            self._transport = other._transport
            async with aclosing(super()._export_pages(*args, **options)) as pages:
                async for page in pages:
                    yield page

    redirected = RedirectedClient(client.options.endpoints)
    redirected._transport = client._transport
    with pytest.raises(errors.Diverged, match="run it again"):
        await backup.create(redirected, tmp_path / "backups")
    assert backup.list_backups(tmp_path / "backups") == []
