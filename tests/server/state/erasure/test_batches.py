"""The commands of erasure remove the bytes of forgotten versions, and no others."""

from collections.abc import Iterator
from functools import partial
from pathlib import Path

import pytest

from raftfs.server.state import commands as c
from raftfs.server.state.commands import Code
from raftfs.server.state.erasure.batches import load_erasure_log_indexes
from raftfs.server.state.erasure.remnants import find_next_erasure_batch, find_unreachable_content_tails
from raftfs.server.state.reads.chunks import is_chunk_referenced
from raftfs.server.state.reads.entries import open_version
from tests.fault_injection.simulation.checks.tables import check_tables
from tests.server.state.driver import Driver, chunk, open_test_machine
from tests.server.state.versioning.support import DAY_MS, must, prune, versioned_bucket


@pytest.fixture
def driver(tmp_path: Path) -> Iterator[Driver]:
    with Driver(tmp_path / "state.db", partial(open_test_machine, prune_rows_max=2)) as driver:
        yield driver
        check_tables(driver.reader)


def upload(driver: Driver, *chunks: c.ChunkRef) -> int:
    state = must(driver, c.UploadBegin("/f", DAY_MS)).upload
    for one in chunks:
        state = must(driver, c.UploadChunk(state.id, state.offset, one)).upload
    return state.id


def test_only_the_forgotten_end_of_a_content_is_truncated(driver: Driver) -> None:
    must(driver, c.CommitFile("/f", 100, upload=upload(driver, chunk(1))))
    appended = must(driver, c.Append("/f", 500, upload=upload(driver, *[chunk(2)] * 5))).revision
    content = driver.reader.run_query(open_version, "/f").content
    truncate = c.TruncateContent(content, 100)
    driver.assert_rejected(truncate, Code.NOT_FOUND)

    must(driver, c.Forget("/f", [appended]))
    prune(driver)
    batch = driver.reader.run_query(find_next_erasure_batch)
    assert driver.reader.run_query(find_unreachable_content_tails, batch) == {content: 100}
    driver.assert_rejected(c.TruncateContent(content, 0), Code.INVALID)
    assert [must(driver, truncate).pruned for _ in range(2)] == [1, 0]
    assert driver.reader.run_query(find_unreachable_content_tails, batch) == {}
    assert driver.read("/f") == [chunk(1)]
    assert not driver.reader.run_query(is_chunk_referenced, chunk(2).digest)


def test_chunk_is_replaced_only_by_one_of_the_same_length(driver: Driver) -> None:
    must(driver, c.CommitFile("/f", 200, upload=upload(driver, chunk(1), chunk(2))))
    content = driver.reader.run_query(open_version, "/f").content
    driver.assert_rejected(c.ReplaceChunk(content, 1, upload(driver, chunk(3))), Code.NOT_FOUND)
    driver.do(c.ReplaceChunk(content, 0, upload(driver, chunk(4, 99))))
    assert driver.read("/f") == [chunk(1), chunk(2)]
    must(driver, c.ReplaceChunk(content, 0, upload(driver, chunk(3))))
    assert driver.read("/f") == [chunk(3), chunk(2)]
    assert not driver.reader.run_query(is_chunk_referenced, chunk(1).digest)


@pytest.mark.parametrize("age_ms", [0, DAY_MS // 2, 2 * DAY_MS], ids=["recent", "passed by pruning", "only kept"])
def test_forgotten_version_is_queued_until_its_batch_is_sealed(driver: Driver, age_ms: int) -> None:
    versioned_bucket(driver)
    secret = driver.put("/b/f", b"secret").revision
    driver.put("/b/f", b"public")
    prune(driver, age_ms)
    must(driver, c.Forget("/b/f", [secret]))
    requested = driver.machine.applied_index
    prune(driver, DAY_MS // 4)
    batch = driver.reader.run_query(find_next_erasure_batch)
    assert {one.revision for one in batch} == {secret}
    must(driver, c.Erase(versions=[one.id for one in batch], seal=True))
    assert driver.reader.run_query(find_next_erasure_batch) == []
    assert driver.reader.run_query(load_erasure_log_indexes) == (requested, driver.machine.applied_index)


def test_metadata_is_removed_from_the_stored_result_of_a_write(driver: Driver) -> None:
    write = c.CommitFile("/f", 0, b"", metadata={"password": "secret"})
    assert driver.do(write, key="write").stat.metadata
    must(driver, c.Erase(outcomes=[1]))
    assert not driver.do(write, key="write").stat.metadata


def test_numbers_out_of_range_are_rejected(driver: Driver) -> None:
    driver.put("/f", b"data")
    too_large = 2**63
    for command in (
        c.TruncateContent(too_large, 1),
        c.TruncateContent(1, 1, too_large),
        c.ReplaceChunk(too_large, 0, 1),
        c.ReplaceChunk(1, too_large, 1),
        c.Erase(outcomes=[too_large]),
        c.Erase(versions=[1, 2, 3]),
    ):
        driver.assert_rejected(command, Code.INVALID)
