"""The order and number of the large chunks that a leader admits."""

from __future__ import annotations

import asyncio

from raftfs.limits import CHUNK_BYTES, UPLOADS_INITIAL_BYTES
from raftfs.server.service.files.uploading.upload_memory import ChunkReservation
from tests.support.three_services import FakeCluster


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
