"""The work of a collection depends on the changes since the last one, not on the number of stored chunks."""

import random
from pathlib import Path

import pytest

from raftfs.config import MemberConfig, NodeConfig
from raftfs.server.chunks import FOLDERS, ChunkStore, hash_chunk
from raftfs.server.chunks.garbage_queue import GarbageQueue, QueueContents
from raftfs.server.node import Node
from raftfs.server.service.garbage_collection.collector import COMPARED_CHUNKS_PER_ROUND
from raftfs.server.service.garbage_collection.saved_queue import QUEUE_FILE, load_queue, save_queue
from raftfs.server.state.commands import Erase
from tests.support.clusters import SMALL_RESERVE_BYTES
from tests.support.corruption import flip_bit_in_place
from tests.support.ports import free_address
from tests.support.three_services import FakeCluster, fake_cluster, until

ORPHAN = hash_chunk(b"orphan")


class ListingCounter(ChunkStore):
    listings = 0

    def digests_in_slot(self, slot: int) -> set[bytes]:
        self.listings += 1
        return super().digests_in_slot(slot)


def add_referenced_chunks(single: FakeCluster, per_slot: int) -> None:
    """Add rows to the chunk table, and a file for one of them to each slot."""
    rng = random.Random(1)
    digests = [bytes([slot]) + rng.randbytes(31) for _ in range(per_slot) for slot in range(FOLDERS)]
    with single.machines["n1"].node_local_transaction() as (db, _):
        db.executemany("INSERT INTO chunk (seq, digest, length, holds) VALUES (?, ?, 1, 1)", enumerate(digests, 1))
    for digest in digests[:FOLDERS]:
        single.chunk_file("n1", digest).touch()


async def count_sqlite_steps_of_round(single: FakeCluster) -> int:
    steps = []
    thread = single.leader.context.housekeeping
    await thread.call(lambda reader: reader._db.set_progress_handler(lambda: steps.append(1), 1))
    await single.leader.collector.run_round()
    return len(steps)


async def test_round_reads_only_what_has_changed(tmp_path: Path) -> None:
    async with fake_cluster(tmp_path, 1, store=ListingCounter) as single:
        store = single.stores["n1"]
        add_referenced_chunks(single, per_slot=4)
        await single.leader.collector.run_round()
        assert store.listings == FOLDERS
        assert await count_sqlite_steps_of_round(single) == 0
        store.put(ORPHAN, b"orphan")
        assert 0 < await count_sqlite_steps_of_round(single) < 50
        await single.collect_garbage()
        assert not store.has(ORPHAN)
        assert store.listings == FOLDERS


@pytest.mark.deep
async def test_comparison_is_throttled_unless_an_erasure_waits_for_it(tmp_path: Path) -> None:
    async with fake_cluster(tmp_path, 1, store=ListingCounter) as single:
        store = single.stores["n1"]
        add_referenced_chunks(single, per_slot=COMPARED_CHUNKS_PER_ROUND // 100)
        await single.leader.collector.run_round()
        assert store.listings == 100
        await single.leader.proposer.propose(Erase(seal=True))
        await single.leader.collector.run_round()
        assert store.listings == FOLDERS


def test_failed_check_is_repeated() -> None:
    garbage = GarbageQueue(float, slots_to_compare=[7])
    garbage.add_suspect(ORPHAN)
    with pytest.raises(MemoryError), garbage.checking_suspects(), garbage.comparing([7]):
        raise MemoryError
    assert garbage.contents() == QueueContents([ORPHAN], [7])


def test_slot_that_overflows_again_waits_for_its_turn() -> None:
    garbage = GarbageQueue(float, slots_to_compare=[0, 1], capacity=0)
    with garbage.comparing([0]):
        garbage.add_suspect(bytes(32))
    assert garbage.slots_to_compare() == [1, 0]


async def test_clean_restart_keeps_the_queue_and_compares_nothing(tmp_path: Path) -> None:
    member = MemberConfig(id="n1", peer=free_address(), url=f"http://{free_address()}")
    config = NodeConfig(id="n1", cluster_id="c", data_dir=tmp_path, reserve_bytes=SMALL_RESERVE_BYTES, members=[member])
    async with Node(config) as node:
        await node.service.collector.run_round()
        node.service.replicas.store.put(ORPHAN, b"orphan")
    async with Node(config) as node:
        queue = node.service.replicas.store.garbage
        assert queue.slots_to_compare() == []
        await until(lambda: queue.contents().digests == [ORPHAN])  # it is not listed while the first round checks it
        assert not (tmp_path / QUEUE_FILE).exists(), "or it would still be trusted after a crash"


async def test_corrupt_saved_queue_causes_a_comparison(tmp_path: Path) -> None:
    async with fake_cluster(tmp_path, 1) as single:
        data_dir = tmp_path / "n1"
        await single.leader.collector.run_round()
        single.stores["n1"].put(ORPHAN, b"orphan")
        save_queue(data_dir, single.stores["n1"], single.machines["n1"])
        flip_bit_in_place(data_dir / QUEUE_FILE, (data_dir / QUEUE_FILE).read_bytes().index(ORPHAN))
        store = ChunkStore(data_dir / "chunks")
        load_queue(data_dir, store, single.machines["n1"])
        assert store.garbage.contents() == QueueContents([], [*range(FOLDERS)])
