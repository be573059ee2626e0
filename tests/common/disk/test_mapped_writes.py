"""Writes through a shared mapping on a full Btrfs, which reports them with SIGBUS."""

import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from raftfs.common.disk.space import RESERVE_PIECE_BYTES, Space
from tests.support.host_resources import MIB, fill_disk
from tests.support.small_disks import settle, small_disk

WRITER = """
import contextlib, mmap, pathlib, sys
from raftfs.common.disk.mapped_writes import guard_mapped_writes
from raftfs.common.disk.space import Space
from raftfs.server.data_directory import offline_access

directory = pathlib.Path(sys.argv[1])
guards = {
    "none": contextlib.nullcontext(),
    "node": guard_mapped_writes(Space(directory), may_wait=lambda: True),
    "tool": offline_access(directory),
}
with guards[sys.argv[2]], open(directory / "mapped file", "r+b") as file, mmap.mmap(file.fileno(), 0) as memory:
    print("mapped", flush=True)
    sys.stdin.read()
    memory[:3] = b"new"
"""


@pytest.fixture
def disk(tmp_path: Path) -> Iterator[Path]:
    with small_disk(tmp_path, 40 * MIB, "btrfs"):
        yield tmp_path


@contextmanager
def mapped_writer(directory: Path, guard: str) -> Iterator[subprocess.Popen[bytes]]:
    """Start a process that maps a file, and writes to it when its input ends."""
    (directory / "mapped file").write_bytes(b"old" * 4096)
    command = [sys.executable, "-c", WRITER, str(directory), guard]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.PIPE) as writer:
        try:
            assert writer.stdout.readline() == b"mapped\n"
            yield writer
        finally:
            writer.kill()


@pytest.mark.parametrize(("guard", "status"), [("none", -signal.SIGBUS), ("node", 0), ("tool", 0)])
def test_write_takes_one_piece_of_the_reserve(disk: Path, guard: str, status: int) -> None:
    Space(disk, 3 * RESERVE_PIECE_BYTES).measure()
    with mapped_writer(disk, guard) as writer:
        settle(disk)
        fill_disk(disk)
        writer.communicate()
    assert writer.returncode == status
    if status == 0:
        assert (disk / "mapped file").read_bytes().startswith(b"newold")
        assert (disk / "reserve").stat().st_size == 2 * RESERVE_PIECE_BYTES


def test_node_without_reserve_waits_for_free_space(disk: Path) -> None:
    with mapped_writer(disk, "node") as writer:
        settle(disk)
        ballast = fill_disk(disk)
        writer.stdin.close()
        assert b"until there is free disk space" in writer.stderr.readline()
        ballast.unlink()
        assert writer.wait() == 0
    assert (disk / "mapped file").read_bytes().startswith(b"newold")


def test_tool_without_reserve_reports_the_full_disk(disk: Path) -> None:
    with mapped_writer(disk, "tool") as writer:
        settle(disk)
        fill_disk(disk)
        _, errors = writer.communicate()
    assert writer.returncode == 1
    assert b"no space left for" in errors


@pytest.mark.skipif(sys.platform != "linux", reason="the handler is only for Linux")
@pytest.mark.parametrize("cause", ["truncation", "kill"])
def test_other_bus_errors_stay_fatal_and_leave_the_reserve(tmp_path: Path, cause: str) -> None:
    Space(tmp_path, RESERVE_PIECE_BYTES).measure()
    with mapped_writer(tmp_path, "node") as writer:
        if cause == "truncation":
            (tmp_path / "mapped file").write_bytes(b"")
        else:
            writer.send_signal(signal.SIGBUS)
        writer.communicate()
    assert writer.returncode == -signal.SIGBUS
    assert (tmp_path / "reserve").stat().st_size == RESERVE_PIECE_BYTES
