"""Local files on Windows: open files, attributes and line endings."""

from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from raftfs import AsyncClient, Client, errors
from raftfs_cli.terminal.exit_codes import FAILURE
from tests.windows.conftest import Run, create_files, local_files, stored_files


@contextmanager
def opened_exclusively(name: str) -> Iterator[None]:
    """Open a file without sharing it, as databases and office programs do."""
    import _winapi

    handle = _winapi.CreateFile(name, _winapi.GENERIC_READ, 0, 0, _winapi.OPEN_EXISTING, 0, 0)
    try:
        yield
    finally:
        _winapi.CloseHandle(handle)


@pytest.mark.parametrize("size", [3, 3_000_000])
@pytest.mark.parametrize("line", ["get -r /d .", "get /d/* d", "sync raftfs:/d d"])
def test_open_file_is_reported_and_left_unchanged(fs: Client, raftfs: Run, line: str, size: int) -> None:
    for name in "abc":
        fs.write(f"/d/{name}", b"n" * size, parents=True)
    create_files("d/a")
    with open("d/a", "rb") as file:
        done = raftfs(*line.split(), code=FAILURE)
        assert file.read() == b"d/a"
    assert b"d\\a: cannot be replaced: it is open in another program" in done.stderr
    assert local_files("d") == ["a", "b", "c"]


def test_locked_file_is_not_uploaded_and_not_deleted_in_the_store(fs: Client, raftfs: Run) -> None:
    fs.write("/d/a", b"old", parents=True)
    create_files("d/a", "d/b")
    with opened_exclusively("d/a"):
        assert b"not sent: d\\a" in raftfs("sync", "--delete", "d", "raftfs:/d", code=FAILURE).stderr
        raftfs("put", "d\\*", "/put/", code=FAILURE)
    assert (fs.read("/d/a"), fs.read("/d/b"), stored_files(fs, "/put")) == (b"old", b"d/b", ["b"])


def test_sync_deletes_the_extra_files_that_are_not_open(fs: Client) -> None:
    fs.write("/d/a", b"a", parents=True)
    create_files("a", "b", "open/file", "z")
    with open("open/file", "rb"), pytest.raises(PermissionError):
        fs.sync.get("/d", ".", delete=True)
    assert local_files(".") == ["a", "open/file"]


def test_sync_neither_removes_nor_invents_executable_bits(fs: Client) -> None:
    fs.write("/d/run.sh", b"old", metadata={"mode": "0100755"}, parents=True)
    fs.write("/d/run.bat", b"old")
    fs.sync.get("/d", ".")
    assert fs.sync.put(".", "/d").unchanged == 2
    create_files("run.sh", "run.bat")
    assert fs.sync.put(".", "/d").changed == ["run.bat", "run.sh"]
    assert [entry.metadata.get("mode") for entry in map(fs.stat, ("/d/run.bat", "/d/run.sh"))] == [None, "0100755"]


async def test_text_files_get_the_same_line_endings_as_on_linux(fs: Client) -> None:
    with fs.open("/blocking", "w") as file:
        file.write("a\n")
    with fs.open("/blocking", "a") as file:
        file.write("b\n")
    async with AsyncClient(fs.options.endpoints) as client, await client.open("/async", "w") as writer:
        await writer.write("a\nb\n")
    assert fs.read("/blocking") == fs.read("/async") == b"a\nb\n"


def test_two_way_sync_is_rejected(fs: Client) -> None:
    with pytest.raises(errors.ConfigError, match="`raftfs sync --both` needs Linux or macOS"):
        fs.sync.both(".", "/both")
