"""The precondition that nothing at or below a path has changed."""

from functools import partial
from pathlib import Path

import msgspec
import pytest

from raftfs.server.state import StateMachine
from raftfs.server.state import commands as c
from raftfs.server.state.commands import Code
from tests.server.state.driver import Driver


def write(path: str) -> c.CommitFile:
    return c.CommitFile(path, 1, data=b"2", parents=True)


def unchanged(path: str, since: int) -> c.Transaction:
    return c.Transaction([c.Condition(path, unchanged_since=since)], [])


def fill(driver: Driver) -> int:
    for path in ("/top/set/part/f", "/top/set/g", "/top/other/f"):
        driver.put(path, b"1", parents=True)
    return driver.machine.revision


CHANGES: dict[str, list[c.Command]] = {
    "created": [write("/top/set/part/new")],
    "overwritten with the same size": [write("/top/set/part/f")],
    "appended": [c.Append("/top/set/part/f", 1, data=b"2")],
    "metadata": [c.SetMetadata("/top/set/part/f", {"k": "v"})],
    "own metadata": [c.SetMetadata("/top/set", {"k": "v"})],
    "empty directory": [c.MakeDirectory("/top/set/part/empty")],
    "deleted": [c.Remove("/top/set/part/f")],
    "deleted as a key": [c.DeleteKeys([c.KeyDeletion("/top/set/part/f", False)])],
    "created and deleted": [write("/top/set/part/new"), c.Remove("/top/set/part/new")],
    "moved out": [c.Rename("/top/set/part/f", "/f")],
    "moved in": [c.Rename("/top/other", "/top/set/part/other")],
    "replaced by an older directory": [c.Rename("/top/other", "/top/set", replace=True)],
    "deleted and restored": [c.Remove("/top/set", recursive=True), c.Undelete("/top/set")],
    "changed under another name": [
        c.Transaction([], [c.Rename("/top", "/away"), write("/away/set/g"), c.Rename("/away", "/top")])
    ],
    "a parent became a file": [
        c.Transaction([], [write("/top/set/part/f"), c.Remove("/top/set/part", recursive=True), write("/top/set/part")])
    ],
}


@pytest.mark.parametrize("name", CHANGES)
def test_change_fails_the_precondition_even_without_history(driver: Driver, name: str) -> None:
    since = fill(driver)
    for command in CHANGES[name]:
        assert driver.do(command).code < Code.NOT_FOUND
    driver.do(c.SetSettings({"history_age_s": 0}))
    driver.now_ms += 10**7
    while driver.do(c.Prune()).pruned:
        pass

    rejected = driver.assert_rejected(unchanged("/top/set", since), Code.PRECONDITION_FAILED)
    assert rejected.detail == f"if[0]: /top/set has changed since revision {since}"
    driver.assert_rejected(unchanged("/", since), Code.PRECONDITION_FAILED)
    assert driver.do(unchanged("/top/set", driver.machine.revision)).code is Code.OK


def test_changes_elsewhere_and_rejected_changes_do_not_count(driver: Driver) -> None:
    since = fill(driver)
    driver.do(write("/top/settled"))
    driver.do(c.SetMetadata("/top", {"k": "v"}))
    driver.do(c.Copy("/top/set", "/top/copy"))
    driver.assert_rejected(c.Transaction([], [write("/top/set/g"), c.Remove("/missing")]), Code.NOT_FOUND)

    assert driver.do(unchanged("/top/set", since)).code is Code.OK
    assert driver.do(unchanged("/top/set/g", since)).code is Code.OK
    driver.assert_rejected(unchanged("/top/missing", since), Code.PRECONDITION_FAILED)
    driver.assert_rejected(unchanged("/top/set", driver.machine.revision + 1), Code.INVALID)


def test_write_in_the_same_entry_counts(driver: Driver) -> None:
    since = fill(driver)
    commands = [write("/top/set/part/new"), unchanged("/top/set", since)]
    results = driver.apply_entry(*(c.encode(c.Envelope(command, driver.now_ms)) for command in commands))
    assert [result.code for result in results] == [Code.CREATED, Code.PRECONDITION_FAILED]


def test_revision_from_before_the_switch_cannot_be_compared(tmp_path: Path) -> None:
    with Driver(tmp_path / "state.db", partial(StateMachine, version=10)) as driver:
        since = fill(driver)
        driver.assert_rejected(unchanged("/top/set", since), Code.INVALID)
        switched_at = driver.do(write("/top/set/part/f")).revision
        assert driver.do(c.SwitchFormat(10, 11)).code is Code.OK

        assert (
            "may have changed" in driver.assert_rejected(unchanged("/top/set", since), Code.PRECONDITION_FAILED).detail
        )
        assert driver.do(unchanged("/top/set", switched_at)).code is Code.OK


def test_revision_of_a_lost_cluster_cannot_be_compared(driver: Driver) -> None:
    lost = fill(driver) + 5
    skipped_to = driver.do(c.SkipCounters(0)).revision
    driver.assert_rejected(unchanged("/top/set", lost), Code.PRECONDITION_FAILED)
    assert driver.do(unchanged("/top/set", skipped_to)).code is Code.OK


def test_other_preconditions_have_the_fingerprint_of_earlier_formats() -> None:
    encoded = msgspec.msgpack.encode(c.omit_unused_fields(c.Transaction([c.Condition("/f")], [])))
    assert msgspec.msgpack.decode(encoded)[1] == [["/f", True, None, None]]
