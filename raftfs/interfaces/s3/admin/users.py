"""``mc admin user``."""

from typing import Final

import msgspec

from raftfs.common.http import Response, json_response
from raftfs.common.redaction import RedactedFields
from raftfs.interfaces.s3.admin.call import AdminCall, missing_as
from raftfs.interfaces.s3.protocol.errors import S3Error
from raftfs.models.users import User

NO_SUCH_USER: Final = "XMinioAdminNoSuchUser"


class _NewUser(RedactedFields, msgspec.Struct, rename="camel"):
    secret_key: str
    status: str = ""


async def add_user(call: AdminCall) -> Response:
    """Create a user, or replace its secret and status. It keeps its policies."""
    name = call.parameter("accessKey")
    body = await call.read_encrypted_json(_NewUser)
    await call.store.admin.users.set(name, secret=body.secret_key, enabled=parse_status(body.status or "enabled"))
    return Response()


async def set_status(call: AdminCall) -> Response:
    with missing_as(NO_SUCH_USER):
        await call.store.admin.users.set(call.parameter("accessKey"), enabled=parse_status(call.parameter("status")))
    return Response()


async def remove_user(call: AdminCall) -> Response:
    with missing_as(NO_SUCH_USER):
        await call.store.admin.users.delete(call.parameter("accessKey"))
    return Response()


async def describe_user(call: AdminCall) -> Response:
    with missing_as(NO_SUCH_USER):
        return json_response(_user_json(await call.store.admin.users.show(call.parameter("accessKey"))))


async def list_users(call: AdminCall) -> Response:
    return await call.encrypted_response({user.name: _user_json(user) for user in await call.store.admin.users.list()})


def parse_status(text: str) -> bool:
    """Return True if the status of a user or a service account means that it is enabled."""
    if text not in ("enabled", "on", "disabled", "off"):
        raise S3Error("InvalidArgument", "The status must be enabled or disabled")
    return text in ("enabled", "on")


def _user_json(user: User) -> dict[str, str]:
    fields = {"status": "enabled" if user.enabled else "disabled"}
    if user.policies:
        fields["policyName"] = ",".join(user.policies)
    return fields
