"""Eviction of replicas from the chunk store, their expiry, and their restoration."""

from __future__ import annotations

import os
import time
from pathlib import Path

import pytest

from raftfs import limits
from raftfs.disk.space import Space, Volume
from raftfs.server.chunks import ChunkStore, hash_chunk
from tests.server.chunks.test_store import DATA, DIGEST, GRACE_S, Clock, collect, file_of, system_calls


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


def copy_of(folder: Path) -> Path:
    return folder / "chunks" / "trimmed" / DIGEST.hex()


def test_a_copy_that_was_asked_for_moves_aside_durably(store: ChunkStore, tmp_path: Path) -> None:
    store.ask_for([DIGEST])
    assert system_calls(lambda: store.give_up([DIGEST], always)) == ["rename", "fsync"]
    assert not store.has(DIGEST)
    assert copy_of(tmp_path).read_bytes() == DATA
    assert store.give_up([DIGEST], always) == []


def test_the_store_of_an_older_release_gets_the_folder_when_it_is_opened(store: ChunkStore, tmp_path: Path) -> None:
    store.trimmed.folder.rmdir()
    store = ChunkStore(tmp_path / "chunks")
    store.ask_for([DIGEST])
    assert store.give_up([DIGEST], always) == [DIGEST]


def test_a_copy_goes_that_has_both_names_after_a_crash(store: ChunkStore, tmp_path: Path) -> None:
    os.link(file_of(tmp_path, DIGEST), copy_of(tmp_path))
    store.ask_for([DIGEST])
    assert store.give_up([DIGEST], always) == [DIGEST]
    assert not store.has(DIGEST)
    assert copy_of(tmp_path).read_bytes() == DATA


def test_a_damaged_copy_goes_that_has_both_names_after_a_crash(store: ChunkStore, tmp_path: Path) -> None:
    file_of(tmp_path, DIGEST).write_bytes(b"damaged")
    os.link(file_of(tmp_path, DIGEST), tmp_path / "chunks" / "quarantine" / DIGEST.hex())
    assert not store.confirm(DIGEST)
    assert not store.has(DIGEST)


def test_a_copy_stays_that_was_not_asked_for_or_may_not_go_or_is_pinned(store: ChunkStore) -> None:
    assert store.give_up([DIGEST], always) == []
    store.ask_for([DIGEST])
    assert store.give_up([DIGEST], lambda _: False) == []
    assert store.give_up([DIGEST], always) == [], "it has to be asked for again"
    store.pin(DIGEST)
    store.ask_for([DIGEST])
    assert store.give_up([DIGEST], always) == []
    store.unpin(DIGEST)
    store.ask_for([DIGEST])
    assert store.give_up([DIGEST], always) == [DIGEST]


@pytest.mark.parametrize("again", ["put", "confirm", "ask for others", "restart"])
def test_a_copy_stays_that_others_may_count_on_since(store: ChunkStore, tmp_path: Path, again: str) -> None:
    store.ask_for([DIGEST])
    match again:
        case "put":
            store.put(DIGEST, DATA)
        case "confirm":
            assert store.confirm(DIGEST)
        case "ask for others":
            store.ask_for([])
        case "restart":
            store = ChunkStore(tmp_path / "chunks")
    assert store.give_up([DIGEST], always) == []


def test_a_confirmation_is_a_put(store: ChunkStore, tmp_path: Path, clock: Clock) -> None:
    collect(store)
    clock.now_s += GRACE_S
    assert store.confirm(DIGEST)
    assert collect(store).deleted == 0, "its grace period begins anew"
    restarted = ChunkStore(tmp_path / "chunks")
    assert system_calls(lambda: restarted.confirm(DIGEST)) == ["fsync"], "its name becomes durable"
    file_of(tmp_path, DIGEST).write_bytes(b"damaged")
    assert not restarted.confirm(DIGEST)
    assert not restarted.has(DIGEST), "a damaged copy is moved aside"
    assert not restarted.confirm(DIGEST)


def test_a_copy_that_was_given_up_is_put_back_if_no_other_is_left(store: ChunkStore, tmp_path: Path) -> None:
    store.ask_for([DIGEST])
    store.give_up([DIGEST], always)
    copy = copy_of(tmp_path)
    copy.write_bytes(b"damaged")
    assert not store.reclaim(DIGEST)
    copy.write_bytes(DATA)
    assert system_calls(lambda: store.reclaim(DIGEST)) == ["rename", "fsync"]
    assert store.get(DIGEST) == DATA
    assert not store.reclaim(DIGEST)


def give_up(store: ChunkStore, *contents: bytes) -> list[Path]:
    digests = [hash_chunk(data) for data in contents]
    for digest, data in zip(digests, contents, strict=True):
        store.put(digest, data)
    store.ask_for(digests)
    assert store.give_up(digests, always) == digests
    return [store.trimmed.folder / digest.hex() for digest in digests]


def test_copies_go_after_a_day_by_the_time_of_their_files(store: ChunkStore, tmp_path: Path) -> None:
    old, young, future = give_up(store, b"old", b"young", b"future")
    now_s = time.time()
    os.utime(old, (now_s, now_s - limits.TRIMMED_S - 1))
    os.utime(young, (now_s, now_s - limits.TRIMMED_S + 60))
    os.utime(future, (now_s, now_s + 10 * limits.TRIMMED_S))
    again = ChunkStore(tmp_path / "chunks")
    assert again.trimmed.expire() == 1
    assert set(again.trimmed.folder.iterdir()) == {young, future}
    assert future.stat().st_mtime < now_s + 60, "its day begins when the clock is right again"


UNIT_BYTES = 2**21


class SmallVolume(Volume):
    """A disk of 1000 units, of which ``free`` are available."""

    free = 1000

    def measure(self, folder: Path) -> tuple[int, int]:
        return self.free * UNIT_BYTES, 1000 * UNIT_BYTES


def test_the_oldest_copies_go_when_new_chunks_need_the_room(tmp_path: Path) -> None:
    volume = SmallVolume()
    space = Space(tmp_path, 0, volume)
    store = ChunkStore(tmp_path / "chunks")
    copies = give_up(store, b"1" * 60, b"2" * 60, b"3" * 60)
    for age_s, copy in zip((200, 300, 100), copies, strict=True):
        os.truncate(copy, 60 * UNIT_BYTES)
        os.utime(copy, (0, time.time() - age_s))
    store = ChunkStore(tmp_path / "chunks", space=space)
    assert not store.trimmed.lacks_room
    assert store.trimmed.expire() == 0
    volume.free = 50
    space.measure()
    assert store.trimmed.lacks_room
    assert store.trimmed.expire() == 2
    assert [copy.exists() for copy in copies] == [False, False, True]


def test_a_full_disk_takes_chunks_again_as_soon_as_deleted_copies_leave_space_for_one(tmp_path: Path) -> None:
    volume = SmallVolume()
    space = Space(tmp_path, 0, volume)
    store = ChunkStore(tmp_path / "chunks", space=space)
    give_up(store, b"surplus")
    for free in (0, 2 * limits.CHUNK_BYTES // UNIT_BYTES):
        volume.free = free
        space.measure()
        assert store.full
    assert store.trimmed.expire() == 1
    assert store.put(DIGEST, DATA)
