"""The body with which a gateway relays a stream: what a retry can read again."""

from __future__ import annotations

import asyncio
import os
from collections.abc import AsyncIterator

import pytest

from raftfs.client.http.upload_relay import RelayedBody
from raftfs.errors import InvalidRequest, Unavailable
from raftfs.limits import CHUNK_BYTES

PART_BYTES = 2 * CHUNK_BYTES
DATA = os.urandom(PART_BYTES + 700_000)


async def pieces() -> AsyncIterator[bytes]:
    for start in range(0, len(DATA), 300_000):
        yield DATA[start : start + 300_000]


async def read(body: RelayedBody, start: int) -> bytes:
    return b"".join([piece async for piece in body.iter_data_from_offset(start)])


async def test_only_the_current_part_can_be_read_again() -> None:
    body = RelayedBody(pieces(), len(DATA), PART_BYTES)
    body.start_next_part()
    assert await read(body, 0) == DATA[:PART_BYTES]
    assert await read(body, 12345) == DATA[12345:PART_BYTES]
    body.start_next_part()
    assert await read(body, PART_BYTES) == await read(body, PART_BYTES) == DATA[PART_BYTES:]
    with pytest.raises(Unavailable):
        await read(body, PART_BYTES - 1)
    await body.finish()


async def test_attempt_that_is_cancelled_while_it_waits_for_the_client_loses_nothing() -> None:
    is_waiting, may_continue = asyncio.Event(), asyncio.Event()

    async def stalling() -> AsyncIterator[bytes]:
        yield b"one"
        is_waiting.set()
        await may_continue.wait()
        yield b"two"

    body = RelayedBody(stalling(), 6, PART_BYTES)
    body.start_next_part()
    attempt = asyncio.create_task(read(body, 0))
    await is_waiting.wait()
    attempt.cancel()
    await asyncio.wait([attempt])
    may_continue.set()
    assert await read(body, 0) == b"onetwo"


@pytest.mark.parametrize("excess_bytes", [-1, 1])
async def test_stream_of_the_wrong_length_is_rejected(excess_bytes: int) -> None:
    body = RelayedBody(pieces(), len(DATA) - excess_bytes, 2 * PART_BYTES)
    body.start_next_part()

    async def send() -> None:
        await read(body, 0)
        await body.finish()

    with pytest.raises(InvalidRequest):
        await send()
