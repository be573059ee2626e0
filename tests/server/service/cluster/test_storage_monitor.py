"""A member whose chunk or pack writes fail or stall reports why and gives up the leadership; a slow one does not."""

import errno
import math
import random
import threading
from collections.abc import AsyncIterator, Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from raftfs import errors
from raftfs.client.api.admin.cluster import reasons_not_to_stop
from raftfs.common.disk.write_tracking import WriteTracker
from raftfs.diagnosis import MemberProbe, find_problems
from raftfs.server.service.cluster.write_health import (
    STORAGE_FAILED_ROUNDS,
    STORAGE_IDLE_PROBE_ROUNDS,
    STORAGE_RECOVERY_PROBES,
    STORAGE_STALL_ROUNDS,
    WriteHealth,
)
from tests.fault_injection.in_memory.fakes import FakeVolume
from tests.support.three_services import FakeCluster, fake_cluster, until

LARGE = random.Random(1).randbytes(100_000)
ROUNDS_TO_NOTICE = STORAGE_IDLE_PROBE_ROUNDS + STORAGE_FAILED_ROUNDS
ROUNDS_TO_RECOVER = STORAGE_RECOVERY_PROBES + 1


@pytest.fixture
async def three(tmp_path: Path) -> AsyncIterator[FakeCluster]:
    async with fake_cluster(tmp_path) as cluster:
        for name, service in cluster.services.items():
            service.storage_monitor.monitor("chunk", cluster.stores[name].health)
            service.storage_monitor.monitor("pack", cluster.machines[name].packs)
        yield cluster


async def run_rounds(cluster: FakeCluster, count: int) -> None:
    monitors = [service.storage_monitor for service in cluster.services.values()]
    for _ in range(count):
        for monitor in monitors:
            await monitor.check_storage()
        await until(lambda: not any(health.is_probing for monitor in monitors for health in monitor.monitored))
        for monitor in monitors:
            await monitor.step_aside_if_faulty()


@contextmanager
def replaced_by_file(directory: Path) -> Iterator[None]:
    directory.mkdir(exist_ok=True)
    aside = directory.rename(directory.with_name("aside"))
    directory.touch()
    yield
    directory.unlink()
    aside.rename(directory)


def disk_check(cluster: FakeCluster, name: str) -> tuple[bool, str]:
    return next((ok, text) for check, ok, text in cluster.services[name].cluster.readiness_checks() if check == "disk")


async def storage_findings(cluster: FakeCluster, *names: str) -> list[tuple[str, str, str]]:
    statuses = {name: await cluster.services[name].cluster.status() for name in names}
    probes = [MemberProbe(name, "", status, "", 0, math.inf) for name, status in statuses.items()]
    found = find_problems(statuses[names[0]], probes)
    return [(one.severity, one.where, one.what) for one in found if one.about == "storage"]


async def test_leader_that_cannot_store_chunks_steps_aside_says_why_and_recovers(three: FakeCluster) -> None:
    chunks = three.folder / "n1" / "chunks"
    fault = f"chunk writes in {chunks} fail: Not a directory"
    with replaced_by_file(chunks):
        with pytest.raises(errors.Unavailable, match="the leader n1 cannot store chunks: Not a directory") as rejected:
            await three.put("/large", LARGE)
        assert rejected.value.outcome == "not_applied"
        await run_rounds(three, STORAGE_FAILED_ROUNDS)
        assert three.log.leader == "n2"
        await three.put("/large", LARGE)

        assert disk_check(three, "n1") == (False, fault)
        assert await storage_findings(three, *three.names) == [("critical", "n1", f"cannot store data: {fault}")]
        status = await three.services["n1"].cluster.status()
        assert [one for one in reasons_not_to_stop(status) if fault in one] == [f"n1 cannot store data: {fault}"]
        assert not [one for one in reasons_not_to_stop(status, ["n1"]) if fault in one]
        with pytest.raises(errors.Conflict, match="n1 cannot become the leader: chunk writes"):
            await three.leader.members.transfer_leadership("n1")
        await three.leader.members.transfer_leadership()
        assert three.log.leader == "n3"
    await run_rounds(three, ROUNDS_TO_RECOVER)
    assert disk_check(three, "n1")[0]
    assert await storage_findings(three, *three.names) == []


async def test_idle_follower_reports_a_broken_slot_also_after_it_stops_responding(three: FakeCluster) -> None:
    with replaced_by_file(three.folder / "n3" / "chunks" / "7f"):
        await run_rounds(three, ROUNDS_TO_NOTICE)
        assert three.log.leader == "n1"
        three.network.down.add("n3")
        [(_, where, what)] = await storage_findings(three, "n2")
    assert where == "n3"
    assert what.startswith("could not store data before it stopped responding: chunk writes in")


async def test_cluster_in_which_all_have_a_fault_keeps_its_leader_and_stays_ready(three: FakeCluster) -> None:
    first, second, third = (replaced_by_file(three.folder / name / "chunks") for name in three.names)
    with first, second, third:
        await run_rounds(three, ROUNDS_TO_NOTICE + 1)
        assert three.log.leader == "n1"
        for name in three.names:
            is_ready, text = disk_check(three, name)
            assert is_ready
            assert "fail: Not a directory; the node stays in service" in text
        await three.put("/small", b"small")
        assert await three.read("n2", "/small") == b"small"


async def test_deleted_slot_directories_are_recreated(three: FakeCluster) -> None:
    for slot in (three.folder / "n1" / "chunks").glob("??"):
        slot.rmdir()
    with pytest.raises(errors.Unavailable):
        await three.put("/large", LARGE)
    await run_rounds(three, STORAGE_FAILED_ROUNDS)
    await three.put("/large", LARGE)
    assert three.log.leader == "n1"


async def test_small_files_are_stored_although_packs_cannot_be_written(three: FakeCluster) -> None:
    packs = three.machines["n1"].packs.directory
    three.machines["n1"].wal.checkpoint()
    with replaced_by_file(packs):
        await three.put("/first", LARGE[:20_000])
        await run_rounds(three, STORAGE_FAILED_ROUNDS)
        assert disk_check(three, "n1") == (False, f"pack writes in {packs} fail: Not a directory")
        assert three.log.leader == "n2"
    await run_rounds(three, ROUNDS_TO_RECOVER)
    await three.put("/second", LARGE[:10_000])
    assert await three.read("n1", "/first") == LARGE[:20_000]
    assert await three.read("n1", "/second") == LARGE[:10_000]
    assert LARGE[:10_000] in (packs / "1.pack").read_bytes()


async def test_doctor_names_a_chunk_that_cannot_be_read(three: FakeCluster) -> None:
    three.stores["n1"]._note_unreadable(bytes(32), PermissionError(errno.EACCES, "Permission denied"))
    status = await three.leader.cluster.status()
    found = find_problems(status, [MemberProbe("n1", "", status, "", 0, 0)])
    [what] = [one.what for one in found if one.about == "permissions"]
    assert "(Permission denied). This is not corruption" in what


class VolumeWithoutInodes(FakeVolume):
    def free_and_total_inodes(self, folder: Path) -> tuple[int, int]:
        return 0, 100_000


async def test_doctor_names_exhausted_inodes(three: FakeCluster) -> None:
    three.spaces["n1"]._volume = VolumeWithoutInodes()
    three.spaces["n1"].refresh()
    status = await three.leader.cluster.status()
    [found] = [one for one in find_problems(status, [MemberProbe("n1", "", status, "", 0, 0)]) if one.about == "disk"]
    assert found.severity == "critical"
    assert found.what.endswith("only 0 of 100000 inodes are free: the node accepts no new data")


class PausableStorage:
    directory = Path("/data")

    def __init__(self) -> None:
        self.writes = WriteTracker()
        self.is_running = threading.Event()

    def probe(self, *, write: bool) -> None:
        self.is_running.wait()


@pytest.mark.parametrize("finishes", ["nothing", "writes", "probes", "log"])
async def test_disk_has_stalled_only_if_neither_writes_nor_probes_finish(finishes: str) -> None:
    storage = PausableStorage()
    health = WriteHealth("chunk", storage)
    if finishes == "probes":
        storage.is_running.set()
    try:
        with storage.writes:
            for _ in range(STORAGE_STALL_ROUNDS + 1):
                assert health.fault is None
                health.run_round(is_disk_full=False, has_disk_progress=finishes == "log")
                if finishes == "writes":
                    with storage.writes:
                        pass
                if finishes == "probes":
                    await until(lambda: not health.is_probing)
            assert health.is_stalled == health.is_failing == (finishes == "nothing")
    finally:
        storage.is_running.set()
    for _ in range(ROUNDS_TO_RECOVER):
        await until(lambda: not health.is_probing)
        health.run_round(is_disk_full=False)
    assert health.fault is None
    await health.close()


async def test_leadership_stays_if_the_other_members_fail_their_probes(three: FakeCluster) -> None:
    monitor = three.services["n1"].storage_monitor
    first, second, third = (replaced_by_file(three.folder / name / "chunks") for name in three.names)
    with first, second, third:
        for _ in range(ROUNDS_TO_NOTICE):  # only the leader notices
            await monitor.check_storage()
            await until(lambda: not any(health.is_probing for health in monitor.monitored))
        await monitor.step_aside_if_faulty()
        assert three.leader.cluster.storage_fault is not None
        assert three.log.leader == "n1"
