"""Files that the node's user cannot access are reported with their cause and remedy, and never as corrupt."""

import asyncio
import multiprocessing
import os
from collections.abc import Iterator
from concurrent.futures import ProcessPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from raftfs.config import MemberConfig, NodeConfig, RaftTimes
from raftfs.errors import ChunkUnavailable, ConfigError
from raftfs.server.chunks import hash_chunk
from raftfs.server.chunks.store import chunk_path
from raftfs.server.data_directory import lock
from raftfs.server.node import Node
from raftfs.server.state.commands import ChunkRef
from tests.support.clusters import SMALL_RESERVE_BYTES
from tests.support.host_resources import skip_unsupported
from tests.support.ports import free_address

SERVICE_UID = 65_124  # like a container's arbitrary user, it has no name, and is in root's group
CHUNK = ChunkRef(hash_chunk(b"data"), 4)


@pytest.fixture
def data_dir() -> Iterator[Path]:
    if os.geteuid() != 0:
        skip_unsupported("changing the user needs root")
    with TemporaryDirectory(dir="/tmp") as directory:  # the parents of ``tmp_path`` are private
        yield Path(directory)


@contextmanager
def as_service_user() -> Iterator[None]:
    os.setresuid(SERVICE_UID, SERVICE_UID, 0)
    try:
        yield
    finally:
        os.setresuid(0, 0, 0)


async def start_as_both_users(data_dir: Path) -> None:
    member = MemberConfig(id="n1", peer=free_address(), url=f"http://{free_address()}")
    config = NodeConfig(
        id="n1",
        cluster_id="c",
        data_dir=data_dir,
        reserve_bytes=SMALL_RESERVE_BYTES,
        members=[member],
        times=RaftTimes(5, 20, 30),
    )
    async with Node(config) as node:
        node.service.replicas.store.put(CHUNK.digest, b"data")
        await node.service.collector.run_round()
    remedy = f"belongs to root. This is not corruption.*chown -R {SERVICE_UID} {data_dir}"
    with as_service_user(), pytest.raises(ConfigError, match=remedy):
        await Node(config).__aenter__()

    for path in (data_dir, *data_dir.rglob("*")):  # as Kubernetes does for ``fsGroup``
        path.chmod(0o770)
    for pattern in ("state.db", "state.db-sums", "journal", "journal/term", "journal/*.segment", "chunks/00"):
        path = next(data_dir.glob(pattern))
        path.chmod(0o700)
        with as_service_user(), pytest.raises(ConfigError, match=f"{path} cannot be accessed.*{remedy}"):
            await Node(config).__aenter__()
        path.chmod(0o770)

    path = chunk_path(data_dir / "chunks", CHUNK.digest)
    path.chmod(0o600)
    with as_service_user():
        async with Node(config) as node:
            with pytest.raises(ChunkUnavailable, match=remedy):
                await node.service.replicas.get(CHUNK)
            assert not node.service.replicas.recent_corruptions
            (status,) = (await node.service.cluster.status()).members
            assert f"{path} cannot be accessed" in status.permission_problem
    assert path.read_bytes() == b"data"


def run_scenario(data_dir: Path) -> None:
    try:
        asyncio.run(start_as_both_users(data_dir))
    except pytest.fail.Exception as failure:  # which cannot be pickled
        raise AssertionError(str(failure)) from failure


def test_service_user_is_told_about_files_of_root(data_dir: Path) -> None:
    with ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as process:  # all threads change their user
        process.submit(run_scenario, data_dir).result()


def test_root_is_warned_about_the_directory_of_another_user(data_dir: Path, caplog: pytest.LogCaptureFixture) -> None:
    os.close(lock(data_dir))
    assert not caplog.messages
    os.chown(data_dir, SERVICE_UID, -1)
    os.close(lock(data_dir))
    assert f"chown -R {SERVICE_UID} {data_dir}" in caplog.text
