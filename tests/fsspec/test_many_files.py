"""Calls on many files: their cost, and the errors of single files."""

import os
import pickle
from collections.abc import Callable
from pathlib import Path

import pytest
from fsspec.callbacks import Callback

from raftfs import LocalCluster, errors
from raftfs.fsspec import RaftfsFileSystem
from tests.support.request_counts import counting

_CONTENTS = {f"{number:03}.txt": b"x" * number for number in range(120)} | {"large.txt": b"y" * 100_000}


def test_patterns_and_trees_take_few_requests(
    fs: RaftfsFileSystem, raftfs_cluster: LocalCluster, folder: str, tmp_path: Path
) -> None:
    def run[T](call: Callable[..., T], *arguments: object, **options: object) -> T:
        with counting(*raftfs_cluster.node_urls.values()) as cost:
            result = call(*arguments, **options)
        assert 0 < cost.requests <= 20, arguments
        assert cost.entries <= 10, arguments
        return result

    (tmp_path / "tree" / "empty").mkdir(parents=True)
    for name, data in _CONTENTS.items():
        (tmp_path / "tree" / name).write_bytes(data)
    sent = Callback()
    fetched = Callback()
    run(fs.put, tmp_path / "tree", f"{folder}/a", recursive=True, callback=sent)
    run(fs.cp, f"{folder}/a", f"{folder}/b", recursive=True)
    run(fs.cp, f"{folder}/a/", f"{folder}/b", recursive=True)
    run(fs.cp, f"{folder}/b/*.txt", f"{folder}/c/")
    run(fs.mv, f"{folder}/c/*.txt", f"{folder}/d/")
    assert run(fs.cat, f"{folder}/d/*") == {f"{folder}/d/{name}": data for name, data in _CONTENTS.items()}
    run(fs.get, f"{folder}/d/*", str(tmp_path / "matches"), callback=fetched)
    run(fs.get, f"{folder}/b", str(tmp_path / "back"), recursive=True)
    run(fs.rm, f"{folder}/d/*")
    (tmp_path / "back" / "empty").rmdir()
    for directory in ("matches", "back"):
        assert {path.name: path.read_bytes() for path in (tmp_path / directory).iterdir()} == _CONTENTS
    assert fs.ls(f"{folder}/c") == fs.ls(f"{folder}/d") == []
    assert {sent.size, sent.value, fetched.size, fetched.value} == {len(_CONTENTS)}


def test_missing_file_is_named_and_the_others_are_processed(fs: RaftfsFileSystem, folder: str) -> None:
    def paths_in(directory: str, names: str = "abc") -> list[str]:
        return [f"{folder}/{directory}/{name}" for name in names]

    fs.pipe(dict.fromkeys(paths_in("1", "ac"), b"data"))
    with pytest.raises(errors.NotFound, match="1/b"):
        fs.cp(paths_in("1"), [f"{folder}/2/"] * 3)
    with pytest.raises(errors.NotFound, match="2/b"):
        fs.mv(paths_in("2"), paths_in("3"))
    with pytest.raises(errors.NotFound, match="1/b"):
        fs.rm(paths_in("1"))
    assert fs.find(folder) == paths_in("3", "ac")


def test_move_does_not_overwrite_a_source_that_has_stayed(fs: RaftfsFileSystem, folder: str) -> None:
    fs.pipe({f"{folder}/{name}": name.encode() for name in ("new", "old", "file")})
    with pytest.raises(errors.NotADirectory):
        fs.mv([f"{folder}/old", f"{folder}/new"], [f"{folder}/file/below", f"{folder}/old"])
    assert fs.cat_file(f"{folder}/old") == b"old"


@pytest.mark.parametrize("size", [0, 1, 20_000, 65_536])
def test_small_file_takes_one_request_to_write_and_one_to_read_in_any_order(
    fs: RaftfsFileSystem, raftfs_cluster: LocalCluster, folder: str, size: int
) -> None:
    data = os.urandom(size)
    with counting(*raftfs_cluster.node_urls.values()) as writing, fs.open(f"{folder}/new/f", "wb") as file:
        file.write(data)
    with counting(*raftfs_cluster.node_urls.values()) as reading, fs.open(f"{folder}/new/f") as file:
        for position in (0, 4, size // 2, 0):  # a reader of Parquet goes back from the footer
            file.seek(position)
            assert file.read() == data[position:]
    assert (writing.requests, reading.requests) == (1, 1)


@pytest.mark.parametrize("size", [65_545, 150_000, 320 * 1024])
def test_footer_and_data_of_a_short_file_take_one_more_request(
    fs: RaftfsFileSystem, raftfs_cluster: LocalCluster, folder: str, size: int
) -> None:
    data = os.urandom(size)
    fs.pipe_file(f"{folder}/f", data)
    with fs.open(f"{folder}/f") as file, counting(*raftfs_cluster.node_urls.values()) as cost:
        for position in (size - 8, 4, size // 2):
            file.seek(position)
            assert file.read() == data[position:]
    assert cost.requests == 1


def test_written_file_reports_a_condition_when_opened_and_a_directory_when_closed(
    fs: RaftfsFileSystem, folder: str
) -> None:
    fs.pipe_file(f"{folder}/f", b"old")
    with pytest.raises(errors.AlreadyExists):
        fs.open(f"{folder}/f", "xb")
    with pytest.raises(errors.PreconditionFailed):
        fs.open(f"{folder}/f", "wb", if_match=1)
    file = fs.open(folder, "wb")
    with pytest.raises(errors.IsADirectory):
        file.close()
    assert fs.cat_file(f"{folder}/f") == b"old"


def test_small_file_is_opened_and_read_in_one_request(
    fs: RaftfsFileSystem, raftfs_cluster: LocalCluster, folder: str
) -> None:
    fs.pipe_file(f"{folder}/f", b"1\n2\n3\n4")
    with fs.open(f"{folder}/f") as file:
        with counting(*raftfs_cluster.node_urls.values()) as cost:
            assert (next(iter(file)), file.tell(), file.read(1), file.readline()) == (b"1\n", 2, b"2", b"\n")
        assert cost.requests == 0
        fs.pipe_file(f"{folder}/f", b"other")
        with pickle.loads(pickle.dumps(file)) as copy:
            assert list(copy) == list(file) == [b"3\n", b"4"]
