"""A recovered cluster runs next to the old one. Once the newer term is known, the old leader is never trusted."""

from collections.abc import AsyncIterator
from contextlib import AsyncExitStack

import pytest

from raftfs.limits import RECOVERY_TERMS
from raftfs.server.frontend import NodeDirectory
from raftfs.server.frontend.upstream import Upstream
from tests.server.frontend.scripted_node import ScriptedNode, never_respond

OLD_TERM = 5


@pytest.fixture
async def two() -> AsyncIterator[tuple[ScriptedNode, ScriptedNode, Upstream]]:
    """Two nodes that both claim to be the leader, in terms OLD_TERM and OLD_TERM + 1."""
    async with AsyncExitStack() as stack:
        old, new = [await stack.enter_async_context(ScriptedNode(never_respond)) for _ in range(2)]
        old.term, new.term = OLD_TERM, OLD_TERM + 1
        upstream = Upstream()
        stack.push_async_callback(upstream.close)
        yield old, new, upstream


async def test_leader_from_before_a_recovery_is_no_longer_trusted(
    two: tuple[ScriptedNode, ScriptedNode, Upstream],
) -> None:
    old, new, upstream = two
    new.term = OLD_TERM + RECOVERY_TERMS
    directory = NodeDirectory(upstream, [old.url, new.url])
    while await directory.find_leader() != new.url:
        pass  # until both have responded, the first responder is trusted
    new.leader_url = None
    assert await directory.find_leader() is None
    new.leader_url = new.url
    assert await directory.find_leader() == new.url
    await directory.close()


async def test_node_of_the_recovered_cluster_never_trusts_the_old_leader(
    two: tuple[ScriptedNode, ScriptedNode, Upstream],
) -> None:
    old, _, upstream = two
    directory = NodeDirectory(upstream, [old.url], term=lambda: OLD_TERM + RECOVERY_TERMS)
    assert await directory.find_leader() is None
    await directory.close()


async def test_small_term_gap_is_not_mistaken_for_a_recovery(
    two: tuple[ScriptedNode, ScriptedNode, Upstream],
) -> None:
    old, new, upstream = two
    directory = NodeDirectory(upstream, [old.url, new.url], term=lambda: OLD_TERM + 100)
    while await directory.find_leader() != new.url:
        pass
    new.leader_url = None
    assert await directory.find_leader() == old.url
    await directory.close()
