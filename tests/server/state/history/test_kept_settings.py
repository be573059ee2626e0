"""A restored directory keeps the quotas and lifecycle rules of the one that it replaces."""

from functools import partial
from pathlib import Path

import pytest

from raftfs.server.state import StateMachine
from raftfs.server.state.commands import Code, CommitFile, MakeDirectory, Remove, SetQuota, Transaction, Undelete
from raftfs.server.state.files.quota_list import list_quotas
from raftfs.server.state.lifecycle.table import list_lifecycle_paths
from tests.server.state.driver import Driver, open_test_machine
from tests.server.state.lifecycle_passes import DAY_S, set_rule


def quotas_and_rules(driver: Driver) -> tuple[dict[str, int | None], list[str]]:
    quotas, _ = driver.reader.run_query(list_quotas, ["/"], "", 9)
    return {one.path: one.files_max for one in quotas}, driver.reader.run_query(list_lifecycle_paths, "")


def configure(driver: Driver, *directories: str) -> None:
    for path in directories:
        driver.do(MakeDirectory(path, parents=True, exist_ok=True))
        driver.do(SetQuota(path, files=1))
        set_rule(driver, path, expire_s=DAY_S)


@pytest.mark.parametrize("is_from_trash", [False, True])
def test_restore_over_a_directory_keeps_its_settings(driver: Driver, is_from_trash: bool) -> None:
    revision = driver.put("/d/plain/deep/f", b"old", parents=True).revision
    driver.do(Remove("/d" if is_from_trash else "/d/plain/deep/f", recursive=True))
    configure(driver, "/d", "/d/plain/deep", "/d/later", "/d-other")
    created_ms = driver.stat("/d", revision).created_ms
    driver.now_ms += 1000
    assert driver.do(Undelete("/d", revision, replace=True)).code is Code.REPLACED
    assert driver.read("/d/plain/deep/f") == b"old"
    assert driver.stat("/d").created_ms == created_ms
    kept = ["/d", "/d-other", "/d/plain/deep"]
    assert quotas_and_rules(driver) == (dict.fromkeys(kept, 1), kept)
    driver.assert_rejected(CommitFile("/d/g", 0, data=b""), Code.QUOTA_EXCEEDED)


def test_deleted_directory_returns_from_an_earlier_revision_with_its_quota(driver: Driver) -> None:
    revision = driver.put("/d/e/f", b"old", parents=True).revision
    driver.do(SetQuota("/d/e", files=1))
    driver.put("/d/e/f", b"new")
    driver.do(Remove("/d", recursive=True))
    driver.do(Undelete("/d", revision, "/copy"))
    driver.do(Undelete("/d", revision))
    assert quotas_and_rules(driver) == ({"/d/e": 1}, [])


def test_rejected_transaction_leaves_the_settings(driver: Driver) -> None:
    configure(driver, "/d")
    revision = driver.put("/d/f").revision
    assert driver.do(Transaction([], [Undelete("/d", revision, replace=True), Remove("/x")])).code is Code.NOT_FOUND
    assert quotas_and_rules(driver) == ({"/d": 1}, ["/d"])
    driver.assert_rejected(CommitFile("/d/g", 0, data=b""), Code.QUOTA_EXCEEDED)


def test_search_for_quotas_is_bounded(tmp_path: Path) -> None:
    with Driver(tmp_path / "state.db", partial(open_test_machine, scanned_names_max=2)) as driver:
        revision = driver.do(MakeDirectory("/d")).revision
        driver.do(Remove("/d"))
        configure(driver, "/d/a", "/d/b", "/d/c")
        driver.assert_rejected(Undelete("/d", revision, replace=True), Code.INVALID)


def test_format_10_ends_the_settings(tmp_path: Path) -> None:
    with Driver(tmp_path / "state.db", partial(StateMachine, version=10)) as driver:
        configure(driver, "/d")
        driver.do(Undelete("/d", driver.put("/d/f").revision, replace=True))
        assert quotas_and_rules(driver) == ({}, [])
