"""``/v1/bindings``: maps the claims of identity providers to permissions.

All routes require ``admin:/``, because deleting a binding also ends sessions that have permissions on other paths.
"""

from __future__ import annotations

from typing import Any

from raftfs.errors import InvalidRequest, NotFound, UpgradeUnfinished
from raftfs.http import Request, Response, json_response
from raftfs.models.sign_in import Binding, BindingList, BindingRequest
from raftfs.paths import normalize
from raftfs.server.api.access.tokens import grants_json
from raftfs.server.api.protocol.json_writes import json_write_endpoint
from raftfs.server.api.protocol.operations import ResponseSpec, RouteGroup, operation
from raftfs.server.service import WriteOptions
from raftfs.server.service.sign_in.claims import DISPLAY_CLAIMS
from raftfs.server.state import Code, Grant, commands


class BindingRoutes(RouteGroup):
    @operation(
        "GET /v1/bindings", "List the bindings.", responses={200: ResponseSpec("The bindings, by name.", BindingList)}
    )
    async def list(self, request: Request) -> Response:
        await self.service.access.require_valid_caller(request.remaining_s())
        return json_response({"bindings": [binding_json(one) for one in self.service.reader.bindings()]})

    @json_write_endpoint(
        "PUT /v1/bindings/{name}",
        "Create or replace a binding.",
        text="Requires `admin:/`. Changing a binding revokes the sessions and personal keys that depend on it.",
        body=BindingRequest,
        responses={
            201: ResponseSpec("The binding was created.", Binding),
            200: ResponseSpec("The binding was replaced, or is unchanged.", Binding),
        },
        raises=(UpgradeUnfinished,),
    )
    async def set(self, request: Request, write: WriteOptions, body: BindingRequest) -> Response:
        if body.claim in DISPLAY_CLAIMS:
            raise InvalidRequest(
                f"a binding cannot use the claim {body.claim}, which people can often change themselves: use sub or a "
                "group claim"
            )
        grants = [Grant(grant.role, normalize(grant.prefix)) for grant in body.grants]
        command = commands.SetBinding(request.path, body.provider, body.claim, body.value, grants, replace=True)
        result = await self.service.proposer.write(command, write)
        return json_response(binding_json(command), status=201 if result.code is Code.CREATED else 200)

    @json_write_endpoint(
        "DELETE /v1/bindings/{name}",
        "Delete a binding, and revoke the sessions and personal keys that depend on it.",
        text="Requires `admin:/`.",
        responses={204: ResponseSpec("The binding was deleted.")},
        raises=(NotFound, UpgradeUnfinished),
    )
    async def delete(self, request: Request, write: WriteOptions) -> Response:
        await self.service.proposer.write(commands.DeleteBinding(request.path), write)
        return Response(status=204)


def binding_json(binding: commands.Binding | commands.SetBinding) -> dict[str, Any]:
    return {
        "name": binding.name, "provider": binding.provider, "claim": binding.claim, "value": binding.value,
        "grants": grants_json(binding.grants),
    }  # fmt: skip
