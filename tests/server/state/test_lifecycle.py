"""Lifecycle rules in the state machine. ``run_pass`` does what the leader's worker does."""

from pathlib import Path
from typing import Any

import pytest

from raftfs.errors import Pruned
from raftfs.limits import HISTORY_READ_S
from raftfs.server.state import StateMachine
from raftfs.server.state.commands import (
    Author,
    ClockStep,
    Code,
    CommitFile,
    ConfigureObjectLock,
    Copy,
    Envelope,
    Expire,
    MakeDirectory,
    PauseLifecycle,
    Prune,
    Remove,
    Rename,
    SetClock,
    SetLegalHold,
    SetLifecycle,
    SetMetadata,
    SetQuota,
    SetSettings,
    SnapshotCreate,
    SnapshotDelete,
    SourceFile,
    Transaction,
    Undelete,
    encode,
)
from raftfs.server.state.files.quotas import load_quota
from raftfs.server.state.lifecycle.scan import scan_proposed_rules, scan_stored_rules
from raftfs.server.state.lifecycle.table import list_due_passes, load_lifecycle, longest_overdue_ms
from raftfs.server.state.lifecycle_records import LifecycleRule, PassTotals
from raftfs.server.state.reads.history import list_events, list_path_history
from raftfs.server.state.reads.housekeeping import needs_pruning
from raftfs.server.state.reads.listings import list_entries
from raftfs.server.state.standby_markers import EntryTimestamps, StandbyMarker, StandbyMarkerChange
from tests.server.state.driver import Driver, open_test_machine
from tests.server.state.lifecycle_passes import DAY_S, HOUR_MS, run_pass, set_rule, version_of, wait, write


def files(driver: Driver) -> list[str]:
    return [one.path for one in driver.all_entries("/") if not one.is_directory]


def versions(driver: Driver, path: str) -> list[int]:
    return [one.stat.revision for one in driver.reader.run_query(list_path_history, path, limit=100).entries]


def nominate(driver: Driver, *paths: str) -> list[SourceFile]:
    return [SourceFile(path, driver.stat(path).revision) for path in paths]


def stored_contents(driver: Driver) -> int:
    return int(driver.reader._db.execute("SELECT count(*) FROM content").fetchone()[0])


def test_filters_select_files(driver: Driver) -> None:
    write(
        driver, "/logs/a/1", "/logs/ab", "/logs/a-", "/logs/b", "/logs/c/long-name", "/logs/c/s", "/logs/off", "/logs2"
    )
    write(driver, "/logs/t1", metadata={"s3:tags": "k=a+b&empty=&other=1"})
    write(driver, "/logs/t2", metadata={"s3:tags": "k=a+b"})
    rules = [
        LifecycleRule("1", prefix="a/", expire_s=1),
        LifecycleRule("2", prefix="c/", larger_than=9, smaller_than=99, expire_s=1),
        LifecycleRule("3", prefix="t", tags={"k": "a b", "empty": ""}, expire_s=1),
        LifecycleRule("4", prefix="off", enabled=False, expire_s=1),
        LifecycleRule("5", prefix="b", expire_s=100),
        *(LifecycleRule(odd, prefix=odd, expire_s=1) for odd in ("/", "/b", "../", "c//", "b/", "\0")),
    ]
    driver.do(SetLifecycle("/logs", rules))
    wait(driver, 2)
    run_pass(driver)
    assert set(files(driver)) == {"/logs/ab", "/logs/a-", "/logs/b", "/logs/c/s", "/logs/off", "/logs/t2", "/logs2"}


def test_command_checks_every_nominated_file_again(driver: Driver) -> None:
    write(driver, "/logs/app/due", "/logs/app/rewritten", "/logs/app/tagged", "/logs/other", "/logs2/app/x", "/app/x")
    version = set_rule(driver, prefix="app/", expire_s=10)
    wait(driver, 11)
    nominated = nominate(driver, *files(driver), "/logs/app", "/logs/app/due")
    write(driver, "/logs/app/rewritten", "/logs/app/young")
    driver.do(SetMetadata("/logs/app/tagged", {"k": "v"}))
    before = files(driver)
    result = driver.do(Expire("/logs", version, nominated + nominate(driver, "/logs/app/young"), before))
    assert len(result.operations) == 1
    assert set(before) - set(files(driver)) == {"/logs/app/due"}
    (event,) = driver.reader.run_query(list_events, result.revision - 1)
    assert [(one.kind, one.path) for one in event.changes] == [("removed", "/logs/app/due")]
    assert event.changes[0].author == Author("system", "lifecycle")


@pytest.mark.parametrize("rules", [[], [LifecycleRule("r", expire_s=2)]], ids=["removed", "changed"])
def test_replaced_rules_delete_nothing(driver: Driver, rules: list[LifecycleRule]) -> None:
    write(driver, "/logs/a")
    version = set_rule(driver, expire_s=1)
    wait(driver, 5)
    assert set_rule(driver, expire_s=1) == version, "the same rules are no change"
    driver.assert_rejected(SetLifecycle("/logs", rules, if_version=0), Code.PRECONDITION_FAILED)
    driver.do(SetLifecycle("/logs", rules, if_version=version))
    driver.assert_rejected(Expire("/logs", version, nominate(driver, "/logs/a")), Code.PRECONDITION_FAILED)


def test_invalid_rules_are_rejected(driver: Driver) -> None:
    write(driver, "/logs/a")
    rule = LifecycleRule("r", expire_s=1)
    driver.assert_rejected(SetLifecycle("/typo", [rule]), Code.NOT_FOUND)
    driver.assert_rejected(SetLifecycle("/logs/a", [rule]), Code.NOT_A_DIRECTORY)
    driver.assert_rejected(SetLifecycle("/logs", [rule, rule]), Code.INVALID)
    driver.assert_rejected(SetLifecycle("/logs", [LifecycleRule("r", expire_s=0)]), Code.INVALID)
    too_long = SetLifecycle("/logs", [LifecycleRule("r", noncurrent_s=31 * DAY_S)])
    assert "history_age_s=2678400" in driver.assert_rejected(too_long, Code.INVALID).detail


def test_whole_days_end_at_midnight_and_dates_apply_to_any_age(driver: Driver) -> None:
    write(driver, "/logs/a")
    set_rule(driver, expire_s=DAY_S)
    wait(driver, 2 * DAY_S - 10)
    assert not run_pass(driver)
    wait(driver, 10)
    assert run_pass(driver)
    set_rule(driver, expire_at_ms=driver.now_ms + 5_000)
    write(driver, "/logs/b")
    assert not run_pass(driver)
    wait(driver, 5)
    write(driver, "/logs/c")
    run_pass(driver)
    assert files(driver) == []


def test_age_starts_again_when_a_file_is_moved_copied_or_restored(tmp_path: Path) -> None:
    def open_with_few_events(path: Path) -> StateMachine:
        return open_test_machine(path, event_age_ms_max=1, events_min=0)

    with Driver(tmp_path / "state.db", open_with_few_events) as driver:
        write(driver, "/logs/restored", "/old/moved", "/old/copied", "/old/directory/a", metadata={"mtime": "1"})
        set_rule(driver, expire_s=10 * 3600)
        wait(driver, 11 * 3600)
        run_pass(driver)
        driver.do(Undelete("/logs/restored"))
        driver.do(Rename("/old/moved", "/logs/moved"))
        driver.do(Rename("/old/directory", "/logs/directory"))
        driver.do(Copy("/old/copied", "/logs/copied"))
        wait(driver, 9 * 3600)
        driver.do(Expire("/logs", version_of(driver), nominate(driver, *files(driver))))
        assert len(files(driver)) == 5
        wait(driver, 2 * 3600)
        run_pass(driver)
        assert files(driver) == ["/old/copied"]


def test_age_counts_from_a_recent_move_that_preceded_the_rule(tmp_path: Path) -> None:
    def open_with_events_of_two_hours(path: Path) -> StateMachine:
        return open_test_machine(path, event_age_ms_max=2 * HOUR_MS, events_min=0)

    with Driver(tmp_path / "state.db", open_with_events_of_two_hours) as driver:
        write(driver, "/old/early", "/old/recent", "/logs/restored")
        driver.do(Rename("/old/early", "/logs/early"))
        driver.now_ms += 100 * HOUR_MS
        for command in (Rename("/old/recent", "/logs/recent"), Remove("/logs/restored"), Undelete("/logs/restored")):
            driver.do(command)
        preview = driver.reader.run_query(
            scan_proposed_rules, "/logs", [LifecycleRule("r", expire_s=1)], "", driver.now_ms
        )
        assert [one.path for one in preview.files] == ["/logs/early"]
        for age_h, remaining in ((10, 2), (9, 2), (10, 0)):  # outlasts both the events and changes of the rule
            set_rule(driver, expire_s=age_h * 3600)
            wait(driver, 4 * 3600)
            run_pass(driver)
            assert len(files(driver)) == remaining


def test_restoring_over_a_file_restarts_its_age(driver: Driver) -> None:
    write(driver, "/logs/a", "/logs/b", "/old/b", "/old/d/c")
    old = driver.stat("/logs/a").revision
    set_rule(driver, expire_s=100)
    wait(driver, 90)
    write(driver, "/logs/a")
    assert driver.do(Undelete("/logs/a", revision=old, replace=True)).code is Code.REPLACED
    driver.do(Copy("/old/b", "/logs/b", replace=True))
    driver.do(Copy("/old/d", "/logs/d"))
    wait(driver, 90)
    assert not run_pass(driver)


@pytest.mark.parametrize("is_reported", [True, False])
def test_clock_step_does_not_count_towards_an_age(driver: Driver, is_reported: bool) -> None:
    write(driver, "/logs/a", "/logs/a")
    step_ms = HOUR_MS if is_reported else 1000 * HOUR_MS
    set_rule(driver, expire_s=60, noncurrent_s=60, expire_at_ms=driver.now_ms + 60_000)
    step = ClockStep(driver.now_ms, step_ms) if is_reported else None
    driver.now_ms += step_ms
    command = Expire("/logs", version_of(driver), nominate(driver, "/logs/a"), ["/logs/a"])
    (result,) = driver.apply_entry(encode(Envelope(command, driver.now_ms, clock_step=step)))
    assert (result.code, result.operations) == (Code.OK, [])
    wait(driver, 61)
    assert len(driver.do(command).operations) == 2


def test_passes_resume_after_the_time_was_set_back(driver: Driver) -> None:
    write(driver, "/logs/a")
    set_rule(driver, expire_s=60)
    driver.do(Expire("/logs", version_of(driver), totals=PassTotals()), at_ms=10**12)
    driver.do(SetClock(driver.now_ms))
    assert driver.reader.run_query(list_due_passes, driver.now_ms, 9)
    assert not run_pass(driver)
    wait(driver, 61)
    assert run_pass(driver)


def test_emptied_directories_are_removed_unless_they_have_settings(driver: Driver) -> None:
    write(driver, "/logs/a/b/c/1", "/logs/a/2", "/logs/meta/1", "/logs/quota/1", "/logs/ruled/1")
    driver.do(MakeDirectory("/logs/was-empty"))
    driver.do(SetMetadata("/logs/meta", {"mode": "755"}))
    driver.do(SetQuota("/logs/quota", 5, None))
    set_rule(driver, "/logs/ruled", expire_s=999)
    set_rule(driver, expire_s=1)
    wait(driver, 2)
    run_pass(driver)
    assert driver.list_paths("/") == ["/logs", "/logs/meta", "/logs/quota", "/logs/ruled", "/logs/was-empty"]


def test_rule_on_the_root_does_not_remove_an_emptied_bucket(driver: Driver) -> None:
    write(driver, "/bucket/d/1")
    set_rule(driver, "/", expire_s=1)
    wait(driver, 2, "/")
    run_pass(driver, "/")
    assert driver.list_paths("/") == ["/bucket"]


@pytest.mark.parametrize(
    "commands",
    [
        [Remove("/a/logs", recursive=True), MakeDirectory("/a/logs")],
        [Remove("/a", recursive=True), Undelete("/a")],
        [Rename("/a", "/b"), Rename("/b", "/a")],
    ],
    ids=["recreated", "restored", "moved back"],
)
def test_rules_end_with_their_directory(driver: Driver, commands: list[Any]) -> None:
    version = set_rule(driver, "/a/logs", expire_s=1)
    for command in commands:
        assert driver.do(command).code < Code.NOT_FOUND
    write(driver, "/a/logs/x")
    driver.now_ms += 60_000
    assert driver.reader.run_query(load_lifecycle, "/a/logs") is None
    assert driver.reader.run_query(longest_overdue_ms, driver.now_ms) == 0
    driver.assert_rejected(Expire("/a/logs", version, nominate(driver, "/a/logs/x")), Code.PRECONDITION_FAILED)
    driver.do(Expire("/a/logs", version, totals=PassTotals()))
    assert driver.reader.run_query(list_due_passes, driver.now_ms, 9) == []


@pytest.mark.parametrize(("age_s", "interval_ms"), [(1, 1000), (10, 2000), (DAY_S, HOUR_MS)])
def test_interval_follows_the_shortest_age(driver: Driver, age_s: int, interval_ms: int) -> None:
    version = set_rule(driver, expire_s=9 * DAY_S, noncurrent_s=age_s)
    assert driver.reader.run_query(list_due_passes, driver.now_ms + 3000, 9) == [("/logs", version)]
    driver.do(Expire("/logs", version, totals=PassTotals(files=3)))
    found = driver.reader.run_query(load_lifecycle, "/logs")
    assert (found.due_ms, found.totals.files) == (driver.now_ms + interval_ms, 3)
    assert driver.reader.run_query(longest_overdue_ms, found.due_ms + 1) == 0
    assert driver.reader.run_query(longest_overdue_ms, found.late_ms + 5) == 5


def test_noncurrent_versions_release_their_contents(driver: Driver) -> None:
    write(driver, "/logs/replaced", "/logs/replaced", "/logs/deleted", "/logs/d/e/1", "/logs/d/e/1", "/logs/d/2")
    driver.do(Transaction([], [CommitFile("/logs/tx", 1, data=b"1"), SetMetadata("/logs/tx", {"k": "v"})]))
    write(driver, "/logs/moved", "/logs/restored")
    for command in (
        *(Remove(f"/logs/{name}", recursive=True) for name in ("deleted", "d", "tx", "restored")),
        Undelete("/logs/restored"),
        Rename("/logs/moved", "/moved"),
    ):
        driver.do(command)
    set_rule(driver, noncurrent_s=10)
    assert not run_pass(driver)
    wait(driver, HISTORY_READ_S)
    before = files(driver)
    run_pass(driver)
    assert files(driver) == before == ["/logs/replaced", "/logs/restored", "/moved"]
    assert [driver.read(path) for path in before] == [b"/logs/replaced", b"/logs/restored", b"/logs/moved"]
    assert stored_contents(driver) == 3
    assert not run_pass(driver)
    assert driver.reader._db.execute(
        "SELECT count(*) FROM forgotten UNION SELECT count(*) FROM erasure_queue"
    ).fetchall() == [(0,)]
    with pytest.raises(Pruned):
        driver.reader.run_query(list_entries, "/logs/d", limit=9, revision=6)
    driver.assert_rejected(Undelete("/logs/deleted"), Code.PRUNED)
    driver.do(Undelete("/logs/d"))
    assert driver.list_paths("/logs/d") == ["/logs/d/e"]
    assert driver.reader.run_query(load_quota, "/logs").files == 2


def test_large_deleted_directory_is_released_and_pruned_in_small_steps(driver: Driver) -> None:
    for part in range(3):
        driver.do(Transaction([], [CommitFile(f"/logs/d/{part}-{n}", 1, data=b"x", parents=True) for n in range(500)]))
    driver.do(Remove("/logs/d", recursive=True))
    set_rule(driver, noncurrent_s=1)
    wait(driver, HISTORY_READ_S)
    run_pass(driver)
    assert stored_contents(driver) == 0
    driver.do(SetSettings({"history_age_s": 0}))
    while driver.reader.run_query(needs_pruning, driver.now_ms):
        assert driver.do(Prune()).pruned < 800
    assert driver.reader._db.execute("SELECT count(*) FROM dirent_past").fetchone() == (0,)


def test_newest_versions_are_kept_and_metadata_changes_do_not_count(driver: Driver) -> None:
    write(driver, *["/logs/a"] * 4)
    driver.do(SetMetadata("/logs/a", {"k": "v"}))
    set_rule(driver, noncurrent_keep=2)
    run_pass(driver)
    assert versions(driver, "/logs/a") == [5, 4, 3, 2]


def test_snapshot_keeps_what_it_holds(driver: Driver) -> None:
    write(driver, "/logs/d/a", "/logs/b")
    snapshot = driver.do(SnapshotCreate("s", None, None)).revision
    write(driver, "/logs/b", "/logs/b")
    set_rule(driver, expire_s=1, noncurrent_s=1)
    for _ in range(2):
        wait(driver, HISTORY_READ_S)
        run_pass(driver)
    assert (files(driver), stored_contents(driver)) == ([], 2)
    assert driver.read("/logs/d/a", snapshot) == b"/logs/d/a"
    driver.do(SnapshotDelete("s"))
    run_pass(driver)
    assert stored_contents(driver) == 0


@pytest.mark.parametrize("is_versioned", [False, True])
def test_expired_files_stay_restorable_for_a_day_unless_the_bucket_is_versioned(
    driver: Driver, is_versioned: bool
) -> None:
    write(driver, "/logs/d/a")
    if is_versioned:
        driver.do(SetMetadata("/logs", {"s3:versioning": "Enabled"}))
    set_rule(driver, expire_s=3 * DAY_S)
    wait(driver, 4 * DAY_S)
    run_pass(driver)
    write(driver, "/logs/young", "/logs/young")
    wait(driver, DAY_S - 10)
    assert not run_pass(driver)
    wait(driver, 20)
    run_pass(driver)
    assert (len(versions(driver, "/logs/d/a")), len(versions(driver, "/logs/young"))) == (is_versioned, 2)


@pytest.mark.parametrize("expire_delete_markers", [False, True])
def test_delete_marker_outlives_its_versions(driver: Driver, expire_delete_markers: bool) -> None:
    write(driver, "/logs/a")
    driver.do(SetMetadata("/logs", {"s3:versioning": "Enabled"}))
    driver.do(Remove("/logs/a"))
    set_rule(driver, expire_s=50, noncurrent_s=10, expire_delete_markers=expire_delete_markers)
    for seconds, expected in ((5, (1, 1)), (10, (0, not expire_delete_markers)), (40, (0, 0))):
        wait(driver, seconds)
        run_pass(driver)
        page = driver.reader.run_query(list_path_history, "/logs/a", limit=9)
        assert (len(page.entries), len(page.removals), files(driver)) == (*expected, [])


def test_standby_deletes_nothing_at_replicated_paths(driver: Driver) -> None:
    write(driver, "/logs/replicated/a", "/logs/replicated/a", "/logs/own")
    change = StandbyMarkerChange(0, StandbyMarker("source", ["/logs/replicated"]))
    assert driver.do(Transaction([], [], marker=change)).code is Code.OK
    version = set_rule(driver, expire_s=1, noncurrent_s=1)
    wait(driver, 2)
    driver.do(Expire("/logs", version, nominate(driver, *files(driver)), files(driver)))
    assert (files(driver), versions(driver, "/logs/replicated/a")) == (["/logs/replicated/a"], [2, 1])


def test_replicated_file_counts_from_its_arrival_on_the_standby(driver: Driver) -> None:
    """It has the modification time that it has at the source, where it may just have been restored."""
    set_rule(driver, expire_s=DAY_S)
    written_ms = driver.now_ms
    wait(driver, 2 * DAY_S)
    dates = [EntryTimestamps(0, written_ms, written_ms)]
    copied = StandbyMarkerChange(0, StandbyMarker("source", ["/logs"]), timestamps=dates)
    promoted = StandbyMarkerChange(1, StandbyMarker("source", ["/logs"], is_promoted=True))
    assert driver.do(Transaction([], [CommitFile("/logs/restored", 0, b"")], marker=copied)).code is Code.OK
    assert driver.do(Transaction([], [], marker=promoted)).code is Code.OK
    for expected in (["/logs/restored"], []):
        run_pass(driver)
        assert files(driver) == expected
        wait(driver, 2 * DAY_S)


def test_locked_version_outlasts_the_rule(driver: Driver) -> None:
    set_rule(driver, expire_s=1, noncurrent_s=1)
    assert driver.do(ConfigureObjectLock("/logs")).code < Code.NOT_FOUND
    write(driver, "/logs/d/held", "/logs/d/free")
    revision = driver.stat("/logs/d/held").revision
    assert driver.do(SetLegalHold("/logs/d/held", revision, True)).code is Code.OK
    for _ in range(2):
        wait(driver, HISTORY_READ_S)
        driver.do(
            Expire("/logs", version_of(driver), nominate(driver, *files(driver)), ["/logs/d/held", "/logs/d/free"])
        )
    assert (files(driver), stored_contents(driver)) == ([], 1)
    assert driver.read("/logs/d/held", revision) == b"/logs/d/held"
    assert driver.reader.run_query(scan_stored_rules, "/logs", "", driver.now_ms).locked == 1
    assert driver.do(SetLegalHold("/logs/d/held", revision, False)).code is Code.OK
    run_pass(driver)
    driver.do(Prune())
    assert (stored_contents(driver), versions(driver, "/logs/d/held")) == (0, [])


def test_paused_rules_delete_nothing_even_after_a_change(driver: Driver) -> None:
    write(driver, "/logs/a")
    running = set_rule(driver, expire_s=1)
    wait(driver, 5)
    assert driver.do(PauseLifecycle("/logs", is_paused=True)).code is Code.OK
    driver.assert_rejected(Expire("/logs", running, nominate(driver, "/logs/a")), Code.PRECONDITION_FAILED)
    changed = set_rule(driver, expire_s=2)
    driver.assert_rejected(Expire("/logs", changed, nominate(driver, "/logs/a")), Code.PRECONDITION_FAILED)
    driver.assert_rejected(Expire("/logs", changed, [], ["/logs/a"]), Code.PRECONDITION_FAILED)
    wait(driver, 5)
    assert run_pass(driver) == []
    assert driver.reader.run_query(load_lifecycle, "/logs").passed_ms is None

    driver.do(PauseLifecycle("/logs", is_paused=False))
    run_pass(driver)
    assert files(driver) == []


def test_nominated_directory_or_missing_file_is_skipped(driver: Driver) -> None:
    write(driver, "/logs/d/gone")
    version = set_rule(driver, expire_s=1)
    wait(driver, 2)
    nominated = nominate(driver, "/logs/d", "/logs/d/gone")
    driver.do(Remove("/logs/d/gone"))
    assert driver.do(Expire("/logs", version, nominated)).code is Code.OK
    assert driver.list_paths("/logs") == ["/logs/d"]


def test_standby_deletes_nothing_while_its_readers_see_an_earlier_revision(driver: Driver) -> None:
    write(driver, "/logs/own", "/logs/own")
    version = set_rule(driver, noncurrent_s=1)
    wait(driver, 2)
    hidden = StandbyMarkerChange(0, StandbyMarker("source", ["/replicated"]), is_hidden=True)
    assert driver.do(Transaction([], [MakeDirectory("/replicated")], marker=hidden)).code is Code.OK
    driver.assert_rejected(Expire("/logs", version, [], ["/logs/own"]), Code.CATCHING_UP)
