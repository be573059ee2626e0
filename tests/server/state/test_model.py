"""Runs random commands against the state machine and a dict-based reference model; see ``reference_model.comparison``.

The second half plants one bug at a time in the state machine, and checks that the comparison detects it.
"""

import sqlite3
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import msgspec
import pytest
from hypothesis import HealthCheck, settings

from raftfs.errors import Pruned
from raftfs.server.state import StateMachine
from raftfs.server.state.commands import (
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
    Undelete,
    UploadAbort,
    UploadCopy,
)
from raftfs.server.state.context import CommandContext
from raftfs.server.state.queries.protection import Deletion, Protection
from tests.fault_injection.checkers.invariants import Violation
from tests.fault_injection.simulation.planted.catalog import owner_of_guarded_handler, skip_transaction_rollback
from tests.fault_injection.simulation.planted.handler_table import handlers_of
from tests.fault_injection.simulation.planted.protection_faults import ignore
from tests.server.state.reference_model.comparison import Comparison, open_with_small_prune_steps
from tests.server.state.reference_model.random_histories import run_random_history
from tests.support.stages import quick_first

SEED_COUNT = 20

TestModel = Comparison.TestCase
TestModel.settings = settings(
    max_examples=40, stateful_step_count=25, deadline=None, suppress_health_check=list(HealthCheck)
)


@pytest.mark.sample(1)
@pytest.mark.parametrize("seed", quick_first(2, range(SEED_COUNT)))
def test_long_random_history_matches_the_reference_model(seed: int) -> None:
    run_random_history(Comparison, seed)


@pytest.mark.parametrize("seed", quick_first(1, range(SEED_COUNT)))
def test_lifecycle_rules_and_keys_match_the_reference_model(seed: int) -> None:
    run_random_history(Comparison, seed, has_rules=True)


@dataclass(frozen=True)
class SqlBug:
    """A planted bug: SQL that corrupts the tables ``before`` a command, or ``after`` it if it succeeds."""

    command: type[Command]
    before: str = ""
    after: str = ""

    def __call__(self, machine: StateMachine) -> None:
        right = handlers_of(machine)[self.command]

        def wrong(context: CommandContext, command: Any) -> Result:
            self._run_sql(machine, self.before)
            result = right(context, command)
            if result.code < Code.NOT_FOUND:
                self._run_sql(machine, self.after)
            return result

        handlers_of(machine)[self.command] = wrong

    @staticmethod
    def _run_sql(machine: StateMachine, statements: str) -> None:
        for statement in filter(None, statements.split(";")):
            machine._parts.rows.flush()
            machine._db.execute(statement)


def ignore_idempotency_keys(machine: StateMachine) -> None:
    machine._parts.idempotency.find_result_to_replay = lambda key, fingerprint: None  # type: ignore[method-assign]
    machine._parts.idempotency.store_result = lambda key, fingerprint, code, encoded: None  # type: ignore[method-assign]


def ignore_preconditions(machine: StateMachine) -> None:
    right = handlers_of(machine)[CommitFile]
    handlers_of(machine)[CommitFile] = lambda context, command: right(
        context, msgspec.structs.replace(command, if_match=None)
    )


def never_fork_shared_content(machine: StateMachine) -> None:
    """Append after the bytes of another version of the same content, where no reader sees the new data."""
    owner_of_guarded_handler(machine, Append)._needs_content_fork = lambda old: False


def forget_versions_in_snapshots(machine: StateMachine) -> None:
    right = handlers_of(machine)[Forget]

    def forget(context: CommandContext, command: Command) -> Result:
        with ignore(Deletion.PERMANENT, Protection.SNAPSHOT):
            return right(context, command)

    handlers_of(machine)[Forget] = forget


def drop_rename_events(machine: StateMachine) -> None:
    right = machine._parts.events.add
    machine._parts.events.add = lambda since, changes: (  # type: ignore[method-assign]
        None if changes[0].kind == "renamed" else right(since, changes)
    )


def drop_replaced_flag_from_events(machine: StateMachine) -> None:
    right = machine._parts.events.add
    machine._parts.events.add = lambda since, changes: right(  # type: ignore[method-assign]
        since, [msgspec.structs.replace(change, replaced=False) for change in changes]
    )


BUGS: dict[str, Callable[[StateMachine], None]] = {
    "a rename keeps the source": SqlBug(
        Rename,
        after="INSERT OR IGNORE INTO dirent SELECT parent, name, inode, rev_from FROM dirent_past"
        " WHERE rev_to = (SELECT max(rev_to) FROM dirent_past) AND NOT gone",
    ),
    "a replaced file is a new one": SqlBug(CommitFile, after="UPDATE version SET created_ms = modified_ms"),
    "a commit ignores its precondition": ignore_preconditions,
    "a removal erases history": SqlBug(
        Remove, after="DELETE FROM dirent_past WHERE rev_to = (SELECT max(rev_to) FROM dirent_past)"
    ),
    "an abort leaks its chunks": SqlBug(
        UploadAbort, "DELETE FROM content_chunk WHERE content IN (SELECT id FROM upload)"
    ),
    "a copy has wrong times": SqlBug(
        Copy, after="UPDATE version SET modified_ms = 1 WHERE rev_from = (SELECT max(rev_from) FROM version)"
    ),
    "a composed file does not hold its chunks": SqlBug(
        UploadCopy, after="UPDATE chunk SET holds = holds - 1 WHERE holds > 1"
    ),
    "a seal forgets what follows": SqlBug(CompactAppends, after="DELETE FROM content_appended"),
    "an append goes behind what another file has": never_fork_shared_content,
    "an append does not count as a reference": SqlBug(Append, after="DELETE FROM content_share"),
    "keys are forgotten": ignore_idempotency_keys,
    "a refused transaction leaves its beginning": skip_transaction_rollback,
    "half of a transaction can be read": SqlBug(Prune, after="DELETE FROM jump"),
    "snapshots are forgotten": SqlBug(
        Prune,
        "CREATE TEMP TABLE hidden AS SELECT * FROM snapshot; DELETE FROM snapshot",
        "INSERT INTO snapshot SELECT * FROM hidden; DROP TABLE hidden",
    ),
    "contents that are shared are freed": SqlBug(Prune, "DELETE FROM content_share"),
    "what is below a removed directory stays": SqlBug(Prune, after="DELETE FROM directory_gone"),
    "chunks of what was pruned stay": SqlBug(Prune, after="DELETE FROM content_freed"),
    "what a deleted snapshot kept stays": SqlBug(
        SnapshotDelete, after="UPDATE pruning SET by_age = max(by_age, oldest), by_number = max(by_number, oldest)"
    ),
    "pruned names leave no mark": SqlBug(Prune, after="DELETE FROM dirent_past WHERE inode = 0"),
    "a pruned revision is read": SqlBug(Prune, after="UPDATE pruning SET oldest = 0, whole = 0"),
    "revisions are refused too early": SqlBug(Prune, after="UPDATE pruning SET whole = (SELECT revision FROM meta)"),
    "a copy does not count as a reference": SqlBug(Copy, after="DELETE FROM content_share"),
    "new metadata are new contents": SqlBug(
        SetMetadata, after="UPDATE version SET modified_ms = (SELECT clock_ms FROM meta) WHERE content IS NOT NULL"
    ),
    "what was forgotten is told": SqlBug(Forget, after="DELETE FROM forgotten"),
    "what was forgotten stays": SqlBug(Prune, "UPDATE forgotten SET inode = 0"),
    "what a snapshot shows is forgotten": forget_versions_in_snapshots,
    "a version that comes back does not count as a reference": SqlBug(Forget, after="DELETE FROM content_share"),
    "a version that comes back is a new one": SqlBug(
        Forget,
        after="UPDATE version SET modified_ms = (SELECT clock_ms FROM meta) WHERE inode = (SELECT max(inode) FROM"
        " dirent WHERE rev_from = (SELECT revision + 1 FROM meta))",
    ),
    "a change below a directory is missed": SqlBug(Prune, after="UPDATE below SET changed_revision = NULL"),
    "pruning loses authors": SqlBug(Prune, after="UPDATE authorship SET until = revision"),
    "a watcher hears nothing of a rename": drop_rename_events,
    "a watcher hears nothing of what a copy replaced": drop_replaced_flag_from_events,
    "a restored directory is pruned as a removed one": SqlBug(Undelete, after="UPDATE dirent_past SET gone = 1"),
}


@pytest.mark.sample(1)
@pytest.mark.parametrize("name", quick_first(3, BUGS))
def test_comparison_finds_a_planted_bug(name: str) -> None:
    def open_with_bug(path: Path) -> StateMachine:
        machine = open_with_small_prune_steps(path)
        BUGS[name](machine)
        return machine

    class WithBug(Comparison):
        open_machine = staticmethod(open_with_bug)

    def try_all() -> None:
        for seed in range(SEED_COUNT):
            run_random_history(WithBug, seed)

    # The state machine detects some bugs itself: a rejection that wrote, or a missing or duplicate row.
    with pytest.raises((AssertionError, Violation, RuntimeError, TypeError, Pruned, sqlite3.IntegrityError)):
        try_all()
