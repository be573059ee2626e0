"""A small process that asks the kernel about a mount, which the mount's own process must not do.

A thread that asks the kernel about its own mount ends only when the mount answers. If the mount's process were killed
meanwhile, there would be no answer: the process would never end, and programs would wait forever instead of getting an
error."""

from __future__ import annotations

import os
import subprocess
from contextlib import suppress
from pathlib import Path
from typing import Final

# The input ends when the process of the mount dies. Then the kernel is told to answer all requests with an error.
_SCRIPT: Final = 'while read -r _; do test -d "$1"; done; echo 1 > "/sys/fs/fuse/connections/$2/abort"'


class Guard:
    """Looks at the mounted ``directory`` on request. ``connection``: the kernel's number for the mount."""

    def __init__(self, directory: Path, connection: int) -> None:
        self._process = subprocess.Popen(
            ["/bin/sh", "-c", _SCRIPT, "raftfs-mount-guard", str(directory), str(connection)],
            stdin=subprocess.PIPE, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL, start_new_session=True,
        )  # fmt: skip
        assert self._process.stdin is not None
        self._input = self._process.stdin
        os.set_blocking(self._input.fileno(), False)

    def look(self) -> None:
        """Let the kernel ask for the directory's attributes, which it keeps then. Can be called from any thread."""
        with suppress(BlockingIOError, BrokenPipeError, ValueError):  # the process is busy with such requests, or ended
            os.write(self._input.fileno(), b"\n")

    def close(self) -> None:
        """End the process, and wait for its end. This has to come before the unmounting: another mount may get the same
        number then."""
        self._process.kill()
        self._process.wait()
        self._input.close()
