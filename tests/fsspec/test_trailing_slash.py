"""A target that ends with a slash never becomes a file."""

from contextlib import nullcontext
from pathlib import Path

import fsspec
import pytest

from raftfs.fsspec import RaftfsFileSystem
from raftfs.testing import LocalCluster


def test_contents_without_a_name_are_rejected(fs: RaftfsFileSystem, folder: str, raftfs_cluster: LocalCluster) -> None:
    day = f"{folder}/day/"
    writes = [
        lambda: fs.pipe(day, b"x"),
        lambda: fs.touch(day),
        lambda: fs.write_text(day, "x"),
        lambda: fs.open(day, "ab"),
        lambda: fsspec.open(f"raftfs://{day}", "wb", endpoints=raftfs_cluster.url).open(),
    ]
    for write in writes:
        with pytest.raises(IsADirectoryError, match="ends with a slash"):
            write()
    assert not fs.exists(day)


@pytest.mark.parametrize("in_transaction", [False, True])
def test_named_files_go_into_the_directory(
    fs: RaftfsFileSystem, folder: str, tmp_path: Path, in_transaction: bool
) -> None:
    local = tmp_path / "a"
    local.write_bytes(b"x")
    source = f"{folder}/a"
    fs.pipe({source: b"x", f"{folder}/cp_file/a": b"old"})
    with fs.transaction if in_transaction else nullcontext():
        fs.put_file(str(local), f"{folder}/put_file/")
        fs.put([str(local)], [f"{folder}/put/"])
        fs.cp_file(source, f"{folder}/cp_file/")
        fs.copy(f"{source}/", f"{folder}/copy/")
        fs.mv(source, f"{folder}/mv/")
    names = ("copy", "cp_file", "mv", "put", "put_file")
    assert fs.cat(fs.find(folder)) == {f"{folder}/{name}/a": b"x" for name in names}
