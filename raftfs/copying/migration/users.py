"""Imports MinIO's access policies, users and service accounts.

What exists in raftfs is changed only with ``overwrite``, because an administrator may have restricted it on purpose.
A user gets only policies that mean the same in raftfs, and a service account only a parent that is the same as at the
source. Neither may reach a path that was not imported, although ``arn:aws:s3:::*`` stands for all paths.
"""

import json
import time
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from typing import Any, Final

from raftfs import errors
from raftfs.common import permissions, policy_rules
from raftfs.copying.migration import target_bucket
from raftfs.copying.migration.iam_export import IamExport, SourceAccount, SourceUser, read_export
from raftfs.copying.migration.imported_keys import ImportedKeys
from raftfs.copying.migration.policy import as_list
from raftfs.copying.migration.report import MISSING_IN_TARGET, ImportRun
from raftfs.copying.migration.source import SourceError
from raftfs.models import Grant
from raftfs.models.bucket_policy import MalformedPolicy, UnsupportedPolicy
from raftfs.models.iam_policy import Translation, translate_policy
from raftfs.models.users import AccessPolicy, ServiceAccount, User

SKIP_USERS: Final = "users"
"""The word with which an import skips all of this."""
_DIFFERS: Final = "it differs in raftfs; --overwrite restores the source's state"
_UNUSED_BUILT_INS: Final = ("diagnostics",)
_EXPIRY_TOLERANCE_S: Final = 300  # a lifetime counts from the cluster's clock, and from the end of any retries
_REJECTIONS: Final = (
    errors.InvalidRequest,
    errors.AlreadyExists,
    errors.Conflict,
    errors.NotFound,
    errors.UpgradeUnfinished,
)
_Change = Callable[[], Awaitable[object]]
_SourceKey = SourceUser | SourceAccount


async def import_users(run: ImportRun) -> None:
    try:
        export = await read_export(run.source)
    except SourceError as error:
        reason = f"the source cannot return them ({error})"
        if error.is_denied:
            reason = f"the source's access key lacks admin:ExportIAM; use another key, or pass --skip {SKIP_USERS}"
        run.add_difference("setting", "users and policies", reason)
        return
    try:
        await _UserImport(run, export, await _find_foreign_paths(run)).import_all()
    except errors.Forbidden as error:
        run.add_difference("setting", "users and policies", f"they are left out: {error.detail}")


async def _find_foreign_paths(run: ImportRun) -> list[str]:
    """Return the cluster's top-level entries that do not come from this source."""
    if run.overwrites:
        return []
    imported = await target_bucket.list_imported_buckets(run)
    entries = [entry async for entry in run.target.list("/")]
    return [entry.path for entry in entries if entry.name not in imported and not entry.name.startswith(".raftfs")]


class _UserImport:
    def __init__(self, run: ImportRun, export: IamExport, foreign_paths: Sequence[str]) -> None:
        self._run = run
        self._client = run.target
        self._export = export
        self._foreign_paths = foreign_paths
        self._policies: dict[str, Translation] = {}  # those that are the same on both sides
        self._parents: set[str] = set()  # the users that have at most the source's permissions
        self._keys = ImportedKeys(run)
        self._unfinished: dict[str, str] = {}  # the secrets of the keys that were written, but are not recorded yet
        self._unrecorded: list[str] = []  # the keys that are the same on both sides, but that no import has created

    async def import_all(self) -> None:
        unexpired = {name for name, account in self._export.accounts.items() if not _has_expired(account)}
        await self._keys.read()
        await self._keys.remove_surplus(self._export.users, unexpired)  # first, as it frees names and limits
        policies = {policy.name: policy for policy in await self._client.admin.policies.list()}
        for name, document in sorted(self._export.policies.items()):
            await self._import_policy(name, json.dumps(document), policies.get(name))
        users = {user.name: user for user in await self._client.admin.users.list()}
        for name, user in sorted(self._export.users.items()):
            await self._import_user(name, user, users.get(name))
        self._parents -= {*await self._finish_keys()}
        accounts = {account.name: account for account in await self._client.admin.service_accounts.list()}
        for name, account in sorted(self._export.accounts.items()):
            await self._import_account(name, account, accounts.get(name))
        await self._finish_keys()
        only_in_target = {*users, *accounts} - {*self._export.users, *self._export.accounts}
        self._add_notes(sorted(name for name in only_in_target if not self._keys.is_imported(name)))

    async def _import_policy(self, name: str, document: str, present: AccessPolicy | None) -> None:
        if name in _UNUSED_BUILT_INS and not any(name in self._export.policies_of(user) for user in self._export.users):
            return
        try:
            rules = self._translate(f"policy {name}", document)
        except (MalformedPolicy, UnsupportedPolicy) as error:
            self._report("policy", name, f"it is left out: {error}")
            return
        is_same = present is not None and _has_rules(present, rules)
        change = partial(self._client.admin.policies.set, name, document)
        if is_same or await self._write("policy", name, change, exists=present is not None):
            self._policies[name] = rules

    async def _import_user(self, name: str, user: SourceUser, present: User | None) -> None:
        is_enabled = user.status == "enabled"
        has_same_key = present is not None and present.enabled == is_enabled and self._has_secret(name, user)
        policies = self._select_policies(name, present.policies if present and has_same_key else ())
        is_same = present is not None and has_same_key and sorted(present.policies) == policies
        secret = None if self._has_secret(name, user) else self._keys.new_placeholder()
        change = partial(self._client.admin.users.set, name, secret=secret, enabled=is_enabled, policies=policies)
        if is_same:
            self._adopt(name, user)
        if is_same or await self._write_key("user", name, user, change, exists=present is not None):
            self._parents.add(name)

    def _select_policies(self, user: str, attached: Sequence[str]) -> list[str]:
        """Return the policies that the user is to have. An administrator may have ``attached`` some of them already."""
        export = self._export
        for group in export.groups_of(user):
            if export.groups[group].status != "enabled":  # MinIO then denies all requests of the user
                self._report("user", user, f"it gets no policies, because its group {group} is disabled")
                return []
        selected = []
        for name in export.policies_of(user):
            reason = ""
            if name in self._policies:
                granted = policy_rules.user_grants(user, self._policies[name].grants, denials=[])
                if name in attached or not (foreign := self._reaches_foreign_path(granted)):
                    selected.append(name)
                    continue
                reason = f": {foreign}"
            if _may_deny(export.policies.get(name, {})):
                self._report(
                    "user", user, f"it gets no policies, because its policy {name} restricts the others{reason}"
                )
                return []
            self._report("user", user, f"its policy {name} is left out{reason}")
        grants = [grant for name in selected for grant in self._policies[name].grants]
        denials = [denial for name in selected for denial in self._policies[name].denials]
        if conflict := policy_rules.find_conflict(user, grants, denials):
            self._report("user", user, f"it gets no policies, because they cannot be combined: {conflict}")
            return []
        return selected

    async def _import_account(self, name: str, account: SourceAccount, present: ServiceAccount | None) -> None:
        if _has_expired(account):
            # An imported one counts as deleted at the source. The secret shows that any other is the same key.
            if present is not None and self._has_secret(name, account) and not self._keys.is_imported(name):
                self._report("service account", name, "it has expired at the source, but not in raftfs: revoke it")
            return
        expiry_s = _expiry_s(account)
        policy = None if account.session_policy is None else json.dumps(account.session_policy)
        grants = None
        try:
            if policy is not None:
                grants = self._translate(f"service account {name}", policy).grants_for(account.parent)
        except (MalformedPolicy, UnsupportedPolicy) as error:
            self._report("service account", name, f"it is left out: {error}")
            return
        if present is not None and _is_same_account(present, account, grants) and self._has_secret(name, account):
            self._adopt(name, account)
            return
        if reason := self._why_left_out(account, grants):
            revoke = partial(self._client.admin.service_accounts.delete, name)
            if present is None or await self._write("service account", name, revoke, exists=True):
                self._report("service account", name, f"it is left out: {reason}")
            return

        async def replace() -> None:
            if present is not None:  # its parent and its expiry cannot be changed
                await self._client.admin.service_accounts.delete(name)
            await self._client.admin.service_accounts.create(
                name,
                self._keys.new_placeholder(),
                parent=account.parent,
                policy=policy,
                label=account.name,
                description=account.description,
                expires_s=None if expiry_s is None else expiry_s - time.time(),
            )

        await self._write_key("service account", name, account, replace, exists=present is not None)

    def _translate(self, subject: str, document: str) -> Translation:
        rules = translate_policy(document)
        for warning in rules.warnings:
            self._run.add_note(f"Warning about the {subject}: {warning}.")
        return rules

    def _why_left_out(self, account: SourceAccount, grants: list[Grant] | None) -> str | None:
        parent = account.parent
        if account.status != "on":  # it would be usable between its creation and a second request
            return "it is disabled"
        if grants is None and account.claims.get("sa-policy") != "inherited-policy":
            return "the source does not reveal its policy"
        if parent in self._export.users:
            return None if parent in self._parents else f"its parent {parent} is not imported"
        # Only MinIO's root user can sign requests without being in the export.
        if parent != self._run.source.access_key or parent in self._export.accounts:
            return f"its parent {parent} is a user of an identity provider, or the root user: import with the root key"
        if self._keys.secret_of(parent) is None:
            return f"its parent is the root user, and raftfs has no S3 key named {parent}"
        return self._reaches_foreign_path([Grant(role="admin")] if grants is None else grants)

    def _reaches_foreign_path(self, grants: Sequence[permissions.GrantLike]) -> str | None:
        for path in self._foreign_paths:
            if any(permissions.reaches(grant, path) for grant in grants):
                return f"it would give access to {path}, which was not imported; --overwrite imports it anyway"
        return None

    async def _write(self, what: str, name: str, change: _Change, *, exists: bool) -> bool:
        """Make a change if this run may. Return True if it was made, or if a dry run would have made it."""
        run = self._run
        if exists and not run.overwrites:
            self._report(what, name, _DIFFERS)
            return False
        if run.mode == "verify":
            self._report(what, name, MISSING_IN_TARGET)
            return False
        if run.mode == "import":
            try:
                await change()
            except _REJECTIONS as error:
                self._report(what, name, f"it is left out: {error.detail}")
                return False
        run.report.identities += 1
        return True

    async def _write_key(self, what: str, name: str, key: _SourceKey, change: _Change, *, exists: bool) -> bool:
        """Like ``_write``, for a change that gives the key a placeholder unless it has the source's secret."""
        was_interrupted = self._keys.has_placeholder(name)
        is_written = await self._write(what, name, change, exists=exists and not was_interrupted)
        if is_written:
            self._unfinished[name] = key.secret_key
        return is_written

    def _adopt(self, name: str, key: _SourceKey) -> None:
        """A key can be the same on both sides although an administrator has created it, so this needs ``overwrite``."""
        if self._keys.is_imported(name):
            return
        if self._run.overwrites:
            self._unfinished[name] = key.secret_key
        else:
            self._unrecorded.append(name)

    async def _finish_keys(self) -> list[str]:
        """Return the names of the keys that could not be finished."""
        unfinished = self._unfinished
        self._unfinished = {}
        return await self._keys.finish(unfinished) if self._run.mode == "import" else []

    def _has_secret(self, name: str, key: _SourceKey) -> bool:
        return self._keys.secret_of(name) == key.secret_key

    def _report(self, what: str, name: str, reason: str) -> None:
        self._run.add_difference(what, f"{what} {name}", reason)

    def _add_notes(self, only_in_target: Sequence[str]) -> None:
        export = self._export
        if export.groups:
            self._run.add_note("raftfs has no groups, so the policies of each group are attached to its members.")
        if export.user_policies.keys() - export.users.keys() or export.group_policies.keys() - export.groups.keys():
            self._run.add_note("The policies of LDAP users and groups are not attached: see `raftfs binding`.")
        if only_in_target:
            self._run.add_note(
                "The source lacks these users and service accounts. They are not recorded as imported from it, "
                f"so --delete keeps them: {', '.join(only_in_target)}."
            )
        if self._unrecorded:
            self._run.add_note(
                "These users and service accounts are not recorded as imported, so their removal from the source "
                f"would not be a difference; --overwrite records them: {', '.join(self._unrecorded)}."
            )


def _has_rules(policy: AccessPolicy, rules: Translation) -> bool:
    return _are_equivalent(policy.grants, rules.grants) and _are_equivalent(policy.denials, rules.denials)


def _are_equivalent(first: Sequence[Grant], second: Sequence[Grant]) -> bool:
    return permissions.covers(first, second) and permissions.covers(second, first)


def _may_deny(document: dict[str, Any]) -> bool:
    statements = as_list(document.get("Statement") or [])
    return any(not isinstance(statement, dict) or statement.get("Effect") != "Allow" for statement in statements)


def _expiry_s(account: SourceAccount) -> float | None:
    expiry_s = 0 if account.expiration is None else account.expiration.timestamp()
    return expiry_s if expiry_s > 0 else None


def _has_expired(account: SourceAccount) -> bool:
    expiry_s = _expiry_s(account)
    return expiry_s is not None and expiry_s <= time.time()


def _is_same_account(present: ServiceAccount, account: SourceAccount, grants: list[Grant] | None) -> bool:
    if (present.parent, present.enabled) != (account.parent, account.status == "on"):
        return False
    if abs((present.expires_ms or 0) / 1000 - (_expiry_s(account) or 0)) > _EXPIRY_TOLERANCE_S:
        return False
    if present.policy is None or grants is None:
        return present.policy is None and grants is None
    return _are_equivalent(translate_policy(present.policy).grants_for(present.parent), grants)
