"""Quotas, and the number of files and bytes below each directory.

The table ``below`` has, for every directory, the files and bytes that are below it now, at any depth. So when a
directory is moved, removed or brought back, only the sums of the directories above it change, and a new quota needs no
count of the files. Each change of a file changes the sums of all directories above it. These changes are added up in
memory and written once for each entry of the log, so a hundred writes into one directory change its row once.
"""

from __future__ import annotations

import sqlite3
from collections.abc import Collection, Sequence
from typing import NamedTuple

from raftfs import paths
from raftfs.server.state.access.tokens import is_permitted
from raftfs.server.state.commands import Code, Quota, Result, SetQuota
from raftfs.server.state.rejections import Refused, check_path, check_range
from raftfs.server.state.storage import namespace
from raftfs.server.state.storage.namespace import Version
from raftfs.server.state.storage.schema import Meta


class Amount(NamedTuple):
    """A number of files, and the sum of their sizes in bytes. Negative ones stand for a decrease."""

    files: int = 0
    size: int = 0

    def plus(self, other: Amount) -> Amount:
        return Amount(self.files + other.files, self.size + other.size)

    def minus(self, other: Amount) -> Amount:
        return Amount(self.files - other.files, self.size - other.size)


NOTHING = Amount()


def load_below(db: sqlite3.Connection, inode: int) -> Amount:
    """Return the files and bytes below a directory after the last committed entry."""
    row = db.execute("SELECT files, bytes FROM below WHERE inode = ?", (inode,)).fetchone()
    return NOTHING if row is None else Amount(*row)


def load_quota(db: sqlite3.Connection, path: str) -> Quota | None:
    """Return the quota of the directory at ``path``, and what is below it; None if there is no directory."""
    found = namespace.find(db, path)
    if found is None or not found.is_directory:
        return None
    most = db.execute("SELECT files, bytes FROM quota WHERE inode = ?", (found.inode,)).fetchone() or (None, None)
    there = load_below(db, found.inode)
    return Quota(path, most[0], most[1], there.files, there.size)


class Quotas:
    """Carries out ``SetQuota``, and counts and checks the changes of all other commands."""

    def __init__(self, db: sqlite3.Connection, meta: Meta) -> None:
        self._db, self._meta = db, meta
        self._changes: dict[int, Amount] = {}  # directory → change by this entry that is not written yet
        self._limits: dict[int, tuple[int | None, int | None]] | None = None
        """directory → its limits for files and bytes, for all quotas; None if they have to be read again"""
        self.are_waived = False
        """True during a replicator's transaction: the source has judged its changes, and the target must have them"""

    def discard_changes(self) -> None:
        """Drop the changes that were not written, as the commands that made them are undone."""
        self._changes.clear()
        self._limits = None

    def write(self) -> None:
        """Write the changes counted so far."""
        self._db.executemany(
            "INSERT INTO below VALUES (?, ?, ?)"
            " ON CONFLICT DO UPDATE SET files = files + excluded.files, bytes = bytes + excluded.bytes",
            [(inode, *amount) for inode, amount in self._changes.items() if amount != NOTHING],
        )
        self._changes.clear()

    def of(self, version: Version) -> Amount:
        """Return how much a file, or a directory with all below it, counts."""
        if not version.is_directory:
            return Amount(1, version.size)
        return self._below(version.inode)

    def _below(self, inode: int) -> Amount:
        return load_below(self._db, inode).plus(self._changes.get(inode, NOTHING))

    def add(self, chain: Sequence[int], amount: Amount) -> None:
        """Add ``amount`` to what is below each of these directories."""
        files, size = amount
        for inode in chain:
            before = self._changes.get(inode, NOTHING)
            self._changes[inode] = Amount(before[0] + files, before[1] + size)

    def drop(self, inode: int) -> None:
        """Delete the rows of a directory that was pruned."""
        self._changes.pop(inode, None)
        self._db.execute("DELETE FROM below WHERE inode = ?", (inode,))
        self._db.execute("DELETE FROM quota WHERE inode = ?", (inode,))
        self._limits = None

    @property
    def exist(self) -> bool:
        """Return True if any directory has a quota."""
        if self._limits is None:
            self._limits = {row[0]: row[1:] for row in self._db.execute("SELECT inode, files, bytes FROM quota")}
        return bool(self._limits)

    def check(self, path: str, chain: Sequence[int], amount: Amount, besides: Collection[int] = ()) -> None:
        """Refuse if ``amount`` would exceed the quota of a directory above ``path``. ``chain``: the inodes from the
        root down to the directory of ``path``. ``besides``: directories that have this amount below them already."""
        if not self.exist or self.are_waived:
            return
        assert self._limits is not None
        for depth, inode in enumerate(chain):
            if inode not in self._limits or inode in besides:
                continue
            numbers = zip(("files", "bytes"), self._limits[inode], self._below(inode), amount, strict=True)
            for what, most, now, more in numbers:
                if most is not None and more > 0 and now + more > most:
                    directory = "/" + "/".join(paths.components(path)[:depth])
                    if not is_permitted(self._db, self._meta.token, "reader", directory):
                        raise Refused(
                            Code.QUOTA_EXCEEDED,
                            f"the quota on {what} of a parent directory of {path} would be exceeded. Delete files, or "
                            "ask an administrator to raise the quota",
                        )
                    raise Refused(
                        Code.QUOTA_EXCEEDED,
                        f"the quota of {directory} is {most} {what}; it holds {now}, and this write would add {more}. "
                        "Delete files there, or ask an administrator to raise the quota",
                    )

    def set(self, command: SetQuota) -> Result:
        rules = self._meta.rules
        check_path(command.path, rules)
        for what, most in (("files", command.files), ("bytes", command.bytes)):
            check_range(what, most or 0, 0, rules.quota_bytes_max)
        found = namespace.find(self._db, command.path)
        if found is None:
            raise Refused(Code.NOT_FOUND, f"{command.path} does not exist")
        if not found.is_directory:
            raise Refused(Code.NOT_A_DIRECTORY, f"{command.path} is a file")
        others = self._db.execute("SELECT count(*) FROM quota WHERE inode != ?", (found.inode,)).fetchone()[0]
        wanted = (command.files, command.bytes) != (None, None)
        if wanted and others >= rules.quotas_max:
            raise Refused(Code.INVALID, f"the limit of {rules.quotas_max} quotas has been reached")
        self._limits = None
        if wanted:
            self._db.execute("REPLACE INTO quota VALUES (?, ?, ?)", (found.inode, command.files, command.bytes))
        else:
            self._db.execute("DELETE FROM quota WHERE inode = ?", (found.inode,))
        return Result(Code.OK, self._meta.revision)
