"""Shared by the broken nodes: a kernel that skips some fsyncs but reports success."""

from collections.abc import Callable
from pathlib import Path

from raftfs.common.disk import fsync
from raftfs_cli.main import main


class Forgetful(fsync.Kernel):
    """The predicates ``data`` and ``directory`` select the paths whose fsync is skipped."""

    def __init__(self, *, data: Callable[[Path], bool] | None = None, directory: Callable[[Path], bool] | None = None):
        self._data, self._directory = data, directory

    def sync_data(self, fd: int, path: Path) -> None:
        if self._data is None or not self._data(path):
            super().sync_data(fd, path)

    def sync_directory(self, fd: int, path: Path) -> None:
        if self._directory is None or not self._directory(path):
            super().sync_directory(fd, path)


def run(kernel: fsync.Kernel) -> None:
    """Run the node with ``kernel`` handling its fsyncs."""
    with fsync.simulated(kernel):
        main()
