"""Recognizes requests to the admin API, routes them, and renders their errors as JSON."""

from collections.abc import Awaitable, Callable
from typing import Final, NamedTuple

from raftfs import errors
from raftfs.client.gateway_client import GatewayClient
from raftfs.common import paths, permissions
from raftfs.common.http import Response, json_response
from raftfs.interfaces.s3.admin import cluster, policies, service_accounts, users
from raftfs.interfaces.s3.admin.call import AdminCall, AdminError
from raftfs.interfaces.s3.admin.encryption import KeyDeriver
from raftfs.interfaces.s3.auth.signature_v4 import ALGORITHM, Signer
from raftfs.interfaces.s3.call import S3Call
from raftfs.interfaces.s3.protocol.errors import S3Error, to_s3_error
from raftfs.interfaces.s3.protocol.request import S3Request

_PREFIX: Final = "/minio/admin/v"
_VERSION_PREFIX: Final = f"{_PREFIX}3/"
_SCOPE_WITHOUT_REGION: Final = "//s3/aws4_request"

Authenticate = Callable[[], Awaitable[tuple[S3Call, Signer]]]


class _Route(NamedTuple):
    handler: Callable[[AdminCall], Awaitable[Response]]
    needs_admin: bool = True


_ROUTES: Final = {
    "GET info": _Route(cluster.describe_cluster),
    "GET datausageinfo": _Route(cluster.describe_usage),
    "GET get-bucket-quota": _Route(cluster.get_quota),
    "PUT set-bucket-quota": _Route(cluster.set_quota),
    "PUT add-user": _Route(users.add_user),
    "PUT set-user-status": _Route(users.set_status),
    "DELETE remove-user": _Route(users.remove_user),
    "GET user-info": _Route(users.describe_user),
    "GET list-users": _Route(users.list_users),
    "PUT add-canned-policy": _Route(policies.create_policy),
    "DELETE remove-canned-policy": _Route(policies.remove_policy),
    "GET info-canned-policy": _Route(policies.describe_policy),
    "GET list-canned-policies": _Route(policies.list_policies),
    "POST idp/builtin/policy/attach": _Route(policies.attach),
    "POST idp/builtin/policy/detach": _Route(policies.detach),
    "PUT set-user-or-group-policy": _Route(policies.replace_attachments),
    "GET idp/builtin/policy-entities": _Route(policies.list_attachments),
    "PUT add-service-account": _Route(service_accounts.add_account, needs_admin=False),
    "POST update-service-account": _Route(service_accounts.update_account, needs_admin=False),
    "DELETE delete-service-account": _Route(service_accounts.remove_account, needs_admin=False),
    "GET info-service-account": _Route(service_accounts.describe_account, needs_admin=False),
    "GET info-access-key": _Route(service_accounts.describe_account, needs_admin=False),
    "GET list-service-accounts": _Route(service_accounts.list_accounts, needs_admin=False),
    "GET list-access-keys-bulk": _Route(service_accounts.list_accounts_by_parent, needs_admin=False),
}
_ALTERNATIVES: Final = (
    (("group",), f"{policies.NO_GROUPS}, or bind the groups of an identity provider with `raftfs binding`"),
    (("idp", "ldap"), "configure single sign-on with `raftfs binding`"),
    (("config",), "use `raftfs cluster settings`, or `raftfs s3 run --notify` for the targets of notifications"),
    (("replication", "remote-target"), "use `raftfs replicate`"),
    (("export", "import"), "use `raftfs backup` or `raftfs import`"),
    (("heal",), "nodes repair data by themselves; use `raftfs cluster fsck` to check it"),
    (("pools", "rebalance"), "use `raftfs cluster place` and `raftfs cluster remove`"),
    (("service", "update"), "settings need no restart; `raftfs cluster wait` helps with a rolling one"),
    (("usage", "accountinfo"), "use `raftfs bucket list`"),
    (("tier", "kms"), "raftfs has neither storage tiers nor encryption at rest; see `raftfs lifecycle` for expiry"),
)
"""Words in the name of an unsupported route, and what to do instead. The first match wins."""
_DEFAULT_ALTERNATIVE: Final = "use `raftfs cluster status` or `raftfs doctor`"


def has_admin_path(request: S3Request) -> bool:
    return request.is_path_style and request.path.startswith(_PREFIX)


class AdminApi:
    """``store`` is a client with the gateway's own token."""

    def __init__(self, store: GatewayClient) -> None:
        self._store = store
        self._deriver = KeyDeriver()

    async def is_addressed_by(self, request: S3Request) -> bool:
        """The admin API's paths are also keys of a bucket named ``minio``. If it exists, it gets the requests that are
        not signed with an empty region, as those of MinIO's admin clients are."""
        if not has_admin_path(request):
            return False
        if _SCOPE_WITHOUT_REGION in request.header("Authorization"):
            return True
        return not await self._store.exists("/minio")

    async def respond(self, request: S3Request, authenticate: Authenticate, request_id: str) -> Response:
        failure: AdminError | S3Error
        try:
            return await self._dispatch(request, authenticate)
        except errors.RaftfsError as error:
            failure = _translate(error)
        except (AdminError, S3Error) as error:
            failure = error
        if isinstance(failure, S3Error):
            request.reported_errors.append(failure)
        body = {"Code": failure.code, "Message": failure.message, "Resource": request.path, "RequestId": request_id}
        return json_response(body, status=failure.status)

    async def _dispatch(self, request: S3Request, authenticate: Authenticate) -> Response:
        if not request.path.startswith(_VERSION_PREFIX):  # newer clients then fall back to version 3
            raise AdminError(426, "XMinioAdminVersionMismatch", "Only version 3 of MinIO's admin API is supported")
        # An application that presigns URLs for the keys that its users name must not hand out admin requests.
        if not request.header("Authorization").startswith(ALGORITHM):
            raise S3Error("AccessDenied", "MinIO's admin API requires Signature Version 4 in the Authorization header")
        call, signer = await authenticate()
        name = request.path.removeprefix(_VERSION_PREFIX)
        route = _ROUTES.get(f"{request.method} {name}")
        if route is None:
            raise _unsupported_route_error(name)
        # The nodes authorize each call. This check only keeps revoked and unauthorized keys from causing derivations.
        grants = await call.fetch_grants()
        is_admin = permissions.allows(grants, "admin", paths.ROOT)
        if route.needs_admin and not is_admin:
            raise S3Error("AccessDenied", "This request requires admin:/, which the policy consoleAdmin grants")
        return await route.handler(AdminCall(call, signer, self._deriver, is_admin=is_admin))

    def close(self) -> None:
        self._deriver.close()


def _unsupported_route_error(name: str) -> S3Error:
    matching = (advice for words, advice in _ALTERNATIVES if any(word in name for word in words))
    advice = next(matching, _DEFAULT_ALTERNATIVE)
    return S3Error("NotImplemented", f"MinIO's admin request {name[:100]} is not supported: {advice}")


def _translate(error: errors.RaftfsError) -> AdminError | S3Error:
    if isinstance(error, errors.AlreadyExists | errors.Conflict):
        return AdminError(409, "XMinioAdminInvalidArgument", error.detail)
    return to_s3_error(error)
