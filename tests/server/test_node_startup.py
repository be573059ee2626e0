"""The start of a node. Its event loop stays responsive while it loads; otherwise systemd would consider it hung."""

import asyncio
import os
from contextlib import suppress
from pathlib import Path

import aiohttp
import pytest

from raftfs.config import MemberConfig, NodeConfig, RaftTimes
from raftfs.errors import RaftfsError
from raftfs.server.node import Node
from tests.support.clusters import SMALL_RESERVE_BYTES
from tests.support.ports import free_address
from tests.support.three_services import until


@pytest.fixture
async def slow(tmp_path: Path) -> tuple[NodeConfig, bytes]:
    """A node whose ``node.json`` is a FIFO, so that its start blocks until the returned bytes are written."""
    member = MemberConfig(id="n1", peer=free_address(), url=f"http://{free_address()}")
    config = NodeConfig(id="n1", cluster_id="c", data_dir=tmp_path, reserve_bytes=SMALL_RESERVE_BYTES, members=[member])
    async with Node(config):
        pass
    identity = tmp_path / "node.json"
    content = identity.read_bytes()
    identity.unlink()
    os.mkfifo(identity)
    return config, content


async def test_event_loop_stays_responsive_while_data_is_loaded(slow: tuple[NodeConfig, bytes]) -> None:
    config, content = slow
    node = Node(config)
    starting = asyncio.create_task(node.__aenter__())
    await until(lambda: node.loading)
    assert node.describe() == "n1 of c: loading its data"
    await asyncio.to_thread((config.data_dir / "node.json").write_bytes, content)
    await starting
    assert node.describe().startswith(("n1 of c: leader, term", "n1 of c: no known leader, term"))
    await node.__aexit__(None, None, None)


async def _request(method: str, url: str) -> tuple[int, str | None]:
    """Wait until the port is open, and return the status and the outcome."""
    async with asyncio.timeout(60), aiohttp.ClientSession() as session:
        while True:
            with suppress(aiohttp.ClientConnectionError):
                async with session.request(method, url) as response:
                    return response.status, response.headers.get("Raftfs-Outcome")
            await asyncio.sleep(0.01)


async def test_node_is_alive_but_not_ready_while_it_loads(slow: tuple[NodeConfig, bytes]) -> None:
    config, content = slow
    url = config.me.url
    node = Node(config, probe_delay_s=0)

    async def probe_and_finish_loading() -> None:
        await until(lambda: node.loading)
        try:
            assert await _request("GET", f"{url}/livez") == (200, None)
            assert await _request("GET", f"{url}/readyz?complete") == (503, None)
            assert await _request("GET", f"{url}/v1/files/a") == (503, None)
            assert await _request("PUT", f"{url}/v1/files/a") == (503, "not_applied")
        finally:
            await asyncio.to_thread((config.data_dir / "node.json").write_bytes, content)

    async def wait_until_serving() -> None:
        await until(lambda: not node.loading)
        while (await _request("GET", f"{url}/v1/cluster"))[0] != 200:  # noqa: ASYNC110
            await asyncio.sleep(0.01)

    probing = asyncio.create_task(probe_and_finish_loading())
    async with node:
        await probing
        assert await _request("GET", f"{url}/v1/cluster") == (200, None)
        node.service.snapshot_fetcher.restart_needed.set()  # as after fetching a state snapshot
        await probe_and_finish_loading()
        await asyncio.wait_for(wait_until_serving(), 60)


async def test_cancelled_start_releases_the_data_directory(slow: tuple[NodeConfig, bytes]) -> None:
    config, content = slow
    identity = config.data_dir / "node.json"
    node = Node(config)
    starting = asyncio.create_task(node.__aenter__())
    await until(lambda: node.loading)
    starting.cancel()
    await asyncio.to_thread(identity.write_bytes, content)
    with suppress(asyncio.CancelledError):
        await starting
    identity.unlink()
    identity.write_bytes(content)
    async with Node(config) as again:  # the directory is unlocked
        assert not again.loading


async def test_empty_node_forms_no_cluster_once_the_marker_exists(tmp_path: Path) -> None:
    marker = tmp_path / "formed"
    member = MemberConfig(id="n1", peer=free_address(), url=f"http://{free_address()}")
    config = NodeConfig(
        id="n1",
        cluster_id="c",
        data_dir=tmp_path / "data",
        reserve_bytes=SMALL_RESERVE_BYTES,
        members=[member],
        formed_marker=marker,
        times=RaftTimes(5, 20, 30),
    )
    for _ in range(2):  # the marker does not affect a node with data
        async with Node(config) as node:
            await until(lambda: all(ok for _, ok, _ in node.service.cluster.readiness_checks()))
        marker.touch()

    async with Node(config.model_copy(update={"data_dir": tmp_path / "empty"})) as node:
        with pytest.raises(RaftfsError):
            await node.service.context.consensus.barrier(timeout_s=0.3)
        assert not (tmp_path / "empty" / "founder").exists()
        name, ok, text = node.service.cluster.readiness_checks()[0]
        assert (name, ok) == ("leader", False)
        assert f"does not form a new cluster because {marker} shows" in text
