"""Eviction of surplus replicas."""

import os
from itertools import count, islice
from pathlib import Path

import pytest

from raftfs import limits
from raftfs.errors import DigestMismatch
from raftfs.server.chunks import hash_chunk
from raftfs.server.service.placement.eviction import TRIM_SAMPLE_CHUNKS
from raftfs.server.state.commands import SetPlacement
from tests.server.service.chunk_replication.counting_store import CountingStore
from tests.server.service.placed_chunks import store_on
from tests.support.three_services import FakeCluster, fake_cluster, pieces, until

DATA = os.urandom(limits.INLINE_FILE_BYTES_MAX + 1)
DIGEST = hash_chunk(DATA)
OWNERS = ["n2", "n3", "n4"]
NON_OWNERS = ["n1", "n5"]
OTHER_SLOT = (DIGEST[0] + 1) % 256


async def assign_slots(five: FakeCluster, owners: list[str]) -> None:
    """Assign all slots except OTHER_SLOT to these owners, and run backfill on every member."""
    slots = [owners] * 256
    slots[OTHER_SLOT] = [*NON_OWNERS, "n2"]
    await five.leader.proposer.propose(SetPlacement(five.leader.reader.placement().number, 3, slots))
    for name in five.names:
        await five.backfill(name)


async def run_eviction(five: FakeCluster) -> set[str]:
    """Run one eviction round on every member. Return the members that still have the chunk."""
    for service in five.services.values():
        await service.evictor.run_round()
    return {name for name, store in five.stores.items() if store.has(DIGEST)}


async def create_surplus_replicas(five: FakeCluster) -> None:
    """Store the chunk on all five members, then assign it to three of them."""
    await five.put("/f", DATA)
    for name in five.names:
        await five.backfill(name)
    assert await run_eviction(five) == set(five.names)
    await assign_slots(five, OWNERS)


async def test_only_the_owners_keep_a_chunk_after_eviction(tmp_path: Path) -> None:
    async with fake_cluster(tmp_path, 5) as five:
        await create_surplus_replicas(five)
        assert await run_eviction(five) == set(OWNERS)
        copy = five.stores["n1"].evicted.directory / DIGEST.hex()
        assert copy.read_bytes() == DATA
        assert await five.read("n1", "/f") == DATA


@pytest.mark.sample(2)
@pytest.mark.parametrize("why", ["away", "rejects the request", "damaged", "rejoining", "lags"])
async def test_no_replica_is_evicted_while_an_owner_does_not_confirm(tmp_path: Path, why: str) -> None:
    async with fake_cluster(tmp_path, 5) as five:
        await create_surplus_replicas(five)
        match why:
            case "away":
                five.network.down.add("n4")
            case "rejects the request":
                del five.network.handlers["n4", "chunk.confirm"]
            case "damaged":
                five.chunk_file("n4", DIGEST).write_bytes(b"damaged")
            case "rejoining":
                five.services["n4"].context.consensus.invalidate_state("its disk is new")
            case "lags":
                await assign_slots(five, ["n1", "n3", "n5"])
                five.log.slow.add("n4")
                await assign_slots(five, OWNERS)
        assert await run_eviction(five) == set(five.names) - ({"n4"} if why == "damaged" else set())


async def test_member_that_lacks_a_chunk_evicts_nothing(tmp_path: Path) -> None:
    async with fake_cluster(tmp_path, 5) as five:
        await create_surplus_replicas(five)
        for name in NON_OWNERS:
            five.services[name].backfill.report_corrupt(bytes([OTHER_SLOT]) * 32)
        assert await run_eviction(five) == set(five.names)


@pytest.mark.parametrize("cause", ["no free space", "quota"])
async def test_full_members_evict_surplus_replicas_although_they_lack_chunks(tmp_path: Path, cause: str) -> None:
    async with fake_cluster(tmp_path, 5) as five:
        await create_surplus_replicas(five)
        for name in five.names:
            await five.services[name].evictor.free_space_if_low()
            assert five.stores[name].has(DIGEST), "there is no hurry"
            if cause == "quota":
                five.spaces[name].note_write_out_of_space(tmp_path)
            else:
                five.volumes[name].free_bytes = 0
                five.spaces[name].measure()
        for name in NON_OWNERS:
            five.services[name].backfill.report_corrupt(bytes([OTHER_SLOT]) * 32)
        for service in five.services.values():
            await service.evictor.free_space_if_low()
        assert {path.parts[-4] for path in tmp_path.glob(f"*/chunks/*/{DIGEST.hex()}")} == set(OWNERS)


async def test_evicted_replica_is_restored_when_the_owners_lose_theirs(tmp_path: Path) -> None:
    async with fake_cluster(tmp_path, 5) as five:
        await create_surplus_replicas(five)
        assert await run_eviction(five) == set(OWNERS)
        for name in OWNERS:
            five.chunk_file(name, DIGEST).unlink()
            five.services[name].replicas.record_corruption(DIGEST)
        await five.backfill("n2")
        assert five.digests("n2") == {DIGEST}
        assert five.services["n2"].backfill.lost_chunk_count == 0


async def test_table_change_during_confirmation_aborts_the_eviction(tmp_path: Path) -> None:
    async with fake_cluster(tmp_path, 5) as five:
        await create_surplus_replicas(five)
        five.network.block("n4", "chunk.confirm", done=True)
        round_ = five.leader.context.background.spawn(five.leader.evictor.run_round(), "trimming")
        await until(lambda: five.network.processed["n4", "chunk.confirm"] == 1)
        await assign_slots(five, ["n1", "n2", "n3"])
        five.network.unblock("n4", "chunk.confirm")
        await round_
        assert five.stores["n1"].has(DIGEST)


async def test_unreferenced_chunks_are_left_to_garbage_collection(tmp_path: Path) -> None:
    async with fake_cluster(tmp_path, 5) as five:
        with pytest.raises(DigestMismatch):
            await five.put("/never", pieces(DATA), sha256=bytes(32))
        await until(lambda: all(store.has(DIGEST) for store in five.stores.values()))
        await assign_slots(five, OWNERS)
        for name in five.names:
            await five.backfill(name)
        assert await run_eviction(five) == set(five.names)


async def test_slot_whose_owner_lacks_many_chunks_is_only_sampled_until_they_arrive(tmp_path: Path) -> None:
    contents = (b"%d" % number for number in count())
    surplus = list(islice((data for data in contents if hash_chunk(data)[0] == DIGEST[0]), 40))
    async with fake_cluster(tmp_path, 5, store=CountingStore) as five:
        for number, data in enumerate(surplus):
            await store_on(five, ["n1", "n2", "n3"], f"/{number}", data)
        await five.leader.proposer.propose(SetPlacement(0, 3, [OWNERS] * 256))
        await five.backfill("n1")
        evicting, lacking = five.stores["n1"], five.stores["n4"]
        assert isinstance(evicting, CountingStore)
        assert isinstance(lacking, CountingStore)
        for _ in range(2):
            await five.leader.evictor.run_round()
        assert (evicting.listings, lacking.lookups) == (1, len(surplus) + TRIM_SAMPLE_CHUNKS)
        await five.backfill("n4")
        await five.leader.evictor.run_round()
        assert not five.digests("n1")
