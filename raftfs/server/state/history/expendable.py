"""``PruneExpendable``: deletes old versions before their time, in unversioned buckets whose history is expendable.

The leader only nominates versions. A row does not know its path, so a nomination names the paths that the version had,
and this module verifies them: **a version is deleted only if it was in such a bucket at every readable revision**.
Moving a file into one thus cannot shorten the history of the directory that it came from.

The names stay until they expire, so a read of a deleted version raises Pruned instead of finding nothing.
"""

import math
import sqlite3
from typing import Final, NamedTuple

from raftfs.common import buckets, paths
from raftfs.errors import Pruned
from raftfs.server.state.commands import Code, NominatedVersion, PruneExpendable, Result
from raftfs.server.state.files.quotas import Usage
from raftfs.server.state.files.standby import load_standby_marker_for_path
from raftfs.server.state.files.tree import FileTree
from raftfs.server.state.queries.protection import Deletion, EndedRow, Protections
from raftfs.server.state.queries.row_paths import NameRow, names_at
from raftfs.server.state.rejections import check_path, check_range
from raftfs.server.state.storage.schema import INTEGER_MAX
from raftfs.server.state.tables import namespace
from raftfs.server.state.tables.namespace import GONE_INCOMPLETE
from raftfs.server.state.tables.revision_spans import last_revision_of_command
from raftfs.server.state.version_tables.history_policies import select_history_policies
from raftfs.server.state.version_tables.pruned_histories import record_pruned_history
from raftfs.server.state.version_tables.pruning_cursors import restart_revision

_VERSION_SQL: Final = f"""
    SELECT content, size, rev_to, ended_ms FROM version_past WHERE inode = :inode AND rev_from = :revision UNION ALL
    SELECT content, size, {INTEGER_MAX}, 0 FROM version WHERE inode = :inode AND rev_from = :revision"""


class ExpendableVersion(NamedTuple):
    """``deleted_names``: the names from the deleted file or directory down to the file; empty if the version is in
    ``version_past``."""

    bucket: str
    content: int
    size: int
    ended_ms: int
    deleted_names: list[NameRow]


def is_expendable_bucket(db: sqlite3.Connection, inode: int, revision: int = INTEGER_MAX) -> bool:
    """Return True if the history of this top-level directory was expendable at ``revision``; by default, last."""
    try:
        directory = namespace.version_at(db, inode, revision)
    except Pruned:
        return False
    metadata = namespace.decode_record(directory.metadata).metadata
    return directory.is_directory and buckets.is_history_expendable(metadata)


def find_expendable_version(
    db: sqlite3.Connection, nominated: NominatedVersion, protections: Protections
) -> ExpendableVersion | None:
    """Return the version if the nomination is right and nothing protects it."""
    found = _verify_nomination(db, nominated)
    if found is None or protections.is_too_recent(nominated.until, found.ended_ms):
        return None
    row = EndedRow(nominated.revision, nominated.until, found.content, nominated.inode, nominated.paths)
    return None if protections.keeps(row) else found


def _verify_nomination(db: sqlite3.Connection, nominated: NominatedVersion) -> ExpendableVersion | None:
    row = db.execute(_VERSION_SQL, {"inode": nominated.inode, "revision": nominated.revision}).fetchone()
    if row is None:
        return None
    content, size, rev_to, ended_ms = row
    if content is None:
        return None
    names = _trace_paths(db, nominated)
    if names is None:
        return None
    if rev_to == nominated.until:
        return ExpendableVersion(names[0].name, content, size, ended_ms, [])
    if rev_to != INTEGER_MAX:
        return None
    # The row is live. Unless the name that ended is still marked ``gone``, the file was moved or restored.
    ended = [depth for depth, name in enumerate(names) if name.rev_to == nominated.until]
    if len(ended) != 1 or not names[ended[0]].gone:
        return None
    return ExpendableVersion(names[0].name, content, size, names[ended[0]].ended_ms, names[ended[0] :])


def _trace_paths(db: sqlite3.Connection, nominated: NominatedVersion) -> list[NameRow] | None:
    """Return the names on the version's last path, if its paths have no gap and all are in expendable buckets."""
    (oldest,) = db.execute("SELECT oldest FROM pruning").fetchone()
    if nominated.until <= max(oldest, nominated.revision):
        return None
    first_visible = max(oldest, last_revision_of_command(db, nominated.revision))
    revision = min(first_visible, nominated.until - 1)
    for path in nominated.paths:
        names = names_at(db, path, revision)
        if len(names) < 2 or names[-1].inode != nominated.inode:
            continue  # a path that it had only before its first readable revision
        if not _is_in_expendable_bucket(db, path, names[0], revision):
            return None
        revision = min(name.rev_to for name in names)
        if revision >= nominated.until:
            return names
    return None


def _is_in_expendable_bucket(db: sqlite3.Connection, path: str, bucket: NameRow, arrived: int) -> bool:
    if not is_expendable_bucket(db, bucket.inode):
        return False
    # Whoever controls the source can replicate the setting, which must not expose what the standby had before.
    is_replicated = load_standby_marker_for_path(db, path) is not None
    if is_replicated and not is_expendable_bucket(db, bucket.inode, arrived):
        return False
    if bucket.rev_to == INTEGER_MAX:
        return True
    # A policy does not copy the last files of a deleted bucket, but relies on the ordinary history.
    if bucket.gone and any(select_history_policies(db, "path = :path", path=one) for one in paths.ancestors(path)):
        return False
    # The directory can have gained the setting later, under another name.
    return is_expendable_bucket(db, bucket.inode, bucket.rev_to - 1)


def count_names(nominated: NominatedVersion) -> int:
    """Return the number of names that are looked up to verify a nomination."""
    return sum(path.count("/") for path in nominated.paths)


class ExpendablePruner:
    def __init__(self, tree: FileTree) -> None:
        self._tree = tree
        self._db = tree.db
        self._meta = tree.meta

    def prune(self, command: PruneExpendable) -> Result:
        self._validate(command)
        grace_s = math.inf if command.chunk_grace_ms is None else command.chunk_grace_ms / 1000
        protections = Protections(self._db, self._meta, Deletion.EXPENDABLE, chunk_grace_s=grace_s)
        pruned = 0
        for nominated in command.versions:
            if (found := find_expendable_version(self._db, nominated, protections)) is not None:
                self._delete(nominated, found)
                pruned += 1
        self._tree.contents.delete_unreferenced(self._meta.rules.prune_rows_max)
        return Result(Code.OK, self._meta.revision, pruned=pruned)

    def _validate(self, command: PruneExpendable) -> None:
        rules = self._meta.rules
        check_range("grace period", command.chunk_grace_ms or 0, 0, INTEGER_MAX)
        check_range("number of versions", len(command.versions), 0, rules.prune_rows_max)
        check_range("number of names", sum(map(count_names, command.versions)), 0, rules.undelete_rows_max)
        for nominated in command.versions:
            check_range("inode", nominated.inode, 0, INTEGER_MAX)
            check_range("revision", nominated.revision, 0, self._meta.revision)
            check_range("end of a version", nominated.until, 0, self._meta.revision)
            for path in nominated.paths:
                check_path(path, rules)

    def _delete(self, nominated: NominatedVersion, found: ExpendableVersion) -> None:
        if found.deleted_names:
            self._detach_deleted_file(found)
            self._db.execute("DELETE FROM version WHERE inode = ?", (nominated.inode,))
        else:
            key = (nominated.inode, nominated.revision)
            self._db.execute("DELETE FROM version_past WHERE inode = ? AND rev_from = ?", key)
        self._tree.contents.release(found.content)
        record_pruned_history(self._db, self._meta, found.bucket, found.ended_ms)
        self._db.execute("UPDATE pruning SET whole = max(whole, ?)", (nominated.until,))

    def _detach_deleted_file(self, found: ExpendableVersion) -> None:
        """Take the file's inode from the name that owns it, so that neither pruning nor an undelete looks for it."""
        *directories, file = found.deleted_names
        if not directories:
            self._set_gone(file, 0)
            return
        top = directories[0]
        self._set_gone(top, GONE_INCOMPLETE)
        ended_ms = min(top.ended_ms, self._meta.clock_ms)  # a clock rewind may not have reached the directory's row
        namespace.retire_name(self._db, file.parent, file.name, top.rev_to, ended_ms, moved=True)
        restart_revision(self._db, top.rev_to)
        self._tree.quotas.add_usage_to_directories([one.inode for one in directories], Usage(-1, -found.size))

    def _set_gone(self, name: NameRow, gone: int) -> None:
        query = "UPDATE dirent_past SET gone = ? WHERE parent = ? AND name = ? AND rev_from = ?"
        self._db.execute(query, (gone, name.parent, name.name, name.rev_from))
