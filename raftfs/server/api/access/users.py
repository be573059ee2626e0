"""``/v1/users`` and ``/v1/service-accounts``: S3 keys whose permissions come from access policies or from a parent."""

from collections.abc import Collection, Iterable
from functools import partial
from typing import Any, Final

from raftfs import limits
from raftfs.common.http import Request, Response, json_response
from raftfs.common.net.tokens import digest_of, s3_token
from raftfs.common.paths import ROOT
from raftfs.common.redaction import redact
from raftfs.errors import AlreadyExists, NotFound
from raftfs.models import users as models
from raftfs.models.iam_policy import CANNED_POLICIES, policy_warnings
from raftfs.server.api.access.access_policies import UNRESTRICTED_ONLY
from raftfs.server.api.access.access_policy_translation import built_in_access_policy, check_attachments, restriction
from raftfs.server.api.access.revocation import write_revocation
from raftfs.server.api.access.tokens import grants_json
from raftfs.server.api.protocol.command_fields import command_from
from raftfs.server.api.protocol.json_writes import json_write_endpoint
from raftfs.server.api.protocol.operations import Parameter, ResponseSpec, RouteGroup, operation
from raftfs.server.service import WriteOptions
from raftfs.server.service.authorization import has_role, require_role
from raftfs.server.service.caller import current_caller
from raftfs.server.state import Reader
from raftfs.server.state.access.tokens import find_token
from raftfs.server.state.commands import (
    AccessPolicy,
    AccountDetails,
    ChosenSecret,
    Code,
    CreateDependentKey,
    SetUser,
    Token,
    TokenRevoke,
    UpdateServiceAccount,
)
from raftfs.server.state.reads.access import read_service_accounts, read_tokens

_PARENT: Final = Parameter("parent", "List only the service accounts of the user or token with this name.")
_OWN_ONLY: Final = "Without `admin:/`, only the caller's own service accounts are found."


class UserRoutes(RouteGroup):
    @operation(
        "GET /v1/users", "List the users.", responses={200: ResponseSpec("The users, by name.", models.UserList)}
    )
    async def list(self, request: Request) -> Response:
        await self.service.access.require_valid_caller(request.remaining_s())

        def respond(reader: Reader) -> Response:
            return json_response(
                {"users": [_user_json(one) for one in reader.run_query(read_tokens) if one.policies is not None]}
            )

        return await self.service.list_thread.call(respond)

    @operation(
        "GET /v1/users/{name}",
        "Get a user.",
        responses={200: ResponseSpec("The user.", models.User)},
        raises=(NotFound,),
    )
    async def get(self, request: Request) -> Response:
        await self.service.access.require_valid_caller(request.remaining_s())
        user = self._find(request.path)
        if user is None:
            raise NotFound(f"there is no user {request.path!r}")
        return json_response(_user_json(user))

    @json_write_endpoint(
        "PUT /v1/users/{name}",
        "Create or change a user.",
        text=f"{UNRESTRICTED_ONLY} A new secret does not affect the user's service accounts and temporary keys.",
        body=models.UserRequest,
        responses={
            201: ResponseSpec("The user was created.", models.User),
            200: ResponseSpec("The user was changed, or is unchanged.", models.User),
        },
        raises=(AlreadyExists, NotFound),
    )
    async def set(self, request: Request, write: WriteOptions, body: models.UserRequest) -> Response:
        name = request.path
        if body.policies is not None:
            request.permission_changes = {"policies": body.policies}
            await self._require_current_state(request)
            await self._check_attachments(name, body.policies)
        command = command_from(
            SetUser,
            body,
            name=name,
            secret=None if body.secret is None else _chosen_secret(name, body.secret),
            is_enabled=body.enabled,
            built_in=_built_in_among(body.policies or ()),
        )
        result = await write_revocation(self.service, command, write)
        user = self._find(name)
        if user is None:
            raise NotFound(f"{name} was deleted while the request was in progress", outcome="applied")
        return json_response(_user_json(user), status=201 if result.code is Code.CREATED else 200)

    @json_write_endpoint(
        "POST /v1/users/{name}/policies",
        "Attach access policies to a user, or detach them.",
        text=UNRESTRICTED_ONLY,
        body=models.AttachmentRequest,
        responses={200: ResponseSpec("The user has the new permissions.", models.AttachmentResult)},
        raises=(NotFound,),
    )
    async def change_access_policies(
        self, request: Request, write: WriteOptions, body: models.AttachmentRequest
    ) -> Response:
        changes = {"attach": body.attach, "detach": body.detach}
        request.permission_changes = {field: names for field, names in changes.items() if names}
        await self._require_current_state(request)
        user = self._find(request.path)
        before = frozenset(() if user is None else user.policies or ())
        after = (before | {*body.attach}) - {*body.detach}
        await self._check_attachments(request.path, after)
        command = command_from(SetUser, body, name=request.path, built_in=_built_in_among(body.attach))
        await self.service.proposer.write(command, write)
        return json_response({"changed": sorted(before ^ after)})

    @json_write_endpoint(
        "DELETE /v1/users/{name}",
        "Delete a user, and revoke its service accounts, temporary keys and share links.",
        text="Requires `admin:/`.",
        responses={204: ResponseSpec("The user was deleted.")},
        raises=(NotFound,),
    )
    async def delete(self, request: Request, write: WriteOptions) -> Response:
        await self._require_current_state(request)
        found = self.service.reader.run_query(find_token, name=request.path)
        if found is not None and found.policies is None:  # a missing one may be a retry, whose result is stored
            raise NotFound(f"there is no user {request.path!r}", outcome="not_applied")
        await write_revocation(self.service, TokenRevoke(request.path), write)
        return Response(status=204)

    async def _require_current_state(self, request: Request) -> None:
        require_role("admin", ROOT)
        await self.service.access.require_valid_caller(request.remaining_s())

    async def _check_attachments(self, user: str, names: Collection[str]) -> None:
        if len(names) <= limits.USER_POLICIES_MAX:  # the state machine rejects more
            await self.service.list_thread.call(partial(check_attachments, user, names))

    def _find(self, name: str) -> Token | None:
        found = self.service.reader.run_query(find_token, name=name)
        return None if found is None or found.policies is None else found


class ServiceAccountRoutes(RouteGroup):
    @operation(
        "GET /v1/service-accounts",
        "List service accounts.",
        text=_OWN_ONLY,
        query=(_PARENT,),
        responses={200: ResponseSpec("The service accounts, by name.", models.ServiceAccountList)},
    )
    async def list(self, request: Request) -> Response:
        await self.service.access.require_valid_caller(request.remaining_s())
        parent = request.query.get("parent")
        if parent is None and not has_role("admin", ROOT):
            parent = current_caller().name
        now_ms = self.service.access.lease_time_ms()

        def respond(reader: Reader) -> Response:
            accounts = [one for one in reader.run_query(read_service_accounts, parent) if _is_visible(one, now_ms)]
            return json_response({"service_accounts": [_account_json(one) for one in accounts]})

        return await self.service.list_thread.call(respond)

    @json_write_endpoint(
        "POST /v1/service-accounts",
        "Create a service account: an S3 key that never exceeds its parent, and is revoked with it.",
        text="Any token or user can create its own. Naming another parent requires `admin:/`.",
        body=models.ServiceAccountRequest,
        responses={
            201: ResponseSpec("The service account was created.", models.ServiceAccount),
            200: ResponseSpec("An identical service account exists.", models.ServiceAccount),
        },
        raises=(AlreadyExists, NotFound),
    )
    async def create(self, request: Request, write: WriteOptions, body: models.ServiceAccountRequest) -> Response:
        request.subject = body.name
        parent = body.parent or current_caller().name
        command = command_from(
            CreateDependentKey,
            body,
            digest=_chosen_secret(body.name, body.secret).digest,
            s3_secret=body.secret,
            restriction=None if body.policy is None else restriction(body.policy, parent),
            expires_ms=None if body.expires_s is None else round(body.expires_s * 1000),
            details=AccountDetails(body.policy or "", body.label, body.description),
        )
        result = await self.service.proposer.write(command, write)
        return self._respond_after_write(body.name, 201 if result.code is Code.CREATED else 200)

    @operation(
        "GET /v1/service-accounts/{name}",
        "Get a service account.",
        text=_OWN_ONLY,
        responses={200: ResponseSpec("The service account.", models.ServiceAccount)},
        raises=(NotFound,),
    )
    async def get(self, request: Request) -> Response:
        await self.service.access.require_valid_caller(request.remaining_s())
        return json_response(_account_json_with_warnings(self._load_visible(request.path)))

    @json_write_endpoint(
        "PATCH /v1/service-accounts/{name}",
        "Change a service account.",
        text="Only its parent can, or `admin:/` without an expiry or a rate limit, or an issuer.",
        body=models.ServiceAccountPatch,
        responses={200: ResponseSpec("The service account was changed.", models.ServiceAccount)},
        raises=(AlreadyExists, NotFound),
    )
    async def update(self, request: Request, write: WriteOptions, body: models.ServiceAccountPatch) -> Response:
        name = request.path
        grants = None
        if body.policy:
            await self.service.access.require_valid_caller(request.remaining_s())
            grants = restriction(body.policy, self._load_visible(name).parent_name)
        command = command_from(
            UpdateServiceAccount,
            body,
            name=name,
            secret=None if body.secret is None else _chosen_secret(name, body.secret),
            is_enabled=body.enabled,
            restriction=grants,
        )
        await write_revocation(self.service, command, write)
        return self._respond_after_write(name, 200)

    @json_write_endpoint(
        "DELETE /v1/service-accounts/{name}",
        "Revoke a service account.",
        text=_OWN_ONLY,
        responses={204: ResponseSpec("The service account was revoked.")},
        raises=(NotFound,),
    )
    async def delete(self, request: Request, write: WriteOptions) -> Response:
        await self.service.access.require_valid_caller(request.remaining_s())
        may_be_retry = has_role("admin", ROOT) and self.service.reader.run_query(find_token, name=request.path) is None
        if not may_be_retry:
            self._load_visible(request.path)
        await write_revocation(self.service, TokenRevoke(request.path), write)
        return Response(status=204)

    def _load_visible(self, name: str) -> Token:
        found = self.service.reader.run_query(find_token, name=name)
        if found is None or not _is_visible(found, self.service.access.lease_time_ms()):
            raise NotFound(f"there is no service account {name!r}", outcome="not_applied")
        return found

    def _respond_after_write(self, name: str, status: int) -> Response:
        found = self.service.reader.run_query(find_token, name=name)
        if found is None or not _is_visible(found, 0):
            raise NotFound(f"{name} was revoked while the request was in progress", outcome="applied")
        return json_response(_account_json_with_warnings(found), status=status)


def _is_visible(token: Token, now_ms: int) -> bool:
    """Return True for an unexpired service account that the caller may know about."""
    if not token.is_service_account or (token.expires_at_ms is not None and token.expires_at_ms <= now_ms):
        return False
    caller = current_caller()
    return caller.token in (token.id, token.parent) or caller.has_role("admin", ROOT)


def _chosen_secret(name: str, text: str) -> ChosenSecret:
    text = redact(text)
    digest = digest_of(s3_token(text, name))
    assert digest is not None
    return ChosenSecret(str(text), digest)


def _built_in_among(names: Iterable[str]) -> list[AccessPolicy]:
    return [built_in_access_policy(name) for name in sorted(CANNED_POLICIES.keys() & names)]


def _user_json(user: Token) -> dict[str, Any]:
    return {
        "name": user.name,
        "enabled": not user.is_disabled,
        "policies": user.policies,
        "grants": grants_json(user.grants),
        "created_ms": user.created_ms,
    }


def _account_json(account: Token) -> dict[str, Any]:
    details = account.details or AccountDetails()
    return {
        "name": account.name,
        "parent": account.parent_name,
        "enabled": not account.is_disabled,
        "policy": details.policy or None,
        "grants": grants_json(account.grants),
        "label": details.label,
        "description": details.description,
        "created_ms": account.created_ms,
        "expires_ms": account.expires_at_ms,
    }


def _account_json_with_warnings(account: Token) -> dict[str, Any]:
    fields = _account_json(account)
    if fields["policy"]:
        fields["warnings"] = policy_warnings(fields["policy"])
    return fields
