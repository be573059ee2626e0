"""Creating directories, committing files, removing entries and setting metadata: effects and rejections."""

from pathlib import Path

import pytest

from raftfs import limits
from raftfs.server.state import StateMachine
from raftfs.server.state.chunks.uploads import load_upload
from raftfs.server.state.commands import (
    Append,
    Code,
    CommitFile,
    Copy,
    MakeDirectory,
    Remove,
    Rename,
    SetMetadata,
    SwitchFormat,
    UploadBegin,
    UploadChunk,
)
from raftfs.server.state.reads.entries import stat_path
from tests.server.state.driver import Driver, chunk

BAD_PATHS = ["", "a", "/a/", "/a//b", "/a/../b", "/.", "/a\0", "/" + "x" * 256, "/x" * 2049]


@pytest.fixture
def tree(driver: Driver) -> Driver:
    """/file, /full/inner, /empty"""
    driver.put("/file", b"content")
    driver.do(MakeDirectory("/full"))
    driver.put("/full/inner", b"x")
    driver.do(MakeDirectory("/empty"))
    return driver


def test_directory_is_created(driver: Driver) -> None:
    result = driver.do(MakeDirectory("/a"), at_ms=5_000)
    assert (result.code, result.revision) == (Code.CREATED, 1)
    assert result.stat == driver.stat("/a")
    stat = driver.stat("/a")
    assert (stat.is_directory, stat.size, stat.revision, stat.created_ms) == (True, 0, 1, 5_000)
    assert stat.content_type is None


def test_parents_are_created_in_one_revision(driver: Driver) -> None:
    driver.do(MakeDirectory("/a/b/c", parents=True))
    assert [driver.stat(path).revision for path in ("/a", "/a/b", "/a/b/c")] == [1, 1, 1]
    driver.do(MakeDirectory("/a/b/d", parents=True))
    assert driver.stat("/a/b").revision == 1


def test_existing_directory_is_accepted_with_exist_ok(tree: Driver) -> None:
    revision = tree.machine.revision
    for path in ("/empty", "/full", "/"):
        result = tree.do(MakeDirectory(path, exist_ok=True))
        assert (result.code, result.revision, result.stat) == (Code.OK, revision, tree.stat(path))


def test_make_directory_rejects_existing_paths_and_bad_parents(tree: Driver) -> None:
    tree.assert_rejected(MakeDirectory("/empty"), Code.ALREADY_EXISTS)
    tree.assert_rejected(MakeDirectory("/file"), Code.ALREADY_EXISTS)
    tree.assert_rejected(MakeDirectory("/file", exist_ok=True), Code.ALREADY_EXISTS)
    tree.assert_rejected(MakeDirectory("/"), Code.ALREADY_EXISTS)
    tree.assert_rejected(MakeDirectory("/no/a"), Code.NOT_FOUND)
    tree.assert_rejected(MakeDirectory("/file/a"), Code.NOT_A_DIRECTORY)
    tree.assert_rejected(MakeDirectory("/file/a/b", parents=True), Code.NOT_A_DIRECTORY)


def test_file_is_created_and_replaced(driver: Driver) -> None:
    first = driver.do(CommitFile("/f", 3, data=b"abc", content_type="text/plain", metadata={"k": "v"}), at_ms=5_000)
    assert (first.code, first.revision) == (Code.CREATED, 1)
    assert first.stat == driver.stat("/f")
    assert (driver.stat("/f").content_type, driver.stat("/f").metadata) == ("text/plain", {"k": "v"})
    second = driver.do(CommitFile("/f", 2, data=b"de"), at_ms=6_000)
    assert (second.code, second.revision) == (Code.REPLACED, 2)
    stat = driver.stat("/f")
    assert (stat.size, stat.created_ms, stat.modified_ms, stat.metadata) == (2, 5_000, 6_000, {})
    assert stat.inode == first.stat.inode
    assert driver.read("/f") == b"de"


def test_empty_file_is_a_file(driver: Driver) -> None:
    driver.put("/empty", b"")
    assert driver.read("/empty") == b""
    assert not driver.stat("/empty").is_directory


def test_names_are_compared_as_bytes(driver: Driver) -> None:
    """Names that differ in case, accents or Unicode normalization are distinct, and sort by their UTF-8 bytes."""
    names = ["A", "a", "\u00e9", "e\u0301", "\U0001f600", "\uffff", "~", " ", "%", "a\nb"]
    for name in names:
        assert driver.put(f"/{name}", name.encode()).code is Code.CREATED
    assert driver.list_paths("/") == [f"/{name}" for name in sorted(names, key=str.encode)]
    assert all(driver.read(f"/{name}") == name.encode() for name in names)


def test_commit_checks_if_match_and_if_absent(tree: Driver) -> None:
    revision = tree.stat("/file").revision
    assert tree.put("/new", if_absent=True).code is Code.CREATED
    assert tree.put("/file", b"2", if_match=revision).code is Code.REPLACED
    tree.assert_rejected(CommitFile("/file", 0, data=b"", if_match=revision), Code.PRECONDITION_FAILED)
    tree.assert_rejected(CommitFile("/none", 0, data=b"", if_match=revision), Code.PRECONDITION_FAILED)
    tree.assert_rejected(CommitFile("/file", 0, data=b"", if_absent=True), Code.PRECONDITION_FAILED)
    tree.assert_rejected(CommitFile("/file", 0, data=b"", if_match=2**63), Code.PRECONDITION_FAILED)


def test_commit_creates_missing_parents_only_on_request(tree: Driver) -> None:
    tree.assert_rejected(CommitFile("/x/y/z", 0, data=b""), Code.NOT_FOUND)
    result = tree.put("/x/y/z", b"1", parents=True)
    assert (result.code, tree.stat("/x/y").revision) == (Code.CREATED, result.revision)


def test_commit_onto_a_directory_or_below_a_file_is_rejected(tree: Driver) -> None:
    tree.assert_rejected(CommitFile("/", 0, data=b""), Code.IS_A_DIRECTORY)
    tree.assert_rejected(CommitFile("/full", 0, data=b""), Code.IS_A_DIRECTORY)
    tree.assert_rejected(CommitFile("/full", 0, data=b"", if_absent=True), Code.IS_A_DIRECTORY)
    tree.assert_rejected(CommitFile("/file/x", 0, data=b""), Code.NOT_A_DIRECTORY)
    tree.assert_rejected(CommitFile("/file/x/y", 0, data=b"", parents=True), Code.NOT_A_DIRECTORY)


@pytest.mark.parametrize(
    "command",
    [
        CommitFile("/f", 0),
        CommitFile("/f", 0, data=b"", upload=1),
        CommitFile("/f", 2, data=b"abc"),
        CommitFile("/f", -1, data=b""),
        CommitFile("/f", limits.FILE_BYTES_MAX + 1, upload=1),
        CommitFile("/f", limits.INLINE_FILE_BYTES_MAX + 1, data=bytes(limits.INLINE_FILE_BYTES_MAX + 1)),
        CommitFile("/f", 0, data=b"", content_type="x" * 256),
        CommitFile("/f", 0, data=b"", content_type="text/plain\r\nX: y"),
        CommitFile("/f", 0, data=b"", metadata={"k": "v" * limits.METADATA_BYTES_MAX}),
        CommitFile("/f", 0, data=b"", metadata={str(n): "" for n in range(limits.METADATA_KEYS_MAX + 1)}),
        CommitFile("/f", 0, data=b"", metadata={"": "v"}),
    ],
)
def test_commit_with_invalid_content_is_rejected(tree: Driver, command: CommitFile) -> None:
    tree.assert_rejected(command, Code.INVALID)


@pytest.mark.parametrize("path", BAD_PATHS)
def test_bad_paths_are_rejected_by_every_command(driver: Driver, path: str) -> None:
    for command in (
        MakeDirectory(path),
        CommitFile(path, 0, data=b""),
        Remove(path),
        SetMetadata(path, {"k": "v"}),
        UploadBegin(path, 10),
    ):
        driver.assert_rejected(command, Code.INVALID)


def test_largest_inline_file_can_be_read_back(driver: Driver) -> None:
    data = bytes(range(256)) * (limits.INLINE_BYTES_MAX // 256)
    driver.put("/f", data)
    assert driver.read("/f") == data


def test_file_is_committed_from_an_upload(driver: Driver) -> None:
    upload = driver.do(UploadBegin("/f", 1_000)).upload
    assert upload is not None
    driver.do(UploadChunk(upload.id, 0, chunk(1)))
    driver.do(UploadChunk(upload.id, 100, chunk(2, 50)))
    assert driver.reader.run_query(stat_path, "/f") is None
    assert driver.machine.revision == 0
    assert driver.do(CommitFile("/f", 150, upload=upload.id)).code is Code.CREATED
    assert driver.read("/f") == [chunk(1), chunk(2, 50)]
    assert driver.stat("/f").size == 150
    assert driver.reader.run_query(load_upload, upload.id) is None
    driver.assert_rejected(CommitFile("/f", 150, upload=upload.id), Code.UPLOAD_NOT_FOUND)


def test_commit_of_an_incomplete_upload_is_rejected(driver: Driver) -> None:
    upload = driver.do(UploadBegin("/f", 1_000)).upload
    assert upload is not None
    driver.do(UploadChunk(upload.id, 0, chunk(1)))
    result = driver.assert_rejected(CommitFile("/f", 101, upload=upload.id), Code.OFFSET_MISMATCH)
    assert result.upload is not None
    assert result.upload.offset == 100
    driver.assert_rejected(CommitFile("/f", 99, upload=upload.id), Code.OFFSET_MISMATCH)
    for unknown in (0, -1, 99, 2**64 - 1):
        driver.assert_rejected(CommitFile("/f", 100, upload=unknown), Code.UPLOAD_NOT_FOUND)


def test_rejected_commit_keeps_its_upload(driver: Driver) -> None:
    driver.put("/f")
    upload = driver.do(UploadBegin("/f", 1_000)).upload
    assert upload is not None
    driver.assert_rejected(CommitFile("/f", 0, upload=upload.id, if_absent=True), Code.PRECONDITION_FAILED)
    assert driver.do(CommitFile("/f", 0, upload=upload.id)).code is Code.REPLACED
    assert driver.read("/f") == b""


def test_files_and_directories_are_removed(tree: Driver) -> None:
    before = tree.stat("/file")
    result = tree.do(Remove("/file", kind="file", if_match=before.revision))
    assert (result.code, result.stat) == (Code.OK, before)
    assert tree.do(Remove("/empty", kind="directory")).code is Code.OK
    assert tree.do(Remove("/full", recursive=True)).code is Code.OK
    assert tree.list_paths("/") == []
    assert tree.reader.run_query(stat_path, "/full/inner") is None


def test_invalid_removals_are_rejected(tree: Driver) -> None:
    tree.assert_rejected(Remove("/none"), Code.NOT_FOUND)
    tree.assert_rejected(Remove("/none/none"), Code.NOT_FOUND)
    tree.assert_rejected(Remove("/none", if_match=1), Code.NOT_FOUND)
    tree.assert_rejected(Remove("/file/x"), Code.NOT_A_DIRECTORY)
    tree.assert_rejected(Remove("/file", kind="directory"), Code.NOT_A_DIRECTORY)
    tree.assert_rejected(Remove("/empty", kind="file"), Code.IS_A_DIRECTORY)
    tree.assert_rejected(Remove("/full"), Code.NOT_EMPTY)
    tree.assert_rejected(Remove("/full", kind="directory"), Code.NOT_EMPTY)
    tree.assert_rejected(Remove("/file", if_match=99), Code.PRECONDITION_FAILED)
    tree.assert_rejected(Remove("/", recursive=True), Code.INVALID)
    tree.assert_rejected(Remove("/file", kind="link"), Code.INVALID)


def test_recreated_directory_is_empty(tree: Driver) -> None:
    tree.do(Remove("/full", recursive=True))
    tree.do(MakeDirectory("/full"))
    assert tree.list_paths("/full") == []


def test_metadata_is_merged(tree: Driver) -> None:
    tree.do(SetMetadata("/file", {"a": "1", "b": "2"}), at_ms=50_000)
    result = tree.do(SetMetadata("/file", {"a": None, "c": "3"}, content_type="text/plain"), at_ms=60_000)
    stat = tree.stat("/file")
    assert (result.code, result.stat) == (Code.OK, stat)
    assert (stat.metadata, stat.content_type) == ({"b": "2", "c": "3"}, "text/plain")
    assert (stat.revision, stat.size) == (result.revision, 7)
    assert tree.read("/file") == b"content"


def test_metadata_change_keeps_the_contents_revision_and_modification_time(driver: Driver) -> None:
    created = driver.put("/f", b"1").stat
    assert created is not None
    assert created.contents_revision == created.revision
    for value in "12":
        driver.do(SetMetadata("/f", {"a": value}))
        driver.do(SetMetadata("/f", content_type=f"x/{value}"))
    stat = driver.stat("/f")
    assert (stat.contents_revision, stat.modified_ms) == (created.revision, created.modified_ms)
    assert stat.revision == driver.machine.revision
    driver.do(Rename("/f", "/g"))
    assert driver.stat("/g").contents_revision == created.revision
    for command in (Append("/g", 1, data=b"2"), Copy("/g", "/f"), Copy("/g", "/f", replace=True)):
        driver.do(SetMetadata("/g", {"a": str(driver.now_ms)}))
        changed = driver.do(command).stat
        assert changed is not None
        assert (changed.contents_revision, changed.modified_ms) == (driver.machine.revision, driver.now_ms), command
        assert changed.metadata == driver.stat("/g").metadata


def test_metadata_change_counts_as_new_contents_before_format_4(tmp_path: Path) -> None:
    with Driver(tmp_path / "state.db", lambda path: StateMachine(path, version=3)) as driver:
        driver.put("/f", b"1")
        changed = driver.do(SetMetadata("/f", {"a": "1"}))
        stat = driver.stat("/f")
        assert (stat.contents_revision, stat.modified_ms) == (changed.revision, driver.now_ms)
        driver.do(SwitchFormat(3, 4))
        driver.do(SetMetadata("/f", {"a": "2"}))
        assert driver.stat("/f").contents_revision == changed.revision
        assert driver.stat("/f").modified_ms == stat.modified_ms
        assert driver.stat("/f", changed.revision) == stat


def test_directories_can_have_metadata(tree: Driver) -> None:
    tree.do(SetMetadata("/", {"owner": "all"}))
    tree.do(SetMetadata("/full", {"owner": "me"}))
    assert tree.stat("/").metadata == {"owner": "all"}
    assert tree.stat("/full").metadata == {"owner": "me"}
    assert tree.list_paths("/full") == ["/full/inner"]


def test_identical_metadata_does_not_change_the_revision(tree: Driver) -> None:
    tree.do(SetMetadata("/file", {"a": "1"}))
    before = tree.observable_state()
    result = tree.do(SetMetadata("/file", {"a": "1", "b": None}, content_type=tree.stat("/file").content_type))
    assert (result.code, tree.observable_state()) == (Code.OK, before)


def test_stored_timestamps_are_dropped_by_the_next_change(tree: Driver) -> None:
    """A client's stored timestamps do not describe a later append or metadata change by another client."""
    tree.do(SetMetadata("/file", {"ctime": "5", "mtime": "4", "a": "1"}))
    tree.do(SetMetadata("/file", {"a": "1"}))  # no change
    assert tree.stat("/file").metadata == {"ctime": "5", "mtime": "4", "a": "1"}
    tree.do(SetMetadata("/file", {"a": "2"}))
    assert tree.stat("/file").metadata == {"mtime": "4", "a": "2"}
    tree.do(SetMetadata("/file", {"ctime": "6"}))
    tree.do(Append("/file", 1, data=b"+"))
    assert tree.stat("/file").metadata == {"a": "2"}


def test_invalid_metadata_changes_are_rejected(tree: Driver) -> None:
    tree.assert_rejected(SetMetadata("/none", {"a": "1"}), Code.NOT_FOUND)
    tree.assert_rejected(SetMetadata("/file/x", {"a": "1"}), Code.NOT_A_DIRECTORY)
    tree.assert_rejected(SetMetadata("/file", {"a": "1"}, if_match=77), Code.PRECONDITION_FAILED)
    tree.assert_rejected(SetMetadata("/full", content_type="text/plain"), Code.INVALID)
    tree.assert_rejected(SetMetadata("/file", content_type="\n"), Code.INVALID)
    tree.assert_rejected(SetMetadata("/file", {"a": "1" * limits.METADATA_BYTES_MAX}), Code.INVALID)
    tree.do(SetMetadata("/file", {"a": "1" * 5_000}))
    tree.assert_rejected(SetMetadata("/file", {"b": "1" * 5_000}), Code.INVALID)
