"""The reports of backups in the replicated state."""

from raftfs.server.state.commands import Code, ReportBackup, SetClock
from raftfs.server.state.files.backup_reports import load_backup_reports
from raftfs.server.state.rules import BACKUP_REPORTS_MAX
from tests.server.state.driver import Driver


def started(driver: Driver) -> dict[str, int]:
    return {one.destination: one.started_ms for one in driver.reader.run_query(load_backup_reports)}


def test_newest_destinations_are_kept_with_the_start_of_their_last_backup(driver: Driver) -> None:
    names = [f"disk {number}" for number in range(BACKUP_REPORTS_MAX + 1)]
    for name in [*names[:-1], names[0], names[-1]]:
        driver.now_ms += 60_000
        assert driver.do(ReportBackup(name, 1, 2, 3, 5000)).code is Code.OK
    assert list(started(driver)) == [names[-1], names[0], *reversed(names[2:-1])]
    assert started(driver)[names[-1]] == driver.reader.clock_ms() - 5000


def test_backup_does_not_stay_in_the_future_when_the_clock_is_set_back(driver: Driver) -> None:
    correct_ms = driver.now_ms
    driver.now_ms += 365 * 86_400_000
    driver.do(ReportBackup("disk", 1, 2, 3, 0))
    driver.do(SetClock(correct_ms))
    assert started(driver) == {"disk": correct_ms}


def test_invalid_reports_are_rejected(driver: Driver) -> None:
    for command in (ReportBackup("", 1, 1, 1, 1), ReportBackup("a", 1, 2**63, 1, 1), ReportBackup("a", 1, 1, 1, -1)):
        driver.assert_rejected(command, Code.INVALID)
