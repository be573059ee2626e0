"""The scrub finds, reports and repairs corruption before clients see it, and tells it apart from resource
exhaustion."""

import asyncio
import errno
import os
from concurrent.futures import Future
from pathlib import Path

import pytest

from raftfs import limits
from raftfs.errors import CorruptData
from raftfs.models import Damage
from raftfs.server.chunks import ChunkStore
from raftfs.server.service.repair.chunk_scrub import SCRUB_NAMES
from raftfs.server.service.repair.scrub import Scrub
from tests.support.three_services import FakeCluster, RecordingStore, fake_cluster, until

BIG = os.urandom(3 * limits.CHUNK_BYTES)


async def _put_and_replicate(three: FakeCluster) -> None:
    await three.put("/f", BIG)
    await until(lambda: all(len(three.digests(name)) == 3 for name in three.names))
    for service in three.services.values():
        await service.backfill.run_round()


async def _run_scrub_pass(scrub: Scrub) -> None:
    scrub.start_unthrottled_pass()
    await until(lambda: not scrub.report().running)


async def test_corrupt_and_deleted_chunks_are_repaired_from_a_peer(
    three: FakeCluster, caplog: pytest.LogCaptureFixture
) -> None:
    await _put_and_replicate(three)
    corrupt, deleted, intact = sorted(three.digests("n2"))
    three.chunk_file("n2", corrupt).write_bytes(b"??")
    three.chunk_file("n2", deleted).unlink()
    service = three.services["n2"]
    await _run_scrub_pass(service.scrub)
    assert service.scrub.report().damages == [
        Damage(what=f"chunk {digest.hex()}", repaired_from=None) for digest in (corrupt, deleted)
    ]
    await service.backfill.run_round()
    assert three.digests("n2") == {corrupt, deleted, intact}
    for found in service.scrub.report().damages:
        assert found.repaired_from in ("n1", "n3")
        assert f"repaired the corrupt {found.what} from {found.repaired_from}" in caplog.text
    assert (service.replicas.counters.corrupt, service.replicas.counters.repaired) == (2, 2)


async def test_chunk_without_an_intact_replica_is_reported_as_lost(three: FakeCluster) -> None:
    await _put_and_replicate(three)
    lost = min(three.digests("n1"))
    for name in three.names:
        three.chunk_file(name, lost).write_bytes(b"??")
    for report in await three.leader.scrub.collect_member_reports(start=True):
        assert report.reachable
    await until(lambda: not any(service.scrub.report().running for service in three.services.values()))
    for service in three.services.values():
        await service.backfill.run_round()
    reports = await three.leader.scrub.collect_member_reports()
    assert [(report.id, report.lost_chunks, len(report.damages)) for report in reports] == [
        (name, 1, 1) for name in three.names
    ]
    three.network.down.add("n3")
    assert [report.reachable for report in await three.leader.scrub.collect_member_reports()] == [True, True, False]


class OutOfDescriptorsStore(ChunkStore):
    """A chunk store whose first two reads fail with ``error``."""

    tries = 0
    error: Exception = OSError(errno.EMFILE, "Too many open files")

    def get(self, digest: bytes) -> bytes:
        self.tries += 1
        if self.tries < 3:
            raise self.error
        return super().get(digest)


class OutOfMemoryStore(OutOfDescriptorsStore):
    error = MemoryError()


@pytest.mark.parametrize("store", [OutOfDescriptorsStore, OutOfMemoryStore])
async def test_resource_exhaustion_is_not_reported_as_corruption(tmp_path: Path, store: type[ChunkStore]) -> None:
    async with fake_cluster(tmp_path, store=store) as three:
        await _put_and_replicate(three)
        scrub = three.services["n1"].scrub
        scrub.retry_s = 0.01
        await _run_scrub_pass(scrub)
        assert (scrub.report().damages, scrub.report().bytes) == ([], len(BIG))
        assert len(three.digests("n1")) == 3


async def test_scrub_resumes_after_a_restart_and_repeats_when_due(tmp_path: Path) -> None:
    rate = limits.CHUNK_BYTES / 1e6 / 3600  # the second chunk is read immediately, the third after an hour
    async with fake_cluster(tmp_path, store=RecordingStore, scrub_mb_per_s=rate) as three:
        await _put_and_replicate(three)
        store, scrub = three.stores["n1"], three.services["n1"].scrub
        assert isinstance(store, RecordingStore)
        scrub.poll_s, scrub.save_s = 0.01, 0.0
        three.services["n1"].start_scrub()
        await until(lambda: len(store.read) == 2)
        await asyncio.sleep(0)
        first = sorted(three.digests("n1"))
        assert store.read == first[:2]
    async with fake_cluster(tmp_path, store=RecordingStore, scrub_period_days=10 / 86400) as three:
        store, scrub = three.stores["n1"], three.services["n1"].scrub
        assert isinstance(store, RecordingStore)
        scrub.poll_s, scrub.save_s = 0.01, 0.0
        three.services["n1"].start_scrub()
        await until(lambda: scrub.report().part == "done" and not scrub.report().running)
        assert store.read == first[1:], "what was read without a note is read again"
        three.clock.advance(9.0)
        await asyncio.sleep(0.05)
        assert not scrub.report().running
        count = len(store.read)
        three.clock.advance(2.0)
        await until(lambda: len(store.read) == count + 3)
        await until(lambda: not scrub.report().running)
        three.clock.advance(-(10**6))  # a wrong clock is corrected
        await until(lambda: len(store.read) == count + 6)


async def test_scrub_hands_unreferenced_files_to_the_garbage_collector(three: FakeCluster) -> None:
    await _put_and_replicate(three)
    await three.collect_garbage()
    referenced = three.digests("n2")
    strays = [b"\x07" + number.to_bytes(31) for number in range(SCRUB_NAMES + 1)]
    for digest in strays:
        three.chunk_file("n2", digest).write_bytes(b"stray")
    await _run_scrub_pass(three.services["n2"].scrub)
    assert set(three.stores["n2"].garbage.waiting_since(three.clock.monotonic())) == set(strays)
    await three.collect_garbage()
    assert three.digests("n2") == referenced


async def test_scrub_reports_a_rate_limit_that_is_too_low_for_its_period(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    async with fake_cluster(tmp_path, scrub_mb_per_s=1e-6) as three:
        await _put_and_replicate(three)
        scrub = three.services["n1"].scrub
        scrub.poll_s = 0.01
        assert not scrub.report().behind_schedule
        three.services["n1"].start_scrub()
        await until(lambda: scrub.report().behind_schedule)
        assert "the scrub cannot finish within its period of 30 days" in caplog.text
        assert "Set scrub_mb_per_s to at least" in caplog.text


async def test_restart_during_a_database_repair_leads_to_an_immediate_scrub(three: FakeCluster) -> None:
    three.network.block("n1", "snapshot.open")
    corruption = Future[CorruptData]()
    corruption.set_result(CorruptData("page 100000 is corrupt"))
    three.services["n2"].repair_state_when_corrupt(corruption)
    await until(lambda: three.network.requests["n1", "snapshot.open"] > 0)
    restarted = await three.restart("n2")
    assert restarted.scrub.report().running
