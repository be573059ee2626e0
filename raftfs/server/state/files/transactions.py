"""Transactions: several commands applied atomically. If one is rejected, none takes effect.

Each operation is applied like a single command and takes its own revisions, because a revision identifies one version
of one file. No read sees the tree between two operations; see ``revision_spans``.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Callable

import msgspec

from raftfs.server.state.commands import Code, Condition, Done, Operation, Result, Transaction
from raftfs.server.state.files.standby import Following
from raftfs.server.state.files.tree import Tree, check_match
from raftfs.server.state.rejections import Refused, check_path, check_range
from raftfs.server.state.standby_markers import MarkerChange
from raftfs.server.state.storage import namespace
from raftfs.server.state.storage.batch_insert import NewRows
from raftfs.server.state.storage.schema import Meta


class Transactions:
    """Applies ``Transaction``. ``execute`` applies one operation and returns its result, even if it is rejected."""

    def __init__(
        self, tree: Tree, rows: NewRows, following: Following, carry_out: Callable[[Operation], Result]
    ) -> None:
        self._tree, self._rows, self._following, self._carry_out = tree, rows, following, carry_out
        self._db, self._meta = tree.db, tree.meta

    def run(self, command: Transaction) -> Result:
        most = self._meta.rules.transaction_operations_max
        check_range("number of conditions", len(command.conditions), 0, most)
        check_range("number of operations", len(command.operations), 0, most)
        for number, condition in enumerate(command.conditions):
            try:
                self._check(condition)
            except Refused as refused:
                raise Refused(refused.code, f"if[{number}]: {refused.detail}") from None
        return self._carry_out_all(command) if command.marker is None else self._follow(command, command.marker)

    def _follow(self, command: Transaction, change: MarkerChange) -> Result:
        """Apply a replicator's transaction. Its revisions must exceed the source's, because metadata can refer to
        revisions (as in a versioned bucket), and versions written after a promotion must be newer than those."""
        self._following.check_marker(change, len(command.operations))
        before = self._meta.revision
        first = self._meta.revision = max(before, change.marker.revision or 0, change.marker.goal or 0)
        self._tree.quotas.are_waived = self._tree.is_replicating = True
        try:
            result = self._carry_out_all(command)
        finally:
            self._tree.quotas.are_waived = self._tree.is_replicating = False
        if self._meta.revision == first:  # nothing has changed
            self._meta.revision = before
        if result.code is Code.OK:
            self._following.change(change, before, result.done)
        return msgspec.structs.replace(result, revision=self._meta.revision)

    def _carry_out_all(self, command: Transaction) -> Result:
        before, done = dataclasses.replace(self._meta), []
        self._tree.quotas.write()  # a rollback discards only the changes counted after this
        self._db.execute("SAVEPOINT before_operations")
        packed = self._tree.contents.packs.savepoint()
        for number, operation in enumerate(command.operations):
            result = self._carry_out(operation)
            if result.code >= Code.NOT_FOUND:
                self._undo(before)
                self._tree.contents.packs.roll_back_to(packed)
                return Result(result.code, self._meta.revision, detail=f"do[{number}]: {result.detail}")
            stat = result.stat
            assert stat is not None, "each of these commands answers with a stat"
            done.append(Done(result.code, stat.is_directory, stat.inode, stat.size, stat.revision))
        self._rows.insert()
        self._db.execute("RELEASE before_operations")
        return Result(Code.OK, self._meta.revision, done=done)

    def _check(self, condition: Condition) -> None:
        path = condition.path
        check_path(path, self._meta.rules)
        present = namespace.find(self._db, path)
        if condition.revision is not None:
            check_match(path, present, condition.revision)
        if condition.exists != (present is not None):
            there = "does not exist" if present is None else "already exists"
            raise Refused(Code.PRECONDITION_FAILED, f"{path} {there}")
        if present is not None and condition.is_directory not in (None, present.is_directory):
            kind = "directory" if present.is_directory else "file"
            raise Refused(Code.PRECONDITION_FAILED, f"{path} is a {kind}")

    def _undo(self, before: Meta) -> None:
        """Roll back all operations so far, in the database and in all caches."""
        self._rows.discard()
        self._db.execute("ROLLBACK TO before_operations")
        self._db.execute("RELEASE before_operations")
        self._meta.become(before)
        self._tree.clear_cache()
        self._tree.quotas.discard_changes()
