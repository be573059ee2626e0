"""A full member that cannot apply the log deletes only what the leader has not needed for a whole grace period."""

from raftfs import limits
from raftfs.server.chunks import hash_chunk
from raftfs.server.state.commands import Remove, SetSettings
from tests.server.service.disk_space import make_disks_full
from tests.support.three_services import GRACE_S, FakeCluster


async def test_grace_period_restarts_for_a_chunk_that_was_referenced_again(three: FakeCluster) -> None:
    data = bytes(limits.INLINE_FILE_BYTES_MAX + 1)
    digest = hash_chunk(data)
    store = three.stores["n3"]
    collector = three.services["n3"].remote_collector
    store.put(digest, data)
    make_disks_full(three, "n3")
    three.log.slow.add("n3")
    await three.leader.proposer.propose(SetSettings({"history_age_s": 0}))
    for _ in range(2):
        await collector.run_round()
    assert store.garbage.waiting_count == 1

    async with three.member_down("n3"):  # a put would restart the grace period by itself
        await three.put("/f", data)
    three.clock.advance(GRACE_S + 1)
    await collector.run_round()
    await three.leader.proposer.propose(Remove("/f"))
    three.clock.advance(1)
    await three.leader.retention.prune_history()
    await collector.run_round()
    assert store.has(digest)

    three.clock.advance(GRACE_S + 1)
    await collector.run_round()
    assert not store.has(digest)
