"""Makes the kernel send the pages that programs have modified through shared mappings.

On its own, the kernel does so after about 30 seconds, and it does not tell the mount that a file is mapped. ``syncfs``
writes the pages back without evicting them. A child process calls it; ``helper_process`` explains why.
"""

import logging
import shutil
import subprocess
from typing import Final

log = logging.getLogger(__name__)

PAGE_WRITEBACK_INTERVAL_S: Final = 3.0


class MappedPageWriter:
    """Create it before mounting, because the search for `sync` may visit the mounted directory."""

    def __init__(self, real_path: str) -> None:
        self._real_path = real_path
        self._program = shutil.which("sync")
        self._process: subprocess.Popen[bytes] | None = None
        if self._program is None:
            log.warning("`sync` is missing, so changes to mapped files are saved late: install the package coreutils")

    def start(self) -> None:
        """Start a writeback, unless the previous one is still blocked."""
        self.stop()
        if self._program is not None and self._process is None:
            self._process = subprocess.Popen(
                [self._program, "-f", self._real_path],
                stdin=subprocess.DEVNULL,
                stdout=subprocess.DEVNULL,
                stderr=subprocess.DEVNULL,
            )

    def stop(self) -> None:
        """Kill a process that is still running, because it makes the directory busy for `umount`. Do not wait for it:
        it may need a reply from this process."""
        if self._process is not None:
            self._process.kill()
            if self._process.poll() is not None:
                self._process = None

    def close(self) -> None:
        """Reap the process. Call this after closing the connection to the kernel, which unblocks it."""
        if self._process is not None:
            self._process.kill()
            self._process.wait()
