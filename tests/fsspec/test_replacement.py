"""``mv`` and ``cp`` never delete the entries of a directory, and no call writes two sources to one path."""

from concurrent.futures import ThreadPoolExecutor
from contextlib import nullcontext
from pathlib import Path, PurePosixPath

import pytest
from fsspec.asyn import sync
from upath import UPath

from raftfs import errors
from raftfs.fsspec import RaftfsFileSystem


@pytest.fixture
def table(fs: RaftfsFileSystem, folder: str) -> str:
    fs.pipe({f"{folder}/table/day/old": b"old", f"{folder}/staging/day/new": b"new"})
    return f"{folder}/table"


@pytest.mark.parametrize("in_transaction", [False, True])
def test_mv_replaces_only_an_empty_directory(
    fs: RaftfsFileSystem, folder: str, table: str, in_transaction: bool
) -> None:
    block = fs.transaction if in_transaction else nullcontext()
    day = f"{folder}/staging/day"
    for arguments in ((day, table), (day, f"{table}/"), (f"{folder}/staging/*", table), ([day], [table])):
        with pytest.raises(errors.DirectoryNotEmpty), block:
            fs.mv(*arguments, recursive=True)
    with block:
        fs.mv(f"{table}/day", table)  # it is there already
    assert fs.find(folder) == [f"{day}/new", f"{table}/day/old"]
    with block:
        fs.rm(f"{table}/day/old")
        fs.mv(day, table)
    assert fs.find(folder) == [f"{table}/day/new"]


def test_cp_merges_directories(fs: RaftfsFileSystem, folder: str, table: str) -> None:
    fs.cp(f"{folder}/staging/day", table, recursive=True)
    assert fs.find(table) == [f"{table}/day/new", f"{table}/day/old"]


def test_directory_from_the_same_transaction_replaces_none(fs: RaftfsFileSystem, folder: str, table: str) -> None:
    fs.touch(f"{folder}/day")
    for call, target in ((fs.mv, table), (fs.cp_file, f"{table}/day")):
        fs.start_transaction()
        fs.rm(f"{folder}/day")
        fs.touch(f"{folder}/pending/new")
        fs.mv(f"{folder}/pending", f"{folder}/day")
        call(f"{folder}/day", target)
        with pytest.raises(errors.DirectoryNotEmpty):
            fs.end_transaction()
    assert fs.find(table) == [f"{table}/day/old"]


def test_source_that_becomes_a_directory_replaces_none(fs: RaftfsFileSystem, folder: str, table: str) -> None:
    fs.touch(f"{folder}/day")
    fs.start_transaction()
    fs.mv(f"{folder}/day", table)
    with ThreadPoolExecutor(1) as rival:
        rival.submit(fs.rm, f"{folder}/day").result()
        rival.submit(sync, fs.loop, fs.client.mkdir, f"{folder}/day").result()  # as another process would
    with pytest.raises(errors.PreconditionFailed):
        fs.end_transaction()
    assert fs.find(table) == [f"{table}/day/old"]


def test_transaction_replaces_a_directory_that_it_removes(fs: RaftfsFileSystem, folder: str, table: str) -> None:
    with fs.transaction:
        fs.rm(f"{table}/day", recursive=True)
        fs.mv(f"{folder}/staging/day", f"{table}/day")
    assert fs.find(folder) == [f"{table}/day/new"]


def test_mv_takes_path_objects(fs: RaftfsFileSystem, table: str) -> None:
    fs.mv(PurePosixPath(table, "day/old"), PurePosixPath(table, "moved"))
    assert fs.find(table) == [f"{table}/moved"]


def test_several_sources_never_end_under_one_name(fs: RaftfsFileSystem, folder: str, tmp_path: Path) -> None:
    files = {f"{folder}/{day}/part": day.encode() for day in ("monday", "tuesday")}
    fs.pipe(files)
    stored = list(files)
    local = [f"{tmp_path}/{day}/part" for day in ("monday", "tuesday")]
    fs.get(stored, local)
    done = f"{folder}/done/"
    for call, sources, target in (
        (fs.mv, f"{folder}/*/part", done),
        (fs.mv, stored, done),
        (fs.mv, stored, [f"{done}f", f"{done}f"]),
        (fs.mv, stored, [stored[1], f"{done}f"]),
        (fs.cp, stored, done),
        (fs.cp, stored, [done, done]),
        (fs.put, local, done),
        (fs.get, stored, f"{tmp_path}/done/"),
    ):
        with pytest.raises(errors.InvalidRequest, match="would overwrite"):
            call(sources, target)
    assert fs.cat(fs.find(folder)) == files
    assert not (tmp_path / "done").exists()


def test_path_object_moves_by_renaming(fs: RaftfsFileSystem, folder: str, table: str) -> None:
    top = UPath(f"raftfs://{folder}", endpoints=fs.client.options.endpoints[0])
    with pytest.raises(errors.DirectoryNotEmpty):
        (top / "staging/day").rename(top / "table/day")
    written = fs.checksum(f"{folder}/staging/day/new")
    assert (top / "staging/day").move(top / "table/next") == top / "table/next"
    assert fs.find(folder) == [f"{table}/day/old", f"{table}/next/new"]
    assert fs.checksum(f"{table}/next/new") == written, "a copy would have a new revision"
