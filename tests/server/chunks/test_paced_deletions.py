"""A mass deletion reaches the disk in steps, or the log's next fsync would wait for all of it."""

from pathlib import Path

from raftfs.common.disk import fsync
from raftfs.server.chunks import ChunkStore, hash_chunk
from tests.fault_injection.in_memory.fakes import WatchedKernel
from tests.server.chunks.store_probes import GRACE_S, Clock, collect


def test_garbage_collection_syncs_its_deletions_in_steps(tmp_path: Path) -> None:
    clock = Clock()
    store = ChunkStore(tmp_path / "chunks", clock=clock)
    contents = [b"%d" % number for number in range(400)]
    store.put_many({hash_chunk(data): data for data in contents})
    collect(store)
    clock.now_s += GRACE_S
    remaining = []

    def sync_slowly(what: str, path: Path) -> None:
        remaining.append(len(list(store.digests())))
        clock.now_s += 1

    with fsync.simulated(WatchedKernel(sync_slowly)):
        assert collect(store).deleted == len(contents)
    assert len({count for count in remaining if count > 0}) >= 3
