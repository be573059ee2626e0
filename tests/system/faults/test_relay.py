"""Relayed chunks between real nodes, judged by the bytes that cross each link."""

import asyncio
import math
import os
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path
from typing import Any

import pytest

from raftfs.common.limit_waits import waits_at
from raftfs.limits import CHUNK_BYTES
from raftfs.server.chunks import hash_chunk
from raftfs.server.service.chunk_replication.group_commit import LARGE_WRITES_AT_ONCE_MAX
from tests.support.clusters import NO_ELECTIONS
from tests.support.polling import until
from tests.support.slow_cluster import SlowNetworkCluster, slow_network_cluster
from tests.support.slow_network import MBIT


@asynccontextmanager
async def measured_cluster(directory: Path, size: int = 3, mbit: float = math.inf) -> AsyncIterator[SlowNetworkCluster]:
    """Yield a cluster whose leader has measured its links. Without a limit, their rates vary with the CPU load."""
    async with slow_network_cluster(directory, size, **NO_ELECTIONS) as cluster:
        await cluster.client.admin.cluster.wait()
        cluster.network.limit(mbit * MBIT)
        await upload(cluster, 1, ack="all")
        yield cluster


async def upload(cluster: SlowNetworkCluster, chunks: int, **options: Any) -> None:
    """Reset the byte counts, and write new chunks."""
    cluster.network.carried.clear()
    await cluster.client.write(f"/{os.urandom(8).hex()}", os.urandom(chunks * CHUNK_BYTES), **options)


def chunks_sent(cluster: SlowNetworkCluster, member: str) -> float:
    return cluster.network.sent_bytes(member) / CHUNK_BYTES


def next_chain(cluster: SlowNetworkCluster) -> list[str]:
    relay = cluster.nodes[cluster.leader].service.replicas.pusher.relay
    legs = relay.plan({b"": bytes(CHUNK_BYTES)}, cluster.followers, grouped=False, origin=None)
    return list(legs)


async def assert_passed_on_once(cluster: SlowNetworkCluster, chunks: int) -> None:
    await cluster.client.admin.cluster.wait(timeout=120)
    for member, node in cluster.nodes.items():
        assert chunks_sent(cluster, member) <= 1.1 * chunks
        assert cluster.network.received_bytes(member) <= 1.1 * chunks * CHUNK_BYTES
        assert node.service.replicas.counters.fetched == 0


@pytest.mark.parametrize("size", [3, pytest.param(5, marks=pytest.mark.deep)])
async def test_no_member_sends_or_receives_a_chunk_twice(tmp_path: Path, size: int) -> None:
    async with measured_cluster(tmp_path, size, mbit=40) as cluster:
        await upload(cluster, 3, ack="all")
        await assert_passed_on_once(cluster, 3)
        assert sum(node.service.replicas.counters.relayed for node in cluster.nodes.values()) == 3 * (size - 2)


@pytest.mark.deep
@pytest.mark.parametrize("has_witness", [False, True])
async def test_only_the_holders_of_a_chunk_relay_it(tmp_path: Path, has_witness: bool) -> None:
    async with measured_cluster(tmp_path, 5, mbit=40) as cluster:
        cluster.nodes[cluster.leader].service.replicas.peers.silence_timeout_s = 60  # no substitutes
        witness = cluster.followers[0] if has_witness else None
        await cluster.client.admin.cluster.place(copies=3, witness=witness)
        await cluster.client.admin.cluster.wait()
        await upload(cluster, 10)
        await assert_passed_on_once(cluster, 10)
        if witness is not None:
            assert cluster.network.received_bytes(witness) < CHUNK_BYTES


@pytest.mark.deep
async def test_long_queues_on_equally_slow_links_cause_neither_a_bypass_nor_backfill(tmp_path: Path) -> None:
    async with slow_network_cluster(tmp_path, backfill_period_s=0.2, **NO_ELECTIONS) as cluster:
        cluster.network.limit(20 * MBIT)
        await upload(cluster, 1, ack="all")
        await asyncio.gather(*(upload(cluster, 2) for _ in range(4)))
        await assert_passed_on_once(cluster, 8)


@pytest.mark.deep
@pytest.mark.parametrize("bytes_per_s", [1, MBIT], ids=["frozen", "slow"])
async def test_relay_that_delays_a_write_is_bypassed_and_not_chosen_again(tmp_path: Path, bytes_per_s: int) -> None:
    async with measured_cluster(tmp_path) as cluster:
        relay, other = next_chain(cluster)
        cluster.network.limit(bytes_per_s, relay)
        await upload(cluster, 3)
        assert cluster.network.carried[cluster.leader, other] > 3 * CHUNK_BYTES
        assert cluster.network.received_bytes(relay) < 2 * CHUNK_BYTES
        assert relay not in next_chain(cluster)[:-1]


@pytest.mark.deep
@pytest.mark.parametrize(("bytes_per_s", "reason"), [(1, "no bytes arrive"), (MBIT, "MB/s")], ids=["cut", "slow"])
async def test_bad_link_between_followers_is_avoided(
    tmp_path: Path, caplog: pytest.LogCaptureFixture, bytes_per_s: int, reason: str
) -> None:
    # If the other member's link seemed much faster, the leader would bypass the relay and never try the hop.
    async with measured_cluster(tmp_path, mbit=40) as cluster:
        cluster.network.limit(math.inf)
        relay, other = next_chain(cluster)
        cluster.network.pair_bytes_per_s[frozenset((relay, other))] = bytes_per_s
        waited_s = waits_at("relay_pulls").total_s()
        await asyncio.gather(upload(cluster, 10, ack="all"), upload(cluster, 10, ack="all"))
        assert chunks_sent(cluster, relay) < 1
        if bytes_per_s == MBIT:  # a cut hop may be suspended before a fifth chunk reaches the relay
            assert waits_at("relay_pulls").total_s() > waited_s
        assert next_chain(cluster) == []
        assert reason in next(message for message in caplog.messages if "exchanges no relayed chunks" in message)


@pytest.mark.deep
async def test_relay_with_a_stalled_disk_moves_to_the_end_and_holds_few_chunks(tmp_path: Path) -> None:
    async with measured_cluster(tmp_path) as cluster, AsyncExitStack() as writes:
        cluster.nodes[cluster.leader].service.replicas.peers.silence_timeout_s = 600  # a slow disk keeps responding
        cluster.network.limit(80 * MBIT, cluster.followers[1])  # so that the rates alone keep the relay first
        await upload(cluster, 1, ack="all")
        relay, _ = next_chain(cluster)  # on a busy machine, even the unlimited link can be slower than that
        replicas = cluster.nodes[relay].service.replicas
        await writes.enter_async_context(replicas._groups._write_slots.hold(LARGE_WRITES_AT_ONCE_MAX))
        pusher = cluster.nodes[cluster.leader].service.replicas.pusher
        burst = [os.urandom(CHUNK_BYTES) for _ in range(20)]  # more than the relay's window
        await asyncio.gather(
            *(pusher.put({hash_chunk(data): data}, retry=lambda: False, timeout_s=30) for data in burst)
        )
        assert relay not in next_chain(cluster)[:-1]
        receiver = replicas.fetcher._relay
        assert 0 < len({*receiver._storing, *receiver._offered}) <= 16
        await writes.aclose()
        await until(lambda: not (receiver._storing or receiver._offered or receiver.arrived))


@pytest.mark.deep
async def test_write_continues_when_its_relay_stops(tmp_path: Path) -> None:
    async with measured_cluster(tmp_path) as cluster:
        relay, _ = next_chain(cluster)
        cluster.network.limit(200 * MBIT)
        cluster.network.carried.clear()
        put = asyncio.create_task(upload(cluster, 8))
        await until(lambda: any(chunks_sent(cluster, member) > 0.5 for member in cluster.followers))
        await cluster.stop(relay)
        await put
