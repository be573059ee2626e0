"""The chunk store on a real disk."""

import os
import resource
import subprocess
import sys
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from itertools import repeat
from pathlib import Path

import pytest

from raftfs import limits
from raftfs.common.disk import fsync, portability
from raftfs.common.disk.direct_io import try_write_direct
from raftfs.common.net.buffers import free_idle_buffers, new_buffer
from raftfs.errors import DigestMismatch, StorageFull
from raftfs.server.chunks import ChunkCorrupt, ChunkMissing, ChunkStore, GarbageCollectionReport, hash_chunk
from raftfs.server.chunks.store import QUARANTINED_CHUNKS_MAX
from tests.server.chunks.store_probes import DATA, DIGEST, GRACE_S, Clock, chunk_file, collect, system_calls
from tests.support.host_resources import skip_unsupported


@pytest.fixture
def clock() -> Clock:
    return Clock()


@pytest.fixture
def store(tmp_path: Path, clock: Clock) -> ChunkStore:
    return ChunkStore(tmp_path / "chunks", clock=clock)


def count_quarantined(store_root: Path) -> int:
    return len(list((store_root / "chunks" / "quarantine").iterdir()))


def never(digest: bytes) -> bool:
    return False


def test_get_returns_what_put_stored(store: ChunkStore, tmp_path: Path) -> None:
    assert store.put(DIGEST, DATA) is True
    assert store.put(DIGEST, memoryview(bytearray(DATA))) is False
    assert store.get(DIGEST) == DATA
    assert store.has(DIGEST)
    assert list(store.digests()) == [DIGEST]
    assert chunk_file(tmp_path, DIGEST).stat().st_mode & 0o777 == 0o600


def test_get_raises_for_a_missing_chunk(store: ChunkStore) -> None:
    assert not store.has(DIGEST)
    with pytest.raises(ChunkMissing):
        store.get(DIGEST)


@pytest.mark.parametrize("name", [b"", b"../../etc/passwd", b"x" * 31, b"x" * 33])
def test_name_that_is_not_a_digest_is_rejected(store: ChunkStore, name: bytes) -> None:
    with pytest.raises(ValueError):
        store.get(name)


def test_wrong_digest_is_rejected_and_leaves_no_file(store: ChunkStore, tmp_path: Path) -> None:
    with pytest.raises(DigestMismatch):
        store.put(hash_chunk(b"other"), DATA)
    assert not list(store.digests())
    assert list((tmp_path / "chunks" / "tmp").iterdir()) == []


def test_put_fsyncs_the_data_and_then_the_name_before_returning(store: ChunkStore) -> None:
    assert system_calls(lambda: store.put(DIGEST, DATA)) == ["write", "fdatasync", "rename", "fsync"]
    assert system_calls(lambda: store.put(DIGEST, DATA)) == []


def test_first_put_after_a_restart_fsyncs_the_name_of_an_existing_chunk(store: ChunkStore, tmp_path: Path) -> None:
    store.put(DIGEST, DATA)
    again = ChunkStore(tmp_path / "chunks")
    assert system_calls(lambda: again.put(DIGEST, DATA)) == ["fsync"]
    assert system_calls(lambda: again.put(DIGEST, DATA)) == []


def small_chunks(count: int) -> dict[bytes, bytes]:
    return {hash_chunk(data): data for data in (os.urandom(3000) for _ in range(count))}


def test_put_many_fsyncs_all_data_before_any_rename(store: ChunkStore) -> None:
    chunks = small_chunks(3) | {DIGEST: DATA}
    store.put(DIGEST, DATA)
    directories = {digest[0] for digest in chunks} - {DIGEST[0]}
    three = [call for call in ("write", "fdatasync", "rename") for _ in range(3)]
    calls = system_calls(lambda: store.put_many(chunks))
    assert (calls[:9], set(calls[9:])) == (three, {"fsync"})
    assert len(calls[9:]) >= len(directories)
    assert {digest: store.get(digest) for digest in chunks} == chunks
    assert system_calls(lambda: store.put_many(chunks)) == []
    with pytest.raises(DigestMismatch):
        store.put_many({DIGEST: b"other"})


class Crash(BaseException):
    """Simulates the death of the process."""


class CrashingKernel(fsync.Kernel):
    """Crashes the process after ``left`` successful fsyncs."""

    def __init__(self, left: int) -> None:
        self.left = left

    def _count(self) -> None:
        self.left -= 1
        if self.left < 0:
            raise Crash

    def sync_data(self, fd: int, path: Path) -> None:
        self._count()
        super().sync_data(fd, path)

    def sync_directory(self, fd: int, path: Path) -> None:
        self._count()
        super().sync_directory(fd, path)


@pytest.mark.parametrize("syncs", [0, 2, 4, 5])
def test_crash_during_put_many_leaves_only_complete_chunks(store: ChunkStore, tmp_path: Path, syncs: int) -> None:
    chunks = small_chunks(4)
    with fsync.simulated(CrashingKernel(syncs)), pytest.raises(Crash):
        store.put_many(chunks)
    again = ChunkStore(tmp_path / "chunks")
    assert list((tmp_path / "chunks" / "tmp").iterdir()) == []
    assert [again.get(digest) for digest in again.digests()] == [chunks[digest] for digest in again.digests()]
    assert "fsync" in system_calls(lambda: again.put_many(chunks)), "names that the crash left in doubt"
    assert {digest: again.get(digest) for digest in chunks} == chunks


class DescriptorLimitKernel(fsync.Kernel):
    """Prevents the process from opening any more files after its first fdatasync."""

    def sync_data(self, fd: int, path: Path) -> None:
        super().sync_data(fd, path)
        resource.setrlimit(resource.RLIMIT_NOFILE, (0, resource.getrlimit(resource.RLIMIT_NOFILE)[1]))


def test_failed_directory_fsync_is_repeated_by_the_next_put(store: ChunkStore) -> None:
    store.put(DIGEST, DATA)
    neighbour = next(data for data in map(os.urandom, repeat(8)) if hash_chunk(data)[0] == DIGEST[0])
    limits_before = resource.getrlimit(resource.RLIMIT_NOFILE)
    try:
        with fsync.simulated(DescriptorLimitKernel()), pytest.raises(OSError, match="Too many open files"):
            store.put(hash_chunk(neighbour), neighbour)
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, limits_before)
    assert system_calls(lambda: store.put(hash_chunk(neighbour), neighbour)) == ["fsync"]


def test_quarantined_files_are_retained_while_they_may_be_the_only_replica(store: ChunkStore, tmp_path: Path) -> None:
    aside = tmp_path / "chunks" / "quarantine"
    contents = [os.urandom(10) for _ in range(4)]
    needed, repaired, forgotten, last = digests = [hash_chunk(data) for data in contents]
    for digest, data in zip(digests, contents, strict=True):
        store.put(digest, data)
        chunk_file(tmp_path, digest).write_bytes(b"damaged")
        with pytest.raises(ChunkCorrupt):
            store.get(digest)
    store.put(repaired, contents[1])
    for number in range(QUARANTINED_CHUNKS_MAX - 1):
        (aside / hash_chunk(str(number).encode()).hex()).write_bytes(b"newer")
    collect(store, needed, repaired)
    left = {bytes.fromhex(file.name) for file in aside.iterdir()}
    assert left & set(digests) == {needed, last}
    assert not store.try_restore_replica(needed)
    (aside / needed.hex()).write_bytes(contents[0])  # as if the disk had recovered
    assert system_calls(lambda: store.try_restore_replica(needed)) == ["rename", "fsync"]
    assert store.get(needed) == contents[0]
    assert not store.try_restore_replica(forgotten)


@pytest.mark.parametrize("damage", ["flip", "truncate", "empty", "append"])
def test_corrupt_chunk_is_quarantined_and_repaired_by_put(store: ChunkStore, tmp_path: Path, damage: str) -> None:
    store.put(DIGEST, DATA)
    path = chunk_file(tmp_path, DIGEST)
    damaged = bytearray(DATA)
    damaged[1234] ^= 1
    path.write_bytes({"flip": bytes(damaged), "truncate": DATA[:-1], "empty": b"", "append": DATA + b"x"}[damage])
    with pytest.raises(ChunkCorrupt):
        store.get(DIGEST)
    assert not store.has(DIGEST)
    assert count_quarantined(tmp_path) == 1
    with pytest.raises(ChunkMissing):
        store.get(DIGEST)
    assert store.put(DIGEST, DATA) is True
    assert store.get(DIGEST) == DATA


def test_verify_once_trusts_a_file_until_it_is_modified(tmp_path: Path) -> None:
    store = ChunkStore(tmp_path / "chunks", verify_once=True)
    store.put(DIGEST, DATA)
    assert store.open_if_known_intact(DIGEST) is None
    assert store.get(DIGEST) == store.get(DIGEST) == DATA
    file = store.open_if_known_intact(DIGEST)
    assert file is not None
    assert os.pread(file.fd, len(DATA), 0) == DATA
    with chunk_file(tmp_path, DIGEST).open("r+b") as file:
        file.write(b"damage")
    assert store.open_if_known_intact(DIGEST) is None
    with pytest.raises(ChunkCorrupt):
        store.get(DIGEST)


@pytest.mark.parametrize("verify_once", [False, True])
def test_chunk_that_failed_verification_is_never_returned_later(tmp_path: Path, verify_once: bool) -> None:
    """A quarantine that fails leaves the corrupt file in place and unchanged, so it must not count as verified."""
    store = ChunkStore(tmp_path / "chunks", verify_once=verify_once)
    store.put(DIGEST, DATA)
    chunk_file(tmp_path, DIGEST).write_bytes(bytes(len(DATA)))
    (tmp_path / "chunks" / "quarantine").rmdir()
    (tmp_path / "chunks" / "quarantine").touch()
    for _ in range(2):
        with pytest.raises((ChunkCorrupt, OSError)):
            store.get(DIGEST)
        assert chunk_file(tmp_path, DIGEST).exists()
        assert store.open_if_known_intact(DIGEST) is None
        assert store.read_range(DIGEST, 0, 10) is None
        assert store.try_read(DIGEST, len(DATA), 0, len(DATA), cached_only=False) is None


def test_put_replaces_a_corrupt_file(store: ChunkStore, tmp_path: Path) -> None:
    store.put(DIGEST, DATA)
    chunk_file(tmp_path, DIGEST).write_bytes(b"damaged")
    assert store.put(DIGEST, DATA) is True
    assert store.get(DIGEST) == DATA
    assert count_quarantined(tmp_path) == 1


def test_startup_deletes_temporary_files_and_keeps_chunks(store: ChunkStore, tmp_path: Path) -> None:
    store.put(DIGEST, DATA)
    leftover = tmp_path / "chunks" / "tmp" / f"{DIGEST.hex()}.0"
    leftover.write_bytes(b"half")
    again = ChunkStore(tmp_path / "chunks")
    assert not leftover.exists()
    assert again.get(DIGEST) == DATA


def test_collect_deletes_only_unpinned_chunks_past_their_grace_period(store: ChunkStore, clock: Clock) -> None:
    kinds = {name: os.urandom(10) for name in ("garbage", "referenced", "pinned", "young")}
    digests = {name: hash_chunk(data) for name, data in kinds.items()}
    for name in ("garbage", "referenced", "pinned"):
        store.put(digests[name], kinds[name])
    store.pin(digests["pinned"])
    assert collect(store, digests["referenced"]) == GarbageCollectionReport(0, 0, 2)
    clock.now_s += GRACE_S
    store.put(digests["young"], kinds["young"])
    assert collect(store, digests["referenced"]) == GarbageCollectionReport(1, 10, 2)
    assert not store.has(digests["garbage"])
    store.unpin(digests["pinned"])
    assert collect(store).deleted == 1
    clock.now_s += GRACE_S
    assert collect(store).deleted == 2
    assert not list(store.digests())


def test_grace_period_starts_when_a_chunk_is_first_found_unreferenced(store: ChunkStore, clock: Clock) -> None:
    """A lagging member may still need a chunk that was just dereferenced on the others, however old the chunk is."""
    store.put(DIGEST, DATA)
    for _ in range(3):
        clock.now_s += GRACE_S
        assert collect(store, DIGEST).waiting == 0
    assert collect(store) == GarbageCollectionReport(0, 0, 1)
    clock.now_s += GRACE_S - 1
    assert collect(store).deleted == 0
    clock.now_s += 1
    assert collect(store).deleted == 1


def test_waiting_chunk_that_is_referenced_again_is_kept_and_stops_waiting(store: ChunkStore, clock: Clock) -> None:
    store.put(DIGEST, DATA)
    assert collect(store).waiting == 1
    clock.now_s += GRACE_S
    assert collect(store, DIGEST) == GarbageCollectionReport(0, 0, 0)


def test_deletion_is_made_durable_on_request(store: ChunkStore) -> None:
    store.put(DIGEST, DATA)
    assert collect(store, grace_s=0).deleted == 1
    assert system_calls(store.sync_deletions) == ["fsync"]


def test_mass_deletion_is_synced_in_batches(store: ChunkStore) -> None:
    for count, calls in ((10, []), (300, ["fsync"])):
        contents = [b"%d" % number for number in range(count)]
        store.put_many({hash_chunk(data): data for data in contents})
        assert system_calls(lambda: collect(store, grace_s=0)) == calls
        assert not list(store.digests())


def test_repeated_put_restarts_the_grace_period(store: ChunkStore, clock: Clock) -> None:
    store.put(DIGEST, DATA)
    collect(store)
    clock.now_s += GRACE_S
    assert store.put(DIGEST, DATA) is False
    assert collect(store).deleted == 0


def test_restart_resets_the_grace_period(store: ChunkStore, tmp_path: Path, clock: Clock) -> None:
    store.put(DIGEST, DATA)
    collect(store)
    clock.now_s += GRACE_S
    again = ChunkStore(tmp_path / "chunks", clock=clock)
    assert collect(again).deleted == 0
    clock.now_s += GRACE_S
    assert collect(again).deleted == 1


def test_pins_are_counted(store: ChunkStore, clock: Clock) -> None:
    store.put(DIGEST, DATA)
    store.pin(DIGEST, DIGEST)
    store.unpin(DIGEST)
    collect(store)
    clock.now_s += GRACE_S
    assert collect(store).deleted == 0
    store.unpin(DIGEST)
    assert collect(store).deleted == 1
    with pytest.raises(ValueError):
        store.unpin(DIGEST)


def test_chunk_that_is_put_during_its_collection_survives(store: ChunkStore, clock: Clock) -> None:
    """The put arrives just as the collector rechecks whether the chunk is referenced."""
    store.put(DIGEST, DATA)
    collect(store)
    clock.now_s += GRACE_S
    putters: list[threading.Thread] = []

    def put_meanwhile(digest: bytes) -> bool:
        putter = threading.Thread(target=store.put, args=(digest, DATA))
        putter.start()
        putters.append(putter)
        return False

    collect(store, is_referenced=put_meanwhile)
    for putter in putters:
        putter.join()
    assert len(putters) == 1
    assert store.get(DIGEST) == DATA


def test_concurrent_puts_gets_and_collections(store: ChunkStore, tmp_path: Path) -> None:
    contents = [os.urandom(2000) for _ in range(8)]
    digests = [hash_chunk(data) for data in contents]

    def put(round_number: int) -> None:
        for data, digest in zip(contents, digests, strict=True):
            store.put(digest, data)

    with ThreadPoolExecutor(4) as pool:
        for work in [pool.submit(put, n) if n % 2 else pool.submit(collect, store, grace_s=0.0) for n in range(40)]:
            work.result()
    put(0)
    for data, digest in zip(contents, digests, strict=True):
        assert store.get(digest) == data
    assert count_quarantined(tmp_path) == 0


@pytest.fixture
def small_disk(tmp_path: Path) -> Iterator[Path]:
    where = tmp_path / "small"
    where.mkdir()
    mounted = subprocess.run(
        ["mount", "-t", "tmpfs", "-o", "size=1m", "raftfs-test", str(where)], capture_output=True, text=True
    )
    if mounted.returncode:
        skip_unsupported(f"chunks on a full disk; this user may not mount a tmpfs: {mounted.stderr.strip()}")
    try:
        yield where
    finally:
        subprocess.run(["umount", str(where)], check=True)


def test_put_on_a_full_disk_raises_and_leaves_no_file(small_disk: Path) -> None:
    store = ChunkStore(small_disk / "chunks")
    big = os.urandom(4 * 1024 * 1024)
    with pytest.raises(StorageFull):
        store.put(hash_chunk(big), big)
    assert list((small_disk / "chunks" / "tmp").iterdir()) == []
    assert not store.has(hash_chunk(big))
    assert store.put(DIGEST, DATA) is True
    assert store.get(DIGEST) == DATA


def test_put_many_on_a_full_disk_raises_and_leaves_no_file(small_disk: Path) -> None:
    store = ChunkStore(small_disk / "chunks")
    with pytest.raises(StorageFull):
        store.put_many(small_chunks(400))
    assert list((small_disk / "chunks" / "tmp").iterdir()) == []
    assert list(store.digests()) == []
    fitting = small_chunks(10)
    store.put_many(fitting)
    assert set(store.digests()) == set(fitting)


def test_chunk_without_read_permission_is_not_called_corrupt(tmp_path: Path) -> None:
    script = f"""
import os
from pathlib import Path
from raftfs.server.chunks import ChunkStore, ChunkUnreadable, hash_chunk, is_whole
os.chdir({str(tmp_path)!r})
if os.geteuid() == 0:
    os.chown(".", 65534, 65534)
    os.setuid(65534)
root, digest = Path("chunks"), hash_chunk(b"data")
store = ChunkStore(root)
store.put(digest, b"data")
next(root.glob("*/" + digest.hex())).chmod(0)
store.on_corruption = lambda digest: print("corrupt")
for check in (lambda: is_whole(root, digest, 4, read=True), lambda: store.get(digest), lambda: store.verify(digest)):
    try:
        check()
    except (PermissionError, ChunkUnreadable) as error:
        print(type(error).__name__)
print(store.confirm(digest), store.has(digest), "chown" in store.permission_problem)
print(store.put(digest, b"data"), store.get(digest), store.permission_problem)
"""
    done = subprocess.run([sys.executable, "-c", script], capture_output=True, text=True, timeout=120)
    assert done.stdout.splitlines() == [
        "PermissionError",
        "ChunkUnreadable",
        "ChunkUnreadable",
        "False True True",
        "True b'data' None",
    ], done.stderr
    assert done.stderr.count("(Permission denied). This is not corruption") == 1
    assert count_quarantined(tmp_path) == 0


def test_deleted_work_directories_are_recreated(store: ChunkStore, tmp_path: Path) -> None:
    directories = [tmp_path / "chunks" / name for name in ("tmp", "quarantine", "trimmed")]

    def read_corrupt_chunk() -> None:
        chunk_file(tmp_path, DIGEST).write_bytes(b"corrupt")
        with pytest.raises(ChunkCorrupt):
            store.get(DIGEST)

    for use in (lambda: collect(store), lambda: store.put(DIGEST, DATA), read_corrupt_chunk):
        for directory in directories:
            directory.rmdir()
        use()
        assert all(directory.is_dir() for directory in directories)
    assert count_quarantined(tmp_path) == 1


@pytest.mark.parametrize("difference", [-1, 1])
def test_file_of_the_wrong_length_is_not_acknowledged(store: ChunkStore, tmp_path: Path, difference: int) -> None:
    (staged,) = store.write({DIGEST: DATA})
    os.ftruncate(staged.fd, len(DATA) + difference)
    with pytest.raises(OSError, match="was stored as"):
        store.sync([staged])
    assert not store.has(DIGEST)
    assert not os.listdir(tmp_path / "chunks" / "tmp")


@pytest.mark.parametrize("verify_once", [False, True])
def test_short_chunk_is_read_into_reused_memory_and_verified(tmp_path: Path, verify_once: bool) -> None:
    data = os.urandom(4_000_000)
    digest = hash_chunk(data)
    store = ChunkStore(tmp_path / "chunks", verify_once=verify_once)
    for damaged in (b"", data[:-1], data + b"surplus", data[::-1]):
        chunk_file(tmp_path, digest).write_bytes(damaged)
        assert store.read_into(digest) is None
    chunk_file(tmp_path, digest).write_bytes(data)
    free_idle_buffers()
    assert store.read_into(digest) == data
    assert new_buffer(len(data)) == data


def test_verify_once_rereads_into_reused_memory_until_the_file_changes(tmp_path: Path) -> None:
    data = os.urandom(4_000_000)
    digest = hash_chunk(data)
    store = ChunkStore(tmp_path / "chunks", verify_once=True)
    store.put(digest, data)
    assert store.read_into(digest) == data
    assert store.read_into(digest) == data
    chunk_file(tmp_path, digest).write_bytes(data[1:])
    assert store.read_into(digest) is None


@pytest.mark.cluster  # the files of the earlier stages are in memory
@pytest.mark.parametrize("is_leader", [False, True])
def test_only_the_leader_caches_a_large_chunk_that_is_not_full(tmp_path: Path, is_leader: bool) -> None:
    with (tmp_path / "probe").open("w+b") as file:
        is_direct = try_write_direct(file.fileno(), new_buffer(limits.CHUNK_BYTES))
        if not is_direct or portability.page_cache_flags(file.fileno(), 1, 0) != b"\0":
            pytest.skip("the file system has no direct I/O")
    data = os.urandom(3_000_001)
    digest = hash_chunk(data)
    store = ChunkStore(tmp_path / "chunks")
    store.put(digest, data, verified=is_leader)
    with chunk_file(tmp_path, digest).open("rb") as file:
        cached = portability.page_cache_flags(file.fileno(), len(data), 0)
    assert (sum(cached) > len(cached) / 2) == is_leader
    assert store.get(digest) == data


@pytest.mark.parametrize("length", [2**20 + 1, 2**21, 4_000_000, limits.CHUNK_BYTES - 1])
def test_large_chunks_are_stored_from_any_address(store: ChunkStore, length: int) -> None:
    buffers = [memoryview(os.urandom(length + 1))[1:] for _ in range(3)]
    chunks = {hash_chunk(data): data for data in buffers}
    store.put_many(chunks)
    assert {digest: store.get(digest) for digest in chunks} == chunks


def test_verify_once_never_returns_surplus_bytes(tmp_path: Path) -> None:
    data = bytes(limits.CHUNK_BYTES)
    digest = hash_chunk(data)
    store = ChunkStore(tmp_path / "chunks", verify_once=True)
    store.find_length = {digest: len(data)}.get
    chunk_file(tmp_path, digest).write_bytes(data + b"surplus")
    store.read_into(digest)
    assert len(store.get(digest)) == len(data)
