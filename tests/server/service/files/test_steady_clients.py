"""Uploads of a few MB/s stay in memory, within its bounds and without delaying fast ones. Time is virtual."""

import asyncio
import math
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import closing
from pathlib import Path

import pytest

from raftfs import limits
from raftfs.client.http.uploading.upload_relay import RelayedBody
from raftfs.common.net.spool import ALL_SPOOLS
from raftfs.server.service.files.uploading.body import UploadBody
from raftfs.server.service.files.uploading.chunk_receiver import receive_chunk
from raftfs.server.service.files.uploading.upload_memory import UPLOADS_PARKED_BYTES_MAX, ChunkReservation, UploadMemory
from raftfs.server.service.files.uploading.upload_window import UPLOADS_INITIAL_BYTES
from tests.support.idle_time import paced, run_in_idle_time
from tests.support.three_services import fake_cluster

MIB = 1024 * 1024
CHUNK = limits.CHUNK_BYTES


def spilled_bytes_of(folder: Path, scenario: Callable[[UploadMemory], Awaitable[object]]) -> int:
    async def main() -> None:
        async with fake_cluster(folder, 1) as cluster:
            memory = cluster.leader.chunk_sender.memory
            await scenario(memory)
            assert memory.used == memory.window.used == memory.parked.used == 0

    before = ALL_SPOOLS.spilled_bytes
    run_in_idle_time(main(), speed=math.inf)
    return ALL_SPOOLS.spilled_bytes - before


async def receive(memory: UploadMemory, pieces: AsyncIterator[bytes], size: int = CHUNK) -> None:
    body = UploadBody(pieces, size)
    while body.position < size:
        reservation = ChunkReservation(memory, CHUNK, ack_all=False, timeout_s=None)
        try:
            chunk = await receive_chunk(body, CHUNK, reservation, lambda: False, keep_partial=False)
            assert len(chunk.data) == CHUNK
            assert memory.window.used >= CHUNK
        finally:
            reservation.release()


async def relay(memory: UploadMemory, pieces: AsyncIterator[bytes], size: int) -> None:
    """Pass an upload through a gateway's spool."""
    with closing(RelayedBody(pieces, size)) as body:
        await body.start_first_part()
        await receive(memory, body.iter_data_from_offset(0), body.size)
        while (start := body.size) < size:
            await body.start_next_part()
            await receive(memory, body.iter_data_from_offset(start), body.size - start)


@pytest.mark.parametrize(
    ("rate", "piece_bytes"), [(2e6, MIB), pytest.param(2e6, 300_000, marks=pytest.mark.deep), (8e6, MIB)]
)
def test_ten_long_uploads_keep_their_rate_and_spill_nothing(tmp_path: Path, rate: float, piece_bytes: int) -> None:
    data = bytes(72 * MIB)

    async def scenario(memory: UploadMemory) -> None:
        async with asyncio.timeout(1.25 * len(data) / rate):
            await asyncio.gather(*(relay(memory, paced(data, rate, piece_bytes), len(data)) for _ in range(10)))

    assert spilled_bytes_of(tmp_path, scenario) == 0


def test_steady_uploads_leave_the_window_and_half_of_the_memory_to_fast_ones(tmp_path: Path) -> None:
    data = bytes(CHUNK)
    count = UPLOADS_PARKED_BYTES_MAX // CHUNK + 2
    piece_bytes = MIB // 8

    async def scenario(memory: UploadMemory) -> None:
        steady = asyncio.gather(*(receive(memory, paced(data, 2e6, piece_bytes)) for _ in range(count)))
        await asyncio.sleep(1.8)
        assert (memory.used, memory.window.used) == (limits.UPLOADS_BYTES_MAX // 2, 0)
        async with asyncio.timeout(0.001):
            await receive(memory, paced(data, math.inf, MIB))
        await steady

    # A complete chunk does not wait until its last piece is on disk.
    assert 2 * (CHUNK - piece_bytes) <= spilled_bytes_of(tmp_path, scenario) <= 2 * CHUNK


@pytest.mark.parametrize(("first_bytes", "rate"), [(0, 5e5), (3 * MIB, 1.0)], ids=["crawling", "stalled"])
def test_slow_upload_loses_all_memory_within_a_second(tmp_path: Path, first_bytes: int, rate: float) -> None:
    async def pieces() -> AsyncIterator[bytes]:
        yield bytes(first_bytes)
        async for piece in paced(bytes(CHUNK - first_bytes), rate, 16384):
            yield piece

    async def scenario(memory: UploadMemory) -> None:
        before = ALL_SPOOLS.memory_bytes
        upload = asyncio.create_task(relay(memory, pieces(), CHUNK))
        await asyncio.sleep(1.05)
        assert memory.used == 0
        assert ALL_SPOOLS.memory_bytes - before < 2 * limits.SLOW_CLIENT_BLOCK_BYTES
        upload.cancel()
        await asyncio.wait([upload])

    assert spilled_bytes_of(tmp_path, scenario) > 0


def test_parked_chunk_waits_for_the_window_and_may_be_cancelled(tmp_path: Path) -> None:
    async def scenario(memory: UploadMemory) -> None:
        uploads = [asyncio.create_task(receive(memory, paced(bytes(CHUNK), 4e6, MIB))) for _ in range(2)]
        await asyncio.sleep(0.9)
        async with memory.window.hold(UPLOADS_INITIAL_BYTES):
            await asyncio.sleep(10)
            assert memory.parked.used == 2 * CHUNK
            uploads[0].cancel()
        await uploads[1]

    assert spilled_bytes_of(tmp_path, scenario) == 0
