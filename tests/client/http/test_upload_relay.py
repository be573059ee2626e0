"""The body with which a gateway relays a stream: what a retry can read again."""

import asyncio
import random
from collections.abc import AsyncIterator
from contextlib import ExitStack, closing

import pytest

from raftfs.client.http.uploading.upload_relay import RELAYED_PARTS_BYTES_MAX, RelayedBody
from raftfs.common.limit_waits import wait_totals_s
from raftfs.errors import InvalidRequest, Unavailable
from raftfs.limits import PART_BYTES_MIN, SLOW_CLIENT_BLOCK_BYTES

PART_BYTES = RELAYED_PARTS_BYTES_MAX // 2
SAMPLE = bytes(SLOW_CLIENT_BLOCK_BYTES)
DATA = random.Random(1).randbytes(700_001)


async def pieces(data: bytes) -> AsyncIterator[bytes]:
    for start in range(0, len(data), 300_000):
        yield data[start : start + 300_000]


async def read(body: RelayedBody, start: int) -> bytes:
    return b"".join([piece async for piece in body.iter_data_from_offset(start)])


async def test_only_the_current_part_can_be_read_again() -> None:
    data = DATA * (PART_BYTES // len(DATA) + 2)
    with closing(RelayedBody(pieces(data), len(data))) as body:
        await body.start_next_part()
        assert await read(body, 0) == data[:PART_BYTES]
        assert await read(body, 12345) == data[12345:PART_BYTES]
        await body.start_next_part()
        assert await read(body, PART_BYTES) == await read(body, PART_BYTES) == data[PART_BYTES:]
        with pytest.raises(Unavailable):
            await read(body, PART_BYTES - 1)
        await body.finish()


async def test_attempt_that_is_cancelled_while_it_waits_for_the_client_loses_nothing() -> None:
    is_waiting, may_continue = asyncio.Event(), asyncio.Event()

    async def stalling() -> AsyncIterator[bytes]:
        yield SAMPLE
        is_waiting.set()
        await may_continue.wait()
        yield b"two"

    with closing(RelayedBody(stalling(), len(SAMPLE) + 3)) as body:
        await body.start_next_part()
        attempt = asyncio.create_task(read(body, 0))
        await is_waiting.wait()
        attempt.cancel()
        await asyncio.wait([attempt])
        may_continue.set()
        assert await read(body, 0) == SAMPLE + b"two"
        await body.finish()


@pytest.mark.parametrize("excess_bytes", [-1, 1])
async def test_stream_of_the_wrong_length_is_rejected(excess_bytes: int) -> None:
    body = RelayedBody(pieces(DATA), len(DATA) - excess_bytes)
    await body.start_next_part()

    async def send() -> None:
        await read(body, 0)
        await body.finish()

    with closing(body), pytest.raises(InvalidRequest):
        await send()


async def test_uploads_beyond_the_memory_wait_and_one_under_way_overtakes_them() -> None:
    def open_body() -> RelayedBody:
        return stack.enter_context(closing(RelayedBody(pieces(b""), 2 * PART_BYTES_MIN + 1)))

    async def start_part(body: RelayedBody) -> asyncio.Task[None]:
        starting = asyncio.create_task(body.start_next_part())
        await asyncio.sleep(0.001)
        return starting

    before_s = wait_totals_s()["gateway_part_memory"]
    with ExitStack() as stack:
        admitted = []
        while sum(body.size for body in admitted) + PART_BYTES_MIN <= RELAYED_PARTS_BYTES_MAX:
            admitted.append(open_body())
            await admitted[-1].start_next_part()
        assert wait_totals_s()["gateway_part_memory"] == before_s
        new = [await start_part(open_body()) for _ in range(5)]
        assert not any(starting.done() for starting in new)
        assert wait_totals_s()["gateway_part_memory"] > before_s

        continuing = await start_part(admitted.pop())
        admitted.pop().close()
        await asyncio.sleep(0.001)
        assert continuing.done()
        assert sum(starting.done() for starting in new) == 1
        for starting in new:
            starting.cancel()
        await asyncio.wait(new)
