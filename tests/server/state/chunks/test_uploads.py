"""Uploads and chunk reference counts."""

import pytest

from raftfs import limits
from raftfs.server.state.chunks.uploads import find_upload, load_upload, load_upload_chunks
from raftfs.server.state.commands import (
    ChunkRef,
    Code,
    CommitFile,
    Remove,
    UploadAbort,
    UploadBegin,
    UploadChunk,
    UploadExpire,
    UploadPlan,
    UploadState,
)
from raftfs.server.state.reads.chunks import chunks_by_digest, chunks_in_sequence_order, is_chunk_referenced
from raftfs.server.state.reads.housekeeping import has_expired_uploads
from tests.server.state.driver import Driver, chunk


def start_upload(driver: Driver, path: str = "/f", expires_ms: int = 1_000, at_ms: int | None = None) -> UploadState:
    result = driver.do(UploadBegin(path, expires_ms), at_ms=at_ms)
    assert result.code is Code.CREATED
    assert result.upload is not None
    return result.upload


def test_new_upload_has_a_unique_id_and_does_not_change_the_revision(driver: Driver) -> None:
    first = start_upload(driver, "/a", 500, at_ms=2_000)
    second = start_upload(driver, "/a", 500, at_ms=2_000)
    assert (first.path, first.offset, first.expires_at_ms) == ("/a", 0, 2_500)
    assert first.id != second.id
    assert driver.reader.run_query(load_upload, first.id) == first
    assert driver.machine.revision == 0, "an upload is not part of the namespace"


@pytest.mark.parametrize("expires_ms", [0, -1, 2**63, 2**64 - 1])
def test_upload_with_an_invalid_expiry_is_rejected(driver: Driver, expires_ms: int) -> None:
    driver.assert_rejected(UploadBegin("/a", expires_ms), Code.INVALID)


def test_chunk_must_start_at_the_end_of_the_upload(driver: Driver) -> None:
    upload = start_upload(driver)
    result = driver.do(UploadChunk(upload.id, 0, chunk(1)))
    assert result.upload == driver.reader.run_query(load_upload, upload.id)
    assert result.upload is not None
    assert result.upload.offset == 100
    mismatch = driver.assert_rejected(UploadChunk(upload.id, 50, chunk(2)), Code.OFFSET_MISMATCH)
    assert mismatch.upload == result.upload
    driver.assert_rejected(UploadChunk(upload.id, 200, chunk(2)), Code.OFFSET_MISMATCH)
    driver.assert_rejected(UploadChunk(upload.id, -1, chunk(2)), Code.OFFSET_MISMATCH)
    driver.assert_rejected(UploadChunk(upload.id, 2**64 - 1, chunk(2)), Code.OFFSET_MISMATCH)
    assert driver.do(UploadChunk(upload.id, 100, chunk(2))).code is Code.OK


def test_same_chunk_again_is_a_retry(driver: Driver) -> None:
    upload = start_upload(driver)
    driver.do(UploadChunk(upload.id, 0, chunk(1)))
    driver.do(UploadChunk(upload.id, 100, chunk(2)))
    before = driver.observable_state()
    result = driver.do(UploadChunk(upload.id, 0, chunk(1)))
    assert (result.code, driver.observable_state()) == (Code.OK, before)
    driver.assert_rejected(UploadChunk(upload.id, 0, chunk(2)), Code.OFFSET_MISMATCH)
    driver.assert_rejected(UploadChunk(upload.id, 100, chunk(1)), Code.OFFSET_MISMATCH)


def test_invalid_chunks_and_unknown_uploads_are_rejected(driver: Driver) -> None:
    upload = start_upload(driver)
    driver.do(UploadChunk(upload.id, 0, chunk(1)))
    driver.assert_rejected(UploadChunk(99, 0, chunk(1)), Code.UPLOAD_NOT_FOUND)
    driver.assert_rejected(UploadChunk(2**64 - 1, 0, chunk(1)), Code.UPLOAD_NOT_FOUND)
    driver.assert_rejected(UploadChunk(upload.id, 100, ChunkRef(b"short", 10)), Code.INVALID)
    driver.assert_rejected(UploadChunk(upload.id, 100, chunk(2, 0)), Code.INVALID)
    driver.assert_rejected(UploadChunk(upload.id, 100, chunk(2, limits.CHUNK_BYTES + 1)), Code.INVALID)
    driver.assert_rejected(UploadChunk(upload.id, 100, chunk(1, 99)), Code.INVALID)


def test_abort_drops_the_chunk_references(driver: Driver) -> None:
    upload, other = start_upload(driver), start_upload(driver)
    for number in (1, 2, 1):
        state = driver.reader.run_query(load_upload, upload.id)
        assert state is not None
        driver.do(UploadChunk(upload.id, state.offset, chunk(number)))
    driver.do(UploadChunk(other.id, 0, chunk(2)))
    assert driver.do(UploadAbort(upload.id)).code is Code.OK
    assert driver.reader.run_query(load_upload, upload.id) is None
    assert driver.reader.run_query(chunks_by_digest, b"", 10) == [chunk(2)]
    assert not driver.reader.run_query(is_chunk_referenced, chunk(1).digest)
    assert driver.reader.run_query(is_chunk_referenced, chunk(2).digest)
    driver.assert_rejected(UploadAbort(upload.id), Code.UPLOAD_NOT_FOUND)


def test_expiry_counts_from_the_last_chunk(driver: Driver) -> None:
    upload = start_upload(driver, expires_ms=1_000, at_ms=10_000)
    result = driver.do(UploadChunk(upload.id, 0, chunk(1)), at_ms=10_900)
    assert result.upload is not None
    assert result.upload.expires_at_ms == 11_900
    assert not driver.reader.run_query(has_expired_uploads, 11_899)
    assert driver.reader.run_query(has_expired_uploads, 11_900)
    driver.do(UploadExpire(), at_ms=11_899)
    assert driver.reader.run_query(load_upload, upload.id) is not None
    driver.do(UploadExpire(), at_ms=11_900)
    assert driver.reader.run_query(load_upload, upload.id) is None
    assert not driver.reader.run_query(is_chunk_referenced, chunk(1).digest)
    assert not driver.reader.run_query(has_expired_uploads, 2**53)


def test_expire_deletes_only_expired_uploads(driver: Driver) -> None:
    early = start_upload(driver, expires_ms=10, at_ms=10_000)
    late = start_upload(driver, expires_ms=10_000, at_ms=10_000)
    driver.do(UploadExpire(), at_ms=12_000)
    assert driver.reader.run_query(load_upload, early.id) is None
    assert driver.reader.run_query(load_upload, late.id) == late


def test_each_newly_referenced_chunk_gets_one_sequence_number(driver: Driver) -> None:
    upload = start_upload(driver)
    for position, number in enumerate((3, 1, 3, 2)):
        driver.do(UploadChunk(upload.id, 100 * position, chunk(number)))
    assert driver.reader.run_query(chunks_in_sequence_order, 0, 10) == [(1, chunk(3)), (2, chunk(1)), (3, chunk(2))]
    assert driver.reader.run_query(chunks_in_sequence_order, 1, 1) == [(2, chunk(1))]
    assert driver.reader.run_query(chunks_in_sequence_order, 3, 10) == []
    assert driver.reader.run_query(chunks_by_digest, chunk(1).digest, 1) == [chunk(2)]
    driver.do(UploadAbort(upload.id))
    again = start_upload(driver)
    driver.do(UploadChunk(again.id, 0, chunk(3)))
    assert driver.reader.run_query(chunks_in_sequence_order, 0, 10) == [(4, chunk(3))], "held anew, numbered anew"


def test_history_keeps_its_chunks(driver: Driver) -> None:
    upload = start_upload(driver)
    driver.do(UploadChunk(upload.id, 0, chunk(1)))
    driver.do(CommitFile("/f", 100, upload=upload.id))
    revision = driver.machine.revision
    driver.put("/f", b"inline now")
    driver.do(Remove("/f"))
    assert driver.reader.run_query(is_chunk_referenced, chunk(1).digest)
    assert driver.read("/f", revision) == [chunk(1)]


def test_upload_stores_its_name_and_plan(driver: Driver) -> None:
    plan = UploadPlan(7, "text/plain", {"k": "v"}, if_match=3, parents=True, note="filename dg==")
    first = driver.do(UploadBegin("/a", 500, "secret", plan))
    assert first.upload is not None
    assert (first.upload.name, first.upload.plan) == ("secret", plan)
    assert (
        driver.reader.run_query(find_upload, "secret")
        == driver.reader.run_query(load_upload, first.upload.id)
        == first.upload
    )
    assert driver.reader.run_query(find_upload, "other") is None
    driver.do(UploadChunk(first.upload.id, 0, chunk(1, 7)))
    again = driver.do(UploadBegin("/b", 500, "secret"))
    assert (again.code, again.upload) == (Code.OK, driver.reader.run_query(find_upload, "secret")), (
        "the one that is there"
    )
    driver.do(CommitFile("/a", 7, upload=first.upload.id))
    assert driver.reader.run_query(find_upload, "secret") is None
    assert driver.do(UploadBegin("/b", 500, "secret")).code is Code.CREATED


@pytest.mark.parametrize(
    ("name", "plan"),
    [
        ("", None),
        ("n" * (limits.UPLOAD_NAME_BYTES_MAX + 1), None),
        ("n", UploadPlan(-1, "a/b")),
        ("n", UploadPlan(limits.FILE_BYTES_MAX + 1, "a/b")),
        ("n", UploadPlan(1, "a\nb")),
        ("n", UploadPlan(1, "a/b", {"": "v"})),
        ("n", UploadPlan(1, "a/b", note="n" * (limits.HEADER_LINE_BYTES_MAX + 1))),
    ],
)
def test_upload_with_an_invalid_name_or_plan_is_rejected(driver: Driver, name: str, plan: UploadPlan | None) -> None:
    driver.assert_rejected(UploadBegin("/a", 500, name, plan), Code.INVALID)


def test_longer_chunk_replaces_the_last_pieces_of_an_upload(driver: Driver) -> None:
    upload = start_upload(driver)
    for position, number in enumerate((1, 2, 3)):
        driver.do(UploadChunk(upload.id, 100 * position, chunk(number)))
    driver.assert_rejected(UploadChunk(upload.id, 50, chunk(9, 400)), Code.OFFSET_MISMATCH)
    driver.assert_rejected(UploadChunk(upload.id, 100, chunk(9, 200)), Code.OFFSET_MISMATCH)
    grown = driver.do(UploadChunk(upload.id, 100, chunk(9, 201)))
    assert grown.upload is not None
    assert grown.upload.offset == 301
    assert driver.reader.run_query(load_upload_chunks, upload.id, 0) == [(0, chunk(1)), (100, chunk(9, 201))]
    assert driver.reader.run_query(load_upload_chunks, upload.id, 1) == [(100, chunk(9, 201))]
    assert driver.reader.run_query(chunks_by_digest, b"", 10) == [chunk(1), chunk(9, 201)], (
        "what was replaced is held no more"
    )
    assert driver.do(UploadChunk(upload.id, 100, chunk(9, 201))).code is Code.OK
    driver.do(CommitFile("/f", 301, upload=upload.id))
    assert driver.read("/f") == [chunk(1), chunk(9, 201)]
