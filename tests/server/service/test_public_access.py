"""Whether a path is public is decided on the current state, because the S3 gateway enforces private ACLs by it."""

from __future__ import annotations

import pytest

from raftfs.errors import Forbidden, Unavailable
from raftfs.server.service.public_shares import PublicRead, Scope
from tests.support.three_services import FakeCluster


async def test_isolated_node_does_not_report_a_path_as_private(three: FakeCluster) -> None:
    access, read = three.services["n3"].access, PublicRead("/f", listing_prefix=None, scope=Scope.ACLS)
    with pytest.raises(Forbidden):
        await access.acting_as_anonymous(read, 1.0)
    async with three.member_down("n3"):
        with pytest.raises(Unavailable):
            await access.acting_as_anonymous(read, 1.0)
