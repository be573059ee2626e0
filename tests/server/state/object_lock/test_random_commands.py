"""Whatever commands and clock steps follow, a locked version is listed and reads as it was written until its end."""

import random
from pathlib import Path
from typing import NamedTuple

import pytest

from raftfs.server import state
from raftfs.server.state.commands import (
    Append,
    Command,
    CommitFile,
    ConfigureObjectLock,
    Copy,
    Forget,
    MakeDirectory,
    Operation,
    Patch,
    PatchFile,
    Remove,
    Rename,
    SetClock,
    SetMetadata,
    SetRetention,
    SetSettings,
    SnapshotCreate,
    SnapshotDelete,
    SourceFile,
    Transaction,
    Undelete,
)
from raftfs.server.state.reads.entries import read_object_lock, stat_path
from raftfs.server.state.reads.history import list_path_history
from raftfs.server.state.version_tables.locked_versions import find_object_lock_configuration
from tests.server.state.driver import CheckedDriver
from tests.server.state.object_lock.locked_store import DAY_MS, HOUR_MS, LockedStore

DIRECTORIES = ("/b/d", "/b/e", "/b/d/e", "/out", "/out/d", "/b")
FILES = ("/b/f", "/b/d-f", "/b/d/f", "/b/e/f", "/b/d/e/f", "/out/f", "/out/d/f", "/b/d")


class CheckedStore(LockedStore, CheckedDriver):
    """Also checks the tables after every command."""


class Promise(NamedTuple):
    """``at``: the revision at which the version first appeared. ``end_ms``: when its lock ends, in elapsed time."""

    data: object
    at: int
    end_ms: int


class RandomRun:
    def __init__(self, store: LockedStore, seed: int) -> None:
        self.store, self.rng = store, random.Random(seed)
        self.promises: dict[tuple[str, int], Promise] = {}  # by path and revision
        self.seen_data: set[tuple[str, int]] = set()
        self.stepped_ms = 0

    @property
    def elapsed_ms(self) -> int:
        return self.store.now_ms - self.stepped_ms

    def operation(self) -> Operation:
        rng = self.rng
        names = rng.choice((FILES, FILES, DIRECTORIES))
        file, source, target, data = rng.choice(FILES), rng.choice(names), rng.choice(names), rng.randbytes(3)
        current = self.store.reader.run_query(stat_path, file)
        sources = [SourceFile(file, current.revision if current else 0)]
        return rng.choice(
            [
                *[CommitFile(file, 3, data, parents=True)] * 3,
                Append(file, 3, data, parents=True),
                PatchFile(CommitFile(file, 3, sources=sources), [Patch(1, data[:1])]),
                SetMetadata(file, {"mtime": str(data[0])}),
                Remove(source, recursive=True),
                Rename(source, target, replace=True, parents=True),
                Copy(source, target, replace=True, parents=True),
                Undelete(source, rng.choice((None, rng.randint(0, self.store.machine.revision))), target, True, True),
                Undelete(source),
            ]
        )

    def command(self) -> Command:
        rng, file = self.rng, self.rng.choice(FILES)
        revisions = [revision for _, revision in self.store.history(file)] or [1]
        return rng.choice(
            [
                *[self.operation()] * 6,
                Transaction([], [self.operation() for _ in range(rng.randint(2, 3))]),
                Forget(file, revisions[: rng.randint(1, 2)], bypass_governance=True),
                Forget(file, [rng.choice(revisions)]),
                SetRetention(file, rng.choice(revisions), None, bypass_governance=True),
                SetRetention(file, rng.choice(revisions), state.Retention("compliance", self.store.now_ms + DAY_MS)),
                SetSettings({"history_age_s": rng.choice((0, 10**6)), "history_versions": rng.randint(0, 2)}),
                rng.choice((SnapshotCreate("s"), SnapshotDelete("s"))),
            ]
        )

    def step(self) -> None:
        store, chance = self.store, self.rng.random()
        if chance < 0.02:
            store.step_clock(5 * DAY_MS)
            self.stepped_ms += 5 * DAY_MS
        elif chance < 0.04:
            store.now_ms, self.stepped_ms = store.now_ms - 3 * DAY_MS, self.stepped_ms - 3 * DAY_MS
            store.must(SetClock(store.now_ms))
        elif chance < 0.15:
            store.wait(self.rng.randint(1, self.rng.choice((2, 2, 16)) * HOUR_MS))
        else:
            command = self.command()
            store.do(command)
            if store.reader.run_query(find_object_lock_configuration, "/b") is None:  # it had no locked versions
                store.must(MakeDirectory("/b"))
                store.must(ConfigureObjectLock("/b", state.DefaultRetention("compliance", days=1)))
            self.note_new_versions(are_locked=not isinstance(command, Forget))

    def note_new_versions(self, *, are_locked: bool) -> None:
        for stat in self.store.all_entries("/b"):
            if not stat.is_directory and (stat.path, stat.contents_revision) not in self.seen_data:
                self.seen_data.add((stat.path, stat.contents_revision))
                if are_locked:
                    promise = Promise(self.store.read(stat.path), self.store.machine.revision, self.elapsed_ms + DAY_MS)
                    self.promises[stat.path, stat.revision] = promise

    def check(self) -> None:
        store = self.store
        self.promises = {key: one for key, one in self.promises.items() if self.elapsed_ms < one.end_ms - 1000}
        listed = store.key_versions()
        for path in {path for path, _ in self.promises}:
            page = store.reader.run_query(list_path_history, path, limit=1000)
            assert [one.stat.revision for one in page.entries if not one.stat.is_directory] == [
                revision for each, revision in listed if each == path
            ]
            assert len({one.since for one in page.entries}) == len(page.entries), "no version is listed twice"
            assert len({one.revision for one in page.removals}) == len(page.removals)
            for one in page.entries:
                if not one.stat.is_directory and (promise := self.promises.get((path, one.stat.revision))):
                    assert store.read(path, one.at) == promise.data
        for (path, revision), promise in self.promises.items():
            assert (path, revision) in listed
            assert store.read(path, promise.at) == promise.data
            assert store.reader.run_query(read_object_lock, store.stat(path, promise.at)) is not None


@pytest.mark.parametrize("seed", [0, *(pytest.param(seed, marks=pytest.mark.deep) for seed in range(1, 60))])
def test_locked_versions_survive_random_commands(tmp_path: Path, seed: int) -> None:
    with CheckedStore(tmp_path / "state.db", prune_rows_max=7) as store:
        run = RandomRun(store, seed)
        for number in range(400):
            run.step()
            if number % 8 == 0:
                run.check()
        store.do(SnapshotDelete("s"))
        store.must(SetSettings({"history_age_s": 0}))
        store.step_clock(1000 * DAY_MS)  # past the dates that were requested before the clock was set back
        store.wait(DAY_MS + HOUR_MS)
        assert store.count_rows("locked_version") == 0
