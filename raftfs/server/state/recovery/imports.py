"""Applies the commands that import another cluster's configuration.

They keep the original times, makers and owners, which the ordinary commands take from the clock and the client. Each
replaces the record with the same key. A record that has expired in the meantime is skipped.
"""

import sqlite3

import msgspec

from raftfs.common import paths, permissions
from raftfs.compatibility.formats import Since
from raftfs.server.state.access.access_policies import find_access_policy, grants_of_user
from raftfs.server.state.access.bindings import BindingCommandHandler, encode_binding_numbers, find_binding
from raftfs.server.state.access.dependents import (
    check_account_details,
    check_dependents_limit,
    check_parent,
    encode_details,
    encode_restriction,
)
from raftfs.server.state.access.link_endings import end_links_of_tokens
from raftfs.server.state.access.shares import ShareCommandHandler
from raftfs.server.state.access.tokens import (
    check_grants,
    check_person,
    delete_obsolete_tokens,
    find_s3_secret,
    find_token,
    hand_over,
    has_same_permissions,
    load_token,
    retire_secret,
    validate_token_create,
)
from raftfs.server.state.access.users import (
    check_access_policy_names,
    check_new_secret,
    encode_access_policy_names,
    store_secret,
)
from raftfs.server.state.commands import (
    Binding,
    ChosenSecret,
    Code,
    ImportBinding,
    ImportHistoryPolicy,
    ImportLifecycle,
    ImportQuota,
    ImportShare,
    ImportSnapshot,
    ImportToken,
    Owner,
    Result,
    Share,
    Token,
)
from raftfs.server.state.context import CommandContext
from raftfs.server.state.files.snapshots import Snapshots
from raftfs.server.state.files.tree import FileTree
from raftfs.server.state.guards import Handler
from raftfs.server.state.lifecycle.table import LifecycleTable
from raftfs.server.state.ownership import store_imported_owner
from raftfs.server.state.public_access import is_share_suspended
from raftfs.server.state.rejections import Rejected, check_path, check_range
from raftfs.server.state.storage.schema import INTEGER_MAX
from raftfs.server.state.tables import namespace
from raftfs.server.state.versioning.change_tracker import ChangeTracker


class ConfigurationImporter:
    def __init__(self, tree: FileTree, snapshots: Snapshots, lifecycle: LifecycleTable, tracker: ChangeTracker) -> None:
        self._db: sqlite3.Connection = tree.db
        self._meta = tree.meta
        self._quotas = tree.quotas
        self._snapshots = snapshots
        self._lifecycle = lifecycle
        self._tracker = tracker

    def handlers(self) -> dict[type, Handler]:
        return {
            ImportBinding: self._import_binding,
            ImportToken: self._import_token,
            ImportShare: self._import_share,
            ImportQuota: self._import_quota,
            ImportSnapshot: self._import_snapshot,
            ImportLifecycle: self._lifecycle.import_rules,
            ImportHistoryPolicy: self._tracker.import_history_policy,
        }

    def _check_times(self, *times_ms: int | None) -> None:
        for time_ms in times_ms:
            check_range("a time", time_ms or 0, 0, self._meta.rules.clock_ms_max)

    def _check_owner(self, owner: Owner | None) -> None:
        if owner is not None:
            check_range("the account of a person", owner.person_account, -INTEGER_MAX - 1, 0)

    def _has_expired(self, expires_at_ms: int | None) -> bool:
        return expires_at_ms is not None and expires_at_ms <= self._meta.clock_ms

    def _creation_time_ms(self, created_ms: int | None) -> int:
        return self._meta.clock_ms if created_ms is None else created_ms

    def _reject_personal_key(self, context: CommandContext) -> None:
        """What it imports has another owner and expiry, so it would outlast the key and the person's revocation."""
        caller = load_token(self._db, context.token)
        if caller is not None and caller.person is not None and not caller.is_session:
            raise Rejected(Code.FORBIDDEN, "a personal key cannot import what grants access: use another token")

    # Bindings and tokens

    def _import_binding(self, context: CommandContext, command: ImportBinding) -> Result:
        self._reject_personal_key(context)
        self._check_times(command.created_ms)
        result = BindingCommandHandler(self._db, self._meta).set(context, command.binding)
        if command.created_ms is not None:
            row = (command.created_ms, command.binding.name)
            self._db.execute("UPDATE binding SET created_ms = ? WHERE name = ?", row)
        return result

    def _import_token(self, context: CommandContext, command: ImportToken) -> Result:
        self._reject_personal_key(context)
        self._validate_token(command)
        if self._has_expired(command.expires_at_ms):
            return Result(Code.OK, self._meta.revision)
        bindings = self._find_bindings_of_key(command)
        parent = self._find_parent(command)
        existing = find_token(self._db, name=command.token.name)
        if existing is not None and existing.parent == parent and self._is_same_credential(existing, command):
            token_id = existing.id
        elif existing is not None and _is_same_user(existing, command):
            token_id = existing.id
            self._replace_secret(existing, command)
        elif existing is not None and self._is_rotated(existing, command):
            self._check_new_token(context, command, existing)
            retire_secret(self._db, existing)
            token_id = self._replace_token(command)
            hand_over(self._db, existing, token_id)
        else:  # the grants of an ordinary token's id never change
            self._check_new_token(context, command, existing)
            if existing is not None:  # those that the source has kept are imported again
                end_links_of_tokens(self._db, "id = ?", (existing.id,))
            token_id = self._replace_token(command)
        person = (None, None, None) if command.person is None else msgspec.structs.astuple(command.person)
        self._db.execute(
            "UPDATE token SET provider = ?, subject = ?, display_name = ?, created_ms = ?, expires_at_ms = ?,"
            " used_ms = max(used_ms, ?), lifetime_ms = ?, bindings = ?, is_issuer = ?, parent = ?, restriction = ?"
            " WHERE id = ?",
            (
                *person,
                self._creation_time_ms(command.created_ms),
                command.expires_at_ms,
                min(command.used_ms, self._meta.clock_ms),
                command.lifetime_ms,
                encode_binding_numbers(bindings) or None,
                command.token.is_issuer or None,
                parent or None,
                encode_restriction(command.restriction),
                token_id,
            ),
        )
        self._db.execute(
            "UPDATE token SET policies = ?, is_disabled = ?, details = ? WHERE id = ?",
            (
                encode_access_policy_names(command.policies),
                command.is_disabled or None,
                encode_details(command.details),
                token_id,
            ),
        )
        if command.is_disabled:
            end_links_of_tokens(self._db, "id = ?", (token_id,))
        store_imported_owner(self._db, "token", token_id, command.owner)
        if not bindings:
            self._adopt_shares(token_id)
        return Result(Code.OK, self._meta.revision)

    def _validate_token(self, command: ImportToken) -> None:
        token, rules = command.token, self._meta.rules
        validate_token_create(msgspec.structs.replace(token, grants=[], is_secret_chosen=bool(token.s3_secret)), rules)
        self._check_times(command.created_ms, command.expires_at_ms, command.used_ms, command.lifetime_ms)
        self._check_owner(command.owner)
        if command.person is not None:
            check_person(command.person, rules)
        check_account_details(command.details, command.restriction, rules)
        if command.policies is not None:
            self._validate_user(command, command.policies)
            return
        if command.is_disabled and not command.parent:
            raise Rejected(Code.INVALID, "only a user or a service account can be disabled")
        if command.bindings is None:
            check_grants("token", token.grants, rules)
            return
        if None in (command.person, command.expires_at_ms, token.digest):
            raise Rejected(Code.INVALID, "a personal key needs a person, an expiry and a digest")
        check_range("the number of bindings", len(command.bindings), 1, rules.bindings_max)
        check_range("the number of grants", len(token.grants), 1, rules.session_grants_max)
        for grant in token.grants:
            check_grants("personal key", [grant], rules)

    def _validate_user(self, command: ImportToken, policies: list[str]) -> None:
        """A policy of this cluster may have the same name as the source's, but allow more."""
        token = command.token
        check_access_policy_names(policies, self._meta.rules)
        if token.digest is None or token.s3_secret is None:
            raise Rejected(Code.INVALID, "a user needs a secret")
        if command.parent or command.bindings is not None or token.is_issuer or command.expires_at_ms is not None:
            raise Rejected(Code.INVALID, "a user has no parent, bindings or expiry, and is not an issuer")
        for name in policies:
            if find_access_policy(self._db, name) is None:
                raise Rejected(Code.PRECONDITION_FAILED, f"this cluster lacks its policy {name}")
        if grants_of_user(self._db, token.name, policies) != token.grants:
            raise Rejected(Code.PRECONDITION_FAILED, "its policies grant other permissions in this cluster")

    def _replace_secret(self, user: Token, command: ImportToken) -> None:
        token = command.token
        assert token.digest is not None, "the user has been validated"
        assert token.s3_secret is not None
        secret = ChosenSecret(token.s3_secret, token.digest)
        check_new_secret(self._db, user.name, secret, self._meta.rules)
        store_secret(self._db, user.id, secret)

    def _find_parent(self, command: ImportToken) -> int:
        """Return the id of a dependent key's parent, or 0 for another token."""
        if not command.parent:
            if command.restriction is not None:
                raise Rejected(Code.INVALID, "only a dependent key can have a restriction")
            return 0
        token = command.token
        if token.grants or token.is_issuer or token.name == command.parent or command.bindings is not None:
            raise Rejected(Code.INVALID, "a dependent key has no permissions other than those of its parent")
        check_grants("key", command.restriction or [], self._meta.rules, is_policy=True)
        parent = find_token(self._db, name=command.parent)
        if parent is None or self._has_expired(parent.expires_at_ms):
            raise Rejected(Code.PRECONDITION_FAILED, f"this cluster lacks its parent, {command.parent}")
        if command.parent_grants not in (None, parent.grants):  # an unrelated token may have the same name
            raise Rejected(Code.PRECONDITION_FAILED, f"its parent, {parent.name}, has other grants in this cluster")
        check_parent(parent, is_temporary=False)
        check_dependents_limit(self._db, self._meta, parent, token.name)
        return parent.id

    def _find_bindings_of_key(self, command: ImportToken) -> list[Binding]:
        """Return the bindings whose deletion revokes a personal key. They must justify it in this cluster, too."""
        if command.bindings is None or command.person is None:
            return []
        found = [find_binding(self._db, name=name) for name in sorted(set(command.bindings))]
        bindings = [one for one in found if one is not None and one.provider == command.person.provider]
        granted = [grant for binding in bindings for grant in binding.grants]
        if not permissions.covers(granted, command.token.grants):
            raise Rejected(Code.PRECONDITION_FAILED, "this cluster lacks the bindings that justify the personal key")
        return bindings

    def _is_same_credential(self, existing: Token, command: ImportToken) -> bool:
        token = command.token
        if existing.policies is not None or command.policies is not None:
            return False
        if command.bindings is None:
            is_same_kind = existing.person is None
        else:
            is_same_kind = not existing.is_session and command.person is not None
            is_same_kind = is_same_kind and existing.person is not None and existing.person.is_same(command.person)
        grants = [] if existing.parent else existing.grants
        stored = (grants, existing.digest, existing.requests_per_s, find_s3_secret(self._db, token.name))
        return is_same_kind and stored == (token.grants, token.digest, token.requests_per_s, token.s3_secret)

    def _is_rotated(self, existing: Token, command: ImportToken) -> bool:
        """Return True if the source has rotated the token's secret. A replacement has a new time of creation."""
        if self._meta.format < Since.KEY_ROTATION or self._has_expired(existing.expires_at_ms):
            return False
        if command.parent or command.policies is not None or command.bindings is not None:
            return False
        return existing.created_ms == command.created_ms and has_same_permissions(existing, command.token)

    def _check_new_token(self, context: CommandContext, command: ImportToken, existing: Token | None) -> None:
        token, rules = command.token, self._meta.rules
        if existing is not None and existing.id == context.token:
            raise Rejected(Code.ALREADY_EXISTS, "a token cannot replace itself: use one with another name")
        other = None if token.digest is None else find_token(self._db, digest=token.digest)
        if other is not None and other.name != token.name and not self._has_expired(other.expires_at_ms):
            raise Rejected(Code.ALREADY_EXISTS, "the token is already registered under another name")
        if command.bindings is None:
            kind, what, limit = None, "tokens", rules.tokens_max
        else:
            kind, what, limit = "key", "personal keys", rules.personal_keys_max
        (count,) = self._db.execute(
            "SELECT count(*) FROM token WHERE kind IS ? AND id != ? AND coalesce(expires_at_ms > ?, 1)",
            (kind, 0 if existing is None else existing.id, self._meta.clock_ms),
        ).fetchone()
        if count >= limit:
            raise Rejected(Code.INVALID, f"the limit of {limit} {what} has been reached: revoke some")

    def _replace_token(self, command: ImportToken) -> int:
        token = command.token
        delete_obsolete_tokens(self._db, self._meta, token.name, token.digest)
        kind = None if command.bindings is None else "key"
        grants = token.grants if command.policies is None else []
        token_id = self._db.execute(
            "INSERT INTO token (name, grants, digest, created_ms, requests_per_s, kind) VALUES (?, ?, ?, 0, ?, ?)",
            (token.name, msgspec.msgpack.encode(grants), token.digest, token.requests_per_s, kind),
        ).lastrowid
        assert token_id is not None
        if token.s3_secret is not None:
            self._db.execute("INSERT INTO s3_key VALUES (?, ?)", (token_id, token.s3_secret))
        return token_id

    def _adopt_shares(self, token_id: int) -> None:
        """Make a token the owner of its shares that were imported before it, so that they can be revoked with it."""
        self._db.execute(
            "REPLACE INTO owner SELECT 'share', share.id, token.id,"
            " coalesce((SELECT nullif(account, 0) FROM owner WHERE kind = 'token' AND key = +token.id), token.id)"
            " FROM token CROSS JOIN share"
            " WHERE token.id = ? AND share.maker = token.name AND share.created_ms >= token.created_ms"
            " AND NOT EXISTS (SELECT 1 FROM owner WHERE kind = 'share' AND key = +share.id AND owner.token)",
            (token_id,),
        )

    # Shares, quotas and snapshots

    def _import_share(self, context: CommandContext, command: ImportShare) -> Result:
        self._reject_personal_key(context)
        check_path(command.path, self._meta.rules)
        self._check_times(command.created_ms, command.expires_at_ms)
        self._check_owner(command.owner)
        if self._has_expired(command.expires_at_ms):
            return Result(Code.OK, self._meta.revision)
        inode, revision = self._find_shared_version(command)
        share = Share(
            id=0,
            name=command.name,
            path=command.path,
            digest=command.digest,
            password=command.password,
            creator=command.creator,
            created_ms=self._creation_time_ms(command.created_ms),
            expires_at_ms=command.expires_at_ms,
            revision=revision,
            lists=command.lists,
            policy=command.policy,
        )
        if command.is_suspended:
            self._require_suspended(share)
        share_id = ShareCommandHandler(self._db, self._meta).store(share, inode)
        store_imported_owner(self._db, "share", share_id, command.owner)
        return Result(Code.OK, self._meta.revision)

    def _require_suspended(self, share: Share) -> None:
        """An import must not make public what its source did not."""
        entries_max = self._meta.rules.scanned_names_max
        if is_share_suspended(self._db, share, share.path, lists=True, entries_max=entries_max):
            return
        detail = "it was suspended by a public access block or by ignore_public_acls, which this cluster lacks"
        if share.path == paths.ROOT:
            detail += f" (in the first {entries_max} entries of /). If you still need the share, create it again"
        raise Rejected(Code.PRECONDITION_FAILED, detail)

    def _find_shared_version(self, command: ImportShare) -> tuple[int | None, int | None]:
        """Return this cluster's inode and revision of the contents to which a share is limited, if it is."""
        if command.version is None:
            return None, None
        found = namespace.find(self._db, command.path)
        if found is None or found.is_directory or (found.modified_ms, found.size) != command.version:
            raise Rejected(Code.PRECONDITION_FAILED, "it is limited to a version that is not the file's current one")
        return found.inode, namespace.to_stat(command.path, found).contents_revision

    def _import_quota(self, context: CommandContext, command: ImportQuota) -> Result:
        self._check_owner(command.owner)
        result = self._quotas.set(context, command.quota)  # also makes it reload its limits
        found = namespace.find(self._db, command.quota.path)
        assert found is not None, "setting the quota has checked it"
        self._db.execute("UPDATE quota SET counts_kept = ? WHERE inode = ?", (command.counts_kept, found.inode))
        store_imported_owner(self._db, "quota", found.inode, command.owner)
        return result

    def _import_snapshot(self, _context: CommandContext, command: ImportSnapshot) -> Result:
        snapshot = command.snapshot
        self._check_times(snapshot.created_ms, snapshot.expires_at_ms)
        self._check_owner(command.owner)
        if self._has_expired(snapshot.expires_at_ms):
            raise Rejected(Code.PRECONDITION_FAILED, "it has expired")
        result = self._snapshots.store_imported(snapshot)
        store_imported_owner(self._db, "snapshot", snapshot.name, command.owner)
        return result


def _is_same_user(existing: Token, command: ImportToken) -> bool:
    """Return True if the import changes a user, whose service accounts must stay, instead of replacing it."""
    if existing.policies is None or command.policies is None:
        return False
    return (existing.created_ms, existing.requests_per_s) == (command.created_ms, command.token.requests_per_s)
