"""A leader whose entries do not commit accepts only so many writes, and keeps most of them out of its log."""

import asyncio
from collections.abc import AsyncIterator
from typing import Any

import pytest

from raftfs import limits
from raftfs.common.limit_waits import wait_totals_s
from raftfs.errors import Overloaded
from raftfs.server.consensus.core.proposals import (
    ENTRIES_IN_FLIGHT_MAX,
    PROPOSALS_WAITING_BYTES_MAX,
    PROPOSALS_WAITING_MAX,
    ProposalQueue,
)
from tests.fault_injection.overrides import overridden


class StalledLeader:
    def __init__(self) -> None:
        self.entries = 0
        self.proposals = ProposalQueue(self._append)
        self._writes: list[asyncio.Future[Any]] = []

    def _append(self, data: bytes) -> tuple[int, int]:
        self.entries += 1
        return self.entries, 1

    def propose(self, command: bytes) -> None:
        self._writes.append(self.proposals.begin(command, lambda: None, timeout_s=600))
        self.proposals.append_queued_to_log(self.entries, is_replicating=True)

    async def stop(self) -> list[str]:
        """Return the outcomes that the clients see."""
        self.proposals.close()
        return [error.outcome for error in await asyncio.gather(*self._writes, return_exceptions=True)]


@pytest.fixture
async def leader() -> AsyncIterator[StalledLeader]:
    leader = StalledLeader()
    yield leader
    await leader.stop()


@pytest.mark.parametrize(
    ("size", "accepted"),
    [
        (1, PROPOSALS_WAITING_MAX),
        (
            limits.COMMAND_BYTES_MAX,
            ENTRIES_IN_FLIGHT_MAX + PROPOSALS_WAITING_BYTES_MAX // limits.COMMAND_BYTES_MAX,
        ),
    ],
    ids=["count", "bytes"],
)
async def test_full_queue_rejects_writes(leader: StalledLeader, size: int, accepted: int) -> None:
    command = bytes(size)
    for _ in range(accepted):
        leader.propose(command)
    with pytest.raises(Overloaded) as raised:
        leader.propose(command)
    assert raised.value.outcome == "not_applied"


async def test_large_writes_stay_out_of_the_log_and_can_be_retried(leader: StalledLeader) -> None:
    command = bytes(limits.COMMAND_BYTES_MAX)
    for _ in range(ENTRIES_IN_FLIGHT_MAX + 10):
        leader.propose(command)
    assert await leader.stop() == ["unknown"] * ENTRIES_IN_FLIGHT_MAX + ["not_applied"] * 10


async def test_small_writes_are_pipelined_only_up_to_a_limit(leader: StalledLeader) -> None:
    with overridden(limits, PIPELINE_INTERVAL_S=0.0):
        for _ in range(limits.PIPELINED_ENTRIES_MAX + 10):
            leader.propose(b"small")
    assert await leader.stop() == ["unknown"] * limits.PIPELINED_ENTRIES_MAX + ["not_applied"] * 10


@pytest.mark.parametrize("is_appended_later", [True, False])
async def test_writes_count_as_waiting_only_while_held_back(leader: StalledLeader, is_appended_later: bool) -> None:
    async def is_anyone_waiting() -> bool:
        before_s = wait_totals_s()["entries_in_flight"]
        await asyncio.sleep(0.005)
        return wait_totals_s()["entries_in_flight"] != before_s

    command = bytes(limits.COMMAND_BYTES_MAX)
    for _ in range(ENTRIES_IN_FLIGHT_MAX):
        leader.propose(command)
    assert not await is_anyone_waiting()
    leader.propose(command)
    assert await is_anyone_waiting()
    if is_appended_later:
        leader.proposals.append_queued_to_log(0)
    else:
        leader.proposals.reject_queued_proposals()
    assert not await is_anyone_waiting()
