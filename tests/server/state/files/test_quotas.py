"""Quotas: rejections and the cost of accounting. ``test_model`` checks that the counts are exact."""

from raftfs import limits
from raftfs.server.state.commands import (
    Append,
    Code,
    CommitFile,
    Copy,
    MakeDirectory,
    Quota,
    Remove,
    Rename,
    SetQuota,
    Transaction,
    Undelete,
)
from raftfs.server.state.files.quota_list import list_quotas
from raftfs.server.state.files.quotas import load_quota
from tests.server.state.driver import Driver


def test_write_over_the_quota_is_rejected_with_the_current_usage(driver: Driver) -> None:
    driver.put("/a/b/f", b"123", parents=True)
    driver.do(MakeDirectory("/out"))
    driver.put("/out/g", b"1234")
    assert driver.do(SetQuota("/a", files=2, bytes=6)).code is Code.OK
    assert driver.reader.run_query(load_quota, "/a") == Quota("/a", 2, 6, 1, 3, counts_kept=True)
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
        result = driver.assert_rejected(command, Code.QUOTA_EXCEEDED)
        assert result.detail.startswith("the quota of /a is 6 bytes; it holds 3, and ")
    assert driver.do(Rename("/out/g", "/a/b/f", replace=True)).code is Code.REPLACED, "4 bytes instead of 3"
    driver.put("/a/g", b"")
    assert driver.assert_rejected(CommitFile("/a/h", 0, data=b""), Code.QUOTA_EXCEEDED).detail.startswith(
        "the quota of /a is 2 f"
    )
    driver.do(Rename("/a/b", "/a/c"))
    assert driver.put("/a/c/f", b"123456").code is Code.REPLACED


def test_usage_above_the_quota_can_shrink_but_not_grow(driver: Driver) -> None:
    driver.put("/d/f", b"12345", parents=True)
    driver.do(SetQuota("/d", bytes=2))
    assert driver.put("/d/f", b"1234").code is Code.REPLACED
    driver.assert_rejected(CommitFile("/d/f", 5, data=b"12345"), Code.QUOTA_EXCEEDED)
    driver.do(SetQuota("/d"))
    assert driver.put("/d/f", b"12345").code is Code.REPLACED


def test_quota_follows_its_directory_through_rename_and_undelete(driver: Driver) -> None:
    driver.put("/d/f", b"1", parents=True)
    driver.do(SetQuota("/d", files=1))
    driver.do(Rename("/d", "/e"))
    driver.reopen()
    driver.assert_rejected(CommitFile("/e/g", 0, data=b""), Code.QUOTA_EXCEEDED)
    driver.do(Remove("/e", recursive=True))
    assert driver.reader.run_query(load_quota, "/") == Quota("/", None, None, 0, 0)
    driver.do(Undelete("/e"))
    assert driver.reader.run_query(load_quota, "/e") == Quota("/e", 1, None, 1, 1, counts_kept=True)
    driver.do(Copy("/e", "/copy"))
    assert driver.reader.run_query(load_quota, "/copy") == Quota("/copy", None, None, 1, 1)


def test_quotas_are_listed_by_their_current_paths(driver: Driver) -> None:
    def listed(after: str = "", limit: int = 9) -> list[str]:
        return [one.path for one in driver.reader.run_query(list_quotas, ["/"], after, limit)[0]]

    driver.put("/a/b/c/f", b"123", parents=True)
    for path in ("/a b", "/gone", "/gone/deep"):
        driver.do(MakeDirectory(path))
    for path in ("/a b", "/a/b/c", "/gone/deep", "/", "/a"):
        driver.do(SetQuota(path, files=7))
    assert listed() == ["/", "/a", "/a/b/c", "/a b", "/gone/deep"], "in path order, as recursive lists"
    assert listed("/a", 2) == ["/a/b/c", "/a b"]
    assert driver.reader.run_query(list_quotas, ["/"], "/a", 1) == (
        [Quota("/a/b/c", 7, None, 1, 3, counts_kept=True)],
        "/a/b/c",
    )
    assert driver.reader.run_query(list_quotas, ["/"], "/gone/deep", 1) == ([], None)
    apart = ["/gone", "/no", "/a/b"]
    for after, shown in (("", ["/a/b/c", "/gone/deep"]), ("/a/b/c", ["/gone/deep"]), ("/a/b/was", ["/gone/deep"])):
        assert [one.path for one in driver.reader.run_query(list_quotas, apart, after, 9)[0]] == shown
    driver.do(Remove("/gone", recursive=True))
    driver.do(Rename("/a/b", "/z"))
    driver.do(SetQuota("/a"))
    assert listed() == ["/", "/a b", "/z/c"]
    driver.do(Undelete("/gone"))
    assert listed("/a b") == ["/gone/deep", "/z/c"]


def test_rejected_transaction_does_not_change_the_usage(driver: Driver) -> None:
    driver.do(MakeDirectory("/d"))
    driver.do(SetQuota("/d", files=3))
    files = [CommitFile(f"/d/{number}", 1, data=b"x") for number in range(4)]
    result = driver.do(Transaction([], files))
    assert (result.code, result.detail[:6]) == (Code.QUOTA_EXCEEDED, "do[3]:")
    assert driver.reader.run_query(load_quota, "/d") == Quota("/d", 3, None, 0, 0, counts_kept=True)
    assert driver.do(Transaction([], files[:3])).code is Code.OK


def test_invalid_quotas_are_rejected(driver: Driver) -> None:
    driver.put("/f", b"")
    driver.assert_rejected(SetQuota("/no", files=1), Code.NOT_FOUND)
    driver.assert_rejected(SetQuota("/f", files=1), Code.NOT_A_DIRECTORY)
    driver.assert_rejected(SetQuota("/", files=-1), Code.INVALID)
    driver.assert_rejected(SetQuota("/", bytes=limits.QUOTA_BYTES_MAX + 1), Code.INVALID)


def test_rename_and_remove_write_a_constant_number_of_rows(driver: Driver) -> None:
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
