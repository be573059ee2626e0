"""``/v1/access-policies``: named IAM policies, which the node translates into grants before they enter the log."""

from __future__ import annotations

from typing import Any, Final

from raftfs.compatibility.formats import Since
from raftfs.errors import Conflict, InvalidRequest, NotFound, UpgradeUnfinished
from raftfs.http import Request, Response, json_response
from raftfs.models import users as models
from raftfs.models.iam_policy import CANNED_POLICIES, policy_grants
from raftfs.paths import ROOT, normalize
from raftfs.server.api.access.tokens import grants_json
from raftfs.server.api.protocol.json_writes import json_write_endpoint
from raftfs.server.api.protocol.operations import ResponseSpec, RouteGroup, operation
from raftfs.server.service import WriteOptions
from raftfs.server.service.authorization import require_role
from raftfs.server.state import Code, Grant, Reader
from raftfs.server.state.access.policies import find_access_policy, iter_access_policies
from raftfs.server.state.commands import AccessPolicy, DeleteAccessPolicy, SetAccessPolicy

UNRESTRICTED_ONLY: Final = "Requires `admin:/` without an expiry or a rate limit, or an issuer."


class AccessPolicyRoutes(RouteGroup):
    @operation(
        "GET /v1/access-policies",
        "List the access policies.",
        responses={200: ResponseSpec("The policies, including the built-in ones, by name.", models.AccessPolicyList)},
    )
    async def list(self, request: Request) -> Response:
        await self.service.access.require_valid_caller(request.remaining_s())

        def respond(reader: Reader) -> Response:
            policies = {name: built_in_policy(name) for name in CANNED_POLICIES}
            with reader.transaction():
                if _has_policies(reader):
                    policies |= {policy.name: policy for policy in reader.run_query(iter_access_policies)}
            return json_response({"policies": [_policy_json(policies[name]) for name in sorted(policies)]})

        return await self.service.list_thread.call(respond)

    @operation(
        "GET /v1/access-policies/{name}",
        "Get an access policy.",
        responses={200: ResponseSpec("The policy.", models.AccessPolicy)},
        raises=(NotFound,),
    )
    async def get(self, request: Request) -> Response:
        await self.service.access.require_valid_caller(request.remaining_s())
        policy = self._find_stored(request.path)
        if policy is None:
            if request.path not in CANNED_POLICIES:
                raise NotFound(f"there is no policy {request.path!r}")
            policy = built_in_policy(request.path)
        return json_response(_policy_json(policy))

    @json_write_endpoint(
        "PUT /v1/access-policies/{name}",
        "Create or replace an access policy.",
        text=f"{UNRESTRICTED_ONLY} A policy that grants cannot represent exactly is rejected.",
        body=models.AccessPolicyRequest,
        responses={
            201: ResponseSpec("The policy was created.", models.AccessPolicy),
            200: ResponseSpec("The policy was replaced. Its users have the new permissions.", models.AccessPolicy),
        },
        raises=(UpgradeUnfinished,),
    )
    async def set(self, request: Request, write: WriteOptions, body: models.AccessPolicyRequest) -> Response:
        require_role("admin", ROOT)
        policy = AccessPolicy(request.path, body.document, translate_policy(body.document))
        result = await self.service.proposer.write(SetAccessPolicy(policy), write)
        return json_response(_policy_json(policy), status=201 if result.code is Code.CREATED else 200)

    @json_write_endpoint(
        "DELETE /v1/access-policies/{name}",
        "Delete an access policy that is not attached to any user.",
        text=f"{UNRESTRICTED_ONLY} A built-in policy gets its original document back.",
        responses={204: ResponseSpec("The policy was deleted.")},
        raises=(Conflict, NotFound, UpgradeUnfinished),
    )
    async def delete(self, request: Request, write: WriteOptions) -> Response:
        try:
            await self.service.proposer.write(DeleteAccessPolicy(request.path), write)
        except NotFound:
            if request.path not in CANNED_POLICIES:
                raise
            raise InvalidRequest(f"the policy {request.path} is built in", outcome="not_applied") from None
        return Response(status=204)

    def _find_stored(self, name: str) -> AccessPolicy | None:
        return self.service.reader.run_query(find_access_policy, name) if _has_policies(self.service.reader) else None


def translate_policy(document: str) -> list[Grant]:
    """Raises InvalidRequest, which names the statement that cannot be represented."""
    try:
        grants = policy_grants(document)
    except ValueError as error:
        raise InvalidRequest(str(error), outcome="not_applied") from None
    return [Grant(grant.role, normalize(grant.prefix)) for grant in grants]


def built_in_policy(name: str) -> AccessPolicy:
    return AccessPolicy(name, CANNED_POLICIES[name], translate_policy(CANNED_POLICIES[name]))


def _has_policies(reader: Reader) -> bool:
    return reader.applied_position().format >= Since.USERS


def _policy_json(policy: AccessPolicy) -> dict[str, Any]:
    return {"name": policy.name, "document": policy.document, "grants": grants_json(policy.grants)}
