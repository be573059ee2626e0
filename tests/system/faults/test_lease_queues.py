"""Clients that wait for a lease keep their order through any server, also when the leader or a waiter dies."""

import asyncio
from contextlib import AsyncExitStack

import pytest

from raftfs import AsyncClient, limits
from raftfs.testing.processes import raftfs_command, raftfs_environment
from tests.support.clusters import NO_ELECTIONS, run_cluster, wait_until
from tests.support.http_requests import send

pytestmark = pytest.mark.cluster


def count_waits(url: str) -> float:
    """Return the number of waiters' requests to which a server has responded."""
    lines = send(url, "GET", "/metrics").body.decode().splitlines()
    counts = [line for line in lines if line.startswith("raftfs_http_request_seconds_count") and '"waiters"' in line]
    return sum(float(line.split()[-1]) for line in counts)


async def wait_for_responses(url: str, count: float) -> None:
    await asyncio.to_thread(wait_until, f"{count:g} responses to waiters", lambda: count_waits(url) >= count)


async def test_order_survives_a_failover_and_a_killed_waiter() -> None:
    turns: list[int] = []

    async def take_turn(fs: AsyncClient, number: int) -> None:
        async with fs.lease("/job", ttl_s=600):
            turns.append(number)

    with run_cluster(**NO_ELECTIONS) as cluster:
        leader = cluster.leader()
        leader_url = cluster.node_urls[leader]
        followers = [url for url in cluster.node_urls.values() if url != leader_url]
        # With a lease of a day, the test would not end if the dead waiter acquired it.
        command = [*raftfs_command(), "lease", "run", "job", "--ttl", "1d", "--", "true"]
        async with AsyncExitStack() as stack:
            holder = await stack.enter_async_context(AsyncClient(cluster.url))
            held = await holder.leases.acquire("/job", ttl_s=600)
            doomed = await asyncio.create_subprocess_exec(*command, env=raftfs_environment() | cluster.environment)
            await wait_for_responses(leader_url, 1)
            waiting = []
            for number, urls in enumerate(
                [[cluster.url], [leader_url, followers[0]], followers[:1], followers[1:]] * 2
            ):
                fs = await stack.enter_async_context(AsyncClient(urls))
                waiting.append(asyncio.create_task(take_turn(fs, number)))
                async with asyncio.timeout(60):  # it takes a permit once it has its ticket
                    while fs._transport.held_request_permits._value == limits.CLIENT_CONNECTIONS_MAX:  # noqa: ASYNC110
                        await asyncio.sleep(0.01)

            cluster.kill(leader)
            new_leader_url = cluster.node_urls[await asyncio.to_thread(cluster.leader)]
            # Each waiter gets a response every two seconds, so all have arrived after two rounds.
            await wait_for_responses(new_leader_url, count_waits(new_leader_url) + 2 * (len(waiting) + 1))
            doomed.kill()
            await doomed.wait()
            await holder.leases.release("/job", held.token)
            async with asyncio.timeout(120):
                await asyncio.gather(*waiting)
    assert turns == list(range(8))
