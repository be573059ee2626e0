"""The per-token request rate limit."""

from __future__ import annotations

from pathlib import Path

import pytest

from raftfs.errors import TooManyRequests
from raftfs.server.service.caller import Caller
from tests.support.three_services import fake_cluster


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
