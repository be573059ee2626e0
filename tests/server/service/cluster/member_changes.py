"""Prepares membership changes, and reads why one is rejected."""

from collections.abc import Awaitable, Callable

import pytest

from raftfs.errors import Unavailable
from raftfs.server.consensus import MemberRecord
from tests.support.three_services import FakeCluster


def addresses(name: str) -> tuple[str, str]:
    return f"{name}.example:1", f"http://{name}.example:2"


def set_learner(cluster: FakeCluster, name: str, uuid: str) -> None:
    """Record a member as a learner with this data directory."""
    record = MemberRecord(name, *addresses(name), uuid=uuid, voter=False)
    cluster.log.configuration = cluster.log.configuration.with_member(record)


async def rejection(change: Callable[..., Awaitable[None]], name: str) -> str:
    """Return the reason for which a member cannot be removed or replaced, once the check of all chunks has finished."""
    while True:
        with pytest.raises(Unavailable) as caught:
            await change(name, timeout_s=0.3)
        if "% done)" not in caught.value.detail and "are verifying" not in caught.value.detail:
            return caught.value.detail
