"""Transactions are atomic, and no revision exposes part of one."""

from functools import partial
from pathlib import Path

import pytest

from raftfs import limits
from raftfs.server.state.chunks.uploads import load_upload
from raftfs.server.state.commands import (
    Append,
    Code,
    CommitFile,
    Condition,
    Copy,
    MakeDirectory,
    Operation,
    Remove,
    Rename,
    SetMetadata,
    SnapshotCreate,
    Transaction,
    Undelete,
    UploadBegin,
    UploadChunk,
)
from raftfs.server.state.reads.history import list_path_history
from tests.server.state.driver import Driver, chunk, open_test_machine


def file(path: str, data: bytes = b"", **options: object) -> CommitFile:
    return CommitFile(path, len(data), data=data, **options)  # type: ignore[arg-type]


def test_each_operation_sees_those_before_it(driver: Driver) -> None:
    driver.put("/old", b"old")
    upload = driver.do(UploadBegin("/big", 1_000_000)).upload
    assert upload is not None
    driver.do(UploadChunk(upload.id, 0, chunk(1)))
    operations: list[Operation] = [
        MakeDirectory("/d"),
        file("/d/a", b"a"),
        Append("/d/a", 1, data=b"b"),
        CommitFile("/d/big", 100, upload=upload.id),
        Rename("/old", "/d/b"),
        SetMetadata("/d/b", {"k": "v"}),
        Copy("/d", "/e"),
        Remove("/d", recursive=True),
    ]
    before = driver.machine.revision
    result = driver.do(Transaction([Condition("/d", exists=False)], operations))
    assert (result.code, len(result.operations)) == (Code.OK, len(operations))
    assert result.revision == driver.machine.revision == before + 10, "one each, and one for each copied file"
    assert driver.list_paths("/") == ["/e", "/e/a", "/e/b", "/e/big"]
    assert (driver.read("/e/a"), driver.read("/e/b"), driver.read("/e/big")) == (b"ab", b"old", [chunk(1)])
    assert driver.stat("/e/b").metadata == {"k": "v"}
    assert driver.reader.run_query(load_upload, upload.id) is None


REJECTED: dict[str, tuple[Operation, Code]] = {
    "missing": (Remove("/no"), Code.NOT_FOUND),
    "there": (MakeDirectory("/f"), Code.ALREADY_EXISTS),
    "changed": (file("/f", if_match=99), Code.PRECONDITION_FAILED),
    "upload": (CommitFile("/g", 1, upload=99), Code.UPLOAD_NOT_FOUND),
    "path": (MakeDirectory("/a//b"), Code.INVALID),
}


@pytest.mark.parametrize("name", REJECTED)
def test_one_rejected_operation_rolls_back_the_transaction(driver: Driver, name: str) -> None:
    driver.put("/f", b"1")
    driver.put("/d/x", b"x", parents=True)
    wrong, code = REJECTED[name]
    first: list[Operation] = [file("/new/a", b"a", parents=True), file("/f", b"2"), Remove("/d", recursive=True)]
    result = driver.assert_rejected(Transaction([], [*first, wrong, file("/never")]), code)
    assert result.detail.startswith("do[3]: ")
    assert not result.operations
    # Caches and counters must be rolled back too.
    assert driver.put("/d/y", b"y").code is Code.CREATED
    driver.assert_rejected(file("/new/b"), Code.NOT_FOUND)
    driver.reopen()
    assert driver.list_paths("/") == ["/d", "/d/x", "/d/y", "/f"]


def test_transaction_is_applied_only_if_all_conditions_hold(driver: Driver) -> None:
    revision = driver.put("/f", b"1").revision
    driver.do(MakeDirectory("/d"))
    satisfied = [
        Condition("/f", revision=revision),
        Condition("/f", is_directory=False),
        Condition("/d", is_directory=True),
        Condition("/", is_directory=True),
        Condition("/no/g", exists=False),
        Condition("/f/g", exists=False),
    ]
    for condition in (
        Condition("/f", revision=revision + 1),
        Condition("/f", is_directory=True),
        Condition("/f", exists=False),
        Condition("/d", is_directory=False),
        Condition("/g"),
        Condition("/g", revision=revision),
    ):
        result = driver.assert_rejected(Transaction([*satisfied, condition], [Remove("/f")]), Code.PRECONDITION_FAILED)
        assert result.detail.startswith(f"if[{len(satisfied)}]: ")
    assert driver.do(Transaction(satisfied, [Remove("/f")])).code is Code.OK
    assert driver.do(Transaction([Condition("/f", exists=False)], [])).code is Code.OK


def test_idempotency_key_replays_both_success_and_rejection(driver: Driver) -> None:
    command = Transaction([], [Append("/f", 1, data=b"x"), Append("/f", 1, data=b"y")])
    first = driver.do(command, key="k")
    again = driver.do(command, key="k")
    assert (again.replayed, again.operations, again.revision) == (True, first.operations, first.revision)
    assert driver.read("/f") == b"xy"
    wrong = Transaction([], [file("/g"), Remove("/no")])
    assert driver.do(wrong, key="w").code is driver.do(wrong, key="w").code is Code.NOT_FOUND


def test_no_revision_shows_a_partial_transaction(driver: Driver) -> None:
    driver.put("/a", b"a1")
    driver.put("/b", b"b1")
    result = driver.do(Transaction([], [file("/a", b"a2"), file("/a", b"a3"), Remove("/b"), file("/c", b"c")]))
    assert (driver.list_paths("/", revision=2), driver.read("/a", 2)) == (["/a", "/b"], b"a1")
    for revision in range(3, result.revision + 1):
        assert (driver.list_paths("/", revision=revision), driver.read("/a", revision)) == (["/a", "/c"], b"a3")
    assert [one.stat.size for one in driver.reader.run_query(list_path_history, "/a", limit=9).entries] == [2, 2], (
        "not what nobody saw"
    )
    (gone,) = driver.reader.run_query(list_path_history, "/b", limit=9).entries
    assert driver.read("/b", gone.at) == b"b1"
    taken = driver.do(SnapshotCreate("s", 4)).snapshot
    assert taken is not None
    assert taken.revision == result.revision
    assert driver.do(Undelete("/b")).code is Code.CREATED
    assert driver.read("/b") == b"b1"


def test_a_copy_can_be_read_at_the_revision_of_each_of_its_files(driver: Driver) -> None:
    for name in "xyz":
        driver.put(f"/d/{name}", name.encode(), parents=True)
    driver.do(Copy("/d", "/e"))
    for name in "xyz":
        assert driver.read(f"/e/{name}", driver.stat(f"/e/{name}").revision) == name.encode()


def test_number_of_operations_and_conditions_is_limited(driver: Driver) -> None:
    many: list[Operation] = [MakeDirectory(f"/{n}") for n in range(limits.TRANSACTION_OPERATIONS_MAX + 1)]
    driver.assert_rejected(Transaction([], many), Code.INVALID)
    driver.assert_rejected(Transaction([Condition("/")] * len(many), []), Code.INVALID)
    assert len(driver.do(Transaction([], many[:-1])).operations) == limits.TRANSACTION_OPERATIONS_MAX


def test_copy_limit_applies_to_the_whole_transaction(tmp_path: Path) -> None:
    with Driver(tmp_path / "state.db", partial(open_test_machine, copy_entries_max=10)) as driver:
        for number in range(7):
            driver.put(f"/d/{number}", b"", parents=True)
        before = driver.machine.revision
        result = driver.do(Transaction([], [Copy("/d", "/e"), Copy("/d", "/g")]))
        assert (result.code, result.revision) == (Code.INVALID, before)
        advice = "cannot {0} more than 10 entries at once: {0} the subdirectories one by one"
        assert result.detail == f"do[1]: {advice.format('copy')}"
        assert driver.list_paths("/", recursive=False) == ["/d"]
        for number in range(7, 11):
            driver.put(f"/d/{number}", b"")
        result = driver.assert_rejected(Undelete("/d", driver.machine.revision, "/e"), Code.INVALID)
        assert result.detail == advice.format("restore")
