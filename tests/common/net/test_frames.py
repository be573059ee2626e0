"""Matching of responses to pending requests."""

import asyncio

import pytest

from raftfs.common.net.frames import PendingAnswers


async def test_responses_arrive_in_any_order_and_late_ones_are_ignored() -> None:
    pending = PendingAnswers[bytes]()
    (one, first), (two, second), (three, third) = (pending.register() for _ in range(3))
    assert len({one, two, three}) == 3
    pending.resolve(two, b"second")
    pending.resolve(two, b"again")
    pending.resolve(one, ValueError("refused"))
    pending.unregister(three)
    pending.resolve(three, b"late")
    assert await second == b"second"
    with pytest.raises(ValueError, match="refused"):
        await first
    assert not third.done()
    pending.unregister(one)
    assert pending
    pending.unregister(two)
    assert not pending


async def test_lost_connection_fails_all_pending_requests() -> None:
    pending = PendingAnswers[bytes]()
    (_, one), (_, two) = pending.register(), pending.register()
    one.cancel()
    pending.fail_all(ConnectionError, "lost")
    with pytest.raises(ConnectionError, match="lost"):
        await asyncio.wait_for(two, 1)
