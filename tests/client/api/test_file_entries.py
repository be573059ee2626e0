"""What a server needs for a range request: the entry of an open file, and reads at the end of a file."""

from typing import Any

import pytest

from raftfs import AsyncClient, Client, errors, limits
from raftfs.client.api.exact_ranges import read_exactly


@pytest.mark.parametrize("mode", ["rb", "r"])
async def test_reader_has_the_entry_of_its_version(blocking: Client, fs: AsyncClient, folder: str, mode: Any) -> None:
    first = await fs.write(folder, b"0123456789", content_type="text/x", metadata={"by": "Ädä"})
    with blocking.open(folder, mode, start=2, stop=5) as file:
        async with fs.open(folder, mode, start=2, stop=5) as async_file:
            second = await fs.write(folder, b"new")
            assert file.entry == async_file.entry == first
            assert file.read() == await async_file.read() in (b"234", "234")
    assert file.entry == async_file.entry == first
    with blocking.open(folder, mode, revision=first.revision) as old, blocking.open(folder, mode) as new:
        assert (old.entry, new.entry) == (first, second)


@pytest.mark.parametrize("mode", ["wb", "xb", "ab", "w", "x", "a", "w+b", "w+"])
async def test_closed_writer_has_its_entry(blocking: Client, fs: AsyncClient, folder: str, mode: Any) -> None:
    data = b"data" if "b" in mode else "data"
    with blocking.open(folder, mode) as file:
        file.write(data)
    assert file.entry == blocking.stat(folder)
    if "+" not in mode:
        async with fs.open(f"{folder}-async", mode) as async_file:
            await async_file.write(data)
        assert async_file.entry == await fs.stat(f"{folder}-async")


@pytest.mark.parametrize("size", [0, 5, limits.INLINE_BYTES_MAX + 1])
async def test_read_at_the_end_is_empty(fs: AsyncClient, folder: str, size: int) -> None:
    await fs.write(folder, bytes(size))
    for _ in range(20):  # also after the client has switched to a multiplexed connection
        assert await fs.read(folder, start=size) == b""
        assert await fs.read(folder, start=size, stop=size + 10) == b""
        with pytest.raises(errors.RangeNotSatisfiable):  # a log that was truncated must not look idle
            await fs.read(folder, start=size + 1)


@pytest.mark.parametrize("start", [2, 4])
async def test_copy_of_a_range_rejects_a_shorter_file(fs: AsyncClient, folder: str, start: int) -> None:
    await fs.write(folder, b"data")
    with pytest.raises(errors.RangeNotSatisfiable, match="ends at byte 4"):
        await read_exactly(fs, folder, start, 6, None)
