"""Runs random commands against the state machine and a dict-based reference model; see ``reference_model.comparison``.

The second half plants one bug at a time in the state machine, and checks that the comparison detects it.
"""

from __future__ import annotations

import sqlite3
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import msgspec
import pytest
from hypothesis import HealthCheck, settings

from raftfs.errors import Pruned
from raftfs.fault_injection.simulation.planted.catalog import undo_nothing
from raftfs.server.state import (
    Append,
    Code,
    Command,
    CommitFile,
    CompactAppends,
    Copy,
    Forget,
    Prune,
    Remove,
    Rename,
    Result,
    SetMetadata,
    SnapshotDelete,
    StateMachine,
    Undelete,
    UploadAbort,
    UploadCopy,
)
from tests.server.state.reference_model.comparison import Comparison, in_small_steps
from tests.server.state.reference_model.random_histories import live
from tests.support.stages import first

LIVES = 20

TestModel = Comparison.TestCase
TestModel.settings = settings(
    max_examples=40, stateful_step_count=25, deadline=None, suppress_health_check=list(HealthCheck)
)


@pytest.mark.parametrize("seed", first(5, range(LIVES)))
def test_long_lives(seed: int) -> None:
    live(Comparison, seed)


@dataclass(frozen=True)
class Bug:
    """A planted bug: SQL that corrupts the tables ``before`` a command, or ``after`` it if it succeeds."""

    command: type[Command]
    before: str = ""
    after: str = ""

    def __call__(self, machine: StateMachine) -> None:
        right = machine._handlers[self.command]

        def wrong(asked: Any) -> Result:
            self._change(machine, self.before)
            result = right(asked)
            if result.code < Code.NOT_FOUND:
                self._change(machine, self.after)
            return result

        machine._handlers[self.command] = wrong

    @staticmethod
    def _change(machine: StateMachine, statements: str) -> None:
        for statement in filter(None, statements.split(";")):
            machine._db.execute(statement)


def forget_keys(machine: StateMachine) -> None:
    machine._sessions.replay = lambda key, fingerprint: None  # type: ignore[method-assign]
    machine._sessions.remember = lambda key, fingerprint, code, encoded: None  # type: ignore[method-assign]


def ignore_preconditions(machine: StateMachine) -> None:
    right = machine._handlers[CommitFile]
    machine._handlers[CommitFile] = lambda command: right(msgspec.structs.replace(command, if_match=None))


def outgrow_no_other(machine: StateMachine) -> None:
    """Append after the bytes of another version of the same content, where no reader sees the new data."""
    machine._handlers[Append].__self__._is_outgrown = lambda old: False  # type: ignore[attr-defined]


def let_go_of_what_snapshots_show(machine: StateMachine) -> None:
    machine._handlers[Forget].__self__._snapshot_in = lambda since, until: None  # type: ignore[attr-defined]


def forget_to_tell(machine: StateMachine) -> None:
    right = machine._events.add
    machine._events.add = lambda since, changes: (  # type: ignore[method-assign]
        None if changes[0].kind == "renamed" else right(since, changes)
    )


def tell_every_copy_as_new(machine: StateMachine) -> None:
    right = machine._events.add
    machine._events.add = lambda since, changes: right(  # type: ignore[method-assign]
        since, [msgspec.structs.replace(change, replaced=False) for change in changes]
    )


BUGS: dict[str, Callable[[StateMachine], None]] = {
    "a rename keeps the source": Bug(
        Rename,
        after="INSERT OR IGNORE INTO dirent SELECT parent, name, inode, rev_from FROM dirent_past"
        " WHERE rev_to = (SELECT max(rev_to) FROM dirent_past) AND NOT gone",
    ),
    "a replaced file is a new one": Bug(CommitFile, after="UPDATE version SET created_ms = modified_ms"),
    "a commit ignores its precondition": ignore_preconditions,
    "a removal erases history": Bug(
        Remove, after="DELETE FROM dirent_past WHERE rev_to = (SELECT max(rev_to) FROM dirent_past)"
    ),
    "an abort leaks its chunks": Bug(UploadAbort, "DELETE FROM content_chunk WHERE content IN (SELECT id FROM upload)"),
    "a copy has wrong times": Bug(
        Copy, after="UPDATE version SET modified_ms = 1 WHERE rev_from = (SELECT max(rev_from) FROM version)"
    ),
    "a composed file does not hold its chunks": Bug(
        UploadCopy, after="UPDATE chunk SET holds = holds - 1 WHERE holds > 1"
    ),
    "a seal forgets what follows": Bug(CompactAppends, after="DELETE FROM content_appended"),
    "an append goes behind what another file has": outgrow_no_other,
    "an append does not count as a reference": Bug(Append, after="DELETE FROM content_share"),
    "keys are forgotten": forget_keys,
    "a refused transaction leaves its beginning": undo_nothing,
    "half of a transaction can be read": Bug(Prune, after="DELETE FROM jump"),
    "snapshots are forgotten": Bug(
        Prune,
        "CREATE TEMP TABLE hidden AS SELECT * FROM snapshot; DELETE FROM snapshot",
        "INSERT INTO snapshot SELECT * FROM hidden; DROP TABLE hidden",
    ),
    "contents that are shared are freed": Bug(Prune, "DELETE FROM content_share"),
    "what is below a removed directory stays": Bug(Prune, after="DELETE FROM directory_gone"),
    "chunks of what was pruned stay": Bug(Prune, after="DELETE FROM content_freed"),
    "what a deleted snapshot kept stays": Bug(
        SnapshotDelete, after="UPDATE pruning SET by_age = max(by_age, oldest), by_number = max(by_number, oldest)"
    ),
    "pruned names leave no mark": Bug(Prune, after="DELETE FROM dirent_past WHERE inode = 0"),
    "a pruned revision is read": Bug(Prune, after="UPDATE pruning SET oldest = 0, whole = 0"),
    "revisions are refused too early": Bug(Prune, after="UPDATE pruning SET whole = (SELECT revision FROM meta)"),
    "a copy does not count as a reference": Bug(Copy, after="DELETE FROM content_share"),
    "new metadata are new contents": Bug(
        SetMetadata, after="UPDATE version SET modified_ms = (SELECT clock_ms FROM meta) WHERE content IS NOT NULL"
    ),
    "what was forgotten is told": Bug(Forget, after="DELETE FROM forgotten"),
    "what was forgotten stays": Bug(Prune, "UPDATE forgotten SET inode = 0"),
    "what a snapshot shows is forgotten": let_go_of_what_snapshots_show,
    "a version that comes back does not count as a reference": Bug(Forget, after="DELETE FROM content_share"),
    "a version that comes back is a new one": Bug(
        Forget,
        after="UPDATE version SET modified_ms = (SELECT clock_ms FROM meta) WHERE inode = (SELECT max(inode) FROM"
        " dirent WHERE rev_from = (SELECT revision + 1 FROM meta))",
    ),
    "a watcher hears nothing of a rename": forget_to_tell,
    "a watcher hears nothing of what a copy replaced": tell_every_copy_as_new,
    "a restored directory is pruned as a removed one": Bug(Undelete, after="UPDATE dirent_past SET gone = 1"),
}


@pytest.mark.parametrize("name", first(3, BUGS))
def test_comparison_finds_a_planted_bug(name: str) -> None:
    def open_with_bug(path: Path) -> StateMachine:
        machine = in_small_steps(path)
        BUGS[name](machine)
        return machine

    class WithBug(Comparison):
        open_machine = staticmethod(open_with_bug)

    def try_all() -> None:
        for seed in range(LIVES):
            live(WithBug, seed)

    # The state machine detects some bugs itself: a rejection that wrote, or a missing or duplicate row.
    with pytest.raises((AssertionError, RuntimeError, TypeError, Pruned, sqlite3.IntegrityError)):
        try_all()
