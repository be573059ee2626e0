"""The iterators of ``list``, ``glob``, ``walk`` and ``watch``, which receive their items in batches.

They behave like generators, except that a cancelled step does not end them: a listing would then look complete. Each
batch is therefore fetched by a task of its own, which the next step waits for again.
"""

import asyncio
import functools
import inspect
from collections import deque
from collections.abc import AsyncGenerator, AsyncIterator, Callable
from typing import Any, cast, get_args

from raftfs.client.signatures import copy_signature
from raftfs.client.threads import call_soon_unless_closed


class BatchIterator[T](AsyncGenerator[T]):
    """Yields the items of ``batches``. It fetches a batch only when the previous one is used up."""

    def __init__(self, batches: AsyncGenerator[list[T]]) -> None:
        self._batches: AsyncGenerator[list[T]] | None = batches  # None once the iteration has ended
        self._items = deque[T]()  # ``Client`` takes them on the caller's thread
        self._fetching: asyncio.Task[bool] | None = None  # set until a step has seen its result
        self._has_started = False  # a batch has arrived

    async def __anext__(self) -> T:
        while not self._items:
            await self._wait_for_batch()
            if not self._accept_batch():
                raise StopAsyncIteration
        return self._items.popleft()

    async def _wait_for_batch(self, timeout_s: float | None = None) -> None:
        batches = self._batches
        if batches is None:
            return
        fetching = self._fetching
        if fetching is None:
            # The task must not refer to this object, or an abandoned iterator would never be finalized.
            fetching = self._fetching = asyncio.create_task(_append_next_batch(batches, self._items))
        if self._batches is None:  # another thread has stopped the iterator before it could see the task
            fetching.cancel()
        await asyncio.wait([fetching], timeout=timeout_s)

    def _accept_batch(self) -> bool:
        """Raise the error of a fetch that has failed, and return False at the end. ``Client`` calls this on the
        caller's thread, so that an interrupted wait cannot swallow the error."""
        fetching = self._fetching
        if self._batches is None:
            return False
        if fetching is None or not fetching.done():
            return True
        if fetching.cancelled():
            raise RuntimeError("the iteration cannot continue, because its client or event loop was closed")
        self._fetching = None
        self._has_started = True
        if fetching.exception() is not None or not fetching.result():
            self._batches = None
        return fetching.result()

    def _stop(self) -> None:
        """End the iteration from any thread. It takes no lock, because it also runs in signal handlers. The event loop
        closes the generator as soon as nothing refers to it."""
        self._batches = None
        self._items = deque()
        fetching = self._fetching
        if fetching is not None:
            call_soon_unless_closed(fetching.get_loop(), _discard, fetching)

    __del__ = _stop

    async def aclose(self) -> None:
        batches = self._batches
        fetching = self._fetching
        self._stop()
        if fetching is not None:
            await asyncio.wait([fetching])
        if batches is not None:
            await batches.aclose()

    async def asend(self, value: None) -> T:
        return await self.__anext__()

    async def athrow(self, kind: Any, error: Any = None, trace: Any = None) -> T:
        await self.aclose()
        raise kind if error is None else error


async def _append_next_batch[T](batches: AsyncGenerator[list[T]], items: deque[T]) -> bool:
    batch = await anext(batches, None)
    items.extend(batch or ())
    return batch is not None


def _discard(task: asyncio.Task[bool]) -> None:
    if not task.cancel() and not task.cancelled():
        task.exception()  # otherwise asyncio would log it


def flatten_batches[**P, T](batches: Callable[P, AsyncIterator[list[T]]]) -> Callable[P, AsyncIterator[T]]:
    """Turn an async generator function that yields lists into a function that returns a ``BatchIterator``."""

    @functools.wraps(batches)
    def items(*args: P.args, **kwargs: P.kwargs) -> AsyncIterator[T]:
        return BatchIterator(cast("AsyncGenerator[list[T]]", batches(*args, **kwargs)))

    (batch,) = get_args(inspect.signature(batches, eval_str=True).return_annotation)
    copy_signature(items, batches, AsyncIterator[get_args(batch)])  # type: ignore[misc]
    return items
