"""Planted bugs in the state machine, each of which omits one guard of object lock, locked snapshots or versioning."""

from collections.abc import Callable
from functools import partial
from typing import Any, Final

from msgspec.structs import replace

from raftfs.server.state import StateMachine
from raftfs.server.state.commands import Expire, Prune, Result, SetMetadata, SetReadHolds, TruncateContent
from raftfs.server.state.context import CommandContext
from raftfs.server.state.history.pruning import HistoryPruner
from raftfs.server.state.lifecycle.selection import Selection
from raftfs.server.state.version_tables.retained_versions import retaining_tables
from tests.fault_injection.overrides import OverridingProxy, override
from tests.fault_injection.simulation.planted.handler_table import handlers_of


def forget_locked_versions(machine: StateMachine) -> None:
    override(machine._parts.object_lock.versions, require_deletable=lambda *_, **__: None)


def let_any_token_bypass(machine: StateMachine) -> None:
    override(machine._parts.object_lock.versions, _is_administrator=lambda *_: True)


def omit_content_reference(machine: StateMachine) -> None:
    contents = OverridingProxy(machine._parts.tree.contents, add_reference=lambda _content: None)
    override(machine._parts.object_lock.versions, _tree=OverridingProxy(machine._parts.tree, contents=contents))


def truncate_retained_contents(machine: StateMachine) -> None:
    def execute(query: str, *parameters: Any) -> Any:
        if any(table in query for table in retaining_tables(machine._db)):
            return machine._db.execute("SELECT 0")
        return machine._db.execute(query, *parameters)

    erasure = handlers_of(machine)[TruncateContent].__self__  # type: ignore[attr-defined]
    override(erasure, _db=OverridingProxy(machine._db, execute=execute))


def count_clock_steps(machine: StateMachine) -> None:
    right = machine._applier._advance_clock
    override(machine._applier, _advance_clock=lambda envelope: right(replace(envelope, clock_step=None)))


def _pruner_of(machine: StateMachine) -> HistoryPruner:
    pruner: HistoryPruner = handlers_of(machine)[Prune].args[-1]  # type: ignore[attr-defined]
    return pruner


def delete_locked_snapshots(machine: StateMachine) -> None:
    override(_pruner_of(machine)._snapshots, _require_unlocked=lambda _snapshot: None)


def expire_versions_in_snapshots(machine: StateMachine) -> None:
    def delete_versions(histories: list[str], selection: Selection) -> Any:
        override(selection._protections, _snapshots=[])
        return right(histories, selection)

    expirer = handlers_of(machine)[Expire].__self__  # type: ignore[attr-defined]
    right = expirer._delete_versions
    override(expirer, _delete_versions=delete_versions)


def prune_versions_in_snapshots(machine: StateMachine) -> None:
    def execute(query: str, *parameters: Any) -> Any:
        query = query.replace("FROM snapshot ORDER BY", "FROM snapshot WHERE 0 ORDER BY")
        return machine._db.execute(query, *parameters)

    override(_pruner_of(machine), _db=OverridingProxy(machine._db, execute=execute))


def never_release_locks(machine: StateMachine) -> None:
    def prune(context: CommandContext, command: Prune) -> Result:
        override(_pruner_of(machine), _meta=OverridingProxy(machine._meta, steady_ms=0))
        return right(context, command)

    right = _pruner_of(machine).prune
    override(_pruner_of(machine), prune=prune)


def prune_ahead_of_keeping_jobs(machine: StateMachine) -> None:
    def execute(query: str, *parameters: Any) -> Any:
        return machine._db.execute(query.replace("min(first) FROM keeping_job", "NULL"), *parameters)

    override(_pruner_of(machine), _db=OverridingProxy(machine._db, execute=execute))
    override(machine._parts.tracker.jobs, run_oldest=lambda *_: 0)


def omit_reference_of_kept_version(machine: StateMachine) -> None:
    contents = OverridingProxy(machine._parts.tree.contents, add_reference=lambda _content: None)
    override(machine._parts.tracker.keeper, _tree=OverridingProxy(machine._parts.tree, contents=contents))


def expire_locked_imports(machine: StateMachine) -> None:
    override(machine._parts.tracker.keeper, _is_needed_by_lock=lambda _row: False)


def repeat_version_ids(machine: StateMachine) -> None:
    right = machine._parts.tree.version_ids.generate
    override(machine._parts.tree.version_ids, generate=lambda context, revision: right(context, revision // 4)[:16] * 2)


def let_metadata_reconfigure_buckets(machine: StateMachine) -> None:
    handlers_of(machine)[SetMetadata] = partial(
        machine._parts.object_lock.set_metadata, machine._parts.tree.set_metadata
    )


def omit_reference_of_read_hold(machine: StateMachine) -> None:
    _replace_contents_of_holds(machine, add_reference=lambda _content: None, release=lambda _content: None)


def leak_content_of_read_hold(machine: StateMachine) -> None:
    _replace_contents_of_holds(machine, release=lambda _content: None)


def _replace_contents_of_holds(machine: StateMachine, **replacements: object) -> None:
    recorder = handlers_of(machine)[SetReadHolds].__self__  # type: ignore[attr-defined]
    override(recorder, _contents=OverridingProxy(machine._parts.tree.contents, **replacements))


def ignore_added_read_holds(machine: StateMachine) -> None:
    right = handlers_of(machine)[SetReadHolds]
    handlers_of(machine)[SetReadHolds] = lambda context, command: right(context, replace(command, added=[]))


RETENTION_BUGS: Final[dict[str, Callable[[StateMachine], None]]] = {
    "Forget ignores locks": forget_locked_versions,
    "any token is an administrator": let_any_token_bypass,
    "a lock does not reference its content": omit_content_reference,
    "erasure truncates retained contents": truncate_retained_contents,
    "clock steps count": count_clock_steps,
    "locked snapshots can be deleted": delete_locked_snapshots,
    "Expire ignores snapshots": expire_versions_in_snapshots,
    "pruning ignores snapshots": prune_versions_in_snapshots,
    "locks never end": never_release_locks,
    "pruning overtakes keeping jobs": prune_ahead_of_keeping_jobs,
    "a kept version does not reference its content": omit_reference_of_kept_version,
    "a policy expires imported versions despite their locks": expire_locked_imports,
    "a read hold is not recorded": ignore_added_read_holds,
    "a read hold does not reference its content": omit_reference_of_read_hold,
    "a released read hold keeps its content": leak_content_of_read_hold,
    "version IDs repeat": repeat_version_ids,
    "metadata changes reconfigure buckets": let_metadata_reconfigure_buckets,
}
"""``StateSearch`` must find each of these."""
