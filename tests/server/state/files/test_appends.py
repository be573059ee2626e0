"""Appends: rejections, sharing of data between versions, and compaction of small appends."""

import pytest
from blake3 import blake3

from raftfs import limits
from raftfs.server.state.commands import (
    Append,
    ChunkRef,
    Code,
    CompactAppends,
    Copy,
    MakeDirectory,
    Result,
    UploadBegin,
    UploadChunk,
)
from raftfs.server.state.queries.chunk_usage import find_chunk_uses
from raftfs.server.state.reads.chunks import chunks_in_sequence_order
from raftfs.server.state.reads.contents import find_compactable_inline_bytes
from raftfs.server.state.reads.exports import export_subtree
from tests.server.state.driver import Driver, chunk


def append(driver: Driver, path: str, data: bytes, **options: object) -> Result:
    return driver.do(Append(path, len(data), data=data, **options))  # type: ignore[arg-type]


def upload(driver: Driver, *chunks: ChunkRef) -> int:
    begun = driver.do(UploadBegin("/later", 1_000_000)).upload
    assert begun is not None
    offset = 0
    for ref in chunks:
        driver.do(UploadChunk(begun.id, offset, ref))
        offset += ref.length
    return begun.id


def ref_of(data: bytes) -> ChunkRef:
    return ChunkRef(blake3(data).digest(), len(data))


def count_rows(driver: Driver, table: str) -> int:
    return int(driver.machine._db.execute(f"SELECT count(*) FROM {table}").fetchone()[0])


def test_append_creates_the_file_and_then_extends_it(driver: Driver) -> None:
    created = append(driver, "/logs/a", b"one\n", parents=True, content_type="text/plain")
    assert (created.code, created.revision) == (Code.CREATED, 1)
    grown = append(driver, "/logs/a", b"two\n", content_type="ignored/now")
    assert (grown.code, grown.revision) == (Code.OK, 2)
    assert grown.stat is not None
    assert created.stat is not None
    assert (grown.stat.size, grown.stat.content_type, grown.stat.inode) == (8, "text/plain", created.stat.inode)
    assert (grown.stat.created_ms, grown.stat.modified_ms) == (created.stat.created_ms, driver.now_ms)
    assert driver.read("/logs/a") == b"one\ntwo\n"
    assert driver.read("/logs/a", 1) == b"one\n"


def test_empty_append_does_not_change_the_revision(driver: Driver) -> None:
    assert append(driver, "/f", b"").code is Code.CREATED
    assert append(driver, "/f", b"").revision == 1
    assert driver.do(Append("/f", 0, upload=upload(driver))).revision == 1
    assert count_rows(driver, "upload") == 0


def test_invalid_appends_are_rejected(driver: Driver) -> None:
    driver.put("/f", b"12345")
    driver.do(MakeDirectory("/d"))
    data = {"size": 1, "data": b"x"}
    driver.assert_rejected(Append("/", **data), Code.IS_A_DIRECTORY)  # type: ignore[arg-type]
    driver.assert_rejected(Append("/d", **data), Code.IS_A_DIRECTORY)  # type: ignore[arg-type]
    driver.assert_rejected(Append("/f/g", **data), Code.NOT_A_DIRECTORY)  # type: ignore[arg-type]
    driver.assert_rejected(Append("/no/f", **data), Code.NOT_FOUND)  # type: ignore[arg-type]
    driver.assert_rejected(Append("/g", **data, create=False), Code.NOT_FOUND)  # type: ignore[arg-type]
    driver.assert_rejected(Append("/f", **data, if_match=9), Code.PRECONDITION_FAILED)  # type: ignore[arg-type]
    driver.assert_rejected(Append("/f", **data, offset=4), Code.PRECONDITION_FAILED)  # type: ignore[arg-type]
    driver.assert_rejected(Append("/g", **data, offset=4), Code.PRECONDITION_FAILED)  # type: ignore[arg-type]
    driver.assert_rejected(Append("/f", 2, data=b"x"), Code.INVALID)
    driver.assert_rejected(Append("/f", 1), Code.INVALID)
    driver.assert_rejected(Append("/f", 1, upload=99), Code.UPLOAD_NOT_FOUND)
    driver.assert_rejected(Append("/f", 1, upload=upload(driver, chunk(1))), Code.OFFSET_MISMATCH)
    driver.assert_rejected(Append("/f", limits.APPEND_BYTES_MAX + 1, upload=99), Code.INVALID)
    assert append(driver, "/f", b"6", offset=5, if_match=1).code is Code.OK
    assert append(driver, "/g", b"1", offset=0).code is Code.CREATED


def test_chunks_and_inline_bytes_can_alternate_in_one_file(driver: Driver) -> None:
    driver.put("/f", b"a")
    append(driver, "/f", b"b")
    driver.do(Append("/f", 150, upload=upload(driver, chunk(1), chunk(2, 50))))
    append(driver, "/f", b"c")
    append(driver, "/f", b"d")
    assert driver.read("/f") == [b"ab", chunk(1), chunk(2, 50), b"cd"]
    assert [driver.stat("/f", revision).size for revision in range(1, 6)] == [1, 2, 152, 153, 154]
    assert driver.read("/f", 4) == [b"ab", chunk(1), chunk(2, 50), b"c"]


def test_append_cost_does_not_depend_on_the_file_size(driver: Driver) -> None:
    """The cost is measured in rows written."""
    costs = []
    driver.do(Append("/f", 100_000, upload=upload(driver, *(chunk(number) for number in range(1_000)))))
    for path in ("/new", "/f"):
        append(driver, path, b"line\n")
        before = driver.machine._db.total_changes
        append(driver, path, b"line\n")
        costs.append(driver.machine._db.total_changes - before)
    assert costs[0] == costs[1]


def test_small_appends_share_rows(driver: Driver) -> None:
    for _ in range(100):
        append(driver, "/f", b"0123456789")
    assert count_rows(driver, "content_appended") == 2
    assert [driver.read("/f", revision) for revision in (1, 50)] == [b"0123456789", b"0123456789" * 50]


def test_copy_and_original_diverge_when_both_are_appended_to(driver: Driver) -> None:
    driver.do(Append("/f", 100, upload=upload(driver, chunk(1))))
    append(driver, "/f", b"both")
    driver.do(Copy("/f", "/copy"))
    append(driver, "/f", b" f")
    append(driver, "/copy", b" copy")
    append(driver, "/f", b" f")
    assert driver.read("/f") == [chunk(1), b"both f f"]
    assert driver.read("/copy") == [chunk(1), b"both copy"]
    assert driver.machine._db.execute("SELECT holds FROM chunk").fetchall() == [(2,)]


@pytest.fixture
def sealed(driver: Driver) -> Driver:
    """A file of 3, 6 and 9 bytes at revisions 1, 2 and 3, whose first 6 bytes are compacted into a chunk."""
    for data in (b"abc", b"def", b"ghi"):
        append(driver, "/f", data)
    found = driver.reader.run_query(find_compactable_inline_bytes, driver.stat("/f").inode, 6)
    assert found is not None
    assert found.data == b"abcdef"
    before = driver.observable_state()
    assert driver.do(CompactAppends(found.content, found.offset, ref_of(found.data))).code is Code.OK
    assert driver.observable_state()[:2] == before[:2], "nobody sees a difference"
    return driver


def test_compaction_replaces_inline_bytes_with_a_chunk(sealed: Driver) -> None:
    whole = ref_of(b"abcdef")
    assert sealed.read("/f") == [whole, b"ghi"]
    assert sealed.read("/f", 1) == [ChunkRef(whole.digest, 3)]
    assert sealed.reader.run_query(chunks_in_sequence_order, 0, 10) == [(1, whole)]
    assert sealed.reader.run_query(find_compactable_inline_bytes, sealed.stat("/f").inode, 6) is None
    append(sealed, "/f", b"j")
    assert sealed.read("/f") == [whole, b"ghij"]


def test_compaction_chunk_must_match_the_bytes_that_it_replaces(sealed: Driver) -> None:
    sealed.assert_rejected(CompactAppends(1, 0, ref_of(b"abcdef")), Code.NOT_FOUND)
    sealed.assert_rejected(CompactAppends(1, 6, ref_of(b"gh!")), Code.INVALID)
    sealed.assert_rejected(CompactAppends(1, 6, ref_of(b"ghij")), Code.NOT_FOUND)
    sealed.assert_rejected(CompactAppends(1, 7, ref_of(b"hi")), Code.NOT_FOUND)
    sealed.assert_rejected(CompactAppends(77, 0, ref_of(b"hi")), Code.INVALID)


def test_prefix_of_a_chunk_is_exported_without_a_digest(sealed: Driver) -> None:
    sealed.do(Copy("/f", "/copy"))
    chunks = {}
    for revision in (1, 2, 3):
        (entry,) = sealed.reader.run_query(export_subtree, "/f", limit=10, revision=revision, since=0).entries
        chunks[revision] = entry.chunks
        assert entry.data is None
    assert chunks == {
        1: (ChunkRef(b"", 3),),
        2: (ref_of(b"abcdef"),),
        3: (ref_of(b"abcdef"), ref_of(b"ghi")),
    }


def test_chunk_is_used_by_exactly_the_versions_that_include_part_of_it(sealed: Driver) -> None:
    sealed.do(Append("/f", 100, upload=upload(sealed, chunk(1))))
    held = sealed.reader.run_query(find_chunk_uses, {chunk(1).digest})
    assert [(each.kind, each.size, each.chunk_bytes) for each in held] == [("file", 109, 100)]
    held = sealed.reader.run_query(find_chunk_uses, {ref_of(b"abcdef").digest})
    assert [(each.size, each.chunk_bytes) for each in held] == [(109, 6), (3, 3), (6, 6), (9, 6)]
