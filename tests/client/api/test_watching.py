"""Timeouts of watches, stopping them, and their use as generators."""

import asyncio
import contextlib
import signal
import sys
import threading
from collections.abc import AsyncGenerator, Generator

import pytest

from raftfs import AsyncClient, Client
from raftfs.errors import DeadlineExceeded, InvalidPath, InvalidRequest


def test_blocking_watch_continues_after_a_timeout(blocking: Client, folder: str) -> None:
    with blocking.watch(folder, timeout=0.05) as events:
        assert events.poll(0) is None
        with pytest.raises(DeadlineExceeded, match=r"no event for 0\.05 s"):
            next(events)
        revision = blocking.mkdir(folder).revision
        event = events.poll(60)
        assert event is not None
        assert event.revision == revision
        assert not events.closed
    assert events.closed
    assert events.poll(None) is None
    assert list(events) == []


async def test_async_watch_continues_after_a_timeout_or_cancellation(fs: AsyncClient, folder: str) -> None:
    async with fs.watch(folder, timeout=0.05) as events:
        assert await events.poll(0) is None
        with pytest.raises(DeadlineExceeded):
            await anext(events)
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(events.poll(None), 0.01)
        revision = (await fs.mkdir(folder)).revision
        event = await events.poll(60)
        assert event is not None
        assert event.revision == revision
    assert [event async for event in events] == []


def test_another_thread_stops_a_blocking_watch(blocking: Client, folder: str) -> None:
    events = blocking.watch(folder)
    threading.Timer(0.1, events.close).start()
    assert list(events) == []


async def test_another_thread_stops_an_async_watch(fs: AsyncClient, folder: str) -> None:
    events = fs.watch(folder)
    threading.Timer(0.1, events.close).start()
    assert [event async for event in events] == []


@pytest.mark.skipif(sys.platform != "linux", reason="needs SIGUSR1")
def test_signal_handler_interrupts_or_stops_a_watch(blocking: Client, folder: str) -> None:
    def signal_soon() -> None:
        threading.Timer(0.2, signal.pthread_kill, (threading.get_ident(), signal.SIGUSR1)).start()

    before = signal.signal(signal.SIGUSR1, signal.default_int_handler)
    try:
        with blocking.watch(folder) as events:
            with contextlib.suppress(KeyboardInterrupt):
                signal_soon()
                next(events)
            revision = blocking.mkdir(folder).revision
            assert next(events).revision == revision
            signal.signal(signal.SIGUSR1, lambda *_: events.close())
            signal_soon()
            assert list(events) == []
    finally:
        signal.signal(signal.SIGUSR1, before)


def test_closing_the_client_fails_a_waiting_watch(server_url: str, folder: str) -> None:
    with Client(server_url) as fs, fs.watch(folder) as events:
        closing = threading.Timer(0.1, fs.close)
        closing.start()
        with pytest.raises(RuntimeError, match="closed"):
            next(events)
        closing.join()


def test_error_ends_a_watch(blocking: Client) -> None:
    events = blocking.watch("/a/../b")
    with pytest.raises(InvalidPath):
        next(events)
    assert events.closed
    with pytest.raises(InvalidRequest, match="timeout must be a positive number"):
        blocking.watch(timeout=-1)


async def test_iterators_behave_like_generators(fs: AsyncClient, blocking: Client, folder: str) -> None:
    since = await fs.revision()
    for name in "abc":
        await fs.write(f"{folder}/{name}", b"", parents=True)
    for source in (fs.watch(folder, since=since), fs.list(folder)):
        assert isinstance(source, AsyncGenerator)
        async with contextlib.aclosing(source):
            assert await anext(source) != await source.asend(None)
            with pytest.raises(KeyError):
                await source.athrow(KeyError)
        assert await anext(source, None) is None
    for items in (blocking.watch(folder, since=since), blocking.list(folder)):
        assert isinstance(items, Generator)
        with contextlib.closing(items):
            assert next(items) != items.send(None)
            with pytest.raises(KeyError):
                items.throw(KeyError())
        assert next(items, None) is None


async def test_cancelled_watch_disconnects_and_can_resume(fs: AsyncClient, folder: str) -> None:
    async with fs.watch(folder) as events:
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(anext(events), 0.01)
        first = await fs.write(folder, b"1")
        async with asyncio.timeout(60):
            while fs._transport.channel.get_session().connector._acquired:  # type: ignore[union-attr]  # noqa: ASYNC110
                await asyncio.sleep(0.01)
        second = await fs.write(folder, b"2")
        assert [(await anext(events)).revision for _ in range(2)] == [first.revision, second.revision]
