"""A cancelled ``async with Node`` leaves no task, thread, port or lock behind."""

import asyncio
import os
from collections.abc import Callable
from pathlib import Path

import anyio
import pytest

from raftfs import Node
from tests.embedded.nodes import configure, is_released
from tests.support.three_services import until


class CancellingTaskFactory:
    """Cancels when the node creates its nth task. Unlike turns of the loop, these do not depend on the disk's speed."""

    def __init__(self, count: int, cancel: Callable[[], object]) -> None:
        self.remaining = count
        self._cancel = cancel

    def __call__(self, loop, coroutine, **options) -> asyncio.Task:
        self.remaining -= 1
        if self.remaining == 0:
            loop.call_soon(self._cancel)
        return asyncio.Task(coroutine, loop=loop, **options)


async def run_cancelled(node: Node, count: int, library: str) -> bool:
    """Return whether the node has created ``count`` tasks."""
    loop = asyncio.get_running_loop()
    scope = anyio.CancelScope()

    async def run() -> None:
        with scope:
            async with node:
                pass

    task = asyncio.create_task(run())
    factory = CancellingTaskFactory(count, scope.cancel if library == "anyio" else task.cancel)
    loop.set_task_factory(factory)
    await asyncio.wait([task])
    loop.set_task_factory(None)
    was_reached = factory.remaining <= 0
    assert task.cancelled() or task.result() is None
    assert (task.cancelled() or scope.cancelled_caught) == was_reached
    return was_reached


@pytest.mark.parametrize("library", ["asyncio", "anyio"])
async def test_cancellation_at_each_step_of_start_and_stop(tmp_path: Path, library: str) -> None:
    (config,) = configure(tmp_path)
    node = Node(config)
    tasks = asyncio.all_tasks()
    threads = set(os.listdir("/proc/self/task"))
    count = 1
    while await run_cancelled(node, count, library):
        assert is_released(config)
        assert asyncio.all_tasks() <= tasks
        assert node.status().role == "stopped"
        await until(lambda: set(os.listdir("/proc/self/task")) <= threads)
        count += 1
    assert count > 10
