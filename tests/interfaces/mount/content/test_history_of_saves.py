"""The saves of one open file do not push the file's earlier contents out of the history."""

import asyncio
import os
from pathlib import Path

import pytest

from raftfs import AsyncClient, limits
from raftfs.compatibility.formats import Since
from raftfs.compatibility.version_numbers import SERVED_FORMAT_MIN
from raftfs.server.state import commands as c
from tests.fault_injection.in_memory.cluster import InProcessCluster
from tests.interfaces.mount.conftest import MountProcess, skip_unless_mountable

SAVES = limits.HISTORY_VERSIONS_DEFAULT + 5


def write_dumps(directory: Path, url: str) -> None:
    """Overwrite a file once, then in many saves, and then append to it in many saves, while a reader has it open."""
    mounted = MountProcess(directory, url)
    try:
        with (directory / "dump").open("rb"):
            (directory / "dump").write_bytes(b"monday")
            for mode, data in (("wb", b"t"), ("ab", b"w")):
                with (directory / "dump").open(mode, buffering=0) as file:
                    for _ in range(SAVES):
                        file.write(data)
                        os.fsync(file.fileno())
    finally:
        mounted.stop()


def prune_after_the_read_window(cluster: InProcessCluster) -> None:
    later_ms = cluster.nodes["n1"].service.reader.clock_ms() + 2000 * limits.HISTORY_READ_S
    while cluster.log.append("n1", c.encode(c.Envelope(c.Prune(), later_ms))).pruned:
        pass


@pytest.mark.parametrize("data_format", [SERVED_FORMAT_MIN, Since.INTERMEDIATE_SAVES])
async def test_last_save_of_each_open_file_stays(tmp_path: Path, data_format: int) -> None:
    skip_unless_mountable()
    async with (
        InProcessCluster(tmp_path / "cluster", nodes=1, version=data_format) as cluster,
        AsyncClient(cluster.urls[0]) as fs,
    ):
        await fs.write("/dump", b"sunday")
        await asyncio.to_thread(write_dumps, tmp_path / "mount", cluster.urls[0])
        prune_after_the_read_window(cluster)
        contents = {await fs.read("/dump", revision=one.at) for one in (await fs.history.list("/dump")).versions}
    expected = {b"t" * SAVES + b"w" * count for count in range(SAVES - limits.HISTORY_VERSIONS_DEFAULT, SAVES + 1)}
    if data_format >= Since.INTERMEDIATE_SAVES:
        expected |= {b"sunday", b"monday", b"t" * SAVES}
    assert contents == expected
