"""Who a node takes the caller for, and what it does without one."""

from __future__ import annotations

import pytest

from raftfs.errors import Unauthorized
from raftfs.server.service.caller import NODE, Caller, CallerScope, current_caller
from raftfs.server.state.commands import Grant, TokenCreate
from tests.support.three_services import FakeCluster

READER = [Grant("reader", "/")]


async def test_nothing_is_read_or_written_without_a_caller(three: FakeCluster) -> None:
    await three.put("/f", b"old")
    with CallerScope(None):
        with pytest.raises(RuntimeError, match="no caller"):
            await three.put("/f", b"new")
        with pytest.raises(RuntimeError, match="no caller"):
            await three.read("n1", "/f")
    assert await three.read("n1", "/f") == b"old"


async def test_background_work_of_a_request_runs_as_the_node(three: FakeCluster) -> None:
    async def work() -> Caller:
        await three.put("/f", b"data")
        return current_caller()

    with CallerScope(Caller("reader", READER)):
        assert await three.leader.context.background.spawn(work(), "work") is NODE
    assert not NODE.touched


async def test_certificate_named_like_a_secret_token_is_rejected(three: FakeCluster) -> None:
    await three.leader.proposer.propose(TokenCreate("secret", READER, bytes(32)))
    await three.leader.proposer.propose(TokenCreate("certified", READER))
    assert (await three.leader.access.authenticate(name="certified", timeout_s=30)).name == "certified"
    with pytest.raises(Unauthorized):
        await three.leader.access.authenticate(name="secret", timeout_s=30)
