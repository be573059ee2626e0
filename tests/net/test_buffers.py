"""Chunk buffers are reused, but never while a view of them exists."""

from __future__ import annotations

from raftfs.limits import CHUNK_BYTES
from raftfs.net.buffers import free_idle_buffers, new_buffer


def test_memory_is_reused_only_after_its_last_slice_is_dropped() -> None:
    free_idle_buffers()
    tail = new_buffer(CHUNK_BYTES + 50)[-4:]
    tail[:] = b"used"
    other = new_buffer(CHUNK_BYTES)
    assert other[-4:] == bytes(4)
    del tail
    assert new_buffer(CHUNK_BYTES)[-4:] == b"used"
    free_idle_buffers()
    assert new_buffer(CHUNK_BYTES)[-4:] == bytes(4)
