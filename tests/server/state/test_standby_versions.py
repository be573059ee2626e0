"""Version IDs and kept versions on a standby, whatever the release of its replicator."""

from __future__ import annotations

from functools import partial
from pathlib import Path

from raftfs.buckets import Versioning
from raftfs.server.state import Code, CommitFile, MakeDirectory, SetMetadata, StateMachine, Transaction
from raftfs.server.state.commands import Operation, Prune, SetSettings, SwitchFormat
from raftfs.server.state.standby_markers import StandbyMarker, StandbyMarkerChange
from tests.server.state.driver import Driver


class Replicator:
    """Writes like a replicator that supplies no IDs."""

    def __init__(self, driver: Driver) -> None:
        self._driver = driver
        self._version = 0
        self.commit(MakeDirectory("/docs"), SetMetadata("/docs", Versioning("Enabled", (0,)).encode()))

    def commit(self, *operations: Operation, is_promoted: bool = False) -> int:
        change = StandbyMarkerChange(self._version, StandbyMarker("source", ["/"], is_promoted=is_promoted))
        result = self._driver.do(Transaction([], [*operations], marker=change))
        assert result.code is Code.OK
        self._version += 1
        return result.revision

    def write(self, data: bytes) -> int:
        return self.commit(CommitFile("/docs/plan", len(data), data))


def test_revisions_of_replicated_versions_are_not_their_ids(tmp_path: Path) -> None:
    with Driver(tmp_path / "state.db", partial(StateMachine, version=5)) as driver:
        replicator = Replicator(driver)
        revisions = [replicator.write(b"1"), replicator.write(b"22")]
        assert driver.reader.find_version("/docs/plan", str(revisions[0])) is not None
        assert driver.do(SwitchFormat(5, 6)).code is Code.OK
        revisions.append(replicator.write(b"333"))
        assert [driver.reader.find_version("/docs/plan", str(one)) for one in revisions] == [None] * 3
        versions = driver.reader.history("/docs/plan", limit=9).entries
        driver.reader.add_version_ids(versions, [])
        found = [driver.reader.find_version("/docs/plan", one.stat.version_id) for one in versions]
        assert [one.stat.size for one in found] == [3, 2, 1]


def test_a_standby_limits_the_age_of_kept_versions_until_it_is_promoted(driver: Driver) -> None:
    def pass_a_minute() -> None:
        driver.now_ms += 60_000
        while driver.do(Prune()).pruned:
            pass

    driver.do(SetSettings({"history_age_s": 10}))
    replicator = Replicator(driver)
    replicator.write(b"1")
    replicator.write(b"22")
    assert driver.reader.kept_usage("/docs") == (1, 1)
    pass_a_minute()
    assert driver.reader.kept_usage("/docs") == (0, 0)
    replicator.write(b"333")
    replicator.commit(is_promoted=True)
    pass_a_minute()
    assert driver.reader.kept_usage("/docs") == (1, 2)
