"""Users, their access policies, and changes to service accounts (docs/design/security.md).

A user is a row of the ``token`` table with the names of policies. ``tokens`` derives its grants on each lookup, so a
change to a policy writes one row however many keys it affects. Neither users nor policies have an expiry or a rate
limit, so only an unrestricted administrator may change them.
"""

import sqlite3
from collections.abc import Sequence

import msgspec
from msgspec.structs import replace

from raftfs.common import paths
from raftfs.server.state.access.access_policies import find_access_policy, store_access_policy
from raftfs.server.state.access.dependents import check_account_details, encode_details, encode_restriction
from raftfs.server.state.access.lineage import LineageGuard, store_lineage
from raftfs.server.state.access.link_endings import end_links_of_tokens
from raftfs.server.state.access.tokens import (
    check_grants,
    check_name,
    check_token_capacity,
    delete_obsolete_tokens,
    find_token,
    token_has_role,
    validate_token_create,
)
from raftfs.server.state.commands import (
    AccessPolicy,
    AccountDetails,
    ChosenSecret,
    Code,
    DeleteAccessPolicy,
    Result,
    SetAccessPolicy,
    SetUser,
    Token,
    TokenCreate,
    UpdateServiceAccount,
)
from raftfs.server.state.context import CommandContext
from raftfs.server.state.guards import Handler
from raftfs.server.state.rejections import Rejected, check_range
from raftfs.server.state.rules import Rules
from raftfs.server.state.storage.schema import StateMeta


def encode_access_policy_names(names: Sequence[str] | None) -> str | None:
    return None if names is None else " ".join(names)


def check_access_policy_names(names: Sequence[str], rules: Rules) -> None:
    check_range("the number of policies of a user", len(names), 0, rules.user_policies_max)
    for name in names:
        check_name("policy", name, rules)


def check_new_secret(db: sqlite3.Connection, name: str, secret: ChosenSecret, rules: Rules) -> None:
    validate_token_create(TokenCreate(name, [], secret.digest, s3_secret=secret.text, is_secret_chosen=True), rules)
    other = find_token(db, digest=secret.digest)
    if other is not None and other.name != name:
        raise Rejected(Code.ALREADY_EXISTS, "this secret is already in use")


def store_secret(db: sqlite3.Connection, token: int, secret: ChosenSecret) -> None:
    """Replace a key's secret. It keeps its id, and therefore its dependent keys and all that it owns."""
    db.execute("UPDATE token SET digest = ? WHERE id = ?", (secret.digest, token))
    db.execute("REPLACE INTO s3_key VALUES (?, ?)", (token, secret.text))


class UserCommandHandler:
    """Applies the commands for policies, users and service accounts, which do not change the tree's revision."""

    def __init__(self, db: sqlite3.Connection, meta: StateMeta, lineage: LineageGuard) -> None:
        self._db = db
        self._meta = meta
        self._lineage = lineage

    def handlers(self) -> dict[type, Handler]:
        return {
            SetAccessPolicy: self._set_policy,
            DeleteAccessPolicy: self._delete_policy,
            SetUser: self._set_user,
            UpdateServiceAccount: self._update_service_account,
        }

    # Policies

    def _set_policy(self, context: CommandContext, command: SetAccessPolicy) -> Result:
        self._lineage.require_unrestricted(context, "change policies")
        is_new = find_access_policy(self._db, command.policy.name) is None
        self._check_policy(command.policy)
        self._check_policy_capacity(int(is_new))
        store_access_policy(self._db, command.policy)
        return Result(Code.CREATED if is_new else Code.OK, self._meta.revision)

    def _delete_policy(self, context: CommandContext, command: DeleteAccessPolicy) -> Result:
        """A policy in use stays, or a later one with its name would apply to its users without being attached."""
        self._lineage.require_unrestricted(context, "change policies")
        if find_access_policy(self._db, command.name) is None:
            raise Rejected(Code.NOT_FOUND, f"there is no policy {command.name!r}")
        (user,) = self._db.execute(
            "SELECT min(+name) FROM token WHERE kind IS NULL AND instr(' ' || policies || ' ', ?)",
            (f" {command.name} ",),
        ).fetchone()
        if user is not None:
            raise Rejected(Code.IN_USE, f"policy {command.name!r} is attached to the user {user}: detach it first")
        self._db.execute("DELETE FROM access_policy WHERE name = ?", (command.name,))
        return Result(Code.OK, self._meta.revision)

    def _check_policy(self, policy: AccessPolicy) -> None:
        rules = self._meta.rules
        check_name("policy", policy.name, rules)
        check_grants("policy", policy.grants, rules, is_policy=True)
        check_grants("policy", policy.denials, rules, is_policy=True)
        check_range("the length of a policy", len(policy.document.encode()), 1, rules.policy_bytes_max)

    def _check_policy_capacity(self, added: int) -> None:
        limit = self._meta.rules.access_policies_max
        if added and self._db.execute("SELECT count(*) FROM access_policy").fetchone()[0] + added > limit:
            raise Rejected(Code.INVALID, f"the limit of {limit} policies has been reached: delete some")

    # Users

    def _set_user(self, context: CommandContext, command: SetUser) -> Result:
        self._lineage.require_unrestricted(context, "change users")
        user = self._find_user(command)
        names = self._resulting_policy_names(command, user)
        missing = self._find_missing_policies(names, command.built_in)
        secret = command.secret
        if user is not None and secret is not None and secret.digest == user.digest:
            secret = None
        if secret is not None:
            self._set_user_secret(context, command.name, user, secret)
        for policy in missing:
            store_access_policy(self._db, policy)
        self._db.execute(
            "UPDATE token SET policies = ? WHERE name = ?", (encode_access_policy_names(names), command.name)
        )
        self._store_status(command.name, command.is_enabled)
        return Result(Code.CREATED if user is None else Code.OK, self._meta.revision)

    def _find_user(self, command: SetUser) -> Token | None:
        """Return None if the command creates the user."""
        found = self._find_unexpired(command.name)
        if found is not None and found.policies is not None:
            return found
        if command.secret is None:
            raise Rejected(Code.NOT_FOUND, f"there is no user {command.name!r}")
        if found is not None:
            raise Rejected(Code.ALREADY_EXISTS, f"a token or key that is not a user has the name {command.name!r}")
        return None

    def _resulting_policy_names(self, command: SetUser, user: Token | None) -> list[str]:
        rules = self._meta.rules
        for given in (command.policies or [], command.attach, command.detach):
            check_access_policy_names(given, rules)
        names = command.policies
        if names is None and user is not None:
            names = user.policies
        resulting = sorted({*(names or ()), *command.attach} - {*command.detach})
        check_access_policy_names(resulting, rules)
        return resulting

    def _find_missing_policies(self, names: Sequence[str], built_in: Sequence[AccessPolicy]) -> list[AccessPolicy]:
        """Return the built-in policies that are used for the first time. Reject the command for any unknown name."""
        available = {policy.name: policy for policy in built_in}
        missing = []
        for name in names:
            if find_access_policy(self._db, name) is not None:
                continue
            if name not in available:
                raise Rejected(Code.NOT_FOUND, f"there is no policy {name!r}")
            self._check_policy(available[name])
            missing.append(available[name])
        self._check_policy_capacity(len(missing))
        return missing

    def _set_user_secret(self, context: CommandContext, name: str, user: Token | None, secret: ChosenSecret) -> None:
        """Whoever chooses a secret can use the key, and so becomes its creator."""
        check_new_secret(self._db, name, secret, self._meta.rules)
        lineage = self._lineage.for_new_credential(context, [paths.ROOT])
        token = self._insert_user(name, secret) if user is None else user.id
        store_secret(self._db, token, secret)
        store_lineage(self._db, "token", name, lineage)

    def _insert_user(self, name: str, secret: ChosenSecret) -> int:
        now_ms = self._meta.clock_ms
        check_token_capacity(self._db, self._meta)
        delete_obsolete_tokens(self._db, self._meta, name, secret.digest)
        token = self._db.execute(
            "INSERT INTO token (name, grants, created_ms, requests_per_s) VALUES (?, ?, ?, 0)",
            (name, msgspec.msgpack.encode([]), now_ms),
        ).lastrowid
        assert token is not None
        return token

    # Service accounts

    def _update_service_account(self, context: CommandContext, command: UpdateServiceAccount) -> Result:
        rules = self._meta.rules
        account = self._find_account_to_change(context, command.name)
        details = _changed_details(account.details or AccountDetails(), command)
        restriction = account.restriction if command.policy is None else command.restriction
        check_account_details(details, restriction, rules)
        check_grants("key", restriction or [], rules, is_policy=True)
        if command.secret is not None and command.secret.digest != account.digest:
            check_new_secret(self._db, account.name, command.secret, rules)
            parent = find_token(self._db, name=account.parent_name)
            lineage = self._lineage.for_new_credential(context, [paths.ROOT], parent)
            store_secret(self._db, account.id, command.secret)
            store_lineage(self._db, "token", account.name, lineage)
        self._db.execute(
            "UPDATE token SET restriction = ?, details = ? WHERE id = ?",
            (encode_restriction(restriction), encode_details(details), account.id),
        )
        self._store_status(account.name, command.is_enabled)
        return Result(Code.OK, self._meta.revision)

    def _find_account_to_change(self, context: CommandContext, name: str) -> Token:
        """The parent has every permission that the account can get. Anyone else could gain some through its secret."""
        found = self._find_unexpired(name)
        if found is not None and found.is_service_account:
            if found.parent == context.token:
                return found
            if token_has_role(self._db, context.token, "admin", paths.ROOT):
                self._lineage.require_unrestricted(context, "change the service accounts of others")
                return found
        raise Rejected(Code.NOT_FOUND, f"there is no service account {name!r} that you can change")

    def _store_status(self, name: str, is_enabled: bool | None) -> None:
        if is_enabled is not None:
            self._db.execute("UPDATE token SET is_disabled = ? WHERE name = ?", (None if is_enabled else 1, name))
        if is_enabled is False:
            end_links_of_tokens(self._db, "name = ?", (name,))

    def _find_unexpired(self, name: str) -> Token | None:
        found = find_token(self._db, name=name)
        if found is None or (found.expires_at_ms is not None and found.expires_at_ms <= self._meta.clock_ms):
            return None
        return found


def _changed_details(details: AccountDetails, command: UpdateServiceAccount) -> AccountDetails:
    given = {"policy": command.policy, "label": command.label, "description": command.description}
    return replace(details, **{name: value for name, value in given.items() if value is not None})
