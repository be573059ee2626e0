"""Durable creation of directories, and process termination after a failed fsync."""

import errno
import os
import shutil
import sqlite3
import subprocess
import sys
from contextlib import closing
from pathlib import Path
from typing import NoReturn

import pytest

from raftfs.common.disk import fsync
from raftfs.config import MemberConfig, NodeConfig
from raftfs.errors import CorruptData
from raftfs.server.node import Node
from raftfs.server.state.storage.schema import open_reader, translate_error_or_abort
from raftfs.testing.ports import free_ports
from tests.fault_injection.in_memory.fakes import WatchedKernel
from tests.support.clusters import SMALL_RESERVE_BYTES
from tests.support.host_resources import MIB, skip_unsupported
from tests.support.small_disks import small_disk


def recording_kernel(seen: list[tuple[str, Path]]) -> WatchedKernel:
    return WatchedKernel(lambda what, path: seen.append((what, path)))


def test_parent_of_every_new_directory_is_synced(tmp_path: Path) -> None:
    seen: list[tuple[str, Path]] = []
    with fsync.simulated(recording_kernel(seen)):
        fsync.make_directory(tmp_path / "a" / "b" / "c")
        assert seen == [("directory", tmp_path), ("directory", tmp_path / "a"), ("directory", tmp_path / "a" / "b")]
        fsync.make_directory(tmp_path / "a" / "b")
    assert seen[-1] == ("directory", tmp_path / "a"), "whoever made it may have died before"
    with pytest.raises(OSError):
        fsync.make_directory(Path("/proc/raftfs"))


MAKE_DIRECTORY = """
import os, pathlib, sys
from raftfs.common.disk import fsync
os.setuid(int(sys.argv[1]))
fsync.make_directory(pathlib.Path("data"))
fsync.make_directory(pathlib.Path("data/journal"))
"""


def test_directory_can_be_a_mount_point_on_a_read_only_image(tmp_path: Path) -> None:
    if os.geteuid() != 0 or shutil.which("mksquashfs") is None:
        skip_unsupported("a read-only root; that needs root and mksquashfs")
    root = tmp_path / "root"
    (root / "data").mkdir(parents=True)
    subprocess.run(["mksquashfs", root, tmp_path / "image", "-quiet"], check=True, capture_output=True)
    if subprocess.run(["mount", "-o", "loop,ro", tmp_path / "image", root], check=False).returncode:
        skip_unsupported("a read-only root; SquashFS cannot be mounted")
    try:
        with small_disk(root / "data", MIB):
            subprocess.run([sys.executable, "-c", MAKE_DIRECTORY, "0"], cwd=root, check=True)
            assert (root / "data" / "journal").is_dir()
    finally:
        subprocess.run(["umount", root], check=True)


@pytest.mark.parametrize(("mode", "exists"), [(0o711, True), (0o733, False)])
def test_parent_need_not_be_readable(tmp_path: Path, mode: int, exists: bool) -> None:
    if os.geteuid() != 0:
        skip_unsupported("the directory of another user; that needs root")
    nobody = 65534
    if exists:
        (tmp_path / "data").mkdir()
        os.chown(tmp_path / "data", nobody, nobody)
    tmp_path.chmod(mode)
    subprocess.run([sys.executable, "-c", MAKE_DIRECTORY, str(nobody)], cwd=tmp_path, check=True)
    assert (tmp_path / "data" / "journal").is_dir()


async def test_node_creates_its_data_directory_durably(tmp_path: Path) -> None:
    """If the directory's name were not synced, a power failure could remove it with everything that was synced in
    it."""
    seen: list[tuple[str, Path]] = []
    http, peer = free_ports(2)
    members = [MemberConfig(id="n1", peer=f"127.0.0.1:{peer}", url=f"http://127.0.0.1:{http}")]
    config = NodeConfig(
        id="n1", cluster_id="test", data_dir=tmp_path / "new" / "n1", reserve_bytes=SMALL_RESERVE_BYTES, members=members
    )
    with fsync.simulated(recording_kernel(seen)):
        async with Node(config):
            pass
    assert seen[:2] == [("directory", tmp_path), ("directory", tmp_path / "new")]
    term = seen.index(("replace", config.data_dir / "journal" / "term"))
    assert term < seen.index(("replace", config.data_dir / "node.json")), "who has a name has a file for its votes"


def test_failed_fsync_terminates_the_process_with_a_distinct_exit_code() -> None:
    """A pipe cannot be synced. ``tests/system/faults/test_failed_fsync.py`` does the same to a node."""
    code = (
        "import os; from raftfs.common.disk import fsync\n"
        "fsync.sync_data(os.pipe()[1], 'journal/1.segment'); print('went on')"
    )
    environment = {**os.environ, "PYTHONPATH": ":".join(sys.path)}
    done = subprocess.run([sys.executable, "-c", code], env=environment, capture_output=True, text=True, check=False)
    assert (done.returncode, done.stdout) == (fsync.FSYNC_FAILED_EXIT, "")
    assert "fsync of journal/1.segment failed: [Errno 22]" in done.stderr


class ProcessExited(BaseException):
    """Stands in for the termination of the process."""


class RaisingKernel(fsync.Kernel):
    def exit_process(self, message: str) -> NoReturn:
        raise ProcessExited(message)


@pytest.mark.parametrize(
    "code", [sqlite3.SQLITE_IOERR_FSYNC, sqlite3.SQLITE_IOERR_DIR_FSYNC, sqlite3.SQLITE_IOERR_WRITE]
)
def test_write_or_fsync_failure_in_sqlite_terminates_the_process(code: int, tmp_path: Path) -> None:
    error = sqlite3.OperationalError("disk I/O error")
    error.sqlite_errorcode = code
    with fsync.simulated(RaisingKernel()), pytest.raises(ProcessExited, match=r"state\.db failed: disk"):
        translate_error_or_abort(tmp_path / "state.db", error)
    assert not list(tmp_path.iterdir())


@pytest.mark.parametrize(
    "code",
    [sqlite3.SQLITE_IOERR_SHMOPEN, sqlite3.SQLITE_IOERR_TRUNCATE, sqlite3.SQLITE_IOERR],
)
def test_other_io_error_in_sqlite_is_reported_as_a_disk_failure(code: int, tmp_path: Path) -> None:
    error = sqlite3.OperationalError("disk I/O error")
    error.sqlite_errorcode = code
    translated = translate_error_or_abort(tmp_path / "state.db", error)
    assert isinstance(translated, OSError)
    assert (translated.errno, translated.filename) == (errno.EIO, str(tmp_path / "state.db"))
    assert not list(tmp_path.iterdir())


def test_failed_read_in_sqlite_is_corruption(tmp_path: Path) -> None:
    error = sqlite3.OperationalError("disk I/O error")
    error.sqlite_errorcode = sqlite3.SQLITE_IOERR_READ
    assert isinstance(translate_error_or_abort(tmp_path / "state.db", error), CorruptData)


@pytest.mark.parametrize("query", ["SELECT * FROM absent", "SELECT absent FROM sqlite_master"])
def test_missing_table_or_column_is_corruption(query: str, tmp_path: Path) -> None:
    """SQLite has no error codes for these, so its wording is the only signal."""
    with closing(sqlite3.connect(":memory:")) as db, pytest.raises(sqlite3.OperationalError) as caught:
        db.execute(query)
    assert isinstance(translate_error_or_abort(tmp_path / "state.db", caught.value), CorruptData)


def test_database_that_cannot_be_opened_is_reported_with_the_reason(tmp_path: Path) -> None:
    (tmp_path / "file").touch()
    with pytest.raises(NotADirectoryError, match=r"file/state\.db"):
        open_reader(tmp_path / "file" / "state.db")


def test_failed_write_terminates_the_process_but_a_full_disk_does_not() -> None:
    for number in (errno.EIO, errno.EROFS):
        with fsync.simulated(RaisingKernel()), pytest.raises(ProcessExited, match=r"writing journal/1\.segment failed"):
            fail_write("journal/1.segment", number)
    with fsync.simulated(RaisingKernel()), pytest.raises(OSError, match="No space left"):
        fail_write("journal/1.segment", errno.ENOSPC)


def fail_write(name: str, number: int) -> None:
    with fsync.guard_write(name):
        raise OSError(number, os.strerror(number))
