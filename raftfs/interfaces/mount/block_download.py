"""Receives a download into buffers of a fixed size, without intermediate copies where the connection allows it."""

import asyncio
import os
from collections.abc import AsyncGenerator
from contextlib import aclosing
from typing import Final

from raftfs.client.http.download import Download
from raftfs.common.net.buffers import new_buffer
from raftfs.common.net.file_parts import SocketPart
from raftfs.errors import BadAnswer

_COPIED_BLOCKS_MAX: Final = 3  # reading from the socket directly ends the connection, which only longer downloads repay


async def receive_blocks(download: Download, block_bytes: int) -> AsyncGenerator[memoryview]:
    """Yield the data in blocks of ``block_bytes``; the last one may be shorter. Raises like ``Download.chunks``."""
    left, filled = download.stop - download.start, 0
    block = new_buffer(min(left, block_bytes))
    reads_socket = left > _COPIED_BLOCKS_MAX * block_bytes
    async with aclosing(download.zero_copy_parts() if reads_socket else download.chunks()) as parts:
        async for part in parts:
            if len(part) > left:
                raise BadAnswer(f"the response for {download.pinned.target} is longer than its headers declared")
            taken = 0
            while taken < len(part):
                space = block[filled : filled + len(part) - taken]
                if isinstance(part, bytes):
                    space[:], count = memoryview(part)[taken : taken + len(space)], len(space)
                elif not (count := await _receive_some(part, space)):
                    part.truncate(len(part) - taken)  # the download requests the missing bytes again
                taken, filled, left = taken + count, filled + count, left - count
                if filled == len(block):
                    yield block
                    block, filled = new_buffer(min(left, block_bytes)), 0


async def _receive_some(part: SocketPart, buffer: memoryview) -> int:
    """Return the number of bytes received; 0 if the connection has ended or is silent for too long."""
    while True:
        try:
            count = os.readv(part.source.fd, [buffer])
        except BlockingIOError:
            if await part.wait_readable():
                continue
            return 0
        except OSError:
            return 0
        await asyncio.sleep(0)  # yield to other tasks, however fast the connection is
        return count
