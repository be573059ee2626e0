"""Keeps the bytes that a download has loaded from the state on disk, so that they need no memory while it waits."""

import struct
from array import array
from bisect import bisect_left, bisect_right
from collections import defaultdict
from collections.abc import Callable, Iterable
from typing import Final

from raftfs.common.net.spool import Spool
from raftfs.limits import SLOW_CLIENT_BLOCK_BYTES
from raftfs.server.state.commands import Patch

_HEADER: Final = struct.Struct("<QI")  # a patch's file offset and length


class SpilledPatches:
    """Patches in a spool, cut at block boundaries, so that a block needs only its own. A *segment* holds those of one
    block of one piece. Segments do not overlap, so only the order within each matters. ``close`` it at the end."""

    def __init__(self) -> None:
        self._spool = Spool()
        self._segment_starts = array("q")  # file offsets, ascending
        self._spool_offsets = array("q", [0])  # where each segment starts, and where the last one ends

    def close(self) -> None:
        self._spool.close()

    def add(self, start: int, stop: int, patches: Iterable[Patch]) -> None:
        """Add what the patches (oldest first) write to the file's bytes [start, stop), which follow all added ones."""
        segments = defaultdict[int, bytearray](bytearray)
        for patch in patches:
            offset = max(patch.offset, start)
            patch_stop = min(patch.offset + len(patch.data), stop)
            while offset < patch_stop:
                block_start = offset - offset % SLOW_CLIENT_BLOCK_BYTES
                end = min(patch_stop, block_start + SLOW_CLIENT_BLOCK_BYTES)
                segment = segments[max(block_start, start)]
                segment += _HEADER.pack(offset, end - offset)
                segment += patch.data[offset - patch.offset : end - patch.offset]
                offset = end
        for segment_start in sorted(segments):
            self._spool.append(bytes(segments.pop(segment_start)))
            self._segment_starts.append(segment_start)
            self._spool_offsets.append(self._spool.end)

    def spill(self, on_spilled: Callable[[], None]) -> None:
        """Move the patches to the disk. If that is unusable, they stay in memory and ``on_spilled`` is not called."""
        self._spool.on_spilled = on_spilled
        self._spool.spill()

    async def read(self, start: int, stop: int) -> list[Patch]:
        """Return the patches of the file's bytes [start, stop), and possibly of bytes nearby. Raises Unavailable."""
        first = max(bisect_right(self._segment_starts, start) - 1, 0)
        end = bisect_left(self._segment_starts, stop)
        data = await self._spool.read(self._spool_offsets[first], self._spool_offsets[end])
        patches = []
        position = 0
        while position < len(data):
            offset, length = _HEADER.unpack_from(data, position)
            position += _HEADER.size
            patches.append(Patch(offset, data[position : position + length]))
            position += length
        return patches
