"""Eviction of surplus replicas."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from raftfs import limits
from raftfs.errors import DigestMismatch
from raftfs.server.chunks import hash_chunk
from raftfs.server.state import Place
from tests.support.three_services import Trio, trio, until

DATA = os.urandom(limits.INLINE_BYTES_MAX + 1)
DIGEST = hash_chunk(DATA)
HOLDERS = ["n2", "n3", "n4"]
OTHERS = ["n1", "n5"]
OTHER_SLOT = (DIGEST[0] + 1) % 256


async def place(five: Trio, holders: list[str]) -> None:
    """Assign all slots except OTHER_SLOT to these owners, and run backfill on every member."""
    slots = [holders] * 256
    slots[OTHER_SLOT] = [*OTHERS, "n2"]
    await five.leader.proposer.propose(Place(five.leader.reader.placement().number, 3, slots))
    for name in five.names:
        await five.backfill(name)


async def trim(five: Trio) -> set[str]:
    """Run one eviction round on every member. Return the members that still have the chunk."""
    for service in five.services.values():
        await service.trimmer.round()
    return {name for name, store in five.stores.items() if store.has(DIGEST)}


async def prepare(five: Trio) -> None:
    """Store the chunk on all five members, then assign it to three of them."""
    await five.put("/f", DATA)
    for name in five.names:
        await five.backfill(name)
    assert await trim(five) == set(five.names)
    await place(five, HOLDERS)


async def test_only_the_holders_keep_a_chunk(tmp_path: Path) -> None:
    async with trio(tmp_path, 5) as five:
        await prepare(five)
        assert await trim(five) == set(HOLDERS)
        copy = five.stores["n1"].trimmed.folder / DIGEST.hex()
        assert copy.read_bytes() == DATA
        assert await five.read("n1", "/f") == DATA


@pytest.mark.parametrize("why", ["away", "older release", "damaged", "rejoining", "lags"])
async def test_every_copy_stays_while_a_holder_does_not_vouch_for_its_own(tmp_path: Path, why: str) -> None:
    async with trio(tmp_path, 5) as five:
        await prepare(five)
        match why:
            case "away":
                five.network.down.add("n4")
            case "older release":
                del five.network.handlers["n4", "chunk.confirm"]
            case "damaged":
                five.chunk_file("n4", DIGEST).write_bytes(b"damaged")
            case "rejoining":
                five.services["n4"].context.consensus.withdraw("its disk is new")
            case "lags":
                await place(five, ["n1", "n3", "n5"])
                five.log.slow.add("n4")
                await place(five, HOLDERS)
        assert await trim(five) == set(five.names) - ({"n4"} if why == "damaged" else set())


async def test_a_member_that_lacks_a_chunk_gives_up_none(tmp_path: Path) -> None:
    async with trio(tmp_path, 5) as five:
        await prepare(five)
        for name in OTHERS:
            five.services[name].backfill.damaged(bytes([OTHER_SLOT]) * 32)
        assert await trim(five) == set(five.names)


@pytest.mark.parametrize("cause", ["no free space", "quota"])
async def test_full_members_evict_surplus_replicas_although_they_lack_chunks(tmp_path: Path, cause: str) -> None:
    async with trio(tmp_path, 5) as five:
        await prepare(five)
        for name in five.names:
            await five.services[name].trimmer.make_room()
            assert five.stores[name].has(DIGEST), "there is no hurry"
            if cause == "quota":
                five.spaces[name].refuse(tmp_path)
            else:
                five.volumes[name].free_bytes = 0
                five.spaces[name].measure()
        for name in OTHERS:
            five.services[name].backfill.damaged(bytes([OTHER_SLOT]) * 32)
        for service in five.services.values():
            await service.trimmer.make_room()
        assert {path.parts[-4] for path in tmp_path.glob(f"*/chunks/*/{DIGEST.hex()}")} == set(HOLDERS)


async def test_a_copy_that_was_given_up_comes_back_when_the_holders_have_lost_theirs(tmp_path: Path) -> None:
    async with trio(tmp_path, 5) as five:
        await prepare(five)
        assert await trim(five) == set(HOLDERS)
        for name in HOLDERS:
            five.chunk_file(name, DIGEST).unlink()
            five.services[name].replicas.note_damage(DIGEST)
        await five.backfill("n2")
        assert five.digests("n2") == {DIGEST}
        assert five.services["n2"].backfill.lost == 0


async def test_a_copy_goes_by_the_table_by_which_the_holders_were_asked(tmp_path: Path) -> None:
    async with trio(tmp_path, 5) as five:
        await prepare(five)
        five.network.block("n4", "chunk.confirm", done=True)
        round_ = five.leader.context.background.spawn(five.leader.trimmer.round(), "trimming")
        await until(lambda: five.network.done["n4", "chunk.confirm"] == 1)
        await place(five, ["n1", "n2", "n3"])
        five.network.unblock("n4", "chunk.confirm")
        await round_
        assert five.stores["n1"].has(DIGEST)


async def test_what_nothing_refers_to_is_left_to_the_collection(tmp_path: Path) -> None:
    async with trio(tmp_path, 5) as five:
        with pytest.raises(DigestMismatch):
            await five.put("/never", DATA, sha256=bytes(32))
        await until(lambda: all(store.has(DIGEST) for store in five.stores.values()))
        await place(five, HOLDERS)
        for name in five.names:
            await five.backfill(name)
        assert await trim(five) == set(five.names)
