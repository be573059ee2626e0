"""Every way of deleting against every protection, and the extent of a read hold."""

import itertools

import pytest

from raftfs import limits
from raftfs.common.buckets import BucketConfiguration
from raftfs.errors import Pruned
from raftfs.server.state import commands as c
from raftfs.server.state.erasure.remnants import find_next_erasure_batch
from raftfs.server.state.history.hold_effects import HOLD_REPORT_ROWS_MAX, HoldEffects
from raftfs.server.state.queries.protection import RESPECTED, Deletion, Protection
from raftfs.server.state.reads.exports import export_subtree
from raftfs.server.state.reads.history import list_path_history
from raftfs.server.state.reads.housekeeping import needs_pruning
from raftfs.server.state.version_tables.read_holds import load_read_holds
from tests.server.state.lifecycle_passes import run_pass, set_rule, wait

FILE = "/logs/d/file"
WINDOW_S = limits.HISTORY_READ_S


def must(driver, *commands):
    for command in commands:
        result = driver.do(command)
        assert result.code < c.Code.NOT_FOUND, result
    return result


def write(path, data):
    return c.CommitFile(path, len(data), data=data, parents=True)


class Scene:
    """``FILE`` has a version that is about to end, and ``/web/page`` never changes."""

    def __init__(self, driver):
        self.driver = driver
        setting = c.ConfigureBucket("/logs", ["expendable_history"], BucketConfiguration(expendable_history=True))
        self.old = must(
            driver, write("/web/page", b"page"), c.MakeDirectory("/logs"), setting, write(FILE, b"old")
        ).stat
        self.paths = [FILE]
        self.until = None

    def end(self, command=None):
        self.until = must(self.driver, command or write(self.paths[-1], b"new")).revision

    def hold(self, path):
        hold = c.ReadHold(path, self.old.revision)
        must(self.driver, c.SetReadHolds(added=[hold]))
        return hold

    def delete(self, deletion, after_s=WINDOW_S + 1):
        driver = self.driver
        wait(driver, after_s)
        match deletion:
            case Deletion.AGE:
                must(driver, c.SetSettings({"history_age_s": WINDOW_S}))
            case Deletion.COUNT:
                must(driver, c.SetSettings({"history_versions": 0}))
            case Deletion.LIFECYCLE:
                set_rule(driver, noncurrent_s=1)
                run_pass(driver)
            case Deletion.EXPENDABLE:
                nominated = c.NominatedVersion(self.old.inode, self.old.revision, self.until, self.paths)
                must(driver, c.PruneExpendable([nominated]))
            case Deletion.PERMANENT:
                must(driver, c.Forget(self.paths[-1], [self.old.revision]))
            case _:
                pytest.fail(f"decide how to test {deletion}")
        while driver.reader.run_query(needs_pruning, driver.now_ms):
            must(driver, c.Prune())

    def is_readable(self):
        try:
            assert self.driver.read(FILE, self.old.revision) == b"old"
        except Pruned:
            return False
        return True

    def delay_by(self, hold):
        return self.driver.reader.run_query(lambda db: HoldEffects(db).find_delay(hold))


@pytest.fixture
def scene(checked_driver):
    return Scene(checked_driver)


ENDINGS = {"replaced": None, "deleted": c.Remove(FILE), "deleted with its parent": c.Remove("/logs/d", recursive=True)}
# Pruning by count leaves deleted directories to pruning by age.
CASES = [one for one in itertools.product(Deletion, ENDINGS) if one != (Deletion.COUNT, "deleted with its parent")]


def test_each_way_of_deleting_decides_on_each_protection():
    decided = {(deletion, protection) for deletion, row in RESPECTED.items() for protection in row}
    assert decided == set(itertools.product(Deletion, Protection))


@pytest.mark.parametrize(("deletion", "ending"), CASES)
def test_version_stays_for_the_read_window(scene, deletion, ending):
    scene.end(ENDINGS[ending])
    scene.delete(deletion, after_s=WINDOW_S - 10)
    assert scene.is_readable()
    scene.delete(deletion, after_s=11)
    assert not scene.is_readable()


@pytest.mark.parametrize("deletion", Deletion)
def test_version_stays_while_a_snapshot_has_it(scene, deletion):
    must(scene.driver, c.SnapshotCreate("then", None, None))
    scene.end()
    scene.delete(deletion)
    assert scene.is_readable()
    must(scene.driver, c.SnapshotDelete("then"))
    scene.delete(deletion)
    assert not scene.is_readable()


@pytest.mark.parametrize("held", [FILE, "/logs/d", "/"])
@pytest.mark.parametrize(("deletion", "ending"), CASES)
def test_version_stays_until_its_hold_is_released(scene, deletion, ending, held):
    hold = scene.hold(held)
    assert scene.delay_by(hold) is None
    scene.end(ENDINGS[ending])
    scene.delete(deletion)
    assert scene.is_readable()
    assert [
        one.stat.size
        for one in scene.driver.reader.run_query(export_subtree, FILE, limit=9, revision=hold.revision).entries
    ] == [3]
    assert scene.delay_by(hold) == ("erasure" if deletion is Deletion.PERMANENT else "pruning")
    assert not scene.driver.reader.run_query(find_next_erasure_batch)

    must(scene.driver, c.SetReadHolds(released=[hold]))
    scene.delete(deletion)
    assert not scene.is_readable()
    assert bool(scene.driver.reader.run_query(find_next_erasure_batch)) == (deletion is Deletion.PERMANENT)


@pytest.mark.parametrize("held", ["/web/page", "/web"])
@pytest.mark.parametrize(("deletion", "ending"), CASES)
def test_hold_keeps_no_file_elsewhere(scene, deletion, ending, held):
    hold = scene.hold(held)
    scene.end(ENDINGS[ending])
    scene.delete(deletion)
    assert not scene.is_readable()
    assert scene.driver.read("/web/page", hold.revision) == b"page"
    assert scene.delay_by(hold) != "erasure"
    with pytest.raises(Pruned):  # and not an incomplete listing
        scene.driver.list_paths("/logs", revision=hold.revision)
    scene.driver.assert_rejected(c.SnapshotCreate("incomplete", hold.revision, None), c.Code.PRUNED)


@pytest.mark.parametrize("ending", ENDINGS)
def test_reader_of_a_directory_is_not_reported_for_a_change_elsewhere(scene, ending):
    hold = scene.hold("/web")
    scene.end(ENDINGS[ending])
    must(scene.driver, write("/web/new", b"1"), write("/web/new", b"2"))  # the reader sees neither version
    assert scene.delay_by(hold) is None
    must(scene.driver, write("/web/page", b"new"))
    assert scene.delay_by(hold) == "pruning"


@pytest.mark.parametrize("change", [c.Remove("/logs", recursive=True), c.Rename("/logs", "/old")])
def test_reader_of_a_directory_is_reported_if_a_parent_is_gone(scene, change):
    hold = scene.hold("/logs/d")
    scene.end(change)
    assert scene.delay_by(hold) == "pruning"


def test_reader_of_a_directory_is_reported_behind_many_changes_elsewhere(scene):
    hold = scene.hold("/web")
    for _ in range(HOLD_REPORT_ROWS_MAX + 1):
        scene.end()
    must(scene.driver, write("/web/page", b"new"))
    assert scene.delay_by(hold) == "pruning"


@pytest.mark.parametrize("held", [FILE, "/logs/d"])
@pytest.mark.parametrize("deletion", Deletion)
def test_hold_keeps_a_file_that_is_moved_away(scene, deletion, held):
    scene.hold(held)
    must(scene.driver, c.Rename(FILE, "/logs/moved"))
    scene.paths.append("/logs/moved")
    scene.end()
    scene.delete(deletion)
    assert scene.is_readable()


PUBLISHING = {
    "renamed": [c.Rename("/logs/d", "/logs/current")],
    "copied": [c.Copy("/logs/d", "/logs/current")],
    "moved in parts": [c.MakeDirectory("/logs/current"), c.Rename("/logs/d/sub", "/logs/current/sub")],
}


@pytest.mark.parametrize("way", PUBLISHING)
@pytest.mark.parametrize("held", ["/web", "/logs/current/sub"])
def test_removed_tree_is_kept_only_by_its_own_hold_wherever_it_was_written(scene, way, held):
    driver = scene.driver
    revision = must(driver, write("/logs/d/sub/f", b"data"), *PUBLISHING[way]).revision
    must(driver, c.SetReadHolds(added=[c.ReadHold(held, revision)]), c.Remove("/logs/current", recursive=True))
    scene.delete(Deletion.AGE)
    if held == "/web":
        with pytest.raises(Pruned):
            driver.read("/logs/current/sub/f", revision)
    else:
        assert driver.read("/logs/current/sub/f", revision) == b"data"


@pytest.mark.parametrize(("held", "destination"), [("/web", "/old"), ("/web", "/web/old"), ("/logs/d", "/old")])
def test_tree_that_is_renamed_and_removed_during_a_hold_is_judged_by_its_former_path(scene, held, destination):
    scene.hold(held)
    must(scene.driver, c.Rename("/logs/d", destination), c.Remove(destination, recursive=True))
    scene.delete(Deletion.AGE)
    assert scene.is_readable() == (held == "/logs/d")


@pytest.mark.parametrize("deletion", [Deletion.LIFECYCLE, Deletion.PERMANENT])
def test_hold_keeps_a_version_that_only_a_history_policy_had(scene, deletion):
    must(scene.driver, c.SetHistoryPolicy("/logs", c.HistoryPolicy()))
    scene.end()
    scene.delete(Deletion.AGE)
    hold = scene.hold(FILE)
    scene.delete(deletion)
    assert scene.is_readable()
    must(scene.driver, c.SetReadHolds(released=[hold]))
    assert not scene.is_readable()


def test_repeated_and_late_holds_change_nothing(scene):
    hold = scene.hold(FILE)
    must(scene.driver, c.SetReadHolds(added=[hold, c.ReadHold("/missing", 1)], released=[hold, hold]))
    scene.end()
    scene.delete(Deletion.AGE)
    scene.hold(FILE)
    scene.hold("/logs")
    assert not scene.driver.reader.run_query(load_read_holds)


def test_lifecycle_rule_hides_a_version_at_once_and_requests_no_erasure(scene):
    scene.end()
    scene.delete(Deletion.LIFECYCLE, after_s=2)
    assert [one.until for one in scene.driver.reader.run_query(list_path_history, FILE, limit=9).entries] == [None]
    scene.delete(Deletion.LIFECYCLE)
    assert not scene.driver.reader.run_query(find_next_erasure_batch)


@pytest.mark.parametrize("is_locked_first", [True, False])
def test_reinstated_locked_version_does_not_stand_in_for_its_pruned_successor(scene, is_locked_first):
    driver = scene.driver
    must(driver, c.ConfigureObjectLock("/logs"))
    scene.end()
    commands = [c.SetLegalHold(FILE, scene.old.revision, True), c.Forget(FILE, [scene.until])]
    reinstated = must(driver, *(commands if is_locked_first else commands[::-1])).revision
    must(driver, write(FILE, b"newest"))
    scene.delete(Deletion.AGE)
    assert scene.is_readable()
    assert driver.read(FILE, reinstated) == b"old"
    with pytest.raises(Pruned):
        driver.read(FILE, scene.until)


@pytest.mark.parametrize("is_locked_first", [True, False])
def test_reinstated_version_that_is_kept_much_later_does_not_stand_in_either(scene, is_locked_first):
    """By then, only its lock records that it was not current all the time."""
    driver = scene.driver
    must(driver, c.ConfigureObjectLock("/logs"), c.SetHistoryPolicy("/logs", c.HistoryPolicy(None, None)))
    scene.end()
    commands = [c.SetLegalHold(FILE, scene.old.revision, True), c.Forget(FILE, [scene.until])]
    reinstated = must(driver, *(commands if is_locked_first else commands[::-1])).revision
    must(driver, write("/web/page", b"another"))
    scene.delete(Deletion.AGE)
    must(driver, write(FILE, b"newest"))
    scene.delete(Deletion.AGE)
    assert scene.is_readable()
    assert driver.read(FILE, reinstated) == b"old"
    with pytest.raises(Pruned):
        driver.read(FILE, scene.until)


def test_directory_stays_readable_at_a_held_revision_within_a_transaction(scene):
    driver = scene.driver
    both = must(driver, c.Transaction([], [write("/logs/d/a", b"a"), write("/logs/d/b", b"b")]))
    hold = c.ReadHold("/logs/d", both.operations[0].revision)
    assert hold.revision < both.revision
    listed = driver.list_paths("/logs/d", revision=hold.revision)
    must(driver, c.SetReadHolds(added=[hold]), c.Remove("/logs/d", recursive=True), write("/web/page", b"new"))
    scene.delete(Deletion.AGE)
    assert driver.list_paths("/logs/d", revision=hold.revision) == listed
    assert driver.read("/logs/d/b", hold.revision) == b"b"
    must(driver, c.SetReadHolds(released=[hold]))
    with pytest.raises(Pruned):
        driver.list_paths("/logs/d", revision=hold.revision)
