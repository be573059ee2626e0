"""Requests still succeed if a history is longer than one command may read."""

from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from raftfs import AsyncClient
from raftfs.errors import QuotaExceeded
from raftfs.server.service.command_weights import HEAVY, MODERATE, weight_of
from raftfs.server.state import commands as c
from tests.fault_injection.in_memory.cluster import InProcessCluster
from tests.server.state.driver import formats_with_rules


@pytest.fixture
async def limited(tmp_path: Path) -> AsyncIterator[InProcessCluster]:
    formats = formats_with_rules(scanned_names_max=5, searched_rows_max=25)
    async with InProcessCluster(tmp_path, nodes=1, formats=formats) as cluster:
        yield cluster


async def read_tree(fs: AsyncClient, top: str) -> dict[str, bytes]:
    entries = [one async for one in fs.list(top, recursive=True)]
    return {one.path: await fs.read(one.path) for one in entries if one.type == "file"}


async def test_directory_with_many_past_names_is_restored_stepwise(limited: InProcessCluster) -> None:
    async with AsyncClient(limited.urls) as fs:
        await fs.write("/p/d/f", b"old", parents=True)
        await fs.write("/p/d/sub/g", b"below", parents=True)
        revision = (await fs.set_metadata("/p/d", {"color": "red"})).revision
        for number in range(6):
            await fs.write(f"/p/d/sub/{number}", b"")
            await fs.remove(f"/p/d/sub/{number}")
        await fs.write("/p/d/f", b"new")

        await fs.admin.quotas.set("/p", files_max=3)
        with pytest.raises(QuotaExceeded):
            await fs.trash.restore("/p/d", "/p/copy", revision=revision)
        assert await read_tree(fs, "/p") == {"/p/d/f": b"new", "/p/d/sub/g": b"below"}
        await fs.admin.quotas.set("/p", files_max=100)

        restored = await fs.trash.restore("/p/d", "/p/copy", revision=revision)
        assert (restored.path, restored.metadata) == ("/p/copy", {"color": "red"})
        assert await read_tree(fs, "/p/copy") == {"/p/copy/f": b"old", "/p/copy/sub/g": b"below"}

        await fs.admin.quotas.set("/p/copy", files_max=50)
        await fs.trash.restore("/p/d", "/p/copy", revision=revision, replace=True)
        assert (await fs.admin.quotas.show("/p/copy")).files_max == 50
        assert [one.name async for one in fs.list("/p")] == ["copy", "d"]

        await fs.remove("/p", recursive=True)
        await fs.write("/p/d/other", b"", parents=True)
        await fs.trash.restore("/p/d", replace=True)
        assert await read_tree(fs, "/p") == {"/p/d/f": b"new", "/p/d/sub/g": b"below"}


async def test_file_is_forgotten_behind_many_others(limited: InProcessCluster) -> None:
    async with AsyncClient(limited.urls) as fs:
        for _ in range(40):
            written = await fs.write("/f", b"secret")
            assert (await fs.history.delete("/f", written.revision)).versions == [written.revision]
        assert await read_tree(fs, "/") == {}


async def test_only_slow_commands_have_a_weight(limited: InProcessCluster) -> None:
    service = limited.nodes["n1"].service
    put = c.CommitFile("/d/f", 1, b"x", parents=True)
    await service.proposer.propose(put)
    light = [put, c.Copy("/d/f", "/g"), c.Transaction([], [put] * 100)]
    heavy = [c.Prune(), c.Copy("/d", "/e"), c.Transaction([], [put, c.Copy("/d", "/e")])]
    assert {weight_of(one, service.reader) for one in light} == {0}
    assert {weight_of(one, service.reader) for one in heavy} == {HEAVY}
    assert weight_of(c.Forget("/d/f", [1]), service.reader) == MODERATE
