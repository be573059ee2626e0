"""Ownership: which token created each lease, share, token, quota and snapshot, and the rules that depend on it.

- Changing or releasing the locks of another token's lease requires write permission on the locked files. Changing or
  deleting another token's snapshot requires the admin role for the whole tree.
- Cluster-wide limits are shared fairly: an *account* gets another lease, lock, share, token, quota or snapshot only
  while it has fewer than remain free, so it gets at most half of a limit. An account is a token together with the
  tokens that it created as the administrator of a subtree, and its dependent keys. All sessions and keys of a person
  are one account.
- A personal key creates no tokens or bindings, through which its holder could keep access after it has expired.

Objects created before format 5 have no owner, except shares, whose owners are found by name at the format switch.
"""

import sqlite3
from collections.abc import Callable
from functools import partial
from typing import Any, Final

from msgspec.structs import replace

from raftfs.common import paths, permissions
from raftfs.compatibility.formats import Since
from raftfs.server.state.access.descendants import load_caller_grants, revoke_descendants
from raftfs.server.state.access.shares import find_share
from raftfs.server.state.access.tokens import (
    EXPORTED_TOKENS,
    find_token,
    load_token,
    load_token_grants,
    may_revoke_as_owner,
    person_account,
    token_has_role,
)
from raftfs.server.state.commands import (
    Code,
    CreateDependentKey,
    Delegate,
    LeaseAcquire,
    LeaseRelease,
    LeaseRenew,
    Owner,
    Result,
    ReturnDelegation,
    SetBinding,
    SetBucketPolicy,
    SetFileLock,
    SetQuota,
    ShareCreate,
    SnapshotCreate,
    SnapshotDelete,
    TokenCreate,
    TokenRevoke,
)
from raftfs.server.state.context import CommandContext
from raftfs.server.state.guards import Check, Handler
from raftfs.server.state.locking.file_lock_keys import file_lock_key, parse_file_lock_key
from raftfs.server.state.locking.leases import Leases, find_lease
from raftfs.server.state.rejections import Rejected, check_range
from raftfs.server.state.storage.schema import INTEGER_MAX, StateMeta
from raftfs.server.state.tables import namespace
from raftfs.server.state.version_tables.read_holds import READ_HOLD_PREFIX

_LIVE_KEYS_SQL: Final = {
    "lease": "SELECT token AS key FROM lease WHERE expires_at_ms > :now",
    "share": "SELECT id AS key FROM share WHERE coalesce(expires_at_ms > :now, 1)"
    " AND (inode IS NULL OR inode IN (SELECT inode FROM version))",
    "token": "SELECT id AS key FROM token WHERE kind IS NULL AND coalesce(expires_at_ms > :now, 1)",
    "quota": "SELECT inode AS key FROM quota",
    "snapshot": f"SELECT name AS key FROM snapshot WHERE name NOT GLOB '{READ_HOLD_PREFIX}*' AND NOT is_scheduled",
}
"""For each kind of object (also its table name), a query for the keys of the objects that count towards its limit."""
_KEY_COLUMNS: Final = {"lease": "token", "share": "id", "token": "id", "quota": "inode", "snapshot": "name"}
_LIVE_LOCKS_SQL: Final = (
    "SELECT token AS key FROM (SELECT token FROM lock UNION ALL SELECT token FROM delegation)"
    " JOIN lease USING (token) WHERE expires_at_ms > :now"
)


def load_owner(db: sqlite3.Connection, kind: str, key: int | str, now_ms: int) -> Owner | None:
    """Return the owner of an object by name, for another cluster. Sessions and former tokens have no name there."""
    row = db.execute("SELECT token, account FROM owner WHERE kind = ? AND key = ?", (kind, key)).fetchone()
    if row is None:
        return None
    token, account = row
    query = f"SELECT id, name FROM token WHERE id IN (?, ?) AND {EXPORTED_TOKENS} AND coalesce(expires_at_ms > ?, 1)"
    names = dict(db.execute(query, (token, account, now_ms)))
    return Owner(names.get(token, ""), names.get(account, ""), min(account, 0))


def store_imported_owner(db: sqlite3.Connection, kind: str, key: int | str, owner: Owner | None) -> None:
    """If this cluster lacks the owner's token, the object belongs to administrators."""
    if owner is None:
        db.execute("DELETE FROM owner WHERE kind = ? AND key = ?", (kind, key))
        return
    ids = dict(db.execute("SELECT name, id FROM token WHERE name IN (?, ?)", (owner.token, owner.account)))
    _store_owner(db, kind, key, ids.get(owner.token, 0), owner.person_account or ids.get(owner.account, 0))


def _store_owner(db: sqlite3.Connection, kind: str, key: int | str, token: int, account: int) -> None:
    """Record the owner of a new object, and delete the stale owner rows of this kind."""
    db.execute("REPLACE INTO owner VALUES (?, ?, ?, ?)", (kind, key, token, account))
    db.execute(f"DELETE FROM owner WHERE kind = ? AND key NOT IN (SELECT {_KEY_COLUMNS[kind]} FROM {kind})", (kind,))


class OwnershipGuard:
    """Checks commands against the owners of the objects that they change, and records the owners of new objects."""

    def __init__(self, db: sqlite3.Connection, meta: StateMeta, leases: Leases) -> None:
        self._db, self._meta, self._leases = db, meta, leases

    def checks(self) -> dict[type, Check]:
        guards: dict[type, Callable[[CommandContext, Any, Handler], Result]] = {
            LeaseAcquire: self._guard_lease_acquire,
            LeaseRenew: self._guard_lease_change,
            LeaseRelease: self._guard_lease_change,
            SetFileLock: self._guard_lock_set,
            Delegate: self._guard_delegate,
            ReturnDelegation: self._guard_delegation_return,
            ShareCreate: self._guard_share_create,
            TokenCreate: self._guard_token_create,
            TokenRevoke: self._guard_token_revoke,
            SetQuota: self._guard_quota_set,
            SnapshotCreate: self._guard_snapshot_change,
            SnapshotDelete: self._guard_snapshot_change,
            SetBucketPolicy: self._guard_share_create,
            SetBinding: self._guard_binding_set,
            CreateDependentKey: self._guard_dependent_key_create,
        }
        return {kind: partial(self._apply_with_guard, guard) for kind, guard in guards.items()}

    def _apply_with_guard(
        self,
        guard: Callable[[CommandContext, Any, Handler], Result],
        handler: Handler,
        context: CommandContext,
        command: object,
    ) -> Result:
        return guard(context, command, handler) if self._meta.format >= Since.OWNERS else handler(context, command)

    # Leases and locks

    def _guard_lease_acquire(self, context: CommandContext, command: LeaseAcquire, handler: Handler) -> Result:
        # In every guard, the checks precede the handler, and only recording the owner follows it.
        if self._is_caller_limited(context) and find_lease(self._db, command.name, self._meta.clock_ms) is None:
            self._enforce_fair_share(context, "lease", self._meta.rules.leases_max)
        result = handler(context, command)
        assert result.lease is not None, "the handler returns the new lease"
        self._record_owner(context, "lease", result.lease.token)
        return result

    def _guard_lease_change(
        self, context: CommandContext, command: LeaseRenew | LeaseRelease, handler: Handler
    ) -> Result:
        """Renew or release a lease if the caller may change its locks, which end with it. A renewal is checked too,
        because it can shorten the lease."""
        found = find_lease(self._db, command.name, self._meta.clock_ms)
        if found is not None and command.token in (None, found.token):
            self._check_lock_access(context, found.token)
        return handler(context, command)

    def _guard_lock_set(self, context: CommandContext, command: SetFileLock, handler: Handler) -> Result:
        self._check_file_lock_access(context, command)
        for number in (command.owner, command.start, command.stop):
            check_range("owner, start or stop of a lock", number, 0, INTEGER_MAX)
        if self._is_caller_limited(context) and (command.kind != "none" or self._unlock_splits_a_lock(command)):
            self._enforce_fair_share(context, "lock", self._meta.rules.leases_max, command.lease.token)
        return handler(context, command)

    def _guard_delegate(self, context: CommandContext, command: Delegate, handler: Handler) -> Result:
        self._check_file_lock_access(context, command)
        if self._is_caller_limited(context):
            self._enforce_fair_share(context, "lock", self._meta.rules.leases_max, command.lease.token)
        return handler(context, command)

    def _guard_delegation_return(self, context: CommandContext, command: ReturnDelegation, handler: Handler) -> Result:
        """Return a delegation if the caller may change the file's locks. The locks that it reports were already granted
        locally, so they may exceed the caller's fair share by a quarter of the limit on locks."""
        self._check_file_lock_access(context, command)
        if command.locks and self._is_caller_limited(context):
            limit = self._meta.rules.leases_max
            self._enforce_fair_share(context, "lock", limit + limit // 2 - len(command.locks), command.lease.token)
        return handler(context, command)

    def _check_file_lock_access(
        self, context: CommandContext, command: SetFileLock | Delegate | ReturnDelegation
    ) -> None:
        lease = self._leases.check(command.lease)
        self._check_lock_access(context, lease.token, file_lock_key(command.path, command.inode))

    def _check_lock_access(self, context: CommandContext, lease: int, key: str | None = None) -> None:
        """Reject the command unless the caller owns the lease or may write to all files that the lease has locked. With
        ``key`` (see ``file_lock_keys``), check only that file."""
        owner = self._find_owner_token("lease", lease)
        if not context.token or owner == context.token or self._is_session_of_owner(context, "lease", lease):
            return
        # A lease without an owner may be the caller's, so only its write locks are protected.
        rows = self._db.execute(
            "SELECT path FROM lock WHERE token = :lease AND (is_write OR :owned) AND coalesce(path = :key, 1)"
            " UNION SELECT path FROM delegation WHERE token = :lease AND :key IS NULL",
            {"lease": lease, "owned": owner is not None, "key": key},
        ).fetchall()
        keys = [key] if key is not None and owner is not None else [each for (each,) in rows]
        needed = {parse_file_lock_key(each)[0] for each in keys}
        if "" in needed:  # the path of an inode is not stored: it may be anywhere in the owner's scope
            needed.remove("")
            if owner is not None:
                needed |= {grant.prefix for grant in load_token_grants(self._db, owner)} if owner else {paths.ROOT}
        grants = load_token_grants(self._db, context.token)
        if not all(permissions.allows(grants, "writer", path) for path in needed):
            raise Rejected(
                Code.FORBIDDEN,
                "another client acquired this lease: changing its locks requires the writer role for all files that "
                "it may have locked",
            )

    def _unlock_splits_a_lock(self, command: SetFileLock) -> bool:
        """Return True if unlocking the range turns one lock into two."""
        found = self._db.execute(
            "SELECT 1 FROM lock WHERE path = ? AND token = ? AND owner = ? AND start < ? AND stop > ?",
            (
                file_lock_key(command.path, command.inode),
                command.lease.token,
                command.owner,
                command.start,
                command.stop,
            ),
        )
        return found.fetchone() is not None

    # Shares, tokens, quotas and snapshots

    def _guard_share_create(
        self, context: CommandContext, command: ShareCreate | SetBucketPolicy, handler: Handler
    ) -> Result:
        """Create a share within the caller's fair share of the limit, and record its owner. The fair share also applies
        to administrators, but not if access control is off, in which case the command names no creator."""
        if isinstance(command, SetBucketPolicy) and command.policy is None:
            return handler(context, command)
        if (context.token or command.creator) and find_share(self._db, name=command.name) is None:
            self._enforce_fair_share(context, "share", self._meta.rules.shares_max)
        result = handler(context, command)
        if result.code is Code.CREATED and (share := find_share(self._db, name=command.name)) is not None:
            self._record_owner(context, "share", share.id)
        return result

    def _guard_token_create(self, context: CommandContext, command: TokenCreate, handler: Handler) -> Result:
        # Replacing a token revokes it, so it needs the same permission.
        if command.replace:
            self._check_revocation(context, command.name)
        return self.create_within_token_share(context, command.name, partial(handler, context, command))

    def _guard_dependent_key_create(
        self, context: CommandContext, command: CreateDependentKey, handler: Handler
    ) -> Result:
        if command.is_temporary:  # these have a limit of their own
            return handler(context, command)
        return self.create_within_token_share(context, command.name, partial(handler, context, command))

    def create_within_token_share(self, context: CommandContext, name: str, create: Callable[[], Result]) -> Result:
        """Create an ordinary token within the caller's fair share of the limit, and record its owner."""
        self._reject_personal_key(context, "tokens")
        is_limited = self._is_caller_limited(context)
        if is_limited and find_token(self._db, name=name) is None:
            self._enforce_fair_share(context, "token", self._meta.rules.tokens_max)
        result = create()
        if is_limited and result.code is Code.CREATED and (token := find_token(self._db, name=name)):
            self._record_owner(context, "token", token.id)
        return result

    def _guard_token_revoke(self, context: CommandContext, command: TokenRevoke, handler: Handler) -> Result:
        found = find_token(self._db, name=command.name)
        if found is None or not may_revoke_as_owner(load_token(self._db, context.token), found):
            self._check_revocation(context, command.name)
        if not command.descendants:
            return handler(context, command)
        grants = load_caller_grants(self._db, context.token)  # the caller may be about to revoke itself
        try:
            result = handler(context, replace(command, shares=True))
        except Rejected:  # the token was revoked earlier
            if not revoke_descendants(self._db, command.name, grants):
                raise
            return Result(Code.OK, self._meta.revision)
        revoke_descendants(self._db, command.name, grants)
        return result

    def _guard_binding_set(self, context: CommandContext, command: SetBinding, handler: Handler) -> Result:
        self._reject_personal_key(context, "bindings")
        return handler(context, command)

    def _reject_personal_key(self, context: CommandContext, what: str) -> None:
        caller = load_token(self._db, context.token)
        if caller is not None and caller.person is not None and not caller.is_session:
            raise Rejected(Code.FORBIDDEN, f"a personal key cannot create {what}: sign in, or use an ordinary token")

    def _check_revocation(self, context: CommandContext, name: str) -> None:
        """Check the permission to revoke a token. The leader cannot: the name may since have passed to another one."""
        if (found := find_token(self._db, name=name)) is not None:
            prefixes = [grant.prefix for grant in found.grants] or [paths.ROOT]
            if not all(token_has_role(self._db, context.token, "admin", prefix) for prefix in prefixes):
                raise Rejected(Code.FORBIDDEN, "revoking a token requires the admin role for all of its paths")

    def _guard_quota_set(self, context: CommandContext, command: SetQuota, handler: Handler) -> Result:
        found = namespace.find(self._db, command.path)
        if found is None or (command.files, command.bytes) == (None, None):
            return handler(context, command)
        is_new = self._db.execute("SELECT 1 FROM quota WHERE inode = ?", (found.inode,)).fetchone() is None
        if is_new and self._is_caller_limited(context):
            self._enforce_fair_share(context, "quota", self._meta.rules.quotas_max)
        result = handler(context, command)
        if is_new:
            self._record_owner(context, "quota", found.inode)
        return result

    def _guard_snapshot_change(
        self, context: CommandContext, command: SnapshotCreate | SnapshotDelete, handler: Handler
    ) -> Result:
        """Create or delete a snapshot, and record the owner of a new one. An administrator may change any snapshot. A
        token that may only read the whole tree (such as a backup job's) may not change other tokens' snapshots."""
        if self._is_caller_limited(context):
            if isinstance(command, SnapshotCreate) and command.locked:
                raise Rejected(Code.FORBIDDEN, "locking a snapshot requires admin:/")
            if self._db.execute("SELECT 1 FROM snapshot WHERE name = ?", (command.name,)).fetchone() is None:
                if isinstance(command, SnapshotCreate):
                    self._enforce_fair_share(context, "snapshot", self._meta.rules.snapshots_max)
            elif self._find_owner_token("snapshot", command.name) not in (
                None,
                context.token,
            ) and not self._is_session_of_owner(context, "snapshot", command.name):
                raise Rejected(
                    Code.FORBIDDEN, f"another client created snapshot {command.name!r}: changing it requires admin:/"
                )
        result = handler(context, command)
        if result.code is Code.CREATED:
            self._record_owner(context, "snapshot", command.name)
        return result

    # The owner table

    def _is_caller_limited(self, context: CommandContext) -> bool:
        return not token_has_role(self._db, context.token, "admin", paths.ROOT)

    def _find_owner_token(self, kind: str, key: int | str) -> int | None:
        row = self._db.execute("SELECT token FROM owner WHERE kind = ? AND key = ?", (kind, key)).fetchone()
        return None if row is None else int(row[0])

    def _owning_account(self, kind: str, key: int | str) -> int | None:
        row = self._db.execute("SELECT account FROM owner WHERE kind = ? AND key = ?", (kind, key)).fetchone()
        return None if row is None else int(row[0])

    def _is_session_of_owner(self, context: CommandContext, kind: str, key: int | str) -> bool:
        """Return True if the caller is a session of the person who created the object, perhaps in an earlier one."""
        caller = load_token(self._db, context.token)
        return (
            caller is not None
            and caller.is_session
            and self._owning_account(kind, key) == self._caller_account(context)
        )

    def _caller_account(self, context: CommandContext) -> int:
        caller = load_token(self._db, context.token)
        if caller is not None and caller.parent:
            caller = load_token(self._db, caller.parent)
        if caller is not None and caller.person is not None:
            return person_account(caller.person)
        token = context.token if caller is None else caller.id
        return self._owning_account("token", token) or token

    def _record_owner(self, context: CommandContext, kind: str, key: int | str) -> None:
        owner = context.token
        if kind == "share" and (caller := load_token(self._db, owner)) is not None and caller.is_temporary:
            owner = caller.parent  # by whose name the share is listed and revoked
        _store_owner(self._db, kind, key, owner, self._caller_account(context))

    def _enforce_fair_share(self, context: CommandContext, kind: str, limit: int, lease: int | None = None) -> None:
        """Reject the command unless the caller's account has fewer objects of this kind than remain free under
        ``limit``. Locks and delegations count against the account of their ``lease``."""
        if 2 * self._count_object_rows(kind) < limit:
            return
        keys, owned, account = (
            (_LIVE_KEYS_SQL[kind], kind, self._caller_account(context))
            if lease is None
            else (_LIVE_LOCKS_SQL, "lease", self._owning_account("lease", lease))
        )
        total, held = self._db.execute(
            f"SELECT count(*), count(*) FILTER (WHERE account IS :account) FROM ({keys}) AS live"
            " LEFT JOIN owner ON kind = :kind AND owner.key = +live.key",
            {"now": self._meta.clock_ms, "kind": owned, "account": account},
        ).fetchone()
        if held and held >= limit - total:
            raise Rejected(
                Code.INVALID,
                f"this token has {held} {kind}s, and the rest of the cluster's limit is reserved for "
                f"other tokens: remove {kind}s that are no longer needed",
            )

    def _count_object_rows(self, kind: str) -> int:
        """Return an upper bound on the number of live objects, which is much cheaper than an exact count."""
        tables = ("lock", "delegation") if kind == "lock" else (kind,)
        return sum(self._db.execute(f"SELECT count(*) FROM {table}").fetchone()[0] for table in tables)
