"""The reverse lookup from chunks to the files that use them, across renames, overwrites, copies and deletions."""

from raftfs.server.state import ChunkUse
from raftfs.server.state.commands import (
    ChunkRef,
    Copy,
    Forget,
    MakeDirectory,
    Remove,
    Rename,
    SetMetadata,
)
from raftfs.server.state.queries.chunk_usage import find_chunk_uses
from tests.server.state.driver import Driver, chunk
from tests.server.state.queries.chunked_files import put, upload


def uses_of(driver: Driver, *chunks: ChunkRef) -> list[ChunkUse]:
    return driver.reader.run_query(find_chunk_uses, {ref.digest for ref in chunks})


def test_file_is_reported_with_the_count_and_size_of_the_given_chunks(driver: Driver) -> None:
    revision = put(driver, "/deep/er/f", chunk(1), chunk(2, 50), chunk(3))
    put(driver, "/other", chunk(4))
    driver.put("/inline", b"inline")
    assert uses_of(driver, chunk(2, 50)) == [ChunkUse("file", "/deep/er/f", 250, revision, 1, 50)]
    assert uses_of(driver, chunk(1), chunk(3)) == [ChunkUse("file", "/deep/er/f", 250, revision, 2, 200)]
    assert uses_of(driver, chunk(9)) == []
    assert driver.reader.run_query(find_chunk_uses, set()) == []


def test_chunk_that_occurs_twice_in_a_file_counts_twice(driver: Driver) -> None:
    revision = put(driver, "/f", chunk(1), chunk(2), chunk(1))
    assert uses_of(driver, chunk(1)) == [ChunkUse("file", "/f", 300, revision, 2, 200)]


def test_renamed_file_is_reported_under_its_current_path(driver: Driver) -> None:
    revision = put(driver, "/a/f", chunk(1))
    driver.do(Rename("/a", "/b"))
    driver.do(Rename("/b/f", "/b/g"))
    assert uses_of(driver, chunk(1)) == [ChunkUse("file", "/b/g", 100, revision, 1, 100)]


def test_file_and_its_copy_are_both_reported(driver: Driver) -> None:
    first = put(driver, "/f", chunk(1))
    second = driver.do(Copy("/f", "/copy")).revision
    assert uses_of(driver, chunk(1)) == [
        ChunkUse("file", "/copy", 100, second, 1, 100),
        ChunkUse("file", "/f", 100, first, 1, 100),
    ]


def test_old_version_is_reported_under_its_original_path(driver: Driver) -> None:
    first = put(driver, "/a/f", chunk(1))
    driver.do(SetMetadata("/a/f", {"k": "v"}))
    tagged = driver.machine.revision
    driver.do(Rename("/a/f", "/a/g"))
    put(driver, "/a/g", chunk(2))
    versions = [ChunkUse("version", "/a/f", 100, revision, 1, 100) for revision in (first, tagged)]
    assert uses_of(driver, chunk(1)) == versions
    for version in versions:
        assert driver.read(version.path, version.revision) == [chunk(1)], "what is named can be read under that name"


def test_file_in_a_deleted_directory_is_reported_as_an_old_version(driver: Driver) -> None:
    revision = put(driver, "/a/b/f", chunk(1))
    driver.do(Remove("/a", recursive=True))
    driver.do(MakeDirectory("/a"))
    assert uses_of(driver, chunk(1)) == [ChunkUse("version", "/a/b/f", 100, revision, 1, 100)]
    assert driver.read("/a/b/f", revision) == [chunk(1)]


def test_unfinished_upload_is_reported(driver: Driver) -> None:
    upload(driver, "/later", chunk(1), chunk(2))
    assert uses_of(driver, chunk(2)) == [ChunkUse("upload", "/later", 200, 0, 1, 100)]


def test_state_time_is_the_timestamp_of_the_last_command(driver: Driver) -> None:
    assert driver.reader.clock_ms() == 0
    driver.do(MakeDirectory("/d"), at_ms=5_000)
    assert driver.reader.clock_ms() == 5_000


def test_version_reinstated_by_forget_is_reported_with_its_path(driver: Driver) -> None:
    """The version is older than the directory entry that it got when it was reinstated."""
    first, second = put(driver, "/d/f", chunk(1)), put(driver, "/d/f", chunk(2))
    driver.do(Forget("/d/f", [second]))
    driver.put("/d/f", b"newest")
    assert {(one.kind, one.path, one.revision) for one in uses_of(driver, chunk(1))} == {("version", "/d/f", first)}
