"""Every option of a method is applied or rejected."""

from collections.abc import Callable, Iterator
from contextlib import nullcontext
from functools import partial
from pathlib import Path
from typing import Any

import fsspec
import pytest

from raftfs import Client, LocalCluster, errors
from raftfs.fsspec import RaftfsFileSystem

Calls = dict[str, Callable[..., Any]]
in_and_outside_transactions = pytest.mark.parametrize("in_transaction", [False, True])


@pytest.fixture
def client(raftfs_cluster: LocalCluster) -> Iterator[Client]:
    with Client(raftfs_cluster.url) as connected:
        yield connected


@pytest.fixture
def writes(fs: RaftfsFileSystem, folder: str, tmp_path: Path) -> Calls:
    """The calls that overwrite the file ``a``."""
    path = f"{folder}/a"
    fs.pipe({path: b"old", f"{folder}/b": b"other"})
    (tmp_path / "new").write_bytes(b"new")
    return {
        "pipe": partial(fs.pipe, {path: b"new"}),
        "write_bytes": partial(fs.write_bytes, path, b"new"),
        "put": partial(fs.put, str(tmp_path / "new"), path),
        "put_file": partial(fs.put_file, str(tmp_path / "new"), path),
        "touch": partial(fs.touch, path),
    }


@pytest.fixture
def file_changes(fs: RaftfsFileSystem, folder: str, writes: Calls) -> Calls:
    path = f"{folder}/a"
    return writes | {
        "cp": partial(fs.cp, path, f"{folder}/c"),
        "cp over a file": partial(fs.cp, path, f"{folder}/b"),
        "mv": partial(fs.mv, path, f"{folder}/c"),
        "mv over a file": partial(fs.mv, path, f"{folder}/b"),
        "rm": partial(fs.rm, path),
        "rm_file": partial(fs.rm_file, path),
    }


@pytest.fixture
def changes(fs: RaftfsFileSystem, folder: str, file_changes: Calls, tmp_path: Path) -> Calls:
    fs.mkdir(f"{folder}/empty")
    (tmp_path / "private").mkdir(mode=0o700)
    return file_changes | {
        "mkdir": partial(fs.mkdir, f"{folder}/d"),
        "mkdir with a mode": partial(fs.mkdir, f"{folder}/d", mode=0o700),
        "makedirs": partial(fs.makedirs, f"{folder}/d/e"),
        "rmdir": partial(fs.rmdir, f"{folder}/empty"),
        "cp of a tree": partial(fs.cp, f"{folder}/empty", f"{folder}/d", recursive=True),
        "put of a tree": partial(fs.put, str(tmp_path / "private"), f"{folder}/d", recursive=True),
        "put of a pattern": partial(fs.put, f"{tmp_path}/*", f"{folder}/d", recursive=True),
    }


def assert_rejected(
    fs: RaftfsFileSystem, folder: str, calls: Calls, in_transaction: bool, error: type[Exception], **options: Any
) -> None:
    before = fs.find(folder, withdirs=True, detail=True)
    for name, call in calls.items():
        with pytest.raises(error), fs.transaction if in_transaction else nullcontext():
            call(**options)
        assert fs.find(folder, withdirs=True, detail=True) == before, name


@in_and_outside_transactions
def test_changes_need_their_lease(
    fs: RaftfsFileSystem, client: Client, folder: str, changes: Calls, in_transaction: bool
) -> None:
    lease = client.leases.acquire(folder, ttl_s=600)
    with fs.transaction if in_transaction else nullcontext():
        changes["put"](lease=lease)
        changes["cp over a file"](lease=lease)
    assert fs.cat(f"{folder}/b") == b"new"
    client.leases.release(folder)
    if not in_transaction:
        changes["rm with maxdepth"] = partial(fs.rm, folder, recursive=True, maxdepth=1)
    assert_rejected(fs, folder, changes, in_transaction, errors.LeaseLost, lease=lease)


@in_and_outside_transactions
def test_changes_need_their_revision(
    fs: RaftfsFileSystem, folder: str, file_changes: Calls, in_transaction: bool
) -> None:
    revision = fs.info(f"{folder}/a")["revision"]
    file_changes["pipe"](if_match=revision)
    assert_rejected(fs, folder, file_changes, in_transaction, errors.PreconditionFailed, if_match=revision)


@in_and_outside_transactions
def test_writes_store_their_attributes(fs: RaftfsFileSystem, folder: str, writes: Calls, in_transaction: bool) -> None:
    for name, write in writes.items():
        with fs.transaction if in_transaction else nullcontext():
            write(content_type=f"text/{name}", metadata={"by": name}, block_size=1, overwrite=True, acl=None)
            fs.mkdir(f"{folder}/private", mode=0o700, exist_ok=True)
        info = fs.info(f"{folder}/a")
        assert (info["content_type"], info["metadata"]["by"]) == (f"text/{name}", name)
    assert int(fs.info(f"{folder}/private")["metadata"]["mode"], 8) == 0o40700
    assert_rejected(fs, folder, writes, in_transaction, FileExistsError, if_absent=True)


def test_unsupported_options_change_nothing(fs: RaftfsFileSystem, folder: str, changes: Calls, writes: Calls) -> None:
    for options in ({"if_macth": 1}, {"overwrite": False}, {"at": "now"}):
        assert_rejected(fs, folder, changes, False, TypeError, **options)
    assert_rejected(fs, folder, writes, True, ValueError, ack="all")
    del writes["touch"]
    assert_rejected(fs, folder, writes, False, ValueError, mode="append")
    assert_rejected(fs, folder, {"mv": partial(fs.mv, folder, f"{folder}-2")}, False, ValueError, maxdepth=1)


def test_transaction_has_only_one_lease(fs: RaftfsFileSystem, client: Client, folder: str) -> None:
    with client.lease(f"{folder}/1", ttl_s=600) as one, client.lease(f"{folder}/2", ttl_s=600) as two, fs.transaction:
        fs.touch(f"{folder}/a", lease=one)
        with pytest.raises(ValueError, match="only one lease"):
            fs.touch(f"{folder}/b", lease=two)
    assert fs.find(folder) == [f"{folder}/a"]


def test_reads_apply_their_options_to_every_lookup(
    fs: RaftfsFileSystem, client: Client, folder: str, tmp_path: Path
) -> None:
    top = f"{folder}/d"
    path = f"{top}/a"

    def download(source: str, **options: Any) -> list[bytes]:
        target = tmp_path / str(len(list(tmp_path.iterdir())))
        fs.get(source, f"{target}/", recursive=True, **options)
        return [file.read_bytes() for file in target.rglob("a")]

    reads: list[Callable[..., Any]] = [
        *(partial(read, path) for read in (fs.cat, fs.cat_file, fs.info, fs.exists, fs.lexists, fs.isfile)),
        *(partial(read, top) for read in (fs.ls, fs.find, fs.du, fs.isdir, download)),
        *(partial(read, f"{top}/*") for read in (fs.cat, fs.glob, download)),
        partial(fs.cat, top, recursive=True, on_error="omit"),
        partial(fs.cat_file, path, start=-1),
        lambda **options: list(fs.walk(top, **options)),
    ]
    fs.pipe_file(path, b"old")
    revision = client.revision()
    results = [read(refresh=True, consistency="linearizable", timeout=60) for read in reads]
    assert all(results)
    fs.rm(top, recursive=True)
    for read, result in zip(reads, results, strict=True):
        assert read(revision=revision) == result
        with pytest.raises(TypeError, match="version_id"):
            read(version_id="1")
        with pytest.raises(errors.InvalidRequest, match="consistency"):
            read(consistency="eventual")


@pytest.mark.parametrize("cache", ["simplecache", "filecache"])
def test_options_pass_through_the_caches_of_fsspec(
    fs: RaftfsFileSystem, folder: str, cache: str, tmp_path: Path
) -> None:
    cached = fsspec.filesystem(cache, fs=fs, cache_storage=str(tmp_path))
    with cached.open(f"{folder}/a", "wb", content_type="text/html") as file:
        file.write(b"a")
    assert fs.info(f"{folder}/a")["content_type"] == "text/html"
    assert cached.cat(f"{folder}/a") == b"a"
