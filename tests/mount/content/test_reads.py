"""Reads return the right bytes for every access pattern, and random reads fetch little."""

from __future__ import annotations

import os
import random
from pathlib import Path

import pytest

from raftfs import limits
from raftfs.models import Entry
from raftfs.mount.store_client import EntryAtRevision, MountClient
from tests.mount.conftest import MountProcess, SharedDirectory
from tests.support.scripted_server import ENTRY, ScriptedServer, content

MIB = 1 << 20
PAGE_BYTES = 4096


def _received_bytes(mount: MountProcess) -> int:
    return int(Path(f"/proc/{mount.process.pid}/io").read_text().split()[1])


@pytest.mark.cluster
def test_random_reads_fetch_little_until_caching_the_file_pays_off(place: SharedDirectory, tmp_path: Path) -> None:
    data = random.Random(1).randbytes(24 * MIB)
    place.fs.write(f"{place.path}/file", data)
    starts = random.Random(1).sample(range(0, len(data), 16 * PAGE_BYTES), 300)
    mount = MountProcess(tmp_path / "mount", f"{place.fs.options.endpoints[0]}:{place.path}")
    try:
        with (mount.directory / "file").open("rb", buffering=0) as file:

            def count_fetched_bytes(starts: list[int]) -> int:
                before = _received_bytes(mount)
                for start in starts:
                    assert os.pread(file.fileno(), PAGE_BYTES, start) == data[start : start + PAGE_BYTES]
                return _received_bytes(mount) - before

            assert 40 * PAGE_BYTES < count_fetched_bytes(starts[:40]) < 2 * MIB
            count_fetched_bytes(starts[40:200])
            assert count_fetched_bytes(starts[200:]) < 100 * PAGE_BYTES
    finally:
        assert mount.stop() == 0


@pytest.mark.cluster
def test_reads_from_cached_blocks_see_the_end_of_the_file_and_unsaved_writes(place: SharedDirectory) -> None:
    data = bytearray(random.Random(2).randbytes(9 * MIB + 5))
    place.fs.write(f"{place.path}/file", bytes(data))
    with (place.here / "file").open("r+b", buffering=0) as file:
        for _ in range(2):
            assert os.pread(file.fileno(), 10 * MIB, 0) == data
            data[4 * MIB - 3 : 4 * MIB + 3] = written = os.urandom(6)
            os.pwrite(file.fileno(), written, 4 * MIB - 3)
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


async def test_short_reads_skip_the_read_barrier_only_at_the_leader() -> None:
    observed = EntryAtRevision(Entry.model_validate(ENTRY), 9)
    async with ScriptedServer() as frontend, ScriptedServer() as leader, MountClient(frontend.url) as store:
        member = {"id": "n1", "url": leader.url}
        for server in (frontend, leader):
            server.leader_info = {"cluster_id": "c", "leader": member, "term": 1, "members": [member], "node": "n1"}
            server.play(content(b"x", etag='"r7"'))
        for _ in range(limits.CLIENT_SHORTCUT_REQUESTS):
            assert await store.read_version(observed, 0, 1) == b"x"
    assert {seen.target for seen in frontend.seen} == {"/v1/files/f?revision=9"}
    assert {seen.target for seen in leader.seen} == {"/v1/files/f?revision=9&consistency=bounded"}
