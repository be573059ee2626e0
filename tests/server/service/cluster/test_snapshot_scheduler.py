"""A scheduled snapshot is reported as overdue until the leader has created it."""

from raftfs.server.service.cluster.snapshot_scheduler import create_snapshot_if_due
from raftfs.server.state.commands import SetSettings
from raftfs.server.state.files.snapshots import load_snapshots
from tests.support.three_services import FakeCluster


async def test_late_snapshot_is_overdue_until_the_leader_creates_it(three: FakeCluster) -> None:
    leader = three.leader
    await leader.proposer.propose(SetSettings({"snapshot_every_s": 3600}))
    assert (await leader.cluster.status()).snapshot_overdue_ms == 0
    three.clock.advance(2 * 3600)
    assert (await leader.cluster.status()).snapshot_overdue_ms > 60_000
    for _ in range(2):
        await create_snapshot_if_due(leader.context, leader.proposer)
    assert ((await leader.cluster.status()).snapshot_overdue_ms, len(leader.reader.run_query(load_snapshots))) == (0, 2)
