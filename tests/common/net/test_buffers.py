"""Chunk buffers are reused, but never while a view of them exists."""

import ctypes
import re
import tracemalloc
from pathlib import Path

import pytest

from raftfs.common.net.buffers import free_idle_buffers, new_buffer, new_bytes_writer
from raftfs.limits import CHUNK_BYTES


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


def test_memory_is_reused_for_shorter_chunks() -> None:
    free_idle_buffers()
    new_buffer(4_000_000)[-4:] = b"used"
    buffer = new_buffer(2_500_000)
    assert (len(buffer), buffer[-4:]) == (2_500_000, b"used")


def test_written_bytes_are_returned_without_a_copy() -> None:
    piece = b"0123456789" * 100_000
    tracemalloc.start()
    try:
        with new_bytes_writer(10 * len(piece)) as writer:
            writer.writelines([piece] * 10)
            data = writer.getvalue()
        peak_bytes = tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()
    assert data == piece * 10
    assert peak_bytes < 11 * len(piece)


@pytest.mark.skipif(not Path("/sys/kernel/mm/transparent_hugepage").exists(), reason="needs Linux with huge pages")
def test_bytes_of_a_large_file_may_use_huge_pages() -> None:
    with new_bytes_writer(40_000_000) as writer, writer.getbuffer() as view:
        middle = ctypes.addressof(ctypes.c_char.from_buffer(view)) + len(view) // 2
        mappings = re.findall(r"^(\w+)-(\w+) .*?^VmFlags:(.*?)$", Path("/proc/self/smaps").read_text(), re.M | re.S)
    [flags] = [flags for start, stop, flags in mappings if int(start, 16) <= middle < int(stop, 16)]
    assert "hg" in flags.split()
