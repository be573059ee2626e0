"""``mc admin user svcacct`` and ``mc admin accesskey``. A key without ``admin:/`` manages its own service accounts."""

import secrets
import time
from datetime import UTC, datetime
from typing import Annotated, Any, Final, Literal

import msgspec

from raftfs import errors
from raftfs.common.http import Response
from raftfs.common.net.tokens import make_s3_secret
from raftfs.common.redaction import RedactedDict, RedactedFields, redact
from raftfs.interfaces.s3.admin.call import AdminCall, AdminError, missing_as
from raftfs.interfaces.s3.admin.users import NO_SUCH_USER, parse_status
from raftfs.interfaces.s3.protocol.errors import S3Error
from raftfs.models.bucket_policy import list_statements
from raftfs.models.users import ServiceAccount

_NO_SUCH_ACCOUNT: Final = "XMinioInvalidIAMCredentials"
_NO_EXPIRY: Final = datetime.fromtimestamp(0, UTC)
"""MinIO's expiration of a key that never expires. Go's zero time, which is earlier, means the same."""
_Time = Annotated[datetime, msgspec.Meta(tz=True)]


class _NewAccount(RedactedFields, msgspec.Struct, rename="camel"):
    access_key: str = ""
    secret_key: str = ""
    target_user: str = ""
    policy: msgspec.Raw = msgspec.Raw(b"null")
    name: str = ""
    description: str = ""
    expiration: _Time | None = None


class _AccountChanges(RedactedFields, msgspec.Struct, rename="camel"):
    new_secret_key: str = ""
    new_policy: msgspec.Raw = msgspec.Raw(b"null")
    new_status: str = ""
    new_name: str = ""
    new_description: str = ""
    new_expiration: _Time | None = None


class _EmptyAccessPolicy(msgspec.Struct, rename="pascal", forbid_unknown_fields=True):
    """Go's zero value of a policy, which Terraform's provider sends for an account without one. A document with a
    version, a list of no statements or a misspelled field is not that: it is meant to restrict the account."""

    version: Literal[""] = ""
    statement: None = None


async def add_account(call: AdminCall) -> Response:
    body = await call.read_encrypted_json(_NewAccount)
    secret = redact(body.secret_key or make_s3_secret())
    try:
        with missing_as(NO_SUCH_USER):
            account = await call.store.admin.service_accounts.create(
                body.access_key or secrets.token_hex(10).upper(),
                secret,
                parent=body.target_user or call.access_key,
                policy=_policy_text(body.policy) or None,
                label=body.name,
                description=body.description,
                expires_s=_lifetime_s(body.expiration),
            )
    except errors.AlreadyExists as error:
        raise AdminError(400, "XMinioIAMServiceAccountNotAllowed", error.detail) from None
    credentials = RedactedDict(accessKey=account.name, secretKey=str(secret), expiration=_expiration(account))
    return await call.encrypted_response({"credentials": credentials})


async def update_account(call: AdminCall) -> Response:
    name = call.parameter("accessKey")
    body = await call.read_encrypted_json(_AccountChanges)
    with missing_as(_NO_SUCH_ACCOUNT):
        if body.new_expiration is not None:
            current = _expiration(await call.store.admin.service_accounts.show(name))
            if max(body.new_expiration, _NO_EXPIRY).replace(microsecond=0) != current:
                raise S3Error("NotImplemented", "The expiry of a service account cannot be changed: create it again")
        await call.store.admin.service_accounts.set(
            name,
            secret=body.new_secret_key or None,
            policy=_policy_text(body.new_policy),
            enabled=parse_status(body.new_status) if body.new_status else None,
            label=body.new_name or None,
            description=body.new_description or None,
        )
    return Response(status=204)


async def remove_account(call: AdminCall) -> Response:
    try:
        await call.store.admin.service_accounts.delete(call.parameter("accessKey"))
    except errors.NotFound:  # MinIO's text is shorter here than for other requests
        raise AdminError(404, _NO_SUCH_ACCOUNT, "The specified service account is not found") from None
    return Response(status=204)


async def describe_account(call: AdminCall) -> Response:
    """The response has the fields of both ``info-service-account`` and the newer ``info-access-key``."""
    with missing_as(_NO_SUCH_ACCOUNT):
        account = await call.store.admin.service_accounts.show(call.parameter("accessKey"))
    fields = _account_json(account) | {"userType": "Service Account", "userProvider": "builtin"}
    fields["policy"] = account.policy or await _inherited_policy(call, account.parent)
    if account.expires_ms is None:
        del fields["expiration"]  # here, mc would take the epoch for a date
    return await call.encrypted_response(fields)


async def _inherited_policy(call: AdminCall, parent: str) -> str:
    """Return the statements of the parent's policies as one document, or "" if the caller cannot read any."""
    if not call.is_admin:
        return ""
    statements = []
    try:
        for name in (await call.store.admin.users.show(parent)).policies:
            policy = await call.store.admin.policies.show(name)
            statements += list_statements(msgspec.json.decode(policy.document))
    except errors.NotFound:  # the parent is a key, not a user
        return ""
    return msgspec.json.encode({"Version": "2012-10-17", "Statement": statements}).decode()


async def list_accounts(call: AdminCall) -> Response:
    parent = call.query.get_text("user") or call.access_key
    _require_access_to(call, [parent])
    with missing_as(NO_SUCH_USER):
        accounts = await call.store.admin.service_accounts.list(parent)
    return await call.encrypted_response({"accounts": list(map(_account_json, accounts))})


async def list_accounts_by_parent(call: AdminCall) -> Response:
    """``mc admin accesskey list``. It omits sessions."""
    list_type = call.query.get_text("listType")
    if list_type == "sts-only":
        raise S3Error("NotImplemented", "Sessions are not listed here: use `raftfs token list`")
    accounts = await call.store.admin.service_accounts.list()
    parents = call.values("users") or [call.access_key]
    if call.query.get("all") == "true" and call.is_admin:
        parents += [user.name for user in await call.store.admin.users.list()]
        parents += [account.parent for account in accounts]
    _require_access_to(call, parents)
    by_parent: dict[str, list[dict[str, Any]]] = {parent: [] for parent in parents}
    for account in accounts:
        if account.parent in by_parent and list_type != "users-only":
            by_parent[account.parent].append(_account_json(account))
    return await call.encrypted_response({parent: {"serviceAccounts": found} for parent, found in by_parent.items()})


def _require_access_to(call: AdminCall, parents: list[str]) -> None:
    """The nodes hide the accounts of others, and an empty list would claim that they have none."""
    if not call.is_admin and set(parents) != {call.access_key}:
        raise S3Error("AccessDenied", "Listing the service accounts of another user requires admin:/")


def _policy_text(policy: msgspec.Raw) -> str | None:
    """Return None if the request has no policy, and "" for the one that stands for the parent's permissions."""
    text = bytes(policy).decode(errors="replace")
    if text == "null":
        return None
    try:
        msgspec.json.decode(policy, type=_EmptyAccessPolicy)
    except msgspec.DecodeError, UnicodeDecodeError:
        return text
    return ""


def _lifetime_s(expiration: datetime | None) -> float | None:
    if expiration is None or expiration <= _NO_EXPIRY:
        return None
    lifetime_s = expiration.timestamp() - time.time()
    if lifetime_s <= 0:
        raise S3Error("InvalidArgument", "The expiration must be in the future")
    return lifetime_s


def _expiration(account: ServiceAccount) -> datetime:
    return datetime.fromtimestamp((account.expires_ms or 0) // 1000, UTC)


def _account_json(account: ServiceAccount) -> dict[str, Any]:
    return {
        "accessKey": account.name,
        "parentUser": account.parent,
        "accountStatus": "on" if account.enabled else "off",
        "impliedPolicy": account.policy is None,
        "name": account.label,
        "description": account.description,
        "expiration": _expiration(account),  # mc crashes if a listed account has none
    }
