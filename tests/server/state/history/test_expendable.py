"""``PruneExpendable`` and the search for its candidates, and the bucket setting that permits it."""

import random
from contextlib import suppress
from functools import partial

import pytest

from raftfs.common.buckets import EXPENDABLE_KEY, BucketConfiguration
from raftfs.errors import Pruned
from raftfs.server.state import StateMachine
from raftfs.server.state import commands as c
from raftfs.server.state.bucket_history import find_oldest_candidates, iter_old_versions, list_bucket_spans
from raftfs.server.state.commands import Code
from raftfs.server.state.object_lock_records import DefaultRetention
from raftfs.server.state.reads.history import read_kept_usage
from raftfs.server.state.reads.housekeeping import needs_pruning
from raftfs.server.state.space_usage import measure_expendable_histories, measure_held_bytes
from raftfs.server.state.standby_markers import StandbyMarker, StandbyMarkerChange
from raftfs.server.state.version_tables.pruned_histories import load_pruned_histories
from tests.server.state.driver import CheckedDriver, Driver, open_test_machine
from tests.support.seeds import choose_seed


def must(driver, *commands):
    for command in commands:
        result = driver.do(command)
        assert result.code < Code.NOT_FOUND, result
    return result


def write(path, data=b"data"):
    return c.CommitFile(path, len(data), data=data, parents=True)


def configure(path, **settings):
    return c.ConfigureBucket(path, [*settings], BucketConfiguration(**settings))


def create_buckets(driver):
    must(driver, c.MakeDirectory("/kept"), c.MakeDirectory("/b"), configure("/b", expendable_history=True))


@pytest.fixture
def store(checked_driver):
    """Has the bucket ``/b`` with expendable history, and the directory ``/kept``."""
    create_buckets(checked_driver)
    return checked_driver


def candidates(driver, after=None, limit=500):
    return [one.version for one in find_oldest_candidates(driver.reader, after, limit)]


def prune(driver):
    """Prune the candidates, and then nominate everything else too. Return the number of pruned versions."""
    pruned = must(driver, c.PruneExpendable(candidates(driver), chunk_grace_ms=0)).pruned
    old = [one for bucket in list_bucket_spans(driver.reader) for one in iter_old_versions(driver.reader, bucket)]
    others = [c.NominatedVersion(one.inode, one.revision, one.until, [one.path]) for one in old]
    assert must(driver, c.PruneExpendable(others[:500], chunk_grace_ms=0)).pruned == 0
    return pruned


def test_replaced_and_deleted_versions_are_pruned_only_in_the_expendable_bucket(store):
    for top in ("/b", "/kept"):
        before = must(store, write(f"{top}/replaced", b"old"), write(f"{top}/d/deleted")).revision
    for top in ("/b", "/kept"):
        must(store, write(f"{top}/replaced", b"new"), c.Remove(f"{top}/d/deleted"), c.Remove(f"{top}/d"))
    revision = store.machine.revision

    assert prune(store) == 2

    assert store.machine.revision == revision
    assert store.read("/b/replaced") == b"new"
    assert store.read("/kept/replaced", before) == b"old"
    assert store.read("/kept/d/deleted", before) == b"data"
    for path in ("/b/replaced", "/b/d/deleted"):
        with pytest.raises(Pruned):
            store.read(path, before)
    store.assert_rejected(c.SnapshotCreate("incomplete", before, None), Code.PRUNED)


def test_candidates_come_in_the_order_in_which_they_ended_across_buckets_and_pages(store):
    must(store, c.MakeDirectory("/a"), configure("/a", expendable_history=True))
    order = ["/b/z", "/a/y", "/b/d/x", "/a/w", "/b/a"]
    must(store, *map(write, sorted(order)), *map(c.Remove, order))
    first = candidates(store, limit=2)
    assert [one.paths for one in first + candidates(store, first[-1])] == [[path] for path in order]


@pytest.mark.parametrize(
    "protection",
    [
        c.SnapshotCreate("s", None, None),
        c.SetHistoryPolicy("/b/d", c.HistoryPolicy(None, None)),
        c.SetHistoryPolicy("/", c.HistoryPolicy(None, 1)),
        configure("/b", versioning="Suspended"),
        configure("/b", expendable_history=False),
    ],
    ids=repr,
)
@pytest.mark.parametrize(
    "ending", [write("/b/d/f"), *(c.Remove(path, recursive=True) for path in ("/b/d/f", "/b/d", "/b"))], ids=repr
)
def test_protected_version_stays(store, protection, ending):
    revision = must(store, write("/b/d/f", b"old")).revision
    must(store, protection, ending)
    assert prune(store) == 0
    assert store.read("/b/d/f", revision) == b"old"


def test_size_of_a_history_is_what_pruning_frees(store):
    must(store, write("/b/in-snapshot"), c.SnapshotCreate("s", None, None), write("/kept/moved"), write("/kept/other"))
    must(store, write("/b/copied"), c.Copy("/b/copied", "/b/live"), c.Rename("/kept/moved", "/b/moved"))
    must(store, write("/b/first", bytes(100)), c.Copy("/b/first", "/b/last"), c.Remove("/kept/other"))
    must(store, *(c.Remove(f"/b/{name}") for name in ("in-snapshot", "copied", "moved", "first", "last")))

    ((bucket, (found,)),) = measure_expendable_histories(store.reader).items()

    assert (bucket, found.version.paths, found.size) == ("b", ["/b/last"], 100)


def test_notice_names_the_end_of_the_last_pruned_version_until_that_would_have_expired(store):
    notices = partial(store.reader.run_query, load_pruned_histories)
    must(store, *map(write, ["/b/1", "/b/2", "/b/3"]), *map(c.Remove, ["/b/1", "/b/2", "/b/3"]))
    first, second, _ = find_oldest_candidates(store.reader, None, 3)
    must(store, c.PruneExpendable([], chunk_grace_ms=0))
    assert not notices("/")

    must(
        store,
        c.PruneExpendable([second.version], chunk_grace_ms=0),
        c.PruneExpendable([first.version], chunk_grace_ms=0),
    )

    assert [(one.bucket, one.until_ms) for one in notices("/")] == [("b", second.ended_ms)]
    assert notices("/b/d/f") == notices("/")
    assert not notices("/kept")
    assert "the bucket b was pruned for space, up to " in store.do(c.Undelete("/b/1")).detail
    must(store, c.SetSettings({"history_age_s": 0}))
    assert not notices("/")


def test_locked_version_stays(store):
    must(store, c.MakeDirectory("/b/d"), c.ConfigureObjectLock("/b/d", DefaultRetention("compliance", days=1)))
    revision = must(store, write("/b/d/f", b"old")).revision
    must(store, write("/b/d/f"))
    assert prune(store) == 0
    assert store.read("/b/d/f", revision) == b"old"


def test_version_that_a_keeping_job_has_not_reached_stays(tmp_path):
    with CheckedDriver(tmp_path / "state.db", partial(open_test_machine, keeping_rows_per_command=1)) as driver:
        create_buckets(driver)
        must(driver, *(write(f"/b/d/{number}") for number in range(20)), c.Remove("/b/d", recursive=True))
        must(driver, c.SetHistoryPolicy("/b", c.HistoryPolicy(None, None)))
        assert driver.reader.run_query(read_kept_usage, "/b")[0] < 20
        assert prune(driver) == 0


@pytest.mark.parametrize("change", [c.Undelete("/b/f"), configure("/b", expendable_history=False)], ids=repr)
def test_outdated_nomination_deletes_nothing(store, change):
    must(store, write("/b/f"), c.Remove("/b/f"))
    (nominated,) = candidates(store)
    assert must(store, change, c.PruneExpendable([nominated], chunk_grace_ms=0)).pruned == 0


def test_files_that_were_moved_within_expendable_buckets_are_pruned(store):
    must(store, write("/b/tmp/f.part"), c.Rename("/b/tmp/f.part", "/b/tmp/f"), c.Rename("/b/tmp", "/b/block"))
    must(store, c.Rename("/b", "/renamed"))
    assert prune(store) == 0
    must(store, c.Remove("/renamed/block/f"))
    assert prune(store) == 1


@pytest.mark.parametrize(
    "commands",
    [
        [write("/kept/d/f"), write("/kept/d/f"), c.Rename("/kept/d", "/b/d"), c.Remove("/b/d/f")],
        [write("/b/f"), c.Rename("/b/f", "/kept/f"), c.Remove("/kept/f")],
        [write("/b/f"), c.Rename("/b/f", "/kept/f"), c.Rename("/kept/f", "/b/f"), write("/b/f")],
        [write("/kept/f"), write("/kept/f"), c.Rename("/kept", "/b", replace=True), c.Remove("/b/f")],
    ],
    ids=["in", "out", "out and back", "over the bucket"],
)
def test_move_does_not_shorten_the_history_of_another_directory(store, commands):
    must(store, *commands)
    assert prune(store) == 0


def test_directory_that_has_lost_a_file_is_not_restored_as_if_it_were_complete(store):
    must(store, write("/b/d/e/1"), write("/b/d/e/2", b"two"), c.Remove("/b/d", recursive=True))
    must(store, c.PruneExpendable(candidates(store, limit=1), chunk_grace_ms=0))
    store.assert_rejected(c.Undelete("/b/d"), Code.PRUNED)
    must(store, c.Undelete("/b/d/e/2", parents=True))
    assert store.read("/b/d/e/2") == b"two"


def test_standby_prunes_only_what_it_received_under_the_setting(checked_driver):
    steps = [write("/b/f", b"before"), c.SetMetadata("/b", {EXPENDABLE_KEY: "true"}), write("/b/f"), write("/b/f")]
    for version, step in enumerate(steps):
        marker = StandbyMarkerChange(version, StandbyMarker("source", ["/"], version + 1))
        must(checked_driver, c.Transaction([], [step], marker))
    assert prune(checked_driver) == 1
    assert checked_driver.read("/b/f", 1) == b"before"


@pytest.mark.parametrize(
    "command",
    [
        c.SetMetadata("/kept", {EXPENDABLE_KEY: "true"}),
        c.SetMetadata("/kept", {EXPENDABLE_KEY: "true", "other": "key"}),
        c.Copy("/b", "/kept", replace=True),
        c.Rename("/b", "/kept", replace=True),
    ],
    ids=repr,
)
def test_only_its_own_command_gives_an_existing_bucket_the_setting(store, command):
    store.do(command)
    assert EXPENDABLE_KEY not in store.stat("/kept").metadata


def test_bucket_that_is_moved_over_a_new_one_brings_its_s3_settings(store):
    must(store, configure("/kept", versioning="Enabled"), c.Rename("/kept", "/b", replace=True))
    assert store.stat("/b").metadata["s3:versioning"] == "Enabled"


def test_format_7_treats_the_key_as_ordinary_metadata(tmp_path):
    command = configure("/b", expendable_history=True)
    with Driver(tmp_path / "state.db", partial(StateMachine, version=7)) as driver:
        must(driver, c.MakeDirectory("/a"), c.MakeDirectory("/b"), c.SetMetadata("/b", {EXPENDABLE_KEY: "any"}))
        driver.assert_rejected(command, Code.INVALID)
        must(driver, c.Copy("/b", "/a", replace=True))
        assert driver.stat("/a").metadata == {EXPENDABLE_KEY: "any"}


def test_history_size_counts_only_what_nothing_else_holds(store):
    must(store, write("/b/in-snapshot", bytes(1)), c.SnapshotCreate("s", None, None), c.Remove("/b/in-snapshot"))
    must(store, write("/b/copied", bytes(10)), c.Copy("/b/copied", "/b/copy"), c.Remove("/b/copied"))
    must(store, write("/b/d/f", bytes(100)), c.SetMetadata("/b/d/f", {"a": "b"}), c.Remove("/b/d", recursive=True))
    must(store, write("/kept/f", bytes(1000)), write("/kept/f"))
    histories = measure_held_bytes(store.reader, lambda _: True).histories
    assert {name: (one.total, one.is_expendable) for name, one in histories.items()} == {
        "b": (100, True),
        "kept": (1000, False),
    }


def random_command(rng, driver):
    def path():
        return "/".join([rng.choice(["/b", "/b", "/kept"]), *rng.choices("xy", k=rng.randint(1, 3))])

    def operation():
        return rng.choice(
            [
                write(path(), rng.randbytes(8)),
                write(path(), rng.randbytes(8)),
                c.SetMetadata(path(), {"key": str(rng.random())}),
                c.Remove(path(), recursive=True),
                c.Rename(path(), path(), replace=True, parents=True),
                c.Copy(path(), path(), replace=True, parents=True),
                c.Undelete(path(), parents=True),
            ]
        )

    rare = [
        c.Transaction([], [operation(), operation()]),
        c.SnapshotCreate(f"s{rng.randrange(2)}", None, None),
        c.Forget(path(), [rng.randint(1, driver.machine.revision) for _ in range(5)]),
        c.Prune(),
    ]
    return operation() if rng.random() < 0.85 else rng.choice(rare)


@pytest.mark.sample(2)
@pytest.mark.parametrize("number", range(6))
def test_random_pruning_changes_no_read_except_in_the_bucket_s_past(store, number):
    rng = random.Random(f"{choose_seed()} {number}")
    must(store, c.SetSettings({"history_age_s": 6000, "history_versions": 3}))
    known = set()
    snapshots = set()
    pruned = 0

    def read_everything():
        found = {}
        for key in known:
            with suppress(Pruned):
                found[key] = store.read(*key)
        return found

    for _ in range(5):
        for _ in range(40):
            store.now_ms += 100_000
            command = random_command(rng, store)
            if store.do(command).code < Code.NOT_FOUND and isinstance(command, c.SnapshotCreate):
                snapshots.add(store.machine.revision)
            known |= {(one.path, store.machine.revision) for one in store.all_entries("/") if not one.is_directory}
        before = read_everything()
        pruned += prune(store)
        after = read_everything()
        assert after.items() <= before.items()
        for path, revision in before.keys() - after.keys():
            assert path.startswith("/b/")
            assert revision not in {*snapshots, store.machine.revision}
    assert pruned

    must(store, c.SetSettings({"history_age_s": 0}))
    while store.reader.run_query(needs_pruning, store.now_ms):  # the driver checks the tables after each step
        must(store, c.Prune())
