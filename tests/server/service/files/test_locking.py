"""Lock requests for a delegated file wait for the recall, which the delegate can see on every node."""

import asyncio

import pytest

from raftfs import errors
from raftfs.server.service import WriteOptions
from raftfs.server.state import Claim
from raftfs.server.state.commands import (
    Delegate,
    DelegatedLock,
    LeaseAcquire,
    LeaseRelease,
    ReturnDelegation,
    SetFileLock,
)
from tests.support.three_services import FakeCluster


async def acquire_lease(three: FakeCluster, name: str) -> Claim:
    return Claim(name, (await three.leader.proposer.propose(LeaseAcquire(name, name, 60_000))).lease.token)


@pytest.fixture
async def delegate(three: FakeCluster) -> Claim:
    await three.leader.proposer.propose(Delegate("/f", claim := await acquire_lease(three, "/delegate"), 7))
    return claim


async def wait_until_recalled(three: FakeCluster, node: str, claim: Claim) -> None:
    async with asyncio.timeout(30):
        while not (await three.services[node].locking.list_delegations(claim, 5))[0][1]:  # noqa: ASYNC110 - as a mount asks
            await asyncio.sleep(0.005)


@pytest.mark.parametrize("node", ["n1", "n2"])
async def test_lock_request_is_decided_after_the_delegate_returns_its_locks(three: FakeCluster, delegate, node) -> None:
    assert [is_recalled for _, is_recalled in await three.services[node].locking.list_delegations(delegate, 5)] == [
        False
    ]
    command = SetFileLock("/f", await acquire_lease(three, "/other"), 1, "read", 5, 6)
    request = asyncio.create_task(three.leader.locking.set_lock(command, WriteOptions()))
    await wait_until_recalled(three, node, delegate)
    await three.leader.proposer.propose(ReturnDelegation("/f", delegate, 7, [DelegatedLock(1, True, 0, 10)]))
    with pytest.raises(errors.LeaseHeld, match="bytes 0 to 10"):
        await request


async def test_listing_locks_on_a_follower_recalls_the_delegation(three: FakeCluster, delegate) -> None:
    listing = asyncio.create_task(three.services["n3"].locking.list_locks("/f", 30))
    await wait_until_recalled(three, "n2", delegate)
    await three.leader.proposer.propose(ReturnDelegation("/f", delegate, 7, [DelegatedLock(1, True, 0, 10)]))
    assert [(lock.start, lock.stop) for lock in await listing] == [(0, 10)]


async def test_lock_request_waits_for_an_unresponsive_delegate_until_its_lease_ends(
    three: FakeCluster, delegate
) -> None:
    command = SetFileLock("/f", await acquire_lease(three, "/other"), 1, "write", 0, 1)
    with pytest.raises(errors.DeadlineExceeded, match="the locks of /f are delegated to /delegate") as rejected:
        await three.leader.locking.set_lock(command, WriteOptions(timeout_s=0.02))
    assert rejected.value.outcome == "not_applied"
    request = asyncio.create_task(three.leader.locking.set_lock(command, WriteOptions()))
    await three.leader.proposer.propose(LeaseRelease("/delegate"))
    await request
