"""Transfers from and to special or changing local files: pipes, devices, symbolic links and growing logs."""

from __future__ import annotations

import asyncio
import io
import os
import stat as stat_flags
import subprocess
import sys
import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path

import pytest

from raftfs import AsyncClient, Client, errors
from raftfs.client.http.body import PathBody, local_body, make_body
from raftfs.client.http.resume import find
from raftfs.client.local.files import TargetOpener
from raftfs.client.progress import Progress
from raftfs.limits import CLIENT_BLOCK_BYTES
from tests.support.repository import ROOT

BIG = os.urandom(3_500_000)


def feeding(pipe: Path, data: bytes) -> threading.Thread:
    """Create a named pipe, and start a thread that writes ``data`` to it."""
    os.mkfifo(pipe)
    thread = threading.Thread(target=pipe.write_bytes, args=(data,))
    thread.start()
    return thread


def write_all(descriptor: int, data: bytes) -> None:
    with open(descriptor, "wb") as file:
        file.write(data)


@pytest.mark.parametrize("size", [6, 3_500_000])
async def test_what_is_no_plain_file_is_read_to_its_end(
    fs: AsyncClient, folder: str, tmp_path: Path, size: int
) -> None:
    thread = feeding(tmp_path / "pipe", BIG[:size])
    assert (await fs.put(tmp_path / "pipe", f"{folder}/pipe", parents=True)).size == size
    thread.join()
    assert await fs.read(f"{folder}/pipe") == BIG[:size]
    reading, writing = os.pipe()
    thread = threading.Thread(target=write_all, args=(writing, BIG[:size]))
    thread.start()
    await fs.put(f"/dev/fd/{reading}", f"{folder}/substituted")
    thread.join()
    os.close(reading)
    assert await fs.read(f"{folder}/substituted") == BIG[:size]
    thread = feeding(tmp_path / "another", BIG[:size])
    async with fs.transaction() as tx:
        tx.put(tmp_path / "another", f"{folder}/together")
        tx.put("/proc/version", f"{folder}/version")
    thread.join()
    assert await fs.read(f"{folder}/together") == BIG[:size]
    assert await fs.read(f"{folder}/version") == Path("/proc/version").read_bytes()


@pytest.mark.parametrize("path", ["/proc/version", "/sys/kernel/mm/transparent_hugepage/enabled"])
def test_a_size_that_says_nothing(blocking: Client, folder: str, path: str) -> None:
    if not os.path.exists(path):
        pytest.skip("this kernel has no such file")
    expected = Path(path).read_bytes()
    blocking.put(path, f"{folder}/put", parents=True)
    with open(path, "rb") as file:
        blocking.write(f"{folder}/write", file)
    with open(path, "rb") as file:
        blocking.append(f"{folder}/append", file)
    for name in ("put", "write", "append"):
        assert blocking.read(f"{folder}/{name}") == expected, name


async def test_much_that_says_it_is_nothing(tmp_path: Path) -> None:
    symbols = Path("/proc/kallsyms")
    if not symbols.exists():
        pytest.skip("this kernel has no such file")
    expected = symbols.read_bytes()
    assert b"".join([block async for block in local_body(symbols).chunks()]) == expected
    with io.FileIO(symbols) as file:
        assert b"".join([block async for block in make_body(file).chunks()]) == expected


class NothingYet(io.FileIO):
    """A non-blocking pipe that receives its data only after the first read."""

    def __init__(self) -> None:
        reading, self.writing = os.pipe()
        os.set_blocking(reading, False)
        super().__init__(reading)

    def read(self, size: int | None = -1, /) -> bytes:
        block = super().read(size)
        if block is None:
            write_all(self.writing, b"late")
        return block


def test_nothing_yet_is_not_the_end(blocking: Client, folder: str) -> None:
    with NothingYet() as file:
        blocking.put(file, f"{folder}/f", parents=True)
    assert blocking.read(f"{folder}/f") == b"late"


def grow(path: Path) -> None:
    with path.open("ab") as file:
        file.write(b"more")


def shrink(path: Path) -> None:
    os.truncate(path, 1_000_000)


def change(path: Path) -> None:
    with path.open("r+b") as file:
        file.write(BIG[::-1] + b"more")


def replace(path: Path) -> None:
    path.with_name("new").write_bytes(BIG[::-1])
    path.with_name("new").replace(path)


@pytest.mark.parametrize(
    ("happens", "is_sent"), [(grow, True), (os.utime, True), (replace, True), (shrink, False), (change, False)]
)
async def test_a_file_that_changes_meanwhile(
    fs: AsyncClient, folder: str, tmp_path: Path, happens: Callable[[Path], None], is_sent: bool
) -> None:
    """The store gets the file's content as of one instant, or nothing."""
    local = tmp_path / "log"
    local.write_bytes(BIG)
    reports: list[Progress] = []

    def report(now: Progress) -> None:
        reports.append(now)
        if len(reports) == 1:
            happens(local)

    sending = fs.put(local, f"{folder}/log", parents=True, progress=report)
    if is_sent:
        assert (await sending).size == len(BIG)
        assert await fs.read(f"{folder}/log") == BIG
    else:
        with pytest.raises(errors.InvalidRequest, match="modified during the upload"):
            await sending
        assert not await fs.exists(f"{folder}/log")


async def test_the_last_block_comes_bit_by_bit_while_a_large_file_is_compared(tmp_path: Path) -> None:
    """The server aborts a request whose body stalls for too long."""
    local = tmp_path / "log"
    local.touch()
    os.truncate(local, size := 130 * 1024 * 1024)
    body = PathBody(local)
    blocks = body.chunks()
    sizes = [len(await anext(blocks))]
    grow(local)
    sizes += [len(block) async for block in blocks]
    assert sizes == [CLIENT_BLOCK_BYTES] * 129 + [1, 1, CLIENT_BLOCK_BYTES - 2]
    assert sum(sizes) == size
    body.close()


async def test_what_another_process_sent_is_only_gone_on_with_if_nothing_changed(tmp_path: Path) -> None:
    local = tmp_path / "log"
    local.write_bytes(BIG)
    body = PathBody(local)
    assert b"".join([block async for block in body.since(2_000_000)]) == BIG[2_000_000:]
    grow(local)
    with pytest.raises(errors.InvalidRequest, match="modified during the upload"):
        assert [block async for block in body.since(2_000_000)] == []
    with find(body, "/f") as upload:
        assert upload.record is None, "the next process would take what is there now for what was begun"
    body.close()


# Download targets


async def test_a_link_stays_and_what_it_leads_to_is_written(fs: AsyncClient, folder: str, tmp_path: Path) -> None:
    await fs.write(f"{folder}/f", b"new", parents=True)
    await fs.write(f"{folder}/g", b"")  # small files of a tree are downloaded in a batch
    (tmp_path / "there").mkdir()
    (tmp_path / "there" / "real").write_bytes(b"old")
    (tmp_path / "link").symlink_to("there/real")
    (tmp_path / "f").symlink_to("there/made")
    await fs.get(f"{folder}/f", tmp_path / "link")
    await fs.get_tree(folder, tmp_path)
    assert (tmp_path / "link").is_symlink()
    assert (tmp_path / "f").is_symlink()
    assert {path.name: path.read_bytes() for path in (tmp_path / "there").iterdir()} == {"real": b"new", "made": b"new"}


@pytest.mark.parametrize("size", [3, 3_500_000])
async def test_what_is_no_plain_file_gets_the_bytes(fs: AsyncClient, folder: str, tmp_path: Path, size: int) -> None:
    await fs.write(f"{folder}/pipe", BIG[:size], parents=True)
    await fs.write(f"{folder}/plain", b"")
    os.mkfifo(tmp_path / "pipe")
    with ThreadPoolExecutor(1) as pool:
        for fetching in (fs.get(f"{folder}/pipe", tmp_path / "pipe"), fs.get_tree(folder, tmp_path)):
            reading = pool.submit((tmp_path / "pipe").read_bytes)
            await fetching
            assert await asyncio.wrap_future(reading) == BIG[:size]
    assert (tmp_path / "pipe").is_fifo()
    await fs.get(f"{folder}/pipe", "/dev/null")
    assert Path("/dev/null").is_char_device()


async def test_an_open_file_is_gone_on_with(fs: AsyncClient, folder: str, tmp_path: Path) -> None:
    """As with ``get /f /dev/stdout >> log``."""
    await fs.write(f"{folder}/f", b"new", parents=True)
    log = os.open(tmp_path / "log", os.O_WRONLY | os.O_CREAT | os.O_APPEND)
    os.write(log, b"old ")
    await fs.get(f"{folder}/f", f"/proc/self/fd/{log}")
    os.write(log, b" more")
    os.close(log)
    assert (tmp_path / "log").read_bytes() == b"old new more"


async def test_a_private_file_stays_private(fs: AsyncClient, folder: str, tmp_path: Path) -> None:
    await fs.write(f"{folder}/f", b"new", parents=True)
    key = tmp_path / "key"
    key.write_bytes(b"old")
    key.chmod(0o600)
    if os.getuid() == 0:
        os.chown(key, 12, 34)
    with suppress(OSError):  # not every file system supports extended attributes
        os.setxattr(key, "user.from", b"here")
    before, attributes = key.stat(), os.listxattr(key)
    seen: list[int] = []
    await fs.get(f"{folder}/f", key, progress=lambda _: seen.extend(part.stat().st_mode for part in tmp_path.iterdir()))
    after = key.stat()
    assert key.read_bytes() == b"new"
    assert (after.st_mode, after.st_uid, after.st_gid) == (before.st_mode, before.st_uid, before.st_gid)
    assert os.listxattr(key) == attributes
    assert {stat_flags.S_IMODE(mode) for mode in seen} == {0o600}, "nor may others read it on its way"


MOUNTED = """
set -e
mount --bind real mounted
mkdir closed
touch closed/mounted
mount --bind closed closed
mount -o remount,ro,bind closed
mount --bind another closed/mounted
"$@"
"""
FETCH = """
import sys, raftfs
with raftfs.connect(sys.argv[1]) as fs:
    for local in ("mounted", "closed/mounted"):
        fs.get(sys.argv[2], local)
        try:
            fs.get(sys.argv[2], local, progress=lambda now: 1 / 0)
        except ZeroDivisionError:
            pass
"""


def test_a_file_that_is_a_mount_of_its_own(blocking: Client, server_url: str, folder: str, tmp_path: Path) -> None:
    """Such files are common in containers."""
    apart = ["unshare", "--user", "--map-root-user", "--mount"]
    if subprocess.run([*apart, "true"], capture_output=True, check=False).returncode != 0:
        pytest.skip("no mounts can be made here")
    blocking.write(f"{folder}/f", b"new", parents=True)
    for name in ("real", "another", "mounted"):
        (tmp_path / name).write_bytes(b"old and longer")
    subprocess.run(
        [*apart, "sh", "-c", MOUNTED, "sh", sys.executable, "-c", FETCH, server_url, f"{folder}/f"],
        cwd=tmp_path, env=os.environ | {"PYTHONPATH": str(ROOT)}, check=True,
    )  # fmt: skip
    assert [(tmp_path / name).read_bytes() for name in ("real", "another")] == [b"new", b"new"]
    assert sorted(os.listdir(tmp_path)) == ["another", "closed", "mounted", "real"]


def test_a_search_for_a_place_that_is_given_up_leaves_nothing(tmp_path: Path) -> None:
    """The order must not matter: a worker thread may open the file just after the download is cancelled."""
    for before in (True, False):
        opener = TargetOpener(tmp_path / "f")
        if before:
            opener.discard()
        opener.run()
        opener.discard()
        assert list(tmp_path.iterdir()) == []
