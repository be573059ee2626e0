"""Quotas: rejections and the cost of accounting. ``test_model`` checks that the counts are exact."""

from __future__ import annotations

from raftfs import limits
from raftfs.server.state import (
    Append,
    Code,
    Copy,
    MakeDirectory,
    Quota,
    Remove,
    Rename,
    SetQuota,
    Transaction,
    Undelete,
)
from raftfs.server.state.commands import CommitFile
from tests.server.state.driver import Driver


def test_what_would_be_more_is_refused_and_says_what_there_is(driver: Driver) -> None:
    driver.put("/a/b/f", b"123", parents=True)
    driver.do(MakeDirectory("/out"))
    driver.put("/out/g", b"1234")
    assert driver.do(SetQuota("/a", files=2, bytes=6)).code is Code.OK
    assert driver.reader.quota("/a") == Quota("/a", 2, 6, 1, 3)
    for command in (
        CommitFile("/a/b/g", 4, data=b"1234"),
        CommitFile("/a/new/g", 4, data=b"1234", parents=True),
        CommitFile("/a/b/f", 7, data=b"1234567"),
        CommitFile("/a/b/f", 10**9, upload=99),
        Append("/a/b/f", 4, data=b"1234"),
        Rename("/out/g", "/a/g"),
        Rename("/out", "/a/out"),
        Copy("/out", "/a/out"),
    ):
        result = driver.refused(command, Code.QUOTA_EXCEEDED)
        assert result.detail.startswith("the quota of /a is 6 bytes; it holds 3, and ")
    assert driver.do(Rename("/out/g", "/a/b/f", replace=True)).code is Code.REPLACED, "4 bytes instead of 3"
    driver.put("/a/g", b"")
    assert driver.refused(CommitFile("/a/h", 0, data=b""), Code.QUOTA_EXCEEDED).detail.startswith(
        "the quota of /a is 2 f"
    )
    driver.do(Rename("/a/b", "/a/c"))
    assert driver.put("/a/c/f", b"123456").code is Code.REPLACED


def test_a_quota_below_what_is_there_lets_it_shrink(driver: Driver) -> None:
    driver.put("/d/f", b"12345", parents=True)
    driver.do(SetQuota("/d", bytes=2))
    assert driver.put("/d/f", b"1234").code is Code.REPLACED
    driver.refused(CommitFile("/d/f", 5, data=b"12345"), Code.QUOTA_EXCEEDED)
    driver.do(SetQuota("/d"))
    assert driver.put("/d/f", b"12345").code is Code.REPLACED


def test_it_goes_where_its_directory_goes(driver: Driver) -> None:
    driver.put("/d/f", b"1", parents=True)
    driver.do(SetQuota("/d", files=1))
    driver.do(Rename("/d", "/e"))
    driver.reopen()
    driver.refused(CommitFile("/e/g", 0, data=b""), Code.QUOTA_EXCEEDED)
    driver.do(Remove("/e", recursive=True))
    assert driver.reader.quota("/") == Quota("/", None, None, 0, 0)
    driver.do(Undelete("/e"))
    assert driver.reader.quota("/e") == Quota("/e", 1, None, 1, 1)
    driver.do(Copy("/e", "/copy"))
    assert driver.reader.quota("/copy") == Quota("/copy", None, None, 1, 1)


def test_all_that_are_set_are_listed_where_they_are(driver: Driver) -> None:
    def listed(after: str = "", limit: int = 9) -> list[str]:
        return [one.path for one in driver.reader.quotas(["/"], after, limit)[0]]

    driver.put("/a/b/c/f", b"123", parents=True)
    for path in ("/a b", "/gone", "/gone/deep"):
        driver.do(MakeDirectory(path))
    for path in ("/a b", "/a/b/c", "/gone/deep", "/", "/a"):
        driver.do(SetQuota(path, files=7))
    assert listed() == ["/", "/a", "/a/b/c", "/a b", "/gone/deep"], "in path order, as recursive lists"
    assert listed("/a", 2) == ["/a/b/c", "/a b"]
    assert driver.reader.quotas(["/"], "/a", 1) == ([Quota("/a/b/c", 7, None, 1, 3)], "/a/b/c")
    assert driver.reader.quotas(["/"], "/gone/deep", 1) == ([], None)
    apart = ["/gone", "/no", "/a/b"]
    for after, shown in (("", ["/a/b/c", "/gone/deep"]), ("/a/b/c", ["/gone/deep"]), ("/a/b/was", ["/gone/deep"])):
        assert [one.path for one in driver.reader.quotas(apart, after, 9)[0]] == shown
    driver.do(Remove("/gone", recursive=True))
    driver.do(Rename("/a/b", "/z"))
    driver.do(SetQuota("/a"))
    assert listed() == ["/", "/a b", "/z/c"]
    driver.do(Undelete("/gone"))
    assert listed("/a b") == ["/gone/deep", "/z/c"]


def test_a_transaction_that_is_refused_counts_nothing(driver: Driver) -> None:
    driver.do(MakeDirectory("/d"))
    driver.do(SetQuota("/d", files=3))
    files = [CommitFile(f"/d/{number}", 1, data=b"x") for number in range(4)]
    result = driver.do(Transaction([], files))
    assert (result.code, result.detail[:6]) == (Code.QUOTA_EXCEEDED, "do[3]:")
    assert driver.reader.quota("/d") == Quota("/d", 3, None, 0, 0)
    assert driver.do(Transaction([], files[:3])).code is Code.OK


def test_refusals(driver: Driver) -> None:
    driver.put("/f", b"")
    driver.refused(SetQuota("/no", files=1), Code.NOT_FOUND)
    driver.refused(SetQuota("/f", files=1), Code.NOT_A_DIRECTORY)
    driver.refused(SetQuota("/", files=-1), Code.INVALID)
    driver.refused(SetQuota("/", bytes=limits.QUOTA_BYTES_MAX + 1), Code.INVALID)


def test_moving_and_removing_write_the_same_whatever_the_size(driver: Driver) -> None:
    rows = []
    for count in (1, 200):
        for number in range(count):
            driver.put(f"/d/{number}", b"x", parents=True)
        driver.do(MakeDirectory("/e"))
        before = driver.machine._db.total_changes
        driver.do(Rename("/d", "/e/d"))
        driver.do(Remove("/e", recursive=True))
        rows.append(driver.machine._db.total_changes - before)
    assert rows[0] == rows[1]
