"""The features of data format 2: files composed from existing chunks, and S3 access keys."""

from pathlib import Path

import pytest

from raftfs.server.state import StateMachine, min_format_for_command
from raftfs.server.state.commands import (
    Code,
    Command,
    CommitFile,
    ContentRange,
    Envelope,
    Grant,
    Prune,
    Remove,
    SetSettings,
    SourceFile,
    SwitchFormat,
    TokenCreate,
    TokenRevoke,
    UploadBegin,
    UploadChunk,
    UploadCopy,
    encode,
)
from raftfs.server.state.reads.access import read_s3_secret
from raftfs.server.state.reads.chunks import is_chunk_referenced
from raftfs.server.state.reads.housekeeping import needs_pruning
from tests.server.state.driver import Driver, chunk

SECRET = "S" * 40


def upload(driver: Driver, *numbers: int) -> int:
    """Create an upload of 100-byte chunks, and return its id."""
    started = driver.do(UploadBegin("/", 60_000)).upload
    assert started is not None
    for index, number in enumerate(numbers):
        assert driver.do(UploadChunk(started.id, 100 * index, chunk(number))).code is Code.OK
    return started.id


def test_file_composed_from_the_chunks_of_another_file_outlives_it(driver: Driver) -> None:
    source = upload(driver, 1, 2, 3)
    driver.do(CommitFile("/source", 300, upload=source))
    target = upload(driver, 4)
    ranges = [ContentRange(source, 100, 200), ContentRange(target, 0, 100)]
    grown = driver.do(UploadCopy(target, 100, ranges)).upload
    assert grown is not None
    assert grown.offset == 400
    revision = driver.stat("/source").revision
    result = driver.do(CommitFile("/target", 400, upload=target, sources=[SourceFile("/source", revision)]))
    assert result.code is Code.CREATED
    driver.do(SetSettings({"history_age_s": 0}))
    driver.do(Remove("/source"))
    driver.now_ms += 10**6
    while driver.reader.run_query(needs_pruning, driver.now_ms):
        driver.do(Prune())
    assert [driver.reader.run_query(is_chunk_referenced, chunk(number).digest) for number in (1, 2, 3)] == [
        False,
        True,
        True,
    ]
    assert driver.read("/target") == [chunk(4), chunk(2), chunk(3), chunk(4)]


@pytest.mark.parametrize(("start", "length"), [(0, 50), (50, 100), (0, 250), (200, 200)])
def test_copy_of_a_partial_chunk_is_rejected(driver: Driver, start: int, length: int) -> None:
    source, target = upload(driver, 1, 2, 3), upload(driver)
    driver.assert_rejected(UploadCopy(target, 0, [ContentRange(source, start, length)]), Code.SOURCE_CHANGED)


def test_copy_must_start_at_the_end_of_the_upload(driver: Driver) -> None:
    source, target = upload(driver, 1), upload(driver, 2)
    driver.assert_rejected(UploadCopy(target, 0, [ContentRange(source, 0, 100)]), Code.OFFSET_MISMATCH)


def test_changed_source_rejects_the_commit_without_using_up_the_key(driver: Driver) -> None:
    old = driver.put("/source", b"1").revision
    driver.put("/source", b"2")
    command = CommitFile("/target", 1, data=b"1", sources=[SourceFile("/source", old)])
    assert driver.do(command, key="k").code is Code.SOURCE_CHANGED
    now = driver.stat("/source").revision
    again = CommitFile("/target", 1, data=b"2", sources=[SourceFile("/source", now)])
    assert driver.do(again, key="k").code is Code.CREATED


def test_s3_key_is_created_and_revoked_with_its_token(driver: Driver) -> None:
    command = TokenCreate("t", [Grant("reader", "/")], digest=bytes(32), s3_secret=SECRET)
    assert driver.do(command).code is Code.CREATED
    assert driver.do(command).code is Code.OK
    assert driver.reader.run_query(read_s3_secret, "t") == SECRET
    driver.assert_rejected(TokenCreate("t", [Grant("reader", "/")], digest=bytes(32)), Code.ALREADY_EXISTS)
    driver.do(TokenRevoke("t"))
    assert driver.reader.run_query(read_s3_secret, "t") is None
    driver.assert_rejected(TokenCreate("u", [], digest=bytes(32), s3_secret="too short"), Code.INVALID)


def test_format_2_commands_are_accepted_only_after_the_switch(tmp_path: Path) -> None:
    def open_in_format_1(path: Path) -> StateMachine:
        return StateMachine(path, version=1)

    def result_code(command: Command) -> Code:
        return driver.apply_entry(encode(Envelope(command, 1, format=min_format_for_command(command))))[0].code

    key = TokenCreate("t", [], digest=bytes(32), s3_secret=SECRET)
    with Driver(tmp_path / "state.db", open_in_format_1) as driver:
        driver.put("/f", b"1")
        sources = CommitFile("/g", 1, data=b"1", sources=[SourceFile("/f", 1)])
        assert [result_code(key), result_code(sources), result_code(UploadCopy(1, 0, []))] == [Code.INVALID] * 3
        assert driver.do(TokenCreate("old", [], digest=b"1" * 32)).code is Code.CREATED
        assert result_code(SwitchFormat(1, 2)) is Code.OK
        assert [result_code(key), result_code(sources)] == [Code.CREATED, Code.CREATED]
        assert (driver.reader.run_query(read_s3_secret, "t"), driver.reader.run_query(read_s3_secret, "old")) == (
            SECRET,
            None,
        )
