"""Quotas, and the usage in files and bytes below each directory.

The table ``below`` holds every directory's recursive usage. Moving, removing or restoring a directory thus changes only
its ancestors' totals, and setting a quota needs no scan. Each file change updates all ancestors. The updates are
accumulated in memory and flushed once per log entry, so a hundred writes to one directory update its row once.

An exceeded quota has the HTTP status 413, which clients do not retry. 507 is for full disks, where a retry can succeed.
"""

import sqlite3
from collections.abc import Collection, Sequence
from typing import NamedTuple

from raftfs.common import paths
from raftfs.compatibility.formats import Since
from raftfs.server.state.access.tokens import token_has_role
from raftfs.server.state.commands import Code, Quota, Result, SetQuota
from raftfs.server.state.context import CommandContext
from raftfs.server.state.rejections import Rejected, check_path, check_range
from raftfs.server.state.storage.schema import StateMeta
from raftfs.server.state.tables import namespace
from raftfs.server.state.tables.namespace import VersionRow
from raftfs.server.state.version_tables.kept_versions import load_kept_usage, supports_kept_versions


class Usage(NamedTuple):
    """A number of files and their total size in bytes. Negative values mean a decrease."""

    files: int = 0
    size: int = 0

    def plus(self, other: Usage) -> Usage:
        return Usage(self.files + other.files, self.size + other.size)

    def minus(self, other: Usage) -> Usage:
        return Usage(self.files - other.files, self.size - other.size)


NO_USAGE = Usage()
_ADVICE = "Delete files there, or ask an administrator to raise the quota"
_ADVICE_WITH_KEPT_VERSIONS = (
    "Kept versions count too: delete versions permanently, add a lifecycle rule, or ask an administrator to raise the "
    "quota"
)


class _Limits(NamedTuple):
    """A row of ``quota`` without its inode. None means no limit."""

    files: int | None = None
    size: int | None = None
    counts_kept: bool | None = None


def load_directory_usage(db: sqlite3.Connection, inode: int) -> Usage:
    """Return a directory's recursive usage as of the last committed entry."""
    row = db.execute("SELECT files, bytes FROM below WHERE inode = ?", (inode,)).fetchone()
    return NO_USAGE if row is None else Usage(*row)


def load_quota(db: sqlite3.Connection, path: str) -> Quota | None:
    """Return the quota and usage of the directory at ``path``; None if there is no such directory."""
    found = namespace.find(db, path)
    if found is None or not found.is_directory:
        return None
    row = db.execute("SELECT * FROM quota WHERE inode = ?", (found.inode,)).fetchone()
    quota = _Limits() if row is None else _Limits(*row[1:])
    usage = load_directory_usage(db, found.inode)
    kept = Usage(*load_kept_usage(db, path)) if supports_kept_versions(db) else NO_USAGE
    return Quota(path, quota.files, quota.size, usage.files, usage.size, kept.files, kept.size, bool(quota.counts_kept))


class Quotas:
    """Applies ``SetQuota``, and tracks and checks the usage changes of all other commands."""

    def __init__(self, db: sqlite3.Connection, meta: StateMeta) -> None:
        self._db, self._meta = db, meta
        self._changes: dict[int, tuple[int, int]] = {}  # directory → unflushed (files, bytes)
        self._changed_by_entries = set[int]()  # those that get a row, even if later entries undo their changes
        self._limits: dict[int, _Limits] | None = None
        """all quotas by directory; None if they must be reloaded"""

    def discard_usage_changes(self) -> None:
        """Drop the usage changes that are not yet written to the database, after their commands were rolled back."""
        self._changes.clear()
        self._changed_by_entries.clear()
        self._limits = None

    def end_entry(self) -> None:
        """Make a later ``flush`` leave the same rows as one after each entry would."""
        self._changed_by_entries.update(inode for inode, amount in self._changes.items() if amount != NO_USAGE)

    def flush(self) -> None:
        self.end_entry()
        self._db.executemany(
            "INSERT INTO below (inode, files, bytes) VALUES (?, ?, ?)"
            " ON CONFLICT (inode) DO UPDATE SET files = files + excluded.files, bytes = bytes + excluded.bytes",
            [(inode, *amount) for inode, amount in self._changes.items() if inode in self._changed_by_entries],
        )
        self._changes.clear()
        self._changed_by_entries.clear()

    def usage_of(self, version: VersionRow) -> Usage:
        """Return the usage of a file, or the recursive usage of a directory."""
        if not version.is_directory:
            return Usage(1, version.size)
        return self.directory_usage(version.inode)

    def directory_usage(self, inode: int) -> Usage:
        return load_directory_usage(self._db, inode).plus(Usage(*self._changes.get(inode, NO_USAGE)))

    def add_usage_to_directories(self, chain: Sequence[int], amount: Usage) -> None:
        files, size = amount
        for inode in chain:
            before = self._changes.get(inode, NO_USAGE)
            self._changes[inode] = before[0] + files, before[1] + size

    def delete_usage_and_quota(self, inode: int) -> None:
        """Delete the stored usage and quota of a directory that was pruned from the history."""
        self._changes.pop(inode, None)
        self._db.execute("DELETE FROM below WHERE inode = ?", (inode,))
        self._db.execute("DELETE FROM quota WHERE inode = ?", (inode,))
        self._limits = None

    def move(self, source: int, target: int) -> None:
        """Give the quota of the directory ``source`` to ``target``, in place of its own."""
        self._db.execute("UPDATE OR REPLACE quota SET inode = ? WHERE inode = ?", (target, source))
        self._limits = None

    @property
    def has_any_quota(self) -> bool:
        if self._limits is None:
            self._limits = {inode: _Limits(*others) for inode, *others in self._db.execute("SELECT * FROM quota")}
        return bool(self._limits)

    def check(
        self,
        context: CommandContext,
        path: str,
        chain: Sequence[int],
        amount: Usage,
        kept: Usage,
        exempt: Collection[int] = (),
    ) -> None:
        """Reject the command if ``amount`` would exceed the quota of an ancestor of ``path``. ``chain``: the inodes
        from the root to the parent of ``path``. ``kept``: the usage that the command turns into kept versions.
        ``exempt``: directories whose usage already includes the amount."""
        if not self.has_any_quota:
            return
        assert self._limits is not None
        for depth, inode in enumerate(chain):
            if inode in self._limits and inode not in exempt:
                directory = "/" + "/".join(paths.components(path)[:depth])
                self.check_directory(context, path, directory, inode, amount, kept)

    def check_directory(
        self, context: CommandContext, path: str, directory: str, inode: int, amount: Usage, kept: Usage
    ) -> None:
        """Like ``check``, for one directory, which must have a quota."""
        if not self.has_any_quota or context.are_quotas_waived:
            return
        assert self._limits is not None
        quota = self._limits[inode]
        kept_before = Usage(*load_kept_usage(self._db, directory)) if quota.counts_kept else NO_USAGE
        used = self.directory_usage(inode).plus(kept_before)
        added = amount.plus(kept) if quota.counts_kept else amount
        advice = _ADVICE if (kept_before, added) == (NO_USAGE, amount) else _ADVICE_WITH_KEPT_VERSIONS
        numbers = zip(("files", "bytes"), (quota.files, quota.size), used, added, strict=True)
        for what, limit, now, more in numbers:
            if limit is not None and more > 0 and now + more > limit:
                problem = f"the quota of {directory} is {limit} {what}; it holds {now}, and this write would add {more}"
                if not token_has_role(self._db, context.token, "reader", directory):
                    problem = f"the quota on {what} of a parent directory of {path} would be exceeded"
                raise Rejected(Code.QUOTA_EXCEEDED, f"{problem}. {advice}")

    def set(self, _context: CommandContext, command: SetQuota) -> Result:
        rules = self._meta.rules
        check_path(command.path, rules)
        for what, limit in (("files", command.files), ("bytes", command.bytes)):
            check_range(what, limit or 0, 0, rules.quota_bytes_max)
        found = namespace.find(self._db, command.path)
        if found is None:
            raise Rejected(Code.NOT_FOUND, f"{command.path} does not exist")
        if not found.is_directory:
            raise Rejected(Code.NOT_A_DIRECTORY, f"{command.path} is a file")
        others = self._db.execute("SELECT count(*) FROM quota WHERE inode != ?", (found.inode,)).fetchone()[0]
        has_limit = (command.files, command.bytes) != (None, None)
        if has_limit and others >= rules.quotas_max:
            raise Rejected(Code.INVALID, f"the limit of {rules.quotas_max} quotas has been reached")
        self._limits = None
        if has_limit:
            counts_kept = ", TRUE" if self._meta.format >= Since.KEPT_VERSIONS else ""
            row = (found.inode, command.files, command.bytes)
            self._db.execute(f"REPLACE INTO quota VALUES (?, ?, ?{counts_kept})", row)
        else:
            self._db.execute("DELETE FROM quota WHERE inode = ?", (found.inode,))
        return Result(Code.OK, self._meta.revision)
