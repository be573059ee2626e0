"""Advisory POSIX-style byte-range locks: one writer or many readers. A lock ends with its lease, so a crashed program
leaves none behind. Clients that request no locks can still read and write the file, which need not even exist."""

import sqlite3
from typing import Final

from raftfs.compatibility.formats import Since
from raftfs.server.state.commands import Code, Delegate, FileLock, Result, ReturnDelegation, SetFileLock
from raftfs.server.state.context import CommandContext
from raftfs.server.state.locking.delegations import find_delegation
from raftfs.server.state.locking.file_lock_keys import conflicting_file_lock_keys, file_lock_key
from raftfs.server.state.locking.leases import Leases
from raftfs.server.state.rejections import Rejected, check_path, check_range
from raftfs.server.state.storage.schema import INTEGER_MAX, StateMeta

_KINDS: Final = ("none", "read", "write")
_COLUMNS: Final = "start, stop, is_write, lock.token, owner, lease.name, lease.holder"
_INSERT: Final = "INSERT INTO lock (path, start, stop, is_write, token, owner) VALUES (?, ?, ?, ?, ?, ?)"
_FROM_ACTIVE: Final = "FROM lock JOIN lease ON lease.token = lock.token AND expires_at_ms > :now WHERE path = :path"


def list_file_locks(db: sqlite3.Connection, keys: list[str], now_ms: int) -> list[FileLock]:
    """Return the locks under these keys (see ``file_lock_keys``) whose leases are held at ``now_ms``, sorted by
    offset."""
    sql = f"SELECT {_COLUMNS} {_FROM_ACTIVE}"
    rows = (row for key in keys for row in db.execute(sql, {"path": key, "now": now_ms}))
    return sorted((FileLock(*row) for row in rows), key=lambda lock: (lock.start, lock.token, lock.owner))


class FileLockCommandHandler:
    """Applies the commands for locks and delegations, which do not change the tree's revision."""

    def __init__(self, db: sqlite3.Connection, meta: StateMeta, leases: Leases) -> None:
        self._db, self._meta, self._leases = db, meta, leases

    def set(self, context: CommandContext, command: SetFileLock) -> Result:
        self._validate_lock_request(command)
        token, now_ms = self._leases.check(command.lease).token, self._meta.clock_ms
        key, *others = self._conflicting_keys(command)
        if command.kind != "none":
            self._reject_if_delegated(context, command)
        locks = [lock for lock in list_file_locks(self._db, [key], now_ms) if _overlaps(lock, command)]
        for lock in (*locks, *list_file_locks(self._db, others, now_ms)):
            excludes = command.kind == "write" or (command.kind == "read" and lock.is_write)
            if excludes and _overlaps(lock, command) and (lock.token, lock.owner) != (token, command.owner):
                raise self._conflict_error(context, lock, command.path)
        self._delete_rows_of_ended_leases("lock")
        for lock in locks:
            if (lock.token, lock.owner) == (token, command.owner):
                self._db.execute(
                    "DELETE FROM lock WHERE path = ? AND start = ? AND token = ? AND owner = ?",
                    (key, lock.start, token, command.owner),
                )
                for start, stop in ((lock.start, command.start), (command.stop, lock.stop)):
                    self._insert_lock(command, token, start, stop, is_write=lock.is_write)
        if command.kind != "none":
            self._insert_lock(command, token, command.start, command.stop, is_write=command.kind == "write")
        return Result(Code.OK, self._meta.revision)

    def _conflicting_keys(self, command: SetFileLock | Delegate) -> list[str]:
        return conflicting_file_lock_keys(self._db, self._meta.format, command.path, command.inode)

    def _reject_if_delegated(self, context: CommandContext, command: SetFileLock) -> None:
        if self._meta.format < Since.DELEGATIONS:
            return
        if found := find_delegation(self._db, self._conflicting_keys(command), self._meta.clock_ms):
            holder = self._leases.describe_holder(context, found.token)
            raise Rejected(Code.DELEGATED, f"the locks of {command.path} are currently delegated to {holder}")

    def delegate_locks(self, context: CommandContext, command: Delegate) -> Result:
        path, now_ms = command.path, self._meta.clock_ms
        check_path(path, self._meta.rules)
        check_range("number", command.number, 0, INTEGER_MAX)
        token = self._leases.check(command.lease).token
        key, *others = keys = self._conflicting_keys(command)
        if (found := find_delegation(self._db, keys, now_ms)) is not None:
            raise Rejected(
                Code.LEASE_HELD,
                f"the locks of {path} are delegated to {self._leases.describe_holder(context, found.token)}",
            )
        foreign = [lock for lock in list_file_locks(self._db, [key], now_ms) if lock.token != token]
        if conflicts := [*foreign, *list_file_locks(self._db, others, now_ms)]:
            raise self._conflict_error(context, conflicts[0], path)
        (count,) = self._db.execute(
            "SELECT count(*) FROM (SELECT token FROM lock UNION ALL SELECT token FROM delegation)"
            " JOIN lease USING (token) WHERE expires_at_ms > ?",
            (now_ms,),
        ).fetchone()
        if count >= self._meta.rules.leases_max:
            raise Rejected(
                Code.INVALID, f"the limit on locks and delegations has been reached ({count} are held): release some"
            )
        self._delete_rows_of_ended_leases("delegation")
        self._db.execute("INSERT INTO delegation VALUES (?, ?, ?)", (key, token, command.number))
        return Result(Code.OK, self._meta.revision)

    def return_delegation(self, _context: CommandContext, command: ReturnDelegation) -> Result:
        key, locks = file_lock_key(command.path, command.inode), command.locks
        check_path(command.path, self._meta.rules)
        check_range("number of locks", len(locks or ()), 0, self._meta.rules.delegated_locks_max)
        for lock in locks or ():
            _check_owner_and_range(lock.owner, lock.start, lock.stop)
        if len({(lock.owner, lock.start) for lock in locks or ()}) != len(locks or ()):
            raise Rejected(
                Code.INVALID, "cannot return the lock delegation: two locks have the same owner and start offset"
            )
        token = self._leases.check(command.lease).token
        found = find_delegation(self._db, [key], self._meta.clock_ms)
        if found is not None and (found.token, found.number) == (token, command.number):
            self._db.execute("DELETE FROM delegation WHERE path = ?", (key,))
            if locks is not None:
                self._db.execute("DELETE FROM lock WHERE path = ? AND token = ?", (key, token))
                rows = [(key, lock.start, lock.stop, lock.is_write, token, lock.owner) for lock in locks]
                self._db.executemany(_INSERT, rows)
        return Result(Code.OK, self._meta.revision)

    def _conflict_error(self, context: CommandContext, lock: FileLock, path: str) -> Rejected:
        holder = self._leases.describe_holder(context, lock.token)
        return Rejected(Code.LEASE_HELD, f"{holder} has locked bytes {lock.start} to {lock.stop} of {path}")

    def _delete_rows_of_ended_leases(self, table: str) -> None:
        self._db.execute(
            f"DELETE FROM {table} WHERE token NOT IN (SELECT token FROM lease WHERE expires_at_ms > ?)",
            (self._meta.clock_ms,),
        )

    def _insert_lock(self, command: SetFileLock, token: int, start: int, stop: int, *, is_write: bool) -> None:
        if start < stop:
            key = file_lock_key(command.path, command.inode)
            self._db.execute(_INSERT, (key, start, stop, is_write, token, command.owner))

    def _validate_lock_request(self, command: SetFileLock) -> None:
        check_path(command.path, self._meta.rules)
        _check_owner_and_range(command.owner, command.start, command.stop)
        if command.kind not in _KINDS:
            raise Rejected(Code.INVALID, f"kind {command.kind!r} is not read, write or none")
        if command.kind != "none" and (count := self._count_locks()) >= self._meta.rules.leases_max:
            raise Rejected(Code.INVALID, f"the limit on locks has been reached ({count} are held): release some")

    def _count_locks(self) -> int:
        """Return the number of locks that count towards the limit. In older formats, the locks of ended leases count
        until a successful ``SetFileLock`` deletes their rows."""
        if self._meta.format < Since.LIMIT_IGNORES_ENDED_LOCKS:
            return int(self._db.execute("SELECT count(*) FROM lock").fetchone()[0])
        query = "SELECT count(*) FROM lock JOIN lease USING (token) WHERE expires_at_ms > ?"
        return int(self._db.execute(query, (self._meta.clock_ms,)).fetchone()[0])


def _check_owner_and_range(owner: int, start: int, stop: int) -> None:
    check_range("start", start, 0, INTEGER_MAX)
    check_range("stop", stop, start + 1, INTEGER_MAX)
    check_range("owner", owner, 0, INTEGER_MAX)


def _overlaps(lock: FileLock, command: SetFileLock) -> bool:
    return lock.start < command.stop and command.start < lock.stop
