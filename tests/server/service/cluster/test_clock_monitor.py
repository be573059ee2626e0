"""Recovery from a wrong clock: age-based expiry is paused, and the state's time is set back."""

from collections.abc import AsyncIterator
from pathlib import Path

import pytest
import pytest_asyncio

from raftfs import limits
from raftfs.errors import ObjectLocked
from raftfs.server.service import Service
from raftfs.server.service.cluster.clock_monitor import CLOCK_LOOKS, CLOCK_SURE_S
from raftfs.server.service.service import CLOCK_LOOK_S
from raftfs.server.state import Retention
from raftfs.server.state.chunks.uploads import load_upload
from raftfs.server.state.commands import (
    Command,
    ConfigureObjectLock,
    Forget,
    LeaseAcquire,
    MakeDirectory,
    Remove,
    SetRetention,
    SetSettings,
    SnapshotCreate,
    SnapshotDelete,
    Undelete,
    UploadBegin,
)
from raftfs.server.state.locking.leases import list_leases
from raftfs.server.state.reads.entries import stat_path
from raftfs.server.state.reads.history import read_deleted_entries
from tests.support.three_services import FakeCluster, fake_cluster

DAY_MS = 86_400_000
HOUR_S = 3600


@pytest_asyncio.fixture
async def alone(tmp_path: Path) -> AsyncIterator[FakeCluster]:
    """A single-node cluster with a recently deleted file and an open upload."""
    async with fake_cluster(tmp_path, count=1) as cluster:
        proposer = cluster.leader.proposer
        await proposer.propose(SetSettings({"history_age_s": HOUR_S}))
        await cluster.put("/before", b"precious")
        await proposer.propose(Remove("/before"))
        await proposer.propose(UploadBegin("/upload", HOUR_S * 1000))
        yield cluster


async def run_clock_rounds(cluster: FakeCluster, times: int = CLOCK_LOOKS) -> Service:
    """Advance the clock, and run the clock monitor and expiry, ``times`` times."""
    service = cluster.leader
    for _ in range(times):
        cluster.clock.advance(CLOCK_LOOK_S)
        await service.clock_monitor.run_round()
        await service.retention.prune_history()
        await service.retention.expire_uploads()
    return service


def state_time_error_ms(cluster: FakeCluster) -> int:
    """Return how far the state's time is ahead of the clock."""
    return cluster.machines["n1"].time_ms - cluster.clock.wall_ms()


@pytest.mark.parametrize("restarts", [True, False])
async def test_state_time_is_set_back_after_one_write_with_a_clock_months_ahead(
    alone: FakeCluster, restarts: bool
) -> None:
    alone.clock.step_wall_clock(60 * DAY_MS)
    await alone.put("/meanwhile", b"")
    await run_clock_rounds(alone)
    alone.clock.step_wall_clock(-60 * DAY_MS)
    if restarts:
        await alone.restart("n1")
    assert (await alone.leader.cluster.status()).time_ahead_ms > 59 * DAY_MS
    service = await run_clock_rounds(alone)
    assert (await service.cluster.status()).time_ahead_ms == 0
    assert abs(state_time_error_ms(alone)) <= 1000
    stat, _ = await alone.put("/after", b"")
    assert stat.modified_ms == alone.clock.wall_ms()
    await service.proposer.propose(Undelete("/before"))
    assert service.reader.run_query(load_upload, 2) is not None


async def test_temporarily_slow_clock_does_not_set_the_state_time_back(alone: FakeCluster) -> None:
    """This happens when a regularly used machine without a clock battery boots. Leases must still expire."""
    proposer = alone.leader.proposer
    for _ in range(60):
        alone.clock.advance(DAY_MS / 1000)
        stat, _ = await alone.put("/daily", b"")
        await alone.put(f"/{stat.revision}", b"")
    alone.clock.step_wall_clock(-30 * DAY_MS)
    await run_clock_rounds(alone, 1)
    await proposer.propose(LeaseAcquire("/job", "dead", 60_000))
    alone.clock.advance(61)
    await run_clock_rounds(alone, 2 * CLOCK_LOOKS)
    assert state_time_error_ms(alone) > 29 * DAY_MS
    assert (await proposer.propose(LeaseAcquire("/job", "next", 60_000))).lease is not None
    alone.clock.step_wall_clock(30 * DAY_MS)
    await run_clock_rounds(alone)
    found = alone.leader.reader.run_query(stat_path, "/daily", None)
    assert found is not None
    assert found.modified_ms == stat.modified_ms

    alone.clock.step_wall_clock(-30 * DAY_MS)  # this time the clock is not corrected
    await run_clock_rounds(alone)
    alone.clock.advance(CLOCK_SURE_S)
    await run_clock_rounds(alone)
    assert state_time_error_ms(alone) <= 0


async def test_state_time_hours_ahead_is_set_back_once_the_clock_is_steady(alone: FakeCluster) -> None:
    alone.clock.step_wall_clock(2 * HOUR_S * 1000)
    await alone.put("/meanwhile", b"")
    alone.clock.step_wall_clock(-2 * HOUR_S * 1000)
    await run_clock_rounds(alone)
    assert state_time_error_ms(alone) > HOUR_S * 1000
    alone.clock.advance(limits.CLOCK_PROVED_S)
    await run_clock_rounds(alone)
    assert state_time_error_ms(alone) <= 0


async def test_expiry_resumes_once_the_clock_is_steady_after_a_step(alone: FakeCluster) -> None:
    """Two hours of downtime, for example, cannot be distinguished from a wrong clock immediately."""
    alone.clock.step_wall_clock(2 * HOUR_S * 1000)
    service = await run_clock_rounds(alone)
    assert service.reader.run_query(load_upload, 2) is not None
    alone.clock.advance(limits.CLOCK_PROVED_S)
    await run_clock_rounds(alone)
    assert service.reader.run_query(load_upload, 2) is None
    assert service.reader.run_query(read_deleted_entries, "/", limit=10).entries == []


async def test_lease_survives_a_forward_clock_step(alone: FakeCluster) -> None:
    proposer = alone.leader.proposer
    taken = (await proposer.propose(LeaseAcquire("/job", "alive", 30_000))).lease
    alone.clock.step_wall_clock(60 * DAY_MS)
    await alone.put("/f", b"")
    await alone.put("/g", b"")
    (lease,) = alone.leader.reader.run_query(list_leases, alone.leader.access.lease_time_ms())
    assert taken is not None
    assert lease.expires_at_ms == taken.expires_at_ms + 60 * DAY_MS


@pytest.mark.parametrize("kind", ["version", "snapshot"])
async def test_steps_on_an_idle_cluster_do_not_shorten_a_lock_if_the_leader_changes(
    alone: FakeCluster, kind: str
) -> None:
    """A restarted fake member knows nothing of an earlier step, like a new leader."""
    proposer, lock_ms = alone.leader.proposer, HOUR_S * 1000
    deletion: Command = SnapshotDelete("locked")
    if kind == "snapshot":
        await proposer.propose(SnapshotCreate("locked", None, lock_ms, locked=True))
    else:
        await proposer.propose(MakeDirectory("/b"))
        await proposer.propose(ConfigureObjectLock("/b"))
        stat, _ = await alone.put("/b/f", b"")
        await proposer.propose(SetRetention("/b/f", None, Retention("compliance", alone.clock.wall_ms() + lock_ms)))
        deletion = Forget("/b/f", [stat.revision])
    alone.clock.step_wall_clock(60 * DAY_MS)
    await run_clock_rounds(alone, 2)
    with pytest.raises(ObjectLocked, match="another 60 minutes"):
        await (await alone.restart("n1")).proposer.propose(deletion)
