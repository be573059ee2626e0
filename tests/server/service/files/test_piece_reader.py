"""A download does not wait without a limit for a disk that hangs."""

import asyncio
from collections import deque
from contextlib import aclosing

import pytest

from raftfs.errors import ChunkUnavailable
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
