"""A recovered cluster runs next to the old one. Once the newer term is known, the old leader is never trusted."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import AsyncExitStack

import pytest

from raftfs.limits import RECOVERY_TERMS
from raftfs.server.frontend import NodeDirectory
from raftfs.server.frontend.upstream import Upstream
from tests.server.frontend.scripted_node import ScriptedNode, silence

OLD = 5


@pytest.fixture
async def two() -> AsyncIterator[tuple[ScriptedNode, ScriptedNode, Upstream]]:
    """Two nodes that both claim to be the leader, in terms OLD_TERM and OLD_TERM + 1."""
    async with AsyncExitStack() as stack:
        old, new = [await stack.enter_async_context(ScriptedNode(silence)) for _ in range(2)]
        old.term, new.term = OLD, OLD + 1
        upstream = Upstream()
        stack.push_async_callback(upstream.close)
        yield old, new, upstream


async def test_a_leader_of_before_the_recovery_is_not_believed_any_more(
    two: tuple[ScriptedNode, ScriptedNode, Upstream],
) -> None:
    old, new, upstream = two
    new.term = OLD + RECOVERY_TERMS
    directory = NodeDirectory(upstream, [old.url, new.url])
    while await directory.find() != new.url:
        pass  # until both have responded, the first responder is trusted
    new.leads = None
    assert await directory.find() is None
    new.leads = new.url
    assert await directory.find() == new.url
    await directory.close()


async def test_a_node_of_the_recovered_cluster_never_believed_it(
    two: tuple[ScriptedNode, ScriptedNode, Upstream],
) -> None:
    old, _, upstream = two
    directory = NodeDirectory(upstream, [old.url], term=lambda: OLD + RECOVERY_TERMS)
    assert await directory.find() is None
    await directory.close()


async def test_terms_that_differ_by_elections_alone_are_of_one_cluster(
    two: tuple[ScriptedNode, ScriptedNode, Upstream],
) -> None:
    old, new, upstream = two
    directory = NodeDirectory(upstream, [old.url, new.url], term=lambda: OLD + 100)
    while await directory.find() != new.url:
        pass
    new.leads = None
    assert await directory.find() == old.url
    await directory.close()
