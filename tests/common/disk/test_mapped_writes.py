"""Writes through a shared mapping on a full Btrfs, which reports them with SIGBUS."""

import signal
import subprocess
import sys
import textwrap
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

# An application that repairs the faults in its own mapped file.
HOST = """
import ctypes, mmap, pathlib, sys, tempfile
from raftfs.common.disk.mapped_writes import _HandlerFunction, _SignalAction, _SignalInfo, _sigaction
from raftfs.common.disk.mapped_writes import guard_mapped_writes
from raftfs.common.disk.space import Space

space = Space(pathlib.Path(sys.argv[1]))
file = tempfile.TemporaryFile()
file.truncate(4096)
memory = mmap.mmap(file.fileno(), 0)
address = ctypes.addressof(ctypes.c_char.from_buffer(memory))
faults = []

@_HandlerFunction
def repair(number, info, context):
    faults.append(_SignalInfo.from_address(info).address)
    file.truncate(4096)

own = _SignalAction(handler=ctypes.cast(repair, ctypes.c_void_p), flags=4)

def fault():
    file.truncate(0)
    ctypes.memset(address, 1, 1)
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


@pytest.mark.parametrize("cause", ["truncation", "kill"])
def test_other_bus_errors_stay_fatal_and_leave_the_reserve(disk: Path, cause: str) -> None:
    Space(disk, RESERVE_PIECE_BYTES).measure()
    with mapped_writer(disk, "node") as writer:
        if cause == "truncation":
            (disk / "mapped file").write_bytes(b"")
        else:
            writer.send_signal(signal.SIGBUS)
        writer.communicate()
    assert writer.returncode == -signal.SIGBUS
    assert (disk / "reserve").stat().st_size == RESERVE_PIECE_BYTES


def run_host(directory: Path, steps: str) -> None:
    script = HOST + textwrap.dedent(steps)
    subprocess.run([sys.executable, "-c", script, str(directory)], check=True, timeout=120)


def test_handler_of_the_host_gets_its_faults_and_outlasts_the_guard(disk: Path) -> None:
    run_host(
        disk,
        """
        default = _sigaction(None)
        _sigaction(own)
        with guard_mapped_writes(space):
            guarding = _sigaction(None).handler
            fault()
            assert _sigaction(None).handler == guarding != own.handler
        assert _sigaction(None).handler == own.handler

        _sigaction(default)
        with guard_mapped_writes(space):
            _sigaction(own)
        fault()
        assert faults == [address, address]
        """,
    )


def test_other_file_systems_get_no_handler(tmp_path: Path) -> None:
    with small_disk(tmp_path, MIB):
        run_host(tmp_path, "with guard_mapped_writes(space): assert _sigaction(None).handler is None")
