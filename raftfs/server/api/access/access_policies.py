"""``/v1/access-policies``: named IAM policies, which the node translates into grants before they enter the log."""

import logging
from functools import partial
from typing import Any, Final

from raftfs.common.http import Request, Response, json_response
from raftfs.common.paths import ROOT
from raftfs.errors import Conflict, InvalidRequest, NotFound
from raftfs.models import users as models
from raftfs.models.iam_policy import CANNED_POLICIES, policy_warnings
from raftfs.server.api.access.access_policy_translation import (
    access_policy,
    built_in_access_policy,
    check_users_of,
    resolve_access_policy,
)
from raftfs.server.api.access.tokens import grants_json
from raftfs.server.api.protocol.json_writes import json_write_endpoint
from raftfs.server.api.protocol.operations import ResponseSpec, RouteGroup, operation
from raftfs.server.service import WriteOptions
from raftfs.server.service.authorization import require_role
from raftfs.server.state import Reader
from raftfs.server.state.access.access_policies import iter_access_policies
from raftfs.server.state.commands import AccessPolicy, Code, DeleteAccessPolicy, SetAccessPolicy

log = logging.getLogger(__name__)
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
            policies = {name: built_in_access_policy(name) for name in CANNED_POLICIES}
            with reader.transaction():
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
        policy = resolve_access_policy(self.service.reader, request.path)
        if policy is None:
            raise NotFound(f"there is no policy {request.path!r}")
        return json_response(_policy_json(policy))

    @json_write_endpoint(
        "PUT /v1/access-policies/{name}",
        "Create or replace an access policy.",
        text=f"{UNRESTRICTED_ONLY} An `Allow` that grants cannot represent allows less, with a warning. A `Deny` that "
        "they cannot represent, also together with the other policies of a user, is rejected.",
        body=models.AccessPolicyRequest,
        responses={
            201: ResponseSpec("The policy was created.", models.AccessPolicy),
            200: ResponseSpec("The policy was replaced. Its users have the new permissions.", models.AccessPolicy),
        },
    )
    async def set(self, request: Request, write: WriteOptions, body: models.AccessPolicyRequest) -> Response:
        require_role("admin", ROOT)
        policy = access_policy(request.path, body.document)
        await self.service.access.require_valid_caller(request.remaining_s())
        await self.service.list_thread.call(partial(check_users_of, policy))
        result = await self.service.proposer.write(SetAccessPolicy(policy), write)
        stored = _policy_json(policy)
        for warning in stored["warnings"]:  # MinIO's clients cannot show them
            log.warning("access policy %s: %s", policy.name, warning)
        return json_response(stored, status=201 if result.code is Code.CREATED else 200)

    @json_write_endpoint(
        "DELETE /v1/access-policies/{name}",
        "Delete an access policy that is not attached to any user.",
        text=f"{UNRESTRICTED_ONLY} A built-in policy gets its original document back.",
        responses={204: ResponseSpec("The policy was deleted.")},
        raises=(Conflict, NotFound),
    )
    async def delete(self, request: Request, write: WriteOptions) -> Response:
        try:
            await self.service.proposer.write(DeleteAccessPolicy(request.path), write)
        except NotFound:
            if request.path not in CANNED_POLICIES:
                raise
            raise InvalidRequest(f"the policy {request.path} is built in", outcome="not_applied") from None
        return Response(status=204)


def _policy_json(policy: AccessPolicy) -> dict[str, Any]:
    return {
        "name": policy.name,
        "document": policy.document,
        "grants": grants_json(policy.grants),
        "denials": grants_json(policy.denials),
        "warnings": policy_warnings(policy.document),
    }
