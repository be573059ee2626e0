"""What lifecycle rules leave of a history. Above all, a delete marker stays while it hides any version."""

from functools import partial
from pathlib import Path

import pytest

from raftfs.server.state import commands as c
from raftfs.server.state.lifecycle.purges import list_purges
from raftfs.server.state.lifecycle_records import LifecycleRule
from raftfs.server.state.reads.history import list_path_history
from tests.server.state.driver import Driver, open_test_machine
from tests.server.state.lifecycle_passes import set_rule, version_of, wait, write
from tests.server.state.versioning.support import DAY_MS, must, prune, versioned_bucket


def expire_history(driver: Driver) -> list[int]:
    """Apply the rules to /logs/f two seconds later, and return the revisions of the deleted versions."""
    wait(driver, 2)
    result = must(driver, c.Expire("/logs", version_of(driver), histories=["/logs/f"]))
    return [one.revision for one in result.operations]


def markers(driver: Driver) -> list[int]:
    return [one.revision for one in driver.reader.run_query(list_path_history, "/logs/f", limit=100).removals]


def write_and_remove(driver: Driver) -> int:
    write(driver, "/logs/f")
    return must(driver, c.Remove("/logs/f")).revision


def test_marker_stays_while_it_hides_a_version_beyond_the_search(tmp_path: Path) -> None:
    with Driver(tmp_path / "state.db", partial(open_test_machine, undelete_rows_max=5)) as driver:
        set_rule(driver, noncurrent_s=1, smaller_than=100, expire_delete_markers=True)
        driver.put("/logs/f", bytes(100))
        write(driver, *["/logs/f"] * 8)
        marker = write_and_remove(driver)
        assert expire_history(driver)
        assert markers(driver) == [marker]


@pytest.mark.parametrize("age_ms", [0, 2 * DAY_MS])
def test_marker_stays_while_it_hides_a_version_in_a_snapshot(driver: Driver, age_ms: int) -> None:
    versioned_bucket(driver, "/logs")
    write(driver, "/logs/f")
    must(driver, c.SnapshotCreate("nightly"))
    marker = must(driver, c.Remove("/logs/f")).revision
    prune(driver, age_ms)
    set_rule(driver, noncurrent_s=1, expire_delete_markers=True)
    assert expire_history(driver)
    assert markers(driver) == [marker]


def test_rule_for_noncurrent_versions_deletes_only_noncurrent_markers(driver: Driver) -> None:
    versioned_bucket(driver, "/logs")
    write_and_remove(driver)
    current = write_and_remove(driver)
    set_rule(driver, noncurrent_s=1)
    expire_history(driver)
    assert markers(driver) == [current]


def test_oldest_versions_are_deleted_first_in_bounded_steps(tmp_path: Path) -> None:
    with Driver(tmp_path / "state.db", partial(open_test_machine, prune_rows_max=2, history_read_s=0)) as driver:
        write(driver, *["/logs/f"] * 4)
        must(driver, c.SnapshotCreate("of-the-current-version"))
        version = set_rule(driver, noncurrent_s=1)
        for invalid in (["/logs/f"] * 3, ["/logs//f"]):
            driver.assert_rejected(c.Expire("/logs", version, histories=invalid), c.Code.INVALID)
        assert expire_history(driver) == [1, 2]
        assert expire_history(driver) == [3]
        driver.assert_rejected(c.SnapshotCreate("incomplete", 3), c.Code.PRUNED)


def test_deletion_of_versions_is_recorded_for_the_author_of_the_rule(driver: Driver) -> None:
    author = c.Author("root", "operator")
    write(driver, "/logs/f", "/logs/f")
    rules = c.SetLifecycle("/logs", [LifecycleRule("r", noncurrent_s=1)])
    driver.apply_entry(c.encode(c.Envelope(rules, driver.now_ms, author=author)))
    expire_history(driver)
    assert [one.author for one in driver.reader.run_query(list_purges, 0, driver.machine.revision)] == [author]


def test_marker_of_a_renamed_file_stays_until_its_version_leaves_the_history(driver: Driver) -> None:
    versioned_bucket(driver, "/logs")
    write(driver, "/logs/f")
    marker = must(driver, c.Rename("/logs/f", "/moved")).revision
    set_rule(driver, noncurrent_s=1, expire_delete_markers=True)
    expire_history(driver)
    assert markers(driver) == [marker]
    assert driver.read("/moved") == b"/logs/f"


def test_both_ends_of_a_long_history_yield_each_version_once(tmp_path: Path) -> None:
    with Driver(tmp_path / "state.db", partial(open_test_machine, undelete_rows_max=5)) as driver:
        versioned_bucket(driver, "/logs")
        revisions = [driver.put("/logs/f", b"data").revision for _ in range(10)]
        set_rule(driver, noncurrent_s=1, noncurrent_keep=1)
        assert expire_history(driver) == revisions[:-2]
