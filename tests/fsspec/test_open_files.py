"""Open files behave like local ones, and apply their options."""

import contextlib
import gzip
from pathlib import Path

import fsspec
import pytest

from raftfs import LocalCluster, errors, limits
from raftfs.fsspec import RaftfsFileSystem
from tests.support.file_comparison import MODES, compare_with_local_file
from tests.support.seeds import choose_seed


@pytest.mark.parametrize("files", [12, pytest.param(200, marks=pytest.mark.deep)])
def test_random_operations(
    fs: RaftfsFileSystem, raftfs_cluster: LocalCluster, folder: str, tmp_path: Path, files: int
) -> None:
    seed = choose_seed()
    with raftfs_cluster.client() as client:
        for number, mode in enumerate(MODES * files):
            local = tmp_path / str(number)
            compare_with_local_file(fs.open, client, f"{folder}/{number}", local, mode, f"{seed} {number} {mode}")


@pytest.mark.parametrize("encoding", ["utf-16", "utf-8-sig"])
def test_text_has_one_byte_order_mark(fs: RaftfsFileSystem, folder: str, encoding: str) -> None:
    for text in "ab":
        with fsspec.core.OpenFile(fs, f"{folder}/f", "a", encoding=encoding) as file:
            file.write(text)
        with fs.open(f"{folder}/f.gz", "a", compression="infer", encoding=encoding) as file:
            file.write(text)
    assert fs.cat_file(f"{folder}/f") == gzip.decompress(fs.cat_file(f"{folder}/f.gz")) == "ab".encode(encoding)


def test_third_argument_is_a_block_size_or_a_compression(fs: RaftfsFileSystem, folder: str) -> None:
    with fs.open(f"{folder}/f", "wb", compression="gzip") as file:
        file.write(b"a")
    with fs.open(f"{folder}/f", "rb", 1234) as file:
        assert (file.blocksize, gzip.decompress(file.read())) == (1234, b"a")


@pytest.mark.parametrize("mode", ["wb", "w+b"])
def test_seek_into_sent_data_in_a_transaction(fs: RaftfsFileSystem, folder: str, mode: str) -> None:
    size = limits.WRITTEN_PART_BYTES + 2 * limits.CLIENT_BLOCK_BYTES
    with fs.transaction, fs.open(f"{folder}/f", mode) as file:
        file.write(bytes(size))
        file.seek(0)
        file.write(b"x")
    assert fs.cat_file(f"{folder}/f") == b"x".ljust(size, b"\0")


@pytest.mark.parametrize("in_transaction", [False, True])
def test_options_are_applied_or_rejected(
    fs: RaftfsFileSystem, raftfs_cluster: LocalCluster, folder: str, in_transaction: bool
) -> None:
    def write(mode: str, **options: object) -> None:
        with fs.transaction if in_transaction else contextlib.nullcontext(), fs.open(path, mode, **options) as file:
            file.write("new")

    path = f"{folder}/f"
    with raftfs_cluster.client() as client:
        stale = client.write(path, b"old").revision
        with client.lease(folder) as lease:
            write("w", if_match=stale, lease=lease, content_type="text/html", metadata={"by": "me"})
        entry = client.stat(path)
        assert (entry.content_type, entry.metadata) == ("text/html", {"by": "me"})
        for mode in "wa":
            with pytest.raises(errors.PreconditionFailed):
                write(mode, if_match=stale)
            with pytest.raises(errors.LeaseLost):
                write(mode, lease=lease)
            for name in ("if_macth", "revision"):
                with pytest.raises(TypeError, match=name):
                    write(mode, **{name: 1})
        with pytest.raises(ValueError, match="metadata"):
            write("a", metadata={"by": "you"})
        with pytest.raises(TypeError, match="if_match"):
            fs.open(path, if_match=stale)
        assert client.stat(path) == entry
