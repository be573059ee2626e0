"""Fixtures: a real single-node cluster, and a scripted server that simulates network faults."""

import itertools
import sys
from collections.abc import AsyncIterator, Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from raftfs import AsyncClient, Client
from raftfs.client.blocking.loop_thread import EventLoopThread
from raftfs.testing import LocalCluster
from raftfs.testing.ports import free_ports
from tests.support.clusters import SMALL_RESERVE_BYTES
from tests.support.scripted_server import ScriptedServer

_directory_numbers = itertools.count(1)


@contextmanager
def _run_single_node(directory: Path) -> Iterator[str]:
    """Run a single-node cluster on an event loop thread in this process, and yield its URL."""
    if sys.platform != "linux":  # Windows, or emulated macOS: the server needs a process of its own on Linux
        with LocalCluster(nodes=1, dir=directory) as cluster:
            yield cluster.node_urls["n1"]
        return
    from raftfs import Node, NodeConfig
    from raftfs.config import MemberConfig, RaftTimes

    http, peer = free_ports(2)
    config = NodeConfig(
        id="n1",
        cluster_id=f"client-tests-{directory.name}",
        data_dir=directory / "n1",
        members=[MemberConfig(id="n1", peer=f"127.0.0.1:{peer}", url=f"http://127.0.0.1:{http}")],
        times=RaftTimes(heartbeat_ms=20, election_timeout_ms_min=100, election_timeout_ms_max=200),
        reserve_bytes=SMALL_RESERVE_BYTES,
        backfill_period_s=0.2,
    )
    thread = EventLoopThread()
    node = Node(config)
    try:
        thread.run(node.__aenter__())
        try:
            yield node.url
        finally:
            thread.run(node.__aexit__(None, None, None))
    finally:
        thread.stop()


@pytest.fixture(scope="package")  # not the session: an idle node would use CPU time during all later tests
def server_url(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    with _run_single_node(tmp_path_factory.mktemp("node")) as url:
        yield url


@pytest.fixture(scope="package")
def other_url(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    """The URL of a second, independent cluster."""
    with _run_single_node(tmp_path_factory.mktemp("other")) as url:
        yield url


@pytest.fixture
async def fs(server_url: str) -> AsyncIterator[AsyncClient]:
    async with AsyncClient(server_url) as client:
        yield client


@pytest.fixture
def blocking(server_url: str) -> Iterator[Client]:
    with Client(server_url) as client:
        yield client


@pytest.fixture
def folder(server_url: str) -> str:
    """A unique directory path in the store, which does not exist yet."""
    return f"/test-{next(_directory_numbers)}"


@pytest.fixture
async def scripted() -> AsyncIterator[ScriptedServer]:
    async with ScriptedServer() as server:
        yield server


@pytest.fixture
async def quick(scripted: ScriptedServer) -> AsyncIterator[AsyncClient]:
    """A client of the scripted server, with moderate timeouts."""
    async with AsyncClient(scripted.url, deadline_s=20, attempt_s=5) as client:
        yield client


@pytest.fixture
def scripted_aside() -> Iterator[ScriptedServer]:
    """A scripted server on its own thread, for blocking tests."""
    thread = EventLoopThread()
    server = thread.run(ScriptedServer().start())
    yield server
    thread.run(server.stop())
    thread.stop()
