"""Mounting and unmounting a directory with ``fusermount3`` of libfuse, which works for every user.

A mount stays when its process dies, and every call there fails with ENOTCONN until it is unmounted or mounted again. If
it ended with the process, programs would silently use the underlying local directory. Therefore the ``auto_unmount``
option of ``fusermount3`` is not used.
"""

from __future__ import annotations

import errno
import logging
import os
import shutil
import socket
import subprocess
import tempfile
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

from raftfs.errors import ConfigError
from raftfs.mount.kernel.helper_process import Guard
from raftfs.mount.kernel.mount_replacement import move_beneath

log = logging.getLogger(__name__)

_HELPER: Final = "fusermount3"
_TYPE: Final = "fuse.raftfs"


def helper() -> str:
    """Return the path of ``fusermount3``. Raises ConfigError if this machine cannot mount."""
    if not Path("/dev/fuse").exists():
        raise ConfigError("/dev/fuse does not exist: load the kernel module with `modprobe fuse`")
    found = shutil.which(_HELPER)
    if found is None:
        raise ConfigError(f"{_HELPER} is missing: install the package fuse3")
    return found


class Device:
    """The connection to the kernel while a directory is mounted. ``descriptor``: the open file of /dev/fuse."""

    def __init__(self, directory: Path, options: Sequence[str]) -> None:
        """Mount the directory. A mount there whose process has died is replaced. Raises ConfigError with the reason
        that fusermount3 gives."""
        self.directory = directory
        beneath, place = None, os.path.realpath(directory)  # later, this would need answers of this very process
        while beneath is None and _is_dead(place):
            log.warning("%s is a stale mount of a process that has died: remounting it", directory)
            beneath = _mount_beneath(directory, options) if os.geteuid() == 0 else None
            if (reason := _unmount(directory)) is not None:
                raise ConfigError(f"cannot remount {directory}: {reason}")
        self.descriptor = _mount(directory, options) if beneath is None else beneath
        os.set_blocking(self.descriptor, False)
        self._is_mounted = True
        self.guard = Guard(directory, _mounted_at(place)[1])

    def unmount(self) -> None:
        """Unmount the directory. Programs keep the files that they have open there until they close them."""
        self.guard.close()
        _unmount(self.directory)
        self._is_mounted = False

    def was_unmounted(self) -> None:
        """Note that the directory is not mounted any more, so that ``close`` does not unmount what another process may
        have mounted there since."""
        self.guard.close()
        self._is_mounted = False

    def close(self) -> None:
        """End the connection. The kernel answers all requests that still wait with an error."""
        if self._is_mounted:
            self.unmount()
        os.close(self.descriptor)


def _mount(directory: Path, options: Sequence[str]) -> int:
    """Mount a directory and return the descriptor of /dev/fuse. Raises ConfigError."""
    ours, theirs = socket.socketpair()
    with ours, theirs:
        done = subprocess.run(
            [helper(), "-o", ",".join(options), "--", str(directory)],
            env=os.environ | {"_FUSE_COMMFD": str(theirs.fileno())}, pass_fds=[theirs.fileno()],
            stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, check=False,
        )  # fmt: skip
        if done.returncode:
            missing = "the directory does not exist: create it with `mkdir`"
            reason = _reason(done.stderr) if os.path.lexists(directory) else missing
            raise ConfigError(f"cannot mount {directory}: {reason}")
        _, (descriptor,), _, _ = socket.recv_fds(ours, 1, 1)
    return descriptor


def _mount_beneath(directory: Path, options: Sequence[str]) -> int | None:
    """Mount beneath a dead mount, so that no program gets into the local directory meanwhile. Returns the descriptor of
    /dev/fuse; None if this system cannot do that."""
    aside = Path(tempfile.mkdtemp(prefix="raftfs-mount-"))
    try:
        descriptor = _mount(aside, options)
        try:
            move_beneath(aside, directory)
        except OSError as error:
            log.info("the directory will be unmounted briefly while the stale mount is replaced: %s", error)
            os.close(descriptor)
            return None
        finally:
            _unmount(aside)
        return descriptor
    finally:
        with suppress(OSError):
            aside.rmdir()  # never with its content: if the store is still mounted there, that would delete its files


def _unmount(directory: Path) -> str | None:
    """Unmount a directory. Returns the reason if that failed, else None."""
    done = subprocess.run([helper(), "-u", "-z", "--", str(directory)], capture_output=True, check=False)
    return _reason(done.stderr) if done.returncode else None


def _reason(said: bytes) -> str:
    """Return the reason for a failure in the output of fusermount3."""
    return said.decode(errors="replace").strip().removeprefix(f"{_HELPER}: ") or f"{_HELPER} reported no reason"


def _is_dead(place: str) -> bool:
    """Return True if a mount of raftfs is there whose process has died."""
    if _mounted_at(place)[0] != _TYPE:
        return False
    try:
        os.statvfs(place)  # the kernel always asks the mount's process for this
    except OSError as error:
        return error.errno == errno.ENOTCONN
    return False


def _mounted_at(place: str) -> tuple[str, int]:
    """Return the type and the minor device number of the file system that is mounted at a real path: of several, the
    one on top."""
    found, wanted = ("", 0), os.fsencode(place)
    for line in Path("/proc/self/mountinfo").read_bytes().splitlines():
        before, _, behind = line.partition(b" - ")
        _, _, device, _, at, *_ = before.split()
        if at.decode("unicode_escape").encode("latin-1") == wanted:
            found = behind.split()[0].decode(), int(device.partition(b":")[2])
    return found
