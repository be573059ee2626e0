"""How a download reads its chunks."""

import asyncio
import os
from collections import deque
from contextlib import aclosing

import pytest

from raftfs.common.net.buffers import free_idle_buffers, new_buffer
from raftfs.errors import ChunkUnavailable
from raftfs.server.chunks import ChunkStore, hash_chunk
from raftfs.server.local_replica.chunks import LocalChunks
from raftfs.server.service.files.piece_reader import DownloadMemoryLimits, PieceRange, PieceReader
from raftfs.server.state.tables.pieces import ContentPiece


class HangingDisk:
    async def read_block(self, ref, start, stop):
        await asyncio.Event().wait()

    get_range_or_chunk = try_fetch_range = open_local_range = read_block


@pytest.mark.parametrize("zero_copy", [False, True])
async def test_download_from_a_hanging_disk_is_aborted(zero_copy):
    memory = DownloadMemoryLimits()
    stored = ContentPiece(offset=0, length=1000, digest=bytes(32), data=None)
    parts = deque([PieceRange(stored, 0, 1000)])
    async with aclosing(PieceReader(parts, HangingDisk(), memory, lambda: None, wait_s_max=0.01)) as reader:
        with pytest.raises(ChunkUnavailable, match="timed out"):
            await anext(reader.iter_for_client(zero_copy=zero_copy))
    assert memory.current_chunks.used == 0


async def test_first_chunk_is_read_into_reused_memory(tmp_path):
    data = os.urandom(4_000_000)
    digest = hash_chunk(data)
    ChunkStore(tmp_path).put(digest, data)
    chunks = LocalChunks(tmp_path)
    parts = deque([PieceRange(ContentPiece(0, len(data), digest, None), 0, len(data))])
    free_idle_buffers()
    reader = PieceReader(parts, chunks, DownloadMemoryLimits(), lambda: None)
    async with aclosing(reader), aclosing(reader.iter_for_client(zero_copy=True)) as pieces:
        first = await anext(pieces)
    await chunks.close()
    assert first
    assert data.startswith(first)
    assert new_buffer(len(data)) == data
