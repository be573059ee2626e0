"""Dependent keys: S3 keys that have no more than the current grants of their parent, and that end with it.

They are rows of the ``token`` table whose grants and validity ``tokens`` derives on each lookup. A permanent one counts
as an ordinary token, and is deleted with its parent. Temporary ones can be too many for that: they have a limit of
their own, and are deleted in small steps when other keys are created.
"""

import sqlite3

import msgspec

from raftfs.common import paths
from raftfs.server.state.access.lineage import Bounds, LineageGuard, store_lineage
from raftfs.server.state.access.tokens import (
    check_grants,
    check_token_capacity,
    delete_obsolete_tokens,
    delete_tokens_by_id,
    find_token,
    load_token,
    token_has_role,
    validate_token_create,
)
from raftfs.server.state.commands import AccountDetails, Code, CreateDependentKey, Grant, Result, Token, TokenCreate
from raftfs.server.state.context import CommandContext
from raftfs.server.state.rejections import Rejected, check_range
from raftfs.server.state.rules import Rules
from raftfs.server.state.storage.schema import StateMeta


def encode_restriction(restriction: list[Grant] | None) -> bytes | None:
    return None if restriction is None else msgspec.msgpack.encode(restriction)


def encode_details(details: AccountDetails | None) -> bytes | None:
    return None if details is None else msgspec.msgpack.encode(details)


def check_account_details(details: AccountDetails | None, restriction: list[Grant] | None, rules: Rules) -> None:
    if details is None:
        return
    if details.policy and restriction is None:
        raise Rejected(Code.INVALID, "the policy of a service account needs a restriction that enforces it")
    check_range("the length of a policy", len(details.policy.encode()), 0, rules.policy_bytes_max)
    for text in (details.label, details.description):
        check_range("the length of a label or description", len(text.encode()), 0, rules.account_text_bytes_max)


def check_parent(parent: Token, *, is_temporary: bool) -> None:
    if parent.parent:
        raise Rejected(Code.FORBIDDEN, "a temporary key or service account cannot have keys of its own")
    if parent.is_session:
        raise Rejected(Code.FORBIDDEN, "a session cannot have keys of its own: create a personal key")
    if parent.person is not None and not is_temporary:
        raise Rejected(Code.FORBIDDEN, "a personal key can only have temporary keys")


def check_dependents_limit(db: sqlite3.Connection, meta: StateMeta, parent: Token, name: str) -> None:
    """Reject the command unless the parent can have a permanent key with this name."""
    (count,) = db.execute(
        "SELECT count(*) FROM token WHERE parent = ? AND kind IS NULL AND name != ? AND coalesce(expires_at_ms > ?, 1)",
        (parent.id, name, meta.clock_ms),
    ).fetchone()
    limit = meta.rules.dependent_keys_per_parent_max
    if count >= limit:
        raise Rejected(Code.INVALID, f"{parent.name} has reached the limit of {limit} dependent keys: revoke some")


class DependentKeyHandler:
    """Applies ``CreateDependentKey``, which does not change the tree's revision."""

    def __init__(self, db: sqlite3.Connection, meta: StateMeta, lineage: LineageGuard) -> None:
        self._db = db
        self._meta = meta
        self._lineage = lineage

    def create(self, context: CommandContext, command: CreateDependentKey) -> Result:
        self._validate(command)
        parent = self._find_parent(context, command)
        if self._is_repeated(command, parent):
            return Result(Code.OK, self._meta.revision)
        lifetime_ms, requests_per_s = self._capped_limits(context, command, parent)
        lineage = self._lineage.for_new_credential(context, [grant.prefix for grant in parent.grants], parent)
        if command.is_temporary:
            self._free_temporary_capacity_or_reject(parent)
        else:
            check_dependents_limit(self._db, self._meta, parent, command.name)
            check_token_capacity(self._db, self._meta)
        delete_obsolete_tokens(self._db, self._meta, command.name, command.digest)
        now_ms = self._meta.clock_ms
        self._db.execute(
            "INSERT INTO token (name, grants, digest, created_ms, expires_at_ms, requests_per_s, kind, parent,"
            " restriction, details) VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?, ?)",
            (
                command.name,
                msgspec.msgpack.encode([]),
                command.digest,
                now_ms,
                None if lifetime_ms is None else now_ms + lifetime_ms,
                requests_per_s,
                "temporary" if command.is_temporary else None,
                parent.id,
                encode_restriction(command.restriction),
                encode_details(command.details),
            ),
        )
        self._db.execute("INSERT INTO s3_key VALUES (last_insert_rowid(), ?)", (command.s3_secret,))
        store_lineage(self._db, "token", command.name, lineage)
        return Result(Code.CREATED, self._meta.revision)

    def _validate(self, command: CreateDependentKey) -> None:
        rules = self._meta.rules
        key = TokenCreate(
            command.name,
            [],
            command.digest,
            command.expires_ms,
            s3_secret=command.s3_secret,
            is_secret_chosen=not command.is_temporary,
        )
        validate_token_create(key, rules)
        check_grants("key", command.restriction or [], rules, is_policy=True)
        check_account_details(command.details, command.restriction, rules)
        if command.is_temporary:
            longest_ms = rules.temporary_key_s_max * 1000
            check_range("the lifetime of a temporary key in ms", command.expires_ms or 0, 1, longest_ms)

    def _find_parent(self, context: CommandContext, command: CreateDependentKey) -> Token:
        parent = load_token(self._db, context.token)
        if command.parent and (parent is None or parent.name != command.parent):
            # Not an administrator of the parent's paths, which can grow.
            if command.is_temporary or not token_has_role(self._db, context.token, "admin", paths.ROOT):
                raise Rejected(Code.FORBIDDEN, "a key for another token requires admin:/, and cannot be temporary")
            parent = find_token(self._db, name=command.parent)
            if parent is None or self._has_expired(parent):
                raise Rejected(Code.NOT_FOUND, f"there is no token {command.parent!r}")
        if parent is None:
            raise Rejected(Code.INVALID, "the caller has no stored token: name the parent of the key")
        check_parent(parent, is_temporary=command.is_temporary)
        return parent

    def _is_repeated(self, command: CreateDependentKey, parent: Token) -> bool:
        """Return True if the key exists already. Reject the command if another token has its name or digest."""
        wanted = (command.name, command.digest, parent.id, command.restriction, command.is_temporary)
        for found in (find_token(self._db, name=command.name), find_token(self._db, digest=command.digest)):
            if found is None or self._has_expired(found):
                continue
            stored = (found.name, found.digest, found.parent, found.restriction, found.is_temporary)
            if stored == wanted and found.details == command.details and not found.is_disabled:
                return True
            what = f"the name {command.name!r}" if found.name == command.name else "this secret"
            raise Rejected(Code.ALREADY_EXISTS, f"{what} is already in use")
        return False

    def _capped_limits(
        self, context: CommandContext, command: CreateDependentKey, parent: Token
    ) -> tuple[int | None, int]:
        """Return the key's lifetime and rate limit, within those of its parent and of another creator."""
        now_ms = self._meta.clock_ms
        lifetime_ms = Bounds(parent.expires_at_ms).cap_lifetime_ms(command.expires_ms, now_ms)
        if parent.id == context.token:
            return lifetime_ms, parent.requests_per_s
        bounds = self._lineage.caller_bounds(context)
        return bounds.cap_lifetime_ms(lifetime_ms, now_ms), bounds.cap_rate(parent.requests_per_s)

    def _free_temporary_capacity_or_reject(self, parent: Token) -> None:
        """A parent gets another key only while it has fewer than remain free. No valid key is ever evicted."""
        rules = self._meta.rules
        total, held = self._db.execute(
            "SELECT count(*), count(*) FILTER (WHERE parent = ?) FROM token INDEXED BY temporary_by_expiry"
            " WHERE kind = 'temporary' AND expires_at_ms > ?",
            (parent.id, self._meta.clock_ms),
        ).fetchone()
        if held < rules.temporary_keys_max - total:
            return
        orphans = self._db.execute(
            "SELECT id FROM token INDEXED BY temporary_by_expiry WHERE kind = 'temporary' AND expires_at_ms > ?"
            " AND parent NOT IN (SELECT id FROM token) ORDER BY expires_at_ms, parent, id LIMIT ?",
            (self._meta.clock_ms, rules.tokens_pruned_max),
        ).fetchall()
        if not orphans:
            raise Rejected(
                Code.INVALID,
                f"{parent.name} has {held} temporary keys, and the rest of the cluster's limit is used or reserved "
                "for other tokens: reuse keys, or request shorter lifetimes",
            )
        delete_tokens_by_id(self._db, [token for (token,) in orphans])

    def _has_expired(self, token: Token) -> bool:
        return token.expires_at_ms is not None and token.expires_at_ms <= self._meta.clock_ms
