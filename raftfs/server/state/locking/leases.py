"""Leases: time-limited locks with a fencing token, each held by one client at a time.

Each acquisition yields a fencing token greater than all earlier ones (Kleppmann, "How to do distributed locking",
2016). A command that names a lease is applied only if it carries the current holder's token and the lease has not
expired by the state's clock. A client that was suspended and has unknowingly lost its lease thus cannot change
anything. An expired lease cannot be renewed, even if no other client has acquired it since.
"""

import sqlite3
from typing import Final

from raftfs.common import paths
from raftfs.server.state.access.tokens import token_has_role
from raftfs.server.state.commands import Code, LeaseAcquire, LeaseRelease, LeaseRenew, Result
from raftfs.server.state.context import CommandContext
from raftfs.server.state.lease_claims import Claim, Lease
from raftfs.server.state.rejections import Rejected, check_path, check_range
from raftfs.server.state.rules import Rules
from raftfs.server.state.storage.schema import StateMeta

REDACTED_HOLDER: Final = "another client"
"""Shown instead of a lease's holder to callers that may not read the lease's name."""

_COLUMNS: Final = "name, token, holder, acquired_ms, expires_at_ms"


def find_lease(db: sqlite3.Connection, name: str, now_ms: int) -> Lease | None:
    """Return the lease ``name``; None if it is not held at ``now_ms``."""
    row = db.execute(f"SELECT {_COLUMNS} FROM lease WHERE name = ? AND expires_at_ms > ?", (name, now_ms)).fetchone()
    return None if row is None else Lease(*row)


def list_leases(db: sqlite3.Connection, now_ms: int) -> list[Lease]:
    """Return the leases that are held at ``now_ms``, sorted by name."""
    rows = db.execute(f"SELECT {_COLUMNS} FROM lease WHERE expires_at_ms > ? ORDER BY name", (now_ms,))
    return [Lease(*row) for row in rows]


def describe_held_lease(lease: Lease, now_ms: int) -> str:
    left_s = (lease.expires_at_ms - now_ms) / 1000
    return f"{lease.holder} holds the lease {lease.name}, which expires in {left_s:.1f} s unless it is renewed"


class Leases:
    """Applies the lease commands, which do not change the tree's revision."""

    def __init__(self, db: sqlite3.Connection, meta: StateMeta) -> None:
        self._db = db
        self._meta = meta

    def extend_unexpired_leases(self, ms: int) -> None:
        self._db.execute(
            "UPDATE lease SET expires_at_ms = expires_at_ms + ? WHERE expires_at_ms > ?", (ms, self._meta.clock_ms)
        )

    def check(self, claim: Claim) -> Lease:
        """Return the claimed lease, or reject the command if its client no longer holds the lease."""
        found = find_lease(self._db, claim.name, self._meta.clock_ms)
        if found is None or found.token != claim.token:
            now = (
                "nobody holds it now"
                if found is None
                else f"{found.holder} holds it now, with fencing token {found.token}"
            )
            raise Rejected(
                Code.LEASE_LOST,
                f"lease {claim.name} with fencing token {claim.token} has expired or was released; {now}",
            )
        return found

    def describe_holder(self, context: CommandContext, token: int) -> str:
        """Return the holder of the lease with this fencing token, redacted if the caller may not see it."""
        name, holder = self._db.execute("SELECT name, holder FROM lease WHERE token = ?", (token,)).fetchone()
        return str(holder) if token_has_role(self._db, context.token, "reader", name) else REDACTED_HOLDER

    def acquire(self, _context: CommandContext, command: LeaseAcquire) -> Result:
        now_ms, rules = self._meta.clock_ms, self._meta.rules
        _validate_acquire(command, rules)
        present = find_lease(self._db, command.name, now_ms)
        if present is not None:
            raise Rejected(Code.LEASE_HELD, describe_held_lease(present, now_ms))
        (count,) = self._db.execute("SELECT count(*) FROM lease WHERE expires_at_ms > ?", (now_ms,)).fetchone()
        if count >= rules.leases_max:
            raise Rejected(Code.INVALID, f"the limit of {rules.leases_max} leases has been reached: release some")
        self._db.execute("DELETE FROM lease WHERE expires_at_ms <= ?", (now_ms,))
        self._db.execute(
            "INSERT INTO lease (name, holder, acquired_ms, expires_at_ms) VALUES (?, ?, ?, ?)",
            (command.name, command.holder, now_ms, now_ms + command.ttl_ms),
        )
        taken = find_lease(self._db, command.name, now_ms)
        return Result(Code.CREATED, self._meta.revision, lease=taken)

    def renew(self, _context: CommandContext, command: LeaseRenew) -> Result:
        _check_ttl(command.ttl_ms, self._meta.rules)
        present = self.check(Claim(command.name, command.token))
        expiry_ms = self._meta.clock_ms + command.ttl_ms
        self._db.execute("UPDATE lease SET expires_at_ms = ? WHERE token = ?", (expiry_ms, present.token))
        return Result(Code.OK, self._meta.revision, lease=find_lease(self._db, command.name, self._meta.clock_ms))

    def release(self, _context: CommandContext, command: LeaseRelease) -> Result:
        if command.token is not None:
            self.check(Claim(command.name, command.token))
        elif find_lease(self._db, command.name, self._meta.clock_ms) is None:
            raise Rejected(Code.NOT_FOUND, f"there is no lease {command.name}")
        self._db.execute("DELETE FROM lease WHERE name = ?", (command.name,))
        return Result(Code.OK, self._meta.revision)


def _validate_acquire(command: LeaseAcquire, rules: Rules) -> None:
    check_path(command.name, rules)
    if command.name == paths.ROOT:
        raise Rejected(Code.INVALID, "a lease needs a name")
    _check_ttl(command.ttl_ms, rules)
    size = len(command.holder.encode())
    if not 0 < size <= rules.lease_holder_bytes_max or rules.control.search(command.holder):
        raise Rejected(
            Code.INVALID,
            f"the name of a lease holder must be 1 to {rules.lease_holder_bytes_max} bytes long, without control "
            "characters",
        )


def _check_ttl(ttl_ms: int, rules: Rules) -> None:
    check_range("ttl_ms", ttl_ms, rules.lease_ms_min, rules.lease_ms_max)
