"""Real nodes, a frontend and the client library, with slow links between the members."""

import asyncio
import io
import os
from collections.abc import AsyncIterator
from contextlib import closing
from pathlib import Path
from typing import Any

import boto3
import pytest

from raftfs import AsyncClient, Node
from raftfs.client.api.admin.cluster import reasons_not_to_stop
from raftfs.client.doctor import diagnose
from raftfs.client.options import Options
from raftfs.common.limit_waits import waits_at
from raftfs.interfaces.s3.auth.access_keys import AccessKeyCache
from raftfs.interfaces.s3.server import S3Config, S3Server
from raftfs.limits import CHUNK_BYTES
from raftfs.server.service import WriteOptions
from raftfs.server.service.caller import ALL_PERMISSIONS, Caller
from raftfs.server.service.files.uploading.body import UploadBody
from raftfs.server.state.commands import CommitFile
from tests.support.idle_time import run_in_idle_time
from tests.support.polling import until
from tests.support.slow_cluster import SlowNetworkCluster, slow_network_cluster
from tests.support.slow_network import MBIT

MIB = 2**20


def assert_sent_once(cluster: SlowNetworkCluster, size: int) -> None:
    for follower in cluster.followers:
        assert cluster.network.received_bytes(follower) < 1.1 * size


@pytest.mark.sample(1)
@pytest.mark.parametrize("direct", [True, False], ids=["to the leader", "through the frontend"])
async def test_put_does_not_time_out_while_its_chunks_are_moving(tmp_path: Path, direct: bool) -> None:
    data = os.urandom(6 * MIB)
    async with slow_network_cluster(tmp_path, request_deadline_s=3) as cluster:
        cluster.network.limit(20 * MBIT)
        async with AsyncClient(cluster.frontend, deadline_s=3, attempt_s=3, direct=direct) as client:
            await cluster.run_with_stable_leader(client.write("/large", data))
        assert_sent_once(cluster, len(data))
        assert await cluster.client.read("/large") == data


async def measure_read_ahead(cluster: SlowNetworkCluster, ack: Any) -> int:
    """Return how many chunks the leader takes from a fast client until its first follower has received one."""
    service = cluster.nodes[cluster.leader].service
    follower = cluster.followers[0]
    received_before = cluster.network.received_bytes(follower)
    taken_bytes = 0

    async def body() -> AsyncIterator[bytes]:
        nonlocal taken_bytes
        while True:
            await asyncio.sleep(0.01)
            taken_bytes += MIB
            yield os.urandom(MIB)

    with service.access.acting_as(Caller("test", ALL_PERMISSIONS)):
        upload = asyncio.create_task(
            service.uploads.put(CommitFile("/large", 0), UploadBody(body(), None), WriteOptions(ack=ack))
        )
    await until(lambda: upload.done() or cluster.network.received_bytes(follower) > received_before + CHUNK_BYTES)
    assert upload.cancel(), upload.exception()
    await asyncio.wait([upload])
    return taken_bytes // CHUNK_BYTES


@pytest.mark.deep
@pytest.mark.parametrize("ack", ["quorum", "all"])
def test_leader_reads_an_upload_no_faster_than_slow_links_carry_it(tmp_path: Path, ack: Any) -> None:
    """Otherwise it takes 8 or 16 chunks at once, and the client sees no progress until they have been sent."""

    async def main() -> None:
        async with slow_network_cluster(tmp_path) as cluster:
            await cluster.client.admin.cluster.wait()
            cluster.network.limit(12 * MBIT)
            await cluster.client.write("/measured", os.urandom(2 * MIB), ack="all")  # so that chunks are relayed
            waited_s = waits_at("link_congestion").total_s()
            assert await measure_read_ahead(cluster, ack) <= 5
            assert waits_at("link_congestion").total_s() > waited_s

    run_in_idle_time(main(), speed=2)


@pytest.mark.deep
async def test_slow_member_does_not_delay_a_put_and_receives_each_chunk_once(tmp_path: Path) -> None:
    data = os.urandom(12 * MIB)
    async with slow_network_cluster(tmp_path, backfill_period_s=0.2) as cluster:
        slow = cluster.followers[0]
        cluster.network.limit(MBIT, slow)
        await cluster.client.write("/large", data)
        assert cluster.network.received_bytes(slow) < len(data) / 2
        cluster.network.limit(40 * MBIT, slow)
        await cluster.client.admin.cluster.wait()
        assert_sent_once(cluster, len(data))


@pytest.mark.deep
async def test_high_latency_follower_serves_linearizable_reads(tmp_path: Path) -> None:
    async with slow_network_cluster(tmp_path) as cluster:
        cluster.network.round_trip_s = 0.3
        await cluster.client.write("/new", b"new")
        async with AsyncClient(cluster.nodes[cluster.followers[0]].url, direct=False) as client:
            assert await client.read("/new") == b"new"


@pytest.mark.deep
async def test_member_that_cannot_open_connections_is_reported(tmp_path: Path) -> None:
    async with slow_network_cluster(tmp_path, cannot_dial="n3") as cluster:
        status = await cluster.client.admin.cluster.status()
        while not all(member.reachable for member in status.members):
            status = await cluster.client.admin.cluster.status()
        assert any(reason.startswith("n3 cannot connect to n1: ") for reason in reasons_not_to_stop(status))
        findings = (await diagnose(cluster.client)).findings
        assert any("n3: " in finding.what for finding in findings if finding.about == "peer")
        cluster.network.cannot_dial.clear()
        await cluster.client.admin.cluster.wait()


@pytest.mark.deep
@pytest.mark.parametrize(
    ("mbit", "round_trip_s", "files", "mib", "ack"),
    [(20, 0.02, 1, 96, "quorum"), (20, 0.3, 8, 8, "quorum"), (2, 0.02, 1, 9, "all"), (2, 0.3, 3, 3, "quorum")],
)
async def test_large_puts_over_slow_links_send_each_chunk_once(
    tmp_path: Path, mbit: int, round_trip_s: float, files: int, mib: int, ack: Any
) -> None:
    async with slow_network_cluster(tmp_path) as cluster:
        cluster.network.limit(mbit * MBIT)
        cluster.network.round_trip_s = round_trip_s
        puts = [cluster.client.write(f"/{number}", os.urandom(mib * MIB), ack=ack) for number in range(files)]
        await cluster.run_with_stable_leader(asyncio.gather(*puts))
        # A quorum can leave all chunks to one member's backfill, which pauses between its rounds.
        backfill_s = 2 * files * mib * MIB / (mbit * MBIT)
        await cluster.client.admin.cluster.wait(timeout=cluster.client.options.deadline_s + backfill_s)
        assert_sent_once(cluster, files * mib * MIB)


@pytest.mark.deep
async def test_s3_multipart_upload_over_slow_links_sends_each_chunk_once(tmp_path: Path) -> None:
    data = os.urandom(40 * MIB)
    async with slow_network_cluster(tmp_path) as cluster:
        secret = await cluster.client.admin.tokens.create("key", ["admin:/"], s3=True)
        await cluster.client.mkdir("/bucket")
        cluster.network.limit(20 * MBIT)
        async with S3Server(S3Config("127.0.0.1:0"), AccessKeyCache(Options((cluster.frontend,)))) as server:
            s3 = boto3.client(
                "s3",
                endpoint_url=server.url,
                aws_access_key_id="key",
                aws_secret_access_key=secret,
                region_name="us-east-1",
            )
            with closing(s3):
                await cluster.run_with_stable_leader(
                    asyncio.to_thread(s3.upload_fileobj, io.BytesIO(data), "bucket", "large")
                )
        assert_sent_once(cluster, len(data))
        assert await cluster.client.read("/bucket/large") == data


@pytest.mark.deep
@pytest.mark.parametrize("are_all_slow", [True, False])
async def test_slow_owner_is_substituted_only_by_a_faster_member(tmp_path: Path, are_all_slow: bool) -> None:
    data = os.urandom(48 * MIB)
    async with slow_network_cluster(tmp_path) as cluster:
        await cluster.client.admin.cluster.wait()
        await cluster.client.admin.cluster.place(copies=2)
        slow = cluster.followers[0]
        cluster.network.limit(*([20 * MBIT] if are_all_slow else [MBIT, slow]))
        await cluster.run_with_stable_leader(cluster.client.write("/large", data))
        if are_all_slow:
            sent = cluster.nodes[cluster.leader].service.replicas.counters.sent
            here = sum(path.stat().st_size == 4 * MIB for path in (tmp_path / cluster.leader / "chunks").rglob("*"))
            assert sent + here < 2.5 * 12  # 12 chunks; substituting every slow owner would give 3 replicas each
        else:
            assert cluster.network.received_bytes(slow) < 4 * MIB


@pytest.mark.deep
async def test_put_resumes_on_the_next_leader(tmp_path: Path) -> None:
    data = os.urandom(24 * MIB)
    async with slow_network_cluster(tmp_path) as cluster:
        cluster.network.limit(20 * MBIT)
        put = asyncio.create_task(cluster.client.write("/large", data))
        await until(lambda: cluster.network.received_bytes(cluster.followers[0]) > 6 * MIB)
        await cluster.stop(cluster.leader)
        await put
        assert await cluster.client.read("/large") == data


@pytest.mark.deep
@pytest.mark.parametrize("round_trip_s", [0.02, 0.3])
async def test_large_log_entries_do_not_cause_an_election(tmp_path: Path, round_trip_s: float) -> None:
    async with slow_network_cluster(tmp_path) as cluster:
        cluster.network.limit(2 * MBIT)
        cluster.network.round_trip_s = round_trip_s
        puts = [cluster.client.write(f"/{number}", os.urandom(30_000)) for number in range(30)]
        await cluster.run_with_stable_leader(asyncio.gather(*puts))


@pytest.mark.deep
async def test_high_latency_members_elect_a_new_leader(tmp_path: Path) -> None:
    async with slow_network_cluster(tmp_path) as cluster:
        cluster.network.round_trip_s = 0.3
        await cluster.client.write("/before", b"")
        await cluster.stop(cluster.leader)
        await cluster.client.write("/after", b"")


@pytest.mark.deep
async def test_read_fetches_missing_chunks_over_a_slow_link(tmp_path: Path) -> None:
    data = os.urandom(9 * MIB + 1)  # every chunk is too large for a batch, whose transfer a read does not share
    async with slow_network_cluster(tmp_path) as cluster:
        away = cluster.followers[0]
        config = cluster.nodes[away].config
        await cluster.stop(away)
        await cluster.client.write("/large", data)
        async with AsyncClient(cluster.frontend, direct=False) as client:
            await asyncio.gather(*(client.write(f"/{number}", os.urandom(30_000)) for number in range(60)))
        cluster.network.limit(2 * MBIT, away)
        async with Node(config) as node, AsyncClient(node.url, direct=False) as client:
            revision = await cluster.client.revision()
            await until(lambda: node.service.reader.revision() >= revision)  # before that, it would forward the read
            assert await client.read("/large") == data
            await cluster.client.admin.cluster.wait()
            assert node.service.replicas.counters.fetched_bytes == len(data)
        assert cluster.network.received_bytes(away) < 1.2 * (len(data) + 60 * 30_000)
