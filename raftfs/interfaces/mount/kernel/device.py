"""Mounts and unmounts a directory with libfuse's ``fusermount3``, which works for any user.

When its process dies, a mount stays in place and every call fails with ENOTCONN until it is unmounted or remounted. The
``auto_unmount`` option is not used, because programs would then silently use the underlying local directory.
"""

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

from raftfs.common.disk.mounts import read_mounts
from raftfs.errors import ConfigError
from raftfs.interfaces.mount.kernel.helper_process import StatHelperProcess
from raftfs.interfaces.mount.kernel.mapped_pages import MappedPageWriter
from raftfs.interfaces.mount.kernel.mount_replacement import attach_mount_beneath

log = logging.getLogger(__name__)

_FUSERMOUNT: Final = "fusermount3"
_FILESYSTEM_TYPE: Final = "fuse.raftfs"


def find_fusermount() -> str:
    """Return the path of ``fusermount3``. Raise ConfigError if this machine cannot mount."""
    if not Path("/dev/fuse").exists():
        raise ConfigError("/dev/fuse does not exist: load the kernel module with `modprobe fuse`")
    found = shutil.which(_FUSERMOUNT)
    if found is None:
        raise ConfigError(f"{_FUSERMOUNT} is missing: install the package fuse3")
    return found


class FuseDevice:
    """A mounted directory and its open /dev/fuse ``descriptor``."""

    def __init__(self, directory: Path, options: Sequence[str]) -> None:
        """Mount the directory, replacing any dead mount there. Raise ConfigError with the reason from fusermount3."""
        self.directory = directory
        beneath, real_path = None, os.path.realpath(directory)  # later, this would need replies from this very process
        self._real_path = real_path
        self._page_writer = MappedPageWriter(real_path)
        while beneath is None and _is_dead_mount(real_path):
            log.warning("%s is a stale mount of a process that has died: remounting it", directory)
            beneath = _mount_beneath_dead_mount(directory, options) if os.geteuid() == 0 else None
            if (reason := _unmount(directory)) is not None:
                raise ConfigError(f"cannot remount {directory}: {reason}")
        self.descriptor = _mount(directory, options) if beneath is None else beneath
        os.set_blocking(self.descriptor, False)
        self._is_mounted = True
        self._mount_info = _read_mount_info(real_path)
        self.st_dev = os.makedev(0, self._mount_info[1])  # FUSE has no major number
        self.helper_process = StatHelperProcess(directory, self._mount_info[1])

    def write_back_mapped_pages(self, *, is_needed: bool) -> None:
        """End the previous writeback of mapped pages, and start another if ``is_needed``. After a lazy unmount, the
        path leads to another file system, which is left alone."""
        if is_needed and _read_mount_info(self._real_path) == self._mount_info:
            self._page_writer.start()
        else:
            self._page_writer.stop()

    def unmount(self) -> None:
        """Unmount the directory lazily: files that are open there remain usable until they are closed."""
        self.helper_process.close()
        _unmount(self.directory)
        self._is_mounted = False

    def mark_unmounted(self) -> None:
        """Record an external unmount, so that ``close`` does not unmount another process's newer mount."""
        self.helper_process.close()
        self._is_mounted = False

    def close(self) -> None:
        """Close the connection. The kernel fails all outstanding requests."""
        if self._is_mounted:
            self.unmount()
        os.close(self.descriptor)
        self._page_writer.close()


def _mount(directory: Path, options: Sequence[str]) -> int:
    """Mount a directory and return the /dev/fuse descriptor, or raise ConfigError."""
    ours, theirs = socket.socketpair()
    with ours, theirs:
        result = subprocess.run(
            [find_fusermount(), "-o", ",".join(options), "--", str(directory)],
            env=os.environ | {"_FUSE_COMMFD": str(theirs.fileno())},
            pass_fds=[theirs.fileno()],
            stdin=subprocess.DEVNULL,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.PIPE,
            check=False,
        )
        if result.returncode:
            missing = "the directory does not exist: create it with `mkdir`"
            reason = _failure_reason(result.stderr) if os.path.lexists(directory) else missing
            raise ConfigError(f"cannot mount {directory}: {reason}")
        _, (descriptor,), _, _ = socket.recv_fds(ours, 1, 1)
    return descriptor


def _mount_beneath_dead_mount(directory: Path, options: Sequence[str]) -> int | None:
    """Mount beneath a dead mount, so that the local directory is never exposed. Return the /dev/fuse descriptor, or
    None if the system does not support this."""
    staging = Path(tempfile.mkdtemp(prefix="raftfs-mount-"))
    try:
        descriptor = _mount(staging, options)
        try:
            attach_mount_beneath(staging, directory)
        except OSError as error:
            log.info("the directory will be unmounted briefly while the stale mount is replaced: %s", error)
            os.close(descriptor)
            return None
        finally:
            _unmount(staging)
        return descriptor
    finally:
        with suppress(OSError):
            staging.rmdir()  # never recursively: if the store were still mounted there, that would delete its files


def unmount_unless_busy(directory: Path) -> None:
    """Unmount a raftfs mount in which no file is open. Raises ConfigError."""
    real_path = os.path.realpath(directory)
    if _read_mount_info(real_path)[0] != _FILESYSTEM_TYPE:
        raise ConfigError(f"{directory} is not a raftfs mount")
    result = subprocess.run([find_fusermount(), "-u", "--", real_path], capture_output=True, check=False)
    if result.returncode:
        raise ConfigError(_failure_reason(result.stderr))


def _unmount(directory: Path) -> str | None:
    """Unmount a directory. Return None on success, or the reason for the failure."""
    result = subprocess.run([find_fusermount(), "-u", "-z", "--", str(directory)], capture_output=True, check=False)
    return _failure_reason(result.stderr) if result.returncode else None


def _failure_reason(stderr: bytes) -> str:
    return (
        stderr.decode(errors="replace").strip().removeprefix(f"{_FUSERMOUNT}: ") or f"{_FUSERMOUNT} reported no reason"
    )


def _is_dead_mount(real_path: str) -> bool:
    if _read_mount_info(real_path)[0] != _FILESYSTEM_TYPE:
        return False
    try:
        os.statvfs(real_path)  # the kernel never serves this from its cache
    except OSError as error:
        return error.errno in (errno.ENOTCONN, errno.ECONNABORTED)  # the latter while its children exit
    return False


def _read_mount_info(real_path: str) -> tuple[str, int]:
    """Return the type and minor device number of the topmost file system that is mounted at ``real_path``."""
    entry = read_mounts().get(Path(real_path))
    return ("", 0) if entry is None else (entry.type, int(entry.device.partition(":")[2]))
