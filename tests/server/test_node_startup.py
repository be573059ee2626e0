"""The event loop stays responsive while a node loads its data; otherwise systemd would consider the node hung."""

from __future__ import annotations

import asyncio
import os
from contextlib import suppress
from pathlib import Path

import pytest

from raftfs.config import MemberConfig, NodeConfig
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
