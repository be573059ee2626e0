"""The interface of ``raftfs.Node``, after ``with`` and after ``async with``."""

import asyncio
import errno
import logging
import os
import signal
import socket
from concurrent.futures import ThreadPoolExecutor
from contextlib import AsyncExitStack
from pathlib import Path

import pytest

from raftfs import Node, errors
from raftfs.common.net.addresses import split_address
from tests.embedded.nodes import WAIT_S, child_pids, configure, is_released
from tests.support.three_services import until
from tests.system.security.token_requests import ROOT


def test_node_outlives_the_thread_that_started_it_and_leaves_nothing_behind(tmp_path: Path, caplog) -> None:
    (config,) = configure(tmp_path, is_secured=True)
    caplog.set_level(logging.INFO, "raftfs.audit")
    children = child_pids(os.getpid())
    node = Node(config)
    with ThreadPoolExecutor(1) as pool:
        pool.submit(node.__enter__).result()
    with ThreadPoolExecutor(1) as pool:
        waiting = pool.submit(node.wait)
        try:
            status = node.wait_ready(WAIT_S)
            assert (status.role, status.leader, status.members) == ("leader", "n1", {"n1": node.url})
            assert node.describe() == f"n1 of app: leader, term {status.term}"
            with node.client(token=ROOT) as fs:
                fs.write("/100%s", b"a")
            with pytest.raises(errors.ConfigError, match="already running"), node:
                pass
            assert not waiting.done()
        finally:
            node.__exit__()
    assert waiting.result() is None
    assert node.status().role == "stopped"
    assert is_released(config)
    assert child_pids(os.getpid()) <= children
    assert any(record.name == "raftfs.audit" and "/100%" in record.getMessage() for record in caplog.records)


def test_errors_of_the_start_keep_their_types(tmp_path: Path) -> None:
    (config,) = configure(tmp_path)
    node = Node(config)
    with socket.create_server(split_address(config.peer_address)), pytest.raises(OSError) as raised, node:
        pass
    assert raised.value.errno == errno.EADDRINUSE
    (config.data_dir / "node.json").write_text("{")
    with pytest.raises(errors.CorruptData, match=r"node\.json"), node:
        pass
    assert is_released(config)


async def test_client_needs_a_token_and_outlasts_its_node(tmp_path: Path, monkeypatch, caplog) -> None:
    first, second, third = configure(tmp_path, 3, is_secured=True)
    monkeypatch.setenv("RAFTFS_TOKEN", ROOT)
    children = child_pids(os.getpid())
    with Node(first) as node:
        (pid,) = child_pids(os.getpid()) - children
        with pytest.raises(errors.DeadlineExceeded, match="n2, n3"):
            node.wait_ready(0.1)
        async with Node(second) as other, Node(third), node.async_client(token=ROOT) as fs:
            await asyncio.to_thread(node.wait_ready, WAIT_S)
            await fs.write("/a", b"a", ack="all")
            with node.client() as anonymous, pytest.raises(errors.Unauthorized):
                await asyncio.to_thread(anonymous.read, "/a")
            async with other.client() as anonymous:
                with pytest.raises(errors.Unauthorized):
                    await anonymous.read("/a")

            os.kill(pid, signal.SIGKILL)
            with pytest.raises(errors.RaftfsError, match="killed by signal 9"):
                node.wait()
            with pytest.raises(errors.Unavailable, match="killed by signal 9"):
                node.wait_ready()
            assert "node n1 has stopped" in caplog.text
            await fs.append("/a", b"b")
            assert await fs.read("/a") == b"ab"


async def test_removed_node_says_so_but_one_that_waits_to_be_added_does_not(tmp_path: Path) -> None:
    first, second, third = configure(tmp_path, 3)
    async with AsyncExitStack() as stack:
        others = [await stack.enter_async_context(Node(config)) for config in (first, second)]
        async with Node(third) as node, node.client() as fs:
            await node.wait_ready(WAIT_S)
            async with others[0].client() as admin:
                await admin.admin.cluster.remove("n3", timeout=WAIT_S)
            await until(lambda: node.status().role == "removed")
            assert node.describe() == "n3 of app: removed from the cluster"
            await fs.write("/a", b"a")
        async with node:
            with pytest.raises(errors.ConfigError, match="was removed"):
                await node.wait_ready(WAIT_S)
        async with Node(third.model_copy(update={"data_dir": tmp_path / "empty"})) as node:
            await until(lambda: "'n3' is not a member" in node.status().reason)
            assert node.status().role != "removed"


async def test_node_on_the_loop_needs_no_default_executor_and_ends_its_waiters(tmp_path: Path) -> None:
    (config,) = configure(tmp_path)
    config = config.model_copy(update={"peer_listen": config.peer_address.replace("127.0.0.1", "localhost")})
    await asyncio.get_running_loop().shutdown_default_executor()
    data = os.urandom(8 << 20)
    async with Node(config) as node, node.client() as fs:
        waiting = asyncio.create_task(node.wait())
        await fs.write("/large", data)
        assert await fs.read("/large") == data
    assert await waiting is None
    assert node.status().role == "stopped"
