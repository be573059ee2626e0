"""The ``rm`` of a transaction never deletes what was written after it."""

from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

import fsspec
import pytest

from raftfs import LocalCluster, errors
from raftfs.fsspec import RaftfsFileSystem

WRITES: dict[str, Callable[[RaftfsFileSystem, str], object]] = {
    "open": lambda fs, top: fs.open(f"{top}/set/new", "wb"),
    "pipe": lambda fs, top: fs.pipe(f"{top}/set/new", b"new"),
    "put": lambda fs, top: fs.put_file(__file__, f"{top}/set/new"),
    "mkdir": lambda fs, top: fs.makedirs(f"{top}/set/day=1", exist_ok=True),
    "cp": lambda fs, top: fs.cp(f"{top}/other", f"{top}/set/new"),
    "mv": lambda fs, top: fs.mv(f"{top}/other", f"{top}/set/new"),
}


@pytest.mark.parametrize("write", WRITES)
@pytest.mark.parametrize("pending", ["rm", "mv"])
def test_write_of_another_thread_is_rejected(fs: RaftfsFileSystem, folder: str, pending: str, write: str) -> None:
    files = {f"{folder}/set/old": b"old", f"{folder}/other": b"other"}
    fs.pipe(files)
    transaction = fs.start_transaction()
    if pending == "rm":
        fs.rm(f"{folder}/set", recursive=True)
    else:
        fs.mv(f"{folder}/set", f"{folder}/aside")
    with ThreadPoolExecutor() as pool:
        error = pool.submit(WRITES[write], fs, folder).exception()
    with pytest.raises(errors.Conflict, match="nothing was changed"):
        transaction.complete()
    assert isinstance(error, errors.Conflict)
    assert fs.cat(fs.find(folder)) == files


def test_write_of_another_client_fails_the_commit(
    raftfs_cluster: LocalCluster, fs: RaftfsFileSystem, folder: str
) -> None:
    fs.pipe(f"{folder}/set/day=1/old", b"old")
    with raftfs_cluster.client() as other:
        transaction = fs.start_transaction()
        fs.rm(f"{folder}/set", recursive=True)
        other.write(f"{folder}/set/day=1/new", b"new")
        with pytest.raises(errors.Conflict, match="day=1/new was written after the rm"):
            transaction.complete()
    assert fs.find(folder) == [f"{folder}/set/day=1/new", f"{folder}/set/day=1/old"]


def test_data_set_is_replaced_by_one_from_another_directory(
    raftfs_cluster: LocalCluster, fs: RaftfsFileSystem, folder: str
) -> None:
    fs.pipe(f"{folder}/set/old", b"old")
    writer = fsspec.filesystem("raftfs", endpoints=raftfs_cluster.url, skip_instance_cache=True)
    with fs.transaction:
        fs.rm(f"{folder}/set", recursive=True)
        writer.pipe({f"{folder}/set-next/new": b"new", f"{folder}/scratch": b""})
        fs.rm(f"{folder}/scratch")
        fs.mv(f"{folder}/set-next", f"{folder}/set")
        fs.pipe(f"{folder}/set/own", b"own")
    writer.pipe(f"{folder}/set/later", b"")
    assert fs.find(folder) == [f"{folder}/set/{name}" for name in ("later", "new", "own")]
