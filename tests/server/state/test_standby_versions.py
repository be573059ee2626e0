"""Version IDs and kept versions on a standby, whatever the release of its replicator."""

from functools import partial
from pathlib import Path

import pytest

from raftfs import limits
from raftfs.common.buckets import Versioning
from raftfs.errors import Pruned
from raftfs.server.state import StateMachine
from raftfs.server.state.commands import (
    Code,
    CommitFile,
    ConfigureObjectLock,
    Forget,
    HistoryPolicy,
    Imported,
    MakeDirectory,
    Operation,
    Prune,
    ReleaseWithheld,
    SetHistoryPolicy,
    SetLegalHold,
    SetMetadata,
    SetSettings,
    SwitchFormat,
    TagVersion,
    Transaction,
    WithholdVersions,
)
from raftfs.server.state.reads.entries import stat_path
from raftfs.server.state.reads.history import fill_version_ids, find_version_by_id, list_path_history, read_kept_usage
from raftfs.server.state.standby_markers import StandbyMarker, StandbyMarkerChange
from raftfs.server.state.tables.version_changes import read_version_changes
from raftfs.server.state.version_tables.kept_versions import load_kept_usage
from raftfs.server.state.version_tables.withheld_versions import load_withheld_totals
from tests.server.state.driver import Driver


class Replicator:
    """Writes like a replicator that supplies no IDs."""

    def __init__(self, driver: Driver, version_cursor: str | None = None) -> None:
        self._driver = driver
        self._cursor = version_cursor
        self._version = 0
        self.commit(MakeDirectory("/docs"), SetMetadata("/docs", Versioning("Enabled", (0,)).encode()))

    def commit(self, *operations: Operation, is_promoted: bool = False) -> int:
        marker = StandbyMarker("source", ["/"], is_promoted=is_promoted, version_cursor=self._cursor)
        change = StandbyMarkerChange(self._version, marker)
        result = self._driver.do(Transaction([], [*operations], marker=change))
        assert result.code is Code.OK
        self._version += 1
        return result.revision

    def write(self, data: bytes) -> int:
        return self.commit(CommitFile("/docs/plan", len(data), data))

    def withhold(self, *revisions: int) -> Code:
        return self._driver.do(WithholdVersions(self._version, {"/docs/plan": [*revisions]})).code


def pass_time(driver: Driver, seconds: int) -> None:
    driver.now_ms += seconds * 1000
    while driver.do(Prune()).pruned:
        pass


def listed_sizes(driver: Driver) -> list[int]:
    return [one.stat.size for one in driver.reader.run_query(list_path_history, "/docs/plan", limit=9).entries]


def count_withheld(driver: Driver) -> int:
    return driver.reader.run_query(load_withheld_totals).versions


def test_revisions_of_replicated_versions_are_not_their_ids(tmp_path: Path) -> None:
    with Driver(tmp_path / "state.db", partial(StateMachine, version=5)) as driver:
        replicator = Replicator(driver)
        revisions = [replicator.write(b"1"), replicator.write(b"22")]
        assert driver.reader.run_query(find_version_by_id, "/docs/plan", str(revisions[0])) is not None
        assert driver.do(SwitchFormat(5, 6)).code is Code.OK
        revisions.append(replicator.write(b"333"))
        assert [driver.reader.run_query(find_version_by_id, "/docs/plan", str(one)) for one in revisions] == [None] * 3
        versions = driver.reader.run_query(list_path_history, "/docs/plan", limit=9).entries
        driver.reader.run_query(fill_version_ids, versions, [])
        found = [driver.reader.run_query(find_version_by_id, "/docs/plan", one.stat.version_id) for one in versions]
        assert [one.stat.size for one in found] == [3, 2, 1]


def test_a_standby_that_gets_no_permanent_deletions_limits_the_age_of_kept_versions(driver: Driver) -> None:
    driver.do(SetSettings({"history_age_s": 10}))
    replicator = Replicator(driver)
    replicator.write(b"1")
    replicator.write(b"22")
    assert driver.reader.run_query(read_kept_usage, "/docs") == (1, 1)
    pass_time(driver, 60)
    assert driver.reader.run_query(read_kept_usage, "/docs") == (0, 0)
    replicator.write(b"333")
    replicator.commit(is_promoted=True)
    pass_time(driver, 60)
    assert driver.reader.run_query(read_kept_usage, "/docs") == (1, 2)


def test_a_withheld_version_is_hidden_and_can_be_restored_until_it_is_due(driver: Driver) -> None:
    driver.do(SetSettings({"history_age_s": 10}))
    replicator = Replicator(driver, "0-0")
    first, second, current = (replicator.write(data) for data in (b"1", b"22", b"333"))
    assert replicator.withhold(first, current) is Code.OK
    assert (listed_sizes(driver), count_withheld(driver)) == ([3, 2], 1)
    pass_time(driver, limits.STANDBY_DELAY_S - 1)
    assert driver.do(ReleaseWithheld("/docs", restore=True)).pruned == 1
    assert listed_sizes(driver) == [3, 2, 1]
    replicator.withhold(second)
    pass_time(driver, limits.STANDBY_DELAY_S)
    assert (listed_sizes(driver), count_withheld(driver)) == ([3, 1], 0)


def insert_version(replicator: Replicator, data: bytes, position: int) -> None:
    imported = Imported(created_ms=1, modified_ms=1, position=position, ended_ms=2)
    replicator.commit(CommitFile("/docs/plan", len(data), data, imported=imported))


def list_positions(driver: Driver) -> list[tuple[int, int]]:
    """Return the position and size of each version, as pages of one entry show them and as reads find them."""
    found = []
    before = None
    while entries := driver.reader.run_query(list_path_history, "/docs/plan", limit=1, before=before).entries:
        before = entries[0].since
        found.append((before, driver.reader.run_query(stat_path, "/docs/plan", revision=entries[0].at).size))
    return found


def test_a_withheld_version_whose_position_was_taken_returns_beneath_it(driver: Driver) -> None:
    replicator = Replicator(driver, "0-0")
    replicator.commit(*(MakeDirectory(f"/{name}") for name in "abc"))
    first, second, current = (replicator.write(data) for data in (b"1", b"22", b"333"))
    assert replicator.withhold(first, second) is Code.OK
    insert_version(replicator, b"4444", second)
    assert [driver.do(ReleaseWithheld("/docs", restore=True)).pruned for _ in range(3)] == [1, 1, 0]
    assert list_positions(driver) == [(current, 3), (second, 4), (first, 1), (first - 1, 2)]
    assert driver.reader.run_query(stat_path, "/docs/plan", revision=first).size == 1


def test_a_reinstated_version_does_not_share_its_position_with_an_imported_one(driver: Driver) -> None:
    driver.do(MakeDirectory("/docs"))
    first, second = (driver.do(CommitFile("/docs/plan", len(data), data)).revision for data in (b"1", b"22"))
    reinstated = driver.do(Forget("/docs/plan", [second])).revision
    current = driver.do(CommitFile("/docs/plan", 3, b"333")).revision
    imported = Imported(created_ms=1, modified_ms=1, position=reinstated, ended_ms=2)
    assert driver.do(CommitFile("/docs/plan", 4, b"4444", imported=imported)).code is Code.CREATED
    driver.do(SetHistoryPolicy("/docs", HistoryPolicy()))
    pass_time(driver, 1)
    assert driver.reader.run_query(load_kept_usage, "/docs") == (2, 5)
    assert list_positions(driver) == [(current, 3), (reinstated, 4), (first, 1)]


def test_a_withheld_version_stays_if_no_position_is_free(driver: Driver) -> None:
    replicator = Replicator(driver, "0-0")
    first, _ = (replicator.write(data) for data in (b"1", b"22"))
    assert replicator.withhold(first) is Code.OK
    for position in range(1, first + 1):
        insert_version(replicator, b"333", position)
    assert driver.do(ReleaseWithheld("/docs", restore=True)).code is Code.PRECONDITION_FAILED
    assert count_withheld(driver) == 1


def test_only_the_replicator_of_a_standby_withholds_and_never_a_locked_version(driver: Driver) -> None:
    replicator = Replicator(driver, "0-0")
    replicator.commit(ConfigureObjectLock("/docs", None))
    first, second, _ = (replicator.write(data) for data in (b"1", b"22", b"333"))
    assert driver.do(SetLegalHold("/docs/plan", first, True)).code is Code.OK
    assert replicator.withhold(first) is Code.OK
    assert driver.do(WithholdVersions(1, {"/docs/plan": [second]})).code is Code.PRECONDITION_FAILED
    replicator.commit(is_promoted=True)
    assert replicator.withhold(second) is Code.PRECONDITION_FAILED
    assert listed_sizes(driver) == [3, 2, 1]


def test_a_shortened_history_policy_only_withholds_the_versions_of_a_standby(driver: Driver) -> None:
    driver.do(SetSettings({"history_age_s": 10}))
    replicator = Replicator(driver, "0-0")
    for data in (b"1", b"22", b"333"):
        replicator.write(data)
    pass_time(driver, 3600)
    assert driver.reader.run_query(read_kept_usage, "/docs") == (2, 3)
    driver.do(SetHistoryPolicy("/docs", HistoryPolicy(age_s=1)))
    pass_time(driver, 3600)
    assert (listed_sizes(driver), count_withheld(driver)) == ([3], 2)
    assert driver.do(ReleaseWithheld("/", restore=False)).pruned == 2
    assert (listed_sizes(driver), count_withheld(driver)) == ([3], 0)


def test_the_feed_lists_changes_up_to_a_revision_and_rejects_a_cursor_of_another_history(driver: Driver) -> None:
    replicator = Replicator(driver, "0-0")
    first = replicator.write(b"1")
    latest = replicator.write(b"22")
    read = partial(driver.reader.run_query, read_version_changes)
    start = read(None, latest, 9).cursor
    replicator.withhold(first)
    assert read(start, first, 9) == ([], start, False)
    page = read(start, latest, 9)
    assert (page.paths, read(page.cursor, latest, 9).paths) == (["/docs/plan"], [])
    with pytest.raises(Pruned):
        read(page.cursor + "0", latest, 9)


@pytest.mark.parametrize(("format", "code"), [(6, Code.OK), (7, Code.READ_ONLY)])
def test_client_cannot_tag_a_replicated_version(tmp_path: Path, format: int, code: Code) -> None:
    with Driver(tmp_path / "state.db", partial(StateMachine, version=format)) as driver:
        replicator = Replicator(driver)
        replicator.write(b"old")
        version_id = driver.reader.run_query(stat_path, "/docs/plan").version_id
        replicator.write(b"current")
        assert driver.do(TagVersion("/docs/plan", version_id, "a=b")).code is code
        replicator.commit(is_promoted=True)
        assert driver.do(TagVersion("/docs/plan", version_id, "a=c")).code is Code.OK
