"""File locks and delegations."""

from raftfs.server.state.commands import (
    Delegation,
    FileLock,
)
from raftfs.server.state.lease_claims import Claim
from raftfs.server.state.locking.delegations import find_delegation, list_delegations
from raftfs.server.state.locking.file_lock_keys import conflicting_file_lock_keys
from raftfs.server.state.locking.file_locks import list_file_locks
from raftfs.server.state.reads.connection import ReadConnection


def read_file_locks(db: ReadConnection, path: str, now_ms: int, inode: int | None = None) -> list[FileLock]:
    """Return a file's locks whose leases are held at ``now_ms``, sorted by offset. ``inode`` is as in
    SetFileLock."""
    return list_file_locks(db, conflicting_file_lock_keys(db, db.data_format(), path, inode), now_ms)


def read_delegation(db: ReadConnection, path: str, now_ms: int, inode: int | None = None) -> Delegation | None:
    """Return the delegation that is in effect for a file at ``now_ms``, if any."""
    return find_delegation(db, conflicting_file_lock_keys(db, db.data_format(), path, inode), now_ms)


def read_delegations(db: ReadConnection, lease: Claim, now_ms: int) -> list[Delegation]:
    """Return the delegations that a lease has at ``now_ms``, sorted by path."""
    return list_delegations(db, lease.name, lease.token, now_ms)
