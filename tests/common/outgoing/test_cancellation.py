"""Loops that retry a request end when they are cancelled, also at the moment at which the request times out."""

import asyncio
import random
import time
from collections.abc import Callable, Coroutine
from pathlib import Path
from typing import Any

import pytest

from raftfs.common.outgoing.webhook import Webhook
from raftfs.interfaces.csi.kubernetes import Kubernetes
from tests.fault_injection.nemesis.operations import ClientResults
from tests.fault_injection.nemesis.s3_reads import S3Gateways, S3Reader

RetryLoop = Callable[[str, Path], Coroutine[Any, Any, None]]


class _StalledLoop(asyncio.SelectorEventLoop):
    """After a stall, all timers that have become due run in the same iteration."""

    stalled_s = 0.0

    def time(self) -> float:
        return time.monotonic() + self.stalled_s


async def _post_an_event(url: str, folder: Path) -> None:
    async with Webhook(url, None) as webhook:
        await webhook.post("1", b"{}", "an event", print)


async def _mirror_a_collection(url: str, folder: Path) -> None:
    (folder / "token").write_text("token")
    async with Kubernetes(url, folder / "token") as kubernetes:
        await kubernetes.mirror("/api/v1/pods", print)


async def _read_as_the_nemesis(url: str, folder: Path) -> None:
    reader = S3Reader("reader", S3Gateways({"s3": url}, "secret"), ClientResults(), random.Random(0))
    try:
        while True:
            await reader.read("/bucket/key", "s3")
    finally:
        await reader.close()


async def _is_cancelled_at_its_timeout(retry_loop: RetryLoop, folder: Path, loop: _StalledLoop) -> bool:
    connections = asyncio.Queue()
    async with await asyncio.start_server(lambda *streams: connections.put_nowait(streams), "127.0.0.1", 0) as silent:
        task = asyncio.create_task(retry_loop(f"http://127.0.0.1:{silent.sockets[0].getsockname()[1]}", folder))
        reader, writer = await connections.get()
        await reader.readuntil(b"\r\n\r\n")
        loop.call_later(1000, task.cancel)
        loop.stalled_s += 2000
        await asyncio.wait([task], timeout=10)
        writer.close()
        return task.cancelled()


@pytest.mark.parametrize("retry_loop", [_post_an_event, _mirror_a_collection, _read_as_the_nemesis])
def test_timeout_does_not_swallow_a_cancellation(retry_loop: RetryLoop, tmp_path: Path) -> None:
    loop = _StalledLoop()
    with asyncio.Runner(loop_factory=lambda: loop) as runner:
        assert runner.run(_is_cancelled_at_its_timeout(retry_loop, tmp_path, loop))
