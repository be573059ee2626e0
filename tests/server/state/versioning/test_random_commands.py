"""Random commands in a versioned bucket of a cluster that keeps almost no history.

Whatever was current at a key stays readable by its ID until it is deleted by that ID. A second machine, which restarts
after every command and so has no caches, must compute the same tables.
"""

import random
from collections import defaultdict
from functools import partial

import pytest

from raftfs.server.state.commands import (
    Append,
    Code,
    CommitFile,
    ConfigureObjectLock,
    Copy,
    Forget,
    Prune,
    Remove,
    Rename,
    SetMetadata,
    SetPublic,
    SetSettings,
    SnapshotCreate,
    SnapshotDelete,
    TagVersion,
    Transaction,
    Undelete,
)
from raftfs.server.state.reads.entries import stat_path
from raftfs.server.state.version_tables.kept_versions import has_keeping_jobs
from tests.server.state.driver import CheckedDriver, Driver, open_test_machine
from tests.server.state.table_dump import dump_rows
from tests.server.state.versioning.support import listed_ids, prune, read_version, versioned_bucket, versioning
from tests.support.stages import quick_first

FILES = ["/b/x", "/b/y", "/b/d/x", "/b/d/y", "/b/e/x", "/b/d/s/x"]
DIRECTORIES = ["/b/d", "/b/e", "/b/d/s"]
STEPS = 200
open_machine = partial(open_test_machine, keeping_rows_per_command=3, keeping_rows_per_prune=3, prune_rows_max=4)


def random_operation(rng, revision):
    file, other = rng.sample(FILES, 2)
    directory, another = rng.sample(DIRECTORIES, 2)
    data = rng.randbytes(3)
    earlier = rng.randint(max(1, revision - 30), revision)
    return rng.choice(
        [
            *[CommitFile(file, 3, data, parents=True)] * 6,
            Append(file, 3, data, parents=True),
            Remove(file),
            Remove(file),
            SetMetadata(file, {"k": data.hex()}),
            SetPublic(file, rng.random() < 0.5),
            Rename(file, other, replace=True, parents=True),
            Copy(file, other, replace=True, parents=True),
            Undelete(file, rng.choice([None, earlier]), replace=True, parents=True),
            Remove(directory, recursive=True),
            Rename(directory, another, replace=True, parents=True),
            Copy(directory, another, replace=True, parents=True),
            Undelete(rng.choice([directory, "/b"]), rng.choice([None, earlier]), replace=True, parents=True),
        ]
    )


class Run:
    def __init__(self, driver, twin, rng):
        self.driver = driver
        self.twin = twin
        self.rng = rng
        self.versions = defaultdict(dict)  # path → {ID: bytes or "marker"}, oldest first
        self.current = {}  # path → ID

    def do(self, command):
        result = self.driver.do(command)
        assert self.twin.do(command, at_ms=self.driver.now_ms) == result
        if self.rng.random() < 0.3:
            self.twin.reopen()
        return result

    def observe(self):
        """Add what has become current, and the marker of each file that has disappeared."""
        before = self.current
        self.current = {one.path: one.version_id for one in self.driver.all_entries("/b") if not one.is_directory}
        for path in before.keys() - self.current.keys():
            marker = listed_ids(self.driver, path)[0]
            self.versions[path][marker] = "marker"
        for path, version_id in self.current.items():
            data = self.driver.read(path)
            assert self.versions[path].pop(version_id, data) == data, "one ID, two contents"
            self.versions[path][version_id] = data

    def delete_version(self, path, version_id):
        # Forgetting a renamed file also removes it from the history of its old path, unless it is kept there already.
        while self.driver.reader.run_query(has_keeping_jobs):
            self.do(Prune())
        assert self.do(Forget(path, [], version_ids=[version_id])).code < Code.NOT_FOUND
        del self.versions[path][version_id]
        assert read_version(self.driver, path, version_id) is None
        found = self.driver.reader.run_query(stat_path, path)
        if found is None:
            self.current.pop(path, None)
        else:
            assert found.version_id == next(reversed(self.versions[path]))

    def step(self):
        rng, revision = self.rng, self.driver.machine.revision
        existing = [(path, version_id) for path, ids in self.versions.items() for version_id in ids]
        choice = rng.random()
        if choice < 0.15 and existing:
            path, version_id = rng.choice(existing)
            self.delete_version(path, rng.choice([version_id, next(reversed(self.versions[path]))]))
        elif choice < 0.2 and existing:
            self.do(TagVersion(*rng.choice(existing), "k=v"))
        elif choice < 0.45:
            self.driver.now_ms += rng.choice([0, 400_000, 100_000_000])
            self.do(Prune())
        elif choice < 0.48:
            self.do(rng.choice([SnapshotCreate("s"), SnapshotDelete("s")]))
        elif choice < 0.6:
            self.do(Transaction([], [random_operation(rng, revision) for _ in range(3)]))
        else:
            self.do(random_operation(rng, revision))
        self.observe()

    def check(self):
        for path, versions in self.versions.items():
            assert {each: read_version(self.driver, path, each) for each in versions} == versions, path
            listed = list(dict.fromkeys(listed_ids(self.driver, path)))
            assert [each for each in listed if each in versions] == list(reversed(versions)), path
            unknown = [each for each in listed if each not in versions]
            assert all(read_version(self.driver, path, each) == "marker" for each in unknown), path


@pytest.mark.sample(1)
@pytest.mark.parametrize("seed", quick_first(2, range(60)))
def test_versions_stay_until_they_are_deleted(tmp_path, seed):
    with CheckedDriver(tmp_path / "one", open_machine) as driver, Driver(tmp_path / "twin", open_machine) as twin:
        run = Run(driver, twin, random.Random(seed))
        for each in (driver, twin):
            versioned_bucket(each)
        run.do(SetSettings({"history_versions": seed % 3}))
        run.do(ConfigureObjectLock("/b") if seed % 4 == 3 else versioning("Enabled"))
        for step in range(STEPS):
            run.step()
            if step % 20 == 0:
                run.check()
        assert list(dump_rows(driver.path)) == list(dump_rows(twin.path))
        prune(driver)
        run.check()
