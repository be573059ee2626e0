"""``/v1/bindings``: maps the claims of identity providers to permissions.

All routes require ``admin:/``, because deleting a binding also ends sessions that have permissions on other paths.
"""

from collections.abc import Set as AbstractSet
from typing import Any

from raftfs.common.http import Request, Response, json_response
from raftfs.common.paths import ROOT, normalize
from raftfs.errors import NotFound
from raftfs.models.binding_conditions import (
    all_conditions,
    binding_warnings,
    reject_display_claims,
    reject_editable_claims,
)
from raftfs.models.sign_in import Binding, BindingList, BindingRequest
from raftfs.server.api.access.revocation import write_revocation
from raftfs.server.api.access.tokens import grants_json, lineage_json
from raftfs.server.api.protocol.json_writes import json_write_endpoint
from raftfs.server.api.protocol.new_values import reject_new_mistakes
from raftfs.server.api.protocol.operations import ResponseSpec, RouteGroup, operation
from raftfs.server.service import Service, WriteOptions
from raftfs.server.service.authorization import require_role
from raftfs.server.service.sign_in.conditions import binding_command, condition_model
from raftfs.server.state import commands
from raftfs.server.state.commands import Code, Grant
from raftfs.server.state.reads.access import read_bindings


class BindingRoutes(RouteGroup):
    @operation(
        "GET /v1/bindings", "List the bindings.", responses={200: ResponseSpec("The bindings, by name.", BindingList)}
    )
    async def list(self, request: Request) -> Response:
        await self.service.access.require_valid_caller(request.remaining_s())
        return json_response(
            {"bindings": [binding_json(self.service, one) for one in self.service.reader.run_query(read_bindings)]}
        )

    @json_write_endpoint(
        "PUT /v1/bindings/{name}",
        "Create or replace a binding.",
        text="Requires `admin:/`. Changing a binding revokes the sessions and personal keys that depend on it.",
        body=BindingRequest,
        responses={
            201: ResponseSpec("The binding was created.", Binding),
            200: ResponseSpec("The binding was replaced, or is unchanged.", Binding),
        },
    )
    async def set(self, request: Request, write: WriteOptions, body: BindingRequest) -> Response:
        require_role("admin", ROOT)  # before a rejection can reveal the claims in use
        conditions = all_conditions(body.claim, body.value, body.conditions)
        reject_display_claims(conditions)
        if not body.trust_claims:
            reject_editable_claims(conditions, self._claims_in_use(body.provider))
        grants = [Grant(grant.role, normalize(grant.prefix)) for grant in body.grants]
        command = binding_command(request.path, body.provider, conditions, grants)
        await reject_new_mistakes(self.service, request, write, command)
        result = await write_revocation(self.service, command, write)
        stored = next(
            (one for one in self.service.reader.run_query(read_bindings, body.provider) if one.name == command.name),
            command,
        )
        return json_response(binding_json(self.service, stored), status=201 if result.code is Code.CREATED else 200)

    def _claims_in_use(self, provider: str) -> AbstractSet[str]:
        return {
            one.claim
            for binding in self.service.reader.run_query(read_bindings, provider)
            for one in binding.all_conditions
        }

    @json_write_endpoint(
        "DELETE /v1/bindings/{name}",
        "Delete a binding, and revoke the sessions and personal keys that depend on it.",
        text="Requires `admin:/`.",
        responses={204: ResponseSpec("The binding was deleted.")},
        raises=(NotFound,),
    )
    async def delete(self, request: Request, write: WriteOptions) -> Response:
        await write_revocation(self.service, commands.DeleteBinding(request.path), write)
        return Response(status=204)


def binding_json(service: Service, binding: commands.Binding | commands.SetBinding) -> dict[str, Any]:
    conditions = all_conditions(binding.claim, binding.value, map(condition_model, binding.conditions))
    provider = service.sign_in.providers.get(binding.provider)
    return {
        "name": binding.name,
        "provider": binding.provider,
        "claim": binding.claim,
        "value": binding.value,
        "conditions": [one.model_dump() for one in conditions],
        "grants": grants_json(binding.grants),
        "warnings": binding_warnings(conditions, None if provider is None else provider.config.issuer),
        **lineage_json(binding.lineage if isinstance(binding, commands.Binding) else []),
    }
