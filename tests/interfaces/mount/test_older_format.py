"""A mount of a cluster that keeps neither the identity of files nor the times of name changes."""

import asyncio
from pathlib import Path

from raftfs import Client
from raftfs.common.disk.file_attributes import read_attributes
from tests.fault_injection.in_memory.cluster import InProcessCluster
from tests.interfaces.mount.conftest import MountProcess, skip_unless_mountable


def _check_mount(directory: Path, url: str) -> None:
    with Client(url) as fs:
        fs.mkdir("/jobs")
        mounted = MountProcess(directory, url)
        try:
            (directory / "jobs/log").write_bytes(b"one ")
            with (directory / "jobs/log").open("rb", buffering=0) as reader:
                assert reader.read() == b"one "
                fs.append("/jobs/log", b"two")
                assert (directory / "jobs/log").read_bytes() == b"one two"
                assert reader.read() == b"two"
            shown_ns = (directory / "jobs").stat().st_mtime_ns
        finally:
            mounted.stop()
        assert read_attributes(fs.stat("/jobs").metadata).mtime_ns == shown_ns


async def test_mount_marks_its_files_and_saves_directory_times(tmp_path: Path) -> None:
    skip_unless_mountable()
    async with InProcessCluster(tmp_path / "cluster", nodes=1, version=5) as cluster:
        await asyncio.to_thread(_check_mount, tmp_path / "mount", cluster.urls[0])
