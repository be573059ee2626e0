"""Lock requests for a delegated file wait for the recall, which the delegate can see on every node."""

from __future__ import annotations

import asyncio

import pytest

from raftfs import errors
from raftfs.server.service import WriteOptions
from raftfs.server.state import Claim, Delegate, GiveBack, LeaseAcquire, LeaseRelease, LockSet, OwnLock
from tests.support.three_services import Trio


async def lease(three: Trio, name: str) -> Claim:
    return Claim(name, (await three.leader.proposer.propose(LeaseAcquire(name, name, 60_000))).lease.token)


@pytest.fixture
async def delegate(three: Trio) -> Claim:
    await three.leader.proposer.propose(Delegate("/f", claim := await lease(three, "/delegate"), 7))
    return claim


async def recalled(three: Trio, node: str, claim: Claim) -> None:
    async with asyncio.timeout(30):
        while not (await three.services[node].locking.delegations(claim, 5))[0][1]:  # noqa: ASYNC110 - as a mount asks
            await asyncio.sleep(0.005)


@pytest.mark.parametrize("node", ["n1", "n2"])
async def test_a_lock_is_decided_when_the_delegate_has_named_its_own(three: Trio, delegate, node) -> None:
    assert [is_recalled for _, is_recalled in await three.services[node].locking.delegations(delegate, 5)] == [False]
    command = LockSet("/f", await lease(three, "/other"), 1, "read", 5, 6)
    asking = asyncio.create_task(three.leader.locking.set(command, WriteOptions()))
    await recalled(three, node, delegate)
    await three.leader.proposer.propose(GiveBack("/f", delegate, 7, [OwnLock(1, True, 0, 10)]))
    with pytest.raises(errors.LeaseHeld, match="bytes 0 to 10"):
        await asking


async def test_a_list_at_a_follower_recalls_too(three: Trio, delegate) -> None:
    listing = asyncio.create_task(three.services["n3"].locking.locks("/f", 30))
    await recalled(three, "n2", delegate)
    await three.leader.proposer.propose(GiveBack("/f", delegate, 7, [OwnLock(1, True, 0, 10)]))
    assert [(lock.start, lock.stop) for lock in await listing] == [(0, 10)]


async def test_a_silent_delegate_is_waited_for_until_its_lease_ends(three: Trio, delegate) -> None:
    command = LockSet("/f", await lease(three, "/other"), 1, "write", 0, 1)
    with pytest.raises(errors.DeadlineExceeded, match="the locks of /f are delegated to /delegate") as refused:
        await three.leader.locking.set(command, WriteOptions(timeout_s=0.02))
    assert refused.value.outcome == "not_applied"
    asking = asyncio.create_task(three.leader.locking.set(command, WriteOptions()))
    await three.leader.proposer.propose(LeaseRelease("/delegate"))
    await asking
