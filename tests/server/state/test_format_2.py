"""The features of data format 2: files composed from existing chunks, and S3 access keys."""

from __future__ import annotations

from pathlib import Path

import pytest

from raftfs.server.state import (
    Code,
    Command,
    CommitFile,
    ContentRange,
    Envelope,
    Grant,
    Source,
    StateMachine,
    SwitchVersion,
    TokenCreate,
    TokenRevoke,
    UploadBegin,
    UploadChunk,
    UploadCopy,
    encode,
    required_version,
)
from tests.server.state.driver import Driver, chunk

SECRET = "S" * 40


def upload(driver: Driver, *numbers: int) -> int:
    """Create an upload of 100-byte chunks, and return its id."""
    begun = driver.do(UploadBegin("/", 60_000)).upload
    assert begun is not None
    for place, number in enumerate(numbers):
        assert driver.do(UploadChunk(begun.id, 100 * place, chunk(number))).code is Code.OK
    return begun.id


def test_a_file_is_made_of_another_ones_chunks_and_outlives_it(driver: Driver) -> None:
    source = upload(driver, 1, 2, 3)
    driver.do(CommitFile("/source", 300, upload=source))
    target = upload(driver, 4)
    ranges = [ContentRange(source, 100, 200), ContentRange(target, 0, 100)]
    grown = driver.do(UploadCopy(target, 100, ranges)).upload
    assert grown is not None
    assert grown.offset == 400
    revision = driver.stat("/source").revision
    made = driver.do(CommitFile("/target", 400, upload=target, sources=[Source("/source", revision)]))
    assert made.code is Code.CREATED
    assert driver.read("/target") == [chunk(4), chunk(2), chunk(3), chunk(4)]


@pytest.mark.parametrize(("start", "length"), [(0, 50), (50, 100), (0, 250), (200, 200)])
def test_only_whole_chunks_are_copied(driver: Driver, start: int, length: int) -> None:
    source, target = upload(driver, 1, 2, 3), upload(driver)
    driver.refused(UploadCopy(target, 0, [ContentRange(source, start, length)]), Code.SOURCE_CHANGED)


def test_a_copy_begins_where_the_upload_ends(driver: Driver) -> None:
    source, target = upload(driver, 1), upload(driver, 2)
    driver.refused(UploadCopy(target, 0, [ContentRange(source, 0, 100)]), Code.OFFSET_MISMATCH)


def test_a_source_that_has_changed_refuses_the_commit_and_leaves_the_key_free(driver: Driver) -> None:
    old = driver.put("/source", b"1").revision
    driver.put("/source", b"2")
    command = CommitFile("/target", 1, data=b"1", sources=[Source("/source", old)])
    assert driver.do(command, key="k").code is Code.SOURCE_CHANGED
    now = driver.stat("/source").revision
    again = CommitFile("/target", 1, data=b"2", sources=[Source("/source", now)])
    assert driver.do(again, key="k").code is Code.CREATED


def test_an_s3_key_lives_as_long_as_its_token(driver: Driver) -> None:
    command = TokenCreate("t", [Grant("reader", "/")], digest=bytes(32), s3_secret=SECRET)
    assert driver.do(command).code is Code.CREATED
    assert driver.do(command).code is Code.OK
    assert driver.reader.s3_secret("t") == SECRET
    driver.refused(TokenCreate("t", [Grant("reader", "/")], digest=bytes(32)), Code.ALREADY_EXISTS)
    driver.do(TokenRevoke("t"))
    assert driver.reader.s3_secret("t") is None
    driver.refused(TokenCreate("u", [], digest=bytes(32), s3_secret="too short"), Code.INVALID)


def test_a_cluster_of_format_1_learns_all_of_it_by_the_switch(tmp_path: Path) -> None:
    def begin_with_format_1(path: Path) -> StateMachine:
        return StateMachine(path, version=1)

    def asked(command: Command) -> Code:
        return driver.entry(encode(Envelope(command, 1, format=required_version(command))))[0].code

    key = TokenCreate("t", [], digest=bytes(32), s3_secret=SECRET)
    with Driver(tmp_path / "state.db", begin_with_format_1) as driver:
        driver.put("/f", b"1")
        sources = CommitFile("/g", 1, data=b"1", sources=[Source("/f", 1)])
        assert [asked(key), asked(sources), asked(UploadCopy(1, 0, []))] == [Code.INVALID] * 3
        assert driver.do(TokenCreate("old", [], digest=b"1" * 32)).code is Code.CREATED
        assert asked(SwitchVersion(1, 2)) is Code.OK
        assert [asked(key), asked(sources)] == [Code.CREATED, Code.CREATED]
        assert (driver.reader.s3_secret("t"), driver.reader.s3_secret("old")) == (SECRET, None)
