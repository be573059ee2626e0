"""The per-token request rate limit."""

from __future__ import annotations

from pathlib import Path

import pytest

from raftfs.errors import TooManyRequests
from raftfs.server.service.authorization import Caller
from tests.support.three_services import trio


async def test_a_second_s_worth_at_once_then_evenly(tmp_path: Path) -> None:
    async with trio(tmp_path, 1) as one:
        access, waits_s = one.leader.access, []

        def sent(token: int, many: int) -> int:
            taken = 0
            for _ in range(many):
                try:
                    with access.acting(Caller("x", [], token, requests_per_s=10)):
                        taken += 1
                except TooManyRequests as error:
                    waits_s.append(error.retry_after_s)
            return taken

        assert sent(1, 15) == 10
        assert waits_s == [pytest.approx(0.1)] * 5
        assert sent(2, 5) == 5, "each has its own"
        one.clock.advance(0.3)
        assert sent(1, 15) == 3
        one.clock.advance(1000)
        assert sent(1, 15) == 10
