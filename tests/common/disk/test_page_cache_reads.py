"""One thread serves all reads from the page cache, so such a read must never wait for the disk."""

import errno
import os
import sys
from pathlib import Path

import pytest

from raftfs.common.disk.portability import read_from_page_cache, read_nowait_with_libc


def test_a_file_system_that_cannot_tell_what_is_cached_counts_as_uncached() -> None:
    if not Path("/proc/self/status").exists():
        pytest.skip("needs procfs, which lacks non-blocking reads as ZFS does")
    file = os.open("/proc/self/status", os.O_RDONLY)
    try:
        with pytest.raises(BlockingIOError):
            read_from_page_cache(file, 4, 0)
    finally:
        os.close(file)


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux has non-blocking reads of files")
def test_cached_bytes_are_read_on_any_build_of_python() -> None:
    expected = Path(__file__).read_bytes()  # which caches them
    buffer = memoryview(bytearray(20))
    with Path(__file__).open("rb") as file:
        try:
            count = read_nowait_with_libc(file.fileno(), buffer, 3)
        except OSError as error:
            if error.errno != errno.ENOTSUP:
                raise
            pytest.skip("the file system of this clone lacks non-blocking reads")
        assert buffer[:count] == expected[3:23]
        assert read_nowait_with_libc(file.fileno(), buffer, 2**32 + 3) == 0
        assert read_from_page_cache(file.fileno(), 20, len(expected) - 5) == expected[-5:]
    with pytest.raises(OSError, match=os.strerror(errno.EBADF)):
        read_nowait_with_libc(-1, buffer, 0)
