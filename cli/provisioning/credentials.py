"""The steps of ``raftfs apply`` for S3 keys, tokens, access policies, users and service accounts."""

import json
from collections.abc import Awaitable, Callable, Iterator, Mapping
from functools import partial

from raftfs import errors
from raftfs.client import AsyncClient
from raftfs.client.http.request import Request
from raftfs.common.net.tokens import digest_of
from raftfs.common.protocol.headers import CHECKS_ACTIONS
from raftfs.common.redaction import redact
from raftfs.models import TokenEntry, TokenList
from raftfs_cli.provisioning.apply_file import (
    AccessPolicySpec,
    ApplyFile,
    KeySpec,
    ServiceAccountSpec,
    TokenSpec,
    UserSpec,
)

_Write = Callable[[], Awaitable[object]]


class CredentialReconciler:
    """``change`` makes a change, unless this is a dry run, and reports it."""

    def __init__(self, client: AsyncClient, change: Callable[[str, _Write], Awaitable[None]]) -> None:
        self._client = client
        self._change = change
        self._declared_accounts: set[str] = set()

    def steps(self, file: ApplyFile) -> Iterator[tuple[str, Callable[[], Awaitable[None]]]]:
        """Yield each step with its target, after the steps that it depends on."""
        self._declared_accounts = {account.id for account in file.service_accounts}
        yield from ((key.target, partial(self._apply_key, key)) for key in file.keys)
        yield from ((f"token {token.name}", partial(self._apply_token, token)) for token in file.tokens)
        yield from ((f"policy {policy.name}", partial(self._apply_policy, policy)) for policy in file.policies)
        yield from ((user.target, partial(self._apply_user, user)) for user in file.users)
        yield from ((one.target, partial(self._apply_service_account, one)) for one in file.service_accounts)

    async def _apply_key(self, spec: KeySpec) -> None:
        found = await self._find_plain_token(spec.id)
        write = partial(
            self._client.admin.tokens.create,
            spec.id,
            spec.grants,
            token=spec.secret,
            s3=True,
            replace=found is not None,
            requests_per_s=spec.requests_per_s,
        )
        if found is None:
            await self._change("create", write)
            return
        if not found.s3:
            raise errors.Conflict("a token that is not an S3 key has this name: revoke it, or choose another id")
        secret = redact(await _unless_missing(self._client.admin.tokens.s3_secret(spec.id)))  # an expired key has none
        other_differences = _compare_limits(found, spec)
        if secret not in (None, spec.secret) and not any(other_differences.values()):
            await self._rotate_key(spec)
        else:
            await self._replace_if_different(spec.id, {"secret": secret != spec.secret, **other_differences}, write)

    async def _rotate_key(self, spec: KeySpec) -> None:
        """Change only the secret."""
        accounts = await self._undeclared_accounts(spec.id)
        write = partial(self._client.admin.tokens.rotate, spec.id, spec.secret)
        # If the old secret was stolen, one of them may be the thief's.
        note = f" (keeps the service accounts {accounts})" if accounts else ""
        await self._change(f"change secret{note}", write)

    async def _apply_token(self, spec: TokenSpec) -> None:
        found = await self._find_plain_token(spec.name)
        write = partial(
            self._client.admin.tokens.create,
            spec.name,
            spec.grants,
            token=spec.secret,
            replace=found is not None,
            requests_per_s=spec.requests_per_s,
        )
        if found is None:
            await self._change("create", write)
            return
        if found.s3 or found.type != "token":
            raise errors.Conflict("an S3 key or a certificate has this name: revoke it, or choose another name")
        hashes = {one.name: one.sha256 for one in await list_tokens_with_hashes(self._client)}
        has_other_secret = bytes.fromhex(hashes.get(spec.name) or "") != digest_of(spec.secret)
        await self._replace_if_different(spec.name, {"secret": has_other_secret, **_compare_limits(found, spec)}, write)

    async def _apply_policy(self, spec: AccessPolicySpec) -> None:
        found = await _unless_missing(self._client.admin.policies.show(spec.name))
        write = partial(self._client.admin.policies.set, spec.name, spec.text)
        if found is None:
            await self._change("create", write)
        else:
            await self._change_if_different({"document": _documents_differ(found.document, spec.text)}, write)

    async def _apply_user(self, spec: UserSpec) -> None:
        found = await _unless_missing(self._client.admin.users.show(spec.id))
        write = partial(
            self._client.admin.users.set, spec.id, secret=spec.secret, enabled=spec.enabled, policies=spec.policies
        )
        if found is None:
            await self._change("create", write)
            return
        differences = {
            "secret": await self._has_other_secret(spec.id, spec.secret),
            "policies": spec.policies is not None and set(spec.policies) != set(found.policies),
            "status": spec.enabled not in (None, found.enabled),
        }
        await self._change_if_different(differences, write)

    async def _apply_service_account(self, spec: ServiceAccountSpec) -> None:
        found = await _unless_missing(self._client.admin.service_accounts.show(spec.id))
        if found is None:
            await self._change("create", partial(self._create_service_account, spec))
            return
        if found.parent != spec.parent:
            raise errors.Conflict(f"it belongs to {found.parent}: delete it, or choose another id")
        differences = {
            "secret": await self._has_other_secret(spec.id, spec.secret),
            "policy": spec.policy is not None and _documents_differ(found.policy or "", spec.policy),
            "status": spec.enabled not in (None, found.enabled),
        }
        write = partial(
            self._client.admin.service_accounts.set,
            spec.id,
            secret=spec.secret,
            policy=spec.policy,
            enabled=spec.enabled,
        )
        await self._change_if_different(differences, write)

    async def _create_service_account(self, spec: ServiceAccountSpec) -> None:
        await self._client.admin.service_accounts.create(
            spec.id, spec.secret, parent=spec.parent, policy=spec.policy or None
        )
        if spec.enabled is False:
            await self._client.admin.service_accounts.set(spec.id, enabled=False)

    async def _find_plain_token(self, name: str) -> TokenEntry | None:
        found = next((one for one in await self._client.admin.tokens.list() if one.name == name), None)
        if found is not None and (found.policies is not None or found.parent is not None):
            raise errors.Conflict("a user or a service account has this name: delete it, or choose another name")
        return found

    async def _has_other_secret(self, name: str, secret: str) -> bool:
        return await self._client.admin.tokens.s3_secret(name, disabled=True) != secret

    async def _undeclared_accounts(self, parent: str) -> str:
        """Return the names of a token's service accounts that the file would not create again."""
        names = {one.name for one in await self._client.admin.tokens.list() if one.parent == parent}
        return ", ".join(sorted(names - self._declared_accounts))

    async def _replace_if_different(self, name: str, differences: Mapping[str, bool], replace: _Write) -> None:
        if any(differences.values()):
            accounts = await self._undeclared_accounts(name)
            note = f" (revokes the service accounts {accounts})" if accounts else ""
            await self._change_if_different(differences, replace, note)

    async def _change_if_different(self, differences: Mapping[str, bool], write: _Write, note: str = "") -> None:
        if names := [name for name, differs in differences.items() if differs]:
            await self._change(f"change {', '.join(names)}{note}", write)


async def list_tokens_with_hashes(client: AsyncClient) -> list[TokenEntry]:
    request = Request("GET", "/v1/tokens", query={"hashes": "true"}, headers={CHECKS_ACTIONS: "true"})
    return (await client._fetch_json(request, TokenList)).tokens


async def _unless_missing[T](lookup: Awaitable[T]) -> T | None:
    try:
        return await lookup
    except errors.NotFound:
        return None


def _compare_limits(found: TokenEntry, spec: KeySpec | TokenSpec) -> dict[str, bool]:
    return {
        "grants": {f"{grant.role}:{grant.prefix}" for grant in found.grants} != set(spec.grants),
        "rate limit": found.requests_per_s != spec.requests_per_s,
        "expiry": found.expires_ms is not None,
    }


def _documents_differ(present: str, wanted: str) -> bool:
    """Ignore the layout, which depends on the tool that stored the policy."""
    return bool(json.loads(present or "null") != json.loads(wanted or "null"))
