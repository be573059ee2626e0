"""A small process that calls ``stat`` on the mount point, which the mount's own process must never do.

A thread that accesses its own mount cannot exit until the mount replies. If the process were killed meanwhile, no reply
would come: the process would never exit, and programs would hang instead of getting an error.
"""

import os
import subprocess
from contextlib import suppress
from pathlib import Path
from typing import Final

# Standard input closes when the mount process dies. The script then aborts the connection, which fails all requests.
_HELPER_SCRIPT: Final = 'while read -r _; do test -d "$1"; done; echo 1 > "/sys/fs/fuse/connections/$2/abort"'


def stat_in_child_process(directory: Path) -> None:
    """Wait until the kernel has requested the mounted directory's attributes."""
    command = ["/bin/sh", "-c", 'test -d "$1"', "raftfs-mount-stat", str(directory)]
    subprocess.run(command, stdin=subprocess.DEVNULL, check=False)


class StatHelperProcess:
    """Stats the mounted ``directory`` on request. ``connection``: the kernel's FUSE connection number."""

    def __init__(self, directory: Path, connection: int) -> None:
        self._process = subprocess.Popen(
            ["/bin/sh", "-c", _HELPER_SCRIPT, "raftfs-mount-guard", str(directory), str(connection)],
            stdin=subprocess.PIPE,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            start_new_session=True,
        )
        assert self._process.stdin is not None
        self._input = self._process.stdin
        os.set_blocking(self._input.fileno(), False)

    def stat_mount_point(self) -> None:
        """Make the kernel request and cache the directory's attributes. Safe to call from any thread."""
        with suppress(BlockingIOError, BrokenPipeError, ValueError):  # the process is busy or has exited
            os.write(self._input.fileno(), b"\n")

    def close(self) -> None:
        """Kill and reap the process. Call this before unmounting, which frees the connection number for reuse."""
        self._process.kill()
        self._process.wait()
        self._input.close()
