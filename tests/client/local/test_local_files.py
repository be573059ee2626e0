"""Transfers from and to special or changing local files: pipes, devices, symbolic links and growing logs."""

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
from raftfs.client.http.body import PathBody, make_body, open_local_body
from raftfs.client.http.uploading.upload_records import find_or_create_upload
from raftfs.client.local.files import DownloadTargetOpener
from raftfs.client.progress import Progress
from raftfs.limits import CLIENT_BLOCK_BYTES
from tests.support.repository import ROOT

BIG = os.urandom(3_500_000)


def start_pipe_writer(pipe: Path, data: bytes) -> threading.Thread:
    """Create a named pipe, and start a thread that writes ``data`` to it."""
    os.mkfifo(pipe)
    thread = threading.Thread(target=pipe.write_bytes, args=(data,))
    thread.start()
    return thread


def write_all(descriptor: int, data: bytes) -> None:
    with open(descriptor, "wb") as file:
        file.write(data)


@pytest.mark.parametrize("size", [6, 3_500_000])
async def test_upload_reads_pipes_and_proc_files_to_eof(
    fs: AsyncClient, folder: str, tmp_path: Path, size: int
) -> None:
    thread = start_pipe_writer(tmp_path / "pipe", BIG[:size])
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
    thread = start_pipe_writer(tmp_path / "another", BIG[:size])
    async with fs.transaction() as tx:
        tx.put(tmp_path / "another", f"{folder}/together")
        tx.put("/proc/version", f"{folder}/version")
    thread.join()
    assert await fs.read(f"{folder}/together") == BIG[:size]
    assert await fs.read(f"{folder}/version") == Path("/proc/version").read_bytes()


@pytest.mark.parametrize("path", ["/proc/version", "/sys/kernel/mm/transparent_hugepage/enabled"])
def test_upload_ignores_the_reported_size_of_proc_and_sys_files(blocking: Client, folder: str, path: str) -> None:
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


async def test_large_proc_file_that_reports_size_zero_is_read_completely(tmp_path: Path) -> None:
    symbols = Path("/proc/kallsyms")
    if not symbols.exists():
        pytest.skip("this kernel has no such file")
    expected = symbols.read_bytes()
    assert b"".join([block async for block in open_local_body(symbols).chunks()]) == expected
    with io.FileIO(symbols) as file:
        assert b"".join([block async for block in make_body(file).chunks()]) == expected


class InitiallyEmptyPipe(io.FileIO):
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


def test_empty_read_from_a_non_blocking_pipe_is_not_treated_as_eof(blocking: Client, folder: str) -> None:
    with InitiallyEmptyPipe() as file:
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
async def test_file_modified_during_upload_is_stored_consistently_or_rejected(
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


async def test_last_block_is_trickled_while_a_large_modified_file_is_rechecked(tmp_path: Path) -> None:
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


async def test_upload_from_another_process_is_resumed_only_if_the_file_is_unchanged(tmp_path: Path) -> None:
    local = tmp_path / "log"
    local.write_bytes(BIG)
    body = PathBody(local)
    assert b"".join([block async for block in body.iter_data_from_offset(2_000_000)]) == BIG[2_000_000:]
    grow(local)
    with pytest.raises(errors.InvalidRequest, match="modified during the upload"):
        assert [block async for block in body.iter_data_from_offset(2_000_000)] == []
    assert find_or_create_upload(body, "/f") is None, "the next process would resume it with other contents"
    body.close()


# Download targets


async def test_download_writes_through_a_symlink_and_preserves_it(fs: AsyncClient, folder: str, tmp_path: Path) -> None:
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
async def test_download_writes_into_pipes_and_devices_without_replacing_them(
    fs: AsyncClient, folder: str, tmp_path: Path, size: int
) -> None:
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


async def test_download_to_an_open_descriptor_appends_without_truncating(
    fs: AsyncClient, folder: str, tmp_path: Path
) -> None:
    """As with ``get /f /dev/stdout >> log``."""
    await fs.write(f"{folder}/f", b"new", parents=True)
    log = os.open(tmp_path / "log", os.O_WRONLY | os.O_CREAT | os.O_APPEND)
    os.write(log, b"old ")
    await fs.get(f"{folder}/f", f"/proc/self/fd/{log}")
    os.write(log, b" more")
    os.close(log)
    assert (tmp_path / "log").read_bytes() == b"old new more"


async def test_download_preserves_the_mode_owner_and_xattrs_of_a_private_file(
    fs: AsyncClient, folder: str, tmp_path: Path
) -> None:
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


MOUNT_SCRIPT = """
set -e
mount --bind real mounted
mkdir closed
touch closed/mounted
mount --bind closed closed
mount -o remount,ro,bind closed
mount --bind another closed/mounted
"$@"
"""
DOWNLOAD_SCRIPT = """
import sys, raftfs
with raftfs.connect(sys.argv[1]) as fs:
    for local in ("mounted", "closed/mounted"):
        fs.get(sys.argv[2], local)
        try:
            fs.get(sys.argv[2], local, progress=lambda now: 1 / 0)
        except ZeroDivisionError:
            pass
"""


def test_download_overwrites_a_bind_mounted_file(
    blocking: Client, server_url: str, folder: str, tmp_path: Path
) -> None:
    """Such files are common in containers."""
    unshare = ["unshare", "--user", "--map-root-user", "--mount"]
    if subprocess.run([*unshare, "true"], capture_output=True, check=False).returncode != 0:
        pytest.skip("no mounts can be made here")
    blocking.write(f"{folder}/f", b"new", parents=True)
    for name in ("real", "another", "mounted"):
        (tmp_path / name).write_bytes(b"old and longer")
    subprocess.run(
        [*unshare, "sh", "-c", MOUNT_SCRIPT, "sh", sys.executable, "-c", DOWNLOAD_SCRIPT, server_url, f"{folder}/f"],
        cwd=tmp_path,
        env=os.environ | {"PYTHONPATH": str(ROOT)},
        check=True,
    )
    assert [(tmp_path / name).read_bytes() for name in ("real", "another")] == [b"new", b"new"]
    assert sorted(os.listdir(tmp_path)) == ["another", "closed", "mounted", "real"]


def test_discarded_target_opener_leaves_no_temporary_file(tmp_path: Path) -> None:
    """The order must not matter: a worker thread may open the file just after the download is cancelled."""
    for before in (True, False):
        opener = DownloadTargetOpener(tmp_path / "f")
        if before:
            opener.discard()
        opener.open_target()
        opener.discard()
        assert list(tmp_path.iterdir()) == []
