"""Queues and lock files empty their prefix again and again, which must change neither costs nor results."""

import random
from functools import partial

import pytest

from raftfs.compatibility.formats import Since
from raftfs.server.service.files.former_bucket_guard import _find_confinements
from raftfs.server.state import StateMachine
from raftfs.server.state import commands as c
from raftfs.server.state.queries.history_gaps import find_history_gaps
from raftfs.server.state.queries.version_lookup import find_current_marker
from raftfs.server.state.reads.history import (
    find_version_by_id,
    list_key_history,
    list_path_history,
    read_deleted_entries,
)
from tests.server.state.driver import Driver, formats_with_rules
from tests.server.state.versioning.support import listed_ids, must, prune, versioned_bucket, versioning


def put(path):
    return c.CommitFile(path, 1, b"x", as_key=True)


def delete(path, version_id=None):
    return c.DeleteKeys([c.KeyDeletion(path, version_id=version_id)])


def current_marker(driver, path):
    return driver.reader.run_query(find_current_marker, driver.machine.revision, path)


def count_steps(driver, request):
    steps = []
    connections = (driver.reader._db, driver.machine._db)
    for db in connections:
        db.set_progress_handler(partial(steps.append, 0), 1)
    request()
    for db in connections:
        db.set_progress_handler(None, 0)
    return len(steps)


def measure_requests(driver, pattern, times):
    """Empty a prefix, and return the database steps of each request. They address the middle of its history."""
    versioned_bucket(driver)
    key = pattern.format(times // 2)
    for number in range(times):
        written = must(driver, put(pattern.format(number)))
        deleted = must(driver, delete(pattern.format(number)))
        if number == times // 2:
            revision = written.revision
            version_id = written.stat.version_id
            marker_id = deleted.operations[0].version_id
    reader = driver.reader
    missing = f"{key}.missing"
    assert reader.run_query(find_version_by_id, key, version_id).since == revision

    def delete_by_id(one):
        forget = c.Forget(key, [], version_ids=[one])
        reader.run_query(_find_confinements, [forget])
        reader.run_query(find_history_gaps, forget)
        assert must(driver, delete(key, one)).operations[0].version_id == one

    requests = {
        "miss": lambda: current_marker(driver, missing),
        "miss of a deleted key": lambda: current_marker(driver, key),
        "miss of the prefix": lambda: current_marker(driver, "/b/q"),
        "list the bucket": lambda: reader.run_query(list_key_history, "/b", limit=10),
        "list the prefix": lambda: reader.run_query(list_key_history, "/b/q", limit=10),
        "list a later page": lambda: reader.run_query(list_key_history, "/b", limit=10, after=key[3:], before=revision),
        "get by ID": lambda: reader.run_query(find_version_by_id, key, version_id),
        "get by unknown ID": lambda: reader.run_query(find_version_by_id, key, "f" * 32),
        "tag by ID": lambda: must(driver, c.TagVersion(key, version_id, "a=b")),
        "delete a version": lambda: delete_by_id(version_id),
        "delete a marker": lambda: delete_by_id(marker_id),
        "undelete a missing key": lambda: driver.do(c.Undelete(missing)),
        "delete a missing key": lambda: must(driver, delete(missing)),
        "put": lambda: must(driver, put(key)),
        "list the trash": lambda: reader.run_query(read_deleted_entries, "/b/q", limit=10),
        "delete": lambda: must(driver, delete(key)),
    }
    return {name: count_steps(driver, request) for name, request in requests.items()}


@pytest.mark.parametrize("pattern", ["/b/q/{:04}", "/b/q/lock", "/b/q/r/{:04}/data"], ids=["queue", "lock", "nested"])
def test_cost_does_not_depend_on_how_often_a_prefix_was_emptied(tmp_path, pattern):
    costs = {}
    for times in (200, 3000):
        with Driver(tmp_path / f"{times}.db") as driver:
            costs[times] = measure_requests(driver, pattern, times)
    grown = {name: (steps, costs[3000][name]) for name, steps in costs[200].items() if costs[3000][name] > 1.1 * steps}
    assert not grown


PATHS = ["/b/q", "/b/r", "/b/q.x", "/b/q/k", "/b/q/d", "/b/r/k", "/b/r/d", "/b/q/d/k", "/b/r/d/k"]


def random_command(rng, driver):
    path, other = rng.sample(PATHS, 2)
    ids = listed_ids(driver, path) or ["f" * 32]
    by_id = [c.KeyDeletion(path, version_id=rng.choice(ids) or "null") for _ in range(rng.randint(1, 2))]
    operations = [
        put(path),
        c.Remove(path, "any", recursive=True),
        c.Rename(path, other, replace=True, parents=True),
        c.Rename(other, path, replace=True, parents=True),
        c.Copy(path, other, replace=True, parents=True),
        c.MakeDirectory(path, parents=True),
        c.SetMetadata(path, {"n": str(rng.random())}),
    ]
    others = [
        c.Transaction([], rng.choices(operations, k=2)),
        c.Undelete(path, parents=True),
        c.DeleteKeys(by_id),
        c.DeleteKeys([c.KeyDeletion(path), *by_id]),
        c.Prune(),
    ]
    if rng.random() < 0.02:
        return rng.choice([versioning("Suspended"), versioning("Enabled"), c.SnapshotCreate(f"s{rng.random()}")])
    return rng.choice([*operations, *others, *[put(path), delete(path), delete(other)] * 2])


def observe(driver):
    reader = driver.reader
    seen = [reader.run_query(list_key_history, path, limit=1000) for path in ("/", "/b/q", "/b/r/d")]
    for path in PATHS:
        seen += [current_marker(driver, path), reader.run_query(list_path_history, path, limit=1000)]
        seen += [reader.run_query(find_version_by_id, path, one) for one in listed_ids(driver, path)]
    return seen


@pytest.mark.parametrize("seed", [*range(3), *(pytest.param(seed, marks=pytest.mark.deep) for seed in range(3, 12))])
def test_results_equal_those_of_a_format_that_skips_nothing(tmp_path, seed):
    rng = random.Random(seed)
    earlier = Since.NAME_ENDS - 1
    formats = formats_with_rules(former_files_searched_max=0, keeping_rows_per_command=10_000)
    open_machine = partial(StateMachine, version=earlier, formats=formats)
    with Driver(tmp_path / "old.db", open_machine) as old, Driver(tmp_path / "new.db", open_machine) as new:
        for driver in (old, new):
            versioned_bucket(driver)
            if seed % 2:  # kept rows would stand in for what a search misses
                must(driver, c.SetHistoryPolicy("/b", None))
        for step in range(1, 301):
            if step == 40:
                must(old, c.MakeDirectory("/b", exist_ok=True))
                must(new, c.SwitchFormat(earlier, Since.NAME_ENDS))
            new.machine._meta.state_hash = old.machine.state_hash  # version IDs derive from it
            command = random_command(rng, old)
            envelope = c.encode(c.Envelope(time_ms=old.now_ms + step * 600_000, command=command))
            [expected] = old.apply_entry(envelope)
            [result] = new.apply_entry(envelope)
            assert (result.code, result.operations) == (expected.code, expected.operations), (step, command)
            if step % 30 == 0:
                assert observe(new) == observe(old), step


def test_rows_are_pruned_with_the_history(driver):
    versioned_bucket(driver)
    must(driver, delete("/b/q/k"))
    query = "SELECT count(*) FROM name_end"
    assert driver.reader._db.execute(query).fetchone() == (2,)
    prune(driver)
    assert driver.reader._db.execute(query).fetchone() == (0,)
    assert current_marker(driver, "/b/q/k") is not None
