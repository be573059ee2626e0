"""Reading by lines and chunks gives what Python's own files give, also if calls are cancelled or interrupted."""

import asyncio
import io
import os
import random
import sys
from collections.abc import Awaitable, Callable
from functools import partial
from types import FrameType
from typing import Any

import pytest

from raftfs import AsyncClient, Client
from raftfs.client.blocking.loop_thread import EventLoopThread

_random = random.Random(1)
TEXT = "".join(
    "aé€"[number % 3] * _random.choice([0, 1, 70, 5000, 200_000]) + _random.choice(["\n", "\r\n", "\r"])
    for number in range(40)
)
DATA = (TEXT + "x" * 1_500_000).encode()


def local_file(mode: str) -> Any:
    return io.BytesIO(DATA) if mode == "rb" else io.TextIOWrapper(io.BytesIO(DATA), encoding="utf-8")


async def open_sample(fs: AsyncClient, folder: str, mode: Any) -> Any:
    await fs.write(f"{folder}/f", DATA, parents=True)
    return await fs.open(f"{folder}/f", mode)


@pytest.mark.parametrize("mode", ["rb", "r"])
async def test_any_mix_of_calls_reads_what_a_local_file_does(fs: AsyncClient, folder: str, mode: str) -> None:
    local = local_file(mode)
    choices = random.Random(2)
    async with await open_sample(fs, folder, mode) as file:
        for _ in range(300):
            size = choices.choice([0, 1, 71, 4000, 70_000])
            match choices.randrange(5):
                case 0:
                    assert await file.read(size) == local.read(size)
                case 1:
                    assert await file.readline(size) == local.readline(size)
                case 2:
                    assert await file.readline() == local.readline()
                case 3:
                    assert await anext(file, None) == (local.readline() or None)
                case 4 if mode == "rb":
                    position = choices.choice([local.tell() + size, choices.randrange(len(DATA))])
                    assert await file.seek(position) == local.seek(position)
            if mode == "rb":
                assert file.tell() == local.tell()
        assert await file.read() == local.read()
    for call in (file.read, file.readline, file.__anext__):
        with pytest.raises(ValueError, match="closed file"):
            await call()


async def after_cancellations[T](call: Callable[[], Awaitable[T]], cancelled: list[int]) -> T:
    """Cancel a call after 1, 2, 3, ... turns of the event loop, until it completes."""
    turns = 0
    while True:
        turns += 1 + turns // 8
        task = asyncio.ensure_future(call())
        for _ in range(turns):
            await asyncio.sleep(0)
            if task.done():
                break
        task.cancel()
        await asyncio.wait([task])
        if not task.cancelled():
            return task.result()
        cancelled.append(turns)


@pytest.mark.parametrize("mode", ["rb", "r"])
@pytest.mark.parametrize("how", ["read", "readline", "lines", "chunks"])
async def test_cancelled_calls_lose_nothing(fs: AsyncClient, folder: str, mode: str, how: str) -> None:
    cancelled: list[int] = []
    async with await open_sample(fs, folder, mode) as file:
        calls: dict[str, Callable[[], Awaitable[Any]]] = {
            "read": file.read,
            "readline": file.readline,
            "lines": partial(anext, aiter(file), None),
            "chunks": partial(anext, file.chunks(1_200_000), None),
        }
        parts = []
        while part := await after_cancellations(calls[how], cancelled):
            parts.append(part)
    assert cancelled
    assert parts[0][:0].join(parts) == local_file(mode).read()


async def test_chunks_continue_at_the_position_and_close_the_file(fs: AsyncClient, folder: str) -> None:
    file = await open_sample(fs, folder, "rb")
    with pytest.raises(ValueError, match="at least 1"):
        file.chunks(0)
    await file.seek(-25, os.SEEK_END)
    chunks = file.chunks(10)
    assert [len(chunk) async for chunk in chunks] == [10, 10, 5]
    assert file.closed
    assert await anext(chunks, None) is None

    source = await fs.open(f"{folder}/f", "rb")
    await fs.write(f"{folder}/copy", source.chunks())
    assert await fs.read(f"{folder}/copy") == DATA


async def test_truncated_character_at_the_end_is_an_error(fs: AsyncClient, folder: str) -> None:
    await fs.write(f"{folder}/f", "€".encode()[:2], parents=True)
    async with fs.open(f"{folder}/f") as file:
        with pytest.raises(UnicodeDecodeError):
            await file.readline()


def test_blocking_chunks_close_the_file_only_at_its_end(blocking: Client, folder: str) -> None:
    blocking.write(f"{folder}/f", DATA, parents=True)
    file = blocking.open(f"{folder}/f", "rb")
    assert next(file.chunks(7)) == DATA[:7]
    assert b"".join(file.chunks()) == DATA[7:]
    assert file.closed


def test_interrupt_after_the_data_has_arrived_skips_nothing(blocking: Client, folder: str) -> None:
    def interrupt(frame: FrameType, event: str, result: object) -> None:
        if event == "return" and frame.f_code is EventLoopThread.run.__code__:
            raise KeyboardInterrupt

    blocking.write(f"{folder}/f", DATA, parents=True)
    with blocking.open(f"{folder}/f", "rb") as file:
        sys.setprofile(interrupt)
        try:
            with pytest.raises(KeyboardInterrupt):
                file.read(10)
        finally:
            sys.setprofile(None)
        assert file.read() == DATA
