"""The order and number of the large chunks that a leader admits."""

import asyncio
from collections.abc import AsyncIterator
from pathlib import Path

from raftfs.common.limit_waits import waits_at
from raftfs.limits import CHUNK_BYTES, UPLOAD_BYTES_IN_FLIGHT_MAX, UPLOADS_BYTES_MAX
from raftfs.server.service import WriteOptions
from raftfs.server.service.files.uploading.upload_memory import ChunkReservation
from raftfs.server.service.files.uploading.upload_window import (
    UPLOADS_BYTES_MIN,
    UPLOADS_INITIAL_BYTES,
    UPLOADS_QUEUE_S,
)
from tests.support.idle_time import run_in_idle_time
from tests.support.three_services import FakeCluster, block_puts, fake_cluster, unblock_puts, until


async def test_full_window_lets_small_writes_pass_and_prefers_uploads_under_way(three: FakeCluster) -> None:
    memory = three.leader.chunk_sender.memory
    served = []

    async def admit(name: str) -> None:
        chunk = ChunkReservation(memory, CHUNK_BYTES, ack_all=False, timeout_s=600 if name == "new" else None)
        await chunk.acquire()
        served.append(name)
        chunk.release()

    async with memory.window.hold(UPLOADS_INITIAL_BYTES):
        waiting = asyncio.gather(*map(admit, ["new"] * 10 + ["under way"]))
        await three.put("/small", bytes(100_000))
        assert not served
    await waiting
    assert served.index("under way") == 2
    assert memory.used == memory.window.used == 0


async def endless_body() -> AsyncIterator[bytes]:
    while True:
        yield bytes(CHUNK_BYTES)


def test_leader_buffers_few_chunks_once_the_cluster_has_proved_slow(tmp_path: Path) -> None:
    async def main() -> None:
        async with fake_cluster(tmp_path, request_deadline_s=600) as three:
            block_puts(three, "n2", "n3")
            slow = asyncio.create_task(three.put("/slow", bytes(CHUNK_BYTES)))
            await until(lambda: three.network.in_flight["n2"] >= CHUNK_BYTES)
            await asyncio.sleep(2 * UPLOADS_QUEUE_S)
            unblock_puts(three, "n2", "n3")
            await slow
            block_puts(three, "n2", "n3")
            memory = three.leader.chunk_sender.memory
            waits = waits_at("upload_window")
            waited_s = waits.total_s()
            upload = asyncio.create_task(three.put("/next", endless_body()))
            await until(lambda: waits.total_s() > waited_s or memory.used > UPLOADS_BYTES_MIN)
            buffered_bytes = memory.used
            upload.cancel()
            await asyncio.wait([upload])
            assert buffered_bytes == UPLOADS_BYTES_MIN

    run_in_idle_time(main(), speed=10)


async def test_upload_that_waits_for_a_hung_member_leaves_memory_to_other_writes(three: FakeCluster) -> None:
    """With ``ack="all"`` it bypasses the window, so only the limit per upload stops it."""
    memory = three.leader.chunk_sender.memory
    waits = waits_at("bytes_per_upload")
    waited_s = waits.total_s()
    block_puts(three, "n3")
    upload = asyncio.create_task(three.put("/all", endless_body(), write=WriteOptions(ack="all")))
    try:
        await until(lambda: waits.total_s() > waited_s or memory.used == UPLOADS_BYTES_MAX)
        assert memory.used == UPLOAD_BYTES_IN_FLIGHT_MAX
        await three.put("/other", b"x" * CHUNK_BYTES)
    finally:
        upload.cancel()
        await asyncio.wait([upload])
