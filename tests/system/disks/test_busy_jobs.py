"""No background job makes the event loop wait for the disk while it has work. Each scenario proves that work."""

import asyncio
import os
import shutil
import threading
import time
from collections.abc import Awaitable, Callable
from pathlib import Path

import pytest

from raftfs import limits
from raftfs.server.chunks import hash_chunk
from raftfs.server.node import Node
from raftfs.server.service.cluster.clock_monitor import CLOCK_LEAP_MS_MIN
from raftfs.server.service.proposals import StateTimeAnchor
from raftfs.server.state.commands import UploadBegin
from tests.fault_injection.overrides import overridden, override
from tests.support.clusters import WAIT_S_MAX
from tests.support.polling import until
from tests.system.disks.cold_cluster import ColdCluster, run_cold_cluster

pytestmark = pytest.mark.filterwarnings("ignore:Sending a large body")

Scenario = Callable[[ColdCluster], Awaitable[None]]

SCENARIOS: dict[Scenario, set[str]] = {}
ALWAYS_BUSY = {"resident tables", "state comparison"}
DATA = os.urandom(200_000)
DIGEST = hash_chunk(DATA)


def gives_work_to(*jobs: str) -> Callable[[Scenario], Scenario]:
    def register(scenario: Scenario) -> Scenario:
        SCENARIOS[scenario] = set(jobs)
        return scenario

    return register


async def run_until(cluster: ColdCluster, is_done: Callable[[], object], *jobs: str) -> None:
    assert not is_done(), f"{jobs} have no work"
    deadline_s = time.monotonic() + 60
    while not is_done():
        assert time.monotonic() < deadline_s, f"{jobs} have not finished"
        for name in jobs:
            async with cluster.cold(name):
                await cluster.run_job(name)


def count(cluster: ColdCluster, rows: str) -> int:
    return cluster.leader.service.reader.run_query(lambda db: db.execute(f"SELECT count(*) FROM {rows}").fetchone()[0])


def chunk_file(node: Node, digest: bytes = DIGEST) -> Path:
    return node.config.data_dir / "chunks" / digest.hex()[:2] / digest.hex()


async def keep_no_history(cluster: ColdCluster) -> None:
    await cluster.http.do("PATCH", "/v1/cluster/settings", {"history_age_s": 0})


def mark_disk_full(node: Node) -> None:
    """This lasts until the job that measures the disk runs."""
    node.service.context.space.note_write_out_of_space(node.config.data_dir)


@gives_work_to("lifecycle rules", "pruning", "early pruning", "garbage collection", "space reclamation")
async def expire_files(cluster: ColdCluster) -> None:
    leader = cluster.leader
    await cluster.http.do(
        "PUT", "/v1/lifecycle/box/a", {"rules": [{"id": "all", "expire_at_ms": 0, "noncurrent_s": 1}]}
    )
    await run_until(cluster, lambda: count(cluster, "dirent") < 250, "lifecycle rules")
    await keep_no_history(cluster)
    await cluster.http.do("DELETE", "/v1/files/box/large")
    await run_until(cluster, lambda: not chunk_file(leader).exists(), "pruning", "garbage collection")
    await cluster.http.do("DELETE", "/v1/dirs/box/z?recursive")
    mark_disk_full(leader)
    contents = count(cluster, "content")
    await run_until(cluster, lambda: count(cluster, "content") <= contents - 200, "early pruning")
    await run_until(cluster, lambda: not count(cluster, "pack WHERE size > live + 500000"), "space reclamation")


@gives_work_to("read holds", "report of read holds", "erasure", "wiping")
async def erase_an_open_file(cluster: ColdCluster) -> None:
    service = cluster.leader.service
    file = await cluster.http.do("PUT", "/v1/files/box/a/secret", DATA[1:])
    with overridden(limits, HOLD_GRACE_S=0, OPEN_FILE_HOLD_S=15):
        await cluster.http.do("HEAD", "/v1/files/box/a/secret?hold")
        await run_until(cluster, lambda: count(cluster, "read_hold"), "free space check", "read holds")
        await cluster.http.do("DELETE", "/v1/files/box/a/secret")
        await cluster.http.do("POST", "/v1/forget", {"path": "/box/a/secret", "revisions": [file["revision"]]})
        await run_until(cluster, lambda: service.context.holds.delaying, "report of read holds")
        await run_until(cluster, lambda: not count(cluster, "read_hold"), "free space check", "read holds")
    await keep_no_history(cluster)  # ends the read window
    wiped = cluster.leader.config.data_dir / "wiped"
    jobs = ("pruning", "erasure", "garbage collection", "wiping")
    await run_until(cluster, wiped.exists, *jobs)


@gives_work_to("upload expiry", "abandoned uploads", "scheduled snapshot", "patch compaction", "recording of token use")
async def tidy_up(cluster: ColdCluster) -> None:
    http = cluster.http
    service = cluster.leader.service
    await service.proposer.propose(UploadBegin("/box/expired", 1000, "e" * 32))
    await run_until(cluster, lambda: not count(cluster, "upload"), "upload expiry")
    await http.do("PUT", f"/v1/uploads?path=/box/abandoned&upload=raftfs-tmp-1-{'a' * 20}", DATA[1:])
    await run_until(cluster, lambda: not count(cluster, "upload"), "abandoned uploads")

    await http.do("PATCH", "/v1/cluster/settings", {"snapshot_every_s": 2, "snapshot_keep_s": 200})
    await run_until(cluster, lambda: count(cluster, "snapshot") > 1, "scheduled snapshot")

    data = os.urandom(limits.CHUNK_BYTES)
    file = await http.do("PUT", "/v1/files/box/patched", data)
    parts = [{"data": "AAAA"}, {"path": "/box/patched", "offset": 3}]
    await http.do("POST", "/v1/compose", {"path": "/box/patched", "parts": parts, "if_match": file["revision"]})
    compacted = chunk_file(cluster.leader, hash_chunk(bytes(3) + data[3:]))
    await run_until(cluster, compacted.exists, "patch compaction")

    caller = await http.create_token("used", "reader", "/")
    await http.do("GET", "/v1/files/box/a/0001", token=caller.token)
    await run_until(cluster, lambda: not service.access.token_uses, "recording of token use")


@gives_work_to("free space check", "disk trends", "expendable history")
async def run_out_of_space(cluster: ColdCluster) -> None:
    for _ in range(16):
        await cluster.http.do("PUT", "/v1/files/box/large", os.urandom(limits.CHUNK_BYTES))
    space = cluster.followers[0].service.context.space
    space.reserve_bytes = space.total_bytes
    jobs = ("free space check", "disk trends", "expendable history")
    await run_until(cluster, lambda: count(cluster, "pruned_history"), *jobs)


@gives_work_to(
    "garbage collection using the leader's state", "state snapshot for a full disk", "state snapshots for other members"
)
async def rescue_a_full_follower(cluster: ColdCluster) -> None:
    full = cluster.followers[0]
    fetcher = full.service.snapshot_fetcher
    override(fetcher, restart_needed=asyncio.Event())  # a node that restarts serves nobody, and may wait
    await cluster.empty_caches()
    cluster.nodes.remove(full)
    resume = threading.Event()
    stuck = asyncio.create_task(full._consensus.run_between_entries(lambda _: resume.wait()))
    try:
        await keep_no_history(cluster)
        await cluster.http.do("DELETE", "/v1/files/box/large")
        mark_disk_full(full)
        jobs = ("pruning", "garbage collection using the leader's state")
        await run_until(cluster, lambda: not chunk_file(full).exists(), *jobs)
        async with cluster.cold("state snapshot"):
            full.service.context.space.is_reserve_exhausted = True
            await cluster.run_job("state snapshot for a full disk")
            await until(fetcher.restart_needed.is_set, WAIT_S_MAX)
        offered = cluster.leader.config.data_dir / "snapshot-out"
        with overridden(limits, SNAPSHOT_IDLE_S_MAX=0):
            await run_until(cluster, lambda: not offered.exists(), "state snapshots for other members")
    finally:
        resume.set()
        await stuck


@gives_work_to(
    "witness", "write rate", "replica eviction", "replica eviction for a full disk", "repair of under-replicated chunks"
)
async def make_the_leader_a_witness(cluster: ColdCluster) -> None:
    witness = cluster.leader
    await cluster.http.do("POST", "/v1/cluster/placement", {"copies": 2, "witness": witness.config.id})
    await run_until(cluster, lambda: not witness.service.cluster.is_leader, "witness")
    await run_until(cluster, lambda: not chunk_file(witness).exists(), "backfill", "replica eviction")

    await cluster.run_job("write rate")
    await cluster.http.do("PUT", "/v1/files/box/new", DATA[1:])
    await run_until(cluster, lambda: witness.service.cluster.write_bytes_per_s, "write rate")

    other = next(node for node in cluster.followers if node is not witness)
    chunk_file(other).unlink()
    cluster.leader.service.under_replicated.repair_delay_s = 0
    cluster.leader.service.replicas.pusher.on_under_replicated(DIGEST, len(DATA))
    await run_until(cluster, chunk_file(other).exists, "repair of under-replicated chunks")

    witness.service.replicas.store.put(DIGEST, DATA)
    mark_disk_full(witness)
    await run_until(cluster, lambda: not chunk_file(witness).exists(), "replica eviction for a full disk")


@gives_work_to("backfill", "promotion of learners")
async def replace_a_member(cluster: ColdCluster) -> None:
    await cluster.run_job("backfill")
    lost = cluster.followers[0]
    await lost.__aexit__()
    shutil.rmtree(lost.config.data_dir)
    await cluster.http.do("POST", f"/v1/cluster/members/{lost.config.id}/replace", {})
    await lost.__aenter__()
    consensus = cluster.leader._consensus
    await until(lambda: lost._consensus.applied_index >= consensus.applied_index, WAIT_S_MAX)
    await run_until(cluster, chunk_file(lost).exists, "backfill")
    await run_until(cluster, lambda: len(consensus.configuration.voters) == 3, "backfill", "promotion of learners")


@gives_work_to("clock check")
async def set_the_time_back(cluster: ColdCluster) -> None:
    service = cluster.leader.service
    consensus = service.context.consensus
    future_ms = consensus.clocks.time_ms() + 2 * CLOCK_LEAP_MS_MIN
    service.proposer.time_anchor = StateTimeAnchor(consensus.term, future_ms, service.context.clock.monotonic())
    await cluster.http.do("PUT", "/v1/dirs/box/future")
    await run_until(cluster, lambda: not service.cluster.state_time_ahead_ms, "clock check")


@gives_work_to("storage check", "storage fault")
async def break_the_chunk_directory(cluster: ColdCluster) -> None:
    faulty = cluster.leader
    slot = chunk_file(faulty).parent
    shutil.rmtree(slot)
    slot.touch()
    await run_until(cluster, lambda: not faulty.service.cluster.is_leader, "storage check", "storage fault")


@gives_work_to("slow leader")
async def slow_down_the_leader(cluster: ColdCluster) -> None:
    slow = cluster.leader
    for job in cluster.jobs["slow leader"]:
        override(job.__self__, _count_read_bytes=lambda: 0)  # the members share one process
    for node in cluster.nodes:
        for hours in range(1, 10):  # in the future, so that real writes do not replace these samples
            started_s = time.monotonic() + 3600 * hours
            node._consensus.log_latency.record(started_s, started_s + (node is slow))
    with overridden(limits, SLOW_LEADER_EVIDENCE_S=0):
        await run_until(cluster, lambda: not slow.service.cluster.is_leader, "slow leader")


@pytest.mark.deep
@pytest.mark.parametrize("scenario", SCENARIOS)
async def test_no_busy_job_waits(tmp_path: Path, scenario: Scenario) -> None:
    # A write fails unless its chunk is committed within half of the grace period.
    async with run_cold_cluster(tmp_path, 3, chunk_grace_s=4, collect_period_s=0.1) as cluster:
        assert set(cluster.jobs) == ALWAYS_BUSY.union(*SCENARIOS.values())
        await cluster.http.do("PUT", "/v1/buckets/box", {})
        await cluster.add_files("/box/a", 200)
        await cluster.http.do("PUT", "/v1/files/box/large?ack=all", DATA)
        await cluster.add_files("/box/z", 200)
        await scenario(cluster)
        assert not cluster.finder.waits, "\n".join(cluster.finder.waits)
