"""A replica with the right data and surplus bytes is repaired wherever it is found, even if it is the last one."""

import asyncio
import json
import os
from pathlib import Path

import pytest

from raftfs.models import Damage
from raftfs.server.chunks import hash_chunk
from raftfs.server.chunks.store import QUARANTINED_CHUNKS_MAX
from tests.server.service.repair.corrupt_packs import scrub_all
from tests.support.three_services import FakeCluster, fake_cluster, until

DATA = os.urandom(100_000)
DIGEST = hash_chunk(DATA)


async def _store_overlong(cluster: FakeCluster, data: bytes = DATA) -> Path:
    await cluster.put("/f", data)
    await cluster.backfill("n1")
    path = cluster.chunk_file("n1", hash_chunk(data))
    path.write_bytes(data + b"surplus")
    return path


@pytest.mark.parametrize("directory", [None, "chunks/quarantine", "damaged-20260101T000000Z"])
@pytest.mark.parametrize("finder", ["scrub", "read"])
async def test_last_replica_is_truncated(tmp_path: Path, directory: str | None, finder: str) -> None:
    if directory is not None:
        (tmp_path / "n1" / directory).mkdir(parents=True)
    async with fake_cluster(tmp_path, 1) as cluster:
        path = await _store_overlong(cluster)
        if directory is not None:
            path.rename(tmp_path / "n1" / directory / path.name)
        if finder == "scrub":
            (report,) = await scrub_all(cluster)
            assert report.damages == [Damage(what=f"chunk {DIGEST.hex()}", repaired_from="n1")]
        else:
            assert await cluster.read("n1", "/f") == DATA
        assert path.read_bytes() == DATA


async def test_backfill_restores_a_quarantined_replica_for_all_members(three: FakeCluster) -> None:
    await three.put("/f", DATA)
    await until(lambda: all(map(three.digests, three.names)))
    for name in three.names:
        three.chunk_file(name, DIGEST).unlink()
    (three.folder / "n2/chunks/quarantine" / DIGEST.hex()).write_bytes(DATA + b"surplus")
    for name in ("n2", "n1", "n3"):
        await three.backfill(name)
        assert three.chunk_file(name, DIGEST).read_bytes() == DATA


@pytest.mark.parametrize("finder", ["scrub", "pruning of the quarantine"])
async def test_corrupt_file_does_not_displace_a_usable_one_in_quarantine(tmp_path: Path, finder: str) -> None:
    async with fake_cluster(tmp_path, 1) as cluster:
        path = await _store_overlong(cluster)
        aside = path.rename(tmp_path / "n1/chunks/quarantine" / path.name)
        path.write_bytes(bytes(len(DATA)))
        if finder == "scrub":
            await scrub_all(cluster)
        else:
            for _ in range(QUARANTINED_CHUNKS_MAX):
                newer = aside.with_name(os.urandom(32).hex())
                newer.touch()
                while newer.stat().st_ctime <= aside.stat().st_ctime:
                    newer.touch()
            await cluster.collect_garbage()
        assert path.read_bytes() == DATA


async def test_first_start_after_the_upgrade_scrubs(tmp_path: Path) -> None:
    async with fake_cluster(tmp_path, 1) as cluster:
        path = await _store_overlong(cluster)
        now_ms = cluster.leader.context.clock.wall_ms()
        (tmp_path / "n1/scrub.json").write_text(json.dumps({"began_ms": now_ms, "part": "done"}))
        scrub = (await cluster.restart("n1")).scrub
        scrub.poll_s = 0.01
        schedule = asyncio.create_task(scrub.run())
        await until(lambda: path.stat().st_size == len(DATA))
        schedule.cancel()
