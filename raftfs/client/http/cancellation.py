"""Keeps a cancelled call from leaving something behind that its request has created in the cluster."""

import asyncio
import contextvars
from collections.abc import Awaitable, Callable, Coroutine
from contextlib import suppress
from typing import Any, Final

from raftfs.client.http.transport import Transport
from raftfs.errors import RaftfsError

UNDO_ACTIONS: Final = contextvars.ContextVar[list[Callable[[], None]] | None]("undo_actions", default=None)
"""Set for a blocking call, whose caller may be interrupted after the call has succeeded: a list that receives a
function for each result of ``create_or_undo``."""


async def create_or_undo[T](
    transport: Transport, creating: Coroutine[Any, Any, T], undo: Callable[[T], Awaitable[object]]
) -> T:
    """Return the result of ``creating``. If the caller is cancelled, let that finish in the background and pass its
    result to ``undo``, because a request that was sent cannot be recalled."""
    task = asyncio.create_task(creating)
    context = contextvars.copy_context()

    async def finish_and_undo() -> None:
        await undo(await task)

    def start_undo() -> None:
        context.run(clean_up, transport, finish_and_undo())

    try:
        result = await asyncio.shield(task)
    except asyncio.CancelledError:
        start_undo()
        raise
    if (actions := UNDO_ACTIONS.get()) is not None:
        actions.append(start_undo)
    return result


def clean_up(transport: Transport, work: Awaitable[object]) -> asyncio.Task[None]:
    """Run ``work`` with the caller's lease claim in a task that outlives the caller. Its failure is ignored, so it is
    only for things that also expire."""

    async def run() -> None:
        with suppress(RaftfsError, RuntimeError):  # RuntimeError: the client is closed
            await work

    return transport.channel.start_cleanup(run(), contextvars.copy_context())
