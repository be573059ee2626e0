"""The options ``at`` and ``revision`` of raftfs://, for a whole filesystem and for single calls."""

import copy
import pickle
import time
from collections.abc import Iterator
from datetime import datetime
from functools import partial
from pathlib import Path
from typing import Any

import fsspec
import pytest
from fsspec.asyn import sync
from upath import UPath

from raftfs import LocalCluster, errors
from raftfs.fsspec import RaftfsFileSystem


@pytest.fixture(params=["snapshot", "datetime", "text", "revision"])
def past(request: pytest.FixtureRequest, fs: RaftfsFileSystem, folder: str) -> Iterator[dict[str, Any]]:
    """Options that select an earlier state, in which the test directory had ``a`` and ``sub/b``."""
    fs.pipe({f"{folder}/a": b"old", f"{folder}/sub/b": b"deleted"})
    snapshot = sync(fs.loop, fs.client.snapshots.create, "before")
    time.sleep(0.05)
    then = datetime.now().astimezone()
    time.sleep(0.05)
    fs.pipe({f"{folder}/a": b"newer", f"{folder}/c": b""})
    fs.rm(f"{folder}/sub", recursive=True)
    at = {"snapshot": "before", "datetime": then, "text": then.isoformat()}
    yield {"at": at[request.param]} if request.param in at else {"revision": snapshot.revision}
    sync(fs.loop, fs.client.snapshots.delete, "before")


@pytest.mark.sample(2)
def test_filesystem_with_at_or_revision_shows_a_past_state(
    raftfs_cluster: LocalCluster, fs: RaftfsFileSystem, folder: str, past: dict[str, Any], tmp_path: Path
) -> None:
    old = fsspec.filesystem("raftfs", endpoints=raftfs_cluster.url, **past)
    assert old != fs
    assert old.ls(folder, detail=False) == [f"{folder}/a", f"{folder}/sub"]
    assert old.find(folder) == [f"{folder}/a", f"{folder}/sub/b"]
    assert old.glob(f"{folder}/*/b") == [f"{folder}/sub/b"]
    assert [files for _, _, files in old.walk(folder)] == [["a"], ["b"]]
    assert (old.isdir(f"{folder}/sub"), old.exists(f"{folder}/c"), old.size(f"{folder}/a")) == (True, False, 3)
    assert old.cat_file(f"{folder}/a", start=-2) == b"ld"
    old.get(folder, str(tmp_path / "copy"), recursive=True)
    assert (tmp_path / "copy/sub/b").read_bytes() == b"deleted"
    unpickled = pickle.loads(pickle.dumps(old))
    assert unpickled == old
    assert unpickled.cat(f"{folder}/a") == b"old"
    with fsspec.open(f"raftfs://{folder}/a", "rt", endpoints=raftfs_cluster.url, **past) as file:
        assert file.read() == "old"
    assert fs.cat(f"{folder}/a") == b"newer"


def test_single_call_with_at_or_revision_reads_a_past_state(
    fs: RaftfsFileSystem, folder: str, past: dict[str, Any], tmp_path: Path
) -> None:
    assert fs.cat_file(f"{folder}/a", **past) == b"old"
    assert fs.info(f"{folder}/a", **past)["size"] == 3
    assert fs.ls(folder, detail=False, **past) == [f"{folder}/a", f"{folder}/sub"]
    assert fs.glob(f"{folder}/*/b", **past) == [f"{folder}/sub/b"]
    assert [files for _, _, files in fs.walk(folder, **past)] == [["a"], ["b"]]
    fs.get_file(f"{folder}/sub/b", str(tmp_path / "b"), **past)
    assert (tmp_path / "b").read_bytes() == b"deleted"
    with fs.open(f"{folder}/a", **past) as file:
        assert file.read() == b"old"


def test_point_in_time_filesystem_is_read_only(raftfs_cluster: LocalCluster, fs: RaftfsFileSystem, folder: str) -> None:
    path = f"{folder}/a"
    fs.pipe_file(path, b"kept")
    old = fsspec.filesystem("raftfs", endpoints=raftfs_cluster.url, at="now")
    for call, arguments in (
        (old.pipe_file, (path, b"")),
        (old.open, (path, "wb")),
        (old.mv, (path, f"{folder}/b")),
        (old.rm, (folder, True, None, 1)),
        (old.mkdir, (f"{folder}/new",)),
    ):
        with pytest.raises(PermissionError, match="read-only"):
            call(*arguments)
    assert fs.cat(f"{folder}/*") == {path: b"kept"}


def test_reused_snapshot_name_affects_only_new_filesystems(
    raftfs_cluster: LocalCluster, fs: RaftfsFileSystem, folder: str
) -> None:
    views = []
    for content in (b"one", b"two"):
        fs.pipe_file(f"{folder}/a", content)
        sync(fs.loop, fs.client.snapshots.create, "nightly")
        views.append(fsspec.filesystem("raftfs", endpoints=raftfs_cluster.url, at="nightly"))
        assert views[-1].cat(f"{folder}/a") == content
        sync(fs.loop, fs.client.snapshots.delete, "nightly")
    assert pickle.loads(pickle.dumps(views[0])).cat(f"{folder}/a") == b"one"


def test_snapshot_wins_over_the_date_that_it_is_named_after(
    raftfs_cluster: LocalCluster, fs: RaftfsFileSystem, folder: str
) -> None:
    name = "2001-01-06"
    fs.pipe_file(f"{folder}/a", b"old")
    sync(fs.loop, fs.client.snapshots.create, name)
    fs.pipe_file(f"{folder}/a", b"new")
    assert fs.cat_file(f"{folder}/a", at=name) == b"old"
    assert fsspec.filesystem("raftfs", endpoints=raftfs_cluster.url, at=name).cat(f"{folder}/a") == b"old"
    sync(fs.loop, fs.client.snapshots.delete, name)


def test_copies_of_a_view_keep_its_revision(raftfs_cluster: LocalCluster, fs: RaftfsFileSystem, folder: str) -> None:
    path = f"{folder}/a"
    fs.pipe_file(path, b"first")
    view = fsspec.filesystem("raftfs", endpoints=raftfs_cluster.url, at="now")
    directory = UPath(f"raftfs://{folder}", endpoints=raftfs_cluster.url, at="now")
    unread = fsspec.filesystem("raftfs", endpoints=raftfs_cluster.url, at="now", asynchronous=True)
    options_of_unread = unread.storage_options | {"asynchronous": False}
    fs.pipe_file(path, b"second")
    copies = [
        view,
        pickle.loads(pickle.dumps(view)),
        copy.deepcopy(view),
        fsspec.AbstractFileSystem.from_json(view.to_json()),
        fsspec.filesystem("raftfs", **view.storage_options),
        fsspec.filesystem("raftfs", **options_of_unread),
    ]
    assert [one.cat_file(path) for one in copies] == [b"first"] * len(copies)
    assert (directory / "a").read_bytes() == pickle.loads(pickle.dumps(directory / "a")).read_bytes() == b"first"


def test_invalid_at_option_is_not_reported_as_a_missing_file(
    raftfs_cluster: LocalCluster, fs: RaftfsFileSystem
) -> None:
    with pytest.raises(errors.InvalidRequest, match="neither a time nor the name of a snapshot"):
        fsspec.filesystem("raftfs", endpoints=raftfs_cluster.url, at="yesterdy").find("/")
    with pytest.raises(errors.InvalidRequest, match="mutually exclusive"):
        fsspec.filesystem("raftfs", at="1h", revision=1)
    with pytest.raises(errors.InvalidRequest, match="mutually exclusive"):
        fs.ls("/", at="1h", revision=1)


def test_own_revision_of_a_file_never_reads_the_file_that_it_replaced(
    raftfs_cluster: LocalCluster, fs: RaftfsFileSystem, folder: str, tmp_path: Path
) -> None:
    path = f"{folder}/a"
    fs.pipe_file(path, b"old")
    fs.pipe_file(f"{folder}/tmp", b"new")
    with fs.open(path) as opened_before:
        fs.mv(f"{folder}/tmp", path)
        assert opened_before.read() == b"old"
    revision = fs.info(path)["revision"]
    for read in (fs.cat_file, fs.cat, fs.info, fs.open, partial(fs.cat, recursive=True)):
        with pytest.raises(errors.Conflict, match="ambiguous"):
            read(path, revision=revision)

    view = fsspec.filesystem("raftfs", endpoints=raftfs_cluster.url, revision=revision)
    with view.open(path) as file:
        assert file.read() == view.cat(path) == fs.cat_file(path, at=revision) == b"old"
    fs.get(folder, str(tmp_path / "copy"), recursive=True, revision=revision)
    assert (tmp_path / "copy/a").read_bytes() == b"old"
