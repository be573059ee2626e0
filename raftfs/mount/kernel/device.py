"""Mounts and unmounts a directory with libfuse's ``fusermount3``, which works for any user.

When its process dies, a mount stays in place and every call fails with ENOTCONN until it is unmounted or remounted. The
``auto_unmount`` option is not used, because programs would then silently use the underlying local directory.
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
    """Return the path of ``fusermount3``. Raise ConfigError if this machine cannot mount."""
    if not Path("/dev/fuse").exists():
        raise ConfigError("/dev/fuse does not exist: load the kernel module with `modprobe fuse`")
    found = shutil.which(_HELPER)
    if found is None:
        raise ConfigError(f"{_HELPER} is missing: install the package fuse3")
    return found


class Device:
    """A mounted directory and its open /dev/fuse ``descriptor``."""

    def __init__(self, directory: Path, options: Sequence[str]) -> None:
        """Mount the directory, replacing any dead mount there. Raise ConfigError with the reason from fusermount3."""
        self.directory = directory
        beneath, place = None, os.path.realpath(directory)  # later, this would need replies from this very process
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
        """Unmount the directory lazily: files that are open there remain usable until they are closed."""
        self.guard.close()
        _unmount(self.directory)
        self._is_mounted = False

    def was_unmounted(self) -> None:
        """Record an external unmount, so that ``close`` does not unmount another process's newer mount."""
        self.guard.close()
        self._is_mounted = False

    def close(self) -> None:
        """Close the connection. The kernel fails all outstanding requests."""
        if self._is_mounted:
            self.unmount()
        os.close(self.descriptor)


def _mount(directory: Path, options: Sequence[str]) -> int:
    """Mount a directory and return the /dev/fuse descriptor, or raise ConfigError."""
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
    """Mount beneath a dead mount, so that the local directory is never exposed. Return the /dev/fuse descriptor, or
    None if the system does not support this."""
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
            aside.rmdir()  # never recursively: if the store were still mounted there, that would delete its files


def _unmount(directory: Path) -> str | None:
    """Unmount a directory. Return None on success, or the reason for the failure."""
    done = subprocess.run([helper(), "-u", "-z", "--", str(directory)], capture_output=True, check=False)
    return _reason(done.stderr) if done.returncode else None


def _reason(said: bytes) -> str:
    return said.decode(errors="replace").strip().removeprefix(f"{_HELPER}: ") or f"{_HELPER} reported no reason"


def _is_dead(place: str) -> bool:
    """Return True if ``real_path`` is a raftfs mount whose process has died."""
    if _mounted_at(place)[0] != _TYPE:
        return False
    try:
        os.statvfs(place)  # the kernel never serves this from its cache
    except OSError as error:
        return error.errno == errno.ENOTCONN
    return False


def _mounted_at(place: str) -> tuple[str, int]:
    """Return the type and minor device number of the topmost file system that is mounted at ``real_path``."""
    found, wanted = ("", 0), os.fsencode(place)
    for line in Path("/proc/self/mountinfo").read_bytes().splitlines():
        before, _, behind = line.partition(b" - ")
        _, _, device, _, at, *_ = before.split()
        if at.decode("unicode_escape").encode("latin-1") == wanted:
            found = behind.split()[0].decode(), int(device.partition(b":")[2])
    return found
