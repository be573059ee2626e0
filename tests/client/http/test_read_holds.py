"""A reader that sends several requests at one revision keeps its data, however long it takes."""

import asyncio
import os
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import aclosing
from pathlib import Path
from typing import Any

import pytest

from cli.commands.files.cross_cluster_copy import copy_between_clusters
from raftfs import AsyncClient, errors, limits
from raftfs.client.http.credentials import Credentials
from raftfs.client.http.download import open_download
from raftfs.client.http.request import Request
from raftfs.client.http.transport import Transport
from raftfs.fsspec import RaftfsFileSystem
from tests.fault_injection.in_memory.cluster import InProcessCluster
from tests.support.three_services import until

DATA = os.urandom(limits.INLINE_BYTES_MAX + 1)
FILES = ["/d/a", "/d/b", "/d/sub/c"]


class Scene:
    """A cluster without history. As the observer of ``reader``, it records its holds and can delay its requests."""

    def __init__(self, cluster: InProcessCluster, writer: AsyncClient, reader: AsyncClient) -> None:
        self.cluster = cluster
        self.writer = writer
        self.reader = reader
        self.held: list[str | None] = []
        self.is_delayed: Callable[[Request], bool] = lambda request: False
        self._has_pruned = asyncio.Event()
        reader._transport = Transport(reader._transport.channel, Credentials(), self)

    async def observe_call(self, request: Request, consume: Any, send: Any) -> Any:
        if self.is_delayed(request):
            await self._has_pruned.wait()
        result = await send(request, consume)
        if "hold" in request.query:
            self.held.append(request.filenames[0])
        return result

    async def before_attempt(self, request: Request, left_s: float) -> None:
        pass

    async def prune_once_held(self, *paths: str) -> None:
        await until(lambda: set(paths) <= set(self.held))
        unprotected = await self.writer.write("/d/a", b"new")
        await self.writer.remove("/d", recursive=True)
        await self.cluster.nodes["n1"].service.retention.prune_history()
        with pytest.raises(errors.Pruned):
            await self.writer.read("/d/a", revision=unprotected.revision)
        self._has_pruned.set()


def moves_data(request: Request) -> bool:
    return request.mutation or (request.method == "GET" and request.target.startswith("/v1/files/"))


@pytest.fixture
async def scene(tmp_path: Path) -> AsyncIterator[Scene]:
    async with InProcessCluster(tmp_path / "cluster", nodes=1) as cluster:
        url = cluster.nodes["n1"].url
        async with AsyncClient(url) as writer, AsyncClient(url) as reader:
            for path in FILES:
                await writer.write(path, DATA, parents=True)
            await writer.admin.cluster.set_settings({"history_age_s": 0})
            yield Scene(cluster, writer, reader)


@pytest.fixture
async def filesystem(scene: Scene) -> RaftfsFileSystem:
    url = scene.cluster.nodes["n1"].url
    filesystem = RaftfsFileSystem(endpoints=url, asynchronous=True, skip_instance_cache=True)
    filesystem.client._transport = scene.reader._transport
    return filesystem


async def test_a_thousand_open_files_are_each_held(scene: Scene) -> None:
    paths = [f"/d/many/{number}" for number in range(1000)]
    for start in range(0, len(paths), 100):
        async with scene.writer.transaction() as transaction:
            for path in paths[start : start + 100]:
                transaction.write(path, path.encode(), parents=True)
    files = [await scene.reader.open(path, "rb") for path in paths]
    await scene.prune_once_held(*paths)
    assert [await file.read() for file in files] == [path.encode() for path in paths]


async def test_only_readers_that_last_send_requests_and_they_share_them(scene: Scene) -> None:
    await (await scene.reader.open("/d/b", "rb")).close()
    await scene.reader.open("/d/sub/c", "rb")  # dropped
    complete = scene.reader.list("/d")
    await anext(complete)
    abandoned = scene.reader.list("/d", page_size=1)
    await anext(abandoned)
    del abandoned
    closed, *files = [await scene.reader.open("/d/a", "rb") for _ in range(10)]
    await closed.close()
    await scene.prune_once_held("/d/a")
    assert set(scene.held) == {"/d/a"}
    assert len(scene.held) < len(files)
    assert await files[0].read() == DATA


@pytest.mark.parametrize(
    ("top", "start"),
    [
        ("/d", lambda fs: fs.list("/d", recursive=True, page_size=1)),
        ("/", lambda fs: fs.list("/", recursive=True, page_size=1)),
        ("/d", lambda fs: fs.walk("/d")),
        ("/d", lambda fs: fs._export_pages("/d", limit=1)),
    ],
    ids=["list", "root", "walk", "export"],
)
async def test_slow_listing(scene: Scene, top: str, start: Callable[[AsyncClient], AsyncIterator[object]]) -> None:
    listing = start(scene.reader)
    await anext(listing)
    await scene.prune_once_held(top)
    assert "/d/sub" in repr([one async for one in listing][-1])


async def test_walk_holds_only_its_top(scene: Scene) -> None:
    for start in range(0, limits.PAGE_ENTRIES_DEFAULT, 100):
        async with scene.writer.transaction() as transaction:
            for number in range(start, start + 100):
                transaction.write(f"/d/sub/{number}", b"")
    is_on_second_page = asyncio.Event()

    def delay_second_page(request: Request) -> bool:
        if "cursor" not in request.query:
            return False
        is_on_second_page.set()
        return True

    scene.is_delayed = delay_second_page
    walk = scene.reader.walk("/d")
    await anext(walk)
    step = asyncio.ensure_future(anext(walk))
    await is_on_second_page.wait()
    async with scene.reader.open("/d/b", "rb"):  # its hold is due after all those of the walk
        await scene.prune_once_held("/d", "/d/b")
    _, _, files = await step
    assert len(files) == limits.PAGE_ENTRIES_DEFAULT + 1
    assert set(scene.held) == {"/d", "/d/b"}


@pytest.mark.parametrize(
    "download",
    [
        lambda fs, local: fs.get_tree("/d", local),
        lambda fs, local: fs.sync.get("/d", local),
        lambda fs, local: fs.sync.both(local, "/d"),
    ],
    ids=["get_tree", "sync.get", "sync.both"],
)
async def test_slow_tree_download(
    scene: Scene, tmp_path: Path, download: Callable[[AsyncClient, Path], Awaitable[object]]
) -> None:
    scene.is_delayed = moves_data
    await asyncio.gather(download(scene.reader, tmp_path / "d"), scene.prune_once_held("/d"))
    assert all((tmp_path / path[1:]).read_bytes() == DATA for path in FILES)


async def test_slow_sync_within_the_store(scene: Scene) -> None:
    scene.is_delayed = moves_data
    await asyncio.gather(scene.reader.sync.copy("/d", "/copy/d"), scene.prune_once_held("/d"))
    assert all([await scene.writer.read(f"/copy{path}") == DATA for path in FILES])


async def test_slow_restore(scene: Scene) -> None:
    scene.is_delayed = moves_data
    restoring = scene.reader.snapshots.restore("/d", revision=await scene.writer.revision())
    await asyncio.gather(restoring, scene.prune_once_held("/d"))
    assert all([await scene.writer.read(path) == DATA for path in FILES])


async def test_copy_to_another_cluster_holds_its_later_sources(scene: Scene, tmp_path: Path) -> None:
    plan = [("/d/a", "/d/a"), ("/d/b", "/d/b"), ("/d/sub", "/d/sub")]
    async with InProcessCluster(tmp_path / "other", nodes=1) as other, AsyncClient(other.nodes["n1"].url) as target:
        async for entry in copy_between_clusters(scene.reader, target, plan, replace=True):
            if entry.path == "/d/a":
                await scene.prune_once_held("/d/b", "/d/sub")
        assert all([await target.read(path) == DATA for path in FILES])


async def test_slow_walk_in_fsspec(scene: Scene, filesystem: RaftfsFileSystem) -> None:
    steps = filesystem._walk("/d")
    await anext(steps)
    await scene.prune_once_held("/d")
    assert [step async for step in steps] == [("/d/sub", [], ["c"])]


async def test_slow_bulk_read_in_fsspec(scene: Scene, filesystem: RaftfsFileSystem) -> None:
    scene.is_delayed = moves_data
    reading = filesystem._cat(["/d/a", "/d/sub/*"], revision=await scene.writer.revision())
    found, _ = await asyncio.gather(reading, scene.prune_once_held("/d/a", "/d/sub"))
    assert found == {"/d/a": DATA, "/d/sub/c": DATA}


async def test_interrupted_download_resumes(scene: Scene) -> None:
    async with aclosing(await open_download(scene.reader._transport, "/d/a", {}, None)) as download:
        download._disconnect()
        scene.is_delayed = moves_data
        data, _ = await asyncio.gather(download.read_all(), scene.prune_once_held("/d/a"))
    assert data == DATA
