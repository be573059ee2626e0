"""Slow disks for single tests, and clusters of real processes on them."""

import os
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

from raftfs.testing import LocalCluster
from tests.fault_injection.slow_disk import FAST, DiskModel, SlowDisk, SlowDiskError
from tests.support.clusters import run_cluster
from tests.support.host_resources import skip_unsupported
from tests.support.sandbox import as_root


class _ServiceDisk(SlowDisk):
    """A disk that a test can also control from within the sandbox."""

    def evict_cache(self, *skipped: str) -> None:
        as_root(super().evict_cache, *skipped)


def slow_disk(path: Path, model: DiskModel = FAST, **options: Any) -> SlowDisk:
    """Return a disk for a ``with`` block, or skip the test if this machine cannot provide one."""
    path.parent.mkdir(parents=True, exist_ok=True)
    try:
        disk = as_root(_ServiceDisk, path, model, **options)
    except SlowDiskError as error:
        skip_unsupported(f"slow disks; {error}")
    as_root(os.chown, path, os.geteuid(), os.getegid())
    return disk


@contextmanager
def run_cluster_on_slow_disks(
    dir: Path, nodes: int = 3, *, file_system: str = "ext4", **options: Any
) -> Iterator[tuple[LocalCluster, dict[str, SlowDisk]]]:
    """Like ``run_cluster``, with a disk at each data directory. Also yield the disks by node; they start as FAST."""
    with ExitStack() as stack:
        layout = LocalCluster(nodes=nodes, dir=dir)
        disks = {}
        for node in layout.nodes:
            disks[node] = stack.enter_context(slow_disk(layout.data_dir(node), file_system=file_system))
        cluster = stack.enter_context(run_cluster(dir, nodes, **options))
        for disk in disks.values():
            stack.callback(disk.set_model, FAST)  # so that the nodes stop quickly
        yield cluster, disks
