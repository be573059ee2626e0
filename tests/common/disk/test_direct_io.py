"""Direct I/O on a real file system."""

import os
from pathlib import Path

import pytest

from raftfs.common.disk import fsync
from raftfs.common.disk.direct_io import try_write_direct
from raftfs.common.net.buffers import new_buffer
from raftfs.limits import CHUNK_BYTES


def write(path: Path, data: memoryview) -> bool:
    """Write a file as the chunk store does, check its contents, and return whether direct I/O was used."""
    with path.open("wb") as file:
        if not (is_direct := try_write_direct(file.fileno(), data)):
            fsync.write_all(file.fileno(), data)
    assert path.read_bytes() == bytes(data)
    return is_direct


def test_chunk_after_a_frame_header_is_aligned_and_unaligned_data_falls_back(tmp_path: Path) -> None:
    frame = new_buffer(CHUNK_BYTES + 51)
    frame[:] = os.urandom(len(frame))
    write(tmp_path / "unaligned", frame[:CHUNK_BYTES])
    if not write(tmp_path / "plain", new_buffer(CHUNK_BYTES)):
        pytest.skip("the file system has no direct I/O")
    assert write(tmp_path / "framed", frame[51:])
