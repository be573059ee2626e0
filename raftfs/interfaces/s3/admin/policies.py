"""``mc admin policy``. The nodes translate a policy into grants, and reject what they cannot represent."""

from collections.abc import Awaitable, Callable
from contextlib import suppress
from datetime import UTC, datetime
from typing import Final

import msgspec

from raftfs import errors
from raftfs.common.http import Response, json_response
from raftfs.interfaces.s3.admin.call import AdminCall, AdminError, missing_as
from raftfs.interfaces.s3.admin.users import NO_SUCH_USER
from raftfs.interfaces.s3.protocol.errors import S3Error

_NO_SUCH_POLICY: Final = "XMinioAdminNoSuchPolicy"
NO_GROUPS: Final = "raftfs has no groups: attach the policies to each user"


class _Attachment(msgspec.Struct):
    policies: list[str]
    user: str = ""
    group: str = ""


async def create_policy(call: AdminCall) -> Response:
    name = call.parameter("name")
    try:
        document = (await call.read_body()).decode()
    except UnicodeDecodeError:
        raise S3Error("MalformedPolicy", "The policy is not UTF-8") from None
    await call.store.admin.policies.set(name, document)
    return Response()


async def remove_policy(call: AdminCall) -> Response:
    try:
        with suppress(errors.NotFound):  # as in MinIO
            await call.store.admin.policies.delete(call.parameter("name"))
    except errors.Conflict as error:
        raise AdminError(400, "XMinioIAMPolicyInUse", error.detail) from None
    return Response()


async def describe_policy(call: AdminCall) -> Response:
    with missing_as(_NO_SUCH_POLICY):
        policy = await call.store.admin.policies.show(call.parameter("name"))
    document = msgspec.Raw(policy.document)
    if call.query.get("v") == "2":
        return json_response({"PolicyName": policy.name, "Policy": document})
    return json_response(document)


async def list_policies(call: AdminCall) -> Response:
    return json_response(
        {policy.name: msgspec.Raw(policy.document) for policy in await call.store.admin.policies.list()}
    )


async def attach(call: AdminCall) -> Response:
    changed = await _change_attachments(call, call.store.admin.users.attach)
    return await call.encrypted_response({"policiesAttached": changed})


async def detach(call: AdminCall) -> Response:
    changed = await _change_attachments(call, call.store.admin.users.detach)
    return await call.encrypted_response({"policiesDetached": changed})


async def _change_attachments(call: AdminCall, change: Callable[[str, list[str]], Awaitable[list[str]]]) -> list[str]:
    body = await call.read_encrypted_json(_Attachment)
    if body.group:
        raise S3Error("NotImplemented", NO_GROUPS)
    if not body.user or not body.policies:
        raise S3Error("InvalidArgument", "The request must name a user and at least one policy")
    changed = await _naming_what_is_missing(call, body.user, change(body.user, body.policies))
    if not changed:  # mc reports this error as a success
        raise AdminError(400, "XMinioAdminPolicyChangeAlreadyApplied", "The policy change is already in effect")
    return changed


async def replace_attachments(call: AdminCall) -> Response:
    """``mc admin policy set`` of older clients, which Terraform's provider for MinIO also sends."""
    if call.query.get("isGroup") not in (None, "false"):
        raise S3Error("NotImplemented", NO_GROUPS)
    if (names := call.query.get("policyName")) is None:
        raise S3Error("InvalidArgument", "The parameter policyName is missing")
    user = call.parameter("userOrGroup")
    policies = [name.strip() for name in names.split(",") if name.strip()]
    await _naming_what_is_missing(call, user, call.store.admin.users.set(user, policies=policies))
    return Response()


async def _naming_what_is_missing[T](call: AdminCall, user: str, change: Awaitable[T]) -> T:
    """Await a change of the user's policies. The nodes have one error for a missing user and for a missing policy."""
    try:
        return await change
    except errors.NotFound as error:
        with missing_as(NO_SUCH_USER):
            await call.store.admin.users.show(user)
        raise AdminError(404, _NO_SUCH_POLICY, error.detail) from None


async def list_attachments(call: AdminCall) -> Response:
    """``mc admin policy entities``: the policies of the given users, and the users of the given or of all policies."""
    wanted_users = call.values("user")
    wanted_policies = call.values("policy")
    lists_all = not (wanted_users or wanted_policies or call.values("group"))
    by_user = []
    by_policy = dict[str, list[str]]()
    for user in await call.store.admin.users.list():
        if user.name in wanted_users and user.policies:
            by_user.append({"user": user.name, "policies": user.policies})
        for policy in user.policies:
            if lists_all or policy in wanted_policies:
                by_policy.setdefault(policy, []).append(user.name)
    result: dict[str, object] = {"timestamp": datetime.now(UTC)}
    if by_user:
        result["userMappings"] = by_user
    if by_policy:
        result["policyMappings"] = [{"policy": name, "users": by_policy[name]} for name in sorted(by_policy)]
    return await call.encrypted_response(result)
