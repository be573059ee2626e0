"""Reading an open file by lines."""

import io

import pytest

from raftfs.fsspec import RaftfsFileSystem


@pytest.mark.parametrize("cache_type", ["readahead", "none", "bytes", "blockcache"])
def test_lines_mix_with_reads_and_seeks(fs: RaftfsFileSystem, folder: str, cache_type: str) -> None:
    data = b"".join(b"x" * length + b"\n" for length in (0, 99, 100, 101, 0, 350, 7)) + b"end"
    fs.pipe_file(f"{folder}/f", data)
    local = io.BytesIO(data)
    with fs.open(f"{folder}/f", block_size=100, cache_type=cache_type) as file:
        assert list(file) == list(local)
        for position in (150, 0, 299, len(data), len(data) + 5):
            assert file.seek(position) == local.seek(position)
            assert (file.readline(), file.read(3), file.tell()) == (local.readline(), local.read(3), local.tell())
    with pytest.raises(ValueError, match="closed"):
        file.readline()


def test_short_lines_do_not_fetch_a_block_each(fs: RaftfsFileSystem, folder: str) -> None:
    fs.pipe_file(f"{folder}/f", b"line\n" * 10_000)
    with fs.open(f"{folder}/f", block_size=10_000) as file:
        assert sum(1 for _ in file) == 10_000
        assert file.cache.hit_count + file.cache.miss_count == 5
