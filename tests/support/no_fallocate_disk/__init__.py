"""A disk on which ``fallocate`` reserves nothing."""

from __future__ import annotations

import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from raftfs.fault_injection.nemesis.machine import CannotRun, call
from raftfs.fault_injection.powercut.disk import check_fuse
from tests.support.host_resources import not_shown


@contextmanager
def hollow_disk(folder: Path, size: int, *how: str) -> Iterator[None]:
    """Mount a disk of ``size`` bytes at ``folder`` during a ``with`` block. For ``modes``, see ``__main__.py``."""
    try:
        check_fuse()
    except CannotRun as error:
        not_shown(f"a file system that reserves nothing: {error}")
    below = folder.with_name(f"{folder.name}.below")
    below.mkdir()
    call("mount", "-t", "tmpfs", "-o", f"size={size},mode=0700", "tmpfs", str(below))
    with subprocess.Popen(
        [sys.executable, "-m", "tests.support.no_fallocate_disk", str(below), str(folder), *how]
    ) as process:
        try:
            while not folder.is_mount():
                assert process.poll() is None
                time.sleep(0.01)
            yield
        finally:
            call("umount", "--lazy", str(folder), check=False)
            process.kill()
            process.wait()
            call("umount", "--lazy", str(below))
