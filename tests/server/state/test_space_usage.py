"""What keeps the stored bytes alive. Each byte is counted once, with all of its holders."""

import hashlib
from collections import Counter

import pytest

from raftfs.server.state import commands
from raftfs.server.state.commands import ChunkRef, Command
from raftfs.server.state.reads.chunks import total_chunk_bytes
from raftfs.server.state.space_usage import Holder, measure_held_bytes
from raftfs.server.state.table_scan import USAGE_ROWS_PER_READ
from tests.server.state.driver import Driver, chunk
from tests.server.state.queries.chunked_files import put, upload

FILE, HISTORY, SNAPSHOT = Holder.FILE, Holder.HISTORY, Holder.SNAPSHOT


def must(driver: Driver, *steps: Command) -> None:
    for step in steps:
        result = driver.do(step)
        assert result.code < commands.Code.NOT_FOUND, result


def held(driver: Driver) -> dict[Holder, int]:
    found = measure_held_bytes(driver.reader, lambda digest: True)
    assert (found.chunk_stride, found.inline_stride) == (1, 1)
    assert found.chunks.total() == driver.reader.run_query(total_chunk_bytes)
    return dict(found.chunks + found.inline)


def empty_history(driver: Driver) -> None:
    must(driver, commands.SetSettings({"history_age_s": 0}), *[commands.Prune()] * 5)


def test_shared_chunks_and_contents_are_counted_once(driver: Driver) -> None:
    put(driver, "/f", chunk(1, 1), chunk(2, 20))
    put(driver, "/f", chunk(1, 1), chunk(3, 300), chunk(3, 300))
    upload(driver, "/g", chunk(3, 300), chunk(4, 4000))
    driver.put("/small", bytes(9000))
    must(driver, commands.Copy("/f", "/copy"), commands.Copy("/small", "/small-copy"))
    assert held(driver) == {FILE | HISTORY: 1, HISTORY: 20, FILE | Holder.UPLOAD: 300, Holder.UPLOAD: 4000, FILE: 9000}
    empty_history(driver)
    assert held(driver) == {FILE: 9001, FILE | Holder.UPLOAD: 300, Holder.UPLOAD: 4000}


def test_deleted_files_and_trees_are_history_until_they_are_restored(driver: Driver) -> None:
    put(driver, "/d/deep/er/f", chunk(1, 1))
    driver.put("/d/small", bytes(20))
    put(driver, "/d/moved", chunk(3, 300))
    put(driver, "/single", chunk(4, 4000))
    must(driver, commands.Rename("/d/moved", "/moved"))
    must(driver, commands.Remove("/d", recursive=True), commands.Remove("/single"))
    assert held(driver) == {FILE: 300, HISTORY: 4021}
    must(driver, commands.Undelete("/d"))
    assert held(driver) == {FILE: 321, HISTORY: 4000}


def test_permanently_deleted_version_is_garbage_before_it_is_pruned(driver: Driver) -> None:
    revision = put(driver, "/f", chunk(1, 1))
    put(driver, "/f", chunk(2, 20))
    must(driver, commands.Forget("/f", [revision]))
    assert held(driver) == {Holder(0): 1, FILE: 20}


def test_snapshot_holds_only_the_versions_that_it_includes(driver: Driver) -> None:
    put(driver, "/before", chunk(1, 1))
    must(driver, commands.Remove("/before"))
    put(driver, "/replaced", chunk(2, 20))
    put(driver, "/d/deleted", chunk(3, 300))
    put(driver, "/unchanged", chunk(4, 4000))
    must(driver, commands.SnapshotCreate("s"), commands.Remove("/d", recursive=True))
    put(driver, "/replaced", chunk(5, 50_000))
    assert held(driver) == {HISTORY: 1, HISTORY | SNAPSHOT: 320, FILE | SNAPSHOT: 4000, FILE: 50_000}
    empty_history(driver)
    assert held(driver) == {HISTORY | SNAPSHOT: 320, FILE | SNAPSHOT: 4000, FILE: 50_000}
    must(driver, commands.SnapshotDelete("s"))
    empty_history(driver)
    assert held(driver) == {FILE: 54_000}


def test_locks_and_policies_hold_versions_beyond_the_history(driver: Driver) -> None:
    put(driver, "/in-snapshot", chunk(1, 1))
    must(driver, commands.SnapshotCreate("s", expires_ms=10**7, locked=True), commands.Remove("/in-snapshot"))
    must(driver, commands.MakeDirectory("/locked"), commands.ConfigureObjectLock("/locked"))
    must(driver, commands.MakeDirectory("/kept"), commands.SetHistoryPolicy("/kept", commands.HistoryPolicy()))
    put(driver, "/locked/f", chunk(2, 20))
    put(driver, "/kept/f", chunk(3, 300))
    must(driver, commands.SetLegalHold("/locked/f", None, True))
    must(driver, commands.Remove("/locked/f"), commands.Remove("/kept/f"))
    empty_history(driver)
    assert held(driver) == {HISTORY | Holder.LOCK: 1, Holder.LOCK | Holder.POLICY: 20, Holder.POLICY: 300}


def test_patched_and_appended_files_hold_their_base_and_their_additions(driver: Driver) -> None:
    revision = put(driver, "/f", chunk(1, 100_000))
    file = commands.CommitFile("/f", 100_000, sources=[commands.SourceFile("/f", revision)])
    must(driver, commands.PatchFile(file, [commands.Patch(5, b"patch")]))
    must(driver, commands.Append("/log", 20, bytes(20)), commands.Append("/log", 300, bytes(300)))
    empty_history(driver)
    assert held(driver) == {FILE: 100_325}
    must(driver, commands.Remove("/f"))
    assert held(driver) == {FILE: 320, HISTORY: 100_005}


def test_chunks_that_are_stored_elsewhere_do_not_count(driver: Driver) -> None:
    put(driver, "/f", chunk(1, 1), chunk(2, 20))
    assert measure_held_bytes(driver.reader, lambda digest: digest == chunk(2).digest).chunks == {FILE: 20}


@pytest.mark.parametrize("count", [2000, pytest.param(USAGE_ROWS_PER_READ * 3 // 4, marks=pytest.mark.deep)])
def test_large_store_is_estimated_from_a_sample_and_read_in_batches(driver: Driver, count: int) -> None:
    for name in ("live", "deleted", "also-live"):
        refs = [ChunkRef(hashlib.sha256(f"{name}{number}".encode()).digest(), 100) for number in range(count)]
        started = driver.do(commands.UploadBegin(f"/{name}", 10**6)).upload
        assert started is not None
        steps: list[Command] = [commands.UploadChunk(started.id, 100 * at, ref) for at, ref in enumerate(refs)]
        steps += [commands.CommitFile(f"/{name}/{number}", 7, data=b"7 bytes", parents=True) for number in range(count)]
        steps.append(commands.CommitFile(f"/{name}/large", 100 * count, upload=started.id))
        driver.apply_entry(*(commands.encode(commands.Envelope(step, driver.now_ms, None, b"")) for step in steps))
    must(driver, commands.Remove("/deleted", recursive=True))
    assert held(driver) == {FILE: 2 * 107 * count, HISTORY: 107 * count}

    found = measure_held_bytes(driver.reader, lambda digest: True, pieces_max=count // 2)
    assert min(found.chunk_stride, found.inline_stride) > 4
    assert found.chunks == pytest.approx(Counter({FILE: 200 * count, HISTORY: 100 * count}), rel=0.1)
    assert found.inline == pytest.approx(Counter({FILE: 14 * count, HISTORY: 7 * count}), rel=0.1)
