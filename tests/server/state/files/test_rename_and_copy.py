"""Rename and copy: effects and rejections."""

import pytest

from raftfs.server.state.commands import (
    Code,
    CommitFile,
    Copy,
    MakeDirectory,
    Remove,
    Rename,
    SetMetadata,
    UploadBegin,
    UploadChunk,
)
from raftfs.server.state.reads.chunks import chunks_by_digest
from raftfs.server.state.reads.entries import stat_path
from tests.server.state.driver import Driver, chunk


@pytest.fixture
def tree(driver: Driver) -> Driver:
    """/f, /g, /d/x, /d/sub/y, /e/z"""
    driver.put("/f", b"f")
    driver.put("/g", b"g")
    driver.put("/d/x", b"x", parents=True)
    driver.put("/d/sub/y", b"y", parents=True)
    driver.put("/e/z", b"z", parents=True)
    return driver


def test_file_is_renamed_and_stays_the_same_file(tree: Driver) -> None:
    before = tree.stat("/f")
    result = tree.do(Rename("/f", "/e/f"))
    after = tree.stat("/e/f")
    assert (result.code, result.stat) == (Code.CREATED, after)
    assert tree.reader.run_query(stat_path, "/f") is None
    assert (after.inode, after.revision, after.created_ms) == (before.inode, before.revision, before.created_ms)


def test_directory_is_renamed_with_its_subtree(tree: Driver) -> None:
    tree.do(Rename("/d", "/e/moved"))
    assert tree.list_paths("/") == [
        "/e",
        "/e/moved",
        "/e/moved/sub",
        "/e/moved/sub/y",
        "/e/moved/x",
        "/e/z",
        "/f",
        "/g",
    ]
    assert tree.read("/e/moved/sub/y") == b"y"
    tree.put("/e/moved/sub/new", b"n")
    tree.assert_rejected(CommitFile("/d/sub/new", 0, data=b""), Code.NOT_FOUND)


def test_rename_writes_a_constant_number_of_rows(tree: Driver, tmp_path: object) -> None:
    rows = []
    for count in (1, 200):
        for number in range(count):
            tree.put(f"/d/file-{number}", b"")
        before = tree.machine._db.total_changes
        tree.do(Rename("/d", "/moved"))
        rows.append(tree.machine._db.total_changes - before)
        tree.do(Rename("/moved", "/d"))
    assert rows[0] == rows[1]


def test_rename_replaces_a_file(tree: Driver) -> None:
    result = tree.do(Rename("/f", "/g", replace=True))
    assert (result.code, tree.read("/g")) == (Code.REPLACED, b"f")
    assert tree.reader.run_query(stat_path, "/f") is None


def test_rename_replaces_a_directory_with_its_subtree(tree: Driver) -> None:
    result = tree.do(Rename("/d", "/e", replace=True))
    assert result.code is Code.REPLACED
    assert tree.list_paths("/") == ["/e", "/e/sub", "/e/sub/y", "/e/x", "/f", "/g"]


def test_rename_creates_parents_on_request(tree: Driver) -> None:
    tree.assert_rejected(Rename("/f", "/p/q/f"), Code.NOT_FOUND)
    tree.do(Rename("/f", "/p/q/f", parents=True))
    assert tree.read("/p/q/f") == b"f"


@pytest.mark.parametrize("move", [Rename, Copy])
def test_rename_or_copy_onto_itself_changes_nothing(tree: Driver, move: type[Rename] | type[Copy]) -> None:
    for path in ("/f", "/d"):
        tree.assert_rejected(move(path, path), Code.ALREADY_EXISTS)
        before = tree.observable_state()
        result = tree.do(move(path, path, replace=True))
        assert (result.code, result.stat, tree.observable_state()) == (Code.OK, tree.stat(path), before)


@pytest.mark.parametrize("move", [Rename, Copy])
def test_invalid_renames_and_copies_are_rejected(tree: Driver, move: type[Rename] | type[Copy]) -> None:
    tree.assert_rejected(move("/none", "/n"), Code.NOT_FOUND)
    tree.assert_rejected(move("/none/none", "/n"), Code.NOT_FOUND)
    tree.assert_rejected(move("/f", "/none/n"), Code.NOT_FOUND)
    tree.assert_rejected(move("/f/none", "/n"), Code.NOT_A_DIRECTORY)
    tree.assert_rejected(move("/f", "/g/n"), Code.NOT_A_DIRECTORY)
    tree.assert_rejected(move("/f", "/g/n/m", parents=True), Code.NOT_A_DIRECTORY)
    tree.assert_rejected(move("/f", "/g"), Code.ALREADY_EXISTS)
    tree.assert_rejected(move("/f", "/d"), Code.ALREADY_EXISTS)
    tree.assert_rejected(move("/f", "/d", replace=True), Code.IS_A_DIRECTORY)
    tree.assert_rejected(move("/d", "/f", replace=True), Code.NOT_A_DIRECTORY)
    tree.assert_rejected(move("/f", "/n", if_match=99), Code.PRECONDITION_FAILED)
    tree.assert_rejected(move("/none", "/n", if_match=99), Code.NOT_FOUND)
    tree.assert_rejected(move("bad", "/n"), Code.INVALID)
    tree.assert_rejected(move("/f", "/n/"), Code.INVALID)


@pytest.mark.parametrize("move", [Rename, Copy])
def test_rename_or_copy_into_itself_is_rejected(tree: Driver, move: type[Rename] | type[Copy]) -> None:
    tree.assert_rejected(move("/d", "/d/new"), Code.INTO_ITSELF)
    tree.assert_rejected(move("/d", "/d/sub/new"), Code.INTO_ITSELF)
    tree.assert_rejected(move("/d", "/d/sub", replace=True), Code.INTO_ITSELF)
    tree.assert_rejected(move("/d", "/d/p/q", parents=True), Code.INTO_ITSELF)
    tree.assert_rejected(move("/", "/d/root"), Code.INTO_ITSELF)
    tree.assert_rejected(move("/d", "/", replace=True), Code.INTO_ITSELF)
    tree.assert_rejected(move("/d/sub", "/d", replace=True), Code.INTO_ITSELF)
    assert tree.do(move("/d", "/dd")).code is Code.CREATED


def test_rename_succeeds_if_the_revision_matches(tree: Driver) -> None:
    assert tree.do(Rename("/f", "/n", if_match=tree.stat("/f").revision)).code is Code.CREATED


def test_directories_can_be_swapped_through_a_third_name(tree: Driver) -> None:
    for source, target in (("/d", "/tmp"), ("/e", "/d"), ("/tmp", "/e")):
        tree.do(Rename(source, target))
    assert tree.list_paths("/d") == ["/d/z"]
    assert tree.list_paths("/e") == ["/e/sub", "/e/sub/y", "/e/x"]


def test_file_is_copied(tree: Driver) -> None:
    tree.do(SetMetadata("/f", {"k": "v"}, content_type="text/plain"))
    result = tree.do(Copy("/f", "/e/copy"), at_ms=70_000)
    stat = tree.stat("/e/copy")
    assert (result.code, result.stat, stat.revision) == (Code.CREATED, stat, result.revision)
    assert (stat.metadata, stat.content_type, stat.created_ms, stat.modified_ms) == (
        {"k": "v"},
        "text/plain",
        70_000,
        70_000,
    )
    tree.put("/f", b"changed")
    assert tree.read("/e/copy") == b"f"


def test_copy_over_a_file_is_its_next_version(tree: Driver) -> None:
    before = tree.stat("/g")
    result = tree.do(Copy("/f", "/g", replace=True))
    after = tree.stat("/g")
    assert result.code is Code.REPLACED
    assert (after.inode, after.created_ms, tree.read("/g")) == (before.inode, before.created_ms, b"f")
    assert tree.read("/g", before.revision) == b"g"


def test_directory_is_copied(tree: Driver) -> None:
    tree.do(SetMetadata("/d", {"k": "top"}))
    tree.do(SetMetadata("/d/sub", {"k": "sub"}))
    before = tree.machine.revision
    result = tree.do(Copy("/d", "/p/copy", parents=True))
    assert tree.list_paths("/p") == ["/p/copy", "/p/copy/sub", "/p/copy/sub/y", "/p/copy/x"]
    assert (tree.stat("/p/copy").metadata, tree.stat("/p/copy/sub").metadata) == ({"k": "top"}, {"k": "sub"})
    tree.put("/d/sub/y", b"changed")
    tree.do(Remove("/d/x"))
    assert (tree.read("/p/copy/sub/y"), tree.read("/p/copy/x")) == (b"y", b"x")
    assert result.revision == before + 2, "a revision for each file"
    assert tree.stat("/p/copy").revision == result.revision
    for revision in range(before + 1, result.revision):
        assert len(tree.list_paths("/p", revision=revision)) == 4, "no half copies at the revisions between"


def test_copied_files_have_revisions_of_their_own(tree: Driver) -> None:
    """Otherwise two of them could be swapped without changing the ETag."""
    tree.do(Copy("/d", "/copy"))
    tree.do(Copy("/copy", "/e", replace=True))
    revisions = [stat.revision for stat in tree.all_entries("/") if not stat.is_directory]
    assert len(set(revisions)) == len(revisions)


def test_empty_directory_is_copied(tree: Driver) -> None:
    tree.do(MakeDirectory("/none"))
    result = tree.do(Copy("/none", "/copy"))
    assert tree.stat("/copy").revision == result.revision == tree.machine.revision


def test_copy_shares_chunks(driver: Driver) -> None:
    upload = driver.do(UploadBegin("/f", 1_000)).upload
    assert upload is not None
    driver.do(UploadChunk(upload.id, 0, chunk(1)))
    driver.do(CommitFile("/f", 100, upload=upload.id))
    driver.do(Copy("/f", "/g"))
    driver.do(Remove("/f"))
    assert driver.read("/g") == [chunk(1)]
    assert driver.reader.run_query(chunks_by_digest, b"", 10) == [chunk(1)]
