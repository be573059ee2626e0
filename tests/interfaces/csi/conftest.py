"""A store with access control, and the token that the manual gives the provisioner."""

from collections.abc import AsyncIterator

import pytest

from raftfs.client import AsyncClient
from raftfs.interfaces.csi.volume_store import VolumeStore
from tests.fault_injection.in_memory.cluster import InProcessCluster
from tests.system.security.token_requests import AUTH, ROOT


@pytest.fixture
async def store(tmp_path) -> AsyncIterator[VolumeStore]:
    async with (
        InProcessCluster(tmp_path, nodes=1, auth=AUTH) as cluster,
        AsyncClient(cluster.urls, token=ROOT) as root,
        AsyncClient(cluster.urls, token=await root.admin.tokens.create("csi", ["admin:/volumes"])) as client,
    ):
        yield VolumeStore(client, "/volumes")
