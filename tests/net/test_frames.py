"""Matching of responses to pending requests."""

from __future__ import annotations

import asyncio

import pytest

from raftfs.net.frames import PendingAnswers


async def test_answers_come_in_any_order_and_late_ones_are_ignored() -> None:
    pending = PendingAnswers[bytes]()
    (one, first), (two, second), (three, third) = (pending.expect() for _ in range(3))
    assert len({one, two, three}) == 3
    pending.resolve(two, b"second")
    pending.resolve(two, b"again")
    pending.resolve(one, ValueError("refused"))
    pending.forget(three)
    pending.resolve(three, b"late")
    assert await second == b"second"
    with pytest.raises(ValueError, match="refused"):
        await first
    assert not third.done()
    pending.forget(one)
    assert pending
    pending.forget(two)
    assert not pending


async def test_a_lost_connection_fails_what_waits() -> None:
    pending = PendingAnswers[bytes]()
    (_, one), (_, two) = pending.expect(), pending.expect()
    one.cancel()
    pending.fail(ConnectionError, "lost")
    with pytest.raises(ConnectionError, match="lost"):
        await asyncio.wait_for(two, 1)
