"""The per-token request rate limit."""

from pathlib import Path

import pytest

from raftfs.errors import TooManyRequests
from raftfs.server.service.caller import Caller
from raftfs.server.service.read_holds import Claim
from raftfs.server.state.commands import Grant, ReadHold
from tests.support.three_services import FakeCluster, fake_cluster


async def test_rate_limit_allows_a_one_second_burst_then_a_steady_rate(tmp_path: Path) -> None:
    async with fake_cluster(tmp_path, 1) as one:
        access, waits_s = one.leader.access, []

        def count_accepted(token: int, attempts: int) -> int:
            taken = 0
            for _ in range(attempts):
                try:
                    with access.acting_as(Caller(f"token{token}", [], token, requests_per_s=10)):
                        taken += 1
                except TooManyRequests as error:
                    waits_s.append(error.retry_after_s)
            return taken

        assert count_accepted(1, 15) == 10
        assert waits_s == [pytest.approx(0.1)] * 5
        assert count_accepted(2, 5) == 5, "each has its own"
        one.clock.advance(0.3)
        assert count_accepted(1, 15) == 3
        one.clock.advance(1000)
        assert count_accepted(1, 15) == 10


async def test_holds_and_lease_renewals_have_allowances_of_their_own(tmp_path: Path) -> None:
    caller = Caller("app", [], 1, requests_per_s=1)
    async with fake_cluster(tmp_path, 1) as one:
        for allowance in ("holds", "renewals", "requests"):
            one.leader.access.acting_as(caller, allowance=allowance)
            with pytest.raises(TooManyRequests):
                one.leader.access.acting_as(caller, allowance=allowance)


async def test_only_a_due_renewal_of_an_existing_hold_is_free(three: FakeCluster) -> None:
    caller = Caller("app", [Grant("reader", "/")], 1, requests_per_s=1)
    file, _ = await three.put("/f", b"data")
    hold = ReadHold("/f", file.revision)
    follower = three.services["n2"]
    assert not follower.access.take_free_renewal(caller, hold)
    follower.files.holds.renew(Claim(hold, False, "app", "open"), 1000)
    assert follower.access.take_free_renewal(caller, hold)
    assert not follower.access.take_free_renewal(caller, hold)
    assert not three.leader.access.take_free_renewal(caller, hold)
    await three.leader.retention.holds.publish(will_prune=True)
    assert not three.leader.access.take_free_renewal(Caller("stranger", [], 2), hold)
    assert three.leader.access.take_free_renewal(caller, hold), "so that the reader can move to another node"
