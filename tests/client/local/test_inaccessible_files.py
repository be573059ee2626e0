"""A local file that cannot be read, written or deleted is reported, and the rest of the transfer continues."""

import asyncio
import ctypes
import os
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from operator import attrgetter
from pathlib import Path
from typing import Any

import pytest

from raftfs import AsyncClient, Client, errors, limits
from raftfs_cli.main import run
from raftfs_cli.terminal.exit_codes import FAILURE

Call = Callable[..., Any]

_CAPABILITY_VERSION_3 = 0x20080522


def drop_capabilities() -> None:
    """Make permissions apply to this thread, and to the threads that it starts, even if the user is root."""
    header = (ctypes.c_uint32 * 2)(_CAPABILITY_VERSION_3, 0)
    assert ctypes.CDLL(None).capset(header, (ctypes.c_uint32 * 6)()) == 0


@pytest.fixture
def unprivileged(server_url: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Call]:
    """Call a function without the privileges of root, in an empty working directory."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("RAFTFS_ENDPOINTS", server_url)
    with ThreadPoolExecutor(1, initializer=drop_capabilities) as pool:
        yield lambda function, *arguments: pool.submit(function, *arguments).result()
    for directory, names, _ in os.walk(tmp_path):
        for name in names:
            Path(directory, name).chmod(0o700)


@pytest.fixture
def call(unprivileged: Call, server_url: str) -> Call:
    """Call a method of an unprivileged client."""

    async def call_method(name: str, arguments: Any, options: Any) -> Any:
        async with AsyncClient(server_url) as client:
            return await attrgetter(name)(client)(*arguments, **options)

    return lambda name, *arguments, **options: unprivileged(asyncio.run, call_method(name, arguments, options))


def create_files(*names: str, data: bytes = b"old") -> None:
    for name in names:
        Path(name).parent.mkdir(parents=True, exist_ok=True)
        Path(name).write_bytes(data)


def store_files(fs: Client, top: str, *names: str, data: bytes = b"new") -> None:
    for name in names:
        fs.write(f"{top}/{name}", data, parents=True)


def stored_files(fs: Client, top: str) -> list[str]:
    return [entry.path.removeprefix(f"{top}/") for entry in fs.list(top, recursive=True) if entry.type == "file"]


@pytest.mark.parametrize("method", ["put_tree", "sync.put", "sync.both"])
def test_upload_raises_after_all_readable_files(call: Call, blocking: Client, folder: str, method: str) -> None:
    create_files("a", "b", "closed/c", "names-only/d", "z")
    create_files("large", data=bytes(2_000_000))
    for name, mode in (("a", 0), ("large", 0), ("closed", 0), ("names-only", 0o400)):
        os.chmod(name, mode)
    with pytest.raises(PermissionError) as raised:
        call(method, ".", folder)
    assert raised.value.__notes__[0].endswith("4 paths could not be transferred: a, closed, large, names-only/d")
    assert stored_files(blocking, folder) == ["b", "z"]


@pytest.mark.parametrize(
    "line", ["put -r a b {}", "put a b {}", "sync . raftfs:{}", "sync --both . raftfs:{}", "cp a b raftfs:{}"]
)
def test_command_uploads_all_readable_files_and_fails(
    unprivileged: Call, blocking: Client, folder: str, line: str, capfd: pytest.CaptureFixture[str]
) -> None:
    create_files("a", "b")
    os.chmod("a", 0)
    assert unprivileged(run, line.format(folder).split()) == FAILURE
    assert "a: Permission denied" in capfd.readouterr().err
    assert stored_files(blocking, folder) == ["b"]


@pytest.mark.parametrize("method", ["sync.put", "sync.both"])
def test_unreadable_files_are_not_deleted_in_the_store(call: Call, blocking: Client, folder: str, method: str) -> None:
    create_files("a", "b", "closed/c", "names-only/d")
    call(method, ".", folder)
    for name, mode in (("a", 0), ("closed", 0), ("names-only", 0o400)):
        os.chmod(name, mode)
    options = {"delete": True} if method == "sync.put" else {}
    reported: dict[Path, Exception] = {}
    call(method, ".", folder, max_delete=100, on_error=reported.__setitem__, **options)
    assert sorted(map(str, reported)) == ["a", "closed", "names-only/d"]
    assert stored_files(blocking, folder) == ["a", "b", "closed/c", "names-only/d"]


def test_directory_is_not_deleted_for_an_unreadable_file(call: Call, blocking: Client, folder: str) -> None:
    store_files(blocking, folder, "a/only-copy")
    create_files("a")
    os.chmod("a", 0)
    with pytest.raises(errors.Conflict, match="completely readable"):
        call("sync.put", ".", folder, delete=True, max_delete=100)
    assert stored_files(blocking, folder) == ["a/only-copy"]


@pytest.mark.parametrize("size", [3, 2_000_000])
@pytest.mark.parametrize("method", ["get_tree", "sync.get"])
def test_download_writes_all_other_files(call: Call, blocking: Client, folder: str, method: str, size: int) -> None:
    store_files(blocking, folder, "a", "locked/b", "locked/new/c", "locked/new/d", "z", data=b"n" * size)
    create_files("locked/b")
    os.chmod("locked/b", 0o400)
    os.chmod("locked", 0o500)
    with pytest.raises(PermissionError, match="2 paths could not be transferred"):
        call(method, folder, ".")
    assert [Path(name).stat().st_size for name in ("a", "z")] == [size, size]
    assert (os.listdir("locked"), Path("locked/b").read_bytes()) == (["b"], b"old")
    reported: dict[str, errors.RaftfsError] = {}
    done = call(method, folder, ".", on_error=reported.__setitem__)
    assert sorted(reported) == [f"{folder}/locked/b", f"{folder}/locked/new"]
    assert reported[f"{folder}/locked/new"].detail == "locked/new: Permission denied"
    assert done.size == (2 * size if method == "get_tree" else 0)


def test_sync_continues_after_a_large_file_that_cannot_be_replaced(call: Call, blocking: Client, folder: str) -> None:
    store_files(blocking, folder, "locked/large", data=bytes(limits.CLIENT_COMPARED_BYTES_MIN))
    store_files(blocking, folder, "z")
    os.mkdir("locked", 0o500)
    assert call("sync.get", folder, ".", on_error=print).added == ["z"]


@pytest.mark.parametrize("line", ["get -r {}/. .", "get {0}/a {0}/z ."])
def test_command_downloads_all_other_files_and_fails(
    unprivileged: Call, blocking: Client, folder: str, line: str, capfd: pytest.CaptureFixture[str]
) -> None:
    store_files(blocking, folder, "a", "z")
    os.mkdir("a")
    assert unprivileged(run, line.format(folder).split()) == FAILURE
    assert "a: Is a directory" in capfd.readouterr().err
    assert Path("z").read_bytes() == b"new"


@pytest.mark.parametrize("unreadable", ["a", "sub", "extra-directory"])
def test_sync_deletes_no_local_file_if_one_is_unreadable(
    call: Call, blocking: Client, folder: str, unreadable: str
) -> None:
    store_files(blocking, folder, "a", "sub/b", "z")
    create_files("a", "sub/b", "extra", "extra-directory/c")
    os.chmod(unreadable, 0)
    for dry_run in (True, False):
        reported: dict[str, Exception] = {}
        done = call("sync.get", folder, ".", delete=True, dry_run=dry_run, on_error=reported.__setitem__)
        assert ([*reported], done.added, done.removed) == ([f"{folder}/{unreadable}"], ["z"], [])
    assert sorted(os.listdir()) == ["a", "extra", "extra-directory", "sub", "z"]


def test_sync_deletes_the_extra_files_that_it_can(call: Call, blocking: Client, folder: str) -> None:
    store_files(blocking, folder, "a")
    create_files("a", "b", "locked/c", "z")
    os.chmod("locked", 0o500)
    assert call("sync.get", folder, ".", delete=True, on_error=print).removed == ["b", "z"]


def test_sync_continues_after_a_directory_that_cannot_be_replaced(call: Call, blocking: Client, folder: str) -> None:
    store_files(blocking, folder, "a", "z")
    create_files("a/b", "z")
    os.chmod("a", 0o500)
    done = call("sync.get", folder, ".", delete=True, on_error=print)
    assert (done.added, done.changed, done.removed, os.listdir("a")) == ([], ["z"], [], ["b"])


@pytest.mark.parametrize("locked", ["sub", "."])
def test_two_way_sync_catches_up_once_a_directory_is_writable(
    call: Call, blocking: Client, folder: str, locked: str
) -> None:
    create_files("here/sub/a", "here/b")
    sync = partial(call, "sync.both", "here", folder)
    sync()
    store_files(blocking, folder, "sub/a", "sub/new/c", "new/d")
    create_files("here/e")
    os.chmod(f"here/{locked}", 0o500)
    with pytest.raises(PermissionError):
        sync()
    everything = ["b", "e", "new/d", "sub/a", "sub/new/c"]
    assert stored_files(blocking, folder) == everything
    os.chmod(f"here/{locked}", 0o700)
    done = sync()
    assert (done.sent, done.removed_there, done.renamed) == ([], [], {})
    assert [Path("here", name).read_bytes() for name in everything] == [b"old", b"old", b"new", b"new", b"new"]


def test_sync_does_not_overwrite_a_newer_file_that_it_cannot_trash(blocking: Client, folder: str, call: Call) -> None:
    store_files(blocking, folder, "locked/file")
    create_files("local/locked/file", data=b"edited")
    os.utime("local/locked/file", (2**31 - 1, 2**31 - 1))
    Path("local/locked").chmod(0o555)
    with pytest.raises(OSError, match="cannot be moved to the trash"):
        call("sync.get", folder, "local")
    assert Path("local/locked/file").read_bytes() == b"edited"
    call("sync.get", folder, "local", trash_days=0)
    assert Path("local/locked/file").read_bytes() == b"new"
