"""The walk of a lifecycle pass skips nothing that is due, from whichever position it resumes."""

import random
import sqlite3

import pytest

from raftfs.limits import HISTORY_READ_S
from raftfs.server.state.commands import CommitFile, MakeDirectory, Remove, Rename, SetMetadata
from raftfs.server.state.lifecycle.candidates import CandidateWalk, Step
from raftfs.server.state.lifecycle.selection import Selection
from raftfs.server.state.lifecycle.table import load_lifecycle
from raftfs.server.state.lifecycle_records import Lifecycle
from raftfs.server.state.queries.key_history import walk_historical_keys
from raftfs.server.state.storage.schema import load_meta
from raftfs.server.state.tables import namespace
from tests.server.state.driver import Driver
from tests.server.state.lifecycle_passes import DAY_S, run_pass, set_rule, wait, write

_NAMES = ("a", "a-", "ab", "b", "\U0010ffff")
_RULES = (
    {"expire_s": 20},
    {"expire_s": 20, "prefix": "a"},
    {"expire_at_ms": 0, "prefix": "a/a"},
    {"noncurrent_s": 20},
    {"noncurrent_keep": 1},
    {"noncurrent_s": 20, "expire_delete_markers": True},
)


def _open(db: sqlite3.Connection) -> tuple[Lifecycle, Selection]:
    lifecycle = load_lifecycle(db, "/logs")
    assert lifecycle is not None
    return lifecycle, Selection(db, lifecycle, load_meta(db))


def _candidates(db: sqlite3.Connection) -> list[Step]:
    """Return the steps with candidates, of walks that take one step each."""
    steps, after = [], ""
    while (step := next(CandidateWalk(db, *_open(db), window=2).steps(after), None)) is not None:
        steps.append(step)
        after = step.position
    return [step for step in steps if step.current is not None or step.has_history]


def _check_against_all_keys(db: sqlite3.Connection) -> int:
    """Return the number of keys with something due."""
    steps, (_, selection), due_keys = _candidates(db), _open(db), 0
    found = {step.position: step for step in steps}
    assert len(found) == len(steps)
    for key, stub in walk_historical_keys(db, "/logs", "", ""):
        if stub.is_directory:
            continue
        path, step = f"/logs/{key}", found.get(key, Step(key, 0))
        current, history = namespace.find(db, path), selection.examine_history(path)
        is_due = current is not None and not current.is_directory and bool(selection.find_expiring_rule(path, current))
        assert is_due == (
            step.current is not None and bool(selection.find_expiring_rule(path, step.current, step.arrived))
        )
        assert step.has_history or not (history.versions or history.markers)
        due_keys += bool(is_due or history.versions or history.markers)
    return due_keys


@pytest.mark.sample(4)
@pytest.mark.parametrize("is_versioned", [False, True])
@pytest.mark.parametrize("number", range(len(_RULES)))
def test_walk_finds_all_that_is_due(checked_driver: Driver, number: int, is_versioned: bool) -> None:
    rng, due_keys = random.Random(2 * number + is_versioned), 0

    def path() -> str:
        return "/logs/" + "/".join(rng.choices(_NAMES, (5, 1, 1, 1, 1), k=rng.randint(1, 3)))

    set_rule(checked_driver, **_RULES[number])
    if is_versioned:
        checked_driver.do(SetMetadata("/logs", {"s3:versioning": "Enabled"}))
    for pause_s in (0, 10, 0, DAY_S):
        for _ in range(40):
            put = CommitFile(path(), 1, b"x", parents=True)
            others = Remove(path(), recursive=True), Rename(path(), path(), parents=True), MakeDirectory(path())
            checked_driver.now_ms += 1000
            checked_driver.do(rng.choice([put, put, put, *others]))
        wait(checked_driver, pause_s)
        due_keys += checked_driver.reader.run_query(_check_against_all_keys)
        run_pass(checked_driver)
    assert due_keys


def test_walk_skips_new_files_and_the_names_of_deleted_versions(driver: Driver) -> None:
    set_rule(driver, expire_s=60, noncurrent_s=60)
    write(driver, "/logs/a/gone", "/logs/gone")
    for _ in range(2):
        wait(driver, HISTORY_READ_S)
        assert len(driver.reader.run_query(_candidates)) == 2
        run_pass(driver)
    write(driver, "/logs/a/new", "/logs/new", "/logs/new")
    assert driver.reader.run_query(_candidates) == []
