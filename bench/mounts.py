"""Mounts a raftfs cluster, and writes to mounts."""

import os
import subprocess
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path

from bench import processes
from bench.run import verify
from bench.workloads import MIB
from raftfs.testing.processes import raftfs_command


@contextmanager
def mounted(
    url: str, mount_point: Path, options: str = "defaults", variables: Mapping[str, str] | None = None
) -> Iterator[None]:
    """``url`` can list several servers, separated by commas. ``variables`` are added to the environment."""
    command = [*raftfs_command(), "mount", "--foreground", "-o", options, url, str(mount_point)]
    with subprocess.Popen(command, env={**os.environ, **(variables or {})}) as process:
        try:
            processes.wait_for(lambda: process.poll() is not None or os.path.ismount(mount_point), "the mount")
            verify(os.path.ismount(mount_point), "raftfs mount failed")
            os.listdir(mount_point)
            yield
        finally:
            process.terminate()


def write_sequentially(path: Path, content: bytes) -> None:
    with path.open("wb") as file:
        for start in range(0, len(content), MIB):
            file.write(content[start : start + MIB])
        os.fsync(file.fileno())
