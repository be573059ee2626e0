"""Leases survive what the cluster survives, and a holder stops before another one starts."""

import asyncio
import subprocess
from collections.abc import Iterator
from contextlib import AsyncExitStack, contextmanager

import pytest

from raftfs import AsyncClient, errors, limits
from raftfs.testing import LocalCluster
from raftfs.testing.processes import Process, raftfs_command, raftfs_environment
from raftfs_cli.terminal import exit_codes
from tests.support.clusters import NO_ELECTIONS, run_cluster
from tests.support.http_requests import send
from tests.support.stages import quick_first


@pytest.fixture(scope="module")
def cluster() -> Iterator[LocalCluster]:
    with run_cluster(**NO_ELECTIONS) as cluster:
        yield cluster


@contextmanager
def frozen(cluster: LocalCluster, name: str) -> Iterator[None]:
    cluster.pause(name)
    try:
        yield
    finally:
        cluster.resume(name)


def server_with_role(cluster: LocalCluster, role: str) -> str:
    cluster.wait_ready()
    leader = cluster.leader()
    follower = next(node for node in cluster.nodes if node != leader)
    return {"leader": leader, "follower": follower, "frontend": "frontend"}[role]


@pytest.mark.parametrize("role", quick_first(1, ["follower", "leader", "frontend"]))
async def test_leases_and_short_calls_survive_a_frozen_server(cluster: LocalCluster, role: str) -> None:
    victim = server_with_role(cluster, role)
    urls = [cluster.url_of(victim), *cluster.node_urls.values()]
    async with AsyncExitStack() as stack:
        holder, writer, reader = [await stack.enter_async_context(AsyncClient(urls)) for _ in range(3)]
        await stack.enter_async_context(holder.lease(role))
        with frozen(cluster, victim):
            await asyncio.gather(
                writer.append(f"/{role}", b"once", timeout=9),
                reader.stat("/", timeout=9),
                asyncio.sleep(limits.LEASE_S_DEFAULT),
            )
        assert await reader.read(f"/{role}") == b"once"
        # Leaving the block raises LeaseLost if the lease was lost.


async def test_waiters_obey_their_own_timeouts_in_an_outage(cluster: LocalCluster) -> None:
    async def hold(fs: AsyncClient, timeout_s: float | None) -> None:
        async with fs.lease(f"/outage/{timeout_s}", ttl_s=4, timeout=timeout_s):
            pass

    async with AsyncClient(cluster.url, deadline_s=1) as hasty, AsyncClient(cluster.url, deadline_s=600) as patient:
        await patient.stat("/")
        with frozen(cluster, "frontend"):
            waiters = [asyncio.create_task(hold(hasty, timeout_s)) for timeout_s in (None, 600)]
            with pytest.raises(errors.UnknownOutcome):  # the frontend has received the acquisition
                await asyncio.wait_for(hold(patient, 1), 60)
            assert not any(waiter.done() for waiter in waiters)
        await asyncio.wait_for(asyncio.gather(*waiters), 120)


async def test_holder_is_notified_before_another_client_gets_the_lease(cluster: LocalCluster) -> None:
    async with AsyncClient(cluster.url) as cut_off, AsyncClient(cluster.node_urls.values()) as other:
        lease = await cut_off.lease("/handover", ttl_s=3).__aenter__()
        notified = asyncio.create_task(lease.wait_lost())
        with frozen(cluster, "frontend"):
            async with other.lease("/handover"):
                assert notified.done()
        with pytest.raises(errors.LeaseLost, match="could not be renewed"):
            await lease.__aexit__(None, None, None)


@pytest.mark.deep
def test_command_that_ignores_sigterm_is_gone_before_another_client_gets_the_lease(cluster: LocalCluster) -> None:
    script = "trap 'echo asked' TERM; echo $$; for i in $(seq 1000); do sleep 0.1; done"
    line = [*raftfs_command(), "lease", "run", "--ttl", "30", "stubborn", "--", "sh", "-c", script]
    environment = raftfs_environment() | cluster.environment
    with subprocess.Popen(line, env=environment, stdout=subprocess.PIPE, text=True) as running:
        command = Process.find(int(running.stdout.readline()))
        with frozen(cluster, "frontend"), cluster.client(*cluster.node_urls.values()) as fs, fs.lease("stubborn"):
            assert not command.alive
        assert running.stdout.read() == "asked\n"
    assert running.returncode == exit_codes.CONFLICT


@pytest.mark.deep
def test_renewals_have_a_rate_limit_of_their_own() -> None:
    with run_cluster(nodes=1, auth=True) as cluster, cluster.client() as admin:
        token = admin.admin.tokens.create("limited", ["writer:/"], requests_per_s=1)
        body = b'{"token": %d, "ttl_s": 600}' % admin.leases.acquire("job", ttl_s=600).token
        headers = {"Authorization": f"Bearer {token}", "Content-Type": "application/json"}

        def status_of(method: str, target: str) -> int:
            return send(cluster.node_urls["n1"], method, target, body=body, headers=headers).status

        assert any(status_of("PUT", "/v1/files/f") == 429 for _ in range(100))
        assert status_of("PATCH", "/v1/leases/job") == 200
        assert any(status_of("PATCH", "/v1/leases/job") == 429 for _ in range(100))
