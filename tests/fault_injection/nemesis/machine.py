"""Host resources that a run needs besides processes: a unique id, small disks, and external programs.

Every resource has the run's id (six hexadecimal digits) in its name, so that a later run can find leftovers. Each run
has a directory, such as ``/run/raftfs-nemesis/ID``, with its mounts and a lock that its process holds while alive.
"""

import contextlib
import fcntl
import os
import re
import secrets
import shutil
import subprocess
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from raftfs.common.disk.flocks import is_locked
from raftfs.errors import RaftfsError

PROGRAM_S_MAX: Final = 20.0
DISK_BYTES: Final = 1024 * 1024 * 1024
_FULL_DISK_SLACK_BYTES: Final = 16 * 1024  # the minimum free space of a "full" disk
_FILL_ATTEMPTS: Final = 12
_FAKETIME_LIBRARY: Final = "faketime/libfaketimeMT.so.1"


@dataclass(frozen=True)
class ResourceNaming:
    """Names a test tool's resources: the parent directory of its runs, and the prefix of its network namespaces."""

    root: Path
    prefix: str


NEMESIS_SCOPE: Final = ResourceNaming(Path("/run/raftfs-nemesis"), "rfn")


class CannotRun(RaftfsError):
    """This machine or user does not meet a requirement of the nemesis."""

    code = "cannot_run"
    title = "The nemesis cannot run here"


def run_program(*command: str, text: str | None = None, check: bool = True) -> str:
    """Run a program and return its output. Raise CannotRun with its error message if it fails or hangs."""
    try:
        result = subprocess.run(command, input=text, capture_output=True, text=True, timeout=PROGRAM_S_MAX, check=False)
    except (OSError, subprocess.TimeoutExpired) as error:
        raise CannotRun(f"{' '.join(command)}: {error}") from error
    if check and result.returncode:
        raise CannotRun(f"{' '.join(command)}: {result.stderr.strip() or f'exit code {result.returncode}'}")
    return result.stdout


def check_prerequisites() -> None:
    """Raise CannotRun, with a hint, if the user is not root or a required program is missing."""
    if os.geteuid() != 0:
        raise CannotRun("network namespaces need root: run it with sudo")
    missing = [program for program in ("ip", "nft", "ss", "tc", "mount", "nsenter") if shutil.which(program) is None]
    if missing:
        raise CannotRun(
            f"no {' and no '.join(missing)} here; on Debian: apt install iproute2 nftables mount util-linux"
        )
    find_libfaketime()


def find_libfaketime() -> Path:
    for folder in ("/usr/lib", "/usr/lib64", "/usr/local/lib"):
        for pattern in (_FAKETIME_LIBRARY, f"*/{_FAKETIME_LIBRARY}"):
            if found := sorted(Path(folder).glob(pattern)):
                return found[0]
    raise CannotRun("no libfaketime here; on Debian: apt install faketime")


class RunIdReservation:
    """Reserves a unique run id and its directory, until ``release`` or the end of this process."""

    def __init__(self, scope: ResourceNaming = NEMESIS_SCOPE) -> None:
        self.run_id = secrets.token_hex(3)
        self.directory = scope.root / self.run_id
        self.directory.mkdir(parents=True)
        self._lock = os.open(self.directory / "lock", os.O_CREAT | os.O_RDWR, 0o600)
        fcntl.flock(self._lock, fcntl.LOCK_EX)

    def release(self) -> None:
        if self._lock >= 0:
            os.close(self._lock)
            self._lock = -1


class TmpfsDisk:
    """A small in-memory file system for the data of one node."""

    def __init__(self, mountpoint: Path) -> None:
        self.mountpoint, self._capacity = mountpoint, DISK_BYTES
        mountpoint.mkdir(parents=True)
        run_program(
            "mount", "-t", "tmpfs", "-o", f"size={DISK_BYTES},mode=700", f"{NEMESIS_SCOPE.prefix}-disk", str(mountpoint)
        )

    def exhaust_free_space(self) -> None:
        """Shrink the file system to its current content, which leaves no free space and needs no extra memory."""
        for number in range(_FILL_ATTEMPTS):
            with contextlib.suppress(CannotRun):  # the node has written more meanwhile
                return self._resize(min(self._used_bytes() + (_FULL_DISK_SLACK_BYTES << number), self._capacity))
        raise CannotRun(f"the disk {self.mountpoint} could not be filled")

    def restore_free_space(self) -> None:
        self._resize(self._capacity)

    def limit_free_space(self, free_bytes: int | None) -> None:
        """Shrink the disk so that it has ``free_bytes`` left. None restores its original size."""
        self._capacity = DISK_BYTES if free_bytes is None else min(self._used_bytes() + free_bytes, DISK_BYTES)
        self.restore_free_space()

    def _used_bytes(self) -> int:
        found = os.statvfs(self.mountpoint)
        return (found.f_blocks - found.f_bfree) * found.f_frsize

    def _resize(self, size: int) -> None:
        run_program("mount", "-o", f"remount,size={size}", str(self.mountpoint))


def wipe_disk(mountpoint: Path) -> None:
    """Delete all files. No process may be using the disk."""
    for one in mountpoint.iterdir():
        shutil.rmtree(one) if one.is_dir() else one.unlink()


def clean_up(run_id: str | None = None, scope: ResourceNaming = NEMESIS_SCOPE) -> list[str]:
    """Remove the processes, mounts and namespaces of ``run_id`` (default: all dead runs). Return the runs' ids."""
    found = {run_id} if run_id else _list_run_ids(scope)
    dead = [one for one in sorted(found) if run_id or not is_run_alive(one, scope)]
    for one in dead:
        for name in _list_namespaces(one, scope):
            for pid in run_program("ip", "netns", "pids", name, check=False).split():
                _kill_process(int(pid))
        for mount in _list_mounts(one, scope):
            run_program("umount", "--lazy", mount, check=False)
        for name in _list_namespaces(one, scope):
            run_program("ip", "netns", "del", name, check=False)
        shutil.rmtree(scope.root / one, ignore_errors=True)
    return dead


def _list_run_ids(scope: ResourceNaming) -> set[str]:
    names = run_program("ip", "netns", "list", check=False).split()
    runs = {match[1] for name in names if (match := re.fullmatch(rf"{scope.prefix}-([0-9a-f]{{6}})-\w+", name))}
    return runs | ({folder.name for folder in scope.root.iterdir()} if scope.root.exists() else set())


def _list_namespaces(run_id: str, scope: ResourceNaming) -> Sequence[str]:
    names = run_program("ip", "netns", "list", check=False).split()
    return [name for name in names if name.startswith(f"{scope.prefix}-{run_id}-")]


def _list_mounts(run_id: str, scope: ResourceNaming) -> Sequence[str]:
    mounts = [line.split()[1] for line in Path("/proc/mounts").read_text().splitlines()]
    return [mount for mount in mounts if mount.startswith(f"{scope.root}/{run_id}/")]


def is_run_alive(run_id: str, scope: ResourceNaming = NEMESIS_SCOPE) -> bool:
    return is_locked(scope.root / run_id / "lock")


def _kill_process(pid: int) -> None:
    try:
        os.kill(pid, 9)
    except ProcessLookupError:
        return
