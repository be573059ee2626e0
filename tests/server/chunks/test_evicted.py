"""Eviction of replicas from the chunk store, their expiry, and their restoration."""

import os
import time
from pathlib import Path

import pytest

from raftfs import limits
from raftfs.common.disk.space import Space, Volume
from raftfs.server.chunks import ChunkStore, hash_chunk
from raftfs.server.chunks.evicted import TRIMMED_S
from tests.server.chunks.store_probes import DATA, DIGEST, GRACE_S, Clock, chunk_file, collect, system_calls


@pytest.fixture
def clock() -> Clock:
    return Clock()


@pytest.fixture
def store(tmp_path: Path, clock: Clock) -> ChunkStore:
    store = ChunkStore(tmp_path / "chunks", clock=clock)
    store.put(DIGEST, DATA)
    return store


def always(_digest: bytes) -> bool:
    return True


def evicted_path(directory: Path) -> Path:
    return directory / "chunks" / "trimmed" / DIGEST.hex()


def test_marked_replica_is_evicted_durably(store: ChunkStore, tmp_path: Path) -> None:
    store.set_eviction_candidates([DIGEST])
    assert system_calls(lambda: store.evict([DIGEST], always)) == ["rename", "fsync"]
    assert not store.has(DIGEST)
    assert evicted_path(tmp_path).read_bytes() == DATA
    assert store.evict([DIGEST], always) == []


def test_eviction_directory_is_created_in_a_store_of_an_older_release(store: ChunkStore, tmp_path: Path) -> None:
    store.evicted.directory.rmdir()
    store = ChunkStore(tmp_path / "chunks")
    store.set_eviction_candidates([DIGEST])
    assert store.evict([DIGEST], always) == [DIGEST]


def test_replica_is_evicted_even_if_a_crash_left_it_under_both_names(store: ChunkStore, tmp_path: Path) -> None:
    os.link(chunk_file(tmp_path, DIGEST), evicted_path(tmp_path))
    store.set_eviction_candidates([DIGEST])
    assert store.evict([DIGEST], always) == [DIGEST]
    assert not store.has(DIGEST)
    assert evicted_path(tmp_path).read_bytes() == DATA


def test_corrupt_replica_is_quarantined_even_if_a_crash_left_it_under_both_names(
    store: ChunkStore, tmp_path: Path
) -> None:
    chunk_file(tmp_path, DIGEST).write_bytes(b"damaged")
    os.link(chunk_file(tmp_path, DIGEST), tmp_path / "chunks" / "quarantine" / DIGEST.hex())
    assert not store.confirm(DIGEST)
    assert not store.has(DIGEST)


def test_unmarked_vetoed_or_pinned_replica_is_not_evicted(store: ChunkStore) -> None:
    assert store.evict([DIGEST], always) == []
    store.set_eviction_candidates([DIGEST])
    assert store.evict([DIGEST], lambda _: False) == []
    assert store.evict([DIGEST], always) == [], "it has to be asked for again"
    store.pin(DIGEST)
    store.set_eviction_candidates([DIGEST])
    assert store.evict([DIGEST], always) == []
    store.unpin(DIGEST)
    store.set_eviction_candidates([DIGEST])
    assert store.evict([DIGEST], always) == [DIGEST]


@pytest.mark.parametrize("again", ["put", "confirm", "ask for others", "restart"])
def test_put_confirm_new_marking_or_restart_cancels_a_pending_eviction(
    store: ChunkStore, tmp_path: Path, again: str
) -> None:
    store.set_eviction_candidates([DIGEST])
    match again:
        case "put":
            store.put(DIGEST, DATA)
        case "confirm":
            assert store.confirm(DIGEST)
        case "ask for others":
            store.set_eviction_candidates([])
        case "restart":
            store = ChunkStore(tmp_path / "chunks")
    assert store.evict([DIGEST], always) == []


def test_confirm_gives_the_same_guarantees_as_put(store: ChunkStore, tmp_path: Path, clock: Clock) -> None:
    collect(store)
    clock.now_s += GRACE_S
    assert store.confirm(DIGEST)
    assert collect(store).deleted == 0, "its grace period begins anew"
    restarted = ChunkStore(tmp_path / "chunks")
    assert system_calls(lambda: restarted.confirm(DIGEST)) == ["fsync"], "its name becomes durable"
    chunk_file(tmp_path, DIGEST).write_bytes(b"damaged")
    assert not restarted.confirm(DIGEST)
    assert not restarted.has(DIGEST), "a damaged copy is moved aside"
    assert not restarted.confirm(DIGEST)


def test_evicted_replica_is_restored_only_if_it_is_intact(store: ChunkStore, tmp_path: Path) -> None:
    store.set_eviction_candidates([DIGEST])
    store.evict([DIGEST], always)
    copy = evicted_path(tmp_path)
    copy.write_bytes(b"damaged")
    assert not store.try_restore_replica(DIGEST)
    copy.write_bytes(DATA)
    assert system_calls(lambda: store.try_restore_replica(DIGEST)) == ["rename", "fsync"]
    assert store.get(DIGEST) == DATA
    assert not store.try_restore_replica(DIGEST)


def put_and_evict(store: ChunkStore, *contents: bytes) -> list[Path]:
    digests = [hash_chunk(data) for data in contents]
    for digest, data in zip(digests, contents, strict=True):
        store.put(digest, data)
    store.set_eviction_candidates(digests)
    assert store.evict(digests, always) == digests
    return [store.evicted.directory / digest.hex() for digest in digests]


def test_evicted_replicas_expire_after_a_day_by_their_mtime(store: ChunkStore, tmp_path: Path) -> None:
    old, young, future = put_and_evict(store, b"old", b"young", b"future")
    now_s = time.time()
    os.utime(old, (now_s, now_s - TRIMMED_S - 1))
    os.utime(young, (now_s, now_s - TRIMMED_S + 60))
    os.utime(future, (now_s, now_s + 10 * TRIMMED_S))
    again = ChunkStore(tmp_path / "chunks")
    assert again.evicted.delete_expired_or_excess() == 1
    assert set(again.evicted.directory.iterdir()) == {young, future}
    assert future.stat().st_mtime < now_s + 60, "its day begins when the clock is right again"


UNIT_BYTES = 2**21


class SmallVolume(Volume):
    """A disk of 1000 units, of which ``free`` are available."""

    free = 1000

    def free_and_total_bytes(self, folder: Path) -> tuple[int, int]:
        return self.free * UNIT_BYTES, 1000 * UNIT_BYTES


def test_oldest_evicted_replicas_are_deleted_when_space_is_low(tmp_path: Path) -> None:
    volume = SmallVolume()
    space = Space(tmp_path, 0, volume)
    store = ChunkStore(tmp_path / "chunks")
    copies = put_and_evict(store, b"1" * 60, b"2" * 60, b"3" * 60)
    for age_s, copy in zip((200, 300, 100), copies, strict=True):
        os.truncate(copy, 60 * UNIT_BYTES)
        os.utime(copy, (0, time.time() - age_s))
    store = ChunkStore(tmp_path / "chunks", space=space)
    assert not store.evicted.is_low_on_space
    assert store.evicted.delete_expired_or_excess() == 0
    volume.free = 50
    space.measure()
    assert store.evicted.is_low_on_space
    assert store.evicted.delete_expired_or_excess() == 2
    assert [copy.exists() for copy in copies] == [False, False, True]


def test_full_disk_accepts_chunks_once_expiry_frees_space_for_one(tmp_path: Path) -> None:
    volume = SmallVolume()
    space = Space(tmp_path, 0, volume)
    store = ChunkStore(tmp_path / "chunks", space=space)
    put_and_evict(store, b"surplus")
    for free in (0, 2 * limits.CHUNK_BYTES // UNIT_BYTES):
        volume.free = free
        space.measure()
        assert store.full
    assert store.evicted.delete_expired_or_excess() == 1
    assert store.put(DIGEST, DATA)
