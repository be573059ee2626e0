"""Scheduled snapshots on a real node."""

import pytest

from raftfs import Client
from raftfs.errors import ObjectLocked
from tests.support.clusters import wait_until


def test_leader_creates_scheduled_snapshots(other_url: str) -> None:
    with Client(other_url) as client:
        client.admin.cluster.set_settings({"snapshot_every_s": 1, "snapshot_keep_s": 600, "snapshot_locked": 1})
        revision = client.write("/scheduled", b"x").revision
        found = wait_until("a snapshot", lambda: [one for one in client.snapshots.list() if one.revision == revision])
        client.admin.cluster.set_settings({"snapshot_every_s": 0})
        assert (found[0].scheduled, found[0].locked) == (True, True)
        with pytest.raises(ObjectLocked):
            client.snapshots.delete(found[0].name)
