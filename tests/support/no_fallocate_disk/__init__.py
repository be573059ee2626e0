"""A disk on which ``fallocate`` reserves nothing."""

import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.fault_injection.nemesis.machine import CannotRun, run_program
from tests.fault_injection.powercut.disk import require_root_and_fuse
from tests.support.host_resources import skip_unsupported


@contextmanager
def no_fallocate_disk(folder: Path, size: int, *modes: str) -> Iterator[None]:
    """Mount a disk of ``size`` bytes at ``folder`` during a ``with`` block. For ``modes``, see ``__main__.py``."""
    try:
        require_root_and_fuse()
    except CannotRun as error:
        skip_unsupported(f"a file system that reserves nothing: {error}")
    backing = folder.with_name(f"{folder.name}.below")
    backing.mkdir()
    run_program("mount", "-t", "tmpfs", "-o", f"size={size},mode=0700", "tmpfs", str(backing))
    with subprocess.Popen(
        [sys.executable, "-m", "tests.support.no_fallocate_disk", str(backing), str(folder), *modes]
    ) as process:
        try:
            while not folder.is_mount():
                assert process.poll() is None
                time.sleep(0.01)
            yield
        finally:
            run_program("umount", "--lazy", str(folder), check=False)
            process.kill()
            process.wait()
            run_program("umount", "--lazy", str(backing))
