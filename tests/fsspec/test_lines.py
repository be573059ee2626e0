"""Reading and writing an open file by lines."""

import cProfile
import io
from pathlib import Path
from types import CodeType
from typing import IO

import pytest

from raftfs.errors import DeadlineExceeded
from raftfs.fsspec import RaftfsFileSystem
from raftfs.testing import LocalCluster
from tests.support.counting_relay import CountingRelay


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


def test_a_written_line_takes_one_call_of_python_code(fs: RaftfsFileSystem, folder: str) -> None:
    with fs.open(f"{folder}/f", "wb") as file, cProfile.Profile() as profile:
        for _ in range(10_000):
            file.write(b"line\n")
    assert sum(entry.callcount for entry in profile.getstats() if isinstance(entry.code, CodeType)) < 15_000
    assert fs.cat_file(f"{folder}/f") == b"line\n" * 10_000


@pytest.mark.parametrize("mode", ["wb", "w+b", "ab"])
def test_short_writes_mix_with_other_calls_as_in_a_local_file(
    fs: RaftfsFileSystem, folder: str, tmp_path: Path, mode: str
) -> None:
    def write(file: IO[bytes]) -> list[object]:
        results: list[object] = [file.write(b"%d\n" % number) for number in range(10_000)]
        results += [file.tell(), file.seek(3), file.write(b""), file.write(b"a"), file.write(b"b"), file.tell()]
        if "+" in mode:
            results += [file.read(5), file.write(b"c"), file.write(b"d"), file.readline()]
        results += [file.write(b"e"), file.write(bytearray(b"f")), file.write(b"g"), file.truncate(40_000)]
        results += [file.seek(0, io.SEEK_END), file.write(b"h"), file.write(b"i"), file.tell()]
        return results

    with fs.open(f"{folder}/f", mode) as stored, (tmp_path / "f").open(mode, buffering=0) as local:
        assert write(stored) == write(local)
    assert fs.cat_file(f"{folder}/f") == (tmp_path / "f").read_bytes()
    with pytest.raises(ValueError, match="closed"):
        stored.write(b"late")


def test_a_read_line_takes_one_call_of_python_code(fs: RaftfsFileSystem, folder: str) -> None:
    fs.pipe_file(f"{folder}/f", b"line\n" * 10_000)
    with fs.open(f"{folder}/f") as file, cProfile.Profile() as profile:
        lines = list(iter(file.readline, b""))
    assert sum(entry.callcount for entry in profile.getstats() if isinstance(entry.code, CodeType)) < 15_000
    assert lines == [b"line\n"] * 10_000
    with pytest.raises(ValueError, match="closed"):
        file.readline()


@pytest.mark.parametrize("call", ["read", "readline"])
def test_a_read_that_times_out_loses_no_data(
    fs: RaftfsFileSystem, folder: str, raftfs_cluster: LocalCluster, call: str
) -> None:
    line = b"x" * 3_000_000 + b"\n"
    fs.pipe_file(f"{folder}/f", b"first\n" + line)
    with CountingRelay(raftfs_cluster.url) as relay:
        relayed = RaftfsFileSystem(relay.url, direct=False, deadline_s=4, skip_instance_cache=True)
        with relayed.open(f"{folder}/f") as file:
            assert file.readline() == b"first\n"
            relay.hold_after(0)
            with pytest.raises(DeadlineExceeded):
                getattr(file, call)(len(line))
            relay.resume()
            assert getattr(file, call)(len(line)) == line
